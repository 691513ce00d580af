//! Pure. The mail that waits in the other clusters of a fleet, and its sum with this cluster's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_core::queue::Queue;
use holdfast_core::queue::backlog::DomainBacklog;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::quarantine::ItemId;
use holdfast_core::queue::rejected_index::DomainRejections;
use serde::{Deserialize, Serialize};

/// Hours, including the running one, in which a delivery counts as recent.
pub const RECENT_HOURS: usize = 2;

/// The recipients that wait for one domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Their number.
    pub recipients: u64,
    /// Those that an operator holds.
    pub on_hold: u64,
    /// The minute in which the oldest arrived, in Unix seconds.
    pub oldest_unix_s: Option<u64>,
    /// The most frequent code among the last replies; of several clusters, that of the largest share.
    pub code: Option<String>,
    /// The domain's deliveries within [`RECENT_HOURS`], in the clusters in which it has waiting mail.
    pub delivered: u64,
}

impl Waiting {
    fn of(queue: &Queue, name: &str, backlog: &DomainBacklog) -> Waiting {
        Waiting {
            recipients: backlog.recipients,
            on_hold: backlog.on_hold,
            oldest_unix_s: backlog.oldest_unix_s(),
            code: backlog.usual_code().map(String::from),
            delivered: recent_deliveries(queue, Some(name)),
        }
    }

    pub(super) fn add(&mut self, other: &Waiting) {
        if other.code.is_some() && (self.code.is_none() || other.recipients > self.recipients) {
            self.code.clone_from(&other.code);
        }
        self.oldest_unix_s = self.oldest_unix_s.into_iter().chain(other.oldest_unix_s).min();
        self.recipients += other.recipients;
        self.on_hold += other.on_hold;
        self.delivered += other.delivered;
    }
}

/// The recipients of one domain that its server has rejected, and that are kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejected {
    /// Their number.
    pub recipients: u64,
    /// The time from which the oldest has waited, in Unix seconds.
    pub oldest_unix_s: Option<u64>,
}

impl Rejected {
    /// Leaves out the mail of the domain's former owners, which is the oldest.
    fn of(queue: &Queue, name: &str, all: &DomainRejections) -> Rejected {
        let is_foreign = |item: &ItemId| {
            queue.message(item.message).is_some_and(|it| queue.has_other_owner(&it.envelope, name))
        };
        let has_foreign = all.items().next().is_some_and(|it| is_foreign(&it));
        let foreign = if has_foreign { Vec::from_iter(all.items()).partition_point(is_foreign) } else { 0 };
        Rejected {
            recipients: all.usage().items - foreign as u64,
            oldest_unix_s: all.items().nth(foreign).and_then(|it| all.since_unix_s(it)),
        }
    }

    pub(super) fn add(&mut self, other: Rejected) {
        self.oldest_unix_s = self.oldest_unix_s.into_iter().chain(other.oldest_unix_s).min();
        self.recipients += other.recipients;
    }
}

/// The waiting mail of other clusters. It is empty outside a fleet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elsewhere {
    recipients: u64,
    domains: BTreeMap<String, Waiting>,
    #[serde(default)]
    rejected: BTreeMap<String, Rejected>,
    /// The names of the clusters that may have mail, and did not answer.
    pub missing: Vec<String>,
    /// The name of the cluster whose answer this is.
    #[serde(default)]
    cluster: String,
    /// The cells that may have mail, and of which no cluster answers. No heir delivers that mail.
    #[serde(skip)]
    pub silent_cells: BTreeSet<Cell>,
    /// Each cluster's last answer.
    #[serde(skip)]
    answers: Vec<Arc<Elsewhere>>,
}

/// The other clusters of a cluster that is in no fleet.
pub(super) static NOTHING_ELSEWHERE: Elsewhere = Elsewhere {
    recipients: 0,
    domains: BTreeMap::new(),
    rejected: BTreeMap::new(),
    missing: Vec::new(),
    cluster: String::new(),
    silent_cells: BTreeSet::new(),
    answers: Vec::new(),
};

