//! Pure. The DSN parameters of MAIL and RCPT (RFC 3461), kept verbatim for the next hop.

use std::fmt;

use bincode::{Decode, Encode};

/// Longest `ENVID`, octets as written (RFC 3461 §4.4).
pub const ENVID_BYTES_MAX: usize = 100;
/// Longest `ORCPT`, octets as written (RFC 3461 §4.2).
pub const ORCPT_BYTES_MAX: usize = 500;

/// How much of the message a notice of failure returns (`RET`, RFC 3461 §4.3).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Ret {
    /// `FULL`
    Full,
    /// `HDRS`
    Headers,
}

/// When the sender wants to hear of a recipient (`NOTIFY`, RFC 3461 §4.1). None of it is `NEVER`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Notify {
    /// When it is delivered, or handed to a host that will not tell.
    pub success: bool,
    /// When it is given up.
    pub failure: bool,
    /// When it is late.
    pub delay: bool,
}

/// Of a message.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct DsnOptions {
    /// `RET`
    pub ret: Option<Ret>,
    /// `ENVID`, as written.
    pub envid: Option<String>,
}

/// Of a recipient.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct DsnRecipientOptions {
    /// `NOTIFY`
    pub notify: Option<Notify>,
    /// `ORCPT`, as written.
    pub orcpt: Option<String>,
}

impl Ret {
    /// Reads a value of `RET`.
    pub fn parse(value: &str) -> Option<Ret> {
        match value.to_ascii_uppercase().as_str() {
            "FULL" => Some(Ret::Full),
            "HDRS" => Some(Ret::Headers),
            _ => None,
        }
    }
}

impl Notify {
    /// Reads a value of `NOTIFY`.
    pub fn parse(value: &str) -> Option<Notify> {
        if value.eq_ignore_ascii_case("NEVER") {
            return Some(Notify::default());
        }
        value.split(',').try_fold(Notify::default(), |notify, word| {
            Some(match word.to_ascii_uppercase().as_str() {
                "SUCCESS" => Notify { success: true, ..notify },
                "FAILURE" => Notify { failure: true, ..notify },
                "DELAY" => Notify { delay: true, ..notify },
                _ => return None,
            })
        })
    }
}

impl DsnOptions {
    /// Reads a value of `ENVID` (RFC 3461 §4.4).
    pub fn parse_envid(value: &str) -> Option<String> {
        (value.len() <= ENVID_BYTES_MAX && is_xtext(value)).then(|| value.into())
    }

    /// The identifier, as a report writes it.
    pub fn envelope_id(&self) -> Option<String> {
        self.envid.as_deref().map(plain)
    }

    /// Whether nothing was asked.
    pub fn is_empty(&self) -> bool {
        *self == DsnOptions::default()
    }
}

impl DsnRecipientOptions {
    /// Reads a value of `ORCPT` (RFC 3461 §4.2). Addresses beyond ASCII are of the type `utf-8`; they may be written plainly where SMTPUTF8
    /// is used, and are kept in the form that needs none (RFC 6533 §3).
    pub fn parse_orcpt(value: &str) -> Option<String> {
        let (kind, address) = value.split_once(';')?;
        let is_atom = |b: u8| b.is_ascii_alphanumeric() || b"!#$%&'*/?^_`{|}~-".contains(&b);
        if kind.is_empty() || !kind.bytes().all(is_atom) || address.is_empty() {
            return None;
        }
        let written = if kind.eq_ignore_ascii_case("utf-8") {
            format!("{kind};{}", in_ascii(address))
        } else {
            value.to_string()
        };
        let (_, address) = written.split_once(';')?;
        (written.len() <= ORCPT_BYTES_MAX && is_xtext(address)).then_some(written)
    }

    /// The original address with its type, as a report writes it (RFC 3464 §2.3.1).
    pub fn original_recipient(&self) -> Option<String> {
        let (kind, address) = self.orcpt.as_deref()?.split_once(';')?;
        Some(format!("{kind}; {}", plain(address)))
    }

