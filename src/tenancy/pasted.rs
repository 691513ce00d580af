//! Pure. Takes an address or a host out of what people paste around it.
//!
//! Text of any other form comes back as it is, for its parser to refuse.
//!
//! * An address also accepts `Desk <desk@example.org>`, `desk@example.org (Desk)`, a `mailto:`
//!   link, quotes, final punctuation; not several addresses.
//! * A domain or server also accepts a final dot; a web address, of which only the host counts.
//! * A search also accepts all of those, and either spelling of an international domain.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::import::address::{bare, trim};

/// Returns the address in `Name <...>`, `... (Name)`, quotes or a `mailto:` link, without final
/// punctuation. Of several addresses none is chosen.
pub fn address(text: &str) -> Cow<'_, str> {
    let whole = trim(text);
    let mut one = trim(whole.trim_end_matches([',', ';', '.']));
    if let Some((before, comment)) = one.strip_suffix(')').and_then(|rest| rest.rsplit_once('('))
        && !comment.contains('@')
    {
        one = before;
    }
    let found = bare(one);
    // A display name may repeat the address.
    let is_alone = one.matches('@').count() <= one.to_lowercase().matches(&found.to_lowercase()).count();
    if !found.contains('@') || !is_alone || one.contains(char::is_control) {
        return whole.into();
    }
    if one.to_ascii_lowercase().contains("mailto:") {
        percent_decode_str(found).decode_utf8_lossy()
    } else {
        found.into()
    }
}

/// Returns the host of a web address, whose scheme a browser may have hidden. The port is that of a
/// web server, and is left out too.
pub fn host(text: &str) -> &str {
    let text = trim(text);
    let is_web = |scheme: &str| scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("http");
    // Digits after the slash make a network.
    let has_path = |(host, path): (&str, &str)| host.contains('.') && !path.starts_with(char::is_numeric);
    let rest = match text.split_once("://") {
        Some((scheme, rest)) if is_web(scheme) => rest,
        None if !text.contains([' ', '@']) && text.split_once('/').is_some_and(has_path) => text,
        _ => return text,
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
    let with_port = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    with_port.map_or(authority, |(host, _)| host)
}

/// Returns the address or domain that `text` means. A final dot stays unless it ends a whole domain.
pub fn name(text: &str) -> String {
    let address = address(text);
    let host = host(&address);
    let name = if host.len() < address.len() { host.strip_prefix("www.").unwrap_or(host) } else { host };
    let is_domain =
        |name: &&str| name.rsplit('@').next().is_some_and(|it| it.contains('.') && !it.contains(' '));
    match name.strip_suffix('.').filter(is_domain).unwrap_or(name) {
        "" => text.into(),
        name => name.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_is_found_and_none_is_guessed() {
        for typed in [
            "Help Desk <desk@a.example>",
            "\"Desk, Help (IT)\" <desk@a.example>; ",
            "desk@a.example <desk@a.example>",
            "desk@a.example (Help Desk)",
            "mailto:de%73k@a.example?subject=Hello",
            "\u{202a}desk@a.example.\u{a0}",
            "'desk@a.example',",
        ] {
            assert_eq!(address(typed), "desk@a.example", "{typed}");
        }
        for typed in [
            "A <a@a.example>, B <b@a.example>",
            "a@a.example <b@a.example>",
            "a@a.example (b@a.example)",
            "A\r\nBcc: <b@a.example>",
            "\"a b\"@a.example",
            "Clinic <West>",
        ] {
            assert_eq!(address(typed), typed);
        }
    }

    #[test]
    fn a_search_loses_only_what_surrounds_a_name() {
        for (typed, meant) in [
            ("https://www.a.example:8443/contact?x=1", "a.example"),
            ("http://[2001:db8::1]/", "[2001:db8::1]"),
            ("mail.a.example/owa", "mail.a.example"),
            ("192.0.2.0/24", "192.0.2.0/24"),
            ("nord a/s", "nord a/s"),
            ("a.example.", "a.example"),
            ("www.a.example", "www.a.example"),
            ("clinic.", "clinic."),
            ("st. mary inc.", "st. mary inc."),
            ("https://", "https://"),
        ] {
            assert_eq!(name(typed), meant);
        }
    }
}
