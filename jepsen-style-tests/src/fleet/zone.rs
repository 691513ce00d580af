//! A fleet's zone: one Knot in each datacenter, a third party's secondary, and the senders' resolver.
//!
//! The tests in `fleet::steering` need root. Each node has a public address, and each Knot is set
//! up by `fleet knot-config`. Postfix and Exim send with DANE through a validating Unbound. The TTL
//! is 5 s, a takeover comes after 20 s, and the senders wait 2 s for a silent address. Other fleets
//! of the harness take over only on command.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::datacenters::{Fleet, text_of};
use super::public::Addresses;
use crate::machines::hosts::{self, Hosts};
use crate::peers::name_server::TLSA;
use crate::peers::question::{A, ask};
use crate::peers::unbound::Unbound;
use crate::tools::{PATIENCE, programs, secret, waited};

/// The zone, which is also the domain whose mail the fleet takes.
pub const ZONE: &str = "fleet.test";
/// The name in its MX record.
pub const MX: &str = "in.fleet.test";
/// The lifetime of that name's records.
pub const TTL: Duration = Duration::from_secs(5);
/// The secondary's address.
pub const SECONDARY: Ipv4Addr = Hosts::OUTSIDE;
/// The resolver's address.
pub const RESOLVER: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// The name servers, which end with this value. Those of datacenters are numbered from 1, the secondary 0.
pub struct Zone {
    dir: tempfile::TempDir,
    servers: [Option<Child>; 4],
    resolver: Option<Unbound>,
}

impl Zone {
    /// Makes the TSIG key. `None` if a program is not installed.
    pub fn prepare() -> Option<Zone> {
        programs(&["knotd", "keymgr", "openssl", "unbound"])?;
        let dir = tempfile::Builder::new().prefix("holdfast-zone-").tempdir().expect("a directory");
        secret(
            &dir.path().join("tsig.key"),
            &run(Command::new("keymgr").args(["-t", "fleet", "hmac-sha256"])),
        );
        Some(Zone { dir, servers: Default::default(), resolver: None })
    }

    /// The section `[fleet.dns]` for the nodes of a datacenter.
    pub fn section(&self, number: u64) -> String {
        format!(
            "\n[fleet.dns]\nserver = \"{}\"\nnames = [\"{MX}\"]\nkey_file = \"{}\"\nttl = \"{}s\"\n",
            Zone::address(number),
            self.dir.path().join("tsig.key").display(),
            TTL.as_secs()
        )
    }

    /// The TSIG key's secret, as configurations have it.
    pub fn secret(&self) -> String {
        let text = std::fs::read_to_string(self.dir.path().join("tsig.key")).expect("it was made");
        text.lines().find_map(|line| line.trim().strip_prefix("secret: ")).expect("a secret").into()
    }

    /// A server's address.
    pub fn address(number: u64) -> Ipv4Addr {
        if number == 0 { SECONDARY } else { Hosts::address(number) }
    }

    /// Starts the servers of three datacenters from `fleet knot-config`, with one signing key, and the
    /// secondary. Starts the resolver, and makes it that of all programs in this process's namespaces.
    pub fn serve(&mut self, fleet: &Fleet) {
        let name_servers = (0..4).map(|n| format!("@ NS ns{n}\nns{n} A {}\n", Zone::address(n)));
        let records = format!("$ORIGIN {ZONE}.\n$TTL 60\n@ SOA ns1 admin 1 60 5 86400 5\n@ MX 10 {MX}.\n")
            + &String::from_iter(name_servers);
        for (number, name) in (1..).zip(fleet.names()) {
            let storage = self.storage(number).display().to_string();
            let words = format!("fleet knot-config --secondary {SECONDARY} --storage {storage}");
            write(&self.storage(number).join(format!("{ZONE}.zone")), &records);
            write(&self.file(number), &fleet.run(&name, &words));
        }
        write(&self.file(0), &self.secondary_config());
        let anchor = self.dir.path().join("anchor");
        write(&anchor, &self.share_signing_key());
        [1, 2, 3, 0].into_iter().for_each(|number| self.restart(number, &|text| text, None));
        let servers = Vec::from_iter((0..4).map(|number| Zone::address(number).to_string()));
        self.resolver = Unbound::start_at(53, &anchor, &[ZONE], &servers);
        hosts::use_resolver(RESOLVER, self.dir.path()).expect("a mount namespace of our own");
    }

