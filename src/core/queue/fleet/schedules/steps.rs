//! The steps of a scheduled fleet. Each decision is the queue's; these only carry requests about.

use std::time::Duration;

use super::{Fleet, Owing};
use crate::queue::answer::CommandResult;
use crate::queue::fixture::envelope;
use crate::queue::fleet::{
    ClusterNumber, ClusterState, Custody, Finding, FleetCommand, Listed, Owed, SharedRow, Update, Verdict,
};
use crate::queue::message::{Envelope, Message};
use crate::queue::pieces::PieceRef;
use crate::queue::settlement::{DeliveryStatus, Dsn, RecipientOutcome};
use crate::queue::{Command, MessageId};

const PIECE: PieceRef = PieceRef { bytes: 7, digest: 1 };
const LEASE: Duration = Duration::from_secs(10);

/// A message that is committed and not yet placed.
pub(super) struct Sending {
    pub(super) home: ClusterNumber,
    pub(super) id: MessageId,
    envelope: Envelope,
    size: u64,
    custody: Option<Custody>,
}

/// A request on the link.
#[derive(Clone)]
#[expect(clippy::large_enum_variant, reason = "a run has few")]
pub(super) enum Request {
    /// A whole message with its DSNs' ids. `client_at` is the cluster whose client waits for it.
    Copy {
        row: SharedRow,
        notices: Vec<MessageId>,
        from: ClusterNumber,
        client_at: Option<ClusterNumber>,
    },
    Update {
        update: Update,
        from: ClusterNumber,
    },
}

impl Request {
    pub(super) fn pending(&self) -> Vec<Owing> {
        let row: &SharedRow = match self {
            Request::Copy { row, .. } => row,
            Request::Update { update: Update::Put { row, .. }, .. } => row,
            Request::Update { .. } => return Vec::new(),
        };
        let recipients = (0..).zip(&row.envelope.recipients);
        recipients.filter(|(_, it)| !it.state.is_settled()).map(|(n, _)| (row.id, n)).collect()
    }

    pub(super) fn orphan(&mut self, victim: ClusterNumber) {
        if let Request::Copy { client_at, .. } = self {
            client_at.take_if(|home| *home == victim);
        }
    }
}

/// Returns the pieces of a message of `size` bytes; none for a small one.
fn pieces_of(size: u64) -> Vec<PieceRef> {
    if size == 14 { vec![PIECE; 2] } else { Vec::new() }
}

impl Fleet {
    fn new_message(&mut self, at: ClusterNumber, recipients: u16) -> (MessageId, Envelope) {
        let id = MessageId::new(self.sites[&at].queue().now(), at.into(), 0, self.accepted_at.len() as u16);
        self.accepted_at.insert(id, (self.now, recipients));
        let arrival_unix_s = (self.now - self.began).as_secs();
        (id, Envelope { arrival_unix_s, ..envelope(recipients.into()) })
    }

    pub(super) fn accept(&mut self, home: ClusterNumber) {
        let (id, envelope) = self.new_message(home, 2);
        let size = [5, 5, 14][self.below(3)];
        let site = self.site(home);
        let pieces = pieces_of(size);
        (0..)
            .zip(&pieces)
            .for_each(|(seq, piece)| drop(site.commit(Command::Piece { id, seq, piece: *piece }, 7)));
        let body_bytes = if pieces.is_empty() { 5 } else { 0 };
        let custody =
            match site.commit(Command::Accept { id, envelope: envelope.clone(), size, pieces }, body_bytes) {
                CommandResult::Shared(custody) => Some(custody),
                CommandResult::Accepted => None,
                _ => return,
            };
        self.sending.push(Sending { home, id, envelope, size, custody });
    }

