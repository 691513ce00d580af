//! Pure. A request, joined with the type of the items that answer it.
//!
//! An operation converts into its [`Call`], so a command cannot read an answer as that of another
//! request. The functions here make the calls whose answer depends on an argument or a step.

use std::marker::PhantomData;
use std::ops::Deref;

use holdfast_core::queue::tables::audit::AuditRecord;
use holdfast_core::queue::tables::models::ModelId;
use holdfast_filter::model::choice::Learned;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::answers::audit::{AuditItem, AuditedAct};
use super::answers::drill::DrillsEnded;
use super::answers::mailboxes::List;
use super::answers::queue::MessagesChanged;
use super::api::Request;
use super::audit::ListAudit;
use super::backup::BackupRequest;
use super::drill::{DrillAction, DrillRequest};
use super::logs::LogsRequest;
use super::mailboxes::ListMailboxes;
use super::model::ModelRequest;
use super::operation::Operation;
use super::queue::{ChangeMessages, RemoveMessages, RetryMessages};
use crate::operations::drill::fleet::{Adoption, FleetView};
use crate::operations::drill::inspect::{NodeView, Survey};
use crate::operations::drill::mail::NodeMail;
use crate::operations::drill::search::SearchResult;
use crate::operations::model::ModelReport;
use crate::operations::queue_change::QueueAction;
use crate::operations::selector::Selector;

/// A request whose answer has items of type `A`.
pub struct Call<A> {
    request: Request,
    answer: PhantomData<fn() -> A>,
}

/// An item of an answer. It dereferences to its typed form.
#[derive(Clone, Debug)]
pub struct Item<A> {
    /// The keys that this version knows.
    pub typed: A,
    /// The item as the node sent it, for `--json`.
    pub json: Value,
}

/// The type of items that nobody reads.
pub type Unread = IgnoredAny;

/// An answer that does not fit its type.
#[derive(Debug, thiserror::Error)]
#[error("the node's answer is unreadable ({0}); use the version of Holdfast that the nodes run")]
pub struct Unreadable(pub(super) String);

impl<A> Call<A> {
    /// Returns the request that is sent.
    pub fn request(&self) -> &Request {
        &self.request
    }
}

impl<A: DeserializeOwned> Item<A> {
    /// Reads an item as its type.
    ///
    /// # Errors
    /// The key that does not fit, and why.
    pub fn read(json: Value) -> Result<Item<A>, Unreadable> {
        let typed = serde_path_to_error::deserialize(&json).map_err(|why| Unreadable(why.to_string()))?;
        Ok(Item { typed, json })
    }
}

impl<A> Deref for Item<A> {
    type Target = A;

    fn deref(&self) -> &A {
        &self.typed
    }
}

impl<O: Operation + Into<Request>> From<O> for Call<O::Answer> {
    fn from(operation: O) -> Call<O::Answer> {
        call(operation)
    }
}

impl<A> From<&Call<A>> for Call<A> {
    fn from(other: &Call<A>) -> Call<A> {
        call(other.request.clone())
    }
}

fn call<A>(request: impl Into<Request>) -> Call<A> {
    Call { request: request.into(), answer: PhantomData }
}

/// Lists the mailbox lists.
pub fn mailbox_lists() -> Call<List> {
    call(ListMailboxes { domain: None })
}

/// Changes messages, or only counts them.
pub fn queue_change(action: QueueAction, selector: Selector, dry_run: bool) -> Call<MessagesChanged> {
    // Older nodes know only the first two requests.
    match action {
        QueueAction::Remove => RemoveMessages { selector, dry_run }.into(),
        QueueAction::Retry if !dry_run => RetryMessages(selector).into(),
        _ => ChangeMessages { action, selector, dry_run }.into(),
    }
}

/// Reports the learned model of each node.
pub fn model_show() -> Call<ModelReport> {
    call(ModelRequest::Show)
}

/// The same, if the operator could store a new model.
pub fn model_prepare() -> Call<ModelReport> {
    call(ModelRequest::Prepare)
}

/// Goes back to the model before the last automatic one.
pub fn model_roll_back() -> Call<ModelReport> {
    call(ModelRequest::RollBack)
}

/// Reads a part of a model, in base64.
pub fn model_read(id: ModelId, number: u16) -> Call<String> {
    call(ModelRequest::Read(id, number))
}

/// Stores such a part.
pub fn model_store(id: ModelId, number: u16, part: String) -> Call<Unread> {
    call(ModelRequest::Store(id, number, part))
}

/// Makes a stored model count, or the seed.
pub fn model_choose(learned: Option<Learned>) -> Call<ModelReport> {
    call(ModelRequest::Choose(learned))
}

/// Lists the acts in a node's audit log.
pub fn audit_acts(since_unix_ms: u64) -> Call<AuditItem<AuditedAct>> {
    call(ListAudit { since_unix_ms, records: false })
}

/// Lists a node's whole chain, to be verified.
pub fn audit_chain() -> Call<AuditItem<AuditRecord>> {
    call(ListAudit { since_unix_ms: 0, records: true })
}

/// Lists the chain's records for an archive, which takes those of any version.
pub fn audit_archive(since_unix_ms: u64) -> Call<AuditItem<Unread>> {
    call(ListAudit { since_unix_ms, records: true })
}

/// Takes a step of a backup or restore.
pub fn backup<A>(request: BackupRequest) -> Call<A> {
    call(request)
}

fn drill<A>(secret: &str, action: DrillAction) -> Call<A> {
    call(DrillRequest { secret: secret.into(), action })
}

/// Takes a step of a drill, of which only the success matters.
pub fn drill_step(secret: &str, action: DrillAction) -> Call<Unread> {
    drill(secret, action)
}

/// Lists the members for a drill.
pub fn drill_survey(secret: &str) -> Call<Survey> {
    drill(secret, DrillAction::Survey)
}

/// Reads a node's state, and keeps the drill alive.
pub fn drill_poll(secret: &str) -> Call<NodeView> {
    drill(secret, DrillAction::Poll)
}

/// Lists the clusters of the leader's fleet, and checks its fitness for a drill.
pub fn drill_view_fleet(secret: &str) -> Call<FleetView> {
    drill(secret, DrillAction::ViewFleet)
}

/// Takes over the datacenter that a drill has crashed.
pub fn drill_take_over(secret: &str, name: &str) -> Call<Adoption> {
    drill(secret, DrillAction::TakeOver(name.into()))
}

/// Counts a drill's waiting messages; `None` if the drill has ended.
pub fn drill_count(secret: &str) -> Call<Option<usize>> {
    drill(secret, DrillAction::Count)
}

/// Searches a node's files for the bodies of a drill that is `age_ms` old.
pub fn drill_search(secret: &str, age_ms: u64) -> Call<SearchResult> {
    drill(secret, DrillAction::Search(age_ms))
}

/// Lists a node's record of customers' mail during a drill that is `age_ms` old, in pages.
pub fn drill_mail(secret: &str, age_ms: u64) -> Call<Option<NodeMail>> {
    drill(secret, DrillAction::Mail(age_ms))
}

/// Ends any drill, and removes the mail of all drills.
pub fn drill_clean(secret: &str) -> Call<DrillsEnded> {
    drill(secret, DrillAction::Clean)
}

/// Makes a request about logs, whose variant decides the answer's type.
pub fn logs<A>(request: LogsRequest) -> Call<A> {
    call(request)
}
