//! The requests of log stores, and operators' requests about logs and evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::tls::operator::Role;
use holdfast_events::trace::rows::tail::Cursor;
use holdfast_tenancy::{ServiceError, ServiceResult};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::customers::evidence::files::EvidenceDays;
use crate::customers::evidence::statements::Statements;
use crate::customers::logs::stores::RetentionStep;
use crate::operations::audit_recorder::Scope;
use crate::operations::error::OperationError;
use crate::operations::log_stores::protocol::{ManifestHead, Order, StoreQuestion, StoreReport};
use crate::operations::log_stores::supply::ActsCursor;

const ORDER_TIMEOUT: Duration = Duration::from_secs(50);

/// A request about logs. A store is known by the name in its certificate.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", content = "with", rename_all = "snake_case")]
pub enum LogsRequest {
    /// A store asks for this node's journal.
    Tail([Cursor; 2]),
    /// A store asks for the audit log and the activity.
    Acts(ActsCursor),
    /// A store reports and takes its questions; with true it waits for some.
    Call(StoreReport, bool),
    /// A store sends a part of its answer to this serial; with true the last.
    Answer(u64, String, bool),
    /// A store of this cluster asks for its policy, and anchors any new manifest.
    Policy(String, Option<ManifestHead>),
    /// Lists the stores.
    Status,
    /// Passes an order to a store.
    Order(String, Order),
    /// Takes a store off the roster.
    Forget(String),
    /// Lists the customers that have a retention of their own.
    Retentions,
    /// Takes a step for a customer.
    Retention(String, RetentionStep),
    /// Replaces the operator's statements.
    Statements(Statements),
    /// Makes the evidence for a customer, or for the whole service.
    Evidence(Option<String>, EvidenceDays),
}

/// The answer to a store's call.
#[derive(Debug, Serialize, Deserialize)]
pub struct Called {
    /// The node's clock.
    pub now: holdfast_events::trace::statement::Time,
    /// The admin address of each member.
    pub members: BTreeMap<u64, String>,
    /// The questions, with their serials.
    pub questions: Vec<(u64, StoreQuestion)>,
}

impl Operation for LogsRequest {
    type Answer = Value;

    fn policy(&self) -> Policy {
        let (role, runs_on, activity) = match self {
            Self::Tail(_) | Self::Acts(_) | Self::Call(..) | Self::Answer(..) => {
                (Role::Logs, RunsOn::AnyNode, Activity::None)
            }
            Self::Policy(..) => (Role::Logs, RunsOn::Primary, Activity::None),
            Self::Status => (Role::Read, RunsOn::AnyNode, Activity::None),
            Self::Order(..) => (Role::Admin, RunsOn::AnyNode, Activity::None),
            Self::Retentions | Self::Retention(_, RetentionStep::Show) => {
                (Role::Read, RunsOn::Primary, Activity::None)
            }
            Self::Forget(_) | Self::Retention(..) | Self::Statements(_) | Self::Evidence(..) => {
                (Role::Admin, RunsOn::Primary, Activity::ByCaller)
            }
        };
        let audit = self.recorded_as().map(|action| Audit::new(Scope::Quorum, action));
        Policy { role, runs_on, audit, activity }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(self.carry_out(context).await?).await
    }
}

impl LogsRequest {
    /// Returns its words in the audit log, if it changes something.
    fn recorded_as(&self) -> Option<String> {
        let words = match self {
            Self::Policy(_, Some(head)) => format!("manifest {} {}", head.number, head.sha256),
            Self::Forget(store) => format!("forget {store}"),
            Self::Statements(_) => "statements".into(),
            Self::Retention(customer, step) => match step {
                RetentionStep::Show => return None,
                RetentionStep::Update(it) => {
                    let flag = |is: Option<bool>, words: [&'static str; 2]| {
                        is.map_or("", |it| words[usize::from(it)])
                    };
                    let days = it.days.map(|days| format!(" --days {days}")).unwrap_or_default();
                    format!(
                        "retention {customer}{days}{}{}",
                        flag(it.legal_hold, [" --lift-hold", " --hold"]),
                        flag(it.leaving, [" --stay", " --leave"])
                    )
                }
                RetentionStep::Export(to) => format!("export {customer} --to {to}"),
                RetentionStep::Exported(sha256) => format!("export {customer} wrote {sha256}"),
                RetentionStep::Destroy(force) => {
                    format!("destroy {customer}{}", if *force { " --without-export" } else { "" })
                }
            },
            Self::Tail(_) | Self::Acts(_) | Self::Call(..) | Self::Answer(..) | Self::Policy(_, None) => {
                return None;
            }
            Self::Status | Self::Order(..) | Self::Retentions | Self::Evidence(..) => return None,
        };
        Some(format!("logs {}", words.escape_debug()))
    }

    async fn carry_out(self, context: &Context<'_>) -> Result<Value, OperationError> {
        let Context { operations, service, operator, .. } = *context;
        let name = operator.name.as_str();
        let caller = || context.caller();
        Ok(match self {
            Self::Tail(cursors) => json!(operations.tail(cursors).await?),
            Self::Acts(cursor) => {
                Box::pin(service.note_fetched(name, &cursor)).await;
                json!(operations.acts_after(cursor).await?)
            }
            Self::Call(report, waits) => {
                let questions = operations.stores.take_call(name, report, waits).await;
                json!(Called {
                    now: holdfast_base::clock::wall().into(),
                    members: operations
                        .cluster
                        .members()
                        .into_iter()
                        .map(|(id, it)| (id, it.admin))
                        .collect(),
                    questions
                })
            }
            Self::Answer(serial, part, is_last) => {
                json!(operations.stores.take_answer(name, serial, &part, is_last))
            }
            Self::Policy(cluster, head) => json!(service.store_policy(name, &cluster, head.as_ref()).await?),
            Self::Status => json!(operations.log_stores()),
            Self::Order(store, order) => operations
                .stores
                .ask(&store, &StoreQuestion::Order(order), ORDER_TIMEOUT)
                .await
                .map_err(|why| OperationError::Refused(why.to_string()))?,
            Self::Forget(store) => json!(caller().await?.forget_store(&store).await?),
            Self::Retentions => json!(caller().await?.retentions()?),
            Self::Retention(customer, step) => {
                json!(known(Box::pin(caller().await?.retention_step(&customer, &step)).await)?)
            }
            Self::Statements(all) => json!(caller().await?.set_statements(&all).await?),
            Self::Evidence(customer, days) => {
                let caller = caller().await?;
                let id = known(customer.map(|it| caller.customer_named(&it)).transpose())?;
                json!(
                    caller
                        .sign_evidence(caller.evidence(id.as_ref().map(|it| it.as_str()), &days).await?)
                        .await?
                )
            }
        })
    }
}

fn known<T>(result: ServiceResult<T>) -> Result<T, OperationError> {
    result.map_err(|error| match error {
        ServiceError::NotFound => OperationError::NotFound(
            "no customer has that id or proven domain; `holdfast logs retention` lists those who have left"
                .into(),
        ),
        error => error.into(),
    })
}