    /// The oldest client's node gets its receipt, or gives up and withdraws the message.
    pub(super) fn place_or_withdraw(&mut self) {
        if self.sending.is_empty() {
            return;
        }
        let Sending { home, id, envelope, size, custody } = self.sending.remove(0);
        let gives_up = self.below(3) == 0;
        let site = self.site(home);
        if gives_up && site.commit(Command::Withdraw { id }, 0) == CommandResult::Withdrawn {
            self.refused.insert(id);
            return;
        }
        site.placed = site.world.index;
        let Some(custody) = custody else {
            self.acknowledged.insert(id);
            return;
        };
        for keeper in site.fleet().keepers() {
            let row = SharedRow::accepted(id, envelope.clone(), size, custody);
            self.under_way.push((
                keeper,
                Request::Copy { row, notices: Vec::new(), from: home, client_at: Some(home) },
            ));
        }
    }

    fn own(&self, at: ClusterNumber) -> Vec<Owing> {
        let own = self.sites[&at].queue().page(None, 999).read();
        own.iter().flat_map(|it| it.unsettled().map(|n| (it.id, n))).collect()
    }

    pub(super) fn deliver_one(&mut self, at: ClusterNumber) {
        self.pick(self.own(at)).into_iter().for_each(|owing| self.deliver(at, owing));
    }

    pub(super) fn deliver_all(&mut self, at: ClusterNumber) {
        self.site(at).placed = self.sites[&at].world.index;
        for (id, n) in self.own(at) {
            self.site(at).commit(Command::Hold { recipients: vec![(id, vec![n])], is_held: false }, 0);
            self.deliver(at, (id, n));
        }
    }

    /// Hands a recipient off, bounces it or lets it expire, if the queue allows that.
    fn deliver(&mut self, at: ClusterNumber, (id, recipient): Owing) {
        let now = self.now;
        let site = self.site(at);
        let is_placed = |it: &Message| it.accepted.0 != site.world.term || it.accepted.1.0 <= site.placed;
        let is_due = |it: &Message| is_placed(it) && it.envelope.is_deliverable(recipient);
        if !site.queue().message(id).is_some_and(|it| is_due(&it)) || !site.queue().has_custody(id, now) {
            return;
        }
        site.world.queue.mark_opened(id);
        assert!(self.was_restored || !self.refused.contains(&id), "{id} was refused, and is delivered");
        let is_first = self.handed_off.insert((id, recipient));
        let is_excused = !self.is_strict && (self.was_restored || self.excused.contains(&(id, recipient)));
        assert!(is_first || is_excused, "recipient {recipient} of {id} is handed off twice");
        let mut status = DeliveryStatus::Delivered;
        let mut dsn = None;
        match self.notices.get(&id).copied() {
            None if self.below(3) == 0 => {
                let (notice, envelope) = self.new_message(at, 1);
                self.notices.insert(notice, (id, recipient));
                status = [DeliveryStatus::Failed, DeliveryStatus::Expired][self.below(2)].clone();
                dsn = Some(Dsn { id: notice, envelope });
            }
            reported => drop(self.served.insert(reported.unwrap_or((id, recipient)))),
        }
        let outcomes = vec![RecipientOutcome { id, recipient, status, reply: String::new() }];
        let body_bytes = dsn.as_ref().map_or(0, |_| 5);
        self.site(at).commit(Command::Settle { outcomes, dsn }, body_bytes);
    }

    pub(super) fn hold_one(&mut self, at: ClusterNumber) {
        let (Some((id, n)), is_held) = (self.pick(self.own(at)), self.below(2) == 0) else { return };
        self.site(at).commit(Command::Hold { recipients: vec![(id, vec![n])], is_held }, 0);
    }

    /// Returns the ids about which the leader at `at` may have something to tell.
    pub(super) fn known_ids(&self, at: ClusterNumber) -> Vec<MessageId> {
        let site = &self.sites[&at];
        site.rows().iter().map(|row| row.id).chain(site.settled.keys().copied()).collect()
    }

