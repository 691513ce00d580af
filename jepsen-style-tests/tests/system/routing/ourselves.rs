//! A cluster behind NAT, which cannot reach its own public names and addresses.

use super::*;

/// Only `isp` answers. The third node's public address is 127.0.3.13.
const RECORDS: &str = "primary A 127.0.3.1\nisp A 127.0.3.3\n\
    relay-1 A 127.0.3.21\nrelay-2 A 127.0.3.22\nvanity A 127.0.3.22\nnat A 127.0.3.13\nstranger A 127.0.3.9\n";

#[test]
fn a_backup_mx_knows_itself_by_name_and_address() {
    if !network::is_own() {
        return;
    }
    let own = ["relay-1", "relay-2", "relay-3", "vanity", "nat"];
    let mut records = RECORDS.to_owned() + "equal MX 10 primary\nequal MX 20 isp\nequal MX 20 relay-2\n";
    for host in own.iter().chain(&["stranger"]) {
        records += &format!("m-{host} MX 10 primary\nm-{host} MX 20 {host}\nm-{host} MX 30 isp\n");
    }
    let Some(knot) = Knot::start_stripped(&records) else { return };
    let isp = Customer::start_at("127.0.3.3:25");
    let office = Customer::start();
    let dns = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", knot.address());
    let nodes = Nodes::start_with(|id, text| {
        let named = |line: &str| match line.split(' ').next() {
            Some("hostname") => format!("hostname = \"relay-{id}.plain.test\"\n"),
            Some("postmaster") => "postmaster = \"admin@office.example\"\n".into(),
            Some("[delivery]") => format!("[delivery]\npublic_addresses = [\"127.0.3.1{id}\"]\n"),
            _ => format!("{line}\n"),
        };
        text.lines().map(named).collect::<String>() + &dns
    });
    nodes.route("office.example", office.address());
    let code = |node, to: &str| {
        let mut client = Client::connect(node, &nodes.smtp(node)).unwrap();
        client.say("MAIL FROM:<a@b.example>\r\n").unwrap();
        client.say(&format!("RCPT TO:<{to}>\r\n")).unwrap()
    };
    wait_for("each node to know the others", || {
        (1..=3).all(|node| (1..=3).all(|id| code(node, &format!("postmaster@relay-{id}.plain.test")) == 250))
    });
    for to in ["PostMaster@Relay-2.plain.test", "postmaster@[127.0.3.13]", "postmaster@[127.0.0.1]"] {
        send_to(&nodes, to);
    }
    assert_eq!(code(1, "postmaster@[127.9.8.7]"), 250, "a further address of an interface");
    for to in ["abuse@relay-1.plain.test", "postmaster@stranger.plain.test", "postmaster@[192.0.2.9]"] {
        assert_eq!(code(1, to), 550, "{to}");
    }
    wait_for("the postmaster's mail", || office.count() == 3);
    assert!(office.taken().iter().all(|taken| taken.recipient == "admin"));

    nodes.set_route(".plain.test", &["--mx"]);
    let waiting = own.map(|host| format!("r@m-{host}.plain.test"));
    for to in waiting.iter().map(String::as_str).chain(["r@equal.plain.test"]) {
        send_to(&nodes, to);
        wait_logged(&nodes, to, "status=deferred");
    }
    assert!(
        printed(&nodes, "route check m-nat.plain.test").contains("would wait: 4.4.1 connect to 127.0.3.1:25")
    );
    send_to(&nodes, "r@m-stranger.plain.test");
    wait_logged(&nodes, "r@m-stranger.plain.test", "status=sent");
    let primary = Customer::start_at("127.0.3.1:25");
    wait_for("the primary to get its mail", || primary.count() == 6);
    assert_eq!(isp.count(), 1);
}
