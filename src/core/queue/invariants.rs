//! Pure. Invariants of the queue, checked after every command in tests and debug builds.
//!
//! * P1: a queued message has an unsettled recipient; a settled message is not queued.
//! * P1: the bounce that a recipient awaits is queued.
//! * P3: each body belongs to one message or one set of pieces, so erasing it harms no other.
//! * An id is queued or among the recent ids, never both.
//! * The audit log is one unbroken chain, and holds each event once.
//! * The ledger accounts for every accepted message.
//! * Each record has its own row, and the records' size and expiry index match their content.

use super::message::Message;
use super::state::Queue;

impl Queue {
    /// The cheap part, after every command.
    pub(crate) fn check_touched(&self) {
        self.messages.waiting().newest().into_iter().for_each(|message| self.check_message(message));
        let ledger = self.ledger();
        let waiting = self.totals().messages as u64;
        assert!(ledger.is_none_or(|ledger| ledger.balances(waiting)), "{waiting} wait: {ledger:?}");
    }

    fn check_message(&self, message: &Message) {
        let id = message.id;
        assert!(message.unsettled().next().is_some(), "{id} has nobody left to deliver to");
        assert!(!self.tables.recent_ids.contains_key(&id), "{id} is queued and settled at once");
    }

    /// All of it.
    #[cfg(any(test, feature = "sim"))]
    pub fn check(&self) {
        use super::Totals;
        use super::rejections::Bounce;
        let mut seen = std::collections::BTreeSet::new();
        let pieces = self.tables.pieces.values().flat_map(|p| p.parts.values().map(|(index, _)| *index));
        pieces.for_each(|index| assert!(seen.insert(index), "body {index} belongs to two"));
        let mut totals = Totals::default();
        let mut messages = Vec::new();
        let each = self.messages.all().each(|message| {
            for index in &message.bodies {
                assert!(seen.insert(*index), "body {index} belongs to two");
            }
            self.check_message(message);
            messages.push(message.clone());
            totals.messages += 1;
            totals.bytes += message.size;
            totals.deferred += message.is_deferred() as usize;
        });
        assert!(each.is_ok(), "a row is unreadable");
        assert_eq!(self.messages.totals(), totals);
        assert_eq!(self.totals().messages, messages.iter().filter(|it| !it.is_set_aside()).count());
        self.messages.index().check(&messages);
        self.messages.failures().check(&messages);
        for message in messages.iter().filter(|it| !self.is_stranded(it)) {
            for number in message.bouncing() {
                let bounce = message.envelope.extensions.tagged.bounces[&number];
                let is_queued = matches!(bounce, Bounce::Waiting { dsn, .. } if self.has_row(dsn));
                assert!(is_queued, "{} awaits a bounce that has left", message.id);
            }
        }
        let mut copies = Vec::new();
        let mut by_epoch = std::collections::BTreeMap::new();
        let mut count = |message: &Message| {
            message.custody().iter().for_each(|it| *by_epoch.entry((it.home, it.epoch)).or_default() += 1);
        };
        messages.iter().for_each(&mut count);
        let each = self.copies.all().each(|copy| {
            assert!(copy.bodies.iter().all(|index| seen.insert(*index)), "a body of {} is shared", copy.id);
            assert!(copy.custody().is_some() && !self.contains(copy.id), "{} is no copy", copy.id);
            count(copy);
            copies.push(copy.clone());
        });
        assert!(each.is_ok(), "a copy is unreadable");
        assert_eq!(self.holdings().shared, by_epoch);
        self.copies.index().check(&copies);
        self.messages.waiting().backlog().check(&messages);
        self.audit_log().check();
        self.records().check();
        let parts = self.tables.pieces.values().flat_map(|p| p.parts.values());
        assert_eq!(self.piece_bytes, parts.map(|(_, p)| p.bytes as u64).sum::<u64>());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use holdfast_cluster::{LogIndex, LogPosition, RowSource, StateMachine, Term};
    use proptest::prelude::*;

    use super::*;
    use crate::queue::Change;
    use crate::queue::answer::CommandResult;
    use crate::queue::command::Command;
    use crate::queue::fixture::{
        Checkpointed, World, all, envelope, id, notice, read, records_entry, restore, write,
    };
    use crate::queue::message::{ClusterTime, MessageId};
    use crate::queue::pieces::PieceRef;
    use crate::queue::record_change::{RecordChange, RouteWrite};
    use crate::queue::settlement::{DeliveryStatus, Dsn, RecipientOutcome};
    use crate::queue::tables::audit::{AuditEvent, Stage};
    use crate::queue::tables::greylist::GreylistKey;
    use crate::queue::tables::mailboxes::ListChange;
    use crate::queue::tables::revocations::Revocation;
    use crate::queue::tables::routes::RouteChange;
    use crate::queue::tables::sts_policies::FetchedPolicy;

    #[test]
    fn p1_a_message_leaves_with_its_last_recipient_and_never_comes_back() {
        let mut w = World::new();
        assert_eq!(w.accept(1, 2), CommandResult::Accepted);
        w.settle(1, 0, DeliveryStatus::Delivered, None);
        assert!(w.queue.message(id(1)).is_some());
        w.settle(1, 1, DeliveryStatus::Delivered, None);
        assert!(w.queue.message(id(1)).is_none());
        assert_eq!(w.accept(1, 2), CommandResult::Accepted, "proposed again, it counts as taken");
        assert!(w.queue.message(id(1)).is_none(), "and is not queued a second time");
    }

    #[test]
    fn the_ledger_counts_each_message_once_by_its_fate() {
        use crate::queue::{feature_level, ledger::Ledger};
        let mut w = World::new();
        w.accept(1, 1);
        assert_eq!(w.queue.ledger(), None);
        for n in [2, 2, 3, 4] {
            w.apply(Command::Level { level: feature_level::LEDGER }, 0);
            w.accept(n, 1);
        }
        w.settle(1, 0, DeliveryStatus::Delivered, None);
        w.settle(1, 0, DeliveryStatus::Delivered, None);
        w.settle(2, 0, DeliveryStatus::Failed, Some(5));
        w.settle(3, 0, DeliveryStatus::Removed, None);
        w.apply(Command::Withdraw { id: id(4) }, 0);
        let ledger =
            Ledger { accepted: 5, handed_off: 1, bounced: 1, removed: 1, withdrawn: 1, ..Ledger::default() };
        assert_eq!(w.queue.ledger(), Some(ledger));
    }

    #[test]
    fn p6_withdrawn_before_or_after_the_accept_it_never_comes() {
        let mut w = World::new();
        assert_eq!(w.apply(Command::Withdraw { id: id(1) }, 0), CommandResult::Withdrawn);
        assert_eq!(w.accept(1, 1), CommandResult::Withdrawn, "a late Accept meets the tombstone");
        w.accept(2, 1);
        assert_eq!(w.apply(Command::Withdraw { id: id(2) }, 0), CommandResult::Withdrawn);
        w.accept(3, 1);
        w.term = 2;
        assert_eq!(
            w.apply(Command::Withdraw { id: id(3) }, 0),
            CommandResult::NotWithdrawn,
            "another term's leader may deliver it"
        );
        w.accept(4, 2);
        w.settle(4, 0, DeliveryStatus::Delivered, None);
        assert_eq!(
            w.apply(Command::Withdraw { id: id(4) }, 0),
            CommandResult::NotWithdrawn,
            "it was started"
        );
    }

    #[test]
    fn p7_a_withdrawal_from_before_the_start_of_delivery_counts_in_its_term() {
        let mut w = World::new();
        w.accept(1, 1);
        w.term = 2;
        w.accept(2, 1);
        (1..=3).for_each(|n| assert!(w.queue.admit(&Command::Withdraw { id: id(n) }.encode()).is_ok()));
        w.queue.forget_withdrawals_before(Term(2));
        w.queue.begin_change_feed();
        w.accept(3, 1);
        assert_eq!([1, 2, 3].map(|n| w.queue.mark_opened(id(n)).is_some()), [true, false, false]);
    }

    #[test]
    fn p7_what_is_being_withdrawn_is_not_opened_and_what_is_opened_not_withdrawn() {
        let mut w = World::new();
        w.queue.begin_change_feed();
        w.accept(1, 1);
        w.accept(2, 1);
        assert!(w.queue.mark_opened(id(1)).is_some());
        assert!(w.queue.admit(&Command::Withdraw { id: id(1) }.encode()).is_err());
        assert!(w.queue.admit(&Command::Withdraw { id: id(2) }.encode()).is_ok());
        assert!(w.queue.mark_opened(id(2)).is_none());
    }

    #[test]
    fn p10_a_notice_is_neither_lost_nor_doubled() {
        let mut w = World::new();
        w.accept(1, 1);
        w.settle(1, 0, DeliveryStatus::Failed, Some(50));
        assert!(w.queue.message(id(50)).is_some());
        w.settle(1, 0, DeliveryStatus::Failed, Some(51));
        assert!(w.queue.message(id(51)).is_none(), "the same failure told again makes no second notice");
    }

    /// A message that was accepted, handed off and forgotten is not said to be "certainly not kept".
    #[test]
    fn p6_a_withdrawal_of_what_is_forgotten_says_nothing() {
        let mut w = World::new();
        w.accept(1, 1);
        w.settle(1, 0, DeliveryStatus::Delivered, None);
        w.apply(Command::Tick { now: ClusterTime(1_000_001 + crate::queue::known_ids::RECENT_IDS_MS) }, 0);
        assert_eq!(w.apply(Command::Withdraw { id: id(1) }, 0), CommandResult::TooOld);
    }

    #[test]
    fn a_route_is_known_by_its_name_and_not_by_its_value() {
        let mut w = World::new();
        let route =
            crate::queue::settings::DomainSettings { hosts: vec![("h".into(), 25)], ..Default::default() };
        for domain in ["*", "a.example", ".b.example"] {
            let change = crate::queue::tables::routes::RouteChange::Set(route.clone());
            w.apply(Command::Route { domain: domain.into(), change, only_if: None }, 0);
        }
        let name = |domain| w.queue.route(domain).map(|(name, _)| name.to_string());
        assert_eq!(name("a.example").as_deref(), Some("a.example"));
        assert_eq!(name("x.b.example").as_deref(), Some(".b.example"));
        assert_eq!(name("b.example").as_deref(), Some("*"));
    }

    /// Who acts on what he saw does not undo what another did since.
    #[test]
    fn a_change_to_a_route_counts_only_if_the_route_is_still_that() {
        use crate::queue::tables::routes::RouteChange::{Hold, Remove};
        let mut w = World::new();
        let route = |w: &mut World, change, only_if| {
            w.apply(Command::Route { domain: "a.example".into(), change, only_if }, 0)
        };
        let made_by = |w: &World| w.queue.routes().get("a.example").map(|entry| entry.made_by);
        assert_eq!(route(&mut w, Remove, Some(LogIndex(1))), CommandResult::Conflict, "there is none");
        assert_eq!(route(&mut w, Hold, None), CommandResult::Done);
        let first = made_by(&w);
        assert_eq!(route(&mut w, Hold, None), CommandResult::Done);
        assert_eq!(route(&mut w, Remove, first), CommandResult::Conflict);
        let second = made_by(&w);
        assert!(second.is_some() && second != first);
        assert_eq!(route(&mut w, Remove, second), CommandResult::Done);
        assert_eq!(made_by(&w), None);
    }

    /// What older versions cannot read is not written before all members can, and is read back once it is.
    #[test]
    fn pinned_keys_wait_for_the_clusters_level() {
        use crate::queue::settings::DomainSettings;
        let mut w = World::new();
        let route = DomainSettings {
            hosts: vec![("h".into(), 25)],
            pins: vec![[7; 32]],
            ..DomainSettings::default()
        };
        let set = |route: &DomainSettings| Command::Route {
            domain: "a.example".into(),
            change: RouteChange::Set(route.clone()),
            only_if: None,
        };
        let plain = DomainSettings { pins: Vec::new(), ..route.clone() };
        assert_eq!((set(&plain).encode()[0], set(&route).encode()[0]), (2, 3));
        assert!(
            w.queue.admit(&set(&route).encode()).is_err() && w.queue.admit(&set(&plain).encode()).is_ok()
        );
        assert_eq!(w.apply(set(&route), 0), CommandResult::LevelTooLow);
        assert!(w.queue.routes().is_empty());
        let level = crate::queue::feature_level::PINS;
        assert_eq!(w.apply(Command::Level { level }, 0), CommandResult::Done);
        assert!(w.queue.admit(&set(&route).encode()).is_ok());
        assert_eq!(w.apply(set(&route), 0), CommandResult::Done);
        assert_eq!(w.queue.routes()["a.example"].route, Some(route));
        assert_eq!(w.apply(Command::Level { level: 2 }, 0), CommandResult::Done);
        assert_eq!(w.queue.level(), level, "it never falls");
    }

    /// What another version wrote is not skipped: accepted mail would be missing here and nowhere else.
    #[test]
    fn p1_a_command_of_another_version_stops_the_node() {
        let mut queue = Queue::default();
        let mut command = Command::Tick { now: ClusterTime(1) }.encode();
        let at = LogPosition { term: Term(1), index: LogIndex(1) };
        assert!(queue.apply(at, &command, 0).is_ok());
        command[0] = crate::queue::feature_level::NEWEST + 1;
        assert!(queue.apply(at, &command, 0).is_err());
        assert!(queue.admit(&command).is_err(), "nor does a leader have others read it");
    }

    #[test]
    fn an_id_older_than_the_window_is_refused() {
        let mut w = World::new();
        w.apply(Command::Tick { now: ClusterTime(1_000_001 + crate::queue::known_ids::RECENT_IDS_MS) }, 0);
        assert_eq!(w.accept(1, 1), CommandResult::TooOld);
    }

    #[test]
    fn a_slow_client_of_a_large_message_is_no_reason_to_refuse_it() {
        let mut w = World::new();
        let piece = PieceRef { bytes: 10, digest: 1 };
        let tick = |windows: u64| Command::Tick {
            now: ClusterTime(1_000_001 + windows * crate::queue::known_ids::RECENT_IDS_MS),
        };
        w.apply(tick(0), 0);
        w.apply(Command::Piece { id: id(1), seq: 0, piece }, 10);
        w.apply(tick(1), 0);
        w.apply(Command::Piece { id: id(1), seq: 1, piece }, 10);
        w.apply(tick(2), 0);
        let accept =
            Command::Accept { id: id(1), envelope: envelope(1), size: 20, pieces: vec![piece, piece] };
        assert_eq!(w.apply(accept, 0), CommandResult::Accepted);
    }

    /// P8: a thousand clients that send most of a message of the largest size, and then wait, fill no disk; and what they have is given back.
    #[test]
    fn p8_unfinished_messages_have_a_bound_in_all() {
        let mut queue = Queue::default();
        let mut index = 0;
        let mut apply = |command: Command, queue: &mut Queue| {
            index += 1;
            let at = LogPosition { term: Term(1), index: LogIndex(index) };
            let applied = queue.apply(at, &command.encode(), 0).unwrap();
            (CommandResult::decode(&applied.outcome).unwrap(), applied.erase.len())
        };
        let piece = PieceRef { bytes: holdfast_cluster::BODY_BYTES_MAX as u32, digest: 1 };
        let mut refused = 0;
        for n in 0..1000 {
            // 50 MiB, unless there is no room for it.
            for seq in 0..(50 << 20) / piece.bytes {
                if apply(Command::Piece { id: id(n), seq, piece }, &mut queue).0 == CommandResult::NoRoom {
                    refused += 1;
                    break;
                }
            }
        }
        let held = crate::queue::pieces::PIECE_BYTES_MAX;
        assert!(refused > 900 && queue.piece_bytes <= held && queue.piece_bytes > held / 2, "{refused}");
        let later = ClusterTime(1_000_001 + crate::queue::pieces::ORPHAN_MS);
        let (_, erased) = apply(Command::Tick { now: later }, &mut queue);
        assert_eq!((erased as u64 * u64::from(piece.bytes), queue.piece_bytes), (held, 0));
    }

    #[test]
    fn pieces_must_be_what_the_accept_names() {
        let mut w = World::new();
        let piece = |bytes, digest| PieceRef { bytes, digest };
        let send = |w: &mut World, n: u16, seq, p: PieceRef| {
            w.apply(Command::Piece { id: id(n), seq, piece: p }, p.bytes)
        };
        let accept = |w: &mut World, n: u16, pieces: Vec<PieceRef>| {
            let size = pieces.iter().map(|p| p.bytes as u64).sum();
            w.apply(Command::Accept { id: id(n), envelope: envelope(1), size, pieces }, 0)
        };
        send(&mut w, 1, 0, piece(10, 1));
        send(&mut w, 1, 1, piece(20, 2));
        send(&mut w, 1, 1, piece(20, 2));
        assert_eq!(accept(&mut w, 1, vec![piece(10, 1), piece(20, 2)]), CommandResult::Accepted);
        send(&mut w, 2, 0, piece(10, 1));
        assert_eq!(accept(&mut w, 2, vec![piece(10, 7)]), CommandResult::PiecesMissing);
        send(&mut w, 3, 0, piece(10, 1));
        w.apply(Command::Tick { now: ClusterTime(1 + crate::queue::pieces::ORPHAN_MS) }, 0);
        assert!(w.queue.tables.pieces.is_empty(), "orphans die by a committed rule");
    }

    #[test]
    fn p3_a_message_counts_as_erased_only_with_its_last_piece() {
        let mut w = World::new();
        let piece = PieceRef { bytes: 10, digest: 1 };
        for seq in 0..3 {
            w.apply(Command::Piece { id: id(1), seq, piece }, 10);
        }
        w.apply(Command::Accept { id: id(1), envelope: envelope(1), size: 30, pieces: vec![piece; 3] }, 0);
        let bodies = w.queue.message(id(1)).unwrap().bodies.clone();
        w.settle(1, 0, DeliveryStatus::Delivered, None);
        let erased: Vec<_> = bodies.into_iter().map(|body| w.queue.erased(body)).collect();
        assert_eq!(erased, [None, None, Some(id(1))]);
    }

    /// The schedule of a spilled message: written by one checkpoint, let go of at the next, back in memory when it changes.
    #[test]
    fn p1_a_message_that_outlives_two_checkpoints_leaves_memory_and_not_the_queue() {
        let mut w = World::new();
        let rows = Checkpointed::default();
        w.queue.attach(Arc::new(rows.clone()));
        let checkpoint = |w: &mut World| {
            let delta = w.queue.delta();
            rows.write(delta.rows, delta.gone);
            w.queue.checkpointed()
        };
        w.accept(1, 2);
        assert_eq!((checkpoint(&mut w), w.queue.messages.waiting().young()), (vec![], 1));
        assert_eq!((checkpoint(&mut w), w.queue.messages.waiting().young()), (vec![id(1).0], 0));
        assert_eq!(w.queue.message(id(1)).unwrap().unsettled().count(), 2);
        w.settle(1, 0, DeliveryStatus::Deferred, None);
        assert_eq!((w.queue.messages.waiting().young(), w.queue.totals().deferred), (1, 1));
        checkpoint(&mut w);
        checkpoint(&mut w);
        assert_eq!(w.queue.messages.waiting().young(), 0);
        w.settle(1, 0, DeliveryStatus::Delivered, None);
        w.settle(1, 1, DeliveryStatus::Delivered, None);
        assert!(
            w.queue.message(id(1)).is_none() && rows.contains(id(1).0),
            "its row is masked until the next checkpoint"
        );
        assert_eq!(w.accept(1, 2), CommandResult::Accepted, "and it is known as settled");
        assert_eq!(w.queue.totals(), Default::default());
        checkpoint(&mut w);
        assert!(!rows.contains(id(1).0));
    }

    /// An operator's script may set a route every second, and a long queue takes longer than that to look at.
    #[test]
    fn routes_that_change_again_and_again_keep_nobody_from_the_rest_of_the_queue() {
        let mut w = World::new();
        for n in 0..10 {
            w.accept(n, 1);
        }
        w.queue.begin_change_feed();
        let mut seen = std::collections::BTreeSet::new();
        let mut told = 0;
        for n in 0..30 {
            let domain = format!("d{n}.example");
            w.apply(Command::Route { domain, change: RouteChange::Hold, only_if: None }, 0);
            if w.queue.take_changes().iter().any(|change| matches!(change, Change::Routes(_))) {
                told += 1;
                w.queue.restart_scan();
            }
            let page = w.queue.next_scan_page(2).map(|page| page.read()).unwrap_or_default();
            seen.extend(page.iter().map(|message| message.id));
        }
        assert!(
            seen.len() == 10 && told >= 4,
            "{} messages seen, and {told} times that routes changed",
            seen.len()
        );
    }

    /// Each step goes to another node in one piece, which has a bound.
    #[test]
    fn a_snapshot_goes_message_by_message() {
        let mut w = World::new();
        for n in 0..30 {
            w.accept(n, 1);
        }
        let steps = w.queue.snapshot().chunks.map(|step| step.unwrap().rows.len());
        assert_eq!(steps.filter(|rows| *rows > 0).collect::<Vec<_>>(), [1; 30]);
    }

    proptest! {
            /// A leader hears of each message once, from its survey or from the journal, whatever comes between the steps; and again of one
            /// that a connection lets go of.
            #[test]
            fn p1_a_survey_and_the_journal_tell_of_each_message(steps in prop::collection::vec((0u16..40, 0u8..4), 1..80)) {
                let mut w = World::new();
                for n in 0..10 {
                    w.accept(n * 4, 1);
                }
                w.queue.begin_change_feed();
                let mut told: BTreeMap<MessageId, usize> = BTreeMap::new();
                let mut let_go: BTreeMap<MessageId, usize> = BTreeMap::new();
                let tell = |told: &mut BTreeMap<MessageId, usize>, id| *told.entry(id).or_default() += 1;
                for (n, what) in steps.into_iter().chain((0..60).map(|_| (0, 2))) {
                    match what {
                        0 => drop(w.accept(n, 1)),
                        // In the hands of a connection until now, so that what was told of it before does not count.
                        1 if w.queue.contains(id(n)) => {
                            told.insert(id(n), 0);
                            w.queue.reschedule(id(n), vec![0]);
                            *let_go.entry(id(n)).or_default() += 1;
                        }
                        2 => {
                            let page = w.queue.next_scan_page(3).map(|page| page.read()).unwrap_or_default();
                            page.iter().for_each(|message| tell(&mut told, message.id));
                        }
                        _ => {}
                    }
                    for change in w.queue.take_changes() {
                        if let Change::Added(id) | Change::Released(id, _) = change {
                            tell(&mut told, id);
                        }
                    }
                }
                for id in all(&w.queue).into_keys() {
                    prop_assert_eq!(told.get(&id), Some(&1), "{} was let go of {:?} times", id, let_go.get(&id));
                }
            }

            /// A queue that spills, restarts and moves by snapshot at any point is the queue that keeps everything in memory.
            #[test]
            fn p1_a_queue_that_spills_is_the_same_queue(steps in prop::collection::vec((0u16..12, 0u8..26), 1..120)) {
                let mut plain = World::new();
                let mut w = World::new();
                let mut rows = Checkpointed::default();
                w.queue.attach(Arc::new(rows.clone()));
                for w in [&mut plain, &mut w] {
                    w.apply(Command::Level { level: crate::queue::feature_level::NEWEST }, 0);
                }
                let first = w.queue.delta();
                rows.write(first.rows, first.gone);
                w.queue.checkpointed();
                let mut under_way = None;
                // The newest complete checkpoint's tables and body indexes, and the commands since.
                let mut base = (first.tables, w.index, w.bodies.clone());
                let mut since: Vec<(Command, u32)> = Vec::new();
                for (n, what) in steps {
                    let command = |what: u8| {
                        let outcome = |recipient, fate| RecipientOutcome { id: id(n), recipient, status: fate, reply: "x".into() };
                        let settle = |o, notice| Command::Settle { outcomes: vec![o], dsn: notice };
                        Some(match what {
                            0..=2 => {
                                let envelope = envelope(1 + n as usize % 3);
                                (Command::Accept { id: id(n), envelope, size: 9, pieces: vec![] }, 9)
                            }
                            3 => (settle(outcome(n % 3, DeliveryStatus::Delivered), None), 0),
                            4 => (settle(outcome(0, DeliveryStatus::Deferred), None), 0),
                            5 => {
                                let notice = Dsn { id: id(100 + n), envelope: envelope(1) };
                                (settle(outcome(0, DeliveryStatus::Failed), Some(notice)), 5)
                            }
                            6 => (Command::Withdraw { id: id(n) }, 0),
                            12..=14 => {
                                let domain = format!("d{}", n % 2);
    let name = format!("m{}", n / 2);
                                let change = match what {
                                    12 => ListChange::Add(vec![name, "x".into()]),
                                    13 => ListChange::Remove(vec![name]),
                                    _ if n < 4 => ListChange::Drop,
                                    _ => ListChange::Enforce,
                                };
                                let changed_by = plain.queue.mailbox_lists().get(&domain).map(|list| list.changed_by);
                                (Command::Mailboxes { domain, change, only_if: changed_by.unwrap_or(LogIndex(0)) }, 0)
                            }
                            15 => {
                                let triplets = vec![GreylistKey(n.into()), GreylistKey(99)];
    let networks = vec![GreylistKey(100 + u64::from(n) / 2)];
                                (Command::Greylist { triplets, networks }, 0)
                            }
                            17 => {
                                let max_age_ms = 3_600_000 * u64::from(1 + n);
                                let domain = format!("d{}", n % 3);
    let id = n.to_string();
                                (Command::Policy { fetched: FetchedPolicy { domain, id, text: "mode: none".into(), max_age_ms, at: plain.queue.now() } }, 0)
                            }
                            18 => (Command::Audit { events: vec![AuditEvent::example(n.into(), Stage::Done)] }, 0),
                            19 => {
                                let name = format!("o{}", n % 3);
    let by = format!("o{}", n % 4);
                                let revocation = Revocation { name, until_unix_ms: n.into(), by, by_issued_unix_ms: 5 };
                                (Command::Revoke { revocation }, 0)
                            }
                            20..=25 => {
                                let key = |n: u16| (n % 3).to_string();
                                let change = if n % 3 == 0 { RouteChange::Remove } else { RouteChange::Hold };
                                let change = RecordChange {
                                    seen: (what == 20).then(|| (key(n), LogIndex(0))).into_iter().collect(),
                                    writes: vec![write(&key(n / 3), None, None), write(&key(n), Some(what.into()), (n > 5).then_some(9))],
                                    route: (what > 22).then(|| RouteWrite { domain: "d.example".into(), change, only_if: None }),
                                    mailboxes: vec![],
                                    notice: (what.is_multiple_of(2)).then(notice),
                                };
                                records_entry(u16::from(what) * 100 + n, change)
                            }
                            // What was put off more than a day ago is forgotten; so are some ids.
                            16 if n == 0 => (Command::Tick { now: ClusterTime(plain.queue.now().0 + 20 * 3_600_000) }, 0),
                            _ => return None,
                        })
                    };
                    match (command(what), what) {
                        (Some((command, bytes)), _) => {
                            let answer = plain.apply(command.clone(), bytes);
                            prop_assert_eq!(w.apply(command.clone(), bytes), answer);
                            since.push((command, bytes));
                        }
                        // A checkpoint is begun, or the one under way is complete.
                        (None, 7..=9) => match under_way.take() {
                            None => {
                                let done = since.len();
                                under_way = Some((w.queue.delta(), done, w.index, w.bodies.clone()));
                            }
                            Some((delta, done, index, bodies)) => {
                                rows.write(delta.rows, delta.gone);
                                base = (delta.tables, index, bodies);
                                since.drain(..done);
                                // The machine hears of it later.
                                prop_assert_eq!(all(&w.queue), all(&plain.queue), "the rows are there, the news is not");
                                w.queue.checkpointed();
                            }
                        },
                        // A restart: the newest complete checkpoint, and what came since once more.
                        (None, 10) => {
                            under_way = None;
                            w.queue = Queue::default();
                            w.queue.attach(Arc::new(rows.clone()));
                            restore(&mut w.queue, &base.0);
                            w.index = base.1;
    w.bodies = base.2.clone();
                            for (command, bytes) in &since {
                                w.apply(command.clone(), *bytes);
                            }
                        }
                        // A snapshot goes to another node, which has rows of its own, and writes it as a checkpoint.
                        (None, _) => {
                            under_way = None;
                            let whole = w.queue.snapshot();
                            let (found, _) = read(whole.chunks);
                            let own = Checkpointed::default();
                            own.write(vec![(id(n).0, vec![1]), (id(500).0, vec![2])], vec![]);
                            w.queue = Queue::default();
                            w.queue.attach(Arc::new(own.clone()));
                            own.0.lock().unwrap().clear();
                            own.write(found, vec![]);
                            restore(&mut w.queue, &whole.tables);
                            base = (whole.tables, w.index, w.bodies.clone());
                            rows = own;
                            since.clear();
                        }
                    }
                    w.queue.check();
                    prop_assert_eq!(all(&w.queue), all(&plain.queue));
                    let page: Vec<MessageId> = w.queue.page(None, 100).read().iter().map(|m| m.id).collect();
                    prop_assert_eq!(page, plain.queue.ids(None, 100));
                    prop_assert_eq!(&w.queue.tables, &plain.queue.tables);
                    prop_assert_eq!(w.queue.mailbox_lists(), plain.queue.mailbox_lists());
                    prop_assert_eq!(w.queue.row_tables.greylist.all(), plain.queue.row_tables.greylist.all());
                    prop_assert_eq!(w.queue.row_tables.policies.all(), plain.queue.row_tables.policies.all());
                    prop_assert_eq!(w.queue.audit_log().records(), plain.queue.audit_log().records());
                    prop_assert_eq!(w.queue.revocations().all(), plain.queue.revocations().all());
                    let table_rows = |w: &World| w.queue.row_tables.snapshot().flat_map(|chunk| chunk.rows).collect::<Vec<_>>();
                    prop_assert_eq!(table_rows(&w), table_rows(&plain));
                    let step: Vec<MessageId> = plain.queue.ids(Some(id(3)), 4);
                    prop_assert_eq!(w.queue.ids(Some(id(3)), 4), step);
                }
            }
        }
}
