//! Pages for customers: the list, the form that creates one, its settings and its removal.

use holdfast_control::customers::customer::{CreatedCustomer, CustomerChange, CustomerInfo, NewCustomer};
use holdfast_control::customers::customer_list::{CustomerState, CustomerSummary, CustomersQuery};
use holdfast_tenancy::domain_status::MailState;
use holdfast_tenancy::{PageRequest, Permission, Version, Versioned};

use crate::prelude::*;
use crate::realm::reseller;
use crate::status;

const RESTRICTED: &str = "Restricted (ITAR)";
const RESTRICTED_HINT: &str = "Only people who are marked as US persons can see that this customer exists.";

/// The states by which the list is narrowed, each with its word in the query and its label.
const STATES: [(Option<CustomerState>, &str, &str); 6] = [
    (None, "", "All"),
    (Some(CustomerState::Trouble), "trouble", "Mail in trouble"),
    (Some(CustomerState::Approval), "approval", "Awaiting approval"),
    (Some(CustomerState::Setup), "setup", "In setup"),
    (Some(CustomerState::Suspended), "suspended", "Suspended"),
    (Some(CustomerState::Ok), "ok", "Working"),
];

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers", list);
    routes.page("/resellers/{reseller}/customers", list);
    routes.page("/customers/new", new_form);
    routes.form("/customers/new", create);
    routes.page("/customers/{customer}/settings", settings);
    routes.form("/customers/{customer}/settings", save);
    routes.form("/customers/{customer}/settings/support", set_support_access);
    routes.form("/customers/{customer}/settings/content", set_content_access);
    routes.form("/customers/{customer}/settings/suspension", suspend);
    routes.page("/customers/{customer}/settings/remove", removal_form);
    routes.form("/customers/{customer}/settings/remove", remove);
}

async fn list(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let request = cx.page_request();
    let (state, chosen, _) = STATES.into_iter().find(|it| it.1 == cx.query("state")).unwrap_or(STATES[0]);
    let PageRequest { after, limit, q } = request.clone();
    let page = caller.customers(reseller(&cx), &CustomersQuery { after, limit, q, state })?;
    if let ([only], "1") = (&page.items[..], cx.query("open")) {
        return Reply::redirect(format!("/customers/{}", only.customer.id)).ok();
    }
    let search = request.q.as_ref().map(|text| format!("&q={}", encode(text))).unwrap_or_default();
    let body = html! {
        (cx.search("Name, domain, address or id"))
        nav.actions aria-label="State" { @for (_, word, label) in STATES {
            a.button.primary[word == chosen] href={ (cx.path()) "?state=" (word) (search) } aria-current=[(word == chosen).then_some("true")] { (label) }
        } }
        @if !page.items.is_empty() {
            (ui::table("Customers", &["Name", "Domains", "#Addresses", "Since", "State"], page.items.iter().map(row).collect()))
        } @else if page.next.is_some() {
            (ui::empty("Nothing found so far", html! { "The next page searches further customers." }))
        } @else if state.is_some() {
            (ui::empty("No customer is in this state", html! {}))
        } @else if request.q.is_some() {
            (ui::empty("No customer found", html! { "Try a part of the name or of a domain. An address or id must be whole." }))
        } @else {
            (ui::empty("No customers yet", html! { "A new one needs a name, a domain and an administrator." }))
        }
        (cx.pager(page.next.as_deref()))
    };
    let screen = Screen::new("Customers", ui::card("", body));
    let is_by_urgency = reseller(&cx).is_some() || caller.principal().reseller.is_some();
    let screen = if is_by_urgency { screen.lead("Those that need attention come first.") } else { screen };
    let target = reseller(&cx).map(|id| format!("?reseller={}", encode(id))).unwrap_or_default();
    if caller.require_may_create().is_ok() {
        screen.actions(ui::primary_link(&format!("/customers/new{target}"), "New customer")).ok()
    } else {
        screen.ok()
    }
}

