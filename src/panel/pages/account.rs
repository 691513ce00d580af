//! The home page of each role, and pages for one's own account, sessions and mailbox.

use std::collections::BTreeSet;

use holdfast_control::customers::account::SessionInfo;
use holdfast_control::customers::activity::ActivityQuery;
use holdfast_core::text::counted;
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{PageRequest, Permission, Role};

use super::activity;
use super::login::{new_password, new_password_fields};
use crate::prelude::*;

const RECENT_ACTS: usize = 10;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/", home);
    routes.page("/account", account);
    routes.form("/account/password", change_password);
    routes.form("/account/zone", set_zone);
    routes.form("/account/sessions/end", end_sessions);
    routes.page("/mailbox", mailbox);
}

async fn home(cx: Context) -> PageResult {
    let me = cx.caller()?.principal();
    let has_waiting =
        |customer: &str| Some(cx.caller().ok()?.readable_domains(customer).ok()?.iter().any(|it| it.1));
    let path = match (me.role, me.realm.customer()) {
        (Role::MailboxUser, Some(customer)) if has_waiting(customer.as_str()) == Some(true) => {
            format!("/customers/{customer}/waiting")
        }
        (Role::MailboxUser | Role::QuarantineManager, Some(customer))
            if cx.caller()?.quarantine_overview(customer.as_str()).is_ok_and(|it| !it.domains.is_empty()) =>
        {
            format!("/customers/{customer}/quarantine")
        }
        (Role::MailboxUser, _) => "/mailbox".into(),
        (Role::QuarantineManager, _) => "/account".into(),
        (_, Some(customer)) => format!("/customers/{customer}"),
        (role, None) if role.is_of_reseller() => "/customers".into(),
        (_, None) => "/cluster".into(),
    };
    Reply::redirect(path).ok()
}

async fn account(cx: Context) -> PageResult {
    let me = cx.caller()?.me();
    let site = cx.caller()?.site();
    let mut facts = vec![
        ("Address", html! { (me.name) }),
        (
            "Organization",
            html! { (me.customer_name.clone().or(me.reseller.as_ref().map(|_| site.name)).unwrap_or_else(|| "Staff".into())) },
        ),
        ("Role", html! { (me.role.label()) @if me.us_person { " " (ui::badge(Tone::Info, "US person")) } }),
    ];
    facts.extend(me.domains.map(|domains| ("Domains", html! { (Vec::from_iter(domains).join(", ")) })));
    let form = cx.form("/account/password");
    let password = html! {
        (form.password("current_password", "Current password").autocomplete("current-password"))
        (new_password_fields(&form, &me.name))
        (ui::actions(ui::submit("Change password")))
    };
    let body = html! {
        (ui::card("", ui::facts(facts)))
        (sessions(&cx)?)
        @if me.role != Role::MailboxUser {
            @let logins = cx.caller()?.own_logins()?;
            @if let Some(url) = &logins.sso_url { (ui::card("Single sign-on", single_sign_on(url, logins.is_linked))) }
            (ui::grid(html! {
                @if logins.has_second_factor { (ui::card("Second factor", second_factor(&cx)?)) }
                (ui::card("Time zone", zone_form(&cx)?))
            }))
            @if logins.has_password { (ui::card("Password", form.post(password))) }
        }
        (recent_activity(&cx)?)
    };
    Screen::new("Your account", body).ok()
}

fn single_sign_on(url: &str, is_linked: bool) -> Markup {
    html! {
        @if is_linked { (ui::copy("Your account is linked. Bookmark this address to log in", url)) } @else {
            p { "Your organization has single sign-on. Link your account once to use it." }
            (ui::actions(ui::link_button("/account/sso", "Link your account")))
        }
    }
}

fn second_factor(cx: &Context) -> Result<Markup, Failure> {
    Ok(html! {
        @match cx.caller()?.recovery_codes_left()? {
            0 => p { (ui::badge(Tone::Warn, "No recovery codes")) " If you lose your phone, somebody must reset your account." },
            left => p { "You have " (counted(left, "unused recovery code")) "." },
        }
        (ui::actions(html! {
            (ui::link_button("/account/recovery-codes", "Create recovery codes"))
            (ui::link_button("/account/second-factor", "Change second factor"))
        }))
    })
}

