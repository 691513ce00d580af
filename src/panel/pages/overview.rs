//! A domain's home page once it is set up: its present state, what waits, and its mail over time.

use holdfast_base::clock;
use holdfast_control::customers::counts::{CountsQuery, DomainCounts, MailFigures};
use holdfast_control::customers::start::DomainChecks;
use holdfast_core::text::counted;
use holdfast_tenancy::counts::{DAY_S, Measure};
use holdfast_tenancy::{Permission, Timestamp};

use super::domains::{DOMAIN, below, may, place};
use super::{start, waiting};
use crate::chart::{self, Chart};
use crate::prelude::*;
use crate::{realm, status};

/// The periods: the word in the link, the label, and the days.
const PERIODS: [(&str, &str, u64); 3] = [("day", "Day", 1), ("week", "Week", 7), ("month", "Month", 30)];
/// Time after its proof from which a domain with a relay counts as set up, whatever steps are open.
const SETUP_S: u64 = 7 * DAY_S;
const REFRESH_S: u64 = 60;

pub(super) fn routes(routes: &mut Routes) {
    routes.page(DOMAIN, home);
    routes.page(&format!("{DOMAIN}/overview"), overview);
}

/// Shows Start until the setup is done. An outage later on does not bring it back.
async fn home(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let domain = cx.caller()?.domain_for(customer, name, Permission::DomainView).await?.value;
    let is_old = domain.proven_at.is_some_and(|at| at.plus(SETUP_S).0 <= clock::unix_s());
    if domain.has_relay && (domain.locked_down || is_old) {
        overview(cx).await
    } else {
        start::start(cx).await
    }
}

async fn overview(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    let checks = caller.domain_checks(customer, name).await?.value;
    let (chosen, _, days) = PERIODS.into_iter().find(|it| it.0 == cx.query("period")).unwrap_or(PERIODS[0]);
    let counts = caller.domain_counts(customer, name, &CountsQuery { days: Some(days) }).await?;
    let body = html! {
        (state(&cx, &checks))
        @if may(&cx, Permission::LogsView) {
            form.search.wide method="get" action=(realm::path(&cx, "logs")) role="search" {
                input type="search" name="q" aria-label="Find a message" placeholder="Find a message by recipient, sender or id";
                button type="submit" { "Search" }
                (ui::hidden("domain", &checks.domain.name))
            }
        }
        section.card {
            div.card-head {
                h2 { @if days == 1 { "The last 24 hours" } @else { "The last " (days) " days" } }
                nav.switch aria-label="Period" { @for (word, label, _) in PERIODS {
                    a href={ (below(&cx, "/overview")) "?period=" (word) } aria-current=[(word == chosen).then_some("true")] { (label) }
                } }
            }
            (outcomes(&counts, days == 1))
            (crate::flow::missing(&counts.missing_datacenters))
        }
        (ui::grid(html! {
            (ui::card("Refusals", refusals(&cx, &counts.total)))
            @if may(&cx, Permission::MailboxesView) { (ui::card("Unknown addresses", unknown(&cx, &counts))) }
            (ui::card("Spam", spam(&cx, &counts.total, checks.domain.settings.0.filter)))
            (ui::card("Encrypted with TLS", encryption(&counts.total)))
        }))
        @if caller.lacks_contacts(customer) {
            p.muted { "If your mail stops arriving, we can only write to your administrators. " a href=(realm::path(&cx, "notices")) { "Name a contact" } " outside your domains." }
        }
    };
    let screen = Screen::new(&checks.domain.display_name, body).tab("Overview");
    if checks.domain.status.is_trouble() { screen.refresh(REFRESH_S).ok() } else { screen.ok() }
}

fn state(cx: &Context, checks: &DomainChecks) -> Markup {
    let mail = &checks.domain.status;
    let actions = html! { @if mail.kept().0 > 0 {
        (ui::actions(html! {
            (ui::link_button(&below(cx, "/queue"), "See what waits"))
            (waiting::retry_button(cx, mail))
            (waiting::deliver_again_button(cx, mail))
        }))
    } };
    html! {
        (status::callout_with(mail, actions))
        @for warning in &checks.warnings { (ui::callout(Tone::Bad, html! { p { (warning) } })) }
        @if checks.done < 5 && !mail.is_trouble() {
            p.muted { (checks.done) " of 5 steps of the setup are done. " a href=(below(cx, "/start")) { "See the rest" } "." }
        }
    }
}

