//! The list of quarantined mail. One message takes one press; several need a second.

use holdfast_control::customers::Caller;
use holdfast_control::customers::quarantine::access::QuarantineItem;
use holdfast_control::customers::quarantine::acts::{Acted, ItemState};
use holdfast_control::customers::quarantine::list::{Overview, QuarantineQuery};
use holdfast_core::queue::quarantine::{Class, QuarantineAct};
use holdfast_core::text::counted;
use holdfast_tenancy::Permission;
use holdfast_tenancy::filter::settings::RecoverRight;
use holdfast_tenancy::unicode::readable;

use super::message::{ASKED, class_badge, deliver_label, sender, subject};
use crate::input::Fields;
use crate::pages::domains::may;
use crate::prelude::*;
use crate::realm;

const PAGE_SIZE: usize = 50;
/// The query parameters that narrow the list.
const NARROWING: [&str; 6] = ["q", "to", "from", "class", "domain", "asked"];

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/quarantine", list);
    routes.form("/customers/{customer}/quarantine", act);
}

/// Returns the link to the list as the request has narrowed it.
fn here(cx: &Context) -> String {
    let given = NARROWING.into_iter().chain(["after"]).filter(|name| !cx.query(name).is_empty());
    let query = Fields(given.map(|name| (name.into(), cx.query(name).into())).collect()).to_query();
    realm::path(cx, format!("quarantine?{query}").trim_end_matches('?'))
}

async fn list(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let [q, to, from, class, domain, asked] =
        NARROWING.map(|name| Some(cx.query(name).to_owned()).filter(|it| !it.is_empty()));
    let query = QuarantineQuery {
        q,
        to,
        from,
        class,
        domain,
        asked: asked.is_some(),
        after: cx.page_request().after,
        limit: Some(PAGE_SIZE),
    };
    let page = match caller.quarantine(customer, &query).await {
        Err(error @ ServiceError::Invalid(_)) => cx.reject(error).map(|()| Default::default())?,
        page => page?,
    };
    let overview = caller.quarantine_overview(customer)?;
    let path = realm::path(&cx, "quarantine");
    let is_narrowed = here(&cx) != path;
    let body = html! {
        @if overview.requests > 0 && !query.asked {
            (ui::callout(Tone::Info, html! { "People have requested the release of " a href={ (path) "?asked=true" } { (counted(overview.requests, "message")) } "." }))
        }
        @for (domain, count) in &overview.rejected {
            (ui::callout(Tone::Warn, html! {
                "The server of " (readable(domain)) " has rejected " a href={ (path) "?class=rejected" } { (counted(ui::number(*count), "message")) } ". "
                a href=(realm::path(&cx, &format!("domains/{domain}/queue"))) { "Deliver all of them again" } " once it is repaired."
            }))
        }
        @if !page.missing_cells.is_empty() {
            (ui::callout(Tone::Warn, html! {
                "This list may be incomplete: a part of our service (cell "
                (Vec::from_iter(page.missing_cells.iter().map(ToString::to_string)).join(", "))
                ") does not answer. Its mail shows here again when it does."
            }))
        }
        (ui::card("", html! {
            @if is_narrowed || page.items.len() > 5 || !page.items.is_empty() && caller.principal().mailbox.is_none() { (search(&cx, caller, &overview)) }
            @if !page.items.is_empty() {
                (messages(&cx, caller, &page.items))
            } @else if page.next.is_some() {
                (ui::empty("Nothing found so far", html! { "The next page searches older mail." }))
            } @else if !page.missing_cells.is_empty() {
                (ui::empty("Nothing found so far", html! { "Try again in a few minutes." }))
            } @else if is_narrowed {
                (ui::empty("No message matches", html! { a href=(path) { "Show all quarantined mail" } }))
            } @else if overview.domains.is_empty() {
                (ui::empty("The filter is off", html! { "No mail is scanned or quarantined. An administrator turns it on under Filter, for each domain." }))
            } @else {
                (ui::empty("The quarantine is empty", html! { "Mail that looks like spam will wait here." }))
            }
            (cx.pager(page.next.as_deref()))
        }))
    };
    let lead = if query.asked {
        "Mail whose release somebody has requested."
    } else if page.items.iter().any(|item| item.class == Class::Rejected) {
        "Mail that we have not delivered. In time, suspicious mail is erased, and rejected mail goes back to its sender."
    } else {
        "Suspicious mail that we have not delivered. What you leave here is erased automatically."
    };
    Screen::new("Quarantine", body).lead(lead).ok()
}

