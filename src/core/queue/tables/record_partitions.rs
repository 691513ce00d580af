//! Pure. The partitions of the table of records. Each has its own bound, so none can crowd out
//! another.
//!
//! | a change that | may exceed a partition's bound by |
//! | --- | --- |
//! | does not enlarge that partition | any amount |
//! | adds no record to it, and at most [`SMALL_GROWTH_BYTES`] | four times [`HEADROOM_BYTES`] |
//! | deletes a record other than history | twice [`HEADROOM_BYTES`] |

use crate::queue::feature_level;

/// The step by which essential changes may exceed a bound.
pub const HEADROOM_BYTES: usize = 2 << 20;
/// Growth of existing records that counts as small, such as that of an account at its first login.
pub const SMALL_GROWTH_BYTES: usize = 256;

/// A partition. The first segment of a record's key decides on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Partition {
    /// Customers, domains, people, keys, sender lists, and all that no other partition has.
    Settings,
    /// The activity and the daily counts.
    History,
    /// Sessions, links, and the other short-lived records that requests need.
    Logins,
    /// Decisions about quarantined mail, requests for them, and the cursors of digests.
    Releases,
}

impl Partition {
    /// All partitions, in the order of their variants.
    pub const ALL: [Partition; 4] = [Self::Settings, Self::History, Self::Logins, Self::Releases];

    /// Returns the partition of the record `key`. A change to this needs a feature level.
    pub fn of(key: &str) -> Partition {
        match key.split('/').next().unwrap_or_default() {
            "activity" | "activity-block" | "counts" => Self::History,
            "allowance" | "guard" | "key-use" | "login-link" | "password-link" | "sent-forms" | "session"
            | "sso-attempt" => Self::Logins,
            "decision" | "decision-bell" | "digest" | "request" => Self::Releases,
            _ => Self::Settings,
        }
    }

    /// Returns its bound at the feature level `level`.
    pub const fn bytes_max(self, level: u8) -> usize {
        match self {
            Self::History if level >= feature_level::LARGER_HISTORY => 768 << 20,
            Self::Settings | Self::History => 512 << 20,
            Self::Logins | Self::Releases => 256 << 20,
        }
    }
}

/// What one change does to one partition.
#[derive(Clone, Copy, Default)]
pub(super) struct Growth {
    pub(super) added_bytes: usize,
    pub(super) removed_bytes: usize,
    pub(super) creates: bool,
    pub(super) deletes: bool,
}

/// True if partitions of `bytes` have room for a change. Both arrays are in the order of [`Partition::ALL`].
pub(super) fn have_room(bytes: [usize; 4], change: [Growth; 4], level: u8) -> bool {
    let deletes = Partition::ALL.iter().zip(change).any(|(it, own)| *it != Partition::History && own.deletes);
    Partition::ALL.iter().zip(bytes).zip(change).all(|((partition, bytes), own)| {
        let growth = own.added_bytes.saturating_sub(own.removed_bytes);
        let steps = if !own.creates && growth <= SMALL_GROWTH_BYTES { 4 } else { 2 * usize::from(deletes) };
        growth == 0 || bytes + growth <= partition.bytes_max(level) + steps * HEADROOM_BYTES
    })
}

#[cfg(test)]
#[test]
fn a_full_partition_refuses_only_its_own_growth_and_lets_deletions_through() {
    let new = Growth { added_bytes: 300, creates: true, ..Growth::default() };
    let rewritten = Growth { added_bytes: 310, removed_bytes: 300, ..Growth::default() };
    let deleted = Growth { removed_bytes: 300, deletes: true, ..Growth::default() };
    for (full, partition) in Partition::ALL.into_iter().enumerate() {
        let takes = |excess: usize, own: Growth, others: Growth| {
            let mut bytes = [1000; 4];
            let mut change = [others; 4];
            bytes[full] = partition.bytes_max(feature_level::NEWEST) + excess;
            change[full] = own;
            have_room(bytes, change, feature_level::NEWEST)
        };
        assert!(!takes(0, new, new) && takes(9 * HEADROOM_BYTES, Growth::default(), new));
        assert!(takes(0, new, deleted) && !takes(2 * HEADROOM_BYTES, new, deleted));
        assert!(takes(2 * HEADROOM_BYTES, rewritten, new) && !takes(4 * HEADROOM_BYTES, rewritten, new));
    }
    let displaces_history = [new, deleted, Growth::default(), Growth::default()];
    assert!(!have_room([512 << 20, 1000, 0, 0], displaces_history, feature_level::NEWEST));
    let takes_history = |level| have_room([0, 600 << 20, 0, 0], [new; 4], level);
    assert_eq!(
        [feature_level::PACKED_SENDERS, feature_level::LARGER_HISTORY].map(takes_history),
        [false, true]
    );
}
