//! Pure. Gives each record to its owners. The same rounds always give the same rows.
//!
//! | record | owners |
//! | --- | --- |
//! | of mail that a customer sends | that customer alone |
//! | names recipients | the owner of each, who sees only its own |
//! | a connection, and the start of its attempts | those of these attempts |
//! | a notice, an expiry, a pause | the message's only owner, or those of the bounces beside it |
//! | arrival, copies | those of the envelope |
//! | settlement, erasure | all who own a record of the message |
//!
//! Other nodes write settlement and erasure, so these wait a round, or a minute for the envelope.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::figures::{Figures, NO_TLS, Setting};
use super::follower::{Cursors, Round};
use super::row::{SERVICE, Sorted};
use super::tail::{Frame, NodeGap};
use crate::mail_event::{Kind, MailEvent, Owners, Record, Status};
use crate::trace::look::Look;
use crate::trace::scope::{Scope, Sight};
use crate::trace::statement::Time;
use crate::trace::uptime::Uptime;
use crate::trace::wording;

const WAIT_MS: u64 = 60_000;
/// Most waiting records. Beyond them none waits for its envelope.
const WAITING_MAX: usize = 200_000;
/// Most open messages. The erasures of further ones go to the service.
const MESSAGES_MAX: usize = 12_000_000;
const GAPS_MAX: usize = 10_000;
/// Days without a record after which a settled message is forgotten, and any other.
const OPEN_DAYS: (u64, u64) = (7, 100);

/// Owners, each with its number of recipients in the envelope.
type Shares = Vec<(String, usize)>;

/// A message that is not yet erased everywhere.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Open {
    shares: Shares,
    has_envelope: bool,
    last_day: u64,
    settled_ms: Option<u64>,
    /// The members at the settlement, each with the time of its erasure.
    erased_ms: Vec<(u64, Option<u64>)>,
}

impl Open {
    /// Lists the members without an erasure, apart from those that came after the settlement.
    fn unerased(&self, newcomers: &Newcomers) -> Vec<u64> {
        let came_later = |node| newcomers.get(node).is_some_and(|first| Some(*first) > self.settled_ms);
        self.erased_ms.iter().filter(|it| it.1.is_none() && !came_later(&it.0)).map(|it| it.0).collect()
    }

    fn add_if_unconfirmed(&self, id: &str, newcomers: &Newcomers, figures: &mut Figures) {
        let nodes = self.unerased(newcomers);
        if let Some(ms) = self.settled_ms.filter(|_| !self.shares.is_empty() && !nodes.is_empty()) {
            figures.unconfirmed.add(&[&Time(ms), &id, &wording::nodes(&nodes)]);
        }
    }
}

/// The nodes whose journal is known from its first file on, each with the time at which that began.
type Newcomers = BTreeMap<u64, u64>;

/// All that later rounds depend on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Splitter {
    /// The positions after the last round.
    pub cursors: Cursors,
    /// The time of the last round.
    pub until: Time,
    /// The beginning of each node's records.
    pub begins: BTreeMap<u64, Time>,
    /// The newest gaps.
    pub gaps: BTreeSet<NodeGap>,
    /// The seconds in which some node took mail.
    pub uptime: Uptime,
    erase_within_ms: u64,
    /// The latest beginning of a journal that lacked its first file.
    expired_before: Option<Time>,
    /// The nodes whose leaving is among the gaps.
    departed: BTreeSet<u64>,
    #[serde(default)]
    newcomers: Newcomers,
    messages: BTreeMap<String, Open>,
    /// Node, place and text of records whose owners may not all be known.
    waiting: Vec<(u64, String, String)>,
}

fn or_service(owner: &str) -> &str {
    if owner.is_empty() { SERVICE } else { owner }
}

/// Lists the owners that a record names itself, once for each recipient.
fn named<'a>(record: &Record<'a>) -> Vec<&'a str> {
    match record.owners.sender() {
        Some((customer, _)) => vec![or_service(customer)],
        None if record.owners.0.is_empty() => {
            Vec::from_iter(record.kind().names_recipients().then_some(SERVICE))
        }
        None => record.owners.of_recipients().map(or_service).collect(),
    }
}

