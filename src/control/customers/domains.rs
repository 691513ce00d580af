//! Claims, proves, assigns, configures and removes a customer's domains.
//!
//! A message that arrives during a removal is kept, and an operator can deliver it. The domain's
//! quarantined mail can be read and deleted until it expires, but released only if the domain is
//! added again.

use holdfast_cluster::LogIndex;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::record_change::{ListWrite, RouteWrite};
use holdfast_core::queue::tables::mailboxes::{ListChange, MailboxList};
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_tenancy::Transaction;
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::dns_checks::{DnsRecord, StepState};
use holdfast_tenancy::domain::{self, Domain};
use holdfast_tenancy::domain_status::DomainStatus;
use holdfast_tenancy::filter::digest_zone;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::life_events::LifeEvent;
use holdfast_tenancy::notices::contacts::Contacts;
use holdfast_tenancy::notices::notice::Notice;
use holdfast_tenancy::redirection;
use holdfast_tenancy::{
    CustomerId, DomainAccess, Event, Page, PageRequest, Permission, ServiceError, ServiceResult, Timestamp,
    Version, Versioned, View, alias, confirming_domain, ownership, routing_right,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::domain_dns::{find_mx, find_proof};
use super::domain_settings::{SettingsChange, ShownSettings};
use super::warnings::{self, DomainChange, DomainEvent, Warnings};

/// A domain of a customer.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DomainInfo {
    /// The name, in lower case and in ASCII (`xn--` for an international one).
    pub name: String,
    /// The name as people read it.
    pub display_name: String,
    /// True once the domain is verified or assigned. Relay and mailboxes need that.
    pub proven: bool,
    /// The time of the verification.
    pub proven_at: Option<Timestamp>,
    /// The TXT record that verifies the domain.
    pub proof_record: DnsRecord,
    /// True if the domain is verified and has a relay.
    pub has_relay: bool,
    /// Whether its mail arrives.
    pub status: DomainStatus,
    /// Number of mailboxes; null unless the domain is verified and has a list in force.
    pub mailboxes: Option<usize>,
    /// True if the owners of listed mailboxes may log in by a link.
    pub mailbox_login: bool,
    /// True if the customer has confirmed that its server takes mail from this service alone.
    pub locked_down: bool,
    /// The time of the claim.
    pub created_at: Timestamp,
    /// In the answer to a change, what that has erased or weakened.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The named settings.
    #[serde(flatten)]
    pub settings: ShownSettings,
}

impl DomainInfo {
    pub(super) fn of(view: &View<'_>, claim: &Domain, status: DomainStatus) -> DomainInfo {
        let owned = claim.proven_at.map(|_| view.queue());
        let route = owned.and_then(|queue| queue.route(&claim.name));
        let list = owned.and_then(|queue| queue.list_for(&claim.name));
        DomainInfo {
            name: claim.name.clone(),
            display_name: idna::domain_to_unicode(&claim.name).0,
            proven: claim.proven_at.is_some(),
            proven_at: claim.proven_at,
            proof_record: DnsRecord::proof(claim),
            has_relay: route.is_some_and(|(name, entry)| name != "*" && entry.route.is_some()),
            status,
            mailboxes: list.filter(|list| list.is_enforced).map(MailboxList::len),
            mailbox_login: claim.mailbox_login,
            locked_down: claim.locked_down_at.is_some(),
            created_at: claim.created_at,
            warnings: Vec::new(),
            settings: ShownSettings::of(view, claim),
        }
    }

    fn with_version(self, view: &View<'_>, claim: &Domain) -> ServiceResult<Versioned<DomainInfo>> {
        Ok(Versioned { version: self.settings.version(view, claim)?, value: self })
    }
}

/// Changes to a domain's settings. Those that are left out stay.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct DomainUpdate {
    /// Lets the owners of listed mailboxes log in by a link.
    pub mailbox_login: Option<bool>,
    /// Confirms that the customer's server takes mail from this service alone.
    pub locked_down: Option<bool>,
    /// The named settings.
    #[serde(flatten)]
    pub settings: SettingsChange,
}

impl Caller {
    /// Describes a claim.
    pub(super) fn domain_info(&self, view: &View<'_>, claim: &Domain) -> ServiceResult<DomainInfo> {
        Ok(DomainInfo::of(view, claim, self.status_of(view, claim, self.service.faults())?))
    }

