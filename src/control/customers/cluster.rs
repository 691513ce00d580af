//! The cluster at a glance, and the flow of one domain's mail.
//!
//! For staff without the mark, the figures are sums over the domains of the customers they see.
//! The members' states come from a background poll, so no request waits for a node's queue.
//!
//! The figures have these limits:
//!
//! * Traffic is counted by hour of cluster time, which stops without a leader, so an outage of the
//!   whole cluster leaves no gap in the chart. It includes DSNs and the panel's own mail.
//! * Waiting mail is counted for up to 20,000 domains. Mail for further ones is only in the total,
//!   which only marked staff see.
//! * A domain whose mail has not been tried shows the failure of another listed domain with the
//!   same route settings. Otherwise it "Waits for its turn", even if its server is down.
//! * A fleet's figures are sums over its clusters. The nodes are those of the serving cluster, and
//!   the drills those of the primary.
//! * A drill is listed only if the cluster was reachable at its end. Otherwise its command warns.

use std::sync::Arc;
use std::time::Duration;

use holdfast_tenancy::RealmName;
use schemars::JsonSchema;
use serde::Serialize;

use super::caller::Caller;
use super::cluster_health::{CertificateInUse, ClusterNode, Health, Members};
use super::datacenters::{Datacenter, judge_fleet};
pub use crate::operations::capacity::Capacity;
pub use crate::operations::drill::record::{DrillRecord, Verdict};
pub use crate::operations::steering::availability::Availability;
use holdfast_tenancy::domain::{Domain, Owner};
use holdfast_tenancy::egress::{EgressRecord, member_key};
use holdfast_tenancy::flow::Flow;
use holdfast_tenancy::{Event, PageRequest, Permission, Realm, ServiceResult, View};

use crate::operations::steering::availability::MONTH_S;
pub use holdfast_base::tls::certificate::Expiry;

const DRILLS_SHOWN: usize = 10;

/// Time in which a node without the primary confirms that its own cluster has a quorum.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster as one node sees it.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct ClusterOverview {
    /// The verdict.
    pub health: Health,
    /// Everything that needs attention, the gravest first.
    pub findings: Vec<String>,
    /// The node that answers.
    pub seen_from: u64,
    /// The node that delivers.
    pub leader: Option<u64>,
    /// The members, as of a few seconds ago at most.
    pub nodes: Vec<ClusterNode>,
    /// The nodes, power feeds and networks whose loss would now stop new mail.
    pub single_points_of_failure: Vec<String>,
    /// For US persons all mail, for others the mail to their customers. Null without a quorum.
    pub mail: Option<Flow>,
    /// The certificates of the nodes that answer.
    pub certificates: Vec<CertificateInUse>,
    /// The last ten drills, newest first.
    pub drills: Vec<DrillRecord>,
    /// The clusters of a fleet, and absent outside one. `nodes` are those of the one that answers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub datacenters: Vec<Datacenter>,
    /// The fleet's availability in the last 30 days; absent unless it is measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability: Option<Availability>,
    /// The bounds that all customers share. Absent for staff who are not US persons, because they count all customers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub capacity: Vec<Capacity>,
}

