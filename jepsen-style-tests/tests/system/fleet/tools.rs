//! The queue commands, `trace`, receipts and `audit` against a fleet: whole, cut in two, and burnt.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use jepsen_style_tests::fleet::Fleet;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::tools::{PATIENCE, wait_for};
use serde_json::{Value, json};

/// Runs commands in the fleet's scratch directory, without `--config` unless they name one.
pub(super) struct Operator {
    dir: PathBuf,
    /// The value of `HOLDFAST_FLEET`.
    variable: &'static str,
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into()
}

impl Operator {
    pub(super) fn of(fleet: &Fleet) -> Operator {
        Operator { dir: fleet.scratch().into(), variable: "fleet" }
    }

    fn ask(&self, words: &str) -> Output {
        let mut command = Command::new(binary());
        command.args(words.split(' ')).current_dir(&self.dir).stdin(Stdio::null());
        command.env("HOLDFAST_FLEET", self.variable).env("XDG_STATE_HOME", &self.dir).output().unwrap()
    }

    /// Runs a command that must exit with `status` and say `part`. Returns all that it said.
    #[track_caller]
    pub(super) fn expect(&self, words: &str, status: i32, part: &str) -> String {
        let output = self.ask(words);
        println!("$ holdfast {words}\n{}", said(&output));
        assert!(
            output.status.code() == Some(status) && said(&output).contains(part),
            "{words}: {}, not {status} and `{part}`",
            output.status
        );
        said(&output)
    }

    /// Repeats a command until it says `part`.
    #[track_caller]
    pub(super) fn wait(&self, words: &str, part: &str) {
        let began = Instant::now();
        loop {
            let said = said(&self.ask(words));
            if said.contains(part) {
                return println!("$ holdfast {words}\n{said}");
            }
            assert!(began.elapsed() < PATIENCE, "waited for `{part}` from {words}:\n{said}");
            std::thread::sleep(Duration::from_millis(250));
        }
    }

    pub(super) fn json(&self, words: &str) -> Vec<Value> {
        let output = self.ask(&format!("{words} --json"));
        serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
    }

    /// Returns the value of `key` in each object that a command prints.
    fn column(&self, words: &str, key: &str) -> Value {
        self.json(words).iter().map(|object| object[key].clone()).collect()
    }
}

/// Sends a message to `NAME@test.example`, and returns its id.
pub(super) fn send(fleet: &Fleet, at: &str, name: &str, bytes: usize) -> String {
    fleet.send(at, name, &[name], bytes).id.expect("a 250")
}

#[test]
fn the_tools_ask_every_datacenter_and_name_the_silent_one() {
    let customer = Customer::start();
    let mut fleet = Fleet::start(&["ams", "fra"]);
    fleet.route("test.example", customer.address());
    fleet.run("ams", "fleet set --alone-after never");
    let operator = Operator::of(&fleet);
    a_receipt_covers_both(&fleet, &operator);

    customer.set_down(true);
    let first = send(&fleet, "fra", "first", 900);
    wait_for("the first message to be the older one", || {
        operator.json("queue list")[0]["age_s"].as_u64() >= Some(3)
    });
    let second = send(&fleet, "ams", "second", 900);
    lists_and_changes_cover_both(&operator, [&first, &second]);
    audit_and_revocations_cover_both(&operator);

    fleet.isolate("ams");
    operator.wait("queue list", "no other datacenter grants a lease");
    operator.wait("queue shape", "in ams, fra: no other datacenter grants a lease");
    operator.expect(
        "status --check --config fleet/ams/node-1.toml",
        1,
        "it holds 1 message, because no other",
    );
    let said = operator.expect(
        &format!("queue hold {second} --yes"),
        3,
        "the backup datacenter fra has not confirmed",
    );
    assert!(said.starts_with("1 held (1 in ams)"));
    fleet.mend();
    fleet.wait_well();
    operator.expect(&format!("queue hold {second} --yes"), 0, "0 held");

    fleet.burn("ams");
    let said = operator.expect("queue list", 0, "ams did not answer");
    assert!(said.contains("held  in ams (by the copy in fra)") && said.contains(&first));
    operator.expect(
        &format!("queue release {second} --yes"),
        3,
        "1 selected message of ams cannot be released now",
    );
    operator.expect("audit --verify", 1, "NOT verified: ams did not answer");
    operator.expect("trace second@test.example", 0, "Kept as a copy in fra; not known for ams.");
    fleet.take_over("fra", "ams");
    operator.expect("queue release --all --yes", 0, "1 released (1 in fra)");
    customer.set_down(false);
    operator
        .wait("trace second@test.example", "Handed off for 1 recipient. Erased in fra; not known for ams.");
    let said = operator.expect(&format!("trace {second} --receipt burnt.html"), 0, "adopted       from ams");
    assert!(said.contains("second@client.test.example") && said.contains("Datacenter ams was taken over"));
    operator.expect("receipt verify burnt.html --ca fleet/fra/pki/ca.crt", 0, "not known for ams");
}

