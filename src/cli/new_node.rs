//! `holdfast node new`: packs the node file and certificate of a new node into one archive.
//!
//! The settings come from a running member. Its keys and passwords are only listed, except those
//! that `init --domain` left in the operator's directory.
#![expect(clippy::disallowed_methods, reason = "this is the edge that writes a new node's files")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_base::config::template::Template;
use holdfast_base::config::{Config, PeerSection, PlacementLabels, host_of};
use holdfast_base::tls::cluster_ca::{Authority, write_new};
use holdfast_control::admin::answers::members::NodeSettings;
use holdfast_control::admin::client::{Target, peers_of, reason_of};
use holdfast_control::admin::node::{ShowPeers, ShowSettings, ShowStatus};
use holdfast_tools::pki::bundle::{NODE_FILE, read as read_bundle};
use serde::Serialize;
use serde_json::json;

use super::access::Access;
use super::bundle;
use super::init::panel_url::PanelUrl;
use super::parse::route_host;

#[derive(Args)]
pub(super) struct NewNode {
    /// The node's id: never used before, and higher than any member's
    #[arg(value_parser = clap::value_parser!(u64).range(1..=255))]
    id: u64,
    /// The machine's host name or address
    #[arg(long)]
    host: String,
    /// The node that it replaces, whose labels it inherits
    #[arg(long, value_name = "ID")]
    in_place_of: Option<u64>,
    /// The running member whose settings it gets [default: that of the configuration file, or else another]
    #[arg(long, value_name = "ID")]
    like: Option<u64>,
    /// Label of its power feed
    #[arg(long, required_unless_present = "in_place_of")]
    power: Option<String>,
    /// Label of its network
    #[arg(long, required_unless_present = "in_place_of")]
    network: Option<String>,
    /// The directory with ca.crt and ca.key [default: pki beside the configuration file]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The archive to write [default: node-ID.tar beside the configuration file]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    access: Access,
}

/// A file that the new node needs and the archive lacks.
#[derive(Serialize)]
struct Needed {
    /// Its path in the new node file.
    file: String,
    /// Its path on the member's machine.
    source: String,
    /// True if `cluster add` wants the same entries as the members have.
    must_match: bool,
    /// True for the at-rest key, which may be a new one.
    is_at_rest_key: bool,
    /// True for a scanner's socket.
    is_socket: bool,
}

