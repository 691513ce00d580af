//! A node refuses a file system that keeps overwritten data, unless its node file accepts that.

use std::time::Duration;

use jepsen_style_tests::machines::disk::SmallDisk;
use jepsen_style_tests::run::nodes::Nodes;
use jepsen_style_tests::tools::{program, skip};

fn is_refused_until_accepted(name: &str, mkfs: &[&str], options: &'static str) {
    let Some(_) = program(mkfs[0]) else { return };
    let mount = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::formatted(400, mount.path(), mkfs, options) else {
        return skip(&format!("root, loop devices and {name}"));
    };
    let data = disk.path().join("data");
    let mut nodes = Nodes::prepare(|_, text| text.replace("data/node-1", data.to_str().unwrap()));
    nodes.start(1);
    assert_eq!(nodes.wait_exit(1, Duration::from_secs(20)), Some(1));
    let said = nodes.stderr(1);
    assert!([name, "accept_copy_on_write", "key_file"].iter().all(|word| said.contains(word)), "{said}");
    assert!(!data.exists());

    let text = std::fs::read_to_string(nodes.config(1)).unwrap();
    std::fs::write(nodes.config(1), text.replace("[storage]\n", "[storage]\naccept_copy_on_write = true\n"))
        .unwrap();
    (1..=3).for_each(|id| nodes.start(id));
    nodes.wait_open(1);
    assert!(nodes.stderr(1).lines().any(|line| line.contains("WARN") && line.contains(name)));
}

#[test]
fn p3_btrfs_is_refused_until_accepted() {
    is_refused_until_accepted("Btrfs", &["mkfs.btrfs", "-q"], "loop");
}

#[test]
fn p3_journaled_data_is_refused_until_accepted() {
    is_refused_until_accepted("ext4 with data=journal", &["mkfs.ext4", "-q", "-F"], "loop,data=journal");
}
