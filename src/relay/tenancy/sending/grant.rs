//! Pure. Decides whether a client may send as an address, and which key signs its message.
//!
//! | envelope sender | author | result |
//! | --- | --- | --- |
//! | own or null | own | signed with the key of the author's domain |
//! | own | foreign | unsigned if the credential allows forwarding; otherwise refused |
//! | null | foreign | refused |
//! | foreign | any | refused |
//! | any | in the service's domain | refused |
//!
//! *Own* is a domain that the credential covers and its customer owns at this moment.

use std::net::IpAddr;

use holdfast_authentication::author::is_within;
use holdfast_core::queue::outgoing::{Account, Limit, Outgoing};

use super::credential::{Bucket, SendingCredential};
use super::denial::Denial;
use super::settings::{DomainSending, SendingLimits};
use super::suspension::Suspension;
use crate::config::Cloud;
use crate::limit_share::LimitShare;
use crate::tenancy::dkim_keys::{DkimKey, DkimKeys, KeyState};
use crate::tenancy::domain::Owner;
use crate::tenancy::suspension::Suspended;
use crate::tenancy::view::View;

/// Most credentials that are read to find a client's, because the queue is locked meanwhile.
const CANDIDATES_MAX: usize = 1000;

/// The facts by which a client is known.
#[derive(Clone, Copy)]
pub struct Applicant<'a> {
    /// The user name, if it has logged in.
    pub user: Option<&'a str>,
    /// Its address; `None` if a proxy did not name it.
    pub address: Option<IpAddr>,
    /// The cloud that lists that address.
    pub cloud: Option<Cloud>,
    /// The tenant that its message names.
    pub tenant: Option<&'a str>,
}

/// Returns the domain of an address.
pub fn domain_of(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

impl Applicant<'_> {
    /// Finds the credential that fits best. Without a login, the owner of `domain` has it; while
    /// that is unknown, any customer.
    pub fn credential(&self, view: &View<'_>, domain: Option<&str>) -> Result<SendingCredential, Denial> {
        if let Some(user) = self.user {
            return SendingCredential::of_user(view, user)?.ok_or(Denial::Unknown);
        }
        let owner = domain.map(|name| view.peek(&Owner::key(name))?.ok_or(Denial::Unknown)).transpose()?;
        let buckets = self.address.map(Bucket::Near).into_iter().chain(self.cloud.map(Bucket::Cloud));
        let candidates = buckets.flat_map(|bucket| bucket.read(view, owner.as_ref().map(|it| &it.customer)));
        let mut nearest = None;
        for candidate in candidates.take(CANDIDATES_MAX) {
            let candidate = candidate?;
            if candidate.admits(self.address) && domain.is_none_or(|name| candidate.covers(name)) {
                if self.check(view, &candidate).is_ok()
                    && (self.tenant.is_none() || self.is_tenant_of(&candidate))
                {
                    return Ok(candidate);
                }
                nearest = Some(candidate);
            }
        }
        nearest.filter(|_| domain.is_some()).ok_or(Denial::Unknown)
    }

    /// True if the message names the credential's tenant, or that has none.
    pub fn is_tenant_of(&self, credential: &SendingCredential) -> bool {
        credential.tenant.as_deref().is_none_or(|tenant| Some(tenant) == self.tenant)
    }

    /// Checks that `credential` works now, and for this client.
    pub fn check(&self, view: &View<'_>, credential: &SendingCredential) -> Result<(), Denial> {
        match credential {
            it if it.has_expired(view.now()) => Err(Denial::Expired),
            it if it.awaits_approval => Err(Denial::Unapproved),
            it if !it.admits(self.address) => Err(Denial::WrongNetwork),
            _ => Ok(()),
        }
    }
}

/// The permission for one message.
pub struct Grant {
    /// The mark of its envelope.
    pub outgoing: Outgoing,
    /// The key that signs it, which is of the author's domain.
    pub key: Option<DkimKey>,
    /// True if it may leave only within TLS.
    pub requires_tls: bool,
}

