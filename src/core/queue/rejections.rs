//! Pure. Recipients whose mail is kept after a failure: their server has rejected it, or their
//! sender could not be told.
//!
//! Such a recipient stays pending, so it is copied, adopted, bounced and erased as any other, and
//! expires with its lifetime. But it has no next hop, and it is not in the backlog: a server that
//! rejects spam all day must not look like one that is down.
//!
//! | state | next | by |
//! | --- | --- | --- |
//! | none, or `Retried` | `Kept` | the result [`super::settlement::DeliveryStatus::Kept`] |
//! | bouncing | `Kept` | the failure of its [`Bounce`] |
//! | bouncing | `Returning` | a takeover that lacks its bounce |
//! | `Kept` | `Retried` | [`QuarantineAct::Recover`]; it is delivered as usual |
//! | `Kept` | `Returning` | [`QuarantineAct::Return`]; the leader then bounces it |
//! | `Kept` | settled | [`QuarantineAct::Discard`], its lifetime, or an operator |
//!
//! If the filter has judged the message, the quarantine's lists also show a `Kept` recipient.
//!
//! [`QuarantineAct::Recover`]: super::quarantine::QuarantineAct::Recover
//! [`QuarantineAct::Return`]: super::quarantine::QuarantineAct::Return
//! [`QuarantineAct::Discard`]: super::quarantine::QuarantineAct::Discard

use bincode::{Decode, Encode};

use super::message_id::MessageId;

/// The rejections of one recipient. The order of fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Rejection {
    /// Their number. A person's decision counts for one of them.
    pub count: u32,
    /// The state since the last one.
    pub state: RejectionState,
}

/// What follows a rejection. The order of variants is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub enum RejectionState {
    /// The mail waits for somebody to decide.
    #[default]
    Kept,
    /// It is being delivered again.
    Retried,
    /// It is about to be returned to its sender.
    Returning,
}

/// The bounce of one recipient. The order of variants and fields is part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub enum Bounce {
    /// It is in the queue.
    Waiting {
        /// Its id.
        dsn: MessageId,
        /// True if it reports the end of the lifetime.
        has_expired: bool,
    },
    /// No server has taken it.
    Failed,
}
