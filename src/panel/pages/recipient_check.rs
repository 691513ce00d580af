//! The page on which a domain chooses between its list and its server, with a test of that server.

use holdfast_control::customers::domain_settings::offered;
use holdfast_control::customers::recipient_check::{ServerTest, ServerTestState};
use holdfast_core::queue::named_setting::text_of;
use holdfast_tenancy::{Permission, Versioned};

use super::domains::{DOMAIN, alias_note, below, choices_of, may, place, save_named};
use crate::prelude::*;

const NAMES: [&str; 2] = ["recipient_check", "control_address"];

pub(super) fn routes(routes: &mut Routes) {
    routes.page(&format!("{DOMAIN}/recipient-check"), show);
    routes.form(&format!("{DOMAIN}/recipient-check"), save);
}

fn finding(test: &ServerTest) -> Markup {
    let tone = if test.state == ServerTestState::Works { Tone::Good } else { Tone::Warn };
    html! { @if test.state != ServerTestState::Off {
        (ui::callout(tone, html! {
            p { strong { "Tested just now. " } (test.detail) }
            @if let Some(reply) = &test.reply { p { code { (reply) } } }
        }))
    } }
}

async fn show(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    let Versioned { value: domain, version } =
        caller.domain_for(customer, name, Permission::MailboxesView).await?;
    let test = caller.test_recipient_check(customer, name).await?;
    let settings = &domain.settings.0;
    let form = cx
        .form(cx.path())
        .version(&version)
        .with(NAMES[0], text_of(&serde_json::json!(settings.recipient_check)))
        .with(NAMES[1], settings.control_address.as_deref().unwrap_or_default());
    let fields = html! {
        @for (setting, label) in offered() {
            @if setting.name == NAMES[0] { (form.radios(setting.name, label, choices_of(setting.name))) }
            @if setting.name == NAMES[1] { (form.email(setting.name, label).optional().hint("To have us ask your server, name an address that always exists, other than postmaster. We trust the server's refusals only while it accepts this one.")) }
        }
        (ui::actions(html! { (ui::submit("Save and test")) (ui::link_button(&below(&cx, "/mailboxes"), "Back to the list")) }))
    };
    let body = html! {
        (finding(&test))
        @if let Some(main) = &settings.alias_of { (alias_note(&cx, main, "/recipient-check")) }
        @else if may(&cx, Permission::DomainChange) { (ui::card("", form.post(fields))) }
        @else if test.state == ServerTestState::Off { p { (test.detail) } }
    };
    Screen::new("Recipient check", body)
        .tab("Mailboxes")
        .lead("How we find out whether an address exists, before we accept its mail.")
        .ok()
}

async fn save(cx: Context) -> PageResult {
    match save_named(&cx, &NAMES).await {
        Ok(()) => return Reply::redirect(cx.path()).notice("The recipient check is saved.").ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
