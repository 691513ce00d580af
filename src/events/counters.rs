//! This node's counters and histograms since its start. `admin/metrics/mod.rs` adds the gauges.
//!
//! Each event counts on one node only, so sums over the nodes are the cluster's totals.

use std::collections::BTreeMap;

use holdfast_authentication::verdict::Verdict;
use holdfast_core::queue::quarantine::Class;
use holdfast_core::queue::settlement::DeliveryStatus;
use holdfast_core::smtp::reply::Reply;
use holdfast_tenancy::CustomerEvent;
use holdfast_tenancy::sending::denial::Denial;
use prometheus::core::Collector;
use prometheus::{Histogram, HistogramOpts, IntCounter, IntCounterVec, Opts, Registry, TextEncoder};

/// Bounds of the histograms for replies and syncs, in seconds.
const LATENCY_BOUNDS_S: [f64; 14] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 30.0];
/// Bounds of the histogram for the time in the queue: from a second to 15 days.
const QUEUE_BOUNDS_S: [f64; 11] =
    [1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0, 14_400.0, 86_400.0, 345_600.0, 1_296_000.0];

/// The label of a refusal, by reply code and enhanced status. The first matching row counts; an
/// empty list or status matches all.
const REFUSAL_REASONS: [(&str, &[u16], &str); 19] = [
    ("unknown_mailbox", &[], "5.1.1"),
    ("relay_denied", &[550], "5.7.1"),
    ("block_list", &[554], "5.7.1"),
    ("greylisted", &[450], "4.7.1"),
    ("suspended", &[450], "4.2.1"),
    ("filter_away", &[451], "4.7.1"),
    ("unverified", &[451], "4.4.3"),
    ("tls_partner", &[451], "4.7.10"),
    ("unavailable", &[451], ""),
    ("no_room", &[], "4.3.1"),
    ("out_of_service", &[], "4.3.2"),
    ("limit", &[421], "4.7.0"),
    ("timeout", &[], "4.4.2"),
    ("too_big", &[], "5.3.4"),
    ("content", &[], "5.6.0"),
    ("loop", &[], "5.4.6"),
    ("dmarc", &[], "5.7.26"),
    ("tls_or_login", &[454, 530, 535, 538, 550], ""),
    ("protocol", &[], ""),
];
/// The label of a connection that was closed because the fate of its message was not known.
const OUTCOME_UNKNOWN: &str = "outcome_unknown";

/// The label of a refusal by the rules of customers' outgoing mail.
const SENDING: &str = "sending";
/// The label of a refusal by the content filter, whose codes are those of a denied relay.
const FILTER: &str = "filter";

/// The labels of a callout's answers, in the order of their type.
pub const CALLOUT_ANSWERS: [&str; 4] = ["exists", "unknown", "accepts_all", "none"];
/// The labels of the checks of a sender.
const CHECKS: [&str; 3] = ["spf", "dkim", "dmarc"];

/// The instruments. Their help texts are in [`Counters::default`].
pub struct Counters {
    registry: Registry,
    pub connections: IntCounter,
    /// Messages that got a 250.
    pub accepted_messages: IntCounter,
    pub accepted_recipients: IntCounter,
    pub accepted_bytes: IntCounter,
    refusals: IntCounterVec,
    checks: IntCounterVec,
    denials: IntCounterVec,
    customer_events: IntCounterVec,
    pub judgements: IntCounterVec,
    pub callouts: IntCounterVec,
    pub quarantine_full: IntCounter,
    pub scan_seconds: Histogram,
    pub outgoing_messages: IntCounter,
    pub signed_messages: IntCounter,
    delivered: IntCounter,
    /// Recipients whose delivery was deferred.
    pub deferred: IntCounter,
    bounced: IntCounter,
    expired: IntCounter,
    removed: IntCounter,
    kept: IntCounter,
    /// Rejected recipients that bounced for lack of room.
    pub rejected_full: IntCounter,
    /// DSNs that were dropped or have failed, and that no message awaited.
    pub dropped_notices: IntCounter,
    /// Changes of the leader that this node saw.
    pub leader_changes: IntCounter,
    pub accept_seconds: Histogram,
    pub queue_seconds: Histogram,
    /// Durations of the log's syncs.
    pub sync_seconds: Histogram,
}

fn register<T: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<T>) -> T {
    let metric = metric.expect("the name and the bounds are valid");
    registry.register(Box::new(metric.clone())).expect("the name is used once");
    metric
}

