//! `holdfast init`: node files and certificates for a new cluster, and nothing else.
#![expect(clippy::disallowed_methods, reason = "this is the edge that writes the files of a new cluster")]

mod like;
pub(super) mod panel_url;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::Args;
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::clock;
use holdfast_relay::config::fleet::parse_name;
use holdfast_relay::import::address;
use holdfast_relay::tls::cluster_ca::{Authority, write_new};
use panel_url::PanelUrl;

use super::bundle;

/// The mail log of a node from a bundle: the file that the Debian package rotates.
const PACKAGE_LOG: &str = "\n[log]\noutput = \"/var/log/holdfast/mail.log\"\n";

/// The arguments of `init`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// Directory for node-1.toml, node-2.toml ... and pki/
    pub dir: PathBuf,
    /// Number of nodes, all on one host
    #[arg(long, default_value_t = 3, conflicts_with = "node")]
    pub nodes: u64,
    /// Node N uses this port + N for SMTP, + 10 + N for peers, and + 20 + N for operators
    #[arg(long, default_value_t = 2500, conflicts_with = "node")]
    pub base_port: u16,
    /// The datacenter's label
    #[arg(long, default_value = "dc1")]
    pub datacenter: String,
    /// The host on which all nodes run
    #[arg(long, default_value = "127.0.0.1", conflicts_with = "node")]
    pub host: String,
    /// A node on its own host, as ID=HOST,power=P,network=N; repeat for each node
    #[arg(long)]
    pub node: Vec<String>,
    /// The SMTP port of nodes given with --node
    #[arg(long, default_value_t = 25)]
    pub smtp_port: u16,
    /// The address that receives mail to Postmaster
    #[arg(long, value_name = "ADDRESS")]
    pub postmaster: Option<String>,
    /// Serve the panel at this address, such as `https://panel.example.org` [default: on a loopback
    /// host, base port + 5940 + N; elsewhere no panel]
    #[arg(long, value_name = "URL", value_parser = PanelUrl::parse)]
    pub panel: Option<PanelUrl>,
    /// Serve no panel
    #[arg(long, conflicts_with = "panel")]
    pub no_panel: bool,
    /// Also write node-N.tar for each machine and operator.tar, for `holdfast install`
    #[arg(long, requires = "node")]
    pub bundle: bool,
    /// Prepare the cluster for a fleet of datacenters: node N gets the link's port, base port + 30 + N,
    /// or 2530 with --node
    #[arg(long)]
    pub fleet: bool,
    /// The region in which the cluster stores mail; a fleet refuses a cluster of another region
    #[arg(long, value_name = "NAME", requires = "fleet", value_parser = parse_name)]
    pub region: Option<String>,
    /// Take the region and all other common settings from the running cluster of this node file
    #[arg(long, value_name = "NODE_FILE", requires = "fleet", conflicts_with_all = ["region", "postmaster"])]
    pub like: Option<PathBuf>,
}

impl Options {
    fn panel_url(&self) -> Option<PanelUrl> {
        let has_default = self.node.is_empty() && !self.no_panel;
        self.panel.clone().or(PanelUrl::on_loopback(&self.host, self.base_port).filter(|_| has_default))
    }

    /// Nodes that share a host take consecutive ports.
    fn panel_port(&self, url: &PanelUrl, id: u64) -> u16 {
        if self.node.is_empty() { url.port + (id as u16 - 1) } else { url.port }
    }
}

/// A node to be.
struct Planned {
    id: u64,
    host: String,
    power: String,
    network: String,
    smtp: u16,
    peer: u16,
    admin: u16,
    /// The port of the link to other clusters.
    link: Option<u16>,
}

