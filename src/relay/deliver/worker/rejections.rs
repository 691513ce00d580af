//! Keeps mail from bouncing while a watched host refuses us altogether, or has just been repaired.
//!
//! A route's hosts are watched, unless it has `--wait-if-refused false`. The addresses that
//! they have accepted are replicated, so a new leader knows them. Under `.parent` or `*` the option
//! needs `--to`, and all domains of the route share the addresses.
//!
//! Two kinds of rejection are retried before they bounce:
//!
//! - One that the probe does not repeat bounces at the fifth try, or at the second if it blames the
//!   address, the size or the content.
//! - A denial of relaying or of the client bounces at the fifth try, even if the host accepts other
//!   addresses, or says so only after the data.
//!
//! A rejection counts only if the host knows its users after it, and knew them before it or repeats
//! it. In a flood to unknown users, the last probe of the session shows that it knew them before.

use std::collections::BTreeSet;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Message;
use holdfast_core::queue::fleet::FleetTable;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::last_results::{Watch, listed, without_addresses};

use super::Worker;
use crate::deliver::attempt::AttemptResult;
use crate::deliver::client::connection::Connection;
use crate::deliver::client::recipient_probe::denies_client;
use crate::deliver::client::refusal::{Rejection, Verdict, is_denial, refuses_account};
use crate::deliver::client::transaction_end::Findings;
use crate::deliver::host::next_hop::{HostSource, NextHop, is_routed};
use crate::deliver::results::keeping::is_unknown_recipient;

/// Waiting recipients of a domain from which its unknown ones are asked for only once.
const FLOOD_RECIPIENTS: u64 = 100;
/// Transactions of a session in a flood. It then ends, before Postfix would delay each reply for its
/// tenth error.
const FLOOD_TRANSACTIONS: u64 = 8;

/// True if a host that accepts `to` must have its table of users. It may know its postmaster without.
fn is_proof(to: &Mailbox) -> bool {
    !to.local().eq_ignore_ascii_case("postmaster")
}

