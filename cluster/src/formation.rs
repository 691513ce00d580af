//! Decides how an empty node enters a cluster: by the first formation, or by being added.
//!
//! The first formation needs every initial member present and empty. Two wiped nodes of three thus
//! never form a new cluster over the mail of the third. Their shared settings must agree, too.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_storage::codec::decode;

use crate::clock;
use crate::cluster::Cluster;
use crate::limits::REQUEST_TIMEOUT;
use crate::peer::client::Peer;
use crate::peer::frame::{FormationState, PeerRequest, PeerResponse};
use crate::settings::StartError;
use crate::sync::lock;

/// Pause before an unchanged obstacle is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(30);

/// Waits until this empty node may start Raft. Returns true if it must initialize the cluster.
pub(crate) async fn negotiate(cluster: &Cluster) -> Result<bool, StartError> {
    let inner = &cluster.inner;
    let lowest = inner.configured.keys().min().copied().unwrap_or(inner.id);
    let was_prepared = || *lock(&inner.prepared);
    let mut logged = None;
    let mut remind_at = clock::now();
    loop {
        let others: Vec<(u64, Peer)> = {
            let peers = lock(&inner.peers);
            peers.iter().map(|(id, peer)| (*id, peer.clone())).collect()
        };
        let asks = others.iter().map(|(id, peer)| async move {
            (*id, peer.ask(PeerRequest::Past, Vec::new(), Duration::from_secs(1)).await)
        });
        let mut empty = 1;
        let mut formed_peer = None;
        let mut missing = BTreeMap::new();
        let mut differing = Vec::new();
        for (id, answer) in futures_util::future::join_all(asks).await {
            match answer {
                Ok((PeerResponse::Past(FormationState::Pristine | FormationState::Prepared), settings)) => {
                    empty += 1;
                    differing.extend(differences(&inner.local.shared_settings, id, &settings));
                }
                Ok((PeerResponse::Past(FormationState::Formed(members)), _))
                    if members.contains(&inner.id) =>
                {
                    if !was_prepared() {
                        return Err(StartError::KnownElsewhere { by: id });
                    }
                    return Ok(false); // The agreed formation has happened.
                }
                Ok((PeerResponse::Past(FormationState::Formed(_)), _)) => formed_peer = Some(id),
                Ok((answer, _)) => drop(missing.insert(id, format!("{answer:?}"))),
                Err(why) => drop(missing.insert(id, why.to_string())),
            }
        }
        if inner.id == lowest && empty == inner.configured.len() && differing.is_empty() {
            let agree =
                others.iter().map(|(_, peer)| peer.ask(PeerRequest::Prepare, Vec::new(), REQUEST_TIMEOUT));
            let agreed = futures_util::future::join_all(agree).await;
            if agreed.iter().all(|a| matches!(a, Ok((PeerResponse::Done, _)))) {
                prepare(cluster).await.map_err(StartError::State)?;
                return Ok(true);
            }
        }
        if was_prepared() && inner.id != lowest {
            return Ok(false); // The node with the lowest id forms the cluster.
        }
        let obstacles =
            Some((formed_peer.is_some(), missing.keys().copied().collect::<Vec<_>>(), differing.clone()));
        if logged != obstacles || clock::now() >= remind_at {
            log_obstacles(inner.id, formed_peer, &missing, &differing);
            logged = obstacles;
            remind_at = clock::now() + REMINDER_INTERVAL;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Compares the settings that both versions know. Older versions send none.
fn differences(own: &BTreeMap<String, String>, peer: u64, encoded: &[u8]) -> Vec<String> {
    let theirs: BTreeMap<String, String> = decode("shared settings", encoded).unwrap_or_default();
    let describe = |(name, here): (&String, &String)| {
        let there = theirs.get(name).filter(|there| *there != here)?;
        Some(format!("{name} is {here} here and {there} on node {peer}"))
    };
    own.iter().filter_map(describe).collect()
}

fn log_obstacles(id: u64, formed_peer: Option<u64>, missing: &BTreeMap<u64, String>, differing: &[String]) {
    if let Some(by) = formed_peer {
        return tracing::info!(
            by,
            "there is a cluster, and this node is not one of its members: waiting for `holdfast cluster add {id}`"
        );
    }
    if !differing.is_empty() {
        tracing::error!(
            "refusing to form the cluster: {}. Make the configuration files agree, and restart the nodes whose file changed",
            differing.join("; ")
        );
    }
    if !missing.is_empty() {
        let nodes: Vec<String> = missing.iter().map(|(id, why)| format!("node {id} ({why})")).collect();
        tracing::info!(
            "waiting for all initial members: each must be present and empty, with the same cluster id and authority; \
             still missing: {}",
            nodes.join(", ")
        );
    }
}

/// Returns whether this node is empty, has agreed to join, or has been in a cluster.
pub(crate) fn state(cluster: &Cluster) -> FormationState {
    let inner = &cluster.inner;
    let voted = inner.log.vote().is_some_and(|vote| vote.term.0 > 0);
    if inner.log.last().is_some() || inner.log.doubt().is_some() || voted {
        let members = match inner.raft.get() {
            Some(_) => cluster.members(),
            None => inner.configured.clone(),
        };
        return FormationState::Formed(members.into_keys().collect());
    }
    if *lock(&inner.prepared) { FormationState::Prepared } else { FormationState::Pristine }
}

/// Agrees durably to join, so that the directory is never mistaken for a wiped one.
pub(crate) async fn prepare(cluster: &Cluster) -> Result<(), String> {
    if let FormationState::Formed(_) = state(cluster) {
        return Err("this node has data of an earlier formation".into());
    }
    let (tell, told) = tokio::sync::oneshot::channel();
    cluster.inner.log.save_vote(Default::default(), Box::new(move |result| drop(tell.send(result))));
    told.await.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
    *lock(&cluster.inner.prepared) = true;
    Ok(())
}
