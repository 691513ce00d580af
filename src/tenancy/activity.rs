//! Pure. The activity: changes, looks, logins and refusals, for each realm.
//!
//! A log is a few bounded rings, one for each [`Topic`], so routine edits, looks and refusals never
//! push out changes to relays, people or keys. Entries are named by inverted time, newest first.
//! They are written without a read and conflict with nothing. After an hour they are
//! [packed](super::history) into blocks (`activity_block`).
//!
//! Staff and resellers have a second log that only US persons read. It takes all that these do,
//! except changes to people: their logins and requests may concern restricted customers.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use holdfast_core::queue::feature_level;
use holdfast_core::queue::tables::record_partitions::Partition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::activity_block::{Entries, Head, Merged, inverted, time_of};
use super::archiving;
use super::error::ServiceResult;
use super::ids::{CustomerId, Realm};
use super::input::is_unprintable;
use super::kind::Kind;
use super::paging::{Page, PageRequest, SCAN_MAX, cursor};
use super::record::{Prefix, decode, to_json};
use super::secret;
use super::timestamp::Timestamp;
use super::transaction::{CustomerEvent, Transaction};
use super::view::View;

/// Time for which an entry is kept, unless its ring overflows.
pub const RETENTION_DAYS: u64 = 400;
/// Time within which the same look or refusal is recorded once.
pub(super) const REPEAT_US: i64 = 3_600_000_000;
/// Most characters in the text of an entry. The rest is cut.
const TEXT_CHARS_MAX: usize = 400;
/// The beginning of the name of a log that only US persons read.
const MARKED: &str = "marked-";

/// A part of a log with its own bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    /// Changes to relays, people, keys and the customer, and domains that change hands.
    Access,
    /// New domains, their settings, test mails, and operators' work on waiting mail.
    Domains,
    /// Edits of mailbox lists.
    Mailboxes,
    /// Views by staff.
    StaffLooks,
    /// Other views.
    Looks,
    /// Logins and logouts.
    Logins,
    /// Refusals.
    Refusals,
    /// Acts on quarantined mail, sender lists, and users' own settings.
    Quarantine,
    /// Views of the quarantine, by others than staff.
    QuarantineLooks,
    /// Quarantined messages that staff or the reseller have read.
    StaffReadings,
}

/// The entries of one topic.
struct Ring {
    topic: Topic,
    /// The part of its records' keys.
    name: &'static str,
    kind: ActivityKind,
    entries_max: usize,
}

/// The rings, in the order of [`Topic`].
const RINGS: [Ring; 10] = [
    Ring { topic: Topic::Access, name: "change", kind: ActivityKind::Change, entries_max: 2000 },
    Ring { topic: Topic::Domains, name: "domain", kind: ActivityKind::Change, entries_max: 2000 },
    Ring { topic: Topic::Mailboxes, name: "mailbox", kind: ActivityKind::Change, entries_max: 2000 },
    Ring { topic: Topic::StaffLooks, name: "staff-look", kind: ActivityKind::Look, entries_max: 500 },
    Ring { topic: Topic::Looks, name: "look", kind: ActivityKind::Look, entries_max: 300 },
    Ring { topic: Topic::Logins, name: "login", kind: ActivityKind::Login, entries_max: 300 },
    Ring { topic: Topic::Refusals, name: "refusal", kind: ActivityKind::Refusal, entries_max: 100 },
    Ring { topic: Topic::Quarantine, name: "quarantine", kind: ActivityKind::Change, entries_max: 3000 },
    Ring {
        topic: Topic::QuarantineLooks,
        name: "quarantine-look",
        kind: ActivityKind::Look,
        entries_max: 2000,
    },
    Ring { topic: Topic::StaffReadings, name: "staff-reading", kind: ActivityKind::Look, entries_max: 2000 },
];
/// Most entries that a new one displaces. Concurrent entries can overfill a ring.
const DISPLACED_MAX: usize = 200;
/// Most entries that one change erases, so that it fits into a log entry.
const ERASED_MAX: usize = 13_000;
/// Most entries beyond its bound that a ring keeps for a log store that is away.
const UNFETCHED_MAX: usize = 5000;

