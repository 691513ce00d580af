//! Pages for a domain's mailboxes. Every change is shown before it is made.
//!
//! The form of a preview carries the addresses and the list's version, so any node can confirm it.

use holdfast_control::customers::mailboxes::{MailboxPage, Rows};
use holdfast_core::queue::settings::RecipientCheck;
use holdfast_core::text::counted;
use holdfast_tenancy::import::mailbox_list::{ImportOptions, Interface};
use holdfast_tenancy::mailboxes::{
    CUSTOMER_MAILBOXES_MAX, Edit, Force, MailboxPlan, Mode, Planned, Source, mailboxes, people,
};
use holdfast_tenancy::{PageRequest, Permission, Versioned};

use super::domains::{DOMAIN, alias_note, below, may, place};
use crate::navigation::mailbox_page;
use crate::prelude::*;
use crate::realm;

/// Mailboxes on a page.
const PAGE_SIZE: usize = 50;
/// Addresses that a preview shows without a click.
const SHOWN: usize = 10;
/// Each mode with its value and label in forms.
const MODES: [(Mode, &str, &str); 3] = [
    (Mode::Replace, "replace", "Replace the whole list"),
    (Mode::Add, "add", "Add them to the list"),
    (Mode::Remove, "remove", "Remove them from the list"),
];
/// The PowerShell command that exports all addresses from Exchange.
const EXCHANGE_EXPORT: &str = "Get-Recipient -ResultSize Unlimited |\n  \
    Select-Object @{n='EmailAddresses';e={$_.EmailAddresses -join ';'}} |\n  \
    Export-Csv mailboxes.csv -NoTypeInformation -Encoding UTF8";

pub(super) fn routes(routes: &mut Routes) {
    let at = |page: &str| format!("{DOMAIN}/mailboxes{page}");
    routes.page(&at(""), list);
    routes.page(&at(".csv"), export);
    routes.page(&at("/add"), add_form);
    routes.form(&at("/add"), preview_addition).upload();
    routes.form(&at("/remove"), preview_removal);
    routes.page(&at("/import"), import_form);
    routes.form(&at("/import"), preview_import).upload();
    routes.form(&at("/confirm"), confirm).upload();
    routes.page(&at("/delete"), ask_to_delete);
    routes.form(&at("/delete"), delete);
}

/// Reads the list. Returns `None` while the domain is not proven.
async fn load(cx: &Context, permission: Permission) -> Result<Option<Versioned<MailboxPage>>, Failure> {
    let caller = cx.caller()?;
    let (customer, name) = place(cx);
    if !caller.domain_for(customer, name, permission).await?.value.proven {
        return Ok(None);
    }
    let request = cx.page_request();
    let request = PageRequest { limit: request.limit.or(Some(PAGE_SIZE)), ..request };
    Ok(Some(caller.mailboxes(customer, name, &request, Rows::Mailboxes).await?))
}

fn needs_proof(cx: &Context) -> PageResult {
    let body =
        ui::empty("Verify first that the domain is yours", ui::primary_link(&below(cx, ""), "Go to Start"));
    Screen::new("Mailboxes", ui::card("", body)).ok()
}

