//! Pure. The rights of one caller: role ∩ domains ∩ customers.
//!
//! Visibility is decided before permission, so a hidden object fails exactly as an absent one.

use std::collections::BTreeSet;

use holdfast_core::queue::quarantine::QuarantineOwner;

use super::activity::{Actor, ActorKind, Event};
use super::api_key::ApiKey;
use super::beginnings::{self, Beginning};
use super::customer::Customer;
use super::domain::Domain;
use super::error::ServiceError::{self, NotFound, Unauthenticated};
use super::error::ServiceResult;
use super::filter::settings::DomainFilter;
use super::ids::{CustomerId, Realm, RealmName, ResellerId};
use super::input;
use super::mailbox_user::MailboxUser;
use super::paging::{Page, PageRequest};
use super::permission::{Detail, Permission, Permissions, Role};
use super::person::PersonRef;
use super::record::{Key, Prefix};
use super::reseller::Reseller;
use super::reseller_terms::MailAccess;
use super::session::{Session, Subject};
use super::sso::settings::Sso;
use super::view::View;

const UNCONFIRMED: &str = "Our staff or your reseller set up this account's login, so your organization must confirm \
                           the account first. An administrator does that under People.";
const NO_SUPPORT: &str =
    "The customer has not allowed support to see this. Its administrator can do so under Settings.";

/// The verified proof of a caller's identity.
#[derive(Clone, Debug)]
pub enum Credential {
    /// A browser session.
    Session(Key<Session>),
    /// An API key.
    Key(Key<ApiKey>),
    /// The certificate of the named operator, who sees everything.
    Operator(String),
    /// The link in a digest to this mailbox of this customer. It stands for one message only.
    Link(CustomerId, String),
}

/// A caller and their rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The caller as the activity names them.
    pub actor: Actor,
    /// The realm in which the caller acts. Only staff and resellers reach beyond it.
    pub realm: Realm,
    /// The name of the realm's customer.
    pub customer_name: Option<String>,
    /// The reseller for which the caller, or the key's maker, works.
    pub reseller: Option<ResellerId>,
    /// The customers to which a technician is limited; `None` for all.
    pub customers: Option<BTreeSet<CustomerId>>,
    /// The role; for a key, that of its maker within the key's realm.
    pub role: Role,
    /// The permissions.
    pub permissions: Permissions,
    /// The domains to which the caller is limited; `None` for all.
    pub domains: Option<BTreeSet<String>>,
    /// True for staff and resellers' people who see restricted customers.
    pub us_person: bool,
    /// The person who is logged in, or who made the key.
    pub person: Option<PersonRef>,
    /// The session, if the caller came with one.
    pub session: Option<Session>,
    /// The API key, if the caller came with one.
    pub key: Option<ApiKey>,
    /// The name of the person's time zone.
    pub zone: Option<String>,
    /// For a mailbox user, their addresses and rights.
    pub mailbox: Option<MailboxUser>,
    /// The least that the account does not see of mail until the customer confirms it.
    pub withheld: Option<Detail>,
}

/// A claim that the caller may act on, with its customer.
#[derive(Clone, Debug)]
pub struct DomainAccess {
    /// The customer.
    pub customer: Customer,
    /// The claim.
    pub domain: Domain,
}

impl DomainAccess {
    /// True if the claim is proven. Otherwise the domain's route and list must not even be read.
    pub fn is_owner(&self) -> bool {
        self.domain.proven_at.is_some()
    }

    /// Refuses unless the claim is proven.
    pub fn require_owner(&self) -> ServiceResult<()> {
        let refusal = || format!("Verify first that {} is yours, with its TXT record.", self.domain.name);
        self.is_owner().ok_or_else(|| ServiceError::Refused(refusal()))
    }

    /// Describes an act in this domain.
    pub fn event(&self, text: impl Into<String>) -> Event {
        Event::customer(&self.customer.id, text).in_domain(&self.domain.name)
    }
}

