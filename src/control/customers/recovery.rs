//! Keeps an account usable after a lost phone or a forgotten password.
//!
//! Each way needs two of three things: the password, the second factor or a recovery code, and the
//! mailbox. The mailbox stands in only for the password. Each change is told by mail.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_core::queue::feature_level;
use holdfast_tenancy::activity::{self, ActivityKind};
use holdfast_tenancy::mail::Mail;
use holdfast_tenancy::person::Person;
use holdfast_tenancy::throttle::Pair;
use holdfast_tenancy::totp::TotpKey;
use holdfast_tenancy::{Event, ServiceError, ServiceResult, Transaction, input, password_link, session};

use super::caller::Caller;
use super::context::{Service, require_level};
use super::login::{NewPassword, has_password, own_event, proven_step};

/// What somebody who is logged in shows again, before their second factor or its codes change.
pub struct Proof<'a> {
    /// The password.
    pub password: &'a str,
    /// A code of the present second factor, or a recovery code.
    pub code: &'a str,
}

fn wrong_code(field: &str) -> ServiceError {
    ServiceError::invalid(
        field,
        "This is no current code of your app, and no unused recovery code. A code works only once.",
    )
}

impl Service {
    /// Mails `person` that `what` has happened to their account.
    pub(super) fn tell_person(
        &self,
        tx: &mut Transaction<'_>,
        person: &Person,
        what: &str,
        client: Option<IpAddr>,
    ) -> ServiceResult<()> {
        let site = self.settings().site.of(tx, &person.realm)?;
        let from = client.map(|client| format!(", from {client}")).unwrap_or_default();
        let text = format!(
            "{what} for your account {} on {}{from}.\nRecovery codes left: {}\n\n\
             If that was not you, have an administrator or our support reset your account at once.\n\n{}/account\n",
            person.address,
            tx.now(),
            person.recovery_codes.len(),
            site.url,
        );
        if let Some(to) = password_link::mailbox_of(tx, person)? {
            tx.send(Mail::new(&person.realm, to, format!("{what} at {}", site.name), text));
        }
        Ok(())
    }

    /// Mails a link for a new password if `address` has an account. Returns without having looked anything up.
    pub async fn request_password_link(self: &Arc<Self>, address: &str, client: IpAddr) -> ServiceResult<()> {
        let address = input::address("address", address)?;
        self.catch_up().await?;
        let service = self.clone();
        let settings = self.settings();
        let send = async move {
            let sent = service.commit(|tx| password_link::send(tx, &address, &settings.site)).await;
            if let Err(error) = sent
                && (error.is_unavailable() || matches!(error, ServiceError::Refused(_)))
            {
                tracing::warn!("a link for a new password was not sent: {error}");
            }
        };
        self.logins.in_background(client, Box::pin(send));
        Ok(())
    }

    /// Returns the address that such a link is for. The link stays valid.
    pub async fn password_link_address(&self, token: &str) -> ServiceResult<String> {
        self.catch_up().await?;
        self.read(|view| password_link::find(view, token))
    }

    /// Replaces the password of the account that `code` selects, and ends its sessions.
    pub async fn replace_password(
        &self,
        token: &str,
        new: NewPassword<'_>,
        code: &str,
        client: IpAddr,
    ) -> ServiceResult<()> {
        let address = self.password_link_address(token).await?;
        new.check(&address)?;
        let hash = self.hash_password(&address, new.password, client, None).await?;
        // The try counts before the code is looked at, also if that turns out wrong.
        self.commit(|tx| password_link::TRIES.spend(tx, &address)).await?;
        let replaced = self.commit(|tx| {
            for mut person in password_link::accounts(tx, &password_link::find(tx, token)?)? {
                if person.spend_any_code(tx, code)?.is_some() {
                    person.password_hash = Some(hash.clone());
                    person.password_set_at = Some(tx.now());
                    person.save(tx)?;
                    password_link::end(tx, token);
                    session::end_all(tx, &person.subject(), None);
                    let event = Event::new(&person.realm, "Replaced a forgotten password").about(&address);
                    activity::record(tx, ActivityKind::Change, &person.actor(), Some(client), event);
                    return self.tell_person(tx, &person, "A new password was set", Some(client));
                }
            }
            Err(wrong_code("code"))
        });
        replaced.await.map(drop)
    }
}

impl Caller {
    /// Returns the number of the caller's unused recovery codes.
    pub fn recovery_codes_left(&self) -> ServiceResult<usize> {
        Ok(self.read(|view| self.own_person(view))?.recovery_codes.len())
    }

    /// Returns the key for a new second factor. It is the same for as long as session and present factor are.
    pub fn next_second_factor(&self) -> ServiceResult<TotpKey> {
        let session = self.principal.session.as_ref().ok_or(ServiceError::Unauthenticated)?;
        self.read(|view| {
            let seed = format!("{}/{}", session.id, self.own_person(view)?.totp_secret.unwrap_or_default());
            let hash = view.signature("next second factor", seed.as_bytes())?;
            Ok(TotpKey(std::array::from_fn(|at| hash[at])))
        })
    }

    /// Runs `change` on the caller's account once `proof` holds. `words` are those of the activity and the mail.
    pub(super) async fn change_proven<T: Send>(
        &self,
        proof: Proof<'_>,
        words: [&str; 2],
        change: impl Fn(&mut Transaction<'_>, &mut Person) -> ServiceResult<T> + Send + Sync,
    ) -> ServiceResult<T> {
        let address = self.read(|view| self.own_person(view))?.address;
        let client =
            self.client.filter(|_| self.principal.session.is_some()).ok_or(ServiceError::Unauthenticated)?;
        let guess = Pair::new(&address, client);
        let hash = self.service.hash_password(&address, proof.password, client, Some(guess)).await?;
        let changed = self.change(|tx| {
            let mut person = self.own_person(tx)?;
            // An account without a password has shown its identity at the login.
            if person.password_hash.is_some() && !has_password(&person, &hash) {
                return Err(ServiceError::invalid("current_password", "This is not your current password."));
            }
            person.spend_any_code(tx, proof.code)?.ok_or_else(|| wrong_code("current_code"))?;
            let result = change(tx, &mut person)?;
            self.service.tell_person(tx, &person, words[1], self.client)?;
            Ok((result, own_event(&self.principal, words[0])))
        });
        changed.await.inspect(|_| self.service.logins.refund(guess))
    }

    /// Replaces the caller's recovery codes. Returns the new ones, for the only time.
    pub async fn renew_recovery_codes(&self, proof: Proof<'_>) -> ServiceResult<Vec<String>> {
        let words = ["Created new recovery codes", "New recovery codes were created"];
        self.change_proven(proof, words, |tx, person| {
            // An older node's reset would leave them in place.
            require_level(tx, feature_level::ACCOUNTS)?;
            person.renew_recovery_codes(tx)
        })
        .await
    }

    /// Replaces the second factor by [`Caller::next_second_factor`], which `code` proves. Ends all other sessions.
    pub async fn change_second_factor(&self, proof: Proof<'_>, code: &str) -> ServiceResult<()> {
        let key = self.next_second_factor()?.base32();
        let session = self.principal.session.as_ref().map(|it| &*it.id);
        let totp_step = self.read(|view| proven_step(view, &key, code))?;
        self.change_proven(
            proof,
            ["Changed the second factor", "A new second factor was set"],
            |tx, person| {
                person.totp_secret = Some(key.clone());
                person.totp_step = totp_step;
                session::end_all(tx, &person.subject(), session);
                person.save(tx)
            },
        )
        .await
    }
}
