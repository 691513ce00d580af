//! Consensus: one Raft group over one log per node. Only this crate names openraft.
//!
//! [`StateMachine`] is the interface to the layer above. Commands, results and bodies are opaque
//! bytes here: the crate knows no SMTP, addresses or routes.
//!
//! * A command that [`Cluster::propose`] reports as applied is committed.
//! * A [`PlacementProof`] proves that it is durable under two power and two network labels.
//! * A command has the same effect on every node.
//! * A proposal may be repeated after a leader change; the state machine detects the duplicate.
//!
//! | module | content |
//! | --- | --- |
//! | `machine`, `cluster`, `status`, `report`, `role` | the interface to the layers above |
//! | `settings`, `boot`, `formation` | start-up |
//! | `supervision` | exit when consensus fails |
//! | `proposal`, `backpressure`, `placement` | from a command to its proof |
//! | `lease`, `leadership`, `hand_over` | the right to deliver, and its transfer |
//! | `early_election` | a quick campaign after the leader's process has ended |
//! | `election_backoff` | longer pauses between elections that fail |
//! | `link_trials`, `failed_trials` | which members this node can call |
//! | `quorum_contact`, `read_index`, `read_index_task` | freshness of this node's view |
//! | `membership`, `removal` | adding and removing nodes; how a removed node finds out |
//! | `housekeeping`, `retention`, `snapshot` | checkpoints, purging, catching up |
//! | `recovery` | repair of a damaged log; forced recovery |
//! | `history` | noticing a fork after a restore; keeping the log that gives way |
//! | `drill` | faults on request |
//! | `raft`, `peer` | openraft's storage and network |
//! | `net`, `clock`, `blocking`, `sync`, `limits` | system access and constants |
//!
//! An `async fn` is compiled in every crate that awaits it. Public functions that drive openraft
//! therefore box or spawn their future in a non-generic, `#[inline(never)]` function.

mod backpressure;
mod blocking;
mod boot;
pub mod clock;
mod cluster;
mod drill;
mod early_election;
mod election_backoff;
mod failed_trials;
mod formation;
mod hand_over;
mod history;
mod housekeeping;
mod leadership;
pub mod lease;
mod limits;
mod link_trials;
mod machine;
mod membership;
pub mod net;
mod peer;
pub mod placement;
mod proposal;
mod question;
mod quorum_contact;
mod raft;
mod read_index;
mod read_index_task;
pub mod recovery;
mod removal;
mod report;
mod retention;
mod role;
mod settings;
mod snapshot;
mod status;
mod supervision;
mod sync;

#[cfg(test)]
mod contract;

pub use blocking::blocking;
pub use boot::{run, start};
pub use cluster::{Answerer, Cluster, PlacementWatch};
pub use history::set_aside::SetAsideLog;
pub use holdfast_storage::{Bytes, LogIndex, LogPosition, ReadError, SpaceReport, Term};
pub use lease::FinalDotPermit;
pub use limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX};
pub use machine::{
    AdmissionRefused, ApplyError, ApplyResult, Delta, LoadedState, RowSource, SnapshotChunk, SnapshotChunks,
    StateLoader, StateMachine, StateSnapshot,
};
pub use membership::{ChangeError, SettingsCheck};
pub use peer::pending_handshakes::{HandshakeSlot, PendingHandshakes};
pub use peer::tls::{PeerTls, TlsFault, node_name};
pub use placement::proof::PlacementProof;
pub use placement::{Member, Placement};
pub use proposal::{Fence, ProposeError, Proposed};
pub use question::NoAnswer;
pub use report::{ClusterReport, NodeReport};
pub use role::RoleWatch;
pub use settings::{ClusterSettings, Removal, StartError};
pub use status::{FOLLOWER, RECOVERING};
