//! Gathers a trace from all nodes at once, without a leader or a quorum. In a fleet, these are the
//! nodes of every cluster.
//!
//! The first round finds the queue ids and the members. The second collects the statements. It is
//! repeated without a node that fails in it, because each signature covers the list of nodes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_events::trace::outline::Outline;
use holdfast_events::trace::receipt::{AbsenceCause, Absent, Answer, AskedCluster, Inquiry, Receipt};
use holdfast_events::trace::refusal::Refusal;
use holdfast_events::trace::statement::Time;
use serde::de::DeserializeOwned;

use super::api::Request;
use super::calls::Unreadable;
use holdfast_events::trace::search::Query;
use holdfast_events::trace::statement::Account;

use super::client::{AdminClient, RequestFailed};
use super::trace::TraceRequest;
use crate::operations::trace::Matches;

/// Admin addresses by node id.
type Addresses = BTreeMap<u64, String>;

/// The parameters of a trace.
pub struct Search {
    /// A queue id, Message-ID, address or domain.
    pub query: String,
    /// The beginning of the searched period.
    pub since: Option<Time>,
    /// Most messages.
    pub limit: usize,
    /// True if the nodes are to sign their statements.
    pub sign: bool,
}

/// The result of a trace.
pub struct Gathered {
    /// The answers.
    pub receipt: Receipt,
    /// The newest refusals that match, oldest first. No receipt covers them.
    pub refusals: Vec<Refusal>,
    /// The members that made no statement.
    pub failures: Vec<Failure>,
    /// The fleet, if the cluster is in one.
    pub fleet: Option<Outline>,
}

/// A member that made no statement.
pub struct Failure {
    /// Its cluster's name, in a fleet.
    pub datacenter: Option<String>,
    /// The member.
    pub absent: Absent,
    /// The error of its last request.
    pub error: anyhow::Error,
}

/// Asks the nodes that `own` knows and all members that they name, and so for each of `others` that
/// is in the same fleet.
///
/// # Errors
/// If no node answers.
pub async fn gather(own: &AdminClient, others: &[&AdminClient], search: Search) -> anyhow::Result<Gathered> {
    let Search { query, since, limit, sign } = search;
    let find = Request::Trace(TraceRequest::Find { query: query.clone(), since, limit });
    let mut inquiry = Inquiry { query, since, asked_at: clock::wall().into(), ..Inquiry::default() };
    let mut clusters = Vec::from_iter([own].iter().chain(others).map(|client| Nodes::new(client)));
    join_all(clusters.iter_mut().map(|nodes| nodes.find(&find))).await;
    let fleet = keep_one_fleet(&mut clusters);
    let ids: BTreeSet<&String> = clusters.iter().flat_map(|nodes| &nodes.ids).collect();
    let surplus = ids.len().saturating_sub(limit);
    let mut refusals = Vec::from_iter(clusters.iter().flat_map(|nodes| nodes.refusals.iter().cloned()));
    refusals.sort();
    let older = refusals.drain(..refusals.len().saturating_sub(limit)).count();
    inquiry.more = surplus + older > 0 || clusters.iter().any(|nodes| nodes.more);
    inquiry.ids = ids.into_iter().skip(surplus).cloned().collect();
    // The first round shows whether the query names recipients, which a single node may not know.
    let mut signs = false;
    while clusters.iter().any(|nodes| !nodes.answering.is_empty()) {
        let asked: Vec<AskedCluster> = clusters.iter_mut().map(Nodes::asked).collect();
        let expected: usize = asked.iter().map(|asked| asked.nodes.len()).sum();
        match fleet {
            Some(_) => inquiry.clusters = asked,
            None => (inquiry.nodes, inquiry.absent) = (asked[0].nodes.clone(), asked[0].absent.clone()),
        }
        let state = Request::Trace(TraceRequest::State { inquiry: Box::new(inquiry.clone()), sign: signs });
        let items =
            join_all(clusters.iter_mut().map(|nodes| nodes.ask::<Answer>(nodes.answering.clone(), &state)))
                .await;
        let answers: Vec<Answer> = items.into_iter().flatten().collect();
        if answers.len() == expected && sign && !std::mem::replace(&mut signs, true) {
            let query = Query::parse(&inquiry.query).map_err(anyhow::Error::msg)?;
            let mut named = answers.iter().flat_map(|it| &it.statement.messages).flat_map(Account::named);
            inquiry.names_recipients = named.any(|it| query.matches_address(it));
        } else if answers.len() == expected {
            let receipt = Receipt { format: inquiry.format().into(), inquiry, answers };
            return Ok(Gathered { receipt, refusals, failures: failures(clusters), fleet });
        }
    }
    // A refusal says more than a failed connection.
    let telling =
        failures(clusters).into_iter().min_by_key(|it| it.absent.cause == AbsenceCause::Unreachable);
    Err(match telling {
        Some(failure) if failure.absent.cause == AbsenceCause::OldVersion => {
            anyhow!("the nodes run a version without traces: upgrade them")
        }
        Some(failure) => failure.error.context("no node answered the trace"),
        None => anyhow!("no node is configured"),
    })
}

