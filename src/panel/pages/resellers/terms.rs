//! The page on which a customer chooses its reseller, and what that sees.

use holdfast_control::customers::resellers::terms::{CustomersReseller, TermsChange};
use holdfast_tenancy::leftovers::Leftover;
use holdfast_tenancy::reseller_terms::MailAccess;
use holdfast_tenancy::{Permission, Versioned, sentence};
use serde_json::json;

use crate::pages::domains::may;
use crate::pages::filter::fields::{posted, typed};
use crate::prelude::*;
use crate::realm::path;

const CHOICES: [(MailAccess, &str, &str); 3] = [
    (MailAccess::None, "none", "Nothing: no log, quarantine or lists of senders"),
    (MailAccess::Subjects, "subjects", "Senders, recipients and subjects. It can release quarantined mail"),
    (MailAccess::Text, "text", "Also the text of quarantined mail"),
];

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/settings/reseller", show);
    routes.form("/customers/{customer}/settings/reseller", set_access);
    routes.form("/customers/{customer}/settings/reseller/move", change_reseller);
}

async fn show(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let Versioned { value: terms, version } = caller.terms(cx.param("customer")).await?;
    let may_change = may(&cx, Permission::SettingsChange);
    let access = cx
        .form(&path(&cx, "settings/reseller"))
        .version(&version)
        .with("mail_access", typed(&json!(terms.mail_access)));
    let moving = cx.form(&path(&cx, "settings/reseller/move")).version(&version);
    let choices = CHOICES.iter().filter(|it| caller.may_admit_reading() || Some(it.0) <= terms.mail_access);
    let body = html! {
        @if let Some(name) = &terms.name {
            (ui::card(name, html! {
                (ui::facts(vec![
                    ("Support", html! { (terms.support.as_deref().unwrap_or("The address at the foot of this page")) }),
                    ("People with access", html! { ul.plain { @for address in &terms.people { li { (address) } } } }),
                    ("Sees", html! { (terms.mail_access.map_or("", MailAccess::label)) }),
                ]))
                p {
                    "It can change your settings"
                    @if caller.routing_needs_consent() { ". It changes where your mail goes only while you let it read the text. " } @else { ", including where your mail goes. " }
                    "All that it does is in your " a href=(path(&cx, "activity")) { "activity" } "."
                }
            }))
            @if may_change {
                (ui::card("Its access to your mail", access.post(html! {
                    (access.radios("mail_access", "The reseller sees", &Vec::from_iter(choices.map(|it| (it.1, it.2)))))
                    @if caller.routing_needs_consent() { p { "A reseller that may read the text can also change where your mail goes, and so get all of it." } }
                    @if !caller.may_admit_reading() { p.muted { "Only the organization's own, confirmed administrator can allow more." } }
                    (ui::actions(ui::submit("Save")))
                })))
            }
        } @else {
            (ui::card("", ui::empty("No reseller", html! { "Only your own people and our staff manage this account." })))
        }
        @if may_change && !caller.may_choose_reseller() && caller.principal().realm.customer().is_some() {
            (ui::card("Change the reseller", html! { p {
                "To move or leave, first confirm your account under " a href=(path(&cx, "people")) { "People" }
                ". That takes another administrator, or a record in your DNS. If you can have neither, ask the service's own support."
            } }))
        }
        @if may_change && (caller.may_choose_reseller() || terms.id.is_some() && caller.may_end_terms()) {
            (ui::card(if terms.id.is_some() { "Change the reseller" } else { "Choose a reseller" }, moving.post(html! {
                @if caller.may_choose_reseller() { (moving.input("reseller", "Id of the new reseller").mono().autocomplete("off").hint("The reseller tells you its id.")) }
                (ui::actions(html! {
                    @if caller.may_choose_reseller() { (ui::submit_as("to", "other", "Move…")) }
                    @if terms.id.is_some() { (ui::submit_as("to", "none", "Continue without a reseller…")) }
                }))
            })))
        }
    };
    Screen::new("Reseller", body)
        .lead("A reseller manages the service for you. You stay the owner, and can leave it at any time.")
        .ok()
}

async fn set_access(cx: Context) -> PageResult {
    cx.caller()?.require(cx.param("customer"), Permission::SettingsChange)?;
    match posted(&cx, "mail_access") {
        Ok(mail_access) => {
            apply(
                cx,
                TermsChange { mail_access, ..TermsChange::default() },
                "The reseller's access is saved.",
            )
            .await
        }
        Err(failure) => {
            cx.reject(failure)?;
            show(cx).await
        }
    }
}

