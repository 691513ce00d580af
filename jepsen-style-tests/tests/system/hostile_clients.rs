//! Clients that dribble, flood, speak before they are asked, or cut their octets where it hurts: none gains anything by it, and others are served.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, wait_for, wait_within};

fn connect(nodes: &Nodes) -> TcpStream {
    let stream = TcpStream::connect(nodes.smtp(1)).unwrap();
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream
}

/// All that is said until the connection ends.
fn rest(stream: &mut TcpStream) -> String {
    let mut said = Vec::new();
    drop(stream.read_to_end(&mut said));
    String::from_utf8_lossy(&said).into_owned()
}

#[test]
fn who_sends_by_the_octet_is_let_go() {
    let customer = Customer::start();
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nidle_timeout = \"2s\""));
    nodes.route("test.example", customer.address());
    let open = "EHLO c.example\r\nMAIL FROM:<a@b.example>\r\nRCPT TO:<r@test.example>\r\n";
    let begins = ["NOOP ".to_string(), format!("{open}DATA\r\n"), format!("{open}BDAT 900000\r\n")];
    std::thread::scope(|scope| {
        for begin in &begins {
            let mut stream = connect(&nodes);
            scope.spawn(move || {
                let began = Instant::now();
                let mut writer = stream.try_clone().unwrap();
                let dribbler = std::thread::spawn({
                    let begin = begin.clone();
                    move || {
                        let mut is_open = writer.write_all(begin.as_bytes()).is_ok();
                        while is_open && began.elapsed() < Duration::from_secs(25) {
                            std::thread::sleep(Duration::from_millis(200));
                            is_open = writer.write_all(b"x").is_ok();
                        }
                    }
                });
                let said = rest(&mut stream);
                assert!(said.contains("421 4.4.2"), "{begin:?}: {said}");
                assert!(began.elapsed() < Duration::from_secs(15), "{begin:?}: {:?}", began.elapsed());
                dribbler.join().unwrap();
            });
        }
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        assert_eq!(client.transact("good", &["r"], &message("good", 900)).outcome, Outcome::Ok);
    });
}

#[test]
fn who_speaks_before_the_greeting_is_let_go() {
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\ngreet_pause = \"4s\""));
    let mut early = connect(&nodes);
    early.write_all(b"EHLO c.example\r\n").unwrap();
    let said = rest(&mut early);
    assert!(said.starts_with("554 5.5.1") && !said.contains("220"), "{said}");
    let began = Instant::now();
    assert!(Client::connect(1, &nodes.smtp(1)).is_ok(), "who waits is greeted");
    assert!(began.elapsed() >= Duration::from_millis(3_900));
}

/// Whoever says something now and then, and never sends a message, has a connection for so long and no longer.
#[test]
fn who_only_talks_is_let_go() {
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nidle_timeout = \"2s\""));
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let began = Instant::now();
    let mut before = Instant::now();
    let mut gap = Duration::ZERO;
    let last = loop {
        let code = client.say("NOOP\r\n").unwrap();
        gap = gap.max(before.elapsed());
        before = Instant::now();
        match code {
            250 => assert!(began.elapsed() < Duration::from_secs(60)),
            code => break code,
        }
        std::thread::sleep(Duration::from_millis(250));
    };
    // Unless this test stood still itself.
    let is_in_time = began.elapsed() > Duration::from_secs(20) || gap > Duration::from_millis(1500);
    assert!(last == 421 && is_in_time, "{last}, {:?}", began.elapsed());
}

