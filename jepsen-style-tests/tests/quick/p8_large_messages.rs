//! P8: large messages that arrive together share a bounded memory.

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};

#[test]
fn p8_large_messages_share_little_memory() {
    let customer = Customer::start();
    let nodes = Nodes::start_with(|_, text| text.replace("[smtp]", "[smtp]\nreceive_memory = \"4MiB\""));
    nodes.route("test.example", customer.address());
    // Together they want far more: each holds up to six pieces of 256 KiB.
    let senders: Vec<_> = (0..12)
        .map(|n| {
            let address = nodes.smtp(1);
            std::thread::spawn(move || {
                let name = format!("large{n:02}");
                let mut client = Client::connect(1, &address).unwrap();
                client.transact(&name, &["r"], &message(&name, 3_000_000))
            })
        })
        .collect();
    let history: Vec<_> = senders.into_iter().map(|sender| sender.join().unwrap()).collect();
    for sent in &history {
        std::assert_matches!(
            sent.outcome,
            Outcome::Ok | Outcome::Fail(452),
            "{}: {:?}",
            sent.name,
            sent.outcome
        );
    }
    let taken = history.iter().filter(|sent| sent.outcome == Outcome::Ok).count();
    assert!(taken >= 10, "{taken} of 12 were taken");
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
}
