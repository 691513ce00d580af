//! Checks at every step: no two nodes may deliver, and no term has two leaders. In a fleet, no
//! leader has a keeper's lease for an epoch that another cluster counts as fenced.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::ClusterState;

use super::host::Host;
use super::mail::Ledger;
use super::relay::Shown;

/// Time from the commit of a message to its 250, when no copy is awaited.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(2);

/// State of the checks between steps.
#[derive(Default)]
pub struct Watch {
    /// Changes of leadership.
    pub leaderships: u64,
}

impl Watch {
    pub fn look(
        &mut self,
        shown: &BTreeMap<u64, Shown>,
        nodes: &BTreeMap<u64, Host>,
        ledger: &mut Ledger,
    ) -> Result<(), String> {
        if ledger.datacenters.is_some() {
            return look_at_fleet(shown, nodes, ledger);
        }
        let mut may_deliver = Vec::new();
        let now = ledger.now;
        for (id, shown) in shown {
            let seen = lock(shown);
            let Some(running) = &seen.running else { continue };
            let look =
                || (running.cluster.permit().map(|p| p.term().0), running.cluster.leading().map(|t| t.0));
            let Some((permit, leads)) = nodes[id].within(now, look) else { continue };
            may_deliver.extend(permit.map(|term| (*id, term)));
            // A restored node forgets its votes, so a term can have two leaders.
            if ledger.restores.is_some() {
                continue;
            }
            if now.as_millis().is_multiple_of(500)
                && let Some(Some(leader)) = nodes[id].within(now, || running.cluster.refused_leader())
            {
                return Err(format!(
                    "at {now:?}: node {id} refuses node {leader}, although no disk went back"
                ));
            }
            if let Some((_, report)) = lock(&running.queue).forks().reports().next() {
                return Err(format!("at {now:?}: node {id} has {report:?}, although no disk went back"));
            }
            if let Some(term) = leads {
                let is_new =
                    ledger.succession.leads(*id, term).map_err(|why| format!("at {now:?}: {why}"))?;
                self.leaderships += u64::from(is_new);
            }
        }
        match may_deliver.as_slice() {
            [] | [_] => Ok(()),
            several => Err(format!("at {now:?}: several nodes may deliver: {several:?} (node, term)")),
        }
    }
}

fn look_at_fleet(
    shown: &BTreeMap<u64, Shown>,
    nodes: &BTreeMap<u64, Host>,
    ledger: &mut Ledger,
) -> Result<(), String> {
    let now = ledger.now;
    if !now.as_millis().is_multiple_of(20) {
        return Ok(());
    }
    let running = Vec::from_iter(shown.iter().filter_map(|(id, it)| Some((*id, lock(it).running.clone()?))));
    let mut leased = Vec::new();
    for (id, node) in &running {
        let has_lease = nodes[id].within(now, || node.cluster.permit().is_some() && node.fleet.has_lease());
        let queue = lock(&node.queue);
        let Some(fleet) = queue.fleet() else { continue };
        if let Some(evidence) = ledger.datacenters.as_mut().filter(|_| fleet.is_alone) {
            evidence.alone_until = evidence.alone_until.max(now + ACCEPT_TIME_MAX);
        }
        if has_lease == Some(true) && !fleet.waives_lease() {
            leased.push((*id, fleet.own, fleet.standing().epoch));
        }
    }
    for (id, node) in &running {
        let queue = lock(&node.queue);
        let Some(fleet) = queue.fleet().filter(|fleet| !fleet.is_forced) else { continue };
        let is_lost = |home| fleet.roster.standing(home).state == ClusterState::Lost;
        if let Some(it) =
            leased.iter().find(|(_, home, epoch)| is_lost(*home) && fleet.is_fenced(*home, *epoch))
        {
            return Err(format!(
                "at {now:?}: node {id} may adopt what has a lease: {it:?} (node, cluster, epoch)"
            ));
        }
    }
    Ok(())
}
