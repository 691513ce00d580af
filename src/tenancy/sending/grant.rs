//! Pure. Decides whether a client may send as an address, and which key signs its message.
//!
//! | envelope sender | author | result |
//! | --- | --- | --- |
//! | own or null | own | signed with the key of the author's proven domain |
//! | null | foreign or unclear | unsigned: a report of the customer's server |
//! | own | foreign or unclear | unsigned; needs `forwarding` |
//! | foreign | any | signed only for an own author, with a rewritten sender; needs `forwarding` |
//! | any | own, but unproven | unsigned, with any sender rewritten |
//!
//! *Own* is a domain that the credential covers and its customer owns now, or a subdomain of one.
//!
//! A subdomain is not own if another customer has verified it, or if it has a route of its own. A
//! foreign sender's message with an own author is signed only if it was made on the customer's
//! server, as by a web form. Mail with the null sender is never deferred for a missing key; it
//! leaves unsigned.
//!
//! Mail that came in through us and is forwarded must not gain our word. With an own author and no
//! DMARC pass, it is unproven; with `dmarc` off, all such mail is. With an own envelope sender, a
//! foreign author and no SPF pass, its sender is rewritten. So is the sender of mail whose From
//! does not have exactly one address.
//!
//! A sender in a foreign domain or a subdomain counts under a name in the own domain, such as
//! `via=ann=lab.example@example.org`. Bounces count only for the credential and the customer.

use holdfast_authentication::author::is_within;
use holdfast_base::limit_share::LimitShare;
use holdfast_core::queue::message::HOLDERS_TAG;
use holdfast_core::queue::outgoing::{Account, Limit, Outgoing, Quota};

use super::credential::SendingCredential;
use super::denial::Denial;
use super::settings::{DomainSending, SendingLimits};
use super::suspension::Suspension;
use crate::dkim_keys::{DkimKey, DkimKeys, KeyState};
use crate::domain::Domain;
use crate::ownership::nearest_proven;
use crate::suspension::Suspended;
use crate::view::View;

/// Returns the domain of an address.
pub fn domain_of(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

/// The names in one message.
#[derive(Clone, Copy, Default)]
pub struct Claim<'a> {
    /// The envelope sender; `None` if it is null.
    pub sender: Option<&'a str>,
    /// The address in From, if there is exactly one.
    pub author: Option<&'a str>,
    /// True if somebody else may have written that address, so that we must not vouch for it.
    pub is_unproven: bool,
    /// All domains that may be the customer's, the most telling first.
    pub domains: &'a [&'a str],
    /// The number of recipients.
    pub recipients: usize,
}

