//! P1, P3: mail in a segment that was only allocated survives a power cut, and is erased.
//!
//! A node allocates its spares only under a load that a shared machine cannot guarantee. The tests
//! therefore turn a zeroed spare into unwritten extents, which read the same.

use std::path::{Path, PathBuf};
use std::process::Command;

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::{program, programs, skip, wait_for};

/// Messages that fill more than one segment.
const MESSAGES_MAX: usize = 40;

fn is_blank(path: &Path) -> bool {
    std::fs::read(path).unwrap().iter().take(4096).all(|byte| *byte == 0)
}

fn has_unwritten_extents(filefrag: &Path, path: &Path) -> bool {
    let output = Command::new(filefrag).arg("-v").arg(path).output().unwrap();
    String::from_utf8_lossy(&output.stdout).contains("unwritten")
}

/// Waits for a new node's first spare, and marks its blocks as unwritten.
fn unwrite_spare(data: &Path) -> PathBuf {
    let [active, spare] = ["segment-000000", "segment-000001"].map(|name| data.join(name));
    let bytes = active.metadata().unwrap().len();
    wait_for("a spare segment", || spare.metadata().is_ok_and(|spare| spare.len() == bytes));
    assert!(is_blank(&spare));
    let arguments = ["--zero-range", "--length", &bytes.to_string()];
    assert!(Command::new("fallocate").args(arguments).arg(&spare).status().unwrap().success());
    std::fs::File::open(&spare).unwrap().sync_all().unwrap();
    spare
}

fn survives_a_power_cut(mkfs: &[&str], options: &'static str) {
    let (Some(()), Some(filefrag)) = (programs(&[mkfs[0], "fallocate"]), program("filefrag")) else { return };
    let mounts = tempfile::tempdir().unwrap();
    let mount = |id: u64| mounts.path().join(id.to_string());
    let disks: Option<Vec<_>> =
        (1..=3).map(|id| SmallDisk::formatted(400, &mount(id), mkfs, options)).collect();
    let Some(mut disks) = disks else { return skip(&format!("root, loop devices and {}", mkfs[0])) };
    let data = |id: u64| mount(id).join("data");
    let mut nodes =
        Nodes::start_with(|id, text| text.replace(&format!("data/node-{id}"), data(id).to_str().unwrap()));
    nodes.route("test.example", "127.0.0.1:1");
    let spares = [1, 2, 3].map(|id| unwrite_spare(&data(id)));

    let mut client = Client::connect(1, &nodes.smtp(1)).unwrap();
    let mut send = |name: String| client.transact(&name, &["r"], &message(&name, 200_000));
    let mut history = Vec::new();
    while history.len() < MESSAGES_MAX && spares.iter().filter(|spare| is_blank(spare)).count() > 1 {
        history.push(send(format!("before{}", history.len())));
    }
    history.extend((0..3).map(|n| send(format!("within{n}"))));
    assert!(history.iter().all(|sent| sent.outcome == Outcome::Ok));
    (1..=3).for_each(|id| nodes.kill(id));
    disks.iter_mut().for_each(SmallDisk::cut_power);
    let is_partly_written = |spare: &&PathBuf| !is_blank(spare) && has_unwritten_extents(&filefrag, spare);
    assert!(spares.iter().filter(is_partly_written).count() >= 2, "the log ends in the allocated segment");

    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_accepting();
    let customer = Customer::start();
    nodes.route("test.example", customer.address());
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
    wait_for("erasure", || disks.iter().all(|disk| !disk.medium_contains(b"canary-within")));
}

#[test]
fn p1_p3_allocated_segments_survive_a_power_cut_on_ext4() {
    survives_a_power_cut(&["mkfs.ext4", "-q", "-F"], "loop");
}

#[test]
fn p1_p3_allocated_segments_survive_a_power_cut_on_xfs() {
    // Another test's mount namespace may keep the disk from before the cut mounted, under the same UUID.
    survives_a_power_cut(&["mkfs.xfs", "-q", "-f"], "loop,nouuid");
}
