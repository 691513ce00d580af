//! The Start page: five steps from a claimed domain to relayed mail.

use holdfast_control::customers::domains::DomainUpdate;
use holdfast_control::customers::filter::settings::FilterUpdate;
use holdfast_control::customers::start::DomainChecks;
use holdfast_tenancy::dns_checks::{MX_PREFERENCE, StepCheck, StepState};
use holdfast_tenancy::domain_status::MailState;
use holdfast_tenancy::{Permission, Version, Versioned};

use super::domains::{DOMAIN, below, may, place};
use crate::prelude::*;
use crate::{flow, status};

/// Interval of reloads while the page waits for a DNS record. It leaves time to copy a value.
const REFRESH_S: u64 = 30;

pub(super) fn routes(routes: &mut Routes) {
    routes.page(&format!("{DOMAIN}/start"), start);
    routes.form(&format!("{DOMAIN}/proof"), prove);
    routes.form(&format!("{DOMAIN}/start/filter"), choose_filter);
    routes.form(&format!("{DOMAIN}/start/contact"), name_contact);
    routes.form(&format!("{DOMAIN}/lockdown"), confirm_lockdown);
}

pub(super) async fn start(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let Versioned { value: checks, version } = cx.caller()?.domain_checks(customer, name).await?;
    let traffic = if checks.domain.has_relay {
        Some(flow::domain_card(&cx.caller()?.domain_traffic(customer, name).await?))
    } else {
        None
    };
    let mail = &checks.domain.status;
    let is_unconfirmed = cx.caller()?.principal().withheld.is_some();
    let open_choice = cx.caller()?.open_filter_choice(customer, name)?;
    let steps = vec![
        step("Verify that the domain is yours", &checks.proof, proof(&cx, &checks)),
        route_step(&cx, &checks),
        step(
            "Add your mailboxes",
            &checks.mailboxes,
            html! { (finding(&checks.mailboxes)) (mailboxes(&cx, &checks.mailboxes)) },
        ),
        step("Point the MX records here", &checks.mx, html! { (finding(&checks.mx)) (mx(&cx, &checks)) }),
        step("Accept mail only from us", &checks.lockdown, lockdown(&cx, &checks, &version)),
    ];
    let body = html! {
        @if checks.domain.has_relay || mail.is_trouble() { (status::callout(mail)) }
        @for warning in &checks.warnings { (ui::callout(Tone::Bad, html! { p { (warning) } })) }
        @if let Some(me) = cx.caller()?.principal().person.as_ref().filter(|_| is_unconfirmed) {
            (ui::callout(Tone::Info, html! { p {
                @if cx.caller()?.routing_needs_consent() {
                    "Your account cannot open quarantined mail, or change a mail server that is already named, until it is confirmed. "
                } @else {
                    "Mail flows either way, but your account cannot open quarantined mail until it is confirmed. "
                }
                @if !cx.caller()?.may(customer, Permission::PeopleManage) {
                    "Ask your administrator to do that."
                } @else if checks.domain.proven {
                    a href={ "/customers/" (customer) "/people/" (me.id) } { "See how to confirm it" } "."
                } @else {
                    "Verifying the domain that we set up for you does that, if you have not invited anybody yet. If that domain is wrong, remove it first."
                }
            } }))
        }
        @if let Some(filter) = &open_choice { (filter_choice(&cx, &filter.version)) }
        (ui::steps(steps))
        @if checks.domain.has_relay && cx.caller()?.lacks_contacts(customer) { (contact_form(&cx)) }
        (traffic.unwrap_or_default())
    };
    let name = &checks.domain.display_name;
    let screen = Screen::new("Start", body).tab("Start").lead(match checks.done {
        5 if open_choice.is_some() => {
            format!("All five steps are done, and mail for {name} flows through us unfiltered.")
        }
        5 => format!("All five steps are done. Mail for {name} flows through us."),
        done => format!("{done} of 5 steps done for {name}."),
    });
    let awaited = if checks.domain.proven { &checks.mx } else { &checks.proof };
    let is_page = ["", "/start"].iter().any(|page| cx.path() == below(&cx, page));
    let waits = matches!(awaited.state, StepState::Open | StepState::Problem) && is_page;
    if waits { screen.refresh(REFRESH_S).ok() } else { screen.ok() }
}

