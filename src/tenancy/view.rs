//! Pure. Typed reading of the records at one moment.
//!
//! A view exists only while the queue is locked, so work on it must be short.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use data_encoding::HEXLOWER;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::tables::recent_keys::SeenChanges;
use holdfast_core::queue::tables::record_partitions::Partition;
use holdfast_core::queue::{Queue, feature_level};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::elsewhere::{Elsewhere, NOTHING_ELSEWHERE, Rejected, Waiting};
use super::error::ServiceResult;
use super::kind::Kind;
use super::paging::{Page, PageRequest, SCAN_MAX, cursor};
use super::record::{Key, Prefix, decode, to_json};
use super::secret::{self, ClusterSecret};
use super::timestamp::Timestamp;
use super::version::{Version, Versioned};

/// Records after which a page ends early, counting those that its filter reads.
const TOUCHED_MAX: usize = 5 * SCAN_MAX;
/// The use of a partition from which the rest is kept for customers who have little. The alert begins there too.
const CROWDED_PERCENT: usize = 80;

/// The records of one node, and the time.
pub struct View<'a> {
    queue: &'a Queue,
    elsewhere: &'a Elsewhere,
    pub(super) wall: DateTime<Utc>,
    /// The last change of each record that was read; 0 if it was absent.
    pub(super) seen: RefCell<BTreeMap<String, LogIndex>>,
    /// The writes of the enclosing transaction, which `get` and `all` see.
    pub(super) writes: BTreeMap<String, RecordWrite>,
    touched: Cell<usize>,
}

impl<'a> View<'a> {
    /// Begins to read `queue` at the time `wall`.
    pub fn new(queue: &'a Queue, wall: DateTime<Utc>) -> View<'a> {
        View {
            queue,
            elsewhere: &NOTHING_ELSEWHERE,
            wall,
            seen: RefCell::default(),
            writes: BTreeMap::new(),
            touched: Cell::new(0),
        }
    }

    /// Adds the mail that waits in the fleet's other clusters.
    pub fn with(self, elsewhere: &'a Elsewhere) -> View<'a> {
        View { elsewhere, ..self }
    }

    /// Returns the mail that waits in other clusters.
    pub fn elsewhere(&self) -> &'a Elsewhere {
        self.elsewhere
    }

    /// Returns the mail that waits for a domain in all clusters.
    pub fn waiting(&self, domain: &str) -> Option<Waiting> {
        self.elsewhere.waiting(self.queue, domain)
    }

    /// Returns a domain's rejected mail that is kept, in all clusters.
    pub fn rejected(&self, domain: &str) -> Rejected {
        self.elsewhere.rejected(self.queue, domain)
    }

    /// True if certainly no mail waits for a domain in any cluster.
    pub fn is_drained(&self, domain: &str) -> bool {
        self.elsewhere.is_drained(self.queue, domain)
    }

    /// Returns the time.
    pub fn now(&self) -> Timestamp {
        self.wall.into()
    }

    /// Returns the queue, for routes and lists. A transaction does not note these reads.
    pub fn queue(&self) -> &'a Queue {
        self.queue
    }

    /// Returns how many records were looked up or walked over: the work that an answer took.
    pub fn touched(&self) -> usize {
        self.touched.get()
    }

    pub(super) fn bytes(&self, key: &str) -> Option<&[u8]> {
        self.touched.update(|touched| touched + 1);
        if let Some(write) = self.writes.get(key) {
            return write.value.as_deref();
        }
        let record = self.queue.records().get(key);
        self.seen.borrow_mut().insert(key.into(), record.map_or(LogIndex(0), |record| record.changed_by));
        record.map(|record| &record.value[..])
    }

    /// Reads a record. A transaction commits only if the record stays as it is.
    pub fn get<T: DeserializeOwned>(&self, key: &Key<T>) -> ServiceResult<Option<T>> {
        self.bytes(key.as_str()).map(decode).transpose()
    }

    /// Reads a committed record without making it a condition of the transaction.
    pub fn peek<T: DeserializeOwned>(&self, key: &Key<T>) -> ServiceResult<Option<T>> {
        self.touched.update(|touched| touched + 1);
        self.queue.records().get(key.as_str()).map(|record| decode(&record.value)).transpose()
    }