impl Ring {
    fn of(kind: ActivityKind, actor: &Actor, topic: Topic) -> &'static Ring {
        let topic = match kind {
            ActivityKind::Change => topic,
            ActivityKind::Look if topic == Topic::StaffReadings => topic,
            ActivityKind::Look if actor.is_staff => Topic::StaffLooks,
            ActivityKind::Look if topic == Topic::Quarantine => Topic::QuarantineLooks,
            ActivityKind::Look => Topic::Looks,
            ActivityKind::Login => Topic::Logins,
            ActivityKind::Refusal => Topic::Refusals,
        };
        &RINGS[topic as usize]
    }

    fn in_log(&self, log: &str) -> RingId {
        RingId { log: log.into(), number: self.topic as usize }
    }
}

/// One ring of one log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RingId {
    pub(super) log: String,
    number: usize,
}

impl RingId {
    /// Returns the ring of a single entry or a block; `None` for one of a newer version.
    pub(super) fn of(key: &str) -> Option<RingId> {
        let mut parts = key.split('/').skip(1);
        let (log, name) = parts.next().zip(parts.next())?;
        RINGS.iter().find(|ring| ring.name == name).map(|ring| ring.in_log(log))
    }

    /// Returns the realm whose activity it belongs to.
    pub fn realm(&self) -> Realm {
        Realm::parse(self.log.trim_start_matches(MARKED)).unwrap_or(Realm::Staff)
    }

    /// Returns the beginning of the keys of its single entries, or of its blocks.
    pub(super) fn prefix(&self, kind: Kind) -> String {
        kind.key(&format!("{}/{}/", self.log, RINGS[self.number].name))
    }

    pub(super) fn entries_max(&self) -> usize {
        RINGS[self.number].entries_max
    }

    /// True for the ring into which [`RingId::note_dropped`] writes.
    pub(super) fn takes_notices(&self) -> bool {
        self.number == Topic::QuarantineLooks as usize
    }

    /// Records that it has lost entries which a log store had not fetched.
    pub(super) fn note_dropped(&self, tx: &mut Transaction<'_>) {
        let name = RINGS[self.number].name;
        let text = format!("Dropped entries of the kind \"{name}\" that a log store had not fetched");
        let event = Event::new(&self.realm(), text).under(Topic::Quarantine);
        tx.effects.counted.push(CustomerEvent::ActivityDropped);
        record(tx, ActivityKind::Look, &Actor::service(), None, event);
    }

    /// Copies the blocks that may have entries within `times_us`.
    fn blocks(&self, view: &View<'_>, times_us: &RangeInclusive<i64>) -> Vec<Vec<u8>> {
        let is_apart = |head: Head| head.newest_us < *times_us.start() || head.oldest_us > *times_us.end();
        let prefix = self.prefix(Kind::ActivityBlock);
        view.scan(&prefix, None)
            .filter(|it| !Head::of(it.1).is_ok_and(is_apart))
            .map(|it| it.1.into())
            .collect()
    }

    /// Returns the time before which entries may be missing. Within a block it errs toward later.
    fn complete_since(&self, view: &View<'_>) -> ServiceResult<Option<Timestamp>> {
        let [single, packed] = [Kind::Activity, Kind::ActivityBlock].map(|kind| self.prefix(kind));
        let time = |us: i64| Some(Timestamp(us as u64 / 1_000_000));
        let mut count = 0;
        let mut since = None;
        for (name, _) in view.scan(&single, None).take(self.entries_max()) {
            count += 1;
            since = time_of(name).and_then(time);
        }
        let mut heads =
            view.scan(&packed, None).map(|it| Head::of(it.1)).collect::<ServiceResult<Vec<_>>>()?;
        heads.sort_by_key(|head| Reverse(head.newest_us));
        for head in heads {
            count += head.count;
            if count > self.entries_max() {
                return Ok(since.or(time(head.newest_us)));
            }
            since = time(head.oldest_us);
            if head.is_cut {
                return Ok(since);
            }
        }
        Ok(since.filter(|_| count == self.entries_max()))
    }

