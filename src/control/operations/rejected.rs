//! Has the rejected mail of a domain delivered again or returned, in all clusters of a fleet.

use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::quarantine::{ITEMS_MAX, ItemId, QuarantineAct};
use holdfast_core::queue::{Command, MessageId};
use holdfast_core::text::counted;
use holdfast_relay::receive::policy::client_policy::has_room_for_clients;

use super::context::Operations;
use super::error::OperationError;
use super::fleet_mail::MailCall;

impl Operations {
    /// Words a warning if rejected mail is kept, because nothing retries it.
    pub(super) fn kept_rejections(&self) -> Option<String> {
        let queue = lock(&self.queue);
        let mut domains = queue.rejected().domains();
        let (first, _) = domains.next()?;
        let first = if first == "*" { "customers' outgoing mail" } else { first };
        let others = match domains.count() {
            0 => String::new(),
            count => format!(" and {}", counted(count, "other domain")),
        };
        Some(format!(
            "rejected mail is kept for {} of {first}{others}; once the server is fixed, run `holdfast queue retry \
             --state rejected`",
            counted(queue.rejected().usage(None).items, "recipient")
        ))
    }

    /// Words the problem that rejected mail leaves no room for that of clients that may relay.
    pub(super) fn deferred_clients(&self) -> Option<String> {
        let settings = &self.delivery.config().settings;
        let has_room =
            has_room_for_clients(&lock(&self.queue), settings.messages_max, settings.rejected_bytes_max);
        let text = "clients that may relay get 452, because rejected mail has filled its room; retry or remove it: \
                    `holdfast queue list --state rejected`";
        (!has_room).then(|| text.into())
    }

    /// Acts on all rejected recipients of `domain`, or on those of `only` one message.
    ///
    /// Returns their number, and the clusters that gave no answer.
    pub(crate) async fn act_on_rejected(
        &self,
        domain: &str,
        only: Option<MessageId>,
        act: QuarantineAct,
    ) -> Result<(u64, Vec<String>), OperationError> {
        let call = MailCall::Rejected { domain: domain.into(), only: only.map(|id| id.to_string()), act };
        let (own, (others, missing)) =
            tokio::join!(self.act_on_rejected_here(domain, only, act), self.work_elsewhere(call));
        Ok((own? + others, missing))
    }

    /// Does this cluster's part.
    pub(super) async fn act_on_rejected_here(
        &self,
        domain: &str,
        only: Option<MessageId>,
        act: QuarantineAct,
    ) -> Result<u64, OperationError> {
        let mut items =
            Vec::from_iter(lock(&self.queue).rejected().of(domain).into_iter().flat_map(|it| it.items()));
        items.retain(|item| only.is_none_or(|id| id == item.message));
        let mut count = 0;
        for some in items.chunks(ITEMS_MAX) {
            // One lock for each, because Raft waits for the queue.
            let is_open = |item: &ItemId| {
                let queue = lock(&self.queue);
                queue.message(item.message).is_some_and(|message| {
                    message.envelope.is_kept(item.recipient)
                        && !queue.is_stranded(&message)
                        && !queue.has_other_owner(&message.envelope, domain)
                })
            };
            let open = Vec::from_iter(some.iter().copied().filter(is_open));
            count += open.len() as u64;
            self.commit_rejected(open, act).await?;
        }
        Ok(count)
    }

    /// Has the kept recipients of these messages tried again: all, or those at `domain`.
    pub(super) async fn retry_rejected(
        &self,
        ids: &[MessageId],
        domain: Option<&str>,
    ) -> Result<(), OperationError> {
        if lock(&self.queue).rejected().usage(None).items == 0 {
            return Ok(());
        }
        let mut items = Vec::new();
        for message in ids.iter().filter_map(|id| lock(&self.queue).message(*id)) {
            let kept = message.pending_at(domain).filter(|n| message.envelope.is_kept(*n));
            items.extend(kept.map(|recipient| ItemId { message: message.id, recipient }));
        }
        for some in items.chunks(ITEMS_MAX) {
            self.commit_rejected(some.to_vec(), QuarantineAct::Recover).await?;
        }
        Ok(())
    }

    async fn commit_rejected(&self, items: Vec<ItemId>, act: QuarantineAct) -> Result<(), OperationError> {
        if items.is_empty() {
            return Ok(());
        }
        match self.propose(Command::Quarantine { items, act }, Fence::Any).await?.0 {
            Some(CommandResult::Done) => Ok(()),
            _ => Err(OperationError::OutcomeUnknown("some of the rejected mail may be unchanged".into())),
        }
    }
}
