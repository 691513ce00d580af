//! The page of a domain's or a mailbox's allowed and blocked senders.

use holdfast_control::customers::filter::senders::{MAILBOX_ENTRIES_MAX, NewSenders, RefusedMessage};
use holdfast_core::text::counted;
use holdfast_tenancy::filter::senders::{LIST_MAX, SenderAction, SenderEntry};
use holdfast_tenancy::import::verdict::Verdict;
use holdfast_tenancy::pasted_list::Pasted;
use holdfast_tenancy::{PageRequest, Permission, Role};

use crate::navigation::mailbox_page;
use crate::pages::domains::{DOMAIN, may};
use crate::prelude::*;
use crate::realm::{self, place};

pub(super) fn routes(routes: &mut Routes) {
    for base in [DOMAIN, &format!("{DOMAIN}/mailboxes/{{mailbox}}")] {
        routes.page(&format!("{base}/senders"), show);
        routes.form(&format!("{base}/senders"), add);
        routes.form(&format!("{base}/senders/remove"), remove);
    }
}

fn path(cx: &Context) -> &str {
    cx.path().trim_end_matches("/remove")
}

/// Renders what an entry does.
pub(in crate::pages) fn action(entry: &SenderEntry) -> Markup {
    if entry.blocks() { ui::badge(Tone::Bad, "Blocked") } else { ui::badge(Tone::Good, "Allowed") }
}

fn of_mailboxes(cx: &Context, entries: &[(String, SenderEntry)]) -> Markup {
    let row = |(name, entry): &(String, SenderEntry)| {
        let address = format!("{name}@{}", cx.param("domain"));
        let mailbox = html! { @if name.is_empty() { span.muted { "Not in the recipient list" } } @else {
            a href=(mailbox_page(cx.param("customer"), &address, "senders")) { bdi { (address) } }
        } };
        vec![mailbox, html! { bdi { (entry.sender) } }, action(entry), ui::date(entry.changed_at.0)]
    };
    html! {
        (ui::table("Senders of mailboxes", &["Mailbox", "Sender", "Action", "Since"], entries.iter().map(row).collect()))
        @if entries.len() == MAILBOX_ENTRIES_MAX { p.muted { "These are the first " (MAILBOX_ENTRIES_MAX) ". Search for a sender to find others." } }
    }
}

async fn show(cx: Context) -> PageResult {
    let page = cx.caller()?.senders(place(&cx), &cx.page_request()).await?;
    let me = cx.caller()?.principal();
    let may_change = may(&cx, Permission::SendersChange);
    let is_search = !cx.query("q").is_empty();
    let form = cx.form(path(&cx)).with("sender", cx.query("sender"));
    let entry = |entry: &SenderEntry| {
        let sender = html! {
            bdi { (entry.sender) }
            @if entry.by_user == Some(true) && me.mailbox.is_none() { br; span.small.muted { "added by the user; applies only while they may allow and block senders" } }
            @if entry.network.is_some() { br; span.small.muted { "also without SPF or DKIM from " (Vec::from_iter(entry.networks().cloned()).join(", ")) } }
        };
        let remove = html! {
            @if may_change { button type="submit" name="sender" value=(entry.sender) aria-label={ "Remove " (entry.sender) } { "Remove" } }
        };
        vec![sender, action(entry), ui::date(entry.changed_at.0), remove]
    };
    let (mailboxes, inherited) = match place(&cx).mailbox {
        Some(_) => Default::default(),
        None => {
            let caller = cx.caller()?;
            let search = PageRequest { after: None, limit: Some(LIST_MAX), ..cx.page_request() };
            (
                caller.mailboxes_senders(place(&cx), &search)?,
                caller.inherited_senders(cx.param("customer"), &search)?,
            )
        }
    };
    let domains = me.domains.as_ref().filter(|all| me.role == Role::QuarantineManager && all.len() > 1);
    let body = html! {
        @if let Some(domains) = domains {
            nav.actions aria-label="Domains" { @for name in domains { (ui::link_button(&realm::path(&cx, &format!("domains/{name}/senders")), name)) } }
        }
        (ui::card("", html! {
            @if is_search || page.items.len() + mailboxes.len() + inherited.len() > 10 { (cx.search("Find a sender")) }
            @if !page.items.is_empty() {
                (cx.form(&format!("{}/remove", path(&cx))).post(ui::table("Senders", &["Sender", "Action", "Since", ""], page.items.iter().map(entry).collect())))
            } @else if is_search {
                (ui::empty("No sender matches", html! { "Try a shorter part of the address." }))
            } @else {
                (ui::empty("Nobody is allowed or blocked", html! { "Each message is filtered by its score." }))
            }
            (cx.pager(page.next.as_deref()))
        }))
        @if may_change {
            (ui::card("Add senders", form.post(html! {
                (form.textarea("sender", "Addresses or domains").hint("One on each line. A domain includes its subdomains. You can also write `news*@example.org`, a mailing list's address, or an IP address.").rows(3))
                @if me.mailbox.is_none() {
                    (form.input("network", "Network").optional().hint("Leave it empty, unless you allow a device that has neither SPF nor DKIM. Then name its network: `192.0.2.0/24`."))
                }
                (ui::actions(html! { (ui::submit_as("action", "allow", "Allow")) (ui::submit_as("action", "block", "Block")) }))
                p.small.muted {
                    "Blocked mail is refused, even if the sender is also allowed. Allowed mail skips the spam check "
                    "if we can confirm its sender; viruses, banned files and mail that cannot be scanned are still stopped."
                }
                p.small.muted { "Is an allowed sender still quarantined? Open that message and press \"Release and allow\"." }
            })))
        }
        @if !mailboxes.is_empty() { (ui::card("Mailboxes' own lists", of_mailboxes(&cx, &mailboxes))) }
        @if !inherited.is_empty() {
            (ui::card("From your reseller", html! {
                p { "These apply unless the domain's own list names the sender." }
                (ui::table("Your reseller's senders", &["Sender", "Action"], inherited.iter().map(|it| vec![html! { bdi { (it.sender) } }, action(it)]).collect()))
            }))
        }
    };
    let whose = place(&cx).mailbox.map_or_else(|| format!("all of {}", cx.param("domain")), String::from);
    Screen::new("Allow and block", body)
        .lead(format!("The senders that are allowed or blocked for {whose}."))
        .ok()
}

