//! `holdfast init`: node files and certificates for a new cluster.
//!
//! | file | content |
//! | --- | --- |
//! | `options`, `plan`, `panel_url` | the arguments; the nodes and the panel that they describe |
//! | `like` | the settings of a running cluster |
//! | `service` | `--domain`, which adds all of the following |
//! | `settings` | the whole service's settings |
//! | `machine`, `zone`, `firewall`, `inventory` | its machines; their DNS records, firewall and playbook |
//! | `derived` | `holdfast inventory`, which writes records and firewall again |
#![expect(clippy::disallowed_methods, reason = "this is the edge that writes the files of a new cluster")]

pub(super) mod derived;
mod firewall;
mod inventory;
mod like;
mod machine;
mod options;
pub(super) mod panel_url;
mod plan;
mod service;
mod settings;
mod zone;

use std::path::Path;

use anyhow::{Context, bail};
use holdfast_base::clock;
use holdfast_base::config::check::ONE_NODE;
use holdfast_base::config::fleet::parse_name;
use holdfast_base::tls::cluster_ca::{Authority, write_new};
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::import::address;
use holdfast_tools::pki::bundle::{BACKUP_KEY_FILE, WRAPPING_KEY_FILE, at_rest_key_file};
use holdfast_tools::pki::service_keys;
pub(crate) use options::Options;
use plan::{Planned, plan};
use service::Service;

use super::bundle;

/// The mail log of a node from a bundle: the file that the Debian package rotates.
const PACKAGE_LOG: &str = "\n[log]\noutput = \"/var/log/holdfast/mail.log\"\n";

fn parse_postmaster(text: &str) -> anyhow::Result<Mailbox> {
    let mailbox = Mailbox::parse_international(address::bare(text)).ok().filter(Mailbox::is_ascii);
    mailbox.with_context(|| format!("--postmaster {text}: write an ASCII address such as mail@example.org"))
}

fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The node file of one of `nodes`.
fn node_file(
    cluster: &str,
    options: &Options,
    own: &Planned,
    nodes: &[Planned],
    postmaster: Option<&Mailbox>,
) -> String {
    let datacenter = options.datacenter();
    let shared_host = options.node.is_empty();
    let Planned { id, host, hostname, .. } = own;
    let placement = |n: &Planned| {
        format!("{{ datacenter = \"{datacenter}\", power = \"{}\", network = \"{}\" }}", n.power, n.network)
    };
    let peers: String = nodes
        .iter()
        .map(|n| {
            format!(
                "  {{ id = {}, address = \"{}\", admin = \"{}\", placement = {} }},\n",
                n.id,
                with_port(&n.host, n.peer),
                with_port(&n.host, n.admin),
                placement(n)
            )
        })
        .collect();
    // On a host of its own a node listens on all addresses; a name is no address to listen on.
    let listen = match host.parse::<std::net::IpAddr>() {
        Ok(_) => host.clone(),
        Err(_) => "0.0.0.0".into(),
    };
    let data_dir = if shared_host { format!("data/node-{id}") } else { "/var/lib/holdfast".into() };
    let reference =
        if options.has_bundles() { "/usr/share/holdfast/reference.toml" } else { "config/reference.toml" };
    let postmaster =
        toml::Value::from(postmaster.map_or(format!("postmaster@{hostname}"), Mailbox::to_string));
    let panel =
        options.panel_url().map(|url| url.section(&with_port(&listen, options.panel_port(&url, *id))));
    let fleet = own.link.map(|port| {
        let region = options.region.as_ref().map(|region| format!("region = \"{region}\"\n"));
        let listen = with_port(&listen, port);
        let address = with_port(host, port);
        format!("\n[fleet]\nlisten = \"{listen}\"\naddress = \"{address}\"\n{}", region.unwrap_or_default())
    });
    format!(
        "# Node {id} of cluster {cluster}. Every setting with its meaning: {reference}.\n\n\
         [node]\nid = {id}\nname = \"node-{id}\"\ndata_dir = \"{data_dir}\"\nplacement = {}\n\n\
         [cluster]\nid = \"{cluster}\"\nlisten = \"{}\"\npeers = [\n{peers}]\n\
         ca = \"pki/ca.crt\"\ncert = \"pki/node-{id}.crt\"\nkey = \"pki/node-{id}.key\"\n\n\
         [smtp]\nlisten = [\"{}\"]\nhostname = \"{hostname}\"\n\
         # Mail to <Postmaster> goes here. An address at `hostname` needs a route.\n\
         postmaster = {postmaster}\n\
         tls_cert = \"pki/node-{id}.crt\"\ntls_key = \"pki/node-{id}.key\"\n\n\
         [admin]\nlisten = \"{}\"\nca = \"pki/ca.crt\"\ncert = \"pki/node-{id}.crt\"\nkey = \"pki/node-{id}.key\"\n{}{}{}{}",
        placement(own),
        with_port(&listen, own.peer),
        with_port(&listen, own.smtp),
        with_port(&listen, own.admin),
        fleet.unwrap_or_default(),
        panel.unwrap_or_default(),
        if options.is_plain_relay() {
            format!("\n[authentication]\nkey_file = \"{WRAPPING_KEY_FILE}\"\n")
        } else {
            String::new()
        },
        if options.has_bundles() { PACKAGE_LOG } else { "" },
    )
}

