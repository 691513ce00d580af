//! Searches a customer's mail and refusals, newest first.
//!
//! A round has two steps. Each node names its newest matches; then all nodes state what they know
//! of those messages, because one takes a message and another delivers it.
//!
//! A sender matches by the envelope and by From; mail that was refused before its content has only
//! the former. `bo@` finds `bo+lab@`, but not `jimbo@`. Quotes, `mailto:` and a name before the
//! address are ignored. A deferral has the outcome `refused`, with `put_off`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_core::queue::MessageId;
use holdfast_events::trace::listing::{Listed, Place, Wanted};
use holdfast_events::trace::receipt::{Answer, Inquiry, Receipt};
use holdfast_events::trace::refusal::Refusal;
use holdfast_events::trace::rows::figures::NO_TLS;
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::search::Query;
use holdfast_events::trace::statement::{Step, Time};
use holdfast_events::trace::stories;
use holdfast_events::trace::story::{Outcome, RecipientStory, Story};
use holdfast_tenancy::counts::DAY_S;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::filter::digest_zone;
use holdfast_tenancy::filter::senders::Remedy;
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{Permission, ServiceError, ServiceResult, Timestamp, View};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::stored::StoreSearch;
use crate::customers::activity::csv_cell;
use crate::customers::caller::Caller;
use crate::operations::journals::{Answers, Purpose, Question};
use crate::operations::waiting::WaitingItem;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;
/// The rows and the time from which an export reads no further page.
const EXPORT_ROWS_MAX: usize = 20_000;
const EXPORT_TIME: Duration = Duration::from_secs(20);
/// Fewest and most places of one round.
const PLACES: (usize, usize) = (20, 300);
/// Most domains, and most recipients of each, that a search reads in the queue while a node is away.
const WAITING_DOMAINS_MAX: usize = 10;
const WAITING_MAX: usize = 5000;
/// Time after which no further round begins.
const ROUNDS_TIME: Duration = Duration::from_secs(2);
/// Longest time from a message's first record to its place, and from its place to the writing of its record.
const SLACK_MS: u64 = 600_000;
/// The same while clocks agree. It is tried first, because after a burst ten minutes have millions of records.
const USUAL_SLACK_MS: u64 = 3000;
/// A time after all mail, which JSON can still spell.
const END_OF_TIME: Time = Time(1 << 47);

/// A search of the log. All parts that are given must match.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct LogQuery {
    /// A recipient, a sender, the address in From, a domain, a part of an address, a Message-ID or a queue id.
    pub q: Option<String>,
    /// One of the customer's domains.
    pub domain: Option<String>,
    /// `delivered`, `waiting`, `quarantined`, `refused`, `bounced`, `discarded` or `removed`.
    pub outcome: Option<String>,
    /// The only direction.
    pub direction: Option<Direction>,
    /// The earliest arrival: a day such as `2027-01-31`, or a time.
    pub from: Option<String>,
    /// The latest arrival, in the same forms. A day counts to its end.
    pub to: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Most items to return; 100 by default. A message's recipients stay on one page.
    #[schemars(range(min = 1, max = 1000))]
    pub limit: Option<usize>,
}

/// The direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    /// To the customer.
    Incoming,
    /// From the customer's server, through our smarthost.
    Outgoing,
}

/// One recipient of a message, or one refusal.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct LogItem {
    /// The queue id; null for a refusal.
    pub id: Option<String>,
    /// The time of the arrival, or of the refusal.
    pub time: Timestamp,
    /// The envelope sender; empty for the null sender.
    pub from: String,
    /// The address in From; null if it is not on record.
    pub author: Option<String>,
    /// The recipient.
    pub to: String,
    /// The direction.
    pub direction: Direction,
    /// What became of it.
    pub outcome: Outcome,
    /// The deciding reply, the reason for waiting, or the class in the quarantine.
    pub detail: Option<String>,
    /// The `Message-ID` header.
    pub message_id: Option<String>,
    /// For a refusal, its reason, such as `unknown_mailbox`.
    pub reason: Option<String>,
    /// True for a refusal after which the sender tries again.
    pub put_off: bool,
    /// For a refusal, the client's name and address.
    pub client: Option<String>,
    /// For a refusal by the filter, the allowance that would prevent it.
    #[serde(skip)]
    pub remedy: Option<Remedy>,
    /// True if the message is known to have reached us without TLS.
    #[serde(skip)]
    pub came_in_clear: bool,
}

