//! Pure. The ways in which an SMTP transaction ends.

use std::fmt;

use holdfast_core::smtp::reply::ReceivedReply;

use super::connection::ConnectionError;
use super::throttling::Throttling;
use crate::deliver::attempt::AttemptResult;
use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};

/// The end of a transaction, as its worker sees it.
pub(crate) enum TransactionEnd {
    /// Each recipient has a result, and the connection is usable.
    Done(Vec<AttemptResult>),
    /// Each recipient has a result, and the connection is unusable.
    Lost(Vec<AttemptResult>, DisconnectStage),
    /// The message left the queue, or this node may not deliver now.
    NotAttempted,
    /// A reused connection had ended, was used up or stumbled, which counts as no attempt.
    Stale,
}

/// The lessons of a transaction, beyond the results of its recipients.
#[derive(Default)]
pub(crate) struct Findings {
    /// Deferred recipients to send again at once, one transaction per part.
    pub(crate) parts: Vec<Vec<u16>>,
    /// The reply that suggests throttling most strongly.
    pub(crate) throttling: Option<(Throttling, ReceivedReply)>,
    /// True if the host accepted a recipient and then broke off at another.
    pub(crate) blames_recipient: bool,
    /// True if the host accepted MAIL.
    pub(crate) took_sender: bool,
    /// True if the host accepted any RCPT.
    pub(crate) took_recipient: bool,
    /// The recipients whose RCPT it did not accept.
    pub(crate) refused_recipients: Vec<u16>,
    /// True if a probe after the transaction showed that the host refuses all mail.
    pub(crate) refuses_all: bool,
    /// The reply by which a smarthost has refused our account, without addresses.
    pub(crate) account_refusal: Option<String>,
    /// The rejected recipients for whose domain the host has accepted another address.
    pub(crate) confirmed: Vec<u16>,
    /// True if that probe showed that the host works, and may take the rejected mail now.
    pub(crate) is_outdated: bool,
}

/// The stage at which a connection was lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DisconnectStage {
    /// The host had accepted no MAIL command.
    Before,
    /// The host gave no reason; the message may be the cause.
    Within,
    /// The host's reply ended the connection.
    Closing,
}

impl fmt::Display for DisconnectStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DisconnectStage::Before => "breaks off before it takes a message",
            DisconnectStage::Within => "broke off within a message",
            DisconnectStage::Closing => "takes no more mail for now",
        })
    }
}

/// The reason that a step ends both the transaction and its connection.
pub(super) enum TransactionError {
    /// See [`TransactionEnd::NotAttempted`].
    NotAttempted,
    /// See [`TransactionEnd::Stale`].
    Stale,
    /// The host sent this reply, after which the connection cannot continue.
    Closing(Diagnostic),
    /// The connection failed, the host broke the protocol, or the body is unreadable.
    Broken(Diagnostic),
}

impl TransactionError {
    pub(super) fn closing(reply: &ReceivedReply) -> TransactionError {
        TransactionError::Closing(Diagnostic::of_reply(reply))
    }

    pub(super) fn broken(status: EnhancedStatus, explanation: &str) -> TransactionError {
        TransactionError::Broken(Diagnostic::local(status, explanation))
    }
}

impl From<ConnectionError> for TransactionError {
    fn from(error: ConnectionError) -> TransactionError {
        TransactionError::Broken(error.0)
    }
}
