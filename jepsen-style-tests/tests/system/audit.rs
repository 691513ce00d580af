//! Named operators, their roles and revocation, and the audit log.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{files_contain, wait_for};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
const AUDIT_LEVEL: u64 = 9;

/// Each line has the lowest role, a request, and the action that the audit log shows for it.
/// `PEM` stands for a certificate, `DIGEST` for a backup's id, and `...` for the rest of an action.
const REQUESTS: &str = r#"
read  | "status" |
read  | "route_list" |
read  | "route_check","domain":"no domain" |
read  | "mailbox_list","domain":null |
read  | "queue_list" |
read  | "queue_remove","selector":{"all":true},"dry_run":true |
read  | "queue_change","action":"hold","selector":{"all":true},"dry_run":true |
read  | "queue_shape","limit":1 |
read  | "config_export" |
read  | "peer_view" |
read  | "route_survey" |
read  | "dkim_show" |
read  | "domain_key","action":"show","domain":null |
read  | "quarantine","work":"list","selection":{"ids":[]} |
queue | "quarantine","work":{"act":"discard"},"selection":{"ids":[],"to":"r@a.example"} | quarantine discard --to *@a.example
read  | "sending","action":"list" |
read  | "sending","action":"limits","customer":"a.example","update":{} |
read  | "customer","action":"usage" |
read  | "customer","action":"directories" |
read  | "customer","action":"resellers" |
read  | "customer","action":"sso","customer":"a.example","allows_passwords":false |
read  | "node","action":"settings" |
read  | "audit","action":"list","since_unix_ms":0,"records":true |
read  | "audit","action":"revoked" |
read  | "trace","action":"find","query":"r@a.example","limit":1 |
read  | "trace","action":"state","sign":true,"inquiry":{"query":"r@a.example","asked_at":"2026-12-01T00:00:00Z","ids":[],"more":false,"nodes":[],"absent":[]} |
read  | "pki","action":"status" |
read  | "drill","action":"survey","secret":"s" |
read  | "drill","action":{"check_cluster":[]},"secret":"s" |
read  | "drill","action":{"check_node":null},"secret":"s" |
read  | "drill","action":"poll","secret":"s" |
read  | "drill","action":"count","secret":"s" |
read  | "drill","action":{"search":0},"secret":"s" |
read  | "drill","action":{"mail":0},"secret":"s" |
read  | "drill","action":"view_fleet","secret":"s" |
read  | "fleet","action":"status" |
read  | "fleet","action":"availability","span_s":60 |
read  | "fleet","action":"links" |
read  | "fleet","action":"conflicts" |
read  | "fleet","action":"candidacy" |
read  | "fleet","action":"drain","name":"la","dry_run":true |
read  | "fleet","action":"close","name":"la","dry_run":true |
read  | "fleet","action":"take_over","name":"la","force":true,"dry_run":true |
read  | "fleet","action":"remove","name":"la","dry_run":true |
read  | "model","action":"show" |
read  | "logs","action":"status" |
read  | "logs","action":"retentions" |
read  | "logs","action":"retention","with":["a.example","show"] |
logs  | "logs","action":"tail","with":[{"file":[0,0],"frames":[0,0],"seen_ms":0},{"file":[0,0],"frames":[0,0],"seen_ms":0}] |
logs  | "logs","action":"acts","with":{"audit":[0,"",0],"activity_us":0} |
logs  | "logs","action":"call","with":[{"cluster":"c","behind_s":0,"problems":[]},false] |
logs  | "logs","action":"answer","with":[0,"",true] |
logs  | "logs","action":"policy","with":["c",null] |
queue | "queue_retry","older_than_ms":7200000 | queue retry --older-than 2h
queue | "queue_remove","selector":{"from":"\"canary one\"@a.example"},"dry_run":false | queue remove --from *@a.example
queue | "queue_change","action":{"bounce":"spam"},"selector":{"ids":[]},"dry_run":false | queue bounce (0 ids) --because "spam"
queue | "queue_change","action":"hold","selector":{"ids":[]},"dry_run":false | queue hold (0 ids)
queue | "queue_change","action":"release","selector":{"ids":[]},"dry_run":false | queue release (0 ids)
queue | "queue_change","action":"retry","selector":{"ids":[]},"dry_run":false | queue retry (0 ids)
queue | "queue_change","action":"expire","selector":{"ids":[]},"dry_run":false | queue expire (0 ids)
queue | "queue_change","action":"remove","selector":{"ids":[]},"dry_run":false | queue remove (0 ids)
queue | "route_pause","domain":"a.example","because":null | route resume a.example
admin | "config_apply","routes":{},"pauses":{},"mailboxes":{},"dry_run":false | apply:
admin | "route_update","domain":"a.example","options":{"lifetime":{"ms":86400000},"to":[["127.0.0.1",1]]} | route set a.example --lifetime 1d --to 127.0.0.1:1
admin | "route_update","domain":"a.example","options":{"limits":{"connections":"default","messages_per_hour":{"max":60}}} | route set a.example --max-connections default --max-rate 60/h
admin | "route_set","domain":"b.example","to":[],"tls":"none","tls_min":"1.2" | route set b.example --replace --tls none --tls-min 1.2 --mx
admin | "route_remove","domain":"b.example","waiting":"hold" | route remove b.example --hold
admin | "mailbox_change","domain":"a.example","change":{"add":["inbox"]},"only_if":0 | mailbox add 1 at a.example
admin | "cluster_add","id":1,"address":"127.0.0.1:1","admin":"127.0.0.1:2","power":"","network":"4","force":false | cluster add 1 --address 127.0.0.1:1 --admin 127.0.0.1:2 --network 4 --power
admin | "cluster_update","id":9,"power":"X","force":false | cluster update 9 --power X
admin | "cluster_remove","id":9,"force":true | cluster remove 9 --force
admin | "cluster_transfer","to":9 | cluster transfer --to 9
admin | "panel_invite","address":"oncall@a.example","superuser":true,"us_person":true | panel invite oncall@a.example --superuser --us-person
admin | "secret_rotate" | pki rotate-secret
admin | "dkim_new" | dkim new
admin | "domain_key","action":"new","domain":"a.example" | dkim new --domain a.example
admin | "domain_key","action":"import","domain":"a.example","selector":"s1","key":"" | dkim import --selector s1 --domain a.example
admin | "domain_key","action":"revoke","domain":"a.example","selector":"s1" | dkim revoke s1 --domain a.example
admin | "model","action":"prepare" |
admin | "model","action":"read","with":[DIGEST,0] | filter learn: read model 070707070707
admin | "model","action":"store","with":[DIGEST,0,""] |
admin | "model","action":"choose","with":null | filter forget
admin | "model","action":"roll_back" | filter rollback
admin | "dkim_revoke","selector":"old" | dkim revoke old
admin | "customer","action":"suspend","customer":"a.example","suspends":true | customer suspend a.example
admin | "customer","action":"add_reseller","name":"Partner","administrator":"a@a.example" | reseller add Partner
admin | "customer","action":"move","customer":"a.example" | customer move a.example --direct
admin | "customer","action":"confirming_domain","domain":"a.example" | customer confirming-domain a.example
admin | "customer","action":"sync","customer":"a.example","directory":"d","terms":{} | directory sync a.example
admin | "customer","action":"sso","customer":"a.example","allows_passwords":true | customer sso --allow-passwords a.example
admin | "customer","action":"holder","address":"a@a.example","change":"new" | mailbox holder --new *@a.example
admin | "sending","action":"approve","id":"none" | sending approve none
admin | "sending","action":"resume","id":"none" | sending resume none
admin | "sending","action":"limits","customer":"a.example","update":{"customer_per_day":0} | sending limits a.example --customer-per-day 0
admin | "audit","action":"revoke","name":"former","unix_ms":0 | pki revoke former
admin | "pki","action":"new_key" | pki renew --new-keys
admin | "pki","action":"install","port":"admin","certificate":PEM,"successors":[] | pki renew: install admin ...
admin | "pki","action":"trust","authority":PEM,"endorsement":PEM | pki rotate-ca: trust ...
admin | "pki","action":"retire","authority":PEM | pki rotate-ca: retire ...
admin | "drill","action":{"arm":["isolate",0]},"secret":"s" | drill ...
admin | "drill","action":{"begin":["handover","127.0.0.1:1"]},"secret":"s" | drill handover ...
admin | "drill","action":{"take_over":"la"},"secret":"s" | drill ...
admin | "drill","action":"end","secret":"s" | drill ...
admin | "drill","action":"clean","secret":"s" | drill clean
admin | "drill","action":{"record":{"drill":"own","title":"","started_at":"2030-01-01T00:00:00Z","verdict":"kept"}},"secret":"" | drill own: verdict ...
admin | "fleet","action":"init","name":"la" | fleet init la
admin | "fleet","action":"invite","name":"lv","dry_run":true,"candidate":{"cluster_id":"c","joined":null,"is_empty":true,"allows":[15,[]],"authorities":[],"facts":{}} | fleet add lv --dry-run
admin | "fleet","action":"join","name":"lv","invitation":"" | fleet add lv
admin | "fleet","action":"open","name":"la" | fleet open la
admin | "fleet","action":"resolve","id":"1f","apply":true | fleet conflicts --apply 1f
admin | "fleet","action":"drain","name":"la","dry_run":false | fleet drain la
admin | "fleet","action":"close","name":"la","dry_run":false | fleet drain la with its cell
admin | "fleet","action":"take_over","name":"la","force":true,"dry_run":false | fleet take-over la --force
admin | "fleet","action":"remove","name":"la","dry_run":false | fleet remove la
admin | "fleet","action":"set","alone_after":"never" | fleet set --alone-after never
admin | "cluster_forks" |
admin | "cluster_forks","acknowledge":"a1" | cluster forks --acknowledge a1
admin | "upgrade_hold","holds":true | upgrade hold
admin | "upgrade_hold","holds":false | upgrade finish
admin | "backup","action":"take","allows_stale":false | backup
admin | "backup","action":"confirm","taken_unix_ms":0 |
admin | "backup","action":"check","backup":DIGEST,"tags":[] |
admin | "backup","action":"begin","backup":DIGEST,"tags":[],"cluster":"c","taken_unix_ms":0 | restore: begin backup 070707070707 of cluster c, ...
admin | "backup","action":"load","backup":DIGEST,"number":0,"part":"" |
admin | "backup","action":"complete" | restore --finish
admin | "backup","action":"finish","backup":DIGEST,"parts":0 | restore: finish backup 070707070707
admin | "logs","action":"order","with":["vault",{"run":[0,"verify"]}] |
admin | "logs","action":"forget","with":"vault" | logs forget vault
admin | "logs","action":"retention","with":["a.example",{"update":{"days":40}}] | logs retention a.example --days 40
admin | "logs","action":"statements","with":{} | logs statements
admin | "logs","action":"evidence","with":["a.example",{}] |
admin | "node_drain","force":false | node drain
admin | "node_resume" | node resume
"#;

