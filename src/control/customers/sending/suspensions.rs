//! A customer's limits on sending, and the choices after one is reached.

use holdfast_core::queue::outgoing::Limit;
use holdfast_core::text::thousands;
use holdfast_tenancy::activity::{ActivityKind, HIDDEN_SENDER, Topic};
use holdfast_tenancy::sending::settings::SendingLimits;
use holdfast_tenancy::sending::suspension::{Removal, Suspension};
use holdfast_tenancy::{
    CustomerId, Detail, Event, Page, PageRequest, Permission, ServiceError, ServiceResult, Timestamp,
    Version, Versioned, View,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::customers::caller::Caller;

/// The highest value of a limit.
const LIMIT_MAX: u32 = 100_000_000;

/// A reached limit, because of which mail is deferred.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Suspension")]
pub struct SuspensionInfo {
    /// The id. Empty if the sender is hidden from the caller, because it follows from the address.
    pub id: String,
    /// The limit.
    pub limit: Limit,
    /// The sender who reached it.
    pub sender: String,
    /// The id of that sender's credential.
    pub credential: String,
    /// The name of that credential.
    pub credential_name: String,
    /// What has happened, for people.
    pub reason: String,
    /// The beginning.
    pub since: Timestamp,
    /// The end of the limit's period. Null for a sender, who waits to be resumed.
    pub until: Option<Timestamp>,
    /// False once it is resumed or over.
    pub in_force: bool,
}

/// A reached limit, and its mail that still waits.
#[derive(Serialize, JsonSchema)]
pub struct SuspensionDetails {
    /// The suspension.
    #[serde(flatten)]
    pub suspension: SuspensionInfo,
    /// The messages that a removal would take. Null if a datacenter cannot count them.
    pub waiting: Option<usize>,
}

/// Changes to the limits on recipients. Those that are left out stay.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LimitsUpdate {
    /// Of one sender address in an hour.
    pub sender_per_hour: Option<u32>,
    /// Rejected ones of one sender address in an hour.
    pub rejected_per_hour: Option<u32>,
    /// Of one credential in an hour.
    pub credential_per_hour: Option<u32>,
    /// Of one credential in a day.
    pub credential_per_day: Option<u32>,
    /// Of the customer in a day. 0 stops all its outgoing mail.
    pub customer_per_day: Option<u32>,
}

impl LimitsUpdate {
    /// Returns the values, in the order of [`SendingLimits::NAMES`].
    pub fn values(&self) -> [Option<u32>; 5] {
        [
            self.sender_per_hour,
            self.rejected_per_hour,
            self.credential_per_hour,
            self.credential_per_day,
            self.customer_per_day,
        ]
    }
}

fn info(suspension: Suspension, now: Timestamp, sees_senders: bool) -> SuspensionInfo {
    let id =
        if sees_senders || !suspension.excess.limit.suspends() { suspension.id() } else { String::new() };
    let suspension = if sees_senders { suspension } else { suspension.without_sender() };
    let reason = suspension.reason();
    let in_force = suspension.is_in_force(now);
    let Suspension { excess, credential_name, since, until, .. } = suspension;
    let limit = excess.limit;
    let sender = excess.account.sender;
    let credential = excess.account.credential;
    SuspensionInfo { id, limit, sender, credential, credential_name, reason, since, until, in_force }
}

/// Describes an act on the party of `suspension`.
fn event(customer: &CustomerId, suspension: &Suspension, act: &str) -> Event {
    let about = |party: &str| Event::customer(customer, format!("{act} {party}")).under(Topic::Domains);
    match suspension.excess.limit {
        limit if limit.suspends() => about(&suspension.excess.account.sender).in_domain(suspension.domain()),
        Limit::CustomerPerDay => about("all senders"),
        _ => about(&format!("the credential \"{}\"", suspension.credential_name)),
    }
}

impl Caller {
    /// Reads a customer's limits.
    pub async fn sending_limits(&self, customer: &str) -> ServiceResult<Versioned<SendingLimits>> {
        let id = self.read(|view| self.principal.customer(view, customer, Permission::SendingView))?.id;
        self.look(Event::customer(&id, "Looked at the limits on sending")).await?;
        self.read(|view| view.versioned(view.get(&SendingLimits::key(&id))?.unwrap_or_default()))
    }

