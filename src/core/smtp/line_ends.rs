//! Pure. Turns bare CR and LF in message content into CR LF.
//!
//! The input has already passed `data` or `chunk`, which alone find the end of a message. A line
//! end made here therefore ends nothing, and a dot after it is stuffed on delivery like any other.
//!
//! CR CR LF is one line end. It comes from converting CR LF text a second time, and two line ends
//! would end the header after its first field.
//!
//! The added bytes count toward `max_message_bytes`.

/// The CRs that directly precede the next byte.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Preceding {
    #[default]
    NoCr,
    /// One CR, whose line end is written.
    Cr,
    /// Several CRs. The last one ends a line of its own unless LF follows.
    SeveralCrs,
}

/// Normalizes the line ends of one message, which may be split anywhere.
#[derive(Clone, Debug, Default)]
pub struct Normalizer {
    preceding: Preceding,
}

impl Normalizer {
    /// Rewrites `message[from..]`, the bytes added since the last call.
    ///
    /// `has_bare` may be false only if each CR and LF so far is part of a complete CR LF.
    pub fn rewrite(&mut self, message: &mut Vec<u8>, from: usize, has_bare: bool) {
        if !has_bare && self.preceding == Preceding::NoCr {
            return;
        }
        for byte in message.split_off(from) {
            let (ends_line, next) = match (self.preceding, byte) {
                (Preceding::NoCr, b'\r') => (true, Preceding::Cr),
                (preceding, b'\r') => (preceding == Preceding::SeveralCrs, Preceding::SeveralCrs),
                (preceding, b'\n') => (preceding == Preceding::NoCr, Preceding::NoCr),
                (preceding, _) => (preceding == Preceding::SeveralCrs, Preceding::NoCr),
            };
            self.preceding = next;
            if ends_line {
                message.extend_from_slice(b"\r\n");
            }
            if !matches!(byte, b'\r' | b'\n') {
                message.push(byte);
            }
        }
    }

    /// Appends the line end that is still undecided at the end of the message, if any.
    pub fn finish(&mut self, message: &mut Vec<u8>) {
        if std::mem::take(&mut self.preceding) == Preceding::SeveralCrs {
            message.extend_from_slice(b"\r\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::smtp::{chunk, data};

    /// Tries every text of up to six bytes of CR, LF, dot and a letter, in chunks of every size.
    #[test]
    fn p7_normalized_text_has_no_early_end() {
        for (length, number) in
            (1..=6).flat_map(|length| (0..1_usize << (2 * length)).map(move |n| (length, n)))
        {
            let text: String =
                (0..length).map(|at| ['\r', '\n', '.', 'a'][(number >> (2 * at)) & 3]).collect();
            let expected =
                text.replace("\r\r\n", "|").replace("\r\n", "|").replace(['\r', '\n', '|'], "\r\n");
            for size in 1..=length {
                let mut reader = chunk::Reader::default();
                let mut normalizer = Normalizer::default();
                let mut message = Vec::new();
                for part in text.as_bytes().chunks(size) {
                    let from = message.len();
                    reader.begin(part.len() as u64);
                    reader.read(part, &mut message);
                    normalizer.rewrite(&mut message, from, reader.has_bare_line_end());
                }
                normalizer.finish(&mut message);
                assert_eq!(message, expected.as_bytes(), "{text:?} in chunks of {size}");
            }
            let mut encoder = data::Encoder::default();
            let mut wire = b"\r\n".to_vec();
            encoder.write(expected.as_bytes(), &mut wire);
            wire.extend_from_slice(encoder.end());
            assert_eq!(memchr::memmem::find(&wire, b"\r\n.\r\n"), None, "{text:?}");
        }
    }
}
