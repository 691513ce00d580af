//! The operations that describe, drain or resume one node.

use holdfast_base::tls::operator::Role;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::answers::members::{DrainItem, NodeSettings, Resumed};
use super::answers::status::Status;
use super::audit_words::flags;
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::cluster_status::PeerView;
use crate::operations::drain::DrainProgress;

/// Reports the cluster's status, as the node that is asked sees it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ShowStatus {}

impl Operation for ShowStatus {
    type Answer = Status;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(Status::from(&context.operations.status().await)).await
    }
}

/// Reports a node's own view of its peers. A member's certificate may ask for it too.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ShowPeers {}

impl Operation for ShowPeers {
    type Answer = PeerView;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.peer_view().await).await
    }
}

/// Reports the settings in effect. They name the files of keys and passwords, and hold none.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ShowSettings {}

impl Operation for ShowSettings {
    type Answer = NodeSettings;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let facts = context.operations.facts.get();
        let dir = facts.dir.to_string_lossy().into_owned();
        answer
            .end(NodeSettings { node: context.operations.cluster.id(), dir, text: facts.text.clone() })
            .await
    }
}

/// Makes the node that is asked refuse clients and give up leadership.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct DrainNode {
    /// Drains the node even if the others could not take mail without it, or it would not start again.
    pub force: bool,
}

impl Operation for DrainNode {
    type Answer = DrainItem;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::AnyNode,
            audit: Some(Audit::new(Scope::Node, format!("node drain{}", flags(&json!(self), "")))),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let id = context.operations.cluster.id();
        let progress = |DrainProgress { sessions, leads }| {
            answer.offer(DrainItem::Progress { id, sessions, leads });
        };
        context.operations.drain(self.force, &progress).await?;
        answer.end(DrainItem::Drained { drained: id }).await
    }
}

/// Ends the drain of the node that is asked.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ResumeNode {}

impl Operation for ResumeNode {
    type Answer = Resumed;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::AnyNode,
            audit: Some(Audit::new(Scope::Node, "node resume")),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        context.operations.resume()?;
        answer.end(Resumed { resumed: context.operations.cluster.id() }).await
    }
}
