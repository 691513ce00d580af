//! Requests for the control panel.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::operations::error::OperationError;
use crate::operations::service::Service;
use crate::service::{Role, ServiceError};

/// Invites a member of staff in the name of `operator`.
pub(super) async fn invite(
    service: &Arc<Service>,
    operator: &str,
    address: &str,
    superuser: bool,
    us_person: bool,
) -> Result<Value, OperationError> {
    if service.settings().url.is_empty() {
        let remedy =
            "the node that answered has no panel: set `listen` in [panel] of its node file, and restart it";
        return Err(OperationError::Refused(remedy.into()));
    }
    let unknown = || OperationError::OutcomeUnknown("the outcome is unknown: repeat the command".into());
    let role = if superuser { Role::Superuser } else { Role::Support };
    let invited =
        async { service.operator_caller(operator).await?.invite_staff(address, role, us_person).await };
    let (invitation, reset) = invited.await.map_err(|error| match error {
        ServiceError::Invalid(_) => {
            OperationError::Invalid(format!("{address:?} is not an address like oncall@example.com"))
        }
        ServiceError::Unavailable(_) if error == ServiceError::from(unknown()) => unknown(),
        ServiceError::Unavailable(text) => OperationError::Incomplete(text),
        other => OperationError::Refused(other.to_string()),
    })?;
    Ok(json!({
        "address": invitation.person.address,
        "role": role,
        "us_person": us_person,
        "reset": reset,
        "link": invitation.link,
        "expires_at": invitation.expires_at,
    }))
}
