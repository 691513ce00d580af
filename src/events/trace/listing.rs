//! Lists a customer's newest mail in one node's journal, as that node's part of a page.
//!
//! Messages are ordered by their arrival. A node that only delivered a message reckons its arrival
//! from the delay, so the message is found while the node that took it is away.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Instant;

use holdfast_core::queue::MessageId;
use serde::{Deserialize, Serialize};

use super::feed::Part;
use super::journal::{Journal, Window, joined};
use super::newest::{Newest, arrival};
use super::query::{Query, contains};
use super::refusal::Refusal;
use super::scope::Sight;
use super::statement::{Coverage, GapCause, Time};
use super::story::Outcome;
use crate::mail_event::{Act, Kind, MailEvent, Record, Status};

/// Longest time between an event and the writing of its record.
pub const WRITTEN_WITHIN_MS: u64 = 60_000;

/// A place in the list. Places sort oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// The arrival, or the refusal.
    pub time: Time,
    /// The queue id, or a digest of the refusal.
    pub name: String,
}

/// The part of the list that is wanted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Wanted {
    /// The text of a [`Query`]; empty for all mail.
    pub query: String,
    /// The only outcome.
    pub outcome: Option<Outcome>,
    /// True if only mail from the customer is wanted. Earlier versions ignore it.
    #[serde(default)]
    pub only_outgoing: bool,
    /// The oldest time.
    pub since: Time,
    /// The place below which the part begins.
    pub before: Place,
    /// The time above which an earlier search has read all records, if it ran out of time.
    pub read_above: Option<Time>,
    /// Most places.
    pub limit: usize,
}

/// One node's newest places.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Listed {
    /// The places, each with its refusal or else of a message. A message can have several.
    pub places: Vec<(Place, Option<Refusal>)>,
    /// The lowest place down to which this is all; `None` if there is nothing older.
    pub floor: Option<Place>,
    /// True if the search ran out of time.
    pub is_slow: bool,
    /// The time that the journal covers.
    pub coverage: Coverage,
    /// The beginning of its refusals.
    pub refusals_from: Option<Time>,
}

/// A listing in progress.
pub struct Search<'a> {
    sight: Sight<'a>,
    wanted: &'a Wanted,
    query: Option<Query>,
    is_queued: &'a dyn Fn(MessageId) -> bool,
    /// The newest places, and one more that shows that the list goes on.
    places: BTreeMap<Place, Option<Refusal>>,
}

impl<'a> Search<'a> {
    /// Begins a listing. `is_queued` tells if the cluster still has a message.
    pub fn new(sight: Sight<'a>, wanted: &'a Wanted, is_queued: &'a dyn Fn(MessageId) -> bool) -> Self {
        Search {
            sight,
            wanted,
            query: Query::parse_leniently(&wanted.query),
            is_queued,
            places: BTreeMap::new(),
        }
    }

    /// Returns the places. `unread` is the time up to which records were left unread for lack of time.
    pub fn finish(self, unread: Option<Time>) -> Listed {
        let Search { mut places, wanted, .. } = self;
        let is_cut = places.len() > wanted.limit && places.pop_first().is_some();
        let floor = unread.map(|time| Place { time, name: String::new() }.min(wanted.before.clone()));
        Listed {
            floor: floor.max(places.keys().next().filter(|_| is_cut).cloned()),
            places: places.into_iter().collect(),
            is_slow: unread.is_some(),
            ..Listed::default()
        }
    }

    /// True if enough places are later than `time`.
    fn has_passed(&self, time: Time) -> bool {
        self.places.len() > self.wanted.limit && self.places.keys().next().is_some_and(|it| time < it.time)
    }

    /// Reads a batch with no record after `written`. Breaks once such batches can add nothing.
    pub fn read(&mut self, written: Time, batch: &str) -> ControlFlow<()> {
        if self.has_passed(written) {
            return ControlFlow::Break(());
        }
        let customer = &self.sight.scope.customer;
        if contains(batch, customer) && self.query.as_ref().is_none_or(|query| query.may_match(batch)) {
            let records = Vec::from_iter(Record::all(batch).map(|(record, _)| record));
            let runs = records.chunk_by(|a, b| a.id() == b.id() && a.kind() != Kind::RefusedRecipient);
            runs.filter(|run| run.iter().any(|it| it.owners.0.contains(customer)))
                .for_each(|run| self.read_run(run));
        }
        ControlFlow::Continue(())
    }

