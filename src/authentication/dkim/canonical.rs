//! Pure. The canonical forms of header fields, and their hash (RFC 6376 §3.4, §3.7).

use std::collections::{BTreeMap, VecDeque};

use aws_lc_rs::digest::{Context, Digest, SHA256};

use crate::header::{Header, RawField};

/// A canonical form, of the header or of the body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Simple,
    Relaxed,
}

/// Hashes the fields in `names`, then `signature`, whose `b=` must be empty.
///
/// The header is read once, however many `names` there are.
pub(super) fn header_hash(
    header: &Header<'_>,
    names: &[&[u8]],
    signature: RawField<'_>,
    form: Form,
) -> Digest {
    // Each name has one place for each time it is listed, and its lowest fields end up in them.
    let mut by_name: BTreeMap<Vec<u8>, VecDeque<Option<RawField<'_>>>> = BTreeMap::new();
    for name in names {
        by_name.entry(name.to_ascii_lowercase()).or_default().push_back(None);
    }
    let mut text = Vec::new();
    for field in header.fields() {
        text.clear();
        text.extend(field.name().iter().map(u8::to_ascii_lowercase));
        if let Some(places) = by_name.get_mut(&text) {
            places.pop_front();
            places.push_back(Some(field));
        }
    }
    let mut hash = Context::new(&SHA256);
    for name in names {
        // Repeated names take fields from the bottom up, and then nothing (RFC 6376 §5.4.2).
        if let Some(field) =
            by_name.get_mut(&name.to_ascii_lowercase()).and_then(VecDeque::pop_back).flatten()
        {
            write(field, form, &mut text);
            text.extend(b"\r\n");
            hash.update(&text);
        }
    }
    write(signature, form, &mut text);
    hash.update(&text);
    hash.finish()
}

/// Replaces `text` by a field's canonical form, without a last line end. A bare LF counts as CRLF.
fn write(field: RawField<'_>, form: Form, text: &mut Vec<u8>) {
    text.clear();
    match form {
        Form::Simple => {
            for &byte in field.label.iter().chain(b":").chain(field.value) {
                if byte == b'\n' && text.last() != Some(&b'\r') {
                    text.push(b'\r');
                }
                text.push(byte);
            }
        }
        Form::Relaxed => {
            text.extend(field.name().iter().map(u8::to_ascii_lowercase));
            text.push(b':');
            let value_start = text.len();
            let lines = field.value.split_inclusive(|byte| *byte == b'\n');
            let lines = lines.map(|line| line.strip_suffix(b"\r\n").unwrap_or(line));
            let words = lines.flat_map(|line| line.split(|byte| b" \t\n".contains(byte)));
            for word in words.filter(|word| !word.is_empty()) {
                if text.len() > value_start {
                    text.push(b' ');
                }
                text.extend(word);
            }
        }
    }
}
