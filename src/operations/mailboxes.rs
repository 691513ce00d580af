//! What operators do to lists of mailboxes.

use holdfast_cluster::{Fence, LogIndex};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::admin::api::RequestError;
use crate::admin::server::{Operations, failed};
use crate::queue::command::{Command, CommandResult};
use crate::queue::feature_level;
use crate::queue::tables::mailboxes::{ListChange, MAILBOXES_MAX, MailboxList};
use crate::smtp::address::Mailbox;
use crate::sync::lock;

/// Names in one line of an answer.
const NAMES_STEP: usize = 1000;

/// A domain as recipients have it.
fn folded(domain: &str) -> Result<String, RequestError> {
    let mailbox = Mailbox::parse_international(&format!("postmaster@{domain}"));
    mailbox.map(|mailbox| mailbox.domain().into()).map_err(|_| failed(&format!("`{domain}` is no domain")))
}

fn summary(domain: &str, list: Option<&MailboxList>) -> Value {
    json!({
        "domain": domain, "mailboxes": list.map_or(0, MailboxList::len), "enforced": list.is_some_and(|list| list.is_enforced),
        "changed_by": list.map_or(0, |list| list.changed_by.0),
    })
}

impl Operations {
    /// Tells of all lists, or of one and what is in it.
    pub(crate) async fn list_mailboxes(
        &self,
        domain: Option<String>,
        tell: &mpsc::Sender<Value>,
    ) -> Result<(), RequestError> {
        let gone = |_| failed("the operator has gone");
        let Some(domain) = domain else {
            let lists: Vec<Value> = {
                let queue = lock(&self.queue);
                queue.lists().iter().map(|(domain, list)| summary(domain, Some(list))).collect()
            };
            for list in lists {
                tell.send(list).await.map_err(gone)?;
            }
            return Ok(());
        };
        let domain = folded(&domain)?;
        let list = lock(&self.queue).lists().get(&domain).cloned();
        tell.send(summary(&domain, list.as_ref())).await.map_err(gone)?;
        let names: Vec<&str> = list.iter().flat_map(MailboxList::names).collect();
        for names in names.chunks(NAMES_STEP) {
            tell.send(json!({ "names": names })).await.map_err(gone)?;
        }
        Ok(())
    }

    /// Changes a list if it is still what the operator saw. The entry that changed it.
    pub(crate) async fn change_mailboxes(
        &self,
        domain: &str,
        change: ListChange,
        only_if: LogIndex,
    ) -> Result<Value, RequestError> {
        let domain = folded(domain)?;
        let too_low = || {
            failed(
                "lists of mailboxes need a version that not every node of the cluster runs yet: upgrade the others first, and wait some \
                 seconds",
            )
        };
        // Not left to the leader: an older one would take what it cannot read, and stop.
        if lock(&self.queue).level() < feature_level::MAILBOXES {
            return Err(too_low());
        }
        let (answer, at) =
            self.propose(Command::Mailboxes { domain: domain.clone(), change, only_if }, Fence::Any).await?;
        match answer {
            Some(CommandResult::Done) => Ok(json!({ "changed_by": at.0 })),
            Some(CommandResult::Conflict) => {
                Err(failed(&format!("the mailboxes of {domain} were changed meanwhile: run it again")))
            }
            Some(CommandResult::NoRoom) => Err(failed(&format!(
                "no room: too few nodes have any on their disks, or all lists together have {MAILBOXES_MAX} mailboxes; what was added before stays"
            ))),
            Some(CommandResult::LevelTooLow) => Err(too_low()),
            answer => Err(failed(&format!("not done: {answer:?}"))),
        }
    }
}
