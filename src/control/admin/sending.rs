//! Operators' requests about customers' outgoing mail. They act as a marked superuser does.

use std::sync::Arc;

use holdfast_tenancy::sending::credential::SendingCredential;
use holdfast_tenancy::sending::settings::SendingLimits;
use holdfast_tenancy::sending::suspension::Suspension;
use holdfast_tenancy::{ServiceError, ServiceResult, Timestamp, Version};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::customers::sending::suspensions::LimitsUpdate;
use crate::customers::{Caller, Service};
use crate::operations::error::OperationError;

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum SendingRequest {
    /// Lists the cases.
    List,
    /// Approves a network.
    Approve {
        /// The id of its case.
        id: String,
    },
    /// Resumes a sender.
    Resume {
        /// The id of its case.
        id: String,
    },
    /// Reads a customer's limits, after any changes.
    Limits {
        /// The customer's id, or a domain that it owns.
        customer: String,
        /// The changes.
        update: LimitsUpdate,
    },
}

/// A reached limit, or a network that awaits approval.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Case {
    /// The id of the suspension or of the credential.
    pub id: String,
    /// The customer's id.
    pub customer: String,
    /// The customer's name.
    pub customer_name: String,
    /// The credential's id.
    pub credential: String,
    /// The beginning.
    pub since: Timestamp,
    /// The end, if it ends by itself.
    pub until: Option<Timestamp>,
    /// The matter, for people.
    pub text: String,
}

/// All that stops customers' outgoing mail.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cases {
    /// The reached limits.
    pub suspensions: Vec<Case>,
    /// The networks that await approval.
    pub networks: Vec<Case>,
}

impl SendingRequest {
    /// Returns its words in the audit log; `None` if it changes nothing.
    pub(super) fn recorded_as(&self) -> Option<String> {
        match self {
            SendingRequest::List => None,
            SendingRequest::Approve { id } => Some(format!("sending approve {}", id.escape_debug())),
            SendingRequest::Resume { id } => Some(format!("sending resume {}", id.escape_debug())),
            SendingRequest::Limits { customer, update } => {
                let values = SendingLimits::NAMES.iter().zip(update.values());
                let flags: String = values
                    .filter_map(|((name, _), it)| Some(format!(" --{} {}", name.replace('_', "-"), it?)))
                    .collect();
                (!flags.is_empty()).then(|| format!("sending limits {}{flags}", customer.escape_debug()))
            }
        }
    }
}

fn cases(caller: &Caller) -> ServiceResult<Cases> {
    let suspension = |(customer_name, it): (String, Suspension)| {
        let id = it.id();
        let text = it.reason();
        let account = it.excess.account;
        Case {
            id,
            customer: account.customer,
            customer_name,
            credential: account.credential,
            since: it.since,
            until: it.until,
            text,
        }
    };
    let network = |(customer_name, it): (String, SendingCredential)| {
        let id = it.id.to_string();
        let text = format!("\"{}\" wants to send from {}.", it.name, it.networks.join(", "));
        Case {
            credential: id.clone(),
            id,
            customer: it.customer.to_string(),
            customer_name,
            since: it.created_at,
            until: None,
            text,
        }
    };
    Ok(Cases {
        suspensions: caller.all_suspensions()?.into_iter().map(suspension).collect(),
        networks: caller.unapproved_networks()?.into_iter().map(network).collect(),
    })
}

async fn carry_out(caller: &Caller, request: &SendingRequest) -> ServiceResult<Value> {
    let find = |all: Vec<Case>, id: &str| {
        all.into_iter().find(|case| case.id == id.trim()).ok_or(ServiceError::NotFound)
    };
    match request {
        SendingRequest::List => Ok(json!(cases(caller)?)),
        SendingRequest::Approve { id } => {
            let case = find(cases(caller)?.networks, id)?;
            caller.approve_credential(&case.customer, &case.id).await.map(|_| json!(case))
        }
        SendingRequest::Resume { id } => {
            let case = find(cases(caller)?.suspensions, id)?;
            caller.resume_sender(&case.customer, &case.id).await.map(|()| json!(case))
        }
        SendingRequest::Limits { customer, update } => {
            let id = caller.customer_named(customer)?;
            let any = Version("*".into());
            Ok(json!(caller.set_sending_limits(id.as_str(), update.values(), Some(&any)).await?.value))
        }
    }
}

/// Answers a request of `operator`.
pub(super) async fn answer(
    service: &Arc<Service>,
    operator: &str,
    request: &SendingRequest,
) -> Result<Value, OperationError> {
    let answered = async { carry_out(&service.operator_caller(operator).await?, request).await };
    answered.await.map_err(|error| match (error, request) {
        (ServiceError::NotFound, SendingRequest::Limits { .. }) => {
            OperationError::NotFound("no customer has that id, or has proven that domain".into())
        }
        (ServiceError::NotFound, _) => {
            OperationError::NotFound("nothing of that kind has this id; see `holdfast sending list`".into())
        }
        (error, _) => error.into(),
    })
}
