//! The addresses from which mail leaves, and the poll of the members that keeps them current.
//!
//! `/addresses` and `/api/v1/egress` need neither a login nor a quorum, and also show the answering
//! node's limit on a message's size. The list follows a node that joins or leaves within seconds,
//! and has a cluster from `fleet add` to `fleet remove`. Only nodes that serve the panel record
//! addresses, so `since` is never before the panel's first start. While a node has never reported
//! one, `complete` is false, and the page offers no lines to copy. Those lines include an announced
//! address at once. The commands for Exchange Online have not been run by this project.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, Topic};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::ClusterReport;
use holdfast_tenancy::egress::{Announcement, Egress, EgressRecord, MemberPoll, PlannedAddress, member_key};
use holdfast_tenancy::{Event, Permission, Realm, RealmName, ServiceError, ServiceResult};

use super::caller::Caller;
use super::cluster_health::keeps_refusing;
use super::context::Service;
use crate::operations::node_status::NodeStatus;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Longest wait of a request for a new cluster's first list of addresses.
const FIRST_POLL_TIMEOUT: Duration = Duration::from_secs(5);

impl Service {
    /// Polls the members for the cluster page. Never ends.
    pub(crate) async fn watch_members(self: Arc<Self>, job: BackgroundJob) {
        loop {
            let report = self.operations.cluster.shared_report().await;
            let is_taken = self.datacenters().iter().any(|it| it.takes_mail && !it.answers_here);
            let is_refused = keeps_refusing(Option::as_ref(&self.last_report.get()), &report);
            self.accepts_no_mail.set(is_refused && !is_taken);
            self.last_report.set(Some(report));
            self.operations.background.announce(Topic::MemberPoll);
            job.rest(POLL_INTERVAL).await;
        }
    }

    /// Records changes of their addresses. A commit may wait long, and must not hold up the poll.
    pub(crate) async fn watch_addresses(self: Arc<Self>, job: BackgroundJob) {
        let mut watch = job.watch(&[Topic::MemberPoll, Topic::Fleet], POLL_INTERVAL / 8);
        loop {
            if let Err(error) = self.record_addresses().await {
                tracing::debug!("the members' addresses were not recorded: {error}");
                job.note(&error);
                job.rest(POLL_INTERVAL).await;
            } else {
                watch.rest(2 * POLL_INTERVAL).await;
            }
        }
    }

    async fn record_addresses(&self) -> ServiceResult<()> {
        let report = self.last_report.get();
        let Some(report) = Option::as_ref(&report).filter(|report| !report.stale) else { return Ok(()) };
        if lock(&self.operations.queue).is_replica() {
            return Ok(());
        }
        let known = self.read(|view| view.get(&EgressRecord::key()))?.unwrap_or_default();
        if known.after(&self.addresses_in(report), clock::wall().into()) == known {
            return Ok(());
        }
        // Another node may have recorded a newer poll, which an older one must not undo.
        self.catch_up().await?;
        let reported = self.addresses_in(&self.operations.cluster.report().await);
        let update = self.commit(|tx| {
            if tx.get(&EgressRecord::key())?.unwrap_or_default() == known {
                EgressRecord::update(tx, &reported)
            } else {
                Ok(())
            }
        });
        update.await.map(drop)
    }

    /// Returns the addresses of the members in `report`, and of those of the fleet's other clusters.
    fn addresses_in(&self, report: &ClusterReport) -> MemberPoll {
        let own = lock(&self.operations.queue).fleet().map_or(0, |fleet| fleet.own);
        let of = |id: &u64| {
            let status = NodeStatus::of_member(report, *id).unwrap_or_default();
            let addresses = status.egress.iter().map(|address| address.to_canonical()).collect();
            (member_key(own, *id), (addresses, status.hostname))
        };
        report.nodes.keys().map(of).chain(self.operations.members_elsewhere()).collect()
    }

    /// Returns our addresses as this node knows them. Needs neither a login nor a quorum.
    pub async fn egress(&self) -> ServiceResult<Egress> {
        let deadline = clock::after(FIRST_POLL_TIMEOUT);
        while clock::now() < deadline {
            if let Some(egress) = self.read(|view| Egress::read(view, self.settings().max_message_bytes))? {
                return Ok(egress);
            }
            tokio::time::sleep(POLL_INTERVAL / 8).await;
        }
        // An empty list could make a script close a firewall.
        Err(ServiceError::Unavailable("Our addresses are not known yet. Try again shortly.".into()))
    }
}

impl Caller {
    /// Announces an address from which mail will come.
    pub async fn announce_address(&self, new: &Announcement) -> ServiceResult<PlannedAddress> {
        let change = self.change(|tx| {
            self.principal.realm(tx, RealmName::Staff, Permission::EgressPlan)?;
            let planned = PlannedAddress::announce(tx, new)?;
            let text = format!("Announced the address {} for {}", planned.address, planned.from);
            Ok((planned, Event::new(&Realm::Staff, text)))
        });
        change.await
    }

    /// Withdraws the announcement of an address.
    pub async fn withdraw_address(&self, address: &str) -> ServiceResult<()> {
        let change = self.change(|tx| {
            self.principal.realm(tx, RealmName::Staff, Permission::EgressPlan)?;
            let key = PlannedAddress::key(address.parse().or(Err(ServiceError::NotFound))?);
            let planned = tx.get(&key)?.ok_or(ServiceError::NotFound)?;
            tx.delete(&key);
            Ok(((), Event::new(&Realm::Staff, format!("Withdrew the planned address {}", planned.address))))
        });
        change.await
    }
}
