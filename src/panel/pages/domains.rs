//! Pages for a customer's domains: the list, and one domain's settings, assignment and removal.

use holdfast_control::customers::domain_settings::{SettingsChange, offered};
use holdfast_control::customers::domains::{DomainInfo, DomainUpdate};
use holdfast_control::customers::warnings::{DomainChange, DomainEvent};
use holdfast_core::queue::named_setting::text_of;
use holdfast_tenancy::unicode::readable;
use holdfast_tenancy::{PageRequest, Permission, Versioned};

use crate::form::Form;
use crate::prelude::*;
use crate::status;

/// The route of a domain's home page, below which its other pages are.
pub(super) const DOMAIN: &str = "/customers/{customer}/domains/{domain}";

/// The named settings that have forms of their own.
const SET_APART: [&str; 4] = ["recipient_check", "control_address", "alias_of", "tls_partners"];
/// The customers' words for named settings, whose own texts are for operators.
const HINTS: [(&str, &str); 5] = [
    (
        "subaddress_delimiter",
        "Choose what your mail server uses. If ann is in your list, we then also accept mail for ann+news.",
    ),
    (
        "dmarc",
        "What should we do with mail that fails SPF, DKIM and DMARC? If Google hosts your mail, choose to quarantine or refuse it.",
    ),
    (
        "require_sender_tls",
        "Mail that is not encrypted goes back to its sender, and you never see it. Some printers and older systems cannot encrypt.",
    ),
    (
        "keep_rejected",
        "If your server rejects a message, for a full mailbox or a broken filter, we keep it until you have it delivered again. Mail for unknown recipients always goes back.",
    ),
    (
        "read_waiting",
        "While your server is down, mailbox users can read their own mail here, and those who may read the quarantine can read everybody's. Our staff and your reseller never can. Each reading is recorded.",
    ),
];

/// Returns the values of a named setting with their labels; none if its value is typed.
pub(super) fn choices_of(setting: &str) -> &'static [(&'static str, &'static str)] {
    match setting {
        "subaddress_delimiter" => {
            &[("+", "Plus, as in ann+news"), ("-", "Hyphen, as in ann-news"), ("+-", "Both")]
        }
        "dmarc" => &[
            ("auto", "Use the service's default, which records the results"),
            ("off", "Check nothing"),
            ("record", "Record the results, and pass all mail on"),
            ("follow", "Refuse or quarantine forged mail, as its domain asks; refuses some mailing lists"),
            ("quarantine", "Quarantine forged mail, and never refuse it; recommended, and needs the filter"),
        ],
        "require_sender_tls" | "keep_rejected" | "read_waiting" => &[("true", "Yes"), ("false", "No")],
        "filter_profile" => &[
            ("local", "Local: the scanners query no outside service"),
            ("full", "Full: they also look up senders and links in outside lists"),
        ],
        "viruses" => &[("quarantine", "Quarantine it, for administrators only"), ("refuse", "Refuse it")],
        "if_away" => {
            &[("wait", "Defer mail, so that senders retry"), ("pass", "Pass the mail on, marked UNCHECKED")]
        }
        "recipient_check" => &[
            ("list", "Check the recipient list"),
            ("ask", "Ask the mail server, and accept the mail if it gives no answer"),
            ("list_then_ask", "Check the list, and ask the mail server about addresses that are not in it"),
        ],
        _ => &[],
    }
}

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}", home);
    routes.page("/customers/{customer}/domains", list);
    routes.form("/customers/{customer}/domains", claim);
    routes.page(&format!("{DOMAIN}/settings"), settings);
    routes.form(&format!("{DOMAIN}/settings"), save);
    routes.form(&format!("{DOMAIN}/settings/alias"), save_alias);
    routes.form(&format!("{DOMAIN}/settings/assignment"), assign);
    routes.page(&format!("{DOMAIN}/settings/remove"), ask_to_remove);
    routes.form(&format!("{DOMAIN}/settings/remove"), remove);
}

/// Returns the customer and the domain that the request names.
pub(super) fn place(cx: &Context) -> (&str, &str) {
    (cx.param("customer"), cx.param("domain"))
}

/// Returns the path of a page of the request's domain.
pub(super) fn below(cx: &Context, page: &str) -> String {
    format!("{}/{}{page}", list_path(cx), encode(cx.param("domain")))
}

