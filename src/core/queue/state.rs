//! Pure. The queue's state, its queries, and the leader's unreplicated bookkeeping. Replicated
//! state changes only in `state_machine.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_cluster::{LogIndex, RowSource, Term};

use super::answer::CommandResult;
use super::backlog::Backlog;
use super::changes::{Change, ChangeFeed};
use super::command::Command;
use super::fleet::LeaderNotes;
use super::hand_offs::HandOffs;
use super::ledger::Ledger;
use super::message::{ClusterTime, Message, MessageId};
use super::message_store::MessageStore;
use super::message_table::{Page, Totals};
use super::observer::{Observer, StatePart};
use super::quarantine::{QuarantineOwner, Usage};
use super::rejected_index::RejectedIndex;
use super::tables::RowTables;
use super::tables::audit::AuditLog;
use super::tables::forks::Forks;
use super::tables::greylist::{GreylistDecision, GreylistKeys};
use super::tables::mailboxes::{self, MailboxList, MailboxLookup};
use super::tables::models::{ModelId, StoredModel};
use super::tables::pauses::{Pauses, RoutePause};
use super::tables::record_partitions::Partition;
use super::tables::records::PanelRecords;
use super::tables::revocations::Revocations;
use super::tables::route_summary::RouteSummary;
use super::tables::routes::{self, RouteEntry};
use super::tables::sending::Sending;
use super::tables::small_tables::SmallTables;
use super::tables::sts_policies::FetchedPolicy;
use super::tables::traffic::Day;
use super::tagged::Tags;
use super::{drill_domain, feature_level};
use crate::smtp::address::Mailbox;

/// The replicated queue, and this node's unreplicated notes about it.
#[derive(Default)]
pub struct Queue {
    pub(crate) messages: MessageStore,
    /// The copies of other clusters' messages. They are never scheduled, and never expire.
    pub(crate) copies: MessageStore,
    pub(crate) tables: SmallTables,
    pub(super) row_tables: RowTables,
    /// The rows of the newest complete checkpoint.
    pub(super) rows: Option<Arc<dyn RowSource>>,
    /// Total bytes of `tables.pieces`.
    pub(crate) piece_bytes: u64,
    pub(super) hand_offs: HandOffs,
    /// Set while this node leads.
    feed: Option<ChangeFeed>,
    /// Leader only, not replicated: messages whose delivery has started in this term.
    pub(super) opened: BTreeSet<MessageId>,
    /// Leader only, not replicated: messages with a proposed withdrawal.
    pub(super) withdrawing: BTreeSet<MessageId>,
    /// Leader only, not replicated: set while new mail could not be placed for want of room.
    pub(super) no_room: bool,
    /// Leader only, not replicated: the size of the records when `no_room` was set.
    pub(super) record_bytes_when_full: usize,
    /// Leader only, not replicated: changes of custody, and the fleet's lease.
    pub(super) fleet_notes: LeaderNotes,
    /// This node only: the size of each owner's quarantine in the other cells, as they last told it.
    pub(super) quarantine_elsewhere: BTreeMap<QuarantineOwner, Usage>,
    /// This node only: finished messages not yet overwritten, by last body. Feeds the mail log.
    pub(super) erasing: BTreeMap<LogIndex, MessageId>,
    /// This node only.
    pub(super) observer: Option<Observer>,
}

impl Queue {
    /// Tells `observer` of all later changes.
    pub fn set_observer(&mut self, observer: Observer) {
        self.observer = Some(observer);
    }

    pub(super) fn tell_observer(&self, part: StatePart) {
        if let Some(observer) = &self.observer {
            observer(part);
        }
    }

    /// The committed cluster time.
    pub fn now(&self) -> ClusterTime {
        self.tables.now
    }

    /// The open hand-offs of former leaders.
    pub fn hand_offs(&self) -> &HandOffs {
        &self.hand_offs
    }

    /// The cluster's feature level; see [`feature_level`].
    pub fn level(&self) -> u8 {
        self.tables.level()
    }

    /// The tags that all members know; see [`tagged`](super::tagged).
    pub fn tags(&self) -> &Tags {
        &self.tables.tags
    }

