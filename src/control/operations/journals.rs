//! Puts a question to the journals of all nodes, in all clusters of a fleet.
//!
//! A node or cluster that gives no answer is named, and the others' answers still count.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use holdfast_cluster::NoAnswer;
use holdfast_relay::trace::listing::Wanted;
use holdfast_relay::trace::receipt::{AbsenceCause, Absent, Answer, AskedCluster, Inquiry, Receipt};
use holdfast_relay::trace::rows::tail::Cursor;
use holdfast_relay::trace::scope::Scope;
use holdfast_relay::trace::statement::Time;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::context::Operations;
use super::fleet_call::{Parcel, Topic};

/// Time for a node's search, with the wait for its turn.
pub(super) const SEARCH_TIME: Duration = Duration::from_millis(3500);
/// Time for a node's answer, and for a cluster's. Two rounds stay within ten seconds.
const NODE_TIMEOUT: Duration = Duration::from_millis(4300);
const CLUSTER_TIMEOUT: Duration = Duration::from_millis(4900);

/// A question to one node. The names are part of the protocols between nodes and between clusters.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Asks for its places in a customer's list, and a statement without messages.
    List(Scope, Wanted),
    /// Asks for its statement to a customer.
    State {
        /// The messages, and the customer's scope.
        inquiry: Inquiry,
        /// The time before which the messages have no records.
        since: Time,
        /// The purpose of the statement.
        purpose: Purpose,
    },
    /// Asks for the counts that it offers, unless their serial is among these.
    Counts(Vec<u64>),
    /// Asks for its journal after these cursors.
    Tail([Cursor; 2]),
    /// Asks for the seconds in which it took mail.
    Uptime,
}

/// The use of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// A list, which needs no word on erasure.
    List,
    /// A story.
    Story,
    /// A receipt, which is signed.
    Receipt,
}

/// The answers of one cluster's nodes, or the reasons for their absence.
type ByNode = Vec<(u64, Result<Value, AbsenceCause>)>;

/// The answers of all nodes.
pub struct Answers<T> {
    /// The clusters, each with the nodes that answered and those that did not.
    pub clusters: Vec<AskedCluster>,
    /// The answers, in the order of those clusters and nodes.
    pub items: Vec<T>,
}

/// Names in `inquiry` who has answered it. Outside a fleet, the only cluster has no name.
pub fn name_answering(inquiry: &mut Inquiry, clusters: &[AskedCluster]) {
    match clusters {
        [only] if only.name.is_empty() => {
            (inquiry.nodes, inquiry.absent) = (only.nodes.clone(), only.absent.clone())
        }
        _ => inquiry.clusters = clusters.to_vec(),
    }
}

impl Answers<Answer> {
    /// Makes a receipt of statements.
    pub fn into_receipt(self, mut inquiry: Inquiry) -> Receipt {
        name_answering(&mut inquiry, &self.clusters);
        Receipt { format: inquiry.format().into(), inquiry, answers: self.items }
    }
}

impl Operations {
    /// Lists the clusters with their numbers, before any is asked.
    pub fn clusters_to_ask(&self) -> Vec<(u8, AskedCluster)> {
        let unasked = |name: &str, id: &str| AskedCluster {
            name: name.into(),
            cluster: id.into(),
            ..AskedCluster::default()
        };
        match self.outline() {
            Some(fleet) => fleet.present().map(|it| (it.number, unasked(&it.name, &it.cluster))).collect(),
            None => vec![(0, unasked("", &self.cluster_id))],
        }
    }

    /// Asks all nodes at once, but for those that were absent from an `earlier` round.
    pub async fn ask_journals<T: DeserializeOwned>(
        &self,
        question: &Question,
        earlier: &[AskedCluster],
    ) -> Answers<T> {
        let mut answers = Answers { clusters: Vec::new(), items: Vec::new() };
        for (mut cluster, by_node) in self.ask_clusters(question, earlier).await {
            for (node, answer) in by_node {
                match answer.and_then(|value| serde_json::from_value(value).or(Err(AbsenceCause::Failed))) {
                    Ok(item) => {
                        cluster.nodes.push(node);
                        answers.items.push(item);
                    }
                    Err(cause) => cluster.absent.push(Absent { node, cause }),
                }
            }
            answers.clusters.push(cluster);
        }
        answers
    }

    fn ask_clusters<'a>(
        &'a self,
        question: &'a Question,
        earlier: &'a [AskedCluster],
    ) -> BoxFuture<'a, Vec<(AskedCluster, ByNode)>> {
        let ask = move |(number, cluster): (u8, AskedCluster)| async move {
            let before = earlier.iter().find(|it| it.cluster == cluster.cluster);
            let absent = before.map(|it| it.absent.clone()).unwrap_or_default();
            let by_node = if cluster.cluster == self.cluster_id {
                self.ask_members(question, &absent).await
            } else if before.is_some_and(|it| it.nodes.is_empty())
                || self.fleet().why_silent(number).is_some()
            {
                Vec::from_iter(absent.iter().map(|it| (it.node, Err(it.cause))))
            } else {
                let call = Parcel::new(&(question, absent), Bytes::new());
                let answer = self.call_cluster(number, Topic::Journals, &call, CLUSTER_TIMEOUT).await;
                answer.and_then(|answer| answer.head()).unwrap_or_default()
            };
            (cluster, by_node)
        };
        Box::pin(join_all(self.clusters_to_ask().into_iter().map(ask)))
    }

    /// Asks one node of this cluster.
    pub(super) async fn ask_journal<T: DeserializeOwned>(&self, node: u64, question: &Question) -> Option<T> {
        let answer =
            self.cluster.ask_member(node, serde_json::json!(question).to_string().into(), NODE_TIMEOUT).await;
        serde_json::from_slice::<Result<T, String>>(&answer.ok()?).ok()?.ok()
    }

    async fn ask_members(&self, question: &Question, absent: &[Absent]) -> ByNode {
        let question = &Bytes::from(serde_json::json!(question).to_string());
        let ask = |id: u64| async move {
            if let Some(known) = absent.iter().find(|it| it.node == id) {
                return (id, Err(known.cause));
            }
            let answer = match self.cluster.ask_member(id, question.clone(), NODE_TIMEOUT).await {
                Ok(bytes) => serde_json::from_slice::<Result<Value, String>>(&bytes)
                    .ok()
                    .and_then(Result::ok)
                    .ok_or(AbsenceCause::Failed),
                Err(NoAnswer::Refused) => Err(AbsenceCause::Failed),
                Err(NoAnswer::Silent) => Err(AbsenceCause::Unreachable),
            };
            (id, answer)
        };
        join_all(self.cluster.members().into_keys().map(ask)).await
    }

    /// Puts the primary's question to this cluster's nodes.
    ///
    /// # Errors
    /// If the question is of a later version.
    pub async fn answer_about_journals(self: Arc<Self>, call: Parcel) -> Result<Parcel, String> {
        let (question, absent): (Question, Vec<Absent>) = call.head()?;
        Ok(Parcel::new(&self.ask_members(&question, &absent).await, Bytes::new()))
    }
}
