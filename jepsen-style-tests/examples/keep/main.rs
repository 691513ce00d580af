//! Writes an archive of today's feature level for the upgrade tests. Run it once per level, with the
//! last program of that level:
//!
//! ```text
//! HOLDFAST_BINARY=.../holdfast cargo run -p jepsen-style-tests --example keep jepsen-style-tests/kept/feature-N.tar.gz
//! ```
//!
//! The archive has a folder for each of [`PARTS`], with the data directories of three nodes. A test opens
//! one with `kept::unpack("feature-N/PART", ..)`. It needs root, Knot, OpenSSL, libfaketime, age, zstd and tar.
//!
//! Wait 30 seconds before testing a new archive, because it remembers the TOTP codes just used.

mod applications;
mod customers;
mod filter;
mod fleet;
mod relay;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use jepsen_style_tests::kept;
use jepsen_style_tests::panel::{PEOPLE, Panel};
use jepsen_style_tests::peers::zone_server::ZoneServer;
use jepsen_style_tests::run::log_store::shell;
use jepsen_style_tests::run::nodes::{Nodes, holdfast};
use jepsen_style_tests::tools::program;

/// Brings a cluster into some state, and archives it in a folder.
type Writer = fn(&Path);

const PARTS: [(&str, Writer); 21] = [
    ("relay", relay::write),
    ("applications", applications::write),
    ("partners", relay::partners),
    ("fork", relay::fork),
    ("bounces", relay::bounces),
    ("private", relay::private),
    ("fleet", fleet::write),
    ("cells", fleet::cells),
    ("watermarks", fleet::watermarks),
    ("sending", customers::sending),
    ("secret", customers::secret),
    ("accounts", customers::accounts),
    ("logs", customers::logs),
    ("history", customers::history),
    ("resellers", customers::resellers),
    ("quarantine", filter::quarantine),
    ("holders", filter::holders),
    ("people", filter::people),
    ("model", filter::model),
    ("senders", filter::senders),
    ("rejected", filter::rejected),
];

fn main() {
    match &Vec::from_iter(std::env::args().skip(1))[..] {
        [archive] => write_all(Path::new(archive)),
        [part, folder] => {
            let (_, write) = PARTS.iter().find(|(name, _)| name == part).expect("the name of a part");
            std::fs::create_dir_all(folder).expect("a folder for the part");
            write(&std::path::absolute(folder).expect("a working directory"));
        }
        _ => panic!("name the new archive, such as kept/feature-31.tar.gz"),
    }
}

/// Runs this program again for each part, in a network of its own, because all use the same ports.
fn write_all(archive: &Path) {
    assert!(!archive.exists(), "{} exists already", archive.display());
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let Some(unshare) = program("unshare") else { panic!("unshare is missing") };
    let names = PARTS.map(|(name, _)| name);
    for name in names {
        eprintln!("{name}");
        let status = Command::new(&unshare)
            .args(["--net", "sh", "-c", "ip link set lo up && exec \"$0\" \"$@\""])
            .arg(std::env::current_exe().expect("a program knows its path"))
            .arg(name)
            .arg(scratch.path().join(name))
            .status();
        assert!(status.is_ok_and(|status| status.success()), "{name} was not written");
    }
    kept::tar("czSf", archive, scratch.path(), &[&["--exclude=index"], &names[..]].concat());
}

/// Starts a new cluster with `start`, and waits until it is at today's level and delivers its people's mail.
fn start_panel(start: impl FnOnce(Nodes, ZoneServer) -> Panel) -> Panel {
    let dns = ZoneServer::start();
    let panel = start(kept::prepare(dns.address()), dns);
    wait_newest_level(&panel.nodes);
    panel.server.set_down(false);
    panel.nodes.route(PEOPLE, panel.server.address());
    panel
}

fn wait_newest_level(nodes: &Nodes) {
    nodes.wait_level(nodes.wait_healthy()["nodes"][0]["feature_level"].as_u64().expect("a node's level"));
}

/// Waits until checkpoints have all that was done so far. What follows is in the log only.
fn wait_checkpoints() {
    std::thread::sleep(Duration::from_secs(10));
}

/// Writes a file beside the node files.
fn save(nodes: &Nodes, file: &str, content: impl AsRef<[u8]>) {
    std::fs::write(nodes.dir().join(file), content).expect("a scratch file");
}

/// Kills the nodes, and copies their data, their version and these further `files` to `folder`.
fn archive(nodes: &mut Nodes, files: &str, folder: &Path) {
    nodes.kill_all();
    save(nodes, "version.txt", holdfast(&["--version"]).stdout);
    shell(
        nodes.dir(),
        &format!("cp -a --parents data node-1.toml version.txt {files} '{}'", folder.display()),
    );
}