fn row(summary: &CustomerSummary) -> Vec<Markup> {
    let CustomerSummary { customer, domains, domain_count, mailbox_count, status: gravest, awaits_approval } =
        summary;
    let name = html! {
        a href=(format!("/customers/{}/domains", customer.id)) { (customer.name) }
        @if customer.restricted { " " (ui::badge(Tone::Warn, "Restricted")) }
    };
    let more = domain_count - domains.len();
    let domains = html! { (domains.join(", ")) @if more > 0 { span.muted { " and " (more) " more" } } };
    let state = html! { @if customer.suspended_since.is_some() { (ui::badge(Tone::Warn, "Suspended")) } @else if let Some(gravest) = gravest {
        @let badge = status::badge(gravest.state, gravest.needs_decision, gravest.label);
        @let domain = format!("/customers/{}/domains/{}", customer.id, gravest.domain);
        @if gravest.state > MailState::Setup { a href={ (domain) "/overview" } { (badge) } } @else { (badge) }
        @if *domain_count > 1 && gravest.state != MailState::Ok { " " a.small href=(domain) { (gravest.domain) } }
    } @if *awaits_approval { " " (ui::badge(Tone::Warn, "A network awaits approval")) } };
    vec![name, domains, html! { (ui::number(*mailbox_count as u64)) }, ui::date(customer.created_at.0), state]
}

async fn new_form(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    caller.require_may_create()?;
    let form = cx.form("/customers/new").with("reseller", cx.query("reseller"));
    let me = caller.principal();
    let fields = html! {
        (form.input("name", "Name").autocomplete("off"))
        (form.input("domain", "First domain").hint("The part after the @. The customer can add more."))
        (form.email("administrator", "Administrator's address").autocomplete("off").hint("We send the invitation there."))
        @if me.is_staff() { (form.input("reseller", "Reseller's id").optional().mono().autocomplete("off")) }
        @if me.us_person { (form.checkbox("restricted", RESTRICTED).hint(RESTRICTED_HINT)) }
        (ui::actions(html! { (ui::submit("Create customer")) (ui::link_button("/customers", "Cancel")) }))
    };
    let lead = if me.is_staff() {
        "The administrator sets up the rest: destination server, mailboxes and MX."
    } else {
        "Next, you or the customer's administrator set up the destination server, mailboxes and MX."
    };
    Screen::new("New customer", ui::card("", form.post(fields))).lead(lead).ok()
}

async fn create(cx: Context) -> PageResult {
    let new = NewCustomer {
        name: cx.field("name").into(),
        domain: cx.field("domain").into(),
        administrator: cx.field("administrator").into(),
        restricted: cx.checked("restricted"),
        reseller: Some(cx.field("reseller").into()).filter(|id: &String| !id.is_empty()),
    };
    match cx.caller()?.create_customer(&new).await {
        Ok(created) => return created_screen(&created).ok(),
        Err(error) => cx.reject(error)?,
    }
    new_form(cx).await
}

fn created_screen(created: &CreatedCustomer) -> Screen {
    let sent = html! { p { "We are mailing the invitation to " strong { (created.administrator) } "." } };
    let body = html! {
        @if created.mailed { (ui::callout(Tone::Good, sent)) } @else { (super::people::withheld()) }
        p {
            @if created.mailed { "If it does not arrive, pass the link on yourself. " }
            "The link is shown only now, and works once until "
            (ui::time(created.link_expires_at.0)) "."
        }
        figure.copy { figcaption { "Invitation link" } pre { code id="invitation-link" { (created.link) } } }
        (ui::actions(html! {
            (ui::primary_link(&format!("/customers/{}", created.customer.id), "Open the customer"))
            (ui::link_button("/customers/new", "Create another"))
        }))
    };
    Screen::new(format!("{} was created", created.customer.name), ui::card("", body))
}

fn settings_path(cx: &Context, below: &str) -> String {
    format!("/customers/{}/settings{below}", encode(cx.param("customer")))
}

