//! Answers other nodes' questions to this node's journal, and tells the journal who owns a domain.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::Cluster;
use holdfast_core::queue::{Queue, feature_level};
use holdfast_events::trace::attribution::Ownership;
use holdfast_events::trace::receipt::Answer;
use holdfast_tenancy::View;
use holdfast_tenancy::domain::Owner;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::context::Operations;
use super::error::OperationError;
use super::journals::{Question, SEARCH_TIME, node_name};
use super::trace::within;

/// The owners in this node's records.
struct RecordedOwners {
    queue: Arc<Mutex<Queue>>,
    applied: watch::Receiver<u64>,
    /// The entries that were applied when the batch before this one began, and when this one did.
    applied_at: [u64; 2],
}

/// Returns the owners of domains by the records in `queue`.
pub fn recorded_owners(cluster: &Cluster, queue: Arc<Mutex<Queue>>) -> Box<dyn Ownership> {
    let applied = cluster.applied();
    let applied_at = [*applied.borrow(); 2];
    Box::new(RecordedOwners { queue, applied, applied_at })
}

impl Ownership for RecordedOwners {
    fn begin_batch(&mut self) -> bool {
        self.applied_at = [self.applied_at[1], *self.applied.borrow()];
        Owner::exists(&lock(&self.queue))
    }

    fn owner(&self, domain: &str) -> Option<String> {
        let (queue, key) = (lock(&self.queue), Owner::key(domain));
        // The lines of a batch in which a domain changed hands may be about its last owner's mail.
        queue.records().get(key.as_str()).filter(|record| record.changed_by.0 < self.applied_at[0])?;
        Some(View::new(&queue, clock::wall()).peek(&key).ok()??.customer.to_string())
    }

    fn may_save_counts(&self) -> bool {
        lock(&self.queue).level() >= feature_level::SAVED_COUNTS
    }
}

impl Operations {
    /// Has the journal mark its records with their owners, and answers questions to it. Precedes all mail.
    pub fn serve_journal(self: &Arc<Self>) {
        self.journal.set_ownership(recorded_owners(&self.cluster, self.queue.clone()));
        let operations = Arc::downgrade(self);
        let runtime = tokio::runtime::Handle::current();
        self.cluster.set_answerer(Box::new(move |question| {
            let operations = operations.upgrade();
            let answered = runtime.spawn(async move {
                let answer = match (operations, serde_json::from_slice(&question)) {
                    (Some(operations), Ok(question)) => {
                        operations.answer(question).await.map_err(|why| why.to_string())
                    }
                    _ => Err("the question is unknown".into()),
                };
                Bytes::from(json!(answer).to_string())
            });
            Box::pin(async move { answered.await.unwrap_or_default() })
        }));
    }

    async fn answer(&self, question: Question) -> Result<Value, OperationError> {
        let deadline = clock::after(SEARCH_TIME);
        let turn = async || {
            let turn = tokio::time::timeout_at(deadline.into(), self.journal.customers_turn.lock()).await;
            turn.map_err(|_| OperationError::Unavailable("other searches take too long".into()))
        };
        match question {
            Question::List(scope, wanted) => {
                let _turn = turn().await?;
                let journal = self.journal.clone();
                let queue = self.queue.clone();
                let list = move || {
                    within(&scope, &queue, |sight| {
                        journal.list(sight, &wanted, &|id| lock(&queue).contains(id), deadline)
                    })
                };
                let mut listed = holdfast_cluster::blocking(list).await.map_err(super::trace::interrupted)?;
                let statement = self.own_statement(std::mem::take(&mut listed.coverage), Vec::new());
                Ok(json!((listed, Answer { statement, ..Answer::default() })))
            }
            Question::State { inquiry, since, purpose } => {
                Ok(json!(self.state_within(inquiry, purpose, (since, deadline), turn()).await?))
            }
            Question::Events(scope, since, cursors) => {
                let _turn = turn().await?;
                let journal = self.journal.clone();
                let queue = self.queue.clone();
                let node = self.cluster.id();
                let start = (since, cursors.get(&node_name(&self.cluster_id, node)).copied());
                // The last round of reading begins before this time, and must end before the question's.
                let deadline = deadline - SEARCH_TIME / 2;
                let read =
                    move || within(&scope, &queue, |sight| journal.events(node, sight, start, deadline));
                let events = holdfast_cluster::blocking(read).await.flatten();
                Ok(json!(events.map_err(|why| OperationError::Refused(why.to_string()))?))
            }
            Question::Tail(cursors) => Ok(json!(self.tail(cursors).await?)),
            Question::Uptime => Ok(json!(*lock(&self.uptime))),
            Question::WrappingKey => Ok(json!(self.wrapping_keys().first().map(|id| id.0))),
            Question::Examples => Ok(json!(self.own_examples().await?)),
            Question::Uncounted(domains, since_unix_s) => {
                let journal = self.journal.clone();
                let answer =
                    holdfast_cluster::blocking(move || journal.may_have_received(&domains, since_unix_s));
                Ok(json!(answer.await.map_err(super::trace::interrupted)?))
            }
            Question::Counts(stored) => {
                let journal = self.journal.clone();
                let offer = holdfast_cluster::blocking(move || journal.offer_counts(&stored)).await;
                Ok(json!(offer.map_err(super::trace::interrupted)?))
            }
        }
    }
}