/// A page of the log.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct LogPage {
    /// The items, newest first.
    pub items: Vec<LogItem>,
    /// The `after` of the next page; null on the last. Follow it even from an empty page.
    pub next: Option<String>,
    /// The nodes, datacenters and periods whose records are missing.
    pub gaps: Vec<String>,
    /// The time from which every node that answered has its records of messages.
    pub complete_since: Option<Timestamp>,
    /// The same for refusals.
    pub refusals_since: Option<Timestamp>,
}

/// Where a search goes on.
#[derive(Clone, Serialize, Deserialize)]
struct Cursor {
    before: Place,
    /// True once a node has run out of time. The records above `before` are then not read again.
    is_slow: bool,
}

/// Reads a day in `zone`, or a time. With `is_end`, returns the first moment after it.
fn parse_time(field: &str, typed: &str, zone: &Zone, is_end: bool) -> ServiceResult<Time> {
    let time = match Timestamp::try_from(format!("{}T00:00:00Z", typed.trim())) {
        Ok(day) => {
            let midnight = day.plus(if is_end { DAY_S } else { 0 });
            midnight.0.saturating_add_signed(-i64::from(zone.local(midnight).offset().local_minus_utc()))
        }
        Err(_) => {
            let fault = || {
                ServiceError::invalid(
                    field,
                    "Write a day such as 2027-01-31, or a time such as 2027-01-31T14:05:00Z.",
                )
            };
            Timestamp::try_from(typed.trim().to_string()).map_err(|_| fault())?.0 + u64::from(is_end)
        }
    };
    Ok(Time(time * 1000))
}

impl LogQuery {
    /// Returns the first round's question, and the size of the page.
    fn wanted(&self, zone: &Zone) -> ServiceResult<(Wanted, usize)> {
        let query = self.q.as_deref().unwrap_or_default().trim();
        if !query.is_empty() && Query::parse_leniently(query).is_none() {
            return Err(ServiceError::invalid(
                "q",
                "Enter one address, domain, Message-ID or queue id. We keep no subjects.",
            ));
        }
        let outcome = self.outcome.as_ref().map(|word| {
            let outcome = serde_json::from_value(word.trim().to_lowercase().into())
                .ok()
                .filter(|it| *it != Outcome::Unknown);
            outcome.ok_or_else(|| {
                ServiceError::invalid(
                    "outcome",
                    "Choose delivered, waiting, quarantined, refused, bounced, discarded or removed.",
                )
            })
        });
        let since = self
            .from
            .as_ref()
            .map(|typed| parse_time("from", typed, zone, false))
            .transpose()?
            .unwrap_or_default();
        let end = self.to.as_ref().map(|typed| parse_time("to", typed, zone, true)).transpose()?;
        let limit = Some(self.limit.unwrap_or(LIMIT_DEFAULT)).filter(|limit| (1..=LIMIT_MAX).contains(limit));
        let limit =
            limit.ok_or_else(|| ServiceError::invalid("limit", format!("Choose 1 to {LIMIT_MAX}.")))?;
        let before = Place { time: end.unwrap_or(END_OF_TIME), name: String::new() };
        let only_outgoing = self.direction == Some(Direction::Outgoing);
        let mut wanted = Wanted {
            query: query.into(),
            outcome: outcome.transpose()?,
            only_outgoing,
            since,
            before,
            ..Wanted::default()
        };
        if let Some(after) = &self.after {
            let cursor = BASE64URL_NOPAD
                .decode(after.as_bytes())
                .ok()
                .and_then(|json| serde_json::from_slice(&json).ok());
            go_on(
                &mut wanted,
                cursor.ok_or_else(|| {
                    ServiceError::invalid("after", "Pass `next` of the previous page unchanged.")
                })?,
            );
        }
        Ok((wanted, limit))
    }
}

