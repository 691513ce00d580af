//! The log: a search for messages and refusals, and the timeline of one message.

use holdfast_base::config::network::Network;
use holdfast_control::customers::logs::list::{Direction, LogItem, LogPage, LogQuery};
use holdfast_control::customers::logs::story::{LogStep, LogStory};
use holdfast_events::trace::page;
use holdfast_events::trace::story::Outcome;
use holdfast_tenancy::Permission;
use holdfast_tenancy::counts::Measure;
use holdfast_tenancy::filter::senders::{self, Remedy, list_address};

use super::domains::may;
use crate::navigation::mailbox_page;
use crate::prelude::*;
use crate::realm;

const PAGE_SIZE: usize = 50;
/// Each outcome with its word in a query, its label and its colour.
const OUTCOMES: [(Outcome, &str, &str, Tone); 7] = [
    (Outcome::Delivered, "delivered", "Delivered", Tone::Good),
    (Outcome::Waiting, "waiting", "Waiting", Tone::Info),
    (Outcome::Quarantined, "quarantined", "Quarantined", Tone::Warn),
    (Outcome::Refused, "refused", "Refused", Tone::Bad),
    (Outcome::Bounced, "bounced", "Bounced", Tone::Bad),
    (Outcome::Discarded, "discarded", "Deleted", Tone::Neutral),
    (Outcome::Removed, "removed", "Removed", Tone::Neutral),
];

/// Each direction with its word in a query, and its label.
const DIRECTIONS: [(Direction, &str, &str); 2] =
    [(Direction::Incoming, "incoming", "Incoming"), (Direction::Outgoing, "outgoing", "Outgoing")];

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/logs", list);
    routes.page("/customers/{customer}/logs.csv", export);
    routes.page("/customers/{customer}/logs/{message}", show);
    routes.page("/customers/{customer}/logs/{message}/receipt", receipt);
}

pub(super) fn sender(address: &str) -> Markup {
    html! { @if address.is_empty() { "a mail system" } @else { (ui::address(address)) } }
}

fn badge(outcome: Outcome) -> Markup {
    let found = OUTCOMES.iter().find(|it| it.0 == outcome);
    found.map_or_else(|| ui::badge(Tone::Neutral, "Not known"), |(_, _, label, tone)| ui::badge(*tone, label))
}

