//! Shows and sets the route of a customer's domain. A route that is set here is always guarded.
//!
//! Saving keeps an operator's lifetime, limits, greylisting and `--tls-min`. It turns the client
//! certificate off, and drops pinned keys if a host is new or the TLS policy changes. A customer
//! cannot set a route that an operator holds, save an operator's host that uses a login or the
//! client certificate, or remove a domain while mail waits for it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::record_change::RouteWrite;
use holdfast_core::queue::tables::routes::{Protocol, RouteChange, TlsPolicy};
use holdfast_core::text::thousands;
use holdfast_relay::deliver::host::guard::{Blocked, Guard};
use holdfast_relay::deliver::host::own_addresses;
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::Transaction;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::domain_status::DomainStatus;
pub use holdfast_tenancy::domain_status::HELD;
use holdfast_tenancy::filter::place::{self, quarantine_owner_of};
use holdfast_tenancy::route::{last_check, own_route, route_version};
use holdfast_tenancy::{
    DomainAccess, Permission, ServiceError, ServiceResult, Version, Versioned, View, alias, pasted,
    route_host,
};
use holdfast_tenancy::{redirection, routing_right};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::caller::Caller;
use super::route_check::{FinishedCheck, RouteReport};
use crate::operations::route_check::note_egress;

/// Most hosts of a customer's route.
const HOSTS_MAX: usize = 5;
/// Time for a host's lookup. A name without an answer is saved, and guarded at each connection.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Most characters of a host that an error repeats.
const QUOTED_CHARS_MAX: usize = 80;
const LMTP_PORT: u16 = 24;

/// Where a domain's mail goes.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Relay")]
pub struct CustomerRoute {
    /// Whether there is a route.
    pub state: CustomerRouteState,
    /// The servers in the order in which they are tried. A missing port is 25.
    pub hosts: Vec<String>,
    /// The encryption toward them.
    pub tls: RouteTls,
    /// True if an operator named the servers, so that the limits on addresses do not apply.
    pub set_by_operator: bool,
    /// The time at which our staff changed it. Mailbox users see no earlier mail until an administrator saves it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub redirected_at: Option<Timestamp>,
    /// Whether the domain's mail arrives.
    pub status: DomainStatus,
    /// The last check of these settings. `status` also knows what has happened since.
    pub check: Option<RouteReport>,
}

/// Whether a domain has a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RelayState")]
pub enum CustomerRouteState {
    /// The domain must be verified first.
    Unproven,
    /// No server is named yet.
    Unset,
    /// Mail is accepted and relayed.
    Active,
    /// Mail is on hold until an operator releases it.
    Held,
}

/// The encryption toward a relay. Mail waits while the server does not meet it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "RelayTls")]
pub enum RouteTls {
    /// Always, with a certificate from a public authority for the server's name.
    Verify,
    /// Always, with any certificate.
    Require,
    /// Always, with a certificate that matches TLSA records secured by DNSSEC.
    Dane,
    /// If the server offers it; otherwise in the clear.
    Opportunistic,
    /// Never. Only an operator can choose this.
    None,
}

impl RouteTls {
    const ALL: [RouteTls; 5] = [Self::Verify, Self::Require, Self::Dane, Self::Opportunistic, Self::None];

    fn policy(self) -> TlsPolicy {
        match self {
            Self::Verify => TlsPolicy::Verify,
            Self::Require => TlsPolicy::Require,
            Self::Dane => TlsPolicy::Dane,
            Self::Opportunistic => TlsPolicy::Opportunistic,
            Self::None => TlsPolicy::None,
        }
    }

    /// Returns the name in the API and in forms.
    pub fn word(self) -> &'static str {
        self.policy().word()
    }

    /// Reads that name.
    pub fn parse(word: &str) -> Option<RouteTls> {
        Self::ALL.into_iter().find(|tls| tls.word() == word)
    }
}

/// New settings of a relay.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "RelayChange")]
pub struct RouteUpdate {
    /// The servers as `HOST` or `HOST:PORT`, tried in this order. Port 24 means LMTP.
    #[schemars(length(min = 1, max = 5))]
    pub hosts: Vec<String>,
    /// The encryption. If omitted it stays as it is, or is `verify` for a new route.
    pub tls: Option<RouteTls>,
}