impl Default for Counters {
    fn default() -> Counters {
        let registry = Registry::new();
        let options = |name: &str, help: &str| Opts::new(name, help).namespace("holdfast");
        let counter = |name, help| register(&registry, IntCounter::with_opts(options(name, help)));
        let histogram = |name, help, bounds: &[f64]| {
            let options = HistogramOpts::from(options(name, help)).buckets(bounds.into());
            register(&registry, Histogram::with_opts(options))
        };
        // Note: Label: `reason`, as in the last table. A refused DATA or BDAT is not counted if all
        // recipients were already refused.
        let refusals = IntCounterVec::new(options("refusals_total", "Refusals of clients."), &["reason"]);
        let refusals = register(&registry, refusals);
        // A series that begins at 0 shows its first event as an increase.
        for reason in
            REFUSAL_REASONS.map(|(reason, ..)| reason).into_iter().chain([OUTCOME_UNKNOWN, SENDING, FILTER])
        {
            refusals.with_label_values(&[reason]);
        }
        // Note: One of each per message. Labels: `check` (`spf`, `dkim`, `dmarc`) and `result`.
        let checks = options("sender_checks_total", "Results of SPF, DKIM and DMARC.");
        let checks = register(&registry, IntCounterVec::new(checks, &["check", "result"]));
        for check in CHECKS {
            for verdict in [Verdict::Pass, Verdict::Fail, Verdict::TempError] {
                checks.with_label_values(&[check, verdict.as_str()]);
            }
        }
        // Note: Label `reason`: `credential`, `identity`, `dkim_key`, `limit`, `cannot_sign`, or
        // `unsure` if the node is behind or DNS does not answer.
        let denials = options("sending_refusals_total", "Refusals of customers' outgoing mail and logins.");
        let denials = register(&registry, IntCounterVec::new(denials, &["reason"]));
        for reason in Denial::LABELS {
            denials.with_label_values(&[reason]);
        }
        // Note: Labels: `class`, `action`.
        let judgements = options("filter_judgements_total", "Recipients that the filter judged.");
        let judgements = register(&registry, IntCounterVec::new(judgements, &["class", "action"]));
        for class in Class::ALL {
            for action in actions_of(*class) {
                judgements.with_label_values(&[class.word(), action]);
            }
        }
        // Note: Cached answers count too. Label `answer`: `exists`, `unknown`, `accepts_all` or
        // `none`.
        let callouts = options("callouts_total", "Recipients on which their own server's word was needed.");
        let callouts = register(&registry, IntCounterVec::new(callouts, &["answer"]));
        for answer in CALLOUT_ANSWERS {
            callouts.with_label_values(&[answer]);
        }
        // Note: Label `event`: `staff_reading` (staff read a quarantined message),
        // `activity_dropped` (entries were dropped before every log archive had them) or
        // `nobody_told` (an email for a customer's administrators had no recipient).
        let events = options("customer_events_total", "Events that concern customers' privacy and records.");
        let customer_events = register(&registry, IntCounterVec::new(events, &["event"]));
        for event in CustomerEvent::LABELS {
            customer_events.with_label_values(&[event]);
        }
        Counters {
            customer_events,
            denials,
            callouts,
            judgements,
            quarantine_full: counter("quarantine_full_total", "Messages for which a quarantine had no room."),
            scan_seconds: histogram(
                "scan_duration_seconds",
                "Time for the scans of a message.",
                &LATENCY_BOUNDS_S,
            ),
            outgoing_messages: counter(
                "outgoing_messages_total",
                "Customers' outgoing messages that got 250.",
            ),
            signed_messages: counter(
                "signed_messages_total",
                "Messages that got 250 and the DKIM signature of one of your own domains.",
            ),
            checks,
            connections: counter("smtp_connections_total", "Connections from clients."),
            accepted_messages: counter("accepted_messages_total", "Messages that got 250."),
            accepted_recipients: counter("accepted_recipients_total", "Recipients of those messages."),
            accepted_bytes: counter("accepted_bytes_total", "Size of those messages."),
            refusals,
            // Note: This and the other final results include the recipients of bounces.
            delivered: counter("delivered_recipients_total", "Recipients that their destination took."),
            deferred: counter("deferred_recipients_total", "Attempts for a recipient that failed for now."),
            bounced: counter("bounced_recipients_total", "Recipients that failed for good."),
            expired: counter("expired_recipients_total", "Recipients whose time was over."),
            removed: counter("removed_recipients_total", "Recipients that an operator removed."),
            kept: counter("kept_recipients_total", "Rejections after which the mail was kept."),
            dropped_notices: counter(
                "dropped_notices_total",
                "DSNs that were dropped or have failed, while no message was kept for them.",
            ),
            rejected_full: counter(
                "rejected_full_total",
                "Failed recipients of strangers' mail that found no room to be kept.",
            ),
            // Note: Every node counts every change, so take the maximum.
            leader_changes: counter("leader_changes_total", "Changes of leader that this node has seen."),
            accept_seconds: histogram(
                "accept_duration_seconds",
                "Time from the end of a message to its 250.",
                &LATENCY_BOUNDS_S,
            ),
            // Note: Measured in whole seconds.
            queue_seconds: histogram(
                "queue_duration_seconds",
                "Time from arrival to delivery, by recipient.",
                &QUEUE_BOUNDS_S,
            ),
            sync_seconds: histogram("sync_duration_seconds", "Time of one fdatasync.", &LATENCY_BOUNDS_S),
            registry,
        }
    }
}

