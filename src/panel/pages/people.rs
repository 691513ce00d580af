//! Pages for the people of each realm.

use holdfast_control::customers::people::{
    IssuedInvitation, NewPerson, PersonInfo, PersonState, PersonUpdate,
};
use holdfast_tenancy::{Permission, RealmName, Role, Version, Versioned};

use super::login::code_field;
use crate::prelude::*;
use crate::realm::{BASES, is_customers, path, realm, reseller};

pub(super) fn routes(routes: &mut Routes) {
    for base in BASES {
        let at = |rest: &str| format!("{base}/people{rest}");
        routes.page(&at(""), list);
        routes.page(&at("/new"), invite_form);
        routes.form(&at("/new"), invite);
        routes.page(&at("/{person}"), show);
        routes.form(&at("/{person}"), update);
        routes.page(&at("/{person}/reset"), confirm_reset);
        routes.form(&at("/{person}/reset"), reset);
        routes.page(&at("/{person}/remove"), confirm_removal);
        routes.form(&at("/{person}/remove"), remove);
    }
    routes.form("/customers/{customer}/people/{person}/confirmation", confirm);
    routes.form("/resellers/{reseller}/people/{person}/confirmation", confirm);
}

fn person_path(cx: &Context, person: &PersonInfo) -> String {
    path(cx, &format!("people/{}", person.id))
}

async fn read(cx: &Context) -> Result<Versioned<PersonInfo>, Failure> {
    Ok(cx.caller()?.person(realm(cx), cx.param("person")).await?)
}

fn state(person: &PersonInfo) -> Markup {
    match person.state {
        PersonState::Active if person.needs_confirmation => ui::badge(Tone::Warn, "Not confirmed"),
        PersonState::Active => ui::badge(Tone::Good, "Active"),
        _ if person.undeliverable => ui::badge(Tone::Bad, "Invitation undeliverable"),
        PersonState::Invited => ui::badge(Tone::Info, "Invited"),
        PersonState::InvitationEnded => ui::badge(Tone::Warn, "Invitation expired"),
    }
}

async fn list(cx: Context) -> PageResult {
    let page = cx.caller()?.people(realm(&cx), &cx.page_request()).await?;
    let row = |person: &PersonInfo| {
        let reach = match person.role {
            role if role.is_staff() => if person.us_person { "Yes" } else { "No" }.into(),
            role if role.is_of_reseller() => {
                let customers = person.customers.as_ref().map_or("All".into(), |all| all.len().to_string());
                customers + if person.us_person { ", as a US person" } else { "" }
            }
            role if role.is_per_domain() => Vec::from_iter(person.domains.clone()).join(", "),
            _ => "All".to_string(),
        };
        let link = html! { a href=(person_path(&cx, person)) { (person.address) } };
        vec![link, html! { (person.role.label()) }, html! { (reach) }, state(person)]
    };
    let (reach, lead) = match realm(&cx) {
        RealmName::Customer(_) => (
            "Domains",
            "Administrators log in with a password and a second factor. Mailbox users need no account.",
        ),
        RealmName::Reseller(_) => {
            ("Customers", "Each person has one login for all the customers that they manage.")
        }
        RealmName::Staff => ("US person", "The staff who run this service."),
    };
    let body = html! {
        (cx.search("Search by address"))
        @if page.items.is_empty() {
            (ui::empty("Nobody found", html! { "Try a shorter part of the address." }))
        } @else {
            (ui::table("People", &["Address", "Role", reach, "State"], page.items.iter().map(row).collect()))
        }
        (cx.pager(page.next.as_deref()))
        @if realm(&cx) == RealmName::Staff && cx.caller()?.stores_readable_secrets() {
            (ui::callout(Tone::Warn, html! { p {
                "This node stores the keys of everybody's second factor unencrypted. "
                "An operator can encrypt its data with " code { "[storage] key_file" } "."
            } }))
        }
    };
    Screen::new("People", body)
        .lead(lead)
        .actions(html! {
            (ui::primary_link(&path(&cx, "people/new"), "Invite a person"))
        })
        .ok()
}