fn identity(nodes: &Nodes, name: &str) -> String {
    format!("{}/pki/operator-{name}.pem", nodes.dir().display())
}

pub(crate) fn issue(nodes: &Nodes, name: &str, role: &str) {
    let dir = nodes.dir().join("pki");
    succeeded(holdfast(&["pki", "operator", name, "--role", role, "--dir", dir.to_str().unwrap()]));
}

fn run_as(nodes: &Nodes, name: &str, command: &str) -> Output {
    let identity = identity(nodes, name);
    nodes.insist(&command.split(' ').chain(["--identity", &identity]).collect::<Vec<_>>())
}

#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_fails(output: Output, words: &str) {
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(1) && said.contains(words), "{said}");
}

fn json_lines(output: &Output) -> Vec<Value> {
    output.stdout.lines().map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect()
}

/// Returns the acts in the chain as `operator: action: outcome messages`.
fn acts(nodes: &Nodes) -> Vec<String> {
    let line = |act: &Value| {
        let [operator, action, outcome] =
            ["operator", "action", "outcome"].map(|key| act[key].as_str().unwrap().trim());
        format!("{operator}: {action}: {outcome} {}", act["messages"])
    };
    json_lines(&nodes.ask(&["audit", "--json"]))
        .iter()
        .filter(|act| act["record"].is_u64())
        .map(line)
        .collect()
}

