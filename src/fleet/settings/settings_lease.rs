//! Decides from the other clusters' reports whether this node knows every confirmed change.
//!
//! | a node of | has a lease when |
//! | --- | --- |
//! | the primary | a partner still takes it for the primary, and no cluster has a change that it lacks |
//! | a replica | the primary has a lease, and this node has passed the primary's position |
//!
//! The lease lasts `LEASE_MAX`. Without it a node defers unknown recipients, and a primary neither
//! reads nor changes settings for anybody.
//!
//! An operator may force a cluster that is cut off, so the lease covers no changes of a silent one.
//!
//! From 4 s after a new mailbox is confirmed, no node therefore rejects it with 550, and a revoked
//! key works nowhere.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable, Primacy};
use holdfast_core::queue::shared_settings::position::History;
use holdfast_core::queue::{Queue, feature_level};
use holdfast_storage::codec;

use super::messages::{NOTE, Note};
use super::state::SharedSettings;
use super::{awaited, roles};
use crate::Report;

/// Age beyond which a lease no longer counts.
pub(super) const LEASE_MAX: Duration = Duration::from_secs(2);

/// The silence after which a cluster may have been forced. A forced heir waits that out.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The last note of each other cluster, with the time at which it was asked for.
pub(super) type Notes = BTreeMap<ClusterNumber, (Instant, Note)>;

/// The settings of one cluster, as `fleet status` shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsReport {
    /// True if the cluster is the primary, and knows of no closing of its epoch.
    pub is_primary: bool,
    /// True if it has every change that was confirmed a few seconds ago.
    pub is_current: bool,
    /// The number of its last change; `None` before and during a full copy.
    pub serial: Option<u64>,
    /// The reason why it is not current, as far as it knows one.
    pub trouble: Option<String>,
    /// Its changes of the last week that another primary's settings replaced.
    pub discarded: Vec<String>,
}

impl SettingsReport {
    /// The `trouble` of a cluster whose full copy has met no obstacle.
    pub const COPYING: &str = "it is taking a full copy";

    /// Reads the report of cluster `number`.
    pub fn of(number: ClusterNumber, report: &Report) -> Option<SettingsReport> {
        let Note { primacy, head, is_complete, trouble, discarded } = note_in(report)?;
        let reason = || match (head, primacy) {
            (None, _) => Self::COPYING,
            (_, None) => "it knows no primary",
            (_, Some(primacy)) if primacy.cluster == number => "no other cluster answers it",
            _ => "it has no word from the primary",
        };
        Some(SettingsReport {
            is_primary: primacy.is_some_and(|primacy| primacy.cluster == number),
            is_current: is_complete,
            serial: head.map(|head| head.serial),
            trouble: (!is_complete).then(|| trouble.unwrap_or_else(|| reason().into())),
            discarded,
        })
    }

    /// Returns the word for the column `settings`.
    pub fn word(&self) -> &'static str {
        match self {
            SettingsReport { is_primary: true, .. } => "primary",
            SettingsReport { is_current: true, .. } => "current",
            SettingsReport { serial: None, .. } => "copying",
            _ => "behind",
        }
    }
}

fn note_in(report: &Report) -> Option<Note> {
    codec::decode("note", report.notes.get(NOTE)?).ok()
}

pub(super) fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|at| clock::now().saturating_duration_since(at) < LEASE_MAX)
}

/// True if the settings in `queue` are complete, given the `lease` from before they were read.
pub(super) fn is_complete(queue: &Queue, lease: Option<Instant>) -> bool {
    has_lease(queue, lease) && awaited::clusters(queue).is_empty()
}

/// True if `queue` has every change of the clusters that were not taken over.
pub(super) fn has_lease(queue: &Queue, lease: Option<Instant>) -> bool {
    is_recent(lease) || queue.fleet().is_none_or(|fleet| fleet.is_primary() && !fleet.has_keepers())
}

/// True if `note` has a change of this primary, or a later one, that `history` lacks.
pub(super) fn knows_more(note: &Note, primacy: Primacy, history: &History) -> bool {
    note.head.is_some_and(|head| head.primacy >= primacy && !history.includes(head))
}

/// True if `note` has changes of an earlier primary, which this one has to merge.
pub(super) fn has_diverged(note: &Note, primacy: Primacy, queue: &Queue) -> bool {
    let history = queue.settings_journal().history();
    queue.level() >= feature_level::MERGES
        && note.head.is_some_and(|head| head.primacy < primacy && !history.includes(head))
}

