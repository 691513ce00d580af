//! The operations on customers' outgoing mail. They act as a marked superuser does.

use holdfast_tenancy::sending::credential::SendingCredential;
use holdfast_tenancy::sending::settings::SendingLimits;
use holdfast_tenancy::sending::suspension::Suspension;
use holdfast_tenancy::{ServiceResult, Timestamp, Version};
use serde::{Deserialize, Serialize};

use super::customer::{change, of_customer};
use super::operation::{Answer, Context, Operation, Outcome, Policy, RunsOn};
use crate::customers::Caller;
use crate::customers::sending::suspensions::LimitsUpdate;
use crate::operations::error::OperationError;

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

/// Lists the reached limits, and the networks that await approval.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ListCases {}

impl Operation for ListCases {
    type Answer = Cases;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Primary)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(cases(&context.caller().await?)?).await
    }
}

/// Approves a network.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ApproveNetwork {
    /// The id of its case.
    pub id: String,
}

impl Operation for ApproveNetwork {
    type Answer = Case;

    fn policy(&self) -> Policy {
        change(format!("sending approve {}", self.id.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let case = find(cases(&caller)?.networks, &self.id)?;
        caller.approve_credential(&case.customer, &case.id).await?;
        answer.end(case).await
    }
}

/// Resumes a sender.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ResumeSender {
    /// The id of its case.
    pub id: String,
}

impl Operation for ResumeSender {
    type Answer = Case;

    fn policy(&self) -> Policy {
        change(format!("sending resume {}", self.id.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let case = find(cases(&caller)?.suspensions, &self.id)?;
        caller.resume_sender(&case.customer, &case.id).await?;
        answer.end(case).await
    }
}

/// Reads a customer's limits, after any changes.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetLimits {
    /// The customer's id, or a domain that it owns.
    pub customer: String,
    /// The changes.
    pub update: LimitsUpdate,
}

impl Operation for SetLimits {
    type Answer = SendingLimits;

    fn policy(&self) -> Policy {
        let values = SendingLimits::NAMES.iter().zip(self.update.values());
        let flags: String = values
            .filter_map(|((name, _), it)| Some(format!(" --{} {}", name.replace('_', "-"), it?)))
            .collect();
        if flags.is_empty() {
            return Policy::reading(RunsOn::Primary);
        }
        change(format!("sending limits {}{flags}", self.customer.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let id = of_customer(caller.customer_named(&self.customer))?;
        let any = Version("*".into());
        let limits = caller.set_sending_limits(id.as_str(), self.update.values(), Some(&any)).await;
        answer.end(of_customer(limits)?.value).await
    }
}

fn find(all: Vec<Case>, id: &str) -> Result<Case, OperationError> {
    let unknown =
        || OperationError::NotFound("nothing of that kind has this id; see `holdfast sending list`".into());
    all.into_iter().find(|case| case.id == id.trim()).ok_or_else(unknown)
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
