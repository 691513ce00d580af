//! Pure. The credentials, contacts and directories that a reseller leaves with a customer.
//!
//! Through them it could go on sending as the customer, hear of its outages, or change its lists.
//! So they end with the reseller, unless the customer keeps them: its own server may depend on one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::directory::feed::Feed;
use super::directory::runs::Runs;
use super::directory::settings::Directory;
use super::error::ServiceResult;
use super::ids::{CustomerId, ResellerId};
use super::maker::Maker;
use super::notices::contacts::{self, Contacts, WEBHOOK};
use super::notices::webhook;
use super::sending::credential::SendingCredential;
use super::transaction::Transaction;
use super::view::View;

/// The kind of a leftover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LeftoverKind {
    /// A credential for outgoing mail.
    Credential,
    /// An address that gets notifications.
    Contact,
    /// The webhook for notifications.
    Webhook,
    /// A directory that feeds recipient lists.
    Directory,
}

/// Something that the reseller has set up, or whose maker is not on record.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Leftover {
    /// The id of a credential or directory, the address of a contact, or `webhook`.
    pub id: String,
    /// The kind.
    pub kind: LeftoverKind,
    /// The name for people.
    pub name: String,
    /// The person or key that has set it up; null if that is not on record.
    pub made_by: Option<String>,
    /// True if it ends with the reseller unless `keep` names it.
    pub ends: bool,
}

impl Leftover {
    /// Names it with its kind.
    pub fn words(&self) -> String {
        match self.kind {
            LeftoverKind::Credential => format!("the credential \"{}\" ({})", self.name, self.id),
            LeftoverKind::Contact => format!("the contact {}", self.name),
            LeftoverKind::Webhook => format!("the webhook at {}", self.name),
            LeftoverKind::Directory => format!("the directory \"{}\"", self.name),
        }
    }

    /// Deletes it. A directory's lists stay as they are.
    pub fn end(&self, tx: &mut Transaction<'_>, customer: &CustomerId) -> ServiceResult<()> {
        match self.kind {
            LeftoverKind::Credential => {
                tx.get(&SendingCredential::prefix(customer).key(&self.id))?.inspect(|it| it.delete(tx));
                Ok(())
            }
            LeftoverKind::Directory => {
                let directory = tx.get(&Directory::prefix(customer).key(&self.id))?;
                directory.map_or(Ok(()), |it| remove_directory(tx, &it))
            }
            LeftoverKind::Contact | LeftoverKind::Webhook => {
                let mut all = tx.get(&Contacts::key(customer))?.unwrap_or_default();
                all.addresses.retain(|it| *it != self.id);
                all.makers.remove(&self.id);
                if self.kind == LeftoverKind::Webhook {
                    all.webhook = None;
                    webhook::forget(tx, customer);
                }
                tx.put(&Contacts::key(customer), &all)
            }
        }
    }
}

/// Deletes a directory with its feeds and runs.
pub fn remove_directory(tx: &mut Transaction<'_>, directory: &Directory) -> ServiceResult<()> {
    Feed::of(tx, directory)?.iter().for_each(|feed| Feed::end(tx, &directory.customer, &feed.domain));
    tx.delete(&Runs::key(directory));
    tx.delete(&directory.key());
    Ok(())
}

/// Lists what `reseller` would leave with a customer.
pub fn of(view: &View<'_>, customer: &CustomerId, reseller: &ResellerId) -> ServiceResult<Vec<Leftover>> {
    let mut all = Vec::new();
    // Earlier versions noted only whether somebody outside the customer, and without the mark, made it.
    let mut add = |kind, id: &str, name: &str, maker: Option<&Maker>, is_by_outsider: bool| {
        if maker.is_none_or(|it| it.reseller.as_ref() == Some(reseller)) {
            let made_by = maker.map(|it| it.name.clone());
            let ends = maker.is_some() || is_by_outsider;
            all.push(Leftover { id: id.into(), kind, name: name.into(), made_by, ends });
        }
    };
    for it in view.all(&SendingCredential::prefix(customer))? {
        add(LeftoverKind::Credential, it.id.as_str(), &it.name, it.maker.as_ref(), it.is_by_unmarked_staff);
    }
    let Contacts { addresses, webhook, makers, is_by_unmarked_staff, .. } =
        view.get(&Contacts::key(customer))?.unwrap_or_default();
    for address in &addresses {
        add(LeftoverKind::Contact, address, address, makers.get(address), is_by_unmarked_staff);
    }
    if let Some(it) = webhook {
        add(
            LeftoverKind::Webhook,
            WEBHOOK,
            &contacts::origin(&it.url),
            makers.get(WEBHOOK),
            is_by_unmarked_staff,
        );
    }
    for it in view.all(&Directory::prefix(customer))? {
        add(LeftoverKind::Directory, it.id.as_str(), &it.name, it.maker.as_ref(), false);
    }
    Ok(all)
}
