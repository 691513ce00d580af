//! The page behind a digest's link. It needs no login, and only a pressed button changes anything.

use super::message::{ASKED, card, outcome, posted_choice};
use crate::failure::Kind;
use crate::prelude::*;
use holdfast_control::customers::quarantine::access::Found;
use holdfast_control::customers::quarantine::link::Link;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/q/{token}", show).public();
    routes.form("/q/{token}", act).public();
}

async fn open(cx: &Context) -> Result<Found<Link>, Failure> {
    cx.service().open_link(cx.param("token"), cx.client()).await.map_err(|error| match error {
        ServiceError::NotFound => Failure::new(
            Kind::NotFound,
            "Mail programs sometimes cut a link in two. Copy all of it from the digest, or ask your administrator for the message.",
        ),
        other => other.into(),
    })
}

async fn show(cx: Context) -> PageResult {
    match open(&cx).await? {
        Found::Quarantined(link) => {
            let body = html! {
                (card(&cx, &link.item))
                @if link.may_log_in { p { a href="/login/link" { "Log in" } " to see all your quarantined mail." } }
            };
            Screen::new("We kept this back", body).narrow().ok()
        }
        Found::Decided(decision) => outcome(&decision, html! { p.muted { "You can close this page." } }).ok(),
        Found::Nothing => {
            let body = html! {
                p { "The message has left the quarantine, or your administrator now looks after it." }
                p { "If you need it, ask your administrator, or have the sender send it again." }
            };
            Screen::new("This link no longer works", ui::card("", body)).narrow().ok()
        }
    }
}

async fn act(cx: Context) -> PageResult {
    let Found::Quarantined(link) = open(&cx).await? else { return Reply::redirect(cx.path()).ok() };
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