/// What is too large is read, so that its client hears why and goes on; what is far too large is not.
#[test]
fn who_sends_far_too_much_is_let_go() {
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nmax_message_bytes = \"64KiB\""));
    nodes.route("test.example", "127.0.0.1:1");
    let open = "EHLO c.example\r\nMAIL FROM:<a@b.example>\r\nRCPT TO:<r@test.example>\r\n";
    let say = |begin: &str, octets: usize, end: &str| {
        let mut stream = connect(&nodes);
        let line = [&[b'x'; 98][..], b"\r\n"].concat();
        let text = line.repeat(octets / 100);
        let sent = stream.write_all(&[open.as_bytes(), begin.as_bytes(), &text, end.as_bytes()].concat());
        (sent.is_ok(), rest(&mut stream))
    };
    for (begin, end) in [("DATA\r\n", ".\r\nQUIT\r\n"), ("BDAT 100000 LAST\r\n", "QUIT\r\n")] {
        let (_, said) = say(begin, 100_000, end);
        assert!(said.contains("552 5.3.4") && said.ends_with("221 2.0.0 Bye\r\n"), "{begin}: {said}");
    }
    let (_, said) = say("DATA\r\n", 800_000, ".\r\nQUIT\r\n");
    assert!(!said.contains("221 2.0.0"), "{said}");
    let grows = format!("BDAT 250000 LAST\r\n{}QUIT\r\n", "y".repeat(250_000));
    let (_, said) = say("BDAT 60000\r\n", 60_000, &grows);
    assert!(said.contains("552 5.3.4") && !said.contains("221 2.0.0"), "{said}");
    let began = Instant::now();
    let (_, said) = say("BDAT 4294967296\r\n", 0, "");
    assert!(said.contains("552 5.3.4") && began.elapsed() < Duration::from_secs(10), "{said}");
    let log = nodes.maillog(1);
    assert_eq!(
        ["DATA", "BDAT"].map(|at| log.matches(&format!("reject: {at} from")).count()),
        [1, 2],
        "{log}"
    );
}

/// A chunk costs a reply: nobody sends a message by the octet.
#[test]
fn who_sends_no_end_of_small_chunks_is_refused() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    let mut stream = connect(&nodes);
    let open = "EHLO c.example\r\nMAIL FROM:<a@b.example>\r\nRCPT TO:<r@test.example>\r\n";
    stream.write_all(format!("{open}{}QUIT\r\n", "BDAT 1\r\nx".repeat(1001)).as_bytes()).unwrap();
    let said = rest(&mut stream);
    assert_eq!(said.matches("250 2.0.0 Ok: 1 octets").count(), 1000, "{said}");
    assert!(said.contains("552 5.3.4 Error: message in too many chunks"), "{said}");
}

/// Nor is its message taken, though all of it is there: whoever does not wait for 354 does not listen either.
#[test]
fn who_sends_a_message_before_it_is_asked_for_is_let_go() {
    let customer = Customer::start();
    let nodes = Nodes::start_with(|id, text| match id {
        1 => text.replace("[smtp]", "[smtp]\ngreet_pause = \"200ms\""),
        _ => text,
    });
    nodes.route("test.example", customer.address());
    let session = "EHLO c.example\r\nMAIL FROM:<a@b.example>\r\nRCPT TO:<r@test.example>\r\nDATA\r\nSubject: x\r\n\r\n.\r\nQUIT\r\n";
    let say = |id: u64| {
        let mut stream = TcpStream::connect(nodes.smtp(id)).unwrap();
        stream.read_exact(&mut [0; 4]).unwrap(); // it is greeted
        stream.write_all(session.as_bytes()).unwrap();
        rest(&mut stream)
    };
    let said = say(1);
    assert!(said.contains("554 5.5.1 Error: wait for 354") && said.contains("\n421 "), "{said}");
    assert!(!said.contains("354 End") && !said.contains("500"), "{said}");
    let said = say(2);
    assert!(said.contains("queued as"), "without greet_pause nobody has to wait: {said}");
    nodes.wait_drained();
    assert_eq!(customer.count(), 1);
}

/// A customer's server that trusts us might take such a name for a way, and be an open relay for whoever knows.
#[test]
fn strangers_name_no_way_to_somewhere_else() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let mut say = |line: &str| client.say(&format!("{line}\r\n")).unwrap();
    assert_eq!(say("MAIL FROM:<a@b.example>"), 250);
    for local in ["v%e.example", "e.example!v", "\"v@e.example\""] {
        assert_eq!(say(&format!("RCPT TO:<{local}@test.example>")), 550, "{local}");
    }
    assert_eq!(say("RCPT TO:<v+e.example@test.example>"), 250);
}

#[test]
fn who_gives_too_many_commands_is_let_go() {
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\ncommands_per_minute = 1"));
    let began = Instant::now();
    let mut client = connect(&nodes);
    client.write_all(b"EHLO c.example\r\nNOOP\r\nNOOP\r\n").unwrap();
    let said = rest(&mut client);
    assert!(said.contains("421 4.7.0") && said.contains("too many commands"), "{said}");
    assert_eq!(said.matches("250 2.0.0").count(), 1, "{said}");
    assert!(began.elapsed() >= Duration::from_secs(4), "first it is slowed down");
}

