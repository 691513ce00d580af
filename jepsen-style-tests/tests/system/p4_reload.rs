//! SIGHUP: settings and certificates are read again, no session and no node ends, and a file that cannot be used changes nothing.

use std::io::Read;
use std::process::{Command, Stdio};
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, signal, wait_for, wait_within};

/// Sends SIGHUP and waits for what the node says to it.
fn hang_up(nodes: &Nodes, id: u64, said: &str) {
    let before = nodes.stderr(id).matches(said).count();
    let pid = nodes.pid(id).unwrap();
    assert!(signal("HUP", pid));
    wait_for(said, || nodes.stderr(id).matches(said).count() > before);
}

const READ: &str = "settings and certificates were read again";

/// The serial number of the certificate that clients see.
fn serial(nodes: &Nodes, openssl: &std::path::Path, id: u64) -> String {
    serial_for(nodes, openssl, id, "mx.example")
}

/// The same for clients that look for a name.
fn serial_for(nodes: &Nodes, openssl: &std::path::Path, id: u64, name: &str) -> String {
    serial_at(openssl, &nodes.smtp(id), name)
}

fn serial_at(openssl: &std::path::Path, address: &str, name: &str) -> String {
    let script = format!(
        "{0} s_client -connect {address} -servername {name} -starttls smtp </dev/null 2>/dev/null | {0} x509 -noout -serial",
        openssl.display(),
    );
    let output = Command::new("sh").args(["-c", &script]).output().unwrap();
    let serial = String::from_utf8(output.stdout).unwrap();
    assert!(serial.starts_with("serial="), "{serial}");
    serial
}

#[test]
fn p4_a_hangup_signal_reads_settings_again_and_ends_nothing() {
    let Some(openssl) = program("openssl") else { return };
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let leader = nodes.wait_leader();
    let id = leader % 3 + 1;
    let mut open = Client::connect(id, &nodes.smtp(id)).unwrap();
    let refused = |nodes: &Nodes| {
        let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
        assert_eq!(client.say("MAIL FROM:<a@b.example>\r\n").unwrap(), 250);
        client.insist("RCPT TO:<u@elsewhere.example>\r\n").unwrap() == 550
    };
    wait_for("a refusal for good", || refused(&nodes));

    // The authority of another `init` is no authority here: nothing changes.
    let strange = nodes.dir().join("strange");
    let made = holdfast(&["init", &strange.display().to_string(), "--base-port", "20000"]);
    assert!(made.status.success());
    let before = serial(&nodes, &openssl, id);
    let file = nodes.config(id);
    let good = std::fs::read_to_string(&file).unwrap();
    let relaying = good.replace("[smtp]\n", "[smtp]\nrelay_networks = [\"127.0.0.0/8\"]\n");
    assert_ne!(relaying, good);
    for bad in [
        relaying.clone() + "\n[nonsense]\n",
        relaying.replace("key = \"pki/", "key = \"strange/pki/"),
        relaying.replace(&format!("output = \"node-{id}.maillog\""), "output = \"no/such/dir/log\""),
    ] {
        std::fs::write(&file, bad).unwrap();
        hang_up(&nodes, id, "settings stay as they were");
        assert!(refused(&nodes));
        assert_eq!(serial(&nodes, &openssl, id), before);
    }

    // A certificate for mail, a network that may relay, a lifetime, a log that was moved away; and a port, which has to wait.
    let fresh = relaying
        .replace("tls_cert = \"pki/", "tls_cert = \"strange/pki/")
        .replace("tls_key = \"pki/", "tls_key = \"strange/pki/")
        .replace(
            "[smtp]\n",
            &format!(
                "[smtp]\ncertificate = [{{ cert = \"pki/node-{leader}.crt\", key = \"pki/node-{leader}.key\" }}]\n"
            ),
        )
        .replace("[queue]", "[queue]\nlifetime = \"3d\"")
        .replace("erase_within = \"3s\"", "erase_within = \"4s\"");
    std::fs::write(&file, fresh).unwrap();
    let log = nodes.dir().join(format!("node-{id}.maillog"));
    std::fs::rename(&log, nodes.dir().join("old.maillog")).unwrap();
    hang_up(&nodes, id, "waiting for the next start: queue.erase_within");
    assert!(!refused(&nodes));
    assert_ne!(serial(&nodes, &openssl, id), before);
    assert!(nodes.maillog(id).contains("connect from"), "the log goes on in a file of its own");

    // When each ends is told.
    wait_for("word of both certificates for mail", || {
        let status = nodes.status().unwrap_or_default();
        let own = status["nodes"].as_array().and_then(|all| all.iter().find(|node| node["id"] == id));
        let told = own.and_then(|own| own["certificates"].as_array());
        let of = |setting: &str| {
            told.and_then(|all| all.iter().find(|one| one["setting"] == setting)?["expires_unix_s"].as_u64())
        };
        of("[smtp] tls_cert").is_some() && of("[[smtp.certificate]] cert").is_some()
    });

    // Who looks for a name sees the certificate for it.
    let by_name = serial_for(&nodes, &openssl, id, &format!("node-{leader}.peer.holdfast.internal"));
    assert_eq!(by_name, serial(&nodes, &openssl, leader));

    // A certificate that is renewed needs no signal; half of a pair is not taken.
    let now = serial(&nodes, &openssl, id);
    for (kind, said) in [
        ("crt", "cannot be used yet"),
        ("key", "certificates or name servers have changed, and were read again"),
    ] {
        let own = strange.join(format!("pki/node-{id}.{kind}"));
        std::fs::copy(strange.join(format!("pki/node-{leader}.{kind}")), own).unwrap();
        wait_for(said, || nodes.stderr(id).contains(said));
        assert_eq!(serial(&nodes, &openssl, id) != now, kind == "key");
    }

    // The session that was open goes on under what it began with.
    let sent = open.transact("after", &["r"], &message("after", 1000));
    assert_eq!(sent.outcome, Outcome::Ok);

    // A renewed certificate among the peers serves new connections: the node is reached by one that starts anew.
    hang_up(&nodes, leader, READ);
    let other = (1..=3).find(|n| *n != id && *n != leader).unwrap();
    nodes.kill(other);
    nodes.start(other);
    nodes.wait_healthy();
    assert!((1..=3).all(|n| nodes.is_running(n)));
    nodes.wait_drained();
    assert_eq!(customer.count(), 1);
}

