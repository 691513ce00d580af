//! The exceptions of single mailboxes: rights, thresholds, and the hours of digests.

use holdfast_core::queue::feature_level;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::filter::digest::Cursor;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::filter::settings::{Exceptions, MailboxWithExceptions, digest_hours};
use holdfast_tenancy::{
    DomainAccess, Event, Page, PageRequest, Permission, ServiceError, ServiceResult, Version, Versioned,
    View, addresses, pasted,
};
use serde_json::json;

use super::settings::{Filter, differences, require_level};
use crate::customers::caller::Caller;

/// A domain, or one of its mailboxes, as a request names it.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    /// The customer's id.
    pub customer: &'a str,
    /// The domain.
    pub domain: &'a str,
    /// The mailbox's address, or the part before its @.
    pub mailbox: Option<&'a str>,
}

/// Such a place, which the caller may act on.
pub(in crate::customers) struct Scope {
    pub(in crate::customers) access: DomainAccess,
    pub(in crate::customers) owner: QuarantineOwner,
    /// The name of the mailbox, whichever of its addresses the request has.
    pub(in crate::customers) mailbox: Option<String>,
}

impl Scope {
    /// Describes an act there. `text` is followed by the mailbox's address or the domain.
    pub(in crate::customers) fn event(&self, text: &str) -> Event {
        let address = self.mailbox.as_ref().map(|name| mailboxes::address(name, &self.owner.domain));
        let event = self.access.event(format!("{text} {}", address.as_ref().unwrap_or(&self.owner.domain)));
        address.iter().fold(event.under(Topic::Quarantine), |event, address| event.about(address))
    }

    fn name(&self) -> ServiceResult<&str> {
        self.mailbox.as_deref().ok_or(ServiceError::NotFound)
    }
}

/// A mailbox's exceptions, and what holds without them.
pub struct MailboxFilter {
    /// Its address.
    pub address: String,
    /// Its exceptions.
    pub own: Versioned<Exceptions>,
    /// True if one of their scores does not count, because its user has lost the right to set it.
    pub has_lapsed_score: bool,
    /// Its domain's settings.
    pub domain: Filter,
}

impl Caller {
    /// Checks that the caller has `permission` at `place`. A mailbox must be listed, if there is a list.
    pub(in crate::customers) fn scope(
        &self,
        view: &View<'_>,
        place: Place<'_>,
        permission: Permission,
    ) -> ServiceResult<Scope> {
        let access = self.principal.domain(view, place.customer, place.domain, permission)?;
        let owner = quarantine_owner_of(&access.domain);
        let name_of = |typed: &str| {
            let address = if typed.contains('@') {
                pasted::address(typed).into()
            } else {
                format!("{typed}@{}", owner.domain)
            };
            let mailbox =
                Mailbox::parse_international(&address).ok().filter(|it| it.domain() == owner.domain);
            addresses::mailbox_of(
                view,
                &owner,
                &mailboxes::name(mailbox.ok_or(ServiceError::NotFound)?.local()),
            )
        };
        let mailbox = place.mailbox.map(name_of).transpose()?;
        if mailbox.is_none() && self.principal.mailbox.is_some() {
            return Err(ServiceError::Forbidden("You can see the settings of your own mailbox only.".into()));
        }
        if !self.principal.covers_mailbox(&owner.domain, mailbox.as_deref()) {
            return Err(ServiceError::NotFound);
        }
        let list = view.queue().list_for(&owner.domain).filter(|_| access.is_owner());
        if let Some((name, list)) = mailbox.as_ref().zip(list)
            && !(list.has(name) || list.has("") || name == "postmaster")
            && Exceptions::load(view, &owner, name)? == Exceptions::default()
        {
            return Err(ServiceError::NotFound);
        }
        Ok(Scope { access, owner, mailbox })
    }

    /// Returns `permission`, or for a mailbox user one that opens their own settings.
    fn unless_own(&self, permission: Permission) -> Permission {
        match self.principal.mailbox {
            Some(_) if self.principal.has(Permission::QuarantineView) => Permission::QuarantineView,
            Some(_) => Permission::MailboxFilterChange,
            None => permission,
        }
    }