/// True if the caller has `permission` at the request's customer.
pub(super) fn may(cx: &Context, permission: Permission) -> bool {
    cx.caller().is_ok_and(|caller| caller.may(cx.param("customer"), permission))
}

/// Says that the domain follows `main`, and links to `page` of that domain.
pub(super) fn alias_note(cx: &Context, main: &str, page: &str) -> Markup {
    let link = html! { a href={ (list_path(cx)) "/" (main) (page) } { (readable(main)) } };
    ui::callout(
        Tone::Info,
        html! { "This domain is an alias of " (link) ", and follows its destination server, list and settings. Change them there." },
    )
}

/// Saves the posted values of these named settings.
pub(super) async fn save_named(cx: &Context, names: &[&str]) -> Result<(), Failure> {
    let value = |name: &str| match cx.field(name) {
        "true" if choices_of(name).iter().any(|it| it.0 == "true") => true.into(),
        typed => typed.into(),
    };
    let settings = SettingsChange(names.iter().map(|name| (name.to_string(), value(name))).collect());
    let (customer, name) = place(cx);
    let update = DomainUpdate { settings, ..DomainUpdate::default() };
    Ok(cx.caller()?.update_domain(customer, name, &update, cx.version().as_ref()).await.map(drop)?)
}

fn list_path(cx: &Context) -> String {
    format!("/customers/{}/domains", encode(cx.param("customer")))
}

/// Leads to the home page of a customer's only domain, or else to the list.
async fn home(cx: Context) -> PageResult {
    let page = cx.caller()?.domains(cx.param("customer"), &PageRequest::default()).await?;
    match &page.items[..] {
        [only] => Reply::redirect(format!("{}/{}", list_path(&cx), only.name)).ok(),
        _ => Reply::redirect(list_path(&cx)).ok(),
    }
}

async fn list(cx: Context) -> PageResult {
    let page = cx.caller()?.domains(cx.param("customer"), &cx.page_request()).await?;
    let path = list_path(&cx);
    let is_search = !cx.query("q").is_empty();
    let rows: Vec<_> = page.items.iter().map(|domain| row(&path, domain)).collect();
    let form = cx.form(&path);
    let body = html! {
        (ui::card("", html! {
            @if is_search || rows.len() > 10 { (cx.search("Search domains")) }
            @if !rows.is_empty() {
                (ui::table("Domains", &["Domain", "State", "#Addresses"], rows))
            } @else if is_search {
                (ui::empty("No domain matches", html! { "Try a shorter part of the name." }))
            } @else {
                (ui::empty("No domains yet", html! { "We relay mail only for the domains in this list." }))
            }
            (cx.pager(page.next.as_deref()))
        }))
        @if may(&cx, Permission::DomainsManage) {
            (ui::card("Add a domain", form.post(html! {
                (form.input("name", "Domain").hint("The part after the @, such as `example.org`."))
                (ui::actions(ui::submit("Add domain")))
            })))
        }
    };
    Screen::new("Domains", body).ok()
}

fn row(path: &str, domain: &DomainInfo) -> Vec<Markup> {
    let name = html! {
        a href={ (path) "/" (domain.name) } { (domain.display_name) }
        @if domain.display_name != domain.name { " " code.muted.small { (domain.name) } }
        @if let Some(main) = &domain.settings.0.alias_of { " " span.muted.small { "alias of " (readable(main)) } }
    };
    let state = status::badge(domain.status.state, domain.status.needs_decision, domain.status.label);
    let count = domain.mailboxes.map_or("No list".into(), |count| ui::number(count as u64));
    vec![name, state, html! { @if domain.proven { (count) } }]
}

async fn claim(cx: Context) -> PageResult {
    match cx.caller()?.claim_domain(cx.param("customer"), cx.field("name")).await {
        Ok(domain) => {
            let notice = format!("Added {}.", domain.display_name);
            return Reply::redirect(format!("{}/{}", list_path(&cx), domain.name)).notice(notice).ok();
        }
        Err(error) => cx.reject(error)?,
    }
    list(cx).await
}