    pub(super) fn tell(&mut self, from: ClusterNumber, to: ClusterNumber, id: MessageId) {
        let site = self.site(from);
        let settled = site.settled.get(&id).copied();
        let placed = site.placed();
        if from != to
            && let Owed::Update(update) = site.world.queue.owed_to(to, id, settled, placed)
        {
            self.under_way.push((to, Request::Update { update, from }));
        }
    }

    fn send_whole(&mut self, from: ClusterNumber, to: ClusterNumber, id: MessageId) {
        let Some(site) = self.sites.get_mut(&from) else { return };
        let placed = site.placed();
        if let Some(row) = site.world.queue.release_row(id, placed) {
            let row = SharedRow::of(&row, site.queue().now());
            let notices = site.queue().waiting_notices(id);
            self.under_way.push((to, Request::Copy { row, notices, from, client_at: None }));
        }
    }

    pub(super) fn arrive(&mut self, (at, request): (ClusterNumber, Request)) {
        let Some(site) = self.sites.get_mut(&at) else { return };
        let (id, notices, from, client_at) = match &request {
            Request::Copy { row, notices, from, client_at } => (row.id, notices.clone(), *from, *client_at),
            Request::Update { update, from } => (update.id(), update.notices().to_vec(), *from, None),
        };
        let revision =
            |site: &super::Site| site.queue().row(id).and_then(|row| row.custody().map(Custody::revision));
        let before = revision(site);
        let result = match request {
            Request::Update { update, .. } => site.change(FleetCommand::Update(vec![update])),
            Request::Copy { row, notices, .. } => {
                let pieces = pieces_of(row.size);
                for (seq, piece) in (0..).zip(pieces.clone()) {
                    site.commit(Command::Fleet { change: FleetCommand::Piece { id, seq, piece } }, 7);
                }
                let body_bytes = if pieces.is_empty() { 5 } else { 0 };
                site.commit(
                    Command::Fleet { change: FleetCommand::Copy { row: row.into(), notices, pieces } },
                    body_bytes,
                )
            }
        };
        assert!(revision(site).is_none_or(|after| Some(after) >= before), "an old row of {id} has come back");
        match result {
            CommandResult::Kept(it) if it == [Verdict::Done] => {
                self.acknowledged.extend(client_at.map(|_| id))
            }
            CommandResult::Kept(it) if it == [Verdict::LacksContent] => self.send_whole(from, at, id),
            CommandResult::Kept(it) if it == [Verdict::LacksNotices] => {
                notices.into_iter().for_each(|notice| self.send_whole(from, at, notice));
            }
            other => assert_eq!(other, CommandResult::NoRoom),
        }
    }

    /// Has `home` check the copies of `keeper`.
    pub(super) fn compare(&mut self, home: ClusterNumber, keeper: ClusterNumber) {
        let copies = self.sites[&keeper].queue().copy_page(None, 999).read();
        for listed in copies.iter().filter_map(|it| Listed::of(it)).filter(|_| home != keeper) {
            let was_restored = self.was_restored;
            let site = self.site(home);
            match site.queue().check_listed(&listed) {
                Finding::Settled => drop(site.settled.insert(listed.id, listed.fingerprint)),
                Finding::Forgotten if listed.custody.epoch >= site.fleet().standing().epoch => {
                    assert!(was_restored, "{} passes for forgotten", listed.id);
                    let mut roster = site.fleet().roster.clone();
                    roster.close(home, listed.custody.epoch, None);
                    roster.set_state(home, ClusterState::Open);
                    site.change(FleetCommand::Merge(roster));
                }
                _ => {}
            }
        }
    }

    pub(super) fn ask_for_lease(&mut self, home: ClusterNumber, keeper: ClusterNumber) {
        let epoch = self.sites[&home].fleet().standing().epoch;
        let end = self.now + LEASE;
        if home != keeper && self.sites[&keeper].fleet().roster.standing(home).epoch <= epoch {
            self.site(home).world.queue.note_lease(epoch, end);
        }
    }