pub(super) fn run(new: &NewNode) -> anyhow::Result<()> {
    let NewNode { id, access, .. } = new;
    let (host, port) = match new.host.parse::<std::net::IpAddr>() {
        Ok(ip) => (ip.to_string(), None),
        Err(_) => route_host(&new.host)?,
    };
    ensure!(
        port.is_none(),
        "--host {}: leave the port out; ports come from the configuration file",
        new.host
    );
    let status = access.call(ShowStatus {})?.typed;
    let mut peers = peers_of(&status).context("the leader is too old to name the members' addresses")?;
    let pki = new.dir.clone().unwrap_or_else(|| access.config.with_file_name("pki"));
    // Removed nodes leave their certificate, or their line in the node file.
    let issued = (1..=255).filter(|id| pki.join(format!("node-{id}.crt")).exists());
    let listed = Config::load(&access.config)?.cluster.peers;
    let highest = peers.iter().chain(&listed).map(|peer| peer.id).chain(issued).max().unwrap_or(0);
    ensure!(*id > highest, "ids are never used again: take {} or higher", highest + 1);
    let answering = status.nodes.iter().filter(|node| !node.is_unreachable()).map(|node| node.id);
    let running = running_settings(new, answering.collect())?;
    let model = match &running {
        Some(settings) => settings.clone(),
        None => own_settings(access)?,
    };
    let member = peers.iter().find(|peer| peer.id == model.node).map_or("", |peer| host_of(&peer.address));
    let origin = match running {
        Some(_) => format!("node {} ({member})", model.node),
        None => access.config.display().to_string(),
    };
    let mut template = Template::new(&model.text, &peers, *id, &host)?;
    let own = template.peer(placement(new, &peers)?);
    let is_replaced = |peer: &&PeerSection| Some(peer.id) == new.in_place_of && peer.address == own.address;
    if let Some(former) = peers.iter().chain(&listed).find(is_replaced) {
        template.keep_hostname(former.id, former_node_file(&access.config, former.id).as_deref())?;
    }
    let replaced = peers.extract_if(.., |peer| Some(peer.id) == new.in_place_of).next();
    let is_taken = peers.iter().any(|peer| peer.address == own.address);
    ensure!(!is_taken, "a member is at {} already: name another --host", own.address);
    peers.push(own.clone());

    let name = format!("node-{id}.toml");
    let text = template.node_file(&peers)?;
    let config = Config::parse(&name, &text, Path::new(""))?;
    let panel_host = PanelUrl::parse(&config.panel.url).ok().map(|url| url.host);
    let (certificate, key) = Authority::open(&pki)?.issue_node(*id, &host, panel_host.as_deref())?;
    let service_files = holdfast_tools::pki::bundle::service_files(&pki, (*id, &text), None)?;
    let mut files = vec![
        (name, text, 0o644),
        ("pki/ca.crt".into(), std::fs::read_to_string(pki.join("ca.crt"))?, 0o644),
        (format!("pki/node-{id}.crt"), certificate.clone(), 0o644),
        (format!("pki/node-{id}.key"), key, 0o600),
    ];
    files.extend(service_files);
    let archive =
        new.output.clone().unwrap_or_else(|| access.config.with_file_name(format!("node-{id}.tar")));
    bundle::write(&archive, &files)
        .with_context(|| format!("writing {} (see --output)", archive.display()))?;
    write_new(&pki.join(format!("node-{id}.crt")), &certificate, 0o644)?;
    // As after `init`, the operator has a copy of each at-rest key.
    let at_rest_key = holdfast_tools::pki::bundle::at_rest_key_file(*id);
    for (name, key, mode) in files.iter().filter(|it| it.0 == at_rest_key) {
        let copy = pki.join(name.trim_start_matches("pki/"));
        if !copy.exists() {
            write_new(&copy, key, *mode)?;
        }
    }
    // `pki rotate-ca` makes the node's next bundle from this copy, which holds no secret.
    let copy = access.config.with_file_name(&files[0].0);
    let (name, text, mode) = &files[0];
    if !copy.exists() {
        write_new(&copy, text, *mode).with_context(|| format!("keeping {name} for later bundles"))?;
    }

    let mut needed = needed_files(config, &model)?;
    needed.retain(|needed| !files.iter().any(|(name, ..)| *name == needed.file));
    let commands = join_commands(&own, replaced.map(|peer| peer.id), status.leader);
    if access.json {
        let file = archive.to_string_lossy();
        let names = BTreeSet::from_iter(needed.iter().map(|it| &it.file));
        let from = running.map(|settings| settings.node);
        println!(
            "{}",
            json!({ "id": id, "file": file, "also_needs": names, "commands": commands, "settings_from": from, "copy": needed })
        );
    } else {
        print_steps(new, &archive, &origin, &needed, &commands);
    }
    for drift in access.call(ShowPeers {}).map(|view| view.typed.drift).unwrap_or_default() {
        eprintln!("warning: the members disagree, so choose the right one with --like: {drift}");
    }
    Ok(())
}