#[test]
fn sessions_of_a_client_have_a_bound_and_those_of_all() {
    let nodes = Nodes::start_with(|id, text| match id {
        1 => text.replace("[smtp]", "[smtp]\nmax_sessions_per_client = 2"),
        _ => text.replace("[smtp]", "[smtp]\nmax_sessions = 2"),
    });
    for id in [1, 2] {
        let greeted = || {
            let mut stream = TcpStream::connect(nodes.smtp(id)).unwrap();
            let mut code = [0; 3];
            stream.read_exact(&mut code).unwrap();
            (code == *b"220").then_some(stream).ok_or(code)
        };
        let held = [greeted(), greeted()];
        assert!(held.iter().all(Result::is_ok));
        assert_eq!(greeted().unwrap_err(), *b"421");
        assert!(nodes.status().is_some(), "operators are let in all the same");
        drop(held);
        wait_for("room", || greeted().is_ok());
    }
}

/// Whoever comes through a filter counts as himself.
#[test]
fn sessions_behind_a_filter_have_the_same_bound() {
    let own = format!("127.0.0.1:{}", free_port());
    let nodes = Nodes::start_with(|id, text| {
        let text = text.replace("[smtp]", "[smtp]\nmax_sessions_per_client = 2");
        let door = "[[smtp.listener]]\nname = \"filtered\"\nxclient_from = [\"127.0.0.0/8\"]\naddress =";
        if id == 1 { format!("{text}\n{door} \"{own}\"\n") } else { text }
    });
    assert!(nodes.status().is_some());
    let comes = |address: &str| {
        let mut client = Client::connect(1, &own).unwrap();
        let code = client.say(&format!("XCLIENT ADDR={address}\r\n")).unwrap();
        (client, code)
    };
    let held = ["192.0.2.7", "192.0.2.7", "192.0.2.7", "192.0.2.8"].map(comes);
    assert_eq!(held.each_ref().map(|(_, code)| *code), [220, 220, 421, 220]);
    drop(held);
    wait_for("room", || comes("192.0.2.7").1 == 220);
}

/// While strangers take all the sessions that they may have, others are served; and the silent ones have to go soon.
#[test]
fn silent_strangers_make_room() {
    let customer = Customer::start();
    let own = format!("127.0.0.1:{}", free_port());
    let nodes = Nodes::start_with(|id, text| {
        let text = text.replace("[smtp]", "[smtp]\nmax_sessions = 16");
        let door = "[[smtp.listener]]\nname = \"own\"\nrelay_networks = [\"127.0.0.0/8\"]\naddress =";
        if id == 1 { format!("{text}\n{door} \"{own}\"\n") } else { text }
    });
    nodes.route("test.example", customer.address());
    let began = Instant::now();
    let mut strangers: Vec<Client> = Vec::new();
    while let Ok(stranger) = Client::connect(1, &nodes.smtp(1)) {
        strangers.push(stranger);
    }
    assert_eq!(strangers.len(), 12, "all of one network");
    // Nor is a handshake that never comes a reason to stay.
    for stranger in &mut strangers[1..] {
        assert_eq!(stranger.say("STARTTLS\r\n").unwrap(), 220);
    }
    let mut client = Client::connect(1, &own).unwrap();
    assert_eq!(client.transact("own", &["r"], &message("own", 900)).outcome, Outcome::Ok);
    wait_for("room for strangers", || Client::connect(1, &nodes.smtp(1)).is_ok());
    assert!(began.elapsed() > Duration::from_secs(9), "{:?}", began.elapsed());
    assert_eq!(strangers[0].reply().unwrap(), 421);
    let mut others = Vec::new();
    wait_within("room for many", Duration::from_secs(24).saturating_sub(began.elapsed()), || {
        others.extend(Client::connect(1, &nodes.smtp(1)));
        others.len() >= 5
    });
}

/// A message is refused in which a line ends with LF alone, which some take for the end of the data and others not; and a client that has nothing else to
/// send is let go like any that makes mistakes.
#[test]
fn who_sends_bare_line_ends_again_and_again_is_let_go() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let mut replies = Vec::new();
    for _ in 0..30 {
        for line in ["MAIL FROM:<a@b.example>\r\n", "RCPT TO:<r@test.example>\r\n", "DATA\r\n"] {
            match client.say(line) {
                Ok(code) if code < 400 => {}
                other => {
                    assert_eq!((replies.len(), other.ok()), (21, Some(421)));
                    return;
                }
            }
        }
        replies.push(client.say("Subject: x\r\n\r\none\ntwo\r\n.\r\n").unwrap());
        assert_eq!(replies.last(), Some(&550));
    }
    panic!("it may go on: {replies:?}");
}