    /// Lists a domain's mailboxes that have exceptions.
    pub async fn mailboxes_with_exceptions(
        &self,
        customer: &str,
        domain: &str,
        request: &PageRequest,
    ) -> ServiceResult<Page<MailboxWithExceptions>> {
        let access =
            self.look_at_domain(customer, domain, Permission::FilterView, "the filter settings").await?;
        self.read(|view| {
            view.page(&Exceptions::prefix(&quarantine_owner_of(&access.domain)), request, &|it| {
                request.matches(&it.name)
            })
        })
    }

    /// Reads a mailbox's exceptions.
    pub async fn mailbox_filter(&self, place: Place<'_>) -> ServiceResult<MailboxFilter> {
        let scope = self.read(|view| self.scope(view, place, self.unless_own(Permission::FilterView)))?;
        self.look(scope.event("Looked at the filter settings of")).await?;
        self.read(|view| {
            let own = Exceptions::load(view, &scope.owner, scope.name()?)?;
            Ok(MailboxFilter {
                has_lapsed_score: own != Exceptions::in_effect(view, &scope.owner, scope.name()?)?,
                address: mailboxes::address(scope.name()?, &scope.owner.domain),
                own: view.versioned(own)?,
                domain: Self::filter_of(view, &scope.access.domain)?,
            })
        })
    }

    /// Replaces a mailbox's exceptions. Each part that changes needs its own permission.
    pub async fn set_mailbox_filter(
        &self,
        place: Place<'_>,
        new: Exceptions,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<Exceptions>> {
        let authorise =
            |view: &View<'_>| self.scope(view, place, self.unless_own(Permission::MailboxFilterChange));
        let before = self.read(authorise)?;
        let new =
            Exceptions { digest_hours: new.digest_hours.as_deref().map(digest_hours).transpose()?, ..new };
        before.access.require_owner()?;
        if self.principal.has(Permission::DomainChange) {
            self.service.end_lapsed_logins(&before.owner.domain).await?;
        }
        let saved = self.commit(|tx| {
            let scope = authorise(tx)?;
            let name = scope.name()?;
            let domain = Self::filter_of(tx, &scope.access.domain)?;
            let old = Exceptions::load(tx, &scope.owner, name)?;
            tx.version(&old)?.check(expected).and(scope.access.require_owner()).and(require_level(tx))?;
            let moves_thresholds = (new.quarantine_at, new.refuse_at) != (old.quarantine_at, old.refuse_at);
            let needs = [
                (new.rights != old.rights, Permission::FilterChange),
                (new.rights.log_in != old.rights.log_in, Permission::DomainChange),
                (moves_thresholds, Permission::MailboxFilterChange),
            ];
            if new.bulk.is_some() {
                crate::customers::context::require_level(tx, feature_level::PROTECTION)?;
            }
            needs
                .iter()
                .filter(|(is_changed, _)| *is_changed)
                .try_for_each(|(_, it)| self.principal.require(*it))?;
            if moves_thresholds
                && new.quarantine_at.unwrap_or(domain.quarantine_at).0
                    > new.refuse_at.unwrap_or(domain.refuse_at).0
            {
                return Err(ServiceError::invalid(
                    "quarantine_at",
                    "This must not be above the score from which mail is refused.",
                ));
            }
            if new != old {
                new.save(tx, &scope.owner, name, self.principal.mailbox.is_some())?;
                if new.digest_hours.is_some() {
                    Cursor::split_off(tx, &scope.owner, name)?;
                }
                let event =
                    scope.event(&format!("Changed {} for", differences(&json!(old), &json!(new)).join("; ")));
                let topic = if new.rights == old.rights { Topic::Quarantine } else { Topic::Mailboxes };
                self.record(tx, ActivityKind::Change, event.under(topic));
            }
            tx.versioned(new.clone())
        });
        Ok(saved.await?.0)
    }
}
