//! A customer's terms with its reseller. The customer decides them.
//!
//! | who | may |
//! | --- | --- |
//! | a confirmed administrator, in the panel | move to any reseller, and allow it more |
//! | anybody who changes the customer's settings | allow it less |
//! | the customer's confirmed accounts and keys; the reseller's administrators | end the terms |
//! | a superuser | also move the customer. The reseller then sees no more than that superuser does |
//!
//! An unconfirmed issuer ends with the terms, which may lock everybody out. So only staff, who can
//! reset accounts, end the terms while there is one.

use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::directory::settings::Directory;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::place::quarantine_owner_of;
use holdfast_tenancy::leftovers::{self, Leftover};
use holdfast_tenancy::person::Person;
use holdfast_tenancy::reseller::{self, Reseller};
use holdfast_tenancy::reseller_accounts::appoint_owner;
use holdfast_tenancy::reseller_parting;
use holdfast_tenancy::reseller_terms::{MailAccess, Terms};
use holdfast_tenancy::sending::credential::SendingCredential;
use holdfast_tenancy::{
    CustomerId, Event, Permission, Realm, ResellerId, Role, ServiceError, ServiceResult, Transaction,
    Version, Versioned, View, outbox,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::customers::caller::Caller;

/// A customer's reseller.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct CustomersReseller {
    /// The reseller's id; null if the customer has none.
    pub id: Option<ResellerId>,
    /// Its name.
    pub name: Option<String>,
    /// The way to reach its support.
    pub support: Option<String>,
    /// What it sees of the customer's mail.
    pub mail_access: Option<MailAccess>,
    /// The addresses of its people who see the customer.
    pub people: Vec<String>,
    /// The customer's unconfirmed accounts, which the reseller may hold. They are removed when the customer leaves it.
    pub ending_accounts: Vec<String>,
    /// The credentials, contacts and directories that the reseller has set up, or whose maker is not on record.
    #[serde(default)]
    pub leftovers: Vec<Leftover>,
    /// In the answer to a change, those that have ended with the former reseller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended: Vec<Leftover>,
    /// The issuer for single sign-on, if the customer has not confirmed it. Only staff can then end the management,
    /// which turns single sign-on off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_issuer: Option<String>,
}

/// A change of those terms. A missing field stays as it is.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TermsChange {
    /// The id of the new reseller; empty for none. Only the panel and superusers name one.
    #[schemars(example = &"")]
    pub id: Option<String>,
    /// What the reseller sees. Only the panel allows more.
    pub mail_access: Option<MailAccess>,
    /// With a new `id`, the ids of the `leftovers` that stay, or `all`. The others end. Not for resellers.
    pub keep: Option<Vec<String>>,
}

/// The entry of [`TermsChange::keep`] that stands for all leftovers.
pub const KEEP_ALL: &str = "all";

fn describe(view: &View<'_>, customer: &Customer) -> ServiceResult<Versioned<CustomersReseller>> {
    let version = view.version(&customer.reseller)?;
    let Some(reseller) = Reseller::of(view, &Realm::Customer(customer.id.clone()))? else {
        return Ok(Versioned { version, value: CustomersReseller::default() });
    };
    let people = view.all(&Person::prefix(&reseller.realm()))?.into_iter().filter(|it| it.serves(customer));
    let mut people = Vec::from_iter(people.map(|it| it.address));
    people.sort();
    let ending = reseller_parting::ending_accounts(view, &customer.id, &reseller.id)?;
    let leftovers = leftovers::of(view, &customer.id, &reseller.id)?;
    let value = CustomersReseller {
        id: Some(reseller.id),
        name: Some(reseller.name),
        support: Some(reseller.support).filter(|it| !it.is_empty()),
        mail_access: Some(customer.resellers_access()),
        people,
        ending_accounts: ending.into_iter().map(|it| it.address).collect(),
        leftovers,
        ended: Vec::new(),
        unconfirmed_issuer: reseller_parting::ending_issuer(view, &customer.id)?,
    };
    Ok(Versioned { version, value })
}

impl Caller {
    /// Reads a customer's terms with its reseller.
    pub async fn terms(&self, customer: &str) -> ServiceResult<Versioned<CustomersReseller>> {
        let customer = self.read(|view| self.principal.customer(view, customer, Permission::SettingsView))?;
        self.look(Event::customer(&customer.id, "Looked at the reseller")).await?;
        self.read(|view| describe(view, &customer))
    }

    /// True if the caller may give a customer to a reseller.
    pub fn may_choose_reseller(&self) -> bool {
        self.may_admit_reading() || self.principal.has(Permission::CustomersManage)
    }

