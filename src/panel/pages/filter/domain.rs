//! The page of a domain's filter.

use holdfast_control::customers::filter::mailbox::Place;
use holdfast_control::customers::filter::reports::Label;
use holdfast_control::customers::filter::settings::{Filter, FilterOffer, FilterUpdate};
use holdfast_control::customers::resellers::defaults::Following;
use holdfast_core::queue::quarantine::options::{IfAway, Profile};
use holdfast_core::queue::tables::mailboxes;
use holdfast_tenancy::filter::settings::MailboxWithExceptions;
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{Page, Permission, Versioned};
use serde_json::json;

use super::fields::DEFAULTS;
use super::fields::{
    HOURS, QUARANTINE_AT, REFUSE_AT, RIGHTS, choices_of_hours, choices_of_right, filled, posted,
    posted_hours, posted_rights,
};
use super::{presets, protection};
use crate::navigation::mailbox_page;
use crate::pages::domains::{DOMAIN, below, choices_of, may, place};
use crate::prelude::*;
use crate::realm;

pub(super) fn routes(routes: &mut Routes) {
    let at = |rest: &str| format!("{DOMAIN}/filter{rest}");
    routes.page(&at(""), show);
    routes.form(&at(""), save);
    routes.form(&at("/switch"), save);
    routes.form(&at("/defaults"), reset_to_defaults);
    routes.form(&at("/digests"), order_digests);
    routes.form(&at("/mailboxes"), open_mailbox);
    routes.form(&at("/reports"), report).upload();
}

async fn show(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    let Versioned { value: filter, version } = caller.filter(customer, name).await?;
    let has_relay = caller.domain_for(customer, name, Permission::FilterView).await?.value.has_relay;
    let exceptions = caller.mailboxes_with_exceptions(customer, name, &cx.page_request()).await?;
    let offer = caller.filter_offer(caller.visible_customer(customer)?.restricted);
    let may_change = may(&cx, Permission::FilterChange);
    let switch = cx.form(&below(&cx, "/filter/switch")).version(&version);
    let form = filled(cx.form(&below(&cx, "/filter")).version(&version), &json!(filter));
    let preset = presets::of(&filter);
    let form = protection::with_lists(form, &filter).with("preset", preset);
    let is_protectable = filter.on && caller.knows_protection();
    let is_forgeable = is_protectable
        && may_change
        && !filter.protect_own_domains
        && caller.lacks_enforcing_policy(name).await;
    let body = html! {
        @if filter.on && caller.lacks_scanner(filter.profile) { (outage(filter.if_away)) }
        (ui::card("", html! {
            (state(&filter, &offer))
            @if !has_relay {
                p { "Set the domain's " a href=(below(&cx, "/relay")) { "destination server" } " first." }
            } @else if may_change && filter.on {
                (ui::actions(html! {
                    (cx.form(&below(&cx, "/filter/digests")).button("Send digests now"))
                    (switch.post(ui::submit_as("on", "false", "Turn the filter off")))
                }))
            } @else if let Some(profile) = offer.profiles.first().filter(|_| may_change) {
                (switch.post(html! {
                    @if !offer.profiles.contains(&filter.profile) { (ui::hidden("profile", json!(profile).as_str().unwrap_or_default())) }
                    (ui::hidden("on", "true")) (ui::submit("Turn the filter on"))
                }))
            }
        }))
        @if let Some(following) = caller.following(customer, name)? { (defaults_note(&cx, &following, may_change)) }
        @if is_protectable && may_change && filter.banned_extensions.is_none() { (protection::offer(&switch)) }
        @if is_forgeable { (protection::own_domains_offer(&switch)) }
        @if has_relay && (filter.on || !offer.profiles.is_empty()) {
            (form.post(html! { fieldset.bare disabled[!may_change] {
                (ui::card("", html! { @if is_protectable { (presets::field(&form, preset)) } (digest_fields(&form, &filter)) }))
                // A refused form shows all its fields, because any may be at fault.
                details.fold open[form.was_posted()] {
                    summary { "All settings" }
                    div {
                        (ui::grid(html! { (mail_card(&form, &offer)) (quarantine_card(&form)) }))
                        @if is_protectable { (protection::cards(&form, &filter)) }
                        (people_card(&form, filter.share_reports || offer.takes_reports && caller.may_consent()))
                    }
                }
                @if may_change { (ui::actions(ui::submit("Save"))) }
            } }))
            (mailboxes_card(&cx, &exceptions))
        }
        @if may_change && filter.share_reports && offer.takes_reports { (report_card(&cx)) }
    };
    let main = cx.caller()?.main_domain(cx.param("customer"), cx.param("domain"), Permission::FilterView)?;
    let note = main.map(|main| crate::pages::domains::alias_note(&cx, &main, "/filter"));
    Screen::new("Filter", note.unwrap_or(body)).ok()
}

