//! Requests about members, and about the files of the node that is asked.

use holdfast_base::tls::operator::Operator;
use serde::{Deserialize, Serialize};

use super::answers::members::{JoinItem, Location, MemberRemoved, MemberUpdated, NodeSettings};
use super::items::{Items, offer, send};
use crate::operations::Operations;
use crate::operations::audit_recorder::{Act, changes};
use crate::operations::error::OperationError;
use crate::operations::members::{MemberUpdate, NewMember};

/// A request of this topic.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum NodeRequest {
    /// Reports the settings in effect. They name the files of keys and passwords, and hold none.
    Settings,
}

/// Carries out one request.
pub(super) async fn answer(
    operations: &Operations,
    _operator: &Operator,
    _act: Option<&Act>,
    request: NodeRequest,
    items: &Items,
) -> Result<(), OperationError> {
    match request {
        NodeRequest::Settings => {
            let facts = operations.facts.get();
            let dir = facts.dir.to_string_lossy().into_owned();
            send(items, NodeSettings { node: operations.cluster.id(), dir, text: facts.text.clone() }).await
        }
    }
}

/// Adds a member. One that stays a learner is recorded too.
pub(super) async fn add_member(
    operations: &Operations,
    act: &Act,
    new: NewMember,
    items: &Items,
) -> Result<JoinItem, OperationError> {
    let id = new.id;
    let was = operations.cluster.members();
    let progress = |at: u64, of: u64| offer(items, JoinItem::Progress { id, at, of });
    let result = operations.add_member(new, &progress).await;
    act.set_changes(changes::member(id, was.get(&id), operations.cluster.members().get(&id)));
    result.map(|()| JoinItem::Added { added: id })
}

/// Changes a member's addresses or labels.
pub(super) async fn update_member(
    operations: &Operations,
    act: &Act,
    update: MemberUpdate,
) -> Result<MemberUpdated, OperationError> {
    let updated = update.id;
    let [was, now] = operations.update_member(update).await?;
    act.set_changes(changes::member(updated, Some(&was), Some(&now)));
    Ok(MemberUpdated { updated, was: Location::from(was), now: Location::from(now) })
}

/// Removes a member. A removal that ends with a warning is recorded too.
pub(super) async fn remove_member(
    operations: &Operations,
    act: &Act,
    id: u64,
    force: bool,
) -> Result<MemberRemoved, OperationError> {
    let was = operations.cluster.members();
    let result = operations.remove_member(id, force).await;
    act.set_changes(changes::member(id, was.get(&id), operations.cluster.members().get(&id)));
    result.map(|()| MemberRemoved { removed: id })
}
