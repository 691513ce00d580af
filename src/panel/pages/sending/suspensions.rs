//! The page of a reached limit, and that on which staff set the limits.

use holdfast_control::customers::sending::suspensions::SuspensionDetails;
use holdfast_core::queue::outgoing::Limit;
use holdfast_core::text::counted;
use holdfast_tenancy::sending::grant::domain_of;
use holdfast_tenancy::sending::settings::SendingLimits;
use holdfast_tenancy::{Permission, Versioned};

use crate::pages::domains::may;
use crate::prelude::*;
use crate::realm;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/suspensions/{suspension}", show);
    routes.form("/customers/{customer}/suspensions/{suspension}/resume", resume);
    routes.form("/customers/{customer}/suspensions/{suspension}/remove-mail", remove_mail);
    routes.page("/customers/{customer}/settings/sending-limits", limits);
    routes.form("/customers/{customer}/settings/sending-limits", set_limits);
}

pub(super) fn path(cx: &Context, id: &str) -> String {
    realm::path(cx, &format!("suspensions/{}", encode(id)))
}

pub(super) fn limits_path(cx: &Context) -> String {
    realm::path(cx, "settings/sending-limits")
}

async fn show(cx: Context) -> PageResult {
    let SuspensionDetails { suspension: it, waiting } =
        cx.caller()?.suspension(cx.param("customer"), cx.param("suspension")).await?;
    let form = |act: &str| cx.form(&format!("{}/{act}", path(&cx, &it.id)));
    let may_change = may(&cx, Permission::SendingChange);
    let party = match it.limit {
        limit if limit.suspends() => "this sender",
        Limit::CustomerPerDay => "all your senders",
        _ => "this credential",
    };
    let body = html! {
        (ui::card("", ui::facts(vec![
            ("State", if it.in_force { ui::badge(Tone::Bad, "New mail is deferred") } else { ui::badge(Tone::Neutral, "Ended") }),
            ("Began", ui::time(it.since.0)),
            ("Credential", html! { (it.credential_name) }),
        ])))
        (ui::card("If this mail was not yours", html! {
            p { "Change the password of the sender's mailbox, or revoke the credential. Empty your own server's queue too." }
            @match waiting {
                Some(0) => p { "No mail from " (party) " is queued." },
                Some(count) => p { "We still hold " strong { (counted(ui::number(count as u64), "message")) } " of " (party) ", and keep trying to deliver." },
                None => p { "We cannot count the waiting mail of " (party) " now." },
            }
            @if may_change && waiting != Some(0) {
                p { "A removal takes all of it, including legitimate mail. It cannot be undone, and no sender is notified." }
                (form("remove-mail").post(ui::actions(ui::submit_danger("Remove waiting mail"))))
            }
        }))
        @if it.in_force {
            (ui::card("If this mail was legitimate", html! {
                @if let Some(end) = it.until {
                    p { "Mail flows again from " (ui::time(end.0)) ". Support can raise the limit before that." }
                } @else {
                    p { "The sender's count starts again at zero, and your server sends what it has kept." }
                    @if may_change { (form("resume").post(ui::actions(ui::submit("Resume")))) }
                }
            }))
        }
    };
    let sending = realm::path(&cx, &format!("domains/{}/sending", encode(domain_of(&it.sender))));
    let title = if it.limit.suspends() { "Suspended sender" } else { "Limit reached" };
    Screen::new(title, body).lead(it.reason).actions(ui::link_button(&sending, "Credentials and usage")).ok()
}

async fn resume(cx: Context) -> PageResult {
    cx.caller()?.resume_sender(cx.param("customer"), cx.param("suspension")).await?;
    Reply::redirect(path(&cx, cx.param("suspension"))).notice("The sender is resumed.").ok()
}

async fn remove_mail(cx: Context) -> PageResult {
    cx.caller()?.remove_suspended_mail(cx.param("customer"), cx.param("suspension")).await?;
    let notice = "The waiting mail is being removed. Reload this page in a few seconds to see the count.";
    Reply::redirect(path(&cx, cx.param("suspension"))).notice(notice).ok()
}

async fn limits(cx: Context) -> PageResult {
    let Versioned { value, version } = cx.caller()?.sending_limits(cx.param("customer")).await?;
    cx.caller()?.principal().require(Permission::CustomersManage)?;
    let stored = SendingLimits::NAMES.iter().zip(value.values());
    let form =
        stored.fold(cx.form(cx.path()).version(&version), |form, ((name, _), value)| form.with(name, value));
    let fields = html! {
        @for ((name, _), label) in SendingLimits::NAMES.into_iter().zip(SendingLimits::LABELS) { (form.input(name, label).numeric()) }
        (ui::actions(ui::submit("Save")))
    };
    let lead = "Each limit holds for all datacenters together. 0 in the last field stops all outgoing mail.";
    Screen::new("Limits on sending", ui::card("", form.post(fields))).lead(lead).ok()
}

async fn set_limits(cx: Context) -> PageResult {
    // Anything but a number is refused as one that is too large.
    let read =
        |typed: &str| (!typed.is_empty()).then(|| typed.replace([',', ' '], "").parse().unwrap_or(u32::MAX));
    let changes = SendingLimits::NAMES.map(|(name, _)| read(cx.field(name)));
    match cx.caller()?.set_sending_limits(cx.param("customer"), changes, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(limits_path(&cx)).notice("The limits are saved.").ok(),
        Err(error) => cx.reject(error)?,
    }
    limits(cx).await
}
