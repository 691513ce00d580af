//! Taking a node out of service for a while, as before its machine is worked on, and back: it lets no clients in, and does not lead while another
//! node can ([`crate::node::capacity`] hands leadership over). It still votes and still holds its copies. A start ends it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::admin::api::{NodeStatus, RequestError};
use crate::admin::server::{Operations, failed};
use crate::clock;
use crate::receive::limits::admission::AdmissionState;

/// Once clients are let in no more, those that are in the middle of a message have so long to end it, and another node to take the lead.
const END: Duration = Duration::from_secs(120);
/// Pause between looks.
const LOOK: Duration = Duration::from_millis(200);
/// The operator hears at least this often that it goes on.
const TELL: Duration = Duration::from_secs(10);

impl Operations {
    /// Lets no clients in, and waits until nobody is in and another node leads. Items tell how far it is.
    pub(crate) async fn drain(&self, force: bool, tell: &mpsc::Sender<Value>) -> Result<Value, RequestError> {
        let (gate, limits) = (&self.readiness.admission, &self.readiness.sessions);
        let id = self.cluster.id();
        let is_new = !gate.state().is_drained();
        let refuse =
            |why| failed(&format!("once node {id} is stopped, {why}; bring others back first, or --force"));
        if is_new && !force {
            self.may_be_stopped().await.map_err(refuse)?;
        }
        if !gate.drain() {
            return Err(failed(&format!("node {id} stops")));
        }
        // Another one may have been drained at the same time: from here on both see it.
        if is_new
            && !force
            && let Err(why) = self.may_be_stopped().await
        {
            gate.reopen();
            return Err(refuse(why));
        }
        let (mut told, mut deadline) = (None, None);
        loop {
            let (entry, sessions) = (gate.state(), limits.sessions());
            let leads = self.cluster.leading().is_some();
            let now = clock::now();
            if !entry.is_drained() {
                return Err(failed(&format!("node {id} was resumed meanwhile, or stops")));
            }
            if entry == AdmissionState::Drained {
                if sessions == 0 && !leads {
                    return Ok(json!({ "drained": id }));
                }
                if now > *deadline.get_or_insert(now + END) {
                    let still = match leads {
                        true => {
                            "still leads: no other node can, or a delivery under way does not end. It goes on trying"
                        }
                        false => "still has sessions that do not end",
                    };
                    return Err(failed(&format!("node {id} takes no mail any more, but {still}")));
                }
            }
            let state = (sessions, leads);
            if told.is_none_or(|(before, at)| before != state || now > at + TELL) {
                told = Some((state, now));
                // Whoever reads slowly hears less of it.
                drop(tell.try_send(json!({ "id": id, "sessions": sessions, "leads": leads })));
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Lets clients in again.
    pub(crate) fn resume(&self) -> Result<Value, RequestError> {
        match self.readiness.admission.reopen() {
            true => Ok(json!({ "resumed": self.cluster.id() })),
            false => Err(failed(&format!("node {} stops", self.cluster.id()))),
        }
    }

    /// Whether mail would be taken without this node and those that are drained already.
    async fn may_be_stopped(&self) -> Result<(), String> {
        let report = self.cluster.report().await;
        let is_drained = |(_, node): &(_, Option<_>)| {
            node.as_ref().and_then(NodeStatus::of).is_some_and(|about| about.drained)
        };
        let drained = report.nodes.iter().filter(|(_, node)| is_drained(node)).map(|(id, _)| *id);
        let gone: BTreeSet<u64> = drained.chain([self.cluster.id()]).collect();
        self.cluster.can_do_without(&gone).await
    }
}
