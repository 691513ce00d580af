//! Pure. The record that says which model counts. The primary writes it, and a fleet shares it.

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_cluster::LogIndex;
use holdfast_core::queue::Queue;
use holdfast_core::queue::tables::models::ModelId;
use holdfast_core::text::hex;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Key, Timestamp, View};
use serde::{Deserialize, Serialize};

/// The version of the shipped model.
pub const SEED: &str = "seed";
/// The scores at which rates are counted.
pub const SCORES: [u8; 3] = [3, 5, 7];

/// How a model's points alone divide some mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rates {
    /// The wanted messages.
    pub ham: usize,
    /// The unwanted messages.
    pub spam: usize,
    /// The wanted ones that reach each of the scores 3, 5 and 7.
    pub ham_quarantined: [usize; 3],
    /// The unwanted ones that do.
    pub spam_caught: [usize; 3],
}

/// A model that was learned. It holds no weight.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learned {
    /// The SHA-256 of its bytes, in hexadecimal.
    pub sha256: String,
    /// The number of its parts.
    pub parts: u16,
    /// The number of its weights.
    pub weights: usize,
    /// The wanted messages that it was taught.
    pub ham: usize,
    /// The unwanted ones.
    pub spam: usize,
    /// True if it began as the seed.
    pub from_seed: bool,
    /// The rates of a model of four fifths of that mail, on the other fifth.
    pub rates: Rates,
}

impl Learned {
    /// Returns its id; `None` if `sha256` is none.
    pub fn id(&self) -> Option<ModelId> {
        data_encoding::HEXLOWER.decode(self.sha256.as_bytes()).ok()?.try_into().ok()
    }
}

/// Returns the id of a model's bytes.
pub fn id_of(bytes: &[u8]) -> ModelId {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns the short name of a model, or for `None` of the seed.
pub fn version(id: Option<&ModelId>) -> String {
    id.map_or(SEED.into(), |id| hex(&id[..6]))
}

/// An operator's choice.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The model; `None` for the seed.
    pub learned: Option<Learned>,
    /// The time of the choice; `None` if there has been none.
    pub at: Option<Timestamp>,
}

impl Choice {
    /// Returns the key.
    pub fn key() -> Key<Choice> {
        Key::new(Kind::Model, "choice")
    }

    /// Reads it.
    pub fn of(queue: &Queue) -> Choice {
        View::new(queue, Default::default()).peek(&Self::key()).ok().flatten().unwrap_or_default()
    }

    /// Returns the entry of this cluster's log that wrote it.
    pub fn made_by(queue: &Queue) -> LogIndex {
        queue.records().version(Self::key().as_str())
    }

    /// Returns the id of its model.
    pub fn id(&self) -> Option<ModelId> {
        self.learned.as_ref()?.id()
    }

    /// Returns the entries that hold its model, if this cluster has them all.
    pub fn bodies(&self, queue: &Queue) -> Option<Vec<LogIndex>> {
        queue.models().get(&self.id()?)?.bodies(self.learned.as_ref()?.parts)
    }
}
