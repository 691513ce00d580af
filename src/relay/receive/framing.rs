//! Pure. The two ways in which a client marks the end of a message's data.

use holdfast_core::smtp::{chunk, data};

pub(super) enum Framing {
    /// DATA: a line with a single dot.
    Dot(data::Decoder),
    /// BDAT: a byte count for each chunk, and the number of chunks so far.
    Chunks(chunk::Reader, u64),
}

impl Framing {
    pub(super) fn command(&self) -> &'static str {
        match self {
            Framing::Dot(_) => "DATA",
            Framing::Chunks(..) => "BDAT",
        }
    }

    /// Begins a chunk of `length` bytes. Returns its number, counted from 1.
    pub(super) fn begin_chunk(&mut self, length: u64) -> u64 {
        let Framing::Chunks(reader, count) = self else { return 0 };
        reader.begin(length);
        *count += 1;
        *count
    }

    /// Decodes `input` into `out`. Returns true at the end of the data or chunk, and the bytes used.
    pub(super) fn read(&mut self, input: &[u8], out: &mut Vec<u8>) -> (bool, usize) {
        match self {
            Framing::Dot(decoder) => decoder.read(input, out),
            Framing::Chunks(reader, _) => reader.read(input, out),
        }
    }

    pub(super) fn has_bare_line_end(&self) -> bool {
        match self {
            Framing::Dot(decoder) => decoder.has_bare_line_end(),
            Framing::Chunks(reader, _) => reader.has_bare_line_end(),
        }
    }

    pub(super) fn has_nul(&self) -> bool {
        match self {
            Framing::Dot(decoder) => decoder.has_nul(),
            Framing::Chunks(reader, _) => reader.has_nul(),
        }
    }
}