    /// Copies its entries within `times_us`.
    pub fn copy(&self, view: &View<'_>, times_us: RangeInclusive<i64>) -> RingCopy {
        let prefix = self.prefix(Kind::Activity);
        let blocks = self.blocks(view, &times_us);
        let later = view.scan(&prefix, None).take_while(|(name, _)| time_of(name) >= Some(*times_us.start()));
        let single = later.map(|(name, json)| (name.into(), json.into())).collect();
        RingCopy { single, blocks, times_us }
    }
}

/// A stretch of one ring. It is a copy, so that unpacking does not hold up the queue.
pub struct RingCopy {
    single: Entries,
    blocks: Vec<Vec<u8>>,
    times_us: RangeInclusive<i64>,
}

impl RingCopy {
    /// Lists its entries, newest first, each with its time. It skips what it cannot read.
    pub fn entries(self) -> Vec<(i64, Activity)> {
        let RingCopy { single, blocks, times_us } = self;
        let readable = blocks.iter().map(Vec::as_slice).filter(|it| Head::of(it).is_ok());
        let entry = |(name, json): (String, Vec<u8>)| {
            Some((time_of(&name).filter(|us| times_us.contains(us))?, decode(&json).ok()?))
        };
        Merged::new(single, readable).into_iter().flatten().flatten().filter_map(entry).collect()
    }
}

/// How far back one topic of a log reaches.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Reach {
    /// The topic.
    pub topic: Topic,
    /// Most entries that are kept of it.
    pub entries_max: usize,
    /// The time before which entries may be missing, because the topic is full. If null, all of the
    /// last 400 days are there.
    pub complete_since: Option<Timestamp>,
}

/// Returns the reach of each topic. `us_person` adds the marked log.
pub fn reach(view: &View<'_>, realm: &Realm, us_person: bool) -> ServiceResult<Vec<Reach>> {
    let of_ring = |ring: &Ring| {
        let mut complete_since = None;
        for log in logs_of(realm, us_person) {
            complete_since = complete_since.max(ring.in_log(&log).complete_since(view)?);
        }
        Ok(Reach { topic: ring.topic, entries_max: ring.entries_max, complete_since })
    };
    RINGS.iter().map(of_ring).collect()
}

fn logs_of(realm: &Realm, us_person: bool) -> Vec<String> {
    let marked = (us_person && realm.customer().is_none()).then(|| format!("{MARKED}{realm}"));
    std::iter::once(realm.to_string()).chain(marked).collect()
}

/// The kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ActivityKind {
    /// Something was changed.
    Change,
    /// Something was viewed.
    Look,
    /// Somebody logged in or out.
    Login,
    /// A request or a login was refused.
    Refusal,
}

impl ActivityKind {
    /// Returns the name in the API.
    pub fn word(self) -> &'static str {
        match self {
            ActivityKind::Change => "change",
            ActivityKind::Look => "look",
            ActivityKind::Login => "login",
            ActivityKind::Refusal => "refusal",
        }
    }
}

/// The way in which an actor was identified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ActorKind {
    /// By password and second factor.
    Person,
    /// By a link to a mailbox.
    Mailbox,
    /// By an API key.
    Key,
    /// By an operator's certificate.
    Operator,
    /// Nobody: the service acted by a rule.
    Service,
}

/// The one who acted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Actor {
    /// The way in which the actor was identified.
    pub kind: ActorKind,
    /// An address, a key with its maker, or an operator's name.
    pub name: String,
    /// True for the service's staff and their keys.
    pub is_staff: bool,
    /// True for a reseller's people and their keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reseller: bool,
    /// True for those of either who are marked as US persons.
    pub us_person: bool,
}