async fn settings(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    let Versioned { value: domain, version } =
        caller.domain_for(customer, name, Permission::DomainChange).await?;
    let form =
        cx.form(&below(&cx, "/settings")).with_flag("mailbox_login", domain.mailbox_login).version(&version);
    let form = offered().fold(form, |form, (it, _)| form.with(it.name, text_of(&it.get(&domain.settings.0))));
    let main = domain.settings.0.alias_of.as_deref();
    let alias =
        cx.form(&below(&cx, "/settings/alias")).version(&version).with("alias_of", main.unwrap_or_default());
    let assignment = cx.form(&below(&cx, "/settings/assignment"));
    let body = html! {
        (ui::card("", form.post(html! {
            (form.checkbox("mailbox_login", "Mailbox users may log in").hint(
                "Everybody in the recipient list can ask for a link by mail, and then sees only their own \
                 mailbox. Turning this off locks them out at once."))
            @if let Some(main) = main { (alias_note(&cx, main, "/settings")) }
            @else if domain.has_relay { (named_settings(&form, domain.settings.0.filter)) } @else {
                p.muted { "More settings appear here once the domain has a destination server." }
            }
            (ui::actions(ui::submit("Save")))
        })))
        @if domain.proven {
            (ui::card("Domain alias", alias.post(html! {
                p { "An alias has the destination server, the mailboxes and the settings of its main domain. We rewrite no address, so your server must know both." }
                (alias.input("alias_of", "Main domain").optional().hint("Another of your domains. Leave it empty for no alias."))
                (ui::actions(ui::submit_as("save", "alias", "Set main domain")))
            })))
        }
        @if !domain.proven && caller.may_assign_domains() {
            (ui::card(if caller.routing_needs_consent() { "Assign the domain" } else { "Assign without verification" }, assignment.post(html! {
                @if caller.routing_needs_consent() { p { "Its TXT record must be published first." } }
                p { "Make sure first that " (domain.display_name)
                    @if domain.display_name != domain.name { " (" code { (domain.name) } ")" }
                    " belongs to this customer. The customer gets its "
                    "route, its mailboxes and their rights, but no mail that came for another customer." }
                (ui::warnings(&warnings(&cx, DomainEvent::Assignment)?))
                (assignment.checkbox("take_over", "Take it away from another customer who owns it"))
                (ui::actions(ui::submit("Assign domain")))
            })))
        }
        @if may(&cx, Permission::DomainsManage) {
            (ui::card("Remove the domain", html! {
                p { "The next page shows what goes with it." }
                (ui::actions(ui::link_button(&below(&cx, "/settings/remove"), "Remove domain…")))
            }))
        }
    };
    Screen::new("Domain settings", body).ok()
}

fn named_settings(form: &Form, is_filtered: bool) -> Markup {
    html! {
        @for (setting, label) in offered().filter(|(it, _)| !SET_APART.contains(&it.name)) {
            @let choices = Vec::from_iter(choices_of(setting.name).iter().copied().filter(|it| is_filtered || it.0 != "quarantine"));
            @let hint = HINTS.iter().find(|it| it.0 == setting.name).map_or("", |it| it.1);
            @if choices.is_empty() {
                (form.input(setting.name, label).hint(hint))
            } @else {
                (form.radios(setting.name, label, &choices).hint(hint))
            }
        }
    }
}

/// Reads the named settings that the form has. A value that does not fit is refused with the change.
fn posted_settings(cx: &Context) -> SettingsChange {
    let posted = offered().map(|(it, _)| (it, cx.field(it.name))).filter(|(_, typed)| !typed.is_empty());
    SettingsChange(
        posted.map(|(it, typed)| (it.name.into(), it.parse(typed).unwrap_or(typed.into()))).collect(),
    )
}

async fn save(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let mailbox_login = Some(cx.checked("mailbox_login"));
    let update = DomainUpdate { mailbox_login, locked_down: None, settings: posted_settings(&cx) };
    match cx.caller()?.update_domain(customer, name, &update, cx.version().as_ref()).await {
        Ok(saved) => {
            let reply = Reply::redirect(below(&cx, "/settings"));
            return match saved.value.warnings.join(" ").as_str() {
                "" => reply.notice("The settings are saved.").ok(),
                warnings => reply.warning(format!("The settings are saved. {warnings}")).ok(),
            };
        }
        Err(error) => cx.reject(error)?,
    }
    settings(cx).await
}

