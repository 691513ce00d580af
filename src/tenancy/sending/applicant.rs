//! Pure. Finds the credential of a client at a listener for customers.
//!
//! A login names it. Several customers may share a network or a cloud, so without a login the
//! domains in the message select the customer. If none does, the client must have only one.

use std::net::IpAddr;

use holdfast_base::config::Cloud;

use super::credential::{Bucket, SendingCredential};
use super::denial::Denial;
use crate::error::ServiceResult;
use crate::ids::CustomerId;
use crate::ownership::nearest_proven;
use crate::view::View;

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

impl Applicant<'_> {
    /// Finds the credential that fits best. `domains` are those in the message, the most telling first.
    pub fn credential(&self, view: &View<'_>, domains: &[&str]) -> Result<SendingCredential, Denial> {
        if let Some(user) = self.user {
            return SendingCredential::of_user(view, user)?.ok_or(Denial::Unknown);
        }
        let works = |it: &SendingCredential| {
            self.check(view, it).is_ok() && (self.tenant.is_none() || self.is_tenant_of(it))
        };
        let rank = |it: &SendingCredential| (works(it), it.forwarding);
        let mut nearest = None;
        for domain in domains {
            let Some((name, customer)) = nearest_proven(view, domain)? else { continue };
            let covering = self.candidates(view, &customer)?.into_iter().filter(|it| it.covers(name));
            match covering.rev().max_by_key(rank) {
                Some(best) if works(&best) => return Ok(best),
                best => nearest = nearest.or(best),
            }
        }
        // Anybody can claim a network, so only an approved one selects a customer.
        let all = self.of_all_customers(view)?;
        let (unapproved, approved): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.awaits_approval);
        match (approved.iter().max_by_key(|it| rank(it)), nearest) {
            (Some(best), _) if approved.iter().any(|it| it.customer != best.customer && works(it)) => {
                Err(Denial::SharedAddress)
            }
            (Some(best), Some(nearest)) if nearest.customer == best.customer || !works(best) => Ok(nearest),
            (Some(best), _) => Ok(best.clone()),
            (None, Some(nearest)) => Ok(nearest),
            (None, None) => Err(if unapproved.is_empty() { Denial::Unknown } else { Denial::Unapproved }),
        }
    }

    /// Reads the credentials of `customer` for this address and its cloud.
    fn candidates(&self, view: &View<'_>, customer: &CustomerId) -> ServiceResult<Vec<SendingCredential>> {
        let buckets = self.address.map(Bucket::Near).into_iter().chain(self.cloud.map(Bucket::Cloud));
        let all = buckets.flat_map(|bucket| bucket.read(view, Some(customer)));
        all.filter(|it| it.as_ref().map_or(true, |it| it.admits(self.address))).collect()
    }

    /// Reads all credentials for this address or this tenant.
    fn of_all_customers(&self, view: &View<'_>) -> Result<Vec<SendingCredential>, Denial> {
        let near = self.address.into_iter().flat_map(|it| Bucket::Near(it).read(view, None));
        let tenant = self.tenant.filter(|_| self.cloud == Some(Cloud::Microsoft));
        let all = near.chain(tenant.into_iter().flat_map(|it| SendingCredential::of_tenant(view, it)));
        let all = all.take(CANDIDATES_MAX + 1).collect::<ServiceResult<Vec<_>>>()?;
        if all.len() > CANDIDATES_MAX {
            Err(Denial::SharedAddress)
        } else {
            Ok(all.into_iter().filter(|it| it.admits(self.address)).collect())
        }
    }

    /// Lists the working credentials that fit this client, whoever has them.
    pub fn rivals(&self, view: &View<'_>) -> Result<Vec<SendingCredential>, Denial> {
        Ok(self.of_all_customers(view)?.into_iter().filter(|it| self.check(view, it).is_ok()).collect())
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
