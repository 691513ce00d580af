//! Pure. The `[filter]` and `[quarantine]` sections of the node file.

use std::path::{Path, PathBuf};

use holdfast_core::queue::quarantine::options::Profile;
use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::quantity::{Size, Span};

/// A scanner of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scanner {
    /// The rspamd without a network.
    Local,
    /// The rspamd that asks DNS lists.
    Full,
    /// clamd.
    Clamd,
}

impl Scanner {
    /// All scanners.
    pub const ALL: [Scanner; 3] = [Scanner::Local, Scanner::Full, Scanner::Clamd];

    /// Returns its key in `[filter]`.
    pub fn word(self) -> &'static str {
        ["local", "full", "clamd"][self as usize]
    }

    /// Returns the systemd unit that the package has for it.
    pub fn unit(self) -> &'static str {
        ["holdfast-rspamd", "holdfast-rspamd-full", "holdfast-clamd"][self as usize]
    }
}

/// `[filter]`
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct FilterSection {
    /// The socket of the rspamd for the profile `local`.
    pub local: PathBuf,
    /// The socket of the rspamd for the profile `full`.
    pub full: PathBuf,
    /// The socket of clamd.
    pub clamd: PathBuf,
    /// The directory for mail that users report, with their customer's consent, and for that of the traps.
    pub corpus: PathBuf,
    /// The addresses that get only spam. `@DOMAIN` stands for all of a domain.
    pub traps: Vec<String>,
    /// The time between two rounds of training; zero for none.
    pub train_every: Span,
}

impl FilterSection {
    /// Returns a scanner's socket, if the node has that scanner.
    pub fn socket(&self, scanner: Scanner) -> Option<&Path> {
        Some(&**[&self.local, &self.full, &self.clamd][scanner as usize])
            .filter(|it| !it.as_os_str().is_empty())
    }

    /// Lists the scanners that the node has.
    pub fn scanners(&self) -> impl Iterator<Item = (Scanner, &Path)> {
        Scanner::ALL.into_iter().filter_map(|scanner| Some((scanner, self.socket(scanner)?)))
    }

    /// Returns the rspamd for `profile`; `None` on a node that only looks for viruses.
    ///
    /// `local` may stand in for `full`, and never the other way round.
    pub fn scorer(&self, profile: Profile) -> Option<Scanner> {
        match (profile, Scanner::ALL.map(|scanner| self.socket(scanner).is_some())) {
            (_, [false, false, true]) => None,
            (Profile::Full, [_, true, _]) => Some(Scanner::Full),
            _ => Some(Scanner::Local),
        }
    }

    /// True if the node has the scanners for `profile`.
    pub fn serves(&self, profile: Profile) -> bool {
        self.scorer(profile).is_none_or(|scorer| self.socket(scorer).is_some())
    }

    /// Returns the directory for reported mail, if there is one.
    pub fn corpus(&self) -> Option<&Path> {
        Some(&*self.corpus).filter(|path| !path.as_os_str().is_empty())
    }

    /// True if `traps` names `address`. A domain's postmaster never is one by `@DOMAIN`.
    pub fn is_trap(&self, address: &Mailbox) -> bool {
        let is_postmaster = address.local().eq_ignore_ascii_case("postmaster");
        self.traps.iter().filter_map(|it| it.rsplit_once('@')).any(|(local, domain)| {
            domain.eq_ignore_ascii_case(address.domain())
                && (local.eq_ignore_ascii_case(address.local()) || local.is_empty() && !is_postmaster)
        })
    }

    /// Checks the section, given the value of `[authentication] domain`.
    pub(super) fn check(&self, identifier: &str) -> Result<(), (&'static str, String)> {
        if let Some((scanner, _)) = self.scanners().next().filter(|_| identifier.is_empty()) {
            let remedy = "needs `domain` in [authentication], so that a forged X-Holdfast-Filter is renamed";
            return Err((["filter.local", "filter.full", "filter.clamd"][scanner as usize], remedy.into()));
        }
        if self.socket(Scanner::Local).is_some() && self.local == self.full {
            return Err((
                "filter.full",
                "must be another rspamd than `local`, which asks nobody outside".into(),
            ));
        }
        let is_address = |it: &str| {
            Mailbox::parse(&if it.starts_with('@') { format!("x{it}") } else { it.into() }).is_ok()
        };
        if let Some(trap) = self.traps.iter().find(|it| !it.contains('@') || !is_address(it)) {
            return Err((
                "filter.traps",
                format!("`{trap}` is no address such as old@example.org, or @example.org"),
            ));
        }
        for (key, is_set) in
            [("filter.traps", !self.traps.is_empty()), ("filter.train_every", !self.train_every.0.is_zero())]
        {
            if is_set && self.corpus().is_none() {
                return Err((
                    key,
                    "needs a folder for the mail; set corpus = \"/var/lib/holdfast/corpus\"".into(),
                ));
            }
        }
        Ok(())
    }
}

/// `[quarantine]`
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a table")]
pub struct QuarantineSection {
    /// The bound on all quarantined mail, a fleet's copies included.
    pub max_bytes: Size,
}

impl Default for QuarantineSection {
    fn default() -> QuarantineSection {
        QuarantineSection { max_bytes: Size(64 << 30) }
    }
}
