//! The page of the contacts who are told of an outage.

use holdfast_control::customers::notices::contacts::{Notices, NoticesUpdate};
use holdfast_tenancy::notices::contacts::ADDRESSES_MAX;
use holdfast_tenancy::pasted_list::Pasted;
use holdfast_tenancy::{Permission, Versioned};

use super::domains::may;
use crate::prelude::*;
use crate::realm;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/notices", show);
    routes.form("/customers/{customer}/notices", save);
    routes.form("/customers/{customer}/notices/test", test);
}

async fn show(cx: Context) -> PageResult {
    let Versioned { value: notices, version } = cx.caller()?.notices(cx.param("customer")).await?;
    let path = realm::path(&cx, "notices");
    let may_change = may(&cx, Permission::SettingsChange);
    let form = cx.form(&path).version(&version).with("addresses", notices.addresses.join("\n"));
    let form = form
        .with("webhook", notices.webhook.clone().unwrap_or_default())
        .with("after_minutes", notices.after_minutes);
    let fields = html! {
        (form.textarea("addresses", "Addresses").optional().rows(3)
            .hint(format!("Up to {ADDRESSES_MAX}, one on each line. They must be outside your own domains, whose mail would wait too.")))
        (form.input("webhook", "Webhook").optional().autocomplete("off").hint("An https URL to which we post each notification as signed JSON."))
        @if notices.webhook.is_some() { (form.checkbox("new_secret", "Replace the webhook's secret")) }
        (form.input("after_minutes", "Minutes that mail waits before we tell you").numeric())
        (ui::actions(ui::submit("Save")))
    };
    let has_contacts = !notices.addresses.is_empty() || notices.webhook.is_some();
    let body = html! {
        (state(&notices, has_contacts))
        (ui::grid(html! {
            (ui::card("Contacts", if may_change { form.post(fields) } else { facts(&notices) }))
            (ui::card("What they hear", html! {
                ul {
                    li { "Your mail has waited " (ui::duration(u64::from(notices.after_minutes) * 60)) ", or your server rejects it." }
                    li { "Once a day while that lasts, and two days before any mail expires." }
                    li { "All is well again." }
                    li { "Once a day while we keep mail that your server has rejected." }
                    li { "We will deliver from new addresses, your account is suspended, or a domain goes to another customer." }
                }
                p.small.muted { "A notification names domains and counts, and never a sender or recipient." }
                @if may_change && has_contacts { (ui::actions(cx.form(&format!("{path}/test")).button("Send a test notification"))) }
            }))
        }))
    };
    Screen::new("Notifications", body).lead("Hear from us first when your mail stops arriving.").ok()
}

fn state(notices: &Notices, has_contacts: bool) -> Markup {
    html! {
        @if !has_contacts { (ui::callout(Tone::Warn, html! { "Without a contact we write to your administrators, whose own mail may wait too." })) }
        @for contact in &notices.bounced {
            (ui::callout(Tone::Bad, html! { "Our mail to " (contact.address) " bounced " (ui::ago(contact.at.0)) ": " code { (contact.reply) } }))
        }
        @for outage in &notices.outages {
            (ui::callout(Tone::Warn, html! {
                "An outage of " (outage.domains.join(", ")) " began at " (ui::time(outage.since.0)) ". "
                @if outage.is_delivered { "Our notification of " (ui::time(outage.told_at.0)) " was delivered." }
                @else if notices.reaches_nobody { "Our notification has reached nobody. Name a contact outside your domains." }
                @else { "Our notification of " (ui::time(outage.told_at.0)) " has not been delivered yet." }
            }))
        }
        @if let Some(call) = &notices.last_call { @match &call.failure {
            Some(why) => (ui::callout(Tone::Bad, html! { "The webhook's last call failed " (ui::ago(call.at.0)) ": " (why) ". We repeat a call for a day." })),
            None => p.muted { "The webhook took its last call " (ui::ago(call.at.0)) "." },
        } }
    }
}

fn facts(notices: &Notices) -> Markup {
    let or_none = |text: String| html! { @if text.is_empty() { "None" } @else { (text) } };
    ui::facts(vec![
        ("Addresses", or_none(notices.addresses.join(", "))),
        ("Webhook", or_none(notices.webhook.clone().unwrap_or_default())),
    ])
}

async fn save(cx: Context) -> PageResult {
    let pasted = Pasted::of(cx.field("addresses"));
    let update = NoticesUpdate {
        addresses: Some(pasted.entries.clone()),
        webhook: Some(cx.field("webhook").into()),
        after_minutes: Some(cx.field("after_minutes").parse().unwrap_or(0)),
        new_secret: cx.checked("new_secret"),
    };
    let path = realm::path(&cx, "notices");
    match cx.caller()?.update_notices(cx.param("customer"), &update, cx.version().as_ref()).await {
        Ok(Versioned { value: Notices { webhook_secret: Some(secret), .. }, .. }) => {
            let body = html! {
                p { "Your contacts are saved. Your program checks each call's signature with this secret. We show it only now." }
                @if let Some(warning) = pasted.warning() { (ui::callout(Tone::Warn, html! { (warning) })) }
                figure.copy { figcaption { "Secret" } pre { code #webhook-secret { (secret) } } }
                (ui::actions(ui::primary_link(&path, "I have copied the secret")))
            };
            return Screen::new("Your webhook's secret", ui::card("", body)).ok();
        }
        Ok(_) => return Reply::redirect(path).notice_of("Your contacts are saved.", &pasted).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn test(cx: Context) -> PageResult {
    match cx.caller()?.test_notices(cx.param("customer")).await {
        Ok(()) => {
            return Reply::redirect(realm::path(&cx, "notices"))
                .notice("We are sending the test notification.")
                .ok();
        }
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
