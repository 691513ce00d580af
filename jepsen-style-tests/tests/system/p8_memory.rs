//! P8: messages in flight share a bounded memory. Who finds none waits for it, and nobody waits for what only he could give back.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{free_port, ready, wait_for};

/// A line of `/proc/PID/status`, in KiB.
fn kib(pid: u32, what: &str) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find(|l| l.starts_with(what)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

/// Clients that have sent these octets of a message each, all at once or after such pauses, and no end of it; and by how many KiB the first node has grown
/// meanwhile.
fn unfinished(nodes: &Nodes, octets: &[u8], pause: Duration) -> (Vec<Client>, usize) {
    const CLIENTS: usize = 150;
    let mut clients: Vec<Client> =
        (0..CLIENTS).map(|_| Client::connect(1, &nodes.smtp(1)).unwrap()).collect();
    let pid = nodes.pid(1).unwrap();
    let before = kib(pid, "VmRSS:");
    for client in &mut clients {
        for line in ["MAIL FROM:<a@b.example>\r\n", "RCPT TO:<r@test.example>\r\n", "DATA\r\n"] {
            assert!(client.say(line).unwrap() < 400);
        }
    }
    std::thread::scope(|scope| {
        for client in &mut clients {
            scope.spawn(move || drop(client.send(octets)));
            std::thread::sleep(pause);
        }
    });
    std::thread::sleep(Duration::from_secs(1));
    (clients, kib(pid, "VmHWM:").saturating_sub(before))
}

/// Clients that send most of a message and then wait hold no more of the node's memory than the setting says, however many they
/// are; and when they are gone it is free again.
#[test]
fn p8_unfinished_messages_stay_within_their_memory() {
    let customer = Customer::start();
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nreceive_memory = \"4MiB\""));
    nodes.route("test.example", customer.address());
    // Less than a piece each, so that none of it is replicated and let go of: 36 MiB in all.
    let (clients, grown) = unfinished(&nodes, &message("unfinished", 250_000), Duration::ZERO);
    assert!(grown < 20 << 10, "{grown} KiB more than before, with receive_memory = 4MiB");
    drop(clients);
    // A session that waits for room looks at its client again after 10 s at the most.
    let gone = Instant::now();
    wait_for("room", || {
        let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
        client.transact("next", &["r"], &message("next", 3_000_000)).outcome == Outcome::Ok
    });
    assert!(gone.elapsed() < Duration::from_secs(20), "room came after {:?}", gone.elapsed());
    nodes.wait_drained();
}

/// What a message held that is refused counts no more, and so is not kept until its client has sent the rest.
#[test]
fn p8_refused_messages_hold_no_memory() {
    let nodes = Nodes::start_with(|_, text| {
        text.replace("[smtp]", "[smtp]\nreceive_memory = \"4MiB\"\nmax_message_bytes = \"240000\"")
    });
    nodes.route("test.example", "127.0.0.1:1");
    // One after the other: together they would wait for memory, and none would come so far.
    let (_clients, grown) = unfinished(&nodes, &message("refused", 250_000), Duration::from_millis(20));
    assert!(grown < 20 << 10, "{grown} KiB more than before, with receive_memory = 4MiB");
}

/// What the others have is acknowledged before the leader's own disk has it. What waits for that disk has a bound; beyond it mail comes no faster than
/// it is written, and soon another node leads.
#[test]
fn p8_a_leader_with_a_slow_disk_holds_little_and_leads_no_more() {
    // The first to lead; with such a disk it would hardly be elected later.
    const SLOW: u64 = 1;
    let nodes = Nodes::start_with(|id, text| {
        let delay = if id == SLOW { "sync_delay = \"500ms\"" } else { "" };
        let text = text.replace("[storage]", &format!("[storage]\n{delay}"));
        text.replace("[smtp]", "[smtp]\nreceive_memory = \"4MiB\"")
    });
    nodes.route("test.example", "127.0.0.1:1");
    assert_eq!(nodes.wait_leader(), SLOW);
    // It learns of that late itself: what waits for its disk comes first.
    let another_leads = || [2, 3].iter().any(|id| nodes.stderr(*id).contains("delivering term="));
    let pid = nodes.pid(SLOW).unwrap();
    let before = kib(pid, "VmRSS:");
    let is_over = AtomicBool::new(false);
    let taken: usize = std::thread::scope(|scope| {
        let senders: Vec<_> = (0..6)
            .map(|n| {
                let address = nodes.smtp(2 + n % 2);
                let is_over = &is_over;
                scope.spawn(move || {
                    let mut client = Client::connect(1, &address).unwrap();
                    let mut taken = 0;
                    while !is_over.load(Ordering::SeqCst) {
                        let name = format!("slow{n}-{taken}");
                        let sent = client.transact(&name, &["r"], &message(&name, 3_000_000));
                        taken += usize::from(sent.outcome == Outcome::Ok);
                    }
                    taken
                })
            })
            .collect();
        let began = Instant::now();
        while !another_leads() && began.elapsed() < Duration::from_secs(60) {
            std::thread::sleep(Duration::from_millis(200));
        }
        is_over.store(true, Ordering::SeqCst);
        eprintln!("{:?} until another one led", began.elapsed());
        senders.into_iter().map(|sender| sender.join().unwrap()).sum()
    });
    let grown = kib(pid, "VmHWM:").saturating_sub(before);
    eprintln!("{taken} messages of 3 MB taken, {grown} KiB more than before");
    assert!(another_leads(), "the others are faster");
    assert!(grown < 120 << 10, "{grown} KiB more than before");
}

