//! What outcomes lead to: lines in the mail log, notices to senders, settlements; and the outcomes that a leader decides: removal by
//! an operator, expiry by time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::{BODY_BYTES_MAX, Bytes, Fence, ProposeError, Term};

use super::settle::Settlement;
use crate::clock;
use crate::deliver::client::reply_policy::status;
use crate::deliver::engine::DeliveryEngine;
use crate::deliver::host::next_hop::{is_too_old, lifetime_ms, pending_under, takes_tls, target_of};
use crate::deliver::job_board::UNREACHABLE_BEFORE;
use crate::maillog::{Service, address_for_log, sanitize};
use crate::queue::command::{Command, DeliveryStatus, Dsn, Protocol, RecipientOutcome};
use crate::queue::dsn::{self, Action, DsnContext, DsnRecipient, EXPIRED, RECIPIENTS_NAMED_MAX, notice};
use crate::queue::message::{ClusterTime, Envelope, Extensions, Recipient, RecipientState, TlsRequest};
use crate::queue::retry::is_expired;
use crate::queue::{Message, MessageId, Queue, feature_level};
use crate::smtp::address::Mailbox;
use crate::smtp::dsn_options::{DsnRecipientOptions, Notify};
use crate::sync::lock;

/// Messages that are looked at for expiry in one go, while the queue is locked.
const EXPIRY_LOOK_MAX: usize = 100;
/// Recipients that one entry removes.
const REMOVED_MAX: usize = 200;
/// Messages that are read while the queue is locked.
const READ_MAX: usize = 50;

/// What came of an operator's wish to remove messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// Messages that had recipients to remove; they are gone.
    pub removed: usize,
    /// Messages of which a transaction is open: its result counts.
    pub in_transit: usize,
}

/// The enhanced status code of an outcome.
fn status_of(outcome: &RecipientOutcome) -> String {
    match outcome.fate {
        DeliveryStatus::Expired => EXPIRED.into(),
        // Some refusals are no reason to give up; what still waits has not failed.
        DeliveryStatus::Delayed => format!("4{}", &status(&outcome.reply)[1..]),
        _ => status(&outcome.reply),
    }
}

/// Whether a host said this: a reply begins with a code of three digits, our own words with an enhanced one.
pub(crate) fn is_reply(text: &str) -> bool {
    text.len() >= 3 && text.bytes().take(3).all(|octet| octet.is_ascii_digit())
}

/// Whether a host said that it takes no more recipients, or has no room (RFC 5321 §4.5.3.1.10).
pub(crate) fn is_full(reply: &str) -> bool {
    reply.starts_with("452 ") || reply.starts_with("552 ")
}

/// Who tells of deliveries to such hosts.
pub(crate) fn service(protocol: Option<Protocol>) -> Service {
    match protocol {
        Some(Protocol::Lmtp) => Service::Lmtp,
        Some(Protocol::Smtp) | None => Service::Smtp,
    }
}

/// Where outcomes come from, for the log and for notices.
#[derive(Clone, Debug)]
pub(crate) struct AttemptSource {
    /// The session's number in the log; 0 without one.
    pub(crate) number: u64,
    /// The host that answered; without one it was decided here.
    pub(crate) host: Option<RespondingHost>,
    /// How long connecting took, and the transaction.
    pub(crate) times: (Duration, Duration),
}

/// A host that answered.
#[derive(Clone, Debug)]
pub(crate) struct RespondingHost {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) protocol: Protocol,
    /// Whether it took on what senders asked to be told (RFC 3461 §5.2.1).
    pub(crate) tells_senders: bool,
    /// Whether mail went to it within TLS or not at all.
    pub(crate) wants_tls: bool,
    /// Whether what it refused is tried again at once.
    pub(crate) will_do_better: bool,
    /// Whether it said that it takes no mail now: no word on this message.
    pub(crate) took_nothing: bool,
}

impl AttemptSource {
    /// Decided here.
    pub(crate) fn own(number: u64) -> AttemptSource {
        AttemptSource { number, host: None, times: Default::default() }
    }
}