fn ends_message(kind: Kind) -> bool {
    matches!(kind, Kind::Removed | Kind::CopyDropped | Kind::Erased)
}

impl Splitter {
    /// Returns the time from which no node's records had expired when they were first read.
    pub fn since(&self) -> Option<Time> {
        self.begins.values().min().copied().max(self.expired_before)
    }

    /// True if no node has recorded the message's settlement.
    pub fn is_queued(&self, id: &str) -> bool {
        self.messages.get(id).is_some_and(|it| it.settled_ms.is_none())
    }

    /// Sorts a round's records into `out`.
    pub fn apply(&mut self, round: &Round, out: &mut Sorted) {
        self.until = round.until;
        self.erase_within_ms = round.erase_within_ms;
        self.uptime.merge(&round.uptime);
        for frame in round.frames.iter().filter(|it| !it.of_refusals) {
            let (number, begun) = frame.cursor.file;
            self.begins.entry(frame.node).or_insert_with(|| {
                self.expired_before = self.expired_before.max((number > 1).then_some(Time(begun)));
                Time(begun)
            });
            if number == 1 {
                self.newcomers.entry(frame.node).or_insert(begun);
            }
            Record::all(&frame.records)
                .for_each(|(record, _)| self.learn(&record, frame.node, &round.members));
        }
        self.release(self.waiting.len() > WAITING_MAX, out);
        for frame in &round.frames {
            self.cursors.entry(frame.node).or_default()[usize::from(frame.of_refusals)] = frame.cursor;
            frame.gap.iter().for_each(|gap| self.add_gap(gap.clone(), out));
            self.sort(frame, out);
        }
        for (node, [cursor, _]) in self.cursors.clone() {
            if !round.members.contains(&node) && self.departed.insert(node) {
                let from = Time(cursor.seen_ms);
                let cause = "it left the cluster".into();
                self.add_gap(NodeGap { from, to: round.until.max(from), node, cause }, out);
            }
        }
    }

    fn add_gap(&mut self, gap: NodeGap, out: &mut Sorted) {
        // The service's day thereby gets an archive, which has the gap.
        out.day(SERVICE, gap.to);
        self.gaps.insert(gap);
        if self.gaps.len() > GAPS_MAX {
            self.gaps.pop_first();
        }
    }

    fn learn(&mut self, record: &Record<'_>, node: u64, members: &[u64]) {
        let kind = record.kind();
        let Some(id) = record.id().filter(|_| kind.names_recipients() || ends_message(kind)) else { return };
        if self.messages.len() >= MESSAGES_MAX && !self.messages.contains_key(id) {
            return;
        }
        let open = self.messages.entry(id.into()).or_default();
        let counts = kind == Kind::Envelope && !std::mem::replace(&mut open.has_envelope, true);
        // An unowned attempt gives the service no share in a customer's message.
        for owner in named(record).into_iter().filter(|it| *it != SERVICE || counts) {
            match open.shares.iter_mut().find(|share| share.0 == owner) {
                Some(share) => share.1 += usize::from(counts),
                None => open.shares.push((owner.into(), usize::from(counts))),
            }
        }
        open.last_day = Time(record.unix_ms).day();
        if ends_message(kind) {
            if open.settled_ms.is_none() {
                open.erased_ms = members.iter().map(|node| (*node, None)).collect();
            }
            open.settled_ms = Some(open.settled_ms.unwrap_or(u64::MAX).min(record.unix_ms));
            if let Some((_, erased)) =
                open.erased_ms.iter_mut().find(|it| kind == Kind::Erased && it.0 == node)
            {
                erased.get_or_insert(record.unix_ms);
            }
        }
    }

