//! The page of one mailbox's exceptions, for its user and for administrators.

use holdfast_control::customers::filter::mailbox::MailboxFilter;
use holdfast_tenancy::Permission;
use holdfast_tenancy::filter::settings::Exceptions;
use serde_json::{Value, json};

use super::fields::{
    HOURS, QUARANTINE_AT, REFUSE_AT, RIGHTS, choices_of_right, filled, optional_hours, posted, posted_hours,
    posted_rights, typed,
};
use super::protection::TREATMENTS;
use crate::navigation::mailbox_page;
use crate::pages::domains::{DOMAIN, may};
use crate::prelude::*;
use crate::realm::{self, place};

pub(super) fn routes(routes: &mut Routes) {
    routes.page(&format!("{DOMAIN}/mailboxes/{{mailbox}}/filter"), show);
    routes.form(&format!("{DOMAIN}/mailboxes/{{mailbox}}/filter"), save);
}

async fn show(cx: Context) -> PageResult {
    let MailboxFilter { address, own, has_lapsed_score, domain } =
        cx.caller()?.mailbox_filter(place(&cx)).await?;
    let is_own = cx.caller()?.principal().mailbox.is_some();
    let sets_scores = may(&cx, Permission::MailboxFilterChange);
    let form = filled(cx.form(cx.path()).version(&own.version), &json!(own.value));
    let usual = json!(domain);
    let field = |name: &str, label: &str, hint: &str| {
        form.input(name, label).optional().hint(format!("{hint} If empty: {}.", typed(&usual[name])))
    };
    let knows_bulk = cx.caller()?.knows_protection();
    let fields = html! { fieldset.bare disabled[!is_own && !sets_scores] {
        (ui::card("", html! {
            (form.select("digest_hours", HOURS, &optional_hours("As for the whole domain", own.value.digest_hours.as_deref()))
                .hint(format!("In the time zone {}.", domain.digest_zone.replace('_', " "))))
            @if sets_scores || !is_own {
                (field("quarantine_at", QUARANTINE_AT, "A lower score quarantines more.").decimal())
                (field("refuse_at", REFUSE_AT, "The sender gets a bounce.").decimal())
            }
            @if knows_bulk { (form.select("bulk", "Newsletters and advertising", &[&[("", "Domain default")], &TREATMENTS[..]].concat())) }
        }))
        @if !is_own { (ui::card("What the user may do", rights(&form, &usual["users"]))) }
        @if is_own || sets_scores { (ui::actions(ui::submit("Save"))) }
    } };
    let body = html! {
        @if !domain.on { (ui::callout(Tone::Info, html! { "The domain's filter is off, so no new mail is quarantined." })) }
        @if has_lapsed_score && !is_own { (ui::callout(Tone::Info, html! { "A score that its user chose does not count, because they may no longer set scores. Any other score that you enter counts." })) }
        (form.post(fields))
    };
    let links = html! {
        (ui::link_button(&mailbox_page(cx.param("customer"), &address, "senders"), "Allow and block"))
        (ui::link_button(&realm::path(&cx, &format!("quarantine?to={}", encode(&address))), "View the quarantine"))
    };
    let screen = Screen::new("Filter", body).lead(format!("The settings of {address}."));
    if !is_own && may(&cx, Permission::QuarantineView) { screen.actions(links).ok() } else { screen.ok() }
}

fn rights(form: &Form, of_domain: &Value) -> Markup {
    html! { div.columns { @for (name, label) in RIGHTS {
        @let choices = choices_of_right(name);
        @let usual = choices.iter().find(|(value, _)| *value == typed(&of_domain[name])).map_or("", |(_, text)| text);
        (form.select(name, label, &[&[("", &*format!("Domain default: {}", usual.to_lowercase()))], choices].concat()))
    } } }
}

/// Reads the form. The parts that the caller's form lacks stay as they are.
fn posted_exceptions(cx: &Context, mut all: Exceptions) -> Result<Exceptions, Failure> {
    if may(cx, Permission::FilterChange) {
        all.rights = posted_rights(cx)?;
    }
    if may(cx, Permission::MailboxFilterChange) {
        (all.quarantine_at, all.refuse_at) = (posted(cx, "quarantine_at")?, posted(cx, "refuse_at")?);
    }
    Ok(Exceptions { digest_hours: posted_hours(cx), bulk: posted(cx, "bulk")?, ..all })
}

async fn save(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let saved = match posted_exceptions(&cx, caller.mailbox_filter(place(&cx)).await?.own.value) {
        Ok(new) => {
            caller.set_mailbox_filter(place(&cx), new, cx.version().as_ref()).await.map_err(Failure::from)
        }
        Err(failure) => Err(failure),
    };
    match saved {
        Ok(_) => return Reply::redirect(cx.path()).notice("The settings are saved.").ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