impl DeliveryEngine {
    pub(crate) fn log_outcomes(
        &self,
        message: &Message,
        outcomes: &[RecipientOutcome],
        source: &AttemptSource,
    ) {
        let relay = source.host.as_ref().map_or("none".into(), |host| {
            format!("{}[{}]:{}", host.name, host.address.ip(), host.address.port())
        });
        let service = service(source.host.as_ref().map(|host| host.protocol));
        let total = clock::unix_s().saturating_sub(message.envelope.arrival_unix_s) as f64;
        let (c, d) = (source.times.0.as_secs_f64(), source.times.1.as_secs_f64());
        let waited = (total - c - d).max(0.0);
        let activation = format!(
            "{}: from=<{}>, size={}, nrcpt={} (queue active)",
            message.id,
            address_for_log(&message.envelope.sender),
            message.size,
            message.envelope.recipients.len()
        );
        let lines: Vec<(Service, String)> = std::iter::once((Service::Qmgr, activation))
            .chain(outcomes.iter().map(|o| {
                let address = address_for_log(&message.envelope.recipients[o.recipient as usize].address);
                let word = match o.fate {
                    DeliveryStatus::Delivered => "sent",
                    DeliveryStatus::Deferred | DeliveryStatus::Delayed => "deferred",
                    DeliveryStatus::Failed | DeliveryStatus::Expired | DeliveryStatus::Removed => "bounced",
                };
                let text = match o.fate {
                    DeliveryStatus::Expired => format!("delivery time expired; last: {}", sanitize(&o.reply)),
                    _ => sanitize(&o.reply),
                };
                let line = format!(
                    "{}: to=<{address}>, relay={relay}, delay={:.2}, delays={waited:.2}/0/{c:.2}/{d:.2}, dsn={}, \
                     status={word} ({text})",
                    message.id,
                    waited + c + d,
                    status_of(o)
                );
                (service, line)
            }))
            .collect();
        self.log.write(source.number, &lines);
    }

    /// Settles outcomes; those that the sender is to hear of with a notice, in the same entry. That a copy was taken is a fact, and so is that it was put
    /// off; that nobody takes it is decided by who leads: the next leader may be handing it off by now, to somebody who takes it.
    pub(crate) async fn settle_and_notify(
        &self,
        message: &Message,
        outcomes: Vec<RecipientOutcome>,
        source: &AttemptSource,
        term: Term,
    ) {
        let tells_senders = source.host.as_ref().is_some_and(|host| host.tells_senders);
        let mut by_action: BTreeMap<Option<Action>, Vec<RecipientOutcome>> = BTreeMap::new();
        for outcome in outcomes {
            let action = match outcome.fate {
                DeliveryStatus::Failed | DeliveryStatus::Expired => Some(Action::Failed),
                DeliveryStatus::Delayed => Some(Action::Delayed),
                DeliveryStatus::Delivered
                    if !tells_senders && message.envelope.dsn(outcome.recipient).wants_success() =>
                {
                    // A mail store has the last word, anybody else hands it on.
                    let is_store = source.host.as_ref().is_some_and(|host| host.protocol == Protocol::Lmtp);
                    Some(if is_store { Action::Delivered } else { Action::Relayed })
                }
                DeliveryStatus::Delivered | DeliveryStatus::Deferred | DeliveryStatus::Removed => None,
            };
            by_action.entry(action).or_default().push(outcome);
        }
        for (action, mut outcomes) in by_action {
            let fence = match action {
                None | Some(Action::Relayed | Action::Delivered) => Fence::Any,
                Some(Action::Failed | Action::Delayed) => Fence::Term(term),
            };
            // A sender hears of each by name.
            let most = if action.is_some() { RECIPIENTS_NAMED_MAX } else { usize::MAX };
            while !outcomes.is_empty() {
                let rest = outcomes.split_off(most.min(outcomes.len()));
                let notice = action.and_then(|action| self.notice(action, message, &outcomes, source));
                self.settler.settle(Settlement { outcomes, notice, fence }).await;
                outcomes = rest;
            }
        }
    }