    /// Whether the sender wants to hear that this recipient is given up; it does unless it said otherwise.
    pub fn wants_failure(&self) -> bool {
        self.notify.is_none_or(|notify| notify.failure)
    }

    /// Whether the sender wants to hear that this recipient was handed on.
    pub fn wants_success(&self) -> bool {
        self.notify.is_some_and(|notify| notify.success)
    }

    /// Whether nothing was asked.
    pub fn is_empty(&self) -> bool {
        *self == DsnRecipientOptions::default()
    }
}

impl fmt::Display for Ret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Ret::Full => "FULL",
            Ret::Headers => "HDRS",
        })
    }
}

impl fmt::Display for Notify {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [(self.success, "SUCCESS"), (self.failure, "FAILURE"), (self.delay, "DELAY")];
        let words: Vec<&str> = words.iter().filter(|(is_set, _)| *is_set).map(|(_, word)| *word).collect();
        f.write_str(if words.is_empty() { "NEVER".into() } else { words.join(",") }.as_str())
    }
}

/// The parameters of MAIL, each behind a space.
impl fmt::Display for DsnOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(ret) = self.ret {
            write!(f, " RET={ret}")?;
        }
        self.envid.as_ref().map_or(Ok(()), |envid| write!(f, " ENVID={envid}"))
    }
}

/// The parameters of RCPT, each behind a space.
impl fmt::Display for DsnRecipientOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(notify) = self.notify {
            write!(f, " NOTIFY={notify}")?;
        }
        self.orcpt.as_ref().map_or(Ok(()), |orcpt| write!(f, " ORCPT={orcpt}"))
    }
}

/// Octets that xtext stands for (RFC 3461 §4), if it is any.
pub(super) fn decoded(xtext: &str) -> Option<Vec<u8>> {
    let mut octets = Vec::with_capacity(xtext.len());
    let mut rest = xtext.bytes();
    while let Some(octet) = rest.next() {
        octets.push(match octet {
            b'+' => {
                let mut digit = || match rest.next()? {
                    digit @ b'0'..=b'9' => Some(digit - b'0'),
                    digit @ b'A'..=b'F' => Some(digit - b'A' + 10),
                    _ => None,
                };
                digit()? << 4 | digit()?
            }
            b'!'..=b'~' if octet != b'=' => octet,
            _ => return None,
        });
    }
    Some(octets)
}

fn is_xtext(text: &str) -> bool {
    decoded(text).is_some()
}

/// What xtext stands for, where that can stand in a header; as it was written otherwise. Postfix writes addresses beyond ASCII in this way.
fn plain(xtext: &str) -> String {
    let octets = decoded(xtext).filter(|octets| octets.iter().all(|octet| matches!(octet, b' '..=b'~')));
    octets.and_then(|octets| String::from_utf8(octets).ok()).unwrap_or_else(|| xtext.into())
}

/// An address with what is beyond ASCII as `\x{...}`, in xtext (RFC 6533 §3).
fn in_ascii(address: &str) -> String {
    let each = address
        .chars()
        .map(|c| if c.is_ascii() { c.to_string() } else { format!("\\x{{{:X}}}", u32::from(c)) });
    each.collect()
}

