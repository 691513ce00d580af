//! The list of a domain's DKIM keys, and the page that revokes one.

use holdfast_control::customers::sending::keys::{KeyInUse, KeyReport};
use holdfast_core::text::counted;
use holdfast_tenancy::Permission;
use holdfast_tenancy::dkim_keys::KeyState;

use crate::pages::domains::{DOMAIN, below, may, place};
use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes.page(&format!("{DOMAIN}/sending/dkim/{{selector}}/revoke"), ask_to_revoke);
    routes.form(&format!("{DOMAIN}/sending/dkim/{{selector}}/revoke"), revoke);
}

pub(super) fn table(cx: &Context, keys: &[KeyReport]) -> Markup {
    let row = |key: &KeyReport| {
        let (tone, state, next) = match key.state {
            KeyState::Pending => (Tone::Info, "Pending", "Signs from "),
            KeyState::Active if key.published == Some(true) => (Tone::Good, "Signs", ""),
            KeyState::Active => (Tone::Warn, "Record not found", "Mail is deferred from "),
            KeyState::Retired => (Tone::Neutral, "Retired", "Keep its record until "),
            KeyState::Revoked => (Tone::Neutral, "Revoked", ""),
        };
        let may_revoke = key.state != KeyState::Revoked && may(cx, Permission::SendingChange);
        vec![
            html! { code { (key.selector) } },
            html! { (ui::badge(tone, state)) @if let Some(until) = key.until { " " (next) (ui::time(until.0)) } },
            ui::date(key.since.0),
            html! { @if may_revoke { a href=(below(cx, &format!("/sending/dkim/{}/revoke", key.selector))) { "Revoke…" } } },
        ]
    };
    ui::table("DKIM keys", &["Key", "State", "Since", ""], keys.iter().map(row).collect())
}

async fn ask_to_revoke(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let KeyInUse { key, waiting } =
        cx.caller()?.dkim_key_in_use(customer, name, cx.param("selector")).await?;
    let consequences = html! {
        p { "Revoke a key if it may have leaked, and then delete its record " code { (key.name) } "." }
        @if key.state == KeyState::Active {
            p { strong { "Unless a new key is published already, we defer your mail until one is. " } "To avoid that pause, publish one first." }
        }
        p { @match waiting {
            Some(0) => "No waiting mail has its signature.",
            Some(count) => { "It has signed " (counted(count, "waiting message")) ". Such mail still leaves, but its signature fails once the record is gone." }
            None => "We cannot count the waiting mail with its signature now.",
        } }
    };
    let body = cx.form(cx.path()).confirm(consequences, "Revoke key", &below(&cx, "/sending"));
    Screen::new(format!("Revoke the key {}?", key.selector), body).ok()
}

async fn revoke(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    cx.caller()?.revoke_dkim_key(customer, name, cx.param("selector")).await?;
    Reply::redirect(below(&cx, "/sending")).notice("The key is revoked.").ok()
}