/// The permission for one message.
pub struct Grant {
    /// The mark of its envelope.
    pub outgoing: Outgoing,
    /// The whole limits, of which the mark has this cluster's shares.
    pub limits: Quota,
    /// The domain and the key that sign it.
    pub key: Option<(String, DkimKey)>,
    /// True if its envelope sender is replaced by SRS.
    pub rewrites: bool,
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
    /// Returns the proven domain by which the credential may send as `domain`.
    pub fn proven<'d>(&self, domain: &'d str) -> Result<Option<&'d str>, Denial> {
        let found = nearest_proven(self.view, domain)?.filter(|(name, owner)| {
            *owner == self.credential.customer
                && self.credential.covers(name)
                && !is_within(domain, self.service_domain)
        });
        Ok(found.map(|(name, _)| name))
    }

    /// Returns the domain whose log, filter and demand for TLS a message falls under.
    ///
    /// That is the first of `domains` that is own, or else the credential's strictest.
    fn home(&self, domains: &[&str]) -> Result<String, Denial> {
        if let Some(name) = domains.iter().find_map(|domain| self.proven(domain).transpose()) {
            return name.map(String::from);
        }
        let is_filtered = |name: &str| {
            self.view.queue().route(name).and_then(|it| it.1.route.as_ref()).is_some_and(|it| it.filter)
        };
        let names = self.view.names(&Domain::prefix(&self.credential.customer)).into_iter();
        let own = names.filter(|name| self.proven(name) == Ok(Some(name)));
        own.rev()
            .max_by_key(|name| (self.requires_tls(name) != Ok(false), is_filtered(name)))
            .ok_or(Denial::ForeignSender)
    }

    fn requires_tls(&self, domain: &str) -> Result<bool, Denial> {
        Ok(self
            .view
            .peek(&DomainSending::key(&self.credential.customer, domain))?
            .unwrap_or_default()
            .require_tls)
    }

    /// Checks the sender and its limits. Returns the envelope's mark, the whole limits, and the recipients
    /// that have room. A cluster that may borrow counts on the shares of the others.
    pub fn sender(
        &self,
        Claim { sender, author, domains, recipients, is_unproven }: Claim<'_>,
    ) -> Result<(Outgoing, Quota, usize), Denial> {
        if let Some(sender) = sender
            && !self.credential.forwarding
            && self.proven(domain_of(sender))?.is_none()
        {
            return Err(Denial::ForeignSender);
        }
        let is_report = sender.is_none();
        let sender = match (sender.or(author), self.home(domains)?) {
            (Some(own), home) if domain_of(own) == home && !is_unproven => own.into(),
            // The prefix keeps it from being a subaddress of somebody's mailbox.
            (other, home) => format!("via={}@{home}", other.unwrap_or("mailer-daemon").replace('@', "=")),
        };
        let SendingCredential { customer, id, .. } = self.credential;
        let queue = self.view.queue();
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
        let mut limits = self.view.peek(&SendingLimits::key(customer))?.unwrap_or_default().values();
        let share = LimitShare::of(queue);
        let may_borrow = queue.may_borrow();
        let mut quota = limits.map(|all| if may_borrow { share.exact_part(all) } else { share.part(all) });
        // This limit refuses nothing, so nobody borrows it. A smaller part would suspend for a single bounce.
        let rejected = Limit::RejectedPerHour as usize;
        quota[rejected] = LimitShare::within_cell(queue).part(limits[rejected]);
        // Strangers can cause bounces, and must not get all of a server's suspended. The other limits hold.
        if is_report
            && ["via=", "mailer-daemon@", "postmaster@"].iter().any(|it| account.sender.starts_with(it))
        {
            for limit in [Limit::SenderPerHour, Limit::RejectedPerHour] {
                quota[limit as usize] = u32::MAX;
                limits[limit as usize] = u32::MAX;
            }
        }
        let at_best = |limit: Limit| {
            if may_borrow && !queue.sending().is_reached(&account, limit) {
                limits[limit as usize].saturating_sub(queue.sending().count(&account, limit))
            } else {
                queue.sending().left(queue.now(), &account, limit, quota[limit as usize])
            }
        };
        let nearest = Limit::OF_ACCEPTED.into_iter().map(|it| (at_best(it), it)).min_by_key(|it| it.0);
        let nearest = nearest.filter(|_| !queue.sending().is_suspended(&account));
        match nearest.unwrap_or((0, Limit::SenderPerHour)) {
            (room, _) if room as usize >= recipients => {
                Ok((Outgoing { account, quota, key_name: None }, limits, room as usize))
            }
            _ if limits[Limit::CustomerPerDay as usize] == 0 => Err(Denial::Stopped),
            _ if queue.sending().is_suspended(&account) => Err(Denial::Suspended),
            (_, limit) => Err(Denial::OverLimit(limit)),
        }
    }

    /// Checks a whole message.
    pub fn message(&self, claim: Claim<'_>) -> Result<Grant, Denial> {
        let [of_sender, of_author] =
            [claim.sender, claim.author].map(|it| it.map_or(Ok(None), |it| self.proven(domain_of(it))));
        let of_sender = of_sender?;
        let of_author = of_author?;
        if of_sender.is_some() && of_author.is_none() && !self.credential.forwarding {
            return Err(claim.author.map_or(Denial::NoAuthor, |_| Denial::ForeignAuthor));
        }
        let (mut outgoing, limits, _) = self.sender(claim)?;
        let rewrites =
            claim.sender.is_some() && (of_sender.is_none() || claim.is_unproven || claim.author.is_none());
        if rewrites && !self.view.queue().tags().contains(&HOLDERS_TAG) {
            return Err(Denial::Unsure);
        }
        let signer = of_author.filter(|_| !claim.is_unproven);
        let key = match signer.or(of_sender).map(|domain| self.active_key(domain)).transpose() {
            // The cloud has signed. A report must not expire in the customer's queue, where nobody hears of it.
            Err(Denial::NoKey | Denial::KeyUnpublished)
                if self.credential.kind.cloud().is_some() || claim.sender.is_none() =>
            {
                None
            }
            key => signer.map(String::from).zip(key?),
        };
        outgoing.key_name = key.as_ref().map(|(domain, key)| key.record_name(domain));
        let home = domain_of(&outgoing.account.sender);
        let requires_tls = self.requires_tls(home)? || self.requires_tls(of_author.unwrap_or(home))?;
        Ok(Grant { outgoing, limits, key, rewrites, requires_tls })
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
