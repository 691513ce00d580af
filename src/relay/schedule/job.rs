//! Pure. The unit of scheduling, and the name of its destination.

use holdfast_core::queue::tables::routes::RouteLimits;
use holdfast_core::queue::{Message, MessageId};
use holdfast_core::smtp::address::Mailbox;

/// Names a destination by its hosts or domain, its use of TLS and its route's limits.
pub type DestinationId = String;

/// The suffix of destinations that get only backscatter.
pub const BACKSCATTER_SUFFIX: &str = "/notices";

/// The labels of a route's limits in a [`DestinationId`].
const LIMIT_LABELS: [&str; 3] = ["/connections=", "/per-connection=", "/per-hour="];

/// Adds a route's limits to a destination's name. Routes with different limits share nothing.
pub fn append_limits(key: &mut DestinationId, limits: RouteLimits) {
    let values = [limits.connections, limits.messages_per_connection, limits.messages_per_hour];
    key.extend(LIMIT_LABELS.iter().zip(values).filter_map(|(label, max)| Some(format!("{label}{}", max?))));
}

/// Returns the limits that [`append_limits`] added.
pub fn limits_of(key: &DestinationId) -> RouteLimits {
    let [connections, messages_per_connection, messages_per_hour] =
        LIMIT_LABELS.map(|label| key.split_once(label)?.1.split('/').next()?.parse().ok());
    RouteLimits { connections, messages_per_connection, messages_per_hour }
}

/// A message with those of its recipients that go to one destination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Job {
    /// The message.
    pub id: MessageId,
    /// Indexes into the message's recipients.
    pub recipients: Vec<u16>,
    /// Number of deferrals so far, which sets the retry pause.
    pub attempts: u32,
    /// The sender and recipient, which decide whether a pause covers the job.
    pub parties: Parties,
}

impl Job {
    /// Makes a job for `recipients` of `message`.
    pub fn new(message: &Message, recipients: Vec<u16>, attempts: u32) -> Job {
        Job { id: message.id, parties: Parties::of(message, &recipients), recipients, attempts }
    }
}

/// Short hashes of a job's sender and sole recipient. A collision only makes jobs share a pause.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Parties {
    pub(super) sender: u16,
    /// Zero if the job has several recipients.
    pub(super) recipient: u16,
}

holdfast_storage::columns!(Parties { sender: u16, recipient: u16 });

impl Parties {
    /// Returns the parties of a job for `recipients` of `message`.
    pub fn of(message: &Message, recipients: &[u16]) -> Parties {
        let hash = |address: &Mailbox| {
            let bytes = address.local().bytes().chain(address.domain().bytes());
            bytes.fold(0u16, |hash, byte| hash.wrapping_mul(251).wrapping_add(byte.into())).max(1)
        };
        let recipient = match recipients {
            [sole] => hash(&message.envelope.recipients[*sole as usize].address),
            _ => 0,
        };
        Parties { sender: message.envelope.sender.0.as_ref().map_or(0, hash), recipient }
    }

    pub(super) fn recipient(self) -> Option<u16> {
        (self.recipient != 0).then_some(self.recipient)
    }
}