fn defaults_note(cx: &Context, following: &Following, may_change: bool) -> Markup {
    let labels = |names: &[String]| {
        Vec::from_iter(
            DEFAULTS.iter().filter(|it| names.iter().any(|name| name == it.0)).map(|it| it.1.to_lowercase()),
        )
        .join("; ")
    };
    ui::callout(
        Tone::Info,
        html! {
            @if !following.followed.is_empty() { p { "These settings follow the defaults of " (following.reseller) " until you change them: " (labels(&following.followed)) "." } }
            @if !following.differing.is_empty() {
                p { "This domain has its own settings in place of the defaults of " (following.reseller) ": " (labels(&following.differing)) "." }
                @if may_change { (ui::actions(cx.form(&below(cx, "/filter/defaults")).button("Use the defaults"))) }
            }
        },
    )
}

async fn reset_to_defaults(cx: Context) -> PageResult {
    match cx.caller()?.reset_to_defaults(cx.param("customer"), cx.param("domain")).await {
        Ok(()) => {
            return Reply::redirect(below(&cx, "/filter")).notice("The domain follows the defaults.").ok();
        }
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

fn outage(if_away: IfAway) -> Markup {
    let effect = match if_away {
        IfAway::Wait => "We take no new mail for now. Senders try again, and nothing is lost.",
        IfAway::Pass => "Your mail passes marked UNCHECKED, and may contain spam, programs or viruses.",
    };
    ui::callout(Tone::Bad, html! { p { strong { "One of our scanners is down." } " " (effect) } })
}

fn state(filter: &Filter, offer: &FilterOffer) -> Markup {
    let sought =
        [(offer.finds_spam, "spam"), (offer.finds_viruses, "viruses")].into_iter().filter(|(does, _)| *does);
    let sought = Vec::from_iter(sought.map(|(_, what)| what)).join(" and ");
    html! {
        @if filter.on {
            p { (ui::badge(Tone::Info, "On")) " Each message is scanned" @if !sought.is_empty() { " for " (sought) } " before we accept it. Subject and body never change." }
            @if offer.finds_spam && (filter.profile == Profile::Local || !offer.profiles.contains(&Profile::Full)) {
                p.muted { "The scanners use no external blocklists or reputation services, so they miss some spam. Keep your own server's junk filter on." }
            }
        } @else {
            p { (ui::badge(Tone::Neutral, "Off")) " Your mail passes through. No scanner sees it, and nothing new is quarantined." }
            @if offer.profiles.is_empty() { p.muted { "This service has no scanners for you." } }
        }
    }
}

/// Renders the choices of the domain's setting `setting` as the field `name`.
fn radios<'a>(form: &'a Form, name: &str, setting: &str, label: &str) -> Field<'a> {
    form.radios(name, label, choices_of(setting))
}

fn mail_card(form: &Form, offer: &FilterOffer) -> Markup {
    let marks = [
        ("true", "Pass it on, marked UNCHECKED in a header field"),
        ("false", "Pass it on without that mark"),
    ];
    let fields = html! {
        @if offer.profiles.len() > 1 { (radios(form, "profile", "filter_profile", "Profile")) }
        (radios(form, "viruses", "viruses", "Mail with a virus"))
        (radios(form, "dmarc", "dmarc", "Forged senders"))
        (form.radios("unchecked_header", "Encrypted mail", &marks))
        (radios(form, "if_away", "if_away", "While a scanner is down"))
    };
    ui::card("Scanning", fields)
}

fn digest_fields(form: &Form, filter: &Filter) -> Markup {
    let mut zones = Zone::names();
    zones.insert(0, "UTC");
    zones.extend(Some(&*filter.digest_zone).filter(|it| !zones.contains(it)));
    let zones = Vec::from_iter(zones.into_iter().map(|name| (name, name.replace('_', " "))));
    html! { div.columns {
        (form.select("digest_hours", HOURS, &choices_of_hours(Some(&filter.digest_hours))).hint("People get a list of their new quarantined mail."))
        (form.select("digest_zone", "Time zone", &zones).hint("Mailbox users see all times in it."))
    } }
}

fn quarantine_card(form: &Form) -> Markup {
    let choices = [("true", "Keep it in the quarantine"), ("false", "Deliver it, tagged with a header")];
    let fields = html! {
        (form.radios("quarantine", "Suspicious mail", &choices))
        (form.input("quarantine_at", QUARANTINE_AT).decimal().hint("Usually 7. A lower score quarantines more."))
        (form.input("refuse_at", REFUSE_AT).decimal().hint("Usually 15. The sender gets a bounce."))
        (form.input("quarantine_days", "Days in quarantine").numeric().hint("1 to 90. A shorter time applies only to new mail."))
    };
    ui::card("Quarantine", fields)
}

