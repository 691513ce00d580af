//! Tries the links between datacenters for faults that the requests for reports do not show.
//!
//! | fault | why reports miss it | trial |
//! | --- | --- | --- |
//! | the link is too narrow for mail | they are small | after a slow copy, a request as large as a short message |
//! | a node cannot be called | any node of a cluster answers them | each leader calls every node of its keepers |
//!
//! A node that cannot be called still asks for reports, so it reads the verdict in a note of those.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, select_ok};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::ClusterNumber;
use holdfast_storage::codec;

use super::context::FleetContext;
use super::link::Service;
use super::peers::AWAY_AFTER;
use super::reports::{TIMEOUT, UNREACHED_NOTE};
use super::wire::Request;

const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two trials of nodes that all answer.
const WELL_PAUSE: Duration = Duration::from_secs(8);
/// Content that makes a request as large as a short message. The other side ignores it.
const PADDING: [u8; 8 << 10] = [0; _];
/// Longest wait for a padded request. Another one would only queue behind it.
const PADDED_TIMEOUT: Duration = Duration::from_secs(8);

/// Ends each doubt of this node's link as soon as a keeper answers a padded request in time.
pub(super) async fn try_width(context: Arc<FleetContext>) {
    loop {
        context.background.rest(INTERVAL).await;
        if lock(&context.link_doubted_since).is_none() {
            continue;
        }
        let began = clock::now();
        let request = Request::Report.encode(&PADDING);
        let ask = |keeper| context.call((keeper, 0), Service::Report, request.clone(), PADDED_TIMEOUT);
        let calls = Vec::from_iter(context.keepers().into_iter().map(ask));
        let is_answered = calls.is_empty() || select_ok(calls).await.is_ok();
        let took = clock::now() - began;
        if is_answered && took <= TIMEOUT {
            *lock(&context.link_doubted_since) = None;
        } else {
            // Leases and results need the rest of a narrow link.
            context.background.rest(took).await;
        }
    }
}

/// True if a doubt of this node's link has outlasted the time for a trial.
pub(super) fn is_narrow(context: &FleetContext) -> bool {
    lock(&context.link_doubted_since).is_some_and(|at| clock::now() > at + INTERVAL + TIMEOUT)
}

/// On the leader, keeps the list of the nodes of `keeper` that it cannot call.
pub(super) async fn try_nodes(context: Arc<FleetContext>, keeper: ClusterNumber) {
    let mut next_trial = clock::now();
    loop {
        let peer = context.peer(keeper, |peer| peer.clone());
        let is_well = peer.unreached.is_empty() && clock::now() < peer.led_at + 2 * INTERVAL;
        if !is_well || clock::now() >= next_trial {
            let unreached = unreached_nodes(&context, keeper).await;
            context.peer(keeper, |peer| peer.unreached = unreached);
            next_trial = clock::after(WELL_PAUSE);
        }
        context.background.rest(INTERVAL).await;
    }
}

async fn unreached_nodes(context: &FleetContext, keeper: ClusterNumber) -> BTreeSet<u64> {
    let trials = context.nodes_of(keeper).into_iter().map(|node| async move {
        let answer = context.link.call(keeper, node, Service::Report, Request::Report.encode(&[]), TIMEOUT);
        answer.await.is_err().then_some(node)
    });
    join_all(trials).await.into_iter().flatten().collect()
}

/// True if this node hears the leaders of some keepers, and none of them can call it.
pub(super) fn is_unreached(context: &FleetContext) -> bool {
    let heard = context.keepers().into_iter().filter_map(|it| context.peer(it, |peer| peer.heard.clone()));
    let leaders = heard.filter(|it| it.report.is_leader && clock::now() < it.at + AWAY_AFTER);
    let verdicts = Vec::from_iter(leaders.map(|it| {
        let note = it.report.notes.get(UNREACHED_NOTE);
        let unreached = note.and_then(|note| codec::decode::<BTreeSet<u64>>("note", note).ok());
        unreached.is_some_and(|nodes| nodes.contains(&context.cluster.id()))
    }));
    !verdicts.is_empty() && !verdicts.contains(&false)
}