    /// True if the caller may take a customer from its reseller.
    pub fn may_end_terms(&self) -> bool {
        self.may_choose_reseller() || self.speaks_for_customer() || self.principal.role == Role::ResellerAdmin
    }

    /// Refuses unless the caller may end terms together with an unconfirmed `issuer`.
    pub fn require_may_end_issuer(&self, issuer: &str) -> ServiceResult<()> {
        if self.principal.actor.is_staff {
            Ok(())
        } else {
            Err(ServiceError::Refused(format!(
                "The organization has not confirmed {issuer} for single sign-on, so the reseller might keep access \
             through it. A confirmed administrator must first save the single sign-on settings, or turn single \
             sign-on off. Otherwise ask our support."
            )))
        }
    }

    /// Finds the reseller to which the caller may give a customer.
    fn named_reseller(&self, view: &View<'_>, typed: &str) -> ServiceResult<Reseller> {
        let id = ResellerId::parse(&typed.trim().to_lowercase());
        let id = id.filter(|id| self.principal.reseller.as_ref().is_none_or(|own| own == id));
        let found = id.map(|id| view.get(&Reseller::key(&id))).transpose()?.flatten();
        found.ok_or_else(|| {
            ServiceError::invalid("reseller", "No reseller has this id. Ask the reseller for it.")
        })
    }

    /// Returns the name of the reseller to which the caller wants to move a customer.
    pub fn name_of_reseller(&self, customer: &str, typed: &str) -> ServiceResult<String> {
        self.read(|view| {
            self.principal.customer(view, customer, Permission::SettingsChange)?;
            self.require_may_choose()?;
            Ok(self.named_reseller(view, typed)?.name)
        })
    }

    fn require_may_choose(&self) -> ServiceResult<()> {
        let refusal = "Only an administrator whose account the customer has confirmed can choose a reseller, in the panel.";
        self.may_choose_reseller().ok_or_else(|| ServiceError::Forbidden(refusal.into()))
    }

    /// Returns the terms with which a customer begins at the reseller `typed`.
    pub(in crate::customers) fn new_terms(
        &self,
        tx: &mut Transaction<'_>,
        typed: &str,
    ) -> ServiceResult<Terms> {
        let id = self.named_reseller(tx, typed)?.id;
        let actor = &self.principal.actor;
        reseller::admit_customer(tx, &id, self.principal.us_person)?;
        // Staff can hold a reseller's account, and must gain nothing by it.
        let mail_access =
            if actor.is_staff && !actor.us_person { MailAccess::None } else { MailAccess::Subjects };
        Ok(Terms { id, mail_access })
    }

    /// Changes a customer's terms, provided that they still have the version `expected`.
    pub async fn change_terms(
        &self,
        customer: &str,
        change: &TermsChange,
        expected: Option<&Version>,
    ) -> ServiceResult<Versioned<CustomersReseller>> {
        let changed = self.commit(|tx| {
            let old = self.principal.customer(tx, customer, Permission::SettingsChange)?;
            let new = Customer { reseller: self.changed_terms(tx, &old, change)?, ..old.clone() };
            tx.version(&old.reseller)?.check(expected)?;
            let before = describe(tx, &old)?.value;
            if new != old {
                new.save(tx)?;
            }
            let mut texts = Vec::new();
            let mut ended = Vec::new();
            if let Some((former, name)) =
                old.reseller_id().filter(|it| new.reseller_id() != Some(it)).zip(before.name)
            {
                if let Some(issuer) = &before.unconfirmed_issuer {
                    self.require_may_end_issuer(issuer)?;
                    texts.push(format!("Turned single sign-on off, because {issuer} was not confirmed"));
                }
                reseller_parting::leave(tx, &old.id, former)?;
                texts.push(format!("Ended the management by the reseller \"{name}\""));
                ended = self.end_leftovers(tx, &new, before.leftovers, change.keep.as_deref())?;
                texts.extend(ended.iter().map(|it| format!("Removed {}", it.words())));
                texts.extend(
                    before
                        .ending_accounts
                        .iter()
                        .map(|it| format!("Removed the unconfirmed account of {it}")),
                );
            }
            if new != old && new.reseller.as_ref().is_some_and(|it| it.mail_access == MailAccess::None) {
                reseller_parting::hide_mail(tx, &new.id)?;
            }
            appoint_owner(tx, &Realm::Customer(new.id.clone()))?;
            let mut after = describe(tx, &new)?;
            after.value.ended = ended;
            if let Some(name) = after.value.name.as_ref().filter(|_| new != old) {
                texts.push(format!(
                    "Let the reseller \"{name}\" manage the customer, and see {}",
                    new.resellers_access().label()
                ));
            }
            for text in texts {
                self.record(tx, ActivityKind::Change, Event::customer(&new.id, text));
            }
            let has_lost_access = old.reseller_id().is_some_and(|it| new.reseller_id() != Some(it))
                || new.resellers_access() < old.resellers_access();
            Ok((after, has_lost_access.then_some(new.id)))
        });
        let (after, narrowed) = changed.await?.0;
        if let Some(customer) = narrowed {
            Box::pin(self.end_redirected_logins(&customer)).await?;
        }
        Ok(after)
    }

