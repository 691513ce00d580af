//! Pages for a domain's relay: its servers, their encryption, and the last check.

use holdfast_control::customers::route::{
    CustomerRoute, CustomerRouteState, HELD, RouteTls, RouteUpdate, Saved, Saving,
};
use holdfast_control::customers::route_check::{HostReport, RouteReport};
use holdfast_tenancy::domain_status::MailState;
use holdfast_tenancy::unicode::readable;
use holdfast_tenancy::{Permission, Version, Versioned};

use crate::prelude::*;
use crate::status;

const TLS_CHOICES: [(RouteTls, &str); 5] = [
    (RouteTls::Verify, "Always, and check the certificate (recommended)"),
    (RouteTls::Require, "Always, with any certificate, even a self-signed one"),
    (RouteTls::Dane, "Always, and check by DANE (needs DNSSEC and a TLSA record)"),
    (RouteTls::Opportunistic, "If the server offers it; otherwise mail goes unencrypted"),
    (RouteTls::None, "Never"),
];

pub(super) fn routes(routes: &mut Routes) {
    let path = "/customers/{customer}/domains/{domain}/relay";
    routes.page(path, show);
    routes.form(path, save);
    routes.form(&format!("{path}/check"), check);
}

/// Returns the path of `page` below the request's domain.
pub(super) fn domain_page(cx: &Context, page: &str) -> String {
    format!("/customers/{}/domains/{}{page}", encode(cx.param("customer")), encode(cx.param("domain")))
}

/// Explains why neither relay nor test mail can be used, if that is so.
pub(super) fn obstacle(cx: &Context, state: CustomerRouteState) -> Option<Markup> {
    match state {
        CustomerRouteState::Unproven => Some(ui::card(
            "",
            ui::empty(
                "Verify first that the domain is yours",
                ui::primary_link(&domain_page(cx, ""), "Go to Start"),
            ),
        )),
        CustomerRouteState::Held => Some(ui::callout(Tone::Warn, html! { p { (HELD) } })),
        CustomerRouteState::Unset | CustomerRouteState::Active => None,
    }
}

async fn show(cx: Context) -> PageResult {
    page(cx, false).await
}

/// Renders the page. `is_stopped` asks for the confirmation of the posted servers.
async fn page(cx: Context, is_stopped: bool) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    let Versioned { value: route, version } = caller.route(customer, domain).await?;
    let may_change = caller.may(customer, Permission::RouteChange);
    let main = caller.main_domain(customer, domain, Permission::RouteView)?;
    let held = (route.state == CustomerRouteState::Held).then(|| status::callout(&route.status));
    let body = held.or_else(|| obstacle(&cx, route.state)).unwrap_or_else(|| {
        let settings = match &main {
            Some(main) => html! { (super::domains::alias_note(&cx, main, "/relay")) (facts(&route)) },
            None if may_change => match caller.why_not_route(customer, domain) {
                Some(why) => html! { p { (why) } @if route.state == CustomerRouteState::Active { (facts(&route)) } },
                None => form(&cx, &route, &version, is_stopped),
            },
            None => facts(&route),
        };
        html! {
            @if route.state == CustomerRouteState::Active && !is_stopped {
                (status::callout(&route.status))
                (last_check(&cx, &route, may_change))
            }
            @if let Some(at) = route.redirected_at { (ui::callout(Tone::Warn, html! { p {
                "Our staff, your reseller or an unconfirmed account changed where this mail goes, on " (ui::time(at.0)) ". Mailbox users see no "
                "earlier mail until a confirmed administrator checks the destination server and saves it. That logs them out once."
            } })) }
            (ui::card("Where to deliver", settings))
        }
    });
    Screen::new("Destination server", body)
        .lead(format!("The server to which we deliver the mail for {domain}."))
        .ok()
}

async fn save(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let customer = cx.param("customer");
    let domain = cx.param("domain");
    let hosts = cx.field("hosts").split(['\n', ',', ';']).map(Into::into).collect();
    let change = RouteUpdate { hosts, tls: RouteTls::parse(cx.field("tls")) };
    let saving = Saving { always_checks: true, force: cx.checked("force") };
    let (error, is_stopped) = match caller
        .set_route(customer, domain, &change, cx.version().as_ref(), saving)
        .await
    {
        Ok(Saved::Done(route)) => {
            let notice = match route.value.check {
                Some(_) => "The destination server is saved.",
                None => "The destination server is saved. It could not be checked now: check it in a moment.",
            };
            return Reply::redirect(domain_page(&cx, "/relay")).notice(notice).ok();
        }
        Ok(Saved::Stopped(why)) => (ServiceError::Refused(why), true),
        Err(error) => (error, false),
    };
    cx.reject(error)?;
    page(cx, is_stopped).await
}

