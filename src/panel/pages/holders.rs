//! The page of one mailbox: its addresses, a group's managers, and a change of its holder.

use holdfast_control::customers::holders::{HolderUpdate, MailboxHolder};
use holdfast_tenancy::{Permission, Versioned};

use super::domains::{DOMAIN, below, may};
use crate::navigation::mailbox_page;
use crate::prelude::*;
use crate::realm::place;

pub(super) fn routes(routes: &mut Routes) {
    let path = format!("{DOMAIN}/mailboxes/{{mailbox}}/holder");
    routes.page(&path, show);
    routes.form(&path, save);
    routes.form(&format!("{path}/new"), new_holder);
    routes.form(&format!("{path}/same"), same_holder);
    routes.form(&format!("{path}/hide"), hide_earlier_mail);
}

fn own_path(cx: &Context, holder: &MailboxHolder) -> String {
    mailbox_page(cx.param("customer"), &holder.address, "holder")
}

async fn show(cx: Context) -> PageResult {
    let Versioned { value: holder, version } = cx.caller()?.mailbox_holder(place(&cx)).await?;
    let path = own_path(&cx, &holder);
    let may_change = may(&cx, Permission::MailboxesChange);
    let form = cx.form(&path).version(&version).with("aliases", holder.aliases.join("\n"));
    let form = form
        .with_flag("is_group", holder.managers.is_some())
        .with("managers", holder.managers.clone().unwrap_or_default().join("\n"));
    let hint = if holder.is_from_directory {
        "Your directory decides these."
    } else {
        "One on each line, from the recipient list. All share one quarantine, digest, log and list of senders."
    };
    let addresses = html! { fieldset.bare disabled[!may_change] {
        (form.textarea("aliases", "Aliases").hint(hint).rows(3).optional())
        @if !holder.is_from_directory {
            (form.checkbox("same_person", "The addresses that I add were already this person's")
                .hint("The user then also sees earlier mail to them, back to when each was added. Leave this off for the address of a former colleague."))
        }
        (form.checkbox("is_group", "This is a group").hint("Its members get no digests, and cannot log in as the group."))
        (form.textarea("managers", "The group's managers").hint("They get its digests. Without any, the quarantine managers do.").rows(2).optional())
        @if may_change { (ui::actions(ui::submit("Save"))) }
    } };
    let act = |page: &str, label: &str| {
        cx.form(&format!("{path}/{page}")).version(&version).post(ui::submit_danger(label))
    };
    let change = html! {
        @if let Some(since) = holder.since {
            p { "The user sees the quarantine, log and activity of " (holder.newest.join(", ")) " since " (ui::time(since.0)) ". Administrators see everything." }
        } @else {
            p { "The user sees this mailbox's whole quarantine, log and activity." }
        }
        @if may_change {
            (ui::warnings(&holder.warnings))
            (ui::details("Somebody new has this address…", html! {
                p { "They will see nothing from before in the panel. The former holder is logged out, their digest links stop working, and "
                    "their senders, scores and rights are set aside for 30 days. Mail that still waits for your server is delivered "
                    "to the address, whoever has it then." }
                (act("new", "Give it to a new holder"))
            }))
            @if !holder.aliases.is_empty() {
                (ui::details("An alias belonged to someone else…", html! {
                    p { "The user will not see that address's mail from before now. All else stays as it is." }
                    @for address in &holder.aliases {
                        @let form = cx.form(&mailbox_page(cx.param("customer"), address, "holder/hide")).version(&version);
                        (form.post(ui::submit_danger(&format!("Hide the earlier mail to {address}"))))
                    }
                }))
            }
            @if holder.since.is_some() {
                (ui::details("It is the same person as before…", html! {
                    p { "This undoes a removal or a new holder. The user is logged out, then sees "
                        @if let Some(since) = holder.since_if_undone { "the mail received since " (ui::time(since.0)) } @else { "all earlier mail" }
                        " for " (holder.newest.join(", ")) ", and gets back "
                        "the senders and settings that were set aside. Do this only if the address has not changed hands." }
                    (act("same", "Show them the earlier mail"))
                }))
            }
        }
    };
    let links = html! {
        @if may(&cx, Permission::FilterView) { (ui::link_button(&mailbox_page(cx.param("customer"), &holder.address, "filter"), "Filter settings")) }
        (ui::link_button(&below(&cx, "/mailboxes"), "Back to the list"))
    };
    let body = html! { (ui::card("Addresses", form.post(addresses))) (ui::card("Holder", change)) };
    Screen::new(&holder.address, body).actions(links).ok()
}

async fn finish(
    cx: Context,
    changed: Result<Versioned<MailboxHolder>, ServiceError>,
    notice: &str,
) -> PageResult {
    match changed {
        Ok(holder) => return Reply::redirect(own_path(&cx, &holder.value)).notice(notice).ok(),
        Err(error) => cx.reject(error)?,
    }
    show(cx).await
}

async fn save(cx: Context) -> PageResult {
    let lines = |name| {
        Vec::from_iter(
            cx.raw_field(name).lines().map(str::trim).filter(|it| !it.is_empty()).map(String::from),
        )
    };
    let managers = cx.checked("is_group").then(|| lines("managers"));
    let update = HolderUpdate { aliases: lines("aliases"), managers, same_person: cx.checked("same_person") };
    let saved = cx.caller()?.set_mailbox_holder(place(&cx), &update, cx.version().as_ref()).await;
    finish(cx, saved, "The addresses are saved.").await
}

async fn new_holder(cx: Context) -> PageResult {
    let changed = cx.caller()?.give_to_new_holder(place(&cx), cx.version().as_ref()).await;
    finish(cx, changed, "The mailbox has a new holder.").await
}

async fn hide_earlier_mail(cx: Context) -> PageResult {
    let changed = cx.caller()?.hide_earlier_mail(place(&cx), cx.version().as_ref()).await;
    finish(cx, changed, "The address's earlier mail is hidden from its user.").await
}

async fn same_holder(cx: Context) -> PageResult {
    let changed = cx.caller()?.keep_holder(place(&cx), cx.version().as_ref()).await;
    finish(cx, changed, "Its user sees the earlier mail again.").await
}