fn go_on(wanted: &mut Wanted, Cursor { before, is_slow }: Cursor) {
    wanted.read_above = is_slow.then_some(Time(before.time.0 + SLACK_MS));
    wanted.before = before;
}

fn timestamp(time: Time) -> Timestamp {
    Timestamp(time.0 / 1000)
}

impl LogItem {
    /// Marks as outgoing what goes from one of the customer's `domains` to another. A refusal has no other mark.
    fn infer_direction(&mut self, domains: &[String]) {
        let is_own =
            |address: &str| address.rsplit_once('@').is_some_and(|it| domains.contains(&it.1.to_lowercase()));
        if is_own(&self.from) && !is_own(&self.to) {
            self.direction = Direction::Outgoing;
        }
    }

    fn csv_row(&self) -> String {
        let word = |value: serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let outcome = if self.put_off { "deferred".into() } else { word(serde_json::json!(self.outcome)) };
        let known = [
            self.time.rfc3339(),
            word(serde_json::json!(self.direction)),
            self.from.clone(),
            self.to.clone(),
            outcome,
        ];
        let optional = [&self.author, &self.detail, &self.client, &self.message_id, &self.id]
            .map(|it| it.clone().unwrap_or_default());
        Vec::from_iter(known.iter().chain(&optional).map(|it| csv_cell(it))).join(",") + "\r\n"
    }
}

impl From<Refusal> for LogItem {
    fn from(refusal: Refusal) -> LogItem {
        let put_off = refusal.is_temporary();
        let Refusal { time, client, sender, recipient, message_id, author, remedy, reason, reply } = refusal;
        // A block at RCPT precedes the header.
        let at_rcpt = (reason == "filter" && message_id.is_none()).then_some(Remedy::Network);
        LogItem {
            id: None,
            time: timestamp(time),
            author,
            remedy: remedy.as_deref().and_then(Remedy::parse).or(at_rcpt),
            from: sender,
            to: recipient,
            direction: Direction::Incoming,
            outcome: Outcome::Refused,
            detail: Some(reply),
            message_id: message_id.filter(|id| id != "<>"),
            reason: Some(reason),
            put_off,
            client: Some(client),
            came_in_clear: false,
        }
    }
}

/// Returns the time at which the receiving node lists a message, if it has answered.
fn arrival(story: &Story) -> Option<Time> {
    let is_it = |step: &Step| {
        matches!(step, Step::Acknowledged { .. }) || *step == Step::Created { about: String::new() }
    };
    story.events.iter().find(|it| is_it(&it.event.step)).map(|it| it.event.time)
}

/// True if `story` has its beginning, and an outcome for each recipient.
fn is_whole(story: &Story) -> bool {
    arrival(story).is_some()
        && story.began().is_some()
        && story.recipients.iter().all(|it| it.state != Outcome::Unknown)
}

