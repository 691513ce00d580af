//! The page of a domain's waiting mail, with a new attempt and a pause for planned work.

use holdfast_control::customers::domains::DomainInfo;
use holdfast_control::customers::logs::list::{Direction, LogItem, LogPage, LogQuery};
use holdfast_control::customers::waiting::{RejectedQuery, WaitingItem, WaitingPage, WaitingQuery};
use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_core::text::counted;
use holdfast_tenancy::domain_status::{DomainStatus, MailState};
use holdfast_tenancy::{Permission, Version, Versioned};

use super::domains::{DOMAIN, below, may, place, save_named};
use super::logs::sender;
use crate::prelude::*;
use crate::{realm, status};

const PAGE_SIZE: usize = 50;
const HOURS: [(&str, &str); 5] =
    [("1", "1 hour"), ("4", "4 hours"), ("12", "12 hours"), ("24", "1 day"), ("72", "3 days")];

pub(super) fn routes(routes: &mut Routes) {
    routes.page(&format!("{DOMAIN}/queue"), show);
    routes.form(&format!("{DOMAIN}/queue/retry"), retry);
    routes.form(&format!("{DOMAIN}/queue/deliver-again"), deliver_again);
    routes.form(&format!("{DOMAIN}/queue/return"), send_back);
    routes.form(&format!("{DOMAIN}/queue/keep-rejected"), keep_rejected);
    routes.form(&format!("{DOMAIN}/queue/pause"), pause);
    routes.form(&format!("{DOMAIN}/queue/resume"), resume);
}

/// Renders "Deliver now", if mail waits and the caller can have it tried.
pub(super) fn retry_button(cx: &Context, mail: &DomainStatus) -> Markup {
    let is_offered = mail.waiting > 0 && mail.state != MailState::Paused && may(cx, Permission::RouteChange);
    html! { @if is_offered { (cx.form(&below(cx, "/queue/retry")).post(ui::submit("Deliver now"))) } }
}

/// Renders "Deliver again", if rejected mail is kept and the caller can have it tried.
pub(super) fn deliver_again_button(cx: &Context, mail: &DomainStatus) -> Markup {
    let form = cx.form(&below(cx, "/queue/deliver-again"));
    html! { @if mail.rejected > 0 && may(cx, Permission::RouteChange) { (form.post(ui::submit("Deliver again"))) } }
}

/// Offers to keep rejected mail, to a domain that returns it.
pub(super) fn offer_to_keep(cx: &Context, domain: &DomainInfo, version: &Version) -> Markup {
    let settings = &domain.settings.0;
    let is_offered = domain.has_relay
        && !settings.keep_rejected.is_on()
        && settings.alias_of.is_none()
        && may(cx, Permission::DomainChange);
    let fields = html! {
        p { "What your server rejects now goes back to its sender, even if the cause is a full mailbox or a broken filter. "
            "We can keep that mail instead, until you have it delivered again." }
        (ui::actions(ui::submit_as("keep_rejected", "true", "Keep rejected mail")))
    };
    let form = cx.form(&below(cx, "/queue/keep-rejected")).version(version);
    html! { @if is_offered { (ui::card("Rejected mail", form.post(fields))) } }
}

/// Leads to the reader of waiting mail, or to its setting.
fn reader_note(cx: &Context, domain: &DomainInfo) -> Markup {
    let Ok(caller) = cx.caller() else { return html! {} };
    let reader = realm::path(cx, &format!("waiting?domain={}", encode(&domain.name)));
    html! {
        @if caller.reads_waiting_of(cx.param("customer"), &domain.name) {
            (ui::link_button(&reader, "Read waiting mail"))
            @if caller.may_hand_links(cx.param("customer")) { (ui::link_button(&below(cx, "/login-link"), "Give a user a login link")) }
        } @else if domain.status.kept().0 > 0 && caller.speaks_for_customer() && may(cx, Permission::DomainChange) {
            (ui::link_button(&below(cx, "/settings"), "Let people read waiting mail…"))
        }
    }
}

