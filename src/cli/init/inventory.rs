//! The playbook's inventory, which also tells `init --join` of the service so far.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use anyhow::Context;
use holdfast_tools::logstore::settings::read_toml;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::machine::Machine;
use super::options::Options;
use super::plan::Planned;
use super::settings::{merge, set, table};

pub(super) const DIR: &str = "inventory";
/// The file of the variables that all machines share.
pub(super) const COMMON_FILE: &str = "inventory/all.toml";

/// The variables of all machines that `init` writes and reads.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Common {
    pub(super) holdfast_settings: Table,
    pub(super) holdfast_superuser_keys: Vec<String>,
    /// Only for the firewall's rules.
    pub(super) holdfast_operators_from: Vec<String>,
    /// A mail configuration of Alertmanager.
    #[serde(skip_serializing_if = "Table::is_empty")]
    pub(super) holdfast_alerts: Table,
    /// The URL of the outside watcher.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) holdfast_heartbeat: Option<String>,
    /// Only in a datacenter's group.
    #[serde(skip_serializing)]
    pub(super) holdfast_datacenter: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Group {
    vars: Common,
    hosts: BTreeMap<String, Host>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Host {
    holdfast_host: Option<String>,
    holdfast_id: Option<Value>,
    holdfast_public: Vec<IpAddr>,
}

/// Reads the groups of all files of the inventory.
fn groups(home: &Path) -> anyhow::Result<Vec<Group>> {
    let mut files = Vec::from_iter(std::fs::read_dir(home.join(DIR))?.flatten().map(|entry| entry.path()));
    files.retain(|file| file.extension().is_some_and(|ending| ending == "toml"));
    files.sort();
    let mut all = Vec::new();
    for file in files {
        all.extend(read_toml::<BTreeMap<String, Group>>(&file)?.into_values());
    }
    Ok(all)
}

/// Reads the common variables and all machines from the directory of the first datacenter.
pub(super) fn read(home: &Path) -> anyhow::Result<(Common, Vec<Machine>)> {
    let mut common = read_toml::<BTreeMap<String, Group>>(&home.join(COMMON_FILE))?;
    let common = common.remove("all").context("it lacks [all.vars]")?.vars;
    let mut machines = Vec::new();
    for (name, own) in groups(home)?.into_iter().flat_map(|group| group.hosts) {
        let host = own.holdfast_host.unwrap_or_else(|| name.clone());
        let machine = Machine::new(name.clone(), &host, &own.holdfast_public, own.holdfast_id.is_some());
        machines.push(machine.with_context(|| format!("the host {name}"))?);
    }
    Ok((common, machines))
}

/// Lists the datacenters in the inventory.
pub(super) fn datacenters(home: &Path) -> anyhow::Result<BTreeSet<String>> {
    Ok(groups(home)?.into_iter().filter_map(|group| group.vars.holdfast_datacenter).collect())
}

/// True if Ansible or the role has a group like that of a cluster of this name.
pub(super) fn is_reserved(name: &str) -> bool {
    let group = name.replace(['.', '-'], "_");
    ["all", "ungrouped", "holdfast", "holdfast_stores", "holdfast_in_turn"].contains(&&*group)
}

/// Returns the text of [`COMMON_FILE`].
pub(super) fn common_text(common: &Common) -> anyhow::Result<String> {
    let mut vars = table([
        ("ansible_python_interpreter", "auto_silent".into()),
        ("holdfast_secrets", "{{ inventory_dir | dirname | dirname }}".into()),
        ("holdfast_package", "{{ holdfast_secrets }}/holdfast.deb".into()),
        ("holdfast_home", "{{ inventory_dir | dirname }}".into()),
        ("holdfast_firewall", "{{ holdfast_home }}/firewall.nft".into()),
        ("holdfast_backup_key", "{{ holdfast_home }}/backup.key".into()),
        ("holdfast_public", vec!["{{ holdfast_host }}"].into()),
        ("holdfast_key_generation", 1.into()),
    ]);
    merge(&mut vars, &Table::try_from(common)?);
    let text = toml::to_string(&table([("all", table([("vars", vars.into())]).into())]))?;
    Ok(format!("# The settings of all machines. After a change, run the playbook.\n\n{text}"))
}

/// Names each address once. Without `holdfast_public`, senders reach the machine at `holdfast_host`.
fn host_vars(machine: &Machine) -> Table {
    let mut vars = table([
        // Among the common variables, these two would apply to the controller too.
        ("ansible_become", true.into()),
        ("ansible_host", "{{ holdfast_host }}".into()),
        ("holdfast_host", machine.host.as_str().into()),
    ]);
    let public = Vec::from_iter(machine.public.iter().map(IpAddr::to_string));
    if public != [machine.host.as_str()] {
        vars.insert("holdfast_public".into(), public.into());
    }
    vars
}

/// Returns the `settings` of a node, with variables in place of its id and addresses.
fn node_settings(settings: &Table) -> Table {
    let mut all = settings.clone();
    set(&mut all, "delivery", "public_addresses", "{{ holdfast_public }}");
    set(&mut all, "storage", "key_file", "pki/at-rest-node-{{ holdfast_id }}.key");
    all
}

/// Returns the text of a datacenter's file. Each node comes with its machine and its own settings.
pub(super) fn datacenter_text(
    options: &Options,
    nodes: &[(&Planned, &Machine, &Table)],
    store: Option<&Machine>,
) -> anyhow::Result<String> {
    let name = options.name();
    let group = name.replace(['.', '-'], "_");
    let mut hosts = Table::new();
    for (node, machine, settings) in nodes {
        let mut vars = host_vars(machine);
        vars.extend(table([
            ("holdfast_id", Value::try_from(node.id)?),
            ("holdfast_power", node.power.as_str().into()),
            ("holdfast_network", node.network.as_str().into()),
            ("holdfast_node_settings", node_settings(settings).into()),
        ]));
        hosts.insert(machine.name.clone(), vars.into());
    }
    let mut datacenter = table([("holdfast_datacenter", options.datacenter().into())]);
    datacenter.extend(options.name.as_deref().map(|name| ("holdfast_name".into(), name.into())));
    datacenter.extend(options.service.cell.map(|cell| ("holdfast_cell".into(), cell.0.into())));
    let mut groups = table([
        ("holdfast", table([("children", vec![group.as_str()].into())]).into()),
        (&group, table([("vars", datacenter.clone().into()), ("hosts", hosts.into())]).into()),
    ]);
    if let Some(store) = store {
        let mut vars = host_vars(store);
        vars.extend(datacenter);
        let hosts = table([(&store.name, vars.into())]);
        groups.insert("holdfast_stores".into(), table([("hosts", hosts.into())]).into());
    }
    Ok(format!(
        "# The machines of {name}. After a change, run the playbook.\n\n{}",
        toml::to_string(&groups)?
    ))
}
