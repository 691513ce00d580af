//! Pages that create, show, approve and revoke a credential for sending.

use holdfast_base::clock;
use holdfast_control::customers::sending::credentials::{
    CreatedCredential, CredentialInfo, CredentialState, NewCredential,
};
use holdfast_control::customers::sending::overview::Smarthost;
use holdfast_tenancy::sending::credential::CredentialKind;
use holdfast_tenancy::{Permission, Timestamp};

use super::server_lines;
use crate::failure::Kind;
use crate::pages::domains::{DOMAIN, below, may, place};
use crate::pages::keys::limit;
use crate::prelude::*;

pub(super) fn routes(routes: &mut Routes) {
    let at = |rest: &str| format!("{DOMAIN}/sending/credentials/{rest}");
    routes.page(&at("new"), form);
    routes.form(&at("new"), create);
    routes.page(&at("{credential}"), show);
    routes.form(&at("{credential}/approval"), approve);
    routes.form(&at("{credential}/revoke"), revoke);
}

pub(super) fn path(cx: &Context, rest: &str) -> String {
    below(cx, &format!("/sending/credentials/{rest}"))
}

pub(super) fn state(credential: &CredentialInfo) -> Markup {
    match credential.state {
        CredentialState::Active => ui::badge(Tone::Good, "Active"),
        CredentialState::Unapproved => ui::badge(Tone::Warn, "Awaits approval"),
        CredentialState::Expired => ui::badge(Tone::Neutral, "Expired"),
        CredentialState::Disabled => ui::badge(Tone::Warn, "Turned off by us"),
    }
}

/// Checks `permission` on the domain in the path, and returns the place to send to.
fn enter(cx: &Context, permission: Permission) -> Result<Smarthost, Failure> {
    let (customer, name) = place(cx);
    Ok(cx.caller()?.smarthost(customer, name, permission)?)
}

async fn form(cx: Context) -> PageResult {
    enter(&cx, Permission::SendingChange)?;
    let kinds = cx.caller()?.credential_kinds();
    let form = cx.form(cx.path()).once().with("kind", "login").with_flag("forwarding", true);
    let fields = html! {
        (form.input("name", "Name").autocomplete("off").hint("The server or device that will use it."))
        (form.radios("kind", "Kind", &Vec::from_iter(kinds.iter().map(|kind| kind.names())))
            .hint("A login works at once. Fixed IP addresses need no password, but support must approve them."))
        (form.textarea("networks", "Your server's public IP addresses").optional().rows(2).mono()
            .hint("One on each line, such as `192.0.2.7`. Required for fixed IP addresses. For a login, they limit where it works."))
        @if kinds.contains(&CredentialKind::Microsoft) {
            (form.input("tenant", "Tenant ID").optional().mono().hint("Only for Microsoft 365."))
        }
        @if cx.caller()?.principal().domains.is_none() {
            (form.checkbox("all_domains", "Use it for all your domains, including future ones"))
        }
        (form.checkbox("forwarding", "Allow forwarded mail")
            .hint("A mail server needs this for aliases, groups, redirects and forwarded meetings. A printer or a program does not."))
        (form.input("days", "Expires after (days)").optional().numeric())
        (ui::actions(html! { (ui::submit("Create credential")) (ui::link_button(&below(&cx, "/sending"), "Cancel")) }))
    };
    let lead = "Create one for each server or device, so that you can revoke them separately.";
    Screen::new("Create a credential", ui::card("", form.post(fields))).lead(lead).ok()
}

fn posted(cx: &Context) -> Result<NewCredential, Failure> {
    let expires_at = match cx.field("days").parse::<u16>() {
        _ if cx.field("days").is_empty() => None,
        Ok(days @ 1..) => Some(Timestamp(clock::unix_s()).plus(u64::from(days) * 86_400)),
        _ => return Err(Failure::invalid("days", "Enter a number of days, such as 365, or nothing.")),
    };
    Ok(NewCredential {
        name: cx.field("name").into(),
        kind: CredentialKind::ALL.into_iter().find(|kind| kind.names().0 == cx.field("kind")),
        domains: if cx.checked("all_domains") { Vec::new() } else { vec![cx.param("domain").into()] },
        networks: cx.words("networks"),
        tenant: Some(cx.field("tenant").into()),
        forwarding: cx.checked("forwarding"),
        expires_at,
    })
}

