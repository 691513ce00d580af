//! One message's way as its customer sees it, and the signed receipt.

use holdfast_core::queue::MessageId;
use holdfast_events::trace::receipt::{AskedCluster, Receipt};
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::search::Query;
use holdfast_events::trace::statement::{Event, Step, Time};
use holdfast_events::trace::story::{Outcome, Story};
use holdfast_events::trace::{stories, wording};
use holdfast_tenancy::View;
use holdfast_tenancy::{ServiceError, ServiceResult, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use super::stored::StoreSearch;
use crate::customers::caller::Caller;
use crate::operations::journals::Purpose;

/// Rounds of signing. Each signature covers the list of nodes, so one that fails makes all void.
const SIGNING_ROUNDS_MAX: usize = 3;

/// What became of a message.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct LogStory {
    /// The queue id.
    pub id: String,
    /// The `Message-ID` header.
    pub message_id: Option<String>,
    /// The envelope sender; empty for the null sender.
    pub from: Option<String>,
    /// The address in From; null if it is not on record.
    pub author: Option<String>,
    /// The size in bytes.
    pub size: Option<u64>,
    /// The recipients that the caller may see.
    pub recipients: Vec<LogRecipient>,
    /// The steps, oldest first.
    pub steps: Vec<LogStep>,
    /// The state of our copies, in a sentence.
    pub copies: String,
    /// The time of the last erasure, once no node has a copy.
    pub erased_at: Option<Timestamp>,
    /// What the timeline may lack.
    pub gaps: Vec<String>,
}

/// The outcome for one recipient.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct LogRecipient {
    /// The address.
    pub to: String,
    /// What became of it.
    pub outcome: Outcome,
    /// The deciding reply, the reason for waiting, or the class in the quarantine.
    pub detail: Option<String>,
}

/// One step.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct LogStep {
    /// The time on the node's clock, but never before that of the step before.
    pub time: Timestamp,
    /// The node's datacenter, if there are several.
    pub datacenter: Option<String>,
    /// The node.
    pub node: u64,
    /// The kind of step, such as `received` or `handed off`.
    pub step: String,
    /// The particulars, with host and TLS.
    pub text: String,
    /// The SMTP reply, word for word.
    pub reply: Option<String>,
    /// True for a step among our own nodes.
    #[serde(skip)]
    pub is_internal: bool,
}

/// Ranks an event by what must precede it. Times alone would not do: clocks differ, and the leader may
/// deliver a message before its sender has the reply.
fn stage(event: &Event, arrival: Option<Time>) -> u8 {
    match event.step {
        Step::Received { .. } | Step::Created { .. } => 0,
        Step::Note { .. } if Some(event.time) == arrival => 1,
        Step::Judged { .. } => 2,
        Step::Durable { .. } => 3,
        Step::Acknowledged { .. } => 4,
        _ => 5,
    }
}

impl From<&Story> for LogStory {
    fn from(story: &Story) -> LogStory {
        let seconds = |time: Time| Timestamp(time.0 / 1000);
        let mut timeline = wording::timeline(story);
        let arrival = story.events.iter().find(|it| matches!(it.event.step, Step::Received { .. }));
        timeline.sort_by_key(|(it, _)| stage(&it.event, arrival.map(|it| it.event.time)));
        let mut latest = Time(0);
        let mut in_order = |time: Time| {
            latest = latest.max(time);
            latest
        };
        let steps = timeline.into_iter().map(|(it, phrase)| LogStep {
            time: seconds(in_order(it.event.time)),
            datacenter: it.datacenter.clone(),
            node: it.node,
            step: phrase.title.into(),
            text: phrase.lines.join(", "),
            reply: phrase.quote.map(String::from),
            is_internal: it.event.step.other_cluster().is_some()
                || matches!(it.event.step, Step::Durable { .. } | Step::Settled | Step::Erased { .. }),
        });
        let erasures = story.events.iter().filter(|it| matches!(it.event.step, Step::Erased { .. }));
        let is_gone = story.copies.iter().all(|it| it.state.is_gone())
            && story.datacenters.iter().all(|it| it.state.is_gone());
        let recipients = story.recipients.iter();
        LogStory {
            id: story.id.clone(),
            message_id: story.message_id.clone(),
            from: story.sender.clone(),
            author: story.author.clone(),
            size: story.size,
            recipients: recipients
                .map(|it| LogRecipient {
                    to: it.address.clone(),
                    outcome: it.state,
                    detail: it.detail.clone(),
                })
                .collect(),
            steps: steps.collect(),
            copies: wording::copies(story),
            erased_at: erasures.map(|it| seconds(it.event.time)).max().filter(|_| is_gone),
            gaps: story.missing.clone(),
        }
    }
}

