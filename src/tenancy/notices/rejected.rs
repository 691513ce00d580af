//! Pure. Tells a customer once a day of the mail that its server has rejected, and that we keep.
//!
//! That is for a server which takes other mail, as with one full mailbox. A server that rejects
//! everything has an [outage](super::outage), whose notices count the same mail.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::contacts::Contacts;
use super::notice::{Notice, REJECTED_TOPIC, Report};
use super::outage::Outage;
use super::pending;
use crate::counts::{DAY_S, HOUR_S};
use crate::customer::Customer;
use crate::domain::{Domain, Owner};
use crate::domain_status::{DomainStatus, Faults};
use crate::kind::Kind;
use crate::site::Site;
use crate::{CustomerId, Key, ServiceResult, Timestamp, Transaction, View};

/// The last such notice to a customer.
#[derive(Serialize, Deserialize)]
struct Told {
    at: Timestamp,
}

fn key(customer: &CustomerId) -> Key<Told> {
    Key::new(Kind::RejectionsTold, customer.as_str())
}

fn is_due(last: Option<Told>, now: Timestamp) -> bool {
    last.is_none_or(|it| it.at.plus(DAY_S) <= now)
}

/// Lists the customers that have rejected mail, and have not been told within a day.
pub fn customers_due(view: &View<'_>) -> BTreeSet<String> {
    let domains = view.elsewhere().rejecting_domains(view.queue());
    let owners = domains.into_iter().filter_map(|name| Some(view.peek(&Owner::key(name)).ok()??.customer));
    let due = owners.filter(|id| view.peek(&key(id)).is_ok_and(|last| is_due(last, view.now())));
    due.map(|id| id.to_string()).collect()
}

/// Sends the notice, if it is due and some mail has been kept for the customer's minutes.
pub fn follow(
    tx: &mut Transaction<'_>,
    (customer, contacts): (&Customer, &Contacts),
    faults: Faults,
    site: &Site,
) -> ServiceResult<()> {
    let now = tx.now();
    let has_waited = |name: &String| {
        tx.rejected(name).oldest_unix_s.is_some_and(|since| Timestamp(since).plus(contacts.wait_s()) <= now)
    };
    let mut names = tx.names(&Domain::prefix(&customer.id));
    names.retain(has_waited);
    if names.is_empty() {
        pending::withdraw(tx, &customer.id, REJECTED_TOPIC);
    }
    if names.is_empty() || !is_due(tx.get(&key(&customer.id))?, now) {
        return Ok(());
    }
    let mut outages = tx.all(&Outage::prefix(&customer.id))?;
    // An outage that lacks only the evidence for its end sends no further notice.
    outages.retain(|it| it.told_at.is_none_or(|at| now < at.plus(DAY_S + HOUR_S)));
    names.retain(|name| outages.iter().all(|it| !it.domains.contains(name)));
    let mut reports = Vec::new();
    for name in names {
        if let Some(claim) = tx.peek(&Domain::key(&customer.id, &name))?.filter(|it| it.proven_at.is_some()) {
            let status = DomainStatus::of_delivery(tx, &claim, faults)?;
            reports.push(Report::of(tx, &claim, DomainStatus { waiting: 0, safe_until: None, ..status })?);
        }
    }
    if reports.is_empty() {
        return Ok(());
    }
    tx.put_until(&key(&customer.id), &Told { at: now }, now.plus(DAY_S))?;
    Notice::Rejected(reports).send(tx, customer, contacts, site)
}
