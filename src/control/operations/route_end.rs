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

use holdfast_cluster::{Fence, LogIndex};
use holdfast_core::queue::record_change::RouteWrite;
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_relay::sync::lock;

use super::context::Operations;
use super::error::OperationError;

impl Operations {
    /// Returns the write that holds the domain's own route; `None` if it has none or is held.
    ///
    /// # Errors
    /// [`OperationError::Refused`] while mail waits for the route.
    pub async fn route_to_end(&self, domain: &str) -> Result<Option<RouteWrite>, OperationError> {
        let entry = lock(&self.queue).routes().get(domain).cloned();
        let Some(entry) = entry else { return Ok(None) };
        let waiting = match self.count_waiting(domain).await {
            0 if entry.route.is_none() => return Ok(None),
            0 => {
                let only_if = Some(entry.made_by);
                return Ok(Some(RouteWrite { domain: domain.into(), change: RouteChange::Hold, only_if }));
            }
            1 => "1 message still waits".into(),
            count => format!("{count} messages still wait"),
        };
        Err(OperationError::Refused(format!(
            "{waiting} for {domain}. Name a mail server that takes the mail, or ask support to return it."
        )))
    }

    /// Counts a domain's waiting mail. Avoids a scan, whose duration shows other customers' mail.
    async fn count_waiting(&self, domain: &str) -> u64 {
        let counted = lock(&self.queue).backlog().exact_count(domain);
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
        let is_removed = self.count_waiting(domain).await == 0
            && self.change_route(domain, RouteChange::Remove, Some(held_by), Fence::Any).await.is_ok();
        if !is_removed {
            tracing::warn!(
                domain,
                "the route of a removed domain stays held: use `route remove` or `route set`"
            );
        }
    }
}
