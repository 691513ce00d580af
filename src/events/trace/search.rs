//! Searches one node's journal: first for the ids of matching messages, then for their records.
//!
//! There is no index. A search reads the journal's files, which keeps writing cheap.
//!
//! It reads the newest first, and the answer says if it ran out of time. A sender matches by the
//! envelope or by From, and a domain with its subdomains. `--since` limits which messages are
//! found, but not their history. Mail that is still queued or quarantined is also looked for in the
//! queue, so it is always found by id and by address.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use holdfast_core::queue::MessageId;

use super::account::{account, is_repeated};
use super::feed::Part;
use super::journal::{Journal, Window, joined};
pub use super::query::Query;
use holdfast_base::clock;
use holdfast_base::sync::lock;

use super::newest::Newest;
use super::query::contains;
use super::refusal::Refusal;
use super::scope::{Sight, drop_foreign_notices};
use super::statement::{Account, Coverage, GapCause, Time};
use crate::mail_event::{Kind, MailEvent, Owners, Record};

/// Most messages in one trace.
pub const MESSAGES_MAX: usize = 1000;
/// Longest search of an operator. It ends before the command gives up on the node.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(40);
/// Bytes of all lines in one answer. Those about deferred attempts get half, shared equally by its messages.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// The same for a customer, whose answer travels between nodes.
const CUSTOMER_BYTES_MAX: usize = 2 << 20;
/// Most ids for which searching a batch for each is faster than splitting it into lines.
const PREFILTER_IDS_MAX: usize = 20;

/// Adds `id` to `ids`, and drops the oldest beyond `limit`.
pub fn keep_newest<T: Ord>(ids: &mut BTreeSet<T>, id: T, limit: usize) {
    ids.insert(id);
    if ids.len() > limit {
        ids.pop_first();
    }
}

/// The records of one message, newest first.
#[derive(Default)]
struct Collected {
    /// Time, line, layout and owners.
    records: Vec<(u64, String, Option<String>, String)>,
    repeated_bytes: usize,
    omitted: u64,
}

/// The newest matches of an operator's search.
pub struct Matching {
    /// The messages.
    pub ids: BTreeSet<MessageId>,
    /// The refused recipients.
    pub refusals: BTreeSet<Refusal>,
    /// The time that was searched.
    pub coverage: Coverage,
}

