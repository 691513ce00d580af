//! The steps of a failover drill. Each is answered by one item; customers' mail comes in pages.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_base::tls::operator::Role;
use holdfast_core::queue::drill_domain;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::answers::drill::DrillsEnded;
use super::answers::status::Status;
use super::items::{Items, send};
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::Operations;
use crate::operations::audit_recorder::{Act, Scope};
use crate::operations::drill::record::DrillRecord;
use crate::operations::drill::state::{Fault, FaultAction};
use crate::operations::error::OperationError;

/// Pause between the null items that keep the client waiting for a long answer.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// A request for failover drills.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct DrillRequest {
    /// The drill's secret, which proves that the request comes from its command.
    pub secret: String,
    /// The step to take.
    pub action: DrillAction,
}

/// One step of a drill.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum DrillAction {
    /// Lists the members.
    Survey,
    /// Checks that the cluster can bear the loss of each of these sets of nodes.
    CheckCluster(Vec<BTreeSet<u64>>),
    /// Begins the drill of this name, with its sink at this address.
    Begin(String, SocketAddr),
    /// Reads this node's state, and keeps the drill alive.
    Poll,
    /// Checks that this node reaches the sink and could cause the fault.
    CheckNode(Option<Fault>),
    /// Arms a fault that lasts so many milliseconds at most.
    Arm(Fault, u64),
    /// Lists the fleet's clusters, and checks that this one could bear the loss of another.
    ViewFleet,
    /// Takes over the datacenter of this name, which the drill has crashed.
    TakeOver(String),
    /// Counts the drill's waiting messages.
    Count,
    /// Searches for the drill's bodies in the files of the last so many milliseconds.
    Search(u64),
    /// Lists what happened to customers' mail on this node in the last so many milliseconds.
    Mail(u64),
    /// Ends this drill.
    End,
    /// Ends any drill.
    Clean,
    /// Keeps a drill's verdict for the panel.
    Record(DrillRecord),
}

impl Operation for DrillRequest {
    type Answer = Value;

    fn policy(&self) -> Policy {
        use DrillAction::{CheckCluster, CheckNode, Count, Mail, Poll, Search, Survey, ViewFleet};
        let id = drill_domain::id(&self.secret);
        let action = match &self.action {
            Survey | CheckCluster(_) | Poll | CheckNode(_) | Count | Search(_) | Mail(_) | ViewFleet => {
                return Policy::reading(RunsOn::AnyNode);
            }
            DrillAction::Begin(name, sink) => format!("drill {name} --sink {sink} (drill {id})"),
            DrillAction::Arm(fault, _) => format!("drill {id}: fault {}", fault.word()),
            DrillAction::TakeOver(name) => format!("drill {id}: fleet take-over {}", name.escape_debug()),
            DrillAction::End => format!("drill {id}: end"),
            DrillAction::Clean => "drill clean".into(),
            DrillAction::Record(record) => {
                format!("drill {}: verdict {}", record.drill, json!(record.verdict))
            }
        };
        // It needs no quorum, because it may be the means to get one back.
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::AnyNode,
            audit: Some(Audit::new(Scope::Node, action)),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let mut result = Box::pin(result_of(context.operations, context.act, self, context.items));
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut result).await {
                Ok(result) => return answer.send(result?).await,
                Err(_) => answer.send(Value::Null).await?,
            }
        }
    }
}

async fn result_of(
    operations: &Operations,
    act: Option<&Act>,
    request: DrillRequest,
    items: &Items,
) -> Result<Value, OperationError> {
    let secret = &request.secret;
    let id = drill_domain::id(&request.secret);
    let done = |()| Value::Null;
    match request.action {
        DrillAction::Survey => Ok(json!(operations.survey().await)),
        DrillAction::CheckCluster(losses) => check_cluster(operations, &losses).await.map(done),
        DrillAction::Begin(_, sink) => operations.begin_drill(secret, sink).await.map(done),
        DrillAction::Poll => Ok(json!(operations.poll_drill(secret))),
        DrillAction::CheckNode(fault) => {
            operations.order_fault(secret, FaultAction::Check(fault)).await.map(done)
        }
        DrillAction::Arm(fault, ms) => {
            operations.order_fault(secret, FaultAction::Arm(fault, Duration::from_millis(ms))).await.map(done)
        }
        DrillAction::Record(record) => operations.record_drill(&record).await.map(done),
        DrillAction::ViewFleet => Ok(json!(operations.view_fleet()?)),
        DrillAction::TakeOver(name) => Ok(json!(operations.take_over_for_drill(secret, &name).await?)),
        DrillAction::Count => Ok(json!(operations.count_drill_mail(secret).await?)),
        DrillAction::Search(ms) => {
            Ok(json!(operations.search_drill_bodies(&id, Duration::from_millis(ms)).await?))
        }
        DrillAction::Mail(ms) => {
            let mail = operations.list_customer_mail(secret, Duration::from_millis(ms)).await?;
            for page in mail.pages() {
                send(items, page).await?;
            }
            Ok(Value::Null)
        }
        DrillAction::End | DrillAction::Clean => {
            let only = (request.action == DrillAction::End).then_some(id.as_str());
            let (drills, removed) = operations.end_drill(only, Act::required(act)?).await?;
            Ok(json!(DrillsEnded { drills, removed }))
        }
    }
}

/// Checks that all members are well, and that the cluster can bear each of `losses` in turn.
async fn check_cluster(operations: &Operations, losses: &[BTreeSet<u64>]) -> Result<(), OperationError> {
    operations.require_no_drill()?;
    let status = Status::from(&operations.status().await);
    // A drill may wipe the disk that has the only good copy.
    let damaged = status.nodes.iter().find(|node| node.scrub.as_ref().is_some_and(|it| it.to_mend > 0));
    let damage = damaged.map(|node| format!("node {} has damaged data to repair", node.id));
    if let Some(why) = status.why_no_stop(None).or(damage) {
        return Err(OperationError::Refused(format!(
            "{why}; a drill needs every node: see `holdfast status`"
        )));
    }
    operations.check_losses(losses).await
}