impl Principal {
    /// Reads the present rights behind `credential`.
    pub fn resolve(view: &View<'_>, credential: &Credential) -> ServiceResult<Principal> {
        match credential {
            Credential::Operator(name) => {
                let actor = Actor {
                    is_staff: true,
                    us_person: true,
                    ..Actor::new(ActorKind::Operator, name.clone())
                };
                Self::with_role(view, actor, Realm::Staff, Role::Superuser)
            }
            Credential::Link(customer, address) => Self::of_mailbox(view, customer, address, false),
            Credential::Session(key) => {
                let session =
                    view.get(key)?.filter(|it| view.now() < it.expires_at).ok_or(Unauthenticated)?;
                let principal = Self::of_subject(view, &session.subject)?;
                Ok(Principal { session: Some(session), ..principal })
            }
            Credential::Key(key) => Self::of_key(
                view,
                view.get(key)?.filter(|it| view.now() < it.expires_at).ok_or(Unauthenticated)?,
            ),
        }
    }

    /// Reads the rights that a session of `subject` has. Fails if the subject may not log in.
    pub fn of_subject(view: &View<'_>, subject: &Subject) -> ServiceResult<Principal> {
        match subject {
            Subject::Person(person) => Self::of_person(view, person),
            Subject::Mailbox { customer, address } => Self::of_mailbox(view, customer, address, true),
        }
    }

    fn with_role(view: &View<'_>, actor: Actor, realm: Realm, role: Role) -> ServiceResult<Principal> {
        let customer_name = match realm.customer() {
            Some(id) => Some(Customer::load(view, id)?.ok_or(Unauthenticated)?.name),
            None => None,
        };
        Ok(Principal {
            us_person: actor.us_person && realm.customer().is_none(),
            reseller: realm.reseller().cloned(),
            customers: None,
            actor,
            realm,
            customer_name,
            role,
            permissions: role.permissions(),
            domains: None,
            person: None,
            session: None,
            key: None,
            zone: None,
            mailbox: None,
            withheld: None,
        })
    }

    fn of_person(view: &View<'_>, reference: &PersonRef) -> ServiceResult<Principal> {
        let person = view.get(&reference.key())?.ok_or(Unauthenticated)?;
        let mut principal = Self::with_role(view, person.actor(), person.realm, person.role)?;
        principal.withheld = person.withheld;
        principal.customers = person.customers;
        principal.permissions.retain(|it| person.withheld.is_none_or(|least| it.detail() < Some(least)));
        let domains = person.role.is_per_domain().then_some(person.domains);
        Ok(Principal { domains, person: Some(reference.clone()), zone: person.zone, ..principal })
    }

    fn of_mailbox(
        view: &View<'_>,
        customer: &CustomerId,
        address: &str,
        is_login: bool,
    ) -> ServiceResult<Principal> {
        let user = MailboxUser::find(view, customer, address, is_login)?.ok_or(Unauthenticated)?;
        let actor = Actor::new(ActorKind::Mailbox, user.address());
        let mut principal =
            Self::with_role(view, actor, Realm::Customer(customer.clone()), Role::MailboxUser)?;
        user.rights.narrow(&mut principal.permissions);
        Ok(Principal {
            zone: Some(DomainFilter::load(view, &user.owner)?.digest_zone),
            domains: Some(user.domains.clone()),
            mailbox: Some(user),
            ..principal
        })
    }

