//! What befalls a datacenter or a link between two, and its mending.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::datacenters::Fleet;
use crate::run::nemesis::{fill, filler};

/// The reserve in the node files of tests, and one that no disk has.
const RESERVES: [&str; 2] = ["reserve_bytes = \"16MiB\"", "reserve_bytes = \"1000000GiB\""];
/// The head of that section, and the same with a slow disk.
const STORAGE: [&str; 2] = ["[storage]\n", "[storage]\nsync_delay = \"1s\"\n"];

impl Fleet {
    /// What `from` sends to `to` does not arrive, and nobody is told.
    pub fn cut(&self, from: &str, to: &str) {
        let number = |name| self.index(name) as u64 + 1;
        self.network.links().cut(number(from), number(to)).expect("the links are ours");
    }

    /// Cuts all links of a datacenter, both ways. Senders, destinations and operators still reach it.
    pub fn isolate(&self, name: &str) {
        for other in self.names().iter().filter(|other| *other != name) {
            self.cut(name, other);
            self.cut(other, name);
        }
    }

    /// No packet enters or leaves a datacenter, whose nodes run on. Needs machines.
    pub fn darken(&self, name: &str) {
        self.network.hosts().darken(self.index(name) as u64 + 1).expect("the machine is ours");
    }

    /// Nobody outside a datacenter reaches its port 25. Needs machines.
    pub fn close_port(&self, name: &str) {
        self.network.hosts().close_port(self.index(name) as u64 + 1, 25).expect("the machine is ours");
    }

    /// Mends all links and ports.
    pub fn mend(&self) {
        self.network.mend();
    }

    /// Stops all processes of a datacenter where they stand, or lets them go on.
    pub fn freeze(&self, name: &str, freezes: bool) {
        (1..=3).for_each(|id| self.nodes(name).pause(id, freezes));
    }

    /// Takes all room from a datacenter's disks, or gives it back. Without small disks, its nodes restart
    /// one by one with a reserve that no disk has.
    pub fn fill(&mut self, name: &str, fills: bool) {
        for id in 1..=3 {
            let nodes = self.nodes(name);
            if self.setup.has_small_disks {
                let file = filler(nodes, id);
                if fills { fill(&file) } else { std::fs::remove_file(file) }.expect("a file of our own");
                continue;
            }
            let [old, new] = if fills { RESERVES } else { [RESERVES[1], RESERVES[0]] };
            self.restart_with(name, id, old, new);
        }
    }

    /// Restarts a node with a disk that takes a second to sync, or with its own again.
    pub fn slow_disk(&mut self, name: &str, id: u64, slows: bool) {
        let [old, new] = if slows { STORAGE } else { [STORAGE[1], STORAGE[0]] };
        self.restart_with(name, id, old, new);
    }

    /// True if `status --check` fails in a datacenter, and says `words`.
    pub fn has_problem(&self, name: &str, words: &str) -> bool {
        let output = self.ask(name, "status --check");
        !output.status.success() && String::from_utf8_lossy(&output.stdout).contains(words)
    }

    /// Restarts a node with one piece of its node file replaced.
    fn restart_with(&mut self, name: &str, id: u64, old: &str, new: &str) {
        let file = self.nodes(name).config(id);
        let text = std::fs::read_to_string(&file).expect("a node file");
        std::fs::write(file, text.replace(old, new)).expect("it is ours");
        self.restart_node(name, id);
    }

    /// Stops a node by SIGTERM, starts it, and waits until its cluster has a leader.
    pub fn restart_node(&mut self, name: &str, id: u64) {
        let nodes = self.nodes_mut(name);
        nodes.stop(id);
        nodes.start(id);
        nodes.wait_open(id);
        nodes.wait_leader();
    }

    /// Kills all processes of a datacenter at once. Its disks stay.
    pub fn kill(&mut self, name: &str) {
        self.nodes_mut(name).kill_all();
    }

    /// Kills a datacenter and empties its disks. Node files and logs stay.
    pub fn burn(&mut self, name: &str) {
        self.kill(name);
        (1..=3).for_each(|id| empty(&self.nodes(name).data(id)));
    }

    /// Starts the nodes of a datacenter that do not run, and waits until they listen and have a leader.
    pub fn restart(&mut self, name: &str) {
        self.start_stopped(name);
        (1..=3).for_each(|id| self.nodes(name).wait_open(id));
        self.nodes(name).wait_leader();
    }

    /// Runs `cluster recover` on node 1 of a killed datacenter, and starts that node alone.
    pub fn recover(&mut self, name: &str) {
        self.run(name, "cluster recover --yes");
        self.nodes_mut(name).start(1);
        self.nodes(name).wait_open(1);
    }

    /// Copies the data directories of a datacenter as of one moment, as snapshots of its machines would.
    pub fn copy_disks(&self, name: &str) {
        self.freeze(name, true);
        for id in 1..=3 {
            empty(&self.copy_of(name, id));
            copy(&self.nodes(name).data(id), &self.copy_of(name, id));
        }
        self.freeze(name, false);
    }

    /// Kills a datacenter and puts back what [`Fleet::copy_disks`] copied. [`Fleet::restart`] starts it.
    pub fn restore_disks(&mut self, name: &str) {
        self.burn(name);
        (1..=3).for_each(|id| copy(&self.copy_of(name, id), &self.nodes(name).data(id)));
    }

    fn copy_of(&self, name: &str, id: u64) -> PathBuf {
        self.scratch().join(format!("copy-{name}-{id}"))
    }
}

/// Removes what is in a directory, which may be a mount point.
fn empty(dir: &Path) {
    for path in std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let removed = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
        removed.expect("the files are ours");
    }
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").args(["-a", "--sparse=always"]).arg(from.join(".")).arg(to).status();
    assert!(status.is_ok_and(|status| status.success()), "{} cannot be copied", from.display());
}