    /// Reads records of one message that were written together, or one refusal.
    fn read_run(&mut self, run: &[Record<'_>]) {
        let may_be_outgoing =
            |it: &Record<'_>| it.owners.sender().is_some() || it.kind() == Kind::RefusedRecipient;
        if self.wanted.only_outgoing && !run.iter().any(may_be_outgoing) {
            return;
        }
        let may_name = |it: &&Record<'_>| {
            it.kind().names_recipients()
                || self.query.is_some()
                    && matches!(it.kind(), Kind::Active | Kind::Summary | Kind::MessageIdHeader)
        };
        let events = Vec::from_iter(run.iter().filter(may_name).filter_map(|it| Some((it, it.event()?))));
        let query =
            self.query.as_ref().filter(|query| !events.iter().any(|(_, it)| query.matches_message_of(it)));
        // A result names neither author nor Message-ID, so the arrival must stand for every outcome.
        let senders = || events.iter().filter_map(|(_, it)| it.sender());
        let is_by_header = query.is_none()
            && self.query.as_ref().is_some_and(|query| {
                !matches!(query, Query::Id(_)) && !senders().any(|it| query.matches_address(&it.to_string()))
            });
        for (record, event) in &events {
            let own = self.sight.recipients(event, record.owners);
            let is_match =
                own.iter().any(|to| query.is_none_or(|query| query.matches_address(&to.to_string())));
            let Some(place) = is_match.then(|| self.place_of(record, event, is_by_header)).flatten() else {
                continue;
            };
            if place.time >= self.wanted.since && place < self.wanted.before {
                self.places.insert(place, Refusal::of(record, event));
            }
            if self.places.len() > self.wanted.limit + 1 {
                self.places.pop_first();
            }
        }
    }

    /// Returns the place that `event` gives its message, unless it says nothing of the wanted outcome.
    fn place_of(&self, record: &Record<'_>, event: &MailEvent<'_>, is_by_header: bool) -> Option<Place> {
        let is_wanted = match (event, self.wanted.outcome) {
            (MailEvent::RefusedRecipient { .. }, None | Some(Outcome::Refused)) => {
                let name = format!("~{:08x}", crc32fast::hash(record.line.as_bytes()));
                return Some(Place { time: Time(record.unix_ms), name });
            }
            (MailEvent::Envelope { .. }, Some(outcome)) if is_by_header && outcome != Outcome::Refused => {
                true
            }
            (MailEvent::Envelope { id, .. }, Some(Outcome::Waiting | Outcome::Quarantined)) => {
                (self.is_queued)(*id)
            }
            (MailEvent::Envelope { .. } | MailEvent::Attempt { .. }, None)
            | (MailEvent::LeftQuarantine { act: "discarded", .. }, Some(Outcome::Discarded))
            | (MailEvent::Attempt { status: Status::Sent, .. }, Some(Outcome::Delivered))
            | (MailEvent::Attempt { status: Status::Bounced, .. }, Some(Outcome::Bounced))
            | (MailEvent::OperatorAct { act: Act::Removed, .. }, Some(Outcome::Removed)) => true,
            _ => false,
        };
        let id = event.message().filter(|_| is_wanted)?;
        Some(Place { time: arrival(record, event), name: id.to_string() })
    }
}

impl Journal {
    /// Lists the newest places within `sight`. `is_queued` tells if this cluster still has a message. Blocks.
    pub fn list(
        &self,
        sight: Sight<'_>,
        wanted: &Wanted,
        is_queued: &dyn Fn(MessageId) -> bool,
        deadline: Instant,
    ) -> Listed {
        let search = RefCell::new(Search::new(sight, wanted, is_queued));
        let is_too_old = |newest: Newest| search.borrow().has_passed(newest.arrival);
        let is_refused = wanted.outcome.map(|outcome| outcome == Outcome::Refused);
        let [refusals, mut coverage] = [Part::Refusals, Part::Messages].map(|part| {
            let until = match part {
                // A window that ends at 0 reads no file.
                _ if is_refused.is_some_and(|is_refused| is_refused != (part == Part::Refusals)) => Time(0),
                Part::Refusals => Time(wanted.before.time.0.saturating_add(WRITTEN_WITHIN_MS)),
                Part::Messages => wanted.read_above.unwrap_or(Time(u64::MAX)),
            };
            let window = Window { since: wanted.since, until, deadline };
            self.scan(part, window, &is_too_old, &mut |time, batch| search.borrow_mut().read(time, batch))
        });
        let unread =
            |it: &Coverage| it.gaps.iter().find(|gap| gap.cause == GapCause::NotSearched).map(|gap| gap.to);
        let floor = unread(&coverage).max(unread(&refusals));
        coverage.gaps.extend(refusals.gaps.into_iter().filter(|gap| gap.cause != GapCause::Crash));
        coverage.gaps.retain(|gap| gap.cause != GapCause::NotSearched);
        Listed {
            coverage: Coverage { gaps: joined(coverage.gaps), ..coverage },
            refusals_from: refusals.from,
            ..search.into_inner().finish(floor)
        }
    }
}
