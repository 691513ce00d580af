//! The forms that add, change and remove a directory.

use holdfast_control::customers::directories::info::DirectoryInfo;
use holdfast_control::customers::directories::input::DirectorySettings;
use holdfast_control::customers::directories::manage::SyncTerms;
use holdfast_core::queue::named_setting::text_of;
use holdfast_tenancy::directory::settings::DirectoryKind;
use holdfast_tenancy::pasted_list::Pasted;
use holdfast_tenancy::unicode::readable;
use holdfast_tenancy::{Permission, Versioned};
use serde_json::json;

use super::run::{DIRECTORY, WAIT_S, below, place};
use crate::prelude::*;
use crate::realm;

const CLOUDS: [(&str, &str); 3] = [("global", "Global, or GCC"), ("gcc_high", "GCC High"), ("dod", "DoD")];

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/directories/new", new_form);
    routes.form("/customers/{customer}/directories/new", add);
    routes.page(&format!("{DIRECTORY}/settings"), form);
    routes.form(&format!("{DIRECTORY}/settings"), save);
    routes.page(&format!("{DIRECTORY}/remove"), ask_to_remove);
    routes.form(&format!("{DIRECTORY}/remove"), remove);
}

/// Warns that `secret` would be stored in the clear, if this node has no at-rest key.
pub(in crate::pages) fn unencrypted_warning(cx: &Context, secret: &str) -> Result<Markup, Failure> {
    Ok(html! { @if !cx.caller()?.encrypts_at_rest() {
        (ui::callout(Tone::Warn, html! { "This service stores " (secret) " unencrypted on its disks. No page shows it again." }))
    } })
}

fn kind_of(cx: &Context) -> DirectoryKind {
    let named = [cx.field("kind"), cx.query("kind")]
        .into_iter()
        .find_map(|word| serde_json::from_value(word.into()).ok());
    named.unwrap_or(DirectoryKind::ActiveDirectory)
}

async fn new_form(cx: Context) -> PageResult {
    let kind = kind_of(&cx);
    let domains = cx.caller()?.domains_for_directory(place(&cx)).await?;
    let form = cx
        .form(cx.path())
        .with("name", kind.label())
        .with("runs_per_day", 24)
        .with("cloud", CLOUDS[0].0)
        .with_all("domains", &domains);
    let buttons = html! { (ui::submit("Save and continue")) (ui::link_button(&realm::path(&cx, "directories"), "Cancel")) };
    let body = form.post(html! { (fields(&cx, &form, kind, &domains)?) (ui::actions(buttons)) });
    Screen::new(format!("Add {}", kind.label()), body)
        .lead("No list changes until you confirm a preview.")
        .ok()
}

async fn form(cx: Context) -> PageResult {
    let domains = cx.caller()?.domains_for_directory(place(&cx)).await?;
    let Versioned { value: directory, version } = cx.caller()?.directory(place(&cx)).await?;
    let ldap = directory.ldap.unwrap_or_default();
    let graph = directory.microsoft_365.unwrap_or_default();
    let values = [
        ("name", directory.name),
        ("runs_per_day", directory.runs_per_day.to_string()),
        ("always_accepted", directory.always_accepted.join("\n")),
        ("server", ldap.server),
        ("bind_dn", ldap.bind_dn),
        ("base_dn", ldap.base_dn),
        ("filter", ldap.filter),
        ("attributes", ldap.attributes.join(", ")),
        ("authority", ldap.authority),
        ("pin", ldap.pin),
        ("certificate_name", ldap.certificate_name),
        ("cloud", text_of(&json!(graph.cloud))),
        ("tenant", graph.tenant),
        ("client_id", graph.client_id),
    ];
    let form = cx.form(cx.path()).version(&version).with_all("domains", directory.domains);
    let form = values.into_iter().fold(form, |form, (name, value)| form.with(name, value));
    let buttons = html! {
        (ui::submit("Save")) (ui::link_button(&below(&cx, ""), "Cancel")) (ui::link_button(&below(&cx, "/remove"), "Remove directory…"))
    };
    let body = form.post(html! { (fields(&cx, &form, directory.kind, &domains)?) (ui::actions(buttons)) });
    Screen::new("Directory settings", body).ok()
}

fn fields(cx: &Context, form: &Form, kind: DirectoryKind, domains: &[String]) -> Result<Markup, Failure> {
    let choices = Vec::from_iter(domains.iter().map(|name| (name, readable(name))));
    let hint = if domains.is_empty() {
        "You have no verified domain that is without a directory."
    } else {
        "Their aliases follow them."
    };
    Ok(html! {
        (ui::hidden("kind", &text_of(&json!(kind))))
        @if kind == DirectoryKind::Microsoft365 { (graph_fields(cx, form)?) } @else { (ldap_fields(cx, form, kind)?) }
        (ui::card("Lists", html! {
            (form.input("name", "Name of this directory"))
            (form.checkboxes("domains", "Domains", &choices).hint(hint))
            (form.textarea("always_accepted", "Always accepted").optional().rows(3).hint("Addresses that your directory lacks, one on each line."))
            (form.input("runs_per_day", "Runs a day").numeric().hint("From 1 to 24."))
        }))
    })
}

