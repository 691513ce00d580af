//! Gathers the [`LastResults`] of watched domains on the leader, and replicates it.
//!
//! No delivery waits for a write. News is written within [`WRITE_INTERVAL`], and a result that only
//! repeats itself once a minute. A leader that dies loses that much. The leaders of a fleet share
//! one record for each domain, which has the newest result of any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_cluster::{Fence, LogIndex, Term};
use holdfast_core::queue::fleet::CLUSTERS_MAX;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::queue::{Message, Queue};
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::last_results::{LastResults, Observation, Outcome, Watch, request_retry};
use holdfast_tenancy::route::LastRouteCheck;
use holdfast_tenancy::test_mail::is_test_mail;
use holdfast_tenancy::tls_memory::TlsHost;
use holdfast_tenancy::{Key, ServiceResult, Timestamp, Transaction, View};

use super::notify::Notifier;
use super::record_change::{self, Written};
use crate::deliver::attempt::AttemptResult;
use crate::deliver::client::transaction_end::Findings;
use crate::deliver::context::DeliveryContext;
use crate::deliver::diagnostic::{Diagnostic, DiagnosticCode};
use crate::deliver::host::next_hop::{NextHop, next_hop_under};

/// Pause between two log entries with last results, for each cell. Every cluster applies those of all cells.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);
/// Time for one of them to commit.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Most domains in one entry, because the queue is locked while it is made.
const WRITTEN_MAX: usize = 100;
/// Time after which an unchanged result is written again.
const REPEAT_S: u64 = 60;
/// Notes from which the written ones are dropped. They are read again when needed.
const NOTES_MAX: usize = 50_000;
/// Most domains with waiting mail that are searched for those that share a dead destination.
const SHARING_MAX: usize = 2000;

/// The last results of one term. Lock order: queue, notes.
#[derive(Default)]
pub(crate) struct LastResultsWriter(Mutex<Notes>);

#[derive(Default)]
struct Notes {
    term: u64,
    by_name: BTreeMap<String, Note>,
    /// Names whose news awaits its write, each with the domain whose mail is then retried.
    unwritten: BTreeMap<String, Option<String>>,
    /// Hosts whose TLS session awaits its write.
    tls_hosts: BTreeSet<TlsHost>,
    /// True while a task runs [`LastResultsWriter::write`].
    is_writing: bool,
}

/// The last results of one watch, ahead of its record.
struct Note {
    last_results: LastResults,
    claim: LogIndex,
    routed_by: LogIndex,
    check_key: Option<Key<LastRouteCheck>>,
    /// The time of the last news.
    news_at: Timestamp,
    /// The version of the record that this note has taken in, or replaces.
    version: LogIndex,
}

impl Notes {
    /// Forgets the notes of earlier terms. Returns false if `term` is past.
    fn enter(&mut self, term: Term) -> bool {
        if term.0 > self.term {
            *self = Notes { term: term.0, is_writing: self.is_writing, ..Notes::default() };
        }
        term.0 == self.term
    }

    fn has_news(&self) -> bool {
        !self.unwritten.is_empty() || !self.tls_hosts.is_empty()
    }

    /// Returns the note of `watch`; `None` for a past term, or if its record is of a newer version.
    fn of(&mut self, queue: &Queue, term: Term, watch: &Watch<'_>) -> Option<&mut Note> {
        if !self.enter(term) {
            return None;
        }
        if self.by_name.get(watch.name).is_none_or(|note| note.claim != watch.claim) {
            if self.by_name.len() >= NOTES_MAX {
                self.by_name.retain(|name, _| self.unwritten.contains_key(name));
            }
            let view = View::new(queue, clock::wall());
            let last_results = watch.last_results(&view).ok()?;
            let check_key = watch.check_key(&view).ok()?;
            let claim = watch.claim;
            let routed_by = watch.routed_by;
            let news_at = last_results.at;
            let note = Note {
                last_results,
                claim,
                routed_by,
                check_key,
                news_at,
                version: watch.evidence_version(queue),
            };
            self.by_name.insert(watch.name.into(), note);
        }
        let note = self.by_name.get_mut(watch.name)?;
        if std::mem::replace(&mut note.routed_by, watch.routed_by) != watch.routed_by {
            note.last_results = watch.adopt(std::mem::take(&mut note.last_results));
        }
        Some(note)
    }