fn wait_for_act(nodes: &Nodes, act: &str) {
    wait_for(act, || acts(nodes).iter().any(|found| found == act));
}

/// Sends a line to the admin port of node `id`.
fn send(nodes: &Nodes, id: u64, name: &str, line: &str) -> impl Read + use<> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(nodes.dir().join("pki/ca.crt")).unwrap()).unwrap();
    let file = identity(nodes, name);
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(
            vec![CertificateDer::from_pem_file(&file).unwrap()],
            PrivateKeyDer::from_pem_file(&file).unwrap(),
        )
        .unwrap();
    let server = ServerName::try_from(format!("node-{id}.peer.holdfast.internal")).unwrap();
    let smtp: std::net::SocketAddr = nodes.smtp(id).parse().unwrap();
    // A node on a host of its own has the usual ports.
    let admin_port = if smtp.port() == 25 { 2520 } else { smtp.port() + 20 };
    let socket = TcpStream::connect((smtp.ip(), admin_port)).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut stream = StreamOwned::new(ClientConnection::new(Arc::new(config), server).unwrap(), socket);
    stream.write_all(format!("{line}\r\n\r\n").as_bytes()).unwrap();
    stream.flush().unwrap();
    stream
}

pub(crate) fn answer(nodes: &Nodes, id: u64, name: &str, line: &str) -> String {
    std::io::read_to_string(send(nodes, id, name, line)).unwrap()
}

