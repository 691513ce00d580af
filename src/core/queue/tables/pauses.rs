//! Pure. The domains whose delivery an operator has paused. Their mail is accepted and held.
//!
//! A pause is named like a route, but needs none. It covers every domain that its name matches,
//! so `*` stops all delivery.

use std::collections::BTreeMap;
use std::fmt;

use bincode::{Decode, Encode};

use super::routes::names_matching;
use crate::queue::message::ClusterTime;
use crate::queue::retry::GRACE_MS;

/// Most names that are paused or were resumed within [`GRACE_MS`]. Each checkpoint writes them all.
pub const PAUSES_MAX: usize = 2000;
/// Most bytes of a pause's reason.
pub const REASON_BYTES_MAX: usize = 200;

/// An operator's pause. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RoutePause {
    /// The reason, for other operators.
    pub because: String,
    /// The operator's name.
    pub by: String,
    /// Wall-clock time of the start in seconds since 1970; for display only.
    pub since_unix_s: u64,
}

impl fmt::Display for RoutePause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "paused by {}: {}", self.by, self.because)
    }
}

/// The table of pauses. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Pauses {
    running: BTreeMap<String, RoutePause>,
    /// The times at which pauses ended, within the last [`GRACE_MS`].
    resumed: BTreeMap<String, ClusterTime>,
}

impl Pauses {
    /// The running pauses, by name.
    pub fn running(&self) -> &BTreeMap<String, RoutePause> {
        &self.running
    }

    /// Returns the narrowest running pause that covers `domain`, with its name.
    pub(crate) fn covering(&self, domain: &str) -> Option<(&str, &RoutePause)> {
        let found = names_matching(domain).find_map(|name| self.running.get_key_value(name));
        found.map(|(name, pause)| (name.as_str(), pause))
    }

    /// Returns the time at which the last recent pause of `domain` ended.
    pub fn resumed_at(&self, domain: &str) -> Option<ClusterTime> {
        names_matching(domain).filter_map(|name| self.resumed.get(name).copied()).max()
    }

    /// Counts the names that are paused, or were lately.
    pub fn size(&self) -> usize {
        self.running.len() + self.resumed.len()
    }

    /// True if `changes` keep the table within [`PAUSES_MAX`]. Resuming always does.
    pub(crate) fn has_room(&self, changes: &BTreeMap<String, Option<RoutePause>>) -> bool {
        let is_known = |name: &str| self.running.contains_key(name) || self.resumed.contains_key(name);
        let new = changes.iter().filter(|(name, pause)| pause.is_some() && !is_known(name)).count();
        self.size() + new <= PAUSES_MAX
    }

    /// Starts, rewords or ends a pause. Returns true if it starts or ends.
    pub(crate) fn set(&mut self, name: String, pause: Option<RoutePause>, now: ClusterTime) -> bool {
        match pause {
            Some(pause) => {
                self.resumed.remove(&name);
                self.running.insert(name, pause).is_none()
            }
            None if self.running.remove(&name).is_some() => {
                self.resumed.insert(name, now);
                true
            }
            None => false,
        }
    }

    /// Forgets the pauses whose grace time has passed.
    pub(crate) fn expire(&mut self, now: ClusterTime) {
        self.resumed.retain(|_, at| at.0 + GRACE_MS > now.0);
    }
}