impl Actor {
    /// Returns an actor who is neither staff nor a reseller.
    pub fn new(kind: ActorKind, name: String) -> Actor {
        Actor { kind, name, is_staff: false, is_reseller: false, us_person: false }
    }

    /// Returns the actor of what follows from a rule.
    pub fn service() -> Actor {
        Actor::new(ActorKind::Service, "Holdfast".into())
    }

    /// True for staff and resellers, who act at a customer without speaking for it.
    pub fn is_provider(&self) -> bool {
        self.is_staff || self.is_reseller
    }

    /// True for those of them who must know nothing of restricted customers.
    pub fn is_unmarked_provider(&self) -> bool {
        self.is_provider() && !self.us_person
    }
}

/// One entry of the activity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// The time.
    pub at: Timestamp,
    /// The kind.
    pub kind: ActivityKind,
    /// The one who acted.
    pub actor: Actor,
    /// The address from which the request came.
    pub client: Option<IpAddr>,
    /// The domain concerned.
    pub domain: Option<String>,
    /// The address of the person or mailbox concerned.
    pub subject: Option<String>,
    /// The act, for people.
    pub text: String,
}

/// Stands for a sender's address that the reader may not see.
pub const HIDDEN_SENDER: &str = "(hidden sender)";

impl Activity {
    /// Returns it without the senders that it names, and without what was searched for.
    ///
    /// This reads the text, because stored entries have nothing else.
    pub fn without_envelopes(self) -> Activity {
        let text = self.text.split(" from <").next().unwrap_or_default();
        let (verb, rest) = text.split_once(' ').unwrap_or_default();
        let last = |words: &str| rest.rfind(words).map(|at| format!("{verb} senders{}", &rest[at..]));
        let names_senders = rest.split(' ').next().is_some_and(|word| word.contains(['@', '.', ':', '"']));
        let text = match verb {
            "Searched" => Some("Searched the log".into()),
            "Allowed" | "Blocked" if names_senders => {
                last(" because of ").or(last(" for ")).or(Some(format!("{verb} senders")))
            }
            "Suspended" | "Resumed" if rest.contains('@') => Some(format!("{verb} a sender")),
            "Removed" if rest.starts_with("the waiting mail of ") && rest.contains('@') => {
                Some("Removed the waiting mail of a sender".into())
            }
            "Found" if rest.contains("Sending is suspended for ") => {
                Some("Found nobody to tell of a suspended sender".into())
            }
            "Removed" => rest
                .rsplit_once(" from the senders of ")
                .map(|(_, list)| format!("Removed an entry from the senders of {list}")),
            _ => None,
        }
        .unwrap_or_else(|| text.into());
        Activity { text, ..self }
    }

    /// True if `reader` acted, or if the act was about their account or mailbox.
    pub fn concerns(&self, reader: &Actor) -> bool {
        // A mailbox and an account may share an address. Acts about a mailbox name its domain.
        let is_same_kind = self.domain.is_some() == (reader.kind == ActorKind::Mailbox);
        let is_about = is_same_kind && self.subject.as_ref() == Some(&reader.name);
        is_about || (self.actor.kind == reader.kind && self.actor.name == reader.name)
    }
}

/// An act to record. Its text begins with a verb in the past tense: "Added 3 mailboxes".
#[derive(Clone, Debug)]
pub struct Event {
    realm: Realm,
    domain: Option<String>,
    subject: Option<String>,
    text: String,
    topic: Topic,
}

impl Event {
    /// Describes an act in `realm`.
    pub fn new(realm: &Realm, text: impl Into<String>) -> Event {
        Event { realm: realm.clone(), domain: None, subject: None, text: text.into(), topic: Topic::Access }
    }

