//! Destinations that end a connection when it suits them, or want what they do not give: nothing comes back for that, and nothing waits longer
//! than it must.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::peers::odd_host::{PIPELINING, good, host, log, send};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{wait_for, wait_within};

#[test]
fn refusals_before_a_hangup_count() {
    let (address, _) = host(PIPELINING, |_, line| match line {
        _ if line.contains("no1@") => "550 5.1.1 nobody\r\n",
        // As hosts do after too many errors.
        _ if line.contains("no2@") => "550 5.1.1 nobody\r\n!",
        _ => good(line),
    });
    let nodes = Nodes::start_bouncing(&address);
    nodes.route("client.test.example", &address); // for notices
    send(&nodes, "some", &["no1", "no2", "yes"]);
    nodes.wait_drained();
    let log = log(&nodes);
    for (who, status) in [("no1", "bounced"), ("no2", "bounced"), ("yes", "sent")] {
        let is_told = |line: &str| {
            line.contains(&format!("to=<{who}@test.example>")) && line.contains(&format!("status={status}"))
        };
        assert_eq!(log.lines().filter(|line| is_told(line)).count(), 1, "{who}: {log}");
    }
}

/// Strangers write to many who do not exist, and hosts end a session after so many mistakes: no reason for other mail to wait.
#[test]
fn a_hosts_error_limit_delays_no_other_message() {
    let refused = Mutex::new(std::collections::BTreeMap::new());
    let (address, heard) = host(PIPELINING, move |number, line| match line {
        _ if line.contains("no") && line.starts_with("RCPT") => {
            let mut refused = refused.lock().unwrap();
            let count: &mut usize = refused.entry(number).or_default();
            *count += 1;
            if *count < 4 { "550 5.1.1 nobody\r\n" } else { "421 4.7.0 too many errors\r\n!" }
        }
        _ => good(line),
    });
    let nodes = Nodes::start_with(|_, text| {
        text.replace(
            "probe_min = \"250ms\"\nprobe_max = \"500ms\"",
            "probe_min = \"30s\"\nprobe_max = \"60s\"",
        )
    });
    nodes.route("test.example", &address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    send(&nodes, "many", &["no1", "no2", "no3", "no4", "no5", "no6"]);
    wait_for("the refusals", || log(&nodes).contains("status=deferred (421"));
    send(&nodes, "other", &["r"]);
    wait_within("the other one", Duration::from_secs(15), || log(&nodes).contains("status=sent"));
    assert!(heard.lock().unwrap().iter().any(|line| line.ends_with(" .")));
}

/// What it says of those who are not there is no word on the others: they do not wait ever longer for that.
#[test]
fn a_hosts_error_limit_does_not_starve_later_recipients() {
    let refused = Mutex::new(std::collections::BTreeMap::new());
    let (address, _) = host("250 odd.example\r\n", move |number, line| match line {
        _ if line.starts_with("RCPT") => {
            let mut refused = refused.lock().unwrap();
            let count: &mut usize = refused.entry(number).or_default();
            *count += usize::from(line.contains("no"));
            match *count {
                ..=2 if line.contains("yes") => "250 2.1.5 ok\r\n",
                ..=2 => "550 5.1.1 nobody\r\n",
                _ => "421 4.7.0 too many errors\r\n!",
            }
        }
        _ => good(line),
    });
    let nodes = Nodes::start_with(|_, text| text.replace("retry_max = \"2s\"", "retry_max = \"1h\""));
    nodes.route("test.example", &address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    let all: Vec<String> = (0..12).map(|n| format!("no{n}")).chain(["yes".into()]).collect();
    send(&nodes, "many", &all.iter().map(String::as_str).collect::<Vec<_>>());
    wait_for("who is there", || log(&nodes).contains("status=sent"));
}

/// A route's host that wants to know who we are has said nothing of the mail: that waits until an operator has mended it.
#[test]
fn a_relay_host_that_wants_a_login_has_mail_wait() {
    let (address, _) = host("250 odd.example\r\n", |_, line| match line {
        _ if line.starts_with("MAIL") => "530 5.7.0 Authentication required\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    send(&nodes, "waits", &["r"]);
    wait_for("its answer", || log(&nodes).contains("status=deferred (530 5.7.0"));
    assert_eq!(nodes.queued(), Some(1));
    assert!(!log(&nodes).contains("status=bounced"));
}

/// Operators hear why mail waits now, though most of it was last put off for another reason.
#[test]
fn the_queue_shows_the_current_reason_for_a_wait() {
    let is_away = Arc::new(AtomicBool::new(false));
    let away = is_away.clone();
    let (address, _) = host("250 odd.example\r\n", move |_, line| match line {
        "" if away.load(Ordering::SeqCst) => "554 5.3.2 moved\r\n!",
        _ if line.starts_with("MAIL") && away.load(Ordering::SeqCst) => "421 4.3.2 bye\r\n!",
        _ if line.starts_with("RCPT") => "451 4.2.1 not yet\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    (0..4).for_each(|n| send(&nodes, &format!("m{n}"), &["r"]));
    let is_put_off = || log(&nodes).matches("status=deferred (451").count() >= 4;
    wait_for("all to be put off", is_put_off);
    is_away.store(true, Ordering::SeqCst);
    wait_for("the reason", || {
        let listed = String::from_utf8(nodes.ask(&["queue", "list", "--json"]).stdout).unwrap();
        let messages = listed.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let shown = messages.map(|m| nodes.ask(&["queue", "show", m["id"].as_str().unwrap()]).stdout);
        let shown: Vec<String> = shown.map(|out| String::from_utf8_lossy(&out).into_owned()).collect();
        shown.len() == 4
            && shown.iter().all(|text| text.contains("5.3.2 moved"))
            && shown.iter().any(|text| text.contains("before that: 451 4.2.1 not yet"))
    });
}

/// A host without room is looked for. Each of its messages would else wait for longer and longer.
#[test]
fn a_full_host_is_probed_and_not_tried_for_each_message() {
    let (address, heard) = host("250 odd.example\r\n", |_, line| match line {
        _ if line.starts_with("MAIL") => "452 4.3.1 no room\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_with(|_, text| {
        text.replace(
            "probe_min = \"250ms\"\nprobe_max = \"500ms\"",
            "probe_min = \"30s\"\nprobe_max = \"60s\"",
        )
    });
    nodes.route("test.example", &address);
    (0..20).for_each(|n| send(&nodes, &format!("m{n}"), &["r"]));
    std::thread::sleep(Duration::from_secs(5));
    let asked = heard.lock().unwrap().iter().filter(|line| line.contains(" MAIL")).count();
    assert!((1..=6).contains(&asked), "{asked} times");
}

/// Some say so of one sender: others do not wait ever longer for that.
#[test]
fn no_room_for_one_sender_delays_no_other() {
    others_go_through("451 4.3.2 try again later\r\n");
}

/// Nor do they where a host hangs up on one sender, without a word or with one.
#[test]
fn a_hangup_on_one_sender_delays_no_other() {
    others_go_through("!");
    others_go_through("421 4.7.0 not you\r\n!");
}

/// Mail of one sender waits, at whose MAIL a host says this; that of another one gets there all the same.
fn others_go_through(said: &'static str) {
    let (address, _) = host("250 odd.example\r\n", move |_, line| match line {
        _ if line.contains("FROM:<bad@") => said,
        _ => good(line),
    });
    let nodes = Nodes::start_with(|_, text| {
        text.replace(
            "probe_min = \"250ms\"\nprobe_max = \"500ms\"",
            "probe_min = \"1s\"\nprobe_max = \"60s\"",
        )
    });
    nodes.route("test.example", &address);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for n in 0..8 {
        let name = format!("bad{n}");
        let open = client.open_from("bad", &name, &["r"], &message(&name, 500)).unwrap();
        assert_eq!(client.finish(open).outcome, Outcome::Ok);
    }
    std::thread::sleep(Duration::from_secs(1));
    send(&nodes, "good", &["r"]);
    wait_within("the other one", Duration::from_secs(25), || log(&nodes).contains("status=sent"));
}

/// RFC 5321 §3.2: some know HELO alone.
#[test]
fn a_host_without_ehlo_is_greeted_with_helo() {
    let (address, heard) = host("500 5.5.1 what\r\n", |_, line| good(line));
    let nodes = Nodes::start_all(&address);
    send(&nodes, "old", &["r"]);
    nodes.wait_drained();
    let heard = heard.lock().unwrap();
    assert!(
        heard.iter().any(|line| line.contains("HELO ")) && !log(&nodes).contains("deferred"),
        "{heard:?}"
    );
}

/// Nodes whose mail is tried again after an hour, and that have this host for it; notices wait.
fn patient_nodes(address: &str) -> Nodes {
    let pauses = "retry_min = \"1h\"\nretry_max = \"1h\"";
    let nodes = Nodes::start_with(|_, text| text.replace("retry_min = \"1s\"\nretry_max = \"2s\"", pauses));
    nodes.route_bouncing("test.example", address);
    nodes.route("client.test.example", "127.0.0.1:1");
    nodes
}

/// RFC 5321 §4.5.4.1: that some are refused is no reason to try the others sooner.
#[test]
fn a_deferred_recipient_keeps_its_retry_time_when_others_fail() {
    let (address, heard) = host(PIPELINING, |_, line| match line {
        _ if line.contains("no@") => "550 5.1.1 nobody\r\n",
        _ if line.contains("later@") => "450 4.7.1 come again\r\n",
        _ => good(line),
    });
    let nodes = patient_nodes(&address);
    send(&nodes, "one", &["no", "later"]);
    wait_for("the refusal", || log(&nodes).contains("status=bounced"));
    // Once what became of it is known everywhere, and other mail is sent, its turn would have come.
    send(&nodes, "two", &["r"]);
    wait_for("other mail", || log(&nodes).contains("status=sent"));
    // Nor is a route of somebody else; its own was set a moment ago.
    std::thread::sleep(Duration::from_secs(2));
    nodes.route("other.example", &address);
    std::thread::sleep(Duration::from_secs(2));
    let tried = heard.lock().unwrap().iter().filter(|line| line.contains("later@")).count();
    assert_eq!(tried, 1, "{:?}", heard.lock().unwrap());
}

/// RFC 5321 §4.5.3.1.10: a host may take fewer recipients than there are. The others go as soon as it has taken those.
#[test]
fn a_host_that_takes_few_recipients_at_a_time_gets_all_at_once() {
    let taken = std::sync::atomic::AtomicUsize::new(0);
    let (address, _) = host(PIPELINING, move |_, line| match line {
        _ if line.starts_with("MAIL") => {
            taken.store(0, std::sync::atomic::Ordering::SeqCst);
            good(line)
        }
        _ if line.starts_with("RCPT") && taken.fetch_add(1, std::sync::atomic::Ordering::SeqCst) >= 2 => {
            "452 4.5.3 too many recipients\r\n"
        }
        _ => good(line),
    });
    let nodes = patient_nodes(&address);
    send(&nodes, "many", &["a", "b", "c", "d", "e"]);
    nodes.wait_drained();
}

/// RFC 3464 §2.3: by name, however many they are.
#[test]
fn a_sender_hears_of_each_recipient() {
    let (address, heard) = host(PIPELINING, |_, line| match line {
        _ if line.contains("no") && line.starts_with("RCPT") => "550 5.1.1 nobody\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_bouncing(&address);
    nodes.route("client.test.example", &address);
    let names: Vec<String> = (0..60).map(|n| format!("no{n}")).collect();
    send(&nodes, "many", &names.iter().map(String::as_str).collect::<Vec<_>>());
    let is_told = |name: &String| {
        let line = format!("Final-Recipient: rfc822; {name}@test.example");
        heard.lock().unwrap().iter().any(|heard| heard.ends_with(&line))
    };
    wait_for("word of each", || names.iter().all(is_told));
}

/// DATA goes along with MAIL and RCPT. Who takes nobody and still waits for a message gets an empty one (RFC 2920 §3.1), and the next on the same
/// connection.
#[test]
fn a_354_without_recipients_gets_an_empty_message() {
    let (address, heard) = host(PIPELINING, |_, line| match line {
        _ if line.contains("no@") => "550 5.1.1 nobody\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_bouncing(&address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    for n in 0..6 {
        send(&nodes, &format!("nobody{n}"), &["no"]);
        send(&nodes, &format!("somebody{n}"), &["r"]);
    }
    let told = |status: &str| log(&nodes).matches(status).count();
    wait_for("all", || told("status=sent") >= 6 && told("status=bounced") >= 6);
    let log = log(&nodes);
    assert!(
        !log.contains("to=<no@test.example>, relay=none") && !log.contains("status=deferred (4.5"),
        "{log}"
    );
    let heard = heard.lock().unwrap();
    assert!(heard.iter().filter(|line| line.ends_with(" .")).count() >= 12, "{heard:?}");
}

#[test]
fn a_host_that_takes_one_message_at_a_time_gets_all_at_once() {
    let (address, heard) = host(PIPELINING, |_, line| match line {
        "." => "250 2.0.0 taken\r\n!",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    let term = nodes.term();
    (0..20).for_each(|n| send(&nodes, &format!("one{n}"), &["r"]));
    nodes.wait_drained();
    let log = log(&nodes);
    assert!(!log.contains("status=deferred"), "{log}");
    let ends = heard.lock().unwrap().iter().filter(|line| line.ends_with(" .")).count();
    assert!(ends == 20 || ends > 20 && nodes.term() > term, "{ends}");
}

/// P1, P7: of who says more than it was asked, no later reply is taken for the answer to a later message.
#[test]
fn a_surplus_reply_counts_for_no_later_message() {
    let (address, heard) = host(PIPELINING, {
        let ends = std::sync::atomic::AtomicUsize::new(0);
        move |_, line| match line {
            // As filters do that take the rest of a message for commands. The other messages wait by then.
            "." if ends.fetch_add(1, std::sync::atomic::Ordering::SeqCst) == 0 => {
                std::thread::sleep(Duration::from_secs(2));
                "554 5.7.1 no\r\n500 what\r\n500 what\r\n"
            }
            _ => good(line),
        }
    });
    let one = "[delivery]\nmax_connections_per_destination = 1";
    let nodes = Nodes::start_with(|_, text| text.replace("[delivery]", one));
    nodes.route("test.example", &address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    (0..5).for_each(|n| send(&nodes, &format!("one{n}"), &["r"]));
    wait_for("the good ones", || log(&nodes).matches("status=sent").count() >= 4);
    // None, if another leader came meanwhile and sent it again.
    assert!(log(&nodes).matches("status=bounced").count() <= 1, "{:?}", heard.lock().unwrap());
}

/// Who refuses a message before its end is not sent the end, to which there might be no answer.
#[test]
fn a_refusal_before_the_final_dot_counts() {
    let (address, heard) = host(PIPELINING, |number, line| match line {
        "DATA" if number == 0 => "354 go\r\n554 5.7.1 not this one\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_bouncing(&address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    send(&nodes, "one", &["r"]);
    wait_for("the refusal", || log(&nodes).contains("status=bounced"));
    send(&nodes, "two", &["r"]);
    wait_for("the other one", || log(&nodes).contains("status=sent"));
    assert!(log(&nodes).contains("554 5.7.1 not this one"), "{}", log(&nodes));
    assert!(!heard.lock().unwrap().contains(&"0 .".to_string()));
}

/// By LMTP that is an answer for the first of them alone: the others were refused by nobody.
#[test]
fn an_early_lmtp_reply_counts_for_the_first_recipient_only() {
    let (address, _) = host(PIPELINING, |number, line| match line {
        "DATA" if number == 0 => "354 go\r\n552 5.2.2 over quota\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_bouncing(&address);
    nodes.set_route("test.example", &["--lmtp", "--to", &address]);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    send(&nodes, "both", &["full", "other"]);
    let is_told = |to: &str, what: &str| {
        log(&nodes)
            .lines()
            .any(|line| line.contains(&format!("to=<{to}@test.example>")) && line.contains(what))
    };
    wait_for("the refusal", || is_told("full", "status=bounced (552 5.2.2"));
    wait_for("the other one", || is_told("other", "status=sent"));
    assert!(!is_told("other", "status=bounced"));
}

/// It may hang up as it does so, while most of the message is on its way.
#[test]
fn a_refusal_with_a_hangup_during_data_counts() {
    let (address, _) = host(PIPELINING, |_, line| match line {
        "!" => "552 5.3.4 too big for me\r\n!",
        _ => good(line),
    });
    let nodes = patient_nodes(&address);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let line = format!("{}\r\n", "x".repeat(70));
    let text = format!("Subject: large\r\n\r\n{}!\r\n{}", line.repeat(2000), line.repeat(200_000));
    assert_eq!(client.transact("large", &["r"], text.as_bytes()).outcome, Outcome::Ok);
    wait_for("the refusal", || log(&nodes).contains("status="));
    assert!(log(&nodes).contains("status=bounced (552 5.3.4 too big for me"), "{}", log(&nodes));
}

/// Nobody is there whom a message without a sender could be for: the empty message would be one.
#[test]
fn no_data_follows_a_refused_sender() {
    let (address, heard) = host(PIPELINING, |number, line| match line {
        _ if number == 0 && line.starts_with("MAIL") => "451 4.7.1 later\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    send(&nodes, "one", &["r"]);
    nodes.wait_drained();
    assert!(!heard.lock().unwrap().contains(&"0 .".to_string()), "{:?}", heard.lock().unwrap());
}

/// Whatever was learned of a host since, such as other TLS, counts then.
#[test]
fn a_busy_connection_is_renewed() {
    let customer = Customer::start();
    let age = "[delivery]\nmax_connection_age = \"1s\"";
    let nodes = Nodes::start_with(|_, text| text.replace("[delivery]", age));
    nodes.route("test.example", customer.address());
    for n in 0..12 {
        send(&nodes, &format!("busy-{n}"), &["r"]);
        std::thread::sleep(Duration::from_millis(300));
    }
    nodes.wait_drained();
    assert!(customer.count() == 12 && (3..8).contains(&customer.connections()), "{}", customer.connections());
}

/// RFC 5321 §5.1: the next one is asked.
#[test]
fn a_host_without_a_greeting_is_skipped() {
    let (refuses, _) = host(PIPELINING, |_, _| "554 5.7.1 no service here\r\n!");
    let (busy, _) = host(PIPELINING, |_, _| "421 4.3.2 busy\r\n!");
    let (mute, _) = host(PIPELINING, |_, _| "");
    let (rude, _) = host("550 5.7.1 no\r\n", |_, line| match line {
        "" => "220 rude.example\r\n",
        _ => "550 5.7.1 no\r\n",
    });
    // Behind the end of a message it has twice as long as for other replies.
    let (address, heard) = host(PIPELINING, |_, line| {
        if line == "." {
            std::thread::sleep(Duration::from_secs(8));
        }
        good(line)
    });
    let nodes =
        Nodes::start_with(|_, text| text.replace("[delivery]", "[delivery]\nreply_timeout = \"12s\""));
    nodes.route("alone.example", &rude);
    nodes.route("test.example", &[refuses, busy, mute, rude, address].join(","));
    send(&nodes, "one", &["r"]);
    nodes.wait_drained();
    assert!(!log(&nodes).contains("status=deferred"), "{}", log(&nodes));
    assert_eq!(heard.lock().unwrap().iter().filter(|line| line.ends_with(" .")).count(), 1);
    send(&nodes, "two", &["r@alone.example"]);
    wait_for("the reason", || log(&nodes).contains("status=deferred (4.4.2"));
}

/// RFC 5321 §4.2.1: a word on the mail is one for all hosts of its destination, and one at the greeting is none.
#[test]
fn rejected_mail_is_not_offered_to_the_next_host() {
    let (strict, _) = host(PIPELINING, |_, line| match line {
        _ if line.starts_with("RCPT") => "550 5.1.1 nobody\r\n",
        _ => good(line),
    });
    let (next, heard) = host(PIPELINING, |_, line| good(line));
    let (refuses, _) = host(PIPELINING, |_, _| "554 5.7.1 no service here\r\n!");
    let nodes = Nodes::start_bouncing(&[strict, next].join(","));
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    send(&nodes, "one", &["r"]);
    wait_for("the refusal", || log(&nodes).contains("status=bounced"));
    assert!(heard.lock().unwrap().is_empty(), "{:?}", heard.lock().unwrap());
    nodes.route("test.example", &refuses);
    send(&nodes, "two", &["r"]);
    wait_for("it to wait", || log(&nodes).contains("status=deferred (4.4.2"));
}

/// RFC 5321 §5.1: nor does one keep the mail from the next that greets and then takes none, or says nothing more.
#[test]
fn a_host_that_greets_but_takes_no_mail_is_skipped() {
    let (busy, _) =
        host(PIPELINING, |_, line| if line.is_empty() { good(line) } else { "421 4.3.2 busy\r\n!" });
    let (gone, _) = host(PIPELINING, |_, line| if line.is_empty() { good(line) } else { "!" });
    let (full, _) = host(PIPELINING, |_, line| match line {
        _ if line.starts_with("MAIL") => "452 4.3.1 no room\r\n",
        _ => good(line),
    });
    let (address, _) = host(PIPELINING, |_, line| good(line));
    let nodes = Nodes::start_all(&address);
    for first in [busy, gone, full] {
        nodes.route("test.example", &[&*first, &address].join(","));
        send(&nodes, "one", &["r"]);
        nodes.wait_drained();
    }
}

/// P8: who refuses a message and hangs up is there. Its other mail does not wait as for somebody who is not.
#[test]
fn p8_a_refusal_with_a_hangup_delays_no_other_mail() {
    let (address, _) = host(PIPELINING, |number, line| match line {
        _ if number < 6 && line.starts_with("MAIL") => "550 5.7.1 not from you\r\n!",
        _ => good(line),
    });
    let pauses = "probe_min = \"4s\"\nprobe_max = \"60s\"";
    let nodes =
        Nodes::start_with(|_, text| text.replace("probe_min = \"250ms\"\nprobe_max = \"500ms\"", pauses));
    nodes.route("test.example", &address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    (0..7).for_each(|n| send(&nodes, &format!("one{n}"), &["r"]));
    wait_within("the last", Duration::from_secs(12), || log(&nodes).contains("status=sent"));
}

/// An idle connection ends in time, however much mail there is for others.
#[test]
fn an_idle_connection_is_closed() {
    let (address, heard) = host(PIPELINING, |_, line| good(line));
    // Their mail is tried again all the time.
    let (others, _) = host(PIPELINING, |_, line| match line {
        _ if line.starts_with("RCPT") => "450 4.7.1 come again\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_all(&address);
    nodes.route("busy.example", &others);
    (0..8).for_each(|n| send(&nodes, &format!("others{n}"), &["r@busy.example"]));
    send(&nodes, "first", &["r"]);
    let is_left = || heard.lock().unwrap().iter().any(|line| line.ends_with(" QUIT"));
    for n in 0..20 {
        send(&nodes, &format!("busy{n}"), &["r@busy.example"]);
        std::thread::sleep(Duration::from_millis(250));
    }
    assert!(is_left(), "{:?}", heard.lock().unwrap());
}

/// RFC 5321 §4.5.4.1: another leader is no reason to try what a host put off.
#[test]
fn a_retry_time_survives_a_change_of_leader() {
    let (address, heard) = host(PIPELINING, |_, line| match line {
        _ if line.contains("later@") => "450 4.7.1 come again\r\n",
        _ => good(line),
    });
    let pauses = "retry_min = \"10d\"\nretry_max = \"10d\"";
    let nodes = Nodes::start_with(|_, text| text.replace("retry_min = \"1s\"\nretry_max = \"2s\"", pauses));
    nodes.route("test.example", &address);
    send(&nodes, "one", &["later"]);
    wait_for("it to be put off", || log(&nodes).contains("status=deferred (450"));
    // That is committed a moment later.
    std::thread::sleep(Duration::from_secs(1));
    let leader = nodes.wait_leader();
    let moved = nodes.insist(&["cluster", "transfer", "--to", &(leader % 3 + 1).to_string()]);
    assert!(moved.status.success(), "{moved:?}");
    send(&nodes, "two", &["r"]);
    wait_for("other mail", || log(&nodes).contains("status=sent"));
    let tried = heard.lock().unwrap().iter().filter(|line| line.contains("later@")).count();
    assert_eq!(tried, 1, "{:?}", heard.lock().unwrap());
}

/// A message that came in chunks may end anywhere. Where there is only DATA it gets the line end that it lacks, and its end is one.
#[test]
fn a_message_without_an_end_of_line_has_an_end() {
    let (address, heard) = host(PIPELINING, |_, line| good(line));
    let nodes = Nodes::start_all(&address);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for line in ["MAIL FROM:<a@b.example>", "RCPT TO:<r@test.example>"] {
        assert!(client.say(&format!("{line}\r\n")).unwrap() < 400);
    }
    assert_eq!(client.say("BDAT 18 LAST\r\nSubject: x\r\n\r\n.end").unwrap(), 250);
    nodes.wait_drained();
    let heard = heard.lock().unwrap();
    assert!(heard.windows(2).any(|two| two == ["0 ..end", "0 ."]), "{heard:?}");
}

/// Who takes recipients and then no message has refused it for all of them, and is not sent it.
#[test]
fn a_refused_data_command_fails_all_recipients() {
    let (address, heard) = host(PIPELINING, |_, line| match line {
        "DATA" => "554 5.7.1 no\r\n",
        _ => good(line),
    });
    let nodes = Nodes::start_bouncing(&address);
    nodes.route("client.test.example", "127.0.0.1:1"); // notices wait
    send(&nodes, "one", &["r", "s"]);
    wait_for("the refusals", || log(&nodes).matches("status=bounced").count() == 2);
    let heard = heard.lock().unwrap();
    assert!(!heard.iter().any(|line| line.contains("Subject:")), "{heard:?}");
}

/// RFC 5321 §4.1.1.10: who has answered all is not left without a word.
#[test]
fn a_host_that_gets_no_mail_is_told_goodbye() {
    let (address, heard) = host(PIPELINING, |_, line| good(line));
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.set_route("test.example", &["--to", &address, "--tls", "require"]);
    send(&nodes, "secret", &["r"]);
    wait_for("the last word", || heard.lock().unwrap().contains(&"0 QUIT".to_string()));
    wait_for("the reason", || log(&nodes).contains("TLS is required"));
}

/// RFC 6152 would have it bounced; mail that must not be lost does not die of this.
#[test]
fn eight_bits_go_as_they_are_to_who_does_not_offer_to_take_them() {
    let (address, heard) = host(PIPELINING, |_, line| good(line));
    let nodes = Nodes::start_all(&address);
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    for line in ["MAIL FROM:<a@b.example> BODY=8BITMIME", "RCPT TO:<r@test.example>", "DATA"] {
        assert!(client.say(&format!("{line}\r\n")).unwrap() < 400);
    }
    assert_eq!(client.say("Subject: gr\u{fc}n\r\n\r\ngr\u{fc}n\r\n.\r\n").unwrap(), 250);
    nodes.wait_drained();
    let heard = heard.lock().unwrap();
    assert!(
        heard.contains(&"0 gr\u{fc}n".into()) && !heard.iter().any(|line| line.contains("BODY=")),
        "{heard:?}"
    );
}

/// A route that leads back to us by whatever way makes no mail go in circles.
#[test]
fn a_relay_knows_itself() {
    let nodes = Nodes::start_all("127.0.0.1:1");
    nodes.route("test.example", &nodes.smtp(2));
    send(&nodes, "circle", &["r"]);
    wait_for("the reason", || log(&nodes).contains("4.4.6"));
    let log = log(&nodes);
    assert!(log.contains("is this relay itself") && log.matches("index=").count() == 1, "{log}");
}
