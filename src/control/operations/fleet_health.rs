//! Pure. The counts and problems that a fleet adds to this cluster's status.

use holdfast_core::queue::Queue;
use holdfast_core::text::counted;
use holdfast_events::trace::outline::Outline;
use serde::{Deserialize, Serialize};

/// A cluster's place in its fleet, as part of its status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetHealth {
    /// The fleet's clusters.
    #[serde(flatten)]
    pub outline: Outline,
    /// Copies of other clusters' messages.
    pub copies: usize,
    /// Messages and copies that wait for an heir.
    pub stranded: usize,
    /// True while the cluster takes mail without copies.
    pub alone: bool,
}

impl FleetHealth {
    /// Reads `queue`; `None` outside a fleet.
    pub fn of(queue: &Queue) -> Option<FleetHealth> {
        let fleet = queue.fleet()?;
        Some(FleetHealth {
            outline: Outline::of(fleet),
            copies: queue.copy_totals().messages,
            stranded: queue.holdings().stranded.values().sum(),
            alone: fleet.is_alone,
        })
    }
}

/// Counts the messages that the leader holds for want of a lease; 0 on a follower.
pub fn awaiting_lease(queue: &Queue) -> usize {
    if queue.holds_shared_mail() { queue.shared_waiting() } else { 0 }
}

/// Words that count, unless it is 0.
pub(super) fn lease_problem(queue: &Queue) -> Option<String> {
    let held = Some(awaiting_lease(queue)).filter(|held| *held > 0)?;
    Some(format!(
        "it holds {}, because no other datacenter grants a lease or confirms results",
        counted(held, "message")
    ))
}

/// Lists the ways in which the fleet stops or endangers the mail in a leader's `queue`.
pub fn problems(queue: &Queue) -> Vec<String> {
    let Some(fleet) = queue.fleet() else { return Vec::new() };
    let mut problems = Vec::from_iter(lease_problem(queue));
    let roster = &fleet.roster;
    if fleet.is_alone {
        problems.push("its datacenter runs without remote copies of new mail".into());
    }
    for (home, count) in queue.holdings().stranded {
        let heir = roster.heir_of(home).map_or("no datacenter", |heir| roster.name_of(heir));
        problems.push(format!(
            "{heir} has yet to adopt {} of {}",
            counted(count, "message"),
            roster.name_of(home)
        ));
    }
    problems
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::{LogIndex, LogPosition, StateMachine, Term};
    use holdfast_core::queue::fleet::{ClusterState, FleetCommand, FleetMember, Roster};
    use holdfast_core::queue::message::{ClusterTime, Envelope, Recipient};
    use holdfast_core::queue::{Command, MessageId, feature_level, known_tags};
    use holdfast_core::smtp::address::Mailbox;

    use super::*;
    use crate::operations::selector::MessageState;

    #[test]
    fn mail_without_a_lease_and_stranded_mail_are_problems_and_show_as_such() {
        let mut queue = Queue::default();
        let mut index = 0;
        let id = MessageId(1);
        let mut apply = |queue: &mut Queue, command: Command| {
            index += 1;
            queue.apply(LogPosition { term: Term(1), index: LogIndex(index) }, &command.encode(), 0).unwrap();
        };
        let fleet = |change| Command::Fleet { change };
        let member = |name: &str| FleetMember { name: name.into(), ..FleetMember::default() };
        let mut roster = Roster::found(7, String::new(), member("la"));
        let recipients = vec![Recipient::new(Mailbox::parse("r@a.example").unwrap(), true)];
        let (sender, extensions) = Default::default();
        let envelope = Envelope {
            sender,
            recipients,
            eight_bit: false,
            arrival_unix_s: 0,
            confidential: false,
            extensions,
        };
        apply(&mut queue, Command::Allow { level: feature_level::FLEET, tags: known_tags::all() });
        apply(
            &mut queue,
            fleet(FleetCommand::Join { own: 0, roster: roster.clone(), not_before: ClusterTime(0) }),
        );
        let keeper = roster.invite(member("lv")).unwrap();
        roster.set_state(keeper, ClusterState::Open);
        apply(&mut queue, fleet(FleetCommand::Merge(roster.clone())));
        apply(&mut queue, Command::Accept { id, envelope, size: 0, pieces: Vec::new() });
        let shown = |queue: &Queue| {
            (MessageState::of(queue, &queue.message(id).unwrap()).word(), problems(queue).concat())
        };
        assert_eq!(shown(&queue), ("active", String::new()));

        queue.hold_shared_mail(true);
        assert_eq!(
            shown(&queue),
            (
                "held",
                "it holds 1 message, because no other datacenter grants a lease or confirms results".into()
            )
        );
        queue.hold_shared_mail(false);
        roster.close(0, 0, None);
        apply(&mut queue, fleet(FleetCommand::Merge(roster)));
        assert_eq!(shown(&queue), ("stranded", "lv has yet to adopt 1 message of la".into()));
    }
}
