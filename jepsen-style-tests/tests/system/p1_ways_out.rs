//! P1 under default routes: no mail is erased until somebody has it, or knows.

use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::machines::network;
use jepsen_style_tests::peers::knot::Knot;
use jepsen_style_tests::peers::postfix::Postfix;
use jepsen_style_tests::run::customer::{Customer, is_bounce};
use jepsen_style_tests::run::nodes::{Nodes, QUIET_POSTMASTER, holdfast};
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{files_contain, free_port, wait_for};
use serde_json::Value;

use crate::common::tools::said;

const APPLICATION: &str = "app@clinic.example";

/// Starts nodes with these lines in `[queue]`. Only 127.0.0.1 may relay.
fn start(queue: &str) -> Nodes {
    start_with_postmaster("ops@office.example", queue, "")
}

fn start_with_postmaster(address: &str, queue: &str, sections: &str) -> Nodes {
    let quiet = if queue.contains("postmaster_notice") { "" } else { QUIET_POSTMASTER };
    let nodes = Nodes::start_with(|_, text| {
        let lines =
            text.lines().filter(|it| !it.starts_with("relay_networks") && !it.starts_with("postmaster "));
        let smtp = format!("[smtp]\nrelay_networks = [\"127.0.0.1\"]\npostmaster = \"{address}\"\n");
        let text = Vec::from_iter(lines).join("\n") + "\n" + sections;
        text.replace("[smtp]\n", &smtp).replace(QUIET_POSTMASTER, &format!("{quiet}{queue}\n"))
    });
    nodes.wait_level(31);
    nodes
}

fn application(nodes: &Nodes) -> Client {
    Client::connect(1, &nodes.smtp(1)).unwrap()
}

fn stranger(nodes: &Nodes) -> Client {
    Client::connect_from(9, 1, &nodes.smtp(1)).unwrap()
}

/// Sends a message whose body is `mark`, and returns its id.
fn send(client: &mut Client, from: &str, to: &str, mark: &str) -> String {
    for line in [format!("MAIL FROM:<{from}>"), format!("RCPT TO:<{to}>"), "DATA".into()] {
        assert!(client.say(&format!("{line}\r\n")).unwrap() < 400, "{line}: {}", client.text());
    }
    assert_eq!(client.say(&format!("Subject: a test\r\n\r\n{mark}\r\n.\r\n")).unwrap(), 250);
    client.text().split_whitespace().last().unwrap().into()
}

fn run(nodes: &Nodes, command: &str) -> String {
    said(&nodes.ask(&Vec::from_iter(command.split(' '))))
}

/// Waits until exactly `count` messages are rejected, and returns their list.
fn wait_rejected(nodes: &Nodes, count: usize) -> String {
    wait_for(&format!("{count} rejected messages"), || {
        let listed = run(nodes, "queue list --state rejected --json");
        listed.lines().filter(|line| serde_json::from_str::<Value>(line).is_ok()).count() == count
    });
    run(nodes, "queue list --state rejected")
}

/// Returns the texts that `server` has taken for the local part `to`.
fn texts(server: &Customer, to: &str) -> Vec<String> {
    let own = server.taken().into_iter().filter(|it| it.recipient == to);
    own.map(|it| String::from_utf8_lossy(&it.octets).replace("=\r\n", "")).collect()
}

fn bounces(server: &Customer, to: &str) -> usize {
    texts(server, to).iter().filter(|it| is_bounce(it.as_bytes())).count()
}

/// Starts a Postfix that passes what it accepts to `next`.
fn postfix(port: u16, next: &Customer, settings: &str) -> Option<Postfix> {
    let (host, next_port) = next.address().rsplit_once(':').unwrap();
    Postfix::start_with(
        port,
        &format!("relayhost = [{host}]:{next_port}\nsmtpd_error_sleep_time = 0\n{settings}\n"),
    )
}

#[test]
fn p1_all_mail_waits_for_a_smarthost_that_refuses_the_account() {
    let port = free_port();
    let world = Customer::start();
    let reply = "550 5.4.5 This account has sent too much today";
    let refusal = format!("smtpd_end_of_data_restrictions = check_client_access static:{{{reply}}}");
    let Some(provider) = postfix(port, &world, &refusal) else { return };
    let nodes = start("");
    nodes.route("*", &provider.address());
    let mut client = application(&nodes);
    (0..30).for_each(|n| drop(send(&mut client, APPLICATION, &format!("r@d{}.example", n % 3), "text")));
    wait_for("the host's words", || {
        let shape = run(&nodes, "queue shape");
        shape.contains("refuses our account") && shape.contains("sent too much today")
    });
    let tries = provider.maillog().matches("sent too much").count();
    assert!(tries < 30 && nodes.queued() == Some(30), "{tries} tries");
    drop(provider);
    let _provider = postfix(port, &world, "");
    nodes.wait_drained();
    wait_for("all mail, and no bounce", || world.count() == 30 && texts(&world, "r").len() == 30);
}

