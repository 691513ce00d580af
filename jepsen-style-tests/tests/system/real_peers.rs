//! Strangers on both sides: Postfix's smtp-source and smtp-sink, Postfix itself as the sender, swaks over STARTTLS, and Exim in chunks.

use std::collections::BTreeMap;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Taken};
use jepsen_style_tests::peers::dovecot::Dovecot;
use jepsen_style_tests::peers::exim::Exim;
use jepsen_style_tests::peers::knot::key_digest;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, program, root, wait_for};

/// Ends a process that the test started.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn postfixs_source_and_sink() {
    let (Some(source), Some(sink)) = (program("smtp-source"), program("smtp-sink")) else { return };
    let Some(()) = root() else { return };
    let port = free_port();
    let dump = tempfile::tempdir().unwrap();
    let sink = Command::new(sink)
        .args([
            "-u",
            "root",
            "-d",
            &format!("{}/%M.", dump.path().display()),
            &format!("127.0.0.1:{port}"),
            "100",
        ])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let _sink = Ended(sink);
    wait_for("smtp-sink", || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
    let nodes = Nodes::start_all(&format!("127.0.0.1:{port}"));
    let term = nodes.term();
    let status = Command::new(source)
        .args(["-s", "8", "-m", "200", "-l", "5000", "-f", "a@b.example", "-t", "u@test.example"])
        .arg(nodes.smtp(2))
        .status()
        .unwrap();
    assert!(status.success());
    nodes.wait_drained();
    let sent = (1..=3).map(|id| nodes.maillog(id).matches("status=sent").count()).sum::<usize>();
    // A leader that comes next hands off again what it has not heard of yet.
    assert!(sent == 200 || sent > 200 && nodes.term() > term, "{sent}");
    let files = std::fs::read_dir(dump.path()).unwrap().count();
    assert!(files > 0, "the sink kept what it took");
}

/// Postfix's own daemon relays to us and is lied to by nobody: the leader dies while it sends, and every message arrives.
#[test]
fn p1_postfix_as_the_sender() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_all(customer.address());
    let leader = nodes.wait_leader();
    let entry = (1..=3).find(|id| *id != leader).unwrap();
    let Some(postfix) = Postfix::start(free_port(), &nodes.smtp(entry)) else { return };
    let mut client = Client::connect(0, &postfix.address()).unwrap();
    for n in 0..60 {
        let name = format!("postfix{n:02}");
        let sent = client.transact(&name, &["r", "s"], &message(&name, if n == 7 { 700_000 } else { 3000 }));
        assert_eq!(sent.outcome, Outcome::Ok);
        if n == 30 {
            nodes.kill(leader);
        }
    }
    wait_for("Postfix to have handed everything on", || {
        postfix.maillog().matches("status=sent (250 2.0.0 Ok: queued as").count() == 120
    });
    assert!(postfix.maillog().contains("TLS connection established to 127.0.0.1"), "{}", postfix.maillog());
    assert!(nodes.maillog(entry).contains("TLS connection established from"));
    nodes.wait_drained();
    let taken = customer.taken();
    for n in 0..60 {
        let canary = format!("canary-postfix{n:02}-line-000001-");
        for recipient in ["r", "s"] {
            let copies = taken
                .iter()
                .filter(|t| t.recipient == recipient && String::from_utf8_lossy(&t.octets).contains(&canary));
            assert!(copies.count() >= 1, "{canary} for {recipient} is missing");
        }
    }
}

