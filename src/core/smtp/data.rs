//! Pure. Decodes and encodes the data between `DATA` and the final dot (RFC 5321 §4.1.1.4, §4.5.2).
//!
//! Only CR LF dot CR LF ends the data. A bare CR or LF is recorded, and the message is rejected
//! after its real end, or repaired by `line_ends`. Decoding removes one dot after CR LF; encoding
//! adds one.

/// Where the reader stands; the input may be split anywhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LineState {
    LineStart,
    InLine,
    /// After a CR, which is not yet passed on.
    Cr,
    /// After a dot at the start of a line, which is not yet passed on.
    Dot,
    /// After a dot at the start of a line and a CR.
    DotCr,
}

/// Returns the length of the first lines of `input` that end with CR LF, have no other CR or LF,
/// and do not begin with a dot. These pass unchanged.
fn plain_lines(input: &[u8]) -> usize {
    let mut end = 0;
    while input.get(end).is_some_and(|first| *first != b'.')
        && let Some(at) = memchr::memchr2(b'\r', b'\n', &input[end..])
        && input[end + at..].starts_with(b"\r\n")
    {
        end += at + 2;
    }
    end
}

/// Reads message data.
#[derive(Clone, Debug)]
pub struct Decoder {
    at: LineState,
    bare: bool,
    nul: bool,
}

impl Default for Decoder {
    fn default() -> Decoder {
        Decoder { at: LineState::LineStart, bare: false, nul: false }
    }
}

impl Decoder {
    /// Reads `input`, appends what belongs to the message to `out`, and says whether the data ended and how many octets of
    /// the input were read. Octets after the end are the next commands.
    pub fn read(&mut self, input: &[u8], out: &mut Vec<u8>) -> (bool, usize) {
        let mut n = 0;
        while n < input.len() {
            if self.at == LineState::LineStart {
                let lines = &input[n..n + plain_lines(&input[n..])];
                self.nul |= memchr::memchr(0, lines).is_some();
                out.extend_from_slice(lines);
                n += lines.len();
                if n == input.len() {
                    break;
                }
            }
            // The inside of a line is copied as a whole.
            if self.at == LineState::InLine {
                let run = memchr::memchr2(b'\r', b'\n', &input[n..]).unwrap_or(input.len() - n);
                let part = &input[n..n + run];
                self.nul |= memchr::memchr(0, part).is_some();
                out.extend_from_slice(part);
                n += run;
                if n == input.len() {
                    break;
                }
            }
            let b = input[n];
            n += 1;
            self.nul |= b == 0;
            self.at = match (self.at, b) {
                (LineState::LineStart, b'.') => LineState::Dot,
                (LineState::Dot, b'\r') => LineState::DotCr,
                (LineState::DotCr, b'\n') => return (true, n),
                (
                    LineState::LineStart
                    | LineState::InLine
                    | LineState::Cr
                    | LineState::Dot
                    | LineState::DotCr,
                    _,
                ) => {
                    // A leading dot is stuffing and stays removed, unless it is alone on its line.
                    if self.at == LineState::Dot && b == b'\n' || self.at == LineState::DotCr {
                        out.push(b'.');
                    }
                    if self.at == LineState::Cr && b != b'\n' || self.at == LineState::DotCr {
                        self.bare = true;
                        out.push(b'\r');
                    }
                    match b {
                        b'\r' => LineState::Cr,
                        b'\n' if self.at == LineState::Cr => {
                            out.extend_from_slice(b"\r\n");
                            LineState::LineStart
                        }
                        b'\n' => {
                            self.bare = true;
                            out.push(b'\n');
                            LineState::InLine
                        }
                        _ => {
                            out.push(b);
                            LineState::InLine
                        }
                    }
                }
            };
        }
        (false, n)
    }

    /// Whether a bare CR or LF was met.
    pub fn has_bare_line_end(&self) -> bool {
        self.bare
    }

    /// Whether a NUL was met: the message is refused with 550 5.6.0.
    pub fn has_nul(&self) -> bool {
        self.nul
    }
}

/// Writes message data: adds a dot to each line that begins with one, and CR LF if the last line has none.
#[derive(Clone, Debug)]
pub struct Encoder {
    last: [u8; 2],
}

impl Default for Encoder {
    fn default() -> Encoder {
        Encoder { last: *b"\r\n" }
    }
}

impl Encoder {
    /// Appends a piece of the message as it goes over the wire.
    pub fn write(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        let mut from = 0;
        for dot in memchr::memchr_iter(b'.', piece) {
            if self.ends_of(&piece[..dot]) == *b"\r\n" {
                out.extend_from_slice(&piece[from..=dot]);
                from = dot;
            }
        }
        out.extend_from_slice(&piece[from..]);
        self.last = self.ends_of(piece);
    }