#[test]
fn p1_a_server_that_has_lost_its_users_bounces_nothing() {
    let port = free_port();
    let mailboxes = Customer::start();
    let senders = Customer::start();
    let users = |all: &str| {
        format!(
            "mynetworks = 192.0.2.1\nrelay_domains = clinic.example\nrelay_recipient_maps = inline:{{postmaster@clinic.example=x{all}}}"
        )
    };
    let Some(server) = postfix(port, &mailboxes, &users("")) else { return };
    let nodes = start("");
    nodes.route("clinic.example", &server.address());
    nodes.route("lab.example", senders.address());
    let mut client = stranger(&nodes);
    for to in ["ann", "ann", "ann", "typo"] {
        send(&mut client, "kim@lab.example", &format!("{to}@clinic.example"), "text");
    }
    assert!(wait_rejected(&nodes, 4).contains("User unknown"));
    assert!(run(&nodes, "queue shape").contains("4 rejected recipients"));
    run(&nodes, "queue retry --state rejected");
    wait_for("another try", || nodes.maillog(nodes.wait_leader()).matches("status=deferred").count() >= 8);
    wait_rejected(&nodes, 4);
    assert_eq!(senders.count(), 0, "a host that knows only its postmaster is not believed");

    drop(server);
    let _server = postfix(port, &mailboxes, &users(", ann@clinic.example=x"));
    wait_for("the mail, and the bounce of the typo", || {
        run(&nodes, "queue retry --state rejected");
        nodes.queued() == Some(0) && texts(&mailboxes, "ann").len() == 3
    });
    assert_eq!((senders.count(), bounces(&senders, "kim")), (1, 1));

    let list = nodes.dir().join("recipients.txt");
    std::fs::write(&list, "ann\nbob\n").unwrap();
    nodes.insist(&["mailbox", "load", "clinic.example", list.to_str().unwrap()]);
    send(&mut stranger(&nodes), "lee@lab.example", "bob@clinic.example", "text");
    assert!(wait_rejected(&nodes, 1).contains("bob@"), "a listed address does not bounce at once");
    senders.set_refusal("RCPT TO:<lee@", Some("550 5.7.26 unsigned"));
    wait_for("its failed bounce", || {
        let listed = run(&nodes, "queue list --state rejected");
        if listed.contains("bob@") && !listed.contains("its bounce failed") {
            run(&nodes, "queue retry --state rejected");
        }
        listed.contains("its bounce failed")
    });
}

#[test]
fn p8_a_flood_asks_once_for_each_unknown_user() {
    let mailboxes = Customer::start();
    let senders = Customer::start();
    let settings = "mynetworks = 192.0.2.1\nrelay_domains = clinic.example\nin_flow_delay = 0\n\
                    relay_recipient_maps = inline:{ann@clinic.example=x}";
    let Some(server) = postfix(free_port(), &mailboxes, settings) else { return };
    let nodes = start("");
    nodes.route("clinic.example", &server.address());
    nodes.route("lab.example", senders.address());
    let mut client = stranger(&nodes);
    send(&mut client, "kim@lab.example", "ann@clinic.example", "text");
    nodes.wait_drained();
    nodes.insist(&["route", "pause", "clinic.example", "--because", "a backlog"]);
    (0..500)
        .for_each(|n| drop(send(&mut client, "kim@lab.example", &format!("u{n}@clinic.example"), "spam")));
    nodes.insist(&["route", "resume", "clinic.example"]);
    wait_for("the first 300 bounces", || senders.count() >= 300);
    let log = server.maillog();
    let asked_twice = (0..300).filter(|n| log.matches(&format!("to=<u{n}@")).count() > 1).count();
    assert!(asked_twice < 100, "{asked_twice} probes");
    nodes.wait_drained();
    assert!(bounces(&senders, "kim") >= 500);
}

