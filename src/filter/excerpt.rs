//! Pure. Keeps the start of each part of a large message, so that no file hides those behind it.

/// Stands where lines were left out. Accepted mail has no NUL.
pub(super) const CUT: &[u8] = b"\0\r\n";
/// Size up to which all is kept.
const WHOLE_BYTES: usize = 1 << 20;
/// Bytes that are kept of each further part.
const PART_BYTES: usize = 64 << 10;
/// Size at which the excerpt ends.
const BYTES_MAX: usize = 8 << 20;

/// The kept bytes of a message that is read in pieces.
#[derive(Default)]
pub struct Excerpt {
    kept: Vec<u8>,
    line: Vec<u8>,
    /// Bytes since the last line that may be a boundary.
    part_bytes: usize,
    is_cut: bool,
}

impl Excerpt {
    /// Takes the next bytes.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let end = memchr::memchr(b'\n', bytes);
            let (line, rest) = bytes.split_at(end.map_or(bytes.len(), |end| end + 1));
            self.line.extend_from_slice(&line[..line.len().min(WHOLE_BYTES - self.line.len())]);
            if end.is_some() {
                self.end_line();
            }
            bytes = rest;
        }
    }

    fn end_line(&mut self) {
        self.part_bytes = if self.line.starts_with(b"--") { 0 } else { self.part_bytes + self.line.len() };
        self.is_cut |= self.kept.len() >= BYTES_MAX;
        let is_kept = !self.is_cut && (self.kept.len() < WHOLE_BYTES || self.part_bytes <= PART_BYTES);
        if is_kept {
            self.kept.extend_from_slice(&self.line);
        }
        if (!is_kept || self.line.len() == WHOLE_BYTES) && !self.kept.ends_with(CUT) {
            self.kept.extend_from_slice(CUT);
        }
        self.line.clear();
    }

    /// Returns the bytes, and whether whole parts may be missing.
    pub(super) fn finish(mut self) -> (Vec<u8>, bool) {
        self.end_line();
        (self.kept, self.is_cut)
    }
}
