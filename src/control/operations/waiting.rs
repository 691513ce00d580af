//! Lists the mail that waits for a customer's domain, in all clusters of a fleet.

use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::{Message, MessageId, Queue};
use holdfast_events::maillog::{address_for_log, sanitize};
use holdfast_relay::deliver::host::next_hop::{is_held_by_operator, lifetime_ms};
use holdfast_tenancy::last_results::{Outcome, Watch};
use holdfast_tenancy::{Timestamp, View, suspension};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::fleet_mail::MailCall;
use super::queue::QueuePages;
use super::selector::age_ms;

/// Time after which a scan ends, and names where the next goes on. Another cluster has two seconds.
const SCAN_TIME: Duration = Duration::from_millis(1200);

/// One recipient of a message that waits.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WaitingItem {
    /// The queue id.
    pub id: String,
    /// The envelope sender; empty for the null sender.
    pub from: String,
    /// The recipient.
    pub to: String,
    /// The size in bytes.
    pub size: u64,
    /// The time of its arrival.
    pub received_at: Timestamp,
    /// The time at which it is returned to its sender; null while it is paused or held.
    pub expires_at: Option<Timestamp>,
    /// The server's last reply, or our reason if it gave none; null before any attempt.
    pub last_reply: Option<String>,
    /// True if the server has rejected it. It is not tried until somebody has it delivered again.
    #[serde(default)]
    pub rejected: bool,
}

/// Waiting mail in the order of its ids.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct WaitingPart {
    /// The recipients.
    pub items: Vec<WaitingItem>,
    /// The last id that was looked at, unless the queue ends there.
    pub last: Option<String>,
}

impl WaitingPart {
    /// Joins parts that begin at the same id into one of about `limit` recipients, oldest first.
    pub(super) fn join(parts: Vec<WaitingPart>, limit: usize) -> WaitingPart {
        let mut last = parts.iter().filter_map(|part| part.last.clone()).min();
        let mut items = Vec::from_iter(parts.into_iter().flat_map(|part| part.items));
        items.sort_by(|a, b| a.id.cmp(&b.id));
        if items.len() > limit {
            last = last.into_iter().chain([items[limit - 1].id.clone()]).min();
        }
        items.retain(|item| last.as_ref().is_none_or(|last| item.id <= *last));
        items.sort_by_key(|item| item.received_at);
        WaitingPart { items, last }
    }
}

/// Decides whether a list has a message's recipient of this number.
pub(super) type Wanted<'a> = &'a (dyn Fn(&Queue, &Message, u16) -> bool + Sync);

/// Returns a recipient's last reply. A server that is down is tried with one message, whose result counts for all.
pub(super) fn last_reply(queue: &Queue, message: &Message, number: u16) -> Option<String> {
    let recipient = &message.envelope.recipients[usize::from(number)];
    let watch =
        Watch::of(queue, recipient.address.domain()).filter(|_| message.envelope.outgoing().is_none());
    let last_results = watch.and_then(|watch| watch.last_results(&View::new(queue, clock::wall())).ok());
    let outage =
        last_results.filter(|it| matches!(it.outcome, Some(Outcome::Unreachable | Outcome::Refused)));
    let own = Some(recipient.last_reply.clone()).filter(|reply| !reply.is_empty());
    own.or(outage.map(|it| it.reply)).as_deref().map(sanitize)
}

/// True if `domain` lets its waiting mail be read.
pub(crate) fn is_opted_in(queue: &Queue, domain: &str) -> bool {
    queue.routes().get(domain).and_then(|it| it.route.as_ref()).is_some_and(|it| it.read_waiting)
}

/// True if a recipient waits for the server of a domain that has opted in.
///
/// The panel's own mail is left out, because its links let somebody in. So is mail that an operator holds.
pub(crate) fn is_readable(queue: &Queue, message: &Message, number: u16) -> bool {
    let envelope = &message.envelope;
    let domain = envelope.recipients[usize::from(number)].address.domain();
    envelope.is_pending(number)
        && is_opted_in(queue, domain)
        && envelope.outgoing().is_none()
        && !envelope.is_from_panel()
        && !envelope.is_on_hold(number)
        && !queue.has_other_owner(envelope, domain)
}

impl Operations {
    /// Returns about `limit` recipients above the message `after`, and the clusters that gave no answer.
    pub async fn waiting_for(
        &self,
        domain: &str,
        after: Option<MessageId>,
        limit: usize,
    ) -> (WaitingPart, Vec<String>) {
        let call =
            MailCall::ListOfDomain { domain: domain.into(), after: after.map(|id| id.to_string()), limit };
        let here = self.waiting_here(domain, (after, limit), &|_, _, _| true);
        let (own, (mut parts, missing)) = tokio::join!(here, self.figures::<WaitingPart>(call));
        parts.push(own);
        (WaitingPart::join(parts, limit), missing)
    }

    /// Lists this cluster's part. It has more than `limit` recipients if more wait.
    pub(super) async fn waiting_here(
        &self,
        domain: &str,
        (after, limit): (Option<MessageId>, usize),
        is_wanted: Wanted<'_>,
    ) -> WaitingPart {
        let deadline = clock::after(SCAN_TIME);
        let mut items = Vec::new();
        let mut pages = QueuePages::naming(&self.queue, domain).above(after);
        let all = lock(&self.queue).pending_count(domain);
        let mut seen = 0;
        while all.is_none_or(|all| seen < all)
            && let Some(messages) = pages.next().await
        {
            // Another customer's outgoing mail is not this domain's before it comes in by the MX.
            for message in messages.iter().filter(|message| message.envelope.outgoing().is_none()) {
                let queue = lock(&self.queue);
                if queue.has_other_owner(&message.envelope, domain) {
                    continue;
                }
                for number in message.pending_at(Some(domain)) {
                    seen += 1;
                    items.extend(
                        is_wanted(&queue, message, number)
                            .then(|| self.waiting_item(&queue, message, number)),
                    );
                }
                if items.len() > limit {
                    return WaitingPart { items, last: Some(message.id.to_string()) };
                }
            }
            if clock::now() > deadline {
                return WaitingPart { items, last: pages.last().map(|id| id.to_string()) };
            }
        }
        WaitingPart { items, last: None }
    }

    pub(crate) fn waiting_item(&self, queue: &Queue, message: &Message, number: u16) -> WaitingItem {
        let envelope = &message.envelope;
        let lifetimes = self.delivery.config().settings.lifetimes;
        let to = &envelope.recipients[usize::from(number)].address;
        let lifetime_ms = lifetime_ms(queue, envelope, number, lifetimes)
            .saturating_add(envelope.recovered_after_ms(number).unwrap_or(0));
        let expires =
            !is_held_by_operator(queue, envelope, number) && !suspension::covers(queue, to.domain());
        WaitingItem {
            id: message.id.to_string(),
            from: address_for_log(&envelope.sender),
            to: address_for_log(to),
            size: message.size,
            received_at: Timestamp(envelope.arrival_unix_s),
            expires_at: expires.then(|| {
                Timestamp(clock::unix_s()).plus(lifetime_ms.saturating_sub(age_ms(queue, message)) / 1000)
            }),
            last_reply: last_reply(queue, message, number),
            rejected: envelope.is_kept(number),
        }
    }
}
