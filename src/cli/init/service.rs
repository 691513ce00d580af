//! `init --domain`: the settings, keys, DNS records, firewall and inventory of the whole service.
//!
//! The first datacenter's directory is the service's home. `--join` adds a datacenter to the
//! inventory there, and writes the DNS records and the firewall again.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use holdfast_base::clock;
use holdfast_base::config::{Config, secret_file};
use holdfast_base::tls::cluster_ca::{Authority, VALID_DAYS, write_new};
use holdfast_base::tls::operator::{Operator, Role, parse_name};
use holdfast_base::tls::pem_file;
use holdfast_base::tls::x509::{self, X509};
use toml::{Table, Value};

const DATACENTERS_MAX: usize = 3;
use holdfast_tools::logstore::archive_keys;
use holdfast_tools::pki::bundle::{ACME_CA_FILE, BACKUP_KEY_FILE, FIRST_DKIM_KEY_FILE, WRAPPING_KEY_FILE};
use holdfast_tools::pki::service_keys as keys;

use super::derived::{FIREWALL_FILE, ZONE_FILE, listed_dkim_records};
use super::firewall::{self, Ports};
use super::inventory::{self, Common};
use super::machine::Machine;
use super::options::Options;
use super::panel_url::PanelUrl;
use super::plan::{Planned, public_address, service_hostname};
use super::settings::{self, merge, setting, table};
use super::zone;

const SUPERUSER_KEY_FILE: &str = "superuser.key";
/// The playbook, as the package installs it.
const PLAYBOOK: &str = "/usr/share/holdfast/ansible/site.yml";

/// All that `--domain` adds, before anything is written.
pub(super) struct Service<'a> {
    options: &'a Options,
    domain: &'a str,
    nodes: &'a [Planned],
    common: Common,
    /// The nodes in their order, any store, and then the machines of other datacenters.
    machines: Vec<Machine>,
    /// The settings of each node alone.
    own: Vec<Table>,
    panel: PanelUrl,
    /// Files for the new directory, with their contents and modes.
    files: Vec<(&'static str, String, u32)>,
}

