//! Prometheus scrapes real nodes with the files of `config/monitoring`.

mod blocked_logs;
mod stoppages;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::tools::{free_port, programs, wait_for};
use serde_json::{Value, json};

use super::{NOWHERE, run, said, send};

const CONFIG: &str = include_str!("../../../../../config/monitoring/prometheus.yml");
const ALERTS: &str = include_str!("../../../../../config/monitoring/alerts.yml");
const DASHBOARD: &str = include_str!("../../../../../config/monitoring/dashboard.json");
/// The gauges that a node serves only while a domain is filtered.
pub(crate) const FILTER_GAUGES: [&str; 6] = [
    "holdfast_filter_lists_old",
    "holdfast_quarantine_bytes",
    "holdfast_quarantine_max_bytes",
    "holdfast_quarantine_recipients",
    "holdfast_scanner_up",
    "holdfast_virus_signatures_timestamp_seconds",
];
const RUNBOOKS: &str = include_str!("../../../../../docs/reference/alerts.md");
const METRICS: &str = include_str!("../../../../../docs/reference/metrics.md");

/// A process that ends with the test.
pub(crate) struct Background(pub(crate) Child);

impl Drop for Background {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

pub(crate) struct Prometheus {
    _process: Background,
    port: u16,
}

impl Prometheus {
    /// Starts with the project's files, but scrapes every second and alerts without a delay.
    fn start(nodes: &Nodes, admins: &[String]) -> Prometheus {
        let targets = CONFIG.lines().find(|line| line.contains("targets")).unwrap();
        let config = CONFIG.replace("15s", "1s").replace(targets, &format!("      - targets: {admins:?}"));
        Prometheus::start_in(nodes.dir(), &config)
    }

    /// Starts with this configuration, whose files are in `dir`.
    pub(crate) fn start_in(dir: &Path, config: &str) -> Prometheus {
        fs::write(dir.join("prometheus.yml"), config).unwrap();
        fs::write(dir.join("alerts.yml"), ALERTS).unwrap();
        promtool(dir, "promtool check config prometheus.yml");
        let at_once = Vec::from_iter(ALERTS.lines().filter(|line| !line.trim().starts_with("for:")));
        fs::write(dir.join("alerts.yml"), at_once.join("\n")).unwrap();
        let port = free_port();
        let process = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=series"])
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .current_dir(dir)
            .stderr(Stdio::null())
            .spawn();
        Prometheus { _process: Background(process.unwrap()), port }
    }

    fn query(&self, expression: &str) -> Vec<Value> {
        let url = format!("http://127.0.0.1:{}/api/v1/query", self.port);
        let form = format!("query={expression}");
        let output =
            Command::new("curl").args(["--silent", "--data-urlencode", &form, &url]).output().unwrap();
        let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        answer["data"]["result"].as_array().cloned().unwrap_or_default()
    }

    pub(crate) fn wait(&self, expression: &str) {
        wait_for(expression, || !self.query(expression).is_empty());
    }

    /// Returns the alerts that fire, except those that a busy machine can cause.
    pub(crate) fn alerts(&self) -> BTreeSet<String> {
        let firing = self.query("ALERTS{alertname!~'Holdfast(Slow|LeaderFlapping)'}");
        firing.iter().map(|alert| alert["metric"]["alertname"].as_str().unwrap().into()).collect()
    }

