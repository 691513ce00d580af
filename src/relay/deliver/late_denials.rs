//! Remembers the ways on which a host has denied our address after it took a recipient.
//!
//! A check ends at RCPT, so only mail can show such a denial.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::host::next_hop::without_customer;
use crate::schedule::DestinationId;

/// Time for which a denial counts. After it, mail tries that way again.
const COUNTS_FOR: Duration = Duration::from_mins(2);
/// Most denials. Further ones are not noted.
const DENIALS_MAX: usize = 1000;

/// The last denials, by destination and by the datacenter that carried the connection, if one did.
#[derive(Default)]
pub struct LateDenials(BTreeMap<(DestinationId, Option<String>), Instant>);

impl LateDenials {
    pub(crate) fn note(&mut self, destination: &str, through: Option<&str>, now: Instant) {
        self.0.retain(|_, at| now < *at + COUNTS_FOR);
        if self.0.len() < DENIALS_MAX {
            self.0.insert((without_customer(destination).into(), through.map(String::from)), now);
        }
    }

    /// True if `destination` has lately denied mail that came `through` this datacenter, or directly.
    pub fn has(&self, destination: &str, through: Option<&str>, now: Instant) -> bool {
        self.0.get(&(destination.into(), through.map(String::from))).is_some_and(|at| now < *at + COUNTS_FOR)
    }
}

#[test]
fn a_denial_counts_for_its_own_way_and_for_a_while() {
    let mut denials = LateDenials::default();
    let now = holdfast_base::clock::now();
    denials.note("mx", Some("la"), now);
    assert_eq!([None, Some("la"), Some("ny")].map(|way| denials.has("mx", way, now)), [false, true, false]);
    assert!(!denials.has("other", Some("la"), now) && !denials.has("mx", Some("la"), now + COUNTS_FOR));
}
