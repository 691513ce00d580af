//! `holdfast cluster` and `holdfast node`: membership, leadership and maintenance.

use clap::{ArgGroup, Subcommand};
use holdfast_base::config::host_of;
use holdfast_control::admin::answers::members::{DrainItem, JoinItem, MemberRemoved, MemberUpdated};
use holdfast_control::admin::client::Target;
use holdfast_control::admin::members::{AddMember, RemoveMember, TransferLeadership, UpdateMember};
use holdfast_control::admin::node::{DrainNode, ResumeNode, ShowStatus};
use holdfast_control::operations::members::{MemberUpdate, NewMember};

use super::access::Access;
use super::parse::socket_text;
use super::{forks, new_node, recover};

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// Add a new node, which must be running with an empty data directory and the members' settings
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
        /// Proceed even if its settings differ from the members', or too few nodes would be
        /// reachable to accept mail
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
    /// Remove a node from the cluster. If it is running, it erases its copies of the mail
    Remove {
        /// The node's id
        id: u64,
        /// Proceed even if too few nodes would be reachable to accept mail, or it may have mail that
        /// the cluster lacks
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// Make a stopped node the only member, after the majority is lost for good. Mail that only
    /// the other nodes stored is not recovered
    Recover(recover::RecoverOptions),
    /// Show what was saved and lost when the history forked, after a machine was restored from a copy
    Forks(forks::ForksOptions),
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
    /// Write one archive with a running member's settings and a certificate for a new machine
    New(new_node::NewNode),
    /// Make a node refuse clients and give up leadership, and wait until it can be stopped. The
    /// node still votes and replicates; a restart ends the drain
    Drain {
        /// The node's id
        id: u64,
        /// Proceed even if the other nodes could not accept mail without this node, or it would not
        /// start again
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
            let address = socket_text(&address)?;
            let admin = socket_text(&admin)?;
            let new = NewMember { id, address, admin, datacenter, power, network, force };
            access.call_each(AddMember(new), &mut |item| access.show(&item, print_joining))?;
            learn_members(&access);
            Ok(())
        }
        ClusterCommand::Update { id, address, admin, power, network, datacenter, force, access } => {
            let address = address.as_deref().map(socket_text).transpose()?;
            let admin = admin.as_deref().map(socket_text).transpose()?;
            let update = MemberUpdate { id, address, admin, datacenter, power, network, force };
            access.show(&access.call(UpdateMember(update))?, print_update);
            learn_members(&access);
            Ok(())
        }
        ClusterCommand::Remove { id, force, access } => {
            access.show(&access.call(RemoveMember { id, force })?, print_removal);
            learn_members(&access);
            Ok(())
        }
        ClusterCommand::Recover(options) => recover::run(&options),
        ClusterCommand::Forks(options) => forks::run(options),
        ClusterCommand::Transfer { to, access } => {
            let answer = access.call(TransferLeadership { to })?;
            access.show(&answer, |answer| println!("node {} leads", answer.leader));
            Ok(())
        }
    }
}

pub(super) fn run_node(command: NodeCommand) -> anyhow::Result<()> {
    match command {
        NodeCommand::New(new) => new_node::run(&new),
        NodeCommand::Drain { id, force, access } => {
            access.call_each_at(Target::Member(id), DrainNode { force }, &mut |item| {
                access.show(&item, print_drain)
            })
        }
        NodeCommand::Resume { id, access } => {
            let answer = access.call_at(Target::Member(id), ResumeNode {})?;
            access.show(&answer, |answer| println!("node {} takes mail again", answer.resumed));
            Ok(())
        }
    }
}

/// Has the client remember the changed members. Any later command does so too, if this fails.
fn learn_members(access: &Access) {
    drop(access.call(ShowStatus {}));
}

fn print_joining(item: &JoinItem) {
    match item {
        JoinItem::Added { added } => println!("node {added} is a member"),
        JoinItem::Progress { id, at, of } => eprintln!("node {id}: entry {at} of {of}"),
    }
}

fn print_update(MemberUpdated { updated: id, was, now }: &MemberUpdated) {
    if was == now {
        return println!("node {id} is unchanged");
    }
    for (name, was, now) in [
        ("address", &was.address, &now.address),
        ("admin", &was.admin, &now.admin),
        ("datacenter", &was.labels.datacenter, &now.labels.datacenter),
        ("power", &was.labels.power, &now.labels.power),
        ("network", &was.labels.network, &now.labels.network),
    ] {
        if was != now {
            println!("node {id}: {name} {was} -> {now}");
        }
    }
    if (&was.address, &was.admin) != (&now.address, &now.admin) {
        println!(
            "Adapt `listen` and `hostname` in the file of node {id} if need be, and start it. `peers` needs no edit."
        );
    }
    let host = host_of(&now.address);
    if host != host_of(&was.address) {
        println!("Then give it a certificate for {host}:\n  holdfast pki renew --node {id}");
    }
}

fn print_removal(MemberRemoved { removed }: &MemberRemoved) {
    println!(
        "node {removed} is no member any more. It stops by itself, and its last line says whether it has erased its mail. \
         If not, see that `holdfast store export` finds none that the cluster lacks. Then wipe its disk"
    );
}

fn print_drain(item: &DrainItem) {
    match item {
        DrainItem::Drained { drained } => {
            println!("node {drained} takes no mail and does not lead: it can be stopped")
        }
        DrainItem::Progress { id, sessions, leads } => {
            eprintln!("node {id}: {}{sessions} sessions", if *leads { "it still leads, " } else { "" });
        }
    }
}