    /// Commits a roster. Before a closing, enough time passes for every lease to end.
    fn merge(&mut self, at: ClusterNumber, roster: super::Roster) {
        let known = self.sites[&at].fleet().roster.clone();
        if roster.members.iter().any(|(home, it)| it.standing.epoch > known.standing(*home).epoch) {
            self.pass(LEASE);
            self.excuse();
        }
        self.site(at).change(FleetCommand::Merge(roster));
    }

    pub(super) fn close(&mut self, keeper: ClusterNumber, home: ClusterNumber) {
        let mut roster = self.sites[&keeper].fleet().roster.clone();
        let standing = roster.standing(home);
        if keeper != home && standing.state != ClusterState::Lost && roster.members.contains_key(&home) {
            roster.close(home, standing.epoch, None);
            self.merge(keeper, roster);
        }
    }

    pub(super) fn gossip(&mut self, from: ClusterNumber, to: ClusterNumber) {
        self.merge(to, self.sites[&from].fleet().roster.clone());
    }

    /// Raises the watermarks of `keeper`, if it has all that `home` owes it.
    pub(super) fn vouch(&mut self, home: ClusterNumber, keeper: ClusterNumber) {
        let queue = self.sites[&home].queue();
        let kept = self.sites[&keeper].queue();
        let is_owed = |row: &Message| row.custody().is_some() && !queue.is_stranded(row);
        let has_all =
            queue.own_page(None, 999).read().iter().all(|row| !is_owed(row) || kept.has_row(row.id));
        let watermarks = queue.watermarks_to_offer();
        if home != keeper && has_all {
            self.site(keeper).change(FleetCommand::Watermarks(watermarks));
        }
    }

    /// Has the other clusters correct the rows that `heir` may adopt. Returns those that must wait for DSNs.
    fn correct(&mut self, heir: ClusterNumber) -> Vec<MessageId> {
        let mut waiting = Vec::new();
        for witness in self.living().into_iter().filter(|it| *it != heir) {
            if !self.is_strict && self.below(2) == 0 {
                continue;
            }
            let site = &self.sites[&heir];
            let listed = site.rows().into_iter().filter_map(|row| Listed::of(&row));
            let adoptable = listed.filter(|it| site.fleet().may_adopt(it.custody.home, it.custody.epoch));
            for update in
                Vec::from_iter(adoptable.filter_map(|it| self.sites[&witness].queue().correction_of(&it)))
            {
                let id = update.id();
                let result = self.site(heir).change(FleetCommand::Update(vec![update]));
                waiting.extend((result == CommandResult::Kept(vec![Verdict::LacksNotices])).then_some(id));
            }
        }
        waiting
    }

    /// Fences what both keepers have closed, shares, and tries to adopt every row.
    pub(super) fn sweep(&mut self, at: ClusterNumber) {
        let fleet = self.sites[&at].fleet().clone();
        for (home, member) in &fleet.roster.members {
            let below = member.standing.epoch;
            let has_closed =
                |it| self.sites.get(&it).is_some_and(|it| it.fleet().roster.standing(*home).epoch >= below);
            if fleet.keepers().into_iter().filter(|witness| witness != home).all(has_closed) {
                self.site(at).change(FleetCommand::Fence { home: *home, below });
            }
        }
        let waiting = self.correct(at);
        let nonce = self.below(1 << 30) as u64;
        let site = self.site(at);
        let ids = Vec::from_iter(site.rows().iter().map(|row| row.id).filter(|id| !waiting.contains(id)));
        site.change(FleetCommand::Share { ids: ids.clone(), nonce });
        site.change(FleetCommand::Adopt { ids, nonce });
        for message in site.queue().page(None, 999).read() {
            let Some(custody) = message.custody().filter(|it| it.adoptions > 0) else { continue };
            // Two clusters count as the heir while they differ on whether the first one is lost.
            if *self.heirs.entry((message.id, custody.adoptions)).or_insert(at) != at {
                self.excused.extend([(message.id, 0), (message.id, 1)]);
            }
        }
    }
}
