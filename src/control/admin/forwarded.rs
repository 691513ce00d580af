//! Answers, at the fleet's primary, the operators' requests that a replica has passed on.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_base::sync::lock;
use holdfast_base::tls::operator::Operator;
use serde_json::Value;
use tokio::sync::mpsc;

use super::api::RequestError;
use super::dispatch;
use super::forward::{Forwarded, record_activity_here};
use crate::customers::Service;
use crate::operations::Operations;
use crate::operations::error::OperationError;
use crate::operations::fleet_call::Parcel;

/// Answers a call.
///
/// # Errors
/// If it is of another version, or not about settings.
pub async fn answer(operations: &Operations, service: &Arc<Service>, call: Parcel) -> Result<Parcel, String> {
    let (operator, request) = match call.head()? {
        Forwarded::Request { name, role, issued_unix_ms, us_person, request } => {
            (Operator { name, role: role.parse()?, issued_unix_ms, us_person }, request)
        }
        Forwarded::Activity { name, entries } => {
            Box::pin(record_activity_here(service, &name, entries)).await;
            return Ok(Parcel::new(&(), Bytes::new()));
        }
    };
    if !request.policy().runs_on.is_primary() {
        return Err("another cluster may pass on only requests about settings".into());
    }
    let (sender, mut items) = mpsc::channel::<Value>(256);
    let answered = async move {
        // Two clusters that each take the other for the primary must not pass a request back and forth.
        if lock(&operations.queue).is_replica() {
            return Err(OperationError::NoPrimary("the primary has just changed: try again".into()));
        }
        Box::pin(dispatch::answer(operations, service, &operator, request, &sender)).await
    };
    let mut lines = Vec::new();
    let collected = async {
        while let Some(item) = items.recv().await {
            lines.extend(format!("{item}\n").into_bytes());
        }
    };
    let (result, ()) = tokio::join!(answered, collected);
    Ok(Parcel::new(&result.err().map(RequestError::from), lines.into()))
}