/// Renders the fields for role, domains and mark. `present` is offered in any case.
fn rights_fields(cx: &Context, form: &Form, present: Role) -> Result<Markup, Failure> {
    let domains = cx.caller()?.grantable(realm(cx), Permission::PeopleManage)?.domains;
    let domains: Vec<_> = domains.iter().map(|name| (name, name)).collect();
    let choice = |role: Role| {
        let meaning = match role {
            _ if (role.is_staff(), role.is_of_reseller())
                != (present.is_staff(), present.is_of_reseller()) =>
            {
                return None;
            }
            Role::Support => "sees customers and the cluster, changes nothing",
            Role::Superuser => "manages customers and staff",
            Role::DomainAdmin => "destination server, mailboxes and settings of chosen domains",
            Role::CustomerAdmin => "all domains, people and API keys",
            Role::QuarantineManager => "quarantine and senders of chosen domains, and no settings",
            Role::Technician => "adds and manages customers",
            Role::ResellerAdmin => "also manages people, API keys, brand and defaults",
            Role::MailboxUser => return None,
        };
        Some((role.word(), format!("{}: {meaning}", role.label())))
    };
    let roles: Vec<_> = Role::ALL.into_iter().rev().filter_map(choice).collect();
    let may_mark =
        !is_customers(cx) && cx.caller()?.principal().us_person && cx.caller()?.require_may_mark().is_ok();
    let customers =
        reseller(cx).map(|id| cx.caller()?.customer_names(id).map_err(Failure::from)).transpose()?;
    Ok(html! {
        (form.radios("role", "Role", &roles))
        @if is_customers(cx) {
            (form.checkboxes("domains", "Domains", &domains).hint("Only for a domain administrator or a quarantine manager."))
        }
        @if let Some(customers) = customers {
            (form.checkbox("notices", "Gets the outage notifications of their customers"))
            (form.radios("reach", "Customers", &[("all", "All, including future ones"), ("chosen", "For a technician: only those checked below, and those that they add")]))
            @if !customers.is_empty() {
                (form.checkboxes("customers", "Only these customers", &Vec::from_iter(customers.iter().map(|(id, name)| (id.as_str(), name)))))
            }
        }
        @if may_mark {
            (form.checkbox("us_person", "US person")
                .hint("Sees restricted customers. Changing the mark ends the person's API keys."))
            (code_field(form, "Your code").optional()
                .hint("From your own authenticator app. Needed only to set or clear the mark."))
        }
    })
}

/// Reads the posted role. Access is checked first, so that a stranger never gets a field error.
fn posted_role(cx: &Context) -> Result<Role, Failure> {
    cx.caller()?.grantable(realm(cx), Permission::PeopleManage)?;
    Role::parse(cx.field("role")).ok_or_else(|| Failure::invalid("role", "Choose a role."))
}

fn posted_customers(cx: &Context) -> Option<Vec<String>> {
    (cx.field("reach") == "chosen").then(|| cx.fields("customers"))
}

async fn invite_form(cx: Context) -> PageResult {
    let role = match realm(&cx) {
        RealmName::Customer(_) => Role::DomainAdmin,
        RealmName::Reseller(_) => Role::Technician,
        RealmName::Staff => Role::Support,
    };
    let form = cx.form(cx.path()).with("role", role.word()).with("reach", "all").with_flag("notices", true);
    let fields = html! {
        (form.email("address", "Email address").autocomplete("off"))
        (rights_fields(&cx, &form, role)?)
        (ui::actions(html! {
            (ui::submit("Send invitation"))
            (ui::link_button(&path(&cx, "people"), "Cancel"))
        }))
    };
    let lead = "They get a link by email, and choose their own password and second factor.";
    Screen::new("Invite a person", ui::card("", form.post(fields))).lead(lead).ok()
}

async fn invite(cx: Context) -> PageResult {
    let invited = async {
        let new = NewPerson {
            address: cx.field("address").into(),
            role: posted_role(&cx)?,
            domains: cx.fields("domains"),
            customers: posted_customers(&cx),
            notices: reseller(&cx).map(|_| cx.checked("notices")),
            us_person: cx.checked("us_person"),
            code: cx.field("code").into(),
        };
        Ok::<_, Failure>(cx.caller()?.invite_person(realm(&cx), &new).await?)
    };
    match invited.await {
        Ok(invitation) => return sent(&cx, &invitation),
        Err(error) => cx.reject(error)?,
    }
    invite_form(cx).await
}

