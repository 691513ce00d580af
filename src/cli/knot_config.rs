//! `holdfast fleet knot-config`: prints the configuration of a Knot server for `[fleet.dns]`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_base::config::fleet::parse_name_server;
use holdfast_base::config::{Config, host};
use holdfast_base::dns::update::read_key;

/// The directory of Debian's package.
const STORAGE: &str = "/var/lib/knot";

#[derive(Args)]
pub(super) struct KnotOptions {
    /// A configuration file of this datacenter, with [fleet.dns]
    #[arg(long, env = "HOLDFAST_CONFIG")]
    config: PathBuf,
    /// A zone that holds the names; default: each name without its first label
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    zone: Vec<String>,
    /// A third party's server that may transfer the zones, and is notified
    #[arg(long, value_name = "IP[:PORT]", value_parser = parse_name_server)]
    secondary: Vec<SocketAddr>,
    /// Knot's directory for zones, keys and its socket, if not that of Debian's package
    #[arg(long, value_name = "DIR")]
    storage: Option<String>,
}

fn parse_zone(text: &str) -> Result<String, &'static str> {
    host::ascii_name(text.trim_end_matches('.')).ok_or("write a domain name, such as mx-example.net")
}

fn knot_address(address: &SocketAddr) -> String {
    format!("{}@{}", address.ip(), address.port())
}

pub(super) fn print(options: &KnotOptions) -> anyhow::Result<()> {
    let missing =
        || format!("{} has no [fleet.dns]; add `server`, `names` and `key_file`", options.config.display());
    let dns = Config::load(&options.config)?.fleet.dns.with_context(missing)?;
    let key = read_key(&dns).map_err(anyhow::Error::msg)?;
    let names = Vec::from_iter(dns.names.iter().filter_map(|name| parse_zone(name).ok()));
    let parent = |name: &String| match name.split_once('.') {
        Some((_, parent)) if parent.contains('.') => parent.into(),
        _ => name.clone(),
    };
    let mut zones =
        if options.zone.is_empty() { names.iter().map(parent).collect() } else { options.zone.clone() };
    zones.sort();
    zones.dedup();
    for name in &names {
        let is_within = |zone: &String| name == zone || name.ends_with(&format!(".{zone}"));
        ensure!(zones.iter().any(is_within), "{name} is in none of the zones; add a --zone for it");
    }
    let storage = options.storage.as_deref().unwrap_or(STORAGE);
    ensure!(!storage.contains(['"', '\\', '\n']), "--storage must have no quote, backslash or line break");
    let own_places = match options.storage {
        Some(_) => format!("  rundir: \"{storage}\"\n\nlog:\n  - target: stderr"),
        None => "  rundir: /run/knot\n  user: knot:knot\n\nlog:\n  - target: syslog".into(),
    };
    let listen = knot_address(&dns.address());
    let ttl_s = dns.ttl.0.as_secs();
    let id = &key.name;
    let algorithm = &key.algorithm;
    let secret = &key.secret;
    print!(
        "\
# Knot's configuration for one datacenter. It holds the TSIG secret: close it to other users.
#
# Write each zone's SOA and NS records to {storage}/ZONE.zone. Holdfast adds the addresses.
# All datacenters sign with one key, so that one DS record fits them all. Make it once:
#   openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out signing.pem
# Import it on each server, for each zone, as Knot's user and before Knot starts:
#   keymgr -c THIS_FILE ZONE import-pem signing.pem algorithm=ecdsap256sha256 ksk=yes zsk=yes
# `keymgr -c THIS_FILE ZONE ds` then prints the record for the registrar.

server:
  # Add the address at which resolvers ask, if that is another.
  listen: [ {listen} ]
{own_places}
    any: info

database:
  storage: \"{storage}\"

key:
  - id: {id}
    algorithm: {algorithm}
    secret: {secret}
"
    );
    let secondaries =
        Vec::from_iter((1..=options.secondary.len()).map(|number| format!("secondary-{number}")));
    let mut transfer_acl = String::new();
    let mut zone_acls = "acl: [ holdfast ]".to_string();
    if !secondaries.is_empty() {
        println!("\nremote:");
        for (name, address) in secondaries.iter().zip(&options.secondary) {
            println!("  - id: {name}\n    address: {}", knot_address(address));
        }
        let addresses = Vec::from_iter(options.secondary.iter().map(|it| it.ip().to_string())).join(", ");
        transfer_acl = format!("  - id: secondaries\n    address: [ {addresses} ]\n    action: transfer\n");
        zone_acls = format!("acl: [ holdfast, secondaries ]\n    notify: [ {} ]", secondaries.join(", "));
    }
    print!(
        "
acl:
  - id: holdfast
    key: {id}
    action: update
    update-type: [ A, AAAA, TLSA ]
{transfer_acl}
policy:
  - id: one-key
    manual: on
    single-type-signing: on

template:
  - id: default
    storage: \"{storage}\"
    {zone_acls}
    dnssec-signing: on
    dnssec-policy: one-key
    # The servers' histories differ, so a secondary takes whole zones, and the newest wins.
    serial-policy: unixtime
    journal-content: none

# Addresses have a TTL of {ttl_s} s. Keep the SOA's minimum as short.
zone:
"
    );
    zones.iter().for_each(|zone| println!("  - domain: {zone}"));
    Ok(())
}
