//! Pure. The flow of mail: the last day's counts, and what waits for whom and why.
//!
//! The work depends on the number of domains, never on the number of messages. Reasons come from
//! status codes alone, because the text of a reply may name a recipient.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::traffic::{Day, HOURS};
use schemars::JsonSchema;
use serde::Serialize;

use super::domain::Owner;
use super::domain_status::OVERDUE_S;
use super::elsewhere::Waiting;
pub use super::elsewhere::{RECENT_HOURS, recent_deliveries};
use super::ids::CustomerId;
use super::last_results::is_refused;
use super::pause;
use super::timestamp::Timestamp;
use super::view::View;

/// Domains that a [`Flow`] names.
const DOMAINS_SHOWN_MAX: usize = 20;

/// Counts of recipients.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
pub struct MailCounts {
    /// Accepted into the queue.
    pub accepted: u64,
    /// Taken by the destination.
    pub delivered: u64,
    /// Rejected by the destination, or expired.
    pub bounced: u64,
}

/// The reason why most of a domain's mail waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WaitReason {
    /// No attempt has ended yet.
    Queued,
    /// The route was removed, and its mail is kept.
    Held,
    /// Delivery is paused, or an operator holds all of the mail.
    Paused,
    /// The server replied with a temporary error.
    Deferred,
    /// The server refuses us altogether.
    Refused,
    /// The server takes no connection, or drops it.
    Unreachable,
    /// The server's name cannot be looked up.
    Dns,
    /// The server lacks the required TLS.
    Tls,
    /// The server's address or port is not allowed.
    Blocked,
    /// Another temporary failure.
    Failed,
}

impl WaitReason {
    fn of(code: Option<&str>) -> WaitReason {
        match code {
            None => WaitReason::Queued,
            Some("4.4.1" | "4.4.2" | "4.3.2" | "421") => WaitReason::Unreachable,
            Some("4.1.2" | "4.4.3" | "4.4.4") => WaitReason::Dns,
            Some("4.7.4" | "4.7.5") => WaitReason::Tls,
            Some("4.7.1") => WaitReason::Blocked,
            Some(reply) if reply.len() == 3 => WaitReason::Deferred,
            Some(_) => WaitReason::Failed,
        }
    }

    /// Returns the reason for people.
    pub fn label(self) -> &'static str {
        match self {
            WaitReason::Queued => "Waits for its turn",
            WaitReason::Held => "Held until a destination server is set",
            WaitReason::Paused => "Delivery is paused",
            WaitReason::Deferred => "The server asks us to try later",
            WaitReason::Refused => "The server refuses all mail",
            WaitReason::Unreachable => "The server cannot be reached",
            WaitReason::Dns => "The server's name does not resolve",
            WaitReason::Tls => "The server lacks the required TLS",
            WaitReason::Blocked => "The server's address is not allowed",
            WaitReason::Failed => "The last attempt failed",
        }
    }
}

/// The mail that waits for one domain.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WaitingDomain {
    /// The domain.
    pub domain: String,
    /// The id of the customer who has verified the domain.
    pub customer: Option<String>,
    /// That customer's name.
    pub customer_name: Option<String>,
    /// The number of waiting recipients.
    pub recipients: u64,
    /// The minute in which the oldest arrived.
    pub oldest_at: Timestamp,
    /// The most frequent reason.
    pub reason: WaitReason,
    /// The SMTP reply code or enhanced status code behind the reason.
    pub code: Option<String>,
    /// True if the domain has a route and its server fails, or its mail has waited 15 minutes.
    pub needs_attention: bool,
    /// The domain's owner, if it needs attention.
    #[serde(skip)]
    owner: Option<CustomerId>,
}

impl WaitingDomain {
    /// Returns the customer whose own server keeps the mail waiting, if that is the cause.
    pub fn at_fault(&self) -> Option<&CustomerId> {
        let is_ours = matches!(self.reason, WaitReason::Queued | WaitReason::Held | WaitReason::Paused);
        self.owner.as_ref().filter(|_| self.needs_attention && !is_ours)
    }
}