    /// Drops a note whose record another cluster's leader may have written since.
    fn drop_if_outdated(&mut self, queue: &Queue, watch: &Watch<'_>) {
        let is_outdated = |note: &Note| note.version != watch.evidence_version(queue);
        if queue.fleet().is_some()
            && !self.unwritten.contains_key(watch.name)
            && self.by_name.get(watch.name).is_some_and(is_outdated)
        {
            self.by_name.remove(watch.name);
        }
    }

    /// Returns true if the caller must start the task that writes.
    fn needs_writer(&mut self) -> bool {
        self.has_news() && !std::mem::replace(&mut self.is_writing, true)
    }
}

/// The origin of results.
pub(crate) struct Observer<'a> {
    pub(crate) node: u64,
    pub(crate) term: Term,
    pub(crate) next_hop: &'a NextHop,
}

impl Observer<'_> {
    /// Returns the watch of `domain`, unless its mail now goes elsewhere.
    fn watch<'q>(&self, queue: &'q Queue, domain: &'q str) -> Option<Watch<'q>> {
        let tls = self.next_hop.tls_request;
        let present = |watch: &Watch<'_>| next_hop_under(Some(watch.route), domain, tls);
        Watch::of(queue, domain).filter(|watch| present(watch).destination == self.next_hop.destination)
    }
}

impl LastResultsWriter {
    /// Returns the addresses that the server of `watch` took before.
    pub(crate) fn taken(&self, queue: &Queue, term: Term, watch: &Watch<'_>) -> Vec<Mailbox> {
        let mut notes = lock(&self.0);
        notes.drop_if_outdated(queue, watch);
        let Some(note) = notes.of(queue, term, watch) else { return Vec::new() };
        watch.taken(&View::new(queue, clock::wall()), &note.last_results).unwrap_or_default()
    }

    /// Notes that a route's host has done TLS. Returns true if [`LastResultsWriter::write`] must be started.
    pub(super) fn add_tls_host(&self, queue: &Queue, term: Term, host: TlsHost) -> bool {
        let mut notes = lock(&self.0);
        if host.is_news(queue, clock::wall().into()) && notes.enter(term) {
            notes.tls_hosts.insert(host);
        }
        notes.needs_writer()
    }

    /// Notes the results of a transaction. Returns true if [`LastResultsWriter::write`] must be started.
    pub(super) fn add_transaction(
        &self,
        queue: &Queue,
        by: &Observer<'_>,
        message: &Message,
        results: &[AttemptResult],
        findings: &Findings,
    ) -> bool {
        let is_delivered = |result: &&AttemptResult| result.status == DeliveryStatus::Delivered;
        let mut needs_writer = false;
        // A delivery comes last, because it outweighs the other recipients' failures.
        for result in results.iter().filter(|it| !is_delivered(it)).chain(results.iter().filter(is_delivered))
        {
            let to = &message.envelope.recipients[result.recipient as usize].address;
            let Some((watch, outcome)) = by.watch(queue, to.domain()).zip(outcome_of(result, findings))
            else {
                continue;
            };
            let seen = Observation { outcome, reply: &result.diagnostic.text, recipient: Some(to) };
            let is_test = is_test_mail(queue, to.domain(), message);
            needs_writer |= self.add(queue, by, &watch, seen, is_test);
        }
        needs_writer
    }

    /// Notes a failed connection for `domain`, and for the others whose mail waits for that host.
    /// Returns true if [`LastResultsWriter::write`] must be started.
    pub(super) fn add_outage(
        &self,
        queue: &Queue,
        by: &Observer<'_>,
        domain: &str,
        why: &Diagnostic,
    ) -> bool {
        let seen = Observation { outcome: Outcome::of_failure(&why.text), reply: &why.text, recipient: None };
        let hosts_of = |name: &str| Some(&queue.route(name)?.1.route.as_ref()?.hosts);
        let shared = hosts_of(domain).filter(|hosts| !hosts.is_empty() && !by.next_hop.guarded);
        let others = queue.backlog().domains().take(shared.map_or(0, |_| SHARING_MAX)).map(|(name, _)| name);
        let all: BTreeSet<&str> = others.filter(|name| hosts_of(name) == shared).chain([domain]).collect();
        let mut needs_writer = false;
        for watch in all.into_iter().filter_map(|name| by.watch(queue, name)) {
            needs_writer |= self.add(queue, by, &watch, seen, false);
        }
        needs_writer
    }