async fn list(cx: Context) -> PageResult {
    let Some(Versioned { value: page, .. }) = load(&cx, Permission::MailboxesView).await? else {
        return needs_proof(&cx);
    };
    let may_change = may(&cx, Permission::MailboxesChange);
    let has_list = page.enforced || page.incomplete;
    let (customer, name) = place(&cx);
    let domain = cx.caller()?.domain_for(customer, name, Permission::MailboxesView).await?.value;
    let main = &domain.settings.0.alias_of;
    let check = domain.settings.0.recipient_check;
    let may_change = may_change && main.is_none();
    let may_replace = may_change && page.directory.is_none();
    let body = html! {
        @if let Some(main) = main { (alias_note(&cx, main, "/mailboxes")) }
        @if let Some(id) = &page.directory {
            @let is_behind = cx.caller()?.is_out_of_sync(customer, id)?;
            (ui::callout(if is_behind { Tone::Warn } else { Tone::Info }, html! {
                @if is_behind { strong { "This list is not in sync. " } }
                "A directory feeds this list. What you add by hand is always accepted. "
                @if may(&cx, Permission::SettingsView) { a href=(realm::path(&cx, &format!("directories/{id}"))) { "See its last run" } }
            }))
        }
        @if page.incomplete {
            (ui::callout(Tone::Warn, html! { p { "An import has not finished. If none is running, import the list again." } }))
        }
        @if has_list {
            (ui::card("", html! {
                (cx.search("Find a mailbox"))
                (addresses(&cx, &page, may_change))
                (cx.pager(page.next.as_deref()))
            }))
            div.muted.small {
                (last_change(&page))
                p {
                    code { "postmaster" } " is always accepted, and "
                    @for (n, delimiter) in domain.settings.0.subaddress_delimiter.characters().iter().enumerate() {
                        @if n > 0 { " or " }
                        code { "name" (delimiter) "news" }
                    }
                    " counts as " code { "name" } ". "
                    @if may_replace { a href=(below(&cx, "/mailboxes/delete")) { "Delete the whole list…" } }
                }
            }
        } @else {
            (ui::card("", ui::empty("No list yet", html! {
                "Once there is a list, mail to any address outside it is refused. Begin with all your "
                "addresses, aliases and groups included."
            })))
        }
    };
    let buttons = html! {
        @if may_replace { (ui::primary_link(&below(&cx, "/mailboxes/import"), "Import a list")) }
        @if may_change { (ui::link_button(&below(&cx, "/mailboxes/add"), "Add by hand")) }
        @if domain.has_relay { (ui::link_button(&below(&cx, "/recipient-check"), "Recipient check")) }
        @if page.total > 0 { (ui::link_button(&below(&cx, "/mailboxes.csv"), "Export CSV")) }
    };
    let count = people(page.total, page.alias_count);
    let lead = match (page.enforced, page.catch_all) {
        (true, _) if check == RecipientCheck::Ask => {
            "We ask your server about each recipient, whatever this list says.".into()
        }
        (false, _) if check != RecipientCheck::List => "We ask your server about each recipient.".into(),
        (true, false) if check == RecipientCheck::ListThenAsk => {
            format!("{count}. We ask your server about any other address.")
        }
        (false, _) => "Without a list we pass on mail to any address, and your server decides.".into(),
        (true, true) => {
            format!("{count}. The catch-all accepts mail to every other address too.")
        }
        (true, false) => format!("{count}. Mail to any other address is refused."),
    };
    Screen::new("Mailboxes", body).lead(lead).actions(buttons).ok()
}

fn addresses(cx: &Context, page: &MailboxPage, may_change: bool) -> Markup {
    let items = &page.items;
    if items.is_empty() {
        return ui::empty("No mailbox found", html! { "The search looks at the part before the @." });
    }
    let may_remove =
        |it: &String| may_change && (page.directory.is_none() || page.always_accepted.contains(it));
    let list = html! {
        ul.addresses { @for address in items { li {
            @if address.starts_with('@') {
                span { (address) " " (ui::badge(Tone::Info, "Catch-all")) }
            } @else { div {
                a href=(mailbox_page(cx.param("customer"), address, "holder")) { (address) }
                @if let Some(aliases) = page.aliases.get(address) { div.small.muted { "Also " bdi { (aliases.join(", ")) } } }
            } }
            @if may_remove(address) {
                // An address has no line break, so one value can name all of a mailbox's.
                @let all = [address].into_iter().chain(page.aliases.get(address).into_iter().flatten().filter(|it| may_remove(it)));
                button type="submit" name="address" value=(Vec::from_iter(all.map(String::as_str)).join("\n")) aria-label={ "Remove " (address) } { "Remove" }
            }
        } } }
    };
    if may_change { cx.form(&below(cx, "/mailboxes/remove")).post(list) } else { list }
}

