//! Lists, makes and revokes a domain's DKIM keys.

use holdfast_tenancy::dkim_keys::{DkimKey, DkimKeys, KeyState};
use holdfast_tenancy::sending::suspension::Selection;
use holdfast_tenancy::{DomainAccess, Permission, ServiceError, ServiceResult, View, sentence};
use schemars::JsonSchema;
use serde::Serialize;

use crate::customers::caller::Caller;
pub use crate::operations::dkim::KeyReport;

/// A key, and the mail that depends on it.
#[derive(Serialize, JsonSchema)]
pub struct KeyInUse {
    /// The key. DNS is not asked, so `published` is null.
    #[serde(flatten)]
    pub key: KeyReport,
    /// Waiting messages with its signature, which fails once its record is gone. Null if a
    /// datacenter cannot count them.
    pub waiting: Option<usize>,
}

impl Caller {
    /// Lists a domain's keys, oldest first, after a look at their records.
    pub async fn dkim_keys(&self, customer: &str, domain: &str) -> ServiceResult<Vec<KeyReport>> {
        let access = self.look_at_domain(customer, domain, Permission::SendingView, "the DKIM keys").await?;
        Ok(self.service.check_sending(&access.domain).await?.keys)
    }

    /// Makes a key, unless one is pending already. Returns the pending one.
    pub async fn new_dkim_key(&self, customer: &str, domain: &str) -> ServiceResult<KeyReport> {
        let (access, keys) = self.read(|view| self.own_keys(view, customer, domain))?;
        let name = &access.domain.name;
        let record = DkimKeys::of_customer(&access.customer.id, &access.domain.name);
        if let Some(pending) = keys.find(KeyState::Pending) {
            return Ok(KeyReport::of(pending, name, None));
        }
        let key = {
            let _turn = self.service.heavy_work.lock().await;
            self.service.operations.generate_key(record.clone()).await?
        };
        self.change(|tx| {
            let (access, mut keys) = self.own_keys(tx, customer, domain)?;
            keys.add(key.clone()).map_err(|why| ServiceError::Refused(sentence(&why)))?;
            tx.put(&record, &keys)?;
            let pending = keys.find(KeyState::Pending).unwrap_or(&key);
            Ok((
                KeyReport::of(pending, name, None),
                access.event(format!("Made the DKIM key {}", pending.selector)),
            ))
        })
        .await
    }

    /// Reads a key that the caller may revoke, and counts the waiting mail that it has signed.
    pub async fn dkim_key_in_use(
        &self,
        customer: &str,
        domain: &str,
        selector: &str,
    ) -> ServiceResult<KeyInUse> {
        let (access, keys) = self.read(|view| self.own_keys(view, customer, domain))?;
        let key: &DkimKey =
            keys.keys.iter().find(|key| key.selector == selector).ok_or(ServiceError::NotFound)?;
        self.look(access.event("Looked at the DKIM keys")).await?;
        let key = KeyReport::of(key, &access.domain.name, None);
        let _turn = self.service.heavy_work.lock().await;
        let waiting = Box::pin(
            self.service.operations.count_outgoing(Selection::Signed(access.customer.id, key.name.clone())),
        )
        .await;
        Ok(KeyInUse { key, waiting })
    }

    /// Ends all use of a key at once, and deletes its private half.
    pub async fn revoke_dkim_key(&self, customer: &str, domain: &str, selector: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let (access, mut keys) = self.own_keys(tx, customer, domain)?;
            keys.revoke(selector, tx.now()).ok_or(ServiceError::NotFound)?;
            tx.put(&DkimKeys::of_customer(&access.customer.id, &access.domain.name), &keys)?;
            Ok(((), access.event(format!("Revoked the DKIM key {selector}"))))
        })
        .await
    }

    fn own_keys(
        &self,
        view: &View<'_>,
        customer: &str,
        domain: &str,
    ) -> ServiceResult<(DomainAccess, DkimKeys)> {
        let access = self.principal.domain(view, customer, domain, Permission::SendingChange)?;
        self.service.offer(view)?;
        access.require_owner()?;
        let keys = view.get(&DkimKeys::of_customer(&access.customer.id, &access.domain.name))?;
        Ok((access, keys.unwrap_or_default()))
    }
}
