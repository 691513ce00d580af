//! Invites, lists, changes, resets and removes people.
//!
//! | rule | reason |
//! | --- | --- |
//! | A caller handles only roles whose permissions they have | The link of an invitation is as good as the account |
//! | Only US persons handle US persons | Others could take such an account over |
//! | Changing the mark or resetting its bearer takes a fresh code | A stolen session or key must not spread it |
//! | A reseller neither sets the mark, nor resets its bearer | Only our staff verify who is a US person |

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::dns_checks::DnsRecord;
use holdfast_tenancy::invitation::{self, Invited, Invitee};
use holdfast_tenancy::person::{Person, PersonRef};
use holdfast_tenancy::reseller_accounts::{
    appoint_owner, require_no_owner, require_no_wider_rights, require_other_owner,
};
use holdfast_tenancy::throttle::Pair;
use holdfast_tenancy::{
    ActorKind, CustomerId, Event, Page, PageRequest, Permission, PersonId, Principal, Realm, RealmName, Role,
    ServiceError, ServiceResult, Timestamp, Transaction, Version, Versioned, View, input, people, warnings,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::confirmation::{self, version};
use super::warnings::Warnings;

/// Invitations that one realm may have mailed.
const INVITATIONS: Allowance =
    Allowance { purpose: "invitations", uses_max: 250, renewal: Renewal::AllAfter(24 * 3600) };

/// The state of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PersonState {
    /// The person can log in.
    Active,
    /// The invitation is open.
    Invited,
    /// The invitation has ended unused. A reset sends a new one.
    InvitationEnded,
}

/// A person with an account.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Person")]
pub struct PersonInfo {
    /// The id.
    pub id: PersonId,
    /// The address with which the person logs in.
    pub address: String,
    /// The role.
    pub role: Role,
    /// The domains of a role that counts per domain; otherwise empty.
    pub domains: BTreeSet<String>,
    /// The only customers of a technician; absent for all of the reseller's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub customers: Option<BTreeSet<CustomerId>>,
    /// For a reseller's person, true if they get their customers' outage notices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notices: Option<bool>,
    /// True for staff and resellers' people who see restricted customers.
    pub us_person: bool,
    /// The state of the account.
    pub state: PersonState,
    /// True if the mail with the open invitation was rejected.
    pub undeliverable: bool,
    /// True while the account does not see all mail, because our staff have seen its invitation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_confirmation: bool,
    /// The TXT record that confirms it, if no administrator can. Only a request for one person has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation_record: Option<DnsRecord>,
    /// The issuer through which the account logs in, if staff named it. Check it before you confirm the account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_issuer: Option<String>,
    /// The reason why no TXT record confirms the account, if there is one.
    #[serde(skip)]
    pub dns_refusal: Option<&'static str>,
    /// The time of the first invitation.
    pub created_at: Timestamp,
}

/// A person to invite.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPerson {
    /// The address to which the invitation goes.
    #[schemars(example = &"it@example.com")]
    pub address: String,
    /// `customer_admin`, `domain_admin` or `quarantine_manager`; staff: `superuser` or `support`; a reseller: `reseller_admin` or `technician`.
    pub role: Role,
    /// The domains of a `domain_admin` or `quarantine_manager`.
    #[serde(default)]
    pub domains: Vec<String>,
    /// The ids of the only customers of a `technician`; absent for all of the reseller's.
    pub customers: Option<Vec<String>>,
    /// False to spare a reseller's person their customers' outage notices.
    pub notices: Option<bool>,
    /// Lets a member of staff, or a reseller's person, see restricted customers. Only staff set it.
    #[serde(default)]
    pub us_person: bool,
    /// An unused code from the second factor of the key's maker. Required with `us_person`.
    #[serde(default)]
    pub code: String,
}

/// A change of a person. Missing fields keep their values.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PersonUpdate {
    /// The role.
    pub role: Option<Role>,
    /// The domains of a `domain_admin` or `quarantine_manager`.
    pub domains: Option<Vec<String>>,
    /// The ids of the only customers of a `technician`.
    pub customers: Option<Vec<String>>,
    /// True to give a `technician` all of the reseller's customers.
    #[serde(default)]
    pub all_customers: bool,
    /// Whether a reseller's person gets their customers' outage notices.
    pub notices: Option<bool>,
    /// The mark of those who see restricted customers. A change ends the person's keys.
    pub us_person: Option<bool>,
    /// An unused code from the second factor of the key's maker. Required to change `us_person`.
    #[serde(default)]
    pub code: String,
}