    fn versioned_info(&self, view: &View<'_>, claim: &Domain) -> ServiceResult<Versioned<DomainInfo>> {
        self.domain_info(view, claim)?.with_version(view, claim)
    }

    /// Returns a page of the customer's domains that the caller may view.
    pub async fn domains(&self, customer: &str, request: &PageRequest) -> ServiceResult<Page<DomainInfo>> {
        let (id, page) = self.read(|view| {
            let id = self.principal.customer(view, customer, Permission::DomainView)?.id;
            let matches = request.matcher();
            let keep = |claim: &Domain| self.principal.covers(&claim.name) && matches(&claim.name);
            let page = view.page(&Domain::prefix(&id), request, &keep)?;
            Ok((id, page))
        })?;
        let faults = self.service.faults();
        // One lock for each domain, because Raft waits for the queue.
        let describe = |listed: &Domain| {
            self.read(|view| {
                let Some(claim) = view.get(&Domain::key(&id, &listed.name))? else { return Ok(None) };
                Ok(Some(DomainInfo::of(view, &claim, self.status_of(view, &claim, faults)?)))
            })
        };
        let items =
            page.items.iter().filter_map(|it| describe(it).transpose()).collect::<ServiceResult<_>>()?;
        let page = Page { items, next: page.next };
        self.look(Event::customer(&id, "Looked at the domains")).await?;
        Ok(page)
    }

    /// Returns a domain on which the caller has `permission`.
    pub async fn domain_for(
        &self,
        customer: &str,
        domain: &str,
        permission: Permission,
    ) -> ServiceResult<Versioned<DomainInfo>> {
        self.look_at_domain(customer, domain, permission, "the domain").await?;
        self.read(|view| {
            self.versioned_info(view, &self.principal.domain(view, customer, domain, permission)?.domain)
        })
    }

    /// Claims a domain. The claim has no effect on mail until it is verified.
    pub async fn claim_domain(&self, customer: &str, name: &str) -> ServiceResult<DomainInfo> {
        self.change(|tx| {
            let id = self.principal.customer(tx, customer, Permission::DomainsManage)?.id;
            let claim = domain::claim(tx, &id, "name", name)?;
            let event =
                Event::customer(&id, format!("Added the domain {}", claim.name)).in_domain(&claim.name);
            Ok((self.domain_info(tx, &claim)?, event.under(Topic::Domains)))
        })
        .await
    }

    /// Refuses unless the TXT record of `claim` is published. The refusal says what was found instead.
    pub(super) async fn require_txt_record(&self, claim: &Domain) -> ServiceResult<()> {
        let config = self.service.operations.delivery.config();
        let zone = self.service.zone(config.resolver.dns_and_tls().0, &claim.name).await;
        let finding = Box::pin(find_proof(&zone, claim)).await;
        (finding.state == StepState::Found).ok_or(ServiceError::Refused(finding.detail))
    }

    /// Proves a claim by its TXT record. A refusal says what was found instead.
    pub async fn prove_domain(&self, customer: &str, domain: &str) -> ServiceResult<Versioned<DomainInfo>> {
        let checked =
            self.read(|view| self.principal.domain(view, customer, domain, Permission::DomainChange))?.domain;
        if checked.proven_at.is_some() {
            return self.domain_for(customer, domain, Permission::DomainChange).await;
        }
        self.require_txt_record(&checked).await?;
        let is_free = self.read(|view| ownership::is_free(view, &checked.name))?
            && !self.service.operations.has_mail_of_earlier_route(&checked.name).await?;
        let proven = self.commit(|tx| {
            let mut access = self.principal.domain(tx, customer, domain, Permission::DomainChange)?;
            if access.domain.proof_token != checked.proof_token {
                return Err(ServiceError::Changed);
            }
            if !access.is_owner() {
                if !is_free || !ownership::is_free(tx, &checked.name)? {
                    return Err(ownership::needs_assignment(&checked.name));
                }
                self.confirm_by_first_proof(tx, &access.domain)?;
                access.domain.setup = routing_right::of_proof(tx, &self.principal, &access.domain)?;
                ownership::grant(tx, &mut access.domain)?;
                let own_zone = self.principal.zone.as_deref().filter(|_| !self.principal.actor.is_staff);
                digest_zone::follow_proof(tx, &access.domain, own_zone, self.principal.actor.is_reseller)?;
                self.record(tx, ActivityKind::Change, access.event("Proved the domain by its TXT record"));
            }
            self.versioned_info(tx, &access.domain)
        });
        Ok(proven.await?.0)
    }