impl<'a> Service<'a> {
    /// Returns `None` without `--domain`.
    pub(super) fn plan(
        options: &'a Options,
        nodes: &'a [Planned],
        postmaster: Option<&str>,
    ) -> anyhow::Result<Option<Service<'a>>> {
        let Some(domain) = options.service.domain.as_deref() else { return Ok(None) };
        let machine = |it: &Planned| Machine::new(it.hostname.clone(), &it.host, &it.public, true);
        let mut machines = nodes.iter().map(machine).collect::<anyhow::Result<Vec<_>>>()?;
        let has_ipv6 = machines.iter().flat_map(|it| &it.public).any(|address| address.is_ipv6());
        machines.extend(options.service.store.as_deref().map(|it| store(options, domain, it)).transpose()?);
        let mut files = Vec::new();
        let common = match &options.service.join {
            Some(home) => join(options, domain, home, &mut machines, &mut files)
                .with_context(|| format!("--join {}", home.display()))?,
            None => found(options, domain, postmaster, nodes, &mut files)?,
        };
        ensure!(
            options.service.store.is_none() || !common.holdfast_alerts.is_empty(),
            "--store needs --postmaster and --alerts-via, so that its alerts reach somebody"
        );
        let panel = PanelUrl::parse(setting(&common.holdfast_settings, "panel", "url").unwrap_or_default())?;
        let has_acme = setting(&common.holdfast_settings, "acme", "directory").is_some();
        let mut own = Vec::new();
        for (node, machine) in nodes.iter().zip(&machines) {
            let mut all = settings::identity(node, &machine.public);
            let panel_port = options.panel_port(&panel, node.id);
            merge(&mut all, &settings::listeners(options, node, (has_ipv6, has_acme), panel_port)?);
            own.push(all);
        }
        let service = Service { options, domain, nodes, common, machines, own, panel, files };
        service.check_room()?;
        Ok(Some(service))
    }

    fn home(&self) -> &Path {
        self.options.service.join.as_deref().unwrap_or(&self.options.dir)
    }

    fn inventory_file(&self) -> PathBuf {
        self.home().join(inventory::DIR).join(format!("datacenter-{}.toml", self.options.name()))
    }

    fn store_name(&self) -> anyhow::Result<String> {
        parse_name(&format!("store-{}", self.options.name())).map_err(|_| {
            let option = if self.options.name.is_some() { "--name" } else { "--datacenter" };
            anyhow::anyhow!("{option} {}: choose a shorter, plainer name", self.options.name())
        })
    }

    fn check_room(&self) -> anyhow::Result<()> {
        self.store_name()?;
        let name = self.options.name();
        ensure!(
            !self.options.has_inventory() || !inventory::is_reserved(name),
            "the inventory has a group of its own named {name}; choose another name for the datacenter"
        );
        let others = [ZONE_FILE, FIREWALL_FILE, "logs.toml", "ansible.cfg", inventory::DIR];
        let names = self.files.iter().map(|(name, ..)| *name).chain(others);
        for file in names.map(|name| self.options.dir.join(name)).chain([self.inventory_file()]) {
            ensure!(!file.exists(), "{} exists: refusing to overwrite it", file.display());
        }
        for (at, machine) in self.machines.iter().enumerate() {
            let is_twice = self.machines[..at].iter().any(|other| other.name == machine.name);
            ensure!(!is_twice, "two machines would be named {}; give each its own id and host", machine.name);
            let shares_host = self.machines[..at].iter().any(|other| other.host == machine.host);
            ensure!(
                !shares_host || !self.options.has_inventory(),
                "two machines would be at {}; give each node and each log archive its own",
                machine.host
            );
        }
        Ok(())
    }

    /// Adds the service's settings to the file `text` of the node at `index`.
    pub(super) fn apply(&self, text: &str, index: usize) -> anyhow::Result<String> {
        let mut file: Table = toml::from_str(text)?;
        merge(&mut file, &self.common.holdfast_settings);
        merge(&mut file, &self.own[index]);
        let text = format!("{}\n\n{}", text.lines().next().unwrap_or_default(), toml::to_string(&file)?);
        let config = Config::parse("the new configuration file", &text, Path::new(""))?;
        ensure!(config.clashing_addresses().is_none(), "two of the service's ports are the same; change one");
        Ok(text)
    }

    /// Writes all but the node files, their certificates and their bundles.
    pub(super) fn write(&self, authority: &Authority) -> anyhow::Result<()> {
        let dir = &self.options.dir;
        let home = self.home();
        self.files.iter().try_for_each(|(name, text, mode)| write_new(&dir.join(name), text, *mode))?;
        let store = self.store_name()?;
        for (name, role) in [(&*store, Role::Logs), ("backup", Role::Admin), ("prometheus", Role::Monitor)] {
            let issued_unix_ms = clock::wall().timestamp_millis() as u64;
            let operator =
                Operator { name: name.into(), role, issued_unix_ms, us_person: role == Role::Logs };
            let (certificate, key) = authority.issue(operator.certificate_names(), name, VALID_DAYS)?;
            write_new(&dir.join("pki").join(operator.file_name()), &(certificate + &key), 0o600)?;
        }
        write_new(&dir.join("logs.toml"), &self.store_settings(&store), 0o644)?;
        let dkim_records = match self.options.service.join {
            Some(_) => listed_dkim_records(home)?,
            None => {
                let key = serde_json::from_str(&pem_file::read(&dir.join(FIRST_DKIM_KEY_FILE))?)?;
                zone::first_dkim_record(self.domain, &key)
            }
        };
        let zone = zone::text(self.domain, &self.panel.host, &self.machines, &dkim_records);
        pem_file::replace(&home.join(ZONE_FILE), &zone, 0o644)?;
        let rules = firewall::text(&self.ports(), &self.machines, &self.common.holdfast_operators_from);
        pem_file::replace(&home.join(FIREWALL_FILE), &rules, 0o644)?;
        if self.options.has_inventory() { self.write_inventory() } else { Ok(()) }
    }

    fn store_settings(&self, store: &str) -> String {
        format!(
            "# The settings of `holdfast logs run` in this directory. The playbook writes its own.\n\
             dir = \"logs\"\nsuperuser_keys = {}\n\n\
             [cluster]\nconfig = \"node-{}.toml\"\nidentity = \"pki/operator-{store}.pem\"\n",
            Value::from(self.common.holdfast_superuser_keys.clone()),
            self.nodes[0].id
        )
    }

    fn ports(&self) -> Ports {
        if self.options.has_inventory() {
            return Ports::of_playbook();
        }
        let peers = self.nodes.iter().flat_map(|node| [node.peer].into_iter().chain(node.link)).collect();
        Ports { peers, admin: self.nodes.iter().map(|node| node.admin).collect() }
    }

    fn write_inventory(&self) -> anyhow::Result<()> {
        let nodes = self.nodes.iter().zip(&self.machines).zip(&self.own);
        let nodes = Vec::from_iter(nodes.map(|((node, machine), own)| (node, machine, own)));
        let store = self.options.service.store.as_ref().map(|_| &self.machines[nodes.len()]);
        let text = inventory::datacenter_text(self.options, &nodes, store)?;
        pem_file::replace(&self.inventory_file(), &text, 0o644)?;
        if self.options.service.join.is_none() {
            let settings = include_str!("../../../config/ansible/ansible.cfg").replace("/hosts.yml", "");
            write_new(&self.home().join("ansible.cfg"), &settings, 0o644)?;
            write_new(
                &self.home().join(inventory::COMMON_FILE),
                &inventory::common_text(&self.common)?,
                0o644,
            )?;
        }
        Ok(())
    }

    fn warn_of_mistakes(&self) {
        let is_private = |it: &&IpAddr| matches!(it, IpAddr::V4(address) if address.is_private());
        let mut public = self.machines.iter().flat_map(|it| &it.public);
        if let Some(address) = public.find(is_private) {
            eprintln!(
                "warning: {ZONE_FILE} publishes the private address {address}; name the real one with public="
            );
        }
        if !self.common.holdfast_alerts.is_empty() && self.common.holdfast_heartbeat.is_none() {
            eprintln!(
                "warning: without --heartbeat, nobody hears if monitoring itself fails; set holdfast_heartbeat in {} \
                 to the URL of an outside watcher",
                inventory::COMMON_FILE
            );
        }
        let is_own = |name: &str| name == self.domain || name.ends_with(&format!(".{}", self.domain));
        let alerts = |key| self.common.holdfast_alerts.get(key).and_then(Value::as_str).unwrap_or_default();
        let server = alerts("smarthost").rsplit_once(':').map(|it| it.0);
        if server.into_iter().chain(alerts("to").rsplit_once('@').map(|it| it.1)).any(is_own) {
            eprintln!(
                "warning: --alerts-via and --postmaster should lie outside {}, so that alerts arrive when it fails",
                self.domain
            );
        }
    }

    /// Prints the secrets for the safe, and the steps that follow.
    pub(super) fn print_steps(&self) {
        let dir = &self.options.dir;
        let home = self.home();
        let datacenter = self.options.name();
        let mut secrets = vec![("pki/ca.key", "signs the certificates of nodes and operators")];
        if self.options.service.join.is_none() {
            secrets.extend([
                (WRAPPING_KEY_FILE, "opens the DKIM keys"),
                (BACKUP_KEY_FILE, "opens the backups"),
                (SUPERUSER_KEY_FILE, "opens the log archives; delete it here afterwards"),
            ]);
        }
        println!("\n1. Copy into a safe:");
        let width = dir.join(WRAPPING_KEY_FILE).display().to_string().len();
        for (name, purpose) in secrets {
            println!("     {:width$}  {purpose}", dir.join(name).display().to_string());
        }
        println!("2. Publish the DNS records in {}", home.join(ZONE_FILE).display());
        let config = dir.join(format!("node-{}.toml", self.nodes[0].id)).display().to_string();
        if !self.options.has_inventory() {
            println!("3. Start each node with its file, and then the log archive:");
            println!("     holdfast run --config {config}");
            println!("     holdfast logs run --config {}", dir.join("logs.toml").display());
        } else {
            println!(
                "3. Save the package as {}, and set up the machines:",
                home.with_file_name("holdfast.deb").display()
            );
            println!("     cd {} && ansible-playbook {PLAYBOOK}", home.display());
        }
        if self.options.service.join.is_none() {
            println!("4. Get your link to the panel at {}:", self.panel);
            println!("     holdfast panel invite YOUR-ADDRESS --superuser --us-person --config {config}");
            println!("   Leave out --us-person unless you are one.");
        }
        self.warn_of_mistakes();
        if self.options.has_inventory() && dir.file_name() != Some(datacenter.as_ref()) {
            eprintln!("warning: the playbook needs this directory under the name {datacenter}; rename it");
        }
        if self.options.has_inventory() && self.options.service.store.is_none() {
            eprintln!("warning: without --store, {datacenter} gets no log archive, backups or monitoring");
        }
    }
}