async fn apply(cx: Context, change: TermsChange, notice: &str) -> PageResult {
    let caller = cx.caller()?;
    match caller.change_terms(cx.param("customer"), &change, cx.version().as_ref()).await {
        Ok(_) if caller.visible_customer(cx.param("customer")).is_err() => {
            return Reply::redirect("/").notice(notice).ok();
        }
        Ok(_) => return Reply::redirect(path(&cx, "settings/reseller")).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

/// Asks first, and then moves the customer.
async fn change_reseller(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    caller.require(customer, Permission::SettingsChange)?;
    let id = (cx.field("to") != "none").then(|| cx.field("reseller"));
    let name = match id.map(|id| caller.name_of_reseller(customer, id)).transpose() {
        Ok(name) => name,
        Err(error) => {
            cx.reject(error)?;
            return show(cx).await;
        }
    };
    if cx.checked("confirmed") {
        let keep = caller.may_keep_leftovers().then(|| cx.fields("keep"));
        let change = TermsChange { id: Some(id.unwrap_or_default().into()), mail_access: None, keep };
        let notice =
            if id.is_some() { "The reseller is changed." } else { "The reseller's access has ended." };
        return apply(cx.clone(), change, notice).await;
    }
    let Versioned { value: terms, version } = caller.terms(customer).await?;
    if let Some(Err(error)) = terms.unconfirmed_issuer.as_ref().map(|it| caller.require_may_end_issuer(it)) {
        cx.reject(error)?;
        return show(cx).await;
    }
    let staying = terms.leftovers.iter().filter(|it| !it.ends).map(|it| &it.id);
    let form = cx.form(cx.path()).version(&version).with_all("keep", staying);
    let fields = html! {
        @for field in ["to", "reseller"] { (ui::hidden(field, cx.field(field))) }
        (ui::hidden("confirmed", "1"))
        (consequences(&terms, name.as_deref()))
        (leftovers(&form, &terms.leftovers, caller.may_keep_leftovers()))
    };
    let (title, label) = name.map_or(("Continue without a reseller?".into(), "End its access"), |it| {
        (format!("Move to {it}?"), "Move")
    });
    Screen::new(title, form.confirm(fields, label, &path(&cx, "settings/reseller"))).ok()
}

fn consequences(terms: &CustomersReseller, new: Option<&str>) -> Markup {
    html! {
        @if let Some(name) = new { p { strong { (name) } " can then change your settings, see senders and subjects, and release quarantined mail. Its defaults and its lists of senders apply." } }
        @if let Some(name) = &terms.name {
            p { strong { (name) } " loses its access at once, and its lists of senders no longer count. Your incoming mail flows on, and your settings stay." }
            @if !terms.ending_accounts.is_empty() {
                (ui::callout(Tone::Warn, html! {
                    p { "These accounts are removed, because the reseller may hold them. To keep one, first confirm it under People. If its invitation is still open, invite that person again afterward." }
                    ul { @for address in &terms.ending_accounts { li { (address) } } }
                }))
            }
            @if let Some(issuer) = &terms.unconfirmed_issuer {
                (ui::callout(Tone::Warn, html! {
                    p { "Single sign-on is turned off, because the customer has not confirmed " (issuer) ". People without a password will need a reset." }
                }))
            }
            p { "Afterward, check that each domain's destination server and aliases are as you want them." }
        }
    }
}

/// Lists what the reseller has set up, with a box for each that the caller may keep.
fn leftovers(form: &Form, all: &[Leftover], may_keep: bool) -> Markup {
    let label = |it: &Leftover| match &it.made_by {
        Some(name) => format!("{}, set up by {name}", it.words()),
        None => format!("{}, whose maker is not on record", it.words()),
    };
    let ending = Vec::from_iter(all.iter().filter(|it| it.ends));
    let choices = Vec::from_iter(all.iter().map(|it| (&it.id, format!("Keep {}", label(it)))));
    let hint = "Whatever you do not check is removed. The reseller may know the password of a credential that you keep, and \
                can then send as you. If your own server uses one, give it a new credential first, or we refuse its mail.";
    html! {
        @if may_keep && !all.is_empty() {
            (form.checkboxes("keep", "What the reseller has set up", &choices).hint(hint).optional())
        } @else if !ending.is_empty() {
            (ui::callout(Tone::Warn, html! {
                p { "These are removed too. If the customer's server sends with such a credential, its administrator should create a new one first." }
                ul { @for it in ending { li { (sentence(&label(it))) } } }
            }))
        }
    }
}
