//! Pure. One change: its reads, its writes, and the route, lists and mail that go with them.
//!
//! The change commits only if every record that it read is unchanged. A rule that was checked here
//! therefore still holds at the commit.

use std::ops::Deref;

use data_encoding::HEXLOWER;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::record_change::{ListWrite, RecordWrite, RouteWrite};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{ServiceError, ServiceResult};
use super::ids::ID_BYTES;
use super::kind::Kind;
use super::mail::Mail;
use super::record::{Key, Prefix, encode};
use super::secret::{self, ClusterSecret};
use super::timestamp::Timestamp;
use super::view::View;

/// Lifetime of a list's guard. It only has to outlast the changes that are under way.
const GUARD_TTL_MS: u64 = 3_600_000;
/// Time that a record outlives its end, because cluster time and wall time differ.
const EXPIRY_MARGIN_S: u64 = 60;

/// Everything that a transaction wants committed.
#[derive(Default)]
pub struct Effects {
    /// The records that must be unchanged.
    pub seen: Vec<(String, LogIndex)>,
    /// The writes.
    pub writes: Vec<RecordWrite>,
    /// The change of a route.
    pub route: Option<RouteWrite>,
    /// The changes of mailbox lists.
    pub mailboxes: Vec<ListWrite>,
    /// The mail.
    pub mail: Option<Mail>,
    /// Lines for the node's log, once the change is committed.
    pub log_lines: Vec<String>,
    /// Events for the node's metrics, once the change is committed.
    pub counted: Vec<CustomerEvent>,
}

/// An event that operators watch in the metrics.
#[derive(Clone, Copy, Debug)]
pub enum CustomerEvent {
    /// Entries of the activity were dropped that a log store had not fetched.
    ActivityDropped,
    /// A mail for a customer's administrators had no recipient.
    NobodyTold,
    /// Staff read a quarantined message.
    StaffReading,
}

impl CustomerEvent {
    /// The labels in the metrics, in the order of the variants.
    pub const LABELS: [&str; 3] = ["activity_dropped", "nobody_told", "staff_reading"];
}

impl Effects {
    /// True if there is nothing to commit.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.route.is_none() && self.mailboxes.is_empty() && self.mail.is_none()
    }
}

/// A [`View`] that also writes.
pub struct Transaction<'a> {
    view: View<'a>,
    seed: [u8; 32],
    draws: u64,
    pub(super) effects: Effects,
}

impl<'a> Deref for Transaction<'a> {
    type Target = View<'a>;

    fn deref(&self) -> &View<'a> {
        &self.view
    }
}

impl<'a> Transaction<'a> {
    /// Begins a change. All its ids and tokens derive from `seed`, which must be secret and fresh.
    pub fn new(view: View<'a>, seed: [u8; 32]) -> ServiceResult<Transaction<'a>> {
        let mut tx = Transaction { view, seed, draws: 0, effects: Effects::default() };
        if tx.get(&ClusterSecret::key())?.is_none() {
            let secret = ClusterSecret::new(tx.random());
            tx.put(&ClusterSecret::key(), &secret)?;
        }
        Ok(tx)
    }

    /// Replaces the key of [`View::signature`], and of forwarded mail's senders.
    ///
    /// With `ends_grace`, strangers can no longer use the senders of any former key.
    pub fn rotate_secret(&mut self, ends_grace: bool) -> ServiceResult<()> {
        let mut secret = self.get(&ClusterSecret::key())?.unwrap_or_default();
        secret.rotate(self.random(), self.now(), ends_grace);
        self.put(&ClusterSecret::key(), &secret)
    }

    /// Returns random bytes that are fit for secrets.
    pub fn random(&mut self) -> [u8; 32] {
        self.draws += 1;
        secret::keyed_hash(&self.seed, "random", &self.draws.to_be_bytes())
    }

    /// Returns a new id.
    pub fn new_id<T: From<[u8; ID_BYTES]>>(&mut self) -> T {
        let random = self.random();
        T::from(std::array::from_fn(|at| random[at]))
    }

    /// Returns a new token of 160 bits in hexadecimal.
    pub fn new_token(&mut self) -> String {
        HEXLOWER.encode(&self.random()[..20])
    }

    /// Writes without reading, so that concurrent writes of `key` do not conflict.
    pub(super) fn write(&mut self, key: &str, value: Option<Vec<u8>>, ttl_ms: Option<u64>) {
        self.view.writes.insert(key.into(), RecordWrite { key: key.into(), value, ttl_ms });
    }

    /// Writes a record.
    pub fn put<T: Serialize + DeserializeOwned>(&mut self, key: &Key<T>, value: &T) -> ServiceResult<()> {
        let bytes = encode(value, self.bytes(key.as_str()))?;
        self.write(key.as_str(), Some(bytes), None);
        Ok(())
    }

    /// Writes a record that is collected some time after `end`. Readers must check the end.
    pub fn put_until<T: Serialize + DeserializeOwned>(
        &mut self,
        key: &Key<T>,
        value: &T,
        end: Timestamp,
    ) -> ServiceResult<()> {
        let bytes = encode(value, self.bytes(key.as_str()))?;
        let ttl_s = end.plus(EXPIRY_MARGIN_S).0.saturating_sub(self.now().0);
        self.write(key.as_str(), Some(bytes), Some(ttl_s * 1000));
        Ok(())
    }

    /// Deletes a record, if it exists.
    pub fn delete<T>(&mut self, key: &Key<T>) {
        if self.bytes(key.as_str()).is_some() {
            self.write(key.as_str(), None, None);
        }
    }

    /// Deletes all records whose keys begin with `prefix`, without reading them.
    pub(super) fn delete_under(&mut self, prefix: &str) {
        for name in self.names_under(prefix) {
            self.write(&format!("{prefix}{name}"), None, None);
        }
    }

    /// Conflicts with every other change that guards this list. Reads alone miss a new item.
    pub fn guard<T>(&mut self, prefix: &Prefix<T>) {
        let key = Kind::Guard.key(prefix.as_str());
        self.bytes(&key);
        self.write(&key, Some(b"{}".to_vec()), Some(GUARD_TTL_MS));
    }

    /// Guards a list and checks that it has room for one more of at most `max` `items`.
    pub fn reserve<T>(&mut self, prefix: &Prefix<T>, max: usize, items: &str) -> ServiceResult<()> {
        self.guard(prefix);
        if self.names(prefix).len() < max {
            Ok(())
        } else {
            Err(ServiceError::Refused(format!("The limit is {max} {items}. Remove one first.")))
        }
    }

    /// Sets the one route change of this transaction.
    pub fn set_route(&mut self, write: RouteWrite) {
        assert!(self.effects.route.is_none());
        self.effects.route = Some(write);
    }

    /// Adds a change of a mailbox list.
    pub fn change_list(&mut self, write: ListWrite) {
        self.effects.mailboxes.push(write);
    }

    /// Sets the one mail of this transaction.
    pub fn send(&mut self, mail: Mail) {
        assert!(self.effects.mail.is_none());
        self.effects.mail = Some(mail);
    }

    /// Takes that mail out, so that it is composed with this transaction's writes.
    pub fn take_mail(&mut self) -> Option<Mail> {
        self.effects.mail.take()
    }

    /// Ends the transaction.
    pub fn finish(self) -> Effects {
        let seen = self.view.seen.into_inner().into_iter().collect();
        Effects { seen, writes: self.view.writes.into_values().collect(), ..self.effects }
    }
}
