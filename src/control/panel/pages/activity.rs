//! Pages for the activity of a customer and of staff.

use holdfast_relay::tenancy::activity::{Activity, ActivityKind};
use holdfast_relay::tenancy::{ActorKind, PageRequest};

use crate::customers::activity::{ActivityFilter, ActivityQuery};
use crate::panel::prelude::*;

const KINDS: [(Option<ActivityKind>, &str); 5] = [
    (None, "All"),
    (Some(ActivityKind::Change), "Changes"),
    (Some(ActivityKind::Look), "Looks"),
    (Some(ActivityKind::Login), "Logins"),
    (Some(ActivityKind::Refusal), "Refusals"),
];

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/activity", list);
    routes.page("/customers/{customer}/activity/export", export);
    routes.page("/staff/activity", list);
    routes.page("/staff/activity/export", export);
}

fn customer(cx: &Context) -> Option<&str> {
    (!cx.path().starts_with("/staff/")).then(|| cx.param("customer"))
}

fn chosen_kind(cx: &Context) -> Option<ActivityKind> {
    KINDS.iter().filter_map(|(kind, _)| *kind).find(|kind| kind.word() == cx.query("kind"))
}

/// Returns a link below this page that keeps the search.
fn link(cx: &Context, below: &str, kind: Option<ActivityKind>) -> String {
    let kind = kind.map(|kind| format!("kind={}", kind.word()));
    let search = cx.page_request().q.map(|text| format!("q={}", encode(&text)));
    let query = kind.into_iter().chain(search).collect::<Vec<_>>().join("&");
    format!("{}{below}{}{query}", cx.path(), if query.is_empty() { "" } else { "?" })
}

async fn list(cx: Context) -> PageResult {
    let (PageRequest { after, limit, q }, kind) = (cx.page_request(), chosen_kind(&cx));
    let page = cx.caller()?.activity(customer(&cx), &ActivityQuery { after, limit, q, kind }).await?;
    let body = html! {
        (cx.search("Who or what"))
        nav.actions aria-label="Kind of activity" { @for (other, label) in KINDS {
            a.button.primary[other == kind] href=(link(&cx, "", other))
                aria-current=[(other == kind).then_some("true")] { (label) }
        } }
        @if !page.items.is_empty() {
            (table(&page.items))
        } @else if page.next.is_some() {
            (ui::empty("Nothing found so far", html! { "The next page searches older entries." }))
        } @else {
            (ui::empty("Nothing found", html! { "Try another kind, or a shorter search." }))
        }
        (cx.pager(page.next.as_deref()))
    };
    let lead = match customer(&cx) {
        Some(_) => {
            "Who looked at and changed what, our staff included. The same look is listed once an hour."
        }
        None => "Logins and changes among staff. What staff do at a customer is in that customer's activity.",
    };
    let download = ui::link_button(&link(&cx, "/export", kind), "Download CSV");
    Screen::new("Activity", ui::card("", body)).lead(lead).actions(download).ok()
}

async fn export(cx: Context) -> PageResult {
    let filter = ActivityFilter { q: cx.page_request().q, kind: chosen_kind(&cx) };
    let csv = cx.caller()?.export_activity(customer(&cx), filter).await?;
    Reply::download("activity.csv", "text/csv; charset=utf-8", csv.into_bytes()).ok()
}

/// Renders entries of the activity.
pub(super) fn table(entries: &[Activity]) -> Markup {
    ui::table("Activity", &["When", "Kind", "Who", "What"], entries.iter().map(row).collect())
}

fn row(entry: &Activity) -> Vec<Markup> {
    let kind = match entry.kind {
        ActivityKind::Change => ui::badge(Tone::Info, "Change"),
        ActivityKind::Look => ui::badge(Tone::Neutral, "Look"),
        ActivityKind::Login => ui::badge(Tone::Good, "Login"),
        ActivityKind::Refusal => ui::badge(Tone::Bad, "Refusal"),
    };
    let who = html! {
        (entry.actor.name)
        @if entry.actor.is_staff {
            " " (ui::badge(Tone::Warn, if entry.actor.kind == ActorKind::Operator { "Operator" } else { "Staff" }))
        }
        @if let Some(client) = entry.client { div.muted { "from " (client.to_string()) } }
    };
    let what = html! { (entry.text) @if let Some(domain) = &entry.domain { div.muted { (domain) } } };
    vec![ui::time(entry.at.0), kind, who, what]
}
