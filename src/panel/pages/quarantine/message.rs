//! The page of one quarantined message, and the parts that a digest's link shares with it.

use holdfast_base::clock;
use holdfast_control::customers::quarantine::access::{Found, QuarantineItem, participle};
use holdfast_control::customers::quarantine::acts::{Choice, FORMER_DOMAIN};
use holdfast_control::customers::quarantine::fate::Fate;
use holdfast_control::customers::waiting_reader::NOT_FOR_PROVIDERS;
use holdfast_core::queue::quarantine::{Class, QuarantineAct};
use holdfast_filter::reading::Reading;
use holdfast_tenancy::Permission;
use holdfast_tenancy::filter::decision::Decision;
use holdfast_tenancy::filter::settings::RecoverRight;

use crate::pages::domains::may;
use crate::prelude::*;
use crate::realm;

/// The confirmation of a request.
pub(super) const ASKED: &str = "We have requested its release, and write to you once somebody has decided.";

/// The confirmation that a block was taken back.
pub(super) const UNBLOCKED: &str = "The sender is no longer blocked. The message stays deleted.";

/// Time after a release for which its page follows the delivery, and the interval of its reloads.
const WATCHED_S: u64 = 60;
const REFRESH_S: u64 = 3;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/quarantine/{item}", show);
    routes.form("/customers/{customer}/quarantine/{item}", act);
}

pub(super) fn title(item: &QuarantineItem) -> &'static str {
    if item.class == Class::Rejected { "Rejected message" } else { "Quarantined message" }
}

pub(super) fn subject(item: &QuarantineItem) -> Markup {
    html! { bdi { @if item.subject.is_empty() { "(no subject)" } @else { (item.subject) } } }
}

pub(super) fn sender(item: &QuarantineItem) -> Markup {
    html! {
        @if !item.from_name.is_empty() { bdi { (item.from_name) } " " }
        bdi.muted { @if item.from.is_empty() { "(no sender)" } @else { "<" (item.from) ">" } }
    }
}

/// Returns the label of the button that has an item delivered.
pub(super) fn deliver_label(item: &QuarantineItem) -> &'static str {
    if item.class == Class::Rejected { "Deliver again" } else { "Release" }
}

pub(super) fn class_badge(class: Class) -> Markup {
    let tone = match class {
        Class::Virus | Class::Unscannable => Tone::Bad,
        Class::Spoofed | Class::Banned | Class::Impersonation | Class::Rejected => Tone::Warn,
        _ => Tone::Neutral,
    };
    ui::badge(tone, class.label())
}

fn reason(class: Class) -> &'static str {
    match class {
        Class::Virus => "Our scanner found a virus in it.",
        Class::Unscannable => "Our scanners failed on it, so it may be harmful.",
        Class::Spoofed => "The sender's domain says that this is not its mail.",
        Class::Banned => "It has a kind of file that can harm your computer.",
        Class::BadHeader | Class::BadMime => "It is built in a way that honest mail rarely is.",
        Class::Impersonation => "Its sender may pose as somebody whom you know.",
        Class::Bulk => "It is a newsletter or advertising.",
        Class::Blocked => "Its sender is on a list of blocked senders.",
        Class::Rejected => "Your mail server did not take it, so we have kept it.",
        Class::Spam | Class::Clean | Class::Allowed | Class::Unchecked => "It looks like unwanted mail.",
    }
}

