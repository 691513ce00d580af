//! P1 of a cluster whose nodes all get other addresses while it is stopped.

use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, free_base_port};
use jepsen_style_tests::run::sender::{Client, message};

#[test]
fn p1_nodes_find_each_other_at_the_addresses_in_their_files() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = Nodes::prepare_at(free_base_port(), |_, text| text);
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    nodes.route("test.example", customer.address());
    let sent = Client::connect(1, &nodes.smtp(1)).unwrap().transact("m", &["r"], &message("m", 2_000));
    let before = nodes.status().unwrap();
    let moved = |id: u64, key: &str| {
        let old = before["nodes"][id as usize - 1][key].as_str().unwrap();
        (old, old.replace("127.0.0.1", "127.0.0.2"))
    };
    for id in 1..=3 {
        nodes.stop(id);
    }
    for id in 1..=3 {
        let text = std::fs::read_to_string(nodes.config(id)).unwrap();
        let all = (1..=3).flat_map(|id| ["address", "admin"].map(|key| moved(id, key)));
        std::fs::write(nodes.config(id), all.fold(text, |text, (old, new)| text.replace(old, &new))).unwrap();
        nodes.start(id);
    }
    customer.set_down(false);
    nodes.wait_drained();
    judge(&[sent], &customer.taken()).assert_good();

    let doctor = nodes.ask(&["doctor"]);
    let said = String::from_utf8_lossy(&doctor.stdout);
    assert!(said.contains("peers") && !said.contains("is in use") && !said.contains("refused"), "{said}");

    // The advice in the nodes' warning.
    for id in 1..=3 {
        let (_, address) = moved(id, "address");
        let output = nodes.insist(&["cluster", "update", &id.to_string(), "--address", &address]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let after = nodes.wait_healthy();
    (1..=3).for_each(|id| assert_eq!(after["nodes"][id as usize - 1]["admin"], moved(id, "admin").1));
}