fn last_change(page: &MailboxPage) -> Markup {
    html! {
        @if let Some(last) = &page.last_change {
            p { "Last change, by " (last.by) " on " (ui::time(last.at.0)) ": " (last.text) "." }
        }
    }
}

async fn export(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    let text = cx.caller()?.export_mailboxes(customer, name).await?;
    Reply::download(format!("mailboxes-{}.csv", encode(name)), "text/csv; charset=utf-8", text.into()).ok()
}

fn first_list_warning() -> Markup {
    let text = html! { p {
        strong { "This is the first list. " }
        "Once you confirm it, mail to every address outside it is refused. Include all aliases, groups and "
        "shared mailboxes."
    } };
    ui::callout(Tone::Warn, text)
}

fn buttons(cx: &Context, submit: Markup) -> Markup {
    ui::actions(html! { (submit) (ui::link_button(&below(cx, "/mailboxes"), "Cancel")) })
}

async fn add_form(cx: Context) -> PageResult {
    let Some(page) = load(&cx, Permission::MailboxesChange).await? else { return needs_proof(&cx) };
    let form = cx.form(&below(&cx, "/mailboxes/add"));
    let hint = format!(
        "One on each line. `info` stands for `info@{0}`, and `@{0}` is a catch-all.",
        cx.param("domain")
    );
    let body = html! {
        @if !page.value.enforced { (first_list_warning()) }
        (ui::card("", form.post(html! {
            (form.textarea("addresses", "Addresses").hint(hint).rows(6))
            (buttons(&cx, ui::submit("Show what would change")))
        })))
    };
    Screen::new("Add mailboxes", body).ok()
}

async fn import_form(cx: Context) -> PageResult {
    let Some(page) = load(&cx, Permission::MailboxesChange).await? else { return needs_proof(&cx) };
    let form = cx.form(&below(&cx, "/mailboxes/import")).with("mode", "replace");
    let file_hint = match cx.file("file") {
        Some(file) => format!("You sent {}. Browsers do not keep a file, so choose it again.", file.name),
        None => {
            "An Excel workbook, a CSV or LDIF export, a list from Zimbra, cPanel or Postfix, or plain addresses.".into()
        }
    };
    let body = html! {
        @if !page.value.enforced { (first_list_warning()) }
        (ui::card("", form.post(html! {
            (form.file("file", "File").hint(file_hint).optional())
            (form.textarea("text", "Or paste the list").hint("One address on each line, or rows from a spreadsheet. A column headed `Aliases` gives a person further addresses.").rows(6).optional())
            @if page.value.enforced {
                (form.radios("mode", "What to do with these addresses", &MODES.map(|(_, value, label)| (value, label))))
            }
            (form.checkbox("skip_other_domains", "Skip addresses of other domains"))
            (form.input("columns", "Columns").hint("Found automatically. To choose, enter headings or numbers: `Email, 3`.").optional())
            (buttons(&cx, ui::submit("Show what would change")))
        })))
        (ui::card("Export from Exchange or Microsoft 365", ui::copy("This PowerShell command includes aliases and groups", EXCHANGE_EXPORT)))
    };
    Screen::new("Import mailboxes", body).lead("Nothing changes until you confirm it on the next page.").ok()
}

async fn preview_addition(cx: Context) -> PageResult {
    match preview(&cx, Edit::new(Mode::Add, "addresses", Source::Typed(cx.raw_field("addresses").into())))
        .await
    {
        Ok(reply) => return reply.ok(),
        Err(error) => cx.reject(error)?,
    }
    add_form(cx).await
}