/// The care with which a relay is saved.
#[derive(Clone, Copy, Debug)]
pub struct Saving {
    /// True to check the servers even if no mail waits.
    pub always_checks: bool,
    /// True to save although a server refuses while mail waits.
    pub force: bool,
}

/// The result of a request to set a relay.
pub enum Saved {
    /// The relay is saved.
    Done(Box<Versioned<CustomerRoute>>),
    /// Nothing is saved without `force`, for this reason.
    Stopped(String),
}

impl Caller {
    /// Returns a domain's relay with its last check.
    pub async fn route(&self, customer: &str, domain: &str) -> ServiceResult<Versioned<CustomerRoute>> {
        self.look_at_domain(customer, domain, Permission::RouteView, "the relay").await?;
        self.read(|view| {
            self.route_of(view, &self.principal.domain(view, customer, domain, Permission::RouteView)?)
        })
    }

    /// Sets a domain's relay. `version` may be missing only while there is none.
    ///
    /// While mail waits, new servers are checked first, and one that refuses stops the change.
    pub async fn set_route(
        &self,
        customer: &str,
        domain: &str,
        change: &RouteUpdate,
        version: Option<&Version>,
        saving: Saving,
    ) -> ServiceResult<Saved> {
        let access = |view: &View<'_>| {
            let access = self.principal.domain(view, customer, domain, Permission::RouteChange)?;
            access.require_owner().map(|()| access)
        };
        let name = &self.read(access)?.domain.name;
        let hosts = parse_hosts(&change.hosts)?;
        Box::pin(self.refuse_blocked(&hosts)).await?;
        let new_route = |view: &View<'_>| self.new_route(view, name, &hosts, change.tls, version);
        let planned = self.commit(|tx| {
            let access = access(tx)?;
            let route = new_route(tx)?;
            self.require_may_set(tx, &access)?;
            let is_at_stake = waiting_for_change(tx, name, &route)? > 0;
            match (is_at_stake || saving.always_checks).then(|| self.plan_check(tx, &access, &route)) {
                Some(Err(ServiceError::TooMany(_))) if saving.force || !is_at_stake => Ok(None),
                planned => planned.transpose(),
            }
        });
        let check = match planned.await?.0 {
            Some(planned) => Some(Box::pin(planned.run(&self.service.operations)).await),
            None => None,
        };
        let stop = |view: &View<'_>, route: &DomainSettings| {
            let waiting = waiting_for_change(view, name, route)?;
            Ok::<_, ServiceError>(
                check.as_ref().filter(|_| !saving.force).and_then(|it| objection(it, waiting)),
            )
        };
        let before = self.service.servers_of(name)?;
        if self.speaks_for_customer() && self.read(|view| stop(view, &new_route(view)?))?.is_none() {
            Box::pin(self.service.before_servers(name, &hosts)).await?;
        }
        let stopped = self.commit(|tx| {
            let access = access(tx)?;
            let route = new_route(tx)?;
            let is_first = self.require_may_set(tx, &access)?;
            let waiting = waiting_for_change(tx, name, &route)?;
            if let Some(why) = stop(tx, &route)? {
                return Ok(Some(why));
            }
            check.as_ref().map(|check| check.store(tx, &access, Some(&route))).transpose()?;
            let entry = tx.queue().routes().get(name);
            let current = own_route(tx, name);
            if current != Some(&route) {
                let before = current.map(|old| format!("; it was {}", summary(old))).unwrap_or_default();
                let is_forced = check.as_ref().is_some_and(|check| objection(check, waiting).is_some());
                let forced = if is_forced { ". Confirmed although a server refuses mail" } else { "" };
                let event = access.event(format!("Set the relay to {}{before}{forced}", summary(&route)));
                self.record(tx, ActivityKind::Change, event);
                if !is_first {
                    self.note_redirection(tx, &access.domain, &route)?;
                }
                let only_if = Some(entry.map_or(LogIndex(0), |entry| entry.made_by));
                tx.set_route(RouteWrite { domain: name.clone(), change: RouteChange::Set(route), only_if });
            }
            Ok(None)
        });
        if let Some(why) = stopped.await?.0 {
            return Ok(Saved::Stopped(why));
        }
        Box::pin(self.after_servers(&self.read(access)?.domain, &before)).await?;
        Box::pin(self.confirm_route(&self.read(access)?)).await?;
        // The job for defaults repeats this if it fails.
        drop(Box::pin(self.service.follow_defaults(&self.read(access)?.customer.id, name)).await);
        Ok(Saved::Done(Box::new(self.read(|view| self.route_of(view, &access(view)?))?)))
    }

    /// True if those who change a relay must be allowed to read its mail.
    pub fn routing_needs_consent(&self) -> bool {
        self.service.settings().routing_needs_consent
    }

    /// Refuses a change of where mail goes, or of whose it is, that needs the customer's consent and lacks it.
    pub(super) fn require_may_route(&self, view: &View<'_>, customer: &Customer) -> ServiceResult<()> {
        if self.routing_needs_consent() {
            routing_right::require(view, &self.principal, customer)
        } else {
            Ok(())
        }
    }

    /// The same for a domain's destination. Returns true if it is the first, which needs no consent.
    fn require_may_set(&self, view: &View<'_>, access: &DomainAccess) -> ServiceResult<bool> {
        let is_first = routing_right::is_first_destination(view, &self.principal, &access.domain)?;
        if is_first { Ok(true) } else { self.require_may_route(view, &access.customer).map(|()| false) }
    }

    /// Returns that refusal for a page, which shows it in place of a form.
    pub fn why_not_route(&self, customer: &str, domain: &str) -> Option<String> {
        let check = |view: &View<'_>| {
            self.require_may_set(view, &self.principal.domain(view, customer, domain, Permission::RouteView)?)
        };
        self.routing_needs_consent().then(|| self.read(check).err())?.map(|why| why.to_string())
    }

    /// Notes a redirection if the caller does not speak for the customer, and `new` names another server.
    pub(super) fn note_redirection(
        &self,
        tx: &mut Transaction<'_>,
        claim: &Domain,
        new: &DomainSettings,
    ) -> ServiceResult<()> {
        if self.speaks_for_customer() || !redirection::is_one(tx, claim, new)? {
            return Ok(());
        }
        redirection::require_delivered(tx, &quarantine_owner_of(claim))?;
        redirection::set(tx, &quarantine_owner_of(claim), Some(self.service.beginning_now()))
    }

    /// Repeats `before_servers` after the change, for logins that came meanwhile.
    pub(super) async fn after_servers(&self, claim: &Domain, before: &[(String, u16)]) -> ServiceResult<()> {
        let now = self.service.servers_of(&claim.name)?;
        let has_dropped = claim.proven_at.is_some() && before.iter().any(|it| !now.contains(it));
        if has_dropped && self.speaks_for_customer() {
            self.service.end_all_logins(&quarantine_owner_of(claim)).await
        } else {
            Ok(())
        }
    }

    /// Ends the redirection of a domain and its aliases, after the logins that staff may have got by it.
    async fn confirm_route(&self, access: &DomainAccess) -> ServiceResult<()> {
        let owner = quarantine_owner_of(&access.domain);
        let state = |view: &View<'_>| {
            let of = |it: QuarantineOwner| Ok((redirection::of(view, &it)?, it));
            place::family(view, &owner).into_iter().map(of).collect::<ServiceResult<Vec<_>>>()
        };
        let seen = self.read(state)?;
        if !self.speaks_for_customer() || seen.iter().all(|it| it.0.is_none()) {
            return Ok(());
        }
        self.service.end_all_logins(&owner).await?;
        self.change(|tx| {
            if state(tx)? != seen {
                return Err(ServiceError::Changed);
            }
            seen.iter().try_for_each(|(_, owner)| redirection::set(tx, owner, None))?;
            Ok(((), access.event("Confirmed the relay that staff had set")))
        })
        .await
    }

    /// Returns the route that would replace the one of `version`.
    fn new_route(
        &self,
        view: &View<'_>,
        name: &str,
        hosts: &[(String, u16)],
        tls: Option<RouteTls>,
        version: Option<&Version>,
    ) -> ServiceResult<DomainSettings> {
        alias::require_own(view.queue(), name)?;
        let current = own_route(view, name);
        if current.is_none() && view.queue().routes().contains_key(name) {
            return Err(ServiceError::Refused(HELD.into()));
        }
        if current.is_some() || version.is_some() {
            route_version(view, current)?.check(version)?;
        }
        // A guarded route gets no login or client certificate, so such a host would refuse its mail.
        let config = self.service.operations.delivery.config();
        let has_login = |host: &&(String, u16)| {
            current.is_some_and(|route| route.client_certificate)
                || config.dialer.credentials.of(&host.0, host.1).is_some()
        };
        let mut free_hosts = current.iter().filter(|route| !route.guarded).flat_map(|route| &route.hosts);
        if let Some(host) = free_hosts.find(|host| hosts.contains(host) && has_login(host)) {
            return Err(ServiceError::Refused(format!(
                "Our staff set up a login for {}, which saving here would end. Ask support for the change.",
                route_host::text(host)
            )));
        }
        merge(current, hosts.to_vec(), tls)
    }

    fn redirected_at(&self, view: &View<'_>, access: &DomainAccess) -> ServiceResult<Option<Timestamp>> {
        // The work for a mere claim must not depend on the aliases of the domain's owner.
        if !access.is_owner() {
            return Ok(None);
        }
        let mut latest = None;
        for owner in place::family(view, &quarantine_owner_of(&access.domain)) {
            latest = latest.max(redirection::of(view, &owner)?);
        }
        Ok(latest.and_then(|it| it.time()))
    }

    fn route_of(&self, view: &View<'_>, access: &DomainAccess) -> ServiceResult<Versioned<CustomerRoute>> {
        let state = route_state(view, access);
        let name = &access.domain.name;
        let (route, check) = match state {
            CustomerRouteState::Active => {
                (own_route(view, name), last_check(view, &access.customer.id, name)?)
            }
            _ => (None, None),
        };
        let value = CustomerRoute {
            state,
            hosts: route.iter().flat_map(|route| &route.hosts).map(route_host::text).collect(),
            tls: route.and_then(|route| RouteTls::parse(route.tls.word())).unwrap_or(RouteTls::Verify),
            set_by_operator: route.is_some_and(|route| !route.guarded),
            redirected_at: self.redirected_at(view, access)?,
            status: self.status_of(view, &access.domain, self.service.faults())?,
            check: check.map(RouteReport::of),
        };
        Ok(Versioned { value, version: route_version(view, route)? })
    }

    /// Refuses the hosts that have, at present, an address or port that the guard forbids.
    async fn refuse_blocked(&self, hosts: &[(String, u16)]) -> ServiceResult<()> {
        let operations = &self.service.operations;
        note_egress(&operations.delivery, &operations.cluster.report().await);
        let guard = operations.delivery.guard().await;
        let checks: Vec<_> = hosts.iter().map(|host| self.refusal_of(&guard, host)).collect();
        let refusals = join_all(checks).await;
        ServiceError::check_all(&refusals.iter().map(Option::as_ref).collect::<Vec<_>>())
    }

    async fn refusal_of(&self, guard: &Guard, host: &(String, u16)) -> Option<ServiceError> {
        let (name, port) = host;
        let config = self.service.operations.delivery.config();
        let blocked = if guard.may_allow_port(*port) {
            let addresses = match name.parse::<IpAddr>() {
                Ok(address) => vec![address],
                Err(_) => timeout(LOOKUP_TIMEOUT, config.resolver.dns_and_tls().0.published(name))
                    .await
                    .ok()?
                    .ok()?,
            };
            addresses
                .into_iter()
                .find_map(|at| own_addresses::check(guard, SocketAddr::new(at, *port)).err())?
        } else {
            Blocked::Port(*port)
        };
        let remedy = match blocked {
            Blocked::NotPublic(_) => "Enter the name under which the Internet reaches your server.",
            Blocked::Own => "Enter the server that holds your mailboxes: usually your former MX.",
            Blocked::Port(_) => "Most servers use port 25.",
        };
        let host = route_host::text(host);
        Some(ServiceError::invalid("hosts", format!("We cannot relay to `{host}`: {blocked}. {remedy}")))
    }
}

