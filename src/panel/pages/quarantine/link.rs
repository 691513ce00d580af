//! The page behind a digest's link. It needs no login, and only a pressed button changes anything.

use super::message::{ASKED, UNBLOCKED, card, outcome, posted_choice, title, unblock_form};
use crate::failure::Kind;
use crate::prelude::*;
use holdfast_control::customers::quarantine::access::Found;
use holdfast_control::customers::quarantine::fate::Fate;
use holdfast_control::customers::quarantine::link::Link;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/q/{token}", show).public();
    routes.form("/q/{token}", act).public();
}

async fn open(cx: &Context) -> Result<Found<Link>, Failure> {
    cx.service().open_link(cx.param("token"), cx.client()).await.map_err(|error| match error {
        ServiceError::NotFound => Failure::new(
            Kind::NotFound,
            "Mail programs sometimes cut a link in two. Copy all of it from your newest digest, or ask your administrator for the message.",
        ),
        other => other.into(),
    })
}

async fn show(cx: Context) -> PageResult {
    let token = cx.param("token");
    let found = open(&cx).await?;
    let (fate, domain) = match &found {
        Found::Decided(decision) => (cx.service().fate_of_link(token, decision).await?, &*decision.domain),
        Found::Quarantined(link) => (None, link.item.to.rsplit('@').next().unwrap_or_default()),
        Found::Nothing => (None, ""),
    };
    let zone = cx.service().zone_of_link(token, domain)?;
    let screen = ui::ZONE.sync_scope(zone, || screen(&cx, found, fate));
    screen.site(cx.service().site_of_link(token)?).ok()
}

fn screen(cx: &Context, found: Found<Link>, fate: Option<Fate>) -> Screen {
    match found {
        Found::Quarantined(link) => {
            let body = html! {
                (card(cx, &link.item))
                @if link.may_log_in { p { a href="/login/link" { "Log in" } " to see all your quarantined mail." } }
            };
            Screen::new(title(&link.item), body).narrow()
        }
        Found::Decided(decision) => {
            let can_unblock = cx.service().link_can_unblock(cx.param("token"), cx.client());
            outcome(
                cx,
                &decision,
                fate,
                html! { @if can_unblock { (unblock_form(cx)) } p.muted { "You can close this page." } },
            )
        }
        Found::Nothing => {
            let body = html! {
                p { "The message has left the quarantine, or your administrator now looks after it." }
                p { "If you need it, ask your administrator, or have the sender send it again." }
            };
            Screen::new("This link no longer works", ui::card("", body)).narrow()
        }
    }
}

async fn act(cx: Context) -> PageResult {
    let Found::Quarantined(link) = open(&cx).await? else {
        let service = cx.service();
        let token = cx.param("token");
        let reply = Reply::redirect(cx.path());
        if cx.field("act") != "unblock" || !service.link_can_unblock(token, cx.client()) {
            return reply.ok();
        }
        service.unblock_by_link(token, cx.client()).await?;
        return reply.notice(UNBLOCKED).ok();
    };
    let done = match posted_choice(&cx)? {
        Some(choice) => link.act(choice).await.map(|acted| acted.detail),
        None => link.ask().await.map(|()| ASKED.into()),
    };
    match done {
        Ok(notice) => return Reply::redirect(cx.path()).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