fn a_receipt_covers_both(fleet: &Fleet, operator: &Operator) {
    fleet.run("ams", "route pause test.example --because test");
    let id = send(fleet, "ams", "early", 400_000);
    operator.expect(&format!("trace {id}"), 0, "Queued in ams; kept as a copy in fra.");
    fleet.run("ams", "route resume test.example");
    operator.wait("trace early@test.example", "Handed off for 1 recipient. Erased in ams and fra.");
    let story = operator.json(&format!("trace {id} --receipt r.html --receipt r.json")).remove(0)["messages"]
        [0]
    .take();
    assert_eq!((story["copies"].as_array().unwrap().len(), &story["missing"]), (6, &json!([])));
    for datacenter in story["datacenters"].as_array().unwrap() {
        assert!(
            datacenter["had_message"] == true
                && datacenter["erased_at"].as_str() >= datacenter["since"].as_str()
        );
    }
    operator.expect(
        "receipt verify r.html",
        0,
        "signed by   ams (nodes 1, 2 and 3) and fra (nodes 1, 2 and 3)",
    );
    operator.expect(
        "receipt verify r.json --ca fleet/ams/pki/ca.crt --ca fleet/fra/pki/ca.crt",
        0,
        "is valid",
    );
    operator.expect("receipt verify r.json --ca fleet/ams/pki/ca.crt", 1, "datacenter fra: the certificate");
    let without = Operator { variable: "", ..Operator::of(fleet) };
    for command in [&format!("trace {id}"), "queue list", "queue shape", "queue retry --all", "audit"] {
        let said = without.expect(
            &format!("{command} --config fleet/fra/node-2.toml"),
            0,
            "only fra was asked, not ams",
        );
        assert!(said.contains("HOLDFAST_FLEET") && !said.contains("Erased in ams"));
    }
}

fn lists_and_changes_cover_both(operator: &Operator, [first, second]: [&str; 2]) {
    assert_eq!(operator.column("queue list", "id"), json!([first, second]));
    assert_eq!(operator.column("queue list --limit 1", "home"), json!(["fra"]));
    assert_eq!(operator.column("queue shape", "recipients"), json!([2]));
    // A hold does not count a message during a delivery attempt.
    wait_for("a hold between two attempts", || {
        let said = operator.expect("queue hold --all --limit 1 --yes", 0, " held");
        operator.expect("queue release --all --yes", 0, "1 released (1 in fra)");
        said.contains("1 held (1 in fra)")
    });
    let unknown = "0000000000000001";
    for (command, status, part) in [
        (format!("queue show {first} --config fleet/ams/node-3.toml"), 0, "in fra  from <first@"),
        ("queue hold --all --dry-run".into(), 0, "2 would be held (1 in ams, 1 in fra)"),
        ("queue hold --all".into(), 1, "Put 2 messages on hold?"),
        (format!("queue hold {first} {second} {unknown} --yes"), 1, "1 named message is not in the queue"),
        (format!("queue remove {unknown} --yes"), 1, "no such message in ams and fra"),
        (format!("queue release {first} {second} --yes"), 0, "2 released"),
        ("queue retry --to-domain test.example".into(), 0, "2 retried"),
    ] {
        operator.expect(&command, status, part);
    }
}

fn audit_and_revocations_cover_both(operator: &Operator) {
    operator.expect("pki operator ann --role queue", 0, "fleet/fra/pki/operator-ann.pem");
    let as_ann = "queue retry --all --identity fleet/ams/pki/operator-ann.pem";
    operator.expect(as_ann, 0, "2 retried");
    let by_ann = operator.json("audit").into_iter().filter(|act| act["operator"] == "ann");
    let mut places = Vec::from_iter(by_ann.map(|act| act["datacenter"].to_string()));
    places.sort();
    assert_eq!(places, ["\"ams\"", "\"fra\""]);
    operator.expect("audit", 0, "head of fra");
    assert_eq!(operator.expect("audit --verify", 0, "fra:").matches("3 of 3 nodes agree").count(), 2);
    operator.expect("pki revoke ann", 0, "are revoked in fra");
    operator.expect(
        "status --config fleet/fra/node-1.toml --identity fleet/fra/pki/operator-ann.pem",
        1,
        "was revoked",
    );
}
