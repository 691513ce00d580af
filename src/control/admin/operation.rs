//! An operator's operation is one type: its arguments, its answer, its [`Policy`] and its body.
//!
//! Nothing here has a default, so an operation does not compile until it states all of them.
//! `api.rs` gives it its name on the wire, and `dispatch.rs` enforces the policy.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_base::tls::operator::{Operator, Role};
use holdfast_tenancy::ServiceResult;
use holdfast_tenancy::activity::Topic;
use serde::Serialize;
use serde_json::json;

use super::items::{Items, JsonSink, offer, send};
use crate::customers::{Caller, Service};
use crate::operations::audit_recorder::{Act, Scope, without_local_parts};
use crate::operations::error::OperationError;
use crate::operations::{Operations, Sink};

/// Pause between the items that keep the operator's connection open during a long step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The end of an operation, whose results have gone out through its [`Answer`].
pub type Outcome = Result<(), OperationError>;

/// Something that an operator can ask of a node.
pub trait Operation: Send + Sized {
    /// The type of the items that answer it.
    type Answer: Serialize + Send;

    /// States who may ask for it, where it runs, and where it is recorded.
    fn policy(&self) -> Policy;

    /// Carries it out. The operator has the role, and the audit entry is begun.
    fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> impl Future<Output = Outcome> + Send;
}

/// The rules for one request.
pub struct Policy {
    /// The lowest role that may send it.
    pub role: Role,
    /// The node that answers it.
    pub runs_on: RunsOn,
    /// Its entry in the audit log. One without an entry counts as a read, which a client may repeat.
    pub audit: Option<Audit>,
    /// Its entries in customers' activity.
    pub activity: Activity,
}

impl Policy {
    /// Returns the policy of a request that any reader may send, and that changes nothing.
    pub fn reading(runs_on: RunsOn) -> Policy {
        Policy { role: Role::Read, runs_on, audit: None, activity: Activity::None }
    }
}

/// The node that answers a request, unless the command names one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunsOn {
    /// Any node of the cluster.
    AnyNode,
    /// The cluster's leader.
    Leader,
    /// Any node. In a fleet, it passes the request on to the primary.
    Primary,
    /// The leader. In a fleet, it passes the request on to the primary.
    PrimarysLeader,
}

impl RunsOn {
    pub(super) fn is_primary(self) -> bool {
        matches!(self, RunsOn::Primary | RunsOn::PrimarysLeader)
    }
}

/// An entry of the audit log.
pub struct Audit {
    pub(super) scope: Scope,
    pub(super) action: String,
}

impl Audit {
    /// Makes an entry. `action` is the request in the words of the command line. Addresses are masked.
    pub fn new(scope: Scope, action: impl AsRef<str>) -> Audit {
        Audit { scope, action: without_local_parts(action.as_ref()) }
    }

    /// Makes an entry that keeps its address, because it must say who was given access.
    pub fn naming_person(scope: Scope, action: String) -> Audit {
        Audit { scope, action }
    }
}

/// A domain as it was typed, and the words and the topic for its customer, if it has one.
pub type ActivityEntry = (String, String, Topic);

/// What customers learn of an operation.
pub enum Activity {
    /// Nothing, because it changes nothing of a customer's.
    None,
    /// It acts through `Context::caller`, whose transactions write their own entries.
    ByCaller,
    /// These entries, once it has succeeded.
    Entries(Vec<ActivityEntry>),
}

impl Activity {
    /// Returns one entry for the customer of `domain`.
    pub fn of(domain: &str, text: impl Into<String>, topic: Topic) -> Activity {
        Activity::Entries(vec![(domain.into(), text.into(), topic)])
    }
}

/// The node and the operator, as an operation's body sees them.
pub struct Context<'a> {
    pub(super) operations: &'a Operations,
    pub(super) service: &'a Arc<Service>,
    pub(super) operator: &'a Operator,
    /// The begun audit entry, if the policy has one.
    pub(super) act: Option<&'a Act>,
    pub(super) items: &'a Items,
}

impl Context<'_> {
    /// Returns the operator as a caller of customers' services, with the rights of a marked superuser.
    pub(super) async fn caller(&self) -> ServiceResult<Caller> {
        self.service.operator_caller(&self.operator.name).await
    }

    /// Adds the old and new values to the audit entry.
    pub(super) fn record(&self, changes: Option<String>) {
        if let Some(act) = self.act {
            act.set_changes(changes);
        }
    }
}

/// The way back to the operator. It takes only the type that the client reads.
pub struct Answer<'a, O>(&'a Items, PhantomData<fn(O)>);

impl<'a, O: Operation> Answer<'a, O> {
    /// Sends one of several items. Fails if the operator has gone.
    pub(super) fn send(&self, item: O::Answer) -> BoxFuture<'a, Outcome> {
        send(self.0, item)
    }

    /// Sends a report of progress, unless the operator reads slowly. False if the operator has gone.
    pub(super) fn offer(&self, item: O::Answer) -> bool {
        offer(self.0, item)
    }

    /// Returns a sink that sends what `convert` makes of each value.
    pub(super) fn sink<T>(
        &self,
        convert: &'a (dyn Fn(T) -> O::Answer + Sync),
    ) -> impl Sink<T> + use<'a, T, O> {
        JsonSink(self.0, convert)
    }

    /// Sends the last item. The operation is done, even if the operator has gone.
    pub(super) async fn end(self, item: O::Answer) -> Outcome {
        drop(self.send(item).await);
        Ok(())
    }

    /// Sends the result of `work`, which may take minutes. The client must read only the last item.
    pub(super) async fn end_after(
        self,
        mut work: BoxFuture<'_, Result<O::Answer, OperationError>>,
    ) -> Outcome {
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
                Ok(result) => return self.end(result?).await,
                Err(_) => _ = offer(self.0, json!({ "working": true })),
            }
        }
    }
}

/// An operation of any type, or a choice among several.
pub(super) trait AnyOperation {
    fn any_policy(&self) -> Policy;

    fn start<'a>(self, context: &'a Context<'a>) -> BoxFuture<'a, Outcome>;
}

impl<O: Operation + 'static> AnyOperation for O {
    fn any_policy(&self) -> Policy {
        self.policy()
    }

    fn start<'a>(self, context: &'a Context<'a>) -> BoxFuture<'a, Outcome> {
        Box::pin(self.run(context, Answer(context.items, PhantomData)))
    }
}