    /// Checks an assignment. Returns the claim, and the customer who would lose the domain.
    fn check_assignment(
        &self,
        view: &View<'_>,
        (customer, domain): (&str, &str),
        take_over: bool,
    ) -> ServiceResult<(DomainAccess, Option<CustomerId>)> {
        let access = self.principal.domain(view, customer, domain, Permission::CustomersManage)?;
        self.require_may_assign()?;
        let name = &access.domain.name;
        if access.is_owner() {
            return Ok((access, None));
        }
        // An alias must have the owner of its main domain.
        alias::require_own(view.queue(), name).and(alias::require_unfollowed(view.queue(), name))?;
        let Some(owner) = ownership::owner(view, name)? else { return Ok((access, None)) };
        let held = format!("{name} belongs to the customer \"{}\"", owner.name);
        if owner.restricted && !access.customer.restricted {
            return Err(ServiceError::Refused(format!("{held}, who is restricted. Remove it there first.")));
        }
        if !take_over {
            return Err(ServiceError::invalid(
                "take_over",
                format!("{held}. Confirm that it is taken away. Mail that waits for them will then bounce."),
            ));
        }
        Ok((access, Some(owner.id)))
    }

    /// Gives a claimed domain to its claimant without proof, with its route, its list and its users' rights.
    pub async fn assign_domain(
        &self,
        customer: &str,
        domain: &str,
        take_over: bool,
    ) -> ServiceResult<Versioned<DomainInfo>> {
        let (before, former) =
            self.read(|view| self.check_assignment(view, (customer, domain), take_over))?;
        let needs_record = self.routing_needs_consent() && !before.is_owner();
        if needs_record {
            self.require_txt_record(&before.domain).await.map_err(|why| {
                ServiceError::Refused(format!(
                    "This service assigns a domain only with its TXT record. {why}"
                ))
            })?;
        }
        if let Some(former) = &former {
            self.service.end_lapsed_logins(&before.domain.name).await?;
            let quarantine_owner = quarantine_owner_of(&before.domain);
            let from = QuarantineOwner { customer: former.to_string(), ..quarantine_owner.clone() };
            self.service.copy_settings(LifeEvent::DomainMoved, &from, &quarantine_owner).await?;
        }
        let assigned = self.commit(|tx| {
            let (mut access, owner) = self.check_assignment(tx, (customer, domain), take_over)?;
            if access.is_owner() {
                return self.versioned_info(tx, &access.domain);
            }
            if owner != former || access.domain.proof_token != before.domain.proof_token {
                return Err(ServiceError::Changed);
            }
            let warnings = warnings::of_assignment(tx, &access)?;
            if let Some(owner) = owner {
                let event = Event::customer(&owner, "Withdrew the domain").in_domain(&access.domain.name);
                self.record(tx, ActivityKind::Change, event);
                self.tell_of_withdrawal(tx, &owner, &access.domain.name)?;
            }
            access.domain.setup = None;
            // The domain brings its relay along.
            if redirection::has_earlier_mail(tx, &access.domain)? {
                access.domain.redirected = Some(self.service.beginning_now());
            }
            ownership::grant(tx, &mut access.domain)?;
            let how = if needs_record { "after a check of its TXT record" } else { "without verifying it" };
            self.record(tx, ActivityKind::Change, access.event(format!("Assigned the domain {how}")));
            DomainInfo { warnings, ..self.domain_info(tx, &access.domain)? }.with_version(tx, &access.domain)
        });
        Ok(assigned.await?.0)
    }

    fn tell_of_withdrawal(
        &self,
        tx: &mut Transaction<'_>,
        former: &CustomerId,
        domain: &str,
    ) -> ServiceResult<()> {
        let Some(customer) = Customer::load(tx, former)? else { return Ok(()) };
        let contacts = tx.get(&Contacts::key(former))?.unwrap_or_default();
        Notice::DomainWithdrawn(domain.into()).send(tx, &customer, &contacts, &self.service.settings().site)
    }