    /// Makes and imports one key by the commands in the configuration's comments. Returns its DNSKEY record.
    fn share_signing_key(&self) -> String {
        let follow = |number, program: &str| {
            let file = self.file(number).display().to_string();
            let start = format!("#   {program} ");
            let text = std::fs::read_to_string(&file).expect("it was written");
            let line = text.lines().find(|line| line.starts_with(&start)).expect("a command in a comment");
            let line = line[1..].replace("ZONE", ZONE).replace("THIS_FILE", &file);
            run(Command::new("sh").args(["-c", &line]).current_dir(self.dir.path()));
        };
        follow(1, "openssl");
        (1..=3).for_each(|number| follow(number, "keymgr"));
        let record = run(Command::new("keymgr").arg("-c").arg(self.file(1)).args([ZONE, "dnskey"]));
        record.replace(" DNSKEY ", " 60 IN DNSKEY ")
    }

    fn secondary_config(&self) -> String {
        let remote = |number| format!("  - id: ns{number}\n    address: {}\n", Zone::address(number));
        format!(
            "server:\n    listen: {SECONDARY}@53\n    rundir: \"{storage}\"\n\
             database:\n    storage: \"{storage}\"\n\
             remote:\n{}\
             acl:\n  - id: primaries\n    remote: [ns1, ns2, ns3]\n    action: notify\n\
             zone:\n  - domain: {ZONE}\n    storage: \"{storage}\"\n    master: [ns1, ns2, ns3]\n    acl: primaries\n",
            String::from_iter((1..=3).map(remote)),
            storage = self.storage(0).display(),
        )
    }

    /// Starts a server anew, after `edit` has changed its original configuration. With the library
    /// `faketime`, its clock is an hour ahead.
    pub fn restart(&mut self, number: u64, edit: &dyn Fn(String) -> String, faketime: Option<&Path>) {
        self.kill(number);
        let file = self.storage(number).join("running.conf");
        let log = self.storage(number).join("log");
        write(&file, &edit(std::fs::read_to_string(self.file(number)).expect("it was written")));
        let log = std::fs::OpenOptions::new().create(true).append(true).open(log).expect("a log file");
        let mut command = if number == 0 { Command::new("env") } else { Hosts::command(number) };
        command.arg("knotd").arg("-c").arg(file).stdin(Stdio::null());
        command.stdout(log.try_clone().expect("a log file")).stderr(log);
        if let Some(library) = faketime {
            command
                .env("LD_PRELOAD", library)
                .env("FAKETIME", "+1h")
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }
        self.servers[number as usize] = Some(command.spawn().expect("knotd starts"));
        let serves = waited(PATIENCE / 3, || addresses(Zone::address(number)).is_some());
        assert!(serves, "name server {number} does not serve the zone");
    }

    /// Kills a server.
    pub fn kill(&mut self, number: u64) {
        if let Some(mut child) = self.servers[number as usize].take() {
            drop(child.kill());
            drop(child.wait());
        }
    }

    fn storage(&self, number: u64) -> PathBuf {
        self.dir.path().join(format!("ns{number}"))
    }

    fn file(&self, number: u64) -> PathBuf {
        self.storage(number).join("knot.conf")
    }
}

impl Drop for Zone {
    fn drop(&mut self) {
        for number in 0..4 {
            self.kill(number);
            if std::thread::panicking() {
                let log = std::fs::read_to_string(self.storage(number).join("log")).unwrap_or_default();
                let lines = Vec::from_iter(log.lines());
                eprintln!(
                    "--- name server {number}:\n{}",
                    lines[lines.len().saturating_sub(25)..].join("\n")
                );
            }
        }
    }
}

/// The addresses of [`MX`] at a server, if it answers.
pub fn addresses(server: Ipv4Addr) -> Option<Addresses> {
    ask(server, MX, A).map(|records| records.addresses())
}

/// The TLSA records of [`MX`] at a server in hexadecimal, if it answers.
pub fn keys(server: Ipv4Addr) -> Option<Vec<String>> {
    let records = ask(server, &format!("_25._tcp.{MX}"), TLSA)?;
    Some(records.data.iter().map(|data| data_encoding::HEXLOWER.encode(data)).collect())
}

fn write(file: &Path, text: &str) {
    let dir = file.parent().expect("a directory");
    std::fs::create_dir_all(dir).and_then(|()| std::fs::write(file, text)).expect("the directory is ours");
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{command:?}: {}", text_of(&output));
    String::from_utf8_lossy(&output.stdout).into()
}