    /// True if all members can read `command`.
    pub fn allows(&self, command: &Command) -> bool {
        command.required_level() <= self.level() && command.required_tags().is_subset(self.tags())
    }

    /// Returns up to `max` waiting messages after `after`. The whole queue may be larger than memory.
    pub fn page(&self, after: Option<MessageId>, max: usize) -> Page {
        self.messages.waiting().page(after, max)
    }

    /// Returns those of the messages `ids` that are queued.
    pub fn page_of(&self, ids: &[MessageId]) -> Page {
        self.messages.page_of(ids)
    }

    /// Up to `max` ids of waiting messages above `after`, in rising order.
    pub fn ids(&self, after: Option<MessageId>, max: usize) -> Vec<MessageId> {
        self.messages.waiting().ids(after, max)
    }

    /// True if the message is queued, or in quarantine.
    pub fn contains(&self, id: MessageId) -> bool {
        self.messages.contains(id)
    }

    /// Returns a queued message. An unreadable row gives `None`; the node is then shutting down.
    pub fn message(&self, id: MessageId) -> Option<Arc<Message>> {
        self.messages.get(id).unwrap_or_else(|error| {
            tracing::error!(%id, %error, "a message cannot be read");
            None
        })
    }

    /// Number and size of the messages with a pending recipient.
    pub fn totals(&self) -> Totals {
        self.messages.waiting().totals()
    }

    /// The counters of accepted and settled messages; `None` below [`feature_level::LEDGER`].
    pub fn ledger(&self) -> Option<Ledger> {
        let bouncing = self.messages.failures().only_bouncing;
        let quarantined = (self.own_count() - self.totals().messages) as u64 - bouncing;
        self.tables.ledger.map(|ledger| Ledger { quarantined, bounced: ledger.bounced + bouncing, ..ledger })
    }

    /// Number of messages in this node's memory; the others are read on demand.
    pub fn young(&self) -> usize {
        self.messages.waiting().young()
    }

    /// All routes, and the removed ones whose mail is held.
    pub fn routes(&self) -> &BTreeMap<String, RouteEntry> {
        self.row_tables.routes.entries()
    }

    /// Returns what periodic work needs to know of all routes.
    pub fn route_summary(&self) -> &RouteSummary {
        self.row_tables.routes.summary()
    }

    /// Finds the route entry for `domain` and its name: exact, else nearest `.parent`, else `*`.
    pub fn route(&self, domain: &str) -> Option<(&str, &RouteEntry)> {
        // A drill's mail must never follow a wider route to somebody's real server.
        routes::lookup(self.routes(), domain)
            .filter(|(name, _)| *name == domain || !drill_domain::is_reserved(domain))
    }

    /// The operators' pauses.
    pub fn pauses(&self) -> &Pauses {
        &self.tables.pauses
    }

    /// Returns the operator's pause that covers `domain`, with its name. None covers a drill's mail.
    pub fn pause_covering(&self, domain: &str) -> Option<(&str, &RoutePause)> {
        self.tables.pauses.covering(domain).filter(|_| !drill_domain::is_reserved(domain))
    }

    /// The lists of mailboxes, by domain.
    pub fn mailbox_lists(&self) -> &BTreeMap<String, MailboxList> {
        self.row_tables.mailboxes.lists()
    }

    /// Returns the main domain of `domain`, if that is an alias.
    pub fn alias_of(&self, domain: &str) -> Option<&str> {
        self.routes().get(domain)?.alias_of()
    }

    /// Lists the aliases of `main`.
    pub fn aliases_of(&self, main: &str) -> Vec<String> {
        self.row_tables.routes.aliases_of(main)
    }

    /// Returns the list that counts for `domain`: for an alias, that of its main domain.
    pub fn list_for(&self, domain: &str) -> Option<&MailboxList> {
        self.mailbox_lists().get(self.alias_of(domain).unwrap_or(domain))
    }

