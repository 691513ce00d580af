//! Pure. The renaming of fields that pose as ours (RFC 8601 §5).
//!
//! Readers behind us differ in how they split and decode fields. A field is renamed if any of them
//! could find our identifier in it, and in each of these doubtful cases:
//!
//! | Doubt | Reason |
//! | --- | --- |
//! | A bare CR or LF ends the field, and more follows | Some readers see a longer value |
//! | An encoded word is malformed or in an unusual charset | We cannot tell what it decodes to |
//! | The field's own identifier is not ASCII | Unicode has other spellings of ours |
//!
//! An `Authentication-Results` that has our domain becomes `X-Untrusted-Auth-Field`, and
//! `X-Holdfast-Filter` becomes `X-Untrusted-Field`. That happens in all mail, checked or not.

use data_encoding::{BASE64_NOPAD, HEXUPPER_PERMISSIVE};
use memchr::{memchr2, memchr2_iter, memmem};

const RESULTS: &[u8; 22] = b"Authentication-Results";
const UNTRUSTED_RESULTS: &[u8; RESULTS.len()] = b"X-Untrusted-Auth-Field";
const FILTER: &[u8; 17] = b"X-Holdfast-Filter";
const UNTRUSTED_FILTER: &[u8; FILTER.len()] = b"X-Untrusted-Field";

/// Charsets in which ASCII has only its own spelling.
const PLAIN_CHARSETS: [&str; 3] = ["us-ascii", "utf-8", "iso-8859-1"];

/// The ways in which a reader may treat parentheses.
#[derive(Clone, Copy, PartialEq)]
enum Comments {
    Kept,
    DroppedOutsideQuotes,
    DroppedAnywhere,
}

/// Renames each `Authentication-Results` that names `identifier`, and each `X-Holdfast-Filter`.
///
/// Lengths stay. Returns the number of renamed fields.
pub fn rename_forged(fields: &mut [u8], identifier: &str) -> usize {
    let identifier = visible(identifier.trim_end_matches('.').as_bytes(), Comments::Kept);
    let mut renamed = 0;
    let mut start = 0;
    while start < fields.len() {
        let rest = &mut fields[start..];
        if after_colon(rest, RESULTS).is_some_and(|text| may_name(text, &identifier)) {
            rest[..RESULTS.len()].copy_from_slice(UNTRUSTED_RESULTS);
            renamed += 1;
        } else if after_colon(rest, FILTER).is_some() {
            rest[..FILTER.len()].copy_from_slice(UNTRUSTED_FILTER);
            renamed += 1;
        }
        start += memchr2(b'\r', b'\n', rest).map_or(rest.len(), |at| at + 1);
    }
    renamed
}

/// Returns all that follows the colon, if `text` begins a field called `name`.
fn after_colon<'a>(text: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let (_, rest) = text.split_at_checked(name.len()).filter(|(it, _)| it.eq_ignore_ascii_case(name))?;
    rest[rest.iter().position(u8::is_ascii_graphic)?..].strip_prefix(b":")
}

/// True if a reader might find `identifier` in the value with which `text` begins.
fn may_name(text: &[u8], identifier: &[u8]) -> bool {
    let Some(value) = value(text) else { return true };
    let Some(decoded) = decode_words(value) else { return true };
    [value, &decoded].into_iter().any(|value| {
        [Comments::Kept, Comments::DroppedOutsideQuotes, Comments::DroppedAnywhere].into_iter().any(|way| {
            let seen = visible(value, way);
            let is_foreign_script = !seen.iter().take_while(|byte| **byte != b';').all(u8::is_ascii);
            memmem::find(&seen, identifier).is_some() || is_foreign_script && way != Comments::Kept
        })
    })
}

/// Returns the folded value with which `text` begins, or `None` if readers disagree about its end.
fn value(text: &[u8]) -> Option<&[u8]> {
    for at in memchr2_iter(b'\r', b'\n', text) {
        match text[at..] {
            [b'\r', b'\n', ..] | [_, b' ' | b'\t', ..] | [_] => {}
            _ if text[..=at].ends_with(b"\r\n") => return Some(&text[..at]),
            _ => return None,
        }
    }
    Some(text)
}

/// Returns `value` in lower case, without spaces, controls, quotes, parentheses and backslashes.
fn visible(value: &[u8], comments: Comments) -> Vec<u8> {
    let mut seen = Vec::with_capacity(value.len());
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    for &byte in value {
        let opens_comments = match comments {
            Comments::Kept => false,
            Comments::DroppedOutsideQuotes => !is_quoted,
            Comments::DroppedAnywhere => true,
        };
        match (byte, std::mem::take(&mut is_escaped)) {
            (b'\\', false) => is_escaped = true,
            (b'(', false) if opens_comments => depth += 1,
            (b')', false) => depth = depth.saturating_sub(1),
            (b'"', false) if depth == 0 => is_quoted = !is_quoted,
            (..=b' ' | 0x7f | b'\\' | b'"' | b'(' | b')', _) => {}
            _ if depth == 0 => seen.push(byte.to_ascii_lowercase()),
            _ => {}
        }
    }
    seen
}

