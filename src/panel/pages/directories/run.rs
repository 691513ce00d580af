//! The list of directories, and the page that says what one's last run did, or why it failed.

use holdfast_control::customers::directories::info::{DirectoryInfo, GraphInfo};
use holdfast_control::customers::directories::manage::SyncTerms;
use holdfast_core::text::counted;
use holdfast_tenancy::Permission;
use holdfast_tenancy::directory::result::{ListOutcome, ListResult};
use holdfast_tenancy::directory::runs::{DirectoryState, Run};
use holdfast_tenancy::unicode::readable;

use crate::pages::domains::may;
use crate::pages::mailboxes::changes;
use crate::prelude::*;
use crate::realm;

pub(super) const DIRECTORY: &str = "/customers/{customer}/directories/{directory}";
/// Time for which a form waits for its run, and between two looks of the page afterwards.
pub(super) const WAIT_S: u64 = 3;
const SCRIPT: &str = include_str!("../../../../config/exchange/Push-Mailboxes.ps1");

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/customers/{customer}/directories", list);
    routes.page("/Push-Mailboxes.ps1", script).public();
    routes.page(DIRECTORY, show);
    routes.form(&format!("{DIRECTORY}/sync"), sync);
    routes.page(&format!("{DIRECTORY}/certificate"), certificate);
    routes.form(&format!("{DIRECTORY}/certificate"), renew);
}

pub(super) fn place(cx: &Context) -> (&str, &str) {
    (cx.param("customer"), cx.param("directory"))
}

/// Returns the path of a page of the request's directory.
pub(super) fn below(cx: &Context, page: &str) -> String {
    realm::path(cx, &format!("directories/{}{page}", encode(cx.param("directory"))))
}

fn badge(state: DirectoryState) -> Markup {
    let tone = match state {
        DirectoryState::Ok => Tone::Good,
        DirectoryState::NotRun | DirectoryState::Preview => Tone::Info,
        DirectoryState::NeedsAttention => Tone::Warn,
        DirectoryState::Failed | DirectoryState::Overdue => Tone::Bad,
    };
    ui::badge(tone, state.label())
}

fn synced(directory: &DirectoryInfo) -> Markup {
    directory.synced_at.map_or(html! { "Never" }, |at| ui::ago(at.0))
}

async fn list(cx: Context) -> PageResult {
    let page = cx.caller()?.directories(cx.param("customer"), &cx.page_request()).await?;
    let path = realm::path(&cx, "directories");
    let row = |it: &DirectoryInfo| {
        let domains =
            if it.domains.len() > 3 { counted(it.domains.len(), "domain") } else { it.domains.join(", ") };
        vec![
            html! { a href={ (path) "/" (it.id.as_str()) } { (it.name) } },
            badge(it.state),
            html! { (readable(&domains)) },
            synced(it),
        ]
    };
    let body = html! {
        (ui::card("", if page.items.is_empty() {
            ui::empty("No directory yet", html! { "With one, a new colleague gets mail without anybody uploading a list." })
        } else {
            ui::table("Directories", &["Name", "State", "Domains", "Last in sync"], page.items.iter().map(row).collect())
        }))
        @if may(&cx, Permission::MailboxesChange) {
            (ui::card("Add a directory", html! {
                p { "We read only mail addresses, and show you a preview before anything changes." }
                (ui::actions(html! {
                    (ui::link_button(&format!("{path}/new?kind=active_directory"), "Active Directory"))
                    (ui::link_button(&format!("{path}/new?kind=microsoft_365"), "Microsoft 365"))
                    (ui::link_button(&format!("{path}/new?kind=ldap"), "Other LDAP server"))
                }))
                p.small.muted {
                    "If you grant no access, " a href="/help/mailboxes#push-from-exchange" { "push the list from Exchange" }
                    " with " a href="/Push-Mailboxes.ps1" { "our PowerShell script" } "."
                }
            }))
        }
    };
    Screen::new("Directories", body).lead("Keep your recipient lists up to date by themselves.").ok()
}

async fn script(_: Context) -> PageResult {
    Reply::download("Push-Mailboxes.ps1", "text/plain; charset=utf-8", SCRIPT.into()).ok()
}

