//! `holdfast queue`: lists and changes queued messages, in a fleet those of every cluster.

use clap::Subcommand;
use holdfast_control::admin::answers::shape::Shape;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::queue::ShowShape;
use holdfast_control::operations::queue_change::QueueAction;
use serde_json::json;

use super::access::Access;
use super::fleet_directory::FleetAccess;
use super::fleet_reach::Reach;
use super::queue_change::{ChangeOptions, change};
use super::selection::MessageSelection;
use super::{print, queue_list, shape};

/// Least number of domains that each cluster of a fleet lists, so that the sums of the largest are right.
const FLEET_DOMAINS_MIN: usize = 1000;

#[derive(Subcommand)]
pub(super) enum QueueCommand {
    /// List messages, oldest first
    List {
        #[command(flatten)]
        access: FleetAccess,
        #[command(flatten)]
        selection: MessageSelection,
        /// Messages for which this recipient is pending
        #[arg(long, value_name = "ADDRESS")]
        to: Option<String>,
    },
    /// Show one message, with the time of its next attempt
    Show {
        /// The message's id
        id: String,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Show what waits for which domain, for how long and why, like qshape
    Shape {
        /// Show this many domains, the largest
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: usize,
        #[command(flatten)]
        access: FleetAccess,
    },
    /// Retry waiting messages now
    Retry(ChangeOptions),
    /// Retry all waiting messages now, or the selected ones
    Flush(ChangeOptions),
    /// Put messages on hold: they are not tried and do not expire
    Hold(ChangeOptions),
    /// End the hold of messages, and try them now
    Release(ChangeOptions),
    /// Return messages to their senders as refused
    Bounce {
        /// The reason that the senders are given
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        #[command(flatten)]
        options: ChangeOptions,
    },
    /// Return messages to their senders as if their lifetime had passed
    Expire(ChangeOptions),
    /// Remove messages without telling their senders
    #[command(visible_alias = "delete")]
    Remove(ChangeOptions),
}

/// Runs a `queue` subcommand.
pub(super) fn run(command: QueueCommand) -> anyhow::Result<()> {
    match command {
        QueueCommand::List { selection, to, access } => queue_list::list(&selection, to, &access),
        QueueCommand::Show { id, access } => queue_list::show(id, &access),
        QueueCommand::Shape { limit, access } => print_shape(limit, &access),
        QueueCommand::Retry(options) => change(&QueueAction::Retry, &options),
        QueueCommand::Flush(options) => change(&QueueAction::Retry, &options.or_all()),
        QueueCommand::Hold(options) => change(&QueueAction::Hold, &options),
        QueueCommand::Release(options) => change(&QueueAction::Release, &options),
        QueueCommand::Bounce { because, options } => change(&QueueAction::Bounce(because), &options),
        QueueCommand::Expire(options) => change(&QueueAction::Expire, &options),
        QueueCommand::Remove(options) => change(&QueueAction::Remove, &options),
    }
}

fn print_shape(limit: usize, access: &Access) -> anyhow::Result<()> {
    let reach = Reach::open(access)?;
    let as_text = |found: &Shape| shape::table(found).iter().for_each(|line| println!("{line}"));
    if !reach.is_fleet() {
        access.show(&reach.sites[0].call(ShowShape { limit })?, as_text);
        reach.note_unasked();
        return Ok(());
    }
    let call = Call::from(ShowShape { limit: limit.max(FLEET_DOMAINS_MIN) });
    let shapes = reach.each(&|_, site| site.call(&call).map(|found| found.typed));
    let shapes = shapes.into_iter().collect::<anyhow::Result<Vec<Shape>>>()?;
    let shapes = Vec::from_iter(reach.sites.iter().map(|site| site.name()).zip(shapes));
    let sum = shape::sum(&shapes, limit);
    if access.json {
        let clusters =
            shapes.iter().map(|(name, shape)| json!({"name": name, "recipients": shape.recipients}));
        let mut object = json!(sum);
        print::add_keys(
            &mut object,
            json!({"clusters": Vec::from_iter(clusters), "silent": reach.silent_names()}),
        );
        println!("{object}");
        return Ok(());
    }
    if sum.recipients > 0 || reach.silent.is_empty() {
        as_text(&sum);
    }
    let answered = shapes.iter().map(|(name, shape)| format!("{name} {}", shape.recipients));
    let silent = reach.silent.iter().map(|silent| format!("{} not known", silent.name));
    println!("recipients by datacenter: {}", Vec::from_iter(answered.chain(silent)).join(", "));
    Ok(())
}
