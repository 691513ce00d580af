//! Passes an operator's request about settings from a replica to the fleet's primary.
//!
//! Both clusters authorise the operator and record a change, so the record outlives either of them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::tls::operator::Operator;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_tenancy::import::address;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::api::{Request, RequestError};
use super::items::{Items, send};
use super::operation::ActivityEntry;
use super::reason;
use crate::customers::Service;
use crate::operations::Operations;
use crate::operations::audit_recorder::Scope;
use crate::operations::error::OperationError;
use crate::operations::fleet_call::{Parcel, Topic};
use crate::operations::primary::Primary;

/// Time for the primary's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_mins(5);
/// Time for the primary to add to customers' activity.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(20);
/// Time in which a request is repeated until it reaches the primary's leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// A call to the primary.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "each call has one, for a moment")]
pub(super) enum Forwarded {
    /// A request. The answer's head is its failure, if any, and the body has an item on each line.
    Request {
        name: String,
        role: String,
        issued_unix_ms: u64,
        #[serde(default)]
        us_person: bool,
        request: Request,
    },
    /// Entries for customers' activity, about what an operator did to a replica's mail.
    Activity { name: String, entries: Vec<ActivityEntry> },
}

/// Has the primary answer an authorised request; `None` if this cluster answers it.
pub(super) async fn to_primary(
    operations: &Operations,
    operator: &Operator,
    request: &Request,
    items: &Items,
) -> Option<Result<(), OperationError>> {
    Some(match (operations.primary().await, request.policy().audit) {
        (Primary::Here, _) | (Primary::Away(_), None) => return None,
        (Primary::Away(why), Some(_)) => {
            Err(OperationError::NoPrimary(format!("nothing was changed: {why}")))
        }
        (Primary::At(number, name), None) => {
            match ask(operations, (number, &name), operator, request, items).await {
                // This cluster's copy serves a reader who has got nothing yet.
                Err(OperationError::OutcomeUnknown(_) | OperationError::NotARequest(_)) => return None,
                result => result,
            }
        }
        (Primary::At(number, name), Some(audit)) => {
            let action = format!("{} (passed to {name})", audit.action);
            let act = match operations.audit.begin(operator, &action, Scope::Quorum).await {
                Ok(act) => act,
                Err(error) => return Some(Err(error)),
            };
            let result = ask(operations, (number, &name), operator, request, items).await;
            // The operator's next command may read this cluster's copy.
            operations.shared_settings().catch_up_with_primary().await;
            act.finish(result.as_ref().err()).await;
            result
        }
    })
}

async fn ask(
    operations: &Operations,
    (number, primary): (ClusterNumber, &str),
    operator: &Operator,
    request: &Request,
    items: &Items,
) -> Result<(), OperationError> {
    let name = operator.name.clone();
    let role = operator.role.to_string();
    let issued_unix_ms = operator.issued_unix_ms;
    let call = Parcel::new(
        &Forwarded::Request {
            name,
            role,
            issued_unix_ms,
            request: request.clone(),
            us_person: operator.us_person,
        },
        Bytes::new(),
    );
    let unknown = |why: String| {
        OperationError::OutcomeUnknown(format!(
            "the primary, {primary}, gave no answer ({why}), so the outcome is unknown: look again"
        ))
    };
    let deadline = clock::after(LEADER_TIMEOUT);
    let mut has_looked_for_leader = false;
    loop {
        let answer = operations.call_cluster(number, Topic::Admin, &call, ANSWER_TIMEOUT).await;
        let answer = match answer.map_err(|why| why.to_string()) {
            Ok(answer) => answer,
            Err(why) => match reason::unread_call(&why) {
                // An older node cannot say that it no longer leads, as after its drain.
                Some(_) if !std::mem::replace(&mut has_looked_for_leader, true) => {
                    operations.fleet().refresh(number).await;
                    continue;
                }
                Some(unread) => return Err(unread),
                None => return Err(unknown(why)),
            },
        };
        let error: Option<RequestError> = answer.head().map_err(unknown)?;
        if error.as_ref().is_some_and(|error| error.not_leader) && clock::now() < deadline {
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        for item in
            serde_json::Deserializer::from_slice(&answer.body).into_iter::<Value>().map_while(Result::ok)
        {
            send(items, item).await?;
        }
        return match error {
            None => Ok(()),
            Some(RequestError { not_leader: true, .. }) => {
                Err(OperationError::Unavailable(format!("the primary, {primary}, has no leader")))
            }
            Some(RequestError { text, unknown: true, .. }) => Err(OperationError::OutcomeUnknown(text)),
            Some(RequestError { text, .. }) => Err(OperationError::Refused(text)),
        };
    }
}

/// Adds entries to the activity of customers, which only the primary writes.
pub(super) async fn record_activity(
    operations: &Operations,
    service: &Arc<Service>,
    operator: &str,
    entries: Vec<ActivityEntry>,
) {
    let primary = if entries.is_empty() { Primary::Here } else { operations.primary().await };
    let Primary::At(number, _) = primary else {
        return record_activity_here(service, operator, entries).await;
    };
    let call = Parcel::new(&Forwarded::Activity { name: operator.into(), entries }, Bytes::new());
    if let Err(error) = operations.call_cluster(number, Topic::Admin, &call, ACTIVITY_TIMEOUT).await {
        let error = error.to_string();
        tracing::warn!(error, operator, "a change is in the audit log, but not in its customer's activity");
    }
}

/// Adds entries to the activity of the domains' customers. The change stands even if that fails.
pub(super) async fn record_activity_here(
    service: &Arc<Service>,
    operator: &str,
    entries: Vec<ActivityEntry>,
) {
    for (typed, text, topic) in entries {
        let Some(domain) = address::domain(&typed).ok().filter(|domain| service.has_owner(domain)) else {
            continue;
        };
        let recorded =
            async { service.operator_caller(operator).await?.record_for_owner(&domain, &text, topic).await };
        if let Err(error) = recorded.await {
            return tracing::warn!(%error, operator, "a change is in the audit log, but not in its customer's activity");
        }
    }
}
