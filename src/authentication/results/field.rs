//! Pure. The text of our `Authentication-Results` (RFC 8601 §2.2).
//!
//! Property values come from strangers. One that could be read as anything but a value is left out.

use crate::verdict::Verdict;

/// Longest field that [`Field::finish`] returns. Results that would exceed it are left out.
pub const FIELD_BYTES_MAX: usize = 12 * 1024;

/// Results that always fit: ten signatures, SPF, DMARC, and one to spare.
const RESULTS_MIN: usize = 13;
/// Longest result, with the separator before it. Properties that would exceed it are left out.
const RESULT_BYTES_MAX: usize = 900;
/// Longest identifier, reason or property value.
const VALUE_BYTES_MAX: usize = 255;

const LABEL: &str = "Authentication-Results: ";
const END: &str = "\r\n";
/// Endings of the methods that a careless reader may search for with their `=`.
const METHOD_ENDS: [&str; 3] = ["spf", "dkim", "arc"];

const _: () =
    assert!(LABEL.len() + VALUE_BYTES_MAX + RESULTS_MIN * RESULT_BYTES_MAX + END.len() <= FIELD_BYTES_MAX);

/// Our field while results are added to it.
#[derive(Clone, Debug)]
pub struct Field {
    text: String,
    has_results: bool,
}

impl Field {
    /// Starts a field. An `identifier` that is no plain token is written as `invalid`.
    pub fn new(identifier: &str) -> Field {
        let is_plain = identifier.len() <= VALUE_BYTES_MAX && is_token(identifier);
        Field { text: [LABEL, if is_plain { identifier } else { "invalid" }].concat(), has_results: false }
    }

    /// Adds a result on its own line. Each property is a name, such as `header.d`, and a value.
    pub fn add(
        &mut self,
        method: &'static str,
        verdict: Verdict,
        reason: Option<&'static str>,
        properties: &[(&'static str, &str)],
    ) {
        let mut result = format!(";\r\n\t{method}={}", verdict.as_str());
        if let Some(reason) = reason {
            let is_safe = |it: &char| matches!(it, ' '..='~') && !"\"\\;=()".contains(*it);
            let reason: String = reason.chars().filter(is_safe).take(VALUE_BYTES_MAX).collect();
            result += &format!(" reason=\"{reason}\"");
        }
        for (name, value) in properties {
            let Some(quote) = quote_for(value) else { continue };
            let property = format!(" {name}={quote}{value}{quote}");
            if result.len() + property.len() <= RESULT_BYTES_MAX {
                result += &property;
            }
        }
        if self.text.len() + result.len() + END.len() <= FIELD_BYTES_MAX {
            self.text += &result;
            self.has_results = true;
        }
    }

    /// Returns the field with its final CRLF.
    pub fn finish(self) -> Vec<u8> {
        (self.text + if self.has_results { "" } else { "; none" } + END).into_bytes()
    }
}

/// Returns what must stand on both sides of `value`, or `None` if it must be left out.
fn quote_for(value: &str) -> Option<&'static str> {
    if value.len() > VALUE_BYTES_MAX {
        None
    } else if is_token(value) || is_address(value) {
        Some("")
    } else {
        is_base64(value).then_some("\"")
    }
}

fn is_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_+".contains(&byte))
}

/// True for `local@domain` and `@domain`, if both parts need no quotes.
fn is_address(text: &str) -> bool {
    let is_dotted = |part: &str| part.split('.').all(is_token);
    text.split_once('@')
        .is_some_and(|(local, domain)| (local.is_empty() || is_dotted(local)) && is_dotted(domain))
}

/// True for base64, unless its padding would follow the name of a method.
fn is_base64(text: &str) -> bool {
    let digits = text.strip_suffix("==").or_else(|| text.strip_suffix('=')).unwrap_or(text);
    let lower = digits.to_ascii_lowercase();
    let names_method = digits != text && METHOD_ENDS.iter().any(|end| lower.ends_with(end));
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/".contains(&byte);
    !digits.is_empty() && digits.bytes().all(is_digit) && !names_method
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn text(field: Field) -> String {
        String::from_utf8(field.finish()).unwrap()
    }

    #[test]
    fn each_result_has_a_line() {
        let mut field = Field::new("mx.test");
        assert_eq!(text(field.clone()), "Authentication-Results: mx.test; none\r\n");
        field.add("spf", Verdict::Pass, None, &[("smtp.mailfrom", "a+b@c.test")]);
        field.add("dkim", Verdict::Fail, Some("no key"), &[("header.d", "c.test"), ("header.b", "ab/d")]);
        let expected = "Authentication-Results: mx.test;\r\n\tspf=pass smtp.mailfrom=a+b@c.test;\r\n\
            \tdkim=fail reason=\"no key\" header.d=c.test header.b=\"ab/d\"\r\n";
        assert_eq!(text(field), expected);
    }

    #[test]
    fn only_plain_values_are_written() {
        for value in [
            "",
            "a b",
            "a;b",
            "a\r\n",
            "(a",
            "\"a\"@b",
            "dmarc=pass",
            "dmarc=pass@a.test",
            "AAdmarc=",
            "\u{fc}",
        ] {
            assert_eq!(quote_for(value), None, "{value:?}");
        }
        assert_eq!(quote_for(&"a".repeat(256)), None);
        assert_eq!(quote_for("@a.test"), Some(""));
        assert_eq!(quote_for("YQ=="), Some("\""));
    }

    #[test]
    fn the_longest_results_fit() {
        let long = "a".repeat(VALUE_BYTES_MAX);
        let mut field = Field::new(&long);
        for _ in 0..100 {
            field.add("dkim", Verdict::PermError, Some("malformed signature"), &[("header.d", &*long); 9]);
        }
        let text = text(field);
        assert!(text.len() <= FIELD_BYTES_MAX && text.matches("dkim=").count() >= RESULTS_MIN);
        assert!(text.lines().all(|line| line.len() <= 998));
    }

    proptest! {
        #[test]
        fn no_property_adds_a_result(
            parts in vec(select(&["dmarc", "=", "pass", ";", " ", "\r\n", "\"", "(", "\\", "@", "/", "."][..]), 0..6),
        ) {
            let mut field = Field::new("mx.test");
            field.add("spf", Verdict::Fail, None, &[("smtp.helo", &parts.concat())]);
            let text = text(field);
            prop_assert!(!text.contains("dmarc=") && !text.contains(['(', '\\']), "{text:?}");
            prop_assert_eq!((text.matches(';').count(), text.lines().count()), (1, 2));
            prop_assert_eq!(text.matches('"').count() % 2, 0);
        }
    }
}
