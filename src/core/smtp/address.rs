//! Pure. Mailboxes and domains as RFC 5321 §4.1.2 writes them, and RFC 6531 §3.3 beyond ASCII.

use std::fmt;

use bincode::{Decode, Encode};

/// Longest domain and path, octets (RFC 5321 §4.5.3.1.2, §4.5.3.1.3). A local part may be as long as the path has room: servers of lists write whole
/// addresses into those of their senders, and have more than the 64 octets that everybody has to take.
pub const DOMAIN_BYTES_MAX: usize = 255;
/// See [`DOMAIN_BYTES_MAX`].
pub const PATH_BYTES_MAX: usize = 256;

/// A mailbox: the local part as it was written, the domain in lower case (RFC 5321 §2.4: only the domain folds). A domain beyond ASCII is
/// kept as its A-labels, which are the same domain to everybody (RFC 5890 §2.3.2.1).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Mailbox {
    local: String,
    domain: String,
}

/// Where mail comes from: a mailbox, or the null reverse-path of a notice (RFC 5321 §4.5.5).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct ReversePath(pub Option<Mailbox>);

/// Why text is no address.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadAddress {
    /// Not of the form that RFC 5321 gives.
    #[error("bad address syntax")]
    Syntax,
    /// A part is longer than RFC 5321 §4.5.3.1 allows.
    #[error("address too long")]
    TooLong,
    /// Octets beyond ASCII without SMTPUTF8 (RFC 6531 §3.3).
    #[error("address is not ASCII")]
    NotAscii,
}

impl Mailbox {
    /// The local part as it was written, quotes included.
    pub fn local(&self) -> &str {
        &self.local
    }

    /// The domain in lower case; an address literal keeps its brackets.
    pub fn domain(&self) -> &str {
        &self.domain
    }

    /// Whether it can be written without SMTPUTF8.
    pub fn is_ascii(&self) -> bool {
        self.local.is_ascii()
    }

    /// Parses `local@domain`.
    ///
    /// # Errors
    /// [`BadAddress`].
    pub fn parse(text: &str) -> Result<Mailbox, BadAddress> {
        if text.is_ascii() { Mailbox::parse_international(text) } else { Err(BadAddress::NotAscii) }
    }

    /// Parses `local@domain`, each of which may be beyond ASCII (RFC 6531 §3.3).
    ///
    /// # Errors
    /// [`BadAddress`], but never [`BadAddress::NotAscii`].
    pub fn parse_international(text: &str) -> Result<Mailbox, BadAddress> {
        let at = if text.starts_with('"') {
            let end = quoted_end(text).ok_or(BadAddress::Syntax)?;
            if text.as_bytes().get(end) != Some(&b'@') {
                return Err(BadAddress::Syntax);
            }
            end
        } else {
            let at = text.find('@').ok_or(BadAddress::Syntax)?;
            if !text[..at].split('.').all(|atom| atom.is_empty() || is_atom(atom)) {
                return Err(BadAddress::Syntax);
            }
            at
        };
        let local = &text[..at];
        let domain = &text[at + 1..];
        // Some have been given addresses with too many dots. They can be written, if not like this.
        let has_dots = !text.starts_with('"') && local.split('.').any(str::is_empty);
        let local = if has_dots { format!("\"{local}\"") } else { local.to_owned() };
        if local.trim_matches(['"', '.']).is_empty() && has_dots {
            return Err(BadAddress::Syntax);
        }
        if domain.len() > DOMAIN_BYTES_MAX || text.len() > PATH_BYTES_MAX {
            return Err(BadAddress::TooLong);
        }
        let domain = if domain.is_ascii() {
            domain.to_ascii_lowercase()
        } else {
            idna::domain_to_ascii(domain).map_err(|_| BadAddress::Syntax)?
        };
        if !is_domain(&domain) {
            return Err(BadAddress::Syntax);
        }
        if local.len() + 1 + domain.len() > PATH_BYTES_MAX {
            return Err(BadAddress::TooLong); // A-labels are longer
        }
        Ok(Mailbox { local, domain })
    }
}

impl ReversePath {
    /// Whether it can be written without SMTPUTF8.
    pub fn is_ascii(&self) -> bool {
        self.0.as_ref().is_none_or(Mailbox::is_ascii)
    }
}

impl fmt::Display for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.local, self.domain)
    }
}

impl fmt::Display for ReversePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_ref().map_or(Ok(()), |mailbox| mailbox.fmt(f))
    }
}

/// Splits `<path>` and what follows it. A source route is accepted and ignored (RFC 5321 §4.1.1.3, appendix C).
pub fn split_path(text: &str) -> Result<(&str, &str), BadAddress> {
    let inner = text.strip_prefix('<').ok_or(BadAddress::Syntax)?;
    let mut end = None;
    let mut quoted = false;
    let mut escaped = false;
    for (at, c) in inner.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' if quoted => escaped = true,
            '"' => quoted = !quoted,
            '>' if !quoted => {
                end = Some(at);
                break;
            }
            _ => {}
        }
    }
    let end = end.ok_or(BadAddress::Syntax)?;
    let mut path = &inner[..end];
    let rest = &inner[end + 1..];
    if path.len() > PATH_BYTES_MAX {
        return Err(BadAddress::TooLong);
    }
    if path.starts_with('@') {
        let (route, mailbox) = path.split_once(':').ok_or(BadAddress::Syntax)?;
        if !route.split(',').all(|hop| hop.strip_prefix('@').is_some_and(is_domain)) {
            return Err(BadAddress::Syntax);
        }
        path = mailbox;
    }
    Ok((path, rest))
}

