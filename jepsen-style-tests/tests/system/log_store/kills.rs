//! Each line is stored once for each owner, whenever nodes and store are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use jepsen_style_tests::panel::filter::without_rate_limit;
use jepsen_style_tests::panel::{Panel, Tenant};
use jepsen_style_tests::run::log_store::LogStore;
use jepsen_style_tests::run::nodes::binary;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{PATIENCE, program, root, wait_for, wait_within};
use serde_json::json;

use super::{deliveries, number_in, relay, start};
use crate::authentication::said;
use crate::filter::assert_has;

/// Node, queue id, kind, and the customers whose mailboxes it names. The mailbox `own7.x` is customer 7's.
type Line = (u64, String, char, BTreeSet<usize>);

fn named(line: &str) -> BTreeSet<usize> {
    line.split("<own").skip(1).map(|it| it.split('.').next().unwrap().parse().unwrap()).collect()
}

/// Reads the nodes' journals by their documented format.
fn journals(panel: &Panel) -> Vec<Line> {
    let mut all = Vec::new();
    for node in 1..=3 {
        for file in std::fs::read_dir(panel.nodes.data(node).join("trace")).unwrap() {
            let bytes = std::fs::read(file.unwrap().path()).unwrap();
            let mut rest = &bytes[..];
            while rest.len() > 25
                && let Some(payload) =
                    rest[25..].get(..u32::from_le_bytes(rest[8..12].try_into().unwrap()) as usize)
            {
                for pair in Vec::from_iter(str::from_utf8(payload).unwrap().lines())
                    .windows(2)
                    .filter(|it| it[1].starts_with('='))
                {
                    all.push((node, pair[0][14..30].into(), pair[1].as_bytes()[1] as char, named(pair[0])));
                }
                rest = &rest[25 + payload.len()..];
            }
        }
    }
    all
}

/// Sends until `count` messages are accepted. Every fifth has a second customer, and every tenth goes to `moved.example`.
fn send_under_kills(
    panel: &mut Panel,
    store: &mut LogStore,
    (count, customers): (usize, usize),
    owner: usize,
) -> Vec<(String, BTreeSet<usize>)> {
    let next = AtomicUsize::new(0);
    let accepted = Mutex::new(Vec::new());
    let ports = [1, 2, 3].map(|id| panel.nodes.smtp(id));
    let done = || accepted.lock().unwrap().len();
    let send = |node: usize| {
        while done() < count {
            std::thread::sleep(Duration::from_millis(100));
            let Ok(mut client) = Client::connect(1, &ports[node % 3]) else { continue };
            while done() < count {
                // 200 messages a second in all, so that the store has time to work between two kills.
                std::thread::sleep(Duration::from_millis(60));
                let n = next.fetch_add(1, Relaxed);
                let mut to = Vec::from_iter(
                    [n, n / 5]
                        .iter()
                        .take(1 + usize::from(n.is_multiple_of(5)))
                        .map(|it| format!("own{0}.{it}@c{0}.example", it % customers)),
                );
                to.extend((n % 10 == 3).then(|| format!("own{owner}.{n}@moved.example")));
                let Some(id) = client
                    .transact("lab", &Vec::from_iter(to.iter().map(|it| &**it)), &message("lab", 300))
                    .id
                else {
                    break;
                };
                accepted.lock().unwrap().push((id, named(&format!("<{}", to.join("<")))));
            }
        }
    };
    std::thread::scope(|scope| {
        (0..12).for_each(|node| drop(scope.spawn(move || send(node))));
        for step in 1..10 {
            wait_within("progress", 5 * PATIENCE, || done() >= count * step / 10);
            store.start();
            if step % 3 == 0 {
                panel.nodes.kill(step as u64 / 3);
                panel.nodes.start(step as u64 / 3);
            }
        }
    });
    panel.nodes.wait_healthy();
    panel.nodes.wait_drained_within(5 * PATIENCE);
    accepted.into_inner().unwrap()
}