    /// The notice on outcomes, if its sender is to hear of any of them.
    fn notice(
        &self,
        action: Action,
        message: &Message,
        outcomes: &[RecipientOutcome],
        source: &AttemptSource,
    ) -> Option<(Dsn, Bytes)> {
        let envelope = &message.envelope;
        // A notice is never answered with a notice (RFC 5321 §4.5.5, §6.1).
        let Some(sender) = &envelope.sender.0 else {
            if action == Action::Failed {
                let line = format!("{}: undeliverable notice discarded", message.id);
                self.log.line(source.number, Service::Bounce, line);
            }
            return None;
        };
        let told =
            outcomes.iter().filter(|o| action != Action::Failed || envelope.dsn(o.recipient).wants_failure());
        let told: Vec<DsnRecipient> = told
            .map(|o| DsnRecipient {
                address: envelope.recipients[o.recipient as usize].address.to_string(),
                original: envelope.dsn(o.recipient).original_recipient(),
                status: status_of(o),
                // What was decided here is nothing that it said (RFC 3464 §2.3.6).
                remote: source
                    .host
                    .as_ref()
                    .filter(|_| o.fate != DeliveryStatus::Expired && is_reply(&o.reply))
                    .map(|host| host.name.clone()),
                reply: o.reply.clone(),
                is_hosts_word: is_reply(&o.reply),
                until: (action == Action::Delayed).then(|| self.retry_until(message, o.recipient)),
            })
            .collect();
        if told.is_empty() {
            return None;
        }
        if self.may_be_backscatter(action, message, outcomes, source)
            && !self.has_room_for_notice(&lock(&self.queue), message)
        {
            let line = format!("{}: sender not notified: too many notices wait already", message.id);
            self.log.line(source.number, Service::Bounce, line);
            return None;
        }
        let returns_much = self.may_return_content(action, message, outcomes);
        // Of mail that expired nobody knows any more how it was to go.
        let has_expired = outcomes.iter().any(|outcome| outcome.fate == DeliveryStatus::Expired);
        let wants_tls = source.host.as_ref().map_or(has_expired, |host| host.wants_tls);
        let notice = self.compose((action, &told), message, sender, returns_much, wants_tls);
        let what = match action {
            Action::Failed => "non-delivery",
            Action::Relayed | Action::Delivered => "delivery status",
            Action::Delayed => "delay",
        };
        let line = format!("{}: sender {what} notification: {}", message.id, notice.0.id);
        self.log.line(source.number, Service::Bounce, line);
        Some(notice)
    }

    /// Whether a stranger can have brought about a notice of what came of a connection, or one that leaves its message where it is.
    fn may_be_backscatter(
        &self,
        action: Action,
        message: &Message,
        outcomes: &[RecipientOutcome],
        source: &AttemptSource,
    ) -> bool {
        let postmaster = &self.setup.get().settings.postmaster;
        // Strangers may write to nobody else who has no route.
        let is_strangers =
            |to: &Recipient| !to.relay_allowed || to.address.to_string().eq_ignore_ascii_case(postmaster);
        // What a leader decides by itself is of no connection.
        (source.number != 0 || action == Action::Delayed)
            && outcomes.iter().all(|o| is_strangers(&message.envelope.recipients[o.recipient as usize]))
    }

    /// Until when mail for a recipient is tried, as a date.
    fn retry_until(&self, message: &Message, number: u16) -> String {
        let lifetimes = self.setup.get().settings.lifetimes;
        let lifetime = lifetime_ms(&lock(&self.queue), &message.envelope, number, lifetimes);
        clock::rfc5322(message.envelope.arrival_unix_s.saturating_add(lifetime / 1000))
    }

    /// Whether a notice on these outcomes has of the message what its sender asked for, and not just what it is known by. The first one of each kind
    /// does, if there is room: else a message to many who refuse it would come back, and fill the log, many times over.
    fn may_return_content(&self, action: Action, message: &Message, outcomes: &[RecipientOutcome]) -> bool {
        // Of what an earlier leader told, the outcome is there.
        let was_told = |(n, recipient): (u16, &Recipient)| match recipient.state {
            RecipientState::Failed | RecipientState::Expired => {
                action == Action::Failed && message.envelope.dsn(n).wants_failure()
            }
            RecipientState::Delivered => {
                matches!(action, Action::Relayed | Action::Delivered)
                    && message.envelope.dsn(n).wants_success()
            }
            RecipientState::Pending | RecipientState::Removed => false,
        };
        let own = outcomes.first().map_or(0, |outcome| outcome.recipient);
        lock(&self.queue).takes_mail()
            && !(0..).zip(&message.envelope.recipients).any(was_told)
            && *lock(&self.full_returns).entry(message.id).or_default().entry(action).or_insert(own) == own
    }

