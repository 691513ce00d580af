//! Consensus: one Raft group over one log per node. openraft is named in this crate and nowhere else.
//!
//! What this crate promises: what [`Cluster::propose`] reports as applied is committed, and with a [`Receipt`] it is durable
//! on nodes of two power and two network labels; a command's effect is the same on every node; a proposal may be
//! repeated across a leader change, since the machine recognises it.
//!
//! What it must not know: SMTP, addresses, routes, what a command means. Commands, outcomes and bodies are opaque bytes;
//! [`StateMachine`] is the seam to the layer above.
//!
//! An `async fn` is compiled in every crate that awaits it. Public functions that drive openraft
//! therefore box or spawn their future in a non-generic, `#[inline(never)]` function.

mod backpressure;
mod blocking;
mod boot;
pub mod clock;
mod cluster;
pub mod lease;
mod limits;
mod machine;
mod membership;
pub mod net;
mod peer;
pub mod placement;
mod proposal;
mod quorum_contact;
mod raft;
mod read_index;
pub mod recovery;
mod retention;
mod snapshot;

#[cfg(test)]
mod contract;

pub use blocking::blocking;
pub use boot::{Settings, StartError, run, start};
pub use cluster::{Cluster, FOLLOWER, NodeReport, PlacementWatch, RECOVERING, Report};
pub use holdfast_storage::{Bytes, LogIndex, LogPosition, ReadError, SpaceReport, Term};
pub use lease::FinalDotPermit;
pub use limits::{BODY_BYTES_MAX, COMMAND_BYTES_MAX};
pub use machine::{
    AdmissionRefused, ApplyError, ApplyResult, Delta, LoadedState, Rows, SnapshotChunk, SnapshotChunks,
    StateLoader, StateMachine, StateSnapshot,
};
pub use membership::ChangeError;
pub use peer::pending_handshakes::{HandshakeSlot, PendingHandshakes};
pub use peer::tls::{PeerTls, TlsFault, node_name};
pub use placement::receipt::Receipt;
pub use placement::{Member, Placement};
pub use proposal::{Fence, ProposeError, Proposed};