impl Caller {
    /// Returns `error`, unless the id is one of a silent cell. Whether such a message exists makes no difference.
    fn unless_silent(&self, id: &str, error: ServiceError) -> ServiceError {
        let cell = |view: &View<'_>| {
            view.queue()
                .other_cell_of(MessageId::parse(id.trim())?)
                .filter(|it| view.elsewhere().silent_cells.contains(it))
        };
        let text = "The part of our service that would have this message does not answer. Try again later.";
        self.service.view(cell).map_or(error, |_| ServiceError::Unavailable(text.into()))
    }

    /// Finds a message that has a recipient within the caller's scope. Any other is not found.
    async fn find_story(
        &self,
        customer: &str,
        typed: &str,
        verb: &str,
    ) -> ServiceResult<(Story, Scope, Vec<AskedCluster>)> {
        let id = if let Ok(Query::Id(id)) = Query::parse(typed) { Some(id) } else { None };
        let (scope, look) =
            self.log_scope(customer, None, &format!("{verb} message {}", id.unwrap_or(MessageId(0))))?;
        let ids = vec![id.ok_or(ServiceError::NotFound)?.to_string()];
        let mut stores = StoreSearch::new(&self.service.operations, &scope);
        let asked = self.service.statements(&scope, ids.clone(), Time(0), Purpose::Story, &[]);
        let (receipt, clusters) = Box::pin(stores.complete(asked, ids, Time(0))).await;
        let mut story = stories::of(&receipt)
            .pop()
            .filter(|story| !story.recipients.is_empty() && self.held_during(story))
            .ok_or_else(|| self.unless_silent(typed, ServiceError::NotFound))?;
        for AskedCluster { name, .. } in clusters.iter().filter(|it| it.nodes.is_empty()) {
            if story.datacenters.iter().any(|it| it.name == *name && it.answered) {
                story.missing.push(format!(
                    "Datacenter {name} did not answer; its log archive may lack the latest steps."
                ));
            }
        }
        let [first, last] =
            [story.events.first(), story.events.last()].map(|it| it.map_or(Time(0), |it| it.event.time));
        story.missing.extend(Vec::from_iter(
            stores.limits(first, last).into_iter().filter(|it| !story.missing.contains(it)),
        ));
        self.look(look).await?;
        Ok((story, scope, clusters))
    }

    /// Tells what became of a message.
    pub async fn log_story(&self, customer: &str, id: &str) -> ServiceResult<LogStory> {
        Ok((&self.find_story(customer, id, "Looked at the way of").await?.0).into())
    }

    /// Returns a receipt that all answering nodes have signed.
    pub async fn log_receipt(&self, customer: &str, id: &str) -> ServiceResult<Receipt> {
        let (story, scope, mut expected) = self.find_story(customer, id, "Downloaded the receipt of").await?;
        for _ in 0..SIGNING_ROUNDS_MAX {
            let (receipt, clusters) = self
                .service
                .statements(&scope, vec![story.id.clone()], Time(0), Purpose::Receipt, &expected)
                .await;
            if clusters == expected {
                let is_known = stories::of(&receipt).iter().any(|it| !it.recipients.is_empty());
                let gone = "A receipt is signed by the nodes that handled the message, and none that answers has its records any more.";
                return is_known
                    .then_some(receipt)
                    .ok_or_else(|| self.unless_silent(id, ServiceError::Refused(gone.into())));
            }
            expected = clusters;
        }
        Err(ServiceError::Unavailable("Our nodes could not sign the receipt. Try again shortly.".into()))
    }
}