    fn compose(
        &self,
        (action, told): (Action, &[DsnRecipient]),
        message: &Message,
        sender: &Mailbox,
        returns_much: bool,
        wanted_tls: bool,
    ) -> (Dsn, Bytes) {
        let original = message.bodies.first().and_then(|index| self.cluster.body(*index).ok());
        let mut original = original.unwrap_or_default();
        if !returns_much {
            original = dsn::identifying_headers(&original).into();
        }
        let now = clock::unix_s();
        let id = self.intake.new_id();
        let (date, arrival) = (clock::rfc5322(now), clock::rfc5322(message.envelope.arrival_unix_s));
        let setup = self.setup.get();
        let confidential =
            message.envelope.confidential || wanted_tls || takes_tls(&lock(&self.queue), message);
        let hostname = &setup.settings.hostname;
        let setting = DsnContext { id, hostname, date: &date, arrival: &arrival, confidential };
        let to = sender.to_string();
        let mut octets = notice(&setting, action, message, &to, told, &original);
        if octets.len() > BODY_BYTES_MAX {
            octets = notice(&setting, action, message, &to, told, &dsn::identifying_headers(&original));
        }
        // By this it is known for a notice, here and to other hosts.
        let never = DsnRecipientOptions { notify: Some(Notify::default()), orcpt: None };
        let knows_it = lock(&self.queue).level() >= feature_level::EXTENSIONS;
        let recipients = knows_it.then_some((0, never)).into_iter().collect();
        let envelope = Envelope {
            sender: Default::default(),
            recipients: vec![Recipient::new(sender.clone(), true)],
            eight_bit: !octets.is_ascii(),
            arrival_unix_s: now,
            confidential,
            extensions: Extensions {
                utf8_header: !sender.is_ascii(),
                // RFC 8689 §5: what a notice has of the message is to be kept as safe. That the message waived what its recipients' domains want says nothing
                // of its sender's.
                tls: match message.envelope.extensions.tls {
                    TlsRequest::Waived => TlsRequest::None,
                    wish => wish,
                },
                recipients,
                ..Extensions::default()
            },
        };
        (Dsn { id, envelope }, octets.into())
    }

    /// Removes recipients that no connection has in hand, without a notice: all that wait, or those at one domain. Only a leader may: it alone knows what is
    /// open.
    ///
    /// # Errors
    /// [`ProposeError::NotTaken`] if this node does not lead; otherwise what became of the proposal.
    pub async fn remove(
        self: &Arc<Self>,
        ids: &[MessageId],
        domain: Option<&str>,
    ) -> Result<Removal, ProposeError> {
        let term = self.cluster.leading().ok_or(ProposeError::NotTaken)?;
        let mut removal = Removal::default();
        for ids in ids.chunks(READ_MAX) {
            // To its end, also if the operator has gone: what is taken in hand is let go of.
            let (this, ids, domain) = (self.clone(), ids.to_vec(), domain.map(str::to_owned));
            let removed = async move { this.remove_some(term, &ids, domain.as_deref()).await };
            let removed = tokio::spawn(removed).await;
            let removed = removed.unwrap_or(Err(ProposeError::OutcomeUnknown))?;
            removal.removed += removed.removed;
            removal.in_transit += removed.in_transit;
        }
        Ok(removal)
    }