/// Renders what is known of an item, and the buttons that the caller may press.
pub(super) fn card(cx: &Context, item: &QuarantineItem) -> Markup {
    let from = html! {
        (sender(item))
        @if !item.authenticated { br; span.small.muted { "We cannot confirm that it comes from this address." } }
    };
    let form = cx.form(cx.path());
    let choices = item.choices;
    let is_rejected = item.class == Class::Rejected;
    let is_posing = matches!(item.class, Class::Spoofed | Class::Impersonation);
    let is_risky = item.class.may_harm(&item.rules) || item.class == Class::Impersonation;
    let main = |value: &str, label: &str| {
        let class = if is_risky && value == "deliver" { "danger" } else { "primary" };
        html! { button.(class) type="submit" name="act" value=(value) { (label) } }
    };
    let block = html! { @if choices.block { (ui::submit_as("act", "block", "Delete and block")) } };
    let buttons = html! {
        @match item.recover {
            RecoverRight::Yes => (main("deliver", if is_risky { "Release anyway" } else { deliver_label(item) })),
            RecoverRight::Ask if item.asked_at.is_none() => (main("ask", "Request release")),
            RecoverRight::Ask | RecoverRight::No => {}
        }
        @if choices.allow { (ui::submit_as("act", "allow", "Release and allow")) }
        @if choices.send_back { (ui::submit_as("act", "return", "Return to sender")) }
        @if !is_rejected { (block) (ui::submit_as("act", "delete", "Delete")) }
    };
    // Rejected mail may be good mail, so one click does not erase it.
    let deletion = html! {
        p { "It is erased for good, and its sender goes on believing that it has arrived." }
        div.actions { button.danger type="submit" name="act" value="delete" { "Delete without telling the sender" } (block) }
    };
    let body = html! {
        h2.subject { (subject(item)) }
        p { (class_badge(item.class)) " " (item.warning.filter(|_| !item.class.is_dangerous() && !is_rejected).unwrap_or(reason(item.class))) }
        (ui::facts(vec![("From", from), ("To", html! { bdi { (item.to) } })]))
        @if let Some(reply) = &item.reply { p { "The reason: " (cx.smtp_reply(reply)) } }
        @if item.unchecked.is_some() && !item.class.is_dangerous() {
            (ui::callout(Tone::Warn, html! { "Our scanners could not check all of it. Take care with its attachments and links." }))
        }
        @if is_posing { (ui::callout(Tone::Warn, html! { "If it asks for money, data or a password, first reach the sender in a way that you already know." })) }
        @if let Some(at) = item.asked_at { (ui::callout(Tone::Info, html! { "Its release was requested " (ui::ago(at.0)) "." })) }
        @if item.for_former_holder && !item.of_former_domain {
            (ui::callout(Tone::Warn, html! { "This message arrived before the address was reassigned. If you release it, the new user can read it." }))
        }
        @if item.of_former_domain { p { (FORMER_DOMAIN) } }
        @else if item.recover == RecoverRight::No { p { "Only an administrator can release it." } }
        @if choices.delete || is_rejected && item.recover == RecoverRight::Yes {
            (form.post(html! {
                @if choices.report {
                    (form.checkbox("report", "Report it: as not spam if I release it, as spam if I delete it")
                        .hint("Our staff then keep a copy, and may read it to improve the filter."))
                }
                div.actions.choices { (buttons) }
                @if is_rejected && choices.delete { (ui::details("Delete it instead", deletion)) }
            }))
        }
        p.small.muted {
            @if choices.allow || choices.block {
                (if choices.allow { "Allowing or blocking" } else { "Blocking" }) " counts for this sender's further mail to this mailbox. "
            }
            @if choices.block && !item.authenticated { "If the address is forged, blocking also stops its real owner. " }
            "The message arrived " (ui::ago(item.received_at.0)) ", and will be " (if is_rejected { "returned to its sender" } else { "erased" }) " on " (ui::date(item.expires_at.0)) "."
        }
    };
    ui::card("", body)
}

/// Reads the pressed button; `None` stands for a request.
pub(super) fn posted_choice(cx: &Context) -> Result<Option<Choice>, Failure> {
    let act = match cx.field("act") {
        "ask" => return Ok(None),
        "deliver" | "allow" => QuarantineAct::Recover,
        "delete" | "block" => QuarantineAct::Discard,
        "return" => QuarantineAct::Return,
        _ => return Err(Failure::invalid("act", "Press one of the buttons.")),
    };
    Ok(Some(Choice {
        act,
        lists_sender: matches!(cx.field("act"), "allow" | "block"),
        reports: cx.checked("report"),
    }))
}

/// Returns the page of a message about which somebody has decided. A released one has a `fate`.
pub(super) fn outcome(cx: &Context, decision: &Decision, fate: Option<Fate>, next_step: Markup) -> Screen {
    let (title, sequel, reply) = match (decision.act, &fate) {
        (QuarantineAct::Return, _) => (
            "Returned",
            "Its sender gets a notice with your server's reply, unless it has asked for none.",
            None,
        ),
        (QuarantineAct::Discard, _) => {
            ("Deleted", "It cannot be brought back. If you need it, ask the sender to send it again.", None)
        }
        (_, Some(Fate::Delivered)) => ("Released", "Your mail server has taken it.", None),
        (_, Some(Fate::Waiting(reason))) => (
            "Released",
            "It has not reached your mail server yet. We keep it, and go on trying.",
            reason.as_ref(),
        ),
        (_, Some(Fate::Returned(reply))) => (
            "Not delivered",
            "Your mail server did not take it, so it has gone back to its sender.",
            reply.as_ref(),
        ),
        (_, Some(Fate::Deleted)) => {
            ("Not delivered", "It was deleted before your mail server took it.", None)
        }
        (_, Some(Fate::Unknown) | None) => (
            "Released",
            "We no longer have it, and cannot look up now whether your mail server took it.",
            None,
        ),
    };
    let body = html! {
        p { "This message was " (participle(decision)) " " (ui::ago(decision.at.0)) " by " bdi { (decision.by) } "." }
        p { (sequel) }
        @if let Some(reply) = reply { p { "The last attempt: " (cx.smtp_reply(reply)) } }
        (next_step)
    };
    let screen = Screen::new(title, ui::card("", body)).narrow();
    let is_under_way =
        matches!(fate, Some(Fate::Waiting(_))) && clock::unix_s() < decision.at.plus(WATCHED_S).0;
    if is_under_way { screen.refresh(REFRESH_S) } else { screen }
}

