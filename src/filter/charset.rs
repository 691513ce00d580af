//! Pure. Turns the bytes of a field or a part into text, as mail programs do for careless senders.

use data_encoding::BASE64;
use encoding_rs::{Encoding, UTF_8};
use holdfast_tenancy::import::encoding::utf8_or_windows_1252;
use mail_parser::Encoding::{Base64, QuotedPrintable};
use mail_parser::decoders::charsets::charset_decoder;

/// Decodes `bytes` by the first of `labels` that we know, and that says more than ASCII.
pub(super) fn decode(bytes: &[u8], labels: [Option<&str>; 2]) -> String {
    let is_known = |it: &&[u8]| Encoding::for_label(it).is_some() || charset_decoder(it).is_some();
    let labels = labels.into_iter().flatten().filter(|it| !it.to_ascii_lowercase().ends_with("ascii"));
    let label = labels.map(str::as_bytes).find(is_known).unwrap_or(b"utf-8");
    match (Encoding::for_label_no_replacement(label), charset_decoder(label)) {
        (Some(encoding), _) if encoding != UTF_8 => encoding.decode(bytes).0.into(),
        (None, Some(decoder)) => decoder(bytes),
        _ => utf8_or_windows_1252(bytes),
    }
}

/// Reads the encoded word with which `text` begins. Returns its character set, its bytes and the rest.
fn encoded_word(text: &str) -> Option<(&str, Vec<u8>, &str)> {
    let (label, rest) = text.strip_prefix("=?")?.split_once('?')?;
    let (kind, rest) = rest.split_once('?')?;
    let (payload, rest) = rest.split_once('?')?;
    let rest = rest.strip_prefix('=')?;
    let bytes = match kind {
        "b" | "B" => {
            let (bytes, is_malformed) = Base64.decode_checked(payload.as_bytes());
            (!is_malformed).then(|| bytes.into_owned())?
        }
        "q" | "Q" => QuotedPrintable.decode(payload.replace(['_', ' '], "=20").as_bytes()).into_owned(),
        _ => return None,
    };
    Some((label, bytes, rest))
}

/// Returns a field's value in UTF-8. Encoded words are joined, because senders split characters between them.
pub(super) fn field(value: &[u8]) -> String {
    let text = utf8_or_windows_1252(value);
    let mut out = String::new();
    let mut rest = &*text;
    while let Some(c) = rest.chars().next() {
        // In ISO-2022-JP each word has its own shifts, and two in a row are an error.
        let Some((label, mut bytes, after)) = encoded_word(rest).filter(|it| !it.1.contains(&0x1b)) else {
            out.push(c);
            rest = &rest[c.len_utf8()..];
            continue;
        };
        rest = after;
        while let Some((_, more, after)) =
            encoded_word(rest.trim_start()).filter(|it| it.0.eq_ignore_ascii_case(label))
        {
            bytes.extend(more);
            rest = after;
        }
        out += &format!(
            "=?utf-8?b?{}?=",
            BASE64.encode(decode(&bytes, [label.split('*').next(), None]).as_bytes())
        );
    }
    out
}
