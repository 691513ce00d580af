//! `holdfast cluster forks`: the reports of histories that gave way after a restore.

use clap::Args;
use holdfast_base::clock::rfc5322;
use holdfast_control::admin::forks::{ForkList, ListForks, ListedFork};
use holdfast_core::queue::tables::forks::ForkReport;
use holdfast_core::text::counted;

use super::access::Access;

#[derive(Args)]
pub(super) struct ForksOptions {
    /// Record that you have read this report, so that `status --check` passes again
    #[arg(long, value_name = "ID")]
    acknowledge: Option<String>,
    #[command(flatten)]
    access: Access,
}

pub(super) fn run(ForksOptions { acknowledge, access }: ForksOptions) -> anyhow::Result<()> {
    let answer = access.call(ListForks { acknowledge: acknowledge.clone() })?;
    access.show(&answer, |ForkList { forks }| match (&acknowledge, &forks[..]) {
        (Some(id), _) => println!("The report of fork {id} is acknowledged."),
        (None, []) => println!("The cluster knows of no fork."),
        (None, forks) => println!("{}", Vec::from_iter(forks.iter().map(text)).join("\n\n")),
    });
    Ok(())
}

fn text(ListedFork { id, unsaved, report }: &ListedFork) -> String {
    let mut lines = if *unsaved { sighting_lines(id, report) } else { merge_lines(id, report) };
    lines.push(match &report.acknowledged_by {
        Some(operator) => format!("  Acknowledged by {operator}."),
        None => format!("  Then run: holdfast cluster forks --acknowledge {id}"),
    });
    lines.join("\n")
}

fn sighting_lines(id: &str, ForkReport { node, reported_unix_s, .. }: &ForkReport) -> Vec<String> {
    vec![
        format!("Fork {id}: a machine that acts as node {node} has another history. Its mail is not saved."),
        format!("  Seen: {}", rfc5322(*reported_unix_s)),
        "  A member saves that mail by itself, once it runs and has disk space. Its report then replaces this one.".into(),
        "  If the machine is a clone or no member, stop it, and save its mail with `holdfast store export`.".into(),
    ]
}

fn merge_lines(id: &str, report: &ForkReport) -> Vec<String> {
    let ForkReport { node, last_shared_index, more_lost_changes, damaged, .. } = report;
    let messages = |count| counted(count, "message");
    let mut lines = vec![
        format!("Fork {id}: the history of node {node} gave way to the cluster's."),
        format!(
            "  Parted:           after log entry {last_shared_index}, by {}",
            rfc5322(report.parted_by_unix_s)
        ),
        format!("  Merged:           {}", rfc5322(report.reported_unix_s)),
        format!("  Saved:            {}, under new queue ids", messages(report.saved)),
        format!("  Not sent again:   {}", messages(report.settled)),
        format!(
            "  May arrive twice: {}",
            report.twice.map_or("an unknown number of messages".into(), messages)
        ),
    ];
    if report.held > 0 {
        let held = messages(report.held);
        lines.push(format!(
            "  Put on hold:      {held}, because a change of the route was lost. Make it again,"
        ));
        lines.push("                    and run `holdfast queue release --to-domain DOMAIN`.".into());
    }
    if *damaged > 0 {
        lines.push(format!(
            "  Damaged:          {damaged} messages or places, so mail and changes may be missing here."
        ));
        lines.push(format!(
            "                    Node {node} keeps the folder fork-{id} for `holdfast store export`, until you acknowledge."
        ));
    }
    match &report.lost_changes[..] {
        [] => lines.push("  Lost changes:     none".into()),
        changes => {
            lines.push("  Lost changes:     make those again that you still want".into());
            lines.extend(changes.iter().map(|it| format!("    {}", it.replace(char::is_control, " "))));
        }
    }
    if *more_lost_changes > 0 {
        lines.push(format!("    and {more_lost_changes} more, which the diagnostics of node {node} list"));
    }
    lines
}