/// Asks a member for the settings in effect. Returns `None` if all run a version that cannot tell.
fn running_settings(new: &NewNode, mut answering: Vec<u64>) -> anyhow::Result<Option<NodeSettings>> {
    let ask = |id| new.access.call_at(Target::Member(id), ShowSettings {}).map(|item| item.typed);
    if let Some(id) = new.like {
        return ask(id).map(Some).with_context(|| format!("--like {id}"));
    }
    let own = Config::load(&new.access.config)?.node.id;
    answering.sort_by_key(|id| (Some(*id) == new.in_place_of, *id != own));
    let mut failure = None;
    for id in answering {
        match ask(id) {
            Ok(settings) => return Ok(Some(settings)),
            Err(error) if reason_of(&error).is_not_understood() => {}
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(None), |error| Err(error.context("no member gave its settings")))
}

/// Reads the operator's node file in place of a member's settings.
fn own_settings(access: &Access) -> anyhow::Result<NodeSettings> {
    eprintln!(
        "warning: the members run a version that does not tell its settings, so these come from {}. \
         Compare the new file with a member's, above all key_file, relay_networks and the listeners",
        access.config.display()
    );
    let Config { node, text, .. } = Config::load(&access.config)?;
    Ok(NodeSettings { node: node.id, dir: String::new(), text })
}

/// Lists each file that `config` names once, with its path on the machine of `model`.
fn needed_files(mut config: Config, model: &NodeSettings) -> anyhow::Result<Vec<Needed>> {
    let mut member = Config::parse("the member's settings", &model.text, Path::new(&model.dir))?;
    let users = config.smtp.listener.iter().filter_map(|listener| listener.users.clone());
    let tsig = config.fleet.dns.iter().map(|dns| dns.key_file.clone());
    let shared = [config.delivery.credentials.clone(), config.authentication.key_file.clone()];
    let sockets = [&config.filter.local, &config.filter.full, &config.filter.clamd].map(Clone::clone);
    let passwords = Vec::from_iter(users.chain(tsig).chain(shared));
    let key = config.storage.key_file.clone();
    let mut seen = BTreeSet::from([config.node.data_dir.clone()]);
    let paths = config.paths().zip(member.paths()).filter(|(path, _)| seen.insert(path.to_path_buf()));
    let needed = paths.map(|(path, source)| Needed {
        file: path.display().to_string(),
        source: source.display().to_string(),
        must_match: passwords.contains(path),
        is_at_rest_key: *path == key,
        is_socket: sockets.contains(path),
    });
    Ok(needed.collect())
}

/// Reads the file of node `id` that `init` or `node new` has left beside the operator's `config`.
fn former_node_file(config: &Path, id: u64) -> Option<String> {
    let file = config.with_file_name(format!("node-{id}.toml"));
    let in_bundle = || read_bundle(&file.with_extension("tar")).ok()?.remove(NODE_FILE);
    std::fs::read_to_string(&file).ok().or_else(in_bundle)
}

fn placement(new: &NewNode, members: &[PeerSection]) -> anyhow::Result<PlacementLabels> {
    let config = Config::load(&new.access.config)?;
    let model = new.in_place_of.unwrap_or(config.node.id);
    let found = members.iter().chain(&config.cluster.peers).find(|peer| peer.id == model);
    let found = found.with_context(|| {
        format!("--in-place-of {model}: no such node; give --power and --network instead")
    })?;
    let PlacementLabels { datacenter, power, network } = found.placement.clone();
    Ok(PlacementLabels {
        datacenter,
        power: new.power.clone().unwrap_or(power),
        network: new.network.clone().unwrap_or(network),
    })
}

fn join_commands(own: &PeerSection, replaced: Option<u64>, leader: Option<u64>) -> Vec<String> {
    let PeerSection { id, address, admin, placement: labels } = own;
    let [address, admin, power, network, datacenter] =
        [address, admin, &labels.power, &labels.network, &labels.datacenter].map(|word| shell_word(word));
    let add = format!(
        "holdfast cluster add {id} --address {address} --admin {admin} --power {power} --network {network} --datacenter {datacenter}"
    );
    let transfer = replaced.filter(|_| replaced == leader).map(|_| "holdfast cluster transfer".into());
    transfer
        .into_iter()
        .chain(replaced.map(|id| format!("holdfast cluster remove {id}")))
        .chain([add])
        .collect()
}

fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || "-_.:/".contains(c)) {
        text.into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

fn print_steps(new: &NewNode, archive: &Path, origin: &str, needed: &[Needed], commands: &[String]) {
    let NewNode { id, host, .. } = new;
    println!(
        "wrote {} with the settings of {origin}; it holds the private key of node {id}\n",
        archive.display()
    );
    println!("On {host}, in the directory for the configuration file:");
    println!("  tar xf {}", shell_word(&archive.file_name().unwrap_or_default().to_string_lossy()));
    println!("  # review hostname, listen, bind, public_addresses and any [fleet] public in node-{id}.toml");
    for Needed { file, source, must_match, is_at_rest_key, is_socket } in needed {
        match (must_match, is_at_rest_key) {
            _ if *is_socket => println!("  # start the scanner that listens at {file}"),
            (true, _) => println!("  # provide {file}: copy the member's {source} unchanged"),
            (_, true) => {
                println!("  # provide {file}: make a key with `openssl rand -hex 32`, closed to other users")
            }
            _ => println!("  # provide {file}: this machine's own, or a copy of the member's {source}"),
        }
    }
    println!("  holdfast run --config node-{id}.toml\n\nThen here:");
    commands.iter().for_each(|command| println!("  {command}"));
    println!("\nWith the Debian package, use `holdfast install` and systemctl in place of `tar` and `run`.");
}
