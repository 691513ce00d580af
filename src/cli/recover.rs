//! `holdfast cluster recover`: shows the consequences, asks for consent and recovers.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use holdfast_base::config::Config;
use holdfast_core::text::counted;
use holdfast_tools::rescue::recover::{Plan, Recovery};
use serde_json::json;

use super::print;
use super::rescue_text::{loss, may_be_missing, print_extent, print_uncommitted};

/// The limit of what a probe can prove.
const CLOSED_PORT_WARNING: &str =
    "None of them answers, but a firewall or a changed address looks the same. Check the machines.";

#[derive(Args)]
pub(super) struct RecoverOptions {
    /// The surviving node's file
    #[arg(long, env = "HOLDFAST_CONFIG")]
    config: PathBuf,
    /// Nodes whose machines do not answer, and that you know to be off or destroyed
    #[arg(long, value_name = "ID,...", value_delimiter = ',')]
    gone: Vec<u64>,
    /// Show the consequences and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Consent without being asked
    #[arg(long)]
    yes: bool,
    /// Print JSON, one object a line; the last is the summary
    #[arg(long)]
    json: bool,
}

pub(super) fn run(options: &RecoverOptions) -> anyhow::Result<()> {
    let config = Config::load(&options.config)?;
    let recovery = Recovery::open(&config)?;
    let id = config.node.id;
    let extent = recovery.extent();
    let dropped = recovery.dropped();
    let is_needed = recovery.is_needed();
    if is_needed {
        recovery.check_others_are_down(&options.gone)?;
    }
    let plan = recovery.plan(&mut |finding| {
        if let Some((line, object)) = loss(&finding) {
            println!("{}", if options.json { object.to_string() } else { line });
        }
        Ok(())
    })?;
    let next_id = dropped.iter().copied().fold(id, u64::max) + 1;
    let mut summary = json!({
        "type": "summary", "changed": is_needed && !options.dry_run, "dropped": dropped, "next_id": next_id,
        "log": extent, "may_be_missing": may_be_missing(&extent).join(" "),
        "messages": plan.messages, "uncommitted": plan.uncommitted,
        "damaged": plan.damaged, "warning": is_needed.then_some(CLOSED_PORT_WARNING),
    });
    if recovery.is_in_fleet() {
        let fleet = json!({"copies": plan.copies, "left_to_fleet": plan.left_to_fleet.len()});
        print::add_keys(&mut summary, json!({"fleet": fleet}));
    }
    if is_needed && !options.json {
        print_extent(&extent);
        print_plan(&plan);
        if recovery.is_in_fleet() {
            print_fleet(&plan);
        }
        let dropped: Vec<String> = dropped.iter().map(|id| format!("node {id}")).collect();
        println!("Drops for good: {}.", dropped.join(", "));
        println!("  {CLOSED_PORT_WARNING}");
    }
    let result = if !is_needed {
        format!("Node {id} is the only member already; nothing was changed.")
    } else if options.dry_run {
        "Dry run: nothing was changed.".into()
    } else {
        if !options.yes
            && !print::confirm(&format!("Let node {id} go on alone? This cannot be undone."), false)
        {
            bail!("nothing was changed; to consent, answer yes or add --yes");
        }
        // A node may have started meanwhile.
        recovery.check_others_are_down(&options.gone)?;
        recovery.perform(plan)?;
        format!(
            "Node {id} is now the only member. Start it, and it delivers its queue.\nIt takes no new mail until \
             `holdfast cluster add {next_id}` adds a node with other power and network."
        )
    };
    println!("{}", if options.json { summary.to_string() } else { result });
    Ok(())
}

fn print_plan(plan: &Plan) {
    println!(
        "Keeps {}. Any that the others delivered meanwhile will arrive twice.",
        counted(plan.messages, "message")
    );
    print_uncommitted(plan.uncommitted);
    if plan.damaged > 0 {
        println!(
            "Gives up {}, named above. Senders get no bounce.",
            counted(plan.damaged, "damaged message")
        );
    }
}

fn print_fleet(plan: &Plan) {
    println!(
        "Keeps its place in the fleet, and copies of {} of other datacenters.",
        counted(plan.copies, "message")
    );
    println!(
        "  If a backup datacenter knows more than this node, the successor takes this cluster's mail over, and none is missing."
    );
    if !plan.left_to_fleet.is_empty() {
        let messages = counted(plan.left_to_fleet.len(), "message");
        println!(
            "  Leaves {messages} to the other datacenters, because the content is damaged or erased here.\n  One that is named above, and that `holdfast trace` finds in no other datacenter, is lost."
        );
    }
}