/// The rights of one credential at one moment.
pub struct Rights<'a> {
    /// The records.
    pub view: &'a View<'a>,
    /// The credential, which the client has proven.
    pub credential: &'a SendingCredential,
    /// The value of `[authentication] domain`.
    pub service_domain: &'a str,
}

impl Rights<'_> {
    /// True if the credential may send as `domain`.
    pub fn owns(&self, domain: &str) -> Result<bool, Denial> {
        let is_owner =
            self.view.peek(&Owner::key(domain))?.is_some_and(|it| it.customer == self.credential.customer);
        Ok(is_owner && self.credential.covers(domain) && !is_within(domain, self.service_domain))
    }

    /// Checks a sender for at least `recipients`. Returns its mark, and the recipients that have room.
    pub fn sender(&self, sender: &str, recipients: usize) -> Result<(Outgoing, usize), Denial> {
        if !self.owns(domain_of(sender))? {
            return Err(Denial::ForeignSender);
        }
        let (SendingCredential { customer, id, .. }, queue) = (self.credential, self.view.queue());
        if self.view.peek(&Suspended::key(customer))?.is_some() {
            return Err(Denial::Stopped);
        }
        let mut account = Account {
            customer: customer.to_string(),
            credential: id.to_string(),
            sender: sender.to_lowercase(),
            round: 0,
        };
        if let Some(suspension) = self.view.peek(&Suspension::key(&account, Limit::SenderPerHour))? {
            account.round = suspension.next_round.ok_or(Denial::Suspended)?;
        }
        let (limits, share) =
            (self.view.peek(&SendingLimits::key(customer))?.unwrap_or_default(), LimitShare::of(queue));
        let quota = limits.values().map(|all| share.part(all));
        match queue.sending().room(&account, &quota) {
            (room, _) if room as usize >= recipients => {
                Ok((Outgoing { account, quota, key_name: None }, room as usize))
            }
            _ if limits.customer_per_day == 0 => Err(Denial::Stopped),
            _ if queue.sending().is_suspended(&account) => Err(Denial::Suspended),
            (_, limit) => Err(Denial::OverLimit(limit)),
        }
    }

    /// Checks a whole message. `sender` is `None` if it is null.
    pub fn message(&self, sender: Option<&str>, author: &str, recipients: usize) -> Result<Grant, Denial> {
        let (customer, author_domain) = (&self.credential.customer, domain_of(author));
        let is_own = self.owns(author_domain)?;
        let is_forwarded =
            self.credential.forwarding && sender.is_some() && !is_within(author_domain, self.service_domain);
        if !is_own && !is_forwarded {
            return Err(Denial::ForeignAuthor);
        }
        let sender = sender.unwrap_or(author);
        let (mut outgoing, _) = self.sender(sender, recipients)?;
        let key = match self.active_key(if is_own { author_domain } else { domain_of(sender) }) {
            // The cloud has signed.
            Err(Denial::NoKey | Denial::KeyUnpublished) if self.credential.kind.cloud().is_some() => None,
            key => Some(key?).filter(|_| is_own),
        };
        outgoing.key_name = key.as_ref().map(|key| key.record_name(author_domain));
        let requires = |domain| {
            self.view.peek(&DomainSending::key(customer, domain)).map(|it| it.unwrap_or_default().require_tls)
        };
        Ok(Grant { outgoing, key, requires_tls: requires(domain_of(sender))? || requires(author_domain)? })
    }

    fn active_key(&self, domain: &str) -> Result<DkimKey, Denial> {
        let keys =
            self.view.peek(&DkimKeys::of_customer(&self.credential.customer, domain))?.unwrap_or_default();
        let key = keys.keys.into_iter().find(|key| key.state == KeyState::Active).ok_or(Denial::NoKey)?;
        if key.lapses_at().is_some_and(|end| end <= self.view.now()) {
            Err(Denial::KeyUnpublished)
        } else {
            Ok(key)
        }
    }
}
