//! The life events that an operator's change of routes and lists causes: aliases and mailboxes end.

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_tenancy::import::address;

use crate::customers::Service;
use crate::operations::error::OperationError;

/// A domain as it was typed, with the names that enter its list and those that leave it.
pub(super) type ListNames<'a> = (&'a str, &'a [String], &'a [String]);

/// What a change may end.
pub(super) struct Endings {
    /// Aliases, with their main domains.
    aliases: Vec<(QuarantineOwner, QuarantineOwner)>,
    /// Domains whose list may change, with the names that leave it.
    mailboxes: Vec<(String, Vec<String>)>,
}

impl Endings {
    /// Takes the steps that must precede a change of `routes` and `lists`.
    pub(super) async fn prepare(
        service: &Service,
        routes: &[&str],
        lists: &[ListNames<'_>],
    ) -> Result<Endings, OperationError> {
        let mut mailboxes = Vec::new();
        for &(typed, added, removed) in lists {
            let Ok(domain) = address::domain(typed) else { continue };
            service
                .before_changing(&domain, added, removed)
                .await
                .map_err(|why| OperationError::Unavailable(why.to_string()))?;
            mailboxes.push((domain, removed.to_vec()));
        }
        let routes = Vec::from_iter(routes.iter().filter_map(|typed| address::domain(typed).ok()));
        Ok(Endings { aliases: service.aliases_among(routes.iter()), mailboxes })
    }

    /// Takes the steps that follow a change that has succeeded.
    pub(super) async fn finish(self, service: &Service) -> Result<(), OperationError> {
        for (domain, names) in &self.mailboxes {
            service.after_dropping(domain).await.map_err(|why| {
                OperationError::Incomplete(format!(
                    "the list is deleted, but further addresses lack their mailboxes' blocks ({why}); the next list gives them those"
                ))
            })?;
            service.after_removing(domain, names).await.map_err(|why| {
                OperationError::Incomplete(format!(
                    "the mailboxes are removed, but the links in their groups' digests may still work ({why}); set those groups' managers again"
                ))
            })?;
        }
        service.after_ending(&self.aliases).await.map_err(|why| {
            OperationError::Incomplete(format!(
                "the alias has ended, but lacks some rights and senders of its main domain ({why}); make it an alias and end that again"
            ))
        })
    }
}
