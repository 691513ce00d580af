//! Pure. The failures of leaders during a drill. Only these excuse a duplicate (P4).

use std::collections::BTreeMap;

use super::history::{History, Place, Sample, Setup};

/// Time around a change of leader in which a delivery's result may have been lost.
const SETTLE_MARGIN_MS: u64 = 3000;

/// An unplanned end of a leader's term.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failover {
    /// The old leader.
    pub(super) node: u64,
    /// The last sight of the old leader.
    pub(super) old_ms: u64,
    /// The first sight of the new one.
    pub(super) new_ms: u64,
    /// The most connections to destinations that the old leader had.
    pub(super) connections: u64,
}

impl Failover {
    /// True if the result of a delivery at `at_ms` may have been lost.
    pub(super) fn covers(&self, at_ms: u64) -> bool {
        (self.old_ms.saturating_sub(SETTLE_MARGIN_MS)..=self.new_ms + SETTLE_MARGIN_MS).contains(&at_ms)
    }
}

/// Returns the failovers in their order.
pub(super) fn find(setup: &Setup, history: &History) -> Vec<Failover> {
    // A frozen leader tells of its last connections only once it has woken up.
    let failover = |old: &Sample, old_ms, new_ms| {
        let later = history.samples.iter().filter(|it| it.node == old.node && it.at_ms >= old.at_ms);
        Failover {
            node: old.node,
            old_ms,
            new_ms,
            connections: later.map(|it| it.connections).max().unwrap_or(0),
        }
    };
    let places = Vec::from_iter(setup.datacenters.iter().map(|(place, _)| Some(place)));
    let mut all = Vec::new();
    for place in if places.is_empty() { vec![None] } else { places } {
        let terms = terms(history, place);
        match place.and_then(|place| history.faults.iter().find(|it| it.nodes.contains(&place.first))) {
            // A crashed datacenter delivers nothing more, so only the moment of the crash counts.
            Some(crash) => all.extend(crash.began_ms.and_then(|at_ms| {
                let (_, last) = terms.iter().rfind(|(first, _)| first.at_ms <= at_ms)?;
                Some(failover(last, at_ms, at_ms))
            })),
            None => all.extend(
                terms
                    .iter()
                    .zip(terms.iter().skip(1))
                    .map(|((_, old), (new, _))| failover(old, old.at_ms.min(new.at_ms), new.at_ms)),
            ),
        }
    }
    all.sort_by_key(|it| (it.old_ms, it.new_ms));
    for fault in history.faults.iter().filter(|fault| fault.hands_over) {
        if let Some(planned) = all.iter().position(|it| it.new_ms >= fault.ordered_ms) {
            all.remove(planned);
        }
    }
    all
}

/// Returns the first and the last sight of each term's leader, in the one cluster or at `place`.
fn terms<'a>(history: &'a History, place: Option<&Place>) -> Vec<(&'a Sample, &'a Sample)> {
    let mut terms = BTreeMap::new();
    for sample in history.samples.iter().filter(|it| place.is_none_or(|place| place.id(it.node).is_some())) {
        if let Some(term) = sample.leads {
            terms.entry(term).or_insert((sample, sample)).1 = sample;
        }
    }
    terms.into_values().collect()
}