/// The last day's mail and the waiting mail. All figures count recipients.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Flow {
    /// The sum of `hours`.
    pub last_day: MailCounts,
    /// The last 24 hours, oldest first. The last hour is still running.
    pub hours: Vec<MailCounts>,
    /// Recipients that wait now.
    pub waiting: u64,
    /// Recipients that their server has rejected, and whose mail is kept now.
    pub rejected: u64,
    /// Recipients in quarantine now.
    pub quarantined: u64,
    /// Up to 20 domains with waiting mail: those that need attention first, then by recipients.
    pub domains: Vec<WaitingDomain>,
    /// The number of domains that need attention, listed or not.
    pub domains_needing_attention: u64,
    /// The datacenters that did not answer, and whose mail the figures lack. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_datacenters: Vec<String>,
    /// Recent deliveries to domains whose server fails now. They prove nothing about the present.
    #[serde(skip)]
    delivered_before_failure: u64,
    /// The domains that the figures cover.
    #[serde(skip)]
    domain_count: u64,
    /// The domains whose customer's own server fails, counted by customer.
    #[serde(skip)]
    failing_customers: BTreeMap<CustomerId, u64>,
}

impl Default for Flow {
    fn default() -> Flow {
        let last_day = MailCounts::default();
        let hours = vec![MailCounts::default(); HOURS];
        Flow {
            last_day,
            hours,
            waiting: 0,
            rejected: 0,
            domains: Vec::new(),
            quarantined: 0,
            domains_needing_attention: 0,
            missing_datacenters: Vec::new(),
            delivered_before_failure: 0,
            domain_count: 0,
            failing_customers: BTreeMap::new(),
        }
    }
}

impl Flow {
    /// Returns the flow of all mail, including that of restricted customers.
    pub fn of_all_mail(view: &View<'_>) -> Flow {
        let mut flow = Flow { waiting: view.elsewhere().recipients(view.queue()), ..Flow::default() };
        flow.add_day(&view.queue().traffic(None));
        flow.domain_count = view.queue().routes().len() as u64;
        flow.quarantined = view.queue().quarantined_in_fleet(None);
        let rejecting = view.elsewhere().rejecting_domains(view.queue());
        flow.rejected = rejecting.into_iter().map(|name| view.rejected(name).recipients).sum();
        for name in view.elsewhere().domains(view.queue()) {
            flow.rank(view, name, &view.waiting(name).unwrap_or_default());
        }
        flow
    }

    /// Adds the mail to one domain. Reads nothing of other domains.
    pub fn add_domain(&mut self, view: &View<'_>, name: &str) {
        self.add_day(&view.queue().traffic(Some(name)));
        self.domain_count += 1;
        if let Ok(Some(Owner { customer })) = view.peek(&Owner::key(name)) {
            let owner = QuarantineOwner { customer: customer.to_string(), domain: name.into() };
            self.quarantined += view.queue().quarantined_in_fleet(Some(&owner));
        }
        self.rejected += view.rejected(name).recipients;
        if let Some(waiting) = view.waiting(name) {
            self.waiting += waiting.recipients;
            self.rank(view, name, &waiting);
        }
    }

    /// Gives a listed domain without an attempt the failure of another with the same route.
    ///
    /// A server that is down is probed with one message, so only one domain learns the reason.
    pub fn share_outages(&mut self, view: &View<'_>) {
        let route =
            |name: &str| view.queue().route(name)?.1.route.as_ref().filter(|route| !route.hosts.is_empty());
        let failing = self.domains.iter().filter(|it| it.code.is_some() && it.reason != WaitReason::Deferred);
        let outages: Vec<_> =
            failing.filter_map(|it| Some((route(&it.domain)?, it.reason, it.code.clone()))).collect();
        for untried in self.domains.iter_mut().filter(|it| it.reason == WaitReason::Queued) {
            if let Some((_, reason, code)) =
                outages.iter().find(|(down, ..)| Some(*down) == route(&untried.domain))
            {
                self.domains_needing_attention += u64::from(!untried.needs_attention);
                self.delivered_before_failure += recent_deliveries(view.queue(), Some(&untried.domain));
                untried.reason = *reason;
                untried.code = code.clone();
                untried.needs_attention = true;
                untried.owner = owner_of(view, &untried.domain);
                if let Some(customer) = untried.at_fault() {
                    *self.failing_customers.entry(customer.clone()).or_default() += 1;
                }
            }
        }
        self.domains.sort_by_key(|it| Reverse((it.needs_attention, it.recipients)));
    }