/// Sends a request to the leader, and follows it if it has changed.
fn leaders_answer(nodes: &Nodes, leader: &mut u64, name: &str, request: &str) -> String {
    let mut said = String::new();
    wait_for("the leader's answer", || {
        said = answer(nodes, *leader, name, &format!("{{\"request\":{request}}}"));
        let leads = !said.contains("not_leader");
        if !leads {
            *leader = nodes.wait_leader();
        }
        leads
    });
    said
}

/// Queues a message for each recipient, and returns the ids.
fn queue_mail(nodes: &Nodes, recipients: &[&str]) -> Vec<String> {
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let sent: Vec<_> = recipients.iter().map(|to| client.transact("m", &[to], &message("m", 500))).collect();
    assert!(sent.iter().all(|sent| sent.outcome == Outcome::Ok), "{sent:?}");
    sent.into_iter().map(|sent| sent.id.unwrap()).collect()
}

#[test]
fn every_role_gets_exactly_its_requests_and_every_change_is_recorded() {
    let nodes = Nodes::start_with(|_, text| text);
    nodes.wait_level(AUDIT_LEVEL);
    let roles = ["read", "queue", "admin"];
    roles.iter().chain(&["logs", "monitor"]).for_each(|role| issue(&nodes, role, role));
    issue(&nodes, "revoked", "admin");
    succeeded(nodes.insist(&["pki", "revoke", "revoked"]));
    let node =
        ["crt", "key"].map(|end| std::fs::read(nodes.dir().join(format!("pki/node-1.{end}"))).unwrap());
    std::fs::write(identity(&nodes, "node"), node.concat()).unwrap();
    let mut leader = nodes.wait_leader();
    let pem = Value::from(String::from_utf8_lossy(&node[0])).to_string();
    let mut ask = |name: &str, request: &str| {
        leaders_answer(
            &nodes,
            &mut leader,
            name,
            &request.replace("DIGEST", &format!("{:?}", [7; 32])).replace("PEM", &pem),
        )
    };

    // A node lists the requests that it knows when it refuses another, so the table misses none.
    let mut prefixes = vec![String::new()];
    let table = REQUESTS.replace('{', "");
    while let Some(prefix) = prefixes.pop() {
        let said = ask("admin", &format!("{prefix}\"?\""));
        assert!(said.contains("unknown variant"), "{said}");
        for kind in said.split('`').skip(3).step_by(2) {
            let nested = format!("{prefix}\"{kind}\",\"action\":");
            if prefix.is_empty() && ask("read", &format!("{nested}\"?\"")).contains("unknown variant") {
                prefixes.push(nested);
            } else {
                assert!(table.contains(&format!("| {prefix}\"{kind}\"")), "REQUESTS lacks {prefix}{kind}");
            }
        }
    }

    let mut expected = vec!["operator: pki revoke revoked".to_string()];
    for line in REQUESTS.trim().lines() {
        let [needed, request, action] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let mut is_allowed = false;
        for role in roles {
            is_allowed |= role == needed || role == "admin";
            let said = ask(role, request);
            assert!(!said.contains("not a request"), "{line}: {said}");
            assert_eq!(!said.contains("needs the role"), is_allowed, "{role}, {line}: {said}");
            expected.extend((is_allowed && !action.is_empty()).then(|| format!("{role}: {action}")));
        }
        for role in ["logs", "monitor"] {
            assert_eq!(!ask(role, request).contains("needs the role"), role == needed, "{role}, {line}");
        }
        assert!(ask("revoked", request).contains("was revoked by operator"), "{line}");
        // `doctor` asks for views with the node's own certificate.
        assert_eq!(
            ask("node", request).contains("not an operator's"),
            !["peer_view", "route_survey", "dkim_show", "domain_key\",\"action\":\"show", "links"]
                .iter()
                .any(|view| line.contains(view)),
            "{line}"
        );
    }
    wait_for_act(&nodes, "admin: node resume: done 0");
    wait_for_act(&nodes, "admin: cluster transfer --to 9: failed 0");
    let mut recorded: Vec<String> =
        acts(&nodes).iter().map(|act| act.rsplit_once(": ").unwrap().0.into()).collect();
    recorded.dedup();
    assert_eq!(recorded.len(), expected.len(), "{recorded:#?}");
    for (found, act) in recorded.iter().zip(&expected) {
        assert!(
            act.strip_suffix("...").map_or(found == act, |start| found.starts_with(start)),
            "{found}, not {act}"
        );
    }
    for id in 1..=3 {
        assert!(!files_contain(&nodes.data(id), b"canary"), "node {id} stored a selector's address");
        for (name, status) in [("read", 200), ("node", 200), ("revoked", 403)] {
            assert!(
                answer(&nodes, id, name, "GET /metrics HTTP/1.1").starts_with(&format!("HTTP/1.1 {status}"))
            );
        }
    }

    // A name is valid again with a new certificate only, and one admin always remains.
    std::fs::rename(identity(&nodes, "revoked"), identity(&nodes, "old")).unwrap();
    issue(&nodes, "revoked", "read");
    succeeded(run_as(&nodes, "revoked", "route list"));
    assert_fails(run_as(&nodes, "old", "route list"), "was revoked");
    assert_fails(nodes.insist(&["pki", "revoke", "operator"]), "your own name");
    succeeded(run_as(&nodes, "admin", "pki revoke operator"));
    assert_fails(nodes.ask(&["status"]), "was revoked by admin");
    let pki = nodes.dir().join("pki");
    std::fs::remove_file(pki.join("operator.pem")).unwrap();
    succeeded(holdfast(&["pki", "operator", "--dir", pki.to_str().unwrap()]));
    succeeded(nodes.insist(&["pki", "revoke", "admin"]));
    assert_eq!(succeeded(run_as(&nodes, "read", "pki revoked")).lines().count(), 4);
}

