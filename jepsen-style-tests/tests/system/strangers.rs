//! Clients of whom nothing is known: block lists have some of them, and for routes that want it the others are asked to come again later. They
//! say who they are by XCLIENT; the lists are zones of Knot.

use std::time::Duration;

use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, wait_for, wait_within};

/// Nodes with a listener each for whom XCLIENT may be said, and where that is.
fn start(settings: &str, more: &str) -> (Nodes, [String; 3]) {
    let doors = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let nodes = Nodes::start_with(|id, text| {
        let door = &doors[id as usize - 1];
        let listener = format!(
            "\n[[smtp.listener]]\nname = \"proxies\"\naddress = \"{door}\"\nxclient_from = [\"127.0.0.1\"]\n"
        );
        text.replace("[smtp]\n", &format!("[smtp]\n{settings}\n")) + &listener + more
    });
    nodes.wait_accepting();
    (nodes, doors)
}

/// What a client of this address hears when it names a recipient.
fn rcpt(door: &str, client: &str, sender: &str, recipient: &str) -> u16 {
    let mut c = Client::connect(0, door).unwrap();
    let address = if client.contains(':') { format!("IPV6:{client}") } else { client.into() };
    assert_eq!(c.say(&format!("XCLIENT ADDR={address}\r\n")).unwrap(), 220);
    assert_eq!(c.say("EHLO client.test.example\r\n").unwrap(), 250);
    assert_eq!(c.say(&format!("MAIL FROM:<{sender}>\r\n")).unwrap(), 250);
    c.say(&format!("RCPT TO:<{recipient}>\r\n")).unwrap()
}

#[test]
fn who_is_in_a_block_list_is_refused() {
    let records = "99.2.0.192.bl A 127.0.0.2\n99.2.0.192.bl TXT \"see https://bl.example/99\"\n\
                   98.2.0.192.bl A 127.255.255.254\n97.2.0.192.bl A 203.0.113.1\n*.all A 127.0.0.2\n\
                   95.2.0.192.secretsecret.keyed A 127.0.0.2\n95.2.0.192.secretsecret.keyed TXT \"?key=secretsecret\"\n\
                   1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.8.b.d.0.1.0.0.2.bl A 127.0.0.4\n";
    let Some(knot) = Knot::start(records) else { return };
    let lists = "block_lists = [\"bl.plain.test\", \"all.plain.test\", \"secretsecret.keyed.plain.test\"]\n\
         exempt_networks = [\"192.0.2.96/32\"]";
    let dns = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", knot.address());
    let customer = Customer::start();
    let (nodes, doors) = start(lists, &dns);
    nodes.route("test.example", customer.address());
    let says = |client: &str, recipient: &str| rcpt(&doors[0], client, "a@b.example", recipient);
    assert_eq!(says("192.0.2.99", "u@test.example"), 554);
    assert_eq!(says("2001:db8::1", "u@test.example"), 554);
    let why = "554 5.7.1 Service unavailable; Client host [192.0.2.99] blocked using bl.plain.test; see https://bl.example/99";
    let log = nodes.maillog(1);
    assert!(log.contains(why), "{log}");
    assert_eq!(says("192.0.2.99", "Postmaster@test.example"), 250, "who is blocked by mistake can say so");
    for good in ["192.0.2.1", "192.0.2.98", "192.0.2.97", "192.0.2.96"] {
        assert_eq!(says(good, "u@test.example"), 250, "{good}");
    }
    assert!(nodes.stderr(1).contains("all.plain.test"), "an operator hears of a list that has everybody");
    let problems = || String::from_utf8_lossy(&nodes.ask(&["status"]).stdout).into_owned();
    let refuses = "bl.plain.test blocks nobody: it refuses our queries";
    assert!(
        problems().contains(refuses) && problems().contains("all.plain.test blocks nobody"),
        "{}",
        problems()
    );
    let doctor = jepsen_style_tests::run::nodes::holdfast(&["doctor", "--config", &nodes.config(1)]);
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("all.plain.test lists every address"));
    assert_eq!(says("192.0.2.2", "u@test.example"), 250);
    assert!(!problems().contains(refuses), "a good answer ends the problem");
    assert_eq!(says("192.0.2.95", "u@test.example"), 554);
    let log = nodes.maillog(1);
    assert!(log.contains("blocked using keyed.plain.test; ?key=*") && !log.contains("secretsecret"), "{log}");
    // Lists that do not answer keep nobody waiting for long.
    knot.pause(true);
    let is_soon = |client: &&str| {
        let began = std::time::Instant::now();
        assert_eq!(says(client, "u@test.example"), 250);
        began.elapsed() < Duration::from_secs(8)
    };
    assert!(
        ["192.0.2.9", "192.0.2.10", "192.0.2.11"].iter().any(is_soon),
        "none of them, on whatever machine"
    );
    knot.pause(false);
}

#[test]
fn strangers_come_again_to_any_node() {
    let customer = Customer::start();
    let (mut nodes, doors) = start("greylist_delay = \"5s\"\nexempt_networks = [\"198.51.100.0/24\"]", "");
    nodes.route("open.example", customer.address());
    nodes.set_route("test.example", &["--greylist", "--to", customer.address()]);
    let says =
        |node: usize, client: &str, sender: &str| rcpt(&doors[node - 1], client, sender, "u@test.example");
    let mut strangers = (0..).map(|n| format!("10.{}.{}.1", n / 256, n % 256));
    wait_for("it to be in force", || {
        (1..=3).all(|node| says(node, &strangers.next().unwrap(), "a@b.example") == 450)
    });
    assert_eq!(says(1, "192.0.2.1", "a@b.example"), 450);
    assert_eq!(rcpt(&doors[0], "192.0.2.1", "a@b.example", "u@open.example"), 250, "its route wants none");
    assert_eq!(says(1, "198.51.100.7", "a@b.example"), 250, "it is exempt");
    assert_eq!(says(2, "192.0.2.1", "a@b.example"), 450, "too early");
    wait_within("its time", Duration::from_secs(15), || says(2, "192.0.2.1", "a@b.example") == 250);
    wait_for("all nodes to know its network", || {
        (1..=3).all(|node| says(node, "192.0.2.200", &format!("new{node}@b.example")) == 250)
    });
    (1..=3).for_each(|id| nodes.kill(id));
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    wait_for("all nodes to know it still", || {
        (1..=3).all(|node| says(node, "192.0.2.3", &format!("newer{node}@b.example")) == 250)
    });
    assert_eq!(says(1, &strangers.next().unwrap(), "a@b.example"), 450);
}
