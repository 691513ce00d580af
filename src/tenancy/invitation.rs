//! Pure. Invitations: the only way to an account. The caller checks who may invite whom.
//!
//! A link works once. It ends early if its sender is removed, reset or demoted. An open invitation
//! does not count as an administrator who could replace the last one.

use std::collections::BTreeSet;

use holdfast_core::queue::Message;
use holdfast_core::smtp::address::Mailbox;

use super::customer::Customer;
use super::error::{ServiceError, ServiceResult};
use super::ids::Realm;
use super::input;
use super::kind::Kind;
use super::mail::Mail;
use super::outbox::is_open_to_all_staff;
use super::permission::Role;
use super::person::{Inviter, OpenInvitation, PEOPLE_MAX, Person, PersonRef};
use super::principal::Principal;
use super::record::Key;
use super::secret;
use super::site::Site;
use super::sso::settings::Sso;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// Lifetime of an invitation's link.
pub const INVITATION_S: u64 = 7 * 24 * 3600;

/// The person to invite.
#[derive(Clone, Debug)]
pub struct Invitee {
    /// The realm.
    pub realm: Realm,
    /// The address as it was typed.
    pub address: String,
    /// The role.
    pub role: Role,
    /// The domains of a role that counts per domain.
    pub domains: BTreeSet<String>,
    /// True for staff who may see restricted customers.
    pub us_person: bool,
}

/// A new invitation. Its token is stored nowhere.
pub struct Invited {
    /// The person, as saved.
    pub person: Person,
    /// The secret part of the link.
    pub token: String,
    /// The end of the link.
    pub expires_at: Timestamp,
    /// The one who has reset the account, if it was in use.
    pub reset_by: Option<String>,
}

impl Invited {
    /// Returns the link below the panel's `url`.
    pub fn link(&self, url: &str) -> String {
        format!("{url}/invitation/{}", self.token)
    }

    /// Notes who has seen the link. It ends with their account, and gives them no more than they have.
    pub fn by(mut self, tx: &mut Transaction<'_>, inviter: &Principal) -> ServiceResult<Invited> {
        let account = inviter.person.as_ref().map(|it| tx.get(&it.key())).transpose()?.flatten();
        self.person.inviter = account.map(|it| Inviter { person: it.reference(), epoch: it.key_epoch });
        self.person.withhold(inviter.withheld_from_accounts(tx, &self.person.realm)?);
        self.person.save(tx).map(|()| self)
    }

    /// Mails the link, as part of the change. Returns false if the mail is withheld.
    ///
    /// An unmarked superuser can redirect the mail of unrestricted customers. A link that leads to a
    /// restricted customer therefore never goes to their domains.
    pub fn send(&self, tx: &mut Transaction<'_>, site: &Site) -> ServiceResult<bool> {
        let realm = &self.person.realm;
        let Site { url, name, .. } = &site.of(tx, realm)?;
        let (organization, is_restricted) = match realm {
            Realm::Customer(id) => {
                Customer::load(tx, id)?.map(|it| (it.name, it.restricted)).ok_or(ServiceError::NotFound)?
            }
            Realm::Reseller(_) => (name.clone(), self.person.us_person),
            Realm::Staff => ("Staff".into(), self.person.us_person),
        };
        let (subject, news, unexpected) = match &self.reset_by {
            None => (
                format!("Your invitation to the {name} control panel"),
                format!("You are invited to the control panel of the {name} mail relay."),
                "If you did not expect this invitation, ignore it.",
            ),
            Some(by) => (
                format!("Your account at {name} was reset"),
                format!(
                    "Your account at {name} was reset by {by}. Your password, second factor, recovery codes, \
                     sessions and personal API keys no longer work."
                ),
                "If you did not ask for this, tell your organization and our support.",
            ),
        };
        let task = match Sso::of(tx, &self.person.realm)? {
            Some(_) => "set up your account",
            None => "choose a password and set up an authenticator app",
        };
        let text = format!(
            "{news}\n\n\
             Account: {organization}\nRole:    {}\n\n\
             Open this link to {task}:\n\n{}\n\n\
             The link works once, until {}.\n{unexpected}\n",
            self.person.role.label(),
            self.link(url),
            self.expires_at,
        );
        let to = Mailbox::parse(&self.person.address)
            .map_err(|_| ServiceError::Refused("Mail cannot be sent to this address.".into()))?;
        if is_restricted && is_open_to_all_staff(tx, &to)? {
            return Ok(false);
        }
        tx.send(Mail::new(realm, to, subject, text));
        Ok(true)
    }
}

fn key(token_hash: &str) -> Key<PersonRef> {
    Key::new(Kind::Invitation, token_hash)
}

