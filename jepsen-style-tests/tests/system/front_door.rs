//! Old devices and scripts: odd commands, bare line ends, missing headers, and the log of refusals.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, program, wait_for};

const TIMEOUT: Duration = Duration::from_secs(40);

/// The node for which this test is an untrusted client.
const PUBLIC: u64 = 1;
/// The node that has this test in `relay_networks`.
const INTERNAL: u64 = 2;
/// The node with `bare_line_ends = "normalize"`. It logs JSON.
const NORMALIZING: u64 = 3;

struct Relay {
    nodes: Nodes,
    customer: Customer,
    /// A listener of [`NORMALIZING`] with `bare_line_ends = "reject"`.
    strict: String,
}

impl Relay {
    fn start() -> Relay {
        let customer = Customer::start();
        let strict = format!("127.0.0.1:{}", free_port());
        let nodes = Nodes::start_with(|id, text| {
            let kept = |line: &&str| !line.starts_with("hostname") && !line.starts_with("relay_networks");
            let text: String = text.split_inclusive('\n').filter(kept).collect();
            let common =
                "[smtp]\nhostname = \"mx.example\"\nmax_message_bytes = \"1MiB\"\nrefusals_per_minute = 0";
            let with = |setting: &str| text.replace("[smtp]\n", &format!("{common}\n{setting}\n"));
            match id {
                PUBLIC => with(""),
                INTERNAL => with("relay_networks = [\"127.0.0.1\"]"),
                _ => format!(
                    "{}\n[[smtp.listener]]\nname = \"strict\"\naddress = \"{strict}\"\nbare_line_ends = \"reject\"\n",
                    with("bare_line_ends = \"normalize\"").replace("[log]\n", "[log]\nformat = \"json\"\n")
                ),
            }
        });
        nodes.route("test.example", customer.address());
        Relay { nodes, customer, strict }
    }

