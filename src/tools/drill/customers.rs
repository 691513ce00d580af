//! Pure. Counts customers' mail during a drill, from the nodes' trace journals and the ledger.
//!
//! A hand-off is repeated if the journals have two for one recipient of one message. A leader that
//! crashes cannot record its last hand-offs, so their repeats can only be bounded.
//!
//! So `leader-crash` bounds the duplicates, while `isolate-leader` and `freeze` count them. The
//! report has only these counts, as `customer_mail` in JSON:
//!
//! * `accepted`, `delivered`, `deferred`, `bounced`: messages; one can count for several results.
//! * `lost`: messages that have dropped out of the balance.
//! * `twice`: repeated hand-offs. If a record is missing, this is a minimum, or unknown.
//! * `twice_max`: two for each connection that a failed leader had at one time, and none for a
//!   planned handover. A takeover adds the deliveries of the last second, and in `run-alone` those
//!   of the wait for second copies.
//! * `possibly_twice`: hand-offs without a reply, and two for each connection of a crashed leader.
//!   It is unknown if a datacenter crashed while mail flowed.

use std::collections::BTreeSet;

use holdfast_control::operations::drill::mail::{MailStep, NodeMail, Outcome};
use holdfast_core::text::counted;
use serde::Serialize;

use super::failovers::Failover;
use super::history::{Balance, Evidence, FaultRecord, History, Setup};

/// P4: the duplicates that a failed leader may cause on each of its connections.
const DUPLICATES_PER_CONNECTION: u64 = 2;
/// P4: the time whose deliveries a takeover may repeat, if both keepers take part.
const TAKE_OVER_REPEATS_MS: u64 = 1000;

/// All mail but the drill's own, in messages. `None` is unknown.
#[derive(Debug, Default, Serialize)]
pub(super) struct CustomerMail {
    pub(super) accepted: Option<u64>,
    /// Messages that a host took for some recipient.
    pub(super) delivered: Option<u64>,
    pub(super) deferred: Option<u64>,
    pub(super) bounced: Option<u64>,
    /// Messages that the ledger no longer accounts for.
    pub(super) lost: Option<u64>,
    /// Hand-offs that repeated an earlier one.
    pub(super) twice: Option<u64>,
    /// The most that P4 allows of `twice`, for the failures that the drill saw.
    pub(super) twice_max: u64,
    /// The most further repeats, of hand-offs whose reply is not on record.
    pub(super) possibly_twice: Option<u64>,
    /// True if a leader crashed while it may have been handing off customers' mail.
    #[serde(skip)]
    has_unrecorded: bool,
    /// The reasons why these numbers show nothing, or not everything.
    #[serde(skip)]
    pub(super) limits: Vec<String>,
}

impl CustomerMail {
    pub(super) fn count(
        setup: &Setup,
        history: &History,
        evidence: &Evidence,
        failovers: &[Failover],
    ) -> Self {
        if evidence.interrupted.is_some() {
            return CustomerMail {
                limits: vec!["the drill did not run to its end".into()],
                ..Self::default()
            };
        }
        let read = |node| evidence.mail.get(&node)?.as_ref().ok();
        let mut limits = Vec::from_iter(setup.members.iter().filter_map(|member| {
            let why = match evidence.mail.get(&member.id) {
                Some(Ok(mail)) => mail.why_incomplete.clone()?,
                Some(Err(why)) => format!("did not list it ({why})"),
                None => "was not asked".into(),
            };
            Some(format!("{} {why}", setup.node_name(member.id)))
        }));
        let records = Vec::from_iter(evidence.mail.values().flatten());
        let is_whole = limits.is_empty();
        // With a record missing, a count is only a minimum, and 0 says nothing.
        let known = |count: u64| (is_whole || count > 0).then_some(count);
        let messages = |outcomes: &[Outcome]| {
            BTreeSet::from_iter(steps(&records, outcomes).map(|step| step.message)).len() as u64
        };
        let delivered = messages(&[Outcome::Delivered]);
        let unanswered = messages(&[Outcome::Unanswered]);
        let mut unrecorded = 0;
        if is_whole && delivered + unanswered == 0 {
            limits.push("none was delivered during the drill".into());
        } else {
            for crash in failovers.iter().filter(|it| read(it.node).is_some_and(|mail| mail.has_crashed)) {
                unrecorded += DUPLICATES_PER_CONNECTION * crash.connections;
                let node = setup.node_name(crash.node);
                limits.push(format!("{node} crashed before it could record its last deliveries"));
            }
        }
        let taken_over = Vec::from_iter(history.faults.iter().filter(|_| !setup.datacenters.is_empty()));
        let connections: u64 = failovers.iter().map(|it| it.connections).sum();
        CustomerMail {
            accepted: known(messages(&[Outcome::Accepted])),
            delivered: known(delivered),
            deferred: known(messages(&[Outcome::Deferred, Outcome::Unanswered])),
            bounced: known(messages(&[Outcome::Bounced])),
            lost: lost(setup, evidence),
            twice: known(repeats(&records)).filter(|twice| *twice > 0 || unrecorded == 0),
            twice_max: DUPLICATES_PER_CONNECTION * connections
                + taken_over.iter().map(|crash| last_hand_offs(crash, evidence)).sum::<u64>(),
            // An heir also repeats hand-offs that were committed, and connections do not bound those.
            possibly_twice: (is_whole && (unrecorded == 0 || taken_over.is_empty()))
                .then_some(unanswered + unrecorded),
            has_unrecorded: unrecorded > 0,
            limits,
        }
    }

