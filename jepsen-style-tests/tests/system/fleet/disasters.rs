//! What befalls datacenters: links and keepers fail, a datacenter burns, is cut off, or returns.

use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent};
use jepsen_style_tests::checkers::verdict::{self, Answer};
use jepsen_style_tests::checkers::{judge, report};
use jepsen_style_tests::fleet::trial::{self, Trial};
use jepsen_style_tests::fleet::{Fleet, Setup, nemesis};
use jepsen_style_tests::machines::hosts;
use jepsen_style_tests::random::suite_seed;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::tools::{root, wait_for};

const NAMES: [&str; 3] = ["ams", "fra", "mad"];
/// Messages a second. Other tests run beside these, and each fault also meets mail of its own.
const RATE: u64 = 6;

/// Nemeses, each with the datacenter that it strikes.
type Faults = &'static [(&'static str, &'static str)];

const KEEPER_FAILS: Faults = &[
    ("cut-link", "ams"),
    ("freeze-datacenter", "fra"),
    ("fill-datacenter", "mad"),
    ("kill-a-leader", "ams"),
    ("drain", "fra"),
];
const DISKS_ARE_LOST: Faults = &[("burn", "ams"), ("return-empty", "mad")];
const RETURNS_WHOLE: Faults =
    &[("kill-datacenter", "mad"), ("lose-datacenter", "fra"), ("isolate-datacenter", "ams")];
/// After [`RETURNS_WHOLE`], fra is the primary.
const RETURNS_OLDER: Faults = &[("restore", "fra"), ("recover", "mad")];

#[test]
fn each_nemesis_strikes_in_a_test() {
    let faults = [KEEPER_FAILS, DISKS_ARE_LOST, RETURNS_WHOLE, RETURNS_OLDER].concat();
    for nemesis in nemesis::ALL {
        assert!(faults.iter().any(|(name, _)| *name == nemesis.name), "add {} to a list", nemesis.name);
    }
}

fn survive(lists: [Faults; 2]) {
    let faults = lists.into_iter().flatten().map(|(name, victim)| (nemesis::named(name).unwrap(), *victim));
    survive_in(Fleet::start(&NAMES), faults);
}

