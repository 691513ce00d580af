//! Asks each member itself for its certificates. This needs no leader, and reaches expired nodes.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow};
use futures_util::future::join_all;
use holdfast_control::admin::calls;
use holdfast_control::admin::client::{AdminClient, Target};
use holdfast_control::operations::datacenters::status::FleetStatus;
use holdfast_control::operations::pki::{NodePki, PkiRequest};
use tokio::runtime::Runtime;

use super::directory::Directory;

/// Rounds of questions. Each may reveal members that the node file does not name.
const ROUNDS_MAX: usize = 4;

/// Each member's certificates, or the reason why it gave none.
pub(crate) type Survey = BTreeMap<u64, Result<NodePki, String>>;

/// The admin ports of the cluster's members.
pub(crate) struct Members {
    runtime: Runtime,
    client: AdminClient,
    addresses: BTreeMap<u64, String>,
}

impl Members {
    /// Reads the operator's identity and authorities as they are now.
    pub(crate) fn connect(directory: &Directory) -> anyhow::Result<Members> {
        let Directory { config, identity, .. } = directory;
        let client = AdminClient::for_renewal(config, identity, &directory.certificates("ca.crt")?)?;
        Ok(Members {
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            addresses: client.addresses(),
            client,
        })
    }

    /// Asks all members. The node with the most recent log says who they are.
    pub(crate) fn survey(&mut self) -> Survey {
        let (mut survey, mut asked) = (Survey::new(), BTreeMap::new());
        for _ in 0..ROUNDS_MAX {
            let is_open = |id: &u64| asked.get(id) != self.addresses.get(id);
            let ids: Vec<u64> = self.addresses.keys().copied().filter(is_open).collect();
            let questions = ids.iter().map(|id| self.exchange(*id, PkiRequest::Status));
            let answers = self.runtime.block_on(join_all(questions));
            survey.extend(ids.into_iter().zip(answers.into_iter().map(|a| a.map_err(|e| format!("{e:#}")))));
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
    pub(super) fn fleet(&self) -> Option<FleetStatus> {
        let call = calls::fleet_status();
        let ask = |(id, address): (&u64, &String)| {
            self.runtime.block_on(self.client.call(Target::At(*id, address), &call)).ok()
        };
        self.addresses.iter().find_map(ask).map(|status| status.typed)
    }

    /// Sends one request to a member, and returns its state afterwards.
    pub(super) fn ask(&self, id: u64, request: PkiRequest) -> anyhow::Result<NodePki> {
        self.runtime.block_on(self.exchange(id, request))
    }

    async fn exchange(&self, id: u64, request: PkiRequest) -> anyhow::Result<NodePki> {
        let address = self.addresses.get(&id).with_context(|| format!("node {id} is not a member"))?;
        let answered = self.client.call(Target::At(id, address), &calls::pki(request)).await;
        match answered.map_err(|e| format!("{e:#}")) {
            Ok(state) => Ok(state.typed),
            Err(why) if why.contains("unknown variant `pki`") => {
                Err(anyhow!("it runs an older version; upgrade it"))
            }
            Err(why) => Err(anyhow!(why.replacen(&format!("node {id} at "), "", 1))),
        }
    }
}
