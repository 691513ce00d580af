//! Gathers a trace from all nodes at once, without a leader or a quorum.
//!
//! The first round finds the queue ids and the members. The second collects the statements. It is
//! repeated without a node that fails in it, because each signature covers the list of nodes.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, bail};
use futures_util::future::join_all;
use holdfast_relay::clock;
use holdfast_relay::trace::receipt::{AbsenceCause, Absent, FORMAT, Inquiry, Receipt};
use holdfast_relay::trace::statement::Time;
use serde_json::Value;

use super::api::Request;
use super::client::{AdminClient, RequestFailed};
use super::trace::TraceRequest;
use crate::operations::trace::Matches;

/// Admin addresses by node id.
type Addresses = BTreeMap<u64, String>;

/// The parameters of a trace.
pub struct Search {
    /// A queue id, Message-ID or recipient.
    pub query: String,
    /// The beginning of the searched period.
    pub since: Option<Time>,
    /// Most messages.
    pub limit: usize,
    /// True if the nodes are to sign their statements.
    pub sign: bool,
}

/// Asks `peers` and all members that they name. Returns the answers and each absent member's error.
///
/// # Errors
/// If no node answers.
pub async fn gather(
    client: &AdminClient,
    peers: Addresses,
    search: Search,
) -> anyhow::Result<(Receipt, BTreeMap<u64, anyhow::Error>)> {
    let Search { query, since, limit, sign } = search;
    let find = Request::Trace(TraceRequest::Find { query: query.clone(), since, limit });
    let mut inquiry = Inquiry { query, since, asked_at: clock::wall().into(), ..Inquiry::default() };
    let mut nodes = Nodes { client, answering: Addresses::new(), errors: BTreeMap::new() };
    let (mut ids, mut members, mut tried) = (BTreeSet::new(), Addresses::new(), BTreeSet::new());
    let mut next = peers;
    while !next.is_empty() {
        tried.extend(next.clone());
        for item in nodes.ask(next, &find).await {
            let matches: Matches = serde_json::from_value(item).context(UNREADABLE)?;
            ids.extend(matches.ids);
            inquiry.more |= matches.more;
            members.extend(matches.members);
        }
        // Members may have joined or moved since the node file was written.
        next = members.clone();
        next.retain(|id, address| {
            !nodes.answering.contains_key(id) && !tried.contains(&(*id, address.clone()))
        });
    }
    let surplus = ids.len().saturating_sub(limit);
    inquiry.more |= surplus > 0;
    inquiry.ids = ids.into_iter().skip(surplus).collect();
    while !nodes.answering.is_empty() {
        nodes.errors.retain(|id, _| members.contains_key(id));
        inquiry.nodes = nodes.answering.keys().copied().collect();
        inquiry.absent = nodes.errors.iter().map(|(id, e)| Absent { node: *id, cause: cause(e) }).collect();
        let state = Request::Trace(TraceRequest::State { inquiry: inquiry.clone(), sign });
        let items = nodes.ask(nodes.answering.clone(), &state).await;
        if items.len() == inquiry.nodes.len() {
            let answers = serde_json::from_value(items.into()).context(UNREADABLE)?;
            return Ok((Receipt { format: FORMAT.into(), inquiry, answers }, nodes.errors));
        }
    }
    // A refusal says more than a failed connection.
    match nodes.errors.into_values().min_by_key(|e| cause(e) == AbsenceCause::Unreachable) {
        Some(e) if cause(&e) == AbsenceCause::OldVersion => {
            bail!("the nodes run a version without traces: upgrade them")
        }
        Some(e) => Err(e.context("no node answered the trace")),
        None => bail!("no node is configured"),
    }
}

const UNREADABLE: &str = "a node's answer is unreadable; use the version of Holdfast that the nodes run";

/// The nodes that were asked, by the result of their last request.
struct Nodes<'a> {
    client: &'a AdminClient,
    answering: Addresses,
    errors: BTreeMap<u64, anyhow::Error>,
}

impl Nodes<'_> {
    /// Sends `request` to all of `nodes` at once. Returns the answers in the order of the ids.
    async fn ask(&mut self, nodes: Addresses, request: &Request) -> Vec<Value> {
        let client = self.client;
        let ask = |(id, address): (u64, String)| async move {
            let mut answer = Value::Null;
            let result = client.ask_node(id, &address, request, &mut |item| answer = item).await;
            (id, address, result.map(|()| answer))
        };
        let mut answers = Vec::new();
        for (id, address, result) in join_all(nodes.into_iter().map(ask)).await {
            match result {
                Ok(answer) => {
                    answers.push(answer);
                    self.errors.remove(&id);
                    self.answering.insert(id, address);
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
        None => AbsenceCause::Unreachable,
        // Earlier versions give no other sign.
        Some(failed) if failed.0.text.contains("unknown variant `trace`") => AbsenceCause::OldVersion,
        Some(_) => AbsenceCause::Failed,
    }
}