#[test]
fn p1_a_server_that_loses_its_users_during_a_flood_bounces_no_good_mail() {
    const UNKNOWN: Option<&str> = Some("550 5.1.1 User unknown");
    let server = Customer::start();
    let senders = Customer::start();
    let nodes = start("");
    nodes.route("clinic.example", server.address());
    nodes.route("lab.example", senders.address());
    let mut client = stranger(&nodes);
    send(&mut client, "kim@lab.example", "ann@clinic.example", "text");
    nodes.wait_drained();
    nodes.insist(&["route", "pause", "clinic.example", "--because", "a backlog"]);
    for n in 0..300 {
        send(&mut client, "spam@lab.example", &format!("u{n}@clinic.example"), "spam");
        send(&mut client, "kim@lab.example", "ann@clinic.example", "text");
    }
    server.set_refusal("RCPT TO:<u", UNKNOWN);
    nodes.insist(&["route", "resume", "clinic.example"]);
    wait_for("good mail", || server.count() >= 20);
    server.set_refusal("RCPT TO:<ann", UNKNOWN);
    // On a busy machine the flood may have ended already.
    wait_for("its refusal", || {
        let lists = ["deferred", "rejected"].map(|state| run(&nodes, &format!("queue list --state {state}")));
        server.count() > 300 || lists.concat().contains("User unknown")
    });
    nodes.insist(&["route", "pause", "clinic.example", "--because", "the repair"]);
    wait_for("the end of all sessions", || server.is_idle());
    server.set_refusal("RCPT TO:<ann", None);
    nodes.insist(&["route", "resume", "clinic.example"]);
    let retry = || ["--all", "--state rejected"].map(|which| run(&nodes, &format!("queue retry {which}")));
    wait_for("the end of the queue", || {
        retry();
        nodes.queued() == Some(0)
    });
    assert_eq!((texts(&server, "ann").len(), bounces(&senders, "kim")), (301, 0));
}

#[test]
fn p1_mail_outlasts_a_bounce_that_fails_or_has_nobody_to_go_to() {
    let server = Customer::start();
    let senders = Customer::start();
    let mut nodes = start("");
    nodes.route_bouncing("far.example", server.address());
    nodes.route("clinic.example", senders.address());
    server.set_refusal("RCPT", Some("550 5.7.1 not now"));
    senders.set_refusal("RCPT TO:<app@", Some("550 5.7.26 unsigned"));
    let mut client = application(&nodes);
    let id = send(&mut client, APPLICATION, "ann@far.example", "MARK-OF-THE-BODY");
    send(&mut client, "", "ann@far.example", "from nobody");
    let list = wait_rejected(&nodes, 2);
    assert!(list.contains("550 5.7.1 not now; its bounce failed: 550 5.7.26 unsigned"), "{list}");
    let trace = run(&nodes, &format!("trace {id}"));
    assert!(trace.contains("failed, so the message is kept as rejected"), "{trace}");

    server.set_refusal("RCPT", None);
    run(&nodes, "queue retry --state rejected");
    nodes.wait_drained();
    assert_eq!((server.count(), senders.count()), (2, 0));

    senders.set_refusal("RCPT TO:<app@", Some("450 4.2.0 later"));
    let id = send(&mut client, APPLICATION, "bounce@far.example", "MARK-OF-ANOTHER");
    let disks = [1, 2, 3].map(|node| nodes.data(node));
    let has_body = || disks.iter().any(|disk| files_contain(disk, b"MARK-OF-ANOTHER"));
    let has_first = || disks.iter().any(|disk| files_contain(disk, b"MARK-OF-THE-BODY"));
    wait_for("the bounce's deferral", || run(&nodes, "queue list").contains("4.2.0 later") && !has_first());
    assert!(has_body(), "the message waits for its bounce");
    let follower = nodes.wait_leader() % 3 + 1;
    nodes.kill(follower);
    let [data, folder] = [nodes.data(follower), nodes.dir().join("rescued")];
    holdfast(&["store", "export", data.to_str().unwrap(), "--to", folder.to_str().unwrap()]);
    assert!(files_contain(&folder.join("bouncing"), b"MARK-OF-ANOTHER"), "an export has it too");
    nodes.start(follower);
    senders.set_refusal("RCPT TO:<app@", None);
    wait_for("its erasure", || bounces(&senders, "app") == 1 && !has_body());
    let trace = run(&nodes, &format!("trace {id}"));
    assert!(trace.contains("was handed off: 250"), "{trace}");
}

