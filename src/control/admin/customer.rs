//! Operators' requests about customers' accounts. They act as a marked superuser does.

use std::sync::Arc;

use holdfast_relay::tenancy::{ServiceError, ServiceResult, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::customers::{Caller, Service};
use crate::operations::error::OperationError;

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum CustomerRequest {
    /// Suspends a customer, or lifts that.
    Suspend {
        /// The customer's id, or a domain that it owns.
        customer: String,
        /// False to lift the suspension.
        suspends: bool,
    },
    /// Lists all customers' usage.
    Usage {
        /// The UTC month; the running one by default.
        month: Option<String>,
    },
}

/// Whether a customer is suspended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Standing {
    /// The customer's id.
    pub customer: String,
    /// The customer's name.
    pub name: String,
    /// The beginning of its suspension.
    pub suspended_since: Option<Timestamp>,
}

impl CustomerRequest {
    /// Returns its words in the audit log; `None` if it changes nothing.
    pub(super) fn recorded_as(&self) -> Option<String> {
        let CustomerRequest::Suspend { customer, suspends } = self else { return None };
        Some(format!("customer {} {}", if *suspends { "suspend" } else { "resume" }, customer.escape_debug()))
    }
}

async fn carry_out(caller: &Caller, request: &CustomerRequest) -> ServiceResult<Value> {
    match request {
        CustomerRequest::Suspend { customer, suspends } => {
            let info = caller.set_suspended(caller.customer_named(customer)?.as_str(), *suspends).await?;
            let (customer, name) = (info.id.to_string(), info.name);
            Ok(json!(Standing { customer, name, suspended_since: info.suspended_since }))
        }
        CustomerRequest::Usage { month } => Ok(json!(caller.all_usage(month.clone()).await?)),
    }
}

/// Answers a request of `operator`.
pub(super) async fn answer(
    service: &Arc<Service>,
    operator: &str,
    request: &CustomerRequest,
) -> Result<Value, OperationError> {
    let answered = async { carry_out(&service.operator_caller(operator).await?, request).await };
    answered.await.map_err(|error| match error {
        ServiceError::NotFound => {
            OperationError::NotFound("no customer has that id, or has proven that domain".into())
        }
        error => error.into(),
    })
}