impl Worker<'_> {
    /// Turns the rejections into deferrals by which a smarthost refuses our account.
    pub(super) fn note_account_refusal(
        &self,
        connection: &Connection,
        message: &Message,
        results: &mut [AttemptResult],
        findings: &mut Findings,
    ) {
        let envelope = &message.envelope;
        let is_smarthost = |recipient: u16| {
            let queue = lock(&self.context.queue);
            let own = queue.route(envelope.recipients[usize::from(recipient)].address.domain());
            let is_any = envelope.outgoing().is_some() || own.is_some_and(|(name, _)| name == "*");
            let route = queue.routes().get("*").and_then(|entry| entry.route.as_ref());
            connection.host.is_of_route
                && is_any
                && route.is_some_and(|it| !it.hosts.is_empty() && it.wait_if_refused.is_on())
        };
        for result in results.iter_mut().filter(|it| it.is_rejected_by_host()) {
            if refuses_account(&result.diagnostic.text) && is_smarthost(result.recipient) {
                result.status = DeliveryStatus::Deferred;
                findings.refuses_all = true;
                findings.account_refusal = Some(without_addresses(&result.diagnostic.text));
            }
        }
    }

    /// Turns the rejections in watched domains into deferrals, unless the host takes other mail.
    pub(super) async fn examine_rejections(
        &self,
        next_hop: &NextHop,
        (connection, is_usable): (&mut Connection, bool),
        message: &Message,
        results: &mut [AttemptResult],
        findings: &mut Findings,
    ) {
        // A customer's outgoing mail went to an MX or a relay host, not to the watched server.
        let is_outgoing = message.envelope.outgoing().is_some();
        if findings.took_recipient && !is_outgoing {
            self.separate_refusals(message, results, findings);
        }
        let address =
            |result: &AttemptResult| &message.envelope.recipients[result.recipient as usize].address;
        let rejected: Vec<&Mailbox> =
            results.iter().filter(|it| it.is_rejected_by_host()).map(address).collect();
        let is_accepted = |it: &&AttemptResult| {
            findings.took_recipient
                && !it.is_rejected_by_host()
                && !findings.refused_recipients.contains(&it.recipient)
        };
        let accepted =
            Vec::from_iter(results.iter().filter(is_accepted).map(address).filter(|to| is_proof(to)));
        let domains: BTreeSet<&str> = rejected.iter().map(|to| to.domain()).collect();
        for domain in domains {
            let rejections =
                results.iter_mut().filter(|it| it.is_rejected_by_host() && address(it).domain() == domain);
            let rejections = Vec::from_iter(rejections);
            let numbers = Vec::from_iter(rejections.iter().map(|it| it.recipient));
            if accepted.iter().any(|to| to.domain() == domain) {
                findings.confirmed.extend(&numbers);
            }
            let known = if is_outgoing { None } else { self.known_addresses(domain) };
            let has_worked = known.is_some() && findings.took_recipient;
            let known =
                known.filter(|it| !findings.took_recipient && (!it.is_empty() || !findings.took_sender));
            let Some(mut recipients) = known else {
                // No probe can tell more. A denial of our address still waits for a repair or a detour.
                if has_worked || self.may_find_detour(next_hop, domain) {
                    self.context.repeated.defer(Verdict::Rejected, message.id, rejections);
                }
                continue;
            };
            let is_flood = self.is_flood(domain, &rejections);
            let was_proven = connection.proven_domain.take().is_some_and(|it| is_flood && it == domain);
            recipients.sort_by_key(|known| rejected.contains(&known));
            let postmaster =
                Mailbox::parse(&format!("postmaster@{domain}")).ok().filter(|_| !recipients.is_empty());
            let config = self.context.config.get();
            let postmaster = postmaster.as_ref();
            let own = Vec::from_iter(rejected.iter().copied().filter(|it| it.domain() == domain).cloned());
            let rejection = Rejection {
                config: &config,
                next_hop,
                message,
                rejected: &own,
                recipients: &recipients,
                postmaster,
                was_proven,
            };
            let is_usable = is_usable && !connection.needs_new_connection;
            let (verdict, taken) = rejection.judge(connection, is_usable).await;
            if taken.is_some_and(|to| is_proof(&to)) {
                findings.confirmed.extend(numbers);
                let is_same_session = is_usable && !connection.needs_new_connection;
                connection.proven_domain = is_same_session.then(|| domain.into());
            }
            connection.needs_new_connection |= is_flood && connection.transactions >= FLOOD_TRANSACTIONS;
            findings.refuses_all |= verdict == Verdict::Refusing;
            let again = self.context.repeated.defer(verdict, message.id, rejections);
            if !again.is_empty() {
                findings.is_outdated = true;
                findings.parts.push(again);
            }
        }
    }

    /// True if `rejections` name unknown users of a domain for which much mail waits.
    fn is_flood(&self, domain: &str, rejections: &[&mut AttemptResult]) -> bool {
        let waiting = lock(&self.context.queue).backlog().of(domain).map_or(0, |it| it.recipients);
        waiting >= FLOOD_RECIPIENTS && rejections.iter().all(|it| is_unknown_recipient(&it.diagnostic))
    }

    /// Notes a denial of our address that followed RCPT, so that the mail tries another datacenter.
    pub(super) fn note_late_denial(
        &self,
        next_hop: &NextHop,
        connection: &mut Connection,
        message: &Message,
        results: &[AttemptResult],
        findings: &Findings,
    ) {
        let is_late_denial = |it: &AttemptResult| {
            (it.is_rejected_by_host() || it.is_deferred() && it.diagnostic.code.is_reply())
                && !findings.refused_recipients.contains(&it.recipient)
                && is_denial(it)
                && self.may_find_detour(
                    next_hop,
                    message.envelope.recipients[it.recipient as usize].address.domain(),
                )
        };
        if findings.took_recipient && results.iter().any(is_late_denial) {
            let config = self.context.config.get();
            let through = connection.through.as_deref();
            lock(&config.late_denials).note(&next_hop.destination, through, clock::now());
            connection.needs_new_connection = true;
        }
    }

    fn may_find_detour(&self, next_hop: &NextHop, domain: &str) -> bool {
        let queue = lock(&self.context.queue);
        let is_chosen = match next_hop.source {
            HostSource::Hosts(_) => true,
            HostSource::Mx(_) => is_routed(&queue, domain) && !next_hop.may_be_self,
        };
        is_chosen && queue.fleet().is_some_and(FleetTable::has_keepers)
    }

    /// Gives a transaction of their own to the recipients that a watched host refused by policy while
    /// it took others. It may have changed its mind in between, or refuse just one domain.
    fn separate_refusals(&self, message: &Message, results: &mut [AttemptResult], findings: &mut Findings) {
        let is_affected = |it: &AttemptResult| {
            let domain = message.envelope.recipients[it.recipient as usize].address.domain();
            it.is_rejected_by_host()
                && findings.refused_recipients.contains(&it.recipient)
                && (it.reported_status().starts_with("5.7.") || denies_client(&it.diagnostic.text))
                && Watch::of(&lock(&self.context.queue), domain).is_some()
        };
        let mut part = Vec::new();
        for result in results.iter_mut().filter(|it| is_affected(it)) {
            result.status = DeliveryStatus::Deferred;
            part.push(result.recipient);
        }
        // The part lacks the accepted recipients, so this ends.
        if !part.is_empty() {
            findings.parts.push(part);
        }
    }

    /// Returns the addresses that a domain's server took before and, if any, one from its list.
    /// `None` if the domain is not watched.
    fn known_addresses(&self, domain: &str) -> Option<Vec<Mailbox>> {
        let queue = lock(&self.context.queue);
        let mut known =
            self.results.last_results().taken(&queue, self.leadership.term, &Watch::of(&queue, domain)?);
        if !known.is_empty() {
            known.extend(listed(&queue, domain, known.len() + 1).into_iter().find(|it| !known.contains(it)));
        }
        Some(known)
    }
}
