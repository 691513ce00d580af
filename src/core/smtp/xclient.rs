//! Pure. Postfix's XCLIENT and XFORWARD (XCLIENT_README, XFORWARD_README), with which a proxy names
//! the original client. XCLIENT replaces the session's client; XFORWARD affects only the log.

use std::net::IpAddr;

use super::address::is_host_name;
use super::dsn_options::decoded;

/// What is offered of XCLIENT.
pub const XCLIENT: &str = "XCLIENT NAME ADDR PORT PROTO HELO LOGIN DESTADDR DESTPORT";
/// What is offered of XFORWARD.
pub const XFORWARD: &str = "XFORWARD NAME ADDR PORT PROTO HELO IDENT SOURCE";

/// The original client. Other attributes are accepted and ignored.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct XclientAttributes {
    /// Its address; `Some(None)` if that is said to be unknown.
    pub address: Option<Option<IpAddr>>,
    /// Its host name, which the proxy has verified.
    pub name: Option<String>,
    /// Its port.
    pub port: u16,
    /// As whom it has logged in.
    pub login: Option<String>,
}

/// Reads attributes; what is said to be unavailable is not known. `None` if they are malformed.
pub fn parse(offered: &str, argument: &str) -> Option<XclientAttributes> {
    let mut original = XclientAttributes::default();
    if argument.is_empty() {
        return None;
    }
    for word in argument.split(' ').filter(|word| !word.is_empty()) {
        let (name, value) = word.split_once('=')?;
        let name = name.to_ascii_uppercase();
        if !offered.split(' ').skip(1).any(|known| known == name) {
            return None;
        }
        let value = String::from_utf8(decoded(value)?).ok()?;
        let known = Some(&*value).filter(|value| {
            !["[UNAVAILABLE]", "[TEMPUNAVAIL]"].contains(&value.to_ascii_uppercase().as_str())
        });
        match (&*name, known) {
            ("ADDR", None) => original.address = Some(None),
            ("ADDR", Some(text)) => {
                let tagged = text.get(..5).is_some_and(|tag| tag.eq_ignore_ascii_case("ipv6:"));
                let address: IpAddr = if tagged { &text[5..] } else { text }.parse().ok()?;
                original.address = Some(Some(address.to_canonical()));
            }
            ("NAME", Some(text)) if is_host_name(text) && text != "unknown" => {
                original.name = Some(text.into())
            }
            ("PORT", Some(text)) => original.port = text.parse().ok()?,
            ("LOGIN", Some(text)) if !text.is_empty() => original.login = Some(text.into()),
            _ => {}
        }
    }
    Some(original)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_as_postfix_writes_them() {
        let read = |argument: &str| parse(XCLIENT, argument);
        let address = |argument: &str| read(argument).and_then(|original| original.address);
        assert_eq!(
            address("NAME=spike.porcupine.org ADDR=168.100.189.2"),
            Some("168.100.189.2".parse().ok())
        );
        assert_eq!(address("addr=IPV6:2001:db8::1 PORT=25"), Some("2001:db8::1".parse().ok()));
        assert_eq!(address("ADDR=[UNAVAILABLE]"), Some(None));
        assert_eq!(address("NAME=x"), None);
        assert_eq!(read("LOGIN=a+2Bb").unwrap().login.as_deref(), Some("a+b"));
        for bad in ["", "ADDR", "ADDR=x", "ADDR=+2", "PORT=x", "SOURCE=LOCAL", "FOO=x"] {
            assert_eq!(read(bad), None, "{bad}");
        }
        assert!(parse(XFORWARD, "SOURCE=LOCAL").is_some());
    }
}
