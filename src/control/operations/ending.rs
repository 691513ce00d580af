//! Finds the mail of the operator's routes that nears the end of its time.
//!
//! The postmaster's notice may wait behind the same fault, so `status` and the metrics say it too.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_core::queue::quarantine::{Class, Position, QuarantineOwner};
use holdfast_core::text::counted;
use holdfast_tenancy::notices::heard::{Heard, warning_s};
use holdfast_tenancy::route_mail::RouteMail;
use holdfast_tenancy::{Timestamp, View};

use super::context::Operations;

/// Precision of the arrival of waiting mail.
const MINUTE_S: u64 = 60;
/// Most domains whose oldest rejected message is read, because the queue is locked meanwhile.
const DOMAINS_READ_MAX: usize = 500;
/// Most routes that `status` names.
const ROUTES_NAMED_MAX: usize = 5;

/// Some mail of one route that nears its end.
pub(crate) struct Ending {
    /// The line for `status`.
    text: String,
    /// True if the postmaster's server has taken a notice of this kept mail.
    is_heard_of: bool,
}

/// Returns the highest age of rejected mail in cluster time; `None` if too many domains have some.
fn oldest_rejected_ms(queue: &Queue) -> Option<u64> {
    let domains = Vec::from_iter(queue.rejected().domains().take(DOMAINS_READ_MAX));
    let oldest = domains.iter().filter_map(|(_, it)| it.items().next());
    let ages = oldest.filter_map(|item| {
        Some(queue.now().0.saturating_sub(queue.message(item.message)?.waiting_since(item.recipient).0))
    });
    (domains.len() < DOMAINS_READ_MAX).then(|| ages.max().unwrap_or(0))
}

/// Lists the endings of one route. No mail of the queue is older than `age_max_s`.
fn of_route(view: &View<'_>, mail: &RouteMail, age_max_s: u64) -> impl Iterator<Item = Ending> {
    let name = &mail.name;
    let lifetime_s = mail.lifetime_s.unwrap_or_default();
    let is_near = |end: &Timestamp| *end <= view.now().plus(warning_s(lifetime_s));
    // Mail does not age while the cluster is off, although its time of arrival grows older.
    let earliest = view.now().plus(lifetime_s.saturating_sub(age_max_s));
    let waiting = mail.waiting_ends_at().filter(|end| is_near(&end.plus(MINUTE_S)));
    let waiting = waiting.map(|end| end.max(earliest)).filter(is_near).map(|end| Ending {
        text: format!("mail under the route {name} begins to expire on {end}; see `holdfast queue shape`"),
        is_heard_of: false,
    });
    let rejected = mail.rejected_ends_at().filter(|end| is_near(end.max(&earliest))).map(|end| {
        let since = Timestamp(end.0 - lifetime_s);
        let end = end.max(earliest);
        let is_heard_of = Heard::first_after(view, &Heard::of_rejected(), since).is_some();
        let text = format!(
            "rejected mail under the route {name} reaches the end of its lifetime on {end}; see `holdfast queue \
             list --state rejected`"
        );
        Ending { text, is_heard_of }
    });
    waiting.into_iter().chain(rejected)
}

fn of_quarantine(view: &View<'_>, owner: &QuarantineOwner) -> Option<Ending> {
    let queue = view.queue();
    let oldest = queue.own_quarantined(owner, Position::OLDEST).find(|it| it.class != Class::Rejected)?;
    let days_s = queue.quarantine_days(owner).ms().max(oldest.days_min.ms()) / 1000;
    let age_s = queue.now().0.saturating_sub(oldest.position.born_ms) / 1000;
    let since = Timestamp(view.now().0.saturating_sub(age_s));
    // A quarantine always has mail near its end, which is no news once it was told.
    let is_news = age_s + warning_s(days_s) >= days_s
        && Heard::first_after(view, &Heard::of_quarantine(), since).is_none();
    is_news.then(|| Ending {
        text: format!(
            "the quarantine of {} has mail near the end of its days, and no notice of it has arrived; \
             check `[smtp] postmaster`",
            owner.domain
        ),
        is_heard_of: false,
    })
}

impl Operations {
    /// Lists this cluster's mail that nears its end.
    pub(crate) fn endings(&self) -> Vec<Ending> {
        let lifetime_s = self.delivery.config().settings.lifetimes.mail / 1000;
        let (_, oldest_waiting_ms) = self.queue_size();
        let queue = lock(&self.queue);
        let age_max_s = oldest_rejected_ms(&queue).unwrap_or(u64::MAX).max(oldest_waiting_ms) / 1000;
        let view = View::new(&queue, clock::wall());
        let routes = RouteMail::all(&view, lifetime_s);
        let owners = queue.owners_of("");
        let quarantined = owners.iter().filter_map(|owner| of_quarantine(&view, owner));
        routes.iter().flat_map(|mail| of_route(&view, mail, age_max_s)).chain(quarantined).collect()
    }
}

/// Words those of `endings` that the postmaster has heard of, or the others.
pub(super) fn lines(endings: &[Ending], is_heard_of: bool) -> Vec<String> {
    let all = endings.iter().filter(|it| it.is_heard_of == is_heard_of);
    let more = all.clone().count().saturating_sub(ROUTES_NAMED_MAX);
    let more = (more > 0).then(|| format!("mail nears its end under {}", counted(more, "further route")));
    all.take(ROUTES_NAMED_MAX).map(|it| it.text.clone()).chain(more).collect()
}