    fn add(
        &self,
        queue: &Queue,
        by: &Observer<'_>,
        watch: &Watch<'_>,
        seen: Observation<'_>,
        is_test: bool,
    ) -> bool {
        let (mut notes, now) = (lock(&self.0), Timestamp::from(clock::wall()));
        let is_shared = queue.fleet().is_some();
        notes.drop_if_outdated(queue, watch);
        let Some(note) = notes.of(queue, by.term, watch) else { return false };
        let gist =
            |it: &LastResults| (it.outcome, it.rejections, it.taken.len(), (!is_shared).then_some(it.node));
        let before = gist(&note.last_results);
        let reply_before = note.last_results.reply.clone();
        note.last_results.add(seen, now, by.node);
        let is_delivered = seen.outcome == Outcome::Delivered;
        let is_repaired = is_delivered && (is_test || before.0 == Some(Outcome::Refused));
        let is_news = is_repaired
            || gist(&note.last_results) != before
            || !is_delivered && note.last_results.reply.get(..9) != reply_before.get(..9)
            || now.0.abs_diff(note.news_at.0) >= REPEAT_S
            || note.check_key.as_ref().is_some_and(|check| watch.is_checked_since(queue, check));
        if is_news {
            note.news_at = now;
            let retried = notes.unwritten.entry(watch.name.into()).or_default();
            if is_repaired {
                *retried = seen.recipient.map(|to| to.domain().into());
            }
        }
        notes.needs_writer()
    }

    /// Replicates the news, until there is none or this node no longer leads.
    pub(super) async fn write(&self, context: &DeliveryContext, notifier: &Notifier) {
        loop {
            let (term, batch, hosts) = {
                let mut notes = lock(&self.0);
                if context.cluster.leading() != Some(Term(notes.term)) {
                    notes.unwritten.clear();
                    notes.tls_hosts.clear();
                }
                if !notes.has_news() {
                    notes.is_writing = false;
                    return;
                }
                let batch: Vec<_> =
                    std::iter::from_fn(|| notes.unwritten.pop_first()).take(WRITTEN_MAX).collect();
                let hosts =
                    Vec::from_iter(std::iter::from_fn(|| notes.tls_hosts.pop_first()).take(WRITTEN_MAX));
                (Term(notes.term), batch, hosts)
            };
            let id = notifier.new_id();
            let prepared = record_change::prepare(context, id, &mut |tx| {
                hosts.iter().for_each(|host| host.save(tx));
                self.save(tx, term, &batch)
            });
            if let Some(change) = prepared {
                let fence = Fence::Term(term);
                let deadline = clock::after(WRITE_TIMEOUT);
                if record_change::commit(context, change, fence, deadline).await != Written::Done {
                    let mut notes = lock(&self.0);
                    notes.tls_hosts.extend(hosts);
                    for (name, retried) in batch {
                        let pending = notes.unwritten.entry(name).or_default();
                        *pending = pending.take().or(retried);
                    }
                }
            }
            let clusters = lock(&context.queue).fleet().map_or(0, |fleet| fleet.others_delivering().count());
            tokio::time::sleep(WRITE_INTERVAL * (1 + clusters / CLUSTERS_MAX) as u32).await;
        }
    }

    fn save(
        &self,
        tx: &mut Transaction<'_>,
        term: Term,
        batch: &[(String, Option<String>)],
    ) -> ServiceResult<()> {
        let queue = tx.queue();
        let mut notes = lock(&self.0);
        for (name, retried) in batch {
            let Some(watch) = Watch::of(queue, name) else { continue };
            if let Some(note) = notes.of(queue, term, &watch) {
                note.version = watch.evidence_version(queue);
                note.last_results.save(tx, name)?;
                retried.iter().for_each(|domain| request_retry(tx, domain));
            }
        }
        Ok(())
    }
}

/// Returns what a result tells about the server; `None` if this node caused it.
fn outcome_of(result: &AttemptResult, findings: &Findings) -> Option<Outcome> {
    let code = result.diagnostic.code;
    Some(match result.status {
        DeliveryStatus::Delivered => Outcome::Delivered,
        DeliveryStatus::Failed | DeliveryStatus::Kept if findings.took_recipient => Outcome::RejectedContent,
        DeliveryStatus::Failed | DeliveryStatus::Kept => Outcome::Rejected,
        DeliveryStatus::Deferred if code.is_local_fault() => return None,
        DeliveryStatus::Deferred if findings.refuses_all || code == DiagnosticCode::Reply(530) => {
            Outcome::Refused
        }
        DeliveryStatus::Deferred => Outcome::Deferred,
        DeliveryStatus::Expired | DeliveryStatus::Removed | DeliveryStatus::Delayed => return None,
    })
}