/// A mailbox as a report writes it (RFC 3464 §2.3.2, RFC 6533 §3): with its type, and ASCII whatever it is of.
pub fn typed(address: &str) -> String {
    if address.is_ascii() {
        format!("rfc822; {address}")
    } else {
        // What stands for something there is written as what is beyond ASCII.
        let escaped = address.replace('\\', "\\x{5C}").replace('+', "\\x{2B}").replace('=', "\\x{3D}");
        format!("utf-8; {}", in_ascii(&escaped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn when_the_sender_wants_to_hear() {
        for (value, written) in [
            ("never", "NEVER"),
            ("SUCCESS", "SUCCESS"),
            ("delay,Failure", "FAILURE,DELAY"),
            ("SUCCESS,FAILURE,DELAY", "SUCCESS,FAILURE,DELAY"),
        ] {
            assert_eq!(Notify::parse(value).map(|n| n.to_string()).as_deref(), Some(written));
        }
        for bad in ["", ",", "SUCCESS,", "NEVER,SUCCESS", "SUCCESS,NEVER", "ALWAYS", "SUCCESS FAILURE"] {
            assert_eq!(Notify::parse(bad), None, "{bad}");
        }
        let of = |value: &str| DsnRecipientOptions { notify: Notify::parse(value), orcpt: None };
        assert!(
            !of("NEVER").wants_failure() && !of("SUCCESS").wants_failure() && of("FAILURE").wants_failure()
        );
        assert!(
            DsnRecipientOptions::default().wants_failure() && !DsnRecipientOptions::default().wants_success()
        );
    }

    #[test]
    fn identifiers_and_original_recipients() {
        let id = |value| DsnOptions { ret: None, envid: DsnOptions::parse_envid(value) };
        assert_eq!(id("QQ314159+20+2Bx").envelope_id().as_deref(), Some("QQ314159 +x"));
        assert_eq!(id("QQ+2B").to_string(), " ENVID=QQ+2B", "it is passed on as it came");
        assert_eq!(
            id("a+0D+0Ab").envelope_id().as_deref(),
            Some("a+0D+0Ab"),
            "no line ends where it should not"
        );
        for bad in ["a b", "a=b", "a+2b", "a+", "a+0", "\u{e4}", &"x".repeat(101)] {
            assert_eq!(DsnOptions::parse_envid(bad), None, "{bad:?}");
        }
        let to = |value| DsnRecipientOptions { notify: None, orcpt: DsnRecipientOptions::parse_orcpt(value) };
        let original = |value| to(value).original_recipient();
        assert_eq!(original("rfc822;Bob+2Btag@d.example").as_deref(), Some("rfc822; Bob+tag@d.example"));
        assert_eq!(
            original("rfc822;+C3+BC@d.example").as_deref(),
            Some("rfc822; +C3+BC@d.example"),
            "Postfix's"
        );
        assert_eq!(to("utf-8;\u{fc}@d.example").to_string(), " ORCPT=utf-8;\\x{FC}@d.example");
        assert_eq!(original("UTF-8;\\x{FC}@d").as_deref(), Some("UTF-8; \\x{FC}@d"));
        for bad in ["", "rfc822", "rfc822;", ";a@b", "rf c;a@b", "rfc822;a+b", "rfc822;\u{fc}@d", "a=b;c"] {
            assert_eq!(DsnRecipientOptions::parse_orcpt(bad), None, "{bad:?}");
        }
        assert_eq!(DsnRecipientOptions::parse_orcpt(&format!("rfc822;{}", "x".repeat(494))), None);
        assert_eq!(typed("\u{fc}@d.example"), "utf-8; \\x{FC}@d.example");
    }

    proptest! {
        /// Whatever is taken can stand in a header of a notice, and is passed on as what it was.
        #[test]
        fn what_is_taken_is_printable_and_comes_back(value in "([a-zA-Z0-9;@.=+ \\\\{}\r\n\u{e4}]|\\+[0-9A-F]{2}|rfc822;|utf-8;){0,12}") {
            if let Some(orcpt) = DsnRecipientOptions::parse_orcpt(&value) {
                let of = DsnRecipientOptions { notify: None, orcpt: Some(orcpt.clone()) };
                prop_assert!(of.original_recipient().unwrap().bytes().all(|b| matches!(b, 32..=126)));
                prop_assert!(of.to_string().bytes().all(|b| b.is_ascii_graphic() || b == b' '));
                prop_assert_eq!(DsnRecipientOptions::parse_orcpt(&orcpt), Some(orcpt));
            }
            if let Some(envid) = DsnOptions::parse_envid(&value) {
                prop_assert_eq!(&envid, &value);
                let of = DsnOptions { ret: None, envid: Some(envid) };
                prop_assert!(of.envelope_id().is_some());
            }
        }
    }
}
