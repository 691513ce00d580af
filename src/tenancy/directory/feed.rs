//! Pure. The link of a proven domain to the one directory that feeds its list.

use std::collections::BTreeSet;

use holdfast_core::queue::Queue;
use holdfast_core::queue::tables::mailboxes::address;
use serde::{Deserialize, Serialize};

use super::result::FeedResult;
use super::settings::Directory;
use crate::domain::Owner;
use crate::kind::Kind;
use crate::mailboxes::{Edit, Mode, Planned, Source};
use crate::{CustomerId, DirectoryId, Key, Prefix, ServiceError, ServiceResult, Transaction, View};

/// Most always accepted names of one domain.
pub const ALWAYS_MAX: usize = 400;

/// A domain's link to a directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Feed {
    /// The domain.
    pub domain: String,
    /// The directory.
    pub directory: DirectoryId,
    /// True once a person has confirmed a preview. Until then no run changes the list.
    pub is_confirmed: bool,
    /// True from a change of the search until a run is wholly applied. Any removal then needs a person.
    #[serde(default)]
    pub holds_removals: bool,
    /// The names that the list has whatever the directory says.
    pub always: BTreeSet<String>,
}

impl Feed {
    /// Returns the list of a customer's feeds, by domain.
    pub fn prefix(customer: &CustomerId) -> Prefix<Feed> {
        Prefix::new(Kind::Feed, &format!("{customer}/"))
    }

    /// Returns the key of a domain's feed.
    pub fn key(customer: &CustomerId, domain: &str) -> Key<Feed> {
        Self::prefix(customer).key(domain)
    }

    /// Reads the feeds of a directory.
    pub fn of(view: &View<'_>, directory: &Directory) -> ServiceResult<Vec<Feed>> {
        Ok(view
            .all(&Self::prefix(&directory.customer))?
            .into_iter()
            .filter(|it| it.directory == directory.id)
            .collect())
    }

    /// Reads the feed of a domain, whoever owns it.
    pub fn of_domain(queue: &Queue, domain: &str) -> Option<Feed> {
        let view = View::new(queue, Default::default());
        view.peek(&Self::key(&view.peek(&Owner::key(domain)).ok()??.customer, domain)).ok()?
    }

    /// Ends a domain's feed. Its list stays.
    pub fn end(tx: &mut Transaction<'_>, customer: &CustomerId, domain: &str) {
        tx.delete(&Self::key(customer, domain));
        tx.delete(&FeedResult::key(customer, domain));
    }

    /// Returns the refusal of a change to the whole list.
    pub fn refusal(&self) -> ServiceError {
        ServiceError::Refused(format!(
            "A directory feeds the list of {}, and would undo this. Add single addresses by hand, or take the domain \
             out of the directory first.",
            self.domain
        ))
    }

    /// Returns the feed after a change by hand, which concerns the always accepted names.
    pub fn edited(
        &self,
        edit: &Edit,
        planned: &Planned,
        is_listed: &dyn Fn(&str) -> bool,
    ) -> ServiceResult<Feed> {
        let always = match (edit.mode, &edit.source) {
            (Mode::Replace, _) | (_, Source::File(..)) => return Err(self.refusal()),
            (Mode::Add, _) => &self.always | planned.names(),
            (Mode::Remove, _) => {
                match planned.names().difference(&self.always).find(|name| is_listed(name)) {
                    Some(name) => {
                        let address = address(name, &self.domain);
                        return Err(ServiceError::Refused(format!(
                            "{address} comes from your directory. Remove it there, and sync."
                        )));
                    }
                    None => &self.always - planned.names(),
                }
            }
        };
        let feed = Feed { always, ..self.clone() };
        feed.check(edit.field).map(|()| feed)
    }

    /// Checks the bound on always accepted names.
    pub fn check(&self, field: &str) -> ServiceResult<()> {
        let fault = || {
            format!(
                "{} can have {ALWAYS_MAX} always accepted addresses. Put the others into your directory.",
                self.domain
            )
        };
        (self.always.len() <= ALWAYS_MAX).ok_or_else(|| ServiceError::invalid(field, fault()))
    }
}