async fn check(cx: Context) -> PageResult {
    if let Err(error) = cx.caller()?.check_route(cx.param("customer"), cx.param("domain")).await {
        cx.reject(error)?;
        return show(cx).await;
    }
    Reply::redirect(domain_page(&cx, "/relay")).ok()
}

fn form(cx: &Context, route: &CustomerRoute, version: &Version, is_stopped: bool) -> Markup {
    let form = cx.form(&domain_page(cx, "/relay")).version(version);
    let form = form.with("hosts", readable(&route.hosts.join("\n"))).with("tls", route.tls.word());
    let offered = TLS_CHOICES.iter().filter(|(tls, _)| *tls != RouteTls::None || *tls == route.tls);
    let choices: Vec<_> = offered.map(|(tls, label)| (tls.word(), *label)).collect();
    let hosts = form.textarea("hosts", "Mail servers").rows(route.hosts.len().max(3) as u32).mono().hint(
        "Usually the server that your MX named before us, such as `mail.example.com`. Add `:2525` for a port \
         other than 25. Further lines name backups, which are tried in order.",
    );
    let tls = form.radios("tls", "Encrypt mail to these servers", &choices);
    form.post(html! {
        @if route.set_by_operator {
            (ui::callout(Tone::Info, html! { p { "Our staff set up this destination server. Saving replaces their entry." } }))
        }
        (hosts)
        (tls.hint("While no server meets your choice, your mail waits with us."))
        @if is_stopped {
            (form.checkbox("force", "Save although a server refuses the waiting mail")
                .hint("Better let the server accept your domain from all our addresses first, and save again."))
        }
        (ui::actions(ui::submit("Save and check")))
    })
}

fn facts(route: &CustomerRoute) -> Markup {
    if route.state == CustomerRouteState::Unset {
        return html! { p { "No mail server is named yet." } };
    }
    let hosts = html! {
        @if route.hosts.is_empty() { "The domain's MX" }
        @for host in &route.hosts { div { code { (readable(host)) } } }
    };
    let tls = html! { @for (tls, label) in TLS_CHOICES { @if tls == route.tls { (label) } } };
    ui::facts(vec![("Mail servers", hosts), ("Encryption", tls)])
}

/// Renders the last check, unless newer evidence contradicts it.
fn last_check(cx: &Context, route: &CustomerRoute, may_change: bool) -> Markup {
    let report: Option<&RouteReport> = route.check.as_ref().filter(|_| route.status.agrees_with_check);
    let title = match report {
        Some(report) if report.good => "Your server answers",
        Some(_) if route.status.state == MailState::Setup => "No recipient was accepted yet",
        Some(_) => "No server is ready for mail",
        None => "Check your server",
    };
    let button = if route.check.is_some() { "Check again" } else { "Check now" };
    let test_mail = domain_page(cx, "/test-mail");
    let buttons = html! {
        @if may_change && matches!(route.status.state, MailState::Ok | MailState::Rejecting) {
            (ui::primary_link(&test_mail, "Send a test mail"))
        } @else if may_change {
            (ui::link_button(&test_mail, "Send a test mail"))
        }
        (cx.form(&domain_page(cx, "/relay/check")).button(button))
    };
    let body = html! {
        @if let Some(report) = report {
            @for host in &report.hosts { (host_result(host)) }
            p.muted {
                "Checked " (ui::ago(report.checked_at.0)) " from node " (report.node) ". "
                "Mail may come from any of " a href="/addresses" { "our addresses" } "."
            }
        } @else {
            p {
                "A check asks each server to accept a recipient, and sends no mail. "
                @if route.status.waiting > 0 { "If one does, we send the waiting mail at once. " }
                "Mail may come from any of " a href="/addresses" { "our addresses" } "."
            }
        }
        @if cx.caller().is_ok_and(|it| it.may(cx.param("customer"), it.permission_to_check())) { (ui::actions(buttons)) }
    };
    ui::card(title, body)
}

fn host_result(host: &HostReport) -> Markup {
    let state = match (host.good, &host.tls) {
        (true, Some(_)) => ui::badge(Tone::Good, "Ready"),
        (true, None) => ui::badge(Tone::Warn, "Unencrypted"),
        (false, _) => ui::badge(Tone::Bad, "Failed"),
    };
    html! {
        h3 { (host.host) " " (state) }
        p {
            (host.finding)
            @if let Some(remedy) = &host.remedy { " " (remedy) }
            @for detail in [&host.address, &host.tls, &host.detail].into_iter().flatten() {
                br; small.muted { " " (detail) }
            }
        }
    }
}
