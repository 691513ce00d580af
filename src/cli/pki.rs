//! Commands for the cluster's certificates.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use holdfast_base::config::{Config, Span};
use holdfast_base::tls::cluster_ca::{Authority, VALID_DAYS};
use holdfast_control::admin::pki::{RotateSecret, SecretRotated};
use holdfast_tools::pki::directory::Directory;
use holdfast_tools::pki::event::Event;
use holdfast_tools::pki::renewal::{self, Terms};
use holdfast_tools::pki::rotation;

use super::access::Access;
use super::operators::{self, OperatorCommand};
use super::pki_status;

/// Shortest lifetime of a node's certificate.
const LIFETIME_S_MIN: i64 = 10;

#[derive(Subcommand)]
pub(super) enum PkiCommand {
    /// Show the certificates of the authority, the nodes and the operators, and when they expire
    Status(Location),
    /// Renew the certificate of a running node, even an expired one, without a copy or a restart
    Renew {
        /// Renew every node, and every operator's file beside ca.key
        #[arg(long, conflicts_with = "node")]
        all: bool,
        /// The node to renew [default: that of the configuration file]
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
        #[command(flatten)]
        terms: TermOptions,
        #[command(flatten)]
        location: Location,
    },
    /// Replace the authority and all its certificates while mail flows. Applications that trust ca.crt
    /// are cut off until they have the new one; see --pause. Run it again to continue after an interruption
    RotateCa {
        /// Stop while old and new certificates both work, to hand out the operators' new files and ca.crt
        #[arg(long)]
        pause: bool,
        /// Begin without the old ca.key; you then copy ca.crt to each node once
        #[arg(long)]
        key_lost: bool,
        #[command(flatten)]
        terms: TermOptions,
        #[command(flatten)]
        location: Location,
    },
    /// After a theft, replace the key that signs the links in digests, single sign-on and the senders of
    /// forwarded mail. The links in earlier digests stop working
    RotateSecret {
        /// Also refuse other servers' bounces of all mail that was forwarded before, real or forged
        #[arg(long)]
        refuse_bounces: bool,
        #[command(flatten)]
        access: Access,
    },
    #[command(flatten)]
    Operators(OperatorCommand),
    /// Write node-ID.crt and node-ID.key for a new node, signed by ca.key
    Node {
        /// The node's id
        id: u64,
        /// The node's host name or address
        #[arg(long)]
        host: String,
        /// The directory with ca.crt and ca.key
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
    },
}

#[derive(Args)]
pub(super) struct Location {
    /// The directory with ca.crt and ca.key [default: pki beside the configuration file]
    #[arg(long)]
    dir: Option<PathBuf>,
    #[command(flatten)]
    access: Access,
}

#[derive(Args)]
pub(super) struct TermOptions {
    /// Lifetime of the nodes' new certificates; shortened per node, so that they expire apart
    #[arg(long, default_value = "825d", value_parser = lifetime_s)]
    lifetime: i64,
    /// Have each node make a new key. Pins and TLSA records of its old key stop matching
    #[arg(long)]
    new_keys: bool,
}

fn lifetime_s(text: &str) -> Result<i64, String> {
    let seconds = Span::parse(text).map(|span| span.0.as_secs() as i64);
    let seconds = seconds.filter(|seconds| (LIFETIME_S_MIN..=VALID_DAYS * 86_400).contains(seconds));
    seconds.ok_or_else(|| format!("write a duration from {LIFETIME_S_MIN}s to {VALID_DAYS}d, such as 90d"))
}

impl From<TermOptions> for Terms {
    fn from(options: TermOptions) -> Terms {
        Terms { lifetime_s: options.lifetime, new_keys: options.new_keys }
    }
}

impl Location {
    fn directory(&self) -> anyhow::Result<Directory> {
        let Location { dir, access } = self;
        let path = dir.clone().unwrap_or_else(|| access.config.with_file_name("pki"));
        let config = Config::load(&access.config)?;
        let config_file = access.config.clone();
        Ok(Directory { path, config, config_file, identity: access.identity_file() })
    }

    /// Prints an event. `indent` sets the details of a step apart from its title.
    fn print(&self, event: &Event, indent: &str) {
        match event {
            _ if self.access.json => println!("{}", serde_json::to_string(event).unwrap_or_default()),
            Event::Step { .. } | Event::Paused { .. } | Event::Rotated { .. } => println!("{event}"),
            _ => println!("{indent}{event}"),
        }
    }
}

fn print_rotation(SecretRotated { former_key_days }: &SecretRotated) {
    println!(
        "The secret is replaced. The links in earlier digests no longer work; the next digests have new ones."
    );
    if *former_key_days == 0 {
        println!("Other servers' bounces of mail that was forwarded before now are refused.");
        return;
    }
    println!(
        "Bounces of mail that was forwarded before now are accepted for up to {former_key_days} more days."
    );
    println!("A thief could forge such bounces. If that happens, run this command with --refuse-bounces.");
}

pub(super) fn run(command: PkiCommand) -> anyhow::Result<ExitCode> {
    match command {
        PkiCommand::Status(location) => pki_status::run(&location.directory()?, location.access.json)?,
        PkiCommand::Renew { all, node, terms, location } => {
            let directory = location.directory()?;
            let only = (!all).then(|| node.unwrap_or(directory.config.node.id));
            renewal::renew(&directory, only, terms.into(), &|event| location.print(&event, ""))?;
        }
        PkiCommand::RotateCa { pause, key_lost, terms, location } => {
            let options = rotation::Options { terms: terms.into(), pause, key_lost };
            rotation::rotate(&location.directory()?, options, &|event| location.print(&event, "  "))?;
        }
        PkiCommand::RotateSecret { refuse_bounces, access } => {
            access.show(&access.call(RotateSecret { refuse_bounces })?, print_rotation);
        }
        PkiCommand::Operators(command) => operators::run(command)?,
        PkiCommand::Node { id, host, dir } => {
            if !(1..=255).contains(&id) {
                anyhow::bail!("{id}: a node's id is 1 to 255");
            }
            Authority::open(&dir)?.node(&dir, id, &host)?;
            println!("wrote {0}/node-{id}.crt and {0}/node-{id}.key", dir.display());
        }
    }
    Ok(ExitCode::SUCCESS)
}
