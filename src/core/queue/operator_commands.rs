//! Pure. The effects of `Command::Hold` and `Command::Configure`.

use holdfast_cluster::{LogPosition, ReadError};

use super::answer::CommandResult;
use super::changes::Change;
use super::config_change::ConfigChange;
use super::fleet::FleetChange;
use super::message::MessageId;
use super::state::Queue;
use super::tables::mailboxes::ListChange;

impl Queue {
    /// Holds or releases those of `recipients` that are pending.
    pub(super) fn hold(
        &mut self,
        recipients: Vec<(MessageId, Vec<u16>)>,
        is_held: bool,
    ) -> Result<CommandResult, ReadError> {
        let now = self.tables.now;
        let mut has_changed = false;
        for (id, numbers) in recipients {
            let Some(mut message) = self.messages.get(id)? else { continue };
            for number in numbers {
                if !message.envelope.is_pending(number) || message.envelope.is_on_hold(number) == is_held {
                    continue;
                }
                has_changed = true;
                self.fleet_notes.push(FleetChange::Changed(id));
                message = self.messages.change(message, number as usize, |message| {
                    message.count_change();
                    let hold = message.envelope.extensions.hold.get_or_insert_default();
                    if is_held {
                        hold.recipients.insert(number);
                    } else {
                        hold.recipients.remove(&number);
                        hold.released_at = Some(now);
                    }
                });
            }
        }
        if has_changed {
            self.announce(Change::Routes(now));
        }
        Ok(CommandResult::Done)
    }