async fn settings(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let id = cx.param("customer");
    let Versioned { value: customer, version } = caller.customer_settings(id).await?;
    let may_change = caller.may(id, Permission::SettingsChange);
    let form = cx.form(&settings_path(&cx, "")).version(&version);
    let form = form.with("name", &customer.name).with_flag("restricted", customer.restricted);
    let general = html! {
        (ui::facts(vec![
            ("Id for the API", ui::value(id)),
            ("Customer since", ui::date(customer.created_at.0)),
            ("Settings visible to", html! { @if customer.restricted { "Our staff who are US persons" } @else { "Our staff" } @if customer.reseller.is_some() { ", and " a href=(settings_path(&cx, "/reseller")) { "the reseller" } } }),
        ]))
        @if may_change {
            (form.post(html! {
                (form.input("name", "Name"))
                @if caller.may_restrict() { (form.checkbox("restricted", RESTRICTED).hint(RESTRICTED_HINT)) }
                (ui::actions(ui::submit("Save")))
            }))
        }
    };
    let support =
        support_access(&cx, &customer, may_change.then_some(&version), caller.speaks_for_customer());
    let body = html! {
        (ui::card("Organization", general))
        (ui::card("Access for support", support))
        (ui::card("Reading of mail by our staff", content_access(&cx, &customer, may_change.then_some(&version), caller.may_admit_reading())))
        @if caller.may(id, Permission::CustomersManage) {
            (ui::card("Suspension", suspension(&cx, &customer)))
            (ui::card("Removal", html! {
                p { "Erases the customer with its people, keys and activity." }
                (ui::actions(ui::link_button(&settings_path(&cx, "/remove"), "Remove customer…")))
            }))
        }
    };
    Screen::new("Settings", body).ok()
}

fn suspension(cx: &Context, customer: &CustomerInfo) -> Markup {
    let form = cx.form(&settings_path(cx, "/suspension"));
    html! {
        p {
            "We take no mail for or from a suspended customer; senders are told to try again. Its waiting mail "
            "is still delivered, and does not expire. Its people can log in."
        }
        @if let Some(since) = customer.suspended_since {
            p { (ui::badge(Tone::Warn, "Suspended")) " since " (ui::time(since.0)) }
            (form.post(ui::submit_as("suspended", "", "Lift the suspension")))
        } @else {
            (ui::details("Suspend…", form.post(html! { (ui::hidden("suspended", "1")) (ui::submit_danger("Suspend the customer")) })))
        }
    }
}

