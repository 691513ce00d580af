//! `init --domain`: the whole service, its DNS records, its firewall and a second datacenter.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::{Command, Stdio};

use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::log_store::{age, shell};
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{programs, wait_for};

use super::monitoring::Background;
use super::{assert_fails, json, said};

/// Returns the values of each name and type in a zone file.
fn records(zone: &str) -> BTreeMap<(String, String), Vec<String>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for line in zone.lines().filter(|line| !line.is_empty() && !line.starts_with(';')) {
        let (name, rest) = line.split_once(". IN ").unwrap();
        let (kind, value) = rest.split_once(' ').unwrap();
        all.entry((name.into(), kind.into())).or_default().push(value.replace("\" \"", "").replace('"', ""));
    }
    all
}

#[test]
fn the_service_works_once_its_records_are_published_and_doctor_names_each_missing_one() {
    if age().and(programs(&["zstd", "ip", "tar"])).is_none() || !network::is_own() {
        return;
    }
    let dns = ZoneServer::start();
    let more = format!("\n[dns]\nservers = [\"{}\"]\n", dns.address());
    let mut nodes = Nodes::prepare_service(
        "Relay.Test.",
        &["--host", "44.3.4.1", "--postmaster", "ops@example.org"],
        &more,
    );
    shell(nodes.dir(), "ip address add 44.3.4.1 dev lo");
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    wait_for("the first key", || said(&nodes.ask(&["status"])).contains("DNS lacks the record"));

    let zone = records(&fs::read_to_string(nodes.dir().join("dns.zone")).unwrap());
    let publish = |(name, kind): &(String, String), values: &[String]| {
        dns.set(name, kind, &Vec::from_iter(values.iter().map(String::as_str)))
    };
    zone.iter().for_each(|(record, values)| publish(record, values));
    wait_for("a sound service", || nodes.ask(&["status", "--check"]).status.success());
    assert!(json(&nodes, "status")[0]["nodes"][0]["at_rest"]["key"].is_string());
    let complaints = || {
        let report = said(&nodes.ask(&["doctor"]));
        let lines = report.lines().filter(|line| !line.starts_with("ok") && line.contains("relay.test"));
        // The cluster's own certificate has no public names.
        String::from_iter(lines.filter(|line| !line.contains("has no certificate")))
    };
    assert_eq!(complaints(), "");
    for (record, values) in
        zone.iter().filter(|((name, _), _)| !name.starts_with("dc1-2") && !name.starts_with("dc1-3"))
    {
        publish(record, &[]);
        assert!(complaints().contains(&format!(" {}", record.0)), "{record:?}: {}", complaints());
        publish(record, values);
    }

    // The zone follows the service's DKIM keys, and keeps their records while nobody asks the service.
    let run = |words: &str| shell(nodes.dir(), &format!("'{}' {words}", binary().display()));
    run(
        "init site --domain relay.test --store 10.1.0.9 --postmaster ops@example.org --alerts-via mail.example.org \
         --node 1=10.1.0.1,power=1,network=1,public=192.0.2.1 --node 2=10.1.0.2,power=2,network=2,public=192.0.2.2 \
         --node 3=10.1.0.3,power=3,network=3,public=192.0.2.3",
    );
    let derive = || run("inventory site --dkim-from node-1.toml");
    let first = zone.keys().find_map(|(name, _)| name.split_once("._domainkey.")).unwrap().0;
    assert!(derive().contains(&format!("\n+ {first}._domainkey.")));
    assert_eq!(derive(), "");
    run("dkim new --config node-1.toml");
    let added = derive();
    assert!(added.contains("\n+ ") && !added.contains("\n- "), "{added}");
    assert_eq!(run("inventory site"), "");
    shell(nodes.dir(), "cp -r site other; sed -i s/relay.test/other.test/ other/inventory/all.toml");
    let other = nodes.dir().join("other").display().to_string();
    assert_fails(
        &holdfast(&["inventory", &other, "--dkim-from", &nodes.config(1)]),
        "the service of relay.test",
    );

    // These keep all mail away, or make each customer's SPF fail.
    let spf = ("_spf.relay.test".to_owned(), "TXT".to_owned());
    let two = [zone[&spf][0].clone(), "v=spf1 -all".into()];
    for (record, wrong) in [(spf, &two[..]), (("mx.relay.test".into(), "A".into()), &[])] {
        publish(&record, wrong);
        let report = said(&nodes.ask(&["doctor"]));
        assert!(report.lines().any(|it| it.starts_with("FAILED") && it.contains(&record.0)), "{report}");
        publish(&record, &zone[&record]);
    }

    // A cluster that has never had a route defers all recipients.
    let route = nodes.ask(&["route", "set", "example.org", "--to", "127.0.0.1:9"]);
    assert!(route.status.success(), "{}", said(&route));
    let mut replier = Client::connect(1, "44.3.4.1:2501").unwrap();
    for line in ["MAIL FROM:<>\r\n", "RCPT TO:<postmaster@mx.relay.test>\r\n"] {
        assert_eq!(replier.say(line).unwrap(), 250, "a reply to the panel's sender is taken");
    }
    let new = nodes.ask(&["node", "new", "4", "--host", "44.3.4.4", "--power", "D", "--network", "4"]);
    assert!(new.status.success(), "{}", said(&new));
    let keys =
        shell(nodes.dir(), "tar -xOf node-4.tar pki/at-rest-node-4.key pki/dkim-wrap.key; cat pki/at-rest-*");
    assert_eq!(
        BTreeSet::from_iter(keys.lines()).len(),
        5,
        "a new node has the shared key, and one of its own"
    );
    assert!(keys.contains(&fs::read_to_string(nodes.dir().join("pki/at-rest-node-4.key")).unwrap()));
    assert!(shell(nodes.dir(), "tar -xOf node-4.tar node-4.toml").contains("\"dc1-4.relay.test\""));

    let public_key = shell(nodes.dir(), "age-keygen -y superuser.key");
    assert!(fs::read_to_string(nodes.dir().join("logs.toml")).unwrap().contains(public_key.trim()));
    let mut store = Command::new(binary());
    store.args(["logs", "run", "--config"]).arg(nodes.dir().join("logs.toml")).stderr(Stdio::null());
    let _store = Background(store.spawn().unwrap());
    wait_for("the log store", || nodes.ask(&["logs", "status"]).status.success());
    let file = |name: &str| nodes.dir().join(name).display().to_string();
    let identity = file("pki/operator-backup.pem");
    let key = file("backup.key");
    let backup = nodes.ask(&["backup", &file("first.backup"), "--key-file", &key, "--identity", &identity]);
    assert!(backup.status.success(), "{}", said(&backup));
}