    /// Takes the steps that precede a change of `alias_of` to `main`, and returns its warnings.
    async fn prepare_alias(
        &self,
        (customer, domain): (&str, &str),
        main: Option<&str>,
        expected: Option<&Version>,
    ) -> ServiceResult<Vec<String>> {
        let access = self.read(|view| {
            let access = self.principal.domain(view, customer, domain, Permission::DomainChange)?;
            let shown = ShownSettings::of(view, &access.domain);
            if shown.0.alias_of.as_deref() != main {
                self.require_may_route(view, &access.customer)?;
            }
            shown.version(view, &access.domain)?.check(expected).map(|()| access)
        })?;
        if !access.is_owner() {
            return Ok(Vec::new());
        }
        self.service.end_lapsed_logins(&access.domain.name).await?;
        let may_end =
            self.principal.has(Permission::RouteChange) && self.principal.has(Permission::MailboxesChange);
        for (alias, former) in self.service.aliases_among([&access.domain.name].into_iter()) {
            if main.is_none() && may_end {
                self.service.inherit(&former, &alias).await?;
            }
        }
        // The change itself refuses a wrong main domain.
        let change = DomainChange { event: DomainEvent::Alias, alias_of: main.map(String::from) };
        let warned = self.domain_warnings(customer, domain, &change);
        if let Some(main) = main.filter(|_| may_end && warned.is_ok() && self.speaks_for_customer()) {
            let main =
                self.read(|view| self.principal.domain(view, customer, main, Permission::DomainChange));
            let servers = main.map_or(Ok(Vec::new()), |it| self.service.servers_of(&it.domain.name))?;
            Box::pin(self.service.before_servers(&access.domain.name, &servers)).await?;
        }
        Ok(warned.unwrap_or_default().warnings)
    }

