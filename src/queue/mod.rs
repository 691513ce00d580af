//! Pure. The replicated queue: what a message is, the commands that change it, and the state that every node computes from
//! them alone. Knows no Raft, no socket and no wall clock; time is cluster time, which commands carry.

mod changes;
pub mod command;
pub mod dsn;
pub mod feature_level;
pub mod ids;
mod invariants;
pub mod message;
mod message_store;
pub mod retry;
pub mod state_machine;
pub mod tables;
mod trace_ids;

pub use changes::Change;
pub use command::Command;
pub use message::{Message, MessageId};
pub use message_store::{Page, Totals};
pub use state_machine::Queue;
pub use tables::RouteEntry;
pub use trace_ids::ids_in;