async fn show(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    let Versioned { value: domain, version } =
        caller.domain_for(customer, name, Permission::DomainView).await?;
    let query = WaitingQuery { after: cx.page_request().after, limit: Some(PAGE_SIZE) };
    let page = if may(&cx, Permission::LogsView) {
        Some(caller.waiting_mail(customer, name, &query).await?)
    } else {
        None
    };
    let outgoing = if page.is_some() && caller.sends_mail(customer) {
        Some(caller.logs(customer, &outgoing_query(name)).await?)
    } else {
        None
    };
    let may_steer = domain.has_relay && may(&cx, Permission::RouteChange);
    let is_paused = page.as_ref().is_some_and(|page| page.paused_until.is_some());
    let button = html! {
        (retry_button(&cx, &domain.status))
        (deliver_again_button(&cx, &domain.status))
        @if domain.status.rejected > 0 && may_steer && cx.caller()?.speaks_for_customer() { (cx.form(&below(&cx, "/queue/return")).button("Return to senders…")) }
    };
    let form = cx.form(&below(&cx, "/queue/pause")).with("hours", 4);
    let actions = html! {
        @if is_paused && may_steer { (ui::actions(cx.form(&below(&cx, "/queue/resume")).post(ui::submit("Resume delivery")))) }
        @else if !button.0.is_empty() { (ui::actions(button)) }
    };
    let body = html! {
        (status::callout_with(&domain.status, actions))
        @if let Some(page) = &page { (ui::card("", list(&cx, page))) }
        @else { p.muted { "Only those who may search the customer's log see the single messages." } }
        @if let Some(page) = outgoing.filter(|it| !it.items.is_empty() || !it.gaps.is_empty()) { (ui::card("Outgoing mail that waits", outgoing_list(&cx, &page))) }
        (offer_to_keep(&cx, &domain, &version))
        @if may_steer {
            (ui::card("Planned maintenance", form.post(html! {
                p { "While delivery is paused, we keep taking your mail. Nothing expires, and your contacts get no notification." }
                (form.select("hours", if is_paused { "Resume automatically in" } else { "Resume automatically after" }, &HOURS))
                (ui::actions(ui::submit_as("pause", "1", if is_paused { "Change the pause" } else { "Pause delivery" })))
            })))
        }
    };
    Screen::new("Waiting mail", body)
        .lead("Mail that we have accepted, and not delivered yet.")
        .actions(reader_note(&cx, &domain))
        .tab("Waiting mail")
        .ok()
}

fn outgoing_query(domain: &str) -> LogQuery {
    let domain = Some(domain.into());
    let outcome = Some("waiting".into());
    let direction = Some(Direction::Outgoing);
    LogQuery { domain, outcome, direction, limit: Some(PAGE_SIZE), ..LogQuery::default() }
}

fn outgoing_list(cx: &Context, page: &LogPage) -> Markup {
    let row = |item: &LogItem| {
        vec![
            html! { a href=(realm::path(cx, &format!("logs/{}", item.id.as_deref().unwrap_or_default()))) { (ui::address(&item.to)) } },
            sender(&item.from),
            html! { @if let Some(reply) = &item.detail { span.small { (reply) } } @else { span.muted { "Not tried yet" } } },
            ui::time(item.time.0),
        ]
    };
    let all = format!("logs?domain={}&outcome=waiting&direction=outgoing", encode(cx.param("domain")));
    html! {
        p { "Your server has sent this mail through us, and the recipient's server has not taken it yet." }
        @if !page.items.is_empty() { (ui::table("Outgoing mail", &["Recipient", "Sender", "Last attempt", "Received"], page.items.iter().map(row).collect())) }
        @if page.next.is_some() || !page.gaps.is_empty() { p { "There may be more. " a href=(realm::path(cx, &all)) { "See it in the log" } "." } }
    }
}