fn zone_form(cx: &Context) -> Result<Markup, Failure> {
    let own = cx.caller()?.zone().name();
    let names = BTreeSet::from_iter(Zone::names().into_iter().chain(["UTC", own]));
    let choices = Vec::from_iter(names.into_iter().map(|name| (name, name.replace('_', " "))));
    let form = cx.form("/account/zone").with("zone", own);
    Ok(form.post(html! { (form.select("zone", "Show times in", &choices)) (ui::actions(ui::submit_as("save", "zone", "Save the zone"))) }))
}

async fn set_zone(cx: Context) -> PageResult {
    match cx.caller()?.set_zone(cx.field("zone")).await {
        Ok(()) => return Reply::redirect("/account").notice("Pages now show times in that zone.").ok(),
        Err(error) => cx.reject(error)?,
    }
    account(cx).await
}

fn sessions(cx: &Context) -> Result<Markup, Failure> {
    let open = cx.caller()?.sessions(&PageRequest::default())?.items;
    let form = cx.form("/account/sessions/end");
    let row = |session: &SessionInfo| {
        let action = if session.is_current {
            ui::badge(Tone::Good, "This browser")
        } else {
            form.post(ui::submit_as("session", &session.id, "End"))
        };
        vec![
            ui::time(session.created_at.0),
            html! { (session.client.to_string()) },
            ui::ago(session.expires_at.0),
            action,
        ]
    };
    let body = html! {
        (ui::table("Sessions", &["Logged in", "From", "Ends", ""], open.iter().map(row).collect()))
        @if open.len() > 1 { (ui::actions(form.button("End all other sessions"))) }
    };
    Ok(ui::card("Sessions", body))
}

fn recent_activity(cx: &Context) -> Result<Markup, Failure> {
    let recent =
        cx.caller()?.own_activity(&ActivityQuery { limit: Some(RECENT_ACTS), ..ActivityQuery::default() })?;
    Ok(ui::card("Recent activity", activity::table(&recent.items)))
}

async fn change_password(cx: Context) -> PageResult {
    match cx.caller()?.change_password(cx.raw_field("current_password"), new_password(&cx)).await {
        Ok(()) => {
            return Reply::redirect("/account")
                .notice("Your password is changed. All other sessions have ended.")
                .ok();
        }
        Err(error) => cx.reject(error)?,
    }
    account(cx).await
}

async fn end_sessions(cx: Context) -> PageResult {
    let notice = match cx.field("session") {
        "" => cx.caller()?.end_other_sessions().await.map(|()| "All other sessions have ended.")?,
        id => cx.caller()?.end_session(id).await.map(|()| "The session has ended.")?,
    };
    Reply::redirect("/account").notice(notice).ok()
}

async fn mailbox(cx: Context) -> PageResult {
    let mailbox = cx.caller()?.own_mailbox()?;
    let delivery = if mailbox.is_routed {
        html! { "We pass your mail on to your organization's server, and retry while it is down." }
    } else {
        html! { (ui::badge(Tone::Warn, "Not set up")) " Your administrator has not named a server." }
    };
    let filtering = match (mailbox.is_filtered, cx.caller()?.principal().has(Permission::QuarantineView)) {
        (false, _) => "None. We do not scan the content of your mail, and nothing is quarantined.",
        (true, true) => "We scan your mail. Suspicious messages wait under Quarantine.",
        (true, false) => "We scan your mail. Ask your administrator if you miss a message.",
    };
    let facts = vec![
        ("Address", html! { (mailbox.address) }),
        ("Organization", html! { (mailbox.customer_name) }),
        ("Delivery", delivery),
        ("Filtering", html! { (filtering) }),
        ("Storage", html! { "We erase each message once it is delivered." }),
    ];
    Screen::new("Your mailbox", html! { (ui::card("", ui::facts(facts))) (recent_activity(&cx)?) }).ok()
}