/// A new invitation. Its link cannot be shown again.
#[derive(Serialize, JsonSchema)]
pub struct IssuedInvitation {
    /// The invited person.
    pub person: PersonInfo,
    /// The link with which the person sets password and second factor.
    pub link: String,
    /// False if the link was not mailed, and you must pass it on.
    pub mailed: bool,
    /// The end of the link.
    pub expires_at: Timestamp,
}

impl PersonInfo {
    /// Describes a person. Of their customers it names those that `reader` sees.
    fn of(person: Person, view: &View<'_>, reader: &Principal) -> PersonInfo {
        let needs_confirmation = person.withheld.is_some();
        let undeliverable = invitation::is_undeliverable(view, &person);
        let state = match invitation::is_open(view, &person) {
            _ if person.is_active() => PersonState::Active,
            true => PersonState::Invited,
            false => PersonState::InvitationEnded,
        };
        let Person {
            id, address, role, domains, mut customers, declines_notices, us_person, created_at, ..
        } = person;
        if let Some(all) = &mut customers {
            all.retain(|id| reader.visible_customer(view, id.as_str()).is_ok());
        }
        PersonInfo {
            id,
            address,
            role,
            domains,
            customers,
            notices: role.is_of_reseller().then_some(!declines_notices),
            us_person,
            state,
            undeliverable,
            needs_confirmation,
            confirmation_record: None,
            unconfirmed_issuer: None,
            dns_refusal: None,
            created_at,
        }
    }
}

impl Caller {
    /// Lists people by address.
    pub async fn people(
        &self,
        place: RealmName<'_>,
        request: &PageRequest,
    ) -> ServiceResult<Page<PersonInfo>> {
        let (realm, page) = self.read(|view| {
            let realm = self.principal.realm(view, place, Permission::PeopleManage)?;
            let found = view
                .all(&Person::prefix(&realm))?
                .into_iter()
                .filter(|it| request.matches(&it.address) || request.names_id(it.id.as_str()));
            let items =
                found.map(|person| (person.address.clone(), PersonInfo::of(person, view, &self.principal)));
            Ok((realm, Page::of(items.collect(), request)?))
        })?;
        self.look(Event::new(&realm, "Looked at the people")).await?;
        Ok(page)
    }

    /// Reads a person.
    pub async fn person(&self, place: RealmName<'_>, id: &str) -> ServiceResult<Versioned<PersonInfo>> {
        let (look, found) = self.read(|view| {
            let person = self.find_person(view, place, id)?;
            Ok((event(&person, "Looked at the account of", ""), versioned(view, person, &self.principal)?))
        })?;
        self.look(look).await?;
        Ok(found)
    }

    /// Creates a person and mails the invitation.
    pub async fn invite_person(
        &self,
        place: RealmName<'_>,
        new: &NewPerson,
    ) -> ServiceResult<IssuedInvitation> {
        self.change(|tx| {
            let realm = self.principal.realm(tx, place, Permission::PeopleManage)?;
            let address = input::address("address", &new.address);
            let domains = check_role(tx, &realm, new.role, &new.domains, new.us_person);
            ServiceError::check_all(&[address.as_ref().err(), domains.as_ref().err()])?;
            self.may_handle(new.role, new.us_person)?;
            if new.us_person {
                self.spend_own_code(tx, &new.code)?;
            }
            let invitee = Invitee {
                realm,
                address: address?,
                role: new.role,
                domains: domains?,
                us_person: new.us_person,
            };
            let mut invited = invitation::invite(tx, "address", invitee)?;
            self.set_reach(tx, &mut invited.person, new.customers.as_deref(), new.notices)?;
            let event = event(&invited.person, "Invited", &format!(" as {}", rights(&invited.person)));
            Ok((self.mail_invitation(tx, invited)?, event))
        })
        .await
    }

    /// Invites a member of staff for an operator, without a mail. True if it reset an account.
    pub async fn invite_staff(
        &self,
        address: &str,
        role: Role,
        us_person: bool,
    ) -> ServiceResult<(IssuedInvitation, bool)> {
        if self.principal.actor.kind != ActorKind::Operator {
            return Err(ServiceError::Forbidden("This is for operators.".into()));
        }
        let address = input::address("address", address)?;
        self.change(|tx| {
            let domains = check_role(tx, &Realm::Staff, role, &[], us_person)?;
            let existing = tx.get(&PersonRef::address_key(&address, &Realm::Staff))?;
            let (verb, invited) = match &existing {
                Some(reference) => {
                    let mut person = tx.get(&reference.key())?.ok_or(ServiceError::NotFound)?;
                    people::assign(tx, &mut person, role, domains)?;
                    ("Reset and invited", people::reset(tx, Person { us_person, ..person }, true)?)
                }
                None => {
                    let invitee =
                        Invitee { realm: Realm::Staff, address: address.clone(), role, domains, us_person };
                    ("Invited", invitation::invite(tx, "address", invitee)?)
                }
            };
            let event = event(&invited.person, verb, &format!(" as {}", rights(&invited.person)));
            Ok(((self.issued(tx, invited), existing.is_some()), event))
        })
        .await
    }

