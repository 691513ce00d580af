//! Keeps mail from bouncing while a watched host refuses us altogether, or has just been repaired.

use std::collections::BTreeSet;

use holdfast_core::queue::Message;
use holdfast_core::queue::fleet::FleetTable;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::smtp::address::Mailbox;

use super::Worker;
use crate::deliver::attempt::AttemptResult;
use crate::deliver::client::connection::Connection;
use crate::deliver::client::recipient_probe::denies_client;
use crate::deliver::client::refusal::{Rejection, Verdict};
use crate::deliver::client::transaction_end::Findings;
use crate::deliver::host::next_hop::{NextHop, is_routed};
use crate::sync::lock;
use crate::tenancy::evidence::{Watch, listed};

impl Worker<'_> {
    /// Turns the rejections in watched domains into deferrals, unless the host takes other mail.
    pub(super) async fn examine_rejections(
        &self,
        next_hop: &NextHop,
        (connection, is_usable): (&mut Connection, bool),
        message: &Message,
        results: &mut [AttemptResult],
        findings: &mut Findings,
    ) {
        // A customer's outgoing mail went to an MX, not to the watched server.
        if message.envelope.outgoing().is_some() {
            return;
        } else if findings.took_recipient {
            return self.repeat_early_refusals(message, results, findings);
        }
        let address =
            |result: &AttemptResult| &message.envelope.recipients[result.recipient as usize].address;
        let rejected: Vec<&Mailbox> =
            results.iter().filter(|it| it.is_rejected_by_host()).map(address).collect();
        let domains: BTreeSet<&str> = rejected.iter().map(|to| to.domain()).collect();
        for domain in domains {
            let known = self.known_addresses(domain).filter(|it| !it.is_empty() || !findings.took_sender);
            let Some(mut recipients) = known else {
                self.await_detour(domain, message, results);
                continue;
            };
            recipients.sort_by_key(|known| rejected.contains(&known));
            let postmaster =
                Mailbox::parse(&format!("postmaster@{domain}")).ok().filter(|_| !recipients.is_empty());
            let (config, postmaster) = (self.context.config.get(), postmaster.as_ref());
            let own = Vec::from_iter(rejected.iter().copied().filter(|it| it.domain() == domain).cloned());
            let rejection = Rejection {
                config: &config,
                next_hop,
                message,
                rejected: &own,
                recipients: &recipients,
                postmaster,
            };
            let verdict = rejection.judge(connection, is_usable && !connection.needs_new_connection).await;
            let first = results.iter().find(|it| it.is_rejected_by_host() && address(it).domain() == domain);
            let Some(first) = first else { continue };
            let verdict = self.context.repeated.limit(verdict, message.id, first);
            findings.refuses_all |= verdict == Verdict::Refusing;
            let mut deferred = Vec::new();
            for result in results.iter_mut().filter(|it| it.is_rejected_by_host()) {
                if verdict != Verdict::Rejected && address(result).domain() == domain {
                    result.status = DeliveryStatus::Deferred;
                    deferred.push(result.recipient);
                }
            }
            if verdict == Verdict::Outdated {
                findings.is_outdated = true;
                findings.parts.push(deferred);
            }
        }
    }

    /// Defers a routed host's denial of our address for a few tries, in which a fleet finds a detour.
    fn await_detour(&self, domain: &str, message: &Message, results: &mut [AttemptResult]) {
        let queue = lock(&self.context.queue);
        if !queue.fleet().is_some_and(FleetTable::has_keepers) || !is_routed(&queue, domain) {
            return;
        }
        drop(queue);
        for it in
            results.iter_mut().filter(|it| it.is_rejected_by_host() && denies_client(&it.diagnostic.text))
        {
            if message.envelope.recipients[it.recipient as usize].address.domain() == domain
                && self.context.repeated.limit(Verdict::Outdated, message.id, it) != Verdict::Rejected
            {
                it.status = DeliveryStatus::Deferred;
            }
        }
    }

    /// Repeats a watched host's refusals by policy that came before its first acceptance, because
    /// it may have been repaired in between.
    fn repeat_early_refusals(
        &self,
        message: &Message,
        results: &mut [AttemptResult],
        findings: &mut Findings,
    ) {
        let taken = results.iter().filter(|it| it.status == DeliveryStatus::Delivered).map(|it| it.recipient);
        let Some(taken) = taken.min() else { return };
        let is_affected = |it: &AttemptResult| {
            let domain = message.envelope.recipients[it.recipient as usize].address.domain();
            it.recipient < taken
                && it.is_rejected_by_host()
                && it.reported_status().starts_with("5.7.")
                && Watch::of(&lock(&self.context.queue), domain).is_some()
        };
        let mut part = Vec::new();
        for result in results.iter_mut().filter(|it| is_affected(it)) {
            result.status = DeliveryStatus::Deferred;
            part.push(result.recipient);
        }
        // Each round delivers to a recipient, so this ends.
        if !part.is_empty() {
            findings.parts.push(part);
        }
    }

    /// Returns the addresses that a domain's server took before and, if any, one from its list.
    /// `None` if the domain is not watched.
    fn known_addresses(&self, domain: &str) -> Option<Vec<Mailbox>> {
        let queue = lock(&self.context.queue);
        let mut known =
            self.results.evidence().taken(&queue, self.leadership.term, &Watch::of(&queue, domain)?);
        if !known.is_empty() {
            known.extend(listed(&queue, domain, known.len() + 1).into_iter().find(|it| !known.contains(it)));
        }
        Some(known)
    }
}