    fn wait_alerts(&self, names: &str) {
        let expected = names.split_whitespace().map(|name| format!("Holdfast{name}")).collect();
        wait_for(&format!("exactly these alerts: {names}"), || self.alerts() == expected);
    }
}

#[track_caller]
fn promtool(dir: &Path, command: &str) {
    let output =
        Command::new("bash").args(["-eo", "pipefail", "-c", command]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{}", said(&output));
}

#[test]
fn each_alert_has_a_runbook() {
    let after = |prefix| ALERTS.lines().filter_map(move |line| line.trim().strip_prefix(prefix));
    let headings = Vec::from_iter(RUNBOOKS.lines().filter_map(|line| line.strip_prefix("### ")));
    assert_eq!(Vec::from_iter(after("- alert: ")), headings);
    let anchors = after("runbook: /usr/share/doc/holdfast/html/reference/alerts.html#");
    assert!(anchors.eq(headings.iter().map(|name| name.to_lowercase())));
}

/// For each alert, the minutes until it fires, and a series with its healthy and its bad values.
/// `A+B` starts at A and grows by B each minute.
const CAUSES: &[(&str, u32, &str, &str, &str)] = &[
    ("NotAccepting", 1, "accepting", "1+0", "0+0"),
    ("NodeDown", 5, "accepting{instance='b'}", "1+0", "0+0"),
    ("Stalled", 1, "stalled", "0+0", "1+0"),
    ("WorkFailing", 5, "work_failing{work='sync'}", "0+0", "1+0"),
    ("MailStranded", 5, "stranded_domains", "0+0", "1+0"),
    ("ServerRefuses", 5, "domain_refused{domain='d',state='refusing'}", "0+0", "1+0"),
    ("DiskLow", 5, "disk_free_bytes", "400+0", "399+0"),
    ("QueueFull", 5, "queue_messages", "80+0", "81+0"),
    ("DestinationDown", 15, "route_down{hosts='h'}", "0+0", "1+0"),
    ("ServerRejects", 15, "domain_refused{domain='d',state='rejecting'}", "0+0", "1+0"),
    ("RejectedMailKept", 60, "rejected_operator_recipients", "0+0", "1+0"),
    ("RejectedMailFull", 2, "rejected_full_total", "3+0", "0+1"),
    ("MailDelayed", 5, "domain_delay_seconds{domain='d'}", "3600+0", "3601+0"),
    ("MailEnding", 5, "queue_ending_routes", "0+0", "1+0"),
    ("DrillFailed", 5, "drill_failed", "0+0", "1+0"),
    ("MailOld", 15, "queue_oldest_age_seconds", "50+0", "51+0"),
    ("MailHeld", 1440, "queue_held_messages", "0+0", "1+0"),
    ("Bouncing", 16, "bounced_recipients_total", "0+25", "0+50"),
    ("Slow", 16, "accept_duration_seconds_bucket{le='1'}", "0+100", "0+98"),
    ("PeerLagging", 10, "peer_lag_entries{peer='2'}", "10000+0", "10001+0"),
    ("LeaderFlapping", 12, "leader_changes_total", "9+0", "0+1"),
    ("OutputFailing", 2, "output_dropped_lines_total{output='mail_log'}", "9+0", "9+1"),
    ("JobFailing", 5, "job_failing{name='digests'}", "0+0", "1+0"),
    ("ErasureLate", 5, "erase_backlog_bodies", "1000+0", "1001+0"),
    ("DiskDamaged", 1, "scrub_damaged", "0+0", "1+0"),
    ("CertificateExpiring", 60, "certificates_expiring", "0+0", "1+0"),
    ("AcmeFailing", 60, "acme_failing", "0+0", "1+0"),
    ("ReloadFailed", 5, "reload_failed", "0+0", "1+0"),
    ("OwnMailUnsigned", 15, "own_mail_unsigned", "0+0", "1+0"),
    ("CannotSign", 2, "sending_refusals_total{reason='cannot_sign'}", "3+0", "0+1"),
    ("SendingLimited", 6, "sending_refusals_total{reason='limit'}", "3+0", "0+1"),
    ("ScannerDown", 2, "scanner_up{scanner='clamd'}", "1+0", "0+0"),
    ("VirusSignaturesOld", 60, "virus_signatures_timestamp_seconds", "0+0", "-300000+0"),
    ("QuarantineFull", 2, "quarantine_full_total", "3+0", "0+1"),
    ("ModelMissing", 5, "model_missing", "0+0", "1+0"),
    ("ModelOld", 60, "model_timestamp_seconds", "0+0", "-2600000+0"),
    ("FilterListsOld", 60, "filter_lists_old", "0+0", "1+0"),
    ("BlockListFailing", 60, "block_lists_failing", "0+0", "1+0"),
    ("TraceShortened", 60, "trace_shortened_to_seconds", "0+0", "600000+0"),
    ("CapacityLow", 15, "capacity_used{bound='addresses'}", "79+0", "80+0"),
    ("CountsFull", 15, "counts_full", "0+0", "1+0"),
    ("LogStoreFailing", 15, "log_stores_failing", "0+0", "1+0"),
    ("ActivityDropped", 2, "customer_events_total{event='activity_dropped'}", "3+0", "0+1"),
    ("DirectoriesOverdue", 15, "directories_overdue", "0+0", "1+0"),
    ("SettingsDiffer", 60, "settings_checksum{instance='b'}", "100+0", "7+0"),
    ("BackupOld", 26 * 60 + 1, "backup_timestamp_seconds", "0+60", "0+0"),
    ("RestoreUnfinished", 1440, "restore_unfinished", "0+0", "1+0"),
    ("HistoryForked", 1, "history_forked", "0+0", "1+0"),
    ("DatacenterSilent", 1, "fleet_silent{datacenter='ny'}", "0+0", "1+0"),
    ("StandingAlone", 1, "fleet_alone{datacenter='la'}", "0+0", "1+0"),
    ("NoLease", 1, "fleet_unleased_messages", "0+0", "1+0"),
    ("MailNotAdopted", 5, "fleet_stranded_messages{datacenter='lv'}", "0+0", "1+0"),
    ("MailUncopied", 5, "fleet_uncopied_messages{datacenter='la'}", "0+0", "1+0"),
    ("KeeperBehind", 10, "fleet_keeper_behind{datacenter='la',keeper='lv'}", "0+0", "1+0"),
    ("FleetSettingsBehind", 10, "fleet_settings_current{datacenter='lv'}", "1+0", "0+0"),
    ("SettingsConflict", 1, "fleet_settings_conflicts", "0+0", "1+0"),
    ("MailDetoured", 15, "fleet_detours", "0+0", "1+0"),
    ("DatacenterLost", 60, "fleet_state{datacenter='ny',state='lost'}", "0+0", "1+0"),
    ("FleetUnavailable", 1, "fleet_available", "1+0", "0+0"),
    ("ProbesFailing", 5, "fleet_failing_addresses{datacenter='ny'}", "0+0", "1+0"),
    ("DatacenterFlapping", 5, "fleet_flapping{datacenter='ny'}", "0+0", "1+0"),
    ("DatacenterLoaded", 15, "fleet_load_percent{datacenter='lv'}", "85+0", "86+0"),
    ("NameServerFailing", 5, "fleet_name_server_failing{datacenter='la'}", "0+0", "1+0"),
    ("ClockWrong", 10, "fleet_wrong_clocks{datacenter='lv'}", "0+0", "1+0"),
];

/// The series with which the alerts compare their causes.
const REFERENCES: [(&str, &str); 9] = [
    ("capacity_max{bound='addresses'}", "100+0"),
    ("fleet_keeper_owed_messages{datacenter='la',keeper='lv'}", "0+0"),
    ("disk_reserve_bytes", "100+0"),
    ("queue_messages_max", "100+0"),
    ("queue_lifetime_seconds", "100+0"),
    ("settings_checksum", "100+0"),
    ("delivered_recipients_total", "0+100"),
    ("accept_duration_seconds_bucket{le='5'}", "0+100"),
    ("accept_duration_seconds_bucket{le='+Inf'}", "0+100"),
];

#[test]
fn each_alert_fires_for_its_cause_and_not_sooner() {
    let Some(()) = programs(&["promtool", "bash"]) else { return };
    assert_eq!(CAUSES.len(), ALERTS.matches("- alert: ").count());
    let dir = tempfile::tempdir().unwrap();
    for &(alert, minutes, series, healthy, bad) in CAUSES {
        let cases = [(healthy, minutes, false), (bad, minutes - 1, false), (bad, minutes, true)];
        let tests = cases.map(|(values, at, fires)| {
            let inputs = REFERENCES.into_iter().chain([(series, values)]).map(|(series, values)| {
                json!({ "series": format!("holdfast_{series}"), "values": format!("{values}x{minutes}") })
            });
            let expr = format!("count(ALERTS{{alertname='Holdfast{alert}', alertstate='firing'}})");
            let samples = Vec::from_iter(fires.then(|| json!({ "labels": "{}", "value": 1 })));
            let check = json!({ "expr": expr, "eval_time": format!("{at}m"), "exp_samples": samples });
            json!({ "interval": "1m", "input_series": Vec::from_iter(inputs), "promql_expr_test": [check] })
        });
        let file = json!({ "rule_files": [format!("{alert}.yml")], "tests": tests });
        fs::write(dir.path().join(format!("{alert}.json")), file.to_string()).unwrap();
        fs::write(dir.path().join(format!("{alert}.yml")), only_rule(alert)).unwrap();
    }
    promtool(dir.path(), "promtool test rules *.json");
}

/// Returns a rule file with just this alert, because promtool evaluates every rule for every minute.
fn only_rule(alert: &str) -> String {
    let first_line = format!("      - alert: Holdfast{alert}");
    let rule = ALERTS.lines().skip_while(|line| *line != first_line).take_while(|line| !line.is_empty());
    format!("groups:\n  - name: holdfast\n    rules:\n{}\n", Vec::from_iter(rule).join("\n"))
}

#[test]
fn prometheus_counts_the_mail_and_raises_alerts() {
    if programs(&["prometheus", "promtool", "curl", "bash"]).is_none() {
        return;
    }
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let pki = nodes.dir().join("pki").display().to_string();
    assert!(holdfast(&["pki", "operator", "prometheus", "--role", "read", "--dir", &pki]).status.success());
    let members = nodes.wait_healthy()["nodes"].as_array().unwrap().clone();
    let admins = Vec::from_iter(members.iter().map(|node| node["admin"].as_str().unwrap().to_owned()));
    let prometheus = Prometheus::start(&nodes, &admins);
    prometheus.wait("sum(holdfast_accepting) == 3");
    prometheus.wait_alerts("BackupOld");
    run(&nodes, &format!("backup {}/dc1.backup", nodes.dir().display()));
    prometheus.wait_alerts("");

    nodes.route("client.test.example", customer.address());
    let refusing = Customer::start();
    refusing.set_refusal("GREETING", Some("554 5.7.1 go away"));
    nodes.set_route("down.example", &["--to", refusing.address(), "--wait-if-refused", "true"]);
    nodes.route("paused.example", NOWHERE);
    run(&nodes, "route pause paused.example --because test");
    send(&nodes, "app", "waits", &["a", "b", "a@down.example"], 900);
    for verb in ["bounce", "expire", "remove"] {
        send(&nodes, "app", verb, &["r@paused.example"], 900);
        run(&nodes, &format!("queue {verb} --to-domain paused.example --yes"));
    }
    send(&nodes, "app", "held", &["r@paused.example"], 900);
    // The stranger pipelines, so his DATA is refused too.
    let stranger =
        ["bench", "send", "--to", &nodes.smtp(1), "--domain", "strange.example", "--messages", "1"];
    assert!(!holdfast(&stranger).status.success());
    for (series, condition) in [
        ("accepted_messages_total", "== 5"),
        ("accepted_recipients_total", "== 7"),
        ("accept_duration_seconds_count", "== 5"),
        ("delivered_recipients_total", ">= 4"),
        ("queue_duration_seconds_count", ">= 4"),
        ("deferred_recipients_total", ">= 1"),
        ("bounced_recipients_total", "== 1"),
        ("expired_recipients_total", "== 1"),
        ("removed_recipients_total", "== 1"),
        ("refusals_total{reason='relay_denied'}", "== 1"),
        ("refusals_total{reason='protocol'}", "== 0"),
        ("domain_waiting_recipients{domain='down.example'}", "== 1"),
    ] {
        prometheus.wait(&format!("sum(holdfast_{series}) {condition}"));
    }
    prometheus.wait_alerts("DestinationDown MailHeld ServerRefuses");
    assert_dashboard_and_manual(&prometheus, DASHBOARD, false);
    let identity = "--cacert pki/ca.crt --cert pki/operator-prometheus.pem";
    for admin in &admins {
        promtool(
            nodes.dir(),
            &format!("curl -fsS {identity} https://{admin}/metrics | promtool check metrics"),
        );
    }

    nodes.kill(3);
    prometheus.wait_alerts("DestinationDown MailHeld NodeDown ServerRefuses");
    nodes.kill(2);
    prometheus.wait("ALERTS{alertname='HoldfastNotAccepting'}");
}

/// Checks that each panel has data, that alerts use only real metrics, and that all are described:
/// either the metrics of a fleet, or all others.
pub(crate) fn assert_dashboard_and_manual(prometheus: &Prometheus, dashboard: &str, of_fleet: bool) {
    let prefix = if of_fleet { "holdfast_fleet_" } else { "holdfast_" };
    let is_wanted = |name: &&str| name.starts_with(prefix) && name.starts_with("holdfast_fleet_") == of_fleet;
    let dashboard: Value = serde_json::from_str(dashboard).unwrap();
    for target in
        dashboard["panels"].as_array().unwrap().iter().flat_map(|it| it["targets"].as_array().unwrap())
    {
        let expression = target["expr"].as_str().unwrap();
        prometheus.wait(&expression.replace("$cluster", "dc1").replace("$__rate_interval", "5m"));
    }
    let names = |text: &'static str| {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        words.filter(is_wanted).map(family).collect::<BTreeSet<_>>()
    };
    let series = prometheus.query(&format!("last_over_time({{__name__=~'{prefix}.+'}}[5m])"));
    let mut served =
        BTreeSet::from_iter(series.iter().map(|it| family(it["metric"]["__name__"].as_str().unwrap())));
    let optional = ["holdfast_log_store_behind_seconds", "holdfast_model_timestamp_seconds"];
    served.extend(FILTER_GAUGES.into_iter().chain(optional).filter(is_wanted));
    assert_eq!(served, names(METRICS));
    assert!(names(ALERTS).is_subset(&served));
}

/// Strips the suffix of a histogram's series.
fn family(name: &str) -> &str {
    ["_bucket", "_count", "_sum"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name)
}
