//! Explains to operators and senders why a recipient is still queued.

use holdfast_base::sync::lock;
use holdfast_core::queue::message::{Recipient, RecipientState};
use holdfast_core::queue::{Message, Queue};

use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};
use crate::deliver::host::next_hop::next_hop_of;
use crate::deliver::leadership::{Leadership, down_text, pause_text};
use crate::schedule::{DownReason, Parties, Pause};

/// The reason of a recipient that `queue hold` holds.
pub(crate) const ON_HOLD: &str = "on hold until `queue release`";

/// The reason of a recipient that its server has rejected.
const REJECTED: &str = "rejected, and kept until `queue retry`";

/// The reason of shared mail while no keeper grants a lease.
pub(crate) const NO_LEASE: &str =
    "no other datacenter grants a lease or confirms results, and one of them may take it over";

/// The reason of a recipient that a former leader is handing off.
const AWAITS_REPLY: &str = "it has been sent, and the server has not replied yet";

/// The reason of a recipient whose domain has changed hands.
const OTHER_OWNER: &str = "it was accepted for the domain's former owner; `queue bounce` returns it now";

/// Names what keeps a fleet's message from being delivered here, unless nothing does.
pub(crate) fn custody_text(queue: &Queue, message: &Message) -> Option<String> {
    let roster = &queue.fleet()?.roster;
    let home = message.custody()?.home;
    if !queue.is_stranded(message) {
        return queue.awaits_lease(message).then(|| NO_LEASE.into());
    }
    let heir = roster.heir_of(home).map_or("another datacenter", |heir| roster.name_of(heir));
    Some(format!("awaiting takeover in {}, until {heir} adopts it", roster.name_of(home)))
}

/// Returns the pause for which a pending recipient waits.
fn pause_of(leadership: &Leadership, queue: &Queue, message: &Message, recipient: u16) -> Option<Pause> {
    let next_hop =
        next_hop_of(queue, message, recipient).filter(|_| message.envelope.is_deliverable(recipient))?;
    lock(&leadership.scheduler).pause_of(&next_hop.destination, Parties::of(message, &[recipient]))
}

/// Returns the recipient's pause or outage, and its last reply, where known.
pub(crate) fn for_operator(
    leadership: Option<&Leadership>,
    queue: &Queue,
    message: &Message,
    recipient: u16,
    now_ms: u64,
) -> Option<String> {
    let last = &message.envelope.recipients[recipient as usize].last_reply;
    let throttled = || Some(pause_text(&pause_of(leadership?, queue, message, recipient)?, now_ms));
    match hold_text(queue, message, recipient).or_else(throttled) {
        Some(why) if last.is_empty() => Some(why),
        Some(why) => Some(format!("{why}; before that: {last}")),
        None => outage_and_reply(leadership, queue, message, recipient),
    }
}

/// Names the open hand-off, the hold or pause, or the lack of custody, for which a pending recipient waits.
fn hold_text(queue: &Queue, message: &Message, number: u16) -> Option<String> {
    let recipient = &message.envelope.recipients[number as usize];
    match recipient.state {
        RecipientState::Pending if queue.hand_offs().contain(message.id, number) => Some(AWAITS_REPLY.into()),
        RecipientState::Pending if message.envelope.is_on_hold(number) => Some(ON_HOLD.into()),
        RecipientState::Pending if message.envelope.is_rejected(number) => Some(REJECTED.into()),
        RecipientState::Pending => {
            let pause = queue.pause_covering(recipient.address.domain()).map(|(_, pause)| pause.to_string());
            let has_moved = queue.has_other_owner(&message.envelope, recipient.address.domain());
            has_moved.then(|| OTHER_OWNER.into()).or(pause).or_else(|| custody_text(queue, message))
        }
        RecipientState::Delivered
        | RecipientState::Bouncing
        | RecipientState::Failed
        | RecipientState::Expired
        | RecipientState::Removed
        | RecipientState::Quarantined
        | RecipientState::Discarded => None,
    }
}

/// Returns the time until which a pending recipient's destination is paused or not probed.
pub(crate) fn blocked_until_ms(
    leadership: &Leadership,
    queue: &Queue,
    message: &Message,
    recipient: u16,
) -> Option<u64> {
    let next_hop = next_hop_of(queue, message, recipient)?;
    lock(&leadership.scheduler).blocked_until_ms(&next_hop.destination, Parties::of(message, &[recipient]))
}

/// Returns the reason that the recipient's destination is down, and its last reply, where known.
fn outage_and_reply(
    leadership: Option<&Leadership>,
    queue: &Queue,
    message: &Message,
    recipient: u16,
) -> Option<String> {
    let Recipient { state, last_reply: last, .. } = &message.envelope.recipients[recipient as usize];
    let next_hop = next_hop_of(queue, message, recipient).filter(|_| *state == RecipientState::Pending);
    let down = next_hop.and_then(|next_hop| lock(&leadership?.scheduler).why_down(&next_hop.destination));
    match down {
        _ if last.is_empty() => down.map(|reason| down_text(reason).to_string()),
        Some(DownReason::Failure(why)) if *why != **last => Some(format!("{why}; before that: {last}")),
        Some(DownReason::Failure(_) | DownReason::UnreachableBefore) | None => Some(last.clone()),
    }
}

/// Returns the host's last reply, else the reason that operators see, else `fallback`.
pub(crate) fn for_sender(
    leadership: &Leadership,
    queue: &Queue,
    message: &Message,
    recipient: u16,
    fallback: &str,
) -> Diagnostic {
    let last = Diagnostic::parse(message.envelope.recipients[recipient as usize].last_reply.clone());
    if last.code.is_reply() {
        return last;
    }
    let paused = pause_of(leadership, queue, message, recipient).map(|pause| pause.why.to_string());
    match paused.or_else(|| outage_and_reply(Some(leadership), queue, message, recipient)) {
        Some(text) => Diagnostic::parse(text),
        None => Diagnostic::local(EnhancedStatus::TIME_EXPIRED, fallback),
    }
}
