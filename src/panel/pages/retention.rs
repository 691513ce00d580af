//! The pages on which a customer chooses how long its logs are kept, downloads a day, or leaves.

use std::collections::BTreeSet;

use holdfast_base::clock;
use holdfast_control::customers::logs::retention::{Archiving, LogRetention, RetentionUpdate};
use holdfast_events::trace::statement::Time;
use holdfast_tenancy::retention::{Retention, in_words};
use holdfast_tenancy::{Permission, Versioned};

use crate::prelude::*;

const PATH: &str = "/customers/{customer}/retention";
const CHOICES: [u64; 10] = [30, 90, 180, 366, 731, 1096, 1827, 2192, 2557, 3653];

pub(super) fn routes(routes: &mut Routes) {
    routes.page(PATH, show);
    routes.form(PATH, save);
    routes.page("/customers/{customer}/settings/leave", leaving);
    routes.form("/customers/{customer}/settings/leave", save);
}

fn notes(it: &Retention, archiving: Archiving) -> Markup {
    html! {
        @match archiving {
            Archiving::Off => (ui::callout(Tone::Warn, html! { p { strong { "Nothing is archived. " } "This service runs no log archive, so your log ends where the Log page says." } })),
            Archiving::Disturbed => (ui::callout(Tone::Warn, html! { p { strong { "Archiving is disturbed. " } "Mail flows, and our nodes keep new records meanwhile." } })),
            Archiving::Working => {}
        }
        @if let Some(since) = it.held_since {
            (ui::callout(Tone::Info, html! { p { strong { "Legal hold. " } "Since " (ui::date(since.0)) " we delete none of your archives." } }))
        } @else if let Some(former) = it.former {
            (ui::callout(Tone::Warn, html! { p { "On " (ui::time(former.until.0)) " we delete all logs older than " (in_words(it.days)) ". To prevent that, choose " (in_words(former.days)) " again." } }))
        }
    }
}

async fn show(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let day = cx.query("day").trim();
    let Versioned { value: LogRetention { retention: it, archiving, .. }, version } =
        caller.retention(customer).await?;
    if !day.is_empty() {
        match caller.log_day(customer, day).await {
            Ok(bytes) => {
                return Reply::download(format!("log-{day}.jsonl.zst"), "application/zstd", bytes).ok();
            }
            Err(error) => cx.reject(error)?,
        }
    }
    let form = cx.form(cx.path()).version(&version).with("days", it.days);
    let may_change = caller.may(customer, Permission::SettingsChange);
    let choices = Vec::from_iter(
        BTreeSet::from_iter(CHOICES.into_iter().chain([it.days]))
            .into_iter()
            .map(|days| (days.to_string(), in_words(days))),
    );
    let body = html! {
        (notes(&it, archiving))
        (ui::card("Archives", html! { @if may_change {
            (form.post(html! {
                (form.select("days", "Keep each day's log for", &choices).hint("Five years are usual under ITAR, and six under HIPAA. A shorter time takes effect after a week, and all administrators are notified."))
                (ui::actions(ui::submit("Save")))
            }))
        } @else { p { "Each day's log is kept for " (in_words(it.days)) "." } } }))
        @if archiving != Archiving::Off && caller.auditable_customer(customer).is_ok() {
            (ui::card("Download a day", html! { form method="get" action=(cx.path()) {
                p { "All lines of one of the last 30 days, as compressed JSON. For older days, ask us for an export." }
                div.days { label { "Day (UTC)" input #day type="date" name="day" value=(Time::from(clock::wall()).date()); } }
                (ui::actions(html! { button type="submit" { "Download" } }))
            } }))
        }
        @if may_change && caller.may(customer, Permission::CustomersManage) {
            (ui::card("Legal hold", html! {
                p { "Under a hold no archive is deleted, and the customer cannot be removed. Its administrators see the hold." }
                (switch(&form, "legal_hold", it.held_since.is_some(), ["Place a hold", "Lift the hold"]))
            }))
        }
    };
    Screen::new("Retention", body)
        .lead("Your log can be searched for 30 days. After that it is only in encrypted archives, if this service keeps them.")
        .ok()
}

fn switch(form: &Form, name: &str, is_on: bool, labels: [&str; 2]) -> Markup {
    form.post(ui::actions(ui::submit_as(name, &(!is_on).to_string(), labels[usize::from(is_on)])))
}

async fn leaving(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let Versioned { value: LogRetention { retention: it, .. }, version } = caller.retention(customer).await?;
    let form = cx.form(cx.path()).version(&version);
    let may_change = caller.may(customer, Permission::SettingsChange);
    let body = html! {
        (ui::card("", html! {
            @if let Some(left) = it.left_at {
                p { strong { "You left on " (ui::date(left.0)) ". " } "30 days after that we may destroy your logs and accounts." }
                @if let Some(at) = it.exported_at { p { "Your export was made on " (ui::date(at.0)) ". The activity has its digest." } }
                @else { p { "For your export, " a href="/help/retention#leaving" { "send us a public key" } " and your id, " code { (customer) } "." } }
            } @else { p { "Remove your domains first. You then get one export of the logs that are still within your retention, and after 30 days we may destroy them. Until then you can change your mind." } }
            @if may_change { (switch(&form, "leaving", it.left_at.is_some(), ["Leave", "Stay"])) }
        }))
    };
    Screen::new("Leave the service", body).ok()
}

async fn save(cx: Context) -> PageResult {
    let days = Some(cx.field("days")).filter(|it| !it.is_empty()).map(|it| it.parse().unwrap_or(0));
    let update = RetentionUpdate {
        days,
        legal_hold: cx.field("legal_hold").parse().ok(),
        leaving: cx.field("leaving").parse().ok(),
    };
    match cx.caller()?.update_retention(cx.param("customer"), &update, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(cx.path()).notice("Your choice is saved.").ok(),
        Err(error) => cx.reject(error)?,
    }
    if cx.path().ends_with("/leave") { leaving(cx).await } else { show(cx).await }
}