    /// Sends `input` and QUIT at once, and returns all replies.
    fn talk(&self, node: u64, input: &[u8]) -> String {
        let mut stream = TcpStream::connect(self.nodes.smtp(node)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(&[input, b"QUIT\r\n"].concat()).unwrap();
        let mut replies = String::new();
        stream.read_to_string(&mut replies).unwrap();
        replies
    }

    /// Waits for the message to `local`. Returns our `Received` field and the bytes after it.
    fn delivered(&self, local: &str) -> (String, String) {
        let find = || self.customer.taken().into_iter().find(|copy| copy.recipient == local);
        wait_for(&format!("mail for {local}"), || find().is_some());
        let text = String::from_utf8(find().unwrap().octets).unwrap();
        let (received, rest) = text.split_once(" +0000\r\n").unwrap();
        (received.into(), rest.into())
    }
}

/// Sends `text` unstuffed, by DATA or in chunks of `chunk` bytes. Returns the last reply's code.
fn send(address: &str, local: &str, text: &str, chunk: Option<usize>) -> u16 {
    let mut client = Client::connect(0, address).unwrap();
    assert_eq!(client.insist("MAIL FROM:<a@b.example>\r\n").unwrap(), 250);
    assert_eq!(client.insist(&format!("RCPT TO:<{local}@test.example>\r\n")).unwrap(), 250);
    let Some(size) = chunk else {
        assert_eq!(client.say("DATA\r\n").unwrap(), 354);
        return client.say(&format!("{text}.\r\n")).unwrap();
    };
    for part in text.as_bytes().chunks(size) {
        client.send(&[format!("BDAT {}\r\n", part.len()).as_bytes(), part].concat()).unwrap();
        match client.reply().unwrap() {
            250 => {}
            code => return code,
        }
    }
    client.say("BDAT 0 LAST\r\n").unwrap()
}

#[test]
fn odd_spellings_are_accepted_and_grant_nothing() {
    let relay = Relay::start();
    let mail =
        |local: &str| format!("MAIL FROM:<>\r\nRCPT TO:<{local}@test.example>\r\n DATA\t\r\nA: b\r\n.\r\n");
    let greetings: [(&[u8], &str); 7] = [
        (b"HELO Zabbix Monitoring", "Zabbix?Monitoring"),
        ("EHLO Müller-PC".as_bytes(), "M?ller-PC"),
        (b"EHLO M\xfcller-PC", "M?ller-PC"),
        (b"HELO", "[127.0.0.1]"),
        (b"ehlo \t ", "[127.0.0.1]"),
        (b" EHLO\tprinter.\t", "printer."),
        (b"EHLO <a> (b); \x1b", "?a???b????"),
    ];
    for (n, (greeting, name)) in greetings.into_iter().enumerate() {
        let replies = relay.talk(PUBLIC, &[greeting, b"\r\n", mail(&format!("h{n}")).as_bytes()].concat());
        assert!(replies.contains("queued as"), "{name}: {replies}");
        let (received, _) = relay.delivered(&format!("h{n}"));
        assert!(
            received.starts_with(&format!("Received: from {name} (localhost [127.0.0.1])\r\n")),
            "{received}"
        );
    }
    assert!(relay.talk(INTERNAL, mail("without-helo").as_bytes()).contains("queued as"));
    assert!(relay.talk(PUBLIC, b"MAIL FROM:<>\r\n").contains("503 5.5.1"));

    let paths = [
        ":L@D",
        ": L@D ",
        ":<L@D.>",
        ":L@D.",
        "\t:\t<L@D>\t",
        ":< L@D >",
        ":<L @ D>",
        ":<<L@D>>",
        ":Front Desk <L@D>",
        ":<Scanner <L@D>>",
        ":\"r@test.example\" <L@D>",
    ];
    let was_sent = |start: String| relay.customer.commands().iter().any(|line| line.starts_with(&start));
    for (n, form) in paths.into_iter().enumerate() {
        let path = |local: &str, domain| {
            form.replace("@D", &format!("@{domain}"))
                .replace("@ D", &format!("@ {domain}"))
                .replace('L', local)
        };
        let mut client = Client::connect(PUBLIC, &relay.nodes.smtp(PUBLIC)).unwrap();
        let qualified = format!("q{n}");
        let bare = format!("s{n}");
        let without_domain =
            path(&bare, "").replace(&format!("{bare}@"), &bare).replace(&format!("{bare}."), &bare);
        for (local, sender, domain) in
            [(&qualified, path(&qualified, "b.example"), "b.example"), (&bare, without_domain, "mx.example")]
        {
            for (line, code) in [
                (format!("MAIL\tFROM{sender}\tSIZE=9 \tBODY=7BIT"), 250),
                (format!(" RCPT  TO{}", path("r", "elsewhere.example")), 550),
                (format!("RCPT TO{}", path("r%elsewhere.example", "test.example")), 550),
                (format!("rcpt\tto{}", path(local, "test.example")), 250),
                ("DATA".into(), 354),
                ("A: b\r\n.".into(), 250),
            ] {
                assert_eq!(client.insist(&format!("{line}\r\n")).unwrap(), code, "{line:?}");
            }
            relay.delivered(local);
            assert!(was_sent(format!("MAIL FROM:<{local}@{domain}>")), "{sender}");
            assert!(was_sent(format!("RCPT TO:<{local}@test.example>")), "{form}");
        }
    }
    for ambiguous in [
        "root",
        "<root@>",
        "<r@test.example..>",
        "r@test.example,s@test.example",
        "r@test.example <s@test.example>",
        "<r@test.example><s@test.example>",
        "<r@elsewhere.example@test.example>",
        "<r s@test.example>",
        "<r@test.example",
        "",
    ] {
        let replies =
            relay.talk(INTERNAL, format!("MAIL FROM:<>SIZE=9\r\nRCPT TO:{ambiguous}\r\n").as_bytes());
        assert!(replies.contains("250 2.1.0 Ok\r\n5"), "{ambiguous}: {replies}");
    }
}

#[test]
fn p7_bare_line_ends_are_normalized_and_end_no_message() {
    let relay = Relay::start();
    let [public, internal, normalizing] = [PUBLIC, INTERNAL, NORMALIZING].map(|id| relay.nodes.smtp(id));
    let inner = "MAIL FROM:<>\r\nRCPT TO:<smuggled@test.example>\r\nDATA\r\nb\r\n";
    let ends =
        ["\n.\n", "\n.\r\n", "\r\n.\n", "\r.\r", "\r.\n", "\n.\r", "\r.\r\n", "\r\n.\r", "\r\n.\r\r\n"];
    for (n, end) in ends.into_iter().enumerate() {
        let text = format!("A: b\r\n\r\na{end}{inner}");
        for (way, (accepts, rejects, chunk)) in [
            (&internal, &public, None),
            (&internal, &public, Some(1)),
            (&normalizing, &relay.strict, None),
            (&normalizing, &relay.strict, Some(11)),
        ]
        .into_iter()
        .enumerate()
        {
            let local = format!("r{n}-{way}");
            assert_eq!(send(rejects, "smuggled", &text, chunk), 550, "{end:?} {way}");
            assert_eq!(send(accepts, &local, &text, chunk), 250, "{end:?} {way}");
            assert_eq!(relay.delivered(&local).1, format!("A: b\r\n\r\na\r\n.\r\n{inner}"), "{end:?} {way}");
        }
    }
    for (local, chunk) in [("data", None), ("chunks", Some(99_999))] {
        let dots = |count, end: &str| format!("A: b{end}{end}{}z\r\n", format!(".{end}").repeat(count));
        assert_eq!(send(&internal, local, &dots(200_000, "\n"), chunk), 250);
        assert!(relay.delivered(local).1 == dots(200_000, "\r\n"), "a message of several pieces by {local}");
        assert_eq!(send(&internal, "smuggled", &dots(400_000, "\n"), chunk), 552, "the added CRs count");
        assert_eq!(send(&internal, "smuggled", "A: b\n\n\0\r\n", chunk), 550);
    }
    relay.nodes.wait_drained();
    assert!(relay.customer.taken().iter().all(|copy| copy.recipient != "smuggled"));
}

#[test]
fn text_without_a_header_becomes_the_body() {
    let relay = Relay::start();
    let long = " indented\r\n".repeat(30_000);
    let bodies = [
        "  disk full\r\n",
        "\tload: 9\r\n",
        "Disk is full: sda\r\n",
        "ALERT\r\n\r\nb\r\n",
        ": a\r\n",
        " \r\n",
        "Störung: a\r\n",
        &long,
    ];
    let complete = ["Subject: a\r\n b\r\n", "Subject : a\r\n\r\nb\r\n", "X:\r\n", "\r\n body\r\n", ""];
    let cases = bodies.map(|text| (text, "\r\n")).into_iter().chain(complete.map(|text| (text, "")));
    for (n, (text, added)) in cases.enumerate() {
        for (local, chunk) in [(format!("d{n}"), None), (format!("c{n}"), Some(1 + text.len() / 20))] {
            assert_eq!(send(&relay.nodes.smtp(PUBLIC), &local, text, chunk), 250);
            assert!(relay.delivered(&local).1 == format!("{added}{text}"), "{local}: {text:.30}");
        }
    }
}

#[test]
fn every_refusal_is_logged_with_its_command() {
    let relay = Relay::start();
    let recipients: String = (0..200).map(|n| format!("RCPT TO:<r{n}@test.example>\r\n")).collect();
    for (input, expected) in [
        ("HELO a\0b\r\n", r#"helo=<c?d> command="HELO a\x00b""#),
        (
            "XYZZY now\r\n",
            r#"UNKNOWN from localhost[127.0.0.1]: 500 5.5.2 Error: command not recognized; proto=ESMTP helo=<c?d> command="XYZZY now""#,
        ),
        ("NOOP\n", r#"command="NOOP\n""#),
        ("MAIL FROM:<a b@c\r\n", r#"from=<a?b@c> to=<> proto=ESMTP helo=<c?d> command="MAIL FROM:<a b@c""#),
        ("MAIL FROM:a@@b\r\n", "from=<a@@b>"),
        ("MAIL FROM:\r\n", "from=<?>"),
        ("MAIL FROM:<> FOO=1\r\n", r#"command="MAIL FROM:<> FOO=1""#),
        ("RCPT TO:r@test.example\r\n", "to=<r@test.example> proto=ESMTP helo=<c?d>\n"),
        ("BDAT 1\r\nxEXPN a\r\nXCLIENT ADDR=192.0.2.1\r\nSTARTTLS x\r\n\r\n", r#"command="BDAT 1""#),
        ("BDAT 99999999\r\n", r#"command="BDAT 99999999""#),
        ("GET / HTTP/1.1\r\n", r#"command="GET / HTTP/1.1""#),
        ("X \"\x1b ID: status=sent\r\n", r#"command="X \x22\x1b ID:\x20status\x3dsent""#),
        ("AUTH PLAIN secret\r\nauth\tlogin\r\nsecret\r\nsecret\r\nAUTH secret\n", r#"command="AUTH LOGIN""#),
        ("NOOP\rAUTH PLAIN secret\r\n", r#"command="NOOP\r...""#),
        (&format!("VRFY start{}\r\n", "x".repeat(50_000)), r#"command="VRFY startxxx"#),
        (&"XYZZY\r\n".repeat(21), "too many errors"),
        (&format!("MAIL FROM:<>\r\n{recipients}"), "to=<r199@test.example>"),
    ] {
        let before = relay.nodes.maillog(PUBLIC).len();
        let replies = relay.talk(PUBLIC, format!("HELO c d\r\n{input}").as_bytes());
        let log = relay.nodes.maillog(PUBLIC).split_off(before);
        let refusals: Vec<&str> = replies.lines().filter(|line| line.starts_with(['4', '5'])).collect();
        let lines: Vec<&str> = log.lines().filter(|line| line.contains("NOQUEUE: reject: ")).collect();
        assert_eq!(lines.len(), refusals.len(), "{replies}{log}");
        assert!(
            lines.iter().zip(refusals).all(|(line, reply)| line.contains(reply) && line.len() < 400),
            "{log}"
        );
        assert!(log.contains(expected) && !log.contains("secret"), "{expected} in\n{log}");
    }
    relay.talk(NORMALIZING, b"HELO \">,size=1\r\nMAIL FROM:<\"a SIZE=1\r\n");
    let log = relay.nodes.maillog(NORMALIZING);
    let line: serde_json::Value =
        serde_json::from_str(log.lines().rfind(|line| line.contains("reject")).unwrap()).unwrap();
    assert_eq!(
        ["helo", "from", "command", "size"].map(|key| line[key].as_str()),
        [Some("??,size?1"), Some("?a?SIZE=1"), Some(r"MAIL FROM:<\x22a SIZE=1"), None]
    );
}

#[test]
fn curl_msmtp_php_and_postfix_send_as_they_are() {
    let [Some(curl), Some(msmtp), Some(php)] = ["curl", "msmtp", "php"].map(program) else { return };
    let relay = Relay::start();
    let file = relay.nodes.dir().join("unix.txt");
    let run = |command: &mut Command, text: &str| {
        std::fs::write(&file, text).unwrap();
        command.stdin(std::fs::File::open(&file).unwrap()).status().unwrap().success()
    };
    let upload = |node: u64, local: &str, text: &str| {
        let url = format!("smtp://{}", relay.nodes.smtp(node));
        let to = format!("{local}@test.example");
        let options =
            ["-q", "-s", "--noproxy", "*", &url, "--mail-from", "a@b.example", "--mail-rcpt", &to, "-T"];
        run(Command::new(&curl).args(options).arg(&file), text)
    };
    let unix = "Subject: backup\n\ndone\n.\n.profile\nend\n";
    assert!(upload(INTERNAL, "curl", unix) && !upload(PUBLIC, "stranger", unix));
    assert_eq!(relay.delivered("curl").1.trim_end(), unix.replace('\n', "\r\n").trim_end());
    assert!(upload(INTERNAL, "uptime", " 06:00 up 3 days\n"));
    assert_eq!(relay.delivered("uptime").1.trim_end(), "\r\n 06:00 up 3 days");

    let options = |node| {
        let address = relay.nodes.smtp(node);
        format!("--host=127.0.0.1 --port={} --from=www-data", address.split_once(':').unwrap().1)
    };
    let words = ["--domain=Müller PC", "msmtp@test.example."];
    assert!(run(Command::new(&msmtp).args(options(PUBLIC).split(' ')).args(words), unix));
    let (received, text) = relay.delivered("msmtp");
    assert!(
        received.contains("from M?ller?PC ") && text.ends_with("\r\n.\r\n.profile\r\nend\r\n"),
        "{received}{text}"
    );

    let sendmail = format!("sendmail_path=\"{} {} -t\"", msmtp.display(), options(INTERNAL));
    let script = r#"<?php exit(mail("php@test.example", "form", "one\ntwo\rthree\r\n.\nend") ? 0 : 1);"#;
    assert!(run(Command::new(php).args(["-n", "-d", &sendmail]), script));
    let (_, text) = relay.delivered("php");
    assert!(text.ends_with("\r\n\r\none\r\ntwo\r\nthree\r\n.\r\nend\r\n"), "{text:?}");
    assert!(relay.nodes.maillog(INTERNAL).contains("from=<www-data@mx.example>"));

    let Some(postfix) = Postfix::start(free_port(), &relay.nodes.smtp(INTERNAL)) else { return };
    assert_eq!(send(&postfix.address(), "postfix", "Subject: cron\r\n\r\n50%\r100%\r\n", None), 250);
    // Older versions pass a bare CR on; newer ones replace it with a space.
    let (_, text) = relay.delivered("postfix");
    assert!(["50%\r\n100%\r\n", "50% 100%\r\n"].iter().any(|end| text.ends_with(end)), "{text:?}");
}