#[test]
fn p1_no_smarthost_gets_the_only_word_of_failed_mail_from_a_nodes_own_name() {
    let smarthost = Customer::start();
    let nodes = start("");
    nodes.route_bouncing("*", smarthost.address());
    let leader = nodes.wait_leader();
    let file = std::fs::read_to_string(nodes.config(leader)).unwrap();
    let hostname = file.lines().find_map(|line| line.strip_prefix("hostname = ")).unwrap().trim_matches('"');
    send(&mut application(&nodes), &format!("root@{hostname}"), "bounce@far.example", "text");
    assert!(wait_rejected(&nodes, 1).contains("no such user"));
    assert_eq!(bounces(&smarthost, "root"), 0);
}

#[test]
fn the_postmaster_is_told_at_an_internal_mx() {
    if !network::is_own() {
        return;
    }
    let office = Customer::start_at("127.0.0.2:25");
    let Some(knot) = Knot::start("office A 127.0.0.2\n") else { return };
    let dns = format!("\n[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n", knot.address());
    let nodes = start_with_postmaster("ops@office.plain.test", "postmaster_notice = \"1s\"", &dns);
    let server = Customer::start();
    nodes.route("clinic.example", server.address());
    send(&mut stranger(&nodes), "", "no@clinic.example", "text");
    wait_for("the notice", || texts(&office, "ops").concat().contains("clinic.example"));
}

#[test]
fn p1_kept_mail_ends_only_after_the_postmaster_was_told() {
    let server = Customer::start();
    let office = Customer::start();
    let nodes = start("postmaster_notice = \"4s\"");
    nodes.set_route("clinic.example", &["--to", server.address(), "--lifetime", "4s"]);
    nodes.route("office.example", office.address());
    send(&mut stranger(&nodes), "kim@lab.example", "ann@clinic.example", "text");
    wait_for("a first delivery", || server.count() == 1);
    office.set_down(true);
    send(&mut stranger(&nodes), "", "no@clinic.example", "text");
    wait_rejected(&nodes, 1);
    wait_for("a failing check", || {
        let check = nodes.ask(&["status", "--check"]);
        !check.status.success() && said(&check).contains("rejected mail under the route clinic.example")
    });
    assert!(nodes.metrics(1).is_none_or(|it| it.contains("holdfast_queue_ending_routes 1")));
    std::thread::sleep(Duration::from_secs(8));
    wait_rejected(&nodes, 1);

    office.set_down(false);
    nodes.wait_drained();
    let notices = texts(&office, "ops").concat();
    for words in ["rejected mail for clinic.example", "holdfast queue retry --state rejected"] {
        assert!(notices.contains(words), "{words} in {notices}");
    }
    wait_for("a passing check", || nodes.ask(&["status", "--check"]).status.success());
}

#[test]
fn an_author_hears_at_once_of_a_rejection_and_the_postmaster_of_the_outage() {
    let server = Customer::start();
    let office = Customer::start();
    let nodes = start("postmaster_notice = \"1s\"");
    nodes.route("clinic.example", server.address());
    nodes.route("office.example", office.address());
    send(&mut application(&nodes), "app@office.example", "no@clinic.example", "text");
    wait_for("both notices", || {
        texts(&office, "app").concat().contains("Action: delayed")
            && texts(&office, "ops").concat().contains("Subject: Mail for clinic.example is being rejected")
    });
    send(&mut stranger(&nodes), "kim@lab.example", "ann@clinic.example", "text");
    wait_for("the all-clear", || texts(&office, "ops").concat().contains("is flowing again"));
}

#[test]
fn neither_a_wrong_host_nor_an_old_file_gets_the_waiting_mail() {
    let wrong = Customer::start();
    let right = Customer::start();
    wrong.set_refusal("RCPT", Some("554 5.7.1 Relay access denied"));
    let nodes = start("");
    nodes.route("clinic.example", "127.0.0.1:1");
    send(&mut stranger(&nodes), "kim@lab.example", "ann@clinic.example", "text");
    let refused = nodes.ask(&["route", "set", "clinic.example", "--to", wrong.address()]);
    assert!(
        !refused.status.success() && said(&refused).contains("Relay access denied"),
        "{}",
        said(&refused)
    );
    assert!(run(&nodes, "route list").contains("127.0.0.1:1 "));

    let file = nodes.dir().join("routes.toml");
    std::fs::write(&file, nodes.insist(&["export"]).stdout).unwrap();
    nodes.insist(&["route", "pause", "clinic.example", "--because", "repair"]);
    let paused = nodes.ask(&["route", "set", "clinic.example", "--to", wrong.address()]);
    assert!(said(&paused).contains("Relay access denied"), "{}", said(&paused));
    nodes.insist(&["route", "set", "clinic.example", "--to", wrong.address(), "--force"]);
    let applied = said(&nodes.insist(&["apply", file.to_str().unwrap(), "--yes"]));
    assert!(applied.contains("clinic.example stays paused"), "{applied}");
    assert_eq!(nodes.status().unwrap()["pauses"][0]["because"], "repair");

    nodes.route("clinic.example", right.address());
    nodes.insist(&["route", "resume", "clinic.example"]);
    wait_for("the mail", || {
        run(&nodes, "queue retry --all");
        right.count() == 1
    });
}