/// Debian's summary of Postfix's logs reads ours, merged by time, and its totals are true.
#[test]
fn pflogsumm_reads_the_merged_logs() {
    let Some(pflogsumm) = program("pflogsumm") else { return };
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    nodes.route("client.test.example", customer.address());
    let term = nodes.term();
    let refusals = &AtomicU64::new(3);
    std::thread::scope(|scope| {
        for id in 1..=3 {
            let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
            scope.spawn(move || {
                // Every mixture of fates.
                for mixture in 1..16 {
                    let mixed = ["r", "s", "bounce", "defer"].iter().enumerate();
                    let mixed = mixed.filter(|(n, _)| mixture >> n & 1 == 1);
                    let recipients: Vec<String> = mixed.map(|(_, r)| format!("{r}{id}x{mixture}")).collect();
                    let recipients: Vec<&str> = recipients.iter().map(String::as_str).collect();
                    let name = format!("sum{id}-{mixture}");
                    let sent = client.transact(&name, &recipients, &message(&name, 1000));
                    assert_eq!(sent.outcome, Outcome::Ok);
                }
                assert_eq!(client.say("MAIL FROM:<a@b.example>\r\n").unwrap(), 250);
                // Once, unless it does not know for a moment what it may refuse for good.
                while client.say("RCPT TO:<u@elsewhere.example>\r\n").unwrap() != 550 {
                    refusals.fetch_add(1, Ordering::Relaxed);
                    std::thread::sleep(Duration::from_millis(50));
                }
            });
        }
    });
    nodes.wait_drained();
    let mut lines: Vec<String> =
        (1..=3).flat_map(|id| nodes.maillog(id).lines().map(str::to_string).collect::<Vec<_>>()).collect();
    // By time alone: what a node wrote in one millisecond stays in its order.
    lines.sort_by_key(|line| line.split(' ').next().map(str::to_string));
    let file = nodes.dir().join("merged.maillog");
    std::fs::write(&file, lines.join("\n") + "\n").unwrap();
    let output = Command::new(pflogsumm).arg("--syslog-name=holdfast").arg(&file).output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    let total = |what: &str| {
        let line = report
            .lines()
            .find(|l| l.trim_start().split_once(' ').is_some_and(|(_, w)| w.trim().starts_with(what)));
        line.and_then(|l| l.split_whitespace().next()?.parse::<u64>().ok())
    };
    let taken = customer.taken();
    let octets_of = |taken: &Taken| taken.octets.len() as u64;
    let messages: BTreeMap<_, _> =
        taken.iter().filter(|t| t.recipient != "sender").map(|t| (&t.name, octets_of(t))).collect();
    // Those for nobody who got it are as long as those for `r` alone, but for five letters of their trace headers.
    let for_nobody = (1..=3).map(|id| messages[&Some(format!("sum{id}-1"))] + 5);
    // Of 45 messages 24 were for each of the four; three of these got it, and the sender a notice for each of the fourth.
    for (what, expected) in [
        ("received", 45),
        ("delivered", 96),
        ("deferred", 24),
        ("bounced", 24),
        ("rejected", refusals.load(Ordering::Relaxed)),
        ("bytes received", messages.values().sum::<u64>() + for_nobody.sum::<u64>()),
        ("bytes delivered", taken.iter().map(octets_of).sum()),
        ("senders", 1),
        ("sending hosts/domains", 1),
        ("recipients", 73),
        ("recipient hosts/domains", 2),
    ] {
        // A leader that comes next hands off again what it has not heard of yet.
        let is_true = total(what) == Some(expected) || total(what) > Some(expected) && nodes.term() > term;
        assert!(is_true, "{what}: not {expected} in\n{report}\n{}", lines.join("\n"));
    }
}

/// Postfix's tool for looking at a server's TLS knows a node by the fingerprint of its key.
#[test]
fn posttls_finger_verifies_a_listener() {
    let Some(finger) = program("posttls-finger") else { return };
    let nodes = Nodes::start_all("127.0.0.1:1");
    let Some(digest) = key_digest(&nodes.dir().join("pki/node-1.crt")) else { return };
    let pairs: Vec<&str> = (0..64).step_by(2).map(|at| &digest[at..at + 2]).collect();
    let look = |digest: &str| {
        let server = nodes.smtp(1);
        let (address, port) = server.split_once(':').unwrap();
        let output = Command::new(&finger)
            .args(["-c", "-d", "sha256", "-l", "fingerprint", &format!("[{address}]:{port}"), digest])
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout)
    };
    let said = look(&pairs.join(":"));
    assert!(said.contains("Verified TLS connection established") && said.contains("TLSv1.3"), "{said}");
    let said = look(&["00"; 32].join(":"));
    assert!(!said.contains("Verified") && said.contains("Untrusted TLS connection established"), "{said}");
}

/// The order comes from rustls, where an update can change it. `tls.md` and the benchmarks rely on it.
#[test]
fn key_exchanges_are_preferred_in_the_manuals_order() {
    let groups = rustls::crypto::aws_lc_rs::default_provider().kx_groups;
    let names = Vec::from_iter(groups.iter().map(|group| format!("{:?}", group.name())));
    assert_eq!(names, ["X25519MLKEM768", "secp384r1", "X25519", "secp256r1"]);

    let Some(openssl) = program("openssl") else { return };
    let nodes = Nodes::start_all("127.0.0.1:1");
    for (offered, chosen) in
        [("X25519:P-256:P-384", "secp384r1"), ("X25519:P-256", "X25519"), ("P-256", "prime256v1")]
    {
        for version in ["-tls1_2", "-tls1_3"] {
            let words =
                format!("s_client -starttls smtp {version} -groups {offered} -connect {}", nodes.smtp(1));
            let output = Command::new(&openssl).args(words.split(' ')).stdin(Stdio::null()).output().unwrap();
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(said.lines().any(|it| it.contains("Temp Key") && it.contains(chosen)), "{words}: {said}");
        }
    }
}