async fn preview_removal(cx: Context) -> PageResult {
    let addresses = cx.fields("address").iter().flat_map(|it| it.lines()).map(String::from).collect();
    match preview(&cx, Edit::new(Mode::Remove, "address", Source::Items(addresses))).await {
        Ok(reply) => return reply.ok(),
        Err(error) => cx.reject(error)?,
    }
    list(cx).await
}

async fn preview_import(cx: Context) -> PageResult {
    let options =
        ImportOptions::of_customer(Interface::Panel, cx.field("columns"), cx.checked("skip_other_domains"));
    let edit = |field, bytes| Edit::new(posted_mode(&cx), field, Source::File(bytes, options));
    let shown = match (cx.file("file"), cx.field("text").is_empty()) {
        (Some(file), true) => preview(&cx, edit("file", file.bytes.clone())).await,
        (None, false) => preview(&cx, edit("text", cx.raw_field("text").to_string().into())).await,
        (None, true) => Err(Failure::invalid("file", "Choose a file, or paste the list below.")),
        (Some(_), false) => Err(Failure::invalid("file", "Choose a file or paste a list, but not both.")),
    };
    match shown {
        Ok(reply) => return reply.ok(),
        Err(error) => cx.reject(error)?,
    }
    import_form(cx).await
}

fn posted_mode(cx: &Context) -> Mode {
    MODES.iter().find(|(_, value, _)| *value == cx.field("mode")).map_or(Mode::Replace, |(mode, ..)| *mode)
}

async fn preview(cx: &Context, edit: Edit) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(cx);
    let mode = MODES.iter().find(|(mode, ..)| *mode == edit.mode).map_or("", |(_, value, _)| value);
    let Versioned { value: planned, version } = caller.preview_mailboxes(customer, name, edit).await?;
    let Planned { plan, cut_short, entries, addressees, .. } = &planned;
    let is_outdated = cx.version().is_some_and(|seen| seen != version);
    let meanwhile = if is_outdated { load(cx, Permission::MailboxesChange).await? } else { None };
    let form = cx.form(&below(cx, "/mailboxes/confirm")).version(&version);
    let figures = [
        ("Now", plan.before),
        ("To add", plan.added_count),
        ("To remove", plan.removed_count),
        ("Afterward", plan.after),
    ];
    let body = html! {
        @if let Some(page) = meanwhile {
            (ui::callout(Tone::Info, html! { (last_change(&page.value)) p { "This is what your change would do now." } }))
        }
        @if plan.starts_refusing { (first_list_warning()) }
        @if let Some(reason) = &plan.needs_force {
            (ui::callout(Tone::Bad, html! { p { strong { "Stopped. " } (ui::prose(reason)) } }))
        }
        (ui::warnings(&plan.warnings))
        @if let Some(found) = plan.addressees {
            (ui::callout(Tone::Info, html! { p {
                "The file has " (mailboxes(found.with_aliases)) " with several addresses, and " (counted(found.groups, "group")) ". "
                "The addresses of a mailbox share its quarantine and its log. Check that in the file before you confirm."
            } }))
        }
        @for note in &plan.notes { (ui::callout(Tone::Info, html! { p { (ui::prose(note)) } })) }
        (ui::stats(figures.map(|(label, count)| (label, ui::number(count as u64))).into()))
        (ui::grid(html! {
            (changes("To be removed", &plan.removed, plan.removed_count))
            (changes("New in the list", &plan.added, plan.added_count))
        }))
        @if entries.is_empty() && addressees.is_empty() {
            (ui::card("", ui::empty("Nothing would change", ui::link_button(&below(cx, "/mailboxes"), "Back to the list"))))
        } @else {
            (form.post(html! {
                (ui::hidden("mode", mode))
                (ui::hidden("addresses", &planned.address_lines()))
                @if !addressees.is_empty() { (ui::hidden("addressees", &serde_json::json!(addressees).to_string())) }
                @if let Some(place) = cut_short { (ui::hidden("cut_short", place)) }
                (consent(cx, plan))
            }))
        }
    };
    Screen::new("Review the change", body).lead("Nothing changes until you confirm.").ok()
}