/// Lets each nemesis strike its datacenter under load, and judges all nodes.
fn survive_in(fleet: Fleet, faults: impl Iterator<Item = (nemesis::Nemesis, &'static str)>) {
    let mut trial = Trial::start(fleet, RATE, suite_seed());
    let mut names = Vec::new();
    for (nemesis, victim) in faults {
        assert!(trial.inflict(&nemesis, victim), "the fleet is unwell after {}", nemesis.name);
        names.push(nemesis.name.to_string());
    }
    let judgement = verdict::judge(&trial.finish(), &names);
    println!("{}", report::summary(&judgement));
    let unmet = Vec::from_iter(judgement.conditions.iter().filter(|condition| !condition.is_met));
    let offences = &judgement.offences[..judgement.offences.len().min(20)];
    assert!(judgement.answer == Answer::Valid, "{offences:#?} {unmet:#?}");
}

#[test]
fn p1_p5_keepers_fail_unnoticed_and_datacenters_burn_under_load() {
    survive([KEEPER_FAILS, DISKS_ARE_LOST]);
}

#[test]
fn p1_p4_datacenters_return_whole_or_older_and_lose_and_repeat_nothing() {
    survive([RETURNS_WHOLE, RETURNS_OLDER]);
}

#[test]
fn p1_a_datacenter_goes_dark_or_loses_its_port_25_under_load() {
    if root().is_none() || !hosts::are_own() {
        return;
    }
    let fleet = Fleet::start_with(super::steering_world::apart());
    assert!(trial::NAMES.iter().all(|name| fleet.becomes_listed(name)));
    survive_in(fleet, nemesis::PUBLIC.into_iter().zip(trial::NAMES.into_iter().cycle()));
}

fn accepted(fleet: &Fleet, at: &str, name: &str, recipients: &[&str], bytes: usize) -> Sent {
    let sent = fleet.send(at, name, recipients, bytes);
    assert_eq!(sent.outcome, Outcome::Ok, "{name}");
    sent
}

/// The `copies` of a message's `durable` line.
fn copies_of(fleet: &Fleet, at: &str, sent: &Sent) -> String {
    let start = format!("{}: durable, ", sent.id.as_deref().unwrap());
    fleet.wait_log(at, &start);
    let log = fleet.maillog(at);
    let line = log.lines().find(|line| line.contains(&start)).unwrap();
    line.split(", ").find_map(|field| field.strip_prefix("copies=")).unwrap().into()
}

fn wait_reply(fleet: &Fleet, at: &str, code: u16) {
    wait_for(&format!("{at} to say {code}"), || {
        (1..=3).all(|id| fleet.recipient_reply(at, id, "ann@test.example") == Some(code))
    });
}

#[test]
fn p1_an_heir_keeps_holds_and_sends_the_notices_of_a_burnt_datacenter() {
    let customer = Customer::start();
    let senders = Customer::start();
    senders.set_down(true);
    let mut fleet = Fleet::start(&NAMES);
    fleet.route("test.example", customer.address());
    fleet.route("client.test.example", senders.address());
    // One notice waits when the datacenter burns; the heir must write the other.
    let mut history = vec![accepted(&fleet, "fra", "early", &["ann", "bounce1"], 2_000)];
    fleet.wait_log("fra", "status=bounced");
    fleet.wait_log("fra", "status=sent");
    customer.set_down(true);
    let held = accepted(&fleet, "fra", "held", &["ann"], 2_000);
    fleet.run("fra", &format!("queue hold {} --yes", held.id.as_deref().unwrap()));
    history.push(accepted(&fleet, "fra", "late", &["bob", "bounce2"], 2_000));
    history.push(accepted(&fleet, "fra", "large", &["bob"], 10 << 20));
    fleet.burn("fra");
    customer.set_down(false);
    senders.set_down(false);
    fleet.take_over("ams", "fra");
    fleet.wait_status("mad", "mad", |heir| heir["waiting"] == 1);
    let mut told = Vec::from_iter(senders.taken().into_iter().map(|notice| notice.recipient));
    told.sort();
    assert_eq!(told, ["early", "late"]);
    assert!(customer.taken().iter().all(|taken| taken.name.as_deref() != Some("held")));
    fleet.wait_log("mad", &format!("{}: adopted, from=fra", held.id.as_deref().unwrap()));
    // Exit status 3 would name the burnt keeper.
    fleet.ask("mad", &format!("queue release {} --yes", held.id.as_deref().unwrap()));
    fleet.wait_drained();
    history.push(held);
    let verdict = judge(&history, &customer.taken());
    assert_eq!(verdict.lost, ["early/bounce1", "late/bounce2"]);
    assert_eq!((verdict.extra_copies(), verdict.altered, verdict.unexpected), (0, vec![], vec![]));
}

#[test]
fn p6_a_datacenter_without_keepers_refuses_then_stands_alone_and_copies_later() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut fleet = Fleet::start(&NAMES);
    fleet.route("test.example", customer.address());
    fleet.run("ams", "fleet set --alone-after 12s");
    let mut history = vec![accepted(&fleet, "fra", "shared", &["ann"], 2_000)];
    assert_ne!(copies_of(&fleet, "fra", &history[0]), "none");

    fleet.isolate("fra");
    wait_reply(&fleet, "fra", 451);
    wait_reply(&fleet, "fra", 250);
    history.push(accepted(&fleet, "fra", "alone", &["ann"], 400_000));
    assert_eq!(copies_of(&fleet, "fra", &history[1]), "none");
    assert!(!fleet.ask("fra", "fleet status --check").status.success());
    fleet.mend();
    fleet.wait_well();
    ["ams", "mad"].iter().for_each(|keeper| fleet.wait_status(keeper, keeper, |own| own["copies"] == 2));

    // Both keepers are gone: new mail flows, and shared mail waits for the operator.
    history.push(accepted(&fleet, "ams", "elsewhere", &["ann"], 2_000));
    fleet.wait_status("fra", "fra", |own| own["copies"] == 1);
    ["ams", "mad"].iter().for_each(|keeper| fleet.burn(keeper));
    wait_reply(&fleet, "fra", 451);
    wait_reply(&fleet, "fra", 250);
    customer.set_down(false);
    history.push(accepted(&fleet, "fra", "new", &["ann"], 2_000));
    wait_for("the new message", || customer.count() > 0);
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(Vec::from_iter(customer.taken().into_iter().filter_map(|taken| taken.name)), ["new"]);
    assert!(!fleet.ask("fra", "fleet take-over ams --yes").status.success(), "no witness has agreed");
    ["ams", "mad"]
        .iter()
        .for_each(|lost| drop(fleet.run("fra", &format!("fleet take-over {lost} --force --yes"))));
    fleet.wait_drained();
    let verdict = judge(&history, &customer.taken());
    verdict.assert_good();
    assert_eq!(verdict.extra_copies(), 0);
}

#[test]
fn p6_a_datacenter_that_may_never_stand_alone_keeps_refusing() {
    let customer = Customer::start();
    let fleet = Fleet::start(&NAMES[..2]);
    fleet.route("test.example", customer.address());
    fleet.run("ams", "fleet set --alone-after 6s");
    fleet.run("ams", "fleet set --alone-after never");
    fleet.isolate("fra");
    wait_reply(&fleet, "ams", 451);
    for attempt in 0..12 {
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!(fleet.send("ams", &format!("try{attempt}"), &["ann"], 500).outcome, Outcome::Fail(451));
    }
    fleet.mend();
    wait_reply(&fleet, "ams", 250);
    let history = [accepted(&fleet, "ams", "again", &["ann"], 500)];
    assert_eq!(copies_of(&fleet, "ams", &history[0]), "fra");
    fleet.wait_drained();
    judge(&history, &customer.taken()).assert_good();
}

/// Its 18 nodes fill two cores, and a spared cluster must answer in time.
mod alone {
    use super::*;

    #[test]
    fn p1_two_cells_lose_a_datacenter_the_first_cell_and_the_second_under_load() {
        let fleet = Fleet::start_with(Setup::of_cells(&NAMES, 2).without_relays());
        survive_in(fleet, nemesis::OF_CELLS.into_iter().map(|nemesis| (nemesis, "ams")));
    }
}