    /// Changes a person's role, domains or mark.
    pub async fn update_person(
        &self,
        place: RealmName<'_>,
        id: &str,
        seen: Option<&Version>,
        update: &PersonUpdate,
    ) -> ServiceResult<Versioned<PersonInfo>> {
        self.change(|tx| {
            let old = self.person_to_change(tx, place, id)?;
            version(tx, &old)?.check(seen)?;
            let role = update.role.unwrap_or(old.role);
            let us_person = update.us_person.unwrap_or(old.us_person);
            let kept: Vec<String> = old.domains.iter().filter(|_| role.is_per_domain()).cloned().collect();
            let domains =
                check_role(tx, &old.realm, role, update.domains.as_ref().unwrap_or(&kept), us_person)?;
            self.may_handle(role, us_person)?;
            if role != old.role {
                self.spare_owner(tx, &old)?;
                require_other_owner(tx, &old)?;
            }
            if self.may_be_reseller() {
                require_no_wider_rights(tx, &old, role, &domains)?;
            }
            let mut person = Person { us_person, ..old.clone() };
            let changes_mark = us_person != old.us_person;
            if changes_mark {
                people::end_keys(tx, &mut person)?;
            }
            person.customers.take_if(|_| update.all_customers || role != Role::Technician);
            people::assign(tx, &mut person, role, domains)?;
            self.set_reach(tx, &mut person, update.customers.as_deref(), update.notices)?;
            if changes_mark {
                self.spend_own_code(tx, &update.code)?;
            }
            // The inviter has seen the open link, and must not gain the new rights through it.
            if person.invitation.is_some() && (changes_mark || role > old.role) {
                if us_person {
                    self.require_may_mark()?;
                }
                let invited = invitation::renew(tx, person)?;
                let key = invited.person.reference().key();
                self.mail_invitation(tx, invited)?;
                person = tx.get(&key)?.ok_or(ServiceError::NotFound)?;
            }
            appoint_owner(tx, &person.realm)?;
            let event = event(&person, "Changed", &format!(" from {} to {}", rights(&old), rights(&person)));
            Ok((versioned(tx, person, &self.principal)?, event))
        })
        .await
    }

    /// Ends a person's password, second factor, sessions and keys, and mails a new invitation.
    pub async fn reset_person(
        &self,
        place: RealmName<'_>,
        id: &str,
        code: &str,
    ) -> ServiceResult<IssuedInvitation> {
        self.change(|tx| {
            let person = self.person_to_change(tx, place, id)?;
            // An unconfirmed owner who reset their own account would no longer be one.
            if self.may_be_reseller() {
                require_no_owner(tx, &person)?;
            }
            let by_outsider = person.realm != self.principal.realm;
            if person.us_person {
                self.spend_own_code(tx, code)?;
            }
            let verb = if person.is_active() { "Reset the account of" } else { "Sent a new invitation to" };
            let reset_by = person.is_active().then(|| self.principal.actor.name.clone());
            let event = event(&person, verb, "");
            let invited = people::reset(tx, person, by_outsider)?;
            Ok((self.mail_invitation(tx, Invited { reset_by, ..invited })?, event))
        })
        .await
    }

    /// Removes a person.
    pub async fn remove_person(
        &self,
        place: RealmName<'_>,
        id: &str,
        seen: Option<&Version>,
    ) -> ServiceResult<Warnings> {
        self.change(|tx| {
            let person = self.person_to_remove(tx, place, id)?;
            self.spare_owner(tx, &person)?;
            require_other_owner(tx, &person)?;
            let warnings = Warnings { warnings: warnings::of_person(tx, &person)? };
            version(tx, &person)?.check(seen)?;
            let event = event(&person, "Removed", &format!(", who was {}", rights(&person)));
            let realm = person.realm.clone();
            people::remove(tx, person)?;
            appoint_owner(tx, &realm).map(|()| (warnings, event))
        })
        .await
    }

