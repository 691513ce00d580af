//! Rescue after the loss of a majority: `cluster recover`, and the return of former members.

mod export;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use jepsen_style_tests::checkers::history::{Outcome, Sent, Taken};
use jepsen_style_tests::machines::network;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, binary, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{files_contain, program, wait_for};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(90);
const EXIT_REMOVED: Option<i32> = Some(5);

/// A message's name and a recipient's local part.
type Copies = BTreeSet<(String, String)>;

/// Returns the content of message `name`. Large ones are stored in three pieces.
fn content(name: &str) -> Vec<u8> {
    message(name, if name.starts_with("large") { 600_000 } else { 2000 })
}

/// Starts a cluster that tolerates a slow machine, with `test.example` routed to `customer`.
fn start(customer: &Customer) -> Nodes {
    let nodes = Nodes::start_with(|_, text| patient(text));
    nodes.route("test.example", customer.address());
    nodes
}

fn patient(text: String) -> String {
    text.replace("accept_timeout = \"5s\"", "accept_timeout = \"25s\"").replace("8MiB", "4MiB")
}

/// Sends a message through node `id`, and returns its queue id.
fn send(nodes: &Nodes, id: u64, name: &str, recipients: &[&str]) -> String {
    let sent = Client::connect(id, &nodes.smtp(id)).unwrap().transact(name, recipients, &content(name));
    assert_eq!(sent.outcome, Outcome::Ok, "{name}");
    sent.id.unwrap()
}

/// Waits until the files of node `id` hold the small message `name`, and so all earlier ones.
fn wait_stored(nodes: &Nodes, id: u64, name: &str) {
    wait_for("the message on disk", || files_contain(&nodes.data(id), &content(name)));
}

/// Asserts that each copy is exactly the octets sent, after its trace headers.
fn verified(copies: Vec<Taken>) -> Copies {
    let verify = |copy: Taken| {
        let name = copy.name.expect("a test message");
        let header =
            copy.octets.strip_suffix(&content(&name)[..]).unwrap_or_else(|| panic!("{name} differs"));
        let header = String::from_utf8_lossy(header);
        assert!(header.lines().all(|line| line.starts_with("Received: ") || line.starts_with('\t')));
        (name, copy.recipient)
    };
    copies.into_iter().map(verify).collect()
}

fn names(copies: &Copies) -> Vec<&str> {
    copies.iter().map(|(name, _)| name.as_str()).collect::<BTreeSet<_>>().into_iter().collect()
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_file()).collect()
}

fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files(dir).into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn json_file(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// Reads an export as one copy for each pending recipient.
fn exported(folder: &Path) -> Vec<Taken> {
    let mut copies = Vec::new();
    for path in files(folder).iter().filter(|path| path.extension().is_some_and(|e| e == "eml")) {
        let envelope = json_file(&path.with_extension("json"));
        let octets = fs::read(path).unwrap();
        assert_eq!(envelope["size"], octets.len());
        for recipient in envelope["recipients"].as_array().unwrap() {
            let local = recipient["address"].as_str().unwrap().split('@').next().unwrap();
            copies.push(Taken::new(local.into(), octets.clone()));
        }
    }
    copies
}

fn export_to(dir: &Path, folder: &Path, more: &[&str]) -> Output {
    holdfast(&[&["store", "export", dir.to_str().unwrap(), "--to", folder.to_str().unwrap()], more].concat())
}

fn recover(nodes: &Nodes, id: u64, more: &[&str]) -> Output {
    holdfast(&[&["cluster", "recover", "--config", &nodes.config(id)], more].concat())
}

/// Asserts the exit status and a part of the output, and returns the whole output.
#[track_caller]
fn expect(output: Output, status: i32, part: &str) -> String {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("{text}");
    assert!(
        output.status.code() == Some(status) && text.contains(part),
        "wanted {status} and {part}: {text}"
    );
    text
}

/// Sends from six clients until `enough` messages are acknowledged, then calls `disaster`, which
/// must stop all nodes. Second recipients are deferred twice, so some mail is half delivered.
fn under_load(nodes: &mut Nodes, enough: usize, disaster: impl FnOnce(&mut Nodes)) -> Vec<Sent> {
    let count = Arc::new(AtomicUsize::new(0));
    let clients = [1, 2, 3, 4, 5, 6].map(|number| {
        let id = number % 3 + 1;
        let count = count.clone();
        let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
        std::thread::spawn(move || {
            let sends = (0..2000).map(|n| {
                let name = format!("{}{number}x{n}", if n == 7 * number { "large" } else { "small" });
                let sent = client.transact(&name, &["r", &format!("defer{name}")], &content(&name));
                count.fetch_add(1, Ordering::SeqCst);
                sent
            });
            sends.take_while(|sent| sent.outcome == Outcome::Ok).collect::<Vec<_>>()
        })
    });
    wait_for("the load", || count.load(Ordering::SeqCst) >= enough);
    disaster(nodes);
    clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
}

/// Destroys two disks under load. Export and recovery must each yield all that the survivor stored.
fn destroy_two_of_three(leader_survives: bool) {
    let customer = Customer::start();
    let mut nodes = start(&customer);
    let mut survivor = 0;
    let acknowledged = under_load(&mut nodes, 180, |nodes| {
        let leader = nodes.wait_leader();
        survivor = if leader_survives { leader } else { leader % 3 + 1 };
        let lost = [survivor % 3 + 1, (survivor + 1) % 3 + 1];
        lost.iter().for_each(|id| nodes.kill(*id));
        customer.set_down(true);
        lost.iter().for_each(|id| fs::remove_dir_all(nodes.data(*id)).unwrap());
        // The survivor outlives the others until it has written the entries in its memory.
        let mut last = None;
        wait_for("the survivor's status", || {
            last = nodes.status().and_then(|s| s["nodes"][survivor as usize - 1]["last_index"].as_u64());
            last.is_some()
        });
        wait_for("the survivor's last write", || last_entry(&nodes.data(survivor)) >= last);
        nodes.kill(survivor);
    });
    let folder = nodes.dir().join("export");
    let said = expect(export_to(&nodes.data(survivor), &folder, &["--json"]), 0, "cannot know");
    let summary: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
    let saved = verified(exported(&folder));
    let delivered = verified(customer.taken());
    assert!(!saved.is_empty());

    let logs = [1, 2, 3].map(|id| nodes.maillog(id)).concat();
    let is_safe = |sent: &&Sent| {
        let mut copies = sent.recipients.iter().map(|to| (sent.name.clone(), to.clone()));
        copies.all(|copy| saved.contains(&copy) || delivered.contains(&copy))
    };
    let (safe, missing): (Vec<&Sent>, Vec<&Sent>) = acknowledged.iter().partition(is_safe);
    println!("{} acknowledged, {} delivered or exported", acknowledged.len(), safe.len());
    for sent in missing {
        // A follower may lack a message, but only one that never reached it.
        assert_eq!(summary["log"]["was_leader"], false, "{sent:?}");
        let durable = format!("{}: durable", sent.id.as_ref().unwrap());
        // The kill may have taken the last lines of a mail log.
        if let Some(line) = logs.lines().find(|line| line.contains(&durable)) {
            let index = line.split("index=").nth(1).unwrap().split(',').next().unwrap();
            assert!(index.parse().ok() > summary["log"]["last_index"].as_u64(), "{line}");
        } else if sent.name.starts_with("small") {
            assert!(!files_contain(&nodes.data(survivor), &content(&sent.name)), "{sent:?}");
        }
    }

    expect(recover(&nodes, survivor, &["--yes"]), 0, "is now the only member");
    customer.set_down(false);
    nodes.start(survivor);
    nodes.wait_drained();
    assert!(verified(customer.taken()).is_superset(&saved));
    wait_for("erasure", || !files_contain(&nodes.data(survivor), b"canary-"));
}

/// Returns the records of one kind, as `store dump` lists them.
fn records(dir: &Path, kind: &str) -> Vec<Value> {
    let dump =
        String::from_utf8(holdfast(&["store", "dump", dir.to_str().unwrap(), "--json"]).stdout).unwrap();
    let all = dump.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    all.filter(|record| record["kind"].as_str().is_some_and(|k| k.eq_ignore_ascii_case(kind))).collect()
}

fn last_entry(dir: &Path) -> Option<u64> {
    records(dir, "entry").last()?["index"].as_u64()
}

#[test]
fn p1_a_surviving_leader_yields_all_acknowledged_mail() {
    destroy_two_of_three(true);
}

#[test]
fn p1_a_surviving_follower_yields_all_mail_that_reached_it() {
    destroy_two_of_three(false);
}

/// Returns the peer and admin addresses of node `id`.
fn addresses(nodes: &Nodes, id: u64) -> [String; 2] {
    let port: u16 = nodes.smtp(id).rsplit_once(':').unwrap().1.parse().unwrap();
    [10, 20].map(|offset| format!("127.0.0.1:{}", port + offset))
}

/// Starts a new node `id` from the file of the dropped node `old`, on ports of its own.
fn start_new(nodes: &mut Nodes, id: u64, old: u64) {
    let pki = nodes.dir().join("pki").display().to_string();
    expect(holdfast(&["pki", "node", &id.to_string(), "--host", "127.0.0.1", "--dir", &pki]), 0, "wrote");
    let words = |id| {
        let [peer, admin] = addresses(nodes, id);
        [format!("node-{id}"), format!("id = {id}"), nodes.smtp(id), peer, admin]
    };
    let text = fs::read_to_string(nodes.config(old)).unwrap();
    let text = words(old).iter().zip(words(id)).fold(text, |text, (old, new)| text.replace(old, &new));
    fs::write(nodes.config(id), text).unwrap();
    nodes.start(id);
    wait_for("the new node", || nodes.stderr(id).contains("waiting for `holdfast cluster add"));
}

fn add(nodes: &Nodes, id: u64, power: &str, network: &str) -> Output {
    let [peer, admin] = addresses(nodes, id);
    let id = id.to_string();
    nodes.insist(&[
        "cluster",
        "add",
        &id,
        "--address",
        &peer,
        "--admin",
        &admin,
        "--power",
        power,
        "--network",
        network,
    ])
}

#[track_caller]
fn expect_removed(nodes: &mut Nodes, id: u64, why: &str) {
    assert_eq!(nodes.wait_exit(id, TIMEOUT), EXIT_REMOVED, "{}", nodes.stderr(id));
    let said = nodes.stderr(id);
    let last = said.lines().rfind(|line| line.starts_with("holdfast: ")).unwrap();
    println!("{last}");
    assert!(last.contains(why) && last.contains("holdfast store export"), "{last}");
}

#[test]
fn p1_a_survivor_goes_on_alone_grows_and_stops_former_members() {
    let customer = Customer::start();
    let sender = Customer::start();
    customer.set_down(true);
    let mut nodes = start(&customer);
    nodes.route("client.test.example", sender.address());
    send(&nodes, 1, "everywhere", &["r", "bounce"]);
    wait_stored(&nodes, 1, "everywhere");
    expect(recover(&nodes, 1, &["--yes"]), 1, "is running on it");
    nodes.kill(1);
    nodes.wait_leader();
    send(&nodes, 2, "unknown", &["r"]);

    let before = snapshot(&nodes.data(1));
    nodes.kill(2);
    nodes.pause(3, true);
    expect(recover(&nodes, 1, &["--yes", "--gone", "2,3"]), 1, "node 3 is alive");
    nodes.kill(3);
    assert!(expect(recover(&nodes, 1, &[]), 1, "add --yes").contains("a firewall"));
    expect(recover(&nodes, 1, &["--dry-run"]), 0, "Node 1 cannot know of it");
    assert!(snapshot(&nodes.data(1)) == before);
    expect(recover(&nodes, 1, &["--yes"]), 0, "Keeps 1 message.");
    expect(recover(&nodes, 1, &["--yes"]), 0, "only member already");

    // While the survivor is down, two dropped nodes are a majority of the old membership.
    (2..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    send(&nodes, 2, "split", &["r"]);
    nodes.start(1);
    for id in 2..=3 {
        expect_removed(&mut nodes, id, "`cluster recover` on node 1");
    }
    customer.set_down(false);
    nodes.wait_drained();
    assert_eq!(names(&verified(customer.taken())), ["everywhere"]);
    assert_eq!(sender.count(), 1, "a sole member sends its DSNs");
    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    assert_eq!(client.say("MAIL FROM:<a@client.test.example>\r\n").unwrap(), 451);
    expect(nodes.ask(&["status", "--check"]), 1, "no two nodes");

    // A dropped node stops before it serves, whether or not it has heard of the recovery before.
    let term = nodes.term();
    fs::remove_file(nodes.data(3).join("REMOVED")).unwrap();
    for (id, why) in [(2, "the file REMOVED"), (3, "`cluster recover` on node 1")] {
        nodes.start(id);
        expect_removed(&mut nodes, id, why);
    }
    assert_eq!(nodes.term(), term);
    expect(recover(&nodes, 2, &["--yes"]), 1, "went on without it");

    expect(add(&nodes, 2, "B", "2"), 1, "take 4 or higher");
    expect(add(&nodes, 4, "A", "2"), 1, "shares power or network");
    for (id, old, power) in [(4, 2, "B"), (5, 3, "C")] {
        start_new(&mut nodes, id, old);
        expect(add(&nodes, id, power, &old.to_string()), 0, "is a member");
        nodes.wait_accepting();
        nodes.wait_healthy();
    }
    expect(nodes.insist(&["audit"]), 0, "cluster recover (dropped nodes 2,3;");
    expect(nodes.insist(&["audit", "--verify"]), 0, "");
    // The mail that the survivor could not know comes back from a dropped node's disk.
    let journal = nodes.dir().join("journal").display().to_string();
    let relay = ["--send-to", &nodes.smtp(1), "--journal", &journal];
    expect(export_to(&nodes.data(2), &nodes.dir().join("export"), &relay), 0, "4 taken by the relay");
    nodes.kill(1);
    nodes.wait_leader();
    nodes.wait_drained();
    assert_eq!(names(&verified(customer.taken())), ["everywhere", "split", "unknown"]);
}

/// The survivor's disk is slow, so that it dies between two bodies of a snapshot.
#[test]
fn p1_whole_messages_of_an_unfinished_snapshot_are_rescued() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes =
        Nodes::start_with(|_, text| patient(text).replace("[storage]", "[storage]\nkeep_entries = 10"));
    nodes.route("test.example", customer.address());
    nodes.kill(3);
    send(&nodes, 1, "early", &["r"]);
    for n in 0..20 {
        send(&nodes, 1, &format!("large{n}"), &["r"]);
    }
    let last = last_entry(&nodes.data(3));
    let floor = |id| records(&nodes.data(id), "floor").last()?["index"].as_u64();
    wait_for("the entries to be purged", || floor(1).min(floor(2)) > last);
    let text = fs::read_to_string(nodes.config(3)).unwrap();
    fs::write(nodes.config(3), text.replace("[storage]", "[storage]\nsync_delay = \"400ms\"")).unwrap();
    nodes.start(3);
    wait_stored(&nodes, 3, "early");
    (1..=3).for_each(|id| nodes.kill(id));
    fs::write(nodes.config(3), text).unwrap();

    let folder = nodes.dir().join("export");
    // The exit status depends on whether the kill has split a message.
    println!("{:?}", export_to(&nodes.data(3), &folder, &[]));
    let saved = verified(exported(&folder));
    assert!(names(&saved).contains(&"early"));
    expect(recover(&nodes, 3, &["--yes"]), 0, &format!("Keeps {} message", saved.len()));
    customer.set_down(false);
    nodes.start(3);
    nodes.wait_drained();
    assert_eq!(verified(customer.taken()), saved);
}

#[test]
fn a_removed_node_stops_whether_it_ran_or_was_down() {
    let customer = Customer::start();
    let mut nodes = Nodes::start_five(customer.address());
    nodes.wait_healthy();
    let leader = nodes.wait_leader();
    let running = leader % 5 + 1;
    let down = (leader + 1) % 5 + 1;
    nodes.kill(down);
    for id in [down, running] {
        expect(nodes.insist(&["cluster", "remove", &id.to_string()]), 0, "");
    }
    nodes.start(down);
    for id in [down, running] {
        assert_eq!(nodes.wait_exit(id, TIMEOUT), EXIT_REMOVED, "{}", nodes.stderr(id));
    }
    assert!(nodes.stderr(running).contains("has erased its copies"), "{}", nodes.stderr(running));
    let said = nodes.stderr(down);
    assert!(said.contains("has erased its copies") || said.contains("holdfast store export"), "{said}");
    assert_eq!(nodes.wait_healthy()["nodes"].as_array().unwrap().len(), 3);
}

/// In the test's own network no route leads to the address that node 3 is given here.
#[test]
fn p1_a_recovery_that_is_killed_at_any_sync_can_be_repeated() {
    if !network::is_own() {
        return;
    }
    let Some(strace) = program("strace") else { return };
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = start(&customer);
    for name in ["large", "small"] {
        send(&nodes, 1, name, &["r"]);
    }
    wait_stored(&nodes, 1, "small");
    (1..=3).for_each(|id| nodes.kill(id));
    let text = fs::read_to_string(nodes.config(1)).unwrap();
    fs::write(nodes.config(1), text.replace(&addresses(&nodes, 3)[0], "192.0.2.3:2510")).unwrap();
    expect(recover(&nodes, 1, &["--yes"]), 1, "add --gone 3");

    let mut refused_starts = 0;
    let finished = (1..40).find(|sync| {
        let mut command = Command::new(&strace);
        command.args(["-e", "trace=fdatasync", "-e", &format!("inject=fdatasync:signal=KILL:when={sync}")]);
        command.arg(binary()).args([
            "cluster",
            "recover",
            "--yes",
            "--gone",
            "3",
            "--config",
            &nodes.config(1),
        ]);
        let is_done = command.output().unwrap().status.success();
        if !is_done && nodes.data(1).join("RECOVERED").exists() {
            nodes.start(1);
            assert_eq!(nodes.wait_exit(1, TIMEOUT), Some(1));
            refused_starts += 1;
        }
        is_done
    });
    println!("finished at sync {finished:?}, after {refused_starts} refused starts");
    assert!(finished.is_some() && refused_starts > 0);
    assert_eq!(nodes.stderr(1).matches("was interrupted on this node").count(), refused_starts);
    customer.set_down(false);
    nodes.start(1);
    nodes.wait_drained();
    assert_eq!((names(&verified(customer.taken())), customer.count()), (vec!["large", "small"], 2));
}