    /// True if operators must look at the waiting mail.
    ///
    /// Some customer's server is always down, and that customer is told. So those count only if a fifth
    /// of the domains fail, at several customers, which suggests a cause on our side.
    pub fn concerns_operators(&self) -> bool {
        let failing: u64 = self.failing_customers.values().sum();
        self.domains_needing_attention > failing
            || self.failing_customers.len() > 1 && 5 * failing > self.domain_count
    }

    /// True if mail waits for more than one customer's server, and no server that still works took any lately.
    pub fn is_stalled(&self) -> bool {
        (self.concerns_operators() || self.failing_customers.len() > 1)
            && self.recent(|hour| hour.delivered) <= self.delivered_before_failure
    }

    /// Sums a count over this hour and the one before.
    pub fn recent(&self, count: fn(&MailCounts) -> u64) -> u64 {
        self.hours.iter().rev().take(RECENT_HOURS).map(count).sum()
    }

    /// Adds the counts of a day.
    pub fn add_day(&mut self, day: &Day) {
        for (hour, counts) in self.hours.iter_mut().zip(day) {
            for sum in [hour, &mut self.last_day] {
                sum.accepted += counts.accepted;
                sum.delivered += counts.delivered;
                sum.bounced += counts.bounced;
            }
        }
    }

    /// Lists a domain if it is among the most pressing.
    fn rank(&mut self, view: &View<'_>, name: &str, waiting: &Waiting) {
        let route = view.queue().route(name);
        let is_held = route.is_some_and(|(_, entry)| entry.route.is_none());
        let is_paused = view.queue().pause_covering(name).is_some() || waiting.on_hold == waiting.recipients;
        let code = waiting.code.as_deref().filter(|_| !is_held && !is_paused);
        let reason = match (is_held, is_paused) {
            (true, _) => WaitReason::Held,
            (_, true) => WaitReason::Paused,
            _ if code.is_some() && is_refused(view, name) => WaitReason::Refused,
            _ => WaitReason::of(code),
        };
        let oldest_at = Timestamp(waiting.oldest_unix_s.unwrap_or_default());
        let fails = !matches!(reason, WaitReason::Queued | WaitReason::Deferred);
        if fails && route.is_some() {
            self.delivered_before_failure += waiting.delivered;
        }
        // Some notices to strangers' domains always wait, and must not raise an alarm.
        let needs_attention = route.is_some()
            && !pause::is_running(view.queue(), name)
            && (fails || view.now() >= oldest_at.plus(OVERDUE_S));
        self.domains_needing_attention += u64::from(needs_attention);
        let rank = (Reverse((needs_attention, waiting.recipients)), name);
        let at = self
            .domains
            .partition_point(|it| (Reverse((it.needs_attention, it.recipients)), &*it.domain) < rank);
        let listed = WaitingDomain {
            domain: name.into(),
            customer: None,
            customer_name: None,
            recipients: waiting.recipients,
            oldest_at,
            reason,
            code: code.filter(|code| !code.is_empty()).map(String::from),
            needs_attention,
            owner: needs_attention.then(|| owner_of(view, name)).flatten(),
        };
        if let Some(customer) = listed.at_fault() {
            *self.failing_customers.entry(customer.clone()).or_default() += 1;
        }
        if at < DOMAINS_SHOWN_MAX {
            self.domains.insert(at, listed);
            self.domains.truncate(DOMAINS_SHOWN_MAX);
        }
    }
}

fn owner_of(view: &View<'_>, domain: &str) -> Option<CustomerId> {
    Some(view.peek(&Owner::key(domain)).ok()??.customer)
}
