//! Pure. The unit of scheduling, and the name of its destination.

use crate::queue::MessageId;

/// Names a destination by its hosts or domain and its use of TLS.
pub type DestinationId = String;

/// The suffix of destinations that get only backscatter.
pub const BACKSCATTER_SUFFIX: &str = "/notices";

/// A message with those of its recipients that go to one destination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Job {
    /// The message.
    pub id: MessageId,
    /// Indexes into the message's recipients.
    pub recipients: Vec<u16>,
    /// Number of deferrals so far, which sets the retry pause.
    pub attempts: u32,
}
