//! The cluster at a glance, and the flow of one domain's mail.
//!
//! For staff without the mark, the figures are sums over the domains of the customers they see.
//! The members' states come from a background poll, so no request waits for a node's queue.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;

use super::caller::Caller;
use super::cluster_health::{CertificateInUse, ClusterNode, Health, Members};
pub use crate::operations::drill::record::{DrillRecord, Verdict};
use holdfast_relay::tenancy::domain::{Domain, Owner};
use holdfast_relay::tenancy::egress::EgressRecord;
use holdfast_relay::tenancy::flow::Flow;
use holdfast_relay::tenancy::{Event, PageRequest, Permission, Realm, ServiceResult, View};
pub use holdfast_relay::tls::certificate::Expiry;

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
}

impl Caller {
    /// Returns the cluster's state. Without a quorum it says nothing of mail, because this node
    /// could have missed that a customer became restricted.
    pub async fn cluster_overview(&self) -> ServiceResult<ClusterOverview> {
        let (egress, drills) = self.read(|view| {
            self.principal.realm(view, None, Permission::ClusterView)?;
            Ok((view.get(&EgressRecord::key())?.unwrap_or_default(), view.all(&DrillRecord::prefix())?))
        })?;
        let cluster = &self.service.operations.cluster;
        let leader = cluster.leader().filter(|_| !self.is_stale);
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
        let (health, findings) = members.judge(mail.as_ref(), drills.first());
        Ok(ClusterOverview {
            health,
            findings,
            seen_from: cluster.id(),
            leader,
            nodes: members.nodes(&egress.members, self.principal.us_person && mail.is_some()),
            single_points_of_failure: members.single_points_of_failure(),
            mail,
            certificates: members.certificates(),
            drills,
        })
    }

    /// Returns the flow of a domain's mail, which is empty until the domain is proven.
    pub async fn domain_traffic(&self, customer: &str, domain: &str) -> ServiceResult<Flow> {
        self.look_at_domain(customer, domain, Permission::DomainView, "the traffic").await?;
        self.read(|view| {
            let access = self.principal.domain(view, customer, domain, Permission::DomainView)?;
            let mut flow = Flow::default();
            if access.is_owner() {
                flow.add_domain(view, &access.domain.name);
            }
            self.completed(view, flow)
        })
    }

    async fn visible_flow(&self) -> ServiceResult<Flow> {
        if self.principal.us_person {
            return self.read(|view| self.completed(view, Flow::of_all_mail(view)));
        }
        let (mut flow, mut after) = (Flow::default(), None);
        loop {
            let request = PageRequest { after, limit: None, q: None };
            let page = self.read(|view| self.principal.customers(view, &request))?;
            for customer in &page.items {
                // One lock for each customer, because Raft waits for the queue.
                self.read(|view| {
                    let domains = view.all(&Domain::prefix(&customer.id))?;
                    domains
                        .iter()
                        .filter(|it| it.proven_at.is_some())
                        .for_each(|it| flow.add_domain(view, &it.name));
                    Ok(())
                })?;
                tokio::task::yield_now().await;
            }
            after = page.next;
            if after.is_none() {
                return self.read(|view| self.completed(view, flow));
            }
        }
    }

    /// Completes the listed domains with their owners and their shared outages.
    fn completed(&self, view: &View<'_>, mut flow: Flow) -> ServiceResult<Flow> {
        flow.share_outages(view);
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