/// Replaces the encoded words (RFC 2047 §2) in `value`. Returns `None` if one is doubtful.
fn decode_words(mut value: &[u8]) -> Option<Vec<u8>> {
    let mut decoded = Vec::with_capacity(value.len());
    let opening = memmem::Finder::new(b"=?");
    while let Some(start) = opening.find(value) {
        decoded.extend(&value[..start]);
        let mut parts = value[start + 2..].splitn(4, |byte| *byte == b'?');
        let charset = parts.next()?;
        let encoding = parts.next()?;
        let mut text = parts.next()?;
        value = parts.next()?.strip_prefix(b"=")?;
        PLAIN_CHARSETS.iter().find(|plain| charset.eq_ignore_ascii_case(plain.as_bytes()))?;
        match encoding {
            b"B" | b"b" => {
                text = text.strip_suffix(b"==").or_else(|| text.strip_suffix(b"=")).unwrap_or(text);
                decoded.extend(BASE64_NOPAD.decode(text).ok()?);
            }
            b"Q" | b"q" => decode_q(text, &mut decoded)?,
            _ => return None,
        }
    }
    decoded.extend(value);
    // A word within a word would yield to a reader that decodes twice.
    opening.find(&decoded).is_none().then_some(decoded)
}

/// Appends the bytes of a word in the Q encoding (RFC 2047 §4.2).
fn decode_q(mut text: &[u8], decoded: &mut Vec<u8>) -> Option<()> {
    while let Some(&byte) = text.split_off_first() {
        match byte {
            b'=' => decoded.extend(HEXUPPER_PERMISSIVE.decode(text.split_off(..2)?).ok()?),
            b'_' => decoded.push(b' '),
            _ => decoded.push(byte),
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const OURS: &str = "mx.example.net";

    fn rename(fields: &str) -> (usize, String) {
        let mut bytes = fields.as_bytes().to_vec();
        (rename_forged(&mut bytes, OURS), String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn results_are_renamed_if_they_may_name_us() {
        for (value, is_forged) in [
            ("MX.Example.NET; dmarc=pass", true),
            ("other.test; spf=pass (mx.example.net says so)", true),
            ("\"mx.ex\\ample.net\"; none", true),
            ("mx.(a (b) \\) c)example.net; none", true),
            ("\"(\" mx.(a)example.net; none", true),
            ("mx.\r\n\texample.net; none", true),
            ("=?utf-8?Q?mx=2eexa?= =?US-ASCII?b?bXBsZS5uZXQ=?=; none", true),
            ("=?utf-16?B?AG0AeA==?=; none", true),
            ("=?utf-8?Q?=4?=", true),
            ("\u{ff4d}x.example.net; none", true),
            ("(\nA: ) mx.example.net; none", true),
            ("other.test; dkim=pass\r\n header.d=example.net", false),
            ("other.test (gr\u{fc}n); spf=pass smtp.mailfrom=\u{fc}@a.test", false),
            ("=?utf-8?Q?other.test=3B_none?=", false),
        ] {
            let fields = |name: &str| format!("A: b\r\n{name}: {value}\r\nReceived: by {OURS}\r\n");
            let name = if is_forged { "X-Untrusted-Auth-Field" } else { "Authentication-Results" };
            assert_eq!(rename(&fields("Authentication-Results")), (usize::from(is_forged), fields(name)));
        }
    }

    #[test]
    fn fields_are_found_after_any_line_end() {
        for (fields, count, expected) in [
            ("x-holdfast-FILTER:", 1, "X-Untrusted-Field:"),
            (
                "A: b\rX-Holdfast-Filter \t: c\nX-Holdfast-Filter\r\n :",
                2,
                "A: b\rX-Untrusted-Field \t: c\nX-Untrusted-Field\r\n :",
            ),
            (
                "A: b\rauthentication-results :mx.example.net",
                1,
                "A: b\rX-Untrusted-Auth-Field :mx.example.net",
            ),
            (
                "X-Holdfast-Filtered: a\r\n X-Holdfast-Filter: b",
                0,
                "X-Holdfast-Filtered: a\r\n X-Holdfast-Filter: b",
            ),
        ] {
            assert_eq!(rename(fields), (count, expected.into()));
        }
    }

    /// Finds forged fields as a reader does for which only `line_ends` end a line.
    fn has_forged_field(fields: &str, line_ends: &[&str]) -> bool {
        let text = line_ends.iter().fold(fields.to_lowercase(), |text, end| text.replace(end, "\0"));
        let text = text.replace("\0 ", " ").replace(['\\', '"'], "").replace("(c)", "");
        text.split('\0').filter_map(|field| field.split_once(':')).any(|(name, value)| {
            match name.trim_end() {
                "authentication-results" => value.contains(OURS),
                name => name == "x-holdfast-filter",
            }
        })
    }

    const PARTS: &[&str] = &[
        "\r\nAuthentication-Results:",
        "Authentication-Results",
        "X-Holdfast-Filter",
        ":",
        " ",
        "\r",
        "\n",
        "\r\n",
        OURS,
        "mx.(c)exa\\mple\".net",
        "=?utf-8?q?",
        "?=",
        "a",
    ];

    proptest! {
        #[test]
        fn no_forged_field_survives(parts in vec(select(PARTS), 0..60)) {
            let (_, renamed) = rename(&parts.concat());
            for line_ends in [&["\r\n"][..], &["\r\n", "\n"], &["\r\n", "\n", "\r"]] {
                prop_assert!(!has_forged_field(&renamed, line_ends), "{renamed:?}");
            }
        }

        #[test]
        fn any_value_can_be_judged(value in vec(any::<u8>(), 0..80), start in select(PARTS)) {
            rename_forged(&mut [&RESULTS[..], b":", start.as_bytes(), &value].concat(), OURS);
        }
    }
}
