//! An authenticated caller, and the ways in which operations read, change and record for one.

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use holdfast_tenancy::activity::{self, ActivityKind};
use holdfast_tenancy::api_key::{ApiKey, KeyUse};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::session::Session;
use holdfast_tenancy::{
    Credential, CustomerId, DomainAccess, Event, Permission, Principal, ServiceError, ServiceResult,
    Transaction, View, input, sent_forms,
};

use super::context::Service;
use crate::operations::records::Committed;

/// The author of one request.
#[derive(Clone)]
pub struct Caller {
    pub(super) service: Arc<Service>,
    pub(super) principal: Arc<Principal>,
    /// The address from which the request came; `None` on the operators' port.
    pub(super) client: Option<IpAddr>,
    credential: Credential,
    /// True if this node could not confirm that its records are current.
    pub(super) is_stale: bool,
    /// The id of the form that the caller is sending, if it must take effect only once.
    form: Option<String>,
}

impl Service {
    /// Brings this node up to date, and returns the holder of a session cookie.
    pub async fn session_caller(self: &Arc<Self>, cookie: &str, client: IpAddr) -> ServiceResult<Caller> {
        self.catch_up().await?;
        self.stale_session_caller(cookie, client)
    }

    /// Returns the holder of a session cookie as this node last knew them. Needs no quorum.
    pub(super) fn stale_session_caller(
        self: &Arc<Self>,
        cookie: &str,
        client: IpAddr,
    ) -> ServiceResult<Caller> {
        self.caller(Credential::Session(Session::key_of_cookie(cookie)), Some(client))
    }

    /// Brings this node up to date, and returns the holder of the API key `hf_ID_SECRET`.
    pub async fn key_caller(self: &Arc<Self>, token: &str, client: IpAddr) -> ServiceResult<Caller> {
        self.catch_up().await?;
        let key = self.read(|view| ApiKey::find(view, token))?.ok_or(ServiceError::Unauthenticated)?;
        let caller = self.caller(Credential::Key(ApiKey::key(&key.realm, &key.id)), Some(client))?;
        if !key.admits(client) {
            caller.record_refusal("a request from outside the key's networks").await;
            return Err(ServiceError::Forbidden(format!("This key may not be used from {client}.")));
        }
        self.note_use(key, client);
        Ok(caller)
    }

    /// Writes the use of a key, unless a recent one is noted. The request does not wait for that.
    fn note_use(self: &Arc<Self>, key: ApiKey, client: IpAddr) {
        let is_due = move |view: &View<'_>, key: &ApiKey| {
            Ok(view.peek(&key.use_key())?.is_none_or(|last| last.at.plus(KeyUse::PRECISION_S) <= view.now()))
        };
        if self.read(|view| is_due(view, &key)) == Ok(true) {
            let service = self.clone();
            let note = async move {
                let noted = service.commit(|tx| {
                    if is_due(tx, &key)? && tx.get(&ApiKey::key(&key.realm, &key.id))?.is_some() {
                        tx.put(&key.use_key(), &KeyUse { at: tx.now(), client })
                    } else {
                        Ok(())
                    }
                });
                // The next request tries again.
                drop(noted.await);
            };
            self.logins.in_background(client, Box::pin(note));
        }
    }

    /// Returns the operator `name`, whom the operators' port has authorised, as a marked superuser.
    pub async fn operator_caller(self: &Arc<Self>, name: &str) -> ServiceResult<Caller> {
        self.catch_up().await?;
        self.caller(Credential::Operator(name.into()), None)
    }

    pub(super) fn caller(
        self: &Arc<Self>,
        credential: Credential,
        client: Option<IpAddr>,
    ) -> ServiceResult<Caller> {
        let principal = Arc::new(self.read(|view| Principal::resolve(view, &credential))?);
        Ok(Caller { service: self.clone(), principal, client, credential, is_stale: false, form: None })
    }
}

impl Caller {
    /// Returns the caller's identity and rights, from which pages choose what they offer.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Returns the caller as the sender of the form `id`, if that is not empty. A change then fails
    /// with [`ServiceError::Changed`] if the form has made one before.
    pub fn sending(&self, id: &str) -> Caller {
        Caller { form: (!id.is_empty()).then(|| id.into()), ..self.clone() }
    }

    /// Returns a customer that the caller sees, for headings and navigation. Records no look.
    pub fn visible_customer(&self, id: &str) -> ServiceResult<Customer> {
        self.read(|view| self.principal.visible_customer(view, id))
    }

    /// Finds a customer that the caller sees by its id, or by a domain that it owns.
    pub fn customer_named(&self, typed: &str) -> ServiceResult<CustomerId> {
        let domain = input::domain("customer", typed).unwrap_or_default();
        let owner = self.read(|view| view.get(&Owner::key(&domain)))?;
        Ok(self.visible_customer(owner.as_ref().map_or(typed.trim(), |it| it.customer.as_str()))?.id)
    }