    /// Keeps a reseller, and the accounts that it may hold, from shutting out the customer.
    fn spare_owner(&self, view: &View<'_>, person: &Person) -> ServiceResult<()> {
        let is_own = self.principal.person.as_ref() == Some(&person.reference());
        if self.may_be_reseller() && !is_own { require_no_owner(view, person) } else { Ok(()) }
    }

    /// Warns of a person's removal.
    pub fn person_warnings(&self, place: RealmName<'_>, id: &str) -> ServiceResult<Warnings> {
        self.read(|view| {
            Ok(Warnings { warnings: warnings::of_person(view, &self.person_to_remove(view, place, id)?)? })
        })
    }

    /// True if the caller is staff, and this node stores the keys of second factors unencrypted.
    pub fn stores_readable_secrets(&self) -> bool {
        self.principal.is_staff() && !self.encrypts_at_rest()
    }

    /// True if this node encrypts what it stores.
    pub fn encrypts_at_rest(&self) -> bool {
        self.service.operations.cluster.at_rest().0.is_some()
    }

    /// Refuses unless the caller may create and change accounts with this role and mark.
    pub fn may_handle(&self, role: Role, us_person: bool) -> ServiceResult<()> {
        if us_person && !self.principal.us_person {
            return Err(ServiceError::Forbidden(
                "Only a superuser who is marked as a US person can set that mark \
                 or change an account that has it."
                    .into(),
            ));
        }
        match role.permissions().into_iter().find(|it| it.guards_roles() && !self.principal.has(*it)) {
            Some(missing) => Err(ServiceError::Forbidden(format!(
                "The role {} includes the permission {}, which this key lacks.",
                role.word(),
                missing.word()
            ))),
            None => Ok(()),
        }
    }

    fn find_person(&self, view: &View<'_>, place: RealmName<'_>, id: &str) -> ServiceResult<Person> {
        let realm = self.principal.realm(view, place, Permission::PeopleManage)?;
        let id = PersonId::parse(id).ok_or(ServiceError::NotFound)?;
        view.get(&Person::key(&realm, &id))?.ok_or(ServiceError::NotFound)
    }

    fn person_to_change(&self, view: &View<'_>, place: RealmName<'_>, id: &str) -> ServiceResult<Person> {
        let person = self.find_person(view, place, id)?;
        self.may_handle(person.role, person.us_person).map(|()| person)
    }

    /// A reseller must be able to remove a marked person who leaves it, even if nobody else has the mark.
    fn person_to_remove(&self, view: &View<'_>, place: RealmName<'_>, id: &str) -> ServiceResult<Person> {
        let person = self.find_person(view, place, id)?;
        self.may_remove(person.role, person.us_person).map(|()| person)
    }

    /// Refuses unless the caller may remove accounts with this role and mark.
    pub fn may_remove(&self, role: Role, us_person: bool) -> ServiceResult<()> {
        self.may_handle(role, us_person && !self.principal.actor.is_reseller)
    }

    /// Refuses unless the caller may give the mark to whoever opens an invitation.
    pub fn require_may_mark(&self) -> ServiceResult<()> {
        let refusal =
            "Only our staff set the mark of a US person, or reset an account that has it. Ask support.";
        self.principal.is_staff().ok_or_else(|| ServiceError::Forbidden(refusal.into()))
    }

    /// Sets the only customers of a technician, and whether a reseller's person gets notices. Saves the person.
    fn set_reach(
        &self,
        tx: &mut Transaction<'_>,
        person: &mut Person,
        customers: Option<&[String]>,
        notices: Option<bool>,
    ) -> ServiceResult<()> {
        if notices.is_some() && !person.role.is_of_reseller() {
            return Err(ServiceError::invalid("notices", "This is for a reseller's people. Leave it out."));
        }
        person.declines_notices = notices.map_or(person.declines_notices, |it| !it);
        if let Some(typed) = customers {
            if person.role != Role::Technician {
                return Err(ServiceError::invalid(
                    "customers",
                    "Only a technician can be limited to some customers.",
                ));
            }
            let find = |id: &String| {
                let found = self.principal.visible_customer(tx, id).ok();
                let found = found.filter(|it| it.reseller_id() == person.realm.reseller());
                found.map(|it| it.id).ok_or_else(|| {
                    ServiceError::invalid(
                        "customers",
                        format!("\"{id:.40}\" is not the id of one of the reseller's customers."),
                    )
                })
            };
            person.customers = Some(typed.iter().map(find).collect::<ServiceResult<_>>()?);
        }
        person.save(tx)
    }

