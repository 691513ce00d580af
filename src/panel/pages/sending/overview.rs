//! The page *Sending*: four steps to a first signed mail, then usage and refusals.

use holdfast_control::customers::sending::credentials::CredentialState;
use holdfast_control::customers::sending::overview::{
    CredentialUsage, Sending, SendingRefusal, SendingSettings,
};
use holdfast_control::customers::sending::records::RecordCheck;
use holdfast_tenancy::dkim_keys::KeyState;
use holdfast_tenancy::dns_checks::{StepCheck, StepState};
use holdfast_tenancy::sending::settings::SendingLimits;
use holdfast_tenancy::{Permission, Version, Versioned};

use super::{credentials, keys, server_lines, suspensions};
use crate::pages::domains::{DOMAIN, below, may, place};
use crate::pages::start::{self, relative};
use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    routes.page(&format!("{DOMAIN}/sending"), show);
    routes.form(&format!("{DOMAIN}/sending"), save);
    routes.form(&format!("{DOMAIN}/sending/dkim"), new_key);
}

async fn show(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let Versioned { value: sending, version } = cx.caller()?.sending_overview(customer, name).await?;
    if !sending.proven {
        let link = html! { "You can send once the domain is verified. " a href=(below(&cx, "")) { "Start" } " shows how." };
        return Screen::new("Outgoing mail", ui::card("", ui::empty("Verify the domain first", link))).ok();
    }
    let has_credential = sending.credentials.iter().any(|it| it.credential.state == CredentialState::Active);
    let steps = vec![
        step("Publish a DKIM key", sending.dkim.state, dkim(&cx, &sending)),
        step("Add us to your SPF record", sending.spf.state, record(&cx, &sending.spf, &sending.zone)),
        step("Publish a DMARC record", sending.dmarc.state, record(&cx, &sending.dmarc, &sending.zone)),
        step(
            "Create a credential for your server",
            if has_credential { StepState::Done } else { StepState::Open },
            server(&cx, &sending),
        ),
    ];
    let lead = match steps.iter().filter(|step| step.tone == Tone::Good).count() {
        4 => "All four steps are done.".into(),
        done => format!(
            "Send your outgoing mail through us. {done} of 4 steps done; steps 1 and 4 suffice for a first mail."
        ),
    };
    let body = html! {
        @if !sending.suspensions.is_empty() {
            (ui::callout(Tone::Bad, html! {
                p { strong { "Some outgoing mail is stopped." } }
                ul { @for it in &sending.suspensions {
                    li { @if it.id.is_empty() { (it.reason) } @else { a href=(suspensions::path(&cx, &it.id)) { (it.reason) } } }
                } }
            }))
        } @else if sending.limits.customer_per_day == 0 {
            (ui::callout(Tone::Bad, html! { p { "We have stopped your outgoing mail. Ask support." } }))
        }
        (ui::steps(steps))
        @if !sending.credentials.is_empty() || !sending.refusals.is_empty() {
            (ui::card("Refusals of the last week", refusals(&sending)))
        }
        (ui::grid(html! {
            (ui::card("Usage and limits", usage(&cx, &sending)))
            (ui::card("Encryption", encryption(&cx, &sending, &version)))
        }))
    };
    Screen::new("Outgoing mail", body).lead(lead).ok()
}

fn step(title: &str, state: StepState, body: Markup) -> ui::Step {
    start::step(title, &StepCheck::new(state, ""), body)
}

fn txt_record(name: &str, value: &str, zone: &str) -> Markup {
    html! { (ui::copy(&format!("Name of the TXT record in {zone}"), relative(name, zone))) (ui::copy("Value", value)) }
}

fn check_again(cx: &Context) -> Markup {
    ui::actions(ui::link_button(&below(cx, "/sending"), "Check again"))
}

fn record(cx: &Context, check: &RecordCheck, zone: &str) -> Markup {
    html! {
        p { (ui::prose(&check.detail)) }
        @if let Some(record) = &check.record { (txt_record(&record.name, &record.value, zone)) }
        @if check.state != StepState::Done { (check_again(cx)) }
    }
}

