//! A leader's updates of name servers: its own datacenter's, and that of a silent cluster.
//!
//! A leader checks its server every 10 s. It manages the A, AAAA and TLSA records of the configured
//! names, and replaces any that it did not publish. A silent cluster's server is updated by its
//! heir. A datacenter that reaches no other updates their servers only after a takeover.
//!
//! TLSA records (`3 1 1`) cover the SMTP keys of all nodes, listed or not. There are none if any
//! node offers no TLS. A running node keeps serving its old certificate until all name servers have
//! had the new record for twice the TTL. A restarted one serves the new key at once.
//!
//! A node whose clock is wrong signs updates, and dates probes, by the time of the majority of
//! nodes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::background::{BackgroundJob, Topic};
use holdfast_base::clock;
use holdfast_base::config::fleet::DnsUpdateSection;
use holdfast_base::dns::update::{self, Records};
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetTable};

use super::note::Server;
use crate::operations::context::Operations;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Pause between two checks of a server whose records need no change.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after a failed update.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Age up to which a listing may overwrite another cluster's. It is less than a cluster needs to count as silent.
const LISTING_AGE_MAX: Duration = Duration::from_secs(3);

/// What is to be published, and how.
#[derive(Clone, PartialEq)]
struct Wanted {
    settings: DnsUpdateSection,
    records: Records,
}

impl Operations {
    /// Returns the records, if this node leads and has a current listing.
    fn wanted_records(&self) -> Option<(Wanted, FleetTable)> {
        let (fleet, table) = self.cluster.leading().and_then(|_| self.steered())?;
        let settings = fleet.dns?;
        let state = self.steering.state();
        let listing = state.current_listing()?;
        let keys = settings.tlsa.then(|| (fleet.public_port.get(), listing.keys()));
        Some((Wanted { settings, records: Records { addresses: listing.addresses(), keys } }, table))
    }

    async fn update_name_server(&self, server: SocketAddr, wanted: &Wanted) -> Result<(), String> {
        let unix_s = self.steering.state().unix_s();
        update::publish(server, &wanted.settings, &wanted.records, unix_s).await
    }

    /// Keeps the records on this datacenter's server current.
    pub(super) async fn publish_own(self: Arc<Self>, job: BackgroundJob) {
        let mut last: Option<(Wanted, Instant)> = None;
        let mut watch = job.watch(&[Topic::Role], POLL_INTERVAL);
        loop {
            watch.rest(self.steering_pause(POLL_INTERVAL)).await;
            let Some((wanted, _)) = self.wanted_records() else {
                last = None;
                self.steering.state().server = None;
                continue;
            };
            // After a cut, the heir may have written newer records than those of a listing that stands still.
            let is_fresh = self.steering.state().has_advanced_within(LISTING_AGE_MAX);
            if last.as_ref().is_some_and(|(sent, due)| *sent == wanted && (clock::now() < *due || !is_fresh))
            {
                continue;
            }
            let address = wanted.settings.address();
            let trouble = self.update_name_server(address, &wanted).await.err();
            let keys = wanted.records.keys.clone().filter(|_| trouble.is_none()).unwrap_or_default().1;
            let before =
                self.steering.state().server.replace(Server { address, trouble: trouble.clone(), keys });
            match (before.and_then(|it| it.trouble), &trouble) {
                (None, Some(why)) => tracing::warn!("fleet: the name server at {address} {why}"),
                (Some(_), None) => tracing::info!("fleet: the name server at {address} takes updates again"),
                _ => {}
            }
            last =
                Some((wanted, clock::after(if trouble.is_some() { RETRY_INTERVAL } else { CHECK_INTERVAL })));
        }
    }

    /// Sends each change once to the server of a silent cluster. More would contend with that cluster, if it lives.
    pub(super) async fn publish_as_heir(self: Arc<Self>, job: BackgroundJob) {
        let mut sent: BTreeMap<SocketAddr, Wanted> = BTreeMap::new();
        let mut watch = job.watch(&[Topic::Role], POLL_INTERVAL);
        loop {
            watch.rest(self.steering_pause(POLL_INTERVAL)).await;
            let Some((wanted, table)) = self.wanted_records() else { continue };
            let servers = self.inherited_servers(&table);
            sent.retain(|server, records| servers.contains(server) && *records == wanted);
            for server in servers {
                if sent.contains_key(&server) {
                    continue;
                }
                // A dark datacenter's server is expected to fail, and its silence is reported already.
                tokio::select! {
                    biased;
                    () = self.until_disinherited(server, &table) => {}
                    result = self.update_name_server(server, &wanted) => match result {
                        Ok(()) => drop(sent.insert(server, wanted.clone())),
                        Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
                    },
                }
            }
        }
    }

    /// Waits until `server` must get no update from here. One that hung would bring old records later.
    async fn until_disinherited(&self, server: SocketAddr, table: &FleetTable) {
        let is_fresh = || self.steering.state().has_advanced_within(LISTING_AGE_MAX);
        while is_fresh() && self.inherited_servers(table).contains(&server) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn inherited_servers(&self, table: &FleetTable) -> Vec<SocketAddr> {
        let state = self.steering.state();
        let is_heard = |number: ClusterNumber| state.outlook.0.contains_key(&number);
        let is_mine =
            |number| table.roster.heir_of(number).is_none_or(|heir| heir == table.own || !is_heard(heir));
        // A minority changes nothing outside itself, until an operator has declared the other side lost.
        let may_write = |number| {
            !state.outlook.is_isolated() || table.roster.standing(number).state == ClusterState::Lost
        };
        let silent = state
            .kept
            .listing
            .clusters
            .iter()
            .filter(|(number, _)| !is_heard(**number) && is_mine(**number) && may_write(**number));
        // Another cluster of that datacenter may still serve it.
        let served =
            Vec::from_iter(state.outlook.0.values().filter_map(|it| Some(it.note.server.as_ref()?.address)));
        let is_served = |server: &SocketAddr| table.roster.has_cells() && served.contains(server);
        silent.filter_map(|(_, cluster)| cluster.server).filter(|it| !is_served(it)).collect()
    }
}
