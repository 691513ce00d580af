//! Checks at every step: no two nodes may deliver, and no term has two leaders.

use std::collections::BTreeMap;

use holdfast_relay::sync::lock;

use super::host::Host;
use super::mail::Ledger;
use super::relay::Shown;

/// State of the checks between steps.
#[derive(Default)]
pub(super) struct Watch {
    /// Changes of leadership.
    pub(super) leaderships: u64,
}

impl Watch {
    pub(super) fn look(
        &mut self,
        shown: &BTreeMap<u64, Shown>,
        nodes: &BTreeMap<u64, Host>,
        ledger: &mut Ledger,
    ) -> Result<(), String> {
        let (mut may_deliver, now) = (Vec::new(), ledger.now);
        for (id, shown) in shown {
            let seen = lock(shown);
            let Some(running) = &seen.running else { continue };
            let look =
                || (running.cluster.permit().map(|p| p.term().0), running.cluster.leading().map(|t| t.0));
            let Some((permit, leads)) = nodes[id].within(now, look) else { continue };
            may_deliver.extend(permit.map(|term| (*id, term)));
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