/// Writes the files of a new cluster; refuses to overwrite any.
///
/// # Errors
/// If something is in the way or the options contradict each other.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let nodes = plan(options)?;
    let datacenter = options.datacenter();
    if let Some(remedy) = parse_name(datacenter).err().filter(|_| options.fleet || options.has_inventory()) {
        bail!("--datacenter {datacenter}: {remedy}");
    }
    let postmaster = options.postmaster.as_deref().map(parse_postmaster).transpose()?;
    let panel = options.panel_url();
    for port in panel.iter().flat_map(|url| nodes.iter().map(|n| options.panel_port(url, n.id))) {
        if nodes.iter().any(|n| [n.smtp, n.peer, n.admin].contains(&port) || n.link == Some(port)) {
            bail!("--panel: the nodes use port {port} already; name another port");
        }
    }
    let pki = options.dir.join("pki");
    if Path::new(&pki).exists() {
        bail!("{} exists: refusing to overwrite a cluster's certificates", pki.display());
    }
    for n in &nodes {
        let file = options.dir.join(format!("node-{}.toml", n.id));
        if file.exists() {
            bail!("{} exists: refusing to overwrite it", file.display());
        }
    }
    let cluster = format!("{}-{:08x}", options.name(), clock::random());
    let service = Service::plan(options, &nodes, postmaster.as_ref().map(Mailbox::to_string).as_deref())?;
    let model = options.like.as_deref().map(like::Model::fetch).transpose()?;
    let mut texts = Vec::new();
    for (index, n) in nodes.iter().enumerate() {
        let text = node_file(&cluster, options, n, &nodes, postmaster.as_ref());
        texts.push(match (&model, &service) {
            (Some(model), _) => model.apply(&text, datacenter, n.id, &n.host)?,
            (None, Some(service)) => service.apply(&text, index)?,
            (None, None) => text,
        });
    }
    std::fs::create_dir_all(&pki).with_context(|| format!("creating {}", pki.display()))?;
    let authority = Authority::create(&pki, &cluster)?;
    for n in &nodes {
        authority.node_with_alias(&pki, n.id, &n.host, panel.as_ref().map(|url| url.host.as_str()))?;
        write_new(&options.dir.join(at_rest_key_file(n.id)), &service_keys::keyring()?, 0o600)?;
    }
    authority.operator(&pki)?;
    for (n, text) in nodes.iter().zip(&texts) {
        write_new(&options.dir.join(format!("node-{}.toml", n.id)), text, 0o644)?;
    }
    service.iter().try_for_each(|service| service.write(&authority))?;
    let backup_key = options.dir.join(BACKUP_KEY_FILE);
    // A rebuilt cluster may be given the key of its backups beforehand.
    if service.is_none() && !backup_key.exists() {
        write_new(&backup_key, &service_keys::keyring()?, 0o600)?;
    }
    if options.is_plain_relay() {
        write_new(&options.dir.join(WRAPPING_KEY_FILE), &service_keys::keyring()?, 0o600)?;
    }
    if options.has_bundles() {
        bundle::write_all(&options.dir, &Vec::from_iter(nodes.iter().map(|n| n.id)))?;
    }
    let files = holdfast_core::text::counted(nodes.len() as u64, "configuration file");
    println!("cluster {cluster}: wrote {files} to {}", options.dir.display());
    if nodes.len() == 1 {
        eprintln!("holdfast: warning: {ONE_NODE}");
    }
    if let Some(service) = service {
        service.print_steps();
        return Ok(());
    }
    model.iter().try_for_each(|model| model.print_needs(&texts))?;
    println!("keep {} safe: it signs certificates of new nodes", pki.join("ca.key").display());
    println!("keep {} safe: it opens your backups", backup_key.display());
    if options.is_plain_relay() {
        println!(
            "keep {} with your backups: it opens your DKIM keys",
            options.dir.join(WRAPPING_KEY_FILE).display()
        );
    }
    if !options.bundle {
        print_next_steps(options, nodes[0].id);
        return Ok(());
    }
    println!("next, carry each bundle to its machine and run `holdfast install BUNDLE` there:");
    let show = |name: String, place: &str| println!("  {}  {place}", options.dir.join(name).display());
    nodes.iter().for_each(|n| show(format!("node-{}.tar", n.id), &format!("  {}", n.host)));
    show("operator.tar".into(), "your own machine");
    Ok(())
}

fn print_next_steps(options: &Options, id: u64) {
    let file = options.dir.join(format!("node-{id}.toml")).display().to_string();
    println!("next, start each node with its file:\n  holdfast run --config {file}");
    if options.like.is_some() {
        let cell = if options.name() == options.datacenter() { "" } else { " --cell NUMBER" };
        println!("then join the fleet with `holdfast fleet add {}{cell}`", options.name());
    } else if options.fleet {
        let name = options.name();
        println!(
            "then found a fleet with `holdfast fleet init {name}`, or join one with `holdfast fleet add {name}`"
        );
    }
    if let Some(url) = options.panel_url() {
        println!(
            "then get your link to the panel at {url}:\n  \
             holdfast panel invite YOUR-ADDRESS --superuser --config {file}\n  \
             (add --us-person if you may see restricted customers)"
        );
    }
}
