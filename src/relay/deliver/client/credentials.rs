//! Names and passwords for relay hosts, from the file `[delivery] credentials`.
//!
//! They go only to a host with a verified certificate, because an interceptor could otherwise read
//! them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use holdfast_core::smtp::auth::Credentials;

use crate::config::secret_file;

/// What is said to whom.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostCredentials(BTreeMap<String, Credentials>);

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
        let mut all = BTreeMap::new();
        for (number, line) in secret_file::lines(text) {
            let parts = line.split_once(char::is_whitespace);
            let parts = parts.and_then(|(host, rest)| Some((host, rest.trim().split_once(':')?)));
            let Some((host, (name, password))) =
                parts.filter(|(_, (name, word))| !name.is_empty() && !word.is_empty())
            else {
                bail!("line {number} is not of the form HOST[:PORT] NAME:PASSWORD");
            };
            let credentials = Credentials { name: name.into(), password: password.into() };
            if all.insert(host.to_ascii_lowercase(), credentials).is_some() {
                bail!("line {number}: {host} is there twice");
            }
        }
        Ok(HostCredentials(all))
    }

    /// What a host is told, by its name in the route.
    pub fn of(&self, host: &str, port: u16) -> Option<&Credentials> {
        let host = host.to_ascii_lowercase();
        self.0.get(&format!("{host}:{port}")).or_else(|| self.0.get(&host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
