//! Pure. The person behind an address: their addresses, their domains and their rights.

use std::collections::BTreeSet;

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;

use super::addresses;
use super::domain::Domain;
use super::error::ServiceResult;
use super::filter::place::{self, quarantine_owner_of};
use super::filter::settings::UserRights;
use super::ids::CustomerId;
use super::view::View;

/// The user of a mailbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailboxUser {
    /// The domain of their main address.
    pub owner: QuarantineOwner,
    /// The names of their addresses, the main one first.
    pub names: Vec<String>,
    /// The domains in which they have those names.
    pub domains: BTreeSet<String>,
    /// Their rights.
    pub rights: UserRights,
}

/// Returns the rights of the mailbox `name` in a proven domain.
pub fn rights_in(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<Option<UserRights>> {
    let Some(customer) = CustomerId::parse(&owner.customer) else { return Ok(None) };
    let claim = view.get(&Domain::key(&customer, &owner.domain))?.filter(|it| it.proven_at.is_some());
    claim
        .map(|claim| UserRights::of(view, &quarantine_owner_of(&claim), claim.mailbox_login, name))
        .transpose()
}

/// True for a name that many servers read as an address elsewhere, such as `me%far.example`. It gets no link.
pub fn may_be_passed_on(name: &str) -> bool {
    name.contains(['%', '!', '@'])
}

impl MailboxUser {
    /// Finds the one who gets the mail for `address`. With `is_login` they must be allowed to log in.
    pub fn find(
        view: &View<'_>,
        customer: &CustomerId,
        address: &str,
        is_login: bool,
    ) -> ServiceResult<Option<MailboxUser>> {
        let Ok(mailbox) = Mailbox::parse_international(address) else { return Ok(None) };
        let here = QuarantineOwner { customer: customer.to_string(), domain: mailbox.domain().into() };
        // Only the listed name counts: a catch-all or `+tag` would give strangers endless addresses.
        let typed = mailboxes::name(mailbox.local());
        let name = addresses::mailbox_of(view, &here, &typed)?;
        let Some(rights) =
            rights_in(view, &here, &name)?.filter(|_| addresses::is_listed(view, &here, &typed))
        else {
            return Ok(None);
        };
        if is_login && !Self::may_log_in(view, &here, &typed)? {
            return Ok(None);
        }
        let main = place::followed(view, &here);
        let mut domains = BTreeSet::from([here.domain.clone()]);
        let opens_all = !is_login || rights_in(view, &main, &name)?.is_some_and(|it| it.log_in);
        for other in place::family(view, &main).into_iter().filter(|_| opens_all) {
            // An alias may have kept a narrower right from the time before it was one.
            if UserRights::of(view, &other, true, &name)?.includes(rights) {
                domains.insert(other.domain);
            }
        }
        let names = addresses::names_of(view, &here, &name)?;
        Ok(Some(MailboxUser { owner: if opens_all { main } else { here }, names, domains, rights }))
    }

    /// True if the address `name` may log in. A group may not: any member could ask for its link.
    pub fn may_log_in(view: &View<'_>, owner: &QuarantineOwner, name: &str) -> ServiceResult<bool> {
        let mailbox = addresses::mailbox_of(view, owner, name)?;
        // A barred person stays so when their main address leaves the list.
        let linked = addresses::linked_mailbox(view, owner, name)?;
        Ok(!may_be_passed_on(name)
            && addresses::is_listed(view, owner, name)
            && rights_in(view, owner, &mailbox)?.is_some_and(|it| it.log_in)
            && (linked == mailbox || rights_in(view, owner, &linked)?.is_some_and(|it| it.log_in))
            && addresses::managers_of(view, owner, &mailbox)?.is_none())
    }

    /// Returns their main address.
    pub fn address(&self) -> String {
        mailboxes::address(&self.names[0], &self.owner.domain)
    }
}
