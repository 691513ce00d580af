//! The three ways to a session: an invitation, password and code, and a mailed link.
//!
//! A stranger gets the same answer after the same work, whether or not an address is known.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::activity::{self, ActivityKind};
use holdfast_tenancy::filter::digest_zone;
use holdfast_tenancy::person::{Person, PersonRef};
use holdfast_tenancy::recovery_codes::Factor;
use holdfast_tenancy::reseller_accounts::appoint_owner;
use holdfast_tenancy::session::{self, Subject};
use holdfast_tenancy::site::Site;
use holdfast_tenancy::sso::attempt::Purpose;
use holdfast_tenancy::sso::settings::Sso;
use holdfast_tenancy::throttle::Pair;
use holdfast_tenancy::totp::TotpKey;
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{
    Event, Principal, Role, ServiceError, ServiceResult, Transaction, View, input, invitation, login_link,
    password, pasted, secret,
};

use super::context::Service;

/// An open invitation, as its page shows it.
pub struct Invitation {
    /// The invited address.
    pub address: String,
    /// The role.
    pub role: Role,
    /// The name of the customer or reseller; `None` for staff.
    pub customer_name: Option<String>,
    /// The face that its people see.
    pub site: Site,
    /// A key for the second factor. Each browser gets its own, so the inviter's link does not reveal it.
    pub key: TotpKey,
    /// The link to the customer's issuer, if the invitation can be accepted there.
    pub sso_link: Option<String>,
    /// False if it can be accepted only there.
    pub admits_password: bool,
}

/// A password as its owner typed it, twice.
pub struct NewPassword<'a> {
    /// The password.
    pub password: &'a str,
    /// Its repetition.
    pub password_again: &'a str,
}

impl NewPassword<'_> {
    pub(super) fn check(&self, address: &str) -> ServiceResult<()> {
        password::check(self.password, address).map_err(|fault| ServiceError::invalid("password", fault))?;
        if self.password == self.password_again {
            Ok(())
        } else {
            Err(ServiceError::invalid("password_again", "The two passwords differ. Enter both again."))
        }
    }
}

impl Service {
    /// Reads an invitation, which stays open. Its key is the same for as long as `browser_secret` is.
    pub async fn invitation(&self, token: &str, browser_secret: &str) -> ServiceResult<Invitation> {
        self.catch_up().await?;
        self.read(|view| {
            let person = invitation::find(view, token)?;
            let principal = Principal::of_subject(view, &person.subject()).or(Err(ServiceError::NotFound))?;
            let hash = view.signature("second factor", format!("{token}/{browser_secret}").as_bytes())?;
            let key = TotpKey(std::array::from_fn(|at| hash[at]));
            let has_sso = Sso::of(view, &person.realm)?
                .is_some_and(|it| it.password_keeper.as_ref() != Some(&person.id));
            let link = |id| {
                self.link_to_issuer(
                    view,
                    &Sso::login_of(view, id)?,
                    browser_secret,
                    Purpose::Invitation(person.id.clone()),
                )
            };
            let site = self.settings().site.of(view, &person.realm)?;
            Ok(Invitation {
                sso_link: person.realm.customer().filter(|_| has_sso).map(link).transpose()?,
                admits_password: Sso::admits_password(view, &person)?,
                address: person.address,
                role: person.role,
                customer_name: principal.customer_name.or(principal.reseller.map(|_| site.name.clone())),
                site,
                key,
            })
        })
    }