    async fn remove_some(
        &self,
        term: Term,
        ids: &[MessageId],
        domain: Option<&str>,
    ) -> Result<Removal, ProposeError> {
        let mut removal = Removal::default();
        let mut ids = ids.iter();
        loop {
            let mut outcomes = Vec::new();
            {
                let queue = lock(&self.queue);
                let mut in_hand = lock(&self.claimed);
                while outcomes.len() < REMOVED_MAX {
                    let Some(id) = ids.next() else { break };
                    let Some(message) = queue.message(*id) else { continue };
                    let open = |n: &u16| self.settler.is_under_way(*id, *n) || in_hand.contains(&(*id, *n));
                    let at = |n: &u16| message.envelope.recipients[*n as usize].address.domain();
                    let meant = message.pending().filter(|n| domain.is_none_or(|domain| at(n) == domain));
                    let (open, free): (Vec<u16>, Vec<u16>) = meant.partition(open);
                    removal.in_transit += !open.is_empty() as usize;
                    removal.removed += usize::from(open.is_empty() && !free.is_empty());
                    in_hand.extend(free.iter().map(|n| (*id, *n)));
                    outcomes.extend(free.into_iter().map(|recipient| {
                        let reply = "removed by an operator".into();
                        RecipientOutcome { id: *id, recipient, fate: DeliveryStatus::Removed, reply }
                    }));
                }
            }
            if outcomes.is_empty() {
                return Ok(removal);
            }
            let taken: Vec<(MessageId, u16)> = outcomes.iter().map(|o| (o.id, o.recipient)).collect();
            let command = Command::Settle { outcomes, notice: None }.encode().into();
            let deadline = clock::after(Duration::from_secs(15));
            let proposed =
                self.cluster.propose(command, Bytes::new(), Fence::Term(term), false, deadline).await;
            let mut queue = lock(&self.queue);
            for of_one in taken.chunk_by(|one, next| one.0 == next.0) {
                let (id, recipients) = (of_one[0].0, of_one.iter().map(|(_, n)| *n).collect::<Vec<u16>>());
                self.release(id, &recipients);
                // Their job was dropped if its turn came meanwhile.
                queue.reschedule(id, recipients);
            }
            drop(queue);
            proposed?;
        }
    }

    /// What senders hear of a recipient that waits: its host's own words, or why it waits.
    pub(crate) fn last_reply_for_sender(
        &self,
        queue: &Queue,
        message: &Message,
        recipient: u16,
    ) -> Option<String> {
        let last = &message.envelope.recipients[recipient as usize].last_reply;
        if is_reply(last) { Some(last.clone()) } else { self.why_it_waits(queue, message, recipient) }
    }

    /// What operators hear of a recipient: why its destination is down if it waits for that, and what was last said to it.
    pub fn why_it_waits(&self, queue: &Queue, message: &Message, recipient: u16) -> Option<String> {
        let Recipient { state, last_reply: last, .. } = &message.envelope.recipients[recipient as usize];
        let target = target_of(queue, message, recipient).filter(|_| *state == RecipientState::Pending);
        let why = target.and_then(|target| self.why_down(&target.key));
        match why.filter(|why| last.is_empty() || why != UNREACHABLE_BEFORE) {
            Some(why) if !last.is_empty() && why != *last => Some(format!("{why}; before that: {last}")),
            None => Some(last.clone()).filter(|last| !last.is_empty()),
            why => why,
        }
    }

    /// Gives up what is older than its lifetime, by cluster time, unless a connection has it in hand. Goes on after `from` at
    /// the next call, so that mail with a long lifetime never hides mail with a short one.
    pub(crate) async fn expire(&self, term: Term, now: ClusterTime, from: &mut Option<MessageId>) {
        if self.cluster.permit().is_none_or(|p| p.term() != term) {
            return;
        }
        let lifetimes = self.setup.get().settings.lifetimes;
        let mut old = Vec::new();
        {
            let mut queue = lock(&self.queue);
            let routes = queue.routes().values().filter_map(|entry| entry.route.as_ref());
            let shortest = routes.filter_map(|route| route.lifetime_ms).min();
            let shortest = shortest.unwrap_or(u64::MAX).min(lifetimes.mail);
            // Few of them are as old as other mail, and many old messages no notices.
            let notices = match from {
                None => lock(&self.notices).older_than(lifetimes.notices, now, 5 * EXPIRY_LOOK_MAX),
                Some(_) => Vec::new(),
            };
            let mut last = None;
            // Ids sort by birth, so the old ones stand first.
            let ids = queue.ids(*from, EXPIRY_LOOK_MAX).into_iter();
            let candidates = ids.take_while(|id| is_expired(id.created_at(), shortest, now));
            let candidates = candidates.enumerate().map(|(n, id)| (n + 1 == EXPIRY_LOOK_MAX, id));
            for (is_last, id) in notices.into_iter().map(|id| (false, id)).chain(candidates) {
                last = Some(id).filter(|_| is_last);
                let Some(message) = queue.message(id) else { continue };
                let is_due = |n: &u16| {
                    is_too_old(&queue, &message, *n, lifetimes, now)
                        && !self.settler.is_under_way(message.id, *n)
                };
                let mut due: Vec<u16> = message.pending().filter(is_due).collect();
                {
                    let mut in_hand = lock(&self.claimed);
                    due.retain(|n| in_hand.insert((message.id, *n)));
                }
                let outcomes: Vec<RecipientOutcome> = due
                    .into_iter()
                    .map(|recipient| {
                        let last = self.last_reply_for_sender(&queue, &message, recipient);
                        let reply = last.unwrap_or("4.4.7 never tried".into());
                        RecipientOutcome { id: message.id, recipient, fate: DeliveryStatus::Expired, reply }
                    })
                    .collect();
                if !outcomes.is_empty() {
                    old.push((message, outcomes));
                }
            }
            *from = last;
            for (message, _) in &old {
                queue.mark_opened(message.id);
            }
        }
        for (message, outcomes) in old {
            let line = format!(
                "{}: from=<{}>, status=expired, returned to sender",
                message.id,
                address_for_log(&message.envelope.sender)
            );
            self.give_up(term, &message, outcomes).await;
            self.log.line(0, Service::Qmgr, line);
        }
    }

