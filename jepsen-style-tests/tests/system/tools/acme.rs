//! Certificates from pebble, the test server of Let's Encrypt.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::log_store::shell;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::tools::{programs, secret, signal, unpacked, wait_for};
use serde_json::json;

use super::monitoring::Background;
use super::said;

const LIFETIME_S: u64 = 24;

/// Starts pebble with node 1's certificate, and saves its root as `root.pem`.
fn start_pebble(program: &Path, nodes: &Nodes, dns: &ZoneServer) -> Background {
    let settings = json!({ "pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443,
        "certificate": "pki/node-1.crt", "privateKey": "pki/node-1.key", "certificateValidityPeriod": LIFETIME_S,
    }});
    fs::write(nodes.dir().join("pebble.json"), settings.to_string()).unwrap();
    let pebble = Command::new(program)
        .args(["-config", "pebble.json", "-dnsserver", dns.address()])
        .envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")])
        .current_dir(nodes.dir())
        .stdout(fs::File::create(nodes.dir().join("pebble.log")).unwrap())
        .stderr(Stdio::null())
        .spawn();
    let pebble = Background(pebble.unwrap());
    let fetch =
        "curl -s --noproxy '*' --cacert pki/ca.crt https://127.0.0.1:15000/roots/0 | tee root.pem || true";
    wait_for("pebble", || shell(nodes.dir(), fetch).contains("CERTIFICATE"));
    pebble
}

/// Returns the serial number that a client sees, if it can verify `name`.
fn serial(nodes: &Nodes, connect: &str, name: &str) -> Option<String> {
    let client = format!(
        "openssl s_client -connect {connect} -servername {name} -verify_hostname {name} -CAfile root.pem \
         -verify_return_error </dev/null >seen 2>&1 && openssl x509 -in seen -noout -serial || true"
    );
    Some(shell(nodes.dir(), &client)).filter(|serial| !serial.is_empty())
}

#[test]
fn each_node_gets_and_renews_a_certificate_whichever_node_is_asked() {
    // Debian 12's pebble names no time for a renewal.
    let Some(program) = unpacked("Debian 13's pebble", "HOLDFAST_PEBBLE", "pebble-13/usr/bin/pebble") else {
        return;
    };
    if programs(&["openssl", "curl"]).is_none() || !network::is_own() {
        return;
    }
    let dns = ZoneServer::start();
    let mut nodes = Nodes::prepare(|id, text| {
        format!(
            "{text}\n[dns]\nservers = [\"{}\"]\n\n[panel]\nlisten = \"127.0.0.{id}:443\"\n\
             url = \"https://panel.holdfast.test\"\nmx = [\"mx.holdfast.test\"]\n\n\
             [acme]\ndirectory = \"https://127.0.0.1:14000/dir\"\ncontact = \"ops@holdfast.test\"\n\
             key_file = \"acme.key\"\nca = \"pki/ca.crt\"\nlisten = \"127.0.0.{id}:80\"\n",
            dns.address()
        )
    });
    secret(&nodes.dir().join("acme.key"), &"5a".repeat(32));
    let pebble = start_pebble(&program, &nodes, &dns);
    (1..=3).for_each(|id| dns.set(&format!("node-{id}.holdfast.test"), "A", &[&format!("127.0.0.{id}")]));
    dns.set("panel.holdfast.test", "A", &["127.0.0.2"]);
    let tlsa_keys = |nodes: &Nodes| {
        let records =
            String::from_utf8(holdfast(&["tls", "tlsa", "--config", &nodes.config(1)]).stdout).unwrap();
        std::collections::BTreeSet::from_iter(
            records.lines().map(|it| it.rsplit(' ').next().unwrap().to_owned()),
        )
    };
    let peer_keys = tlsa_keys(&nodes);
    // Node 2 must keep to the key that its record names.
    let of_node_2 = "openssl pkey -in pki/node-2.key -pubout -outform DER | sha256sum | cut -c-64";
    let record = format!("3 1 1 {}", shell(nodes.dir(), of_node_2).trim());
    dns.set("_25._tcp.node-2.holdfast.test", "TLSA", &[&record]);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();

    let wait_status = |text: &str| wait_for(text, || said(&nodes.ask(&["status"])).contains(text));
    wait_status("PROBLEM: node 1: it has no certificate from ACME yet: mx.holdfast.test: has no address");
    let log = || fs::read_to_string(nodes.dir().join("pebble.log")).unwrap();
    assert!(!log().contains("Added order"), "a name without an address must cost no order");

    dns.set("mx.holdfast.test", "A", &["127.0.0.3"]);
    let of_mx = |id| serial(&nodes, &format!("{} -starttls smtp", nodes.smtp(id)), "mx.holdfast.test");
    let mut first = None;
    for id in 1..=3 {
        wait_for("a certificate", || of_mx(id).is_some());
        first = first.or(of_mx(1));
        assert!(serial(&nodes, &format!("127.0.0.{id}:443"), "panel.holdfast.test").is_some());
    }
    let only_rsa = format!("{} -starttls smtp -tls1_2 -cipher aRSA", nodes.smtp(1));
    wait_for("the one for RSA", || serial(&nodes, &only_rsa, "mx.holdfast.test").is_some());
    let keys = tlsa_keys(&nodes);
    assert!(keys.len() == 2 && keys.is_disjoint(&peer_keys), "the public keys are not the peers'");
    let records = holdfast(&["tls", "tlsa", "--config", &nodes.config(2)]).stdout;
    assert!(String::from_utf8(records).unwrap().contains(&record));

    wait_for("a renewal", || of_mx(1).is_some_and(|now| Some(now) != first));
    assert_eq!(tlsa_keys(&nodes), keys, "TLSA records stay valid");
    assert!(log().contains("renewalInfo") && log().contains("is a replacement of"), "{}", log());
    assert!(
        said(&nodes.ask(&["doctor"])).contains("mx.holdfast.test, node-1.holdfast.test, panel.holdfast.test")
    );
    assert!(nodes.metrics(1).unwrap().contains("\nholdfast_acme_failing 0"));

    // New keys for the peers bring new public keys, but no moment without a trusted certificate.
    assert!(signal("STOP", pebble.0.id()));
    let pki = nodes.dir().join("pki").display().to_string();
    let renewed = nodes.ask(&["pki", "renew", "--node", "1", "--new-keys", "--dir", &pki]);
    assert!(renewed.status.success(), "{}", said(&renewed));
    let is_served = format!("openssl s_client -connect {} -starttls smtp </dev/null 2>&1", nodes.smtp(1));
    assert!(shell(nodes.dir(), &is_served).contains("Pebble") && tlsa_keys(&nodes) == keys);
    assert!(signal("CONT", pebble.0.id()));
    wait_for("new public keys", || tlsa_keys(&nodes).is_disjoint(&keys) && of_mx(1).is_some());

    drop(pebble);
    wait_status("node 1: its certificate from ACME was not renewed: connect to 127.0.0.1:14000");
    assert!(nodes.metrics(1).unwrap().contains("\nholdfast_acme_failing 1"));
}
