//! Pure. Splits command lines off a client's input buffer.

use bytes::{Bytes, BytesMut};

use super::command::LINE_BYTES_MAX;

/// Bytes kept from the start of an overlong line, for the log.
pub const KEPT_BYTES: usize = 100;

/// A line that has come to its end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Line {
    /// Without its CR LF.
    Whole(Bytes),
    /// The first [`KEPT_BYTES`] + 1 bytes of an overlong line (RFC 5321 §4.5.3.1.4).
    TooLong(Bytes),
    /// A line that ends in a bare LF, with that LF, shortened in the same way.
    BareLf(Bytes),
}

impl Line {
    /// Returns the bytes that were kept.
    pub fn bytes(&self) -> &[u8] {
        let (Line::Whole(bytes) | Line::TooLong(bytes) | Line::BareLf(bytes)) = self;
        bytes
    }
}

/// Takes a line off the buffer, if its end is there. Drops the middle of an overlong line.
pub fn take(buffer: &mut BytesMut) -> Option<Line> {
    match memchr::memchr(b'\n', buffer) {
        Some(end) => {
            let line = buffer.split_to(end + 1).freeze();
            Some(match line.strip_suffix(b"\r\n") {
                None => Line::BareLf(line.slice(..line.len().min(KEPT_BYTES + 1))),
                Some(_) if line.len() > LINE_BYTES_MAX => Line::TooLong(line.slice(..=KEPT_BYTES)),
                Some(text) => Line::Whole(line.slice_ref(text)),
            })
        }
        None if buffer.len() > LINE_BYTES_MAX => {
            // The last byte stays, because it may be the CR of the line end.
            buffer[LINE_BYTES_MAX] = buffer[buffer.len() - 1];
            buffer.truncate(LINE_BYTES_MAX + 1);
            None
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_line_is_one() {
        for (length, is_one) in [(LINE_BYTES_MAX, true), (LINE_BYTES_MAX + 1, false)] {
            let mut buffer = BytesMut::new();
            let mut taken = None;
            for octet in [&vec![b'x'; length - 2][..], b"\r\n"].concat() {
                assert!(taken.is_none());
                buffer.extend([octet]);
                taken = take(&mut buffer);
            }
            assert_eq!(matches!(taken, Some(Line::Whole(line)) if line.len() == length - 2), is_one);
        }
    }
}
