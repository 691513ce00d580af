//! Machines with the Debian package, on which a test runs the manual's commands as they are written.
//!
//! dpkg installs the package into overlays of this machine's directories. Each node has its own copy of the
//! package's directories. There is no systemd, so a script stands in for `systemctl`: it runs the unit's
//! `ExecStart` and `ExecReload` as the unit's user, with its capability and its umask.

use std::path::Path;
use std::process::{Command, Output};

use super::hosts::{self, Hosts};
use crate::run::nodes::binary;
use crate::scratch::Scratch;
use crate::tools::{programs, root};

/// The commands that the package adds to a machine.
const COMMANDS: &str = concat!(
    "holdfast() { /usr/bin/holdfast \"$@\"; }\n",
    "systemctl() { '",
    env!("CARGO_MANIFEST_DIR"),
    "/src/machines/systemctl' \"$@\"; }\n",
);
/// The directories that each machine has for itself.
const OWN_DIRS: &str = "/etc/holdfast /var/lib/holdfast /var/log/holdfast /run/holdfast";

/// Machines whose resolver is at [`Hosts::OUTSIDE`]. They share one working directory.
pub struct Packaged {
    dir: Scratch,
}

impl Packaged {
    /// Makes `count` machines. Returns `None` outside the test's own namespaces, or if a program is missing.
    ///
    /// # Panics
    /// If the package cannot be built or installed.
    pub fn new(count: u64) -> Option<Packaged> {
        programs(&["readelf", "dpkg-deb", "dpkg", "bash", "strip", "tar", "gzip"])?;
        programs(&["dpkg-split", "diff", "ldconfig", "start-stop-daemon", "getent", "useradd", "usermod"])?;
        root()?;
        if !hosts::are_own() {
            return None;
        }
        Hosts::new(count, None).expect("machines");
        let machines = Packaged { dir: Scratch::new() };
        let build = concat!(env!("CARGO_MANIFEST_DIR"), "/../config/debian/build");
        let program = binary().canonicalize().expect("the program exists");
        let resolver = Hosts::OUTSIDE;
        machines.run(
            0,
            &format!(
                "package=$('{build}' '{}' .)
                for dir in etc usr var; do
                  mkdir -p layers/$dir layers/$dir.work
                  mount -t overlay overlay -o lowerdir=/$dir,upperdir=layers/$dir,workdir=layers/$dir.work /$dir
                done
                # Only in the overlays: what this machine has of Holdfast must not show through.
                rm -rf /etc/resolv.conf /etc/holdfast /var/lib/holdfast /var/log/holdfast
                echo 'nameserver {resolver}' >/etc/resolv.conf
                dpkg --force-unsafe-io --no-triggers --install \"$package\"
                install -d -o holdfast /run/holdfast
                for id in $(seq {count}); do
                  for dir in {OWN_DIRS}; do mkdir -p machine-$id${{dir%/*}}; cp -a $dir machine-$id$dir; done
                  ip -n n$id route add default via {resolver}
                done",
                program.display()
            ),
        );
        Some(machines)
    }

    /// The working directory.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Runs `script` as root on machine `id`, or for 0 on the operator's own. It stops at the first failure.
    ///
    /// # Panics
    /// If bash does not start.
    pub fn try_run(&self, id: u64, script: &str) -> Output {
        let dir = self.path().display();
        let mut command = if id == 0 { Command::new("env") } else { Hosts::command(id) };
        // `ip netns exec` gives each command its own mounts.
        let setup = match id {
            0 => "export HOLDFAST_CONFIG=~/.config/holdfast/node.toml".into(),
            _ => format!("for dir in {OWN_DIRS}; do mount --bind machine-{id}$dir $dir; done"),
        };
        command.args(["bash", "-e", "-o", "pipefail", "-c", &format!("{COMMANDS}{setup}\n{script}")]);
        command
            .current_dir(self.path())
            .env_remove("HOLDFAST_CONFIG")
            .env("HOME", format!("{dir}/home-{id}"));
        command.output().expect("bash starts")
    }

    /// As [`Packaged::try_run`]; returns the standard output.
    ///
    /// # Panics
    /// If the script fails.
    pub fn run(&self, id: u64, script: &str) -> String {
        let Output { status, stdout, stderr } = self.try_run(id, script);
        let [stdout, stderr] = [stdout, stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
        assert!(status.success(), "on machine {id}:\n{script}\n{stdout}{stderr}");
        stdout
    }
}