    /// Passes on the waiting records whose owners are known, or with `is_last` all.
    pub fn release(&mut self, is_last: bool, out: &mut Sorted) {
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|(node, place, text)| {
            let Some((record, _)) = Record::all(text).next() else { return false };
            let open = record.id().and_then(|id| self.messages.get(id));
            if !is_last
                && !open.is_some_and(|it| it.has_envelope)
                && self.until.0.abs_diff(record.unix_ms) < WAIT_MS
            {
                return true;
            }
            let first = open.filter(|it| it.erased_ms.contains(&(*node, Some(record.unix_ms))));
            let erasure_ms =
                first.and_then(|it| Some((record.unix_ms - it.settled_ms?, self.erase_within_ms)));
            let owners = open.iter().flat_map(|it| &it.shares).map(|share| (&*share.0, share.1)).collect();
            emit(
                &record,
                owners,
                place,
                Setting {
                    time: Time(record.unix_ms),
                    node: *node,
                    tls: None,
                    is_from_panel: false,
                    erasure_ms,
                },
                out,
            );
            false
        });
        self.waiting = waiting;
    }

    fn sort(&mut self, frame: &Frame, out: &mut Sorted) {
        let records = Vec::from_iter(Record::all(&frame.records));
        let mut tls = None;
        let mut from_panel = None;
        let node = frame.node;
        let (file, begun) = frame.cursor.file;
        let part = if frame.of_refusals { "refusals" } else { "trace" };
        for (at, (record, text)) in records.iter().enumerate() {
            let time = Time(record.unix_ms);
            let place = format!("{node}/{part}/{file}-{begun}/{}.{at}", frame.cursor.frames.0);
            if let Some(look) = Look::parse(record.line) {
                let owner = look.customer.as_deref().unwrap_or(SERVICE);
                out.day(owner, time).figures.measure_look(time, &look);
                out.add(owner, time, ("look", &place), json!(look));
                continue;
            }
            if record.kind() == Kind::Connection
                && let Some(MailEvent::Connection { tls: session, .. }) = record.event()
            {
                tls = Some((record.id(), session.unwrap_or(NO_TLS)));
            }
            let tls = tls.filter(|it| it.0 == record.id()).map(|it| it.1);
            if record.kind() == Kind::CreatedByPanel {
                from_panel = Some(record.id());
            }
            let is_from_panel = from_panel == Some(record.id());
            match self.owners_of(&records, at) {
                Some(owners) => emit(
                    record,
                    owners,
                    &place,
                    Setting { time, node, tls, is_from_panel, erasure_ms: None },
                    out,
                ),
                None => self.waiting.push((node, place, (*text).into())),
            }
        }
    }

    /// Applies the table. Returns each owner with its number of recipients; `None` if the record must wait.
    fn owners_of<'a>(
        &'a self,
        records: &[(Record<'a>, &str)],
        at: usize,
    ) -> Option<BTreeMap<&'a str, usize>> {
        let record = &records[at].0;
        let kind = record.kind();
        let open = record.id().and_then(|id| self.messages.get(id));
        let shares = open.map_or(&[][..], |it| &it.shares);
        let only = if let [(only, _)] = shares { Some(only.as_str()) } else { None };
        let is_beside = |it: &&Record<'_>| it.id() == record.id();
        let following = || records[at + 1..].iter().map(|it| &it.0).take_while(is_beside);
        let of_result = |it: &Record<'a>| match only {
            // Mail that was returned after its domain's removal has reached nobody else.
            Some(only)
                if it.owners.0.is_empty()
                    && matches!(
                        it.event(),
                        Some(
                            MailEvent::Attempt { relay: None, .. }
                                | MailEvent::OperatorAct { .. }
                                | MailEvent::LeftQuarantine { .. }
                        )
                    ) =>
            {
                vec![only]
            }
            _ => named(it),
        };
        let attempts = || {
            following()
                .skip_while(|it| it.kind() == Kind::Connection)
                .take_while(|it| it.kind() == Kind::Attempt)
        };
        let owners = match kind {
            _ if ends_message(kind) => return None,
            _ if kind.names_recipients() || !record.owners.0.is_empty() => of_result(record),
            Kind::Active | Kind::Connection if attempts().next().is_some() => {
                attempts().flat_map(of_result).collect()
            }
            Kind::Notice | Kind::Expired if only.is_none() => {
                let beside =
                    records[..at].iter().rev().map(|it| &it.0).take_while(is_beside).chain(following());
                beside
                    .filter(|it| {
                        matches!(it.event(), Some(MailEvent::Attempt { status: Status::Bounced, .. }))
                    })
                    .flat_map(named)
                    .collect()
            }
            Kind::Notice
            | Kind::Expired
            | Kind::Connection
            | Kind::Paused
            | Kind::NoticeDiscarded
            | Kind::NoticeWithheld
            | Kind::Other => Vec::from_iter(only),
            _ => open
                .filter(|it| it.has_envelope)?
                .shares
                .iter()
                .filter(|it| it.1 > 0)
                .map(|it| &*it.0)
                .collect(),
        };
        Some(
            owners
                .into_iter()
                .map(|owner| (owner, shares.iter().find(|it| it.0 == owner).map_or(0, |it| it.1)))
                .collect(),
        )
    }

    /// Forgets the messages that are erased everywhere, or long silent.
    pub fn sweep(&mut self, out: &mut Sorted) {
        let waited_for =
            BTreeSet::from_iter(self.waiting.iter().filter_map(|it| Record::all(&it.2).next()?.0.id()));
        self.messages.retain(|id, open| {
            let silent_days = self.until.day().saturating_sub(open.last_day);
            let Some(settled) = open.settled_ms.map(Time) else { return silent_days <= OPEN_DAYS.1 };
            let is_open = !open.unerased(&self.newcomers).is_empty() && silent_days <= OPEN_DAYS.0;
            if is_open || self.until.0 < settled.0 + WAIT_MS || waited_for.contains(&**id) {
                return true;
            }
            if !open.unerased(&self.newcomers).is_empty() {
                for owner in BTreeSet::from_iter(open.shares.iter().map(|it| &*it.0).chain([SERVICE])) {
                    open.add_if_unconfirmed(id, &self.newcomers, &mut out.day(owner, settled).figures);
                }
            }
            false
        });
    }

    /// Adds the open messages of `owner` that were settled on `days` and should be erased by now.
    pub fn add_unconfirmed(&self, owner: &str, days: &RangeInclusive<u64>, figures: &mut Figures) {
        for (id, open) in &self.messages {
            let is_due = |ms| days.contains(&Time(ms).day()) && ms + self.erase_within_ms < self.until.0;
            if open.settled_ms.is_some_and(is_due)
                && (owner == SERVICE || open.shares.iter().any(|it| it.0 == owner))
            {
                open.add_if_unconfirmed(id, &self.newcomers, figures);
            }
        }
    }

    /// Lists the gaps that touch `days`.
    pub fn gaps_on(&self, days: &RangeInclusive<u64>) -> Vec<NodeGap> {
        self.gaps
            .iter()
            .filter(|gap| gap.from.day() <= *days.end() && gap.to.day() >= *days.start())
            .cloned()
            .collect()
    }
}

