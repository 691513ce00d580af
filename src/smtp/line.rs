//! Pure. Splits command lines off a client's input buffer.

use bytes::{Bytes, BytesMut};

use super::command::LINE_BYTES_MAX;

/// A line that has come to its end.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Line {
    /// Without its CR LF.
    Whole(Bytes),
    /// One of more octets than a line may have (RFC 5321 §4.5.3.1.4), ended by CR LF. Of its octets only the first four are sure to be those that were sent.
    TooLong(Bytes),
    /// One that LF alone ended.
    BareLf,
}

/// Takes a line off the buffer, if its end is there. Of one that is too long no more is kept than tells that it was, and its verb.
pub fn take(buffer: &mut BytesMut) -> Option<Line> {
    match memchr::memchr(b'\n', buffer) {
        Some(end) => {
            let line = buffer.split_to(end + 1).freeze();
            Some(match line.strip_suffix(b"\r\n") {
                None => Line::BareLf,
                Some(_) if line.len() > LINE_BYTES_MAX => Line::TooLong(line),
                Some(text) => Line::Whole(line.slice_ref(text)),
            })
        }
        None if buffer.len() > LINE_BYTES_MAX => {
            let (excess, verb) = (buffer.len() - LINE_BYTES_MAX, [0, 1, 2, 3].map(|n| buffer[n]));
            drop(buffer.split_to(excess - 1));
            buffer[..verb.len()].copy_from_slice(&verb);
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
