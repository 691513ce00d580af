//! Pure. Reads a host with its port, wherever a person writes one.
//!
//! | part | spellings |
//! | --- | --- |
//! | name | any case, with a final dot, in Unicode, in brackets as in Postfix |
//! | address | bare, in brackets, or as `[IPv6:...]` |
//! | port | a number or a service after the host; a service before it, as `smtp:` or `smtps://` |

use std::net::{IpAddr, Ipv6Addr};

use holdfast_core::smtp::address::is_domain;

/// The names of ports, which also serve as URL schemes and Postfix transports.
const SERVICES: [(&str, u16); 6] =
    [("smtp", 25), ("relay", 25), ("lmtp", 24), ("smtps", 465), ("submissions", 465), ("submission", 587)];

/// Returns the stored form of a host, and its port if one is named.
pub fn parse(typed: &str) -> Option<(String, Option<u16>)> {
    let text = typed.trim().to_ascii_lowercase();
    without_scheme(&text).or_else(|| {
        let (scheme, rest) = text.split_once(':')?;
        let default = service_port(scheme)?;
        let (host, port) = without_scheme(rest.trim_matches('/'))?;
        Some((host, port.or(Some(default))))
    })
}

fn without_scheme(text: &str) -> Option<(String, Option<u16>)> {
    // The port is tried first, because `route list` prints IPv6 addresses without brackets.
    let with_port = text.rsplit_once(':').and_then(|(host, word)| Some((name(host)?, Some(port(word)?))));
    with_port.or_else(|| Some((name(text)?, None)))
}

/// Returns the stored form of a host without a port. `text` is in lower case.
pub fn name(text: &str) -> Option<String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let address = bare.strip_prefix("ipv6:").unwrap_or(bare);
    match address.parse::<Ipv6Addr>() {
        Ok(_) => Some(address.to_owned()),
        Err(_) => ascii_name(bare).filter(|name| !name.starts_with('[')),
    }
}

/// Returns a domain or host name in lower case, with A-labels and without a final dot.
pub fn ascii_name(text: &str) -> Option<String> {
    let name = if text.is_ascii() { text.to_ascii_lowercase() } else { idna::domain_to_ascii(text).ok()? };
    let name = name.strip_suffix('.').unwrap_or(&name);
    is_domain(name).then(|| name.into())
}

/// Reads a port's number or name.
pub fn port(word: &str) -> Option<u16> {
    word.parse().ok().filter(|port| *port > 0).or(service_port(word))
}

/// Returns the port of a service.
pub fn service_port(word: &str) -> Option<u16> {
    SERVICES.iter().find(|(name, _)| *name == word).map(|(_, port)| *port)
}

/// True if two stored hosts are one. An IPv6 address has many spellings.
pub fn is_same(one: &str, other: &str) -> bool {
    let address = |host: &str| host.parse::<IpAddr>().ok();
    one.eq_ignore_ascii_case(other) || address(one).is_some_and(|one| Some(one) == address(other))
}

/// Writes a host and port as sockets take them.
pub fn text(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_in_all_spellings() {
        for (typed, host, port) in [
            ("Mail.Example.ORG.", "mail.example.org", None),
            (" [mail.example.org]:25", "mail.example.org", Some(25)),
            ("[mail.example.org.]:submission", "mail.example.org", Some(587)),
            ("smtp:[mail.example.org]:587", "mail.example.org", Some(587)),
            ("smtps://mail.example.org/", "mail.example.org", Some(465)),
            ("smtp:26", "smtp", Some(26)),
            ("B\u{dc}cher.example:26", "xn--bcher-kva.example", Some(26)),
            ("[192.0.2.1]", "192.0.2.1", None),
            ("[2001:db8::1:25]", "2001:db8::1:25", None),
            ("[IPv6:2001:DB8::1]:25", "2001:db8::1", Some(25)),
            ("2001:db8::1:25", "2001:db8::1", Some(25)),
            ("2001:db8::1", "2001:db8::1", None),
        ] {
            assert_eq!(parse(typed), Some((host.into(), port)), "{typed}");
        }
        for bad in ["", ".", "[]", "a b", "a..", "a:0", "a:x", "a:65536", "[::1", "[a]25", "[[192.0.2.1]]"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