/// Also one that no other has, and that is renewed; operators hear when it ends.
#[test]
fn a_listener_shows_its_own_certificate() {
    let Some(openssl) = program("openssl") else { return };
    let address = format!("127.0.0.1:{}", free_port());
    let mut nodes = Nodes::prepare(|id, text| {
        let own = "[[smtp.listener]]\nname = \"own\"\ntls_cert = \"pki/own.crt\"\ntls_key = \"pki/own.key\"\naddress =";
        if id == 1 { format!("{text}\n{own} \"{address}\"\n") } else { text }
    });
    let pki = nodes.dir().join("pki");
    let renew = |from: u64| {
        for kind in ["key", "crt"] {
            std::fs::copy(pki.join(format!("node-{from}.{kind}")), pki.join(format!("own.{kind}"))).unwrap();
        }
    };
    renew(2);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    let shown = || serial_at(&openssl, &address, "mx.example");
    assert_eq!(shown(), serial(&nodes, &openssl, 2));
    assert_ne!(shown(), serial(&nodes, &openssl, 1));
    let status = nodes.wait_healthy().to_string();
    assert!(status.contains("[[smtp.listener]] own tls_cert"), "{status}");
    renew(3);
    wait_within("the renewed one", Duration::from_secs(25), || shown() == serial(&nodes, &openssl, 3));
}