#[test]
fn removed_held_and_returned_mail_names_its_operator_in_both_logs() {
    let senders = Customer::start();
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.wait_level(AUDIT_LEVEL);
    nodes.route("client.test.example", senders.address());
    issue(&nodes, "support", "queue");
    issue(&nodes, "oncall", "admin");
    let ids = queue_mail(&nodes, &["r0", "r1", "r2"]);
    let remove = format!("queue remove --id {}", ids[0]);
    succeeded(run_as(&nodes, "support", "queue retry --all"));
    succeeded(run_as(&nodes, "oncall", "route remove test.example --hold"));
    wait_for("the removal", || {
        run_as(&nodes, "support", &format!("{remove} --yes")).stdout.starts_with(b"1 removed")
    });
    succeeded(run_as(&nodes, "oncall", "route remove test.example --bounce"));
    wait_for_act(&nodes, "support: queue retry --all: done 3");
    wait_for_act(&nodes, "oncall: route remove test.example --hold: done 3");
    wait_for_act(&nodes, &format!("support: {remove}: done 1"));
    wait_for_act(&nodes, "oncall: route remove test.example --bounce: done 2");

    let log: String = (1..=3).map(|id| nodes.maillog(id)).collect();
    let returned = "status=bounced (by oncall: 5.4.4 mail for test.example is no longer taken here)";
    for (n, last) in ["status=removed (by support)", returned, returned].into_iter().enumerate() {
        for status in ["status=held (by oncall)", last] {
            let start = format!("{}: to=<r{n}@test.example>, relay=none", ids[n]);
            assert_eq!(
                log.lines().filter(|line| line.contains(&start) && line.ends_with(status)).count(),
                1,
                "{status}"
            );
        }
    }
    wait_for("the DSNs", || senders.count() == 2);
    assert!(senders.taken().iter().all(|dsn| !String::from_utf8_lossy(&dsn.octets).contains("oncall")));

    let since = |time| succeeded(nodes.ask(&["audit", "--json", "--since", time])).lines().count();
    assert_eq!((since("1h"), since("2999-01-01")), (acts(&nodes).len(), 0));
    // Another program computes the same hash from the documented fields.
    let record = json_lines(&nodes.ask(&["audit", "--records"])).pop().unwrap();
    let fields = "number previous act stage unix_ms node operator role action messages".split(' ');
    let fields = fields.map(|key| record[key].as_str().map_or(record[key].to_string(), String::from));
    let sum = Command::new("sh").args(["-c", r#"printf '%s\n' "$@" | sha256sum"#, "-"]).args(fields).output();
    assert_eq!(record["hash"], succeeded(sum.unwrap())[..64]);
}

#[test]
fn acts_are_recorded_across_a_lost_quorum_a_hang_up_and_crashes() {
    let mut nodes = Nodes::start_all("127.0.0.1:1");
    nodes.wait_level(AUDIT_LEVEL);
    issue(&nodes, "oncall", "admin");
    issue(&nodes, "former", "admin");
    succeeded(nodes.insist(&["pki", "revoke", "former"]));
    let noted =
        json_lines(&nodes.ask(&["audit", "--verify", "--json"]))[0]["head"].as_str().unwrap().to_string();

    // An open transaction keeps a drain from finishing.
    let begin_drain = |nodes: &Nodes, id, force: bool| {
        let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
        for line in ["MAIL FROM:<>\r\n", "RCPT TO:<r@test.example>\r\n", "DATA\r\n"] {
            assert!(client.insist(line).unwrap() < 400);
        }
        let operator = send(nodes, id, "oncall", &format!(r#"{{"request":"node_drain","force":{force}}}"#));
        assert!(BufReader::new(operator).lines().next().unwrap().unwrap().contains("sessions"));
        client
    };
    drop(begin_drain(&nodes, 2, false));
    wait_for_act(&nodes, "oncall: node drain: done 0");
    let _client = begin_drain(&nodes, 3, true);
    nodes.kill(3);
    nodes.kill(2);

    succeeded(run_as(&nodes, "oncall", "node resume 1"));
    wait_for("the spooled act", || {
        json_lines(&nodes.ask(&["audit", "--json"]))
            .iter()
            .any(|act| act["action"] == "node resume" && act["record"].is_null())
    });
    assert_fails(nodes.ask(&["audit", "--verify"]), "only 1 of 3 nodes answered");
    nodes.kill(1);
    // A new term discards whatever node 1 has appended, so only its spool has the act.
    (2..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.start(1);
    wait_for_act(&nodes, "oncall: node resume: done 0");
    wait_for_act(&nodes, "oncall: node drain --force: unfinished 0");
    assert_eq!(acts(&nodes).iter().filter(|act| act.starts_with("oncall")).count(), 3);
    assert_fails(run_as(&nodes, "former", "status"), "was revoked");
    assert!(succeeded(nodes.ask(&["audit", "--verify", "--head", &noted])).contains("3 of 3 nodes agree"));
    let hash = noted.split_once(':').unwrap().1;
    assert_fails(
        nodes.ask(&["audit", "--verify", "--head", &format!("1:{hash}")]),
        "does not have the noted hash",
    );
    assert_fails(nodes.ask(&["audit", "--verify", "--head", &format!("999:{hash}")]), "the log ends at");
}

#[test]
fn p6_acts_work_and_are_recorded_on_full_disks() {
    let disks: Vec<SmallDisk> = (0..3).filter_map(|_| SmallDisk::new(96)).collect();
    if disks.len() < 3 {
        return;
    }
    let mut nodes = Nodes::start_with(|id, text| {
        text.replace(&format!("data/node-{id}"), disks[id as usize - 1].path().join("data").to_str().unwrap())
    });
    nodes.route("test.example", "127.0.0.1:1");
    nodes.wait_level(AUDIT_LEVEL);
    queue_mail(&nodes, &["r"]);
    disks.iter().for_each(|disk| drop(disk.fill()));
    wait_for("mail to be refused", || nodes.status().is_some_and(|status| status["accepting"] == false));
    wait_for("the removal", || {
        nodes.ask(&["queue", "remove", "--all", "--yes"]).stdout.starts_with(b"1 removed")
    });
    wait_for_act(&nodes, "operator: queue remove --all: done 1");
    (2..=3).for_each(|id| nodes.kill(id));
    succeeded(nodes.ask(&["node", "resume", "1"]));
    let spool = std::fs::read(disks[0].path().join("data/audit-spool")).unwrap();
    assert!(String::from_utf8_lossy(&spool).contains("node resume"));
}