impl Elsewhere {
    /// Counts the mail in `queue`, for another cluster.
    pub fn of(queue: &Queue) -> Elsewhere {
        let backlog = queue.backlog();
        let domains =
            backlog.domains().map(|(name, it)| (name.into(), Waiting::of(queue, name, it))).collect();
        let cluster = queue.fleet().map(|it| it.roster.name_of(it.own).into()).unwrap_or_default();
        let rejected = queue
            .rejected()
            .domains()
            .map(|(name, it)| (name.into(), Rejected::of(queue, name, it)))
            .collect();
        Elsewhere { recipients: backlog.recipients, domains, rejected, cluster, ..Elsewhere::default() }
    }

    /// Adds up new `answers`. A `missing` cluster that comes with its silent cell counts as it last answered.
    pub fn renewed(&self, answers: Vec<Elsewhere>, missing: BTreeMap<String, Option<Cell>>) -> Elsewhere {
        let earlier = self.answers.iter().filter(|it| missing.contains_key(&it.cluster)).cloned();
        let answers = Vec::from_iter(answers.into_iter().map(Arc::new).chain(earlier));
        let mut sum = Elsewhere::default();
        for answer in answers.iter().filter(|it| missing.get(&it.cluster) != Some(&None)) {
            sum.recipients += answer.recipients;
            for (name, waiting) in &answer.domains {
                sum.domains.entry(name.clone()).or_default().add(waiting);
            }
            for (name, rejected) in &answer.rejected {
                sum.rejected.entry(name.clone()).or_default().add(*rejected);
            }
        }
        let silent_cells = missing.values().flatten().copied().collect();
        Elsewhere { answers, silent_cells, missing: missing.into_keys().collect(), ..sum }
    }

    /// Returns the number of recipients that wait here and in `queue`.
    pub fn recipients(&self, queue: &Queue) -> u64 {
        self.recipients + queue.backlog().recipients
    }

    /// Returns the domains with mail here or in `queue`.
    pub fn domains<'a>(&'a self, queue: &'a Queue) -> BTreeSet<&'a str> {
        queue
            .backlog()
            .domains()
            .map(|(name, _)| name)
            .chain(self.domains.keys().map(String::as_str))
            .collect()
    }

    /// Returns the mail for `name` here and in `queue`.
    pub fn waiting(&self, queue: &Queue, name: &str) -> Option<Waiting> {
        let own = queue.backlog().of(name).map(|backlog| Waiting::of(queue, name, backlog));
        let Some(other) = self.domains.get(name) else { return own };
        let mut sum = own.unwrap_or_default();
        sum.add(other);
        Some(sum)
    }

    /// Returns the rejected mail of `name` here and in `queue`. [`Elsewhere::waiting`] lacks it.
    pub fn rejected(&self, queue: &Queue, name: &str) -> Rejected {
        let mut sum = queue.rejected().of(name).map(|it| Rejected::of(queue, name, it)).unwrap_or_default();
        sum.add(self.rejected.get(name).copied().unwrap_or_default());
        sum
    }

    /// Returns the domains with rejected mail here or in `queue`.
    pub fn rejecting_domains<'a>(&'a self, queue: &'a Queue) -> BTreeSet<&'a str> {
        let own = queue.rejected().domains().map(|(name, _)| name);
        own.chain(self.rejected.keys().map(String::as_str)).collect()
    }

    /// True if certainly no mail waits for `name`, here or in `queue`. Rejected mail does not count.
    pub fn is_drained(&self, queue: &Queue, name: &str) -> bool {
        queue.backlog().exact_count(name) == Some(0)
            && self.missing.is_empty()
            && !self.domains.contains_key(name)
    }
}

/// Counts the recipients that were delivered within [`RECENT_HOURS`], in `domain` or in all domains.
pub fn recent_deliveries(queue: &Queue, domain: Option<&str>) -> u64 {
    queue.traffic(domain).iter().rev().take(RECENT_HOURS).map(|hour| hour.delivered).sum()
}
