//! The operations on the cluster's membership and leadership.

use holdfast_base::tls::operator::Role;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::answers::members::{JoinItem, Location, MemberRemoved, MemberUpdated, Transferred};
use super::audit_words::flags;
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::{Scope, changes};
use crate::operations::members::{MemberUpdate, NewMember};

/// Brings a node into the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct AddMember(pub NewMember);

impl Operation for AddMember {
    type Answer = JoinItem;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Leader,
            audit: Some(Audit::new(
                Scope::Quorum,
                format!("cluster add {}{}", self.0.id, flags(&json!(self), "id")),
            )),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let cluster = &context.operations.cluster;
        let id = self.0.id;
        let was = cluster.members();
        let progress = |at: u64, of: u64| answer.offer(JoinItem::Progress { id, at, of });
        let result = context.operations.add_member(self.0, &progress).await;
        // One that stays a learner is recorded too.
        context.record(changes::member(id, was.get(&id), cluster.members().get(&id)));
        result?;
        answer.end(JoinItem::Added { added: id }).await
    }
}

/// Changes a member's labels or addresses.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct UpdateMember(pub MemberUpdate);

impl Operation for UpdateMember {
    type Answer = MemberUpdated;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Leader,
            audit: Some(Audit::new(
                Scope::Quorum,
                format!("cluster update {}{}", self.0.id, flags(&json!(self), "id")),
            )),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let updated = self.0.id;
        let [was, now] = context.operations.update_member(self.0).await?;
        context.record(changes::member(updated, Some(&was), Some(&now)));
        answer.end(MemberUpdated { updated, was: Location::from(was), now: Location::from(now) }).await
    }
}

/// Takes a node out of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RemoveMember {
    /// Its id.
    pub id: u64,
    /// Removes the node even if too few nodes would answer to take mail.
    pub force: bool,
}

impl Operation for RemoveMember {
    type Answer = MemberRemoved;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Leader,
            audit: Some(Audit::new(
                Scope::Quorum,
                format!("cluster remove {}{}", self.id, flags(&json!(self), "id")),
            )),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let RemoveMember { id, force } = self;
        let cluster = &context.operations.cluster;
        let was = cluster.members();
        let result = context.operations.remove_member(id, force).await;
        // A removal that ends with a warning is recorded too.
        context.record(changes::member(id, was.get(&id), cluster.members().get(&id)));
        result?;
        answer.end(MemberRemoved { removed: id }).await
    }
}

/// Hands leadership over.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct TransferLeadership {
    /// The next leader; by default the node with the longest log.
    pub to: Option<u64>,
}

impl Operation for TransferLeadership {
    type Answer = Transferred;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Leader,
            audit: Some(Audit::new(Scope::Leader, format!("cluster transfer{}", flags(&json!(self), "")))),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let own = context.operations.cluster.id();
        let leader = context.operations.transfer_leadership(self.to).await?;
        context.record((leader != own).then(|| format!("leader: {own} -> {leader}")));
        answer.end(Transferred { leader }).await
    }
}