/// Returns the time of the latest lease in `notes`. With `needs_all`, each partner must have reported.
pub(super) fn lease_in(queue: &Queue, notes: &Notes, needs_all: bool) -> Option<Instant> {
    let fleet = queue.fleet()?;
    let history = queue.settings_journal().history();
    let primacy = roles::ruling(fleet)?;
    if primacy.cluster != fleet.own {
        let (at, note) = notes.get(&primacy.cluster)?;
        return (note.is_complete && note.primacy == Some(primacy) && history.includes(note.head?))
            .then_some(*at);
    }
    let partners = roles::partners(fleet);
    if partners.is_empty() {
        // An old copy of this cluster may take a keeper for lost that has long returned.
        return (!needs_all || !fleet.has_keepers()).then(clock::now);
    }
    let heard = Vec::from_iter(partners.iter().filter_map(|partner| notes.get(partner)));
    // Changes would keep interrupting a merge. A cluster without a quorum is only awaited.
    let stops_changes = |cluster: &ClusterNumber, it: &Note| {
        let must_be_awaited = || partners.contains(cluster) && awaited::clusters(queue).is_empty();
        has_diverged(it, primacy, queue) && (it.primacy.is_some() || must_be_awaited())
    };
    let objects = |cluster: &ClusterNumber| {
        notes.get(cluster).is_some_and(|(at, it)| {
            knows_more(it, primacy, history) || is_recent(Some(*at)) && stops_changes(cluster, it)
        })
    };
    if needs_all && heard.len() < partners.len() || roles::living(fleet).iter().any(objects) {
        return None;
    }
    heard.iter().filter(|(_, note)| note.primacy == Some(primacy)).map(|(at, _)| *at).max()
}

impl SharedSettings {
    /// Returns the latest time at which this node knew every confirmed change of the fleet's settings.
    pub fn lease(&self) -> Option<Instant> {
        *lock(&self.lease)
    }

    /// True if this node knows every change of settings that was confirmed a few seconds ago.
    pub fn is_current(&self) -> bool {
        let lease = self.lease();
        self.is_current_in(&lock(&self.queue), lease)
    }

    /// As [`SharedSettings::is_current`], but takes it that no silent cluster was forced.
    ///
    /// That is enough to erase what a customer has asked to be erased.
    pub fn is_complete(&self) -> bool {
        let lease = self.lease();
        is_complete(&lock(&self.queue), lease)
    }

    /// True if this node is current, and its keepers and the first cell have just reported a quorum.
    pub fn hears_all(&self) -> bool {
        let others = |fleet: &FleetTable| [fleet.keepers(), fleet.others_in_first_cell()].concat();
        let notes = self.notes();
        let others = lock(&self.queue).fleet().map(others);
        let works =
            |it| notes.get(it).is_some_and(|(at, note)| is_recent(Some(*at)) && note.primacy.is_some());
        self.is_current() && others.iter().flatten().all(works)
    }

    /// Lists the clusters that may have confirmed changes which this node lacks in its `queue`.
    pub fn awaited(&self, queue: &Queue) -> Vec<ClusterNumber> {
        let mut all = queue.fleet().map(FleetTable::others_in_first_cell).unwrap_or_default();
        let recorded = awaited::clusters(queue);
        let (compared, now) = (lock(&self.compared), clock::now());
        all.retain(|it| recorded.contains(it) || compared.get(it).is_none_or(|at| now >= *at + SILENCE_MAX));
        all
    }

    /// Names the clusters of [`SharedSettings::awaited`].
    pub fn awaited_names(&self) -> Vec<String> {
        let queue = lock(&self.queue);
        let name = |cluster| Some(queue.fleet()?.roster.name_of(cluster).into());
        self.awaited(&queue).into_iter().filter_map(name).collect()
    }

    /// Answers [`SharedSettings::is_current`] for a locked `queue`, given the `lease` from before the lock.
    pub fn is_current_in(&self, queue: &Queue, lease: Option<Instant>) -> bool {
        is_complete(queue, lease) && self.awaited(queue).is_empty() && !queue.may_lack_changes()
    }

    pub(super) fn notes(&self) -> Notes {
        let heard = self.fleet.heard().into_iter();
        heard.filter_map(|(number, heard)| Some((number, (heard.at, note_in(&heard.report)?)))).collect()
    }

    /// Renews this node's lease from the latest reports.
    pub(super) fn renew_lease(&self, needs_all: bool) {
        let notes = self.notes();
        let found = {
            let queue = lock(&self.queue);
            let history = queue.settings_journal().history();
            // A cluster without a quorum names no primary, and may lack the change that forced another.
            let is_known = |it: &Note| it.primacy.is_some() && it.head.is_none_or(|it| history.includes(it));
            let known = notes.iter().filter(|(_, (_, note))| is_known(note));
            lock(&self.compared).extend(known.map(|(cluster, (at, _))| (*cluster, *at)));
            lease_in(&queue, &notes, needs_all)
        };
        let mut lease = lock(&self.lease);
        *lease = found.max(*lease);
    }

    /// Encodes this node's note.
    pub(super) fn note(&self) -> Vec<u8> {
        let is_fresh = is_recent(self.cluster.complete_as_of());
        let lease = self.lease();
        let trouble = if is_fresh { lock(&self.trouble).clone() } else { Some("it has no quorum".into()) };
        let queue = lock(&self.queue);
        let journal = queue.settings_journal();
        codec::encode(&Note {
            primacy: queue.fleet().and_then(roles::ruling).filter(|_| is_fresh),
            head: journal.head(),
            is_complete: is_fresh
                && journal.head().is_some()
                && !queue.is_restoring()
                && has_lease(&queue, lease),
            trouble,
            discarded: journal.discarded().to_vec(),
        })
    }
}
