//! A node's gauges in the Prometheus exposition format 0.0.4.
//!
//! The admin port serves it at `/metrics` to any client with a certificate from `[admin] ca`.

pub(super) mod customers;
pub(super) mod delays;
pub(super) mod fleet;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

use holdfast_base::background::JobState;
use holdfast_base::health::Work;
use holdfast_base::http::responder::{Response, respond};
use holdfast_base::output_state::OutputState;
use holdfast_base::tls::certificate::Certificate;
use holdfast_cluster::NodeReport;
use holdfast_core::queue::Totals;
use holdfast_relay::deliver::shape::DomainShape;
use holdfast_tenancy::domain_status::MailState;

use crate::operations::node_status::NodeStatus;

/// Domains that have their own series.
pub(super) const DOMAINS_MAX: usize = 50;
/// The exposition format.
const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The values behind the gauges, at one moment.
#[derive(Default)]
pub(super) struct Sample {
    pub(super) commit: &'static str,
    pub(super) is_accepting: bool,
    /// The node, as the cluster layer sees it.
    pub(super) node: NodeReport,
    /// The node, as its other layers see it.
    pub(super) status: NodeStatus,
    /// The work for which the cluster's list of problems blames it.
    pub(super) failing: BTreeSet<Work>,
    /// All its background jobs.
    pub(super) jobs: Vec<(&'static str, JobState)>,
    /// The queue, which is the same on all nodes but for what they have still to apply.
    pub(super) totals: Totals,
    /// Age of the oldest message.
    pub(super) oldest_ms: u64,
    /// On the leader: hosts of routes that cannot be reached, and why.
    pub(super) routes_down: BTreeMap<String, Arc<str>>,
    /// The domains and routes whose server refuses us or rejects their mail.
    pub(super) alarms: Vec<(String, MailState)>,
    /// On the leader: the domains with the most waiting mail.
    pub(super) domains: Vec<DomainShape>,
    /// On the leader: the last index that each other member has synced.
    pub(super) matched: BTreeMap<u64, u64>,
    pub(super) members: usize,
    pub(super) pauses: usize,
    pub(super) feature_level: u8,
    pub(super) sessions_max: usize,
    pub(super) reserve_bytes: u64,
    pub(super) lifetime_ms: u64,
    pub(super) messages_max: usize,
}

/// A line's labels and value.
type Series = (String, f64);

/// The text of the gauges.
#[derive(Default)]
struct Gauges(String);

impl Gauges {
    /// Adds a family, unless it has no series. A name that ends in `_total` is a counter.
    fn family(&mut self, name: &str, help: &str, series: Vec<Series>) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        if series.is_empty() {
            return;
        }
        // Writing to a String does not fail.
        let _ = writeln!(self.0, "# HELP holdfast_{name} {help}\n# TYPE holdfast_{name} {kind}");
        for (labels, value) in series {
            let _ = writeln!(self.0, "holdfast_{name}{labels} {value}");
        }
    }

    fn one(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, help, vec![(String::new(), value as f64)]);
    }
}

