//! Pure. The messages of a benchmark, ready for the wire.

use std::io::Write;

/// Precedes the run's tag, the message's number and the time of sending, each as 16 hex digits.
const MARK: &[u8] = b"Message-ID: <bench.";
/// Bytes at the start of a relayed message within which the mark is looked for.
const MARK_WITHIN_BYTES: usize = 4096;
const LINE_BYTES: usize = 78;

/// What tells a message from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) run: u64,
    pub(super) number: u64,
    /// Microseconds since the run began.
    pub(super) sent_us: u64,
}

impl Stamp {
    /// Finds the stamp in the header of `message`.
    pub(super) fn of(message: &[u8]) -> Option<Stamp> {
        let at = memchr::memmem::find(&message[..message.len().min(MARK_WITHIN_BYTES)], MARK)?;
        let digits = std::str::from_utf8(message[at + MARK.len()..].get(..48)?).ok()?;
        let number = |n: usize| u64::from_str_radix(digits.get(16 * n..16 * n + 16)?, 16).ok();
        Some(Stamp { run: number(0)?, number: number(1)?, sent_us: number(2)? })
    }
}

/// A message with its final dot, and room for a [`Stamp`].
pub(super) struct Template(Vec<u8>);

impl Template {
    /// Makes a message of `bytes`, or of just its header and one line if that is longer.
    pub(super) fn new(from: &str, bytes: usize) -> Template {
        let rest = format!("{:048}@holdfast.invalid>\r\nFrom: <{from}>\r\nSubject: Benchmark\r\n", 0);
        let mut wire = [MARK, rest.as_bytes(), b"Date: Thu, 01 Jan 2026 00:00:00 +0000\r\n\r\n"].concat();
        let mut left = bytes.saturating_sub(wire.len()).max(2);
        while left > 0 {
            let line = if left < LINE_BYTES + 2 { left } else { LINE_BYTES };
            wire.extend((b'a'..=b'z').cycle().take(line - 2).chain(*b"\r\n"));
            left -= line;
        }
        wire.extend(b".\r\n");
        Template(wire)
    }

    /// Returns the message under `stamp`.
    pub(super) fn stamped(&mut self, Stamp { run, number, sent_us }: Stamp) -> &[u8] {
        let written = write!(&mut self.0[MARK.len()..], "{run:016x}{number:016x}{sent_us:016x}");
        written.expect("the template has room for the digits");
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_its_size_and_its_stamp() {
        let stamp = Stamp { run: u64::MAX, number: 7, sent_us: 1 << 40 };
        for bytes in 300..500 {
            let mut template = Template::new("a@b.test", bytes);
            let message = template.stamped(stamp).strip_suffix(b".\r\n").expect("a final dot");
            assert!(message.len() == bytes && message.ends_with(b"\r\n"), "{bytes}");
            assert_eq!(Stamp::of(&[b"Received: by a relay\r\n", message].concat()), Some(stamp));
        }
        assert_eq!(Stamp::of(b"Message-ID: <bench.12"), None);
    }
}