async fn show(cx: Context) -> PageResult {
    let directory = cx.caller()?.directory(place(&cx)).await?.value;
    let may_change = may(&cx, Permission::MailboxesChange);
    let mut facts = vec![("State", badge(directory.state)), ("Last in sync", synced(&directory))];
    facts.push((
        "Next run",
        directory.next_run_at.map_or(html! { "Once you confirm a preview" }, |at| {
            if directory.running {
                html! { "Running now" }
            } else {
                ui::ago(at.0)
            }
        }),
    ));
    facts.extend(directory.last_run.iter().flat_map(run_facts));
    let is_current = !directory.running && directory.state != DirectoryState::NotRun;
    let body = html! {
        (finding(&directory))
        (ui::card("", ui::facts(facts)))
        @if let Some(run) = directory.last_run.as_ref().filter(|_| is_current) {
            (lists(&directory.lists))
            @if may_change && directory.state != DirectoryState::Ok { (confirmation(&cx, run, &directory.lists)) }
        }
        @if let Some(graph) = &directory.microsoft_365 { (ui::card("Our certificate", certificate_card(&cx, graph, may_change))) }
    };
    let form = cx.form(&below(&cx, "/sync"));
    let buttons = html! { @if may_change {
        (form.post(ui::actions(html! {
            @if directory.next_run_at.is_some() && !directory.running { (ui::submit("Sync now")) }
            (ui::submit_as("dry_run", "on", "Preview"))
            (ui::link_button(&below(&cx, "/settings"), "Settings"))
        })))
    } };
    let lead = format!("{} for {}.", directory.kind.label(), counted(directory.domains.len(), "domain"));
    let screen = Screen::new(&directory.name, body).lead(lead).actions(buttons);
    if directory.running { screen.refresh(WAIT_S) } else { screen }.ok()
}

fn finding(directory: &DirectoryInfo) -> Markup {
    let (tone, text) = match (
        directory.state,
        directory.last_run.as_ref().and_then(|run| run.failure.as_ref()),
    ) {
        (DirectoryState::Overdue, _) => (
            Tone::Bad,
            html! { "There is a fault on our side: the run is late. Your lists stay as they are." },
        ),
        _ if directory.running => (
            Tone::Info,
            html! { "We are reading your directory. Before we remove an address, we read it again a minute later." },
        ),
        (DirectoryState::Failed, Some(why)) => (
            Tone::Bad,
            html! {
                p { strong { "The last run failed, and removed nothing. " } } p id="failure" { (ui::prose(why)) }
            },
        ),
        (DirectoryState::Preview, _) => {
            (Tone::Info, html! { "This is a preview. Review it below, and confirm it." })
        }
        (DirectoryState::NotRun, _) if directory.microsoft_365.is_some() => {
            (Tone::Info, html! { "Upload our certificate to your application, then press Preview." })
        }
        (DirectoryState::NotRun, _) => (Tone::Info, html! { "Press Preview to see what would change." }),
        _ => return html! {},
    };
    ui::callout(tone, text)
}

fn run_facts(run: &Run) -> Vec<(&'static str, Markup)> {
    let number = |count: usize| ui::number(count as u64);
    let mut facts =
        vec![("Last run", html! { (ui::time(run.at.0)) ", took " (ui::duration(run.seconds.max(1))) })];
    if let Some(read) = &run.read {
        facts.push((
            "Addresses found",
            html! { (number(read.addresses)) " in " (counted(number(read.entries), "object")) },
        ));
        facts.extend(read.lacks_contacts.then(|| {
            (
                "Not read",
                ui::prose(
                    "Mail contacts. If any has an address of your domains, grant `OrgContact.Read.All`.",
                ),
            )
        }));
        facts.push(("Skipped", html! {
            (number(read.foreign)) " of other domains, " (number(read.repeated)) " repeated, " (number(read.malformed)) " malformed"
            @if read.malformed > 0 { ": " (ui::prose(&read.malformed_examples.join(", "))) }
        }));
    }
    facts
}