    /// True if more hand-offs were repeated than P4 allows.
    pub(super) fn exceeds_bound(&self) -> bool {
        self.twice > Some(self.twice_max)
    }

    /// Words the repeats, if there were any or may have been.
    pub(super) fn repeats_in_words(&self) -> Option<String> {
        let twice = self.twice.unwrap_or(0);
        let possibly = self.possibly_twice.unwrap_or(0);
        let side = if self.exceeds_bound() { "above" } else { "within" };
        let seen =
            format!("recipients got {}, {side} the bound of {}", counted(twice, "duplicate"), self.twice_max);
        match (twice, possibly) {
            (0, 0) => self.has_unrecorded.then(|| "recipients may have got duplicates".into()),
            (0, _) => Some(format!("recipients may have got up to {}", counted(possibly, "duplicate"))),
            (_, 0) if self.has_unrecorded => Some(format!("{seen}, and possibly more")),
            (_, 0) => Some(seen),
            _ => Some(format!("{seen}, and possibly up to {possibly} more")),
        }
    }

    /// Returns each figure's label and value, and whether it is alarming.
    pub(super) fn rows(&self) -> [(&'static str, String, bool); 7] {
        let count = |count: Option<u64>| count.map_or("unknown".into(), |count| count.to_string());
        [
            ("accepted", count(self.accepted), false),
            ("delivered", count(self.delivered), false),
            ("deferred", count(self.deferred), false),
            ("bounced", count(self.bounced), false),
            ("lost", count(self.lost), self.lost > Some(0)),
            ("delivered twice", count(self.twice), self.exceeds_bound()),
            ("possibly twice, at most", count(self.possibly_twice), false),
        ]
    }
}

fn steps<'a>(records: &'a [&NodeMail], outcomes: &'a [Outcome]) -> impl Iterator<Item = &'a MailStep> {
    records.iter().flat_map(|mail| &mail.steps).filter(|step| outcomes.contains(&step.outcome))
}

/// Counts the repeated hand-offs. One for several recipients counts once, as it does in P4.
fn repeats(records: &[&NodeMail]) -> u64 {
    let mut copies =
        Vec::from_iter(steps(records, &[Outcome::Delivered]).map(|it| (it.message, it.recipient)));
    copies.sort_unstable();
    let of_message = |copies: &[(u64, u64)]| {
        copies.chunk_by(|a, b| a == b).map(|of_recipient| of_recipient.len() as u64 - 1).max().unwrap_or(0)
    };
    copies.chunk_by(|a, b| a.0 == b.0).map(of_message).sum()
}

/// Counts the messages that crashed datacenters handed off too late to tell their heir.
fn last_hand_offs(crash: &FaultRecord, evidence: &Evidence) -> u64 {
    let Some(began_ms) = crash.began_ms else { return 0 };
    let known_until_ms = crash.copied_until_ms.unwrap_or(began_ms);
    let window = known_until_ms.saturating_sub(TAKE_OVER_REPEATS_MS)..crash.ended_ms.unwrap_or(u64::MAX);
    let records = Vec::from_iter(crash.nodes.iter().filter_map(|node| evidence.mail.get(node)).flatten());
    let last = steps(&records, &[Outcome::Delivered]).filter(|step| window.contains(&step.at_ms));
    BTreeSet::from_iter(last.map(|step| step.message)).len() as u64
}

/// Counts the messages that have dropped out of the balance during the drill, in all clusters.
fn lost(setup: &Setup, evidence: &Evidence) -> Option<u64> {
    let missing = |balances: &[Balance]| balances.iter().map(Balance::missing).max();
    let of_cluster = |setup: &Setup, evidence: &Evidence| {
        Some(missing(&evidence.after)?.saturating_sub(missing(&setup.before)?))
    };
    match setup.datacenters.as_slice() {
        [] => of_cluster(setup, evidence),
        all => all.iter().zip(&evidence.datacenters).map(|((_, setup), own)| of_cluster(setup, own)).sum(),
    }
}
