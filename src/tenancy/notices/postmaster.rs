//! Pure. Tells the postmaster of the operator's routes what customers are told of their domains.
//!
//! | the postmaster hears of | first | again |
//! | --- | --- | --- |
//! | an [outage](super::outage) | as a customer does | the same |
//! | rejected mail | after `[queue] postmaster_notice` | daily, while any is kept |
//! | quarantined mail | after the same time | daily, if there is new mail |
//!
//! The last two are sent again if they bounce, and let mail end once they are [`Heard`].

use holdfast_core::queue::Queue;
use holdfast_core::queue::quarantine::Position;
use holdfast_core::smtp::address::Mailbox;
use serde::{Deserialize, Serialize};

use super::heard::Heard;
use super::notice::{Notice, Reader, Report};
use super::outage::{self, Outage, Sighting};
use crate::counts::DAY_S;
use crate::domain_status::DomainStatus;
use crate::kind::Kind;
use crate::record::decode;
use crate::route_mail::RouteMail;
use crate::undelivered::Undelivered;
use crate::{Key, Prefix, Realm, ServiceResult, Timestamp, Transaction, View, outbox};

/// Most routes with waiting mail that one round looks at, the oldest first.
const ROUTES_MAX: usize = 200;
/// Time after which a bounced notice is sent again, in waits.
const RESEND_WAITS: u64 = 4;

/// The postmaster, and the settings that decide what it is told.
pub struct Postmaster {
    /// The address.
    pub address: Mailbox,
    /// The time that mail waits before it is told.
    pub wait_s: u64,
    /// The lifetime of mail whose route has none of its own.
    pub lifetime_s: u64,
}

/// The notices about one kind of kept mail, from when there is any.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Reminder {
    seen_at: Timestamp,
    /// The time and the address of the last notice.
    sent: Option<(Timestamp, String)>,
    is_taken: bool,
    /// The recipients that it counted.
    count: u64,
}

fn outages() -> Prefix<Outage> {
    Prefix::new(Kind::Postmaster, "outage/")
}

fn reminder(topic: &str) -> Key<Reminder> {
    Key::new(Kind::Postmaster, topic)
}

fn reader() -> Key<String> {
    Key::new(Kind::Postmaster, "address")
}

/// True if the last notice went to `to`. The operator has chosen that address, so its MX may be internal.
pub fn is_reader(queue: &Queue, to: &Mailbox) -> bool {
    let stored = queue.records().get(reader().as_str());
    stored.is_some_and(|it| decode::<String>(&it.value).is_ok_and(|address| address == to.to_string()))
}

/// True unless there is certainly nothing to tell, by this cluster's own mail.
pub fn may_have_news(view: &View<'_>) -> bool {
    let queue = view.queue();
    let is_following = view.scan(&Kind::Postmaster.key(""), None).count() > usize::from(view.has(&reader()));
    let has_mail = queue.own_count() > 0 || queue.fleet().is_some();
    queue.awaits_bounces() && (is_following || has_mail)
}

impl Postmaster {
    /// Returns the address that is told. The default, at a node's own name, has no mailbox without a route.
    pub fn address_for(view: &View<'_>, configured: Mailbox, hostname: &str) -> Mailbox {
        let queue = view.queue();
        let has_route = queue.route(configured.domain()).is_some_and(|(name, _)| name != "*");
        if has_route || !configured.domain().eq_ignore_ascii_case(hostname) {
            return configured;
        }
        let routes = queue
            .routes()
            .iter()
            .filter(|(name, it)| it.route.is_some() && RouteMail::is_operators(view, name));
        routes
            .filter_map(|(name, _)| Mailbox::parse(&format!("postmaster@{name}")).ok())
            .next()
            .unwrap_or(configured)
    }