    /// Describes an act that concerns a customer.
    pub fn customer(customer: &CustomerId, text: impl Into<String>) -> Event {
        Event::new(&Realm::Customer(customer.clone()), text)
    }

    /// True unless the act is a matter of staff or of a reseller.
    pub fn concerns_customer(&self) -> bool {
        self.realm.customer().is_some()
    }

    /// Names the domain concerned, whose administrators then see the entry.
    pub fn in_domain(self, domain: &str) -> Event {
        Event { domain: Some(domain.into()), ..self }
    }

    /// Files a change under another topic than [`Topic::Access`].
    pub fn under(self, topic: Topic) -> Event {
        Event { topic, ..self }
    }

    /// Names the person or mailbox concerned, who then sees the entry.
    pub fn about(self, address: &str) -> Event {
        Event { subject: Some(address.into()), ..self }
    }
}

fn one_line(text: &str) -> String {
    let mut line: String = text.chars().take(TEXT_CHARS_MAX).collect();
    if line.len() < text.len() {
        line.push('…');
    }
    line.replace(is_unprintable, " ")
}

/// Returns the most entries beyond its bound that a ring keeps for a log store that is away.
pub(super) fn unfetched_max(view: &View<'_>) -> usize {
    let (used, max) = view.queue().record_usage(Partition::History);
    // Without partitions, logins need the same room.
    let percent = if view.queue().level() >= feature_level::PARTITIONS { 80 } else { 50 };
    if used < max / 100 * percent { UNFETCHED_MAX } else { 0 }
}

/// Deletes the single entries for which a ring has no room. Returns true if a log store has missed one.
fn displace(tx: &mut Transaction<'_>, ring: &Ring, prefix: &str) -> bool {
    let fetched = archiving::fetched_until(tx).map(inverted);
    let is_unfetched = |name: &str| fetched.as_ref().is_some_and(|it| name < it.as_str());
    let kept_max = unfetched_max(tx);
    let overflow = tx.scan(prefix, None).skip(ring.entries_max - 1).enumerate();
    let overflow = overflow.skip_while(|(at, (name, _))| *at < kept_max && is_unfetched(name));
    let names = Vec::from_iter(overflow.take(DISPLACED_MAX).map(|(_, (name, _))| name.to_owned()));
    names.iter().for_each(|name| tx.write(&format!("{prefix}{name}"), None, None));
    names.iter().any(|name| is_unfetched(name))
}

/// Adds an entry. Returns false for a look or refusal that was recorded within the last hour.
pub fn record(
    tx: &mut Transaction<'_>,
    kind: ActivityKind,
    actor: &Actor,
    client: Option<IpAddr>,
    event: Event,
) -> bool {
    let Event { realm, domain, subject, text, topic } = event;
    let changes_person = kind == ActivityKind::Change && subject.is_some();
    let is_marked = realm.customer().is_none() && actor.us_person && !changes_person;
    let log = if is_marked { format!("{MARKED}{realm}") } else { realm.to_string() };
    let ring = Ring::of(kind, actor, topic);
    let text = one_line(&text);
    let now_us = tx.wall.timestamp_micros();
    let prefix = ring.in_log(&log).prefix(Kind::Activity);
    let tag = if matches!(kind, ActivityKind::Look | ActivityKind::Refusal) {
        let tag = secret::hash(&to_json(&(actor, &domain, &subject, &text)).to_string());
        let horizon = inverted(now_us - REPEAT_US);
        let mut recent = tx.scan(&prefix, None).take_while(|(name, _)| *name < horizon.as_str());
        if recent.any(|(name, _)| name.ends_with(&tag[..16])) {
            return false;
        }
        tag
    } else {
        tx.new_token()
    };
    let has_dropped = displace(tx, ring, &prefix);
    tx.effects
        .counted
        .extend((topic == Topic::StaffReadings && actor.is_staff).then_some(CustomerEvent::StaffReading));
    match (has_dropped, actor.kind) {
        (false, _) => {}
        (true, ActorKind::Service) => tx.effects.counted.push(CustomerEvent::ActivityDropped),
        (true, _) => ring.in_log(&log).note_dropped(tx),
    }
    // Several entries of one change keep their order.
    let key = format!("{prefix}{}{}", inverted(now_us + tx.effects.log_lines.len() as i64), &tag[..16]);
    tx.effects.log_lines.push(format!(
        "panel {} realm={realm} actor={:?} client={} domain={} text={text:?}",
        kind.word(),
        actor.name,
        client.map_or("-".into(), |client| client.to_string()),
        domain.as_deref().unwrap_or("-"),
    ));
    let entry = Activity { at: tx.now(), kind, actor: actor.clone(), client, domain, subject, text };
    tx.write(&key, Some(to_json(&entry).to_string().into_bytes()), Some(RETENTION_DAYS * 86_400_000));
    true
}

