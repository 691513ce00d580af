//! Pure. The clusters that may have confirmed changes which this one lacks.
//!
//! A primary without a witness cannot know what the others did while it heard nothing. It names
//! each in a record, so that later members and primaries know too. So does a primary that has
//! nothing of the term before its own, because the primary of that term may have been forced.
//!
//! A node takes its settings for incomplete when it has not heard a cluster for 10 s, or not since
//! its own start. A primary without a witness does so from the moment that it takes office. This
//! outlasts a takeover. It ends when that cluster is removed, or has a quorum again and the node
//! has all its changes, which usually takes a second. Meanwhile:
//!
//! * Unknown recipients get 451, and customers' outgoing mail that would be rejected is deferred.
//! * No archive is deleted, and no quarantined mail expires. A full quarantine therefore defers
//!   mail, and rejects none.
//! * `fleet status --check` fails.
//!
//! A forced takeover by one cluster while the other two still run together splits the fleet. Those
//! two defer mail for mailboxes that exist only in the forced cluster.

use holdfast_core::queue::fleet::{ClusterNumber, FleetTable, Primacy};
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::{Queue, feature_level};
use holdfast_tenancy::kind::Kind;

use super::roles;

/// A successor that has nothing of the former term takes a multiple of this as its own. The log entry
/// that gives it the office thus holds that fact too, and no crash can come between the two.
const GAP_TERMS: u32 = 1000;

fn key(cluster: ClusterNumber) -> String {
    Kind::Awaited.key(&cluster.to_string())
}

fn write(cluster: ClusterNumber, is_awaited: bool) -> RecordWrite {
    RecordWrite { key: key(cluster), value: is_awaited.then(|| b"{}".into()), ttl_ms: None }
}

/// The key of the last term in which the records were written for a missed term.
fn noted_term_key() -> String {
    Kind::Awaited.key("term")
}

/// Returns the term of the successor of `former`.
pub(super) fn term_of_successor(queue: &Queue, former: Primacy) -> u32 {
    let has_followed = queue.settings_journal().head().is_some_and(|head| head.primacy == former);
    let is_keeper = queue.fleet().is_some_and(|fleet| fleet.keepers().contains(&former.cluster));
    (former.term + 1).next_multiple_of(if has_followed || !is_keeper { 1 } else { GAP_TERMS })
}

/// Returns the primary's term if it has nothing of the one before, and no record says so yet.
fn term_after_gap(queue: &Queue) -> Option<u32> {
    let term = queue.fleet().filter(|_| queue.level() >= feature_level::MERGES)?.roster.primary.term;
    let is_noted =
        || queue.records().get(&noted_term_key()).is_some_and(|it| *it.value == *term.to_string().as_bytes());
    (term > 0 && term.is_multiple_of(GAP_TERMS) && !is_noted()).then_some(term)
}

/// Returns the write that follows those of [`writes_due`] in the same change, if a term was missed.
pub(super) fn note_of_gap(queue: &Queue) -> Option<RecordWrite> {
    let value = Some(term_after_gap(queue)?.to_string().into_bytes());
    Some(RecordWrite { key: noted_term_key(), value, ttl_ms: None })
}

pub(super) fn lacks_witness(fleet: &FleetTable) -> bool {
    fleet.cell().is_first()
        && (fleet.is_forced || roles::partners(fleet).is_empty() || roles::confirms_alone(fleet))
}

/// Lists them. While there is any, unknown recipients are deferred and nothing is deleted for its age.
pub(super) fn clusters(queue: &Queue) -> Vec<ClusterNumber> {
    let Some(fleet) = queue.fleet() else { return Vec::new() };
    let mut all = fleet.others_in_first_cell();
    let awaits_all = lacks_witness(fleet) || term_after_gap(queue).is_some();
    all.retain(|it| awaits_all || queue.records().get(&key(*it)).is_some());
    all
}

/// Returns the writes that are due at the primary, which has all changes of the clusters `followers`, and lacks some of the `diverged`.
pub(super) fn writes_due(
    queue: &Queue,
    followers: &[ClusterNumber],
    diverged: &[ClusterNumber],
) -> Vec<RecordWrite> {
    let awaited = clusters(queue);
    let members = queue.fleet().into_iter().flat_map(|it| &it.roster.members);
    let members = members.filter(|(_, it)| it.cell.is_first()).map(|(number, _)| number);
    let due = |cluster: &ClusterNumber| {
        let is_due = diverged.contains(cluster) || awaited.contains(cluster) && !followers.contains(cluster);
        (queue.records().get(&key(*cluster)).is_some() != is_due).then(|| write(*cluster, is_due))
    };
    members.filter_map(due).collect()
}
