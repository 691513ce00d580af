//! Lets a leader omit a body from the append to the follower that has forwarded it.
//!
//! | step | node | |
//! | --- | --- | --- |
//! | 1 | follower | keeps the body under its command in [`KeptBodies`], and forwards both |
//! | 2 | leader | notes command and follower in [`Forwarders`], until it answers |
//! | 3 | leader | sends that follower the command, with only the body's length and CRC |
//! | 4 | follower | puts the body back before Raft sees the entry |
//!
//! A follower that lacks the body ends the connection. A note is used once, so the leader then
//! sends the whole entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Instant;

use bytes::Bytes;
use openraft::EntryPayload;

use super::frame::OmittedBody;
use crate::clock;
use crate::limits::APPEND_TIMEOUT;
use crate::raft::types::{Entry, Proposal};
use crate::sync::lock;

/// Length from which omitting a body costs less than sending it.
const BODY_BYTES_MIN: usize = 2048;
/// Most bodies that are kept after the leader's answer, which can overtake the append.
const ANSWERED_MAX: usize = 256;
/// Most bytes of those bodies.
const ANSWERED_BYTES_MAX: usize = 16 << 20;

fn is_worth_omitting(proposal: &Proposal) -> bool {
    proposal.body.len() >= BODY_BYTES_MIN
}

/// Returns the proposals among `entries`, each with its place there.
fn proposals(entries: &mut [Entry]) -> impl Iterator<Item = (u32, &mut Proposal)> {
    (0..).zip(entries).filter_map(|(place, entry)| match &mut entry.payload {
        EntryPayload::Normal(proposal) => Some((place, proposal)),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    })
}

/// Runs its function when it is dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// At a leader: the commands that followers are waiting for, each with the follower's id.
#[derive(Default)]
pub(crate) struct Forwarders(Mutex<BTreeSet<(u64, Bytes)>>);

impl Forwarders {
    /// Notes that node `from` has forwarded `proposal`, until the result is dropped.
    pub(super) fn note<'a>(&'a self, from: u64, proposal: &Proposal) -> impl Drop + use<'a> {
        let key = (from, proposal.command.clone());
        lock(&self.0).insert(key.clone());
        OnDrop(move || _ = lock(&self.0).remove(&key))
    }

    /// True if node `id` may wait for an entry that it has not been sent yet.
    pub(super) fn is_waiting(&self, id: u64) -> bool {
        lock(&self.0).range((id, Bytes::new())..).next().is_some_and(|(from, _)| *from == id)
    }

    /// Takes the bodies that node `to` has out of `entries`.
    pub(super) fn omit_bodies(&self, to: u64, entries: &mut [Entry]) -> Vec<OmittedBody> {
        let is_kept =
            |it: &Proposal| is_worth_omitting(it) && lock(&self.0).remove(&(to, it.command.clone()));
        let kept = proposals(entries).filter(|(_, proposal)| is_kept(proposal));
        kept.map(|(place, proposal)| OmittedBody::of(place, &std::mem::take(&mut proposal.body))).collect()
    }
}

/// At a follower: the bodies that it has forwarded, until their entries arrive.
#[derive(Default)]
pub(crate) struct KeptBodies(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// The bodies of unanswered proposals, by command. Their proposers hold them anyway.
    waiting: BTreeMap<Bytes, Bytes>,
    /// Answered proposals, oldest first, each with the time until which it is kept.
    answered: VecDeque<(Proposal, Instant)>,
    answered_bytes: usize,
}

impl Kept {
    fn take(&mut self, command: &Bytes) -> Option<Bytes> {
        self.waiting.remove(command).or_else(|| {
            let place = self.answered.iter().position(|(it, _)| it.command == *command)?;
            self.take_answered(place)
        })
    }

    fn take_answered(&mut self, place: usize) -> Option<Bytes> {
        let (Proposal { body, .. }, _) = self.answered.remove(place)?;
        self.answered_bytes -= body.len();
        Some(body)
    }

    fn answer(&mut self, command: &Bytes, now: Instant) {
        let Some((command, body)) = self.waiting.remove_entry(command) else { return };
        self.answered_bytes += body.len();
        self.answered.push_back((Proposal::new(command, body), now + APPEND_TIMEOUT));
        self.expire(now);
    }

    fn expire(&mut self, now: Instant) {
        while self.answered_bytes > ANSWERED_BYTES_MAX
            || self.answered.len() > ANSWERED_MAX
            || self.answered.front().is_some_and(|(_, until)| *until <= now)
        {
            self.take_answered(0);
        }
    }
}

impl KeptBodies {
    /// Keeps the body of `proposal`. The result must live until the leader's answer.
    pub(crate) fn keep<'a>(&'a self, proposal: &'a Proposal) -> Option<impl Drop + use<'a>> {
        is_worth_omitting(proposal).then(|| {
            lock(&self.0).waiting.insert(proposal.command.clone(), proposal.body.clone());
            OnDrop(move || lock(&self.0).answer(&proposal.command, clock::now()))
        })
    }

