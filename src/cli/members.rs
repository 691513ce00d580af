//! `holdfast cluster` and `holdfast node`: membership, leadership and maintenance.

use clap::{ArgGroup, Subcommand};
use holdfast_control::admin::api::Request;
use holdfast_control::operations::members::{MemberUpdate, NewMember};
use serde_json::Value;

use super::access::{Access, ask, ask_each, ask_member};
use super::parse::host_and_port;
use super::{new_node, print, recover};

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
    /// Correct a node's labels, or move it to another address; it keeps its id and its mail
    #[command(group(ArgGroup::new("change").required(true).multiple(true)))]
    Update {
        /// The node's id
        id: u64,
        /// New address of its peer port, HOST:PORT; stop the node first
        #[arg(long, group = "change")]
        address: Option<String>,
        /// New address of its admin port, HOST:PORT [default: follows --address to its host]
        #[arg(long, group = "change")]
        admin: Option<String>,
        /// New label of its power feed
        #[arg(long, group = "change")]
        power: Option<String>,
        /// New label of its network
        #[arg(long, group = "change")]
        network: Option<String>,
        /// New label of its datacenter
        #[arg(long, group = "change")]
        datacenter: Option<String>,
        /// Proceed even if the node still runs at its old address, or no mail would be accepted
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
    /// Write one archive with the node file and certificate for a new machine
    New(new_node::NewNode),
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
            check_address(&address)?;
            check_address(&admin)?;
            let new = NewMember { id, address, admin, datacenter, power, network, force };
            ask_each(&access, &Request::ClusterAdd(new), true, &mut |item| print::joining(&item, access.json))
        }
        ClusterCommand::Update { id, address, admin, power, network, datacenter, force, access } => {
            address.iter().chain(&admin).try_for_each(|text| check_address(text))?;
            let update = MemberUpdate { id, address, admin, datacenter, power, network, force };
            ask_each(&access, &Request::ClusterUpdate(update), true, &mut |item| {
                print_update(&item, access.json)
            })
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
        NodeCommand::New(new) => return new_node::run(&new),
        NodeCommand::Drain { id, force, access } => (id, access, Request::NodeDrain { force }),
        NodeCommand::Resume { id, access } => (id, access, Request::NodeResume),
    };
    ask_member(&access, id, &request, &mut |item| print::drained(&item, access.json))
}

fn check_address(text: &str) -> anyhow::Result<()> {
    anyhow::ensure!(host_and_port(text)?.1.is_some(), "`{text}` has no port: write HOST:PORT");
    Ok(())
}

fn print_update(item: &Value, json: bool) {
    let id = &item["updated"];
    if json {
        return println!("{item}");
    }
    if item["was"] == item["now"] {
        return println!("node {id} is unchanged");
    }
    for key in ["address", "admin", "datacenter", "power", "network"] {
        let [was, now] = ["was", "now"].map(|when| item[when][key].as_str().unwrap_or_default());
        if was != now {
            println!("node {id}: {key} {was} -> {now}");
        }
    }
    println!("Make the same change in every node file, and send the running nodes SIGHUP.");
}