    /// Walks over the committed records of a list, and yields their names without `prefix`.
    pub(super) fn scan<'s>(
        &'s self,
        prefix: &'s str,
        after: Option<&str>,
    ) -> impl Iterator<Item = (&'s str, &'s [u8])> + use<'s, 'a> {
        let after = after.map(|name| format!("{prefix}{name}"));
        self.queue.records().range(prefix, after.as_deref()).map(move |(key, record)| {
            self.touched.update(|touched| touched + 1);
            (&key[prefix.len()..], &record.value[..])
        })
    }

    /// True if the record exists. Decodes nothing.
    pub fn has<T>(&self, key: &Key<T>) -> bool {
        self.bytes(key.as_str()).is_some()
    }

    /// True if a list has no committed record.
    pub fn is_empty<T>(&self, prefix: &Prefix<T>) -> bool {
        self.scan(prefix.as_str(), None).next().is_none()
    }

    /// Returns the keys of `kinds` that changed after `seen`, without the kind; `None` if any may have.
    pub fn changed(&self, seen: &mut SeenChanges, kinds: &[Kind]) -> Option<Vec<String>> {
        let keys = self
            .queue
            .records()
            .changed(seen)?
            .filter(|key| Kind::of(key).is_some_and(|it| kinds.contains(&it)));
        Some(keys.filter_map(|key| Some(key.split_once('/')?.1.into())).collect())
    }

    /// True if a partition is so full that only customers with few records of it may add more.
    pub(super) fn is_crowded(&self, partition: Partition) -> bool {
        self.would_be_crowded(self.queue.record_usage(partition))
    }

    /// The same for any use of a shared bound.
    pub(super) fn would_be_crowded(&self, (used, max): (usize, usize)) -> bool {
        self.queue.level() >= feature_level::PARTITIONS && used > max / 100 * CROWDED_PERCENT
    }

    /// Returns the names in a list that a quota bounds, in order. Reads no value.
    pub fn names<T>(&self, prefix: &Prefix<T>) -> Vec<String> {
        self.names_under(prefix.as_str())
    }

    pub(super) fn names_under(&self, prefix: &str) -> Vec<String> {
        let mut names: Vec<String> = self.scan(prefix, None).map(|(name, _)| name.into()).collect();
        for (key, write) in &self.writes {
            let Some(name) = key.strip_prefix(prefix) else { continue };
            match (names.binary_search_by(|other| other.as_str().cmp(name)), &write.value) {
                (Ok(at), None) => drop(names.remove(at)),
                (Err(at), Some(_)) => names.insert(at, name.into()),
                _ => {}
            }
        }
        names
    }

    /// Reads each record of a list that a quota bounds, as [`View::get`] does.
    pub fn all<T: DeserializeOwned>(&self, prefix: &Prefix<T>) -> ServiceResult<Vec<T>> {
        self.names(prefix).iter().filter_map(|name| self.get(&prefix.key(name)).transpose()).collect()
    }

    /// Reads a page of the committed records that `keep` accepts.
    pub fn page<T: DeserializeOwned>(
        &self,
        prefix: &Prefix<T>,
        request: &PageRequest,
        keep: &dyn Fn(&T) -> bool,
    ) -> ServiceResult<Page<T>> {
        let after = request.position()?;
        let limit = request.limit()?;
        let mut items = Vec::new();
        let mut last_kept = "";
        let touched_max = self.touched() + TOUCHED_MAX;
        for (scanned, (name, bytes)) in (1..).zip(self.scan(prefix.as_str(), after.as_deref())) {
            let item = decode(bytes)?;
            if keep(&item) {
                if items.len() == limit {
                    return Ok(Page { items, next: Some(cursor(last_kept)) });
                }
                items.push(item);
                last_kept = name;
            }
            if SCAN_MAX == scanned || self.touched() >= touched_max {
                return Ok(Page { items, next: Some(cursor(name)) });
            }
        }
        Ok(Page { items, next: None })
    }

    /// Salts and hashes `data`. The result never changes, so it must grant nothing: a thief may have the salt.
    ///
    /// The salt is empty until the first record exists.
    pub fn salted_hash(&self, purpose: &str, data: &[u8]) -> ServiceResult<[u8; 32]> {
        let salt = self.get(&ClusterSecret::key())?.unwrap_or_default().secret;
        Ok(secret::keyed_hash(salt.as_bytes(), purpose, data))
    }

    /// Hashes `data` with a key that a rotation replaces. It is for tokens, and for whatever else must stay secret.
    pub fn signature(&self, purpose: &str, data: &[u8]) -> ServiceResult<[u8; 32]> {
        let keys = self.get(&ClusterSecret::key())?.unwrap_or_default();
        Ok(secret::keyed_hash(keys.signing_key().as_bytes(), purpose, data))
    }

    /// True if a [`View::signature`] from `time` may no longer be valid.
    pub fn has_rotated_since(&self, time: Timestamp) -> bool {
        self.peek(&ClusterSecret::key()).ok().flatten().and_then(|it| it.rotated_at()) >= Some(time)
    }

    /// Returns the version of `content`: the fields that an editor sees and may overwrite.
    pub fn version<T: Serialize>(&self, content: &T) -> ServiceResult<Version> {
        let hash = self.salted_hash("version", to_json(content).to_string().as_bytes())?;
        Ok(Version(HEXLOWER.encode(&hash[..16])))
    }

    /// Pairs `value` with the version of all its fields.
    pub fn versioned<T: Serialize>(&self, value: T) -> ServiceResult<Versioned<T>> {
        Ok(Versioned { version: self.version(&value)?, value })
    }
}