/// Writes a record once for each owner, as that owner may see it.
fn emit(
    record: &Record<'_>,
    mut owners: BTreeMap<&str, usize>,
    place: &str,
    setting: Setting<'_>,
    out: &mut Sorted,
) {
    let (Some(whole), Setting { time, node, .. }) = (record.event(), setting) else { return };
    out.day(SERVICE, time).figures.measure(&whole, setting);
    if owners.is_empty() {
        owners.insert(SERVICE, 0);
    }
    for (owner, count) in owners {
        let mut event = whole.clone();
        if owner != SERVICE {
            out.day(owner, time).figures.measure(&whole, setting);
            let scope = Scope { customer: owner.into(), ..Scope::default() };
            let assigned = format!("@{owner}");
            let owners = if record.owners.0.is_empty() { Owners(&assigned) } else { record.owners };
            // Stories leave some kinds out. These have come here as the owner's alone.
            event = Sight { scope: &scope, mailbox_of: &|_| None }
                .narrow(event, owners)
                .unwrap_or_else(|| whole.clone());
        }
        match &mut event {
            MailEvent::Active { recipient_count, .. } if owner != SERVICE && record.owners.0.is_empty() => {
                *recipient_count = count.max(1)
            }
            MailEvent::Envelope { recipients, .. } if owner == SERVICE => {
                let mut owners = record.owners.of_recipients();
                recipients.retain(|_| owners.next().is_none_or(str::is_empty));
            }
            _ => {}
        }
        out.add_event(owner, (time, node, place), &event, record.owners);
    }
}