pub(super) fn changes(title: &str, addresses: &[String], count: usize) -> Markup {
    let (first, rest) = addresses.split_at(addresses.len().min(SHOWN));
    let list =
        |addresses: &[String]| html! { ul.addresses { @for address in addresses { li { (address) } } } };
    let more = |shown: usize| format!("and {} more", ui::number((count - shown) as u64));
    html! {
        @if count > 0 {
            (ui::card(title, html! {
                (list(first))
                @if !rest.is_empty() {
                    (ui::details(&more(SHOWN), html! { (list(rest)) @if count > addresses.len() { p { (more(addresses.len())) } } }))
                } @else if count > first.len() { p { (more(first.len())) } }
            }))
        }
    }
}

/// Renders the buttons of a preview. The box is never ticked in advance, even after a conflict.
fn consent(cx: &Context, plan: &MailboxPlan) -> Markup {
    html! {
        @if plan.needs_force.is_some() {
            div.field { label.choice {
                input type="checkbox" name="force" value="on";
                span { "I have checked this. Go ahead anyway." }
            } }
            (buttons(cx, ui::submit_danger("Confirm")))
        } @else {
            (buttons(cx, ui::submit("Confirm")))
        }
    }
}

async fn confirm(cx: Context) -> PageResult {
    let caller = cx.caller()?;
    let (customer, name) = place(&cx);
    let lines = cx.raw_field("addresses").lines().take(CUSTOMER_MAILBOXES_MAX + 1);
    let mut edit = Edit::new(posted_mode(&cx), "addresses", Source::Items(lines.map(String::from).collect()));
    edit.cut_short = cx.fields("cut_short").pop();
    edit.addressees = serde_json::from_str(cx.raw_field("addressees")).unwrap_or_default();
    let force =
        if cx.checked("force") { Force::Given } else { Force::Absent("check the box above the button") };
    match caller.edit_mailboxes(customer, name, edit.clone(), cx.version().as_ref(), force).await {
        Ok(done) => {
            return Reply::redirect(below(&cx, "/mailboxes")).notice(confirmation(&done.value)).ok();
        }
        Err(error) => cx.reject(error)?,
    }
    preview(&cx, edit).await
}

fn confirmation(plan: &MailboxPlan) -> String {
    match plan.before {
        // The page counts a person's addresses as one mailbox.
        0 if plan.after == 1 => "Added 1 address. Start shows your next step.".into(),
        0 => format!("Added {} addresses. Start shows your next step.", ui::number(plan.after as u64)),
        _ => format!("{}.", plan.summary()),
    }
}

async fn ask_to_delete(cx: Context) -> PageResult {
    let Some(page) = load(&cx, Permission::MailboxesChange).await? else { return needs_proof(&cx) };
    let consequences = html! {
        p { "The list of " (people(page.value.total, page.value.alias_count)) " will be deleted. We then accept mail for any address, and "
            "bounce what your server refuses. Mailbox users can no longer log in." }
        (ui::warnings(&cx.caller()?.list_warnings(cx.param("customer"), cx.param("domain"))?.warnings))
        (last_change(&page.value))
    };
    let form = cx.form(&below(&cx, "/mailboxes/delete")).version(&page.version);
    Screen::new(
        "Delete the whole list?",
        form.confirm(consequences, "Delete list", &below(&cx, "/mailboxes")),
    )
    .ok()
}

async fn delete(cx: Context) -> PageResult {
    let (customer, name) = place(&cx);
    match cx.caller()?.drop_mailboxes(customer, name, cx.version().as_ref()).await {
        Ok(_) => return Reply::redirect(below(&cx, "/mailboxes")).notice("The list is deleted.").ok(),
        Err(error) => cx.reject(error)?,
    }
    ask_to_delete(cx).await
}
