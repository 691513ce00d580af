//! Creates, changes and removes customers.
//!
//! Staff without the mark of a US person see no log, quarantine or list of senders of any customer.
//! They do see its own addresses, in its lists and under outgoing mail. Marked support needs the
//! consent to support for those and for the activity, and both consents for a text. A marked
//! superuser needs only the consent to reading, and only for a text. Staff can end a consent, but
//! never give one. They read nothing while the customer has no confirmed administrator to tell.
//!
//! Restricting a customer keeps its accounts, which unmarked staff may have accepted themselves. It
//! does not hide the MX records, or which recipients the SMTP port accepts.

use std::collections::BTreeSet;

use holdfast_core::queue::feature_level;
use holdfast_tenancy::api_key::ApiKey;
use holdfast_tenancy::customer::{ConfirmingDomain, Customer};
use holdfast_tenancy::directory::settings::Directory;
use holdfast_tenancy::domain::{self, Domain};
use holdfast_tenancy::filter::place;
use holdfast_tenancy::invitation::{self, Invitee};
use holdfast_tenancy::notices::contacts::{self, Contacts};
use holdfast_tenancy::notices::notice::Notice;
use holdfast_tenancy::person::Person;
use holdfast_tenancy::reseller_parting;
use holdfast_tenancy::sending;
use holdfast_tenancy::sending::credential::SendingCredential;
use holdfast_tenancy::sso::settings::Sso;
use holdfast_tenancy::suspension::Suspended;
use holdfast_tenancy::{
    CustomerId, Event, Permission, Realm, ResellerId, Role, ServiceError, ServiceResult, Timestamp,
    Transaction, Version, Versioned, View, activity, counts, input, people, warnings,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::context::require_level;
use super::warnings::Warnings;

/// Longest consent to support, in days.
const SUPPORT_DAYS_MAX: u32 = 30;
/// Longest consent to the reading of mail, in days.
const CONTENT_DAYS_MAX: u32 = 7;
/// Domains that a list or a message names for one customer.
pub(super) const DOMAINS_SHOWN: usize = 3;

/// A customer to create.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCustomer {
    /// The organization's name.
    #[schemars(length(min = 1, max = 100), example = &"Example Clinic")]
    pub name: String,
    /// Its first domain.
    #[schemars(example = &"clinic.example")]
    pub domain: String,
    /// The address to which the first administrator's invitation is sent.
    #[schemars(example = &"it@clinic.example")]
    pub administrator: String,
    /// True to hide the customer from staff who are not marked as US persons.
    #[serde(default)]
    pub restricted: bool,
    /// The id of its reseller. A reseller's own account or key needs none.
    pub reseller: Option<String>,
}

/// A change of a customer's settings. A missing field stays as it is.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CustomerChange {
    /// The organization's name.
    #[schemars(length(min = 1, max = 100))]
    pub name: Option<String>,
    /// True to hide the customer from unmarked staff. Only a marked superuser changes it.
    pub restricted: Option<bool>,
    /// Days from now for which support may read the activity; 0 ends it. Staff cannot grant it.
    #[schemars(range(max = 30))]
    pub support_access_days: Option<u32>,
    /// Days from now for which marked staff may read quarantined text; 0 ends it. Only the panel grants it.
    #[schemars(range(max = 7))]
    pub content_access_days: Option<u32>,
    /// True to take no mail for or from the customer. Its waiting mail is kept. Needs `customers_manage`.
    pub suspended: Option<bool>,
}

/// A customer's settings.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CustomerInfo {
    /// The id.
    pub id: CustomerId,
    /// The organization's name.
    pub name: String,
    /// True if only staff who are US persons see the customer.
    pub restricted: bool,
    /// The time until which support may read the activity; null if it may not.
    pub support_access_until: Option<Timestamp>,
    /// The time until which marked staff may read the text of quarantined mail; absent if they may not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_access_until: Option<Timestamp>,
    /// The id of its reseller; absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reseller: Option<ResellerId>,
    /// The time of creation.
    pub created_at: Timestamp,
    /// The time since which the customer is suspended; absent if it is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub suspended_since: Option<Timestamp>,
}

impl CustomerInfo {
    pub(super) fn new(view: &View<'_>, customer: &Customer) -> CustomerInfo {
        CustomerInfo {
            id: customer.id.clone(),
            name: customer.name.clone(),
            restricted: customer.restricted,
            support_access_until: customer
                .support_access_until
                .filter(|_| customer.admits_support(view.now())),
            content_access_until: customer
                .content_access_until
                .filter(|_| customer.admits_reading(view.now())),
            reseller: customer.reseller_id().cloned(),
            created_at: customer.created_at,
            suspended_since: view.get(&Suspended::key(&customer.id)).ok().flatten().map(|it| it.since),
        }
    }

