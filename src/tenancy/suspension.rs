//! Pure. The suspension of a customer by staff. No mail is taken for it or from it.
//!
//! Mail that we already have is still delivered, and does not expire. The panel stays open, so the
//! customer can mend its server and recover quarantined mail.

use holdfast_core::queue::Queue;
use serde::{Deserialize, Serialize};

use super::domain::Owner;
use super::ids::CustomerId;
use super::kind::Kind;
use super::record::{Key, decode};
use super::timestamp::Timestamp;

/// The beginning of the keys, which is looked up for each recipient.
const SUSPENDED: &str = "suspended/";

/// The record of a suspended customer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Suspended {
    /// The time of the suspension.
    pub since: Timestamp,
}

impl Suspended {
    /// Returns the key.
    pub fn key(customer: &CustomerId) -> Key<Suspended> {
        Key::new(Kind::Suspended, customer.as_str())
    }
}

/// Counts the suspended customers.
pub fn count(queue: &Queue) -> usize {
    queue.records().range(SUSPENDED, None).count()
}

/// True if the owner of `domain` is suspended. Decodes nothing while no customer is.
pub fn covers(queue: &Queue, domain: &str) -> bool {
    let records = queue.records();
    let owner = || decode::<Owner>(&records.get(Owner::key(domain).as_str())?.value).ok();
    records.range(SUSPENDED, None).next().is_some()
        && owner().is_some_and(|it| records.get(Suspended::key(&it.customer).as_str()).is_some())
}
