//! Reads and changes the lists of valid recipients.
//!
//! `mailbox load` never joins addresses into one mailbox, even if its file names them as aliases.
//! It and `mailbox remove` need `--force` to remove over a fifth of a list, its catch-all or its
//! last mailbox. A change during a change of leader may be reported as a conflict, and can be
//! repeated. Operators cannot edit a list that a directory feeds.
//!
//! A list from before feature level 21 has no record of when an address such as `ann-marie` left
//! it, which decides what the log of `ann` shows. The list's last change before the upgrade stands
//! in, or the next change if an operator made that one.

use holdfast_base::sync::lock;
use holdfast_cluster::{Fence, LogIndex};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::feature_level;
use holdfast_core::queue::tables::mailboxes::{ListChange, MailboxList};

use super::context::{Operations, postmaster_of};
use super::error::OperationError;

/// The size and version of a domain's mailbox list.
#[derive(Clone, Debug)]
pub struct ListSummary {
    /// The domain, in normal form.
    pub domain: String,
    /// Number of mailboxes.
    pub mailboxes: usize,
    /// True if recipients outside the list are refused.
    pub is_enforced: bool,
    /// The log entry that last changed the list; 0 if there is no list.
    pub changed_by: LogIndex,
}

impl ListSummary {
    fn new(domain: &str, list: Option<&MailboxList>) -> ListSummary {
        ListSummary {
            domain: domain.into(),
            mailboxes: list.map_or(0, MailboxList::len),
            is_enforced: list.is_some_and(|list| list.is_enforced),
            changed_by: list.map_or(LogIndex(0), |list| list.changed_by),
        }
    }
}

impl Operations {
    /// Returns a summary of each list.
    pub fn mailbox_lists(&self) -> Vec<ListSummary> {
        lock(&self.queue)
            .mailbox_lists()
            .iter()
            .map(|(domain, list)| ListSummary::new(domain, Some(list)))
            .collect()
    }

    /// Returns a domain's summary, and its list if it has one.
    ///
    /// # Errors
    /// If `domain` is malformed.
    pub fn mailbox_list(&self, domain: &str) -> Result<(ListSummary, Option<MailboxList>), OperationError> {
        let postmaster = postmaster_of(domain)?;
        let list = lock(&self.queue).mailbox_lists().get(postmaster.domain()).cloned();
        Ok((ListSummary::new(postmaster.domain(), list.as_ref()), list))
    }

    /// Changes a list if entry `only_if` was the last to change it. Returns the new entry's index.
    ///
    /// # Errors
    /// If the list has changed, there is no room, or the change is not committed.
    pub async fn change_mailboxes(
        &self,
        domain: &str,
        change: ListChange,
        only_if: LogIndex,
    ) -> Result<LogIndex, OperationError> {
        let domain = postmaster_of(domain)?.domain().to_string();
        super::aliases::require_own_list(&lock(&self.queue), &domain)?;
        let too_low = OperationError::LevelTooLow("recipient lists");
        // Checked here too: an older leader would append a command it cannot read, and stop.
        if lock(&self.queue).level() < feature_level::MAILBOXES {
            return Err(too_low);
        }
        let command = Command::Mailboxes { domain: domain.clone(), change, only_if };
        let (result, index) = self.propose(command, Fence::Any).await?;
        match result {
            Some(CommandResult::Done) => Ok(index),
            Some(CommandResult::Conflict) => Err(OperationError::Conflict(format!(
                "the mailboxes of {domain} were changed meanwhile: run it again"
            ))),
            Some(CommandResult::NoRoom) => Err(OperationError::Refused(format!(
                "no room: too few nodes have any on their disks, or all lists together have \
                 {} mailboxes; what was added before stays",
                lock(&self.queue).address_usage().1
            ))),
            Some(CommandResult::LevelTooLow) => Err(too_low),
            result => Err(OperationError::Refused(format!("not done: {result:?}"))),
        }
    }
}