impl Journal {
    /// Passes on the records of both parts, newest first in each, but for the batches that `may_match` rejects.
    /// It may leave out the records of messages before `oldest`.
    fn read(
        &self,
        window: Window,
        oldest: Option<MessageId>,
        may_match: &dyn Fn(&str) -> bool,
        each: &mut dyn FnMut(Record<'_>),
    ) -> Coverage {
        let [mut coverage, of_refusals] = Part::ALL.map(|part| {
            self.scan(part, window, &|newest: Newest| newest.id < oldest, &mut |_, batch| {
                if may_match(batch) {
                    Record::last_first(batch).filter(|it| it.unix_ms >= window.since.0).for_each(&mut *each);
                }
                ControlFlow::Continue(())
            })
        });
        coverage.gaps.extend(of_refusals.gaps.into_iter().filter(|gap| gap.cause == GapCause::NotSearched));
        Coverage { gaps: joined(coverage.gaps), ..coverage }
    }

    /// Returns the newest `limit` messages and refusals with a matching record from `since` on. Blocks.
    pub fn find(&self, query: &Query, since: Time, limit: usize) -> Matching {
        let window = Window { since, until: Time(u64::MAX), deadline: clock::after(SEARCH_TIMEOUT) };
        let (_searching, mut ids, mut refusals) = (lock(&self.searching), BTreeSet::new(), BTreeSet::new());
        let coverage = self.read(window, None, &|batch| query.may_match(batch), &mut |record| {
            let kind = record.kind();
            let is_id = matches!(query, Query::Id(_));
            let may_name = kind.names_recipients()
                || matches!(kind, Kind::MessageIdHeader | Kind::Active | Kind::Summary);
            let Some(event) = (is_id || may_name).then(|| record.event()).flatten() else { return };
            if !query.matches(&event) {
                return;
            }
            event.message().into_iter().for_each(|id| keep_newest(&mut ids, id, limit));
            // The filter's refusals have an id, and so a story.
            let refusal =
                Refusal::of(&record, &event).filter(|it| it.message_id.is_none() || it.reason != "filter");
            refusal.into_iter().for_each(|refusal| keep_newest(&mut refusals, refusal, limit));
        });
        Matching { ids, refusals, coverage }
    }

    /// Passes on each envelope and each attempt from `since` on, newest first. Blocks.
    pub fn envelopes_and_attempts(&self, since: Time, each: &mut dyn FnMut(Time, MailEvent<'_>)) -> Coverage {
        let window = Window { since, until: Time(u64::MAX), deadline: clock::after(SEARCH_TIMEOUT) };
        let _searching = lock(&self.searching);
        self.read(window, None, &|_| true, &mut |record| {
            if matches!(record.kind(), Kind::Envelope | Kind::Attempt)
                && let Some(event) = record.event()
            {
                each(Time(record.unix_ms), event);
            }
        })
    }

    /// Returns an account of each of `ids`, in their order. Blocks.
    pub fn accounts(&self, ids: &BTreeSet<MessageId>) -> (Vec<Account>, Coverage) {
        let window = Window { since: Time(0), until: Time(u64::MAX), deadline: clock::after(SEARCH_TIMEOUT) };
        let _searching = lock(&self.searching);
        self.collect(ids, window, None)
    }

    /// Returns what a customer sees of each of `ids`, from the records since `since`. Blocks.
    pub fn accounts_within(
        &self,
        sight: Sight<'_>,
        ids: &BTreeSet<MessageId>,
        since: Time,
        deadline: Instant,
    ) -> (Vec<Account>, Coverage) {
        let (mut accounts, coverage) =
            self.collect(ids, Window { since, until: Time(u64::MAX), deadline }, Some(sight));
        accounts.iter_mut().for_each(drop_foreign_notices);
        (accounts, coverage)
    }

    fn collect(
        &self,
        ids: &BTreeSet<MessageId>,
        window: Window,
        sight: Option<Sight<'_>>,
    ) -> (Vec<Account>, Coverage) {
        let words: Vec<String> = ids.iter().map(MessageId::to_string).collect();
        let mut found: BTreeMap<MessageId, Collected> =
            ids.iter().map(|id| (*id, Collected::default())).collect();
        let may_match =
            |batch: &str| ids.len() > PREFILTER_IDS_MAX || words.iter().any(|id| contains(batch, id));
        let mut bytes = 0;
        let bytes_max = sight.map_or(ANSWER_BYTES_MAX, |_| CUSTOMER_BYTES_MAX);
        // An operator also learns of damage in the files that cannot have these messages.
        let oldest = sight.and(ids.first().copied());
        let coverage = self.read(window, oldest, &may_match, &mut |record| {
            // Ids sort as their words do.
            let is_asked =
                record.id().is_some_and(|id| words.binary_search_by(|word| (**word).cmp(id)).is_ok());
            let may_concern = is_asked || record.kind() == Kind::Notice;
            let Some(event) = may_concern.then(|| seen(record, sight)).flatten() else { return };
            let notice = if let MailEvent::Notice { notice, .. } = event { Some(notice) } else { None };
            for id in event.message().into_iter().chain(notice) {
                let Some(message) = found.get_mut(&id) else { continue };
                let is_repeated = is_repeated(&event);
                if bytes > bytes_max || is_repeated && message.repeated_bytes > bytes_max / 2 / ids.len() {
                    message.omitted += 1;
                    continue;
                }
                bytes += record.line.len();
                message.repeated_bytes += if is_repeated { record.line.len() } else { 0 };
                let Record { unix_ms, line, layout, owners } = record;
                message.records.push((unix_ms, line.into(), layout.map(String::from), owners.0.into()));
            }
        });
        let account = |(id, message): (MessageId, Collected)| {
            let events = message.records.iter().rev().filter_map(|(unix_ms, line, layout, owners)| {
                let record =
                    Record { unix_ms: *unix_ms, line, layout: layout.as_deref(), owners: Owners(owners) };
                Some((Time(*unix_ms), seen(record, sight)?))
            });
            Account { omitted: message.omitted, ..account(id, events) }
        };
        (found.into_iter().map(account).collect(), coverage)
    }
}

/// Returns the event of `record` as a customer sees it, or without `sight` as it is.
fn seen<'a>(record: Record<'a>, sight: Option<Sight<'_>>) -> Option<MailEvent<'a>> {
    match sight {
        Some(sight) => sight.narrow(record.event()?, record.owners),
        None => record.event(),
    }
}
/// Returns what a customer sees of each message in `batch`, which has one node's records in their order.
pub fn accounts_in(batch: &str, sight: Sight<'_>) -> Vec<Account> {
    let mut messages = BTreeMap::<_, Vec<_>>::new();
    for (record, _) in Record::all(batch) {
        if let Some((id, event)) = seen(record, Some(sight)).and_then(|it| Some((it.message()?, it))) {
            messages.entry(id).or_default().push((Time(record.unix_ms), event));
        }
    }
    let mut accounts = Vec::from_iter(messages.into_iter().map(|(id, events)| account(id, events)));
    accounts.iter_mut().for_each(drop_foreign_notices);
    accounts
}