    /// Changes a domain's settings.
    pub async fn update_domain(
        &self,
        customer: &str,
        domain: &str,
        update: &DomainUpdate,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<DomainInfo>> {
        // A malformed request is refused before its version is looked at.
        let main = update
            .settings
            .applied_to(&DomainSettings::default())?
            .alias_of
            .filter(|it| !it.trim().is_empty());
        if update.mailbox_login == Some(true) {
            let access =
                self.read(|view| self.principal.domain(view, customer, domain, Permission::DomainChange))?;
            if access.is_owner() && !access.domain.mailbox_login {
                self.service.end_lapsed_logins(&access.domain.name).await?;
            }
        }
        let warnings = if update.settings.0.contains_key("alias_of") {
            self.prepare_alias((customer, domain), main.as_deref(), expected).await?
        } else {
            Vec::new()
        };
        let claim =
            self.read(|view| self.principal.domain(view, customer, domain, Permission::DomainChange))?.domain;
        let servers = self.service.servers_of(&claim.name)?;
        let updated = self.commit(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::DomainChange)?;
            ShownSettings::of(tx, &access.domain).version(tx, &access.domain)?.check(expected)?;
            let mut claim = access.domain.clone();
            let mut acts = Vec::new();
            if let Some(allows) = update.mailbox_login.filter(|allows| *allows != claim.mailbox_login) {
                claim.mailbox_login = allows;
                acts.push(if allows {
                    "Allowed mailbox users to log in"
                } else {
                    "Stopped mailbox users from logging in"
                });
            }
            if let Some(is_locked) = update.locked_down.filter(|is| *is != claim.locked_down_at.is_some()) {
                access.require_owner()?;
                claim.locked_down_at = is_locked.then(|| tx.now());
                acts.push(if is_locked {
                    "Confirmed that the server takes mail from this service alone"
                } else {
                    "Noted that the server takes mail from others too"
                });
            }
            let ShownSettings(was) = ShownSettings::of(tx, &access.domain);
            let (settings, changes) = self.write_settings(tx, &access, &update.settings)?;
            let mut warnings = Vec::from_iter(self.after_partners(tx, &access, &was, &settings.0)?);
            if was.keep_rejected.is_on() && !settings.0.keep_rejected.is_on() {
                warnings.push(self.after_keeping_ends(tx, &access)?);
            }
            acts.extend(changes.iter().map(String::as_str));
            if !acts.is_empty() {
                // A change of the alias has just written this field.
                let stored = tx.get(&Domain::key(&claim.customer, &claim.name))?;
                claim.redirected = stored.and_then(|it| it.redirected);
                claim.save(tx)?;
                // Who may log in is a matter of people.
                let is_routine = claim.mailbox_login == access.domain.mailbox_login;
                let topic = if is_routine { Topic::Domains } else { Topic::Access };
                self.record(tx, ActivityKind::Change, access.event(acts.join(". ")).under(topic));
            }
            let mut info = DomainInfo { settings, warnings, ..self.domain_info(tx, &claim)? };
            if info.proven {
                let list =
                    tx.queue().mailbox_lists().get(info.settings.0.alias_of.as_ref().unwrap_or(&claim.name));
                info.mailboxes = list.filter(|list| list.is_enforced).map(MailboxList::len);
                info.has_relay |= info.settings.0.alias_of.is_some();
            }
            info.with_version(tx, &claim)
        });
        let updated = updated.await?.0;
        if !update.settings.0.contains_key("alias_of") {
            return Ok(updated);
        }
        Box::pin(self.after_servers(&claim, &servers)).await?;
        self.service.after_dropping(&updated.value.name).await?;
        // The status follows an alias only once that is committed.
        let committed = self.read(|view| {
            let access = self.principal.domain(view, customer, domain, Permission::DomainChange)?;
            self.versioned_info(view, &access.domain)
        });
        let Versioned { value, version } =
            committed.ok().filter(|it| it.version == updated.version).unwrap_or(updated);
        Ok(Versioned { value: DomainInfo { warnings, ..value }, version })
    }

    /// Removes a claim, and the route and list of a proven one.
    ///
    /// Waiting mail always stops this. An MX that points here stops it unless `force` is set.
    pub async fn remove_domain(
        &self,
        customer: &str,
        domain: &str,
        expected: Option<&Version>,
        force: bool,
    ) -> ServiceResult<Warnings> {
        let authorise = |view: &View<'_>| -> ServiceResult<(DomainAccess, _)> {
            let access = self.principal.domain(view, customer, domain, Permission::DomainsManage)?;
            ShownSettings::of(view, &access.domain).version(view, &access.domain)?.check(expected)?;
            let route = view.queue().routes().get(&access.domain.name).filter(|_| access.is_owner());
            if access.is_owner() {
                alias::require_unfollowed(view.queue(), &access.domain.name)?;
                // A reseller could verify the domain again for another customer, and set any relay there.
                if access.customer.reseller.is_some() && self.may_be_reseller() {
                    self.require_may_route(view, &access.customer)?;
                }
            }
            Ok((access, route.map(|entry| entry.made_by)))
        };
        let (before, route_before) = self.read(authorise)?;
        let name = &before.domain.name;
        let operations = &self.service.operations;
        if route_before.is_some() && !force {
            Box::pin(self.require_mx_elsewhere(name)).await?;
        }
        let hold = if before.is_owner() { operations.route_to_end(name).await? } else { None };
        let removed = self.commit(|tx| {
            let (access, route) = authorise(tx)?;
            if access.domain != before.domain || route != route_before {
                return Err(ServiceError::Changed);
            }
            let warnings = warnings::of_removal(tx, &access)?;
            if access.is_owner() {
                ownership::release(tx, &access.domain)?;
                // Without a route, the removal of none makes the commit fail if one appears.
                let none = RouteWrite {
                    domain: name.clone(),
                    change: RouteChange::Remove,
                    only_if: Some(LogIndex(0)),
                };
                if let Some(write) = hold.clone().or(route.is_none().then_some(none)) {
                    tx.set_route(write);
                }
                let only_if =
                    tx.queue().mailbox_lists().get(name).map_or(LogIndex(0), |list| list.changed_by);
                tx.change_list(ListWrite { domain: name.clone(), change: ListChange::Drop, only_if });
            }
            tx.delete(&Domain::key(&access.customer.id, name));
            confirming_domain::follow_removal(tx, &access.domain)?;
            let topic = if access.is_owner() { Topic::Access } else { Topic::Domains };
            self.record(
                tx,
                ActivityKind::Change,
                access.event(format!("Removed the domain {name}")).under(topic),
            );
            Ok(warnings)
        });
        let (warnings, committed) = removed.await?;
        if let Some(committed) = committed {
            operations.finish_ending_route(name, committed.index).await;
        }
        Ok(Warnings { warnings })
    }

    async fn require_mx_elsewhere(&self, name: &str) -> ServiceResult<()> {
        let config = self.service.operations.delivery.config();
        let dns = config.resolver.dns_and_tls().0;
        let zone = self.service.zone(dns, name).await;
        let finding = match find_mx(dns, &zone, name, &self.service.mx_hosts()?).await {
            Some(found) if !found.iter().any(|mx| mx.ours) => return Ok(()),
            Some(_) => "still points here",
            None => "cannot be looked up and may still point here",
        };
        Err(ServiceError::Refused(format!(
            "The MX of {name} {finding}, so its mail would be refused. Change the MX and wait for its TTL to \
             pass, or force the removal."
        )))
    }
}
