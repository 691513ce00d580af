//! A digest's link: the rights of a mailbox's user, for one message.
//!
//! Opening it shows what the digest did, and writes nothing, so a link scanner changes nothing.
//!
//! For that reason the opening is not in the activity either. Whoever has the link can act, and of
//! two acts the first counts.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_core::queue::tables::mailboxes;
use holdfast_tenancy::filter::decision::Decision;
use holdfast_tenancy::filter::digest_zone;
use holdfast_tenancy::filter::link;
use holdfast_tenancy::mailbox_user::MailboxUser;
use holdfast_tenancy::session::Subject;
use holdfast_tenancy::site::Site;
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{Credential, CustomerId, Permission, Principal, Realm, ServiceError, ServiceResult};

use super::access::{Found, QuarantineItem, for_user};
use super::acts::{Acted, Choice};
use super::fate::Fate;
use crate::customers::caller::Caller;
use crate::customers::context::Service;

/// An opened link whose message is still in quarantine.
pub struct Link {
    /// The item.
    pub item: QuarantineItem,
    /// True if the mailbox's user can also log in.
    pub may_log_in: bool,
    caller: Caller,
    customer: CustomerId,
}

impl Service {
    /// Opens a link. It finds nothing once the message is erased, or its mailbox has lost the right to it.
    ///
    /// # Errors
    /// Not found if the token is cut or altered.
    pub async fn open_link(self: &Arc<Self>, token: &str, client: IpAddr) -> ServiceResult<Found<Link>> {
        self.catch_up().await?;
        let (customer, id) = self.read(|view| link::read(view, token))?;
        let fetched = self.operations.fetch_items(customer.as_str(), [id]).await?;
        let find = || {
            self.read(|view| {
                let shown = |it: Decision| {
                    let user = MailboxUser::find(
                        view,
                        &customer,
                        &mailboxes::address(&it.mailbox, &it.domain),
                        false,
                    );
                    user.map(|user| for_user(it, user.map(|it| it.address()).as_deref()))
                };
                let decision = view.get(&Decision::key(customer.as_str(), id))?.map(shown).transpose()?;
                Ok((decision, fetched.find(view.queue(), id)))
            })
        };
        let address = match find()? {
            (_, Some(item)) => mailboxes::address(&item.judged().mailbox, &item.quarantine_owner().domain),
            (Some(decision), None) => return Ok(Found::Decided(decision)),
            (None, None) => return Ok(Found::Nothing),
        };
        let caller = match self.caller(Credential::Link(customer.clone(), address.clone()), Some(client)) {
            Ok(caller) if caller.principal.has(Permission::QuarantineView) => caller,
            Ok(_) | Err(ServiceError::Unauthenticated) => return Ok(Found::Nothing),
            Err(error) => return Err(error),
        };
        let Found::Quarantined(item) =
            self.read(|view| caller.find_item(view, &customer, (&id.to_string(), &fetched)))?
        else {
            let (decision, item) = find()?;
            return Ok(decision.filter(|_| item.is_none()).map_or(Found::Nothing, Found::Decided));
        };
        let subject = Subject::Mailbox { customer: customer.clone(), address };
        let may_log_in = self.read(|view| Principal::of_subject(view, &subject)).is_ok();
        let item = caller.describe_all(vec![item]).await?.pop();
        Ok(item
            .map_or(Found::Nothing, |item| Found::Quarantined(Link { item, may_log_in, caller, customer })))
    }
}

impl Service {
    /// Returns the face that the reader of a link sees.
    pub fn site_of_link(&self, token: &str) -> ServiceResult<Site> {
        self.read(|view| self.settings().site.of(view, &Realm::Customer(link::read(view, token)?.0)))
    }

    /// Returns the time zone of a link's reader at `domain`, which is that of the digest.
    pub fn zone_of_link(&self, token: &str, domain: &str) -> ServiceResult<Zone> {
        self.read(|view| digest_zone::of(view, &link::read(view, token)?.0, domain))
    }

    /// Tells what became of the released message of a link.
    pub async fn fate_of_link(&self, token: &str, decision: &Decision) -> ServiceResult<Option<Fate>> {
        let (customer, id) = self.read(|view| link::read(view, token))?;
        Ok(self.fate_of(customer.as_str(), id, decision).await)
    }

    /// Returns the caller behind a link whose message is decided, with the customer and that decision.
    fn after_decision(
        self: &Arc<Self>,
        token: &str,
        client: IpAddr,
    ) -> ServiceResult<(Caller, CustomerId, Decision)> {
        let (customer, id) = self.read(|view| link::read(view, token))?;
        let decision = self
            .read(|view| view.get(&Decision::key(customer.as_str(), id)))?
            .ok_or(ServiceError::NotFound)?;
        let address = mailboxes::address(&decision.mailbox, &decision.domain);
        let caller = self.caller(Credential::Link(customer.clone(), address), Some(client))?;
        // A link undoes only what its own mailbox's user has done.
        (decision.by == caller.principal.actor.name)
            .then_some((caller, customer, decision))
            .ok_or(ServiceError::NotFound)
    }

    /// True if the holder of a link can take back a block that went with its message's deletion.
    pub fn link_can_unblock(self: &Arc<Self>, token: &str, client: IpAddr) -> bool {
        let found = self.after_decision(token, client);
        found.is_ok_and(|(caller, customer, decision)| caller.can_unblock(customer.as_str(), &decision))
    }

    /// Takes that block back.
    pub async fn unblock_by_link(self: &Arc<Self>, token: &str, client: IpAddr) -> ServiceResult<()> {
        let (caller, customer, decision) = self.after_decision(token, client)?;
        caller.unblock(customer.as_str(), &decision).await
    }
}

impl Link {
    /// Recovers or deletes the message.
    pub async fn act(&self, choice: Choice) -> ServiceResult<Acted> {
        self.caller.act_on(self.customer.as_str(), &self.item.id, choice).await
    }

    /// Asks the quarantine managers for it.
    pub async fn ask(&self) -> ServiceResult<()> {
        self.caller.ask_for(self.customer.as_str(), &self.item.id).await
    }
}