fn gaps(heading: &str, gaps: &[String]) -> Markup {
    html! { @if !gaps.is_empty() {
        (ui::callout(Tone::Warn, html! { p { strong { (heading) } } ul.small #gaps { @for gap in gaps { li { (ui::with_times(gap)) } } } }))
    } }
}

fn query(cx: &Context) -> LogQuery {
    let given = |name| Some(cx.query(name).trim().to_string()).filter(|it| !it.is_empty());
    let [q, domain, outcome, from, to, after] = ["q", "domain", "outcome", "from", "to", "after"].map(given);
    let direction = DIRECTIONS.iter().find(|it| it.1 == cx.query("direction")).map(|it| it.0);
    LogQuery { q, domain, outcome, direction, from, to, after, limit: Some(PAGE_SIZE) }
}

async fn export(cx: Context) -> PageResult {
    let csv = cx.caller()?.export_logs(cx.param("customer"), query(&cx)).await?;
    Reply::download("log.csv", "text/csv; charset=utf-8", csv.into_bytes()).ok()
}

async fn list(cx: Context) -> PageResult {
    let query = query(&cx);
    let is_narrowed = ["q", "domain", "outcome", "direction", "from", "to"]
        .iter()
        .any(|it| !cx.query(it).trim().is_empty());
    let found = cx.caller()?.logs(cx.param("customer"), &query).await;
    let has_searched = found.is_ok();
    let page = match found {
        Err(error @ ServiceError::Invalid(_)) => cx.reject(error).map(|()| LogPage::default())?,
        page => page?,
    };
    let body = html! {
        (gaps("Some mail may be missing from this list", &page.gaps))
        (ui::card("", html! {
            (search(&cx)?)
            @if !page.items.is_empty() { (ui::table("Log", &["Recipient", "Sender", "Direction", "Outcome", "Time"], page.items.iter().map(|item| row(&cx, item)).collect())) }
            @else if !has_searched { a href=(cx.path()) { "Show all mail" } }
            @else if page.next.is_some() { (ui::empty("Nothing found so far", html! { "The next page searches older mail." })) }
            @else if is_narrowed {
                (ui::empty("No mail matches", html! {
                    p { "Try the recipient, or a shorter part of the address. Mail that we refused before its content "
                        "has only its envelope sender, which may differ from the one that you know."
                    }
                    a href=(cx.path()) { "Show all mail" }
                }))
            } @else { (ui::empty("No mail yet", html! { "Each message shows here within seconds, also one that we refuse." })) }
            (cx.pager(page.next.as_deref()))
        }))
        @if let Some(since) = page.complete_since { p.small.muted {
            "The log reaches back to " (ui::time(since.0))
            @if let Some(refusals) = page.refusals_since.filter(|at| *at > since.plus(60)) { ", and for refusals to " (ui::time(refusals.0)) }
            ". We keep no subjects."
        } }
    };
    let export = cx.link_with("after", None).replacen("/logs", "/logs.csv", 1);
    let links = html! { @if !page.items.is_empty() { (ui::link_button(&export, "Download CSV")) } };
    Screen::new("Log", body).actions(links).lead("What became of each message, newest first.").ok()
}

fn search(cx: &Context) -> Result<Markup, Failure> {
    let domains = cx.caller()?.log_domains(cx.param("customer"))?;
    let select = |name: &str, label: &str, choices: Vec<(&str, &str)>| {
        html! { select #(name) name=(name) aria-label=(label) {
            option value="" { "Any " (label.to_lowercase()) }
            @for (value, text) in choices { option value=(value) selected[value == cx.query(name)] { (text) } }
        } }
    };
    Ok(html! {
        form method="get" action=(cx.path()) role="search" {
            div.search.wide {
                input #q type="search" name="q" value=(cx.query("q")) aria-label="Recipient, sender, domain or id" placeholder="Recipient, sender, domain or id";
                (select("outcome", "Outcome", OUTCOMES.iter().map(|it| (it.1, it.2)).collect()))
                (select("direction", "Direction", DIRECTIONS.iter().map(|it| (it.1, it.2)).collect()))
                @if domains.len() > 1 { (select("domain", "Domain", domains.iter().map(|name| (&**name, &**name)).collect())) }
                button.primary type="submit" { "Search" }
            }
            details open[!cx.query("from").is_empty() || !cx.query("to").is_empty()] {
                summary.small { "Choose days" }
                div.days { @for (name, label) in [("from", "From"), ("to", "To")] {
                    label { (label) input #(name) type="date" name=(name) value=(cx.query(name)); }
                } }
            }
        }
    })
}

fn row(cx: &Context, item: &LogItem) -> Vec<Markup> {
    let to = html! { @if let Some(id) = &item.id { a href=(realm::path(cx, &format!("logs/{id}"))) { (ui::address(&item.to)) } } @else { (ui::address(&item.to)) } };
    let from = html! {
        (sender(item.author.as_ref().unwrap_or(&item.from)))
        @if item.author.as_ref().is_some_and(|it| !it.eq_ignore_ascii_case(&item.from)) { p.small.muted { "via " (sender(&item.from)) } }
    };
    let outcome = html! {
        p { @if item.put_off { (ui::badge(Tone::Warn, "Deferred")) } @else { (badge(item.outcome)) } }
        @if let Some(word) = &item.reason {
            p.small {
                (if word == "tls_partner" { "Not encrypted, as TLS partners and bounces must be" } else { Measure::of_refusal(word).label() }) ". " @if item.put_off { "The sender was told to try again. " }
                @if word == "unknown_mailbox" && may(cx, Permission::MailboxesChange) {
                    a href={ (domain_path(cx, item)) "/mailboxes" } { "Add the mailbox" }
                }
            }
        }
        @if let Some(detail) = item.detail.as_ref().filter(|_| item.outcome != Outcome::Delivered) {
            p.small.muted { bdi { (reason(cx, detail)) } @if let Some(client) = item.client.as_ref().filter(|_| cx.is_for_administrator()) { " · " (client) } }
        }
        @if let Some(button) = allow_button(cx, item) { (button) }
    };
    vec![
        to,
        from,
        html! { (DIRECTIONS[item.direction as usize].2) },
        outcome,
        html! { span.small { (ui::time(item.time.0)) } },
    ]
}

fn reason(cx: &Context, detail: &str) -> String {
    if cx.is_for_administrator() { detail.into() } else { ui::without_codes(detail) }
}

fn domain_path(cx: &Context, item: &LogItem) -> String {
    realm::path(cx, &format!("domains/{}", encode(item.to.rsplit('@').next().unwrap_or_default())))
}

/// Renders the button after which the filter takes the same message, if the caller has one.
fn allow_button(cx: &Context, item: &LogItem) -> Option<Markup> {
    let me = cx.caller().ok()?.principal();
    let remedy = item.remedy.filter(|_| may(cx, Permission::SendersChange))?;
    let path = match (&me.mailbox, remedy) {
        (_, Remedy::None) | (Some(_), Remedy::Forged) => return None,
        (Some(_), _) => mailbox_page(cx.param("customer"), &me.actor.name, "senders"),
        (None, _) => domain_path(cx, item) + "/senders",
    };
    let client = item.client.as_ref()?.rsplit('[').next()?.trim_end_matches(']');
    // The journal writes `?` for characters that it cannot keep.
    let entry = |address: &str| senders::exactly(address).filter(|it| !it.contains('?'));
    let (sender, label, needs_network) = match (remedy, item.author.as_deref().and_then(entry)) {
        (Remedy::List, _) => (entry(&list_address(&item.from)?)?, "Allow this mailing list", false),
        (_, Some(author)) => (author, "Allow this sender", remedy != Remedy::Author),
        (_, None) => (entry(&item.from)?, "Allow this sender", true),
    };
    let network = client.parse().ok().filter(|_| needs_network).map(|it| Network::around(it).cidr());
    let fields = [
        ("sender", &*sender),
        ("network", network.as_deref().unwrap_or_default()),
        ("to", &item.to),
        ("from", &item.from),
        ("author", item.author.as_deref().unwrap_or_default()),
        ("client", client),
        ("list", if remedy == Remedy::List { "yes" } else { "" }),
    ];
    Some(cx.form(&path).post(html! {
        @for (name, value) in fields { (ui::hidden(name, value)) }
        @if remedy == Remedy::Forged { p.small { "Its sender seems to be forged. Allow it only if you know better." } }
        (ui::submit_as("action", "allow", label))
        @if let Some(network) = &network { " " span.small.muted { "also without SPF or DKIM from " (network) } }
    }))
}

fn step(cx: &Context, step: &LogStep, names_node: bool) -> Markup {
    // A note is a line of the mail log, whose format is fixed.
    let partner =
        step.text.strip_prefix("TLS partner=").and_then(|it| it.strip_suffix('>')?.split_once(", to=<"));
    let partner = partner.map(|(domain, to)| format!("for {to}, because {domain} is a TLS partner"));
    let (title, tone) = match &*step.step {
        "handed off" => ("Delivered", "good"),
        "acknowledged" => ("Accepted", "info"),
        "deferred" => ("Deferred", "warn"),
        "note" if step.text.starts_with("sender checked") => ("Sender checked", "neutral"),
        "note" if partner.is_some() => ("Encryption required", "neutral"),
        "judged" => ("Rated", "neutral"),
        "quarantined" => ("Quarantined", "warn"),
        "settled" => ("Finished", "neutral"),
        "recovered" => ("Released", "neutral"),
        "discarded" => ("Deleted", "neutral"),
        word @ ("bounced" | "refused") => (word, "bad"),
        word => (word, "neutral"),
    };
    let text = partner.as_deref().or(step.text.strip_prefix("sender checked, ")).unwrap_or(&step.text);
    let is_technical = cx.is_for_administrator();
    let is_failure = matches!(tone, "warn" | "bad");
    html! { li.(tone) {
        p { strong { (title[..1].to_uppercase()) (title[1..]) } @if is_technical { " " bdi { (text) } } }
        @if let Some(reply) = step.reply.as_ref().filter(|_| is_technical || is_failure) { p.small { (cx.smtp_reply(reply)) } }
        p.small.muted {
            (ui::moment(step.time.0))
            @if names_node { " · " @if let Some(name) = &step.datacenter { (name) " " } "node " (step.node) }
        }
    } }
}

fn summary(cx: &Context, story: &LogStory) -> Markup {
    let recipients = html! { ul.plain { @for it in &story.recipients { li {
        bdi { (it.to) } " " (badge(it.outcome))
        @if let Some(detail) = it.detail.as_ref().filter(|_| it.outcome != Outcome::Delivered) { " " bdi.small.muted { (reason(cx, detail)) } }
        @if it.outcome == Outcome::Quarantined && may(cx, Permission::QuarantineView) {
            " " a.small href={ (realm::path(cx, "quarantine")) "?to=" (encode(&it.to)) } { "Open the quarantine" }
        }
    } } } };
    let mut facts = vec![
        ("To", recipients),
        ("From", story.author.as_deref().or(story.from.as_deref()).map_or(html! { "Not on record" }, sender)),
    ];
    let other = story
        .from
        .as_deref()
        .filter(|from| story.author.as_ref().is_some_and(|it| !it.eq_ignore_ascii_case(from)));
    facts.extend(other.map(|from| ("Envelope sender", sender(from))));
    facts.extend(story.message_id.as_ref().map(|id| ("Message-ID", ui::value(id))));
    facts.push(("Queue ID", ui::value(&story.id)));
    facts.extend(story.size.map(|bytes| ("Size", html! { (ui::number(bytes.div_ceil(1024))) " KiB" })));
    ui::facts(facts)
}

async fn show(cx: Context) -> PageResult {
    let story = cx.caller()?.log_story(cx.param("customer"), cx.param("message")).await?;
    let receipt = realm::path(&cx, &format!("logs/{}/receipt", story.id));
    // These steps add nothing without their technical text.
    let is_technical = |it: &LogStep| matches!(&*it.step, "note" | "judged" | "acknowledged");
    let is_shown = |it: &&LogStep| !it.is_internal && (cx.is_for_administrator() || !is_technical(it));
    let way = html! {
        ol.timeline {
            @for it in story.steps.iter().filter(is_shown) { (step(&cx, it, false)) }
            li.(if story.erased_at.is_some() { "good" } else { "neutral" }) {
                @match story.copies.strip_prefix("Erased").filter(|_| story.erased_at.is_some()) {
                    Some(_) if !cx.is_for_administrator() => p { strong { "Erased" } " from our servers" },
                    Some(places) => p { strong { "Erased" } (places) },
                    None => p { strong { "Storage:" } " " (story.copies) },
                }
                @if let Some(at) = story.erased_at { p.small.muted { (ui::moment(at.0)) } }
            }
        }
        @if cx.is_for_administrator() {
            (ui::details("Technical details", html! { ol.timeline { @for it in &story.steps { (step(&cx, it, true)) } } }))
        }
    };
    let body = html! {
        (gaps("This timeline may be incomplete", &story.gaps))
        (ui::card("", summary(&cx, &story)))
        (ui::card("Timeline", way))
        p.small.muted { "The receipt is this timeline, signed by our nodes. It is also available " a href={ (receipt) "?format=json" } { "as JSON" } "." }
    };
    let actions = html! { (ui::link_button(&realm::path(&cx, "logs"), "Back to the log")) (ui::primary_link(&receipt, "Download the receipt")) };
    Screen::new("Message", body).actions(actions).ok()
}

async fn receipt(cx: Context) -> PageResult {
    let receipt = cx.caller()?.log_receipt(cx.param("customer"), cx.param("message")).await?;
    let (ending, media_type, text) = match cx.query("format") {
        "json" => ("json", "application/json", receipt.to_json()),
        _ => ("html", "text/html; charset=utf-8", page::render(&receipt)),
    };
    Reply::download(format!("receipt-{}.{ending}", receipt.inquiry.query), media_type, text.into_bytes()).ok()
}
