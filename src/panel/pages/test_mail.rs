//! Pages for test mails: the form with the latest ones, and the way of one.

use holdfast_control::customers::route::CustomerRouteState;
use holdfast_control::customers::test_mail::{NewTestMail, TestMail, TestMailAttempt, TestMailState};
use holdfast_core::text::counted;
use holdfast_tenancy::unicode::readable;
use holdfast_tenancy::{PageRequest, Permission};

use super::route::{domain_page, obstacle};
use super::waiting::deliver_again_button;
use crate::prelude::*;

/// Seconds between reloads until the first attempt, and after it.
const REFRESH_S: [u64; 2] = [2, 10];

pub(super) fn routes(routes: &mut Routes) {
    let path = "/customers/{customer}/domains/{domain}/test-mail";
    routes.page(path, list);
    routes.form(path, send);
    routes.page(&format!("{path}/{{mail}}"), way);
}

async fn list(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    let mails = caller.test_mails(customer, domain, &PageRequest::default()).await?.items;
    let state = caller.route(customer, domain).await?.value.state;
    let path = domain_page(&cx, "/test-mail");
    let form = cx.form(&path).with("to", readable(mails.first().map_or("", |mail| &mail.to)));
    let row = |mail: &TestMail| {
        let (tone, word) = state_words(mail.state);
        let link = html! { a href={ (path) "/" (mail.id) } { (mail.to) } };
        vec![link, ui::time(mail.accepted_at.0), ui::badge(tone, word)]
    };
    let body = html! {
        @if let Some(obstacle) = obstacle(&cx, state) {
            (obstacle)
        } @else if state == CustomerRouteState::Unset {
            @let link = ui::primary_link(&domain_page(&cx, "/relay"), "Go to Destination server");
            (ui::card("", ui::empty("Name your mail server first", link)))
        } @else if caller.may(customer, Permission::RouteChange) {
            (ui::card("", form.post(html! {
                (form.email("to", "Recipient").hint(format!("A mailbox at {domain} that you can read.")))
                (ui::actions(ui::submit("Send test mail")))
            })))
        } @else if mails.is_empty() {
            (ui::card("", html! { p { "No test mail was sent lately." } }))
        }
        @if !mails.is_empty() {
            @let rows = mails.iter().map(row).collect();
            (ui::card("Latest test mails", ui::table("Test mails", &["Recipient", "Sent", "State"], rows)))
        }
    };
    let lead = "A real mail goes through our queue to your server. This works before you change your MX.";
    Screen::new("Test mail", body).lead(lead).ok()
}

async fn send(cx: Context) -> PageResult {
    let new = NewTestMail { to: cx.field("to").into() };
    let sent = cx.caller()?.send_test_mail(cx.param("customer"), cx.param("domain"), &new).await;
    match sent {
        Ok(mail) => Reply::redirect(domain_page(&cx, &format!("/test-mail/{}", mail.id))).ok(),
        Err(error) => {
            cx.reject(error)?;
            list(cx).await
        }
    }
}

