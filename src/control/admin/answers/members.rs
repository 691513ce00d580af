//! Pure. The answers to requests for membership, leadership and drains.

use holdfast_cluster::Member;
use serde::{Deserialize, Serialize};

use super::status::Labels;

/// An item of the answer to `cluster_add`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a new member or its progress")]
pub enum JoinItem {
    /// The last item.
    Added {
        /// The new member's id.
        added: u64,
    },
    /// The node is catching up.
    Progress {
        /// The node's id.
        id: u64,
        /// The last log entry that it has.
        at: u64,
        /// The entry that it must reach.
        of: u64,
    },
}

/// The answer to `cluster_update`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberUpdated {
    /// The member's id.
    pub updated: u64,
    /// The member before the change.
    pub was: Location,
    /// The member after it.
    pub now: Location,
}

/// A member's addresses and labels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// Address of its peer port.
    pub address: String,
    /// Address of its admin port.
    pub admin: String,
    /// Its placement.
    #[serde(flatten)]
    pub labels: Labels,
}

/// The settings that are in effect on a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeSettings {
    /// The node's id.
    pub node: u64,
    /// The directory at which relative paths start on its machine.
    pub dir: String,
    /// The settings as a node file, without comments.
    pub text: String,
}

/// The answer to `cluster_remove`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemberRemoved {
    /// The former member's id.
    pub removed: u64,
}

/// The answer to `cluster_transfer`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transferred {
    /// The node that leads now.
    pub leader: u64,
}

/// An item of the answer to `node_drain`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a drained node or its progress")]
pub enum DrainItem {
    /// The last item.
    Drained {
        /// The node's id.
        drained: u64,
    },
    /// The node is still busy.
    Progress {
        /// The node's id.
        id: u64,
        /// Open SMTP sessions.
        sessions: usize,
        /// True while the node leads.
        leads: bool,
    },
}

/// The answer to `node_resume`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Resumed {
    /// The node's id.
    pub resumed: u64,
}

impl From<Member> for Location {
    fn from(member: Member) -> Location {
        Location { labels: Labels::from(&member), address: member.address, admin: member.admin }
    }
}
