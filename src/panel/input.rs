//! Pure. Readers of cookies, entity tags, queries, forms and JSON bodies.

use std::borrow::Cow;
use std::fmt::Write;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::error::Category;

use super::failure::Failure;

/// Most fields of a form or query. A request with more is refused.
pub(super) const FIELDS_MAX: usize = 2000;
/// Most characters of a parser's message, which may quote the input.
const MESSAGE_CHARS_MAX: usize = 300;

/// The fields of a form or query, in their order.
#[derive(Clone, Default)]
pub struct Fields(pub Vec<(String, String)>);

impl Fields {
    /// Reads `application/x-www-form-urlencoded`.
    pub fn parse(bytes: &[u8]) -> Result<Fields, Failure> {
        if memchr::memchr_iter(b'&', bytes).count() >= FIELDS_MAX {
            return Err(Failure::malformed(format!("A request may have at most {FIELDS_MAX} fields.")));
        }
        serde_urlencoded::from_bytes(bytes).map(Fields).map_err(|e| Failure::malformed(e.to_string()))
    }

    /// Returns the first value of `name`, or the empty string.
    pub fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Returns all values of `name`.
    pub(super) fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect()
    }

    /// Writes the fields as a query.
    pub fn to_query(&self) -> String {
        let pairs = self.0.iter().map(|(name, value)| format!("{}={}", encode(name), encode(value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Converts a query to its type. An error names the parameter.
    pub fn typed<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        // The type `()` would refuse the unknown parameters that a struct ignores.
        let query = if size_of::<T>() == 0 { String::new() } else { self.to_query() };
        serde_urlencoded::from_str(&query).map_err(|error| {
            let fails_alone = |pair: &&str| serde_urlencoded::from_str::<T>(pair).is_err_and(|e| e == error);
            let name = query.split('&').find(fails_alone).and_then(|pair| pair.split('=').next());
            invalid_value(name.unwrap_or_default(), &error.to_string())
        })
    }
}

/// Reads a JSON body. An error names the field, or else line and column.
pub fn json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    let damaged = || Failure::malformed("The body is UTF-16, but damaged or cut short. Send it as UTF-8.");
    let bytes = without_mark(bytes).ok_or_else(damaged)?;
    let mut reader = serde_json::Deserializer::from_slice(&bytes);
    let value = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        let path = error.path().to_string();
        // serde_json takes any other value in the place of an enum for a fault of syntax.
        if error.inner().is_syntax() && serde_json::from_slice::<IgnoredAny>(&bytes).is_ok() {
            Failure::invalid(path.trim_start_matches('.'), "Write one of this field's words, in quotes.")
        } else {
            json_failure(&path, error.inner())
        }
    })?;
    reader.end().map_err(|error| json_failure("", &error))?;
    Ok(value)
}

/// Returns UTF-8 without the byte order mark, which Windows writes before UTF-8 and UTF-16.
fn without_mark(bytes: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return Some(rest.into()),
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return None };
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
    Some(text.ok()?.into_bytes().into())
}

fn json_failure(path: &str, error: &serde_json::Error) -> Failure {
    let text = error.to_string();
    if error.classify() != Category::Data {
        return Failure::malformed(format!("The body is not valid JSON: {text}."));
    }
    let message = text.rsplit_once(" at line ").map_or(text.as_str(), |(message, _)| message);
    invalid_value(path.trim_start_matches('.'), message)
}

fn invalid_value(path: &str, message: &str) -> Failure {
    let short = |text: &str| text.chars().take(MESSAGE_CHARS_MAX).collect::<String>();
    match message.strip_prefix("missing field `").and_then(|rest| rest.strip_suffix('`')) {
        Some(name) => Failure::invalid(format!("{path}.{name}").trim_start_matches('.'), "This is required."),
        None => Failure::invalid(&short(path), format!("This cannot be read: {}.", short(&plain(message)))),
    }
}

/// Replaces the name of a Rust type at the end of a parser's message.
fn plain(message: &str) -> String {
    let Some((found, wanted)) = message.rsplit_once(", expected ") else { return message.into() };
    let wanted = match wanted {
        "f32" | "f64" => "a number",
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" | "u64" | "usize" => "a whole number from 0",
        "i32" | "i64" => "a whole number",
        "a sequence" => "a list",
        other if other.starts_with("struct ") => "an object",
        other => other,
    };
    format!("{found}, expected {wanted}")
}

/// Finds a cookie in a `Cookie` header (RFC 6265 §4.2). Other cookies may hold any bytes.
pub fn cookie<'a>(header: &'a [u8], name: &str) -> Option<&'a str> {
    let mut pairs = header.split(|byte| *byte == b';');
    let value = pairs.find_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    str::from_utf8(value).ok().filter(|value| !value.is_empty())
}

/// Reads the token of an `Authorization` header (RFC 6750 §2.1).
pub fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Reads one entity tag, with or without quotes. A compressing proxy may have marked it as weak,
/// or added its coding.
pub fn entity_tag(header: &str) -> &str {
    let tag = header.trim().trim_start_matches("W/").trim_matches('"');
    ["-gzip", "-br", "-zstd"].iter().find_map(|coding| tag.strip_suffix(coding)).unwrap_or(tag)
}

/// Returns `target` if browsers take it for a path on this site.
pub fn local_path(target: &str) -> Option<&str> {
    let is_plain = target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    (is_plain && target.starts_with('/') && !target.starts_with("//")).then_some(target)
}

/// Percent-encodes a path segment or a query value.
pub fn encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_return_path_stays_on_this_site() {
        assert!(local_path("/customers?q=a").is_some());
        for target in ["", "//a.test", "/\\a.test", "/\t/a.test", "https://a.test", "/a\r\nb: c"] {
            assert_eq!(local_path(target), None, "{target:?}");
        }
    }

    #[test]
    fn a_value_of_the_wrong_type_is_named_in_plain_words() {
        #[derive(Debug, serde::Deserialize)]
        enum Word {
            Yes,
        }
        type Body<T> = std::collections::BTreeMap<String, T>;
        let body = br#"{"field": true}"#;
        let failures =
            [json::<Body<Word>>(body).err(), json::<Body<f64>>(body).err(), json::<Body<u8>>(body).err()];
        for (failure, words) in failures.iter().zip(["in quotes", "a number", "0 to 255"]) {
            let text = format!("{failure:?}");
            assert!(text.contains("field") && text.contains(words) && !text.contains("valid JSON"), "{text}");
        }
    }

    #[test]
    fn a_cookie_is_found_by_its_whole_name() {
        assert_eq!(cookie(b"xid=1; idx=\xff; id=3=", "id"), Some("3="));
        assert_eq!(cookie(b"id=", "id"), None);
    }
}
