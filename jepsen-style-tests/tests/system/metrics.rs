//! What a monitoring system reads, with curl: over mutual TLS, to nobody without a certificate.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::knot::certificate;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, signal, wait_for, wait_within};

/// Asks node 1 for a path, with this certificate if any.
fn get(curl: &Path, nodes: &Nodes, path: &str, identity: Option<(&str, &str)>) -> Output {
    let pki = nodes.dir().join("pki");
    let port = nodes.smtp(1).rsplit_once(':').unwrap().1.parse::<u16>().unwrap() + 20;
    let mut command = Command::new(curl);
    command
        .args(["--silent", "--show-error", "--fail", "--max-time", "10", "--cacert"])
        .arg(pki.join("ca.crt"));
    if let Some((cert, key)) = identity {
        command.arg("--cert").arg(pki.join(cert)).arg("--key").arg(pki.join(key));
    }
    command.arg(format!("https://127.0.0.1:{port}{path}"));
    command.output().unwrap()
}

/// A node without the others lives, and is not ready.
#[test]
fn a_load_balancer_hears_who_takes_mail() {
    let Some(curl) = program("curl") else { return };
    let port = free_port();
    let own = format!(
        "[smtp]\nmax_sessions = 16\nrelay_networks = [\"127.0.0.0/8\"]\nstop_delay = \"8s\"\nhealth = \"127.0.0.1:{port}\""
    );
    let mut nodes = Nodes::prepare(|id, text| if id == 1 { text.replace("[smtp]", &own) } else { text });
    let ask = |path: &str| {
        let url = format!("http://127.0.0.1:{port}{path}");
        let output =
            Command::new(&curl).args(["--silent", "--max-time", "5", "-w", "%{http_code}", &url]).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    // While it waits for the others to form a cluster with.
    nodes.start(1);
    wait_for("it to live", || ask("/live") == "alive\n200");
    assert_eq!(ask("/ready"), "starting\n503");
    (2..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    wait_for("it to take mail", || ask("/ready") == "takes mail\n200");
    let held: Vec<Client> = std::iter::from_fn(|| Client::connect(1, &nodes.smtp(1)).ok()).collect();
    assert_eq!((ask("/live"), ask("/ready")), ("alive\n200".into(), "too many sessions\n503".into()));
    drop(held);
    wait_for("room", || ask("/ready") == "takes mail\n200");
    // It says that it goes before it does.
    let pid = nodes.pid(1).unwrap();
    assert!(signal("TERM", pid));
    wait_within("it to say so", Duration::from_secs(6), || ask("/ready") == "shutting down\n503");
    let mut late = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(late.reply().unwrap(), 421, "whoever is connected hears of it");
    assert_eq!(nodes.wait_exit(1, Duration::from_secs(30)), Some(0));
    nodes.start(1);
    nodes.wait_accepting();
    nodes.kill(2);
    nodes.kill(3);
    wait_for("node 1 to miss the others", || ask("/ready") == "no quorum\n503");
    assert_eq!(ask("/live"), "alive\n200");
}

#[test]
fn a_monitoring_system_reads_a_nodes_metrics() {
    let Some(curl) = program("curl") else { return };
    let customer = Customer::start();
    let mut nodes = Nodes::prepare(|_, text| text);
    let pki = nodes.dir().join("pki");
    // A certificate for one purpose, which has an operator's authority and none of its rights.
    let Some(()) = certificate(&pki, "monitoring", &["monitoring.example".into()]) else { return };
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    customer.set_down(true);
    nodes.route("test.example", customer.address());
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(client.transact("one", &["r"], &message("one", 900)).outcome, Outcome::Ok);
    let monitoring = Some(("monitoring.crt", "monitoring.key"));
    let down = format!("holdfast_route_down{{hosts=\"{}\",status=\"4.4.2\"}} 1", customer.address());
    wait_for("the leader to say that a route is down", || {
        // Only the leader knows of routes, and it may be that already.
        nodes.ask(&["cluster", "transfer", "--to", "1"]);
        String::from_utf8_lossy(&get(&curl, &nodes, "/metrics", monitoring).stdout).contains(&down)
    });
    let output = get(&curl, &nodes, "/metrics", monitoring);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let value = |name: &str| {
        let line =
            text.lines().find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("{name}: {text}"));
        line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap()
    };
    assert_eq!(value("holdfast_accepting "), 1.0);
    assert_eq!(value("holdfast_queue_messages "), 1.0);
    assert!(value("holdfast_queue_bytes ") >= 900.0);
    assert!(value("holdfast_log_last_index ") > 1.0);
    assert!(value("holdfast_disk_free_bytes ") > 1e6);
    for setting in ["[cluster] cert", "[smtp] tls_cert", "[admin] cert"] {
        let name = format!("holdfast_certificate_expiry_timestamp_seconds{{setting=\"{setting}\"");
        assert!(value(&name) > 1.8e9, "{setting}");
    }
    // The certificates of all nodes, wherever it is asked.
    let status = nodes.wait_healthy();
    for node in status["nodes"].as_array().unwrap() {
        assert!(node["certificates"][0]["expires_unix_s"].as_u64() > Some(1_800_000_000), "{status}");
    }
    assert_eq!(get(&curl, &nodes, "/status", monitoring).status.code(), Some(22), "404");
    assert!(!get(&curl, &nodes, "/metrics", None).status.success(), "without a certificate");
    let own = pki.join("monitoring.pem");
    let both =
        [pki.join("monitoring.crt"), pki.join("monitoring.key")].map(|p| std::fs::read_to_string(p).unwrap());
    std::fs::write(&own, both.concat()).unwrap();
    let refused = nodes.ask(&["queue", "list", "--identity", &own.display().to_string()]);
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.status.code() == Some(1) && why.contains("not an operator's"), "{why}");
}

#[test]
fn a_failing_background_job_shows_until_it_works_again() {
    let Some(_) = program("curl") else { return };
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    let follower = nodes.wait_leader() % 3 + 1;
    let wait_until_failing = |is_failing: bool| {
        let line = format!("holdfast_job_failing{{name=\"uptime\"}} {}", u8::from(is_failing));
        wait_for(&line, || {
            nodes.ask(&["status", "--check"]).status.success() != is_failing
                && nodes.metrics(follower).unwrap().contains(&line)
        });
    };
    wait_until_failing(false);

    // The job cannot write its file while a directory has that name.
    let file = nodes.data(follower).join("uptime");
    wait_for("the file's replacement", || {
        std::fs::remove_file(&file).and_then(|()| std::fs::create_dir(&file)).is_ok()
    });
    wait_until_failing(true);
    let status = nodes.wait_healthy();
    assert_eq!(status["problems"][0], format!("node {follower}: its background job uptime keeps failing"));
    assert_eq!(status["nodes"][follower as usize - 1]["jobs"]["uptime"]["failing"], true);
    assert!(nodes.stderr(follower).contains("a background job has failed"));

    let mut client = Client::connect(follower, &nodes.smtp(follower)).unwrap();
    assert_eq!(client.transact("one", &["r"], &message("one", 900)).outcome, Outcome::Ok);
    drop(client);
    wait_for("the delivery", || customer.count() > 0);
    for verb in ["drain", "resume"] {
        assert!(nodes.insist(&["node", verb, &follower.to_string()]).status.success());
    }

    std::fs::remove_dir(&file).unwrap();
    wait_until_failing(false);
}
