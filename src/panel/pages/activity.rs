//! Pages for the activity of each realm.

use holdfast_control::customers::activity::{ActivityFilter, ActivityQuery, in_page_words};
use holdfast_tenancy::activity::{Activity, ActivityKind, RETENTION_DAYS, Reach, Topic};
use holdfast_tenancy::{ActorKind, PageRequest, RealmName};

use crate::prelude::*;
use crate::realm::{BASES, is_customers, realm};

/// A choice of entries: its part of the query, its label, and its kind or topic.
type Filter = (&'static str, &'static str, Option<ActivityKind>, Option<Topic>);

const FILTERS: [Filter; 7] = [
    ("", "All", None, None),
    ("kind=change", "Changes", Some(ActivityKind::Change), None),
    ("topic=access", "Destination servers, people and keys", None, Some(Topic::Access)),
    ("topic=quarantine", "Quarantine", None, Some(Topic::Quarantine)),
    ("kind=look", "Views", Some(ActivityKind::Look), None),
    ("kind=login", "Logins", Some(ActivityKind::Login), None),
    ("kind=refusal", "Refusals", Some(ActivityKind::Refusal), None),
];

pub(super) fn routes(routes: &mut Routes) {
    for base in BASES {
        routes.page(&format!("{base}/activity"), list);
        routes.page(&format!("{base}/activity/export"), export);
    }
}

fn chosen_filter(cx: &Context) -> Filter {
    let is_chosen = |it: &Filter| it.0.split_once('=').is_some_and(|(name, value)| cx.query(name) == value);
    FILTERS.into_iter().find(is_chosen).unwrap_or(FILTERS[0])
}

/// Returns a link below this page that keeps the search.
fn link(cx: &Context, below: &str, filter: &str) -> String {
    let filter = (!filter.is_empty()).then(|| filter.to_string());
    let search = cx.page_request().q.map(|text| format!("q={}", encode(&text)));
    let query = filter.into_iter().chain(search).collect::<Vec<_>>().join("&");
    format!("{}{below}{}{query}", cx.path(), if query.is_empty() { "" } else { "?" })
}

async fn list(cx: Context) -> PageResult {
    let PageRequest { after, limit, q } = cx.page_request();
    let (chosen, _, kind, topic) = chosen_filter(&cx);
    let page = cx.caller()?.activity(realm(&cx), &ActivityQuery { after, limit, q, kind, topic }).await?;
    let body = html! {
        (cx.search("Who or what"))
        nav.actions aria-label="Kind of activity" { @for (other, label, ..) in FILTERS {
            a.button.primary[other == chosen] href=(link(&cx, "", other))
                aria-current=[(other == chosen).then_some("true")] { (label) }
        } }
        p.muted.small {
            @match page.reach.iter().filter_map(|it| it.complete_since).max() {
                Some(since) => { "Everything since " (ui::time(since.0)) " is here, and some topics reach " a href="#reach" { "further back" } "." }
                None => { "Everything of the last " (RETENTION_DAYS) " days is here." }
            }
        }
        @if !page.items.is_empty() {
            (table(&page.items))
        } @else if page.next.is_some() {
            (ui::empty("Nothing found so far", html! { "The next page searches older entries." }))
        } @else {
            (ui::empty("Nothing found", html! { "Try another kind, or a shorter search." }))
        }
        (cx.pager(page.next.as_deref()))
    };
    let lead = match realm(&cx) {
        RealmName::Customer(_) => {
            "Who viewed and changed what, our staff and your reseller included. The same view is listed once an hour."
        }
        RealmName::Reseller(_) => {
            "Logins and changes at the reseller. What its people do at a customer is in that customer's activity."
        }
        RealmName::Staff => {
            "Logins and changes among staff. What staff do at a customer is in that customer's activity."
        }
    };
    let download = ui::link_button(&link(&cx, "/export", chosen), "Download CSV");
    Screen::new("Activity", html! { (ui::card("", body)) (reach(&page.reach, is_customers(&cx))) })
        .lead(lead)
        .actions(download)
        .ok()
}

async fn export(cx: Context) -> PageResult {
    let (.., kind, topic) = chosen_filter(&cx);
    let filter = ActivityFilter { q: cx.page_request().q, kind, topic };
    let csv = cx.caller()?.export_activity(realm(&cx), filter).await?;
    Reply::download("activity.csv", "text/csv; charset=utf-8", csv.into_bytes()).ok()
}

/// Says how far back each topic reaches.
fn reach(topics: &[Reach], is_of_customer: bool) -> Markup {
    let row = |it: &Reach| {
        let label = match it.topic {
            Topic::Domains
            | Topic::Mailboxes
            | Topic::Looks
            | Topic::Quarantine
            | Topic::QuarantineLooks
            | Topic::StaffReadings
                if !is_of_customer =>
            {
                return None;
            }
            Topic::Access if !is_of_customer => "Changes",
            Topic::Access => "Changes to destination servers, people and keys",
            Topic::Domains => "Domain settings and test mails",
            Topic::Mailboxes => "Mailbox edits",
            Topic::StaffLooks => "Views by staff",
            Topic::StaffReadings => "Mail read by staff or a reseller",
            Topic::Looks => "Other views",
            Topic::Logins => "Logins",
            Topic::Refusals => "Refusals",
            Topic::Quarantine => "Actions on the quarantine and on senders",
            Topic::QuarantineLooks => "Views of the quarantine",
        };
        let back = it
            .complete_since
            .map_or(html! { (RETENTION_DAYS) " days" }, |at| html! { "To " (ui::time(at.0)) });
        Some(vec![html! { (label) }, back, html! { (ui::number(it.entries_max as u64)) }])
    };
    let body = html! {
        p id="reach" { "Each topic keeps its own latest entries, so none pushes out another. Download what you need for longer." }
        (ui::table("Topics", &["Topic", "Reaches back", "#Entries kept"], topics.iter().filter_map(row).collect()))
    };
    ui::card("How far back this reaches", body)
}

/// Renders entries of the activity.
pub(super) fn table(entries: &[Activity]) -> Markup {
    ui::table("Activity", &["When", "Kind", "Who", "What"], entries.iter().map(row).collect())
}

fn row(entry: &Activity) -> Vec<Markup> {
    let kind = match entry.kind {
        ActivityKind::Change => ui::badge(Tone::Info, "Change"),
        ActivityKind::Look => ui::badge(Tone::Neutral, "View"),
        ActivityKind::Login => ui::badge(Tone::Good, "Login"),
        ActivityKind::Refusal => ui::badge(Tone::Bad, "Refusal"),
    };
    let who = html! {
        (entry.actor.name)
        @if entry.actor.is_staff {
            " " (ui::badge(Tone::Warn, if entry.actor.kind == ActorKind::Operator { "Operator" } else { "Staff" }))
        }
        @if entry.actor.is_reseller { " " (ui::badge(Tone::Info, "Reseller")) }
        @if let Some(client) = entry.client { div.muted { "from " (client.to_string()) } }
    };
    let what = html! { (ui::with_times(&in_page_words(&entry.text))) @if let Some(domain) = &entry.domain { div.muted { (domain) } } };
    vec![ui::time(entry.at.0), kind, who, what]
}
