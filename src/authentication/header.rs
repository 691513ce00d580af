//! Pure. The fields of a message's header, and where it ends (RFC 5322 §2.2).
//!
//! A line ends with CRLF or a bare LF. Nothing is copied: each question reads the header once.

use memchr::{memchr, memchr_iter};

/// The place of the empty line between header and body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderEnd {
    /// Length of the fields, with the last one's line end.
    pub fields_bytes: usize,
    /// Offset of the first byte after the empty line.
    pub body_offset: usize,
}

/// Finds the first empty line. Returns `None` if `message_start` holds none.
pub fn end(message_start: &[u8]) -> Option<HeaderEnd> {
    let mut line_starts = std::iter::once(0).chain(memchr_iter(b'\n', message_start).map(|at| at + 1));
    line_starts.find_map(|fields_bytes| match message_start[fields_bytes..] {
        [b'\n', ..] => Some(HeaderEnd { fields_bytes, body_offset: fields_bytes + 1 }),
        [b'\r', b'\n', ..] => Some(HeaderEnd { fields_bytes, body_offset: fields_bytes + 2 }),
        _ => None,
    })
}

/// A message's fields. A line without a colon is skipped, with its continuation lines.
#[derive(Clone, Copy, Debug)]
pub struct Header<'a> {
    fields: &'a [u8],
}

/// One field as it was written, without its last line end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawField<'a> {
    /// The bytes before the colon, with any trailing white space.
    pub(crate) label: &'a [u8],
    /// The bytes after the colon, still folded.
    pub(crate) value: &'a [u8],
}

impl<'a> Header<'a> {
    /// Takes the bytes before the empty line.
    pub fn parse(fields: &'a [u8]) -> Header<'a> {
        Header { fields }
    }

    /// Returns the values of the fields called `name` in any case, from the top.
    ///
    /// A value is everything after the colon, still folded, without its last line end.
    pub fn values(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.fields().filter(move |field| field.is(name)).map(|field| field.value)
    }

    /// True if a field is called `name`.
    pub fn has(&self, name: &str) -> bool {
        self.values(name).next().is_some()
    }

    /// Returns all fields, from the top.
    pub(crate) fn fields(&self) -> impl Iterator<Item = RawField<'a>> + use<'a> {
        let mut rest = self.fields;
        let unbroken = std::iter::from_fn(move || {
            let is_last = |at: &usize| !matches!(rest.get(at + 1), Some(b' ' | b'\t'));
            let length = memchr_iter(b'\n', rest).find(is_last).map_or(rest.len(), |at| at + 1);
            let lines;
            (lines, rest) = rest.split_at(length);
            (length > 0).then_some(lines)
        });
        unbroken.filter_map(RawField::parse)
    }
}

impl<'a> RawField<'a> {
    fn parse(lines: &'a [u8]) -> Option<RawField<'a>> {
        let text = lines.strip_suffix(b"\r\n").or_else(|| lines.strip_suffix(b"\n")).unwrap_or(lines);
        let colon = memchr(b':', text)?;
        let field = RawField { label: &text[..colon], value: &text[colon + 1..] };
        (!field.name().contains(&b'\n')).then_some(field)
    }

    /// Returns the name. RFC 5322 §4.5 allows white space between it and the colon.
    pub(crate) fn name(&self) -> &'a [u8] {
        self.label.trim_ascii_end()
    }

    /// True if the field is called `name`, in any case.
    pub(crate) fn is(&self, name: &str) -> bool {
        self.name().eq_ignore_ascii_case(name.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_ends_at_the_first_empty_line() {
        for (message, expected) in [
            ("", None),
            ("A: b\r\n", None),
            ("A: b\r\n\r", None),
            ("A: b\r\n \r\nc", None),
            ("A: b\r\rc", None),
            ("\r\nbody", Some((0, 2))),
            ("\nbody", Some((0, 1))),
            ("A: b\r\n\r\nc\r\n\r\n", Some((6, 8))),
            ("A: b\n\nc", Some((5, 6))),
            ("A: b\r\n\nc", Some((6, 7))),
            ("A: b\n\r\nc", Some((5, 7))),
        ] {
            let found = end(message.as_bytes()).map(|end| (end.fields_bytes, end.body_offset));
            assert_eq!(found, expected, "{message:?}");
        }
    }

    #[test]
    fn values_are_found_by_name() {
        for (fields, expected) in [
            ("To: a\r\nTO\t :b\nto:", &[" a", "b", ""][..]),
            ("To: a\r\n\tb\n c\r\nCc: d\r\n", &[" a\r\n\tb\n c"]),
            ("no colon\r\n To: a\r\nTo: b\r\n", &[" b"]),
            (" To: a\r\nTop: b\r\nCc: c\rTo: d\r\n", &[]),
        ] {
            let header = Header::parse(fields.as_bytes());
            let found: Vec<_> = header.values("To").map(String::from_utf8_lossy).collect();
            assert_eq!(found, expected, "{fields:?}");
            assert_eq!(header.has("to"), !expected.is_empty());
        }
    }
}