    /// Uses up a code of the caller's second factor, or of the key's maker. Each grant of the mark passes here.
    fn spend_own_code(&self, tx: &mut Transaction<'_>, code: &str) -> ServiceResult<()> {
        self.require_may_mark()?;
        if code.trim().is_empty() {
            return Err(ServiceError::invalid(
                "code",
                "Confirm this with a code from your own authenticator app.",
            ));
        }
        let mut person = self.own_person(tx)?;
        // Only this person's sessions and keys can guess here, so all networks count as one.
        let guess = Pair::new(person.id.as_str(), Ipv4Addr::UNSPECIFIED.into());
        self.service.logins.attempt(guess)?;
        if !person.spend_code(tx, code)? {
            return Err(ServiceError::invalid(
                "code",
                "This code is wrong or already used. Enter the next one.",
            ));
        }
        self.service.logins.refund(guess);
        Ok(())
    }

    fn mail_invitation(&self, tx: &mut Transaction<'_>, invited: Invited) -> ServiceResult<IssuedInvitation> {
        let invited = invited.by(tx, &self.principal)?;
        INVITATIONS.spend(tx, &invited.person.realm.to_string())?;
        let mailed = invited.send(tx, &self.service.settings().site)?;
        Ok(IssuedInvitation { mailed, ..self.issued(tx, invited) })
    }

    fn issued(&self, view: &View<'_>, invited: Invited) -> IssuedInvitation {
        let link = invited.link(&self.service.settings().site.url);
        IssuedInvitation {
            person: PersonInfo::of(invited.person, view, &self.principal),
            link,
            mailed: false,
            expires_at: invited.expires_at,
        }
    }
}

/// Checks that role, domains and mark fit each other and the realm. Returns the domains.
fn check_role(
    view: &View<'_>,
    realm: &Realm,
    role: Role,
    domains: &[String],
    us_person: bool,
) -> ServiceResult<BTreeSet<String>> {
    let is_staff = *realm == Realm::Staff;
    let is_reseller = realm.reseller().is_some();
    let (field, fault) = match role {
        Role::MailboxUser => {
            ("role", "Mailbox users need no account. Allow their login in the domain's settings.")
        }
        _ if is_staff && !role.is_staff() => ("role", "Choose `superuser` or `support` for staff."),
        _ if is_reseller && !role.is_of_reseller() => {
            ("role", "Choose `reseller_admin` or `technician` for a reseller.")
        }
        _ if !is_staff && role.is_staff() => {
            ("role", "This role is for staff. Choose `customer_admin` or `domain_admin`.")
        }
        _ if !is_reseller && role.is_of_reseller() => {
            ("role", "This role is for resellers. Choose `customer_admin` or `domain_admin`.")
        }
        _ if realm.customer().is_some() && us_person => {
            ("us_person", "Only staff and resellers carry this mark. Leave it out.")
        }
        _ if role.is_per_domain() && domains.is_empty() => {
            ("domains", "Choose at least one domain for this role.")
        }
        _ if !role.is_per_domain() && !domains.is_empty() => {
            ("domains", "This role covers all domains. Clear the domains, or choose another role.")
        }
        _ => return people::check_domains(view, realm, domains),
    };
    Err(ServiceError::invalid(field, fault))
}

fn versioned(view: &View<'_>, person: Person, reader: &Principal) -> ServiceResult<Versioned<PersonInfo>> {
    let version = version(view, &person)?;
    let confirmation_record = confirmation::record(view, &person)?;
    let unconfirmed_issuer = confirmation::unconfirmed_issuer(view, &person)?;
    let dns_refusal = confirmation::dns_refusal(view, &person)?;
    Ok(Versioned {
        version,
        value: PersonInfo {
            confirmation_record,
            unconfirmed_issuer,
            dns_refusal,
            ..PersonInfo::of(person, view, reader)
        },
    })
}

fn event(person: &Person, verb: &str, detail: &str) -> Event {
    Event::new(&person.realm, format!("{verb} {}{detail}", person.address)).about(&person.address)
}

/// Words a person's role with its domains or mark.
fn rights(person: &Person) -> String {
    let role = person.role.label().to_lowercase();
    let notes: Vec<&str> = person
        .domains
        .iter()
        .map(String::as_str)
        .chain(person.customers.as_ref().map(|_| "some customers"))
        .chain(person.us_person.then_some("US person"))
        .collect();
    if notes.is_empty() { role } else { format!("{role} ({})", notes.join(", ")) }
}
