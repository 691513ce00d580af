//! Bundles, the Debian package, and the notifications that systemd waits for.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use jepsen_style_tests::machines::network;
use jepsen_style_tests::run::nodes::{binary, holdfast};
use jepsen_style_tests::tools::{is_installed, needed, programs, signal, wait_for};

use super::{TIMEOUT, assert_fails, said};

/// A node that is started as systemd would, and the socket on which it reports.
struct Service(Child, UnixDatagram);

impl Service {
    fn start(dir: &Path) -> Service {
        let socket = UnixDatagram::bind(dir.join("notify")).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let child = Command::new("sh")
            .args(["-c", "WATCHDOG_PID=$$ exec \"$0\" run --config node.toml"])
            .arg(binary().canonicalize().unwrap())
            .current_dir(dir)
            .env("NOTIFY_SOCKET", dir.join("notify"))
            .env("WATCHDOG_USEC", "2000000")
            .stdin(Stdio::null())
            .spawn();
        Service(child.unwrap(), socket)
    }

    /// Returns all that the node reports up to `state`.
    fn wait(&self, state: &str) -> String {
        let mut all = String::new();
        let mut message = [0; 256];
        wait_for(state, || {
            let length = self.1.recv(&mut message).unwrap();
            all += &String::from_utf8_lossy(&message[..length]);
            all.contains(state)
        });
        all
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.status.success(), "{}", said(&output));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn bundles_make_a_cluster_that_reports_to_systemd() {
    if programs(&["unshare", "mount"]).is_none() || !network::is_own() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let nodes = [1, 2, 3].map(|id| format!("--node={id}=127.0.0.{id},power={id},network={id}"));
    succeeded(holdfast(&["init", &path("cluster"), "--bundle", &nodes[0], &nodes[1], &nodes[2]]));
    let install = |bundle: &str, to: &str| {
        holdfast(&["install", &path(&format!("cluster/{bundle}.tar")), "--dir", &path(to)])
    };
    for name in ["node-1", "node-1", "node-2", "node-3", "operator"] {
        succeeded(install(name, name));
        assert!(!dir.path().join(name).join("pki/ca.key").exists());
    }
    assert_fails(&install("node-2", "node-1"), "nothing was changed");
    assert_eq!(fs::metadata(path("node-1/pki/node-1.key")).unwrap().permissions().mode() & 0o777, 0o640);

    let start = |id: u64| {
        let file = path(&format!("node-{id}/node.toml"));
        let text = fs::read_to_string(&file).unwrap().replace("/var/lib/holdfast", "data");
        let text = text.replace("/var/log/holdfast/", "").replace("0.0.0.0", &format!("127.0.0.{id}"));
        fs::write(file, text).unwrap();
        Service::start(&dir.path().join(format!("node-{id}")))
    };
    let first = start(1);
    assert!(!(first.wait("WATCHDOG=1") + &first.wait("WATCHDOG=1")).contains("READY"), "it has no peers yet");
    let others = [start(2), start(3)];
    others.iter().chain([&first]).for_each(|node| drop(node.wait("READY=1")));
    let check = ["status", "--check", "--config", &path("operator/node.toml")];
    wait_for("a healthy cluster", || holdfast(&check).status.success());

    // A mount namespace gives each command an `/etc` of its own.
    let on_machine = |script: &str| {
        let script = format!("mount -t tmpfs none /etc; {script}; exec \"$0\" status");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script]).arg(binary().canonicalize().unwrap());
        command
            .current_dir(dir.path())
            .env("HOME", path("home"))
            .env_remove("HOLDFAST_CONFIG")
            .output()
            .unwrap()
    };
    assert_eq!(on_machine(":").status.code(), Some(2), "elsewhere --config is required");
    assert_fails(&on_machine("ln -s $PWD/node-1 /etc/holdfast"), "needs an operator's identity");
    let with_bundle = on_machine("ln -s $PWD/node-1 /etc/holdfast; \"$0\" install cluster/operator.tar");
    assert!(succeeded(with_bundle).contains("accepting mail"));
    assert!(signal("TERM", first.0.id()));
    first.wait("STOPPING=1");
}

