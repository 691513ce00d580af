//! Certificates are renewed and the authority is replaced while mail flows, and expiry ends no cluster.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{program, wait_for};
use serde_json::Value;

/// Returns a command that runs in the cluster's directory, with the operator's copy of node 1's file.
fn command(nodes: &Nodes, line: &str) -> Command {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).current_dir(nodes.dir()).env("HOLDFAST_CONFIG", "operator.toml");
    command
}

/// Runs a command, checks its exit status and returns all that it printed.
#[track_caller]
fn run(nodes: &Nodes, line: &str, code: i32) -> String {
    let output = command(nodes, line).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("$ holdfast {line}\n{said}");
    assert_eq!(output.status.code(), Some(code), "{line}: {said}");
    said
}

fn shell(dir: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn wait_check(nodes: &Nodes, code: i32) {
    wait_for(&format!("status --check to exit with {code}"), || {
        std::thread::sleep(Duration::from_millis(200));
        command(nodes, "status --check").output().unwrap().status.code() == Some(code)
    });
}

/// Returns one field of each certificate of a kind in `pki status`.
fn column(nodes: &Nodes, kind: &str, field: &str) -> Vec<Value> {
    let output = command(nodes, "pki status --json").output().unwrap();
    let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let rows = status["certificates"].as_array().unwrap().iter();
    rows.filter(|row| row["kind"] == kind).map(|row| row[field].clone()).collect()
}

/// Returns a property of the certificate that node 1 shows to senders, which must be under `ca.crt`.
fn shown(nodes: &Nodes, property: &str) -> String {
    let client = "openssl s_client -starttls smtp -CAfile pki/ca.crt -verify_return_error";
    let script =
        format!("{client} -connect {} </dev/null >shown; openssl x509 -in shown -noout", nodes.smtp(1));
    shell(nodes.dir(), &format!("{script} -{property}"))
}

fn prepare(edit: impl Fn(u64, String) -> String) -> Nodes {
    let nodes = Nodes::prepare(|id, text| edit(id, text.replace("accept_timeout = \"5s\"", "")));
    shell(nodes.dir(), "cp node-1.toml operator.toml");
    nodes
}

/// Gives the nodes their files in `etc/`, apart from the operator's, as on machines of their own.
fn move_to_etc(nodes: &Nodes) {
    shell(nodes.dir(), "mkdir etc; cp pki/ca.crt pki/node-* etc; sed -i 's,\"pki/,\"etc/,' node-?.toml");
}

/// Starts all nodes afresh, so that every connection between them needs a new handshake.
fn restart_all(nodes: &mut Nodes) {
    (1..=3).for_each(|id| nodes.kill(id));
    (1..=3).for_each(|id| nodes.start(id));
    (1..=3).for_each(|id| nodes.wait_open(id));
    wait_check(nodes, 0);
}

/// Runs `work` while each node gets mail, every message on a new connection with STARTTLS.
fn under_traffic(nodes: &Nodes, work: &dyn Fn()) {
    let customer = Customer::start();
    nodes.route("test.example", customer.address());
    let term = nodes.term();
    let history: Vec<Sent> = std::thread::scope(|scope| {
        let clients = [1, 2, 3].map(|id| {
            let address = nodes.smtp(id);
            let (stop, stopped) = channel::<()>();
            let send = move || {
                let mut sent = Vec::new();
                while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                    let name = format!("pki{id}-{}", sent.len());
                    let mut client = Client::connect_encrypted(id, &address).unwrap();
                    sent.push(client.transact(&name, &["r"], &message(&name, 2000)));
                }
                sent
            };
            (stop, scope.spawn(send))
        });
        wait_for("mail before", || customer.count() >= 10);
        work();
        let count = customer.count();
        wait_for("mail afterwards", || customer.count() >= count + 10);
        clients.map(|(_stop, client)| client).into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    nodes.wait_drained();
    let verdict = judge(&history, &customer.taken());
    verdict.assert_good();
    let errors = history.iter().filter(|sent| sent.outcome != Outcome::Ok).count();
    println!("{} messages, {errors} client errors, {} twice", history.len(), verdict.duplicated.len());
    // A machine that stands still causes an election, which may cost a reply or repeat a delivery.
    assert!((errors == 0 && verdict.duplicated.is_empty()) || nodes.term() > term, "{verdict:?}");
}

/// Kills `rotate-ca` once it has printed `marker`. Returns false if it had finished by then.
fn interrupt_rotation(nodes: &Nodes, marker: &str) -> bool {
    let mut child = command(nodes, "pki rotate-ca").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let is_seen = lines.any(|line| line.unwrap().contains(marker));
    child.kill().unwrap();
    assert!(child.wait().unwrap().success() || is_seen, "{marker}");
    nodes.dir().join("pki/next-ca.pem").exists()
}

#[test]
fn renewal_and_an_interrupted_rotation_cost_no_mail() {
    let Some(_) = program("openssl") else { return };
    let mut nodes = prepare(|_, text| text);
    move_to_etc(&nodes);
    restart_all(&mut nodes);
    nodes.wait_level(9);
    for line in ["pki operator support --role read", "pki operator gone --role admin", "pki revoke gone"] {
        run(&nodes, line, 0);
    }
    let etc = shell(nodes.dir(), "cp pki/operator.pem old.pem; cat etc/*");
    let old = column(&nodes, "authority", "id");
    let key = shown(&nodes, "pubkey");
    let assert_spread = || {
        let ends: Vec<i64> =
            column(&nodes, "cluster", "expires_unix_s").iter().flat_map(Value::as_i64).collect();
        assert!(ends[0] - ends[1] > 7 * 86_400 && ends[1] - ends[2] > 7 * 86_400, "{ends:?}");
    };
    assert_spread();
    under_traffic(&nodes, &|| {
        let serial = shown(&nodes, "serial");
        assert!(run(&nodes, "pki renew --identity pki/operator-support.pem", 1).contains("admin"));
        assert!(run(&nodes, "pki renew --dir etc", 1).contains("has no ca.key"));
        assert!(run(&nodes, "pki renew --node 7", 1).contains("not a member"));
        run(&nodes, "pki renew --lifetime 20d", 0);
        assert_ne!(shown(&nodes, "serial"), serial);
        assert_eq!(column(&nodes, "cluster", "state"), ["valid"; 3], "a short life has only begun");
        assert!(run(&nodes, "pki renew --all", 0).contains("operator-gone.pem: stays revoked"));
        run(&nodes, "trace r@test.example --limit 1 --receipt old.json", 0);
        wait_check(&nodes, 0);
        assert_spread();
        assert_eq!(shown(&nodes, "pubkey"), key);

        run(&nodes, "pki rotate-ca --new-keys --pause", 0);
        run(&nodes, "pki status", 0);
        run(&nodes, "status --identity old.pem", 0);
        run(&nodes, "pki rotate-ca", 0);
        assert_ne!(shown(&nodes, "pubkey"), key);

        let markers =
            ["step 1", "node 1: trusts", "step 3", ".pem", "node 1: renewed", "node 2: renewed", "step 5"];
        let mut interruptions = 0;
        for marker in markers {
            interruptions += usize::from(interrupt_rotation(&nodes, marker));
            assert_eq!(column(&nodes, "cluster", "state"), ["valid"; 3], "{marker}");
        }
        println!("{interruptions} interruptions");
        assert!(interruptions > 0);
        run(&nodes, "pki rotate-ca", 0);
    });
    restart_all(&mut nodes);
    let new = column(&nodes, "authority", "id");
    assert!(new.len() == 1 && new != old, "{new:?}");
    for kind in ["cluster", "operator"] {
        assert_eq!(column(&nodes, kind, "authority"), vec![new[0].clone(); 3]);
    }
    run(&nodes, "trace r@test.example --limit 1 --receipt new.json", 0);
    run(&nodes, "receipt verify old.json", 0);
    run(&nodes, "receipt verify new.json --ca pki/ca.crt", 0);
    assert!(run(&nodes, "audit", 0).contains("pki rotate-ca: retire"));
    run(&nodes, "status --identity old.pem", 1);
    assert!(run(&nodes, "status --identity pki/operator-gone.pem", 1).contains("revoked"));
    run(&nodes, "pki status --identity pki/operator-support.pem", 0);
    assert!(run(&nodes, "queue retry --all --identity pki/operator-support.pem", 1).contains("support"));
    assert_eq!(shell(nodes.dir(), "cat etc/*"), etc);
    shell(nodes.dir(), "openssl verify -CAfile pki/retired-ca.crt etc/node-1.crt");
}

#[test]
fn a_rotation_waits_for_an_absent_node_in_a_shared_directory() {
    let mut nodes = prepare(|_, text| text);
    restart_all(&mut nodes);
    let before = column(&nodes, "cluster", "id");
    for (away, next) in [(3, "pki rotate-ca --pause"), (1, "pki rotate-ca")] {
        nodes.stop(away);
        assert!(run(&nodes, "pki rotate-ca", 1).contains(&format!("waits for node {away}")));
        assert!(run(&nodes, "pki status", 0).contains("unfinished"));
        assert!(run(&nodes, "pki rotate-ca --new-keys", 1).contains("keeps the keys"));
        restart_all(&mut nodes);
        assert_eq!(column(&nodes, "cluster", "id"), before);
        run(&nodes, next, 0);
    }
    restart_all(&mut nodes);
    assert_eq!(column(&nodes, "authority", "id").len(), 1);
    assert!(column(&nodes, "cluster", "id").iter().all(|id| !before.contains(id)));
}

#[test]
fn a_separate_admin_authority_and_one_without_its_key_are_replaced() {
    let mut nodes = prepare(|_, text| {
        let (before, admin) = text.split_once("[admin]").unwrap();
        format!("{before}[admin]{}", admin.replace("\"pki/", "\"admin/pki/"))
    });
    assert!(holdfast(&["init", &nodes.dir().join("admin").display().to_string()]).status.success());
    move_to_etc(&nodes);
    shell(
        nodes.dir(),
        "cp admin/pki/operator.pem pki; cp -r admin/pki admin/etc; sed -i s,admin/pki,admin/etc, node-?.toml",
    );
    restart_all(&mut nodes);
    let issuers = |nodes: &Nodes| ["cluster", "admin"].map(|kind| column(nodes, kind, "authority"));
    let first = issuers(&nodes);
    assert!(run(&nodes, "pki renew --all", 0).contains("[admin] cert is from another authority"));
    run(&nodes, "pki rotate-ca --dir admin/pki", 0);
    let second = issuers(&nodes);
    assert!(second[0] == first[0] && second[1] != first[1], "{second:?}");

    shell(nodes.dir(), "rm pki/ca.key");
    assert!(run(&nodes, "pki rotate-ca", 1).contains("has no ca.key"));
    assert!(run(&nodes, "pki rotate-ca --key-lost", 1).contains("copy pki/ca.crt"));
    shell(nodes.dir(), "cp pki/ca.crt etc");
    run(&nodes, "pki rotate-ca", 0);
    restart_all(&mut nodes);
    let third = issuers(&nodes);
    assert!(third[0] != second[0] && third[1] == second[1], "{third:?}");
    assert_eq!(column(&nodes, "authority", "id").len(), 2);
}

/// Replaces a certificate in `pki/` by one with the same names and key that expired in 2021.
fn expire(nodes: &Nodes, certificate: &str, key: &str) {
    redate(nodes, certificate, key, ["2020-01-01", "2021-01-01"]);
}

/// Replaces a certificate in `pki/` by one for another period, whose ends are written for `date`.
fn redate(nodes: &Nodes, certificate: &str, key: &str, [from, until]: [&str; 2]) {
    let script = format!(
        "printf '[c]\\ndatabase=index\\nserial=serial\\npolicy=p\\ncopy_extensions=copy\\n[p]\\ncommonName=supplied\\n' >ca.cnf
         : >index
         openssl pkey -in pki/{key} -out key
         openssl x509 -x509toreq -copy_extensions copy -in pki/{certificate} -signkey key -out request
         openssl ca -batch -notext -config ca.cnf -name c -md sha256 -rand_serial -outdir . -in request \
           -cert pki/ca.crt -keyfile pki/ca.key -startdate $(date -ud '{from}' +%Y%m%d%H%M%SZ) \
           -enddate $(date -ud '{until}' +%Y%m%d%H%M%SZ) \
           -out pki/{certificate}
         [ {key} != {certificate} ] || cat key >>pki/{key}"
    );
    shell(nodes.dir(), &script);
}

fn start_expired(nodes: &mut Nodes, id: u64) {
    let remedy = format!("`holdfast pki renew --node {id}` on the machine that has ca.key. This node waits");
    let before = nodes.stderr(id).matches(&remedy).count();
    nodes.start(id);
    wait_for(&remedy, || nodes.stderr(id).matches(&remedy).count() > before);
}

#[test]
fn one_command_brings_back_a_cluster_in_which_everything_has_expired() {
    let Some(_) = program("openssl") else { return };
    let mut nodes = prepare(|_, text| text);
    restart_all(&mut nodes);
    nodes.route("test.example", "127.0.0.1:1");
    let sent = Client::connect(1, &nodes.smtp(1)).unwrap().transact("kept", &["r"], &message("kept", 500));
    assert_eq!(sent.outcome, Outcome::Ok);
    for remedy in ["pki renew --all", "pki rotate-ca"] {
        (1..=3).for_each(|id| nodes.kill(id));
        (1..=3).for_each(|id| expire(&nodes, &format!("node-{id}.crt"), &format!("node-{id}.key")));
        (1..=3).for_each(|id| start_expired(&mut nodes, id));
        assert_eq!(nodes.stop(3), Some(0));
        start_expired(&mut nodes, 3);
        assert!(run(&nodes, "status --check", 1).contains("pki renew"));
        assert_eq!(run(&nodes, "pki status", 0).matches("waits to start").count(), 3);
        expire(&nodes, "operator.pem", "operator.pem");
        assert_eq!(run(&nodes, remedy, 0).matches("starts now").count(), 3);
        wait_check(&nodes, 0);
    }
    wait_for("the audit records", || run(&nodes, "audit", 0).contains("pki renew: install"));
    let customer = Customer::start();
    nodes.route("test.example", customer.address());
    nodes.wait_drained();
    judge(&[sent], &customer.taken()).assert_good();
}

#[test]
fn only_nodes_that_are_allowed_to_renew_themselves_do() {
    let mut nodes = prepare(|id, text| format!("{text}\n[pki]\nself_renew = {}\n", id != 3));
    move_to_etc(&nodes);
    restart_all(&mut nodes);
    assert!(nodes.stderr(1).contains("has no successor"));
    run(&nodes, "pki renew --all --lifetime 20s", 0);
    nodes.stop(2);
    wait_for("node 1 to renew itself", || nodes.stderr(1).contains("renewed itself"));
    wait_for("node 3 to expire", || {
        std::thread::sleep(Duration::from_secs(1));
        column(&nodes, "cluster", "state") == ["valid", "expired"]
    });
    // Node 2 was down when its time came.
    nodes.start(2);
    nodes.wait_open(2);
    assert!(nodes.stderr(2).contains("renewed itself"));
    run(&nodes, "pki status", 0);
    run(&nodes, "status --check", 1);
    run(&nodes, "pki renew --node 3", 0);
    run(&nodes, "pki renew --all --lifetime 20d", 0);
    assert_eq!(column(&nodes, "cluster", "state"), ["valid"; 3]);
    wait_check(&nodes, 0);
    assert_eq!(shell(nodes.dir(), "cat data/*/pki/*").matches("PRIVATE KEY").count(), 0);
}

#[test]
fn an_old_smtp_certificate_fails_the_check_of_a_healthy_cluster() {
    let Some(_) = program("openssl") else { return };
    let mut nodes =
        prepare(|_, text| text.replace("tls_cert = \"pki/node-2.crt", "tls_cert = \"pki/smtp.crt"));
    shell(nodes.dir(), "cp pki/node-2.crt pki/smtp.crt");
    restart_all(&mut nodes);
    // The manual's hook installs each certificate of 64 days, as certbot would have it do.
    let hook =
        include_str!("../../../docs/tls.md").split("```").find(|block| block.contains("RENEWED_LINEAGE"));
    let hook = hook.unwrap().trim_start_matches("sh").replace("/etc/holdfast/public.pem", "pki/smtp.crt");
    let hook = hook.replace("-g holdfast", "");
    for (period, state, code) in
        [(["-49 days", "15 days"], "expiring", 2), (["-40 days", "24 days"], "valid", 0)]
    {
        shell(nodes.dir(), "cp pki/node-2.crt pki/fullchain.pem; cp pki/node-2.key pki/privkey.pem");
        redate(&nodes, "fullchain.pem", "privkey.pem", period);
        shell(nodes.dir(), &format!("RENEWED_LINEAGE=pki\n{hook}"));
        assert_eq!(column(&nodes, "smtp", "state"), [state]);
        wait_check(&nodes, code);
    }
    expire(&nodes, "smtp.crt", "node-2.key");
    assert_eq!(column(&nodes, "smtp", "state"), ["expired"]);
    nodes.wait_healthy();
    assert!(run(&nodes, "status --check", 1).contains("smtp.crt: has expired"));
}