fn filter_choice(cx: &Context, version: &Version) -> Markup {
    let body = html! {
        p { "The filter quarantines unwanted and dangerous mail, and tells your people of it. "
            "Without it, mail passes through and no scanner sees it. You can change this at any time under Filter." }
        (cx.form(&below(cx, "/start/filter")).version(version).post(ui::actions(html! {
            button.primary type="submit" name="on" value="true" { "Turn the filter on" }
            (ui::submit_as("on", "false", "Pass mail through"))
        })))
    };
    ui::card("Shall we filter this mail?", body)
}

async fn choose_filter(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let Ok(is_on) = cx.field("on").parse::<bool>() else { return start(cx).await };
    let update = FilterUpdate { on: Some(is_on), ..FilterUpdate::default() };
    let notice = if is_on { "The filter is on." } else { "Your mail passes through unfiltered." };
    match cx.caller()?.update_filter(customer, name, &update, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(below(&cx, "/start")).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    start(cx).await
}

fn contact_form(cx: &Context) -> Markup {
    let form = cx.form(&below(cx, "/start/contact"));
    let fields = html! {
        p { "If your server goes down, a warning to one of your own addresses would wait with the rest of your mail." }
        (form.email("addresses", "An address outside your domains").hint("A private mailbox will do. A notification never names a sender or recipient."))
        (ui::actions(ui::submit_as("save", "contact", "Save the address")))
    };
    ui::card("Where can we warn you?", form.post(fields))
}

async fn name_contact(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    caller.domain_for(customer, name, Permission::SettingsChange).await?;
    match caller.add_contact(customer, cx.field("addresses")).await {
        Ok(()) => {
            return Reply::redirect(below(&cx, "/start")).notice("We will warn you at that address.").ok();
        }
        Err(error) => cx.reject(error)?,
    }
    start(cx).await
}

pub(super) fn step(title: &str, check: &StepCheck, body: Markup) -> ui::Step {
    let (tone, state) = match check.state {
        StepState::Done => (Tone::Good, "Done"),
        StepState::Open => (Tone::Info, "To do"),
        StepState::Found => (Tone::Info, "Record found"),
        StepState::Blocked => (Tone::Neutral, "Later"),
        StepState::Problem => (Tone::Warn, "Needs attention"),
    };
    ui::Step { title: title.into(), tone, state: state.into(), body }
}

fn finding(check: &StepCheck) -> Markup {
    html! { p { (ui::prose(&check.detail)) } }
}

/// Returns a name as DNS editors want it: relative to its zone.
pub(super) fn relative<'a>(name: &'a str, zone: &str) -> &'a str {
    name.strip_suffix(zone).map_or(name, |rest| rest.strip_suffix('.').unwrap_or("@"))
}

fn proof(cx: &Context, checks: &DomainChecks) -> Markup {
    let record = &checks.domain.proof_record;
    let is_found = checks.proof.state == StepState::Found;
    if checks.domain.proven {
        return finding(&checks.proof);
    }
    html! {
        @if !is_found {
            p {
                "Add this " strong { "TXT" } " record to " (checks.zone) " at your DNS provider"
                @if let Some(server) = checks.name_servers.first() { ", who runs " code { (server) } }
                ". It does not affect your mail."
            }
            (ui::copy("Name or host", relative(&record.name, &checks.zone)))
            (ui::copy("Value", &record.value))
            (ui::details("For a zone file", ui::copy("TXT record", &format!("{}. IN TXT \"{}\"", record.name, record.value))))
        }
        (finding(&checks.proof))
        @if may(cx, Permission::DomainChange) {
            (cx.form(&below(cx, "/proof")).post(ui::actions(html! {
                (ui::submit("Verify domain"))
                @if cx.caller().is_ok_and(|caller| caller.may_assign_domains() && !caller.routing_needs_consent()) {
                    (ui::link_button(&below(cx, "/settings"), "Assign without verification…"))
                }
            })))
        }
    }
}

/// Renders step 2. In trouble it takes the label of the status, which stands above the steps.
fn route_step(cx: &Context, checks: &DomainChecks) -> ui::Step {
    let title = "Tell us where to deliver";
    let mail = &checks.domain.status;
    let body = match mail.state {
        MailState::Ok | MailState::Setup => {
            return step(title, &checks.relay, html! { (finding(&checks.relay)) (relay(cx, checks)) });
        }
        MailState::Paused | MailState::Interrupted => {
            html! { p { "The cause is with us, not with your server." } }
        }
        _ => relay(cx, checks),
    };
    ui::Step { title: title.into(), tone: status::tone(mail.state), state: mail.label.into(), body }
}