impl Counters {
    /// Counts a refusal; `reply` is `None` for a hang-up.
    pub fn count_refusal(&self, reply: Option<&Reply>) {
        self.refusals.with_label_values(&[reply.map_or(OUTCOME_UNKNOWN, refusal_reason)]).inc();
    }

    /// Counts a refusal at a listener for customers.
    pub fn count_refusal_of_customer(&self, reply: Option<&Reply>) {
        self.refusals.with_label_values(&[reply.map_or(OUTCOME_UNKNOWN, refusal_reason_of_customer)]).inc();
    }

    /// Counts the reason why a customer's mail or login was refused.
    pub fn count_denial(&self, denial: Denial) {
        self.denials.with_label_values(&[denial.label()]).inc();
    }

    /// Counts an event that this node has committed.
    pub fn count_customer_event(&self, event: CustomerEvent) {
        self.customer_events.with_label_values(&[CustomerEvent::LABELS[event as usize]]).inc();
    }

    /// Counts a message's results of SPF, DKIM and DMARC.
    pub fn count_checks(&self, verdicts: [Verdict; 3]) {
        for (check, verdict) in CHECKS.into_iter().zip(verdicts) {
            self.checks.with_label_values(&[check, verdict.as_str()]).inc();
        }
    }

    /// Counts `recipients` results of one kind.
    pub fn count_results(&self, status: &DeliveryStatus, recipients: usize) {
        let counter = match status {
            DeliveryStatus::Delivered => &self.delivered,
            DeliveryStatus::Deferred => &self.deferred,
            DeliveryStatus::Failed => &self.bounced,
            DeliveryStatus::Expired => &self.expired,
            DeliveryStatus::Removed => &self.removed,
            DeliveryStatus::Kept => &self.kept,
            DeliveryStatus::Delayed => return,
        };
        counter.inc_by(recipients as u64);
    }

    /// Returns the numbers of judged recipients, by class.
    pub fn judged(&self) -> BTreeMap<String, u64> {
        let count = |class: Class| {
            actions_of(class)
                .iter()
                .map(|it| self.judgements.with_label_values(&[class.word(), it]).get())
                .sum()
        };
        Class::ALL
            .iter()
            .map(|class| (class.word().into(), count(*class)))
            .filter(|(_, count)| *count > 0)
            .collect()
    }

    /// Returns the number of refusals for all reasons.
    pub fn refusals(&self) -> u64 {
        let reasons = REFUSAL_REASONS.iter().map(|(reason, ..)| *reason).chain([SENDING, FILTER]);
        reasons.map(|reason| self.refusals.with_label_values(&[reason]).get()).sum()
    }

    /// Returns all values in the Prometheus exposition format.
    pub fn text(&self) -> String {
        TextEncoder::new().encode_to_string(&self.registry.gather()).expect("each family has a series")
    }
}

/// Lists the labels of what the filter can do with mail of a class.
fn actions_of(class: Class) -> &'static [&'static str] {
    match class {
        Class::Rejected => &[],
        _ if class.is_adverse() => &["deliver", "quarantine", "refuse"],
        _ => &["deliver"],
    }
}

/// Returns the label at a listener for customers, where `x.7.1` is no greylisting or block list.
pub fn refusal_reason_of_customer(reply: &Reply) -> &'static str {
    let reason = refusal_reason(reply);
    if reply.status().ends_with(".7.1") && !reason.starts_with(FILTER) { SENDING } else { reason }
}

/// Returns the label of a refusal.
pub fn refusal_reason(reply: &Reply) -> &'static str {
    if reply.is_filter_refusal() {
        return FILTER;
    }
    let matches = |(_, codes, status): &(&str, &[u16], &str)| {
        (codes.is_empty() || codes.contains(&reply.code()))
            && (status.is_empty() || *status == reply.status())
    };
    REFUSAL_REASONS.into_iter().find(matches).expect("the last row matches all").0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_labelled_by_its_codes() {
        for (code, status, reason) in [
            (550, "5.1.1", "unknown_mailbox"),
            (550, "5.7.1", "relay_denied"),
            (554, "5.7.1", "block_list"),
            (550, "5.6.0", "content"),
            (550, "5.7.0", "tls_or_login"),
            (452, "4.3.1", "no_room"),
            (452, "4.5.3", "protocol"),
            (421, "4.3.2", "out_of_service"),
            (421, "4.7.0", "limit"),
            (451, "4.3.0", "unavailable"),
            (501, "5.1.3", "protocol"),
        ] {
            assert_eq!(refusal_reason(&Reply::new(code, status, "text")), reason, "{code} {status}");
        }
        assert_eq!(refusal_reason(&Reply::filter_refusal("spam")), FILTER);
    }
}
