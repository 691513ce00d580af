//! Finds the waiting mail that a customer's people may read, in all clusters of a fleet.
//!
//! [`is_readable`] decides which mail can be read at all, and `customers::waiting_reader` by whom.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use holdfast_base::sync::lock;
use holdfast_core::queue::quarantine::ItemId;
use holdfast_core::queue::{Message, MessageId, Queue};
use holdfast_tenancy::addresses;

use super::context::Operations;
use super::error::OperationError;
use super::fleet_mail::MailCall;
use super::stored_message::StoredMessage;
use super::waiting::{WaitingPart, is_readable};

impl Operations {
    /// Lists about `limit` readable recipients of `domains` above the message `after`: those with one of
    /// `names`, if there are any. Also returns the clusters that gave no answer.
    pub(crate) async fn readable_mail(
        &self,
        domains: &[String],
        names: &[String],
        (after, limit): (Option<MessageId>, usize),
    ) -> (WaitingPart, BTreeSet<String>) {
        let of_domain = |domain: String| async move {
            let call = MailCall::Readable {
                domain: domain.clone(),
                names: names.into(),
                after: after.map(|id| id.to_string()),
                limit,
            };
            tokio::join!(
                self.readable_here(&domain, names, (after, limit)),
                self.figures::<WaitingPart>(call)
            )
        };
        let mut parts = Vec::new();
        let mut missing = BTreeSet::new();
        for (own, (others, silent)) in join_all(Vec::from_iter(domains.iter().cloned().map(of_domain))).await
        {
            parts.extend(others.into_iter().chain([own]));
            missing.extend(silent);
        }
        (WaitingPart::join(parts, limit), missing)
    }

    /// Lists this cluster's part for one domain.
    pub(super) async fn readable_here(
        &self,
        domain: &str,
        names: &[String],
        page: (Option<MessageId>, usize),
    ) -> WaitingPart {
        let is_wanted = |queue: &Queue, message: &Message, number: u16| {
            let to = &message.envelope.recipients[usize::from(number)].address;
            is_readable(queue, message, number)
                && (names.is_empty() || names.contains(&addresses::untagged(queue, to)))
        };
        self.waiting_here(domain, page, &is_wanted).await
    }

    /// Finds those of the messages `ids` that are still there, in this cell or in another.
    ///
    /// # Errors
    /// If one of those cells is silent.
    pub(crate) async fn stored_messages(
        &self,
        ids: BTreeSet<MessageId>,
    ) -> Result<BTreeMap<MessageId, StoredMessage>, OperationError> {
        let items = Vec::from_iter(ids.iter().map(|id| ItemId { message: *id, recipient: 0 }));
        let fetch = |(source, items): (_, Vec<ItemId>)| async move {
            let rows = self.rows_at(source, items.iter().map(|it| it.message).collect()).await?;
            let stored =
                rows.into_iter().map(|(id, (row, _))| (id, StoredMessage { row, source: Some(source) }));
            Ok::<_, OperationError>(Vec::from_iter(stored))
        };
        let elsewhere = try_join_all(Vec::from_iter(self.by_source(&items)?.into_iter().map(fetch))).await?;
        // One lock for each, because Raft waits for the queue.
        let here = |id| Some((id, StoredMessage { row: lock(&self.queue).row(id)?, source: None }));
        Ok(elsewhere.into_iter().flatten().chain(ids.into_iter().filter_map(here)).collect())
    }
}