    /// Ends recipients that this leader took in hand and decided about, with a notice.
    async fn give_up(&self, term: Term, message: &Message, outcomes: Vec<RecipientOutcome>) {
        let source = AttemptSource::own(0);
        self.log_outcomes(message, &outcomes, &source);
        let recipients: Vec<u16> = outcomes.iter().map(|o| o.recipient).collect();
        self.settle_and_notify(message, outcomes, &source, term).await;
        let mut queue = lock(&self.queue);
        self.release(message.id, &recipients);
        // Their job was dropped if its turn came meanwhile; and the settlement may have failed already.
        queue.reschedule(message.id, recipients);
    }

    /// Returns to their senders the recipients of these messages that are held under a name in the table of routes, but for those
    /// that a connection has in hand. Only a leader may; how many recipients it gave up.
    ///
    /// # Errors
    /// [`ProposeError::NotTaken`] if this node does not lead, or no more.
    pub async fn bounce(self: &Arc<Self>, route: &str, ids: &[MessageId]) -> Result<usize, ProposeError> {
        let term = self.cluster.leading().ok_or(ProposeError::NotTaken)?;
        let mut count = 0;
        for ids in ids.chunks(READ_MAX) {
            if self.cluster.permit().is_none_or(|p| p.term() != term) {
                return Err(ProposeError::NotTaken);
            }
            let taken = self.take_under(route, ids);
            count += taken.iter().map(|(_, outcomes)| outcomes.len()).sum::<usize>();
            // To its end, also if the operator has gone: what is taken in hand is let go of.
            let this = self.clone();
            let given_up = tokio::spawn(async move {
                for (message, outcomes) in taken {
                    this.give_up(term, &message, outcomes).await;
                }
            });
            given_up.await.map_err(|_| ProposeError::OutcomeUnknown)?;
        }
        Ok(count)
    }

    /// Takes in hand what is held under a name and nobody else has.
    fn take_under(&self, route: &str, ids: &[MessageId]) -> Vec<(Arc<Message>, Vec<RecipientOutcome>)> {
        let mut queue = lock(&self.queue);
        let mut in_hand = lock(&self.claimed);
        let mut taken = Vec::new();
        for id in ids {
            // Somebody may have set the route again since the operator asked.
            if queue.routes().get(route).is_none_or(|entry| entry.route.is_some()) {
                break;
            }
            let Some(message) = queue.message(*id) else { continue };
            let free = |n: &u16| !self.settler.is_under_way(*id, *n) && !in_hand.contains(&(*id, *n));
            let outcomes: Vec<RecipientOutcome> = pending_under(&queue, &message, route)
                .filter(free)
                .map(|recipient| {
                    let reply = format!("5.4.4 mail for {route} is no longer taken here");
                    RecipientOutcome { id: *id, recipient, fate: DeliveryStatus::Failed, reply }
                })
                .collect();
            if !outcomes.is_empty() && queue.mark_opened(*id).is_some() {
                in_hand.extend(outcomes.iter().map(|o| (o.id, o.recipient)));
                taken.push((message, outcomes));
            }
        }
        taken
    }
}