fn outcomes(counts: &DomainCounts, is_hourly: bool) -> Markup {
    const SERIES: [(&str, &str); 3] =
        [("series-1", "Passed"), ("series-3", "Quarantined"), ("series-2", "Refused")];
    // Each recipient counts once, by what became of it on arrival.
    let figures = |it: &MailFigures| {
        let quarantined = it.quarantined.min(it.received);
        vec![it.received - quarantined, quarantined, it.refused]
    };
    // Days are counted in UTC, so they keep that zone's dates.
    let name = |from: Timestamp| {
        if is_hourly { ui::local(from.0, "%H:%M") } else { from.date_time().format("%b %-d").to_string() }
    };
    let periods = Vec::from_iter(counts.periods.iter().map(|it| (name(it.from), figures(it))));
    let total = figures(&counts.total);
    let names = SERIES.map(|(_, name)| name);
    let (unit, period) =
        if is_hourly { ("recipients an hour", "Hour") } else { ("recipients a day (UTC)", "Day") };
    let sums = Vec::from_iter(
        names.iter().zip(&total).map(|(name, sum)| format!("{} {}", ui::number(*sum), name.to_lowercase())),
    );
    let chart = Chart {
        summary: format!("Outcomes by {}: {}", period.to_lowercase(), sums.join(", ")),
        unit,
        series: &SERIES,
        axis: [0, periods.len() / 2, periods.len() - 1].map(|at| periods[at].0.clone()),
        periods,
        is_stacked: true,
    };
    let stats = [("Incoming", total.iter().sum())].into_iter().chain(names.into_iter().zip(total.clone()));
    let MailFigures { delivered, bounced, put_off, sent, .. } = counts.total;
    html! {
        (ui::stats(stats.map(|(name, count)| (name, ui::number(count))).collect()))
        @if total.iter().all(|sum| *sum == 0) { p.muted { "No mail arrived in this period." } } @else {
            (chart.render())
            (ui::details(&format!("Figures by {}", period.to_lowercase()), chart::table("Recipients", period, &names, &chart.periods)))
        }
        h3 { "In the same period" }
        (ui::facts(vec![
            ("Delivered", html! { (ui::number(delivered)) span.muted { ", including earlier mail, released mail and our own bounces and notifications" } }),
            ("Bounced", html! { (ui::number(bounced)) span.muted { ", rejected by your server or expired" } }),
            ("Deferred", html! { (ui::number(put_off)) span.muted { @if put_off == 1 { " attempt that a sender was told to repeat" } @else { " attempts that senders were told to repeat" } } }),
            ("Outgoing", html! { (ui::number(sent)) }),
        ]))
    }
}

/// Renders a link to the domain's log, for those who may search it.
fn log_link(cx: &Context, query: &str, label: Markup) -> Markup {
    let href = format!("{}?domain={}&{query}", realm::path(cx, "logs"), encode(cx.param("domain")));
    html! { @if may(cx, Permission::LogsView) { a href=(href) { (label) } } @else { (label) } }
}

fn refusals(cx: &Context, total: &MailFigures) -> Markup {
    let count = |(measure, word): (Measure, &str)| Some((measure.label(), *total.refusals.get(word)?));
    let mut reasons = Vec::from_iter(Measure::REFUSALS.into_iter().filter_map(count));
    reasons.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    html! { @if reasons.is_empty() { p.muted { "No mail was refused in this period." } } @else {
        (chart::shares(reasons.into_iter().map(|(label, count)| (html! { (label) }, ui::number(count), count, total.refused + total.put_off)).collect()))
        @if may(cx, Permission::LogsView) { p.small { (log_link(cx, "outcome=refused", html! { "See the refusals" })) } }
    } }
}

fn unknown(cx: &Context, counts: &DomainCounts) -> Markup {
    let all = &counts.unknown_addresses;
    let most = counts.unknown_addresses.first().map_or(0, |it| it.refusals);
    let rows = all.iter().take(5).map(|it| {
        let (local, domain) = it.address.rsplit_once('@').unwrap_or_default();
        let link =
            log_link(cx, &format!("q={}", encode(&it.address)), html! { bdi { (local) wbr; "@" (domain) } });
        (link, counted(ui::number(it.refusals), "time"), it.refusals, most)
    });
    html! { @if all.is_empty() { p.muted { "No mail was sent to unknown addresses." } } @else {
        (chart::shares(rows.collect()))
        p.small.muted { "A forgotten alias? Add it under " a href=(below(cx, "/mailboxes")) { "Mailboxes" } "." }
    } }
}

fn spam(cx: &Context, total: &MailFigures, is_filtered: bool) -> Markup {
    let judged = total.received + total.refusals.get("filter").copied().unwrap_or(0);
    let parts = [("Spam and other unwanted mail", total.spam), ("Viruses", total.viruses)];
    html! { @if is_filtered || total.spam + total.viruses > 0 {
        (chart::shares(parts.into_iter().map(|(name, count)| (html! { (name) }, ui::number(count), count, judged)).collect()))
        @if may(cx, Permission::QuarantineView) { p.small { a href=(realm::path(cx, "quarantine")) { "Open the quarantine" } } }
    } @else { p.muted { "The filter is off, so we scan nothing." } } }
}

fn encryption(total: &MailFigures) -> Markup {
    let ways = [
        ("From senders to us", total.received_with_tls, total.received),
        ("From us to your server", total.delivered_with_tls, total.delivered),
    ];
    // Rounds down, so 100 % means all.
    let share = |count: u64, all: u64| {
        (100 * count).checked_div(all).map_or("No mail".into(), |percent| format!("{percent} %"))
    };
    chart::shares(
        ways.into_iter()
            .map(|(name, count, all)| (html! { (name) }, share(count, all), count, all))
            .collect(),
    )
}