/// testssl.sh looks for old protocols and weak ciphers, and for who chooses among them.
#[test]
fn testssl_has_nothing_against_a_listener() {
    let Some(testssl) = program("testssl") else { return };
    let nodes = Nodes::start_all("127.0.0.1:1");
    let found = nodes.dir().join("testssl.json");
    let output = Command::new(testssl)
        .args([
            "--starttls",
            "smtp",
            "--warnings",
            "off",
            "--protocols",
            "--std",
            "--server-preference",
            "--jsonfile",
        ])
        .args([&found.display().to_string(), &nodes.smtp(1)])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let found = std::fs::read_to_string(found).unwrap_or_default();
    let found: Vec<serde_json::Value> = serde_json::from_str(&found).unwrap_or_default();
    let grave = ["LOW", "MEDIUM", "HIGH", "CRITICAL", "FATAL"];
    let bad = found.iter().filter(|one| grave.iter().any(|severity| one["severity"] == *severity));
    assert_eq!(bad.map(ToString::to_string).collect::<Vec<_>>(), [""; 0]);
    let is_said = |id: &str, what: &str| {
        found.iter().any(|one| one["id"] == id && one["finding"].to_string().contains(what))
    };
    assert!(is_said("TLS1_3", "offered") && is_said("TLS1_1", "not offered"), "{said}");
}

/// A listener has its own ways with TLS: from the first octet, and not in an old version.
#[test]
fn swaks_over_implicit_tls() {
    let Some(swaks) = program("swaks") else { return };
    let customer = Customer::start();
    let address = format!("127.0.0.1:{}", free_port());
    let listener = format!(
        "\n[[smtp.listener]]\nname = \"submissions\"\naddress = \"{address}\"\ntls = \"implicit\"\ntls_min = \"1.3\"\n"
    );
    let nodes = Nodes::start_with(|id, text| if id == 1 { text + &listener } else { text });
    nodes.route("test.example", customer.address());
    let run = |how: &[&str]| {
        let output = Command::new(&swaks)
            .args([
                "--server",
                &address,
                "--from",
                "a@b.example",
                "--to",
                "u@test.example",
                "--body",
                "hello",
            ])
            .args(how)
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (done, said) = run(&["--tls-on-connect"]);
    assert!(done && said.contains("TLSv1.3") && !said.contains("250-STARTTLS"), "{said}");
    let (done, said) = run(&["--tls-on-connect", "--tls-protocol", "tlsv1_2"]);
    assert!(!done, "{said}");
    let why = "SSL_accept error from localhost[127.0.0.1]: ";
    // Who has to use TLS asks why it fails.
    wait_for("the reason", || nodes.maillog(1).contains(why));
    assert!(!run(&["--timeout", "3s"]).0, "in the clear");
    nodes.wait_drained();
    assert_eq!(customer.count(), 1);
}

#[test]
fn swaks_over_starttls() {
    let Some(swaks) = program("swaks") else { return };
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    let output = Command::new(swaks)
        .args(["--server", &nodes.smtp(3), "--tls", "--from", "a@b.example", "--to", "u@test.example"])
        .args(["--header", "X-Test-Name: swaks", "--body", "hello"])
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.contains("TLS started") && said.contains("250 2.0.0 Ok: queued as"), "{said}");
    nodes.wait_drained();
    let taken = customer.taken();
    assert_eq!(taken.len(), 1);
    assert!(String::from_utf8_lossy(&taken[0].octets).contains("with ESMTPS id"));
    assert!(nodes.maillog(3).contains("Anonymous TLS connection established from"));
}