fn dkim(cx: &Context, sending: &Sending) -> Markup {
    let has = |state| sending.keys.iter().any(|key| key.state == state);
    let form = cx.form(&below(cx, "/sending/dkim"));
    let may_make = may(cx, Permission::SendingChange) && !has(KeyState::Pending);
    let unpublished =
        sending.keys.iter().filter(|key| key.state != KeyState::Revoked && key.published != Some(true));
    html! {
        p { (ui::prose(&sending.dkim.detail)) }
        @for key in unpublished {
            @if key.state == KeyState::Retired { p { "Waiting mail may still need this record. Publish it again." } }
            @else if key.state == KeyState::Pending && has(KeyState::Active) {
                p { "Publish the new key beside the old one. It takes over an hour after we see it." }
            }
            (txt_record(&key.name, &key.value, &sending.zone))
            (ui::details("For a zone file, or if your provider wants the value split", ui::copy("TXT record", &key.zone_line())))
            (check_again(cx))
        }
        @for key in sending.keys.iter().filter(|key| key.state == KeyState::Revoked && key.published == Some(true)) {
            (ui::callout(Tone::Warn, html! { p { "Delete the record " code { (key.name) } ", or signatures of the revoked key stay valid." } }))
        }
        @if may_make && !has(KeyState::Active) { (form.post(ui::actions(ui::submit("Make a key")))) }
        @if !sending.keys.is_empty() {
            (ui::details("Replace or revoke keys", html! {
                (keys::table(cx, &sending.keys))
                @if may_make && has(KeyState::Active) { (ui::actions(form.button("Make a new key"))) }
            }))
        }
    }
}

fn server(cx: &Context, sending: &Sending) -> Markup {
    let row =
        |CredentialUsage { credential, recipients_this_hour, recipients_this_day }: &CredentialUsage| {
            vec![
                html! { a href=(credentials::path(cx, credential.id.as_str())) { (credential.name) } },
                html! { (credential.kind.names().1) },
                credentials::state(credential),
                html! { (ui::number((*recipients_this_hour).into())) },
                html! { (ui::number((*recipients_this_day).into())) },
            ]
        };
    let headings = ["Credential", "Kind", "State", "#Recipients this hour", "#Today"];
    let button = if sending.credentials.is_empty() { ui::primary_link } else { ui::link_button };
    html! {
        p {
            "Your server sends to " (ui::value(&sending.smarthost.host)) ", port " (server_lines::ports(&sending.smarthost))
            ". Each credential's page has lines to copy for Exchange, Postfix, Exim and Google."
        }
        @if !sending.credentials.is_empty() { (ui::table("Credentials", &headings, sending.credentials.iter().map(row).collect())) }
        @if may(cx, Permission::SendingChange) { (ui::actions(button(&credentials::path(cx, "new"), "Create a credential"))) }
    }
}

fn refusals(sending: &Sending) -> Markup {
    let row = |it: &SendingRefusal| {
        let credential = sending
            .credentials
            .iter()
            .map(|it| &it.credential)
            .find(|known| known.id.as_str() == it.credential);
        vec![
            ui::ago(it.at.0),
            html! { (credential.map_or(&it.credential, |known| &known.name)) br; span.muted.small { (it.client) } },
            html! { (it.sender) },
            html! { (it.reply) },
            html! { (ui::number(it.times.into())) },
        ]
    };
    if sending.refusals.is_empty() {
        html! { p.muted { "None. A client that matches none of your credentials does not appear here." } }
    } else {
        ui::table(
            "Refusals",
            &["Last", "Credential", "Sender", "Reason", "#Times"],
            sending.refusals.iter().map(row).collect(),
        )
    }
}

fn usage(cx: &Context, sending: &Sending) -> Markup {
    let limits = SendingLimits::LABELS.iter().zip(sending.limits.values());
    let rows = limits.map(|(label, value)| vec![html! { (label) }, html! { (ui::number(value.into())) }]);
    html! {
        (ui::stats(vec![("Recipients today, for all domains", ui::number(sending.recipients_this_day.into()))]))
        @if !sending.complete {
            p { "These counts lack the mail in " (sending.missing_datacenters.join(" and ")) ", which gave no answer." }
        }
        (ui::table("Limits", &["Limit", "#At most"], rows.collect()))
        @if may(cx, Permission::CustomersManage) {
            (ui::actions(ui::link_button(&suspensions::limits_path(cx), "Change the limits")))
        } @else {
            p.muted { "The limits keep a stolen password from doing much harm. Support can raise them." }
        }
    }
}

fn encryption(cx: &Context, sending: &Sending, version: &Version) -> Markup {
    let form = cx.form(&below(cx, "/sending")).with_flag("require_tls", sending.require_tls).version(version);
    let cost = "Mail to a server without TLS then waits, and is returned in the end. This applies to mail that you send from now on.";
    html! {
        p { "Your server always uses TLS to us. We use it onward whenever the recipient's server offers it." }
        @if may(cx, Permission::SendingChange) {
            (form.post(html! { (form.checkbox("require_tls", "Never send without TLS").hint(cost)) (ui::actions(ui::submit("Save"))) }))
        } @else if sending.require_tls {
            p { "This domain's mail never leaves without TLS." }
        }
    }
}

async fn save(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let settings = SendingSettings { require_tls: cx.checked("require_tls") };
    match cx.caller()?.update_sending(customer, name, settings, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(below(&cx, "/sending")).notice("The setting is saved.").ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn new_key(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    match cx.caller()?.new_dkim_key(customer, name).await {
        Ok(_) => {
            return Reply::redirect(below(&cx, "/sending"))
                .notice("The key is made. Publish its record.")
                .ok();
        }
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