/// End of the quoted string that `text` begins with.
fn quoted_end(text: &str) -> Option<usize> {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => {
                if !matches!(c, ' '..='~') {
                    return None;
                }
                escaped = false;
            }
            '\\' => escaped = true,
            '"' => return Some(at + 1),
            ' '..='~' => {}
            _ if is_beyond_ascii(c) => {}
            _ => return None,
        }
    }
    None
}

/// A character that RFC 6531 §3.3 adds to those of an address; none that moves a cursor, ends a line or turns around what follows, for
/// whoever reads a log.
fn is_beyond_ascii(c: char) -> bool {
    let is_direction =
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    !c.is_ascii() && !c.is_control() && !is_direction && !matches!(c, '\u{2028}' | '\u{2029}')
}

fn is_atom(text: &str) -> bool {
    let is_atext =
        |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~".contains(c) || is_beyond_ascii(c);
    !text.is_empty() && text.chars().all(is_atext)
}

/// Whether text is a domain name or an address literal (RFC 5321 §4.1.2, §4.1.3).
pub fn is_domain(text: &str) -> bool {
    if text.is_empty() || text.len() > DOMAIN_BYTES_MAX {
        return false;
    }
    if let Some(literal) = text.strip_prefix('[') {
        let Some(literal) = literal.strip_suffix(']') else { return false };
        return match literal.get(..5) {
            Some(tag) if tag.eq_ignore_ascii_case("ipv6:") => {
                literal[5..].parse::<std::net::Ipv6Addr>().is_ok()
            }
            _ => literal.parse::<std::net::Ipv4Addr>().is_ok(),
        };
    }
    text.split('.').all(|label| {
        !label.is_empty()
            && label.len() <= 63
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
    })
}

/// True for a domain name that cannot be mistaken for an IP address.
pub fn is_host_name(text: &str) -> bool {
    is_domain(text) && !text.starts_with('[') && !text.bytes().all(|b| b.is_ascii_digit() || b == b'.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_the_rfc_and_of_attackers() {
        for good in [
            "a@b.example",
            "first.last+tag@b.example",
            "\"a b\"@b.example",
            "\"a\\\"@\"@b.example",
            "u@[127.0.0.1]",
            "u@[IPv6:::1]",
            "Mixed.Case@EXAMPLE",
        ] {
            assert!(Mailbox::parse(good).is_ok(), "{good}");
        }
        assert_eq!(Mailbox::parse("Mixed@EXAMPLE.org").unwrap().to_string(), "Mixed@example.org");
        for bad in
            ["", "a", "@b", "a@", "a b@c", "a@b..c", ".@b", "a@-b", "a@b\r\n", "a\0@b", "u@[300.1.1.1]"]
        {
            assert!(Mailbox::parse(bad).is_err(), "{bad:?}");
        }
        assert_eq!(Mailbox::parse("\u{fc}@b.example"), Err(BadAddress::NotAscii));
        for dots in ["a..b", "a.", ".a"] {
            let quoted = Mailbox::parse(&format!("{dots}@b.example")).unwrap();
            assert_eq!(quoted.to_string(), format!("\"{dots}\"@b.example"));
            assert_eq!(Mailbox::parse(&quoted.to_string()), Ok(quoted));
        }
        let of_list = "bounces+1234567-ab12-somebody.with.a.long.name=some.long.domain.example@b.example";
        assert!(Mailbox::parse(of_list).is_ok());
        let longest = format!("{}@{}", "x".repeat(64), ["d"; 3].map(|d| d.repeat(63)).join("."));
        assert_eq!(longest.len(), PATH_BYTES_MAX);
        assert!(Mailbox::parse(&longest).is_ok());
        assert_eq!(Mailbox::parse(&longest.replacen('.', ".d.", 1)), Err(BadAddress::TooLong));
    }

    #[test]
    fn addresses_beyond_ascii() {
        for (text, kept, is_ascii) in [
            ("\u{7528}\u{6237}@\u{4f8b}\u{5b50}.example", "\u{7528}\u{6237}@xn--fsqu00a.example", false),
            ("u@B\u{fc}cher.example", "u@xn--bcher-kva.example", true),
            ("u@b\u{fc}cher\u{3002}example", "u@xn--bcher-kva.example", true),
            ("\"\u{fc} x\"@b.example", "\"\u{fc} x\"@b.example", false),
        ] {
            let mailbox = Mailbox::parse_international(text).unwrap();
            assert_eq!((mailbox.to_string().as_str(), mailbox.is_ascii()), (kept, is_ascii));
        }
        for bad in [
            "\u{85}@b.example",
            "a\u{2028}b@b.example",
            "a\u{202e}b@b.example",
            "\"\u{9b}\"@b.example",
            "\"\\\u{fc}\"@b.example",
            "u@\u{fc} b.example",
            "u@[\u{fc}]",
            "u@\u{200b}.example",
            "u@xn--\u{fc}.example",
        ] {
            assert_eq!(Mailbox::parse_international(bad), Err(BadAddress::Syntax), "{bad:?}");
        }
        let long = format!("{}@b.example", "\u{fc}".repeat(124));
        assert_eq!(Mailbox::parse_international(&long), Err(BadAddress::TooLong), "octets are counted");
    }

    #[test]
    fn paths_with_source_routes_and_quotes() {
        assert_eq!(split_path("<@a.example,@b.example:u@c.example> SIZE=1"), Ok(("u@c.example", " SIZE=1")));
        assert_eq!(split_path("<\"a>b\"@c> X"), Ok(("\"a>b\"@c", " X")));
        assert_eq!(split_path("<>"), Ok(("", "")));
        for bad in ["u@c", "<u@c", "<@a:", "<@a u@c>"] {
            assert!(split_path(bad).and_then(|(p, _)| Mailbox::parse(p)).is_err(), "{bad}");
        }
    }
}
