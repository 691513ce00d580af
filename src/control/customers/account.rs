//! The caller's own account: identity, password and sessions, and a mailbox user's mailbox.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_filter::policy::filtered;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::person::Person;
use holdfast_tenancy::session::{self, Session, Subject};
use holdfast_tenancy::throttle::Pair;
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{
    CustomerId, KeyId, Page, PageRequest, Permission, Permissions, ResellerId, Role, ServiceError,
    ServiceResult, Timestamp, View,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::caller::Caller;
use super::login::{NewPassword, has_password, own_event};

/// Digits of a session's hash that serve as its public id.
const SESSION_ID_CHARS: usize = 20;

/// The caller and their present rights.
#[derive(Serialize, JsonSchema)]
pub struct Me {
    /// The caller as the activity names them.
    pub name: String,
    /// The role; for a key, that of its maker.
    pub role: Role,
    /// The customer's id; null for staff and resellers.
    pub customer: Option<CustomerId>,
    /// The customer's name; null for staff and resellers.
    pub customer_name: Option<String>,
    /// The id of the reseller for which the caller works; absent for others.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reseller: Option<ResellerId>,
    /// The permissions.
    pub permissions: Permissions,
    /// The domains to which the caller is limited; null for all.
    pub domains: Option<BTreeSet<String>>,
    /// True for those who see restricted customers.
    pub us_person: bool,
    /// The id of the key.
    pub key: Option<KeyId>,
    /// The end of the key.
    pub expires_at: Option<Timestamp>,
}

/// A browser in which somebody is logged in.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Session")]
pub struct SessionInfo {
    /// The id.
    pub id: String,
    /// The address from which the login came.
    pub client: IpAddr,
    /// The time of the login.
    pub created_at: Timestamp,
    /// The end of the session.
    pub expires_at: Timestamp,
    /// True for the session of this request.
    #[serde(skip)]
    pub is_current: bool,
}

/// The facts that a mailbox user may know.
pub struct OwnMailbox {
    /// The mailbox's address.
    pub address: String,
    /// The name of the customer.
    pub customer_name: String,
    /// True if the domain has a route, so that its mail is accepted.
    pub is_routed: bool,
    /// True if the domain is filtered.
    pub is_filtered: bool,
}

impl Caller {
    /// Describes the caller.
    pub fn me(&self) -> Me {
        let me = &*self.principal;
        Me {
            name: me.actor.name.clone(),
            role: me.role,
            customer: me.realm.customer().cloned(),
            customer_name: me.customer_name.clone(),
            reseller: me.reseller.clone(),
            permissions: me.permissions.iter().copied().collect(),
            domains: me.domains.clone(),
            us_person: me.us_person,
            key: me.key.as_ref().map(|key| key.id.clone()),
            expires_at: me.key.as_ref().map(|key| key.expires_at),
        }
    }

    /// Describes the mailbox of a mailbox user.
    pub fn own_mailbox(&self) -> ServiceResult<OwnMailbox> {
        let me = &*self.principal;
        if me.role != Role::MailboxUser {
            return Err(ServiceError::Forbidden(
                "This page is for mailbox users, who log in by a link.".into(),
            ));
        }
        let is_routed =
            self.read(|view| Ok(me.domains.iter().flatten().any(|it| view.queue().route(it).is_some())))?;
        Ok(OwnMailbox {
            address: me.actor.name.clone(),
            customer_name: me.customer_name.clone().unwrap_or_default(),
            is_routed,
            is_filtered: self.read(|view| {
                Ok(me.domains.iter().flatten().any(|it| filtered(view.queue(), it).is_some()))
            })?,
        })
    }

    /// Replaces the password, and ends all other sessions.
    pub async fn change_password(&self, current: &str, new: NewPassword<'_>) -> ServiceResult<()> {
        let address = self.read(|view| self.own_person(view))?.address;
        let (session, client) =
            self.principal.session.as_ref().zip(self.client).ok_or(ServiceError::Unauthenticated)?;
        new.check(&address)?;
        let guess = Pair::new(&address, client);
        let current_hash = self.service.hash_password(&address, current, client, Some(guess)).await?;
        let new_hash = self.service.hash_password(&address, new.password, client, None).await?;
        let changed = self.change(|tx| {
            let person = self.own_person(tx)?;
            if !has_password(&person, &current_hash) {
                return Err(ServiceError::invalid("current_password", "This is not your current password."));
            }
            let person =
                Person { password_hash: Some(new_hash.clone()), password_set_at: Some(tx.now()), ..person };
            person.save(tx)?;
            self.service.tell_person(tx, &person, "A new password was set", Some(client))?;
            session::end_all(tx, &session.subject, Some(&session.id));
            Ok(((), own_event(&self.principal, "Changed the password")))
        });
        changed.await.inspect(|()| self.service.logins.refund(guess))
    }

    /// Sets the time zone in which the caller's pages show times.
    pub async fn set_zone(&self, typed: &str) -> ServiceResult<()> {
        let set = self.commit(|tx| {
            let person = self.own_person(tx)?;
            let zone = Zone::named(typed)
                .ok_or_else(|| ServiceError::invalid("zone", "Choose a zone from the list."))?;
            Person { zone: Some(zone.name().into()), ..person }.save(tx)
        });
        set.await.map(drop)
    }

    /// Lists the sessions of the caller, or of a key's maker, newest first.
    pub fn sessions(&self, request: &PageRequest) -> ServiceResult<Page<SessionInfo>> {
        let item = |session: Session| {
            let is_current = self.principal.session.as_ref() == Some(&session);
            let id = public_id(&session);
            let Session { client, created_at, expires_at, .. } = session;
            (
                format!("{}{id}", u64::MAX - created_at.0),
                SessionInfo { id, client, created_at, expires_at, is_current },
            )
        };
        let open = self.read(|view| self.open_sessions(view))?.into_iter();
        Page::of(
            open.filter(|session| request.matches(&session.client.to_string())).map(item).collect(),
            request,
        )
    }

    /// Ends one of [`Caller::sessions`].
    pub async fn end_session(&self, id: &str) -> ServiceResult<()> {
        let ended = self.commit(|tx| {
            let session = self.open_sessions(tx)?.into_iter().find(|session| public_id(session) == id);
            let session = session.ok_or(ServiceError::NotFound)?;
            tx.delete(&session.key());
            let text = if self.principal.session.as_ref() == Some(&session) {
                "Logged out".into()
            } else {
                format!("Ended the session from {}", session.client)
            };
            self.record(tx, ActivityKind::Login, own_event(&self.principal, &text));
            Ok(())
        });
        ended.await.map(drop)
    }

    /// Ends all of [`Caller::sessions`], except that of this request.
    pub async fn end_other_sessions(&self) -> ServiceResult<()> {
        let subject = self.session_holder()?;
        let current = self.principal.session.as_ref();
        let text =
            if current.is_some() { "Ended all other sessions" } else { "Ended all sessions of its maker" };
        let ended = self.commit(|tx| {
            session::end_all(tx, &subject, current.map(|session| session.id.as_str()));
            self.record(tx, ActivityKind::Login, own_event(&self.principal, text));
            Ok(())
        });
        ended.await.map(drop)
    }

    /// Ends the session of this request.
    pub async fn log_out(&self) -> ServiceResult<()> {
        self.end_session(&self.principal.session.as_ref().map(public_id).unwrap_or_default()).await
    }

    /// Reads the person who is logged in, or who made the key.
    pub(super) fn own_person(&self, view: &View<'_>) -> ServiceResult<Person> {
        let no_account = || ServiceError::Forbidden("This needs an account with a password.".into());
        view.get(&self.principal.person.as_ref().ok_or_else(no_account)?.key())?
            .ok_or(ServiceError::Unauthenticated)
    }

    /// Returns whose sessions the caller handles. A key must be able to manage its maker.
    fn session_holder(&self) -> ServiceResult<Subject> {
        if let Some(session) = &self.principal.session {
            return Ok(session.subject.clone());
        }
        self.principal.require(Permission::PeopleManage)?;
        let maker = self.principal.person.clone().filter(|maker| maker.realm == self.principal.realm);
        let refusal = || {
            ServiceError::Forbidden(
                "This key was made by staff or a reseller, whose sessions it cannot reach.".into(),
            )
        };
        maker.map(Subject::Person).ok_or_else(refusal)
    }

    fn open_sessions(&self, view: &View<'_>) -> ServiceResult<Vec<Session>> {
        let mut sessions = view.all(&self.session_holder()?.sessions())?;
        sessions.retain(|session| view.now() < session.expires_at);
        Ok(sessions)
    }
}

fn public_id(session: &Session) -> String {
    session.id.chars().take(SESSION_ID_CHARS).collect()
}