    /// True if the caller may keep what a reseller leaves behind.
    pub fn may_keep_leftovers(&self) -> bool {
        !self.may_be_reseller()
    }

    /// Ends the leftovers that do not stay, and returns them. The administrators hear if others have decided.
    fn end_leftovers(
        &self,
        tx: &mut Transaction<'_>,
        customer: &Customer,
        mut all: Vec<Leftover>,
        keep: Option<&[String]>,
    ) -> ServiceResult<Vec<Leftover>> {
        if keep.is_some() && !self.may_keep_leftovers() {
            return Err(ServiceError::Forbidden(
                "Only the customer, or our staff, decide what it keeps.".into(),
            ));
        }
        if let Some(id) =
            keep.into_iter().flatten().find(|id| *id != KEEP_ALL && all.iter().all(|it| it.id != **id))
        {
            return Err(ServiceError::invalid(
                "keep",
                format!("\"{id:.80}\" is not among what the reseller leaves behind."),
            ));
        }
        all.retain(|it| keep.map_or(it.ends, |ids| !ids.iter().any(|id| id == KEEP_ALL || *id == it.id)));
        // What the reseller sets up at this very moment must not slip through.
        tx.guard(&SendingCredential::prefix(&customer.id));
        tx.guard(&Directory::prefix(&customer.id));
        all.iter().try_for_each(|it| it.end(tx, &customer.id))?;
        if !all.is_empty() && !self.speaks_for_customer() {
            let lines = String::from_iter(all.iter().map(|it| format!("  {}\n", it.words())));
            let text = format!(
                "Your former reseller no longer manages {}. We have removed what it had set up:\n\n{lines}\n\
                 If your own server sent mail with one of these credentials, give it a new one now. Until then we \
                 refuse its outgoing mail.\n\n{}/customers/{}\n",
                customer.name,
                self.service.settings().site.url,
                customer.id,
            );
            outbox::tell_administrators(tx, customer, "", "Your former reseller's setup was removed", &text)?;
        }
        Ok(all)
    }

    /// Logs out the mailbox users of each domain whose login links may have gone to a server of the reseller.
    async fn end_redirected_logins(&self, customer: &CustomerId) -> ServiceResult<()> {
        let domains = self.read(|view| view.all(&Domain::prefix(customer)))?;
        for domain in domains.iter().filter(|it| it.redirected.is_some()) {
            self.service.end_all_logins(&quarantine_owner_of(domain)).await?;
        }
        Ok(())
    }

    fn changed_terms(
        &self,
        tx: &mut Transaction<'_>,
        old: &Customer,
        change: &TermsChange,
    ) -> ServiceResult<Option<Terms>> {
        let present = old.reseller_id().map_or("", ResellerId::as_str);
        let terms = match change.id.as_deref().map(str::trim).filter(|id| *id != present) {
            None => old.reseller.clone(),
            Some("") if self.may_end_terms() => None,
            Some("") => {
                let refusal = "Only a confirmed account of the customer, or an administrator of the reseller, can end the management. \
                     Accounts are confirmed under Settings, People.";
                return Err(ServiceError::Forbidden(refusal.into()));
            }
            Some(typed) => Some(self.require_may_choose().and_then(|()| self.new_terms(tx, typed))?),
        };
        match (terms, change.mail_access) {
            (Some(terms), Some(wanted)) if wanted <= terms.mail_access || self.may_admit_reading() => {
                Ok(Some(Terms { mail_access: wanted, ..terms }))
            }
            (Some(_), Some(_)) => Err(ServiceError::Forbidden(
                "Only an administrator whose account the customer has confirmed can allow this, in the panel.".into(),
            )),
            (None, Some(_)) => Err(ServiceError::invalid("mail_access", "The customer has no reseller. Leave this out.")),
            (terms, None) => Ok(terms),
        }
    }
}