/// Reads the pressed button with its verb, and the senders whose lines do not contradict it.
pub(in crate::pages) fn posted_senders(cx: &Context) -> (SenderAction, &'static str, Pasted) {
    let (action, verb, verdict) = if cx.field("action") == "allow" {
        (SenderAction::Allow, "Allowed", Verdict::Allow)
    } else {
        (SenderAction::Block, "Blocked", Verdict::Block)
    };
    (action, verb, Pasted::for_verdict(cx.field("sender"), verdict))
}

/// Says so in place of `error` if every line has contradicted the button.
pub(in crate::pages) fn failure(error: ServiceError, pasted: &Pasted) -> Failure {
    match pasted.contradiction().filter(|_| pasted.entries.is_empty()) {
        Some(why) if matches!(error, ServiceError::Invalid(_)) => Failure::invalid("sender", why),
        _ => error.into(),
    }
}

async fn add(cx: Context) -> PageResult {
    let (action, verb, pasted) = posted_senders(&cx);
    let network = Some(cx.field("network")).filter(|typed| !typed.is_empty());
    // The log's button names one address. A stranger chose it, so it must not be read as a list.
    let are_exact = !cx.field("to").is_empty();
    let typed = &if are_exact {
        vec![cx.field("sender")]
    } else {
        Vec::from_iter(pasted.entries.iter().map(String::as_str))
    };
    match cx
        .caller()?
        .add_senders(place(&cx), NewSenders { typed, are_exact, action, network, drops_networks: false })
        .await
    {
        Ok(added) if action == SenderAction::Allow && are_exact => {
            let senders = [cx.field("from"), cx.field("author")];
            let message = RefusedMessage {
                to: cx.field("to"),
                senders,
                client: cx.field("client"),
                is_list: !cx.field("list").is_empty(),
            };
            let staying = cx.caller()?.lift_blocks(place(&cx), &message).await?;
            let reply = Reply::redirect(path(&cx));
            return if staying.is_empty() {
                reply.notice(format!("Allowed {}. Ask them to send the message again.", added[0].sender))
            } else {
                reply.warning(format!("This sender stays blocked by another entry. {}", staying.join(" ")))
            }
            .ok();
        }
        Ok(added) => {
            return Reply::redirect(path(&cx))
                .notice_of(&format!("{verb} {}.", counted(added.len(), "sender")), &pasted)
                .ok();
        }
        Err(error) => cx.reject(failure(error, &pasted))?,
    }
    show(cx).await
}

async fn remove(cx: Context) -> PageResult {
    match cx.caller()?.remove_sender(place(&cx), cx.field("sender")).await {
        Ok(()) => return Reply::redirect(path(&cx)).notice("The sender is removed from the list.").ok(),
        // A second click finds the entry gone. The page is refused if the list is hidden.
        Err(ServiceError::NotFound) => {}
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}
