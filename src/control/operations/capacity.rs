//! The bounds that all customers of a cluster share, and how much of each is used.
//!
//! "Capacity" in `docs/reference/log-fields.md` says what happens at each. The cluster page shows
//! them all, but only to staff who are marked as US persons.
//!
//! A newly listed sender takes about 400 bytes until the leader packs it into its list's record,
//! within seconds. In a fleet, packing waits while a datacenter is unreachable or a conflict of
//! settings is open.
//!
//! | below feature level | the bounds differ |
//! | --- | --- |
//! | 23 | all panel records share 256 MiB, and the lists hold a million addresses |
//! | 24 | senders are not packed; from 24 on, those of earlier versions are packed too |
//! | 25 | the history has 512 MiB |

use holdfast_base::sync::lock;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::tables::pauses::PAUSES_MAX;
use holdfast_core::queue::tables::record_partitions::Partition;
use holdfast_core::queue::tables::revocations::REVOCATIONS_MAX;
use holdfast_core::text::thousands;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::context::Operations;

/// The use from which the status warns. The alert has the same figure.
const WARNING_PERCENT: u64 = 80;
/// The use from which a bound counts as reached. A change is refused whole, so 100 is rare.
const FULL_PERCENT: u64 = 99;
/// The bounds that only ever warn: mail and the panel work beyond them, and room may be long in coming.
const WARNING_ONLY: [&str; 2] = ["quarantine_bytes", "revocations"];
/// The bounds of records, which hardly anything but the panel writes.
const OF_PANEL: [&str; 4] = ["panel_records_bytes", "history_bytes", "logins_bytes", "releases_bytes"];
/// The end of the name of a bound that counts bytes.
const BYTES: &str = "_bytes";

/// One shared bound.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Capacity {
    /// What it counts.
    pub name: String,
    /// The present count.
    pub used: u64,
    /// The bound.
    pub max: u64,
}

impl Capacity {
    /// Returns the share that is used, rounded down.
    pub fn percent(&self) -> u64 {
        (self.used.saturating_mul(100) / self.max.max(1)).min(100)
    }

    /// Returns its name for people.
    pub fn label(&self) -> String {
        self.name.trim_end_matches(BYTES).replace('_', " ")
    }

    /// Words the count and the bound.
    pub fn amounts(&self) -> [String; 2] {
        [self.used, self.max].map(|amount| {
            if self.name.ends_with(BYTES) {
                format!("{} MiB", thousands(amount.div_ceil(1 << 20)))
            } else {
                thousands(amount)
            }
        })
    }

    fn remark(&self, state: &str) -> String {
        let [used, max] = self.amounts();
        format!("the room for {} is {state}: {used} of {max}; see \"Capacity\" in the manual", self.label())
    }

    fn is_problem(&self) -> bool {
        self.percent() >= FULL_PERCENT && !WARNING_ONLY.contains(&self.name.as_str())
    }

    /// True if it bounds the panel's records.
    pub fn is_of_panel(&self) -> bool {
        OF_PANEL.contains(&self.name.as_str())
    }

    /// True from the use at which the status warns.
    pub fn is_short(&self) -> bool {
        self.percent() >= WARNING_PERCENT
    }

    /// Words a warning if it is nearly full, and no problem.
    pub(super) fn warning(&self) -> Option<String> {
        (self.is_short() && !self.is_problem()).then(|| self.remark(&format!("{} % full", self.percent())))
    }

    /// Words a problem once it is full.
    pub(super) fn problem(&self) -> Option<String> {
        self.is_problem().then(|| self.remark("full"))
    }
}

impl Operations {
    /// Lists the shared bounds, as this node has them.
    pub fn capacity(&self) -> Vec<Capacity> {
        let quarantine_bytes = lock(&self.queue).quarantine_usage(None).bytes;
        let quarantine = self.facts.get().config.as_ref().map(|config| Capacity {
            name: "quarantine_bytes".into(),
            used: quarantine_bytes,
            max: self
                .readiness
                .intake
                .quarantine_room(config.quarantine.max_bytes.0)
                .bound_bytes(quarantine_bytes),
        });
        let queue = lock(&self.queue);
        let partitions = [
            ("history_bytes", Partition::History),
            ("logins_bytes", Partition::Logins),
            ("releases_bytes", Partition::Releases),
        ];
        let partitions = partitions.into_iter().filter(|_| queue.level() >= feature_level::PARTITIONS);
        let records = [("panel_records_bytes", Partition::Settings)].into_iter().chain(partitions);
        let others = [
            ("addresses", queue.address_usage()),
            ("pauses", (queue.pauses().size(), PAUSES_MAX)),
            ("revocations", (queue.revocations().all().len(), REVOCATIONS_MAX)),
        ];
        let tables = records.map(|(name, it)| (name, queue.record_usage(it))).chain(others);
        let tables = tables.map(|(name, (used, max))| Capacity {
            name: name.into(),
            used: used as u64,
            max: max as u64,
        });
        tables.chain(quarantine).collect()
    }
}

#[cfg(test)]
#[test]
fn a_quarantine_beyond_its_bound_only_warns() {
    let full = Capacity { name: "quarantine_bytes".into(), used: 2, max: 1 };
    assert!(full.problem().is_none() && full.warning().is_some_and(|it| it.contains("100 % full")));
}