    /// Checks all conditions and bounds of `change`, then applies all of it.
    pub(super) fn configure(&mut self, at: LogPosition, change: ConfigChange) -> CommandResult {
        let is_current = change.routes.iter().all(|(name, (seen, _))| self.route_is_at(name, Some(*seen)))
            && change.mailboxes.iter().all(|(domain, (seen, _))| self.list_version(domain) == *seen);
        if !is_current {
            return CommandResult::Conflict;
        }
        let edits: Vec<_> = change.list_edits().collect();
        if !self.row_tables.mailboxes.has_room_for_all(&edits) || !self.tables.pauses.has_room(&change.pauses)
        {
            return CommandResult::NoRoom;
        }
        for (name, (_, route)) in change.routes {
            let result = self.change_route(at, name, route, None);
            debug_assert_eq!(result, CommandResult::Done);
        }
        let lists = &mut self.row_tables.mailboxes;
        let mut ordinal = 0_u16;
        for (domain, (seen, edit)) in change.mailboxes {
            match edit {
                Some(edit) => {
                    lists.edit(at.index, ordinal, &domain, edit);
                    ordinal = ordinal.wrapping_add(1);
                }
                None => drop(lists.change(at.index, domain, ListChange::Drop, seen)),
            }
        }
        for (name, pause) in change.pauses {
            if self.tables.pauses.set(name, pause, self.tables.now) {
                self.announce(Change::Routes(self.tables.now));
            }
        }
        CommandResult::Done
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_cluster::{LogIndex, StateMachine};

    use super::*;
    use crate::queue::fixture::{Checkpointed, World, id, restore};
    use crate::queue::message::ClusterTime;
    use crate::queue::settings::DomainSettings;
    use crate::queue::settlement::DeliveryStatus;
    use crate::queue::tables::mailboxes::{ListEdit, MAILBOXES_MAX};
    use crate::queue::tables::pauses::{PAUSES_MAX, RoutePause};
    use crate::queue::tables::routes::RouteChange;
    use crate::queue::{Command, feature_level};

    fn world() -> World {
        let mut world = World::new();
        world.apply(Command::Level { level: feature_level::NEWEST }, 0);
        world
    }

    fn pause() -> Option<RoutePause> {
        Some(RoutePause { because: "migration".into(), by: "oncall".into(), since_unix_s: 1 })
    }

    /// Returns a change that creates two routes, two lists and a pause.
    fn setup() -> ConfigChange {
        let domains = ["a.example", "b.example"];
        let edit = |domain: &str| Some(ListEdit { added: vec![domain[..1].into()], removed: vec![] });
        ConfigChange {
            routes: domains
                .map(|it| (it.into(), (LogIndex(0), RouteChange::Set(DomainSettings::default()))))
                .into(),
            mailboxes: domains.map(|it| (it.into(), (LogIndex(0), edit(it)))).into(),
            pauses: [("a.example".into(), pause())].into(),
        }
    }

    #[test]
    fn a_hold_skips_what_is_settled_or_missing_and_needs_its_level() {
        let hold =
            |is_held| Command::Hold { recipients: vec![(id(1), vec![0, 1, 9]), (id(2), vec![0])], is_held };
        assert_eq!(World::new().apply(hold(true), 0), CommandResult::LevelTooLow);
        let mut world = world();
        world.accept(1, 3);
        world.settle(1, 0, DeliveryStatus::Delivered, None);
        let held =
            |world: &World| [0, 1, 2].map(|n| world.queue.message(id(1)).unwrap().envelope.is_on_hold(n));
        world.apply(hold(true), 0);
        assert_eq!(held(&world), [false, true, false]);
        world.apply(hold(false), 0);
        assert_eq!(held(&world), [false; 3]);
    }

    #[test]
    fn a_change_of_the_configuration_counts_whole_or_not_at_all() {
        type Spoiler = fn(&mut ConfigChange);
        let spoilers: [(Spoiler, CommandResult); 4] = [
            (|it| it.routes.get_mut("b.example").unwrap().0 = LogIndex(1), CommandResult::Conflict),
            (|it| it.mailboxes.get_mut("b.example").unwrap().0 = LogIndex(1), CommandResult::Conflict),
            (|it| it.pauses.extend((0..PAUSES_MAX).map(|n| (n.to_string(), pause()))), CommandResult::NoRoom),
            (
                |it| {
                    it.mailboxes.get_mut("b.example").unwrap().1.as_mut().unwrap().added =
                        vec!["b".into(); MAILBOXES_MAX / 100]
                },
                CommandResult::NoRoom,
            ),
        ];
        let mut world = world();
        let sizes = |queue: &Queue| {
            [queue.routes().len(), queue.mailbox_lists().len(), queue.pauses().running().len()]
        };
        for (spoil, result) in spoilers {
            let mut change = setup();
            spoil(&mut change);
            assert_eq!(world.apply(Command::Configure { change }, 0), result);
            assert_eq!(sizes(&world.queue), [0; 3]);
        }
        assert_eq!(world.apply(Command::Configure { change: setup() }, 0), CommandResult::Done);
        assert_eq!(sizes(&world.queue), [2, 2, 1]);
    }

    #[test]
    fn p1_lists_that_one_entry_creates_keep_their_own_rows() {
        let mut world = world();
        let rows = Checkpointed::default();
        world.queue.attach(Arc::new(rows.clone()));
        world.apply(Command::Configure { change: setup() }, 0);
        let delta = world.queue.delta();
        rows.write(delta.rows, delta.gone);
        let mut restarted = Queue::default();
        restarted.attach(Arc::new(rows));
        restore(&mut restarted, &delta.tables);
        assert_eq!(restarted.mailbox_lists(), world.queue.mailbox_lists());
        assert_eq!(restarted.pauses(), world.queue.pauses());
    }

    #[test]
    fn a_full_table_of_pauses_still_resumes_and_gains_room_in_time() {
        let mut world = world();
        let mut set = |range: std::ops::Range<usize>, pause: Option<RoutePause>| {
            let pauses = range.map(|n| (n.to_string(), pause.clone())).collect();
            world.apply(Command::Configure { change: ConfigChange { pauses, ..ConfigChange::default() } }, 0)
        };
        assert_eq!(set(0..PAUSES_MAX, pause()), CommandResult::Done);
        assert_eq!(set(0..PAUSES_MAX + 1, None), CommandResult::Done);
        assert_eq!(set(PAUSES_MAX..PAUSES_MAX + 1, pause()), CommandResult::NoRoom);
        world.apply(Command::Tick { now: ClusterTime(crate::queue::retry::GRACE_MS) }, 0);
        assert_eq!(world.queue.pauses(), &Default::default());
    }
}