    /// Sets the limits that `changes` has, in the order of [`SendingLimits::NAMES`].
    pub async fn set_sending_limits(
        &self,
        customer: &str,
        changes: [Option<u32>; 5],
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<SendingLimits>> {
        let updated = self.commit(|tx| {
            let id = self.principal.customer(tx, customer, Permission::CustomersManage)?.id;
            let before = tx.get(&SendingLimits::key(&id))?.unwrap_or_default();
            tx.version(&before)?.check(expected)?;
            let mut after = before.values();
            let mut acts = Vec::new();
            for ((value, change), (field, label)) in after.iter_mut().zip(changes).zip(SendingLimits::NAMES) {
                let Some(new) = change.filter(|new| new != value) else { continue };
                if new > LIMIT_MAX {
                    return Err(ServiceError::invalid(
                        field,
                        format!("Enter a number from 0 to {}.", thousands(LIMIT_MAX.into())),
                    ));
                }
                acts.push(format!("Changed \"{label}\" from {} to {new}", std::mem::replace(value, new)));
            }
            if !acts.is_empty() {
                tx.put(&SendingLimits::key(&id), &after.into())?;
                Suspension::lift_raised(tx, &id, |limit| {
                    after[limit as usize] > before.values()[limit as usize]
                })?;
                self.record(tx, ActivityKind::Change, Event::customer(&id, acts.join(". ")));
            }
            tx.versioned(after.into())
        });
        Ok(updated.await?.0)
    }

    /// Lists the suspensions that are in force.
    pub async fn suspensions(
        &self,
        customer: &str,
        request: &PageRequest,
    ) -> ServiceResult<Page<SuspensionInfo>> {
        let id = self.read(|view| self.principal.customer(view, customer, Permission::SendingView))?.id;
        self.look(Event::customer(&id, "Looked at the suspended senders")).await?;
        self.read(|view| self.suspensions_in_force(view, &id, request, None))
    }

    /// Lists the suspensions in force of all customers, with each customer's name. Needs the mark.
    pub fn all_suspensions(&self) -> ServiceResult<Vec<(String, Suspension)>> {
        self.may_assign_domains().ok_or(ServiceError::NotFound)?;
        let mut all = Vec::new();
        let mut request = PageRequest::default();
        loop {
            let page = self
                .read(|view| view.page(&Suspension::of_all(), &request, &|it| it.is_in_force(view.now())))?;
            for suspension in page.items {
                all.push((self.visible_customer(&suspension.excess.account.customer)?.name, suspension));
            }
            let Some(next) = page.next else { return Ok(all) };
            request.after = Some(next);
        }
    }

    /// Reads a suspension, and counts its waiting mail.
    pub async fn suspension(&self, customer: &str, id: &str) -> ServiceResult<SuspensionDetails> {
        let (customer, found) =
            self.read(|view| self.find_suspension(view, customer, id, Permission::SendingView))?;
        self.look(Event::customer(&customer, "Looked at the suspended senders")).await?;
        let _turn = self.service.heavy_work.lock().await;
        let waiting = Box::pin(self.service.operations.count_outgoing(found.selection())).await;
        self.read(|view| {
            let suspension = info(found, view.now(), self.sees_senders(view, &customer)?);
            Ok(SuspensionDetails { suspension, waiting })
        })
    }

    /// Lets a suspended sender go on. A repetition changes nothing.
    pub async fn resume_sender(&self, customer: &str, id: &str) -> ServiceResult<()> {
        let resumed = self.commit(|tx| {
            let (customer, suspension) = self.find_suspension(tx, customer, id, Permission::SendingChange)?;
            if !suspension.is_in_force(tx.now()) {
                return Ok(());
            }
            if let Some(end) = suspension.until {
                return Err(ServiceError::Refused(format!(
                    "This limit ends by itself at {end}. Ask support to raise it."
                )));
            }
            self.record(tx, ActivityKind::Change, event(&customer, &suspension, "Resumed"));
            suspension.resume(tx)
        });
        resumed.await.map(drop)
    }

    /// Has the waiting mail of a suspension removed within seconds, in all datacenters.
    pub async fn remove_suspended_mail(&self, customer: &str, id: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let (customer, suspension) = self.find_suspension(tx, customer, id, Permission::SendingChange)?;
            // The activity names the person, which the mail log need not know.
            Removal::order(tx, &suspension, &format!("customer-{customer}"))?;
            Ok(((), event(&customer, &suspension, "Removed the waiting mail of")))
        })
        .await
    }

    /// Lists those in force that the caller sees: all, or those that can stop the mail of `domain`.
    pub(super) fn suspensions_in_force(
        &self,
        view: &View<'_>,
        customer: &CustomerId,
        request: &PageRequest,
        domain: Option<&str>,
    ) -> ServiceResult<Page<SuspensionInfo>> {
        let sees_senders = self.sees_senders(view, customer)?;
        let keep = |it: &Suspension| {
            it.is_in_force(view.now())
                // A domain's page has no cursor, which would give the id away.
                && self.sees_suspension(it, sees_senders || domain.is_some())
                && request.matches(if sees_senders { &it.excess.account.sender } else { HIDDEN_SENDER })
                && domain.is_none_or(|domain| !it.excess.limit.suspends() || it.domain() == domain)
        };
        Ok(view
            .page(&Suspension::prefix(customer.as_str()), request, &keep)?
            .map(|it| info(it, view.now(), sees_senders)))
    }

    /// True if the caller may learn the addresses of senders.
    pub(super) fn sees_senders(&self, view: &View<'_>, customer: &CustomerId) -> ServiceResult<bool> {
        let customer = self.principal.visible_customer(view, customer.as_str())?;
        Ok(self.principal.why_hidden(view, &customer, Detail::Envelope).is_none())
    }

    /// The limits of a credential and of the customer cover the mail of several domains.
    ///
    /// The id of a sender's suspension follows from the address, so it would confirm a guess.
    fn sees_suspension(&self, suspension: &Suspension, sees_senders: bool) -> bool {
        if suspension.excess.limit.suspends() {
            sees_senders && self.principal.covers(suspension.domain())
        } else {
            self.principal.domains.is_none()
        }
    }

    fn find_suspension(
        &self,
        view: &View<'_>,
        customer: &str,
        id: &str,
        permission: Permission,
    ) -> ServiceResult<(CustomerId, Suspension)> {
        let customer = self.principal.customer(view, customer, permission)?;
        let why_hidden = self.principal.why_hidden(view, &customer, Detail::Envelope);
        let found = view
            .get(&Suspension::prefix(customer.id.as_str()).key(id))?
            .filter(|it| self.sees_suspension(it, why_hidden.is_none()));
        let refusal = || why_hidden.map_or(ServiceError::NotFound, |why| ServiceError::Forbidden(why.into()));
        Ok((customer.id, found.ok_or_else(refusal)?))
    }
}