    fn of_key(view: &View<'_>, key: ApiKey) -> ServiceResult<Principal> {
        if key.is_customers {
            return Self::of_customers_key(view, key);
        }
        let account = view
            .get(&key.maker.key())?
            .filter(|it| it.key_epoch == key.maker_epoch)
            .ok_or(Unauthenticated)?;
        let mut maker = Self::of_person(view, &key.maker)?;
        // A key must be no way around a required single sign-on.
        if !Sso::admits_password(view, &account)? {
            account.identity.as_ref().ok_or(Unauthenticated)?;
            maker.permissions.retain(|permission| !permission.grants_access());
        }
        let mut role = maker.role;
        if let Some(customer) = key.realm.customer() {
            maker.visible_customer(view, customer.as_str()).or(Err(Unauthenticated))?;
            role = if role == Role::Superuser || role.is_of_reseller() { Role::CustomerAdmin } else { role };
        }
        // Unmarked colleagues read some acts of such a key, and its name may be that of a restricted customer.
        let name = if maker.us_person && key.realm.customer().is_none() {
            format!("key {} of {}", key.id, maker.actor.name)
        } else {
            format!("key \"{}\" of {}", key.name, maker.actor.name)
        };
        let actor = Actor { kind: ActorKind::Key, name, ..maker.actor.clone() };
        let mut principal = Self::with_role(view, actor, key.realm.clone(), role)?;
        let domains = if key.domains.is_empty() {
            maker.domains.clone()
        } else {
            Some(key.domains.iter().filter(|name| maker.covers(name)).cloned().collect())
        };
        let ceiling =
            if key.realm.customer().is_some() { Role::CustomerAdmin } else { maker.role }.permissions();
        principal.permissions = &(&maker.permissions & &key.permissions) & &ceiling;
        principal.permissions.retain(|permission| domains.is_none() || !permission.needs_all_domains());
        let Principal { person, withheld, reseller, customers, .. } = maker;
        Ok(Principal { domains, person, withheld, reseller, customers, key: Some(key), ..principal })
    }

    /// Reads the rights of a key that depends on no person.
    fn of_customers_key(view: &View<'_>, key: ApiKey) -> ServiceResult<Principal> {
        let actor = Actor::new(ActorKind::Key, format!("key \"{}\"", key.name));
        let mut principal = Self::with_role(view, actor, key.realm.clone(), Role::CustomerAdmin)?;
        principal.permissions = &principal.permissions & &key.permissions;
        principal.domains = Some(key.domains.clone()).filter(|domains| !domains.is_empty());
        Ok(Principal { key: Some(key), ..principal })
    }

    /// True if the caller acts as staff.
    pub fn is_staff(&self) -> bool {
        self.realm == Realm::Staff
    }

    /// Returns the least detail of mail that an account in `realm` must not see if the caller can get into it.
    pub fn withheld_from_accounts(&self, view: &View<'_>, realm: &Realm) -> ServiceResult<Option<Detail>> {
        let sees_subjects = match realm {
            Realm::Staff => return Ok(None),
            _ if self.actor.is_staff => self.actor.us_person,
            Realm::Customer(id) if self.actor.is_reseller => {
                Customer::load(view, id)?.is_some_and(|it| it.resellers_access() > MailAccess::None)
            }
            Realm::Customer(_) | Realm::Reseller(_) => return Ok(self.withheld),
        };
        // A consent to reading can end, and an account would outlast it.
        let own = if sees_subjects { Detail::Content } else { Detail::Envelope };
        Ok(self.withheld.into_iter().chain([own]).min())
    }

    /// True if the caller has `permission` anywhere. See [`Principal::may`] for one customer.
    pub fn has(&self, permission: Permission) -> bool {
        self.permissions.contains(&permission)
    }

    /// Refuses unless the caller has `permission`.
    pub fn require(&self, permission: Permission) -> ServiceResult<()> {
        let refusal = || match self.withheld {
            Some(least) if permission.detail() >= Some(least) => UNCONFIRMED.into(),
            _ => format!("This needs the permission \"{}\" ({}).", permission.label(), permission.word()),
        };
        self.has(permission).ok_or_else(|| ServiceError::Forbidden(refusal()))
    }

    /// True if the caller's limit to some domains, if any, includes `domain`.
    pub fn covers(&self, domain: &str) -> bool {
        self.domains.as_ref().is_none_or(|domains| domains.contains(domain))
    }

    /// True if the caller's limits include this mailbox of `domain`, or for `None` the whole domain.
    pub fn covers_mailbox(&self, domain: &str, mailbox: Option<&str>) -> bool {
        let is_own = |user: &MailboxUser| user.names.iter().any(|name| Some(name.as_str()) == mailbox);
        self.covers(domain) && self.mailbox.as_ref().is_none_or(is_own)
    }

