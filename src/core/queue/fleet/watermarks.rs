//! Pure. A keeper's watermarks: the stamps up to which it has had every row of a home's epoch.
//!
//! A row leaves a cluster only when its message is settled. So a message below a watermark that
//! has no row here is settled, and a cluster that returns with an old copy gets a drop.
//!
//! A wrong watermark would erase mail. A home therefore vouches only for its open epoch, only
//! while no heir has adopted from that, and only for timelines that its log has.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::custody::Custody;
use super::roster::ClusterNumber;
use super::timelines::TIMELINES_MAX;

/// Most epochs with a watermark. The one that was raised longest ago is forgotten.
const EPOCHS_MAX: usize = 32;

/// The watermark of one epoch. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Watermark {
    pub(super) home: ClusterNumber,
    pub(super) epoch: u32,
    /// The last index, by the name of its timeline.
    pub(super) last_indexes: BTreeMap<u64, u64>,
}

/// The watermarks of one cluster. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct Watermarks {
    pub(super) kept: Vec<Watermark>,
    /// The latest own epoch from which a row has gone to an heir. No keeper is told of such a row.
    pub(super) ceded_epoch: Option<u32>,
}

impl Watermarks {
    pub(super) fn raise(&mut self, mut new: Watermark) {
        let at = self.kept.iter().position(|old| (old.home, old.epoch) == (new.home, new.epoch));
        let old = at.map(|at| self.kept.remove(at).last_indexes).unwrap_or_default();
        for (name, index) in old {
            if new.last_indexes.len() < TIMELINES_MAX || new.last_indexes.contains_key(&name) {
                let last = new.last_indexes.entry(name).or_default();
                *last = index.max(*last);
            }
        }
        self.kept.drain(..(self.kept.len() + 1).saturating_sub(EPOCHS_MAX));
        self.kept.push(new);
    }

    /// True if this cluster has had the row with `custody`, or its message was settled before.
    pub(super) fn cover(&self, custody: &Custody) -> bool {
        let Custody { home, epoch, stamp, .. } = *custody;
        let mark = self.kept.iter().find(|mark| (mark.home, mark.epoch) == (home, epoch));
        mark.and_then(|mark| mark.last_indexes.get(&stamp.timeline)).is_some_and(|last| stamp.index <= *last)
    }

    pub(super) fn note_ceded(&mut self, epoch: u32) {
        self.ceded_epoch = self.ceded_epoch.max(Some(epoch));
    }

    /// Forgets all watermarks, because rows were lost.
    pub(crate) fn forget(&mut self) {
        self.kept.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::fixture::{World, envelope, id};
    use crate::queue::fleet::{ClusterState, FleetCommand, Roster, SharedRow, Stamp, Update};
    use crate::queue::message::ClusterTime;
    use crate::queue::{Command, feature_level, known_tags};

    fn mark(epoch: u32, timeline: u64, index: u64) -> Watermark {
        Watermark { home: 1, epoch, last_indexes: [(timeline, index)].into() }
    }

    #[test]
    fn p1_a_watermark_covers_only_its_epoch_and_timelines() {
        let mut watermarks = Watermarks::default();
        [mark(3, 70, 9), mark(3, 71, 20), mark(3, 70, 5)].into_iter().for_each(|it| watermarks.raise(it));
        for (home, epoch, timeline, index, is_covered) in [
            (1, 3, 70, 9, true),
            (1, 3, 71, 20, true),
            (1, 3, 70, 10, false),
            (1, 3, 72, 1, false),
            (1, 2, 70, 1, false),
            (2, 3, 70, 1, false),
        ] {
            let custody = Custody { home, epoch, stamp: Stamp { timeline, index }, ..Custody::default() };
            assert_eq!(watermarks.cover(&custody), is_covered, "{custody:?}");
        }
        (0..100).for_each(|epoch| watermarks.raise(mark(epoch, 1, 1)));
        assert_eq!(watermarks.kept.len(), EPOCHS_MAX);
    }

    /// The home has not heard of its epoch's closing, and no longer tells its keepers of that row.
    #[test]
    fn p1_a_home_does_not_vouch_for_an_epoch_from_which_a_row_was_adopted() {
        let mut roster = Roster::example(&["la", "lv", "ny"]);
        roster.members.get_mut(&0).unwrap().standing.state = ClusterState::Invited;
        let mut world = World::new();
        world.apply(Command::Allow { level: feature_level::WATERMARKS, tags: known_tags::all() }, 0);
        world.apply(
            Command::Fleet { change: FleetCommand::Join { own: 0, roster, not_before: ClusterTime(0) } },
            0,
        );
        world.accept(1, 2);
        assert_eq!(world.queue.watermarks_to_offer().len(), 1);
        let adopted = Custody { home: 1, adoptions: 1, ..Custody::default() };
        let size = world.queue.message(id(1)).unwrap().size;
        let row = SharedRow::accepted(id(1), envelope(2), size, adopted).into();
        world.apply(
            Command::Fleet { change: FleetCommand::Update(vec![Update::Put { row, notices: vec![] }]) },
            0,
        );
        assert!(world.queue.copy(id(1)).is_some());
        assert_eq!(world.queue.watermarks_to_offer(), []);
    }
}
