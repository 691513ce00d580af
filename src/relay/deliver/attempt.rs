//! Pure. The results of a delivery attempt, their source, and the follow-up that they need.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::queue::MessageId;
use holdfast_core::queue::dsn::EXPIRED;
use holdfast_core::queue::settlement::{DeliveryStatus, RecipientOutcome};
use holdfast_core::queue::tables::routes::Protocol;

use super::diagnostic::Diagnostic;
use super::in_flight::FinalDot;

/// The session number of mail log lines that belong to no connection.
pub(crate) const NO_SESSION: u64 = 0;

/// The result for one recipient. The queue stores it as a [`RecipientOutcome`].
#[derive(Debug)]
pub(crate) struct AttemptResult {
    /// Index into the message's recipients.
    pub(crate) recipient: u16,
    pub(crate) status: DeliveryStatus,
    pub(crate) diagnostic: Diagnostic,
}

impl AttemptResult {
    /// Gives all `recipients` the same result.
    pub(crate) fn for_all(recipients: &[u16], status: DeliveryStatus, diagnostic: &Diagnostic) -> Vec<Self> {
        let result = |&recipient| Self { recipient, status: status.clone(), diagnostic: diagnostic.clone() };
        recipients.iter().map(result).collect()
    }

    pub(crate) fn is_delivered(&self) -> bool {
        self.status == DeliveryStatus::Delivered
    }

    pub(crate) fn is_deferred(&self) -> bool {
        self.status == DeliveryStatus::Deferred
    }

    /// True if the recipient has failed or expired.
    pub(crate) fn is_failure(&self) -> bool {
        matches!(self.status, DeliveryStatus::Failed | DeliveryStatus::Expired)
    }

    /// True if a host's reply rejected the recipient permanently.
    pub(crate) fn is_rejected_by_host(&self) -> bool {
        matches!(self.status, DeliveryStatus::Failed | DeliveryStatus::Kept)
            && self.diagnostic.code.is_reply()
    }

    /// Returns the enhanced status code for the mail log and DSNs.
    pub(crate) fn reported_status(&self) -> String {
        match self.status {
            DeliveryStatus::Expired => EXPIRED.into(),
            // Some 5xx replies only defer, and mail that still waits has not failed.
            DeliveryStatus::Delayed | DeliveryStatus::Kept => {
                format!("4{}", &self.diagnostic.status_text()[1..])
            }
            _ => self.diagnostic.status_text(),
        }
    }

    pub(crate) fn into_outcome(self, id: MessageId) -> RecipientOutcome {
        RecipientOutcome { id, recipient: self.recipient, status: self.status, reply: self.diagnostic.text }
    }
}

/// The source of results, for the mail log and DSNs.
#[derive(Clone, Debug)]
pub(crate) struct AttemptSource {
    /// The session's number in the mail log, or [`NO_SESSION`].
    pub(crate) session: u64,
    /// `None` if this relay decided without a transaction.
    pub(crate) host: Option<RespondingHost>,
    pub(crate) connect_time: Duration,
    pub(crate) transaction_time: Duration,
    /// Set if a final dot was sent. It is kept until the results are committed.
    pub(crate) final_dot: Option<Arc<FinalDot>>,
}

impl AttemptSource {
    /// The source of results decided without a transaction.
    pub(crate) fn local(session: u64) -> AttemptSource {
        AttemptSource {
            session,
            host: None,
            connect_time: Duration::ZERO,
            transaction_time: Duration::ZERO,
            final_dot: None,
        }
    }
}

/// The host of a transaction.
#[derive(Clone, Debug)]
pub(crate) struct RespondingHost {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) protocol: Protocol,
    /// Trust, protocol and cipher of the session; `None` without TLS.
    pub(crate) tls: Option<String>,
    /// True if the host takes over the sender's DSN requests (RFC 3461 §5.2.1).
    pub(crate) offers_dsn: bool,
    /// True if mail goes to this host only within TLS.
    pub(crate) requires_tls: bool,
    /// True if rejected recipients are retried at once, with the TLS that was skipped.
    pub(crate) retry_with_tls: bool,
    /// True if the host takes no mail now, which says nothing about this message.
    pub(crate) reports_system_failure: bool,
    /// The rejected recipients for whose domain it takes other mail.
    pub(crate) confirmed: Vec<u16>,
}

/// The recipients of an attempt, sorted by their next step.
#[derive(Default)]
pub(crate) struct FollowUp {
    /// Recipients with a final result.
    pub(crate) finished: Vec<u16>,
    /// The finished recipients that failed, expired or were kept.
    pub(crate) given_up: Vec<u16>,
    /// Deferred recipients that are sent next, one transaction per part.
    pub(crate) retry_now: Vec<Vec<u16>>,
    /// All other deferred recipients.
    pub(crate) retry_later: Vec<u16>,
    /// True if this attempt lengthens the retry pause of `retry_later`.
    pub(crate) counts_as_attempt: bool,
}

impl FollowUp {
    /// Sorts `results`. Deferred recipients in `parts` are retried at once.
    pub(crate) fn of(results: &[AttemptResult], parts: &[Vec<u16>]) -> FollowUp {
        // After permanent rejections a 421 says nothing about the remaining recipients.
        let counts_as_attempt = !results.iter().any(AttemptResult::is_rejected_by_host);
        let mut next =
            FollowUp { counts_as_attempt, retry_now: vec![Vec::new(); parts.len()], ..FollowUp::default() };
        for AttemptResult { recipient, status, diagnostic } in results {
            match status {
                DeliveryStatus::Deferred => match parts.iter().position(|part| part.contains(recipient)) {
                    Some(part) => next.retry_now[part].push(*recipient),
                    None => {
                        next.retry_later.push(*recipient);
                        next.counts_as_attempt |= !diagnostic.code.is_host_closing();
                    }
                },
                DeliveryStatus::Failed | DeliveryStatus::Expired | DeliveryStatus::Kept => {
                    next.finished.push(*recipient);
                    next.given_up.push(*recipient);
                }
                DeliveryStatus::Delivered | DeliveryStatus::Removed | DeliveryStatus::Delayed => {
                    next.finished.push(*recipient);
                }
            }
        }
        next
    }
}