#[test]
fn p8_a_flood_has_bounded_room_and_takes_nobodys_bounce() {
    let server = Customer::start();
    let world = Customer::start();
    let nodes = start("messages_max = 200\nnotices_max = 10");
    nodes.route("clinic.example", server.address());
    nodes.route("*", world.address());
    world.set_refusal("RCPT TO:<forged@", Some("450 4.7.1 later"));
    let mut flood = stranger(&nodes);
    for n in 0..150 {
        send(&mut flood, &format!("forged@d{n}.spam.example"), "no@clinic.example", "spam");
    }
    wait_for("the end of the flood", || {
        let tried = nodes.maillog(nodes.wait_leader()).matches("to=<no@clinic.example>").count();
        tried >= 150 && nodes.queued() <= Some(80)
    });
    send(&mut stranger(&nodes), "kim@lab.example", "no@clinic.example", "text");
    send(&mut application(&nodes), "app@spam.example", "bounce@far.example", "text");
    send(&mut stranger(&nodes), "kim@lab.example", "ann@clinic.example", "text");
    wait_for("the mail and both bounces", || {
        run(&nodes, "queue retry --state rejected --to-domain far.example");
        server.count() == 1 && bounces(&world, "kim") == 1 && bounces(&world, "app") == 1
    });
}

#[test]
fn the_check_fails_while_rejected_mail_leaves_clients_no_room() {
    const PROBLEM: &str = "clients that may relay get 452";
    let server = Customer::start();
    let nodes = start("messages_max = 20");
    nodes.route("clinic.example", server.address());
    server.set_refusal("RCPT", Some("550 5.7.1 not now"));
    let mut client = application(&nodes);
    (0..9).for_each(|_| drop(send(&mut client, "", "ann@clinic.example", "text")));
    wait_rejected(&nodes, 9);
    assert!(!run(&nodes, "status --check").contains(PROBLEM));

    send(&mut client, "", "ann@clinic.example", "text");
    wait_rejected(&nodes, 10);
    wait_for("a 452", || {
        let mut client = application(&nodes);
        client.say("MAIL FROM:<>\r\n").unwrap();
        client.say("RCPT TO:<ann@clinic.example>\r\n").unwrap() == 452
    });
    let check = nodes.ask(&["status", "--check"]);
    assert!(!check.status.success() && said(&check).contains(PROBLEM), "{}", said(&check));

    server.set_refusal("RCPT", None);
    run(&nodes, "queue retry --state rejected");
    wait_for("a passing check", || nodes.ask(&["status", "--check"]).status.success());
    assert_eq!(server.count(), 10);
}

#[test]
fn p1_a_directory_with_awaited_and_failed_bounces_opens() {
    if !kept::can_be_opened() {
        return;
    }
    let (mut nodes, _files) = kept::unpack("tag-1017", "127.0.0.1:2653");
    let [server, senders] = ["127.0.0.1:2601", "127.0.0.1:2602"].map(Customer::start_at);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    assert_eq!(wait_rejected(&nodes, 2).matches("its bounce failed: 550 5.7.26 unsigned").count(), 2);
    assert!(run(&nodes, "export").contains("keep_rejected = false"));
    run(&nodes, "queue retry --state rejected");
    nodes.wait_drained();
    assert_eq!(
        (server.count(), bounces(&senders, "waits-checkpoint"), bounces(&senders, "waits-log")),
        (2, 1, 1)
    );
    let has_mail = |id| files_contain(&nodes.data(id), b"X-Test-Name: waits-");
    wait_for("the erasure of the bounced mail", || !(1..=3).any(has_mail));
}
