//! Reverse DNS of clients. Knot serves the zones; PROXY headers and XCLIENT supply the addresses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::time::Duration;

use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::peers::name_server::{Answer, in_front_of};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::tools::{free_port, wait_for};

const TIMEOUT: Duration = Duration::from_secs(40);

const FORWARD: &str = r"
mail A 192.0.2.1
mail AAAA 2001:db8::1
second A 192.0.2.3
classless A 192.0.2.4
a\013\010b\041 A 192.0.2.5
filtered A 192.0.2.20
";

const REVERSE: &str = r"
1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.ip6 PTR mail.plain.test.
$ORIGIN 2.0.192.in-addr.arpa.
1 PTR mail.plain.test.
2 PTR mail.plain.test.
3 PTR gone.plain.test.
3 PTR second.plain.test.
4 CNAME 4.0/25
4.0/25 PTR classless.plain.test.
5 PTR a\013\010b\041.plain.test.
6 PTR 192.0.2.6.
7 PTR localhost.
20 PTR filtered.plain.test.
";

/// The names that the nodes asked for.
static QUERIES: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn rule(name: &str, _: u16) -> Answer {
    QUERIES.lock().unwrap().push(name.into());
    match name {
        "9.2.0.192.in-addr.arpa" => Answer::Failure,
        "10.2.0.192.in-addr.arpa" => Answer::Silence,
        _ => Answer::Passed,
    }
}

fn queries(part: &str) -> usize {
    QUERIES.lock().unwrap().iter().filter(|name| name.contains(part)).count()
}

/// Connects on behalf of `client` and reads the greeting.
fn connect(listener: &str, client: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(listener).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let (family, own) = if client.contains(':') { ("TCP6", "::1") } else { ("TCP4", "127.0.0.1") };
    stream.write_all(format!("PROXY {family} {client} {own} 9 25\r\n").as_bytes()).unwrap();
    let mut reader = BufReader::new(stream);
    let mut greeting = String::new();
    reader.read_line(&mut greeting).unwrap();
    assert!(greeting.starts_with("220 "), "{greeting}");
    reader
}

/// Sends the command `first`, a message and an unknown command. Returns the queue id.
fn send(mut session: BufReader<TcpStream>, first: &str) -> String {
    let mail = "MAIL FROM:<>\r\nRCPT TO:<r@test.example>\r\nDATA\r\nSubject: x\r\n\r\n.\r\n";
    let commands = format!("{first}\r\nEHLO c.example\r\n{mail}XYZZY\r\nQUIT\r\n");
    session.get_mut().write_all(commands.as_bytes()).unwrap();
    let mut replies = String::new();
    session.read_to_string(&mut replies).unwrap();
    replies.split("queued as ").nth(1).expect(&replies).lines().next().unwrap().into()
}

#[test]
fn confirmed_names_appear_in_the_log_and_in_received() {
    let Some(knot) = Knot::start_with_reverse(FORWARD, REVERSE) else { return };
    let name_server = in_front_of(knot.address(), rule);
    let listeners = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let customer = Customer::start();
    let nodes = Nodes::start_with(|id, text| {
        let text = if id == 2 { text.replace("[smtp]\n", "[smtp]\nreverse_dns = false\n") } else { text };
        format!(
            "{text}\n[dns]\nservers = [\"{name_server}\"]\n\n[[smtp.listener]]\nname = \"proxied\"\n\
             address = \"{}\"\nproxy_from = [\"127.0.0.1\"]\nxclient_from = [\"192.0.2.1\"]\n",
            listeners[id as usize - 1]
        )
    });
    nodes.route("test.example", customer.address());
    let expect = |node: u64, id: String, host: &str, address: &str| {
        let log = nodes.maillog(node);
        assert!(log.contains(&format!("{id}: client={host}[{address}]")), "{host}[{address}] in\n{log}");
        assert!(log.contains(&format!("reject: UNKNOWN from {host}[{address}]: 500")), "{log}");
        let copy = || {
            customer
                .taken()
                .into_iter()
                .map(|t| String::from_utf8(t.octets).unwrap())
                .find(|t| t.contains(&id))
        };
        wait_for("the message", || copy().is_some());
        let tag = if address.contains(':') { "IPv6:" } else { "" };
        let header = format!("Received: from c.example ({host} [{tag}{address}])").replace("unknown ", "");
        assert_eq!(copy().unwrap().lines().next(), Some(&*header));
    };
    for (address, host) in [
        ("192.0.2.1", "mail.plain.test"),
        ("2001:db8::1", "mail.plain.test"),
        ("192.0.2.2", "unknown"), // The name belongs to another address.
        ("192.0.2.3", "second.plain.test"),
        ("192.0.2.4", "classless.plain.test"),
        ("192.0.2.5", "unknown"), // The name holds a line end.
        ("192.0.2.6", "unknown"),
        ("192.0.2.7", "unknown"),
        ("192.0.2.8", "unknown"),
        ("192.0.2.9", "unknown"),
        ("192.0.2.10", "unknown"),
        ("127.0.0.1", "localhost"),
        ("127.0.0.2", "unknown"),
    ] {
        expect(1, send(connect(&listeners[0], address), "NOOP"), host, address);
        let name = format!("{host}[{address}]");
        wait_for("the disconnect", || nodes.maillog(1).contains(&format!("disconnect from {name}")));
        let log = nodes.maillog(1);
        assert!(log.lines().find(|line| line.contains(&name)).unwrap().contains(": connect from "), "{log}");
    }
    // Names, missing names and failures are all cached.
    let counts = || ["1.2.0.192", "8.2.0.192", "9.2.0.192"].map(queries);
    let before = counts();
    for address in ["192.0.2.1", "192.0.2.8", "192.0.2.9"] {
        send(connect(&listeners[0], address), "NOOP");
    }
    assert!(counts() == before && !before.contains(&0), "{before:?}, then {:?}", counts());
    for (attributes, host, address) in [
        ("ADDR=192.0.2.20 NAME=[UNAVAILABLE]", "filtered.plain.test", "192.0.2.20"),
        ("ADDR=192.0.2.21 NAME=given.example", "given.example", "192.0.2.21"),
        ("ADDR=192.0.2.22 NAME=a),b", "unknown", "192.0.2.22"),
        ("ADDR=[UNAVAILABLE]", "unknown", "192.0.2.1"),
    ] {
        expect(1, send(connect(&listeners[0], "192.0.2.1"), &format!("XCLIENT {attributes}")), host, address);
    }
    expect(2, send(connect(&listeners[1], "192.0.2.30"), "NOOP"), "unknown", "192.0.2.30");
    assert_eq!(["30.2.0.192", "21.2.0.192", "127.in-addr"].map(queries), [0; 3]);
    let _silent = connect(&listeners[2], "192.0.2.1");
    wait_for("a silent client's name", || nodes.maillog(3).contains("connect from mail.plain.test["));
}