    /// Puts the `omitted` bodies back into `entries`, and forgets those that have come whole.
    ///
    /// # Errors
    /// If a body is not kept, or differs from the leader's.
    pub(super) fn restore(&self, entries: &mut [Entry], omitted: &[OmittedBody]) -> Result<(), String> {
        let mut omitted = omitted.iter().peekable();
        for (place, proposal) in proposals(entries) {
            if let Some(wanted) = omitted.next_if(|it| it.place == place) {
                let body = lock(&self.0).take(&proposal.command);
                let body = body.filter(|body| OmittedBody::of(place, body) == *wanted);
                let body = body.ok_or("the leader has omitted a body that is not kept here")?;
                // The proposer's may be part of a larger buffer, which the log's cache must not pin.
                proposal.body = Bytes::copy_from_slice(&body);
            } else if is_worth_omitting(proposal) {
                lock(&self.0).take(&proposal.command);
            }
        }
        omitted.next().map_or(Ok(()), |_| Err("an omitted body belongs to no entry".into()))
    }

    /// Forgets the bodies whose entries have not come in time.
    pub(crate) fn expire(&self) {
        lock(&self.0).expire(clock::now());
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, LogPosition, Term};

    use super::*;
    use crate::raft::types::log_id;

    fn proposal(command: &str, fill: u8) -> Proposal {
        Proposal::new(command.to_owned().into(), vec![fill; BODY_BYTES_MIN].into())
    }

    /// A blank entry, and then one for each proposal.
    fn entries(proposals: &[&Proposal]) -> Vec<Entry> {
        let payloads = proposals.iter().map(|it| EntryPayload::Normal((*it).clone()));
        let at = |index| log_id(LogPosition { term: Term(1), index: LogIndex(index) });
        let all = (1..).zip([EntryPayload::Blank].into_iter().chain(payloads));
        all.map(|(index, payload)| Entry { log_id: at(index), payload }).collect()
    }

    #[test]
    fn only_the_forwarder_gets_an_entry_without_its_body_and_only_once() {
        let leader = Forwarders::default();
        let follower = KeptBodies::default();
        let own = proposal("own", 1);
        let other = proposal("other", 2);
        let answered = proposal("answered", 3);
        let _guards = (follower.keep(&own), leader.note(2, &own), leader.note(3, &other));
        drop((follower.keep(&answered), leader.note(2, &answered)));
        let whole = entries(&[&other, &own, &answered]);
        let mut sent = whole.clone();
        let omitted = leader.omit_bodies(2, &mut sent);
        assert_eq!(omitted, [OmittedBody::of(2, &own.body)]);
        assert_ne!(sent, whole);
        assert_eq!((follower.restore(&mut sent, &omitted), &sent), (Ok(()), &whole));
        assert_eq!(leader.omit_bodies(2, &mut sent), []);
        let kept = lock(&follower.0);
        assert_eq!((kept.waiting.len(), kept.answered.len(), kept.answered_bytes), (0, 0, 0));
    }

    #[test]
    fn p1_no_entry_gets_a_body_other_than_the_leaders() {
        let leaders = proposal("a", 1);
        let longer = Bytes::from(vec![1; BODY_BYTES_MIN + 1]);
        let without = Proposal { body: Bytes::new(), ..leaders.clone() };
        let restores = |kept: &Proposal, place| {
            let follower = KeptBodies::default();
            // The answer has overtaken the append.
            drop(follower.keep(kept));
            follower.restore(&mut entries(&[&without]), &[OmittedBody::of(place, &leaders.body)]).is_ok()
        };
        assert!(restores(&leaders, 1));
        for kept in [proposal("b", 1), proposal("a", 2), Proposal { body: longer, ..leaders.clone() }] {
            assert!(!restores(&kept, 1), "{kept:?}");
        }
        assert!(!restores(&leaders, 0) && !restores(&leaders, 2));
    }

    #[test]
    fn answered_bodies_are_bounded_in_number_bytes_and_time() {
        let mut kept = Kept::default();
        let now = clock::now();
        for (bytes, most) in [(BODY_BYTES_MIN, ANSWERED_MAX), (ANSWERED_BYTES_MAX / 4, 4)] {
            let body = Bytes::from(vec![0; bytes]);
            for command in (0..=most).map(|n| Bytes::from(n.to_string())) {
                kept.waiting.insert(command.clone(), body.clone());
                kept.answer(&command, now);
            }
            assert_eq!((kept.answered.len(), kept.take(&"0".into())), (most, None));
            kept.expire(now + APPEND_TIMEOUT);
            assert_eq!((kept.answered.len(), kept.answered_bytes), (0, 0));
        }
    }
}
