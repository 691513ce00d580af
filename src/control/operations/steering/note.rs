//! Pure. The notes of nodes and leaders on steering. The field names are part of both protocols.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use holdfast_core::queue::fleet::ClusterNumber;
use serde::{Deserialize, Serialize};

use super::availability::Record;
use super::listing::{Identity, Listing};

/// The name of the [`Note`] in a leader's report.
pub(super) const NOTE: &str = "steering";

/// A node's facts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeFacts {
    pub(super) identity: Identity,
    /// The reason why `/ready` fails.
    pub(super) why_not: Option<String>,
    /// True if it lacks a capability that some incoming mail needs.
    pub(super) is_impaired: bool,
    /// True if it defers some mail for that reason.
    pub(super) defers_mail: bool,
    pub(super) load_percent: u8,
    /// Its clock.
    pub(super) unix_s: u64,
}

/// A node's part of its status, for the other members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Beacon {
    pub(super) facts: NodeFacts,
    /// Its note, if it leads.
    pub(super) note: Option<Note>,
}

/// The last probes of an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Probed {
    /// Failures since the last success.
    pub(super) failures: u32,
    /// The reason for the last of them.
    pub(super) why: String,
}

/// The state of a cluster's name server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Server {
    pub(super) address: SocketAddr,
    /// The reason why the last update failed.
    pub(super) trouble: Option<String>,
    /// The keys that it is known to have.
    pub(super) keys: BTreeSet<String>,
}

/// What a leader tells its followers and the other clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Note {
    /// The members; `None` for one that does not answer, or does not steer.
    pub(super) nodes: BTreeMap<u64, Option<NodeFacts>>,
    /// True if it hears another cluster, or may do without.
    pub(super) can_decide: bool,
    /// The other clusters that it hears, each with its `can_decide`.
    pub(super) hears: BTreeMap<ClusterNumber, bool>,
    pub(super) probes: BTreeMap<SocketAddr, Probed>,
    pub(super) server: Option<Server>,
    pub(super) listing: Listing,
    /// The end of its record of availability.
    pub(super) record: Record,
}