    /// Looks a mailbox up in the list that counts for its domain.
    pub fn lookup_mailbox(&self, mailbox: &Mailbox) -> MailboxLookup {
        let domain = self.alias_of(mailbox.domain()).unwrap_or(mailbox.domain());
        self.row_tables.mailboxes.lookup(domain, mailbox, || {
            let settings = self.route(mailbox.domain()).and_then(|(_, entry)| entry.route.as_ref());
            settings.map(|settings| settings.subaddress_delimiter).unwrap_or_default()
        })
    }

    /// Returns the name of the listed mailbox that gets the mail for `mailbox`, or else its own name.
    pub fn mailbox_name(&self, mailbox: &Mailbox) -> String {
        let name = mailboxes::name(mailbox.local());
        let settings = self.route(mailbox.domain()).and_then(|(_, entry)| entry.route.as_ref());
        let delimiter = settings.map(|settings| settings.subaddress_delimiter).unwrap_or_default();
        let is_listed = |name: &str| self.list_for(mailbox.domain()).is_some_and(|it| it.has(name));
        match name.split_once(delimiter.characters()) {
            Some((user, _)) if !user.is_empty() && !is_listed(&name) && is_listed(user) => user.into(),
            _ => name,
        }
    }

    /// Returns the entries that hold the pieces of an unfinished message, in order.
    pub fn piece_bodies(&self, id: MessageId) -> Vec<LogIndex> {
        self.tables.pieces.get(&id).map(|pieces| pieces.bodies().collect()).unwrap_or_default()
    }

    /// Decides whether an attempt passes greylisting: it must follow the first by `delay_ms`.
    pub fn check_greylist(&self, attempt: GreylistKeys, delay_ms: u64) -> GreylistDecision {
        if self.level() < feature_level::GREYLIST {
            GreylistDecision::Pass
        } else {
            self.row_tables.greylist.check(self.tables.now, attempt, delay_ms)
        }
    }

    /// Returns a domain's MTA-STS policy, unless it has expired.
    pub fn sts_policy(&self, domain: &str) -> Option<&FetchedPolicy> {
        self.row_tables.policies.get(domain, self.tables.now)
    }

    /// The table of records.
    pub fn records(&self) -> &PanelRecords {
        &self.row_tables.records
    }

    /// Returns the bytes of records that count against a partition's bound, and that bound.
    ///
    /// Below [`PARTITIONS`](super::feature_level::PARTITIONS) these are all records, and their one bound.
    pub fn record_usage(&self, partition: Partition) -> (usize, usize) {
        self.records().usage(partition, self.level())
    }

    /// Returns the number of addresses in all lists, and its bound.
    pub fn address_usage(&self) -> (usize, usize) {
        self.row_tables.mailboxes.usage()
    }

    /// Returns the result of a recent change of records.
    pub fn change_result(&self, id: MessageId) -> Option<CommandResult> {
        self.row_tables.change_results.get(id)
    }

    /// Returns the last day's recipients in a domain with its own route, or else in all domains.
    pub fn traffic(&self, domain: Option<&str>) -> Day {
        self.row_tables.traffic.day(domain, self.tables.now)
    }

    /// Returns the counts and refusals of customers' outgoing mail.
    pub fn sending(&self) -> &Sending {
        &self.row_tables.sending
    }

    /// Returns the pending recipients by domain.
    pub fn backlog(&self) -> &Backlog {
        self.messages.waiting().backlog()
    }

    /// Returns the own recipients that their server has rejected. The backlog lacks them.
    pub fn rejected(&self) -> &RejectedIndex {
        &self.messages.failures().rejected
    }

    /// Returns the size of one domain's rejected and bouncing mail in this cell, or of all.
    pub fn rejected_usage(&self, domain: Option<&str>) -> Usage {
        self.messages.failures().usage(domain) + self.copies.failures().usage(domain)
    }

    /// Counts a domain's pending recipients, rejected or not; `None` if some may be uncounted.
    pub fn pending_count(&self, domain: &str) -> Option<u64> {
        Some(self.backlog().exact_count(domain)? + self.rejected().usage(Some(domain)).items)
    }

    /// Returns the audit log.
    pub fn audit_log(&self) -> &AuditLog {
        &self.row_tables.audit
    }

