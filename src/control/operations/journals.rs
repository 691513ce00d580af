//! Puts a question to the journals of all nodes, in all clusters of a fleet.
//!
//! A node or cluster that gives no answer is named, and the others' answers still count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_events::trace::listing::Wanted;
use holdfast_events::trace::receipt::{AbsenceCause, Absent, Answer, AskedCluster, Inquiry, Receipt};
use holdfast_events::trace::rows::tail::Cursor;
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::statement::Time;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::asking::{Asked, Pending, Silence, ask_all};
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
    /// Asks whether these domains may have received mail, since a Unix time, that is not counted yet.
    Uncounted(Vec<String>, u64),
    /// Asks for its journal after these cursors.
    Tail([Cursor; 2]),
    /// Asks for a customer's events after its cursors among these, or without any from this time on.
    Events(Scope, Time, BTreeMap<String, [Cursor; 2]>),
    /// Asks for the seconds in which it took mail.
    Uptime,
    /// Asks for the features of the mail that it has collected for training.
    Examples,
    /// Asks for the id of its active wrapping key.
    WrappingKey,
}

/// Returns the name of a node among those of all clusters, in [`Question::Events`].
pub fn node_name(cluster_id: &str, node: u64) -> String {
    format!("{cluster_id:.8}-{node}")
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

/// Reduces each silence to a cause that receipts and earlier versions know.
fn with_causes(asked: Asked<u64, Value>) -> ByNode {
    let cause = |why| match why {
        Silence::Timeout(_) | Silence::Unreachable(_) => AbsenceCause::Unreachable,
        Silence::Undecodable(_) | Silence::Refused(_) => AbsenceCause::Failed,
    };
    asked.into_iter().map(|(node, result)| (node, result.map_err(cause))).collect()
}

impl<T: DeserializeOwned> Answers<T> {
    /// True if every node of every cluster has answered.
    pub fn are_complete(&self) -> bool {
        self.clusters.iter().all(|it| !it.nodes.is_empty() && it.absent.is_empty())
    }

    fn of(clusters: Vec<(AskedCluster, ByNode)>) -> Answers<T> {
        let mut answers = Answers { clusters: Vec::new(), items: Vec::new() };
        for (mut cluster, by_node) in clusters {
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
        Answers::of(self.ask_clusters(question, earlier).await)
    }

    fn ask_clusters<'a>(
        &'a self,
        question: &'a Question,
        earlier: &'a [AskedCluster],
    ) -> BoxFuture<'a, Vec<(AskedCluster, ByNode)>> {
        Box::pin(async move {
            let mut all = Vec::new();
            let mut own = None;
            let mut others = Vec::new();
            for (at, (number, cluster)) in self.clusters_to_ask().into_iter().enumerate() {
                let before = earlier.iter().find(|it| it.cluster == cluster.cluster);
                let absent = before.map(|it| it.absent.clone()).unwrap_or_default();
                let known = ByNode::from_iter(absent.iter().map(|it| (it.node, Err(it.cause))));
                if cluster.cluster == self.cluster_id {
                    own = Some((at, absent));
                } else if before.is_none_or(|it| !it.nodes.is_empty()) {
                    others.push((at, number, Parcel::new(&(question, absent), Bytes::new())));
                }
                all.push((cluster, known));
            }
            let here = async {
                let (at, absent) = own?;
                Some((at, self.ask_members(question, &absent).await))
            };
            let elsewhere = ask_all(others, |(_, number, call)| {
                self.question_to_cluster(*number, Topic::Journals, call, CLUSTER_TIMEOUT)
            });
            let (here, elsewhere) = tokio::join!(here, elsewhere);
            // A silent cluster stays listed without answering nodes, which is how receipts name it.
            let answers = elsewhere.answers(|(at, ..), why| {
                tracing::debug!("the journals of {} gave no answer: {why}", all[at].0.name);
            });
            for (at, by_node) in answers.into_iter().map(|((at, ..), it)| (at, it)).chain(here) {
                all[at].1 = by_node;
            }
            all
        })
    }

    /// Prepares a question to one node of this cluster.
    pub(super) fn question_to_node(&self, node: u64, question: &Question) -> Pending<'_> {
        let question = Bytes::from(json!(question).to_string());
        Box::pin(async move { Ok(self.cluster.ask_member(node, question, NODE_TIMEOUT).await?) })
    }

    async fn ask_members(&self, question: &Question, absent: &[Absent]) -> ByNode {
        let mut all = ByNode::new();
        let mut nodes = Vec::new();
        for node in self.cluster.members().into_keys() {
            match absent.iter().find(|it| it.node == node) {
                Some(known) => all.push((node, Err(known.cause))),
                None => nodes.push(node),
            }
        }
        all.extend(with_causes(ask_all(nodes, |node| self.question_to_node(*node, question)).await));
        all.sort_by_key(|(node, _)| *node);
        all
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_refusing_and_undecodable_nodes_are_absent() {
        let by_node = with_causes(Asked::from_iter([
            (1, Err(Silence::Timeout(String::new()))),
            (2, Ok(json!(7))),
            (3, Err(Silence::Refused(String::new()))),
            (4, Ok(json!("seven"))),
        ]));
        let Answers { clusters, items } = Answers::<u8>::of(vec![(AskedCluster::default(), by_node)]);
        assert_eq!((items, &clusters[0].nodes), (vec![7], &vec![2]));
        assert_eq!(
            Vec::from_iter(clusters[0].absent.iter().map(|it| (it.node, it.cause))),
            [(1, AbsenceCause::Unreachable), (3, AbsenceCause::Failed), (4, AbsenceCause::Failed)]
        );
    }
}