fn search(cx: &Context, caller: &Caller, overview: &Overview) -> Markup {
    let select = |name: &str, label: &str, choices: Vec<(&str, &str)>| {
        html! {
            select name=(name) aria-label=(label) {
                option value="" { "Any " (label.to_lowercase()) }
                @for (value, text) in choices { option value=(value) selected[value == cx.query(name)] { (text) } }
            }
        }
    };
    let classes = Class::ALL.iter().filter(|class| class.is_adverse() && caller.sees_class(**class));
    html! {
        form.search.wide method="get" action=(realm::path(cx, "quarantine")) role="search" {
            input type="search" name="q" value=(cx.query("q")) aria-label="Sender or subject" placeholder="Sender or subject";
            @if caller.principal().mailbox.is_none() {
                input type="search" name="to" value=(cx.query("to")) aria-label="Recipient's address" placeholder="Recipient's address";
                (select("class", "Reason", classes.map(|class| (class.word(), class.label())).collect()))
            }
            @if overview.domains.len() > 1 { (select("domain", "Domain", overview.domains.iter().map(|name| (&**name, &**name)).collect())) }
            button type="submit" { "Search" }
        }
    }
}

/// Renders why an item is in quarantine, and what else its reader should know.
fn badges(item: &QuarantineItem) -> Markup {
    html! {
        (class_badge(item.class)) " "
        @if item.unchecked.is_some() && !item.class.is_dangerous() { (ui::badge(Tone::Warn, "Unchecked")) " " }
        @if item.for_former_holder { (ui::badge(Tone::Warn, "For a previous user")) " " }
        @if item.asked_at.is_some() { (ui::badge(Tone::Info, "Release requested")) " " }
    }
}

/// True if the item is to the address with which a mailbox user has logged in.
fn is_to_caller(caller: &Caller, item: &QuarantineItem) -> bool {
    caller.principal().mailbox.is_some() && item.to.eq_ignore_ascii_case(&caller.principal().actor.name)
}

/// Renders the lines about an item. `title` is its subject, perhaps as a link.
fn summary(caller: &Caller, item: &QuarantineItem, title: Markup) -> Markup {
    html! { div {
        p.line { strong { (title) } }
        p { (sender(item)) }
        p.small.muted {
            (badges(item))
            (ui::ago(item.received_at.0))
            @if !is_to_caller(caller, item) { ", to " bdi { (item.to) } }
        }
    } }
}

fn messages(cx: &Context, caller: &Caller, items: &[QuarantineItem]) -> Markup {
    let may_act = may(cx, Permission::QuarantineRecover);
    let button = |item: &QuarantineItem, name: &str, label: &str| {
        html! {
            button type="submit" name=(name) value=(item.id) aria-label={ (label) ": " (item.subject) } { (label) }
        }
    };
    let shows_to = !items.iter().all(|item| is_to_caller(caller, item));
    let row = |item: &QuarantineItem| {
        let message = html! { div.message {
            @if may_act {
                (ui::hidden("page", &item.id))
                label.choice { input type="checkbox" name="ids" value=(item.id); span.visually-hidden { "Select " (subject(item)) } }
            }
            div {
                p { strong { a href=(realm::path(cx, &format!("quarantine/{}", item.id))) { (subject(item)) } } }
                p { (sender(item)) }
                @if let Some(reply) = &item.reply { p.small.muted { @if cx.is_for_administrator() { (reply) } @else { (ui::without_codes(reply)) } } }
            }
        } };
        let action = match item.recover {
            RecoverRight::Yes if !item.class.may_harm(&item.rules) => {
                button(item, "deliver", deliver_label(item))
            }
            RecoverRight::Ask if item.asked_at.is_none() => button(item, "ask", "Request release"),
            _ => html! {},
        };
        let to = shows_to.then(|| html! { bdi { (item.to) } });
        [message].into_iter().chain(to).chain([badges(item), ui::ago(item.received_at.0), action]).collect()
    };
    let headings =
        ["Message", "To", "Reason", "Received", ""].into_iter().filter(|it| shows_to || *it != "To");
    let list = ui::table("Quarantined mail", &Vec::from_iter(headings), items.iter().map(row).collect());
    if !may_act {
        return list;
    }
    // These buttons come first, because Enter presses a form's first one, and they ask before they act.
    cx.form(&here(cx)).post(html! {
        div.actions.bulk {
            @if items.iter().any(|item| item.recover == RecoverRight::Yes) { (ui::submit_as("review", "deliver", "Release selected…")) }
            (ui::submit_as("review", "delete", "Delete selected…"))
            (ui::submit_as("review", "page", "Delete all on this page…"))
        }
        (list)
    })
}