    /// Sends the notices that are due.
    pub fn follow(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        let mut routes = RouteMail::all(tx, self.lifetime_s);
        routes.sort_by_key(|it| it.waiting.oldest_unix_s.unwrap_or(u64::MAX));
        self.follow_outages(tx, &routes)?;
        routes.retain(|it| it.rejected.recipients > 0);
        let rejected = routes.iter().map(|it| it.rejected.recipients).sum();
        self.remind(tx, ("rejected", Heard::of_rejected()), rejected, &|view, _| {
            let report = |mail: &RouteMail| {
                let status =
                    DomainStatus { waiting: 0, safe_until: None, ..DomainStatus::of_route(view, mail)? };
                Ok(Report::of_route(&mail.name, status))
            };
            Ok(Some(Notice::Rejected(routes.iter().map(report).collect::<ServiceResult<_>>()?)))
        })?;
        let queue = tx.queue();
        let owners = queue.owners_of("");
        let counts =
            Vec::from_iter(owners.iter().map(|it| (it.domain.clone(), queue.quarantined_in_fleet(Some(it)))));
        let count = counts.iter().map(|(_, count)| count).sum();
        let newest = queue.newest_quarantined(&owners, None, Position::NEWEST, 1).pop();
        let newest_age_s = newest.map(|it| queue.now().0.saturating_sub(it.position.born_ms) / 1000);
        self.remind(tx, ("quarantine", Heard::of_quarantine()), count, &|view, last| {
            let is_newer = |age_s| last.sent.as_ref().is_none_or(|(at, _)| at.plus(age_s) <= view.now());
            let is_news = !last.is_taken || count > last.count || newest_age_s.is_some_and(is_newer);
            Ok(is_news.then(|| Notice::Quarantined(counts.clone())))
        })
    }

    fn follow_outages(&self, tx: &mut Transaction<'_>, routes: &[RouteMail]) -> ServiceResult<()> {
        let mut suspects = Vec::from_iter(routes.iter().take(ROUTES_MAX).cloned());
        for name in tx.all(&outages())?.into_iter().flat_map(|it| it.domains) {
            if tx.queue().routes().contains_key(&name) && suspects.iter().all(|it| it.name != name) {
                let mail = routes.iter().find(|it| it.name == name).cloned();
                suspects.push(mail.unwrap_or_else(|| RouteMail::empty(tx, &name, self.lifetime_s)));
            }
        }
        let sightings = suspects.iter().map(|mail| Sighting::of_route(tx, mail, self.wait_s));
        let sightings = sightings.collect::<ServiceResult<Vec<_>>>()?;
        outage::follow_under(tx, &outages(), self.wait_s, &sightings, &mut |tx, notice, _| {
            self.tell(tx, &notice)
        })
        .map(drop)
    }

    /// Follows the last notice about `count` kept recipients, and sends what `write` gives if one is due.
    fn remind(
        &self,
        tx: &mut Transaction<'_>,
        (topic, heard): (&str, Key<Heard>),
        count: u64,
        write: &dyn Fn(&View<'_>, &Reminder) -> ServiceResult<Option<Notice>>,
    ) -> ServiceResult<()> {
        let now = tx.now();
        let stored = tx.get(&reminder(topic))?;
        let mut last = stored.clone().unwrap_or(Reminder { seen_at: now, ..Reminder::default() });
        let sent = last.sent.as_ref().and_then(|(at, to)| Some((*at, Mailbox::parse(to).ok()?)));
        if let Some((at, to)) = &sent
            && !last.is_taken
            && Undelivered::has_arrived(tx, to, *at)
        {
            Heard::note(tx, &heard, *at)?;
            last.is_taken = true;
        }
        let due_at = match &sent {
            None => last.seen_at.plus(self.wait_s),
            Some((at, to))
                if !last.is_taken && (*to != self.address || Undelivered::since(tx.queue(), to, *at)) =>
            {
                at.plus(RESEND_WAITS * self.wait_s)
            }
            Some((at, _)) => at.plus(DAY_S),
        };
        if count == 0 {
            stored.iter().for_each(|_| tx.delete(&reminder(topic)));
            return Ok(());
        }
        if let Some(notice) = (due_at <= now).then(|| write(tx, &last)).transpose()?.flatten() {
            self.tell(tx, &notice)?;
            last = Reminder { sent: Some((now, self.address.to_string())), is_taken: false, count, ..last };
        }
        if stored.as_ref() == Some(&last) { Ok(()) } else { tx.put(&reminder(topic), &last) }
    }

    fn tell(&self, tx: &mut Transaction<'_>, notice: &Notice) -> ServiceResult<()> {
        let text = notice.text(Reader::Postmaster) + "\nYou get this as the postmaster of this mail relay.\n";
        outbox::tell(tx, &Realm::Staff, std::slice::from_ref(&self.address), &notice.subject(), &text)?;
        tx.put(&reader(), &self.address.to_string())?;
        Undelivered::note_sending(tx, &self.address)
    }
}