/// A stretch of a log, newest first. It is a copy, so that decoding does not hold up the queue.
pub struct Excerpt {
    single: Entries,
    blocks: Vec<Vec<u8>>,
    /// The name after which it begins.
    after: Option<String>,
    scan_max: usize,
}

impl Excerpt {
    /// Copies the entries from which the page `request` is chosen. `us_person` adds the marked log.
    pub fn read(
        view: &View<'_>,
        realm: &Realm,
        us_person: bool,
        (kind, topic): (Option<ActivityKind>, Option<Topic>),
        request: &PageRequest,
    ) -> ServiceResult<Excerpt> {
        let logs = logs_of(realm, us_person);
        let rings = RINGS.iter().filter(|ring| kind.is_none_or(|kind| kind == ring.kind));
        let rings = rings.filter(|ring| topic.is_none_or(|topic| topic == ring.topic));
        let rings = Vec::from_iter(rings.flat_map(|ring| logs.iter().map(|log| ring.in_log(log))));
        // A search covers the whole log, which the rings bound, so routine entries hide no others.
        let is_search = request.q.as_ref().is_some_and(|text| !text.is_empty());
        Ok(Excerpt::of(view, &rings, request.position()?, if is_search { usize::MAX } else { SCAN_MAX }))
    }

    fn of(view: &View<'_>, rings: &[RingId], after: Option<String>, scan_max: usize) -> Excerpt {
        let prefixes = Vec::from_iter(rings.iter().map(|ring| ring.prefix(Kind::Activity)));
        let mut single = Vec::from_iter(prefixes.iter().flat_map(|ring| view.scan(ring, after.as_deref())));
        single.sort_by_key(|(name, _)| *name);
        single.truncate(scan_max.saturating_add(1));
        let single = single.into_iter().map(|(name, json)| (name.into(), json.into())).collect();
        let times_us = 0..=after.as_deref().and_then(time_of).unwrap_or(i64::MAX);
        let blocks = rings.iter().flat_map(|ring| ring.blocks(view, &times_us)).collect();
        Excerpt { single, blocks, after, scan_max }
    }

    /// Copies all changes of a realm.
    pub fn all_changes(view: &View<'_>, realm: &Realm) -> Excerpt {
        let rings = RINGS.iter().filter(|ring| ring.kind == ActivityKind::Change);
        Excerpt::of(
            view,
            &Vec::from_iter(rings.map(|ring| ring.in_log(&realm.to_string()))),
            None,
            usize::MAX,
        )
    }

    /// Returns the first `limit` entries that `keep` accepts.
    pub fn page(&self, limit: usize, keep: &dyn Fn(&Activity) -> bool) -> ServiceResult<Page<Activity>> {
        self.page_as(limit, &|_, entry| Some(entry).filter(keep))
    }

