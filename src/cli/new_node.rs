//! `holdfast node new`: packs the node file and certificate of a new node into one archive.
#![expect(clippy::disallowed_methods, reason = "this is the edge that writes a new node's files")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_control::admin::answers::status::{Labels, Node};
use holdfast_control::admin::calls;
use holdfast_control::admin::client::Target;
use holdfast_relay::config::template::Template;
use holdfast_relay::config::{Config, PeerSection, PlacementLabels};
use holdfast_relay::tls::cluster_ca::{Authority, write_new};
use serde_json::json;

use super::access::Access;
use super::bundle;
use super::init::panel_url::PanelUrl;
use super::parse::host_and_port;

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
    /// Label of its power feed
    #[arg(long, required_unless_present = "in_place_of")]
    power: Option<String>,
    /// Label of its network
    #[arg(long, required_unless_present = "in_place_of")]
    network: Option<String>,
    /// The directory with ca.crt and ca.key [default: pki beside the node file]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The archive to write [default: node-ID.tar beside the node file]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    access: Access,
}

pub(super) fn run(new: &NewNode) -> anyhow::Result<()> {
    let NewNode { id, access, .. } = new;
    let (host, port) = match new.host.parse::<std::net::IpAddr>() {
        Ok(ip) => (ip.to_string(), None),
        Err(_) => host_and_port(&new.host)?,
    };
    ensure!(port.is_none(), "--host {}: leave the port out; ports come from the node file", new.host);
    let (mut peers, leader) = members(access)?;
    let pki = new.dir.clone().unwrap_or_else(|| access.config.with_file_name("pki"));
    // Removed nodes leave their certificate, or their line in the node file.
    let issued = (1..=255).filter(|id| pki.join(format!("node-{id}.crt")).exists());
    let listed = Config::load(&access.config)?.cluster.peers;
    let highest = peers.iter().chain(&listed).map(|peer| peer.id).chain(issued).max().unwrap_or(0);
    ensure!(*id > highest, "ids are never used again: take {} or higher", highest + 1);
    let template = Template::new(&std::fs::read_to_string(&access.config)?, *id, &host)?;
    let own = template.peer(placement(new, &peers)?);
    let replaced = peers.extract_if(.., |peer| Some(peer.id) == new.in_place_of).next();
    let is_taken = peers.iter().any(|peer| peer.address == own.address);
    ensure!(!is_taken, "a member is at {} already: name another --host", own.address);
    peers.push(own.clone());

    let (name, text) = (format!("node-{id}.toml"), template.node_file(&peers)?);
    let mut config = Config::parse(&name, &text, Path::new(""))?;
    let panel_host = PanelUrl::parse(&config.panel.url).ok().map(|url| url.host);
    let (certificate, key) = Authority::open(&pki)?.issue_node(*id, &host, panel_host.as_deref())?;
    let files = [
        (name, text, 0o644),
        ("pki/ca.crt".into(), std::fs::read_to_string(pki.join("ca.crt"))?, 0o644),
        (format!("pki/node-{id}.crt"), certificate.clone(), 0o644),
        (format!("pki/node-{id}.key"), key, 0o600),
    ];
    let archive =
        new.output.clone().unwrap_or_else(|| access.config.with_file_name(format!("node-{id}.tar")));
    bundle::write(&archive, &files)
        .with_context(|| format!("writing {} (see --output)", archive.display()))?;
    write_new(&pki.join(format!("node-{id}.crt")), &certificate, 0o644)?;

    let data_dir = config.node.data_dir.clone();
    let named = config.paths().filter(|path| **path != data_dir).map(|path| path.display().to_string());
    let missing = named.filter(|path| !files.iter().any(|(name, ..)| name == path)).collect();
    print_steps(new, &archive, &missing, &join_commands(&own, replaced.map(|peer| peer.id), leader));
    Ok(())
}

/// Asks the cluster for its members and its leader. The node file's list may be out of date.
fn members(access: &Access) -> anyhow::Result<(Vec<PeerSection>, Option<u64>)> {
    let status = access.call(Target::Leader, &calls::status())?.typed;
    let peer = |Node { id, address, admin, placement, .. }| {
        let Labels { datacenter, power, network } = placement;
        let placement = PlacementLabels { datacenter, power, network };
        Some(PeerSection { id, address: address?, admin: admin?, placement })
    };
    let peers: Option<_> = status.nodes.into_iter().map(peer).collect();
    Ok((peers.context("the leader is too old to name the members' addresses")?, status.leader))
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
    match text.chars().all(|c| c.is_alphanumeric() || "-_.:/".contains(c)) {
        true => text.into(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

fn print_steps(new: &NewNode, archive: &Path, missing: &BTreeSet<String>, commands: &[String]) {
    let NewNode { id, host, .. } = new;
    if new.access.json {
        let file = archive.to_string_lossy();
        return println!(
            "{}",
            json!({ "id": id, "file": file, "also_needs": missing, "commands": commands })
        );
    }
    println!("wrote {}; it holds the private key of node {id}\n", archive.display());
    println!("On {host}, in the directory for the node file:");
    println!("  tar xf {}", shell_word(&archive.file_name().unwrap_or_default().to_string_lossy()));
    println!("  # review hostname, listen, bind and public_addresses in node-{id}.toml");
    missing.iter().for_each(|file| println!("  # provide {file}, which is not in the archive"));
    println!("  holdfast run --config node-{id}.toml\n\nThen here:");
    commands.iter().for_each(|command| println!("  {command}"));
    println!("\nWith the Debian package, use `holdfast install` and systemctl in place of `tar` and `run`.");
}