/// The kernel gives the files in `/proc/PID` to root if it will not dump the process (proc_pid(5)).
#[test]
fn the_kernel_is_told_not_to_dump_the_program() {
    let dir = tempfile::tempdir().unwrap();
    let program = dir.path().join("holdfast");
    let is_root = dir.path().metadata().unwrap().uid() == 0;
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    succeeded(Command::new("cp").arg(binary()).arg(&program).output().unwrap());
    for (dumpable, is_protected) in [("", true), ("1", false)] {
        let mut command = Command::new(&program);
        command.args(["password", "ann"]).env("HOLDFAST_DUMPABLE", dumpable).stdin(Stdio::piped());
        if is_root {
            command.uid(65534);
        }
        let mut child = command.spawn().unwrap();
        let status = format!("/proc/{}/status", child.id());
        wait_for("it to read its input", || fs::read_to_string(&status).unwrap().contains("S (sleeping)"));
        let owner = fs::metadata(&status).unwrap().uid();
        drop((child.kill(), child.wait()));
        assert_eq!(owner == 0, is_protected, "HOLDFAST_DUMPABLE={dumpable}");
    }
}

/// Builds the package in `dir`, and returns its path.
fn build_package(dir: &Path) -> Option<String> {
    programs(&["readelf", "dpkg-deb", "dpkg", "bash", "strip", "tar", "gzip"])?;
    let peer = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target/peers/mdbook/bin/mdbook");
    needed("mdbook", (peer.exists() || is_installed("mdbook")).then_some(()))?;
    let build = concat!(env!("CARGO_MANIFEST_DIR"), "/../config/debian/build");
    Some(succeeded(Command::new(build).arg(binary()).arg(dir).output().unwrap()).trim().into())
}

#[test]
fn lintian_finds_no_error_in_the_package() {
    let dir = tempfile::tempdir().unwrap();
    let Some(package) = programs(&["lintian"]).and_then(|_| build_package(dir.path())) else { return };
    // The spelling of the program's strings is never an error, and takes long to check.
    let options = ["--fail-on", "error", "--dont-check-part", "binaries/spelling"];
    succeeded(Command::new("lintian").args(options).arg(package).output().unwrap());
}

#[test]
fn the_package_has_a_hardened_unit_and_the_programs_help() {
    let dir = tempfile::tempdir().unwrap();
    let tools = programs(&["systemd-analyze", "zcat", "perl"]);
    let Some(package) = tools.and_then(|_| build_package(dir.path())) else { return };
    let in_root = |command: &str| {
        succeeded(Command::new("bash").args(["-ec", command]).current_dir(dir.path()).output().unwrap())
    };
    in_root(&format!("dpkg-deb --extract {package} .; test -d lib || ln -s usr/lib lib"));
    // needrestart evaluates its settings as Perl, and skips a unit whose pattern has the value 0.
    let skipped = r#"perl -e 'my %nrconf = (override_rc => { qr(^dbus) => 0 }); eval `cat etc/needrestart/conf.d/*`;
        for my $unit (@ARGV) { print "$unit " if grep { $unit =~ $_ && !$nrconf{override_rc}{$_} } keys %{$nrconf{override_rc}} }
        ' dbus.service holdfast.service holdfast-clamd.service holdfast-backup.service"#;
    assert_eq!(in_root(skipped), "dbus.service holdfast.service holdfast-clamd.service ");
    in_root(
        "systemd-analyze security --offline=true --threshold=19 $PWD/lib/systemd/system/holdfast.service",
    );
    let units = "$PWD/lib/systemd/system/holdfast-backup";
    in_root(&format!("systemd-analyze security --offline=true --threshold=25 {units}.service"));
    in_root(&format!("systemd-analyze calendar $(sed -n s/OnCalendar=//p {units}.timer)"));
    in_root(
        "usr/bin/holdfast --version; test -f etc/logrotate.d/holdfast -a -f usr/share/holdfast/alerts.yml",
    );
    in_root("test -f usr/share/holdfast/ansible/site.yml");
    in_root("cd usr/share/doc/holdfast; ls manual/install.md html/{index,reference/alerts,help/index}.html");
    assert!(in_root("zcat usr/share/man/man1/holdfast-queue-hold.1.gz").contains("on hold"));
    let complete =
        "COMP_WORDS=(holdfast queue sh) COMP_CWORD=2; _holdfast holdfast sh queue; echo ${COMPREPLY[@]}";
    assert_eq!(
        in_root(&format!(". usr/share/bash-completion/completions/holdfast; {complete}")),
        "show shape\n"
    );
}
