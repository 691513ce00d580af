//! Pure. Reads a mail server as customers type or paste it.

use std::net::IpAddr;

use holdfast_base::config::host::{self, service_port};
use holdfast_core::smtp::address::is_host_name;

const SMTP_PORT: u16 = 25;
/// Longest text that is examined.
const TYPED_BYTES_MAX: usize = 300;

const MALFORMED: &str = "Enter a host such as mail.example.com or mail.example.com:2525, one on each line.";

/// Returns the stored form of a host with its port, or a sentence with the remedy.
pub fn parse(typed: &str) -> Result<(String, u16), &'static str> {
    if typed.len() > TYPED_BYTES_MAX {
        return Err(MALFORMED);
    }
    if typed.contains('@') {
        return Err("Enter the name of the mail server, without a mailbox or a login.");
    }
    let lower = typed.to_ascii_lowercase();
    let is_number = |word: &str| word.parse::<u16>().is_ok();
    let (text, default_port) = match lower.split_whitespace().collect::<Vec<_>>()[..] {
        // An MX record begins with its preference.
        [preference, text] if is_number(preference) => (text, SMTP_PORT),
        [text, port] | [text, "port" | ":", port] if is_number(port) => {
            (text.trim_end_matches(':'), parse_port(port)?)
        }
        [text] => match text.split_once(':').and_then(|(scheme, rest)| Some((rest, service_port(scheme)?))) {
            Some((rest, port)) => (rest.trim_matches('/'), port),
            None => (text, SMTP_PORT),
        },
        _ => return Err(MALFORMED),
    };
    if text.contains('/') {
        return Err(MALFORMED);
    }
    match (parse_host(text), text.rsplit_once(':')) {
        (Err(_), Some((host, port))) => Ok((parse_host(host)?, parse_port(port)?)),
        (host, _) => Ok((host?, default_port)),
    }
}

/// Writes a host so that [`parse`] reads it back.
pub fn text((host, port): &(String, u16)) -> String {
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    if *port == SMTP_PORT { host } else { format!("{host}:{port}") }
}

fn parse_port(word: &str) -> Result<u16, &'static str> {
    host::port(word).ok_or("Write the port as a number, such as 25.")
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let name = host::name(text).ok_or(MALFORMED)?;
    if let Ok(address) = name.parse::<IpAddr>() {
        return Ok(address.to_canonical().to_string());
    }
    match name.rsplit_once('.') {
        _ if !is_host_name(&name) => Err(MALFORMED),
        // A top-level domain begins with a letter, which rules out addresses such as 127.1.
        Some((_, top)) if top.starts_with(char::is_alphabetic) => Ok(name),
        _ => Err("Enter the server's full public name, such as mail.example.com, or its whole IP address."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_read_as_people_type_them() {
        for (typed, expected) in [
            (" Mail.Example.COM. ", "mail.example.com"),
            ("mail.example.com:25", "mail.example.com"),
            ("mail.example.com: 2525", "mail.example.com:2525"),
            ("mail.example.com port 587", "mail.example.com:587"),
            ("10 mail.example.com.", "mail.example.com"),
            ("smtps://mail.example.com/", "mail.example.com:465"),
            ("smtp:[mail.example.com]:submission", "mail.example.com:587"),
            ("B\u{dc}cher.example", "xn--bcher-kva.example"),
            ("[192.0.2.1]", "192.0.2.1"),
            ("[::ffff:192.0.2.1]:587", "192.0.2.1:587"),
            ("2001:DB8::1:25", "[2001:db8::1:25]"),
            ("[IPv6:2001:db8::1]:465", "[2001:db8::1]:465"),
        ] {
            assert_eq!(parse(typed).as_ref().map(text), Ok(expected.into()), "{typed}");
        }
        let bad = "|localhost|127.1|2130706433|0x7f.0.0.0x1|0177.0.0.1|it@example.com|https://example.com|\
            a.example b.example|a.example:0|a.example:65536|a..example|[fe80::1%eth0]|<b>.example";
        bad.split('|').for_each(|typed| assert!(parse(typed).is_err(), "{typed}"));
    }
}
