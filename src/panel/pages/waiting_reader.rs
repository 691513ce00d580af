//! The pages on which people read waiting mail during an outage, and get a login link to do so.

use holdfast_control::customers::waiting_reader::{NewLoginLink, ReadableItem, ReadableQuery, WaitingText};
use holdfast_tenancy::login_link::HANDED_MINUTES;

use super::domains::{DOMAIN, below, place};
use super::quarantine::message::content;
use crate::prelude::*;
use crate::realm;
use crate::response::BINARY;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/waiting", list);
    routes.page(&format!("{DOMAIN}/queue/{{message}}"), show);
    routes.page(&format!("{DOMAIN}/queue/{{message}}/attachments/{{number}}"), download);
    routes.page(&format!("{DOMAIN}/login-link"), link_form);
    routes.form(&format!("{DOMAIN}/login-link"), make_link);
}

fn subject(item: &ReadableItem) -> Markup {
    html! { bdi { @if item.subject.is_empty() { "(no subject)" } @else { (item.subject) } } }
}

fn author(item: &ReadableItem) -> Markup {
    let address = if item.author.is_empty() { &item.waiting.from } else { &item.author };
    html! {
        @if !item.author_name.is_empty() { bdi { (item.author_name) } " " }
        bdi.muted { @if address.is_empty() { "(no sender)" } @else { "<" (address) ">" } }
    }
}

async fn list(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let [domain, to] =
        ["domain", "to"].map(|name| Some(cx.query(name).to_owned()).filter(|it| !it.is_empty()));
    let query = ReadableQuery { domain, to, after: cx.page_request().after };
    let page = match caller.readable_mail(customer, &query).await {
        Err(error @ ServiceError::Invalid(_)) => cx.reject(error).map(|()| Default::default())?,
        page => page?,
    };
    let me = caller.principal();
    let shows_to = me.mailbox.is_none()
        || page.items.iter().any(|it| !it.waiting.to.eq_ignore_ascii_case(&me.actor.name));
    let entry = |item: &ReadableItem| {
        let path = realm::path(&cx, &format!("domains/{}/queue/{}", item.domain, item.waiting.id));
        html! { li { div {
            p.subject { strong { a href=(path) { (subject(item)) } } }
            p { (author(item)) }
            p.small.muted {
                @if item.waiting.rejected { (ui::badge(Tone::Warn, "Rejected by your server")) " " }
                (ui::ago(item.waiting.received_at.0))
                @if shows_to { ", to " bdi { (item.waiting.to) } }
            }
        } } }
    };
    let body = html! {
        @if page.is_incomplete { (ui::callout(Tone::Warn, html! { "This list may be incomplete. Try again in a few minutes." })) }
        (ui::card("", html! {
            @if me.mailbox.is_none() {
                form.search.wide method="get" action=(cx.path()) role="search" {
                    input type="search" name="to" value=(cx.query("to")) aria-label="Recipient's address" placeholder="Recipient's address";
                    button type="submit" { "Search" }
                }
            }
            @if page.next.is_some() { p { "Newer mail is on the next page." } }
            @if !page.items.is_empty() { ul.messages { @for item in &page.items { (entry(item)) } } }
            @else if page.next.is_none() && !page.is_incomplete {
                (ui::empty("No mail is waiting", html! { "Mail shows here only until your mail server has taken it." }))
            }
            (cx.pager(page.next.as_deref()))
        }))
    };
    let domains = caller.readable_domains(customer)?;
    let domain =
        query.domain.as_ref().or(domains.first().map(|it| &it.0)).filter(|_| caller.may_hand_links(customer));
    let link = domain.map(|name| realm::path(&cx, &format!("domains/{}/login-link", encode(name))));
    Screen::new("Waiting mail", body)
        .lead("Mail that has not reached your mail server yet. Read it here, and it still arrives as usual.")
        .actions(html! { @if let Some(link) = link { (ui::link_button(&link, "Give a user a login link")) } })
        .ok()
}

async fn show(cx: Context) -> PageResult {
    let back = ui::link_button(&realm::path(&cx, "waiting"), "Back to the waiting mail");
    let (customer, domain) = place(&cx);
    let WaitingText { item, reading } = match cx.caller()?.waiting_text(place(&cx), cx.param("message")).await
    {
        Err(ServiceError::NotFound) if cx.caller()?.reads_waiting_of(customer, domain) => {
            let detail =
                "No such message is waiting for you. If it was, it has probably reached your inbox by now.";
            return Err(Failure::new(crate::failure::Kind::NotFound, detail));
        }
        found => found?,
    };
    let from = html! {
        (author(&item))
        @if !item.authenticated { br; span.small.muted { "We cannot confirm that it comes from this address." } }
    };
    let facts = vec![
        ("From", from),
        ("To", html! { bdi { (item.waiting.to) } }),
        ("Date", ui::time(item.waiting.received_at.0)),
    ];
    let attachments = html! {
        ul.plain { @for (number, name) in (1..).zip(&reading.attachments) { li {
            @if item.why_no_download.is_some() { bdi { (name) } }
            @else { a.button href={ (cx.path()) "/attachments/" (number) } { span { "Download " bdi { (name) } } } }
        } } }
        @if let Some(why) = item.why_no_download { p { (why) } }
        @else if !item.scanned { p.small.muted { "We have not checked these for viruses. Open only what you expect." } }
    };
    let body = html! {
        (ui::card("", html! { h2.subject { (subject(&item)) } (ui::facts(facts)) (content(&reading, &[])) }))
        @if !reading.attachments.is_empty() { (ui::card("Attachments", attachments)) }
        p.small.muted {
            @if item.waiting.rejected { "Your mail server has rejected this message. It can be delivered again from the quarantine. " }
            @else { "This message still arrives in the mailbox once your mail server takes it. " }
            "You cannot reply from here."
        }
    };
    Screen::new("Waiting message", body).actions(back).tab("Waiting mail").ok()
}

async fn download(cx: Context) -> PageResult {
    let file = cx.caller()?.waiting_attachment(place(&cx), cx.param("message"), cx.param("number")).await?;
    Reply::download(file.name, BINARY, file.bytes).ok()
}

async fn link_form(cx: Context) -> PageResult {
    let domain = cx.caller()?.domain_for_links(place(&cx))?;
    let form = cx.form(&below(&cx, "/login-link"));
    let fields = html! {
        (form.email("address", "The user's address").hint(format!("A mailbox at {domain}.")))
        (ui::actions(ui::submit("Make the link")))
    };
    Screen::new("Give a user a login link", ui::card("", form.post(fields)))
        .lead("While your server is down, a link that we mail would wait too. Make one here, and pass it on another way.")
        .tab("Waiting mail")
        .ok()
}

async fn make_link(cx: Context) -> PageResult {
    let new = NewLoginLink { address: cx.field("address").into() };
    let link = match cx.caller()?.hand_login_link(place(&cx), &new).await {
        Ok(link) => link,
        Err(error) => {
            cx.reject(error)?;
            return link_form(cx).await;
        }
    };
    let body = html! {
        p { "Whoever opens this link logs in as " strong { (link.address) } ". Give it only to that person, by a text message or face to face." }
        (ui::copy("Link", &link.url))
        (super::login::qr_code(&link.url, "QR code of the link"))
        p.small.muted { "It works once, for " (HANDED_MINUTES) " minutes. We show it only now." }
        (ui::actions(ui::link_button(&below(&cx, "/login-link"), "Make another link")))
    };
    Screen::new("The login link", ui::card("", body)).tab("Waiting mail").ok()
}