    pub(super) fn versioned(view: &View<'_>, customer: &Customer) -> ServiceResult<Versioned<CustomerInfo>> {
        view.versioned(CustomerInfo::new(view, customer))
    }
}

/// A new customer and its first invitation.
#[derive(Clone, Serialize, JsonSchema)]
pub struct CreatedCustomer {
    /// The settings.
    #[serde(flatten)]
    pub customer: CustomerInfo,
    /// The first domain, which is not verified yet.
    pub domain: String,
    /// The address to which the invitation was sent.
    pub administrator: String,
    /// The link in the invitation. It is not shown again.
    pub link: String,
    /// False if the link was not mailed, and you must pass it on.
    pub mailed: bool,
    /// The end of the link.
    pub link_expires_at: Timestamp,
}

impl Caller {
    /// True if the caller may restrict customers, and lift that.
    pub fn may_restrict(&self) -> bool {
        self.principal.us_person && self.principal.has(Permission::CustomersManage)
    }

    /// Refuses unless the caller may create customers, as staff or for a reseller.
    pub fn require_may_create(&self) -> ServiceResult<()> {
        let is_reseller = self.principal.realm.reseller().is_some();
        self.principal.require(if is_reseller {
            Permission::CustomersCreate
        } else {
            Permission::CustomersManage
        })
    }

    fn require_may_restrict(&self) -> ServiceResult<()> {
        let refusal =
            "Only a superuser who is marked as a US person decides whether a customer is restricted.";
        self.may_restrict().ok_or_else(|| ServiceError::Forbidden(refusal.into()))
    }

    /// Creates a customer, claims its domain and mails the invitation: all of it or nothing.
    pub async fn create_customer(&self, new: &NewCustomer) -> ServiceResult<CreatedCustomer> {
        self.require_may_create()?;
        if new.restricted && !(self.principal.actor.is_reseller && self.principal.us_person) {
            self.require_may_restrict()?;
        }
        let name = input::name("name", &new.name);
        ServiceError::check_all(&[
            name.as_ref().err(),
            domain::parse_claim("domain", &new.domain).as_ref().err(),
            input::address("administrator", &new.administrator).as_ref().err(),
        ])?;
        let name = name?;
        let settings = self.service.settings();
        self.change(|tx| {
            let named = new.reseller.as_deref().or(self.principal.reseller.as_ref().map(ResellerId::as_str));
            let reseller = named.map(|id| self.new_terms(tx, id)).transpose()?;
            let customer = Customer {
                reseller,
                id: tx.new_id(),
                name: name.clone(),
                restricted: new.restricted,
                support_access_until: None,
                content_access_until: None,
                confirming_domain: Some(ConfirmingDomain {
                    name: domain::parse_claim("domain", &new.domain)?,
                    was_proven: false,
                    first_proven: None,
                }),
                created_at: tx.now(),
            };
            customer.save(tx)?;
            let domain = domain::claim(tx, &customer.id, "domain", &new.domain)?.name;
            self.refuse_repeat(tx, &customer, &domain)?;
            if let Some(own) = &self.principal.customers {
                let customers = Some(own.iter().chain([&customer.id]).cloned().collect());
                Person { customers, ..self.own_person(tx)? }.save(tx)?;
            }
            let invitee = Invitee {
                realm: Realm::Customer(customer.id.clone()),
                address: new.administrator.clone(),
                role: Role::CustomerAdmin,
                domains: BTreeSet::new(),
                us_person: false,
            };
            let invited = invitation::invite(tx, "administrator", invitee)?.by(tx, &self.principal)?;
            let mailed = invited.send(tx, &settings.site)?;
            let administrator = invited.person.address.clone();
            let kind = if new.restricted { "restricted customer" } else { "customer" };
            let text = format!("Created the {kind} \"{name}\" with {domain}, and invited {administrator}");
            let created = CreatedCustomer {
                customer: CustomerInfo::new(tx, &customer),
                domain,
                administrator,
                link: invited.link(&settings.site.url),
                mailed,
                link_expires_at: invited.expires_at,
            };
            Ok((created, Event::customer(&customer.id, text)))
        })
        .await
    }

    /// Keeps a reload or a retry from creating a twin of a customer that the caller sees.
    fn refuse_repeat(&self, tx: &mut Transaction<'_>, new: &Customer, domain: &str) -> ServiceResult<()> {
        tx.guard(&Customer::index(None, new.restricted));
        for id in Customer::namesakes(tx, &new.name, &self.principal.customer_index(None)) {
            if self.principal.visible_customer(tx, id.as_str()).is_ok()
                && tx.get(&Domain::key(&id, domain))?.is_some()
            {
                return Err(ServiceError::Refused(format!(
                    "The customer \"{}\" with {domain} already exists. A new invitation can be sent from its \
                     list of people.",
                    new.name
                )));
            }
        }
        Ok(())
    }

