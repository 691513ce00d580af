//! `queue list` and `queue show`.
//!
//! In a fleet, the clusters' lists are merged as they arrive. The keepers' copies stand in for
//! the mail of a silent cluster, and for stranded mail.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, sync_channel};

use anyhow::anyhow;
use holdfast_control::admin::answers::queue::{QueuedMessage, QueuedRecipient};
use holdfast_control::admin::calls::{Call, Item};
use holdfast_control::admin::queue::ListMessages;
use holdfast_control::operations::selector::{MessageState, Selector};
use holdfast_core::text::short_duration;
use holdfast_events::trace::wording::listed;

use super::access::Access;
use super::fleet_reach::{Reach, Site};
use super::print;
use super::selection::MessageSelection;

/// Messages of one cluster that wait for the merge.
const BUFFER_MESSAGES: usize = 256;

type Listed = Item<QueuedMessage>;

pub(super) fn list(selection: &MessageSelection, to: Option<String>, access: &Access) -> anyhow::Result<()> {
    let selectors = selection.selectors()?;
    let reach = Reach::open(access)?;
    let mut count = 0;
    let mut named = None;
    let to = Selector { to, ..Selector::default() }.normalized()?.to;
    for selector in selectors {
        let limit = selector.limit.map(|limit| limit - count);
        named.clone_from(&selector.id);
        each(&reach, &Selector { limit, to: to.clone(), ..selector }, &mut |item| {
            count += 1;
            access.show(&item, print_message);
            if print::STDOUT_CLOSED.load(Ordering::Relaxed) {
                std::process::exit(0); // there may be millions more
            }
        })?;
    }
    reach.note_unasked();
    named.filter(|_| count == 0).map_or(Ok(()), |id| Err(not_found(&reach, &id)))
}

pub(super) fn show(id: String, access: &Access) -> anyhow::Result<()> {
    let reach = Reach::open(access)?;
    let mut found = None;
    each(&reach, &Selector { id: Some(id.clone()), ..Selector::default() }, &mut |item| found = Some(item))?;
    if found.is_none() {
        reach.note_unasked();
    }
    access.show(&found.ok_or_else(|| not_found(&reach, &id))?, |message| {
        print_message(message);
        print_details(message);
    });
    Ok(())
}

/// Returns the error for an id that none of the answering clusters has.
pub(super) fn not_found(reach: &Reach, id: &str) -> anyhow::Error {
    const TRACE: &str = "; if it has left or awaits its bounce, `holdfast trace` shows that";
    match Vec::from_iter(reach.sites.iter().map(Site::name).filter(|name| !name.is_empty())) {
        names if names.is_empty() => anyhow!("{id}: no such message{TRACE}"),
        names => anyhow!("{id}: no such message in {}{TRACE}", listed(&names)),
    }
}

/// Passes the selected messages to `take`, oldest first and each once.
pub(super) fn each(reach: &Reach, selector: &Selector, take: &mut dyn FnMut(Listed)) -> anyhow::Result<()> {
    if !reach.is_fleet() {
        return reach.sites[0].call_each(ListMessages(selector.clone()), take);
    }
    let copies = Selector { copies_of: Some(reach.silent_names()), ..selector.clone() };
    let needs_copies = reach.has_stranded || !reach.silent.is_empty();
    let selectors = [selector.clone()].into_iter().chain(needs_copies.then_some(copies));
    let calls = Vec::from_iter(selectors.map(ListMessages).map(Call::from));
    std::thread::scope(|scope| {
        let mut lists = Vec::new();
        let mut threads = Vec::new();
        for (call, site) in calls.iter().flat_map(|call| reach.sites.iter().map(move |site| (call, site))) {
            let (sender, receiver) = sync_channel(BUFFER_MESSAGES);
            threads.push(scope.spawn(move || site.call_each(call, &mut |item| drop(sender.send(item)))));
            lists.push(receiver);
        }
        merge(lists, needs_copies, selector.limit.unwrap_or(usize::MAX), take);
        threads
            .into_iter()
            .try_for_each(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Merges lists that rise by id, by arrival unless `is_by_id`. Only that order brings all rows of a
/// message together, of which the one that knows most is taken.
fn merge(lists: Vec<Receiver<Listed>>, is_by_id: bool, limit: usize, take: &mut dyn FnMut(Listed)) {
    let mut heads = Vec::from_iter(lists.iter().map(|list| list.recv().ok()));
    let rank = |row: &Listed| (row.state == MessageState::Stranded.word(), row.kept_by.is_some());
    for _ in 0..limit {
        let first = heads
            .iter()
            .flatten()
            .min_by_key(|head| (if is_by_id { 0 } else { head.arrival_time }, &head.id));
        let Some(id) = first.map(|head| head.id.clone()) else { return };
        let same =
            heads.iter_mut().zip(&lists).filter(|(head, _)| head.as_ref().is_some_and(|it| it.id == id));
        let rows = same.filter_map(|(head, list)| std::mem::replace(head, list.recv().ok()));
        rows.min_by_key(rank).into_iter().for_each(&mut *take);
    }
}

fn print_message(message: &QueuedMessage) {
    let QueuedMessage { id, size, age_s, state, sender, .. } = message;
    let place = match (&message.home, &message.kept_by) {
        (Some(home), Some(keeper)) => format!("  in {home} (by the copy in {keeper})"),
        (Some(home), None) => format!("  in {home}"),
        (None, _) => String::new(),
    };
    println!("{id}  {size} bytes  {age_s} s old  {state}{place}  from <{sender}>");
    for QueuedRecipient { address, state, last_reply, .. } in &message.recipients {
        let reply = if last_reply.is_empty() { String::new() } else { format!("  ({last_reply})") };
        println!("    <{address}>  {state}{reply}");
    }
}

/// Prints a message's origin, its next attempt and its expiry.
fn print_details(message: &QueuedMessage) {
    if let Some(client) = message.client {
        let user = message.user.as_ref().map(|user| format!(", logged in as {user}"));
        println!("received from {client}{}", user.unwrap_or_default());
    }
    if message.state == MessageState::Stranded.word() {
        return println!("no attempt and no expiry until it is adopted");
    }
    if let Some(home) = message.home.as_ref().filter(|_| message.kept_by.is_some()) {
        return println!(
            "only {home} knows its next attempt; if {home} is lost: holdfast fleet take-over {home}"
        );
    }
    let Some(next) = message.recipients.iter().find(|recipient| recipient.will_be_tried()) else {
        return println!("no attempt and no expiry while it is held");
    };
    let when = match next.next_attempt_s {
        None | Some(0) => "now, or as soon as it is its turn".into(),
        Some(seconds) => format!("in {}", short_duration(seconds)),
    };
    println!("next attempt {when}; expires in {}", short_duration(message.expires_in_s));
}