/// Explains why an invitation was not mailed.
pub(super) fn withheld() -> Markup {
    let text =
        "The link was not mailed, because staff who are not US persons could read mail to this domain.";
    ui::callout(Tone::Warn, html! { p { (text) " Pass it on by other means." } })
}

fn sent(cx: &Context, invitation: &IssuedInvitation) -> PageResult {
    let body = html! {
        @if !invitation.mailed { (withheld()) }
        p {
            @if invitation.mailed { "We are mailing a link to " } @else { "The link is for " }
            strong { (invitation.person.address) } ". It works once, until "
            (ui::time(invitation.expires_at.0)) "."
        }
        p {
            @if invitation.mailed { "You can also pass it on yourself. " }
            "Treat it like a password: whoever has it gets the account."
        }
        (ui::copy("Invitation link, shown only now", &invitation.link))
        (ui::actions(ui::primary_link(&path(cx, "people"), "Back to people")))
    };
    Screen::new(if invitation.mailed { "Invitation sent" } else { "Invitation created" }, ui::card("", body))
        .ok()
}

fn reset_label(person: &PersonInfo) -> &'static str {
    if person.state == PersonState::Active { "Reset account" } else { "Send a new invitation" }
}

async fn show(cx: Context) -> PageResult {
    let Versioned { value: person, version } = read(&cx).await?;
    let form = cx.form(cx.path()).version(&version).with("role", person.role.word());
    let form = form.with_all("domains", &person.domains).with_flag("us_person", person.us_person);
    let form = form
        .with_all("customers", person.customers.iter().flatten())
        .with_flag("notices", person.notices == Some(true));
    let form = form.with("reach", if person.customers.is_some() { "chosen" } else { "all" });
    let facts = vec![
        (
            "State",
            html! { (state(&person)) @if person.undeliverable { " Its mail was rejected. Check the address." } },
        ),
        ("Role", html! { (person.role.label()) }),
        ("First invited", ui::date(person.created_at.0)),
    ];
    let rights = html! { (rights_fields(&cx, &form, person.role)?) (ui::actions(ui::submit("Save"))) };
    let here = person_path(&cx, &person);
    let (rights, actions) = match cx.caller()?.may_handle(person.role, person.us_person) {
        Ok(()) => (
            ui::card("Access", form.post(rights)),
            html! {
                @if !person.us_person || cx.caller()?.require_may_mark().is_ok() { (ui::link_button(&format!("{here}/reset"), reset_label(&person))) }
            },
        ),
        Err(refusal) => (ui::callout(Tone::Info, html! { p { (refusal.to_string()) } }), html! {}),
    };
    let may_remove = cx.caller()?.may_remove(person.role, person.us_person).is_ok();
    let actions =
        html! { (actions) @if may_remove { (ui::link_button(&format!("{here}/remove"), "Remove")) } };
    Screen::new(
        &person.address,
        html! { (ui::card("", ui::facts(facts))) (confirmation(&cx, &person, &version)?) (rights) },
    )
    .actions(actions)
    .ok()
}

fn confirmation(cx: &Context, person: &PersonInfo, version: &Version) -> Result<Markup, Failure> {
    let form = cx.form(&format!("{}/confirmation", person_path(cx, person))).version(version);
    let body = html! {
        p { "This account's invitation or login went through our staff or a reseller. It cannot open quarantined mail until your organization confirms that "
            "the right person holds it." }
        @if let Some(issuer) = &person.unconfirmed_issuer {
            p { "It logs in through " (ui::value(issuer)) ". Confirm it only if that is your organization's identity provider." }
        }
        @if cx.caller()?.speaks_for_customer() || !is_customers(cx) && cx.caller()?.speaks_for(&cx.caller()?.principal().realm) {
            p { "With this page open, ask them whether they have set up the account themselves, and can still log in." }
        } @else if let Some(record) = &person.confirmation_record {
            p { "Another administrator can confirm it. Otherwise, first add this TXT record, beside any other of that name. Many DNS providers want only the part of the name before your domain." }
            (ui::facts(vec![("Name", ui::value(&record.name)), ("Value", ui::value(&record.value))]))
        } @else if let Some(refusal) = person.dns_refusal {
            p { (refusal) }
        } @else if !is_customers(cx) {
            p { "Another administrator of the reseller can confirm it." }
        } @else {
            p { "Verify the domain that we set up for you first. That also confirms the account, if it is your organization's only one." }
        }
        (form.post(ui::actions(ui::submit("Confirm the account"))))
    };
    Ok(
        html! { @if person.needs_confirmation && person.state == PersonState::Active { (ui::card("Confirmation", body)) } },
    )
}

