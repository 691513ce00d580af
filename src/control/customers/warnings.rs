//! Tells what a life event would erase or weaken, without carrying it out.

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_tenancy::filter::place::{self, quarantine_owner_of};
use holdfast_tenancy::life_events::LifeEvent;
use holdfast_tenancy::{
    DomainAccess, Permission, ServiceError, ServiceResult, View, confirming_domain, input, ownership,
    warnings,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::context::Service;

/// What a change erases or weakens.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct Warnings {
    /// One effect in each, with its count.
    pub warnings: Vec<String>,
}

/// An event in the life of a domain.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DomainEvent {
    /// Its removal.
    #[default]
    Removal,
    /// Its assignment to this customer.
    Assignment,
    /// A change of `alias_of`.
    Alias,
}

/// The event that is asked about.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct DomainChange {
    /// The event; `removal` by default.
    #[serde(default)]
    pub event: DomainEvent,
    /// For `alias`, the new main domain. Leave it out for the end of the alias.
    pub alias_of: Option<String>,
}

/// Returns the warnings of giving a proven domain the main domain `main`, or none.
pub(super) fn of_alias(
    view: &View<'_>,
    access: &DomainAccess,
    main: Option<&str>,
) -> ServiceResult<Vec<String>> {
    if access.is_owner() { of_main(view, &quarantine_owner_of(&access.domain), main) } else { Ok(Vec::new()) }
}

fn of_main(view: &View<'_>, owner: &QuarantineOwner, main: Option<&str>) -> ServiceResult<Vec<String>> {
    match main {
        _ if view.queue().alias_of(&owner.domain) == main => Ok(Vec::new()),
        Some(main) => warnings::of_new_alias(view, owner, main),
        None => Ok(warnings::of_ended_alias(view, owner)),
    }
}

/// Returns the warnings of assigning a claimed domain. Only marked superusers may read them.
pub(super) fn of_assignment(view: &View<'_>, access: &DomainAccess) -> ServiceResult<Vec<String>> {
    let owner = ownership::owner(view, &access.domain.name)?.filter(|_| !access.is_owner());
    let former = owner
        .map(|it| QuarantineOwner { customer: it.id.to_string(), ..quarantine_owner_of(&access.domain) });
    Ok(former.map(|it| warnings::of_lost_domain(view, LifeEvent::DomainMoved, &it)).unwrap_or_default())
}

/// Returns the warnings of a domain's removal.
pub(super) fn of_removal(view: &View<'_>, access: &DomainAccess) -> ServiceResult<Vec<String>> {
    if !access.is_owner() {
        return Ok(Vec::new());
    }
    let mut all =
        warnings::of_lost_domain(view, LifeEvent::DomainRemoved, &quarantine_owner_of(&access.domain));
    all.extend(confirming_domain::warning(view, &access.domain)?);
    Ok(all)
}

impl Service {
    /// Returns the warnings of an operator's change of a customer's `domain` into an alias of `main`, or back.
    pub fn alias_warnings(&self, domain: &str, main: Option<&str>) -> ServiceResult<Vec<String>> {
        let Some(owner) = self.quarantine_owner_of(domain)? else { return Ok(Vec::new()) };
        self.read(|view| of_main(view, &owner, main))
    }
}

impl Caller {
    /// Warns of an event of a domain. Needs the permission for that event.
    pub fn domain_warnings(
        &self,
        customer: &str,
        domain: &str,
        change: &DomainChange,
    ) -> ServiceResult<Warnings> {
        let warnings = self.read(|view| {
            let access = |domain: &str, permission| self.principal.domain(view, customer, domain, permission);
            match change.event {
                DomainEvent::Removal => of_removal(view, &access(domain, Permission::DomainsManage)?),
                DomainEvent::Assignment => {
                    let access = access(domain, Permission::CustomersManage)?;
                    self.require_may_assign().and_then(|()| of_assignment(view, &access))
                }
                DomainEvent::Alias => {
                    let own = access(domain, Permission::DomainChange)?;
                    let typed = change.alias_of.as_deref().filter(|it| !it.trim().is_empty());
                    let main = typed.map(|typed| input::domain("alias_of", typed)).transpose()?;
                    let is_own = |main: &str| {
                        access(main, Permission::RouteChange).is_ok_and(|it| {
                            place::is_owned(view, &quarantine_owner_of(&it.domain)) == Ok(true)
                        })
                    };
                    match &main {
                        Some(main) if !is_own(main) => Err(ServiceError::invalid(
                            "alias_of",
                            format!("{main} is not among your verified domains."),
                        )),
                        main => of_alias(view, &own, main.as_deref()),
                    }
                }
            }
        })?;
        Ok(Warnings { warnings })
    }

    /// True if the caller may assign domains. The outcome depends on restricted customers.
    pub fn may_assign_domains(&self) -> bool {
        self.principal.us_person && self.principal.has(Permission::CustomersManage)
    }

    pub(super) fn require_may_assign(&self) -> ServiceResult<()> {
        let refusal = "Only a superuser who is a US person may assign a domain.";
        self.may_assign_domains().ok_or_else(|| ServiceError::Forbidden(refusal.into()))
    }

    /// Warns of a customer's removal.
    pub fn customer_warnings(&self, id: &str) -> ServiceResult<Warnings> {
        self.read(|view| {
            let customer = self.principal.customer(view, id, Permission::CustomersManage)?;
            Ok(Warnings { warnings: warnings::of_customer(view, &customer.id) })
        })
    }
}