    /// True if the caller has `permission` at the customer `id`.
    pub fn may(&self, id: &str, permission: Permission) -> bool {
        self.require(id, permission).is_ok()
    }

    /// Refuses unless the caller has `permission` at the customer `id`.
    pub fn require(&self, id: &str, permission: Permission) -> ServiceResult<()> {
        self.read(|view| self.principal.customer(view, id, permission)).map(drop)
    }

    /// Runs `read` while the queue is locked. It begins with a check by the principal.
    pub(super) fn read<T>(&self, read: impl FnOnce(&View<'_>) -> ServiceResult<T>) -> ServiceResult<T> {
        self.service.read(|view| {
            let result = read(view);
            self.log_work(view);
            result
        })
    }

    fn log_work(&self, view: &View<'_>) {
        tracing::debug!("{} touched {} records", self.principal.actor.name, view.touched());
    }

    /// Commits `step` together with the activity entry that it returns.
    pub(super) async fn change<T: Send>(
        &self,
        mut step: impl FnMut(&mut Transaction<'_>) -> ServiceResult<(T, Event)> + Send,
    ) -> ServiceResult<T> {
        let recorded = self.commit(|tx| {
            if let Some((session, form)) = self.principal.session.as_ref().zip(self.form.as_ref()) {
                sent_forms::add(tx, session, form)?;
            }
            let (value, event) = step(tx)?;
            self.record(tx, ActivityKind::Change, event);
            Ok(value)
        });
        Ok(recorded.await?.0)
    }

    /// Commits `step`, provided that the caller's rights are still the same. Records no activity.
    pub(super) async fn commit<T: Send>(
        &self,
        mut step: impl FnMut(&mut Transaction<'_>) -> ServiceResult<T> + Send,
    ) -> ServiceResult<(T, Option<Committed>)> {
        let checked = self.service.commit(|tx| {
            self.confirm_rights(tx)?;
            let result = step(tx);
            self.log_work(tx);
            result
        });
        checked.await
    }

    /// Reads the caller's records again, which makes them conditions of the commit.
    fn confirm_rights(&self, view: &View<'_>) -> ServiceResult<()> {
        let customer_name = self.principal.customer_name.clone();
        let present = Principal { customer_name, ..Principal::resolve(view, &self.credential)? };
        if present == *self.principal {
            Ok(())
        } else {
            Err(ServiceError::Forbidden("Your rights have just changed. Try again.".into()))
        }
    }

    /// Adds an activity entry in the caller's name. Returns false if the same look is recorded already.
    pub(super) fn record(&self, tx: &mut Transaction<'_>, kind: ActivityKind, event: Event) -> bool {
        activity::record(tx, kind, &self.principal.actor, self.client, event)
    }

    fn commit_entry(&self, kind: ActivityKind, event: Event) -> BoxFuture<'_, ServiceResult<()>> {
        Box::pin(async move {
            let entry = self.service.commit(|tx| {
                self.record(tx, kind, event.clone());
                Ok(())
            });
            entry.await.map(drop)
        })
    }

    /// Records a look, once an hour. Staff and resellers see nothing of a customer unless that succeeds.
    pub(super) async fn look(&self, event: Event) -> ServiceResult<()> {
        let is_required = self.principal.actor.is_provider() && event.concerns_customer();
        let recorded = self.commit_entry(ActivityKind::Look, event).await;
        if is_required { recorded } else { Ok(()) }
    }

    /// Records a look at a message, once an hour. Nobody sees it unless that succeeds.
    pub(super) async fn required_look(&self, event: Event) -> ServiceResult<()> {
        self.commit_entry(ActivityKind::Look, event).await
    }

    /// Checks `permission` on a claim, and records that the caller "Looked at `what`".
    pub(super) async fn look_at_domain(
        &self,
        customer: &str,
        domain: &str,
        permission: Permission,
        what: &str,
    ) -> ServiceResult<DomainAccess> {
        let access = self.read(|view| self.principal.domain(view, customer, domain, permission))?;
        self.look(access.event(format!("Looked at {what}"))).await?;
        Ok(access)
    }

    /// Records in the caller's own realm that `request` was forbidden or not found.
    ///
    /// `request` is the method and the route's pattern. A real path could name a hidden customer.
    pub async fn record_refusal(&self, request: &str) {
        let event = Event::new(&self.principal.realm, format!("Was refused {request}"));
        if let Err(error) = self.commit_entry(ActivityKind::Refusal, event).await {
            tracing::warn!("a refusal of {:?} was not recorded: {error}", self.principal.actor.name);
        }
    }
}
