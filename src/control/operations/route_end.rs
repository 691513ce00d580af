//! Ends the route of a domain that a customer gives up, from any node.
//!
//! | step | effect |
//! | --- | --- |
//! | [`Operations::route_to_end`] | refuses while mail waits |
//! | the caller's commit | holds the route, which stops intake and delivery |
//! | [`Operations::finish_ending_route`] | removes the row, unless mail arrived in between |
//!
//! Such mail, or a crash before the last step, leaves the route held for an operator. No customer
//! can set a held route, so the domain's next owner never gets the mail.

use holdfast_base::sync::lock;
use holdfast_cluster::{Fence, LogIndex};
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::record_change::RouteWrite;
use holdfast_core::queue::tables::routes::RouteChange;

use super::context::Operations;
use super::error::OperationError;
use super::fleet_mail::MailCall;
use super::queue::QueuePages;

/// Words a failed count without the names and addresses of our datacenters.
fn for_customer(why: OperationError) -> OperationError {
    tracing::info!("a customer's change of a domain was refused: {why}");
    let text = "One of our datacenters cannot count the domain's waiting mail now. Nothing was changed. Try again later.";
    OperationError::Refused(text.into())
}

impl Operations {
    /// Returns the write that holds the domain's own route; `None` if it has none or is held.
    ///
    /// # Errors
    /// [`OperationError::Refused`] while mail waits for the route, or a datacenter is silent.
    pub async fn route_to_end(&self, domain: &str) -> Result<Option<RouteWrite>, OperationError> {
        let entry = lock(&self.queue).routes().get(domain).cloned();
        let Some(entry) = entry else { return Ok(None) };
        let waiting = match self.count_waiting(domain).await? {
            0 if entry.route.is_none() => return Ok(None),
            0 => {
                let only_if = Some(entry.made_by);
                return Ok(Some(RouteWrite { domain: domain.into(), change: RouteChange::Hold, only_if }));
            }
            1 => "1 message still waits".into(),
            count => format!("{count} messages still wait"),
        };
        Err(OperationError::Refused(format!(
            "{waiting} for {domain}. Name a mail server that takes the mail, or ask support to return it. \
             The customer's administrator can return rejected mail under Waiting mail."
        )))
    }

    /// Counts a domain's waiting mail in all clusters.
    async fn count_waiting(&self, domain: &str) -> Result<u64, OperationError> {
        let elsewhere =
            self.count_elsewhere(MailCall::OfDomain(domain.into())).await.map_err(for_customer)?;
        Ok(self.count_waiting_here(domain).await + elsewhere[0] as u64)
    }

    /// True if mail waits that was accepted for an earlier route. A new owner must not get it.
    ///
    /// # Errors
    /// [`OperationError::Refused`] if a datacenter is silent.
    pub async fn has_mail_of_earlier_route(&self, name: &str) -> Result<bool, OperationError> {
        let elsewhere =
            self.count_elsewhere(MailCall::OfEarlierRoute(name.into())).await.map_err(for_customer)?;
        Ok(elsewhere[0] > 0 || self.has_earlier_mail_here(name).await)
    }

    pub(super) async fn has_earlier_mail_here(&self, name: &str) -> bool {
        // Nobody can recover a former customer's quarantine. The operators' stays.
        let of_operators = QuarantineOwner { customer: String::new(), domain: name.into() };
        if lock(&self.queue).quarantine_usage(Some(&of_operators)).items > 0 {
            return true;
        }
        // The duration of a scan would show other customers' mail.
        if lock(&self.queue).pending_count(name) == Some(0) {
            return false;
        }
        let mut pages = QueuePages::new(&self.queue);
        while let Some(messages) = pages.next().await {
            for message in messages {
                let mut pending = message.pending().map(|at| &message.envelope.recipients[usize::from(at)]);
                if pending.any(|to| !to.relay_allowed && to.address.domain() == name) {
                    return true;
                }
            }
        }
        false
    }

    /// Counts a domain's waiting mail. Avoids a scan, whose duration shows other customers' mail.
    pub(super) async fn count_waiting_here(&self, domain: &str) -> u64 {
        let counted = lock(&self.queue).pending_count(domain);
        match counted {
            Some(count) => count,
            None => self.waiting_under_route(domain).await.len() as u64,
        }
    }

    /// Removes the route that log entry `held_by` put on hold, if no mail waits for it.
    pub async fn finish_ending_route(&self, domain: &str, held_by: LogIndex) {
        if self.held_by(domain) != Some(held_by) {
            return;
        }
        let is_removed = self.count_waiting(domain).await == Ok(0)
            && self.change_route(domain, RouteChange::Remove, Some(held_by), Fence::Any).await.is_ok();
        if !is_removed {
            tracing::warn!(
                domain,
                "the route of a removed domain stays held: use `route remove` or `route set`"
            );
        }
    }
}