    /// Returns the last two bytes of the message once `more` is added.
    fn ends_of(&self, more: &[u8]) -> [u8; 2] {
        match *more {
            [] => self.last,
            [only] => [self.last[1], only],
            [.., before, last] => [before, last],
        }
    }

    /// What stands before the final dot: nothing, or the CR LF that the last line lacks.
    pub fn end(&self) -> &'static [u8] {
        if self.last == *b"\r\n" { b"" } else { b"\r\n" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decode(input: &[u8], split: usize) -> (Vec<u8>, bool, usize, bool) {
        let mut decoder = Decoder::default();
        let mut out = Vec::new();
        let split = split.min(input.len());
        let (done, used) = decoder.read(&input[..split], &mut out);
        if done {
            return (out, true, used, decoder.has_bare_line_end());
        }
        let (done, more) = decoder.read(&input[split..], &mut out);
        (out, done, used + more, decoder.has_bare_line_end())
    }

    /// P7: nothing but CR LF dot CR LF ends data (CVE-2023-51764 and its kin), wherever the input is split.
    #[test]
    fn p7_only_the_true_end_ends_data() {
        for fake in [
            "\n.\n",
            "\n.\r\n",
            "\r\n.\n",
            "\r.\r",
            "\r.\n",
            "\n.\r",
            "\r.\r\n",
            "\r\n.\r",
            "\r\n\0.\r\n",
            "\r\n.\0\r\n",
            "\r\n.\r\r\n",
            "\r\r.\r\n",
        ] {
            let input = format!("a{fake}b\r\n.\r\nMAIL");
            for split in 0..input.len() {
                let (_, done, used, _) = decode(input.as_bytes(), split);
                assert!(done, "{fake:?} hides the true end");
                assert_eq!(used, input.len() - 4, "{fake:?} ended data at split {split}");
            }
        }
    }

    #[test]
    fn p7_bare_line_ends_are_noted_and_whole_ones_not() {
        for (input, bare) in [
            ("a\r\n.\r\n", false),
            ("a\nb\r\n.\r\n", true),
            ("a\rb\r\n.\r\n", true),
            ("a\r\r\n.\r\n", true),
            ("\n.\r\n\r\n.\r\n", true),
            (".\r\n", false),
            ("..\r\n.\r\n", false),
        ] {
            let (_, done, _, found) = decode(input.as_bytes(), 0);
            assert_eq!((done, found), (true, bare), "{input:?}");
        }
    }

    #[test]
    fn dots_at_line_starts() {
        for (wire, message) in [
            (".\r\n", ""),
            ("..\r\n.\r\n", ".\r\n"),
            ("...\r\n.\r\n", "..\r\n"),
            (".a\r\n.\r\n", "a\r\n"),
            ("a\r\n..b\r\n.\r\n", "a\r\n.b\r\n"),
        ] {
            for split in 0..wire.len() {
                assert_eq!(decode(wire.as_bytes(), split).0, message.as_bytes(), "{wire:?} at {split}");
            }
        }
    }

    /// What came in chunks may end anywhere.
    #[test]
    fn a_last_line_has_an_end() {
        for (message, wire) in [("a", "a\r\n.\r\n"), ("\r\n.", "\r\n..\r\n.\r\n"), ("", ".\r\n")] {
            let mut encoder = Encoder::default();
            let mut out = Vec::new();
            encoder.write(message.as_bytes(), &mut out);
            out.extend_from_slice(encoder.end());
            out.extend_from_slice(b".\r\n");
            assert_eq!(String::from_utf8(out).unwrap(), wire, "{message:?}");
        }
    }

    proptest! {
            /// P7: what is sent and received again is the same octets, however it is cut.
            #[test]
            fn p7_octets_survive_the_wire(lines in prop::collection::vec("[.a\u{e4} ]{0,6}", 0..12), a: usize, b: usize) {
                let message: Vec<u8> = lines.iter().flat_map(|l| [l.as_bytes(), b"\r\n"].concat()).collect();
                let cut = a % (message.len() + 1);
                let mut encoder = Encoder::default();
    let mut wire = Vec::new();
                encoder.write(&message[..cut], &mut wire);
                encoder.write(&message[cut..], &mut wire);
                wire.extend_from_slice(encoder.end());
                wire.extend_from_slice(b".\r\n");
                let (out, done, used, bare) = decode(&wire, b % (wire.len() + 1));
                prop_assert!(done && !bare);
                prop_assert_eq!(used, wire.len());
                prop_assert_eq!(out, message);
            }
        }
}