impl Caller {
    /// Returns the cluster's state. Without a quorum it says nothing of mail, because this node
    /// could have missed that a customer became restricted.
    pub async fn cluster_overview(&self) -> ServiceResult<ClusterOverview> {
        let cluster = &self.service.operations.cluster;
        let (egress, drills) = self.read(|view| {
            self.principal.realm(view, RealmName::Staff, Permission::ClusterView)?;
            let all = view.get(&EgressRecord::key())?.unwrap_or_default();
            let own = view.queue().fleet();
            let own = own.map_or(0, |fleet| fleet.own);
            // The same operation turns a key back into an id.
            let by_id = all.members.into_iter().map(|(key, addresses)| (member_key(own, key), addresses));
            Ok((
                by_id.collect(),
                Vec::from_iter(view.all(&DrillRecord::prefix())?.into_iter().take(DRILLS_SHOWN)),
            ))
        })?;
        let datacenters = self.service.datacenters();
        // In a fleet, a cluster that has its quorum may still lack the primary.
        let has_quorum =
            !self.is_stale || !datacenters.is_empty() && cluster.read_barrier(QUORUM_TIMEOUT).await;
        let leader = cluster.leader().filter(|_| has_quorum);
        // A poll from before an election, or from before the loss of the quorum, would mislead.
        let report = match Arc::unwrap_or_clone(self.service.last_report.get()) {
            Some(report) if report.leader == leader => report,
            _ => cluster.report().await,
        };
        let mut mail = None;
        if !self.is_stale {
            self.look(Event::new(&Realm::Staff, "Looked at the cluster")).await?;
            mail = Some(self.visible_flow().await?);
        }
        let members = Members::of(&report);
        let no_mail = Flow::default();
        let (health, mut findings) =
            members.judge(mail.as_ref().or(has_quorum.then_some(&no_mail)), drills.first());
        let mut health = judge_fleet(&datacenters, health, self.is_stale, &mut findings);
        let availability =
            self.service.operations.steering.availability(MONTH_S).filter(|it| it.measured_s > 0);
        if availability.as_ref().is_some_and(Availability::is_down) && health != Health::NoQuorum {
            findings.insert(0, "No listed address has passed the latest probes.".into());
            health = Health::NotAccepting;
        }
        let mut capacity = self.service.operations.capacity();
        capacity.retain(|_| self.principal.us_person && mail.is_some());
        for bound in capacity.iter().filter(|it| it.is_short()) {
            findings
                .push(format!("The room for {} is running out. See Capacity in the manual.", bound.label()));
            health = if health == Health::Flowing { Health::Degraded } else { health };
        }
        if self.service.view(|view| view.queue().may_lack_changes()) {
            findings.push(
                "The last restore is unfinished, so unknown recipients get 451. See `holdfast status`."
                    .into(),
            );
            health = if health == Health::Flowing { Health::Degraded } else { health };
        }
        Ok(ClusterOverview {
            health,
            findings,
            seen_from: cluster.id(),
            leader,
            nodes: members.nodes(&egress, self.principal.us_person && mail.is_some()),
            single_points_of_failure: members.single_points_of_failure(),
            mail,
            certificates: members.certificates(),
            drills,
            datacenters,
            availability,
            capacity,
        })
    }

    /// Returns the flow of a domain's mail, which is empty until the domain is proven.
    pub async fn domain_traffic(&self, customer: &str, domain: &str) -> ServiceResult<Flow> {
        self.look_at_domain(customer, domain, Permission::DomainView, "the traffic").await?;
        let (flow, counted) = self.read(|view| {
            let access = self.principal.domain(view, customer, domain, Permission::DomainView)?;
            let mut flow = Flow::default();
            let counted = Vec::from_iter(access.is_owner().then_some(access.domain.name));
            counted.iter().for_each(|name| flow.add_domain(view, name));
            Ok((self.completed(view, flow)?, counted))
        })?;
        Ok(self.with_other_clusters(flow, Some(counted)).await)
    }

    /// Adds the traffic of `domains`, or of all mail, in the fleet's other clusters.
    async fn with_other_clusters(&self, mut flow: Flow, domains: Option<Vec<String>>) -> Flow {
        let (day, missing) = Box::pin(self.service.operations.traffic_elsewhere(domains)).await;
        flow.add_day(&day);
        flow.missing_datacenters.extend(missing);
        flow.missing_datacenters.sort();
        flow.missing_datacenters.dedup();
        flow
    }

    async fn visible_flow(&self) -> ServiceResult<Flow> {
        if self.principal.us_person {
            let flow = self.read(|view| self.completed(view, Flow::of_all_mail(view)))?;
            return Ok(self.with_other_clusters(flow, None).await);
        }
        let mut flow = Flow::default();
        let mut after = None;
        let mut counted = Vec::new();
        loop {
            let request = PageRequest { after, limit: None, q: None };
            let page = self.read(|view| self.principal.customers(view, None, &request))?;
            for customer in &page.items {
                // One lock for each customer, because Raft waits for the queue.
                self.read(|view| {
                    let domains = view.all(&Domain::prefix(&customer.id))?;
                    for domain in domains.into_iter().filter(|it| it.proven_at.is_some()) {
                        flow.add_domain(view, &domain.name);
                        counted.push(domain.name);
                    }
                    Ok(())
                })?;
                tokio::task::yield_now().await;
            }
            after = page.next;
            if after.is_none() {
                let flow = self.read(|view| self.completed(view, flow))?;
                return Ok(self.with_other_clusters(flow, Some(counted)).await);
            }
        }
    }

    /// Completes the listed domains with their owners and their shared outages.
    fn completed(&self, view: &View<'_>, mut flow: Flow) -> ServiceResult<Flow> {
        flow.share_outages(view);
        flow.missing_datacenters.clone_from(&view.elsewhere().missing);
        for waiting in &mut flow.domains {
            let owner = view.get(&Owner::key(&waiting.domain))?;
            let customer =
                owner.and_then(|it| self.principal.visible_customer(view, it.customer.as_str()).ok());
            (waiting.customer, waiting.customer_name) =
                customer.map(|it| (it.id.to_string(), it.name)).unzip();
        }
        Ok(flow)
    }
}