async fn confirm(cx: Context) -> PageResult {
    match cx.caller()?.confirm_person(realm(&cx), cx.param("person"), cx.version().as_ref()).await {
        Ok(()) => return Reply::redirect(path(&cx, "people")).notice("The account is confirmed.").ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

/// Returns to the list, or to the home page if callers may have taken their own access away.
fn done(cx: &Context, notice: String) -> PageResult {
    let is_own =
        cx.caller()?.principal().person.as_ref().is_some_and(|me| me.id.as_str() == cx.param("person"));
    Reply::redirect(if is_own { "/".into() } else { path(cx, "people") }).notice(notice).ok()
}

async fn update(cx: Context) -> PageResult {
    let updated = async {
        let update = PersonUpdate {
            role: Some(posted_role(&cx)?),
            domains: Some(cx.fields("domains")),
            all_customers: posted_customers(&cx).is_none(),
            customers: posted_customers(&cx),
            notices: reseller(&cx).map(|_| cx.checked("notices")),
            us_person: (cx.checked("us_person") || cx.caller()?.require_may_mark().is_ok())
                .then(|| cx.checked("us_person")),
            code: cx.field("code").into(),
        };
        Ok::<_, Failure>(
            cx.caller()?
                .update_person(realm(&cx), cx.param("person"), cx.version().as_ref(), &update)
                .await?,
        )
    };
    match updated.await {
        Ok(person) => return done(&cx, format!("Saved the access of {}.", person.value.address)),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn confirm_reset(cx: Context) -> PageResult {
    let person = read(&cx).await?.value;
    let form = cx.form(cx.path()).once();
    cx.caller()?.may_handle(person.role, person.us_person)?;
    let consequences = html! {
        p { strong { (person.address) } " gets a new invitation by email." }
        @if person.state == PersonState::Active {
            p {
                "Their password, second factor, sessions and the API keys that they made stop working at once."
            }
        } @else {
            p { "The earlier link stops working." }
        }
        @if person.us_person { (code_field(&form, "Your code").hint("From your own authenticator app.")) }
    };
    Screen::new(
        reset_label(&person),
        form.confirm(consequences, reset_label(&person), &person_path(&cx, &person)),
    )
    .ok()
}

async fn reset(cx: Context) -> PageResult {
    match cx.caller_once()?.reset_person(realm(&cx), cx.param("person"), cx.field("code")).await {
        Ok(invitation) => return sent(&cx, &invitation),
        Err(ServiceError::Changed) => {
            let notice = "This invitation was made before. Its link cannot be shown again.";
            return Reply::redirect(path(&cx, "people")).notice(notice).ok();
        }
        Err(error) => cx.reject(error)?,
    }
    confirm_reset(cx).await
}

async fn confirm_removal(cx: Context) -> PageResult {
    let Versioned { value: person, version } = read(&cx).await?;
    cx.caller()?.may_remove(person.role, person.us_person)?;
    let consequences = html! {
        p {
            strong { (person.address) }
            " (" (person.role.label().to_lowercase()) ") is logged out and loses all access."
        }
        p { "Their entries in the activity stay." }
        (ui::warnings(&cx.caller()?.person_warnings(realm(&cx), cx.param("person"))?.warnings))
    };
    let form = cx.form(cx.path()).version(&version);
    Screen::new("Remove this person?", form.confirm(consequences, "Remove", &person_path(&cx, &person))).ok()
}

async fn remove(cx: Context) -> PageResult {
    match cx.caller()?.remove_person(realm(&cx), cx.param("person"), cx.version().as_ref()).await {
        Ok(_) => return done(&cx, "The person was removed.".into()),
        Err(error) => cx.reject(error)?,
    }
    confirm_removal(cx).await
}