#[test]
fn who_connects_too_often_is_let_go() {
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nconnections_per_minute = 5"));
    let greetings: Vec<String> = std::thread::scope(|scope| {
        let one = || {
            let mut stream = connect(&nodes);
            let mut line = [0; 3];
            stream.read_exact(&mut line).unwrap();
            String::from_utf8_lossy(&line).into_owned()
        };
        let all: Vec<_> = (0..20).map(|_| scope.spawn(one)).collect();
        all.into_iter().map(|one| one.join().unwrap()).collect()
    });
    let count = |code: &str| greetings.iter().filter(|greeting| *greeting == code).count();
    assert!(count("421") >= 8 && count("220") >= 4 && count("421") + count("220") == 20, "{greetings:?}");
}

/// A line that is too long is one error, whatever stands in it, and what follows is a command again (RFC 5321 §4.5.3.1.4).
#[test]
fn a_line_that_is_too_long_is_one_error() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    for (length, pause) in [(3000, 0), (300_000, 0), (5000, 20)] {
        let mut stream = connect(&nodes);
        stream.write_all(b"EHLO c.example\r\n").unwrap();
        for part in "NOOP QUIT ".repeat(length / 10).as_bytes().chunks(1500) {
            stream.write_all(part).unwrap();
            std::thread::sleep(Duration::from_millis(pause));
        }
        stream.write_all(b"\r\nNOOP\r\nQUIT\r\n").unwrap();
        let said = rest(&mut stream);
        let after = said.split_once("500 5.5.2").expect("it is refused").1;
        assert!(after.ends_with("too long\r\n250 2.0.0 Ok\r\n221 2.0.0 Bye\r\n"), "{said}");
    }
}

/// However the octets of a session come, what is said to them is the same.
#[test]
fn replies_do_not_depend_on_how_octets_are_cut() {
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    nodes.wait_level(4);
    let session = "EHLO c.example\r\nMAIL FROM:<a@b.example>\r\nRCPT TO:<r@test.example>\r\nRCPT TO:<v%e.example@test.example>\r\n\
                   BDAT 12\r\nSubject: a\r\nBDAT 9 LAST\r\n\r\nBDAT \r\nNOOP\r\nXYZZY\r\nMAIL FROM:<a@b.example>\r\n\
                   RCPT TO:<r@test.example>\r\nDATA\r\nSubject: b\r\n\r\n..\r\n.a\r\n.\r\nMAIL FROM:<nobody\r\nBDAT 3\r\nabcRSET\r\nQUIT\r\n";
    let octets = session.as_bytes();
    let replies = |cuts: &dyn Fn(usize) -> usize| {
        let mut stream = connect(&nodes);
        let mut at = 0;
        while at < octets.len() {
            let to = (at + cuts(at)).min(octets.len());
            stream.write_all(&octets[at..to]).unwrap();
            at = to;
            if to < octets.len() {
                std::thread::sleep(Duration::from_millis(2));
            }
        }
        let said = rest(&mut stream);
        // But for the ids.
        let mut parts = said.split("queued as ");
        let first = parts.next().unwrap_or_default().to_string();
        parts.fold(first, |all, part| {
            all + "queued as" + part.trim_start_matches(|c: char| c.is_ascii_alphanumeric())
        })
    };
    let whole = replies(&|_| octets.len());
    assert_eq!(whole.matches("queued as").count(), 2, "{whole}");
    assert!(whole.ends_with("221 2.0.0 Bye\r\n"), "{whole}");
    assert_eq!(replies(&|_| 1), whole, "by the octet");
    for seed in 1..12 {
        assert_eq!(replies(&|at| 1 + (at * 31 + seed * 17) % 37), whole, "cut as {seed} has it");
    }
    nodes.wait_drained();
    assert_eq!(customer.count(), 2 * 13);
    let mut bodies: Vec<Vec<u8>> = customer.taken().iter().map(|taken| taken.octets.clone()).collect();
    bodies.iter_mut().for_each(|octets| drop(octets.drain(..own_octets(octets))));
    bodies.sort();
    bodies.dedup();
    assert_eq!(bodies.len(), 2, "there are two messages, whatever their octets came in");
}