/// Lists the recipients of `story` that are wanted.
fn items_of(story: Story, time: Time, wanted: &Wanted) -> Vec<LogItem> {
    let id = MessageId::parse(&story.id);
    let sender = story.sender.as_deref();
    let header = story.message_id.as_deref();
    let query =
        Query::parse_leniently(&wanted.query).filter(|query| !query.matches_message(id, sender, header));
    let query = query.filter(|query| !story.author.as_ref().is_some_and(|it| query.matches_address(it)));
    let recipients =
        story.recipients.iter().filter(|to| wanted.outcome.is_none_or(|outcome| outcome == to.state));
    let recipients =
        recipients.filter(|to| query.as_ref().is_none_or(|query| query.matches_address(&to.address)));
    let is_mark = |step: &Step| matches!(step, Step::Note { text } if text.starts_with("outgoing,"));
    let is_outgoing = story.events.iter().any(|it| is_mark(&it.event.step));
    let is_clear = |step: &Step| matches!(step, Step::Received { tls: Some(tls), .. } if tls == NO_TLS);
    let came_in_clear = story.events.iter().any(|it| is_clear(&it.event.step));
    let item = |to: &RecipientStory| LogItem {
        direction: if is_outgoing { Direction::Outgoing } else { Direction::Incoming },
        id: Some(story.id.clone()),
        time: timestamp(arrival(&story).unwrap_or(time)),
        from: sender.unwrap_or_default().into(),
        to: to.address.clone(),
        author: story.author.clone(),
        remedy: None,
        outcome: to.state,
        detail: to.detail.clone(),
        message_id: story.message_id.clone(),
        reason: None,
        put_off: false,
        client: None,
        came_in_clear,
    };
    recipients.map(item).collect()
}

impl LogPage {
    /// Adds what is missing in `receipt` from `since` on. The journals' beginnings are told once, as a time.
    fn note_gaps(&mut self, mut receipt: Receipt, since: Time) {
        for from in receipt.answers.iter_mut().filter_map(|it| it.statement.coverage.from.as_mut()) {
            self.complete_since = self.complete_since.max(Some(timestamp(std::mem::take(from))));
        }
        receipt.inquiry.since = Some(since);
        self.add_gaps(stories::search_limits(&receipt));
    }

    fn add_gaps(&mut self, gaps: Vec<String>) {
        for gap in gaps {
            if !self.gaps.contains(&gap) {
                self.gaps.push(gap);
            }
        }
    }
}

impl Caller {
    /// Searches the log. Days in `query` are those of the caller's time zone.
    pub async fn logs(&self, customer: &str, query: &LogQuery) -> ServiceResult<LogPage> {
        let text = query
            .q
            .as_ref()
            .map_or("Looked at the log".into(), |q| format!("Searched the log for {:.200}", q.trim()));
        let (scope, look) = self.log_scope(customer, query.domain.as_deref(), &text)?;
        let (mut wanted, limit) = query.wanted(&self.zone())?;
        self.look(look).await?;
        let created_at =
            self.read(|view| self.principal.customer(view, customer, Permission::LogsView))?.created_at;
        let domains = self.log_domains(customer)?;
        let deadline = clock::after(ROUNDS_TIME);
        let mut page = LogPage::default();
        loop {
            wanted.limit = (2 * (limit - page.items.len())).clamp(PLACES.0, PLACES.1);
            let (found, mut cursor) = self.search_round(&scope, &wanted, created_at, &mut page).await;
            let mut is_full = false;
            let mut shown = wanted.before.clone();
            for (place, mut items) in found.into_iter().rev() {
                items.iter_mut().for_each(|item| item.infer_direction(&domains));
                items.retain(|item| query.direction.is_none_or(|it| it == item.direction));
                is_full = !page.items.is_empty() && page.items.len() + items.len() > limit;
                if is_full {
                    cursor = Some(Cursor { before: shown, is_slow: cursor.is_some_and(|it| it.is_slow) });
                    break;
                }
                shown = place;
                page.items.extend(items);
            }
            match cursor {
                Some(cursor) if !is_full && page.items.len() < limit && clock::now() < deadline => {
                    go_on(&mut wanted, cursor)
                }
                _ => {
                    let encode =
                        |cursor| BASE64URL_NOPAD.encode(serde_json::json!(cursor).to_string().as_bytes());
                    return Ok(LogPage { next: cursor.map(encode), ..page });
                }
            }
        }
    }