fn plan(options: &Options) -> anyhow::Result<Vec<Planned>> {
    if options.node.is_empty() {
        if !(1..=9).contains(&options.nodes) {
            bail!("--nodes must be 1 to 9");
        }
        let label = |n: u64| char::from(b'A' + (n - 1) as u8).to_string();
        let port = |n: u64, plus: u16| -> anyhow::Result<u16> {
            options.base_port.checked_add(plus + n as u16).context("--base-port is too high")
        };
        return (1..=options.nodes)
            .map(|id| {
                Ok(Planned {
                    id,
                    host: options.host.clone(),
                    power: label(id),
                    network: id.to_string(),
                    smtp: port(id, 0)?,
                    peer: port(id, 10)?,
                    admin: port(id, 20)?,
                    link: options.fleet.then(|| port(id, 30)).transpose()?,
                })
            })
            .collect();
    }
    options
        .node
        .iter()
        .map(|text| {
            let bad = || format!("--node {text}: write ID=HOST,power=P,network=N");
            let (id, rest) = text.split_once('=').with_context(bad)?;
            let id = id.parse().with_context(bad)?;
            let mut words = rest.split(',');
            let host = words.next().filter(|h| !h.is_empty()).with_context(bad)?.to_string();
            let (mut power, mut network) = (None, None);
            for word in words {
                match word.split_once('=') {
                    Some(("power", label)) => power = Some(label.to_string()),
                    Some(("network", label)) => network = Some(label.to_string()),
                    _ => bail!(bad()),
                }
            }
            let power = power.with_context(bad)?;
            let network = network.with_context(bad)?;
            let (smtp, link) = (options.smtp_port, options.fleet.then_some(2530));
            Ok(Planned { id, host, power, network, smtp, peer: 2510, admin: 2520, link })
        })
        .collect()
}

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
    let (datacenter, shared_host) = (&options.datacenter, options.node.is_empty());
    let Planned { id, host, .. } = own;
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
    let hostname = match host.parse::<std::net::IpAddr>() {
        Ok(_) => format!("node-{id}.holdfast.test"),
        Err(_) => host.clone(),
    };
    let postmaster =
        toml::Value::from(postmaster.map_or(format!("postmaster@{hostname}"), Mailbox::to_string));
    let panel =
        options.panel_url().map(|url| url.section(&with_port(&listen, options.panel_port(&url, *id))));
    let fleet = own.link.map(|port| {
        let region = options.region.as_ref().map(|region| format!("region = \"{region}\"\n"));
        let (listen, address) = (with_port(&listen, port), with_port(host, port));
        format!("\n[fleet]\nlisten = \"{listen}\"\naddress = \"{address}\"\n{}", region.unwrap_or_default())
    });
    format!(
        "# Node {id} of cluster {cluster}. Every setting with its meaning: config/reference.toml.\n\n\
         [node]\nid = {id}\nname = \"node-{id}\"\ndata_dir = \"{data_dir}\"\nplacement = {}\n\n\
         [cluster]\nid = \"{cluster}\"\nlisten = \"{}\"\npeers = [\n{peers}]\n\
         ca = \"pki/ca.crt\"\ncert = \"pki/node-{id}.crt\"\nkey = \"pki/node-{id}.key\"\n\n\
         [smtp]\nlisten = [\"{}\"]\nhostname = \"{hostname}\"\n\
         # Mail to <Postmaster> goes here. An address at `hostname` needs a route.\n\
         postmaster = {postmaster}\n\
         tls_cert = \"pki/node-{id}.crt\"\ntls_key = \"pki/node-{id}.key\"\n\n\
         [admin]\nlisten = \"{}\"\nca = \"pki/ca.crt\"\ncert = \"pki/node-{id}.crt\"\nkey = \"pki/node-{id}.key\"\n{}{}{}",
        placement(own),
        with_port(&listen, own.peer),
        with_port(&listen, own.smtp),
        with_port(&listen, own.admin),
        fleet.unwrap_or_default(),
        panel.unwrap_or_default(),
        if options.bundle { PACKAGE_LOG } else { "" },
    )
}

/// Writes the files of a new cluster; refuses to overwrite any.
///
/// # Errors
/// If something is in the way or the options contradict each other.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    let nodes = plan(options)?;
    if let Some(remedy) = parse_name(&options.datacenter).err().filter(|_| options.fleet) {
        bail!("--datacenter {}: {remedy}", options.datacenter);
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
    let cluster = format!("{}-{:08x}", options.datacenter, clock::random());
    let (model, mut texts) = (options.like.as_deref().map(like::Model::fetch).transpose()?, Vec::new());
    for n in &nodes {
        let text = node_file(&cluster, options, n, &nodes, postmaster.as_ref());
        texts.push(match &model {
            Some(model) => model.apply(&text, &options.datacenter, n.id, &n.host)?,
            None => text,
        });
    }
    std::fs::create_dir_all(&pki).with_context(|| format!("creating {}", pki.display()))?;
    let authority = Authority::create(&pki, &cluster)?;
    for n in &nodes {
        authority.node_with_alias(&pki, n.id, &n.host, panel.as_ref().map(|url| url.host.as_str()))?;
    }
    authority.operator(&pki)?;
    for (n, text) in nodes.iter().zip(&texts) {
        write_new(&options.dir.join(format!("node-{}.toml", n.id)), text, 0o644)?;
    }
    println!("cluster {cluster}: wrote {} node files to {}", nodes.len(), options.dir.display());
    model.iter().try_for_each(|model| model.print_needs(&texts))?;
    println!("keep {} safe: it signs certificates of new nodes", pki.join("ca.key").display());
    if !options.bundle {
        print_next_steps(options, nodes[0].id);
        return Ok(());
    }
    bundle::write_all(&options.dir, &Vec::from_iter(nodes.iter().map(|n| n.id)))?;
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
        println!("then join the fleet with `holdfast fleet add {}`", options.datacenter);
    } else if options.fleet {
        let name = &options.datacenter;
        println!(
            "then found a fleet with `holdfast fleet init {name}`, or join one with `holdfast fleet add {name}`"
        );
    }
    match options.panel_url() {
        Some(url) => println!(
            "then get your link to the panel at {url}:\n  \
             holdfast panel invite YOUR-ADDRESS --superuser --config {file}\n  \
             (add --us-person if you may see restricted customers)"
        ),
        None if options.no_panel => {}
        None => {
            println!("the panel is off: set [panel] listen and url in each file, or use `init --panel URL`")
        }
    }
}