    /// Returns the first `limit` entries that `show` returns. It gets each with its time in microseconds.
    pub fn page_as(
        &self,
        limit: usize,
        show: &dyn Fn(i64, Activity) -> Option<Activity>,
    ) -> ServiceResult<Page<Activity>> {
        let mut items = Vec::new();
        let mut last = None;
        let all = Merged::new(self.single.clone(), self.blocks.iter().map(Vec::as_slice))?;
        let later = all.filter(|it| !it.as_ref().is_ok_and(|(name, _)| Some(name) <= self.after.as_ref()));
        for (at, stored) in later.enumerate() {
            let (name, json) = stored?;
            let entry = show(time_of(&name).unwrap_or(0), decode(&json)?);
            if at == self.scan_max || (entry.is_some() && items.len() == limit) {
                return Ok(Page { items, next: Some(cursor(&last.unwrap_or(name))) });
            }
            items.extend(entry);
            last = Some(name);
        }
        Ok(Page { items, next: None })
    }
}

/// Keeps the packing of a log apart from its erasure, which would miss a new block.
pub(super) fn guard_blocks(tx: &mut Transaction<'_>, log: &str) {
    tx.guard(&Prefix::<()>::new(Kind::ActivityBlock, &format!("{log}/")));
}

/// Counts the entries in the blocks of a log.
pub(super) fn count_packed(view: &View<'_>, log: &str) -> usize {
    let prefix = Kind::ActivityBlock.key(&format!("{log}/"));
    view.scan(&prefix, None).filter_map(|(_, block)| Head::of(block).ok()).map(|head| head.count).sum()
}

/// Deletes the entries of a removed customer. Those that a log store has yet to fetch stay until then.
pub fn erase(tx: &mut Transaction<'_>, customer: &CustomerId) {
    let [single, packed] =
        [Kind::Activity, Kind::ActivityBlock].map(|kind| kind.key(&format!("{customer}/")));
    let newest_us = |name: &str| name.rsplit('/').next().and_then(time_of);
    let single =
        tx.names_under(&single).into_iter().map(|name| (format!("{single}{name}"), newest_us(&name)));
    let blocks = tx.scan(&packed, None);
    let blocks =
        blocks.map(|(name, block)| (format!("{packed}{name}"), Head::of(block).ok().map(|it| it.newest_us)));
    let fetched = archiving::fetched_until(tx);
    let (gone, staying): (Vec<_>, Vec<_>) =
        blocks.chain(single).partition(|(_, newest_us)| fetched.is_none() || *newest_us <= fetched);
    gone.iter().take(ERASED_MAX).for_each(|(key, _)| tx.write(key, None, None));
    if !gone.is_empty() {
        guard_blocks(tx, customer.as_str());
    }
    archiving::note_removed(tx, customer, !staying.is_empty() || gone.len() > ERASED_MAX);
}

/// Lists the rings of a realm.
fn rings(realm: &Realm) -> Vec<RingId> {
    logs_of(realm, true).iter().flat_map(|log| RINGS.iter().map(|ring| ring.in_log(log))).collect()
}

/// Copies a realm's entries within `times_us`.
pub fn copies(view: &View<'_>, realm: &Realm, times_us: RangeInclusive<i64>) -> Vec<RingCopy> {
    rings(realm).iter().map(|ring| ring.copy(view, times_us.clone())).collect()
}

/// Lists the quarantined messages that staff or a reseller have read after `after_us`.
pub fn readings_after(view: &View<'_>, realm: &Realm, after_us: i64) -> Vec<Activity> {
    let ring = RINGS[Topic::StaffReadings as usize].in_log(&realm.to_string());
    ring.copy(view, after_us.saturating_add(1)..=i64::MAX).entries().into_iter().map(|(_, it)| it).collect()
}

/// Lists a realm's entries from after `after_us`, each with its time in microseconds.
pub fn entries_after(view: &View<'_>, realm: &Realm, after_us: i64) -> Vec<(i64, Activity)> {
    copies(view, realm, after_us.saturating_add(1)..=i64::MAX)
        .into_iter()
        .flat_map(RingCopy::entries)
        .collect()
}
