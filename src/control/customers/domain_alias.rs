//! Makes a customer's domain an alias of another, and ends that.
//!
//! An alias keeps its own queue, pause, DKIM key and `mailbox_login`, and can have no aliases. Its
//! main domain needs a route. A right that was withdrawn from one of its mailboxes stays withdrawn
//! for the alias's mail, until that mailbox's rights change in the main domain.
//!
//! A name in both lists is one person, who also sees the alias's earlier mail, unless the lists
//! join it to different mailboxes. Only administrators see the rest. If over 1,500 names are in
//! both lists and over 1,500 are not, only 1,500 users keep their earlier mail.
//!
//! An alias that ends keeps the route, the filter, the rights and the senders, and has no list. Its
//! further addresses become mailboxes, as when a list is deleted.

use holdfast_cluster::LogIndex;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::record_change::{ListWrite, RouteWrite};
use holdfast_core::queue::tables::mailboxes::{ListChange, address};
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_tenancy::directory::feed::Feed;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::life_events::LifeEvent;
use holdfast_tenancy::redirection;
use holdfast_tenancy::route::own_route;
use holdfast_tenancy::{DomainAccess, Permission, ServiceError, ServiceResult, Transaction, alias, sentence};

use super::caller::Caller;
use super::route::HELD;

fn invalid(text: impl Into<String>) -> ServiceError {
    ServiceError::invalid("alias_of", text)
}

impl Caller {
    /// Returns the main domain of a proven alias on which the caller has `permission`.
    pub fn main_domain(
        &self,
        customer: &str,
        domain: &str,
        permission: Permission,
    ) -> ServiceResult<Option<String>> {
        self.read(|view| {
            let access = self.principal.domain(view, customer, domain, permission)?;
            Ok(view.queue().alias_of(&access.domain.name).filter(|_| access.is_owner()).map(String::from))
        })
    }

    /// Writes the `alias_of` of `wanted`. Returns the new settings, and the words for the activity.
    pub(super) fn change_alias(
        &self,
        tx: &mut Transaction<'_>,
        access: &DomainAccess,
        mut wanted: DomainSettings,
    ) -> ServiceResult<(DomainSettings, String)> {
        access.require_owner()?;
        self.principal
            .require(Permission::RouteChange)
            .and(self.principal.require(Permission::MailboxesChange))?;
        self.require_may_route(tx, &access.customer)?;
        let name = &access.domain.name;
        let entry = tx.queue().routes().get(&access.domain.name);
        if entry.is_some_and(|entry| entry.route.is_none()) {
            return Err(ServiceError::Refused(HELD.into()));
        }
        // The domain keeps a redirection that it had through its main domain.
        let owner = quarantine_owner_of(&access.domain);
        let redirected = redirection::of(tx, &owner)?;
        redirection::set(tx, &owner, redirected)?;
        let act = match wanted.alias_of.clone() {
            Some(main) => {
                wanted = self.follow(tx, access, &main)?;
                let has_own_server = own_route(tx, name)
                    .is_some_and(|it| it.hosts.iter().any(|it| !wanted.hosts.contains(it)));
                // Its users become those of the main domain, and staff may have got their login links.
                if redirected.is_some() || has_own_server && !self.speaks_for_customer() {
                    let main = QuarantineOwner { domain: main.clone(), ..owner };
                    redirection::set(tx, &main, Some(self.service.beginning_now()))?;
                }
                format!("Made the domain an alias of {main}")
            }
            None => {
                alias::detach(name, &mut wanted);
                "Ended the alias. The domain keeps a copy of the relay, the rights and the senders, and has no list".into()
            }
        };
        let only_if = Some(entry.map_or(LogIndex(0), |entry| entry.made_by));
        tx.set_route(RouteWrite { domain: name.clone(), change: RouteChange::Set(wanted.clone()), only_if });
        self.note_redirection(tx, &access.domain, &wanted).map(|()| (wanted, act))
    }

    fn follow(
        &self,
        tx: &mut Transaction<'_>,
        access: &DomainAccess,
        main: &str,
    ) -> ServiceResult<DomainSettings> {
        let name = &access.domain.name;
        let customer = &access.customer.id;
        let queue = tx.queue();
        let of_main = self.principal.domain(tx, customer.as_str(), main, Permission::RouteChange).ok();
        let of_main = of_main
            .filter(DomainAccess::is_owner)
            .ok_or_else(|| invalid(format!("{main} is not among your verified domains.")))?;
        let settings = alias::following(name, !queue.aliases_of(name).is_empty(), main, own_route(tx, main));
        let settings = settings.map_err(|why| invalid(sentence(&why)))?;
        if tx.get(&Feed::key(customer, name))?.is_some() {
            return Err(invalid(format!(
                "A directory feeds {name}. Take the domain out of that directory first."
            )));
        }
        let own = queue.mailbox_lists().get(name);
        let followed = queue.mailbox_lists().get(main);
        let is_missing = |it: &&str| !followed.is_some_and(|list| list.has(it) || list.has(""));
        if let Some(missing) = own.and_then(|list| list.names().find(is_missing)) {
            return Err(invalid(format!(
                "The list of {name} has addresses that the list of {main} lacks, such as {}. Add them there, or delete \
                 this domain's list first.",
                address(missing, name)
            )));
        }
        let only_if = own.map_or(LogIndex(0), |list| list.changed_by);
        tx.change_list(ListWrite { domain: name.clone(), change: ListChange::Drop, only_if });
        LifeEvent::AliasBegins.end_records(tx, &format!("{}/{name}", access.domain.customer));
        // Rewriting the claim stops a concurrent change that removes it or makes it an alias.
        of_main.domain.save(tx).map(|()| settings)
    }
}
