//! Pure. Parses and expands the macros in SPF's domain names (RFC 7208 §7).

use std::net::IpAddr;

use crate::author::DOMAIN_BYTES_MAX;

/// Most macros in one term. More are a syntax error.
const MACROS_MAX: usize = 64;
/// Longest value of a macro. A longer one fails the expansion.
const VALUE_BYTES_MAX: usize = 1024;
const DELIMITERS: &str = ".-+,/_=";

/// The values that stay the same through all records of a check.
#[derive(Clone, Copy)]
pub(super) struct Session<'a> {
    pub(super) client: IpAddr,
    pub(super) helo: &'a str,
    pub(super) local: &'a str,
    pub(super) sender_domain: &'a str,
}

/// A text with macros, such as a `domain-spec`.
pub(super) struct Template<'a>(Vec<Piece<'a>>);

enum Piece<'a> {
    Literal(&'a str),
    /// The meaning of `%%`, `%_` or `%-`.
    Escape(&'static str),
    Macro(Macro),
}

struct Macro {
    source: Source,
    /// True if the letter is in upper case, which asks for URL escaping.
    is_escaped: bool,
    /// Number of parts that are kept, counted from the right. At least 1.
    parts_kept: usize,
    is_reversed: bool,
    delimiters: Vec<char>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Sender,
    Local,
    SenderDomain,
    Domain,
    Client,
    ClientName,
    Family,
    Helo,
}

impl<'a> Template<'a> {
    /// Parses a `macro-string` (RFC 7208 §7.1).
    pub(super) fn parse(mut text: &'a str) -> Option<Template<'a>> {
        let mut pieces = Vec::new();
        for _ in 0..=MACROS_MAX {
            let Some((literal, rest)) = text.split_once('%') else {
                pieces.extend((!text.is_empty()).then_some(Piece::Literal(text)));
                return Some(Template(pieces));
            };
            let (piece, rest) = match rest.split_at_checked(1)? {
                ("%", rest) => (Piece::Escape("%"), rest),
                ("_", rest) => (Piece::Escape(" "), rest),
                ("-", rest) => (Piece::Escape("%20"), rest),
                ("{", rest) => {
                    let (inside, rest) = rest.split_once('}')?;
                    (Piece::Macro(Macro::parse(inside)?), rest)
                }
                _ => return None,
            };
            pieces.extend([Piece::Literal(literal), piece]);
            text = rest;
        }
        None
    }

    /// Parses a `domain-spec`, which ends in a macro or in a top label (RFC 7208 §7.1).
    pub(super) fn parse_domain(text: &'a str) -> Option<Template<'a>> {
        let template = Template::parse(text)?;
        let Piece::Literal(end) = template.0.last()? else { return Some(template) };
        let (_, top) = end.strip_suffix('.').unwrap_or(end).rsplit_once('.')?;
        let is_top_label = top.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !top.bytes().all(|byte| byte.is_ascii_digit())
            && !top.starts_with('-')
            && !top.ends_with('-');
        is_top_label.then_some(template)
    }

    /// Returns the name, if no macro changes it.
    pub(super) fn fixed_name(&self) -> Option<String> {
        let [Piece::Literal(name)] = self.0[..] else { return None };
        Some(name.trim_end_matches('.').to_ascii_lowercase())
    }

    /// True if the template has `%{p}`, whose value costs lookups.
    pub(super) fn needs_client_name(&self) -> bool {
        self.0.iter().any(|piece| matches!(piece, Piece::Macro(it) if it.source == Source::ClientName))
    }

    /// Returns the name to look up, in lower case. `None` if a value exceeds [`VALUE_BYTES_MAX`].
    pub(super) fn expand(&self, session: Session<'_>, domain: &str, client_name: &str) -> Option<String> {
        let mut expanded = String::new();
        for piece in &self.0 {
            match piece {
                Piece::Literal(text) => expanded.push_str(text),
                Piece::Escape(text) => expanded.push_str(text),
                Piece::Macro(it) => {
                    expanded.push_str(&it.transform(&it.value(session, domain, client_name))?)
                }
            }
        }
        // A name that is too long loses labels on the left (RFC 7208 §7.3).
        let mut name = expanded.strip_suffix('.').unwrap_or(&expanded);
        while name.len() > DOMAIN_BYTES_MAX {
            name = name.split_once('.').map_or("", |(_, rest)| rest);
        }
        Some(name.to_ascii_lowercase())
    }
}

impl Macro {
    /// Parses the text between the braces. The letters `c`, `r` and `t` are for explanations.
    fn parse(inside: &str) -> Option<Macro> {
        let (letter, rest) = inside.split_at_checked(1)?;
        let letter = letter.bytes().next()?;
        let source = match letter.to_ascii_lowercase() {
            b's' => Source::Sender,
            b'l' => Source::Local,
            b'o' => Source::SenderDomain,
            b'd' => Source::Domain,
            b'i' => Source::Client,
            b'p' => Source::ClientName,
            b'v' => Source::Family,
            b'h' => Source::Helo,
            _ => return None,
        };
        let (digits, rest) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        // A missing or overflowing number keeps all parts.
        let parts_kept = digits.parse().unwrap_or(usize::MAX);
        let after_reversal = rest.strip_prefix(['r', 'R']);
        let named = after_reversal.unwrap_or(rest);
        if parts_kept == 0 || !named.chars().all(|it| DELIMITERS.contains(it)) {
            return None;
        }
        let named = if named.is_empty() { "." } else { named };
        Some(Macro {
            source,
            is_escaped: letter.is_ascii_uppercase(),
            parts_kept,
            is_reversed: after_reversal.is_some(),
            delimiters: DELIMITERS.chars().filter(|it| named.contains(*it)).collect(),
        })
    }

    fn value(&self, session: Session<'_>, domain: &str, client_name: &str) -> String {
        match (self.source, session.client) {
            (Source::Sender, _) => format!("{}@{}", session.local, session.sender_domain),
            (Source::Local, _) => session.local.into(),
            (Source::SenderDomain, _) => session.sender_domain.into(),
            (Source::Domain, _) => domain.into(),
            (Source::ClientName, _) => client_name.into(),
            (Source::Helo, _) => session.helo.into(),
            (Source::Family, IpAddr::V4(_)) => "in-addr".into(),
            (Source::Family, IpAddr::V6(_)) => "ip6".into(),
            (Source::Client, IpAddr::V4(client)) => client.to_string(),
            (Source::Client, IpAddr::V6(client)) => {
                client.octets().map(|byte| format!("{:x}.{:x}", byte >> 4, byte & 0xf)).join(".")
            }
        }
    }

    /// Splits, reverses, shortens and escapes a value (RFC 7208 §7.3).
    fn transform(&self, value: &str) -> Option<String> {
        if value.len() > VALUE_BYTES_MAX {
            return None;
        }
        let mut parts: Vec<&str> = value.split(&self.delimiters[..]).collect();
        if self.is_reversed {
            parts.reverse();
        }
        let joined = parts[parts.len().saturating_sub(self.parts_kept)..].join(".");
        Some(if self.is_escaped { url_escaped(&joined) } else { joined })
    }
}

/// Escapes all but the unreserved characters of RFC 3986 §2.3.
fn url_escaped(text: &str) -> String {
    let mut escaped = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            escaped.push(char::from(byte))
        } else {
            escaped.push_str(&format!("%{byte:02X}"))
        }
    }
    escaped
}
