//! The short test of a fleet, for every run: mail is in two datacenters at its 250, and leaves both.

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::fleet::Fleet;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{files_contain, wait_for};

/// Counts the nodes of a datacenter whose files hold `text`.
fn holders(fleet: &Fleet, name: &str, text: &str) -> usize {
    (1..=3).filter(|id| files_contain(&fleet.nodes(name).data(*id), text.as_bytes())).count()
}

#[test]
fn p1_p3_mail_is_in_both_datacenters_at_its_250_and_is_erased_in_both() {
    let customer = Customer::start();
    customer.set_down(true);
    let fleet = Fleet::start(&["ams", "fra"]);
    fleet.route("test.example", customer.address());
    let mut history = Vec::new();
    for (home, keeper, name, bytes, late_line) in
        [("ams", "fra", "small", 2_000, 30), ("fra", "ams", "pieces", 700_000, 12_000)]
    {
        let sent = fleet.send(home, name, &["ann", "bob"], bytes);
        // The frozen keeper cannot catch up while its files are searched.
        fleet.freeze(keeper, true);
        assert_eq!(sent.outcome, Outcome::Ok, "{name}");
        let holding = holders(&fleet, keeper, &format!("canary-{name}-line-{late_line:06}"));
        fleet.freeze(keeper, false);
        assert!(holding >= 2, "{holding} nodes of {keeper} had {name} at its 250");
        fleet.wait_log(home, &format!("copies={keeper}"));
        fleet.wait_well();
        history.push(sent);
    }
    customer.set_down(false);
    fleet.wait_drained();
    let verdict = judge(&history, &customer.taken());
    verdict.assert_good();
    assert_eq!(verdict.extra_copies(), 0);
    wait_for("all six nodes to erase both", || {
        ["ams", "fra"].iter().all(|name| holders(&fleet, name, ".canary-") == 0)
    });
}