async fn create(cx: Context) -> PageResult {
    let smarthost = enter(&cx, Permission::SendingChange)?;
    let created = async {
        Ok::<_, Failure>(cx.caller_once()?.create_credential(cx.param("customer"), &posted(&cx)?).await?)
    };
    match created.await {
        Ok(CreatedCredential { credential, password: Some(password) }) => {
            let body = html! {
                (ui::callout(Tone::Warn, html! { p { "Copy the password now. We store only its hash and cannot show it again." } }))
                (setup(&smarthost, &credential, Some(&password)))
                (ui::actions(ui::primary_link(&below(&cx, "/sending"), "I have copied the password")))
            };
            return Screen::new("Your new login", body).lead(credential.name).ok();
        }
        Ok(created) => {
            return Reply::redirect(path(&cx, created.credential.id.as_str()))
                .notice("The credential is created.")
                .ok();
        }
        Err(failure) if failure.kind == Kind::Changed => {
            let notice = "This credential was created before. If you have not copied its password, revoke it and create another.";
            return Reply::redirect(below(&cx, "/sending")).notice(notice).ok();
        }
        Err(error) => cx.reject(error)?,
    }
    form(cx).await
}

fn setup(smarthost: &Smarthost, credential: &CredentialInfo, password: Option<&str>) -> Markup {
    ui::card(
        "Set up your server",
        html! {
            (ui::copy(&format!("Server, at port {}", server_lines::ports(smarthost)), &smarthost.host))
            @if credential.kind == CredentialKind::Login {
                figure.copy { figcaption { "User name" } pre { code #user-name { (credential.id.as_str()) } } }
            }
            @if let Some(password) = password {
                figure.copy { figcaption { "Password" } pre { code #password { (password) } } }
            }
            (server_lines::render(smarthost, credential, password))
        },
    )
}

async fn show(cx: Context) -> PageResult {
    let smarthost = enter(&cx, Permission::SendingView)?;
    let credential = cx.caller()?.credential(cx.param("customer"), cx.param("credential")).await?;
    let form = |act: &str| cx.form(&path(&cx, &format!("{}/{act}", credential.id)));
    let mut facts = vec![
        ("State", state(&credential)),
        ("Kind", html! { (credential.kind.names().1) }),
        ("Domains", limit(&Vec::from_iter(credential.domains.clone()))),
        ("IP addresses", limit(&credential.networks)),
        ("Forwarded mail", html! { @if credential.forwarding { "Allowed" } @else { "Refused" } }),
        (
            "Created",
            html! { (ui::date(credential.created_at.0)) @if let Some(name) = &credential.made_by { " by " bdi { (name) } } },
        ),
    ];
    facts.extend(credential.expires_at.map(|end| ("Expires", ui::time(end.0))));
    facts.extend(credential.tenant.iter().map(|tenant| ("Tenant ID", html! { code { (tenant) } })));
    let body = html! {
        @if credential.state == CredentialState::Unapproved {
            (ui::callout(Tone::Warn, html! {
                @if may(&cx, Permission::CustomersManage) {
                    p { "Anybody at these addresses can send as this customer. Make sure that they are its own, and not shared." }
                    (form("approval").post(ui::actions(ui::submit("Approve addresses"))))
                } @else {
                    p { "Ask support to approve these addresses. Until then we defer their mail." }
                }
            }))
        }
        (ui::card("", ui::facts(facts)))
        (setup(&smarthost, &credential, None))
        @if may(&cx, Permission::SendingChange) {
            @let consequences = html! { p { "A revoked credential stops working at once, also on open connections. Mail that we have accepted still leaves." } };
            (form("revoke").confirm(consequences, "Revoke credential", &below(&cx, "/sending")))
        }
    };
    Screen::new(credential.name, body).lead("Credential for sending").ok()
}

async fn approve(cx: Context) -> PageResult {
    enter(&cx, Permission::CustomersManage)?;
    cx.caller()?.approve_credential(cx.param("customer"), cx.param("credential")).await?;
    Reply::redirect(below(&cx, "/sending")).notice("The addresses are approved.").ok()
}

async fn revoke(cx: Context) -> PageResult {
    enter(&cx, Permission::SendingChange)?;
    cx.caller()?.revoke_credential(cx.param("customer"), cx.param("credential")).await?;
    Reply::redirect(below(&cx, "/sending")).notice("The credential is revoked.").ok()
}
