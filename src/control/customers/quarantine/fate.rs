//! Finds what became of a released message, in the nodes' own records.
//!
//! One that the server has rejected is kept, and is then an item of the lists again.

use holdfast_core::queue::quarantine::{ItemId, QuarantineAct};
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::stories;
use holdfast_events::trace::story::Outcome;
use holdfast_tenancy::filter::decision::Decision;

use crate::customers::caller::Caller;
use crate::customers::context::Service;
use crate::operations::journals::Purpose;

/// The state of a released message.
pub enum Fate {
    /// The server has not taken it yet. There may be a reason.
    Waiting(Option<String>),
    /// The server has taken it.
    Delivered,
    /// It has gone back to its sender, perhaps with this reply.
    Returned(Option<String>),
    /// It was deleted afterward.
    Deleted,
    /// No node that answers has a record.
    Unknown,
}

impl Service {
    /// Returns the fate of an item, if `decision` has released it.
    pub(super) async fn fate_of(&self, customer: &str, id: ItemId, decision: &Decision) -> Option<Fate> {
        if decision.act != QuarantineAct::Recover {
            return None;
        }
        let scope = Scope {
            customer: customer.into(),
            domains: Some([decision.domain.clone()].into()),
            mailbox: Some(decision.mailbox.clone()),
            aliases: Vec::new(),
        };
        let asked = self.statements(&scope, vec![id.message.to_string()], Time(0), Purpose::Story, &[]);
        let story = stories::of(&Box::pin(asked).await.0).pop();
        let recipients = story.map(|it| it.recipients).unwrap_or_default();
        // Several addresses of one mailbox are rare. Any delivery has brought the message there.
        let recipient = recipients.into_iter().min_by_key(|it| it.state != Outcome::Delivered);
        let is_queued = || self.view(|view| view.queue().has_row(id.message));
        Some(match recipient.map(|it| (it.state, it.detail)) {
            Some((Outcome::Delivered, _)) => Fate::Delivered,
            Some((Outcome::Waiting, reason)) => Fate::Waiting(reason),
            Some((Outcome::Quarantined, _)) => Fate::Waiting(None),
            Some((Outcome::Bounced, reply)) => Fate::Returned(reply),
            Some((Outcome::Removed | Outcome::Discarded, _)) => Fate::Deleted,
            Some((Outcome::Refused | Outcome::Unknown, _)) | None if is_queued() => Fate::Waiting(None),
            Some((Outcome::Refused | Outcome::Unknown, _)) | None => Fate::Unknown,
        })
    }
}

impl Caller {
    /// Returns the fate of the item `id`, whose `decision` the caller has found.
    pub async fn fate(&self, customer: &str, id: &str, decision: &Decision) -> Option<Fate> {
        self.service.fate_of(customer, ItemId::parse(id)?, decision).await
    }
}
