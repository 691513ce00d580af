//! The page of the domains with which mail is always encrypted. A change is reviewed first.

use holdfast_control::customers::tls_partners::{PREVIEWED_MAX, PartnerPreview};
use holdfast_core::queue::tables::routes::TlsPolicy;
use holdfast_core::queue::tls_partners::TlsPartners;
use holdfast_core::text::counted;
use holdfast_tenancy::{Permission, Version, Versioned, sentence, warnings};

use super::domains::{DOMAIN, alias_note, below, place, save_named};
use crate::prelude::*;

const FIELD: &str = "tls_partners";

pub(super) fn routes(routes: &mut Routes) {
    routes.page(&format!("{DOMAIN}/tls-partners"), show);
    routes.form(&format!("{DOMAIN}/tls-partners"), save);
}

async fn show(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let Versioned { value: domain, version } =
        cx.caller()?.domain_for(customer, name, Permission::DomainChange).await?;
    let settings = &domain.settings.0;
    let partners = Vec::from_iter(settings.tls_partners.iter());
    let form = cx.form(cx.path()).version(&version).with(FIELD, partners.join("\n"));
    let editor = html! {
        @if let Some(main) = &settings.alias_of { (alias_note(&cx, main, "/tls-partners")) }
        @else if !domain.has_relay { p { "Name the domain's " a href=(below(&cx, "/relay")) { "destination server" } " first." } }
        @else { (form.post(html! {
            (form.textarea(FIELD, "Domains").optional().rows(5).hint("One on each line, such as `lab.example`. A domain includes its subdomains."))
            (ui::actions(ui::submit("Review and save")))
        })) }
    };
    let effect = html! {
        ul {
            li { "Mail from a partner that is not encrypted waits at their server, which tries again for some days and then returns it." }
            li { "Mail that you send to a partner through us waits until its server encrypts, with a valid certificate." }
            li { "Bounces and some automatic replies name no sender, so they must be encrypted whoever sends them." }
        }
        p.small.muted { "If a partner sends through a mailing service, list that service's domain too: we go by the envelope sender, which the log shows." }
    };
    let body = html! {
        @if !partners.is_empty() && matches!(settings.tls, TlsPolicy::None | TlsPolicy::Opportunistic) {
            (ui::callout(Tone::Warn, html! {
                "We may still pass your partners' mail to your own server unencrypted. Choose to encrypt always under "
                a href=(below(&cx, "/relay")) { "Destination server" } "."
            }))
        }
        (ui::grid(html! { (ui::card("Partners", editor)) (ui::card("What it does", effect)) }))
    };
    Screen::new("TLS partners", body).lead("Mail to and from these domains is always encrypted.").ok()
}

async fn save(cx: Context) -> PageResult {
    match preview_or_save(&cx).await {
        Ok(reply) => return reply.ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn preview_or_save(cx: &Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(cx);
    let present =
        caller.domain_for(customer, name, Permission::DomainChange).await?.value.settings.0.tls_partners;
    let wanted =
        TlsPartners::parse(cx.field(FIELD)).map_err(|why| Failure::invalid(FIELD, sentence(&why)))?;
    let new = Vec::from_iter(wanted.iter().filter(|it| present.covering(it).is_none()).map(String::from));
    let removal = warnings::of_partners(&present, &wanted);
    let needs_review = (!new.is_empty() || removal.is_some()) && !cx.checked("confirmed");
    let Some(version) = cx.version().filter(|_| needs_review) else {
        save_named(cx, &[FIELD]).await?;
        return Reply::redirect(cx.path()).notice("The partners are saved.").ok();
    };
    let (first, rest) = new.split_at(new.len().min(PREVIEWED_MAX));
    let previews = match first {
        [] => Vec::new(),
        _ => caller.preview_partners(customer, name, first).await?.items,
    };
    review(cx, &version, &previews, rest, removal).ok()
}

fn review(
    cx: &Context,
    version: &Version,
    partners: &[PartnerPreview],
    unchecked: &[String],
    removal: Option<String>,
) -> Screen {
    let label = if partners.is_empty() { "Stop requiring TLS" } else { "Require TLS" };
    let body = html! {
        (ui::warnings(removal.as_slice()))
        @for partner in partners { (ui::card(&partner.domain, ui::facts(vec![("Mail from them", incoming(partner)), ("Mail to them", outgoing(partner))]))) }
        @if !partners.is_empty() {
            (ui::card("Bounces", html! {
                p { "A bounce does not say who sent it, and may quote your mail. So every bounce must arrive encrypted, whoever sends it. That includes some automatic replies. You get none from the few servers that cannot encrypt." }
            }))
        }
        @if !unchecked.is_empty() {
            (ui::callout(Tone::Warn, html! { "We check " (PREVIEWED_MAX) " partners at a time. These are saved unchecked: " (unchecked.join(", ")) "." }))
        }
        (cx.form(cx.path()).version(version).post(html! {
            (ui::hidden(FIELD, cx.field(FIELD)))
            (ui::hidden("confirmed", "on"))
            (ui::actions(html! { (ui::submit(label)) (ui::link_button(cx.path(), "Cancel")) }))
        }))
    };
    Screen::new("Who would be affected", body).lead("Nothing changes until you confirm.")
}

fn incoming(partner: &PartnerPreview) -> Markup {
    let Some(mail) = &partner.incoming else {
        return html! { "You may not search the log, so we cannot tell." };
    };
    let unencrypted: u64 = mail.unencrypted.values().sum();
    html! {
        @if unencrypted > 0 {
            p { (ui::badge(Tone::Warn, "Would wait")) " " "We found " (counted(mail.received, "message")) " from them. " (unencrypted) " came unencrypted, from:" }
            ul.plain { @for (sender, count) in &mail.unencrypted { li { (ui::address(sender)) span.muted { " (" (count) ")" } } } }
        } @else if mail.received > 0 {
            p { (ui::badge(Tone::Good, "No change")) " We found " (counted(mail.received, "message")) " from them, and none came unencrypted." }
        } @else {
            p { (ui::badge(Tone::Neutral, "Not known")) " The log has no mail from them." }
        }
        @if mail.is_incomplete { p.small.muted { "The log may lack some of their mail." } }
    }
}

fn outgoing(partner: &PartnerPreview) -> Markup {
    html! { @match &partner.why_waiting {
        None => p { (ui::badge(Tone::Good, "No change")) " Their server encrypts, with a valid certificate." },
        Some(why) => {
            p { (ui::badge(Tone::Warn, "Would wait")) " We got no encrypted connection with a valid certificate. Check the domain's spelling, and then ask them to check their server." }
            (ui::details("Details for their administrator", html! { p.small { code { (why) } } }))
        },
    } }
}