#[test]
fn each_line_is_stored_once_for_its_owners_and_for_nobody_else() {
    let mut panel = Panel::start_with(&|_, text| without_rate_limit(&text));
    let count = number_in("HOLDFAST_MESSAGES", 6000);
    let customers = number_in("HOLDFAST_CUSTOMERS", 4);
    let Some(mut store) = LogStore::beside(&panel.nodes, &format!("buffer = \"{}MiB\"", 1 + count / 6000))
    else {
        return;
    };
    let route = |panel: &Panel, path: &str| {
        let route =
            json!({ "hosts": [format!("relay.example:{}", panel.server_port())], "tls": "opportunistic" });
        panel.api().put(&format!("{path}/route"), route).assert_ok();
    };
    let tenants = Vec::<Tenant>::from_iter(
        (0..customers).map(|n| panel.customer(&format!("C{n}"), &format!("c{n}.example"))),
    );
    tenants.iter().for_each(|it| route(&panel, &it.domain_path));
    let mut accepted = BTreeMap::new();
    for (owner, tenant) in tenants.iter().enumerate().take(2) {
        let moved = panel.domain(tenant, "moved.example");
        route(&panel, &moved);
        std::thread::sleep(Duration::from_secs(2));
        accepted.extend(send_under_kills(&mut panel, &mut store, (count / 2, customers), owner));
        std::thread::sleep(Duration::from_secs(1));
        panel.api().delete(&moved).assert_ok();
    }
    // The lines of a message whose envelope fell into a gap wait for a minute.
    std::thread::sleep(Duration::from_secs(62));
    store.wait_working(&panel.nodes);
    let lines = journals(&panel);
    let mut owners = BTreeMap::<_, BTreeSet<usize>>::new();
    let mut stored = 0;
    lines.iter().for_each(|it| owners.entry(&it.1).or_default().extend(&it.3));
    for (n, tenant) in tenants.iter().enumerate() {
        let rows = store.export(&panel.nodes, &tenant.id);
        let mut balance = BTreeMap::<_, i64>::new();
        assert!(deliveries(&rows).len() > count / customers / 4 && rows.iter().any(|it| it["kind"] == "gap"));
        for row in rows.iter().filter(|it| it["kind"] == "mail") {
            let [id, line, layout] = ["id", "line", "layout"].map(|key| row[key].as_str().unwrap());
            assert!(
                named(line).iter().all(|it| *it == n) && accepted.get(id).is_none_or(|it| it.contains(&n)),
                "{n} has {row}"
            );
            *balance.entry((row["node"].as_u64().unwrap(), id, layout.as_bytes()[1] as char)).or_default() +=
                1;
            stored += 1;
        }
        for (at, (node, id, kind, _)) in lines.iter().enumerate() {
            // An attempt, and the two lines before it, are its recipient's. Any other is that of all recipients.
            let attempts = lines[at..]
                .iter()
                .take_while(|it| it.1 == *id)
                .skip_while(|it| "QC".contains(it.2))
                .take_while(|it| it.2 == 'A');
            let of_attempts =
                Vec::from_iter(attempts.take(if *kind == 'A' { 1 } else { 9 }).flat_map(|it| &it.3));
            if of_attempts.contains(&&n) || of_attempts.is_empty() && owners[id].contains(&n) {
                *balance.entry((*node, id, *kind)).or_default() -= 1;
            }
        }
        balance.retain(|_, it| *it != 0);
        assert!(
            balance.is_empty(),
            "customer {n}: {} differences: {:.900}",
            balance.len(),
            format!("{balance:?}")
        );
    }
    println!(
        "{} messages, {} lines in the journals, {stored} rows of {customers} customers",
        accepted.len(),
        lines.len()
    );
    assert_has(&said(&panel, "logs verify"), &[" 0 faults"]);
    println!("bytes: {}", store.shell("cat store/archive/*/*.zst.age | wc -c"));
    let began = Instant::now();
    let mut second = LogStore::prepare("second", &[&panel.nodes], "").unwrap();
    second.start();
    second.wait_working(&panel.nodes);
    println!("a second store has fetched them after {:.1?}", began.elapsed());
}

#[test]
fn a_store_that_is_killed_at_each_step_loses_and_doubles_no_row() {
    let Some(strace) = root().and(program("strace")) else { return };
    let (panel, acme, _) = start(&|_, text| text);
    let Some(mut store) = LogStore::beside(&panel.nodes, "") else { return };
    let mut sent = Vec::new();
    // The first comes before each rename, and the second after those that make a step count.
    for call in ["/^rename", "fsync"] {
        for count in 1.. {
            sent.push(relay(&panel, &["ann@acme.example"]));
            let mut command = Command::new(&strace);
            command
                .args([
                    "-Df",
                    "-bexecve",
                    "-o/dev/null",
                    &format!("-etrace={call}"),
                    &format!("-einject={call}:signal=KILL:when={count}"),
                ])
                .arg(binary());
            store.start_with(command);
            std::thread::sleep(Duration::from_millis(500));
            let mut export = store
                .export_command(&panel.nodes, &acme.id)
                .stderr(Stdio::null())
                .stdout(Stdio::null())
                .spawn()
                .unwrap();
            wait_for("the kill or the export", || {
                !store.is_running() || export.try_wait().unwrap().is_some()
            });
            if export.kill().and_then(|()| export.wait()).unwrap().success() {
                println!("{call}: killed at {} steps", count - 1);
                assert!(count > 4);
                break;
            }
            assert!(count < 40);
        }
    }
    store.start();
    store.wait_working(&panel.nodes);
    assert_eq!(deliveries(&store.export(&panel.nodes, &acme.id)), sent);
    assert_has(&said(&panel, "logs verify"), &[" 0 faults"]);
}