/// Creates a person with an open invitation. `field` names the address in errors.
pub fn invite(tx: &mut Transaction<'_>, field: &str, invitee: Invitee) -> ServiceResult<Invited> {
    let address = input::address(field, &invitee.address)?;
    let address_key = PersonRef::address_key(&address, &invitee.realm);
    if tx.get(&address_key)?.is_some() {
        return Err(ServiceError::invalid(field, format!("{address} is already in the list of people.")));
    }
    tx.reserve(&Person::prefix(&invitee.realm), PEOPLE_MAX, "people")?;
    // The order of a customer's administrators must be known, even if they are invited in one second.
    let mut created_at = tx.now();
    if invitee.role == Role::CustomerAdmin {
        let earlier =
            tx.all(&Person::prefix(&invitee.realm))?.into_iter().filter(|it| it.role == invitee.role);
        created_at = earlier.map(|it| it.created_at.plus(1)).fold(created_at, Ord::max);
    }
    let person = Person {
        realm: invitee.realm,
        id: tx.new_id(),
        address,
        role: invitee.role,
        domains: invitee.domains,
        customers: None,
        declines_notices: false,
        us_person: invitee.us_person,
        password_hash: None,
        password_set_at: None,
        identity: None,
        totp_secret: None,
        totp_step: 0,
        recovery_codes: Vec::new(),
        zone: None,
        key_epoch: 0,
        invitation: None,
        inviter: None,
        withheld: None,
        has_lost_address: false,
        had_resellers_address: false,
        created_at,
    };
    tx.put(&address_key, &person.reference())?;
    renew(tx, person)
}

/// Saves `person` with a new invitation, and ends the earlier one.
pub fn renew(tx: &mut Transaction<'_>, mut person: Person) -> ServiceResult<Invited> {
    end(tx, &mut person);
    let token = tx.new_token();
    let expires_at = tx.now().plus(INVITATION_S);
    let token_hash = secret::hash(&token);
    tx.put_until(&key(&token_hash), &person.reference(), expires_at)?;
    person.invitation = Some(OpenInvitation { token_hash, expires_at });
    person.inviter = None;
    person.save(tx)?;
    Ok(Invited { person, token, expires_at, reset_by: None })
}

/// Ends the open invitation of `person`. The caller saves or deletes the person.
pub fn end(tx: &mut Transaction<'_>, person: &mut Person) {
    if let Some(open) = person.invitation.take() {
        tx.delete(&key(&open.token_hash));
    }
}

/// Returns the person whom `token` invites. A wrong, used or expired token is not found.
pub fn find(view: &View<'_>, token: &str) -> ServiceResult<Person> {
    let token_hash = secret::hash(token);
    let reference = view.get(&key(&token_hash))?.ok_or(ServiceError::NotFound)?;
    let person = view.get(&reference.key())?.ok_or(ServiceError::NotFound)?;
    let is_its = person.invitation.as_ref().is_some_and(|open| open.token_hash == token_hash);
    let is_usable = is_its && is_open(view, &person);
    is_usable.then_some(person).ok_or(ServiceError::NotFound)
}

/// True if the person's invitation has not expired, and its sender could still make it.
pub fn is_open(view: &View<'_>, person: &Person) -> bool {
    let may_invite = |by: &Inviter| {
        let account = view.get(&by.person.key()).ok().flatten();
        let has_rights = |it: &Person| match person.realm.customer().filter(|_| it.role.is_of_reseller()) {
            Some(id) => Customer::load(view, id).ok().flatten().is_some_and(|customer| it.serves(&customer)),
            None => it.role.runs_realm(),
        };
        account.is_some_and(|it| it.key_epoch == by.epoch && has_rights(&it))
    };
    let is_own = |by: &Inviter| by.person.id == person.id;
    person.invitation.as_ref().is_some_and(|open| view.now() < open.expires_at)
        && person.inviter.as_ref().is_none_or(|by| is_own(by) || may_invite(by))
}

/// Returns the key of the time at which an invitation's mail was rejected.
fn bounce_key(open: &OpenInvitation) -> Key<Timestamp> {
    Key::new(Kind::InvitationBounce, &open.token_hash)
}

/// True if the mail of the person's open invitation was rejected.
pub fn is_undeliverable(view: &View<'_>, person: &Person) -> bool {
    person.invitation.as_ref().is_some_and(|open| matches!(view.peek(&bounce_key(open)), Ok(Some(_))))
}

/// Notes that the panel's mail `message` was rejected, if it is an open invitation.
pub fn note_bounce(tx: &mut Transaction<'_>, message: &Message) -> ServiceResult<()> {
    let Some(to) = message.envelope.recipients.first() else { return Ok(()) };
    for reference in tx.all(&PersonRef::by_address(&to.address.to_string()))? {
        let Some(open) = tx.get(&reference.key())?.and_then(|person| person.invitation) else { continue };
        // An heir has adopted the message in another log entry, and knows it by its time.
        let is_it = if message.custody().is_some_and(|custody| custody.adoptions > 0) {
            open.expires_at.0.abs_diff(message.envelope.arrival_unix_s + INVITATION_S) <= 1
        } else {
            tx.queue().records().version(key(&open.token_hash).as_str()) == message.accepted.1
        };
        if is_it {
            tx.put_until(&bounce_key(&open), &tx.now(), open.expires_at)?;
        }
    }
    Ok(())
}
