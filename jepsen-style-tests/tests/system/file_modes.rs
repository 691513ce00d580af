//! Local users cannot read waiting mail or the mail log.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use jepsen_style_tests::checkers::history::Outcome;
use jepsen_style_tests::checkers::judge;
use jepsen_style_tests::run::customer::Customer;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::run::sender::{Client, message};
use jepsen_style_tests::tools::wait_for;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o7777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
}

/// Lists `root` and everything below it with `(is_dir, mode)`. Skips symbolic links, and files that
/// a running node removes meanwhile.
fn tree(root: &Path) -> BTreeMap<PathBuf, (bool, u32)> {
    let Some(metadata) = fs::symlink_metadata(root).ok().filter(|found| !found.is_symlink()) else {
        return BTreeMap::new();
    };
    let own = (metadata.is_dir(), metadata.permissions().mode() & 0o7777);
    let mut found = BTreeMap::from([(root.to_owned(), own)]);
    if metadata.is_dir() {
        found.extend(fs::read_dir(root).unwrap().flat_map(|entry| tree(&entry.unwrap().path())));
    }
    found
}

fn mail_log(nodes: &Nodes, id: u64) -> PathBuf {
    nodes.dir().join(format!("node-{id}.maillog"))
}

fn wait_for_indexes(nodes: &Nodes) {
    wait_for("all indexes to be ready", || {
        let all = nodes.status().and_then(|status| status["nodes"].as_array().cloned()).unwrap_or_default();
        all.len() == 3 && all.iter().all(|node| node["index"] == "ready")
    });
}

fn assert_private(nodes: &Nodes, id: u64) {
    let found = tree(&nodes.data(id));
    for name in ["LOCK", "superblock", "segment-000000", "index/db"] {
        assert!(found.contains_key(&nodes.data(id).join(name)), "node {id} has no {name}");
    }
    for (path, (is_dir, mode)) in found {
        assert_eq!(mode, if is_dir { 0o700 } else { 0o600 }, "{} has mode {mode:o}", path.display());
    }
    assert_eq!(mode(&mail_log(nodes, id)), 0o640, "mail log of node {id}");
    // The umask decides the mode of files that the index creates later.
    let status = fs::read_to_string(format!("/proc/{}/status", nodes.pid(id).unwrap())).unwrap();
    assert!(status.contains("Umask:\t0077"), "{status}");
}

#[test]
fn files_are_created_private_and_loose_modes_are_tightened_at_start() {
    let customer = Customer::start();
    customer.set_down(true);
    let mut nodes = Nodes::start_all(customer.address());
    let mut history = Vec::new();
    for id in 1..=3 {
        let name = format!("private{id}");
        let mut client = Client::connect(id, &nodes.smtp(id)).unwrap();
        history.push(client.transact(&name, &["r"], &message(&name, 900)));
    }
    assert!(history.iter().all(|sent| sent.outcome == Outcome::Ok));
    wait_for_indexes(&nodes);
    (1..=3).for_each(|id| assert_private(&nodes, id));

    // Loosen node 1, including files that a salvage and a failed index set aside.
    assert_eq!(nodes.stop(1), Some(0));
    let data = nodes.data(1);
    let outside = nodes.dir().join("outside");
    let foreign_dir = data.join("backup");
    let foreign_file = data.join("index.html");
    fs::write(&foreign_file, "page").unwrap();
    for dir in [&data.join("index.aside"), &foreign_dir, &outside] {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join("db"), "rows").unwrap();
    }
    fs::copy(data.join("superblock"), data.join("superblock.damaged")).unwrap();
    symlink(&outside, data.join("index.aside/link-to-directory")).unwrap();
    symlink(outside.join("db"), data.join("index.aside/link-to-file")).unwrap();
    symlink(outside.join("missing"), data.join("index.aside/dangling-link")).unwrap();
    for (path, (is_dir, _)) in tree(&data).into_iter().chain(tree(&outside)) {
        set_mode(&path, if is_dir { 0o755 } else { 0o644 });
    }
    set_mode(&mail_log(&nodes, 1), 0o644);

    let loose = tree(&data);
    for command in ["check", "dump"] {
        let output = holdfast(&["store", command, data.to_str().unwrap()]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(tree(&data), loose, "`store {command}` changed the directory");
    }

    nodes.start(1);
    nodes.wait_accepting();
    wait_for_indexes(&nodes);
    let foreign = [mode(&foreign_dir), mode(&foreign_dir.join("db")), mode(&foreign_file)];
    assert_eq!(foreign, [0o755, 0o644, 0o644], "a foreign entry was restricted");
    fs::remove_dir_all(foreign_dir).unwrap();
    fs::remove_file(foreign_file).unwrap();
    assert_private(&nodes, 1);
    assert_eq!((mode(&outside), mode(&outside.join("db"))), (0o755, 0o644), "a link was followed");

    customer.set_down(false);
    nodes.wait_drained();
    judge(&history, &customer.taken()).assert_good();
}