    /// Returns the moment before which the caller sees nothing of the address `name`.
    pub fn beginning(&self, view: &View<'_>, domain: &str, name: &str) -> ServiceResult<Beginning> {
        let Some(user) = &self.mailbox else { return Ok(Beginning::default()) };
        beginnings::of(view, &QuarantineOwner { domain: domain.into(), ..user.owner.clone() }, name)
    }

    /// True if the caller sees `detail` of the mail within their reach.
    pub fn sees(&self, view: &View<'_>, customer: &Customer, detail: Detail) -> bool {
        let ways = [Permission::LogsView, Permission::QuarantineView, Permission::QuarantineRead];
        ways.into_iter().any(|it| it.detail() >= Some(detail) && self.may(view, customer, it))
    }

    /// True if the caller has `permission` at a customer that they see.
    pub fn may(&self, view: &View<'_>, customer: &Customer, permission: Permission) -> bool {
        self.require_at(view, customer, permission).is_ok()
    }

    /// Decides whether the caller may use `permission` at a customer.
    fn require_at(&self, view: &View<'_>, customer: &Customer, permission: Permission) -> ServiceResult<()> {
        self.require(permission)?;
        let is_limited = self.role == Role::Support && self.role.needs_consent(permission);
        let refusal = match permission.detail() {
            Some(detail) => self.why_hidden(view, customer, detail),
            None if is_limited && !self.us_person => {
                Some("Support staff must be marked as US persons to read a customer's activity.")
            }
            None => (is_limited && !customer.admits_support(view.now())).then_some(NO_SUPPORT),
        };
        refusal.map_or(Ok(()), |why| Err(ServiceError::Forbidden(why.into())))
    }