fn ldap_fields(cx: &Context, form: &Form, kind: DirectoryKind) -> Result<Markup, Failure> {
    let account =
        if kind == DirectoryKind::Ldap { "cn=reader,dc=example,dc=org" } else { "reader@example.org" };
    let password = form.password("password", "Password").autocomplete("off");
    Ok(html! {
        (ui::card("Server", html! {
            p { "Let " a href="/addresses" { "our addresses" } " through your firewall. We always encrypt." }
            (form.input("server", "Server").hint("`ldaps://dc.example.org`, or `ldap://…` for StartTLS."))
            (form.input("bind_dn", "Account").autocomplete("off").hint(format!("One that can only read, such as `{account}`.")))
            (if place(cx).1.is_empty() { password } else { password.optional().hint("Leave it empty to keep it, unless the server changes.") })
            (unencrypted_warning(cx, "this password")?)
            (form.input("base_dn", "Base DN").hint("Such as `dc=example,dc=org`."))
        }))
        (ui::grid(html! {
            (ui::card("A private certificate", html! {
                (form.textarea("authority", "Your certificate authority").optional().mono().rows(2).hint("Its certificate in PEM (Base-64)."))
                (form.input("certificate_name", "Name in the certificate").optional().hint("If it is an internal name, such as `dc1.corp.local`."))
                (form.input("pin", "Or pin the server's key").optional().mono().hint("Its SHA-256. A failed run shows it."))
            }))
            (ui::card("Search", html! {
                (form.input("filter", "Filter").optional().mono().hint("Without one we read all people, groups and shared mailboxes."))
                (form.input("attributes", "Attributes with addresses").optional().hint("Without any we read the usual ones."))
            }))
        }))
    })
}

fn graph_fields(cx: &Context, form: &Form) -> Result<Markup, Failure> {
    Ok(ui::card(
        "Your application",
        html! {
            ol {
                li { "In Microsoft Entra, make a new app registration." }
                li { "Give it the application permissions " code { "User.Read.All" } ", " code { "GroupMember.Read.All" } " and " code { "OrgContact.Read.All" } " of Microsoft Graph, and grant admin consent." }
                li { "Enter its two ids here. You then get a certificate to upload, so we need no secret of yours." }
            }
            (form.radios("cloud", "Cloud", &CLOUDS))
            (form.input("tenant", "Directory (tenant) ID").mono())
            (form.input("client_id", "Application (client) ID").mono())
            (unencrypted_warning(cx, "the certificate's key")?)
        },
    ))
}

fn posted(cx: &Context) -> DirectorySettings {
    let given = |name| cx.fields(name).pop();
    DirectorySettings {
        kind: Some(kind_of(cx)),
        name: given("name"),
        domains: Some(cx.fields("domains")),
        always_accepted: Some(Pasted::of(cx.field("always_accepted")).entries),
        runs_per_day: given("runs_per_day").map(|typed| typed.trim().parse().unwrap_or(0)),
        server: given("server"),
        bind_dn: given("bind_dn"),
        password: given("password").filter(|it| !it.is_empty()),
        base_dn: given("base_dn"),
        filter: given("filter"),
        attributes: given("attributes").map(|_| cx.words("attributes")),
        authority: given("authority"),
        pin: given("pin"),
        certificate_name: given("certificate_name"),
        cloud: serde_json::from_value(cx.field("cloud").into()).ok(),
        tenant: given("tenant"),
        client_id: given("client_id"),
    }
}

/// Leads to a saved directory's page, with a preview if it has no schedule and needs no upload first.
async fn saved(cx: &Context, directory: DirectoryInfo) -> PageResult {
    if directory.next_run_at.is_none() && directory.ldap.is_some() {
        let terms = SyncTerms { dry_run: true, wait: Some(WAIT_S), ..SyncTerms::default() };
        // The page offers the preview again if this request is refused.
        drop(cx.caller()?.sync_directory((cx.param("customer"), directory.id.as_str()), &terms).await);
    }
    Reply::redirect(realm::path(cx, &format!("directories/{}", directory.id)))
        .notice_of("The settings are saved.", &Pasted::of(cx.field("always_accepted")))
        .ok()
}

async fn add(cx: Context) -> PageResult {
    match cx.caller()?.add_directory(cx.param("customer"), &posted(&cx)).await {
        Ok(directory) => return saved(&cx, directory).await,
        Err(error) => cx.reject(error)?,
    }
    new_form(cx).await
}

async fn save(cx: Context) -> PageResult {
    match cx.caller()?.change_directory(place(&cx), &posted(&cx), cx.version().as_ref()).await {
        Ok(directory) => return saved(&cx, directory.value).await,
        Err(error) => cx.reject(error)?,
    }
    form(cx).await
}

async fn ask_to_remove(cx: Context) -> PageResult {
    let Versioned { value: directory, version } = cx.caller()?.directory(place(&cx)).await?;
    cx.caller()?.require(cx.param("customer"), Permission::MailboxesChange)?;
    let text = html! { p { "We forget its password or key. Your lists stay as they are, and you keep them by hand again." } };
    let body = cx.form(cx.path()).version(&version).confirm(text, "Remove directory", &below(&cx, ""));
    Screen::new(format!("Remove {}?", directory.name), body).ok()
}

async fn remove(cx: Context) -> PageResult {
    match cx.caller()?.remove_directory(place(&cx), cx.version().as_ref()).await {
        Ok(()) => {
            return Reply::redirect(realm::path(&cx, "directories")).notice("The directory is removed.").ok();
        }
        Err(error) => cx.reject(error)?,
    }
    ask_to_remove(cx).await
}