/// Keeps and names the clusters of the first one's fleet, in its order; without a fleet, only the first.
fn keep_one_fleet(clusters: &mut Vec<Nodes<'_>>) -> Option<Outline> {
    let own = clusters[0].client.cluster_id();
    let mut outlines = clusters.iter().filter_map(|nodes| nodes.fleet.as_ref());
    let fleet = outlines.find(|fleet| fleet.clusters.iter().any(|it| it.cluster == own)).cloned();
    let Some(fleet) = fleet else {
        clusters.truncate(1);
        return None;
    };
    let mut found = std::mem::take(clusters);
    for member in fleet.present() {
        if let Some(at) = found.iter().position(|nodes| nodes.client.cluster_id() == member.cluster) {
            clusters.push(Nodes { name: Some(member.name.clone()), ..found.remove(at) });
        }
    }
    Some(fleet)
}

fn failures(clusters: Vec<Nodes<'_>>) -> Vec<Failure> {
    let mut all = Vec::new();
    for Nodes { name, errors, .. } in clusters {
        for (node, error) in errors {
            all.push(Failure {
                datacenter: name.clone(),
                absent: Absent { node, cause: cause(&error) },
                error,
            });
        }
    }
    all
}

/// The nodes of one cluster that were asked, by the result of their last request, and what they found.
struct Nodes<'a> {
    client: &'a AdminClient,
    /// The cluster's name in its fleet.
    name: Option<String>,
    answering: Addresses,
    errors: BTreeMap<u64, anyhow::Error>,
    members: Addresses,
    ids: BTreeSet<String>,
    refusals: Vec<Refusal>,
    more: bool,
    fleet: Option<Outline>,
}

impl<'a> Nodes<'a> {
    fn new(client: &'a AdminClient) -> Nodes<'a> {
        let (answering, errors, members, ids, refusals) = Default::default();
        Nodes { client, name: None, answering, errors, members, ids, refusals, more: false, fleet: None }
    }

    /// Sends the request `find` to the known nodes, and to all members that they name.
    async fn find(&mut self, find: &Request) {
        let mut next = self.client.addresses();
        let mut tried = BTreeSet::new();
        while !next.is_empty() {
            tried.extend(next.clone());
            for matches in self.ask::<Matches>(next, find).await {
                self.ids.extend(matches.ids);
                self.refusals.extend(matches.refusals);
                self.more |= matches.more;
                self.members.extend(matches.members);
                if let Some(fleet) = matches.fleet {
                    self.fleet.get_or_insert_with(|| fleet.clone()).extend(&fleet);
                }
            }
            // Members may have joined or moved since the node file was written.
            next = self.members.clone();
            next.retain(|id, address| {
                !self.answering.contains_key(id) && !tried.contains(&(*id, address.clone()))
            });
        }
    }

    /// Forgets the nodes that are known to be no members, and lists the others.
    fn asked(&mut self) -> AskedCluster {
        self.errors.retain(|id, _| self.members.is_empty() || self.members.contains_key(id));
        AskedCluster {
            name: self.name.clone().unwrap_or_default(),
            cluster: self.client.cluster_id().into(),
            nodes: self.answering.keys().copied().collect(),
            absent: self.errors.iter().map(|(id, e)| Absent { node: *id, cause: cause(e) }).collect(),
        }
    }

    /// Sends `request` to all of `nodes` at once. Returns the answers in the order of the ids.
    async fn ask<A: DeserializeOwned>(&mut self, nodes: Addresses, request: &Request) -> Vec<A> {
        let mut answers = Vec::new();
        for (id, result) in self.client.ask_all::<A>(&nodes, request).await {
            match result {
                Ok(answer) => {
                    answers.push(answer.typed);
                    self.errors.remove(&id);
                    self.answering.insert(id, nodes[&id].clone());
                }
                Err(error) => {
                    self.answering.remove(&id);
                    self.errors.insert(id, error);
                }
            }
        }
        answers
    }
}

fn cause(error: &anyhow::Error) -> AbsenceCause {
    match error.downcast_ref::<RequestFailed>() {
        None if error.is::<Unreadable>() => AbsenceCause::Failed,
        None => AbsenceCause::Unreachable,
        Some(failed) if failed.0.reason().lacks("trace") => AbsenceCause::OldVersion,
        Some(_) => AbsenceCause::Failed,
    }
}