/// A label's value (exposition format: backslash, quote and line end are escaped).
fn quoted(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

impl Sample {
    /// Returns the gauges in the exposition format.
    pub(super) fn text(&self) -> String {
        let mut out = Gauges::default();
        self.add_node(&mut out);
        self.add_progress(&mut out);
        self.add_jobs(&mut out);
        self.add_queue(&mut out);
        self.add_filter(&mut out);
        self.add_storage(&mut out);
        out.0
    }

    fn add_node(&self, out: &mut Gauges) {
        let node = &self.node;
        let release = env!("CARGO_PKG_VERSION");
        let build =
            format!("{{version=\"{release}\",commit=\"{}\",node=\"{}\"}}", quoted(self.commit), node.id);
        // Note: Always 1. Labels: `version`, `commit`, `node`.
        out.family("build_info", "The program's version and commit, and the node's id.", vec![(build, 1.0)]);
        out.one("feature_level", "The cluster's feature level.", self.feature_level.into());
        out.one("accepting", "Whether this node takes mail.", self.is_accepting.into());
        out.one("leading", "Whether this node leads.", (node.role == "leader").into());
        out.one("has_leader", "Whether this node knows a leader.", node.leader.is_some().into());
        out.one("members", "Members of the cluster.", self.members as u64);
        out.one("term", "The term of the cluster.", node.term);
        let last_index = node.last_index.unwrap_or(0);
        out.one("log_last_index", "Last index of this node's log.", last_index);
        out.one("log_applied_index", "Last index that this node applied.", node.applied_index.unwrap_or(0));
        let lag = |(id, index): (&u64, &u64)| {
            (format!("{{peer=\"{id}\"}}"), last_index.saturating_sub(*index) as f64)
        };
        // Note: Label: `peer`.
        out.family(
            "peer_lag_entries",
            "Log entries that a peer lacks. Leader only.",
            self.matched.iter().map(lag).collect(),
        );
        let sessions = self.status.activity.as_ref().map_or(0, |activity| activity.sessions);
        out.one("smtp_sessions", "Open sessions of clients.", sessions as u64);
        out.one("smtp_sessions_max", "The setting max_sessions.", self.sessions_max as u64);
        let checksum = crc32fast::hash(self.status.settings.as_bytes());
        // Note: It is the same on all nodes, unless their settings differ.
        out.one(
            "settings_checksum",
            "Checksum of the settings that all nodes should share.",
            checksum.into(),
        );
        let has_failed = !self.status.reload_failures.is_empty();
        // Note: It stays 1 until a reload succeeds.
        out.one(
            "reload_failed",
            "Whether a reload of settings, certificates or the log has failed.",
            has_failed.into(),
        );
        let is_unsigned = self.status.why_unsigned.is_some();
        out.one(
            "own_mail_unsigned",
            "Whether our own mail should be signed, and is not.",
            is_unsigned.into(),
        );
        let expiry = |c: &Certificate| {
            let file = quoted(&c.path.display().to_string());
            (format!("{{setting=\"{}\",file=\"{file}\"}}", quoted(&c.setting)), c.expires_unix_s as f64)
        };
        let expiries = self.status.certificates.iter().map(expiry).collect();
        // Note: Labels: `setting`, `file`.
        out.family("certificate_expiry_timestamp_seconds", "When a certificate ends, Unix time.", expiries);
        let expiring = self.status.certificates.iter().filter(|it| it.warning().is_some()).count();
        out.one(
            "certificates_expiring",
            "Certificates that will soon expire, or have expired.",
            expiring as u64,
        );
        let is_failing = self.status.acme.as_ref().is_some_and(|it| it.is_missing || it.failure.is_some());
        out.one(
            "acme_failing",
            "Whether a certificate from ACME is missing, or its renewal fails.",
            is_failing.into(),
        );
    }

    fn add_progress(&self, out: &mut Gauges) {
        let status = &self.status;
        out.one(
            "stalled",
            "Whether delivery makes no progress on this node.",
            status.stalled_s.is_some().into(),
        );
        let help = "Whether this node knows of a fork of the history that no operator has acknowledged.";
        out.one("history_forked", help, (!status.forks.is_empty()).into());
        let is_failing = |work: Work| {
            (format!("{{work=\"{}\"}}", work.name()), f64::from(u8::from(self.failing.contains(&work))))
        };
        let help = "Whether a kind of work keeps failing on this node.";
        // Note: Label: `work`.
        out.family("work_failing", help, Work::ALL.map(is_failing).into());
        let help = "Domains that only other nodes than the leader reach. 0 on a follower.";
        out.one("stranded_domains", help, status.reach.stranded.len() as u64);
        let by_output = |value: fn(&OutputState) -> u64| {
            let series = |(name, state)| (format!("{{output=\"{name}\"}}"), value(state) as f64);
            status.outputs.iter().map(series).collect()
        };
        let help = "Whether a log or the trace data is blocked, or cannot be written.";
        // Note: Label `output`: `mail_log`, `diagnostics` or `trace_journal`.
        out.family("output_failing", help, by_output(|state| state.problem.is_some().into()));
        let help = "Lines that a log or the trace data did not take.";
        // Note: Label: `output`.
        out.family("output_dropped_lines_total", help, by_output(|state| state.dropped_lines));
    }

    fn add_jobs(&self, out: &mut Gauges) {
        // Prometheus sets the label `job` itself.
        let by_name = |value: fn(&JobState) -> u64| {
            self.jobs.iter().map(|(name, it)| (format!("{{name=\"{name}\"}}"), value(it) as f64)).collect()
        };
        // Note: Label: `name`.
        out.family("job_failing", "Whether a background job keeps failing.", by_name(|it| it.failing.into()));
        // Note: Label: `name`.
        out.family("job_overdue", "Whether a background job hangs.", by_name(|it| it.overdue.into()));
        // Note: Label: `name`.
        out.family("job_errors_total", "Failed steps of a background job.", by_name(|it| it.errors));
        // Note: Unexpected exits count too. Label: `name`.
        out.family("job_panics_total", "Panics of a background job.", by_name(|it| it.panics));
    }

    fn add_queue(&self, out: &mut Gauges) {
        let totals = &self.totals;
        let held = self.status.held;
        out.one("queue_messages", "Messages in the queue.", totals.messages as u64);
        out.one("queue_messages_max", "The setting messages_max.", self.messages_max as u64);
        out.one("queue_bytes", "Octets of the messages in the queue.", totals.bytes);
        let deferred = totals.deferred.saturating_sub(held.map_or(0, |(_, tried)| tried));
        out.one("queue_deferred_messages", "Messages that were tried and wait.", deferred as u64);
        let held = held.map(|(held, _)| (String::new(), held as f64));
        out.family(
            "queue_held_messages",
            "Messages with a held recipient. Leader only.",
            Vec::from_iter(held),
        );
        let oldest = vec![(String::new(), self.oldest_ms as f64 / 1000.0)];
        out.family("queue_oldest_age_seconds", "Age of the oldest message.", oldest);
        out.one("queue_lifetime_seconds", "The setting lifetime.", self.lifetime_ms / 1000);
        out.one("pauses", "Names whose delivery an operator has paused.", self.pauses as u64);
        let down = |(hosts, why): (&String, &Arc<str>)| {
            let status = why.split(' ').next().unwrap_or_default();
            (format!("{{hosts=\"{}\",status=\"{}\"}}", quoted(hosts), quoted(status)), 1.0)
        };
        let help = "A route whose hosts could not be reached when they were last tried. Leader only.";
        // Note: Labels: `hosts`, `status`.
        out.family("route_down", help, self.routes_down.iter().map(down).collect());
        let alarm = |(domain, state): &(String, MailState)| {
            let state = if *state == MailState::Refusing { "refusing" } else { "rejecting" };
            (format!("{{domain=\"{}\",state=\"{state}\"}}", quoted(domain)), 1.0)
        };
        let help = "A domain whose server refuses us altogether, or rejects one message after another.";
        // Note: Up to 200 domains. Labels: `domain`, and `state`: `refusing` or `rejecting`.
        out.family("domain_refused", help, self.alarms.iter().map(alarm).collect());
        let by_domain = |value: fn(&DomainShape) -> u64| {
            self.domains
                .iter()
                .map(|it| (format!("{{domain=\"{}\"}}", quoted(&it.domain)), value(it) as f64))
                .collect()
        };
        let help = "Recipients that wait at one of the 50 largest domains. Leader only.";
        // Note: Label: `domain`.
        out.family("domain_waiting_recipients", help, by_domain(|it| it.ages.total()));
        let help = "Age of that domain's oldest recipient, to the minute. Leader only.";
        // Note: Label: `domain`.
        out.family("domain_oldest_age_seconds", help, by_domain(|it| it.ages.oldest_s));
        let state = |it: &DomainShape| {
            (format!("{{domain=\"{}\",state=\"{}\"}}", quoted(&it.domain), it.state.word()), 1.0)
        };
        let help = "The state of that domain's mail. Leader only.";
        // Note: Labels: `domain`, and `state` as in `holdfast queue shape`.
        out.family("domain_state", help, self.domains.iter().map(state).collect());
    }

    fn add_filter(&self, out: &mut Gauges) {
        let is_missing = self.status.model.as_ref().is_some_and(|it| it.why_missing.is_some());
        out.one(
            "model_missing",
            "Whether the node lacks the learned model that was chosen.",
            is_missing.into(),
        );
        let failing = self.status.block_list_problems.len() as u64;
        out.one("block_lists_failing", "Block lists that block nobody, because of their answers.", failing);
        let Some(filter) = &self.status.filter else { return };
        let has_old_lists = filter.scanners.values().any(|it| it.has_old_lists);
        out.one("filter_lists_old", "Whether a mirrored list is over three days old.", has_old_lists.into());
        let up = filter.scanners.iter().map(|(scanner, health)| {
            (format!("{{scanner=\"{}\"}}", scanner.word()), health.fault().is_none().into())
        });
        // Note: Label: `scanner`.
        out.family(
            "scanner_up",
            "Whether a scanner finds its test sample, and gives results for mail.",
            up.collect(),
        );
        if let Some(published) = filter.scanners.values().find_map(|health| health.signatures_unix_s) {
            out.one(
                "virus_signatures_timestamp_seconds",
                "When clamd's signatures were published, Unix time.",
                published,
            );
        }
        out.one("quarantine_recipients", "Recipients in quarantine, a fleet's included.", filter.quarantined);
        out.one("quarantine_bytes", "Octets that their messages count.", filter.quarantine_bytes);
        out.one(
            "quarantine_max_bytes",
            "The bound on those, by the setting and by the disk.",
            filter.quarantine_bytes_max,
        );
    }

    fn add_storage(&self, out: &mut Gauges) {
        let node = &self.node;
        let scrub = self.status.scrub.clone().unwrap_or_default();
        out.one("disk_free_bytes", "Free octets on the disk of the data directory.", node.disk_free_bytes);
        out.one("disk_reserve_bytes", "The setting reserve_bytes.", self.reserve_bytes);
        out.one("log_bytes", "Octets of this node's segments.", node.held_bytes);
        out.one(
            "log_sealed_bytes",
            "Octets of this node's segments but for the one being written.",
            node.sealed_bytes,
        );
        out.one("log_sealed_live_bytes", "What of log_sealed_bytes is needed.", node.sealed_live_bytes);
        out.one("erase_backlog_bodies", "Bodies that wait to be overwritten.", node.erase_backlog);
        out.one("scrub_passes", "Times that all that is held was read since the start.", scrub.passes);
        out.one("scrub_damaged", "Damaged places found since the start.", scrub.damaged);
        out.one("scrub_to_mend_bodies", "Bodies still to be fetched from other nodes.", scrub.to_mend);
    }
}

/// Answers the HTTP request whose first line is `request`.
pub fn answer(request: &str, text: impl FnOnce() -> String) -> String {
    respond(request, |path| match path {
        "/metrics" => Response { status: "200 OK", content_type: MEDIA_TYPE, body: text() },
        _ => Response::line("404 Not Found", "there is /metrics, and nothing else"),
    })
}

/// Merges the series that differ in a domain or a route's hosts into the highest, which names neither.
pub(super) fn without_domains(text: &str) -> String {
    let mut lines = Vec::<(String, &str)>::new();
    let mut merged = BTreeMap::new();
    for line in text.lines() {
        let unnamed =
            [("domain=\"", "a domain"), ("hosts=\"", "a route")].into_iter().find_map(|(label, words)| {
                let (before, rest) = line.split_once(label)?;
                let (labels, value) = rest.split_once('"')?.1.rsplit_once(' ')?;
                Some((format!("{before}{label}{words}\"{labels} "), value))
            });
        let Some((series, value)) = unnamed else {
            lines.push((line.into(), ""));
            continue;
        };
        let at = *merged.entry(series.clone()).or_insert(lines.len());
        match lines.get_mut(at) {
            Some((_, highest)) if value.parse::<f64>().ok() > highest.parse().ok() => *highest = value,
            Some(_) => {}
            None => lines.push((series, value)),
        }
    }
    String::from_iter(lines.iter().flat_map(|(series, value)| [series, *value, "\n"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monitor_gets_the_worst_domain_without_its_name() {
        let named = "# HELP d x\nd{domain=\"a.example\"} 9\nd{domain=\"b.example\"} 10\nd{domain=\"c.example\"} 2\n\
                     r{hosts=\"mx.example:25\",status=\"4.4.1\"} 1\nq 3\n";
        let unnamed = "# HELP d x\nd{domain=\"a domain\"} 10\nr{hosts=\"a route\",status=\"4.4.1\"} 1\nq 3\n";
        assert_eq!(without_domains(named), unnamed);
    }

    #[test]
    fn the_text_is_what_prometheus_reads() {
        let node =
            NodeReport { role: "leader".into(), leader: Some(1), last_index: Some(7), ..Default::default() };
        let certificates = [Certificate {
            setting: "smtp.tls_cert".into(),
            starts_unix_s: None,
            renews_unix_s: None,
            path: "a\"b\\c.crt".into(),
            expires_unix_s: 1_800_000_000,
        }];
        let mut sample = Sample {
            node,
            status: NodeStatus {
                held: Some((1, 1)),
                certificates: certificates.into(),
                ..NodeStatus::default()
            },
            totals: Totals { messages: 3, bytes: 4096, deferred: 2 },
            oldest_ms: 1500,
            routes_down: [("mx.customer.example:25".into(), "4.4.3 not found".into())].into(),
            matched: [(2, 4)].into(),
            ..Sample::default()
        };
        let text = sample.text();
        for line in [
            "holdfast_accepting 0",
            "holdfast_leading 1",
            r#"holdfast_peer_lag_entries{peer="2"} 3"#,
            "holdfast_queue_messages 3",
            "holdfast_queue_deferred_messages 1",
            "holdfast_queue_held_messages 1",
            "holdfast_queue_oldest_age_seconds 1.5",
            r#"holdfast_route_down{hosts="mx.customer.example:25",status="4.4.3"} 1"#,
            r#"holdfast_certificate_expiry_timestamp_seconds{setting="smtp.tls_cert",file="a\"b\\c.crt"} 1800000000"#,
        ] {
            assert!(text.lines().any(|l| l == line), "{line}\n{text}");
        }
        // Every value has a name that was described just before.
        let mut family = String::new();
        for line in text.lines() {
            match line.strip_prefix("# TYPE ") {
                Some(rest) => family = rest.strip_suffix(" gauge").unwrap().into(),
                None => assert!(line.starts_with("# HELP ") || line.starts_with(&family), "{line}"),
            }
        }
        sample.status.held = None;
        assert!(!sample.text().contains("held_messages"));
    }

    #[test]
    fn another_path_is_not_found() {
        let get = |line: &str| answer(line, || "x".into());
        assert!(get("GET /metrics HTTP/1.1\r\n").starts_with("HTTP/1.1 200 OK\r\n"));
        assert!(
            get("GET /metrics?a=b HTTP/1.1\r\n").ends_with("Content-Length: 1\r\nConnection: close\r\n\r\nx")
        );
        assert!(get("GET / HTTP/1.1\r\n").starts_with("HTTP/1.1 404 "));
        assert!(get("GET").starts_with("HTTP/1.1 404 "));
    }
}
