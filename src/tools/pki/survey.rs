//! Asks each member itself for its certificates. This needs no leader, and reaches expired nodes.
//!
//! An expired certificate is still checked for its name, issuer and key. `pki status` needs no
//! `ca.key`. It names an authority by the start of its SHA-256 fingerprint, and lists only the
//! operators whose files are on this machine.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, ensure};
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::{AdminClient, Target, reason_of};
use holdfast_control::admin::fleet::ShowFleet;
use holdfast_control::admin::reason::Reason;
use holdfast_control::operations::datacenters::status::FleetStatus;
use holdfast_control::operations::pki::{NodePki, PkiRequest};
use tokio::runtime::Runtime;

use super::directory::Directory;

/// Rounds of questions. Each may reveal members that the node file does not name.
const ROUNDS_MAX: usize = 4;

/// Each member's certificates, or the reason why it gave none.
pub(crate) type Survey = BTreeMap<u64, Result<NodePki, String>>;

/// The admin ports of the cluster's members.
pub struct Members {
    runtime: Runtime,
    client: AdminClient,
    addresses: BTreeMap<u64, String>,
}

impl Members {
    /// Reads the operator's identity and authorities as they are now.
    pub fn connect(directory: &Directory) -> anyhow::Result<Members> {
        let Directory { config, identity, .. } = directory;
        let client = AdminClient::for_renewal(config, identity, &directory.certificates("ca.crt")?)?;
        Ok(Members {
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            addresses: client.addresses(),
            client,
        })
    }

    /// Asks all members. The node with the most recent log says who they are.
    pub fn survey(&mut self) -> Survey {
        let mut survey = Survey::new();
        let mut asked = BTreeMap::new();
        for _ in 0..ROUNDS_MAX {
            let mut open = self.addresses.clone();
            open.retain(|id, _| asked.get(id) != self.addresses.get(id));
            for (id, answer) in
                self.runtime.block_on(self.client.call_all(&open, &Call::from(PkiRequest::Status)))
            {
                survey.insert(id, answer.map(|state| state.typed).map_err(|error| explain(id, &error)));
            }
            asked.extend(self.addresses.clone());
            let running = survey.values().flatten().filter(|node| !node.members.is_empty());
            let Some(newest) = running.max_by_key(|node| node.applied_index) else { break };
            // An address that answered stays, because it may be a tunnel from the node file.
            let address = |(id, known): (&u64, &String)| match survey.get(id) {
                Some(Ok(_)) => (*id, asked[id].clone()),
                _ => (*id, known.clone()),
            };
            self.addresses = newest.members.iter().map(address).collect();
        }
        let answer =
            |id: &u64| (*id, survey.remove(id).unwrap_or_else(|| Err("it has only just joined".into())));
        self.addresses.keys().map(answer).collect()
    }

    /// Returns the fleet as the first member that answers sees it; `None` if none is in a fleet.
    ///
    /// # Errors
    /// If no member tells, unless one waits for a new certificate and so cannot know.
    pub(super) fn fleet(&self) -> anyhow::Result<Option<FleetStatus>> {
        let call = Call::from(ShowFleet {});
        let mut is_outside = false;
        let mut silent = String::new();
        for (id, address) in &self.addresses {
            let error = match self.runtime.block_on(self.client.call(Target::At(*id, address), &call)) {
                Ok(status) => return Ok(Some(status.typed)),
                Err(error) => error,
            };
            let reason = reason_of(&error);
            is_outside |= reason == Reason::NoFleet || reason.lacks("fleet");
            silent += &format!("\n  node {id}: {}", explain(*id, &error));
        }
        let is_waiting = |id: &u64| self.ask(*id, PkiRequest::Status).is_ok_and(|it| it.members.is_empty());
        ensure!(
            is_outside || self.addresses.keys().any(is_waiting),
            "no node said whether the cluster is in a fleet:{silent}"
        );
        Ok(None)
    }

    /// Sends one request to a member, and returns its state afterwards.
    pub(super) fn ask(&self, id: u64, request: PkiRequest) -> anyhow::Result<NodePki> {
        let address = self.addresses.get(&id).with_context(|| format!("node {id} is not a member"))?;
        let answered = self.runtime.block_on(self.client.call(Target::At(id, address), &Call::from(request)));
        answered.map(|state| state.typed).map_err(|error| anyhow!(explain(id, &error)))
    }
}

/// Words the failure of node `id` for a line that already names it.
fn explain(id: u64, error: &anyhow::Error) -> String {
    if reason_of(error).lacks("pki") {
        "it runs an older version; upgrade it".into()
    } else {
        format!("{error:#}").replacen(&format!("node {id} at "), "", 1)
    }
}