    /// Returns the learned models that the log has, whole or in part.
    pub fn models(&self) -> &std::collections::BTreeMap<ModelId, StoredModel> {
        &self.row_tables.models.all
    }

    /// Returns what the cluster remembers of forks of its history.
    pub fn forks(&self) -> &Forks {
        &self.row_tables.forks
    }

    /// Returns the revoked operators.
    pub fn revocations(&self) -> &Revocations {
        &self.row_tables.revocations
    }

    /// Starts the change feed when this node becomes leader.
    pub fn begin_change_feed(&mut self) {
        self.feed = Some(ChangeFeed::new(self.messages.waiting(), self.now()));
        self.opened.clear();
    }

    /// Forgets the withdrawals that can no longer succeed, because their messages are older than `term`.
    ///
    /// The others still bar delivery: a leader with slow disks admits them before it begins to deliver.
    pub fn forget_withdrawals_before(&mut self, term: Term) {
        let mut withdrawing = std::mem::take(&mut self.withdrawing);
        withdrawing.retain(|id| self.message(*id).is_none_or(|message| message.accepted.0 == term.0));
        self.withdrawing = withdrawing;
    }

    /// Sets whether the cluster's disks have room for new mail. Applies while this node leads.
    pub fn set_takes_mail(&mut self, takes_mail: bool) {
        if !self.no_room {
            self.record_bytes_when_full = self.records().bytes();
        }
        self.no_room = !takes_mail;
    }

    /// See [`Queue::set_takes_mail`].
    pub fn takes_mail(&self) -> bool {
        !self.no_room
    }

    /// Ends the change feed when this node stops leading.
    pub fn end_change_feed(&mut self) {
        self.no_room = false;
        self.feed = None;
        self.opened.clear();
        self.withdrawing.clear();
    }

    /// Marks a message as being delivered, unless it has left or is being withdrawn. It cannot be
    /// withdrawn for the rest of this term.
    pub fn mark_opened(&mut self, id: MessageId) -> Option<Arc<Message>> {
        if self.feed.is_none() || self.withdrawing.contains(&id) {
            return None;
        }
        let message = self.message(id)?;
        self.opened.insert(id);
        Some(message)
    }

    /// Returns, once, the finished message whose last body `body` has been overwritten.
    pub fn erased(&mut self, body: LogIndex) -> Option<MessageId> {
        self.erasing.remove(&body)
    }

    /// Announces a new message, unless nothing of it is to be delivered.
    pub(crate) fn announce_added(&mut self, message: &Message) {
        if !message.is_set_aside() {
            self.announce(Change::Added(message.id));
        }
    }

    pub(crate) fn announce(&mut self, change: Change) {
        if let Some(feed) = &mut self.feed {
            feed.push(change);
        }
    }

    /// Takes the changes since the last call.
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.feed.as_mut().map(ChangeFeed::take).unwrap_or_default()
    }

    /// True if the feed holds changes.
    pub fn has_changes(&self) -> bool {
        self.feed.as_ref().is_some_and(ChangeFeed::has_changes)
    }

    /// Restarts the scan of the whole queue.
    pub fn restart_scan(&mut self) {
        self.feed.iter_mut().for_each(|feed| feed.restart_scan(self.messages.waiting(), self.tables.now));
    }

    /// Returns the scan's next page of up to `max` messages; `None` once the scan is complete.
    pub fn next_scan_page(&mut self, max: usize) -> Option<Page> {
        self.feed.as_mut()?.next_page(self.messages.waiting(), max)
    }

    /// True if a later page of the current scan covers `id`.
    pub fn scan_will_reach(&self, id: MessageId) -> bool {
        self.feed.as_ref().is_some_and(|feed| feed.scan_will_reach(id))
    }

    /// Announces released recipients to the scheduler. Other recipients keep their retry time.
    pub fn reschedule(&mut self, id: MessageId, recipients: Vec<u16>) {
        if self.messages.contains(id) && !self.scan_will_reach(id) {
            self.announce(Change::Released(id, recipients));
        }
    }
}