    /// Sets password and second factor `key`, which `code` proves. Returns a session cookie.
    ///
    /// `zone` is the browser's time zone, if it has named one.
    pub async fn accept_invitation(
        &self,
        token: &str,
        new: NewPassword<'_>,
        (key, code): (&str, &str),
        zone: &str,
        client: IpAddr,
    ) -> ServiceResult<String> {
        let address = self.invitation(token, "").await?.address;
        let step = self.read(|view| proven_step(view, key, code));
        ServiceError::check_all(&[new.check(&address).as_ref().err(), step.as_ref().err()])?;
        let totp_step = step?;
        let hash = self.hash_password(&address, new.password, client, None).await?;
        let accepted = self.commit(|tx| {
            let password_hash = Some(hash.clone());
            let totp_secret = Some(key.into());
            let mut person = Person { password_hash, totp_secret, totp_step, ..invitation::find(tx, token)? };
            person.zone = person.zone.or(Zone::named(zone).map(|zone| zone.name().into()));
            self.require_password_login(tx, &person)?;
            invitation::end(tx, &mut person);
            person.save(tx)?;
            appoint_owner(tx, &person.realm)?;
            digest_zone::follow_first_login(tx, &person)?;
            let event = Event::new(&person.realm, "Accepted the invitation").about(&address);
            activity::record(tx, ActivityKind::Change, &person.actor(), Some(client), event);
            begin_session(tx, &person.subject(), client)
        });
        Ok(accepted.await?.0)
    }

    /// Checks password and code, which also select the account. Returns a session cookie, and the kind of code.
    pub async fn log_in(
        self: &Arc<Self>,
        address: &str,
        password: &str,
        code: &str,
        client: IpAddr,
    ) -> ServiceResult<(String, Factor)> {
        let address = input::address("address", address)?;
        self.catch_up().await?;
        let guess = Pair::new(&address, client);
        let hash = self.hash_password(&address, password, client, Some(guess)).await?;
        let session = self.commit(|tx| {
            for mut person in accounts(tx, &address, &hash)? {
                let Some(factor) = person.spend_any_code(tx, code)? else { continue };
                self.require_password_login(tx, &person)?;
                self.note_factor(tx, &person, factor, client)?;
                return Ok((begin_session(tx, &person.subject(), client)?, factor));
            }
            Err(ServiceError::Unauthenticated)
        });
        match session.await {
            Ok((session, _)) => {
                self.logins.refund(guess);
                Ok(session)
            }
            Err(ServiceError::Unauthenticated) => {
                tracing::info!("panel login refused client={client} address={address:?}");
                self.logins
                    .in_background(client, Box::pin(self.clone().record_wrong_code(address, hash, client)));
                Err(ServiceError::invalid(
                    "",
                    "The address, password or code is wrong. A code works only once: \
                     if you have just used it, wait for the next.",
                ))
            }
            Err(error) => Err(error),
        }
    }

    /// Records and tells the use of a recovery code.
    pub(super) fn note_factor(
        &self,
        tx: &mut Transaction<'_>,
        person: &Person,
        factor: Factor,
        client: IpAddr,
    ) -> ServiceResult<()> {
        if factor == Factor::App {
            return Ok(());
        }
        let event = Event::new(&person.realm, "Used a recovery code").about(&person.address);
        activity::record(tx, ActivityKind::Change, &person.actor(), Some(client), event);
        self.tell_person(tx, person, "A recovery code was used", Some(client))
    }

    /// Refuses a proven person whose organization requires single sign-on, and names its address.
    fn require_password_login(&self, view: &View<'_>, person: &Person) -> ServiceResult<()> {
        let is_admitted = Sso::admits_password(view, person)?;
        let Some(customer) = person.realm.customer().filter(|_| !is_admitted) else { return Ok(()) };
        let remedy = match person.identity {
            Some(_) => format!("Log in at {}", self.sso_url(&Sso::login_of(view, customer)?)),
            None => "Ask an administrator to reset your account, and choose it in the new invitation.".into(),
        };
        Err(ServiceError::Refused(format!("Your organization requires single sign-on. {remedy}")))
    }

    /// Warns the owner of an account whose password was right. Other failures belong to no account.
    async fn record_wrong_code(self: Arc<Self>, address: String, hash: String, client: IpAddr) {
        let recorded = self.commit(|tx| {
            let person = accounts(tx, &address, &hash)?.pop().ok_or(ServiceError::NotFound)?;
            let event = Event::new(&person.realm, "Was refused a login: right password, wrong or used code");
            activity::record(tx, ActivityKind::Refusal, &person.actor(), Some(client), event.about(&address));
            Ok(())
        });
        // The node's log has the refusal in any case.
        drop(recorded.await);
    }