async fn act(cx: Context) -> PageResult {
    cx.caller()?.require(cx.param("customer"), Permission::QuarantineRecover)?;
    match follow_button(&cx).await {
        Ok(reply) => return reply.ok(),
        Err(error) => cx.reject(error)?,
    }
    list(cx).await
}

async fn follow_button(cx: &Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let act_of =
        |name| if cx.field(name) == "deliver" { QuarantineAct::Recover } else { QuarantineAct::Discard };
    let notice = if cx.checked("deliver") {
        caller.act_on(customer, cx.field("deliver"), QuarantineAct::Recover.into()).await?.detail
    } else if cx.checked("ask") {
        caller.ask_for(customer, cx.field("ask")).await.map(|()| ASKED.into())?
    } else if matches!(cx.field("confirm"), "deliver" | "delete") {
        tally(&caller.act_on_all(customer, &cx.fields("ids"), act_of("confirm").into()).await?)
    } else {
        let ids = cx.fields(if cx.field("review") == "page" { "page" } else { "ids" });
        return review(cx, caller.quarantined_items(customer, &ids).await?, act_of("review"));
    };
    Reply::redirect(here(cx)).notice(notice).ok()
}

fn review(cx: &Context, mut items: Vec<QuarantineItem>, act: QuarantineAct) -> PageResult {
    let caller = cx.caller()?;
    let chosen = items.len();
    let is_recovery = act == QuarantineAct::Recover;
    let may_release =
        |item: &QuarantineItem| item.recover == RecoverRight::Yes && !item.class.may_harm(&item.rules);
    items.retain(|item| if is_recovery { may_release(item) } else { item.choices.delete });
    let rejected = items.iter().filter(|item| item.class == Class::Rejected).count();
    if items.is_empty() {
        let fault = match (chosen, is_recovery) {
            (0, _) => "Check at least one message that is still in the quarantine.",
            (_, true) => "These messages cannot be released from the list. Open each one.",
            (_, false) => "Only the customer can delete mail that its server has rejected.",
        };
        return Err(Failure::invalid("ids", fault));
    }
    let verb = if is_recovery { "Release" } else { "Delete" };
    let why_left_out = if is_recovery {
        " that cannot be released from the list."
    } else {
        " that only the customer can delete."
    };
    let count = counted(items.len(), "message");
    let fields = html! {
        @if chosen > items.len() { (ui::callout(Tone::Warn, html! { "Left out: " (counted(chosen - items.len(), "message")) (why_left_out) })) }
        @if rejected > 0 && !is_recovery {
            (ui::callout(Tone::Warn, html! { "This includes " (counted(rejected, "message")) " that your server has rejected, which may be good mail. Its senders are not told." }))
        }
        (ui::hidden("confirm", if is_recovery { "deliver" } else { "delete" }))
        ul.messages { @for item in &items { li { (ui::hidden("ids", &item.id)) (summary(caller, item, subject(item))) } } }
        (ui::actions(html! {
            @if is_recovery { (ui::submit(&format!("{verb} {count}"))) } @else { (ui::submit_danger(&format!("{verb} {count}"))) }
            (ui::link_button(&here(cx), "Cancel"))
        }))
    };
    Screen::new(format!("{verb} {count}?"), ui::card("", cx.form(&here(cx)).post(fields)))
        .lead("This cannot be undone.")
        .ok()
}

/// Words the results of a bulk act.
fn tally(results: &[Acted]) -> String {
    let kinds = [
        (ItemState::Recovered, true, "Released"),
        (ItemState::Deleted, true, "Deleted"),
        (ItemState::Recovered, false, "Released before"),
        (ItemState::Deleted, false, "Deleted before"),
        (ItemState::Returned, false, "Returned before"),
        (ItemState::Forbidden, false, "Not yours to release"),
        (ItemState::NotFound, false, "No longer there"),
    ];
    let sentences = kinds.into_iter().filter_map(|(state, changed, words)| {
        let count = results.iter().filter(|it| (it.state, it.changed) == (state, changed)).count();
        (count > 0).then(|| format!("{words}: {}.", counted(count, "message")))
    });
    Vec::from_iter(sentences).join(" ")
}
