//! Requests to the writer thread.

use std::time::Duration;

use super::state::Ticket;
use crate::error::StoreFailed;
use crate::position::{Location, SegmentId};
use crate::record::Record;

/// Callback that runs on the writer thread once a request is durable or has failed. Must not block.
pub type Completion = Box<dyn FnOnce(Result<(), StoreFailed>) + Send>;

/// State change to apply once a record is durable.
pub(crate) enum WriteEffect {
    None,
    Entry(Ticket),
    Body(Ticket),
    /// A copy of a body, with its old location.
    MovedBody(Ticket, Location),
    /// A replacement for a lost or missing body: the body's ticket, then the repair's.
    MendedBody(Ticket, Ticket),
    /// A copy of a checkpoint row.
    MovedRow {
        key: u128,
        from: Location,
    },
    Intent(SegmentId),
    Row {
        key: u128,
        number: u64,
    },
    Gone(Vec<u128>),
    /// Tombstones of a complete checkpoint, repeated because their segment is being recycled.
    GoneAgain(Vec<u128>),
    Table {
        number: u64,
    },
    CheckpointEnd,
}

/// Records to write in order, and the completion to run once all are durable.
pub(crate) struct WriteRequest {
    pub(crate) records: Vec<(Record, WriteEffect)>,
    pub(crate) done: Option<Completion>,
    /// How long the records may wait for a batch that another request begins.
    pub(crate) max_wait: Duration,
}

impl WriteRequest {
    /// A request that is written at once.
    pub(crate) fn new(records: Vec<(Record, WriteEffect)>, done: Option<Completion>) -> WriteRequest {
        WriteRequest { records, done, max_wait: Duration::ZERO }
    }
}