    /// Returns a customer's settings.
    pub async fn customer_settings(&self, id: &str) -> ServiceResult<Versioned<CustomerInfo>> {
        let settings = self.read(|view| {
            CustomerInfo::versioned(view, &self.principal.customer(view, id, Permission::SettingsView)?)
        })?;
        self.look(Event::customer(&settings.value.id, "Looked at the customer's settings")).await?;
        Ok(settings)
    }

    /// Changes a customer's settings, provided that they still have the version `expected`.
    pub async fn change_customer(
        &self,
        id: &str,
        change: &CustomerChange,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<CustomerInfo>> {
        let changed = self.commit(|tx| {
            let old = self.principal.customer(tx, id, Permission::SettingsChange)?;
            CustomerInfo::versioned(tx, &old)?.version.check(expected)?;
            let new = self.changed_customer(&old, change, tx.now())?;
            if new.restricted && !old.restricted {
                shut_out_unmarked_staff(tx, &new.id)?;
            }
            if new != old {
                new.save(tx)?;
            }
            for text in differences(&old, &new) {
                self.record(tx, activity::ActivityKind::Change, Event::customer(&new.id, text));
            }
            change.suspended.map_or(Ok(()), |suspends| self.suspend(tx, &new, suspends))?;
            CustomerInfo::versioned(tx, &new)
        });
        Ok(changed.await?.0)
    }

    /// Suspends a customer, or lifts that.
    pub async fn set_suspended(&self, id: &str, suspends: bool) -> ServiceResult<CustomerInfo> {
        let set = self.commit(|tx| {
            let customer = self.principal.customer(tx, id, Permission::CustomersManage)?;
            self.suspend(tx, &customer, suspends).map(|()| CustomerInfo::new(tx, &customer))
        });
        Ok(set.await?.0)
    }

    fn suspend(&self, tx: &mut Transaction<'_>, customer: &Customer, suspends: bool) -> ServiceResult<()> {
        let key = Suspended::key(&customer.id);
        let settings = self.service.settings();
        if tx.get(&key)?.is_some() == suspends {
            return Ok(());
        }
        self.principal
            .require(Permission::CustomersManage)
            .and(require_level(tx, feature_level::ACCOUNTS))?;
        let text = if suspends {
            tx.put(&key, &Suspended { since: tx.now() })?;
            "Suspended the customer"
        } else {
            tx.delete(&key);
            "Lifted the suspension of the customer"
        };
        self.record(tx, activity::ActivityKind::Change, Event::customer(&customer.id, text));
        let contacts = tx.get(&Contacts::key(&customer.id))?.unwrap_or_default();
        Notice::Suspension(suspends).send(tx, customer, &contacts, &settings.site)
    }

    /// True if the caller may let staff read the customer's mail. A key could have come from staff.
    pub fn may_admit_reading(&self) -> bool {
        self.speaks_for_customer() && self.principal.session.is_some()
    }

    fn changed_customer(
        &self,
        old: &Customer,
        change: &CustomerChange,
        now: Timestamp,
    ) -> ServiceResult<Customer> {
        let restricted = change.restricted.unwrap_or(old.restricted);
        if restricted != old.restricted {
            self.require_may_restrict()?;
        }
        let support_access_until = match change.support_access_days {
            None => old.support_access_until,
            Some(0) => None,
            Some(_) if !self.speaks_for_customer() => {
                return Err(ServiceError::Forbidden(
                    "Only the customer can let support read its activity.".into(),
                ));
            }
            Some(days @ ..=SUPPORT_DAYS_MAX) => Some(now.plus(u64::from(days) * 24 * 3600)),
            Some(_) => {
                let remedy = format!("Choose at most {SUPPORT_DAYS_MAX} days.");
                return Err(ServiceError::invalid("support_access_days", remedy));
            }
        };
        let content_access_until = match change.content_access_days {
            None => old.content_access_until,
            Some(0) => None,
            Some(_) if !self.may_admit_reading() => {
                let refusal = "Only an administrator whose account the customer has confirmed can allow this, in the panel.";
                return Err(ServiceError::Forbidden(refusal.into()));
            }
            Some(days @ ..=CONTENT_DAYS_MAX) => Some(now.plus(u64::from(days) * 24 * 3600)),
            Some(_) => {
                let remedy = format!("Choose at most {CONTENT_DAYS_MAX} days.");
                return Err(ServiceError::invalid("content_access_days", remedy));
            }
        };
        let name = input::name("name", change.name.as_ref().unwrap_or(&old.name))?;
        Ok(Customer { name, restricted, support_access_until, content_access_until, ..old.clone() })
    }

    /// Removes a customer with its claims, people, keys and activity.
    ///
    /// Refuses while the customer owns a domain, because mail may wait for that domain.
    pub async fn remove_customer(&self, id: &str, expected: Option<&Version>) -> ServiceResult<Warnings> {
        self.change(|tx| {
            let customer = self.principal.customer(tx, id, Permission::CustomersManage)?;
            CustomerInfo::versioned(tx, &customer)?.version.check(expected)?;
            let warnings = Warnings { warnings: warnings::of_customer(tx, &customer.id) };
            delete_claims(tx, &customer.id)?;
            place::erase(tx, &customer.id);
            super::logs::retention::outlive(tx, &customer.id)?;
            let realm = Realm::Customer(customer.id.clone());
            tx.guard(&Person::prefix(&realm));
            for mut person in tx.all(&Person::prefix(&realm))? {
                invitation::end(tx, &mut person);
                person.delete(tx);
            }
            tx.guard(&ApiKey::prefix(&realm));
            tx.all(&ApiKey::prefix(&realm))?.iter().for_each(|key| key.delete(tx));
            sending::settings::erase(tx, &customer.id)?;
            contacts::erase(tx, &customer.id);
            counts::erase(tx, &customer.id);
            Directory::erase(tx, &customer.id);
            Sso::erase(tx, &customer.id)?;
            tx.delete(&Suspended::key(&customer.id));
            activity::erase(tx, &customer.id);
            customer.delete(tx);
            // Only marked staff can remove a restricted customer, and only they read this entry then.
            Ok((
                warnings,
                Event::new(&Realm::Staff, format!("Removed the customer \"{}\" ({id})", customer.name)),
            ))
        })
        .await
    }
}

fn differences(old: &Customer, new: &Customer) -> Vec<String> {
    let mut texts = Vec::new();
    if old.name != new.name {
        texts.push(format!("Renamed the customer from \"{}\" to \"{}\"", old.name, new.name));
    }
    if old.restricted != new.restricted {
        texts.push(if new.restricted {
            "Restricted the customer to staff who are US persons, which ended open invitations".into()
        } else {
            "Lifted the restriction to staff who are US persons".into()
        });
    }
    if old.support_access_until != new.support_access_until {
        texts.push(match new.support_access_until {
            Some(until) => format!("Allowed support to read the activity until {until}"),
            None => "Ended support's access to the activity".into(),
        });
    }
    if old.content_access_until != new.content_access_until {
        texts.push(match new.content_access_until {
            Some(until) => format!("Allowed staff to read quarantined mail until {until}"),
            None => "Ended the staff's access to the text of quarantined mail".into(),
        });
    }
    texts
}

/// Ends the links that unmarked staff or resellers may have seen, and the keys, logins and contacts that they made.
fn shut_out_unmarked_staff(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
    let realm = Realm::Customer(customer.clone());
    tx.guard(&Person::prefix(&realm));
    for mut person in tx.all(&Person::prefix(&realm))?.into_iter().filter(|it| it.invitation.is_some()) {
        invitation::end(tx, &mut person);
        person.save(tx)?;
    }
    if Customer::load(tx, customer)?.is_some_and(|it| it.reseller.is_some()) {
        reseller_parting::hide_mail(tx, customer)?;
    }
    tx.guard(&ApiKey::prefix(&realm));
    for key in tx.all(&ApiKey::prefix(&realm))?.into_iter().filter(|key| key.maker.realm != realm) {
        if !tx.get(&key.maker.key())?.is_some_and(|maker| maker.us_person) {
            key.delete(tx);
        }
    }
    if tx.get(&Contacts::key(customer))?.is_some_and(|it| it.is_by_unmarked_staff) {
        contacts::erase(tx, customer);
    }
    if tx.get(&Sso::key(customer))?.is_some_and(|it| it.is_by_unmarked_staff) {
        people::end_sso(tx, customer)?;
    }
    SendingCredential::delete_all(tx, customer, |it| it.is_by_unmarked_staff && it.secret_hash.is_some())
}

fn delete_claims(tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
    tx.guard(&Domain::prefix(customer));
    let claims = tx.all(&Domain::prefix(customer))?;
    let owned: Vec<&str> =
        claims.iter().filter(|it| it.proven_at.is_some()).map(|it| it.name.as_str()).collect();
    if !owned.is_empty() {
        let (shown, rest) = owned.split_at(owned.len().min(DOMAINS_SHOWN));
        let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        return Err(ServiceError::Refused(format!(
            "Remove the customer's verified domains first, so that no mail is left behind: {}{more}.",
            shown.join(", ")
        )));
    }
    claims.iter().for_each(|claim| tx.delete(&Domain::key(customer, &claim.name)));
    Ok(())
}