fn lists(lists: &[ListResult]) -> Markup {
    let words = |list: &ListResult| match list.outcome {
        ListOutcome::Applied if list.added_count + list.removed_count == 0 => {
            (Tone::Good, "Unchanged", "", "")
        }
        ListOutcome::Applied => (Tone::Good, "Updated", "Added to", "Removed from"),
        ListOutcome::Preview => (Tone::Info, "Preview", "Would be added to", "Would be removed from"),
        ListOutcome::RemovalsHeld => (Tone::Warn, "Removals wait", "Added to", "Would be removed from"),
        ListOutcome::Empty => (Tone::Warn, "Nobody found", "", ""),
    };
    let row = |list: &ListResult| {
        let counts =
            [list.before, list.added_count, list.removed_count].map(|it| html! { (ui::number(it as u64)) });
        [html! { (readable(&list.domain)) }, ui::badge(words(list).0, words(list).1)]
            .into_iter()
            .chain(counts)
            .collect()
    };
    html! {
        @if !lists.is_empty() { (ui::card("Lists", ui::table("Lists", &["Domain", "Result", "#Before", "#New", "#Gone"], lists.iter().map(row).collect()))) }
        @for list in lists {
            @let ((.., added, removed), domain) = (words(list), readable(&list.domain));
            @if let Some(why) = &list.needs_force { (ui::callout(Tone::Warn, html! { strong { (domain) ": " } (why) })) }
            @if list.outcome == ListOutcome::Empty {
                (ui::callout(Tone::Warn, html! { "The directory has no address of " (domain) ", so its list stays. If that is right, take the domain out under Settings." }))
            }
            @if list.starts_refusing && list.outcome == ListOutcome::Preview {
                (ui::callout(Tone::Warn, html! { "This is the first list of " (domain) ". Once you confirm it, mail to every address outside it is refused." }))
            }
            @for warning in &list.warnings { (ui::callout(Tone::Warn, html! { (warning) })) }
            (changes(&format!("Addresses of {domain} that change their mailbox"), &list.regrouped, list.regrouped_count))
            @if list.added_count + list.removed_count > 0 { (ui::grid(html! {
                (changes(&format!("{removed} {domain}"), &list.removed, list.removed_count))
                (changes(&format!("{added} {domain}"), &list.added, list.added_count))
            })) }
        }
    }
}

fn confirmation(cx: &Context, run: &Run, lists: &[ListResult]) -> Markup {
    let form = cx.form(&below(cx, "/sync"));
    html! { @if lists.iter().any(|it| matches!(it.outcome, ListOutcome::Preview | ListOutcome::RemovalsHeld)) {
        (ui::card("", form.post(html! {
            (ui::hidden("confirms", &run.id))
            p { "To keep an address that your directory lacks, enter it under Settings as always accepted." }
            @if lists.iter().any(|it| it.needs_force.is_some()) {
                div.field { label.choice { input type="checkbox" name="force" value="on"; span { "I have checked these removals. Carry them out." } } }
            }
            (ui::actions(ui::submit("Confirm")))
        })))
    } }
}

fn certificate_card(cx: &Context, graph: &GraphInfo, may_change: bool) -> Markup {
    let path = below(cx, "/certificate");
    let end = ui::date(graph.certificate_expires_at.0);
    html! {
        @if graph.renewing {
            (ui::callout(Tone::Warn, html! { "Microsoft has not accepted the new certificate yet. Upload it; the old one serves until " (end) "." }))
        } @else if graph.expires_soon {
            (ui::callout(Tone::Warn, html! { "The certificate expires on " (end) ", which stops the sync. Make a new one, and upload it." }))
        } @else {
            p { "It belongs under " em { "Certificates & secrets" } " of your application, and is valid until " (end) "." }
        }
        (ui::actions(html! { (ui::link_button(&path, "Download certificate")) @if may_change { (cx.form(&path).button("Make a new one")) } }))
        p.small.muted {
            "Microsoft does not list dynamic distribution groups or public folders. Enter those as always accepted, or let us "
            a href="/help/mailboxes#ask-your-server" { "ask your server about unlisted addresses" } "."
        }
    }
}

async fn sync(cx: Context) -> PageResult {
    let dry_run = cx.checked("dry_run");
    let force = cx.checked("force");
    let confirms = cx.fields("confirms").pop();
    match cx
        .caller()?
        .sync_directory(place(&cx), &SyncTerms { dry_run, force, confirms, wait: Some(WAIT_S) })
        .await
    {
        Ok(it)
            if !it.running
                && !cx.field("confirms").is_empty()
                && it.lists.iter().any(|list| list.needs_force.is_some()) =>
        {
            let why = if force {
                "the directory has changed since. Review the new result"
            } else {
                "check the box to confirm them"
            };
            return Reply::redirect(below(&cx, "")).notice(format!("The removals still wait: {why}.")).ok();
        }
        Ok(_) => return Reply::redirect(below(&cx, "")).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn certificate(cx: Context) -> PageResult {
    let graph =
        cx.caller()?.directory(place(&cx)).await?.value.microsoft_365.ok_or(ServiceError::NotFound)?;
    Reply::download("directory-sync.crt", "application/x-pem-file", graph.certificate.into()).ok()
}

async fn renew(cx: Context) -> PageResult {
    match cx.caller()?.renew_directory_certificate(place(&cx)).await {
        Ok(_) => {
            return Reply::redirect(below(&cx, "")).notice("The new certificate is ready to download.").ok();
        }
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