/// Where a message's own octets begin, behind our header.
fn own_octets(octets: &[u8]) -> usize {
    octets.windows(8).position(|window| window == b"Subject:").unwrap_or(0)
}

/// Whoever asks for TLS and then speaks in the clear is let go: none of that is a command, and nobody else notices.
#[test]
fn who_asks_for_tls_and_begins_none_is_let_go() {
    let customer = Customer::start();
    let nodes = Nodes::start_all(customer.address());
    let mut stream = connect(&nodes);
    stream.write_all(b"EHLO c.example\r\nSTARTTLS\r\n").unwrap();
    let mut said = String::new();
    wait_for("STARTTLS to be answered", || {
        let mut octet = [0];
        stream.read_exact(&mut octet).unwrap();
        said.push(octet[0].into());
        said.split_once("\n220 2.0.0 ").is_some_and(|(_, text)| text.ends_with("\r\n"))
    });
    let session =
        "MAIL FROM:<a@b.example>\r\nRCPT TO:<r@test.example>\r\nDATA\r\nSubject: x\r\n\r\n.\r\nQUIT\r\n";
    stream.write_all(session.as_bytes()).unwrap();
    let rest = rest(&mut stream);
    assert!(!["250", "354", "221", "500"].iter().any(|code| rest.contains(code)), "{rest:?}");
    wait_for("its end in the log", || nodes.maillog(1).contains("lost connection from"));
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(client.transact("good", &["r"], &message("good", 900)).outcome, Outcome::Ok);
    nodes.wait_drained();
    assert_eq!(customer.count(), 1);
}

/// Of a load balancer that stands in a network of ours, and speaks for nobody, its own address counts for nothing; nor does it for those whom it speaks for.
#[test]
fn who_is_nobody_may_send_nowhere_else() {
    let address = format!("127.0.0.1:{}", free_port());
    let listener = format!(
        "\n[[smtp.listener]]\nname = \"balanced\"\naddress = \"{address}\"\nproxy_from = [\"127.0.0.0/8\"]\n\
         relay_networks = [\"127.0.0.0/8\"]\nxclient_from = [\"127.0.0.1\"]\n"
    );
    let nodes = Nodes::start_with(|id, text| {
        let text = text.replace("[smtp]", "[smtp]\nmax_sessions_per_client = 4");
        if id == 1 { text + &listener } else { text }
    });
    // A cluster that has never had a route only defers.
    nodes.route("test.example", "127.0.0.1:1");
    let session = b"EHLO c.example\r\nMAIL FROM:<a@b.example>\r\nRCPT TO:<u@elsewhere.example>\r\nQUIT\r\n";
    let says = |header: &[u8]| {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(&[header, session].concat()).unwrap();
        rest(&mut stream)
    };
    let one_of_ours = says(b"PROXY TCP4 127.0.0.9 127.0.0.1 9 25\r\n");
    assert!(one_of_ours.contains("250 2.1.5"), "{one_of_ours}");
    for nobody in [&b"PROXY UNKNOWN\r\n"[..], b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"] {
        wait_for("a refusal for good", || {
            let said = says(nobody);
            assert!(!said.contains("250 2.1.5") && said.contains("221 "), "{said}");
            said.contains("550 5.7.1")
        });
    }
    // Filters have as many sessions as they like.
    let stranger = b"PROXY TCP4 203.0.113.9 127.0.0.1 9 25\r\n";
    let greeted = |_| {
        let mut stream = TcpStream::connect(&address).unwrap();
        let mut code = [0; 3];
        stream.write_all(stranger).unwrap();
        stream.read_exact(&mut code).unwrap();
        assert_eq!(&code, b"220");
        stream
    };
    let _held: Vec<TcpStream> = (0..4).map(greeted).collect();
    let said = says(stranger);
    assert!(said.starts_with("421 4.7.0"), "{said}");
}

/// What is sent along with STARTTLS was said by whoever sits between, and is forgotten (RFC 3207 §4.2, CVE-2011-0411).
#[test]
fn nothing_is_taken_along_into_tls() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    let mut client = Client::connect_encrypted_behind(1, &nodes.smtp(1), "NOOP\r\nNOOP\r\n").unwrap();
    assert_eq!(client.say("VRFY u\r\n").unwrap(), 252, "no other command is answered");
    assert_eq!(client.say("QUIT\r\n").unwrap(), 221);
}