/// What a client has sent is on its way to a leader that hangs, and takes memory for as long, though the client is gone.
#[test]
fn p8_who_hangs_up_makes_no_room_for_the_next() {
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nreceive_memory = \"4MiB\""));
    nodes.route("test.example", "127.0.0.1:1");
    let leader = nodes.wait_leader();
    let own = if leader == 1 { 2 } else { 1 };
    let mut clients: Vec<Client> = (0..60).map(|_| Client::connect(own, &nodes.smtp(own)).unwrap()).collect();
    for client in &mut clients {
        for line in ["MAIL FROM:<a@b.example>\r\n", "RCPT TO:<r@test.example>\r\n", "DATA\r\n"] {
            assert!(client.say(line).unwrap() < 400);
        }
    }
    let pid = nodes.pid(own).unwrap();
    let before = kib(pid, "VmRSS:");
    nodes.pause(leader, true);
    let octets = message("gone", 1_300_000);
    let gone: Vec<_> = clients
        .into_iter()
        .map(|mut client| {
            let octets = octets.clone();
            std::thread::spawn(move || drop(client.send(&octets)))
        })
        .collect();
    std::thread::sleep(Duration::from_secs(3));
    let grown = kib(pid, "VmHWM:").saturating_sub(before);
    nodes.pause(leader, false);
    gone.into_iter().for_each(|client| client.join().unwrap());
    assert!(grown < 20 << 10, "{grown} KiB more than before, with receive_memory = 4MiB");
}

/// Each message takes memory of all nodes while it waits, however small it is. Beyond a bound no more come in, and they do again when some have gone.
#[test]
fn p8_a_full_queue_takes_no_more() {
    let customer = Customer::start();
    let health: Vec<String> = (0..3).map(|_| format!("127.0.0.1:{}", free_port())).collect();
    let own = format!("127.0.0.1:{}", free_port());
    let nodes = Nodes::start_with(|id, text| {
        let text = text.replace("[queue]\n", "[queue]\nmessages_max = 8\n");
        let text = text.replace("[smtp]", &format!("[smtp]\nhealth = \"{}\"", health[id as usize - 1]));
        let listener = format!("address = \"{own}\"\nrelay_networks = [\"127.0.0.0/8\"]\n");
        if id == 1 { format!("{text}\n[[smtp.listener]]\nname = \"own\"\n{listener}") } else { text }
    });
    nodes.route("test.example", "127.0.0.1:1");
    let send_to = |address: &str, name: &str| {
        let mut client = Client::connect(1, address).unwrap();
        client.transact(name, &["r"], &message(name, 500)).outcome
    };
    let send = |name: &str| send_to(&nodes.smtp(1), name);
    // The last eighth is for others than strangers.
    (0..7).for_each(|n| assert_eq!(send(&format!("waits{n}")), Outcome::Ok));
    wait_for("the bound for strangers", || send("more") == Outcome::Fail(452));
    assert_eq!(send_to(&own, "own"), Outcome::Ok);
    wait_for("the bound to count", || send_to(&own, "last") == Outcome::Fail(452));
    // Only the leader counts them, and load balancers hear of it from each node.
    let all_say = |code: &str| health.iter().all(|address| ready(address).starts_with(code));
    wait_for("load balancers to hear of it", || all_say("HTTP/1.1 503 "));
    nodes.route("test.example", customer.address());
    nodes.wait_drained();
    wait_for("load balancers to hear of room", || all_say("HTTP/1.1 200 "));
    wait_for("room", || send("again") == Outcome::Ok);
}
