//! Pure. The `name=value;` lists of signatures and key records (RFC 6376 §3.2).

use std::ops::Range;

use data_encoding::BASE64_NOPAD;
use memchr::memchr;

/// Most tags in a list; a longer list is malformed. RFC 6376 §3.5 defines fourteen.
const TAGS_MAX: usize = 64;
/// Longest DNS name as text, and longest label (RFC 1035 §2.3.4).
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// The readable tags of a list. A malformed list keeps them, so that its domain can be named.
pub(super) struct Tags<'a> {
    text: &'a [u8],
    /// Each name, and where its value lies in `text`, with the white space around it.
    tags: Vec<(&'a [u8], Range<usize>)>,
    /// False if a tag is repeated, has no `=`, has a bad name, or exceeds `TAGS_MAX`.
    pub(super) is_well_formed: bool,
}

impl<'a> Tags<'a> {
    pub(super) fn parse(text: &'a [u8]) -> Tags<'a> {
        let mut list = Tags { text, tags: Vec::new(), is_well_formed: true };
        let mut parts = text.split(|byte| *byte == b';');
        let mut start = 0;
        for part in parts.by_ref().take(TAGS_MAX) {
            let end = start + part.len();
            match memchr(b'=', part).map(|at| (part[..at].trim_ascii(), start + at + 1..end)) {
                Some((name, value)) if is_tag_name(name) && list.find(name).is_none() => {
                    list.tags.push((name, value));
                }
                None if end == text.len() && part.trim_ascii().is_empty() => {}
                _ => list.is_well_formed = false,
            }
            start = end + 1;
        }
        list.is_well_formed &= parts.next().is_none();
        list
    }

    /// Returns a value without the white space around it.
    pub(super) fn get(&self, name: &str) -> Option<&'a [u8]> {
        self.span(name).map(|span| self.text[span].trim_ascii())
    }

    /// Returns where a value lies in the text, with the white space around it.
    pub(super) fn span(&self, name: &str) -> Option<Range<usize>> {
        self.find(name.as_bytes())
    }

    /// Tells whether a list with colons holds `item`, in any case. Returns `None` without the tag.
    pub(super) fn lists(&self, name: &str, item: &str) -> Option<bool> {
        self.get(name).map(|list| items(list).any(|it| it.eq_ignore_ascii_case(item.as_bytes())))
    }

    fn find(&self, name: &[u8]) -> Option<Range<usize>> {
        self.tags.iter().find(|(known, _)| *known == name).map(|(_, span)| span.clone())
    }
}

/// Splits a value at its colons.
pub(super) fn items(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|byte| *byte == b':').map(<[u8]>::trim_ascii)
}

/// Returns the bytes of a value that are not white space.
pub(super) fn unspaced(value: &[u8]) -> impl Iterator<Item = u8> {
    value.iter().copied().filter(|byte| !byte.is_ascii_whitespace())
}

/// Decodes base64, in which white space may occur and padding may lack (RFC 6376 §2.10).
pub(super) fn base64(value: &[u8]) -> Option<Vec<u8>> {
    let text: Vec<u8> = unspaced(value).collect();
    BASE64_NOPAD.decode(text.strip_suffix(b"==").or_else(|| text.strip_suffix(b"=")).unwrap_or(&text)).ok()
}

/// Returns a value that is a DNS name. Underscores pass, because selectors in use have them.
pub(super) fn dns_name(value: &[u8]) -> Option<&str> {
    let is_label = |label: &[u8]| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte))
    };
    let is_name = value.len() <= NAME_BYTES_MAX && value.split(|byte| *byte == b'.').all(is_label);
    str::from_utf8(value).ok().filter(|_| is_name)
}

fn is_tag_name(name: &[u8]) -> bool {
    name.first().is_some_and(u8::is_ascii_alphabetic)
        && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}
