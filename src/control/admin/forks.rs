//! Shows the reports of forks of the history, and takes an operator's acknowledgment.

use holdfast_base::sync::lock;
use holdfast_base::tls::operator::Role;
use holdfast_cluster::Fence;
use holdfast_core::queue::Command;
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::tables::forks::{ForkReport, ForkStep};
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::error::OperationError;

/// `cluster forks`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ListForks {
    /// The id of a report to acknowledge first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledge: Option<String>,
}

/// The reports, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ForkList {
    /// Each with its id.
    pub forks: Vec<ListedFork>,
}

/// One report.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ListedFork {
    /// Its id, which is also in the name of the old log's folder.
    pub id: String,
    /// True if the node's mail is not saved. Only the node and the time of the report then count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unsaved: bool,
    /// Its content.
    #[serde(flatten)]
    pub report: ForkReport,
}

impl Operation for ListForks {
    type Answer = ForkList;

    fn policy(&self) -> Policy {
        let action = self.acknowledge.as_ref().map(|id| format!("cluster forks --acknowledge {id}"));
        Policy {
            // The lost changes name customers' people.
            role: Role::Admin,
            runs_on: RunsOn::Leader,
            audit: action.map(|action| Audit::new(Scope::Quorum, action)),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let operations = context.operations;
        let list = || {
            let queue = lock(&operations.queue);
            let listed = |(id, report): (u64, &ForkReport)| ListedFork {
                id: format!("{id:016x}"),
                unsaved: report.is_sighting(id),
                report: report.clone(),
            };
            let mut forks = Vec::from_iter(queue.forks().reports().map(listed));
            forks.sort_by_key(|it| it.report.reported_unix_s);
            forks
        };
        if let Some(id) = &self.acknowledge {
            let unknown = || {
                OperationError::Invalid(format!(
                    "no report has the id {id}; `holdfast cluster forks` lists them"
                ))
            };
            let number = u64::from_str_radix(id, 16).map_err(|_| unknown())?;
            if !lock(&operations.queue).forks().reports().any(|(known, _)| known == number) {
                return Err(unknown());
            }
            let step = ForkStep::Acknowledge(number, context.operator.name.clone());
            if operations.propose(Command::Fork { step }, Fence::Any).await?.0 != Some(CommandResult::Done) {
                return Err(unknown());
            }
        }
        answer.end(ForkList { forks: list() }).await
    }
}
