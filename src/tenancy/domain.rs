//! Pure. Claims on domains, and their owners.
//!
//! Any customer may claim any domain, so a claim reveals nothing about other customers. Only the
//! owner, who has proven the claim, reads or changes the domain's route and mailboxes.

use holdfast_core::queue::Queue;
use serde::{Deserialize, Serialize};

use super::error::{ServiceError, ServiceResult, sentence};
use super::ids::{CustomerId, PersonId, Realm};
use super::input;
use super::kind::Kind;
use super::moment::Beginning;
use super::pasted;
use super::record::{Key, Prefix};
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use crate::import::address::claimed_domain;

/// Most domains of one customer.
pub const DOMAINS_MAX: usize = 500;

/// A customer's claim on a domain, with its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Domain {
    /// The claimant.
    pub customer: CustomerId,
    /// The name, in lower case and with A-labels.
    pub name: String,
    /// The random part of the TXT record that proves the claim.
    pub proof_token: String,
    /// The time of the proof. Set if and only if the [`Owner`] record names this customer.
    pub proven_at: Option<Timestamp>,
    /// True if the domain's mailbox users may log in.
    pub mailbox_login: bool,
    /// The time at which the customer confirmed that its server takes mail from us alone.
    pub locked_down_at: Option<Timestamp>,
    /// The last [redirection](super::redirection) that the customer has not confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redirected: Option<Beginning>,
    /// The last recovery of its mail by somebody who might redirect it, and may not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unread_recovery_at: Option<Timestamp>,
    /// The setup that its proof allows; `None` if the customer itself has verified it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup: Option<Setup>,
    /// The time of the claim.
    pub created_at: Timestamp,
}

/// The [right](super::routing_right) to set a new domain up without the customer's consent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// The organization that has verified the domain.
    pub by: Realm,
    /// The account, if that is the customer's own. Its other unconfirmed accounts may be anybody's.
    pub account: Option<PersonId>,
    /// True once a list of the domain was deleted, so that the next is not the first.
    pub had_list: bool,
}

impl Domain {
    /// Returns the list of a customer's claims, by name.
    pub fn prefix(customer: &CustomerId) -> Prefix<Domain> {
        Prefix::new(Kind::Domain, &format!("{customer}/"))
    }

    /// Returns the key of a claim.
    pub fn key(customer: &CustomerId, name: &str) -> Key<Domain> {
        Self::prefix(customer).key(name)
    }

    /// Writes the claim.
    pub fn save(&self, tx: &mut Transaction<'_>) -> ServiceResult<()> {
        tx.put(&Self::key(&self.customer, &self.name), self)
    }
}

/// The customer who has proven a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// The customer.
    pub customer: CustomerId,
}

impl Owner {
    /// Returns the list of all owners, by domain.
    pub fn prefix() -> Prefix<Owner> {
        Prefix::new(Kind::Owner, "")
    }

    /// True if any domain has an owner.
    pub fn exists(queue: &Queue) -> bool {
        queue.records().range(Self::prefix().as_str(), None).next().is_some()
    }

    /// Returns the key of a domain's owner.
    pub fn key(name: &str) -> Key<Owner> {
        Key::new(Kind::Owner, name)
    }
}

/// Reads the domain that was typed into `field`, also from a pasted URL or mail address.
pub fn parse_claim(field: &str, typed: &str) -> ServiceResult<String> {
    let name = claimed_domain(typed).or_else(|error| claimed_domain(&pasted::name(typed)).or(Err(error)));
    let name = name.map_err(|error| ServiceError::invalid(field, sentence(&error.to_string())))?;
    input::domain(field, &name)
}

/// Claims the domain that was typed into `field`. Reads nothing of other customers.
pub fn claim(
    tx: &mut Transaction<'_>,
    customer: &CustomerId,
    field: &str,
    typed: &str,
) -> ServiceResult<Domain> {
    let name = parse_claim(field, typed)?;
    if tx.get(&Domain::key(customer, &name))?.is_some() {
        return Err(ServiceError::invalid(field, format!("{name} is already in the list of domains.")));
    }
    tx.reserve(&Domain::prefix(customer), DOMAINS_MAX, "domains")?;
    let domain = Domain {
        customer: customer.clone(),
        name,
        proof_token: tx.new_token(),
        proven_at: None,
        mailbox_login: false,
        locked_down_at: None,
        redirected: None,
        unread_recovery_at: None,
        setup: None,
        created_at: tx.now(),
    };
    domain.save(tx)?;
    Ok(domain)
}