#[test]
fn a_second_datacenter_shares_the_keys_and_enters_the_records_and_the_firewall() {
    if programs(&["nft", "tar"]).is_none() || !network::is_own() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let init = |name: &str, network: u8, more: &[&str]| {
        let nodes = [1, 2, 3].map(|id| {
            format!("--node={id}=10.{network}.0.{id},power={id},network={id},public=192.0.2.{network}{id},public=2001:db8::{network}{id}")
        });
        let store = format!("--store=10.{network}.0.9");
        holdfast(
            &[&["init", &path(name), "--domain=relay.test", &store, &nodes[0], &nodes[1], &nodes[2]], more]
                .concat(),
        )
    };
    assert_fails(&init("la", 1, &[]), "--alerts-via");
    assert!(!dir.path().join("la").exists());
    let first = init(
        "la",
        1,
        &["--postmaster=ops@example.org", "--alerts-via=mail.example.org", "--operators-from=10.9.0.0/16"],
    );
    assert!(first.status.success(), "{}", said(&first));
    assert_fails(&init("elsewhere/lv", 2, &["--join", &path("la")]), "DIR must be");
    assert_fails(&init("lv", 1, &["--join", &path("la")]), "two machines would be at 10.1.0.");
    let second = init("lv", 2, &["--join", &path("la")]);
    assert!(second.status.success(), "{}", said(&second));

    let read = |name: &str| fs::read_to_string(path(name)).unwrap();
    assert_eq!(read("la/pki/dkim-wrap.key"), read("lv/pki/dkim-wrap.key"));
    assert_ne!(read("lv/pki/at-rest-node-1.key"), read("lv/pki/at-rest-node-2.key"));
    let zone = records(&read("la/dns.zone"));
    assert_eq!(["A", "AAAA"].map(|kind| zone[&("mx.relay.test".into(), kind.into())].len()), [6, 6]);
    assert_eq!(zone.keys().filter(|(name, _)| name.contains("._domainkey.")).count(), 1);
    let rules = shell(dir.path(), "nft -f la/firewall.nft; nft -f la/firewall.nft; nft list ruleset");
    assert!(
        ["10.1.0.1", "10.2.0.9", "2001:db8::23", "10.9.0.0/16"].iter().all(|it| rules.contains(it)),
        "{rules}"
    );
    let settings = said(&holdfast(&["check", "--config", &path("lv/node-2.toml")]));
    for line in [
        "listen = [\"[::]:25\"]",
        "lv-2.relay.test",
        "letsencrypt",
        "ops@example.org",
        "routing_needs_consent = true",
    ] {
        assert!(settings.contains(line), "{line}: {settings}");
    }
    assert!(!shell(dir.path(), "tar -tf lv/operator.tar").contains(".key"));

    // One edit moves a node in the records and in the firewall.
    let derive = |more: &[&str]| said(&holdfast(&[&["inventory", &path("la")], more].concat()));
    assert_eq!(derive(&[]), "");
    let inventory = read("la/inventory/datacenter-lv.toml");
    assert_eq!(["10.2.0.3", "192.0.2.23"].map(|it| inventory.matches(it).count()), [1, 1]);
    let moved = inventory.replace("10.2.0.3", "10.2.0.7").replace("192.0.2.23", "192.0.2.77");
    fs::write(path("la/inventory/datacenter-lv.toml"), &moved).unwrap();
    let changes = derive(&["--dry-run"]);
    assert!(changes.contains("- mx.relay.test. IN A 192.0.2.23\n"), "{changes}");
    assert!(changes.contains("+ lv-3.relay.test. IN A 192.0.2.77\n"), "{changes}");
    assert_eq!([derive(&[]), derive(&[])], [changes, String::new()]);
    let rules = shell(dir.path(), "nft -f la/firewall.nft; nft list ruleset");
    assert!(rules.contains("10.2.0.7") && !rules.contains("10.2.0.3"), "{rules}");
    fs::write(path("la/inventory/datacenter-lv.toml"), moved.replace("10.2.0.7", "10.2.7")).unwrap();
    assert_fails(&holdfast(&["inventory", &path("la")]), "lv-3.relay.test: `10.2.7` is no IP address");
    fs::write(path("la/inventory/datacenter-lv.toml"), &moved).unwrap();

    // A later bundle must not undo a rotation of the at-rest key.
    let install = |more: &[&str]| {
        holdfast(&[&["install", &path("lv/node-2.tar"), "--dir", &path("etc")], more].concat())
    };
    assert!(install(&[]).status.success());
    assert_eq!(read("etc/pki/at-rest-node-2.key"), read("lv/pki/at-rest-node-2.key"));
    fs::write(path("etc/pki/at-rest-node-2.key"), "rotated").unwrap();
    assert!(install(&["--replace-certificates"]).status.success());
    assert_eq!(read("etc/pki/at-rest-node-2.key"), "rotated");

    assert_fails(&init("all", 3, &["--join", &path("la")]), "choose another name");
    let third = init("ny", 3, &["--join", &path("la")]);
    assert!(third.status.success() && said(&third).contains("private address"), "{}", said(&third));
    assert_fails(&init("sf", 4, &["--join", &path("la")]), "at most 3 datacenters");
}
