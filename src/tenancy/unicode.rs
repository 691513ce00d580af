//! Pure. Writes international domains as people read them. Records and the API keep A-labels.

use std::borrow::Cow;

/// The start of an A-label (RFC 5890 §2.3.2.1).
pub const A_LABEL_PREFIX: &str = "xn--";
/// Longest label in DNS. A longer one is no name, and would be slow to decode.
const LABEL_BYTES_MAX: usize = 63;

/// Returns `text` with each domain in Unicode. Local parts and invalid labels stay.
pub fn readable(text: &str) -> Cow<'_, str> {
    if !text.contains(A_LABEL_PREFIX) {
        return text.into();
    }
    let ends_name = |c: char| !(c.is_ascii_alphanumeric() || c == '-' || c == '.');
    let mut shown = String::with_capacity(text.len());
    for piece in text.split_inclusive(ends_name) {
        let name = piece.trim_end_matches(ends_name);
        if name.contains('.') && !piece.ends_with('@') {
            shown += &Vec::from_iter(name.split('.').map(u_label)).join(".");
            shown += &piece[name.len()..];
        } else {
            shown += piece;
        }
    }
    shown.into()
}

fn u_label(label: &str) -> Cow<'_, str> {
    let is_encoded = label.starts_with(A_LABEL_PREFIX) && label.len() <= LABEL_BYTES_MAX;
    match is_encoded.then(|| idna::domain_to_unicode(label)) {
        Some((decoded, Ok(()))) => decoded.into(),
        _ => label.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_domains_are_decoded() {
        for (text, shown) in [
            ("Removed it@mx.xn--bcher-kva.example.", "Removed it@mx.bücher.example."),
            ("«xn--e1afmkfd.xn--p1ai:25»", "«пример.рф:25»"),
            ("xn--bcher-kva.x@A.example", "xn--bcher-kva.x@A.example"),
            ("xn--a.example, xn--bcher-kva", "xn--a.example, xn--bcher-kva"),
        ] {
            assert_eq!(readable(text), shown);
        }
    }
}