/// Reads the value of `--store`.
fn store(options: &Options, domain: &str, text: &str) -> anyhow::Result<Machine> {
    let mut words = text.split(',');
    let host = words.next().unwrap_or_default();
    let address = |word: &str| {
        let form = || format!("--store {text}: write HOST or HOST,public=ADDRESS");
        public_address(word.strip_prefix("public=").with_context(form)?)
    };
    let public = words.map(address).collect::<anyhow::Result<Vec<_>>>()?;
    Machine::new(service_hostname(options, domain, host, "store"), host, &public, false)
}

/// Makes the keys and the common variables of a new service.
fn found(
    options: &Options,
    domain: &str,
    postmaster: Option<&str>,
    nodes: &[Planned],
    files: &mut Vec<(&'static str, String, u32)>,
) -> anyhow::Result<Common> {
    let wrapping = keys::keyring()?;
    let (identity, public_key) = archive_keys::generate();
    files.extend([
        (FIRST_DKIM_KEY_FILE, keys::first_dkim_key(domain, &wrapping)?, 0o600),
        (WRAPPING_KEY_FILE, wrapping, 0o600),
        (BACKUP_KEY_FILE, keys::keyring()?, 0o600),
        (SUPERUSER_KEY_FILE, identity, 0o600),
    ]);
    if let Some(file) = &options.service.acme_ca {
        files.push((ACME_CA_FILE, x509::bundle(&X509::read_all(file).context("--acme-ca")?), 0o644));
    }
    let alerts = options.service.alerts_via.as_deref().zip(postmaster).map(|(server, to)| {
        table([
            ("to", to.into()),
            ("from", settings::own_sender(domain).into()),
            ("smarthost", server.into()),
        ])
    });
    Ok(Common {
        holdfast_settings: settings::common(options, domain, postmaster, nodes),
        holdfast_superuser_keys: vec![public_key],
        holdfast_operators_from: options.service.operators_from.clone(),
        holdfast_alerts: alerts.unwrap_or_default(),
        holdfast_heartbeat: options.service.heartbeat.clone(),
        holdfast_datacenter: None,
    })
}

/// Takes the machines, the shared keys and the common variables of the service in `home`.
fn join(
    options: &Options,
    domain: &str,
    home: &Path,
    machines: &mut Vec<Machine>,
    files: &mut Vec<(&'static str, String, u32)>,
) -> anyhow::Result<Common> {
    let (common, others) = inventory::read(home).context("name the directory of the first datacenter")?;
    let known = setting(&common.holdfast_settings, "authentication", "domain").unwrap_or_default();
    ensure!(known == domain, "that service has the domain {known}, not {domain}");
    let parent = |dir: &Path| std::path::absolute(dir).ok()?.parent()?.canonicalize().ok();
    let wanted = home.canonicalize()?.with_file_name(options.name());
    let is_named = options.dir.file_name() == wanted.file_name();
    ensure!(is_named && parent(&options.dir) == parent(&wanted), "DIR must be {}", wanted.display());
    let mut datacenters = inventory::datacenters(home)?;
    datacenters.remove(options.datacenter());
    ensure!(
        datacenters.len() < DATACENTERS_MAX,
        "a fleet has at most {DATACENTERS_MAX} datacenters; first remove one from the fleet and from the inventory"
    );
    machines.extend(others);
    for name in [WRAPPING_KEY_FILE, FIRST_DKIM_KEY_FILE] {
        files.push((name, secret_file::read("its key", &home.join(name))?, 0o600));
    }
    files.extend(pem_file::read_optional(&home.join(ACME_CA_FILE))?.map(|text| (ACME_CA_FILE, text, 0o644)));
    Ok(common)
}
