//! Pure. The measurements for an auditor. They name ids, domains and operators, and no address.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use holdfast_core::queue::drill_domain;

use crate::mail_event::{Address, MailEvent, Status};
use crate::trace::look::Look;
use crate::trace::statement::Time;

/// Most cases that a list names, and most values that are counted apart.
pub const CASES_MAX: usize = 10_000;
/// The value for a hop without TLS.
pub const NO_TLS: &str = "none";
/// The value for a delivery whose connection has no record.
pub const UNKNOWN_TLS: &str = "not recorded";
/// The reasons of a temporary refusal for which neither sender nor customer is to blame.
const OWN_FAULTS: [&str; 4] = ["filter_away", "no_room", "out_of_service", "unavailable"];

/// Counts by value.
pub type Counts = BTreeMap<String, u64>;

/// Single cases: all are counted, and the first are named.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cases {
    /// Their number.
    pub total: u64,
    /// The cells of each.
    pub rows: Vec<Vec<String>>,
}

impl Cases {
    fn is_empty(&self) -> bool {
        self.total == 0
    }

    /// Adds a case.
    pub fn add(&mut self, cells: &[&dyn std::fmt::Display]) {
        self.total += 1;
        if self.rows.len() < CASES_MAX {
            self.rows.push(cells.iter().map(ToString::to_string).collect());
        }
    }

    /// Adds the cases of `other`.
    pub fn merge(&mut self, other: &Cases) {
        self.total += other.total;
        self.rows.extend(other.rows.iter().take(CASES_MAX.saturating_sub(self.rows.len())).cloned());
    }
}

/// The figures of one owner. Those of the service cover all mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// Received messages, by protocol and cipher.
    pub tls_in: Counts,
    /// Delivered recipients, by trust, protocol and cipher.
    pub tls_out: Counts,
    /// Time, queue id, direction and the other side's domain of hops without TLS.
    pub cleartext: Cases,
    /// Accepted messages, by nodes, power, networks and keeper, which tabs separate.
    pub placements: Counts,
    /// Time and reason of each recipient that was put off for a fault of ours.
    #[serde(skip_serializing_if = "Cases::is_empty")]
    pub put_off: Cases,
    /// The longest time from arrival to an attempt.
    pub longest_wait_s: u64,
    /// Erased copies.
    pub erasures: u64,
    /// The longest time from settlement to erasure.
    pub longest_erasure_ms: u64,
    /// Time, queue id, node and seconds of erasures that took longer than allowed.
    pub late: Cases,
    /// Time, queue id and nodes of settled messages that lack an erasure.
    pub unconfirmed: Cases,
    /// Reads, by operator, role and mark, which tabs separate.
    pub operators: Counts,
    /// Time, operator and command of those reads.
    pub looks: Cases,
}

fn count(counts: &mut Counts, value: &str, more: u64) {
    let value = if counts.len() < CASES_MAX || counts.contains_key(value) { value } else { "other" };
    match counts.get_mut(value) {
        Some(known) => *known += more,
        None => _ = counts.insert(value.into(), more),
    }
}

/// The facts about a record that other records give.
#[derive(Clone, Copy, Default)]
pub(super) struct Setting<'a> {
    pub(super) time: Time,
    pub(super) node: u64,
    /// The TLS of an attempt's connection.
    pub(super) tls: Option<&'a str>,
    /// True for a message that the panel has written, so that no sender waited for its copies.
    pub(super) is_from_panel: bool,
    /// For a node's first erasure of a message: the time since settlement, and the time allowed.
    pub(super) erasure_ms: Option<(u64, u64)>,
}

impl Figures {
    pub(super) fn measure(
        &mut self,
        event: &MailEvent<'_>,
        Setting { time, node, tls, is_from_panel, erasure_ms }: Setting<'_>,
    ) {
        let is_of_drill = |to: &Address<'_>| to.domain.is_some_and(drill_domain::is_reserved);
        match event {
            // Their text is made up, and never leaves the operator's machines.
            _ if !event.recipients().is_empty() && event.recipients().iter().all(is_of_drill) => {}
            MailEvent::Envelope { id, greeting: Some(greeting), .. } => {
                count(&mut self.tls_in, greeting.tls.unwrap_or(NO_TLS), 1);
                if greeting.tls.is_none() {
                    let from =
                        greeting.author.and_then(|it| Address::from(it).domain).unwrap_or(greeting.helo);
                    self.cleartext.add(&[&time, id, &"received", &from]);
                }
            }
            MailEvent::Attempt { id, recipient, status, delays, .. } => {
                self.longest_wait_s = self.longest_wait_s.max(delays.total_s.ceil() as u64);
                if *status == Status::Sent {
                    count(&mut self.tls_out, tls.unwrap_or(UNKNOWN_TLS), 1);
                    if tls == Some(NO_TLS) {
                        self.cleartext.add(&[&time, id, &"delivered", &recipient.domain.unwrap_or_default()]);
                    }
                }
            }
            MailEvent::RefusedRecipient { reason, code: 400..500, .. } if OWN_FAULTS.contains(reason) => {
                self.put_off.add(&[&time, reason]);
            }
            MailEvent::Durable { nodes, power, network, copies, .. } if !is_from_panel => {
                let nodes = Vec::from_iter(nodes.iter().map(u64::to_string)).join("+");
                count(&mut self.placements, &[&*nodes, *power, *network, copies.unwrap_or("")].join("\t"), 1);
            }
            MailEvent::Erased { id, lag_s } => {
                let Some((since_ms, allowed_ms)) = erasure_ms else { return };
                let lag_ms = since_ms.max((lag_s * 1000.0) as u64);
                self.erasures += 1;
                self.longest_erasure_ms = self.longest_erasure_ms.max(lag_ms);
                if lag_ms > allowed_ms {
                    self.late.add(&[&time, id, &node, &format_args!("{:.1}", lag_ms as f64 / 1000.0)]);
                }
            }
            _ => {}
        }
    }

    pub(super) fn measure_look(
        &mut self,
        time: Time,
        Look { operator, role, us_person, command, .. }: &Look,
    ) {
        count(&mut self.operators, &[&**operator, role, if *us_person { "yes" } else { "no" }].join("\t"), 1);
        self.looks.add(&[&time, operator, command]);
    }

    /// Adds `other`.
    pub fn merge(&mut self, other: &Figures) {
        for (own, more) in [
            (&mut self.tls_in, &other.tls_in),
            (&mut self.tls_out, &other.tls_out),
            (&mut self.placements, &other.placements),
            (&mut self.operators, &other.operators),
        ] {
            more.iter().for_each(|(value, more)| count(own, value, *more));
        }
        self.cleartext.merge(&other.cleartext);
        self.put_off.merge(&other.put_off);
        self.late.merge(&other.late);
        self.unconfirmed.merge(&other.unconfirmed);
        self.looks.merge(&other.looks);
        self.erasures += other.erasures;
        self.longest_wait_s = self.longest_wait_s.max(other.longest_wait_s);
        self.longest_erasure_ms = self.longest_erasure_ms.max(other.longest_erasure_ms);
    }
}