    /// Returns the result of a search as CSV. Its last rows name all that is missing.
    pub async fn export_logs(&self, customer: &str, query: LogQuery) -> ServiceResult<String> {
        let mut query = LogQuery { limit: Some(LIMIT_MAX), ..query };
        let deadline = clock::after(EXPORT_TIME);
        let mut all = LogPage::default();
        let mut count = 0;
        let mut csv = String::from(
            "\u{feff}Time,Direction,Envelope sender,Recipient,Outcome,From,Detail,Client,Message-ID,Queue id\r\n",
        );
        loop {
            let page = Box::pin(self.logs(customer, &query)).await?;
            count += page.items.len();
            csv.extend(page.items.iter().map(LogItem::csv_row));
            all.add_gaps(page.gaps);
            query.after = page.next;
            if query.after.is_some() && (count >= EXPORT_ROWS_MAX || clock::now() > deadline) {
                all.gaps.push(
                    "The file ends here, and there is older mail. Choose fewer days, or narrow the search."
                        .into(),
                );
            } else if query.after.is_some() {
                continue;
            }
            return Ok(csv
                + &String::from_iter(
                    all.gaps.iter().map(|gap| format!(",,,,incomplete,,{},,,\r\n", csv_cell(gap))),
                ));
        }
    }

    /// Returns the items of one round by their places, and where the next goes on.
    async fn search_round(
        &self,
        scope: &Scope,
        wanted: &Wanted,
        created_at: Timestamp,
        page: &mut LogPage,
    ) -> (BTreeMap<Place, Vec<LogItem>>, Option<Cursor>) {
        let question = Question::List(scope.clone(), wanted.clone());
        let mut stores = StoreSearch::new(&self.service.operations, scope);
        let (Answers { clusters, items }, stored) = tokio::join!(
            self.service.operations.ask_journals::<(Listed, Answer)>(&question, &[]),
            Box::pin(stores.list(wanted))
        );
        let (mut lists, mut statements): (Vec<_>, Vec<_>) = items.into_iter().unzip();
        page.refusals_since = lists
            .iter()
            .zip(&mut statements)
            .filter_map(|(list, it)| stores.extend_reach(list, it).map(timestamp))
            .max();
        lists.extend(stored);
        let is_slow = wanted.read_above.is_some() || lists.iter().any(|it| it.is_slow);
        let mut floor = lists.iter().filter_map(|it| it.floor.clone()).max();
        let mut places = BTreeMap::from_iter(lists.into_iter().flat_map(|it| it.places));
        if places.len() > wanted.limit {
            floor = floor.max(places.keys().nth_back(wanted.limit - 1).cloned());
        }
        let lowest = floor.clone().unwrap_or(Place { time: wanted.since, name: String::new() });
        // A gap from before the customer's time hides nothing of its mail.
        let gaps_since = lowest.time.max(Time(created_at.0 * 1000));
        let mut found = BTreeMap::new();
        let mut messages = BTreeMap::new();
        for (place, refusal) in places.split_off(&lowest) {
            match refusal {
                Some(it) if !self.held_at([&*it.recipient, &it.sender].into_iter(), Some(it.time)) => {}
                Some(refusal) => found.extend([(place, vec![refusal.into()])]),
                None => _ = messages.entry(place.name).or_insert(place.time),
            }
        }
        if clusters.iter().any(|it| it.nodes.is_empty() || !it.absent.is_empty()) {
            for place in Box::pin(self.waiting_places(scope, &wanted.query)).await {
                if lowest <= place && place < wanted.before {
                    messages.entry(place.name).or_insert(place.time);
                }
            }
        }
        if let Some(oldest) = messages.values().min() {
            let ids = Vec::from_iter(messages.keys().cloned());
            let mut tell = async |slack_ms| {
                let since = Time(oldest.0.saturating_sub(slack_ms));
                let asked = self.service.statements(scope, ids.clone(), since, Purpose::List, &clusters);
                let receipt = Box::pin(stores.complete(asked, ids.clone(), since)).await.0;
                (stories::of(&receipt), receipt)
            };
            let (mut stories, mut receipt) = tell(USUAL_SLACK_MS).await;
            if stories.len() < ids.len() || !stories.iter().all(is_whole) {
                (stories, receipt) = tell(SLACK_MS).await;
            }
            let listed = BTreeSet::from_iter(page.items.iter().filter_map(|item| item.id.as_ref()));
            for story in stories.into_iter().filter(|story| !listed.contains(&story.id)) {
                // Other nodes only reckon the arrival, so its own place decides on which page a message is.
                let time =
                    arrival(&story).filter(|_| wanted.outcome.is_none()).or(messages.get(&story.id).copied());
                let place = Place { time: time.unwrap_or_default(), name: story.id.clone() };
                if lowest <= place && place < wanted.before && self.held_during(&story) {
                    found.insert(place.clone(), items_of(story, place.time, wanted));
                }
            }
            page.note_gaps(receipt, gaps_since);
        }
        page.note_gaps(Answers { clusters, items: statements }.into_receipt(Inquiry::default()), gaps_since);
        page.add_gaps(stores.limits(gaps_since, wanted.before.time));
        found.retain(|_, items| !items.is_empty());
        (found, floor.map(|before| Cursor { before, is_slow }))
    }

