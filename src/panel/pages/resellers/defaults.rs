//! The pages of a reseller's defaults for the filter, and of its allowed and blocked senders.

use holdfast_control::customers::resellers::manage::ResellerChange;
use holdfast_core::text::counted;
use holdfast_tenancy::filter::defaults::FilterDefaults;
use holdfast_tenancy::filter::senders::SenderEntry;
use holdfast_tenancy::{Permission, Versioned};
use serde_json::json;

use crate::pages::domains::choices_of;
use crate::pages::filter::fields::{
    HOURS, QUARANTINE_AT, REFUSE_AT, filled, optional_hours, posted, posted_hours,
};
use crate::pages::filter::senders::action;
use crate::pages::filter::senders::{failure, posted_senders};
use crate::prelude::*;
use crate::realm::path;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/resellers/{reseller}/defaults", show);
    routes.form("/resellers/{reseller}/defaults", save);
    routes.page("/resellers/{reseller}/senders", senders);
    routes.form("/resellers/{reseller}/senders", add_senders);
    routes.form("/resellers/{reseller}/senders/remove", remove_sender);
}

fn may_change(cx: &Context) -> bool {
    cx.caller().is_ok_and(|it| it.may_at_reseller(cx.param("reseller"), Permission::SettingsChange))
}

async fn show(cx: Context) -> PageResult {
    let Versioned { value: reseller, version } = cx.caller()?.reseller(cx.param("reseller"))?;
    let form = filled(cx.form(cx.path()).version(&version), &json!(reseller.defaults));
    let select = |name: &str, label: &str| {
        let choices = [&[("", "No default")][..], choices_of(name)].concat();
        form.select(name, label, &choices)
    };
    let fields = html! { fieldset.bare disabled[!may_change(&cx)] {
        (form.input("quarantine_at", QUARANTINE_AT).optional().decimal().hint("Usually 7. A lower score quarantines more."))
        (form.input("refuse_at", REFUSE_AT).optional().decimal().hint("Usually 15. The sender gets a bounce."))
        (form.input("quarantine_days", "Days until quarantined mail is erased").optional().numeric().hint("15 to 90. It never shortens a domain's time, which would erase mail."))
        (form.select("digest_hours", HOURS, &optional_hours("No default", reseller.defaults.digest_hours.as_deref())).hint("In each domain's time zone."))
        (select("viruses", "Mail with a virus"))
        (select("if_away", "While a scanner is down"))
        @if may_change(&cx) { (ui::actions(ui::submit("Save"))) }
    } };
    let lead = "Each default applies to all customers' domains, until somebody changes that setting for a domain. An empty field changes nothing.";
    Screen::new("Filter defaults", ui::card("", form.post(fields))).lead(lead).ok()
}

async fn save(cx: Context) -> PageResult {
    let saved = async {
        let caller = cx.caller()?;
        let id = cx.param("reseller");
        caller.reseller(id)?;
        let defaults = FilterDefaults {
            quarantine_at: posted(&cx, "quarantine_at")?,
            refuse_at: posted(&cx, "refuse_at")?,
            quarantine_days: posted(&cx, "quarantine_days")?,
            viruses: posted(&cx, "viruses")?,
            if_away: posted(&cx, "if_away")?,
            digest_hours: posted_hours(&cx),
        };
        let change = ResellerChange { defaults: Some(defaults), ..ResellerChange::default() };
        Ok::<_, Failure>(caller.change_reseller(id, &change, cx.version().as_ref()).await?)
    };
    match saved.await {
        Ok(_) => {
            return Reply::redirect(cx.path())
                .notice("The defaults are saved, and reach the domains within seconds.")
                .ok();
        }
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn senders(cx: Context) -> PageResult {
    let page = cx.caller()?.resellers_senders(cx.param("reseller"), &cx.page_request())?;
    let form = cx.form(&path(&cx, "senders"));
    let may_change = may_change(&cx);
    let row = |entry: &SenderEntry| {
        let remove = html! { @if may_change {
            button type="submit" name="sender" value=(entry.sender) aria-label={ "Remove " (entry.sender) } { "Remove" }
        } };
        vec![html! { bdi { (entry.sender) } }, action(entry), ui::date(entry.changed_at.0), remove]
    };
    let body = html! {
        (ui::card("", html! {
            @if cx.page_request().q.is_some() || page.items.len() > 10 { (cx.search("Find a sender")) }
            @if page.items.is_empty() { (ui::empty("No sender is listed", html! { "Each customer's own lists count." })) } @else {
                (cx.form(&path(&cx, "senders/remove")).post(ui::table("Senders", &["Sender", "Action", "Since", ""], page.items.iter().map(row).collect())))
            }
            (cx.pager(page.next.as_deref()))
        }))
        @if may_change {
            (ui::card("Add senders", form.post(html! {
                (form.textarea("sender", "Addresses or domains").hint("One on each line. A domain includes its subdomains.").rows(3))
                (ui::actions(html! { (ui::submit_as("action", "allow", "Allow")) (ui::submit_as("action", "block", "Block")) }))
            })))
        }
    };
    let lead = "These senders count for every filtered domain of all customers, unless the domain's own list names them.";
    Screen::new("Allow and block", body).lead(lead).ok()
}

async fn add_senders(cx: Context) -> PageResult {
    let (action, verb, pasted) = posted_senders(&cx);
    let typed = Vec::from_iter(pasted.entries.iter().map(String::as_str));
    match cx.caller()?.add_resellers_senders(cx.param("reseller"), &typed, action).await {
        Ok(added) => {
            return Reply::redirect(cx.path())
                .notice_of(&format!("{verb} {}.", counted(added.len(), "sender")), &pasted)
                .ok();
        }
        Err(error) => cx.reject(failure(error, &pasted))?,
    }
    senders(cx).await
}

async fn remove_sender(cx: Context) -> PageResult {
    match cx.caller()?.remove_resellers_sender(cx.param("reseller"), cx.field("sender")).await {
        Ok(()) => {
            return Reply::redirect(path(&cx, "senders")).notice("The sender is removed from the list.").ok();
        }
        // A second click finds the entry gone. The page is refused if the list is hidden.
        Err(ServiceError::NotFound) => {}
        Err(error) => cx.reject(error)?,
    }
    senders(cx).await
}
