//! The part of a domain's filter page on impersonation, attachments and bulk mail.

use holdfast_control::customers::filter::settings::{Filter, FilterUpdate};
use holdfast_core::queue::quarantine::protection::BannedExtensions;
use holdfast_tenancy::filter::protected::ProtectedName;
use holdfast_tenancy::sentence;

use super::fields::posted;
use crate::prelude::*;

/// The choices for a class of mail.
pub(super) const TREATMENTS: [(&str, &str); 3] = [
    ("quarantine", "Keep it in the quarantine"),
    ("mark", "Deliver it, marked so that your mail server can warn or sort"),
    ("off", "Do not look for it"),
];
/// The checkboxes that stand for entries of the list: field, label and entries.
const SWITCHES: [(&str, &str, &[&str]); 3] = [
    ("bans_macros", "Also Office files with macros", &[BannedExtensions::MACROS]),
    ("bans_pages", "Also web pages and SVG pictures", &["htm", "html", "shtml", "svg", "xhtml"]),
    ("bans_encrypted", "Also archives with a password", &[BannedExtensions::ENCRYPTED_ARCHIVE]),
];

/// Gives `form` the lists of `filter`, as people type them.
pub(super) fn with_lists(form: Form, filter: &Filter) -> Form {
    let banned = filter.banned_extensions.clone().unwrap_or_default();
    let on = Vec::from_iter(SWITCHES.iter().filter(|it| it.2.iter().all(|it| banned.has(it))));
    let typed = banned.iter().filter(|entry| on.iter().all(|it| !it.2.contains(entry)));
    let line = |it: &ProtectedName| format!("{} {}", it.name, it.addresses.join(" ")).trim_end().to_owned();
    on.iter()
        .fold(form, |form, it| form.with_flag(it.0, true))
        .with("banned_extensions", Vec::from_iter(typed).join(" "))
        .with("protected_names", Vec::from_iter(filter.protected_names.iter().map(line)).join("\n"))
        .with("partner_domains", filter.partner_domains.join("\n"))
}

/// Offers the recommended settings to a domain that was filtered before they existed.
pub(super) fn offer(switch: &Form) -> Markup {
    ui::card(
        "Stronger protection is available",
        html! {
            p { "This domain filters as it always has. The recommended settings add:" }
            ul {
                li { "A learned model, which catches much more spam and never refuses mail." }
                li { "Quarantine for forged senders." }
                li { "A warning on mail from a look-alike of your domain." }
                li { "A ban on programs, which no allowed sender passes. Only administrators can release such mail." }
            }
            (switch.post(html! { (ui::hidden("recommended", "true")) (ui::submit("Use the recommended settings")) }))
        },
    )
}

/// Offers a domain without an enforcing DMARC policy what such a policy would give it.
pub(super) fn own_domains_offer(switch: &Form) -> Markup {
    let body = html! {
        p { "This domain has no enforcing DMARC policy, so a stranger can pose as a colleague. The setting for forged senders does not stop such mail, but we can quarantine it too. "
            "First check that SPF or DKIM covers each service that sends as your domain, such as a web form." }
        (switch.post(html! { (ui::hidden("protect_own_domains", "true")) (ui::submit("Quarantine forgeries")) }))
    };
    ui::card("Your domain can be spoofed", body)
}

pub(super) fn cards(form: &Form, filter: &Filter) -> Markup {
    let own = [
        ("true", "Quarantine it. First check that SPF or DKIM covers all services that send as your domain"),
        ("false", "Go by the DMARC policy of that domain"),
    ];
    let senders = html! {
        (form.radios("impersonation", "Mail with a protected name, or from a look-alike domain", &TREATMENTS))
        (form.textarea("protected_names", "Protected names").rows(4).optional()
            .hint("One person on each line, such as your director. Add any private address after the name."))
        (form.textarea("partner_domains", "Partners' domains").rows(2).optional()
            .hint("One on each line. Your own domains and those that you allow count anyway."))
        (form.radios("protect_own_domains", "Unauthenticated mail from outside that claims one of your domains", &own))
    };
    let content = html! {
        @if filter.banned_extensions.is_some() {
            (form.textarea("banned_extensions", "Banned kinds of files").rows(4).optional()
                .hint("By extension, also in archives and when renamed. Only administrators can release such mail."))
            @for (name, label, _) in SWITCHES { (form.checkbox(name, label)) }
        }
        (form.radios("bulk", "Newsletters and advertising", &TREATMENTS))
        (form.radios("learned", "Learned model", &[("true", "Add its points to the score"), ("false", "Leave it out")]))
    };
    ui::grid(html! { (ui::card("Impersonation", senders)) (ui::card("Content", content)) })
}

/// Reads a line with a name and any addresses, also as `Ann Lee <ann@example.org>` or from a spreadsheet.
fn person(line: &str) -> ProtectedName {
    let words = line.split(|it: char| it.is_whitespace() || "<>;\"".contains(it));
    let words = words
        .flat_map(|word| word.split(move |it| it == ',' && word.contains('@')))
        .filter(|it| !it.is_empty());
    let (addresses, name): (Vec<_>, Vec<_>) = words.map(String::from).partition(|it| it.contains('@'));
    let name = if name.is_empty() { line.into() } else { name.join(" ").trim_end_matches([',', ' ']).into() };
    ProtectedName { name, addresses }
}

/// Reads the posted fields of these cards. Those that the form lacks stay as they are.
pub(super) fn posted_protection(cx: &Context) -> Result<FilterUpdate, Failure> {
    let lines = |name| {
        cx.fields(name).pop().map(|text| {
            Vec::from_iter(text.lines().map(str::trim).filter(|it| !it.is_empty()).map(String::from))
        })
    };
    let banned = |typed: String| {
        let switched = SWITCHES.iter().filter(|it| cx.checked(it.0)).map(|it| it.2.join(" "));
        BannedExtensions::parse(&Vec::from_iter(switched.chain([typed])).join(" "))
            .map_err(|why| Failure::invalid("banned_extensions", sentence(&why)))
    };
    Ok(FilterUpdate {
        recommended: posted(cx, "recommended")?,
        learned: posted(cx, "learned")?,
        impersonation: posted(cx, "impersonation")?,
        protect_own_domains: posted(cx, "protect_own_domains")?,
        bulk: posted(cx, "bulk")?,
        banned_extensions: cx.fields("banned_extensions").pop().map(banned).transpose()?.map(Some),
        protected_names: lines("protected_names").map(|all| all.iter().map(|it| person(it)).collect()),
        partner_domains: lines("partner_domains"),
        ..FilterUpdate::default()
    })
}
