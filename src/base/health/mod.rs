//! A node's health, judged from its work of the last seconds.
//!
//! `node/probes.rs` looks at each kind of [`Work`] once a second, and [`Trend`] decides when a
//! failure has lasted. The node publishes the result as [`Symptom`]s, from which
//! `operations/problems.rs` makes the list that every verdict reads.

mod trend;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use serde::{Deserialize, Serialize};
pub use trend::Trend;

use crate::sync::lock;

/// A kind of work that mail depends on. Peers and scripts depend on the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// Syncing the log.
    Sync,
    /// Applying commits, of which there is at least one a second.
    Commit,
    /// Passing proposals to the leader.
    Forward,
    /// Calling another member.
    Call,
    /// Looking up names.
    Lookup,
    /// Calling another datacenter, for copies and leases.
    Copy,
    /// Taking the copies of other datacenters.
    Keep,
    /// Work that only a later version knows.
    #[serde(other)]
    Other,
}

impl Work {
    /// All that this version knows.
    pub const ALL: [Work; 7] =
        [Work::Sync, Work::Commit, Work::Forward, Work::Call, Work::Lookup, Work::Copy, Work::Keep];

    fn bit(self) -> u32 {
        1 << self as u32
    }

    /// Returns its name in JSON, logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Work::Sync => "sync",
            Work::Commit => "commit",
            Work::Forward => "forward",
            Work::Call => "call",
            Work::Lookup => "lookup",
            Work::Copy => "copy",
            Work::Keep => "keep",
            Work::Other => "other",
        }
    }
}

/// The facts about health that only all members' statuses together show.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// True if any member has a problem.
    pub has_problems: bool,
    /// The work for which the list of problems blames this node.
    pub blamed: BTreeSet<Work>,
    /// True if this node votes, and its log is too far behind the leader's to store new mail soon.
    pub is_catching_up: bool,
    /// True if some member has lately needed name servers.
    pub needs_names: bool,
    /// True if the name servers of some member fail. This node may use the same.
    pub doubts_names: bool,
    /// The name that the leader has last resolved.
    pub resolved_name: Option<String>,
}

/// Work that has failed lately. The field names are part of the peer protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Symptom {
    /// The kind of work.
    pub work: Work,
    /// The member that was called.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<u64>,
    /// The last failure, in words for an operator.
    pub why: String,
    /// True if it failed at the last look.
    pub is_current: bool,
    /// True if it has failed for long enough to be a problem.
    pub is_lasting: bool,
}

/// A kind of work, with the member that it calls.
pub type Subject = (Work, Option<u64>);

/// The work that fails at one look, each with the reason.
pub type Failures = BTreeMap<Subject, String>;

/// A node's health. Its parts share it.
#[derive(Default)]
pub struct Health {
    /// The work that has failed within a trend's memory, with the last reason.
    trends: Mutex<BTreeMap<Subject, (Trend, String)>>,
    /// One bit for each kind of work whose failure lasts, and one if it is also current. Each MAIL reads them.
    lasting: AtomicU32,
    stopped: AtomicU32,
    is_aside: AtomicBool,
    cluster_view: Mutex<ClusterView>,
}

impl Health {
    /// Notes one look, and logs each problem that begins or ends.
    pub fn note(&self, mut failures: Failures) {
        let mut trends = lock(&self.trends);
        for key in failures.keys() {
            trends.entry(*key).or_default();
        }
        for ((work, peer), (trend, why)) in trends.iter_mut() {
            let was_lasting = trend.is_lasting();
            let failure = failures.remove(&(*work, *peer));
            trend.note(failure.is_some());
            *why = failure.unwrap_or_else(|| std::mem::take(why));
            match (was_lasting, trend.is_lasting()) {
                (false, true) => tracing::warn!(work = work.name(), peer, why, "work fails on this node"),
                (true, false) => tracing::info!(work = work.name(), peer, "work succeeds again"),
                _ => {}
            }
        }
        trends.retain(|_, (trend, _)| !trend.is_forgotten());
        let bits = |counts: fn(&Trend) -> bool| {
            trends
                .iter()
                .filter(|(_, (trend, _))| counts(trend))
                .fold(0, |bits, ((work, _), _)| bits | work.bit())
        };
        self.lasting.store(bits(Trend::is_lasting), Ordering::Relaxed);
        self.stopped.store(bits(|it| it.is_lasting() && it.is_current()), Ordering::Relaxed);
    }

    /// Forgets the failures of `work`, whose cause was elsewhere. They count toward no later problem.
    pub fn forget(&self, work: Work) {
        let mut trends = lock(&self.trends);
        trends.iter_mut().filter(|((it, _), _)| *it == work).for_each(|(_, (trend, _))| trend.forget());
    }

    /// Lists the work that fails now, or has not recovered yet.
    pub fn symptoms(&self) -> Vec<Symptom> {
        let trends = lock(&self.trends);
        let all = trends.iter().map(|(&(work, peer), (trend, why))| Symptom {
            work,
            peer,
            why: why.clone(),
            is_current: trend.is_current(),
            is_lasting: trend.is_lasting(),
        });
        all.filter(|it| it.is_current || it.is_lasting).collect()
    }

    /// True if `work` fails now, and has for long enough.
    pub fn has_stopped(&self, work: Work) -> bool {
        self.stopped.load(Ordering::Relaxed) & work.bit() != 0
    }

    /// True if `work` has failed for long enough, and has not recovered yet.
    pub fn is_unreliable(&self, work: Work) -> bool {
        self.lasting.load(Ordering::Relaxed) & work.bit() != 0
    }

    /// Returns what this node has last read in the members' statuses.
    pub fn cluster_view(&self) -> ClusterView {
        lock(&self.cluster_view).clone()
    }

    /// Sets that.
    pub fn set_cluster_view(&self, view: ClusterView) {
        *lock(&self.cluster_view) = view;
    }

    /// True while the cluster leaves new mail to other datacenters.
    pub fn is_aside(&self) -> bool {
        self.is_aside.load(Ordering::Relaxed)
    }

    /// Sets that. The leader decides, and the followers read its status.
    pub fn set_aside(&self, is_aside: bool) {
        self.is_aside.store(is_aside, Ordering::Relaxed);
    }
}

#[test]
fn a_symptom_of_a_later_version_is_still_a_symptom() {
    let json = r#"{"work": "new", "why": "it fails", "is_current": true, "is_lasting": true}"#;
    assert_eq!(serde_json::from_str::<Symptom>(json).unwrap().work, Work::Other);
    for work in Work::ALL {
        assert_eq!(serde_json::json!(work), work.name());
    }
}

#[test]
fn forgotten_failures_make_no_later_one_last() {
    let health = Health::default();
    let look =
        |failing: &[Work]| health.note(failing.iter().map(|it| ((*it, None), String::new())).collect());
    let both = [Work::Copy, Work::Sync];
    (0..10).for_each(|_| look(&both));
    for _ in 0..2 {
        health.forget(Work::Copy);
        look(&[]);
    }
    assert_eq!(both.map(|it| health.is_unreliable(it)), [false, false]);
    look(&both);
    assert_eq!(both.map(|it| health.is_unreliable(it)), [false, true]);
}
