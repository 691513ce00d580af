//! The greylist of a fleet: a sender that was deferred in one datacenter may retry in another.

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use jepsen_style_tests::fleet::{Fleet, Setup};
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::sender::Client;
use jepsen_style_tests::tools::{free_port, wait_for};

const DELAY: Duration = Duration::from_secs(4);

/// Returns the address at which a node takes XCLIENT.
fn door(name: &str, id: u64, port: u16) -> String {
    format!("127.0.{}.{id}:{port}", if name == "ams" { 1 } else { 2 })
}

/// Clients from many networks.
struct Strangers {
    port: u16,
    count: Cell<u32>,
}

impl Strangers {
    fn number(&self) -> u32 {
        self.count.replace(self.count.get() + 1)
    }

    /// Returns an address in a network that no node has seen.
    fn fresh(&self) -> String {
        let number = self.number();
        format!("10.{}.{}.1", number / 256, number % 256)
    }

    /// Returns a node's reply to RCPT, or its refusal of MAIL.
    fn reply(&self, (name, id): (&str, u64), client: &str, sender: &str) -> u16 {
        let mut session = Client::connect(id, &door(name, id, self.port)).unwrap();
        assert_eq!(session.say(&format!("XCLIENT ADDR={client}\r\n")).unwrap(), 220);
        assert_eq!(session.say("EHLO client.test.example\r\n").unwrap(), 250);
        match session.say(&format!("MAIL FROM:<{sender}@client.test.example>\r\n")).unwrap() {
            250 => session.say("RCPT TO:<ann@test.example>\r\n").unwrap(),
            code => code,
        }
    }

    /// Waits until a client that `first` has deferred is taken at its only attempt at `second`, and
    /// returns it. Some retry too early, and none of those may be taken.
    fn wait_retry_taken(&self, first: (&str, u64), second: (&str, u64)) -> String {
        let mut early = VecDeque::new();
        let mut patient = VecDeque::new();
        let mut taken = None;
        wait_for(&format!("{second:?} to take a client of {first:?}"), || {
            for waiting in [&mut early, &mut patient] {
                let began = Instant::now();
                let client = self.fresh();
                assert_eq!(self.reply(first, &client, "a"), 450);
                waiting.push_back((began, client));
            }
            if let Some((began, client)) = take_older(&mut early, DELAY / 4) {
                let code = self.reply(second, &client, "a");
                assert!(code == 450 || began.elapsed() > DELAY * 3 / 4, "an early retry got {code}");
            }
            let retrying = take_older(&mut patient, DELAY * 5 / 4).map(|(_, client)| client);
            taken = retrying.filter(|client| self.reply(second, client, "a") == 250);
            taken.is_some()
        });
        taken.unwrap()
    }
}

fn take_older(waiting: &mut VecDeque<(Instant, String)>, age: Duration) -> Option<(Instant, String)> {
    waiting.front().filter(|(began, _)| began.elapsed() >= age)?;
    waiting.pop_front()
}

#[test]
fn a_sender_that_retries_in_another_datacenter_is_taken() {
    let customer = Customer::start();
    let port = free_port();
    let fleet = Fleet::start_with(Setup::new(&["ams", "fra"]).with_edit(move |name, id, text| {
        let door = door(name, id, port);
        let listener = format!(
            "\n[[smtp.listener]]\nname = \"filter\"\naddress = \"{door}\"\nxclient_from = [\"127.0.0.1\"]\n"
        );
        text.replace("[smtp]\n", &format!("[smtp]\ngreylist_delay = \"{}s\"\n", DELAY.as_secs())) + &listener
    }));
    fleet.run("ams", "fleet set --alone-after 6s");
    fleet.run("ams", &format!("route set test.example --greylist --to {}", customer.address()));
    let strangers = Strangers { port, count: Cell::new(0) };
    let all_nodes = || ["ams", "fra"].into_iter().flat_map(|name| (1..=3).map(move |id| (name, id)));
    wait_for("all nodes to greylist", || {
        all_nodes().all(|node| strangers.reply(node, &strangers.fresh(), "a") == 450)
    });

    // Both directions count, because the time of an added cluster is minutes ahead.
    for (first, second) in [(("ams", 1), ("fra", 2)), (("fra", 3), ("ams", 2))] {
        let client = strangers.wait_retry_taken(first, second);
        // Each sender is new, so no node can learn the network from these attempts.
        wait_for("all nodes to know the network", || {
            all_nodes().all(|node| strangers.reply(node, &client, &format!("s{}", strangers.number())) == 250)
        });
    }

    // A silent datacenter does not hold up the other's own greylist.
    fleet.freeze("fra", true);
    let stands_alone = |id| fleet.nodes("ams").stderr(id).contains("fleet: standing alone");
    wait_for("ams to stand alone", || {
        (1..=3).any(stands_alone)
            && (1..=3).all(|id| strangers.reply(("ams", id), &strangers.fresh(), "a") == 450)
    });
    strangers.wait_retry_taken(("ams", 1), ("ams", 3));
}
