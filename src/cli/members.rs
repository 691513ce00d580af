//! `holdfast cluster` and `holdfast node`: membership, leadership and maintenance.

use clap::Subcommand;

use super::access::{Access, ask, ask_each, ask_member};
use super::parse::host_and_port;
use super::{print, recover};
use crate::admin::api::Request;
use crate::operations::members::NewMember;

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// Add a new node, which must be running with an empty data directory
    Add {
        /// The node's id: never used before, and higher than any member's
        id: u64,
        /// Address of its peer port, HOST:PORT
        #[arg(long)]
        address: String,
        /// Address of its admin port, HOST:PORT
        #[arg(long)]
        admin: String,
        /// Label of its power feed
        #[arg(long)]
        power: String,
        /// Label of its network
        #[arg(long)]
        network: String,
        /// Label of its datacenter [default: the leader's]
        #[arg(long)]
        datacenter: Option<String>,
        /// Proceed even if too few nodes would be reachable to accept mail
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Remove a node from the cluster; its mail stays on its disk
    Remove {
        /// The node's id
        id: u64,
        /// Proceed even if too few nodes would be reachable to accept mail
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Make a stopped node the only member, after the majority is lost for good. Mail that only
    /// the other nodes stored is not recovered
    Recover(recover::RecoverOptions),
    /// Transfer leadership to another node
    Transfer {
        /// Id of the next leader [default: the node with the longest log]
        #[arg(long)]
        to: Option<u64>,
        #[command(flatten)]
        access: Access,
    },
}

#[derive(Subcommand)]
pub(super) enum NodeCommand {
    /// Make a node refuse clients and give up leadership, and wait until it can be stopped. The
    /// node still votes and replicates; a restart ends the drain
    Drain {
        /// The node's id
        id: u64,
        /// Proceed even if the other nodes could not accept mail without this node
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Let a drained node accept mail again
    Resume {
        /// The node's id
        id: u64,
        #[command(flatten)]
        access: Access,
    },
}

pub(super) fn run_cluster(command: ClusterCommand) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Add { id, address, admin, power, network, datacenter, force, access } => {
            for place in [&address, &admin] {
                host_and_port(place)?;
                if place.ends_with(']') || !place.contains(':') {
                    anyhow::bail!("`{place}` has no port: write HOST:PORT");
                }
            }
            let new = NewMember { id, address, admin, datacenter, power, network, force };
            ask_each(&access, &Request::ClusterAdd(new), true, &mut |item| print::joining(&item, access.json))
        }
        ClusterCommand::Remove { id, force, access } => {
            let answer = ask(&access, &Request::ClusterRemove { id, force }, true)?;
            print::left(&answer, access.json);
            Ok(())
        }
        ClusterCommand::Recover(options) => recover::run(&options),
        ClusterCommand::Transfer { to, access } => {
            let answer = ask(&access, &Request::ClusterTransfer { to }, true)?;
            print::leader(&answer, access.json);
            Ok(())
        }
    }
}

pub(super) fn run_node(command: NodeCommand) -> anyhow::Result<()> {
    let (id, access, request) = match command {
        NodeCommand::Drain { id, force, access } => (id, access, Request::NodeDrain { force }),
        NodeCommand::Resume { id, access } => (id, access, Request::NodeResume),
    };
    ask_member(&access, id, &request, &mut |item| print::drained(&item, access.json))
}