    /// Hashes a password. The salt depends on the address alone, so all its accounts cost one hash.
    pub(super) async fn hash_password(
        &self,
        address: &str,
        password: &str,
        client: IpAddr,
        guess: Option<Pair>,
    ) -> ServiceResult<String> {
        let salt = self.read(|view| view.salted_hash("password salt", address.as_bytes()))?;
        self.logins.hash(password, salt, client, guess).await
    }

    /// Mails a login link if the mailbox may log in. Returns without having looked anything up.
    pub async fn request_link(self: &Arc<Self>, address: &str, client: IpAddr) -> ServiceResult<()> {
        let mailbox = Mailbox::parse_international(&pasted::address(address)).map_err(|_| {
            ServiceError::invalid("address", "Enter one email address, such as sales@example.com.")
        })?;
        self.catch_up().await?;
        let service = self.clone();
        let settings = self.settings();
        let send = async move {
            let sent = service.commit(|tx| login_link::send(tx, &mailbox, &settings.site)).await;
            if let Err(error) = sent
                && (error.is_unavailable() || matches!(error, ServiceError::Refused(_)))
            {
                tracing::warn!("a login link was not sent: {error}");
            }
        };
        self.logins.in_background(client, Box::pin(send));
        Ok(())
    }

    /// Returns the address that a login link is for. The link stays valid.
    pub async fn link_address(&self, token: &str) -> ServiceResult<String> {
        self.catch_up().await?;
        self.read(|view| Ok(Principal::of_subject(view, &login_link::find(view, token)?)?.actor.name))
    }

    /// Uses a login link up. Returns a session cookie.
    pub async fn redeem_link(&self, token: &str, client: IpAddr) -> ServiceResult<String> {
        self.catch_up().await?;
        let redeemed = self.commit(|tx| {
            let subject = login_link::redeem(tx, token)?;
            begin_session(tx, &subject, client)
        });
        Ok(redeemed.await?.0)
    }
}

/// Returns the time step of `code`, if it proves that an app has the new `key`.
pub(super) fn proven_step(view: &View<'_>, key: &str, code: &str) -> ServiceResult<u64> {
    let step = TotpKey::parse(key).and_then(|key| key.verify(code, view.now().0, 0));
    let fault = "This code does not match. Add the key on this page to your app, and enter its current code.";
    step.ok_or_else(|| ServiceError::invalid("code", fault))
}

/// True if `hash` is that of the person's password.
pub(super) fn has_password(person: &Person, hash: &str) -> bool {
    person.password_hash.as_ref().is_some_and(|stored| secret::equal(stored, hash))
}

/// Returns the accounts with this address and password.
fn accounts(view: &View<'_>, address: &str, hash: &str) -> ServiceResult<Vec<Person>> {
    let mut accounts = Vec::new();
    for reference in view.all(&PersonRef::by_address(address))? {
        accounts.extend(view.get(&reference.key())?.filter(|person| has_password(person, hash)));
    }
    Ok(accounts)
}

/// Describes an act of `principal` on their own account.
pub(super) fn own_event(principal: &Principal, text: &str) -> Event {
    let event = Event::new(&principal.realm, text).about(&principal.actor.name);
    match principal.domains.iter().flatten().next() {
        Some(domain) if principal.role == Role::MailboxUser => event.in_domain(domain),
        _ => event,
    }
}

fn begin_session(tx: &mut Transaction<'_>, subject: &Subject, client: IpAddr) -> ServiceResult<String> {
    let principal = Principal::of_subject(tx, subject)?;
    activity::record(
        tx,
        ActivityKind::Login,
        &principal.actor,
        Some(client),
        own_event(&principal, "Logged in"),
    );
    session::begin(tx, subject, client)
}