/// Returns the state of a claim's relay. Reads no route unless the claim is proven.
pub(super) fn route_state(view: &View<'_>, access: &DomainAccess) -> CustomerRouteState {
    if !access.is_owner() {
        return CustomerRouteState::Unproven;
    }
    match view.queue().routes().get(&access.domain.name) {
        None => CustomerRouteState::Unset,
        Some(entry) if entry.route.is_none() => CustomerRouteState::Held,
        Some(_) => CustomerRouteState::Active,
    }
}

/// Counts the waiting recipients that `route` would send another way.
fn waiting_for_change(view: &View<'_>, name: &str, route: &DomainSettings) -> ServiceResult<u64> {
    let is_change = route_version(view, own_route(view, name))? != route_version(view, Some(route))?;
    Ok(view.waiting(name).filter(|_| is_change).map_or(0, |waiting| waiting.recipients))
}

/// Returns the reason to stop a change that sends the mail of `waiting` recipients to these hosts.
fn objection(check: &FinishedCheck, waiting: u64) -> Option<String> {
    let (host, reply) = check.refusal.as_ref().filter(|_| waiting > 0)?;
    let recipients =
        if waiting == 1 { "1 recipient".into() } else { format!("{} recipients", thousands(waiting)) };
    Some(format!(
        "The destination server is not saved, because {host} refuses your mail: \"{reply}\". Mail for {recipients} waits \
         with us. It would go to this server at once, and might be returned to its senders."
    ))
}

