//! Pure. The questions to a log store, and its answers. The names are on the wire and in manifests.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use holdfast_events::trace::listing::{Listed, Wanted};
use holdfast_events::trace::rows::figures::Figures;
use holdfast_events::trace::rows::tail::NodeGap;
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::uptime::Uptime;
use holdfast_tenancy::CustomerId;
use holdfast_tenancy::retention::Retention;
use serde::{Deserialize, Serialize};

/// A question to a store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreQuestion {
    /// Asks for a [`StoredList`].
    List(Scope, Wanted),
    /// Asks for a customer's [`StoredRecords`] of these messages, from this time on.
    Records(String, Vec<String>, Time),
    /// Asks for an owner's [`Measured`] days, and its [`Holdings`].
    Figures(String, RangeInclusive<u64>),
    /// Asks for a customer's clear day, as zstd in Base64.
    Day(CustomerId, u64),
    /// An operator's order.
    Order(Order),
}

/// An operator's order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Begins a task under a token, or asks for its result, which is null while it runs.
    Run(u64, Task),
    /// Asks for a part of a customer's archive from an offset on, in Base64.
    Read(CustomerId, String, u64),
}

/// Work that takes a store long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// Gives a [`Verification`].
    Verify,
    /// Archives all rows of a customer, and gives an [`Inventory`].
    Seal(CustomerId),
    /// Gives true once nothing of a destroyed customer is left.
    Destroy(CustomerId),
    /// Gives the [`Changes`] from this time on.
    Changes(Time),
    /// Gives the [`OwnerKeys`] that follow this owner.
    Keys(String),
    /// Replaces keys, each with the SHA-256 of its former wrapped form. Gives true.
    Rewrap(Vec<(OwnerKey, String)>),
}

/// The key of an owner's archives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerKey {
    /// The customer's id, or the service.
    pub owner: String,
    /// All its private keys, encrypted to the superusers.
    pub wrapped: String,
    /// The public key for new archives.
    pub public: String,
}

/// A page of a store's keys.
#[derive(Debug, Serialize, Deserialize)]
pub struct OwnerKeys {
    /// The keys, by owner. Empty at the end.
    pub keys: Vec<OwnerKey>,
    /// The setting of that name.
    pub superuser_keys: Vec<String>,
}

/// What operators and customers have changed, by the audit log and the activity.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Changes {
    /// The changes, oldest first.
    pub items: Vec<Change>,
    /// The time before which the store cannot look.
    pub horizon: Time,
    /// True if there are later ones than one answer takes.
    pub is_cut: bool,
}

/// One change.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Change {
    /// Its time.
    pub time: Time,
    /// The customer's id, unless it concerns the service.
    pub customer: Option<String>,
    /// The domain, if the entry names one.
    pub domain: Option<String>,
    /// The one who made it.
    pub by: String,
    /// The act, for people.
    pub text: String,
}

/// A store's word on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreReport {
    /// The id of its cluster.
    pub cluster: String,
    /// Seconds since it last had all records of the nodes that answer.
    pub behind_s: u64,
    /// Its failures.
    pub problems: Vec<String>,
}

/// The newest manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestHead {
    /// Its number; 0 before the first.
    pub number: u64,
    /// Its digest.
    pub sha256: String,
}

/// All that a deletion rests on. Only an up-to-date node of the primary gives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Policy {
    /// That node's clock.
    pub now: Time,
    /// The present and former customers.
    pub customers: BTreeMap<String, Retention>,
    /// The store's newest manifest in the audit log.
    pub head: ManifestHead,
}

/// A store's part of a list.
#[derive(Debug, Serialize, Deserialize)]
pub struct StoredList {
    /// The places. For a mailbox they include those of similar names.
    pub listed: Listed,
    /// The time from which the store has records.
    pub since: Option<Time>,
    /// The gaps since then.
    pub gaps: Vec<NodeGap>,
}

/// A store's records of some messages.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StoredRecords {
    /// Each node's records, with the time from which the store has them.
    pub nodes: BTreeMap<u64, (Time, String)>,
    /// True if time or size cut them short.
    pub is_cut: bool,
    /// The gaps.
    pub gaps: Vec<NodeGap>,
}

/// One cluster's measurements.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Measured {
    /// The figures.
    pub figures: Figures,
    /// The beginning of the records.
    pub since: Time,
    /// The time up to which each member's records were read.
    pub read: BTreeMap<u64, Time>,
    /// The gaps.
    pub gaps: Vec<NodeGap>,
    /// The seconds in which a node took mail.
    pub uptime: Uptime,
}

/// An archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveFile {
    /// Its path, below its owner's id.
    pub file: String,
    /// Its size.
    pub bytes: u64,
    /// Its digest.
    pub sha256: String,
    /// True if a clear file was damaged before it was archived.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub damaged: bool,
}

/// A store's archives of one owner in some days.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Holdings {
    /// The archives.
    pub archives: Vec<ArchiveFile>,
    /// The newest day whose archive was deleted.
    pub deleted_through: Option<u64>,
    /// The days that should have an archive by now, and lack it.
    pub overdue_days: usize,
    /// The last verification, with the faults that concern the owner.
    pub verified: Option<Verification>,
}

/// All that an export takes from one store.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The archives.
    pub archives: Vec<ArchiveFile>,
    /// Their key, encrypted to the superusers.
    pub key: Option<String>,
}

/// The result of reading all archives back.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verification {
    /// Its time.
    pub at: Time,
    /// The manifests.
    pub manifests: u64,
    /// The archives that they list.
    pub archives: usize,
    /// Each damaged or missing file, with its fault.
    pub faults: BTreeMap<String, String>,
}