fn list(cx: &Context, page: &WaitingPage) -> Markup {
    let has_buttons = page.items.iter().any(|it| it.rejected) && may(cx, Permission::RouteChange);
    let button = |item: &WaitingItem| {
        let label = html! { "Deliver again" span.visually-hidden { " to " (item.to) } };
        cx.form(&below(cx, "/queue/deliver-again"))
            .post(html! { button type="submit" name="id" value=(item.id) { (label) } })
    };
    let row = |item: &WaitingItem| {
        vec![
            html! { a href=(realm::path(cx, &format!("logs/{}", item.id))) { (ui::address(&item.to)) } },
            sender(&item.from),
            html! {
                @if item.rejected { (ui::badge(Tone::Warn, "Rejected by your server")) br; }
                @if let Some(reply) = &item.last_reply { span.small { (reply) } } @else { span.muted { "Not tried yet" } }
            },
            ui::time(item.received_at.0),
            html! { @if let Some(at) = item.expires_at { (ui::date(at.0)) } @else { "Not for now" } },
            html! { @if item.rejected { (button(item)) } },
        ]
    };
    let headings = ["Recipient", "Sender", "Last attempt", "Received", "Expires", ""];
    let headings = &headings[..headings.len() - usize::from(!has_buttons)];
    html! {
        @if !page.missing_datacenters.is_empty() {
            (ui::callout(Tone::Warn, html! { "This list lacks the mail in " (page.missing_datacenters.join(" and ")) ", which gave no answer." }))
        }
        @if !page.items.is_empty() { (ui::table("Waiting mail", headings, page.items.iter().map(row).collect())) }
        @else if page.next.is_some() { (ui::empty("Nothing found so far", html! { "The next page looks further." })) }
        @else if page.missing_datacenters.is_empty() { (ui::empty("The queue is empty", html! { "If your server goes down, we queue your mail here and deliver it when the server is back." })) }
        (cx.pager(page.next.as_deref()))
    }
}

async fn finish(cx: Context, result: Result<&str, ServiceError>) -> PageResult {
    match result {
        Ok(notice) => return Reply::redirect(below(&cx, "/queue")).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn retry(cx: Context) -> PageResult {
    let result = cx.caller()?.retry_waiting(cx.param("customer"), cx.param("domain")).await;
    finish(cx, result.map(|()| "We are trying your server now. Reload this page to see the result.")).await
}

async fn act_on_rejected(cx: Context, act: QuarantineAct, doing: &str) -> PageResult {
    let query = RejectedQuery { id: Some(cx.field("id").to_owned()).filter(|id| !id.is_empty()) };
    let result = match cx.caller()?.act_on_rejected(place(&cx), &query, act).await {
        Ok(result) => result,
        Err(error) => return finish(cx, Err(error)).await,
    };
    let mut text = match result.recipients {
        0 => "No rejected mail was left.".into(),
        count => {
            format!("{doing} {}. Reload this page to see the result.", counted(ui::number(count), "message"))
        }
    };
    let reply = Reply::redirect(below(&cx, "/queue"));
    if result.missing_datacenters.is_empty() {
        return reply.notice(text).ok();
    }
    text += " One of our datacenters gave no answer, so repeat this later for its mail.";
    reply.warning(text).ok()
}

async fn deliver_again(cx: Context) -> PageResult {
    act_on_rejected(cx, QuarantineAct::Recover, "We are again delivering").await
}

async fn send_back(cx: Context) -> PageResult {
    // Staff and resellers are refused before they confirm.
    if cx.checked("confirmed") || !cx.caller()?.speaks_for_customer() {
        return act_on_rejected(cx, QuarantineAct::Return, "We are returning").await;
    }
    let (customer, name) = place(&cx);
    let domain = cx.caller()?.domain_for(customer, name, Permission::RouteChange).await?.value;
    let consequences = html! {
        p { "Each sender gets a notice with your server's reply, unless it has asked for none, and we erase the mail. This cannot be undone." }
        (ui::hidden("confirmed", "on"))
    };
    let title = format!("Return {}?", counted(ui::number(domain.status.rejected), "rejected message"));
    let body = cx.form(cx.path()).confirm(consequences, "Return to senders", &below(&cx, "/queue"));
    Screen::new(title, body).tab("Waiting mail").ok()
}

async fn keep_rejected(cx: Context) -> PageResult {
    match save_named(&cx, &["keep_rejected"]).await {
        Ok(()) => {
            return Reply::redirect(below(&cx, "/queue")).notice("We keep rejected mail from now on.").ok();
        }
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn pause(cx: Context) -> PageResult {
    let hours = cx.field("hours").parse().unwrap_or(0);
    let result = cx.caller()?.pause_delivery(cx.param("customer"), cx.param("domain"), hours).await;
    finish(cx, result.map(|_| "Delivery is paused.")).await
}

async fn resume(cx: Context) -> PageResult {
    let result = cx.caller()?.resume_delivery(cx.param("customer"), cx.param("domain")).await;
    finish(cx, result.map(|()| "Delivery is resumed.")).await
}