fn people_card(form: &Form, asks_consent: bool) -> Markup {
    let consent =
        [("false", "Keep none of our mail"), ("true", "Keep what our people report as spam or as not spam")];
    let fields = html! {
        p.muted { "They never see mail with a virus, and must always request the release of mail with a forged sender, an impersonation or a banned file." }
        div.columns { @for (name, label) in RIGHTS { (form.select(name, label, choices_of_right(name))) } }
        @if asks_consent {
            (form.radios("share_reports", "Reports", &consent).hint("The filter may learn from reported mail, and our staff may read it. It is erased when you withdraw this."))
        }
    };
    ui::card("What mailbox users may do", fields)
}

fn mailboxes_card(cx: &Context, page: &Page<MailboxWithExceptions>) -> Markup {
    let form = cx.form(&below(cx, "/filter/mailboxes"));
    let (customer, domain) = place(cx);
    let mut addresses = Vec::from_iter(page.items.iter().map(|it| mailboxes::address(&it.name, domain)));
    addresses.sort();
    let body = html! {
        p.muted { "A mailbox can have its own rights, scores, hours and senders." @if !addresses.is_empty() { " These have their own settings:" } }
        @if !addresses.is_empty() { ul.addresses { @for address in &addresses { li { a href=(mailbox_page(customer, address, "filter")) { (address) } } } } }
        (cx.pager(page.next.as_deref()))
        (form.post(html! { (form.input("mailbox", "Mailbox")) (ui::actions(ui::submit_as("open", "settings", "Open its settings"))) }))
    };
    ui::card("Single mailboxes", body)
}

fn report_card(cx: &Context) -> Markup {
    let form = cx.form(&below(cx, "/filter/reports"));
    let fields = html! {
        (form.file("message", "Message").hint("Save it from your mail program as an `.eml` file."))
        (ui::actions(html! { (ui::submit_as("label", "spam", "Report as spam")) (ui::submit_as("label", "ham", "Report as not spam")) }))
    };
    ui::card("Report a message that we classified incorrectly", form.post(fields))
}

fn posted_update(cx: &Context) -> Result<FilterUpdate, Failure> {
    Ok(FilterUpdate {
        on: posted(cx, "on")?,
        profile: posted(cx, "profile")?,
        quarantine: posted(cx, "quarantine")?,
        quarantine_days: posted(cx, "quarantine_days")?,
        quarantine_at: posted(cx, "quarantine_at")?,
        refuse_at: posted(cx, "refuse_at")?,
        viruses: posted(cx, "viruses")?,
        if_away: posted(cx, "if_away")?,
        unchecked_header: posted(cx, "unchecked_header")?,
        dmarc: posted(cx, "dmarc")?,
        digest_hours: cx.fields("digest_hours").pop().map(|_| posted_hours(cx).unwrap_or_default()),
        digest_zone: cx.fields("digest_zone").pop(),
        share_reports: posted(cx, "share_reports")?,
        users: Some(posted_rights(cx)?),
        ..protection::posted_protection(cx)?
    })
}

/// Shows the page after a form: with `notice`, or with what went wrong.
async fn answer(cx: Context, result: Result<(), impl Into<Failure>>, notice: &str) -> PageResult {
    match result {
        Ok(()) => return Reply::redirect(below(&cx, "/filter")).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn save(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    let saved = match posted_update(&cx) {
        Ok(update) => caller
            .update_filter(customer, name, &presets::apply(&cx, update), cx.version().as_ref())
            .await
            .map(drop)
            .map_err(Failure::from),
        Err(failure) => Err(failure),
    };
    let notice = match cx.field("on") {
        "true" => "The filter is on.",
        "false" => "The filter is off. Mail that is in quarantine stays until its time is over.",
        _ => "The settings are saved.",
    };
    answer(cx, saved, notice).await
}

async fn order_digests(cx: Context) -> PageResult {
    let ordered = cx.caller()?.order_digests(cx.param("customer"), cx.param("domain")).await;
    answer(cx, ordered, "Everybody with new mail in quarantine gets a digest within moments.").await
}

async fn report(cx: Context) -> PageResult {
    let label = if cx.field("label") == "ham" { Label::Ham } else { Label::Spam };
    let reported = cx
        .caller()?
        .report_message(
            realm::place(&cx),
            label,
            cx.file("message").map_or(cx.field("message").as_bytes(), |file| &file.bytes),
        )
        .await;
    answer(cx, reported, "Thank you for the report.").await
}

async fn open_mailbox(cx: Context) -> PageResult {
    match cx.caller()?.mailbox_filter(Place { mailbox: Some(cx.field("mailbox")), ..realm::place(&cx) }).await
    {
        Ok(found) => {
            return Reply::redirect(mailbox_page(cx.param("customer"), &found.address, "filter")).ok();
        }
        Err(ServiceError::NotFound) => {
            cx.reject(Failure::invalid("mailbox", "Enter an address from this domain's recipient list."))?
        }
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
