//! Enforces a request's policy: its role, its place, the audit log and customers' activity.

use std::sync::Arc;

use holdfast_base::tls::operator::Operator;

use super::api::Request;
use super::forward;
use super::items::Items;
use super::operation::{Activity, AnyOperation, Context, Outcome, Policy};
use crate::customers::Service;
use crate::operations::Operations;

/// Answers one request. A change is recorded before it is carried out, and again afterwards.
pub(super) async fn answer(
    operations: &Operations,
    service: &Arc<Service>,
    operator: &Operator,
    request: Request,
    items: &Items,
) -> Outcome {
    let Policy { role, runs_on, audit, activity } = request.policy();
    // Refusals stay out of the audit log, or anybody could push its records out.
    let authorized = operations.authorize(operator, role);
    authorized.inspect_err(|why| tracing::warn!("a request was refused: {why}"))?;
    operations.cluster.wait_out_earlier_lease().await;
    if runs_on.is_primary()
        && let Some(result) = Box::pin(forward::to_primary(operations, operator, &request, items)).await
    {
        return result;
    }
    let act = match audit {
        Some(audit) => Some(operations.audit.begin(operator, &audit.action, audit.scope).await?),
        None => None,
    };
    let result = request.start(&Context { operations, service, operator, act: act.as_ref(), items }).await;
    if let (Ok(()), Activity::Entries(entries)) = (&result, activity) {
        Box::pin(forward::record_activity(operations, service, &operator.name, entries)).await;
    }
    if let Some(act) = act {
        act.finish(result.as_ref().err()).await;
    }
    result
}
