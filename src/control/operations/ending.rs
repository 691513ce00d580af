//! Finds the mail of the operator's routes that nears the end of its time.
//!
//! The postmaster's notice may wait behind the same fault, so `status` and the metrics say it too.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::quarantine::{Class, Position, QuarantineOwner};
use holdfast_core::text::counted;
use holdfast_tenancy::notices::heard::{Heard, warning_s};
use holdfast_tenancy::route_mail::RouteMail;
use holdfast_tenancy::{Timestamp, View};

use super::context::Operations;

/// Precision of the arrival of waiting mail.
const MINUTE_S: u64 = 60;
/// Most routes that `status` names.
const ROUTES_NAMED_MAX: usize = 5;

/// Some mail of one route that nears its end.
pub(crate) struct Ending {
    /// The line for `status`.
    text: String,
    /// True if the postmaster's server has taken a notice of this kept mail.
    is_heard_of: bool,
}

fn of_route(view: &View<'_>, mail: &RouteMail) -> impl Iterator<Item = Ending> {
    let name = &mail.name;
    let lifetime_s = mail.lifetime_s.unwrap_or_default();
    let is_near = |end: &Timestamp| *end <= view.now().plus(warning_s(lifetime_s));
    let waiting = mail.waiting_ends_at().filter(|end| is_near(&end.plus(MINUTE_S))).map(|end| Ending {
        text: format!("mail under the route {name} begins to expire on {end}; see `holdfast queue shape`"),
        is_heard_of: false,
    });
    let rejected = mail.rejected_ends_at().filter(is_near).map(|end| {
        let since = Timestamp(end.0 - lifetime_s);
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
        let queue = lock(&self.queue);
        let view = View::new(&queue, clock::wall());
        let routes = RouteMail::all(&view, lifetime_s);
        let owners = queue.owners_of("");
        let quarantined = owners.iter().filter_map(|owner| of_quarantine(&view, owner));
        routes.iter().flat_map(|mail| of_route(&view, mail)).chain(quarantined).collect()
    }
}

/// Words those of `endings` that the postmaster has heard of, or the others.
pub(super) fn lines(endings: &[Ending], is_heard_of: bool) -> Vec<String> {
    let all = endings.iter().filter(|it| it.is_heard_of == is_heard_of);
    let more = all.clone().count().saturating_sub(ROUTES_NAMED_MAX);
    let more = (more > 0).then(|| format!("mail nears its end under {}", counted(more, "further route")));
    all.take(ROUTES_NAMED_MAX).map(|it| it.text.clone()).chain(more).collect()
}
