//! The operations on lists of mailboxes.

use holdfast_base::tls::operator::Role;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::tables::mailboxes::{ListChange, MailboxList};
use holdfast_tenancy::activity::Topic;
use serde::{Deserialize, Serialize};

use super::answers::mailboxes::{ListChanged, ListItem};
use super::endings::{Endings, ListNames};
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::{Scope, changes};

/// Mailbox names in one item.
pub(super) const NAMES_PER_ITEM: usize = 1000;

/// Lists the summaries of all lists, or the summary and the names of one.
///
/// The primary answers, because a change must name the version that the primary has.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ListMailboxes {
    /// The domain whose mailboxes to list.
    pub domain: Option<String>,
}

impl Operation for ListMailboxes {
    type Answer = ListItem;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::PrimarysLeader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let Some(domain) = self.domain else {
            for summary in context.operations.mailbox_lists() {
                answer.send(ListItem::Summary(summary.into())).await?;
            }
            return Ok(());
        };
        let (summary, list) = context.operations.mailbox_list(&domain)?;
        answer.send(ListItem::Summary(summary.into())).await?;
        let names: Vec<&str> = list.iter().flat_map(MailboxList::names).collect();
        for names in names.chunks(NAMES_PER_ITEM) {
            answer.send(ListItem::Names { names: names.iter().map(ToString::to_string).collect() }).await?;
        }
        Ok(())
    }
}

/// Changes a list of mailboxes.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ChangeMailboxes {
    /// Its domain.
    pub domain: String,
    /// The change.
    pub change: ListChange,
    /// The log entry that changed it last; 0 if there is to be no list yet.
    pub only_if: u64,
}

impl Operation for ChangeMailboxes {
    type Answer = ListChanged;

    fn policy(&self) -> Policy {
        let domain = &self.domain;
        let action = match &self.change {
            ListChange::Add(names) => format!("mailbox add {} at {domain}", names.len()),
            ListChange::Remove(names) => format!("mailbox remove {} at {domain}", names.len()),
            ListChange::Enforce => format!("mailbox enforce {domain}"),
            ListChange::Drop => format!("mailbox drop {domain}"),
        };
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::PrimarysLeader,
            audit: Some(Audit::new(Scope::Quorum, action)),
            activity: Activity::of(domain, list_words(self.change == ListChange::Drop), Topic::Mailboxes),
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let ChangeMailboxes { domain, change, only_if } = self;
        let operations = context.operations;
        let names: Option<ListNames<'_>> = match &change {
            ListChange::Add(names) => Some((&domain, names, &[])),
            ListChange::Remove(names) => Some((&domain, &[], names)),
            ListChange::Drop => Some((&domain, &[], &[])),
            ListChange::Enforce => None,
        };
        let endings = Endings::prepare(context.service, &[], names.as_slice()).await?;
        let was = operations.audited_list_size(&domain).await?;
        let index = operations.change_mailboxes(&domain, change, LogIndex(only_if)).await?;
        let now = operations.audited_list_size(&domain).await.ok();
        context.record(now.map(|now| changes::mailboxes(&domain, &was, &now)));
        answer.end(ListChanged { changed_by: index.0 }).await?;
        endings.finish(context.service).await
    }
}

/// Words a change of a list for the customer.
pub(super) fn list_words(is_dropped: bool) -> &'static str {
    if is_dropped { "Removed the recipient list" } else { "Changed the recipient list" }
}
