//! Tells a host that refuses us altogether from one that rejects a recipient or a sender.
//!
//! After a transaction in which no recipient was accepted, the host is asked for addresses that it
//! took before.
//!
//! | the probe | the rejected mail |
//! | --- | --- |
//! | a recipient is accepted | bounces |
//! | there is no address to ask for, and a sender is accepted | bounces |
//! | all are refused | waits; the host is refusing |
//! | a temporary reply, or none | waits, and is judged at its next attempt |
//!
//! A host may be repaired between the rejection and the probe. So before a bounce it is asked for
//! the rejected addresses too. Unless it refuses them all again, the mail is sent once more.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::Duration;

use holdfast_core::queue::{Message, MessageId};
use holdfast_core::smtp::address::Mailbox;

use super::connection::Connection;
use super::recipient_probe::{ProbePlan, ProbeResult, probe};
use crate::clock;
use crate::deliver::config::DeliveryConfig;
use crate::deliver::host::next_hop::NextHop;
use crate::sync::lock;

/// Time for the probe on one connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);
/// Rejected addresses to ask for again. Hosts slow down or close after many errors.
const ASKED_AGAIN_MAX: usize = 3;
/// Entries of [`Repeated`]. The oldest gives way.
const REPEATED_MAX: usize = 10_000;

/// The meaning of a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The rejection concerns this mail.
    Rejected,
    /// The host refuses all mail.
    Refusing,
    /// The probe got no clear answer.
    Unknown,
    /// The host may take this mail now.
    Outdated,
}

/// The messages and recipients that were sent once more. Their next rejection stands, because a
/// probe lacks what may have caused it, such as the size.
#[derive(Default)]
pub(crate) struct Repeated(Mutex<VecDeque<(MessageId, u16)>>);

impl Repeated {
    /// Lets [`Verdict::Outdated`] pass once.
    pub(crate) fn limit(&self, verdict: Verdict, message: MessageId, recipient: u16) -> Verdict {
        let (mut all, key) = (lock(&self.0), (message, recipient));
        match verdict {
            Verdict::Outdated if all.contains(&key) => return Verdict::Rejected,
            Verdict::Outdated => {
                if all.len() >= REPEATED_MAX {
                    all.pop_front();
                }
                all.push_back(key);
            }
            // A new outage may end in the same way.
            Verdict::Refusing => all.retain(|other| *other != key),
            Verdict::Rejected | Verdict::Unknown => {}
        }
        verdict
    }
}

/// A rejection to examine.
pub(crate) struct Rejection<'a> {
    pub(crate) config: &'a DeliveryConfig,
    pub(crate) next_hop: &'a NextHop,
    pub(crate) message: &'a Message,
    /// The message's recipients that the host has rejected.
    pub(crate) rejected: &'a [Mailbox],
    /// Addresses that the host took before, then others that it should know. Empty if it took none.
    pub(crate) recipients: &'a [Mailbox],
    pub(crate) postmaster: Option<&'a Mailbox>,
}

impl Rejection<'_> {
    /// Probes the host of `connection`. A connection that is or becomes unusable is replaced once.
    pub(crate) async fn judge(&self, connection: &mut Connection, is_usable: bool) -> Verdict {
        let sender = &self.message.envelope.sender;
        let (theirs, ours) = (sender.to_string(), self.config.settings.postmaster.as_str());
        let senders = [theirs.as_str(), ours, ""];
        let plan = |senders| ProbePlan { senders, recipients: self.recipients, postmaster: self.postmaster };
        let mut result = ProbeResult { is_cut: true, ..ProbeResult::default() };
        if is_usable {
            let first = usize::from(theirs.is_empty() || !sender.is_ascii());
            result = probe(connection, &plan(&senders[first..]), clock::after(PROBE_TIMEOUT)).await;
            connection.needs_new_connection |= result.is_cut;
            if self.is_outdated(connection, &result).await {
                return Verdict::Outdated;
            }
        }
        if result.is_cut && result.taken.is_none() {
            // The message's sender may be why the host closed.
            result = ProbeResult::default();
            let dialer = self.config.dialer_for(self.next_hop);
            if let Ok(mut fresh) = dialer.open(&connection.host, self.next_hop.tls_min, PROBE_TIMEOUT).await {
                result = probe(&mut fresh, &plan(&senders[1..]), clock::after(PROBE_TIMEOUT)).await;
                let is_outdated = self.is_outdated(&mut fresh, &result).await;
                fresh.quit().await;
                if is_outdated {
                    return Verdict::Outdated;
                }
            }
        }
        let has_no_proof = self.recipients.is_empty() && (result.took_sender || !result.is_refused);
        match result {
            _ if has_no_proof => Verdict::Rejected,
            ProbeResult { taken: Some(_), .. } => Verdict::Rejected,
            ProbeResult { is_refused: true, .. } => Verdict::Refusing,
            _ => Verdict::Unknown,
        }
    }

    /// True if the host passed the probe, and does not repeat its rejections after it.
    async fn is_outdated(&self, connection: &mut Connection, passed: &ProbeResult) -> bool {
        if passed.taken.is_none() && !(self.recipients.is_empty() && passed.took_sender) {
            return false;
        }
        let sender = &self.message.envelope.sender;
        let is_ascii = sender.is_ascii() && self.rejected.iter().all(|it| it.to_string().is_ascii());
        if passed.is_cut || !is_ascii || self.rejected.len() > ASKED_AGAIN_MAX {
            // Only the mail itself can ask.
            return true;
        }
        let sender = sender.to_string();
        let plan = ProbePlan { senders: &[&sender], recipients: self.rejected, postmaster: None };
        let again = probe(connection, &plan, clock::after(PROBE_TIMEOUT)).await;
        connection.needs_new_connection |= again.is_cut;
        !again.is_refused || (again.is_cut && self.rejected.len() > 1)
    }
}