async fn way(cx: Context) -> PageResult {
    let mail = cx.caller()?.test_mail(cx.param("customer"), cx.param("domain"), cx.param("mail")).await?;
    let step = |title: &str, (tone, state): (Tone, &str), body| ui::Step {
        title: title.into(),
        tone,
        state: state.into(),
        body,
    };
    let nodes: Vec<String> = mail.stored_on.iter().map(u64::to_string).collect();
    let stored = match nodes.split_last() {
        Some((last, others)) => format!(
            "Written to the disks of nodes {} and {last}, on separate power and networks.",
            others.join(", ")
        ),
        None => "Written to the disks of a majority of our nodes.".into(),
    };
    let accepted = html! { p { "Our queue took the mail on " (ui::time(mail.accepted_at.0)) "." } };
    let steps = vec![
        step("Accepted", (Tone::Good, "Done"), accepted),
        step("Stored", (Tone::Good, "Done"), html! { p { (stored) } }),
        step("Handed to your server", state_words(mail.state), hand_off(&mail)),
    ];
    let (page, label) = if mail.state == TestMailState::Delivered {
        ("", "Back to Start")
    } else {
        ("/relay", "Go to Destination server")
    };
    let buttons = html! {
        (ui::primary_link(&domain_page(&cx, page), label))
        (ui::link_button(&domain_page(&cx, "/test-mail"), "All test mails"))
    };
    let status = cx.caller()?.route(cx.param("customer"), cx.param("domain")).await?.value.status;
    let offer = html! { @if mail.state == TestMailState::Delivered && status.rejected > 0 {
        (ui::callout(Tone::Info, html! {
            p { "Your server takes mail. We still keep " (counted(ui::number(status.rejected), "message")) " that it has rejected." }
            (ui::actions(deliver_again_button(&cx, &status)))
        }))
    } };
    let screen = Screen::new("Test mail", html! { (offer) (ui::steps(steps)) (ui::actions(buttons)) });
    let screen = screen.lead(format!("What has happened to the mail for {}.", mail.to));
    match mail.state {
        TestMailState::Waiting => screen.refresh(REFRESH_S[usize::from(!mail.attempts.is_empty())]).ok(),
        _ => screen.ok(),
    }
}

fn state_words(state: TestMailState) -> (Tone, &'static str) {
    match state {
        TestMailState::Waiting => (Tone::Info, "Waiting"),
        TestMailState::Delivered => (Tone::Good, "Delivered"),
        TestMailState::Rejected => (Tone::Bad, "Rejected"),
        TestMailState::Expired => (Tone::Bad, "Expired"),
        TestMailState::Unknown => (Tone::Warn, "Unknown"),
    }
}

fn hand_off(mail: &TestMail) -> Markup {
    let outlook = match mail.state {
        TestMailState::Waiting if mail.attempts.is_empty() => {
            "The first attempt is under way, unless delivery to this domain is paused."
        }
        TestMailState::Waiting => {
            "We keep trying, and try at once after a good check or a change of the destination server."
        }
        TestMailState::Delivered => {
            "If it is not in the inbox, look in the junk folder and the server's log."
        }
        TestMailState::Rejected => "Then send another test mail.",
        TestMailState::Expired => "The mail waited too long, so we gave up.",
        TestMailState::Unknown => "The mail has left our queue without a recorded result. Send another one.",
    };
    let Some((last, earlier)) = mail.attempts.split_last() else { return html! { p { (outlook) } } };
    let row = |attempt: &TestMailAttempt| {
        vec![when(attempt), html! { (attempt.finding) div.muted { small { (attempt.facts.reply) } } }]
    };
    let mut facts = vec![("Attempt", when(last))];
    let reply = html! { code { (last.facts.reply) } };
    match &last.facts.host {
        Some(host) => facts.extend([
            ("Server", html! { (host) }),
            ("Encryption", html! { (encryption(last.facts.tls.as_deref())) }),
            ("Reply", reply),
        ]),
        None => facts.push(("Reason", reply)),
    }
    html! {
        p { strong { (last.finding) } " " @if let Some(remedy) = &last.remedy { (remedy) " " } (outlook) }
        (ui::facts(facts))
        @if !earlier.is_empty() {
            @let rows = earlier.iter().rev().map(row).collect();
            (ui::details("Earlier attempts", ui::table("Earlier attempts", &["Attempt", "Result"], rows)))
        }
    }
}

fn when(TestMailAttempt { facts, .. }: &TestMailAttempt) -> Markup {
    html! {
        (ui::time(facts.at.0)) ", from node " (facts.node)
        @if facts.last_at != facts.at { "; repeated, last " (ui::ago(facts.last_at.0)) }
    }
}

/// Replaces the mail log's word for the trust in a certificate.
fn encryption(tls: Option<&str>) -> String {
    match tls.and_then(|tls| tls.split_once(' ')) {
        Some(("Untrusted", session)) => format!("{session}; certificate not checked"),
        Some((_, session)) => format!("{session}; certificate verified"),
        None => "None".into(),
    }
}