    /// Returns why `detail` of a customer's mail is hidden from the caller, whatever their permissions.
    ///
    /// Everything that shows an address, a subject or a text asks this.
    pub fn why_hidden(&self, view: &View<'_>, customer: &Customer, detail: Detail) -> Option<&'static str> {
        let Actor { is_staff, is_reseller, us_person, .. } = self.actor;
        Some(if self.withheld.is_some_and(|least| detail >= least) {
            UNCONFIRMED
        } else if is_staff && !us_person {
            "Staff must be marked as US persons to see who writes to a customer."
        } else if is_staff && detail == Detail::Content && !customer.admits_reading(view.now()) {
            "The customer has not allowed our staff to read its mail. Its administrator can do so under Settings."
        } else if self.role == Role::Support && !customer.admits_support(view.now()) {
            NO_SUPPORT
        } else if is_reseller && customer.resellers_access() == MailAccess::None {
            "The customer does not let its reseller see its mail. Its administrator can allow that under Settings."
        } else if is_reseller && Some(detail) > customer.resellers_access().detail() {
            "The customer has not allowed its reseller to read its mail. Its administrator can do so under Settings."
        } else {
            return None;
        })
    }

    /// True for the customer's confirmed accounts and keys. Only they give consent, or confirm an account.
    pub fn speaks_for_customer(&self) -> bool {
        !self.actor.is_provider() && self.withheld.is_none()
    }

    /// Returns the organization for which the caller works. A key works for its maker's.
    pub fn employer(&self) -> Realm {
        match &self.reseller {
            _ if self.actor.is_staff => Realm::Staff,
            Some(id) => Realm::Reseller(id.clone()),
            None => self.realm.clone(),
        }
    }

    /// Reads a customer that the caller may know of. Checks no permission.
    pub fn visible_customer(&self, view: &View<'_>, id: &str) -> ServiceResult<Customer> {
        let id = CustomerId::parse(id).ok_or(NotFound)?;
        match &self.realm {
            Realm::Staff => Customer::find(view, &id, self.us_person)?.ok_or(NotFound),
            Realm::Reseller(own) => {
                let is_within = self.customers.as_ref().is_none_or(|all| all.contains(&id));
                let found = Customer::find(view, &id, self.us_person)?;
                found.filter(|it| is_within && it.reseller_id() == Some(own)).ok_or(NotFound)
            }
            Realm::Customer(own) if *own == id => Customer::load(view, &id)?.ok_or(NotFound),
            Realm::Customer(_) => Err(NotFound),
        }
    }

    /// Reads a customer at which the caller has `permission`.
    pub fn customer(&self, view: &View<'_>, id: &str, permission: Permission) -> ServiceResult<Customer> {
        let customer = self.visible_customer(view, id)?;
        self.require_at(view, &customer, permission)?;
        Ok(customer)
    }

    /// Returns the realm `name`, if the caller has `permission` there.
    pub fn realm(
        &self,
        view: &View<'_>,
        name: RealmName<'_>,
        permission: Permission,
    ) -> ServiceResult<Realm> {
        match name {
            RealmName::Customer(id) => Ok(Realm::Customer(self.customer(view, id, permission)?.id)),
            RealmName::Reseller(id) => Ok(Realm::Reseller(self.reseller(view, id, permission)?.id)),
            RealmName::Staff if self.is_staff() => self.require(permission).map(|()| Realm::Staff),
            RealmName::Staff => Err(ServiceError::Forbidden("This is for the service's staff.".into())),
        }
    }

    /// Reads a reseller at which the caller has `permission`. Only its administrators and superusers do more than view it.
    pub fn reseller(&self, view: &View<'_>, id: &str, permission: Permission) -> ServiceResult<Reseller> {
        let refuse = |text: &str| Err(ServiceError::Forbidden(text.into()));
        if self.realm.customer().is_some() {
            return refuse("This is for resellers and the service's staff.");
        }
        let id = ResellerId::parse(id).filter(|id| self.is_staff() || self.realm.reseller() == Some(id));
        let reseller = view.get(&Reseller::key(&id.ok_or(NotFound)?))?.ok_or(NotFound)?;
        self.require(permission)?;
        match permission {
            Permission::CustomersView | Permission::SettingsView => Ok(reseller),
            _ if self.is_staff() => self.require(Permission::CustomersManage).map(|()| reseller),
            _ if self.role == Role::ResellerAdmin => Ok(reseller),
            _ => refuse("This is for the reseller's administrators."),
        }
    }

    /// Reads a claim on which the caller has `permission`.
    pub fn domain(
        &self,
        view: &View<'_>,
        customer: &str,
        domain: &str,
        permission: Permission,
    ) -> ServiceResult<DomainAccess> {
        let customer = self.visible_customer(view, customer)?;
        let name = input::domain("domain", domain).ok().filter(|name| self.covers(name)).ok_or(NotFound)?;
        let domain = view.get(&Domain::key(&customer.id, &name))?.ok_or(NotFound)?;
        self.require_at(view, &customer, permission)?;
        Ok(DomainAccess { customer, domain })
    }

    /// Returns the index of the customers that the caller may see, or of those among them that `reseller` has.
    pub fn customer_index(&self, reseller: Option<&ResellerId>) -> Prefix<CustomerId> {
        Customer::index(self.reseller.as_ref().or(reseller), self.us_person)
    }

    /// Reads a page of these customers, by name. It does not search.
    pub fn customers(
        &self,
        view: &View<'_>,
        reseller: Option<&ResellerId>,
        request: &PageRequest,
    ) -> ServiceResult<Page<Customer>> {
        if self.realm.customer().is_some() {
            return Err(NotFound);
        }
        let is_within = |id: &CustomerId| self.customers.as_ref().is_none_or(|all| all.contains(id));
        let page = view.page(&self.customer_index(reseller), request, &is_within)?;
        let items = page.items.iter().map(|id| self.visible_customer(view, id.as_str()));
        Ok(Page { items: items.collect::<ServiceResult<_>>()?, next: page.next })
    }
}
