//! Names and passwords for relay hosts, from the file `[delivery] credentials`.
//!
//! They go only to a host with a verified certificate, because an interceptor could otherwise read
//! them.
//!
//! Lines of Postfix's `sasl_passwd` work as they are, such as `[smtp.provider.example]:submission`.
//! A line without a port covers all ports that have no line of their own. Of two spellings of one
//! host, the plain one counts (no brackets, a numeric port), or else the first. `status` warns of
//! each line that no route uses, and `route set` of one that was probably meant for the route.
//!
//! Logins use PLAIN or LOGIN. There is no XOAUTH2, NTLM or GSSAPI, and no login for each sender.
//! Mail waits, and does not bounce, if a route's host demands a login or TLS by 530.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, bail};
use holdfast_base::config::{host, secret_file};
use holdfast_core::smtp::auth::Credentials;

/// What is said to whom.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostCredentials(Vec<Login>);

/// One line of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Login {
    line: usize,
    /// The line's first word, in lower case.
    written: String,
    /// The host and port; `None` if the word is no host, as in Postfix's lines for a sender.
    host: Option<(String, Option<u16>)>,
    credentials: Credentials,
}

impl Login {
    /// Ranks this line among those that match a host, best first; `None` if it does not match.
    fn rank(&self, name: &str, port: u16) -> Option<u8> {
        let (own, own_port) = self.host.as_ref()?;
        match (host::is_same(own, name), own_port) {
            _ if self.written.eq_ignore_ascii_case(&format!("{name}:{port}")) => Some(0),
            (true, Some(own_port)) if *own_port == port => Some(1),
            _ if self.written.eq_ignore_ascii_case(name) => Some(2),
            (true, None) => Some(3),
            _ => None,
        }
    }
}

impl HostCredentials {
    /// Reads the file; without one nobody is told anything.
    ///
    /// # Errors
    /// If it cannot be read, everybody may read it, or a line is malformed.
    pub fn read(file: &Path) -> anyhow::Result<HostCredentials> {
        if file.as_os_str().is_empty() {
            return Ok(HostCredentials::default());
        }
        let text = secret_file::read("[delivery] credentials", file)?;
        HostCredentials::parse(&text).with_context(|| format!("[delivery] credentials = {}", file.display()))
    }

    /// Lines `HOST[:PORT] NAME:PASSWORD`.
    fn parse(text: &str) -> anyhow::Result<HostCredentials> {
        let mut all = Vec::<Login>::new();
        for (number, line) in secret_file::lines(text) {
            let parts = line.split_once(char::is_whitespace);
            let parts = parts.and_then(|(host, rest)| Some((host, rest.trim().split_once(':')?)));
            let Some((host, (name, password))) =
                parts.filter(|(_, (name, word))| !name.is_empty() && !word.is_empty())
            else {
                bail!("line {number} is not of the form HOST[:PORT] NAME:PASSWORD");
            };
            let credentials = Credentials { name: name.into(), password: password.into() };
            let written = host.to_ascii_lowercase();
            if all.iter().any(|login| login.written == written) {
                bail!("line {number}: {host} is there twice");
            }
            all.push(Login { line: number, host: host::parse(host), written, credentials });
        }
        Ok(HostCredentials(all))
    }

    /// What a host is told, by its name in the route.
    pub fn of(&self, host: &str, port: u16) -> Option<&Credentials> {
        self.login(host, port).map(|login| &login.credentials)
    }

    fn login(&self, host: &str, port: u16) -> Option<&Login> {
        let ranked = self.0.iter().filter_map(|login| Some((login.rank(host, port)?, login)));
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, login)| login)
    }

    /// Words a warning for each login that none of `hosts` gets, with that login's host.
    pub fn unused<'a>(&self, hosts: impl Iterator<Item = &'a (String, u16)>) -> Vec<(Option<&str>, String)> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let used = BTreeSet::from_iter(hosts.filter_map(|(name, port)| Some(self.login(name, *port)?.line)));
        let unused = self.0.iter().filter(|login| !used.contains(&login.line));
        let warnings = unused.map(|Login { line, written, host, .. }| {
            let what = match host {
                Some(_) => {
                    format!("no route uses the login for {written}; correct its host and port, or remove it")
                }
                // The word may be a misplaced password.
                None => "the login is not used, because the line does not begin with HOST[:PORT]".into(),
            };
            (
                host.as_ref().map(|(name, _)| name.as_str()),
                format!("[delivery] credentials, line {line}: {what}"),
            )
        });
        warnings.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_found_in_any_spelling_or_else_named() {
        for (written, host) in [
            ("[relay.example]:587", "relay.example"),
            ("Relay.Example.:submission", "relay.example"),
            ("[relay.example]", "relay.example"),
            ("b\u{fc}cher.example", "xn--bcher-kva.example"),
            ("[IPv6:2001:0db8::1]:587", "2001:db8::1"),
            ("2001:db8::1:25", "2001:db8::1:25"),
        ] {
            let logins = HostCredentials::parse(&format!("{written} ann:x")).unwrap();
            assert!(logins.of(host, 587).is_some() && logins.of("example", 587).is_none(), "{written}");
        }
        let logins =
            HostCredentials::parse("[a.example]:587 a:x\na.example:587 b:x\nc:secret a.example:25").unwrap();
        assert_eq!(logins.of("a.example", 587).unwrap().name, "b");
        let unused = format!("{:?}", logins.unused([("a.example".into(), 587)].iter()));
        assert!(unused.contains("line 1: no route uses the login for [a.example]:587"), "{unused}");
        assert!(unused.contains("line 3") && !unused.contains("line 2") && !unused.contains("secret"));
    }

    #[test]
    fn a_host_is_told_what_stands_behind_it() {
        let text = "# partners\nRelay.example  ann:a:b c\nrelay.example:587 bob:x\n";
        let keychain = HostCredentials::parse(text).unwrap();
        let of = |host, port| keychain.of(host, port).map(|own| (&own.name[..], &own.password[..]));
        assert_eq!(of("relay.example", 25), Some(("ann", "a:b c")));
        assert_eq!(of("RELAY.example", 587), Some(("bob", "x")));
        assert_eq!(of("other.example", 25), None);
        for bad in ["relay.example", "relay.example ann", "relay.example :x", "a b:c\nA d:e"] {
            let said = format!("{:#}", HostCredentials::parse(bad).unwrap_err());
            assert!(said.starts_with("line "), "{said}");
        }
    }
}
