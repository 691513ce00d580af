//! Accounts for SMTP AUTH, read from the file in a listener's `users` setting.
//!
//! Verifying a password takes tens of milliseconds and about 20 MiB by design (RFC 9106), so few
//! verifications run at once. An unknown name takes as long as a known one.
//!
//! A flood from very many networks can therefore block logins. A user may name any sender.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use argon2::{Argon2, PasswordHash, PasswordHasher, PasswordVerifier};
use holdfast_base::config::secret_file;
use holdfast_core::smtp::auth::{AuthStep, Credentials, Exchange};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Passwords that are verified concurrently.
const VERIFICATIONS_MAX: usize = 2;
/// Longest wait for a verification to start.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Users by name, with the hashes of their passwords.
pub struct Users {
    hashes: BTreeMap<String, PasswordHash>,
    permits: Semaphore,
}

impl Users {
    /// Reads a file.
    ///
    /// # Errors
    /// If it cannot be read, everybody may read it, or a line is malformed.
    pub fn read(setting: &str, file: &Path) -> anyhow::Result<Users> {
        let text = secret_file::read(setting, file)?;
        Users::parse(&text).with_context(|| format!("{setting} = {}", file.display()))
    }

    /// Lines `NAME:HASH`, as `holdfast password NAME` prints them.
    fn parse(text: &str) -> anyhow::Result<Users> {
        let mut hashes = BTreeMap::new();
        for (number, line) in secret_file::lines(text) {
            let parts = line.split_once(':').filter(|(name, _)| !name.is_empty());
            let parts = parts.and_then(|(name, hash)| Some((name, PasswordHash::new(hash).ok()?)));
            let Some((name, hash)) = parts else {
                bail!("line {number} is not of the form NAME:HASH; `holdfast password NAME` prints one");
            };
            if hashes.insert(name.into(), hash).is_some() {
                bail!("line {number}: {name} is there twice");
            }
        }
        Ok(Users { hashes, permits: Semaphore::new(VERIFICATIONS_MAX) })
    }

    /// Checks name and password. Returns `None` if too many verifications are waiting.
    pub async fn verify(&self, credentials: Credentials) -> Option<bool> {
        let _permit = timeout(PERMIT_TIMEOUT, self.permits.acquire()).await.ok()?.ok()?;
        let hash = self.hash_to_verify(&credentials.name).cloned();
        let is_known = self.hashes.contains_key(&credentials.name);
        let matches = holdfast_cluster::blocking(move || {
            let password = credentials.password.as_bytes();
            hash.is_some_and(|hash| Argon2::default().verify_password(password, &hash).is_ok())
        });
        Some(matches.await.ok()? && is_known)
    }

    pub(crate) fn hash_of(&self, name: &str) -> Option<&PasswordHash> {
        self.hashes.get(name)
    }

    /// An unknown name gets another user's hash, so that the time of the answer does not tell who exists.
    fn hash_to_verify(&self, name: &str) -> Option<&PasswordHash> {
        self.hash_of(name).or_else(|| self.hashes.values().next())
    }
}

/// The line for a user and a password.
///
/// # Errors
/// If a client could not say them.
pub fn line(name: &str, password: &str) -> anyhow::Result<String> {
    let credentials = Credentials { name: name.into(), password: password.into() };
    if name.contains(':')
        || name.starts_with('#')
        || Exchange::Plain.answer(credentials.plain().as_bytes()) != AuthStep::Done(credentials)
    {
        bail!("a name and a password have 1 to 255 octets each, and a name no colon");
    }
    let hash = Argon2::default().hash_password(password.as_bytes()).context("cannot hash the password")?;
    Ok(format!("{name}:{hash}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, password: &str) -> String {
        super::line(name, password).unwrap()
    }

    #[tokio::test]
    async fn a_user_is_known_by_name_and_password() {
        let users =
            Users::parse(&format!("# partners\n{}\n{}\n", line("ann", "one"), line("bob", "two"))).unwrap();
        let credentials =
            |name: &str, password: &str| Credentials { name: name.into(), password: password.into() };
        for (name, password, is_in) in
            [("ann", "one", true), ("bob", "two", true), ("ann", "two", false), ("eve", "one", false)]
        {
            assert_eq!(users.verify(credentials(name, password)).await, Some(is_in), "{name} {password}");
        }
        assert!(users.hash_to_verify("eve").is_some(), "an unknown name must take as long as a known one");
        let nobody = Users::parse("").unwrap();
        assert!(
            ["", "a:b", "#a"].iter().all(|name| super::line(name, "x").is_err())
                && super::line("a", "").is_err()
        );
        assert!(nobody.verify(credentials("ann", "one")).await == Some(false));
    }

    #[tokio::test]
    async fn a_hash_of_the_reference_implementation_is_accepted() {
        let line =
            "ann:$argon2id$v=19$m=19456,t=2,p=1$c2FsdHNhbHQ$cZH/5KrKPoNdSquxRe5P3XQptYcPBAzBKVhC1Xum3Qg";
        let credentials = Credentials { name: "ann".into(), password: "twelve chars".into() };
        assert_eq!(Users::parse(line).unwrap().verify(credentials).await, Some(true));
    }

    #[test]
    fn lines_that_are_no_users_are_named() {
        let ann = line("ann", "one");
        for bad in ["ann".into(), "ann:one".into(), format!(":{ann}"), format!("{ann}\n{ann}")] {
            let said = Users::parse(&bad).err().map(|e| e.to_string()).unwrap_or_default();
            assert!(said.starts_with("line "), "{bad}: {said}");
        }
    }
}
