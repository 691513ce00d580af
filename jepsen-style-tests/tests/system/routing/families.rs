//! Hosts with IPv4 and IPv6: which goes first, and what follows if one refuses us or is silent.

use std::net::TcpListener;

use jepsen_style_tests::run::nodes::BOUNCING;

use super::*;

const RECORDS: &str = "dual A 127.0.0.2\ndual AAAA ::1\nsix AAAA ::1\nmute A 127.0.0.4\nmute AAAA ::1\n";

#[test]
fn ipv4_goes_first_and_a_refusal_counts_after_both_families() {
    if !network::is_own() {
        return;
    }
    let Some(knot) = Knot::start_stripped(RECORDS) else { return };
    let four = Customer::start_at("127.0.0.2:25");
    let six = Customer::start_at("[::1]:25");
    let mute = TcpListener::bind("127.0.0.4:25").unwrap();
    let dns = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", knot.address());
    let nodes = Nodes::start_with(|_, text| {
        text.replace("[delivery]\n", "[delivery]\nreply_timeout = \"6s\"\n") + &dns
    });
    let over_four = "[127.0.0.2]:25";
    let over_six = "[::1]:25";
    // Each case has its own limit, and so its own destination.
    let mut cases = (1..).map(|number: u32| number.to_string());
    let mut route = |host: &str, family: &str| {
        let number = cases.next().unwrap();
        let domain = format!("d{number}.example");
        let host = format!("{host}.plain.test");
        let options = ["--to", &host, "--address-family", family, "--max-connections", &number];
        nodes.set_route(&domain, &[&options[..], &BOUNCING].concat());
        domain
    };
    for (family, by_four, by_six, attempts) in [
        ("auto", "", "", vec![(over_four, "sent")]),
        ("prefer-ipv6", "", "", vec![(over_six, "sent")]),
        (
            "prefer-ipv6",
            "",
            "450 4.7.26 not authenticated",
            vec![(over_six, "deferred"), (over_four, "sent")],
        ),
        ("prefer-ipv6", "", "550 5.2.1 no mail over IPv6", vec![(over_six, "deferred"), (over_four, "sent")]),
        ("auto", "550 5.7.25 no PTR", "", vec![(over_four, "deferred"), (over_six, "sent")]),
        ("auto", "550 5.7.51 no", "550 5.7.51 no", vec![(over_four, "deferred"), (over_six, "bounced")]),
        ("auto", "550 5.1.1 unknown", "", vec![(over_four, "bounced")]),
        ("ipv6", "", "550 5.7.25 no PTR", vec![(over_six, "bounced")]),
    ] {
        let to = format!("r@{}", route("dual", family));
        for (host, reply) in
            [(&four, by_four), (&six, by_six)].into_iter().filter(|(_, reply)| !reply.is_empty())
        {
            host.set_refusal(&format!("RCPT TO:<{to}"), Some(&format!("{reply}\r\n")));
        }
        send_to(&nodes, &to);
        let lines = wait_logged(&nodes, &to, &format!("status={}", attempts.last().unwrap().1));
        assert_eq!(lines.lines().count(), attempts.len(), "{lines}");
        for (line, (over, status)) in lines.lines().zip(attempts) {
            assert!(line.contains(over) && line.contains(&format!("status={status}")), "{lines}");
        }
    }
    let to = format!("r@{}", route("six", "ipv4"));
    send_to(&nodes, &to);
    wait_logged(&nodes, &to, "4.4.4 host six.plain.test: it has no IPv4 address");
    // Only the first of two destinations waits for the silent address.
    for to in [route("mute", "auto"), route("mute", "auto")].map(|domain| format!("r@{domain}")) {
        send_to(&nodes, &to);
        wait_logged(&nodes, &to, over_six);
    }
    mute.set_nonblocking(true).unwrap();
    assert_eq!(mute.incoming().map_while(Result::ok).count(), 1);
}