/// Operators see from which address each node delivers.
#[test]
fn egress_addresses_are_published() {
    let customer = Customer::start();
    let nodes = Nodes::start_with(|id, text| {
        text.replace("[delivery]", &format!("[delivery]\nbind = [\"127.0.0.{id}\"]"))
    });
    nodes.route("test.example", customer.address());
    let status = nodes.wait_healthy();
    for node in status["nodes"].as_array().unwrap() {
        let id = node["id"].as_u64().unwrap();
        // The other family is the system's choice, if the machine has it.
        assert_eq!(node["egress"][0], format!("127.0.0.{id}"), "{status}");
        assert_eq!(node["accepting"], true, "{status}");
    }
    let table = nodes.ask(&["status"]).stdout;
    assert!(String::from_utf8_lossy(&table).contains("127.0.0.3"));
}

/// Runs the package's `postrotate` script for a service whose main process is `pid`.
fn after_rotation(pid: u32) {
    let file = include_str!("../../../config/debian/logrotate");
    let script = file.split_once("postrotate").unwrap().1.split_once("endscript").unwrap().0;
    let script = format!("systemctl() {{ echo {pid}; }}\n{script}");
    assert!(Command::new("sh").args(["-ec", &script]).status().unwrap().success());
}

#[test]
fn a_rotation_reads_no_settings_and_a_failed_reload_shows() {
    let Some(curl) = program("curl") else { return };
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.wait_healthy();
    let logs_anew = |name: &str, tell: &dyn Fn()| {
        let log = nodes.dir().join("node-2.maillog");
        std::fs::rename(&log, log.with_extension(name)).unwrap();
        let before = nodes.stderr(2).matches("the mail log was reopened").count();
        tell();
        wait_for("a new log", || nodes.stderr(2).matches("the mail log was reopened").count() > before);
        let sent = Client::connect(2, &nodes.smtp(2)).unwrap().transact(name, &["r"], &message(name, 500));
        wait_for("its line", || nodes.maillog(2).contains(sent.id.as_ref().unwrap()));
    };
    let shows_failure = || {
        let port = nodes.smtp(2).rsplit_once(':').unwrap().1.parse::<u16>().unwrap() + 20;
        let arguments = ["--silent", "--cacert", "pki/ca.crt", "--cert", "pki/operator.pem"];
        let url = format!("https://127.0.0.1:{port}/metrics");
        let metrics = Command::new(&curl).args(arguments).arg(url).current_dir(nodes.dir()).output().unwrap();
        let metrics = String::from_utf8(metrics.stdout).unwrap();
        let check = nodes.ask(&["status", "--check"]);
        let status = String::from_utf8_lossy(&check.stdout);
        println!("{status}");
        let shows = status.contains("node 2: its last reload failed") && status.contains("lifetme");
        assert!(metrics.contains(&format!("\nholdfast_reload_failed {}\n", u8::from(shows))), "{metrics}");
        assert_eq!(check.status.success(), !shows);
        shows
    };
    let good = std::fs::read_to_string(nodes.config(2)).unwrap();
    std::fs::write(nodes.config(2), good.replace("[queue]", "[queue]\nlifetme = \"1d\"")).unwrap();
    logs_anew("rotated", &|| after_rotation(nodes.pid(2).unwrap()));
    assert!(!shows_failure() && !nodes.stderr(2).contains("lifetme"));
    logs_anew("hangup", &|| hang_up(&nodes, 2, "settings stay as they were"));
    assert!(shows_failure());
    // A renewal reads the certificates again, which says nothing about the node file.
    assert!(nodes.insist(&["pki", "renew", "--node", "2"]).status.success());
    assert!(shows_failure());
    std::fs::write(nodes.config(2), good).unwrap();
    hang_up(&nodes, 2, READ);
    assert!(!shows_failure());
}

#[test]
fn a_rotation_sends_an_older_version_the_signal_that_it_survives() {
    let script = "trap 'exit 7' HUP; echo; for n in $(seq 600); do sleep 0.1; done";
    // Under `nohup` the shell would inherit an ignored SIGHUP, which it cannot trap.
    let mut older = Command::new("env")
        .args(["--default-signal=HUP", "sh", "-c", script])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    older.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    after_rotation(older.id());
    assert_eq!(older.wait().unwrap().code(), Some(7));
}