async fn suspend(cx: Context) -> PageResult {
    let suspends = cx.checked("suspended");
    let notice = if suspends { "The customer is suspended." } else { "The suspension is lifted." };
    match cx.caller()?.set_suspended(cx.param("customer"), suspends).await {
        Ok(_) => return Reply::redirect(settings_path(&cx, "")).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    settings(cx).await
}

/// Renders the consent to support. `version` is given if the caller may change it.
fn support_access(
    cx: &Context,
    customer: &CustomerInfo,
    version: Option<&Version>,
    may_consent: bool,
) -> Markup {
    let form = version.map(|version| cx.form(&settings_path(cx, "/support")).version(version));
    let spans = [("1", "1 day"), ("7", "7 days"), ("30", "30 days")];
    html! {
        p {
            "Support staff see domains, destination servers and mailboxes, and change nothing. They see the activity, the log, and the senders and subjects in the quarantine only "
            "if they are US persons, and only while the customer's administrator allows it."
        }
        @if let Some(until) = customer.support_access_until {
            p { (ui::badge(Tone::Info, "Allowed")) " until " (ui::time(until.0)) }
            @if let Some(form) = &form { (form.post(ui::submit_as("support_access_days", "0", "End access now"))) }
        } @else {
            p { (ui::badge(Tone::Neutral, "Not allowed")) }
            @if let Some(form) = form.as_ref().filter(|_| may_consent) {
                (form.post(html! {
                    (form.select("support_access_days", "Let support see the activity, the log and subjects for", &spans))
                    (ui::actions(ui::submit("Allow access")))
                }))
            } @else if cx.caller().is_ok_and(|it| it.principal().withheld.is_some()) {
                p { "Your account can allow it once it is confirmed, under People." }
            }
        }
    }
}

/// Renders the consent to the reading of quarantined mail. `version` is given if the caller may end it.
fn content_access(
    cx: &Context,
    customer: &CustomerInfo,
    version: Option<&Version>,
    may_allow: bool,
) -> Markup {
    let form = version.map(|version| cx.form(&settings_path(cx, "/content")).version(version));
    html! {
        p {
            "None of our staff can open a quarantined message, unless an administrator of the organization allows it here. "
            "Even then they must be US persons, and the administrators get a notification for each message that they read. "
            "Our superusers who are US persons see senders and subjects without this."
        }
        @if cx.caller().is_ok_and(|it| it.routing_needs_consent()) {
            p { "While you allow reading, those superusers can also change where your mail goes. Such a change stays until you undo it." }
        } @else {
            p { "Our superusers can change where your mail goes without this. Your activity shows each such change." }
        }
        @if let Some(domain) = cx.caller().ok().and_then(|it| it.confirming_domain(cx.param("customer")).ok()?) {
            p { "Whoever controls the DNS of " strong { (domain) } " can confirm an account, and so give this consent. Tell us if that domain is not yours." }
        }
        @if let Some(until) = customer.content_access_until {
            p { (ui::badge(Tone::Warn, "Allowed")) " until " (ui::time(until.0)) }
            @if let Some(form) = &form { (form.post(ui::submit_as("content_access_days", "0", "End reading access now"))) }
        } @else {
            p { (ui::badge(Tone::Neutral, "Not allowed")) }
            @if cx.caller().is_ok_and(|it| it.principal().withheld.is_some()) {
                p { "Your account can allow it once it is confirmed, under People." }
            }
            @if let Some(form) = form.as_ref().filter(|_| may_allow) {
                (form.post(html! {
                    (form.select("content_access_days", "Let our staff read quarantined mail for", &[("1", "1 day"), ("7", "7 days")]))
                    (ui::actions(ui::submit("Allow reading")))
                }))
            }
        }
    }
}

async fn set_content_access(cx: Context) -> PageResult {
    let days = cx.field("content_access_days").parse().unwrap_or(u32::MAX);
    let notice = if days == 0 {
        "Our staff can no longer open quarantined mail. If they have changed a destination server, it stays as they set it: check your activity."
    } else {
        "Our staff can now read quarantined mail."
    };
    apply(cx, CustomerChange { content_access_days: Some(days), ..CustomerChange::default() }, notice).await
}

async fn save(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let restricted = (caller.may_restrict() || cx.checked("restricted")).then(|| cx.checked("restricted"));
    let was_restricted = caller.visible_customer(cx.param("customer"))?.restricted;
    let notice = if restricted == Some(true) && !was_restricted {
        "The customer is now restricted, and its open invitations have ended. Review its people."
    } else {
        "The settings were saved."
    };
    let change =
        CustomerChange { name: Some(cx.field("name").into()), restricted, ..CustomerChange::default() };
    apply(cx, change, notice).await
}

async fn set_support_access(cx: Context) -> PageResult {
    // The operation refuses an unreadable number as too high, after it has checked the caller.
    let days = cx.field("support_access_days").parse().unwrap_or(u32::MAX);
    let notice = if days == 0 { "Support's access has ended." } else { "Support can now read the activity." };
    apply(cx, CustomerChange { support_access_days: Some(days), ..CustomerChange::default() }, notice).await
}

async fn apply(cx: Context, change: CustomerChange, notice: &str) -> PageResult {
    match cx.caller()?.change_customer(cx.param("customer"), &change, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(settings_path(&cx, "")).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    settings(cx).await
}

async fn removal_form(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let Versioned { value: customer, version } = caller.customer_settings(cx.param("customer")).await?;
    caller.principal().require(Permission::CustomersManage)?;
    let base = format!("/customers/{}", customer.id);
    let consequences = html! {
        p { "Its people are logged out, its keys stop working, and its activity is erased. This cannot be undone." }
        (ui::warnings(&caller.customer_warnings(cx.param("customer"))?.warnings))
        ol {
            li { a href={ (base) "/domains" } { "Remove its verified domains" } " first." }
            li { a href={ (base) "/activity/export" } { "Download its activity" } " if the customer wants it." }
        }
    };
    let form = cx.form(&settings_path(&cx, "/remove")).version(&version);
    let body = form.confirm(consequences, "Remove customer", &settings_path(&cx, ""));
    Screen::new(format!("Remove {}?", customer.name), body).ok()
}

async fn remove(cx: Context) -> PageResult {
    match cx.caller()?.remove_customer(cx.param("customer"), cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect("/customers").notice("The customer was removed.").ok(),
        Err(error) => cx.reject(error)?,
    }
    removal_form(cx).await
}