fn warnings(cx: &Context, event: DomainEvent) -> Result<Vec<String>, Failure> {
    let (customer, name) = place(cx);
    let alias_of = Some(cx.field("alias_of").into());
    Ok(cx.caller()?.domain_warnings(customer, name, &DomainChange { event, alias_of })?.warnings)
}

async fn save_alias(cx: Context) -> PageResult {
    let all = warnings(&cx, DomainEvent::Alias).unwrap_or_default();
    if let Some(version) = cx.version().filter(|_| !all.is_empty() && !cx.checked("confirmed")) {
        let main = cx.field("alias_of");
        let (title, label) = match main {
            "" => ("End the alias?".into(), "End the alias"),
            _ => (format!("Make this an alias of {main}?"), "Make it an alias"),
        };
        let consequences =
            html! { (ui::warnings(&all)) (ui::hidden("alias_of", main)) (ui::hidden("confirmed", "on")) };
        let form = cx.form(cx.path()).version(&version);
        return Screen::new(title, form.confirm(consequences, label, &below(&cx, "/settings"))).ok();
    }
    match save_named(&cx, &["alias_of"]).await {
        Ok(()) if cx.field("alias_of").is_empty() => {
            return Reply::redirect(below(&cx, "/mailboxes"))
                .notice("The domain is no longer an alias. Check its list.")
                .ok();
        }
        Ok(()) => {
            return Reply::redirect(below(&cx, "/relay"))
                .notice("The domain is an alias. Check that your server takes its mail.")
                .ok();
        }
        Err(error) => cx.reject(error)?,
    }
    settings(cx).await
}

async fn assign(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    match cx.caller()?.assign_domain(customer, name, cx.checked("take_over")).await {
        Ok(_) => return Reply::redirect(below(&cx, "")).notice("The domain is assigned.").ok(),
        Err(error) => cx.reject(error)?,
    }
    settings(cx).await
}

async fn ask_to_remove(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let Versioned { value: domain, version } =
        cx.caller()?.domain_for(customer, name, Permission::DomainsManage).await?;
    let form = cx.form(&below(&cx, "/settings/remove")).version(&version);
    let consequences = html! {
        @if domain.proven {
            p { "We will refuse all mail for this domain. Its verification and its destination server are deleted." }
            @if let Some(count) = domain.mailboxes {
                p { "The recipient list, with " (ui::number(count as u64)) @if count == 1 { " address" } @else { " addresses" } ", is deleted too. "
                    a href=(below(&cx, "/mailboxes.csv")) { "Export it" } " if you want to keep it." }
            }
            p { "Point the MX records elsewhere a day before. The domain cannot be removed while mail waits "
                "for your server." }
            (ui::warnings(&warnings(&cx, DomainEvent::Removal)?))
            (form.checkbox("force", "Force the removal even if the MX still points here"))
        } @else {
            p { "The domain is not verified, so no mail is affected. If you add it again, it needs a new TXT record." }
        }
    };
    let body = form.confirm(consequences, "Remove domain", &below(&cx, "/settings"));
    Screen::new(format!("Remove {}?", domain.display_name), body).ok()
}

async fn remove(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    match cx.caller()?.remove_domain(customer, name, cx.version().as_ref(), cx.checked("force")).await {
        Ok(_) => return Reply::redirect(list_path(&cx)).notice(format!("Removed {name}.")).ok(),
        Err(error) => cx.reject(error)?,
    }
    ask_to_remove(cx).await
}

#[cfg(test)]
mod tests {
    use holdfast_core::queue::DomainSettings;

    use super::{HINTS, SET_APART, choices_of, offered};

    #[test]
    fn every_shown_setting_has_its_labels_and_hint() {
        let others = ["filter_profile", "viruses", "if_away"].map(|it| DomainSettings::named(it).unwrap());
        for setting in offered().map(|(it, _)| it).chain(others) {
            let words = Vec::from_iter(setting.choices().into_iter().map(|(word, _)| word));
            let labeled = Vec::from_iter(choices_of(setting.name).iter().map(|it| it.0));
            assert_eq!(words, labeled, "{}", setting.name);
        }
        for (setting, _) in offered().filter(|(it, _)| !SET_APART.contains(&it.name)) {
            assert!(HINTS.iter().any(|it| it.0 == setting.name), "{}", setting.name);
        }
    }
}