/// Renders the button that takes back a block which went with a deletion.
pub(super) fn unblock_form(cx: &Context) -> Markup {
    cx.form(cx.path()).post(html! {
        p { "Its sender is blocked for this mailbox." }
        (ui::actions(ui::submit_as("act", "unblock", "Unblock the sender")))
    })
}

/// Renders a message's text and links, and the names of these `attachments`.
pub(in crate::pages) fn content(reading: &Reading, attachments: &[String]) -> Markup {
    let list = |title: &str, lines: &[String]| {
        html! {
            @if !lines.is_empty() { h3 { (title) } ul.plain { @for line in lines { li { code { bdi { (line) } } } } } }
        }
    };
    html! {
        @if reading.text.is_empty() { p.muted { "It has no text." } } @else { pre.letter dir="auto" { (reading.text) } }
        @if reading.is_cut { p.muted { "The message goes on beyond this." } }
        (list("Its links lead to", &reading.links))
        (list("Attachments", attachments))
    }
}

async fn show(cx: Context) -> PageResult {
    let back = ui::link_button(&realm::path(&cx, "quarantine"), "Back to the quarantine");
    let found = cx
        .caller()?
        .quarantined(cx.param("customer"), cx.param("item"), may(&cx, Permission::QuarantineRead))
        .await?;
    let (item, reading) = match found {
        Found::Quarantined(found) => found,
        Found::Decided(decision) => {
            let can_unblock = cx.caller()?.can_unblock(cx.param("customer"), &decision);
            let fate = cx.caller()?.fate(cx.param("customer"), cx.param("item"), &decision).await;
            return outcome(
                &cx,
                &decision,
                fate,
                html! { @if can_unblock { (unblock_form(&cx)) } (ui::actions(back)) },
            )
            .ok();
        }
        Found::Nothing => return Err(Failure::not_found()),
    };
    let caller = cx.caller()?;
    let why_unread = caller
        .require(cx.param("customer"), Permission::QuarantineRead)
        .err()
        .filter(|_| caller.principal().mailbox.is_none());
    let findings = vec![
        ("Score", html! { @if let Some(score) = item.score { (format!("{score:.1}")) } @else { "None" } }),
        ("Rules", html! { code { (item.rules.join(", ")) } }),
        ("Envelope sender", html! { bdi { "<" (item.sender) ">" } }),
        ("Received", ui::time(item.received_at.0)),
        ("Size", html! { (ui::number(item.size.div_ceil(1024))) " KiB" }),
        ("Id", html! { code { (item.id) } }),
    ];
    let body = html! {
        @if let Some(reading) = reading.as_ref().filter(|it| !it.banned_files.is_empty()) {
            (ui::callout(Tone::Warn, html! {
                p { strong { "These files are not accepted:" } }
                ul.plain { @for file in &reading.banned_files { li { bdi { (file) } } } }
            }))
        }
        (card(&cx, &item))
        @if let Some(reading) = &reading { (ui::card("Text", content(reading, &reading.attachments))) }
        @else if let Some(why) = why_unread { p.muted { (why.to_string()) } }
        @else if item.class == Class::Rejected && !caller.speaks_for_customer() { p.muted { (NOT_FOR_PROVIDERS) } }
        (ui::details("What the filter found", ui::facts(findings)))
    };
    Screen::new(title(&item), body).actions(back).ok()
}

async fn act(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let id = cx.param("item");
    caller.require(customer, Permission::QuarantineRecover)?;
    if cx.field("act") == "unblock" {
        return match caller.quarantined(customer, id, false).await? {
            Found::Decided(decision) if caller.can_unblock(customer, &decision) => {
                caller.unblock(customer, &decision).await?;
                Reply::redirect(cx.path()).notice(UNBLOCKED).ok()
            }
            _ => Reply::redirect(cx.path()).ok(),
        };
    }
    // The page of a message whose sender was blocked can take that back.
    let next = if cx.field("act") == "block" { cx.path().into() } else { realm::path(&cx, "quarantine") };
    let done = match posted_choice(&cx) {
        Ok(Some(choice)) => {
            caller.act_on(customer, id, choice).await.map(|acted| acted.detail).map_err(Failure::from)
        }
        Ok(None) => caller.ask_for(customer, id).await.map(|()| ASKED.into()).map_err(Failure::from),
        Err(failure) => Err(failure),
    };
    match done {
        Ok(notice) => return Reply::redirect(next).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
