//! Pure. The answer to `queue_shape`.

use std::num::NonZeroU64;

use holdfast_relay::deliver::shape::{AGE_BOUNDS_S, DomainShape, DomainState, QueueShape};
use serde::{Deserialize, Serialize};

/// The waiting recipients by domain and age.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Shape {
    /// The upper bounds of all age classes but the last.
    pub age_bounds_s: Vec<u64>,
    /// All waiting recipients.
    pub recipients: u64,
    /// Their number in each age class.
    pub by_age: Vec<u64>,
    /// Age of the oldest; up to a minute too low.
    pub oldest_age_s: u64,
    /// The number of domains with waiting mail, listed or not.
    pub domain_count: usize,
    /// The largest domains, largest first.
    pub domains: Vec<WaitingDomain>,
    /// The rejected recipients, which the other fields leave out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<NonZeroU64>,
}

/// A domain for which mail waits.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WaitingDomain {
    /// The domain.
    pub domain: String,
    /// Its waiting recipients.
    pub recipients: u64,
    /// Their number in each age class.
    pub by_age: Vec<u64>,
    /// Age of the oldest; up to a minute too low.
    pub oldest_age_s: u64,
    /// The recipients that `queue hold` holds.
    pub on_hold: u64,
    /// The word of its [`DomainState`].
    pub state: String,
    /// The reason for any state but [`DomainState::Active`].
    pub reason: Option<String>,
    /// Time until the next attempt, if one is scheduled.
    pub next_attempt_s: Option<u64>,
    /// The next hop, unless the mail is held.
    pub destination: Option<String>,
}

impl WaitingDomain {
    /// Returns true if the domain is in `state`.
    pub fn is(&self, state: DomainState) -> bool {
        self.state == state.word()
    }
}

impl From<&QueueShape> for Shape {
    fn from(shape: &QueueShape) -> Shape {
        Shape {
            age_bounds_s: AGE_BOUNDS_S.into(),
            recipients: shape.total.total(),
            by_age: shape.total.counts.into(),
            oldest_age_s: shape.total.oldest_s,
            domain_count: shape.domain_count,
            domains: shape.domains.iter().map(WaitingDomain::from).collect(),
            rejected: None,
        }
    }
}

impl From<&DomainShape> for WaitingDomain {
    fn from(shape: &DomainShape) -> WaitingDomain {
        WaitingDomain {
            domain: shape.domain.clone(),
            recipients: shape.ages.total(),
            by_age: shape.ages.counts.into(),
            oldest_age_s: shape.ages.oldest_s,
            on_hold: shape.on_hold,
            state: shape.state.word().into(),
            reason: shape.reason.clone(),
            next_attempt_s: shape.next_try_ms.map(|ms| ms.div_ceil(1000)),
            destination: shape.destination.clone(),
        }
    }
}