/// Behind a load balancer the client is whom the PROXY header names: for the log, the trace header and the right to relay. Who is
/// not a load balancer of ours has no say in it.
#[test]
fn swaks_with_proxy_headers() {
    let Some(swaks) = program("swaks") else { return };
    let customer = Customer::start();
    let [balanced, strict] = [free_port(), free_port()].map(|port| format!("127.0.0.1:{port}"));
    let listeners = format!(
        "\n[[smtp.listener]]\nname = \"balanced\"\naddress = \"{balanced}\"\nproxy_from = [\"127.0.0.0/8\"]\n\
         relay_networks = [\"192.0.2.0/24\"]\n\n\
         [[smtp.listener]]\nname = \"strict\"\naddress = \"{strict}\"\nproxy_from = [\"203.0.113.0/24\"]\n\
         relay_networks = [\"192.0.2.0/24\"]\n"
    );
    let nodes = Nodes::start_with(|id, text| if id == 1 { text + &listeners } else { text });
    nodes.route("test.example", customer.address());
    nodes.route("*", customer.address());
    let run = |server: &str, version: &str, source: &str, to: &str| {
        let family = if version == "1" { "TCP4" } else { "AF_INET" };
        let output = Command::new(&swaks)
            .args(["--server", server, "--from", "a@b.example", "--to", to, "--body", "hello"])
            .args(["--proxy-version", version, "--proxy-family", family, "--proxy-source", source])
            .args(["--proxy-source-port", "12345", "--proxy-dest", "127.0.0.1", "--proxy-dest-port", "25"])
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    for (version, source, to, good) in [
        ("1", "192.0.2.7", "u@anywhere.example", true),
        ("2", "192.0.2.8", "u@anywhere.example", true),
        ("1", "198.51.100.1", "u@test.example", true),
        // Neither the load balancer's address nor its network counts.
        ("2", "198.51.100.2", "u@anywhere.example", false),
    ] {
        let output = run(&balanced, version, source, to);
        assert_eq!(output.0, good, "{version} {source}: {}", output.1);
        assert!(nodes.maillog(1).contains(&format!("connect from unknown[{source}]")), "{}", output.1);
    }
    let (taken, said) = run(&strict, "1", "192.0.2.9", "u@anywhere.example");
    assert!(!taken, "a stranger's header counts for nothing: {said}");
    assert!(!nodes.maillog(1).contains("[192.0.2.9]"));
    nodes.wait_drained();
    let traces: Vec<String> =
        customer.taken().iter().map(|t| String::from_utf8_lossy(&t.octets).into_owned()).collect();
    assert_eq!(traces.len(), 3);
    for source in ["192.0.2.7", "192.0.2.8", "198.51.100.1"] {
        assert!(traces.iter().any(|t| t.contains(&format!("[{source}]"))), "{source} in {traces:?}");
    }
    // From a load balancer a connection without a header is closed.
    let mut silent = std::net::TcpStream::connect(&balanced).unwrap();
    std::io::Write::write_all(&mut silent, b"EHLO client.example\r\n").unwrap();
    let mut rest = Vec::new();
    drop(std::io::Read::read_to_end(&mut silent, &mut rest));
    assert_eq!(rest, b"", "not a word");
}

#[test]
fn exim_in_chunks_both_ways() {
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    let Some(exim) = Exim::start(free_port(), &nodes.smtp(1)) else { return };
    nodes.route("test.example", &exim.address());
    nodes.route("via.example", customer.address());
    let body: String = (0..20_000).map(|n| format!("line {n}\n.{n}\n..\n")).collect();
    exim.submit("u@via.example", &format!("Subject: out\n\n{body}.\nlast\n"));
    wait_for("Exim's message to arrive", || customer.count() == 1);
    let taken = String::from_utf8(customer.taken()[0].octets.clone()).unwrap().replace("\r\n", "\n");
    assert!(taken.ends_with(&format!("\n\n{body}.\nlast\n")), "its octets are not those that were sent");
    let log = exim.log();
    let sent = log.lines().find(|line| line.contains("=> u@via.example")).expect(&log);
    assert!(sent.contains(" K "), "it was not sent in chunks: {sent}");
    let names = ["small", "large"];
    let mut client = Client::connect(2, &nodes.smtp(2)).unwrap();
    for (name, bytes) in names.into_iter().zip([900, 700_000]) {
        assert_eq!(client.transact(name, &["r"], &message(name, bytes)).outcome, Outcome::Ok);
    }
    wait_for("Exim to take both", || {
        exim.log().lines().filter(|line| line.contains("=> r <r@test.example>")).count() == 2
    });
    for (name, bytes) in names.into_iter().zip([900, 700_000]) {
        let sent = String::from_utf8(message(name, bytes)).unwrap().replace("\r\n", "\n");
        assert!(exim.taken().contains(&sent), "{name} is not what was sent");
    }
    let chunks = exim.log().lines().filter(|line| line.contains("P=esmtp K ")).count();
    assert_eq!(chunks, 2, "{}", exim.log());
}

/// A filter in front of us is whom it speaks for: that client's rights count, and not its own.
#[test]
fn swaks_speaks_for_others() {
    let Some(swaks) = program("swaks") else { return };
    let customer = Customer::start();
    let address = format!("127.0.0.1:{}", free_port());
    let listener = format!(
        "\n[[smtp.listener]]\nname = \"filtered\"\naddress = \"{address}\"\nxclient_from = [\"127.0.0.0/8\"]\n\
         relay_networks = [\"192.0.2.0/24\"]\n"
    );
    let nodes = Nodes::start_with(|id, text| if id == 1 { text + &listener } else { text });
    nodes.route("*", customer.address());
    nodes.route("test.example", customer.address());
    let run = |server: &str, xclient: &str| {
        let output = Command::new(&swaks)
            .args(["--server", server, "--from", "a@b.example", "--to", "u@anywhere.example"])
            .args(["--body", "hello", "--xclient", xclient])
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let (done, said) = run(&address, "ADDR=192.0.2.7 PORT=12345");
    assert!(done, "{said}");
    nodes.wait_drained();
    assert!(String::from_utf8_lossy(&customer.taken()[0].octets).contains("([192.0.2.7])"));
    wait_for("a refusal for good", || run(&address, "ADDR=203.0.113.7").1.contains("550 5.7.1"));
    // Who comes through it is not to say so as well.
    let mut client = Client::connect(1, &address).unwrap();
    for (line, code) in
        [("XCLIENT ADDR=203.0.113.7", 220), ("EHLO c.example", 250), ("XCLIENT ADDR=192.0.2.7", 550)]
    {
        assert_eq!(client.say(&format!("{line}\r\n")).unwrap(), code, "{line}");
    }
    let (done, said) = run(&nodes.smtp(1), "ADDR=192.0.2.7");
    assert!(!done && !said.contains("250-XCLIENT"), "{said}");
    // One that only tells whose mail it is stays who it is.
    let mut client = Client::connect(1, &address).unwrap();
    assert_eq!(client.say("XFORWARD ADDR=198.51.100.9\r\n").unwrap(), 250);
    assert_eq!(client.transact("forwarded", &["r"], &message("forwarded", 500)).outcome, Outcome::Ok);
    let log = nodes.maillog(1);
    assert!(log.contains("client=unknown[127.0.0.1], orig_client=unknown[198.51.100.9]"), "{log}");
}

/// A mail store has a word for each recipient: each is settled by its own.
#[test]
fn dovecot_takes_mail_by_lmtp() {
    let users = [("ann", 1 << 30), ("bob", 1 << 30), ("full", 300)];
    let Some(dovecot) = Dovecot::start(free_port(), &users) else { return };
    let customer = Customer::start();
    let nodes = Nodes::start_bouncing(customer.address());
    nodes.route("client.test.example", customer.address());
    nodes.set_route("test.example", &["--lmtp", "--to", &dovecot.address()]);
    nodes.wait_level(4);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let sent = client.transact("to-a-store", &["ann", "nobody", "full", "bob"], &message("to-a-store", 3000));
    assert_eq!(sent.outcome, Outcome::Ok);
    nodes.wait_drained();
    let log: String = (1..=3).map(|id| nodes.maillog(id)).collect();
    for (user, status, word) in [
        ("ann", "2.0.0", "sent"),
        ("bob", "2.0.0", "sent"),
        ("full", "5.2.2", "bounced"),
        ("nobody", "5.1.1", "bounced"),
    ] {
        let line =
            log.lines().find(|line| line.contains(&format!("to=<{user}@test.example>"))).unwrap_or_default();
        let is_told = line.contains("/lmtp[") && line.contains(&format!("dsn={status}, status={word}"));
        assert!(is_told, "{line}\n{}", dovecot.log());
    }
    let copies = users
        .map(|(user, _)| dovecot.mailbox(user).iter().filter(|copy| copy.contains("to-a-store")).count());
    assert_eq!(copies, [1, 1, 0]);
    wait_for("the notice on both", || customer.count() == 1);
    // Who is told of success is told of the delivery itself.
    for line in ["MAIL FROM:<told@client.test.example>", "RCPT TO:<ann@test.example> NOTIFY=SUCCESS"] {
        assert_eq!(client.say(&format!("{line}\r\n")).unwrap(), 250);
    }
    assert_eq!(client.say("DATA\r\n").unwrap(), 354);
    assert_eq!(client.say("Subject: told\r\n\r\n.\r\n").unwrap(), 250);
    wait_for("the notice of success", || customer.count() == 2);
    let notice = String::from_utf8_lossy(&customer.taken()[1].octets).into_owned();
    assert!(notice.contains("Action: delivered"), "{notice}");
    let listed = nodes.ask(&["route", "list"]).stdout;
    assert!(String::from_utf8_lossy(&listed).contains("by LMTP  tls opportunistic"));
}