fn relay(cx: &Context, checks: &DomainChecks) -> Markup {
    let page = below(cx, "/relay");
    let may_change = may(cx, Permission::RouteChange);
    let present =
        checks.mx_found.iter().find(|mx| !mx.ours && !mx.host.is_empty() && !checks.domain.has_relay);
    let button = match checks.relay.state {
        StepState::Blocked => return html! {},
        _ if !may_change => ui::link_button(&page, "View the destination server"),
        StepState::Done => ui::link_button(&below(cx, "/test-mail"), "Send a test mail"),
        StepState::Problem => ui::primary_link(&page, "See what is wrong"),
        _ if checks.domain.has_relay => ui::primary_link(&page, "Check your mail server"),
        _ => ui::primary_link(&page, "Name your mail server"),
    };
    html! {
        @if let Some(mx) = present { (ui::copy("Usually this is your present MX", &mx.host)) }
        (ui::actions(button))
    }
}

fn mailboxes(cx: &Context, check: &StepCheck) -> Markup {
    html! {
        @if matches!(check.state, StepState::Open | StepState::Problem) && may(cx, Permission::MailboxesChange) {
            (ui::actions(ui::primary_link(&below(cx, "/mailboxes/import"), "Upload or paste a list")))
        }
    }
}

fn mx(cx: &Context, checks: &DomainChecks) -> Markup {
    let lines =
        checks.mx_records.iter().map(|mx| format!("{}. IN MX {MX_PREFERENCE} {}.", mx.name, mx.value));
    let zone_file = ui::copy("MX records", &lines.collect::<Vec<_>>().join("\n"));
    if checks.mx.is_done() || !checks.relay.is_done() {
        return ui::details("Our MX records", zone_file);
    }
    html! {
        (ui::callout(Tone::Info, html! {
            p { strong { "Prepare your server first. " } "Copy the settings from " a href="/addresses" { "Our addresses" } "." }
            ul { @for change in &checks.before_mx { li { (change) } } }
        }))
        @if checks.has_mta_sts {
            (ui::callout(Tone::Warn, html! { p {
                "This domain has an MTA-STS policy. Add our servers to it and change its id first, or senders "
                "who enforce it will not deliver."
            } }))
        }
        p {
            "Replace all " strong { "MX" } " records with one for each server below. Give each the name "
            code { (relative(&checks.domain.name, &checks.zone)) } " and the priority " code { (MX_PREFERENCE) } "."
        }
        @for record in &checks.mx_records { (ui::copy("Mail server", &record.value)) }
        (ui::details("For a zone file", zone_file))
        (ui::actions(ui::link_button(&below(cx, "/start"), "Check again")))
    }
}

fn lockdown(cx: &Context, checks: &DomainChecks, version: &Version) -> Markup {
    let form = cx.form(&below(cx, "/lockdown")).version(version);
    let is_done = checks.lockdown.is_done();
    html! {
        (finding(&checks.lockdown))
        @if checks.domain.proven && !is_done {
            p {
                a href="/addresses" { "Our addresses" } " has lines to copy for Exchange Online, Postfix and a "
                "firewall. We cannot test this from our side, so you mark this step as done yourself."
            }
        }
        @if checks.domain.proven && may(cx, Permission::DomainChange) {
            (form.post(ui::actions(if is_done { ui::submit_as("locked_down", "", "Mark as not done") } else { ui::submit_as("locked_down", "on", "Mark as done") })))
        }
    }
}

async fn prove(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    match cx.caller()?.prove_domain(customer, name).await {
        Ok(_) => return Reply::redirect(below(&cx, "")).notice("The domain is verified.").ok(),
        Err(error) => cx.reject(error)?,
    }
    start(cx).await
}

async fn confirm_lockdown(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let update = DomainUpdate { locked_down: Some(cx.checked("locked_down")), ..DomainUpdate::default() };
    match cx.caller()?.update_domain(customer, name, &update, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(below(&cx, "/start")).notice("Step 5 is updated.").ok(),
        Err(error) => cx.reject(error)?,
    }
    start(cx).await
}