/// Reads the hosts, without blank and repeated ones.
fn parse_hosts(typed: &[String]) -> ServiceResult<Vec<(String, u16)>> {
    let typed: Vec<&str> = typed.iter().map(|text| text.trim()).filter(|text| !text.is_empty()).collect();
    if !(1..=HOSTS_MAX).contains(&typed.len()) {
        let remedy = format!("Enter 1 to {HOSTS_MAX} mail servers, such as mail.example.com.");
        return Err(ServiceError::invalid("hosts", remedy));
    }
    let mut hosts = Vec::new();
    let mut errors = Vec::new();
    for text in typed {
        match route_host::parse(pasted::host(text)) {
            Ok(host) if hosts.contains(&host) => {}
            Ok(host) => hosts.push(host),
            Err(remedy) => {
                let quoted: String = text.chars().take(QUOTED_CHARS_MAX).collect();
                errors.push(ServiceError::invalid("hosts", format!("We cannot use `{quoted}`. {remedy}")));
            }
        }
    }
    ServiceError::check_all(&errors.iter().map(Some).collect::<Vec<_>>())?;
    Ok(hosts)
}

/// Returns the new route, with the options that only operators set.
fn merge(
    current: Option<&DomainSettings>,
    hosts: Vec<(String, u16)>,
    tls: Option<RouteTls>,
) -> ServiceResult<DomainSettings> {
    let mut route =
        current.cloned().unwrap_or(DomainSettings { tls: TlsPolicy::Verify, ..DomainSettings::default() });
    let tls = tls.map_or(route.tls, RouteTls::policy);
    if tls == TlsPolicy::None && route.tls != tls {
        return Err(ServiceError::invalid("tls", "Encryption cannot be turned off. Choose `opportunistic`."));
    }
    if tls == TlsPolicy::Dane && hosts.iter().any(|(host, _)| host.parse::<IpAddr>().is_ok()) {
        return Err(ServiceError::invalid("hosts", "DANE needs the server's name instead of its address."));
    }
    let has_new_host = hosts.iter().any(|host| !route.hosts.contains(host));
    if has_new_host {
        route.protocol = match hosts.iter().filter(|(_, port)| *port == LMTP_PORT).count() {
            0 => Protocol::Smtp,
            count if count == hosts.len() => Protocol::Lmtp,
            _ => {
                return Err(ServiceError::invalid(
                    "hosts",
                    "Port 24 means LMTP. Use it for all servers or none.",
                ));
            }
        };
    }
    if has_new_host || tls != TlsPolicy::Verify {
        route.pins.clear();
    }
    Ok(DomainSettings { hosts, tls, guarded: true, client_certificate: false, ..route })
}

fn summary(route: &DomainSettings) -> String {
    let hosts: Vec<String> = route.hosts.iter().map(route_host::text).collect();
    let hosts = if hosts.is_empty() { "the domain's MX".into() } else { hosts.join(", ") };
    let pinned = if route.pins.is_empty() { "" } else { ", pinned keys" };
    format!("{hosts} (TLS: {}{pinned})", route.tls.word())
}
