//! Lends and borrows shares of a customer's limits on sending.
//!
//! The lender commits a loan before the borrower does, so a failure in between only wastes it.
//!
//! Each cluster starts with an even share, and borrows while the client waits, so one cluster can
//! use a whole limit. A silent cluster keeps the share that it has. The limit on rejected
//! recipients is not lent: it is divided evenly within each cell, so each added cell raises the
//! total. Below feature level 26, all shares are even and fixed.
//!
//! A suspension takes effect at once in the cluster where the limit was reached. The primary passes
//! it on to the others, and notifies the customer's administrators.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::limit_share::LimitShare;
use holdfast_base::sync::lock;
use holdfast_cluster::Fence;
use holdfast_core::queue::Command;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable};
use holdfast_core::queue::outgoing::{Account, Limit, Loan, LoanStep, Quota};

use super::context::FleetContext;
use super::link::Service;
use super::wire::{Answer, Lent, Request};

/// Time for either side to commit, while a client waits.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Another cluster that has a share of each limit.
pub struct Lender {
    context: Arc<FleetContext>,
    cluster: ClusterNumber,
}

impl Lender {
    pub(super) fn all(context: &Arc<FleetContext>) -> Vec<Lender> {
        let in_order = |fleet: &FleetTable| {
            let mut others = Vec::from_iter(fleet.others_delivering());
            others.sort_by_key(|it| (!fleet.is_in_cell(*it), it.wrapping_sub(fleet.own)));
            others
        };
        let others = context.view(in_order).unwrap_or_default().into_iter();
        let answering = others.filter(|it| context.peer(*it, |peer| peer.failure.is_none()));
        answering.map(|cluster| Lender { context: context.clone(), cluster }).collect()
    }

    /// Asks for `loans` from its shares of `limits`. Returns an answer for each, or none at all.
    pub async fn ask(&self, account: &Account, limits: Quota, loans: Vec<Loan>) -> Vec<Lent> {
        let request = Request::Lend { account: account.clone(), limits, loans }.encode(&[]);
        match self.context.ask((self.cluster, 0), Service::Report, request, TIMEOUT).await {
            Ok(Answer::Lent(lent)) => lent,
            _ => Vec::new(),
        }
    }
}

/// Commits `steps`, and waits until this node has applied them.
pub(super) async fn commit(
    context: &FleetContext,
    account: Account,
    steps: Vec<LoanStep>,
) -> Result<Vec<u32>, String> {
    let command = Command::Loan { account, steps }.encode().into();
    let proposed =
        context.cluster.propose(command, Bytes::new(), Fence::Any, false, clock::after(TIMEOUT)).await;
    let proposed = proposed.map_err(|why| why.to_string())?;
    tokio::time::timeout(TIMEOUT, context.cluster.wait_until_applied(proposed.at.index.0 + 1)).await.ok();
    match CommandResult::decode(&proposed.outcome) {
        Some(CommandResult::Lent(recipients)) => Ok(recipients),
        other => Err(format!("the cluster answered {other:?}")),
    }
}

/// Answers another cluster's request for `loans`. With nothing left to lend, it commits nothing.
pub(super) async fn lend(
    context: &FleetContext,
    account: Account,
    limits: Quota,
    loans: Vec<Loan>,
) -> Result<Vec<Lent>, String> {
    let mut answers = Vec::new();
    let mut steps = Vec::new();
    let mut has_any = false;
    {
        let queue = lock(&context.queue);
        if !queue.fleet().is_some_and(|it| it.own_member().delivers())
            || loans.len() > Limit::OF_ACCEPTED.len()
        {
            return Err("this cluster has no share to lend".into());
        }
        let sending = queue.sending();
        let now = queue.now();
        let shares = LimitShare::of(&queue);
        for loan in loans {
            let limit = loan.limit;
            let share = shares.exact_part(limits[loan.limit as usize]);
            has_any |= sending.left(now, &account, limit, share) > 0;
            steps.push(LoanStep::Lend { loan, share });
            let count = sending.count(&account, limit);
            let period_left_ms = sending.period_left_ms(now, &account, limit);
            answers.push(Lent { recipients: 0, count, period_left_ms });
        }
    }
    if has_any {
        answers
            .iter_mut()
            .zip(commit(context, account, steps).await?)
            .for_each(|(it, lent)| it.recipients = lent);
    }
    Ok(answers)
}
