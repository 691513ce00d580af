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

use std::time::Duration;

use holdfast_core::queue::Message;
use holdfast_core::smtp::address::Mailbox;

use super::connection::Connection;
use super::recipient_probe::{ProbePlan, ProbeResult, probe};
use crate::clock;
use crate::deliver::config::DeliveryConfig;
use crate::deliver::host::next_hop::NextHop;

/// Time for the probe on one connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// The meaning of a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The rejection concerns this mail.
    Rejected,
    /// The host refuses all mail.
    Refusing,
    /// The probe got no clear answer.
    Unknown,
}

/// A rejection to examine.
pub(crate) struct Rejection<'a> {
    pub(crate) config: &'a DeliveryConfig,
    pub(crate) next_hop: &'a NextHop,
    pub(crate) message: &'a Message,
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
        }
        if result.is_cut && result.taken.is_none() {
            // The message's sender may be why the host closed.
            result = ProbeResult::default();
            let dialer = self.config.dialer_for(self.next_hop);
            if let Ok(mut fresh) = dialer.open(&connection.host, self.next_hop.tls_min, PROBE_TIMEOUT).await {
                result = probe(&mut fresh, &plan(&senders[1..]), clock::after(PROBE_TIMEOUT)).await;
                fresh.quit().await;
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
}