    /// Finds matches in the queue, because mail that was never tried is only in its receiving node's journal.
    async fn waiting_places(&self, scope: &Scope, query: &str) -> Vec<Place> {
        let query = Query::parse_leniently(query);
        let operations = &self.service.operations;
        let mut domains = self.log_domains(&scope.customer).unwrap_or_default();
        domains.retain(|name| {
            let is_waited_for = |view: &View<'_>| {
                let owner = view.peek(&Owner::key(name))?;
                Ok(owner.is_some_and(|it| it.customer.as_str() == scope.customer)
                    && view.waiting(name).is_some())
            };
            scope.domains.as_ref().is_none_or(|all| all.contains(name))
                && self.read(is_waited_for) == Ok(true)
        });
        let lists = domains
            .iter()
            .take(WAITING_DOMAINS_MAX)
            .map(|name| operations.waiting_for(name, None, WAITING_MAX));
        let items = join_all(lists).await.into_iter().flat_map(|(part, _)| part.items);
        let matches = |it: &WaitingItem| {
            query.as_ref().is_none_or(|query| {
                query.matches_address(&it.to)
                    || query.matches_message(MessageId::parse(&it.id), Some(&it.from), None)
            })
        };
        let place = |it: WaitingItem| Place { time: Time(it.received_at.0 * 1000), name: it.id };
        items.filter(matches).map(place).take(PLACES.1).collect()
    }

    /// Returns the zone in which the caller reads times.
    pub fn zone(&self) -> Zone {
        let me = &self.principal;
        // Days in the API stay those of UTC.
        let usual = || {
            let customer = me.realm.customer().filter(|_| me.session.is_some())?;
            let domain = me.actor.name.rsplit('@').next()?;
            self.service.read(|view| digest_zone::of(view, customer, domain)).ok()
        };
        me.zone.as_deref().and_then(Zone::named).or_else(usual).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_is_that_of_the_reader() {
        let time = |typed, is_end| {
            parse_time("", typed, &Zone::named("America/Chicago").unwrap(), is_end).map(String::from)
        };
        assert_eq!(time("2027-01-31", false).unwrap(), "2027-01-31T06:00:00.000Z");
        assert_eq!(time("2027-07-31", true).unwrap(), "2027-08-01T05:00:00.000Z");
        assert_eq!(time("2027-01-31T14:05:00+01:00", true).unwrap(), "2027-01-31T13:05:01.000Z");
        assert!(time("31.01.2027", false).is_err());
    }
}
