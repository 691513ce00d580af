//! `holdfast quarantine`: lists, recovers and discards quarantined mail, in a whole fleet.

use std::io::IsTerminal;

use anyhow::ensure;
use clap::{Args, Subcommand};
use holdfast_control::admin::quarantine::QuarantineRequest;
use holdfast_control::customers::quarantine::operator::{Listed, Progress, Selection, Work};
use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_core::text::{Table, counted, or_dash};
use serde_json::json;

use super::access::Access;
use super::{parse, print};

#[derive(Subcommand)]
pub(super) enum QuarantineCommand {
    /// List quarantined recipients, newest first, without any content
    List {
        /// Stop after so many
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
        #[command(flatten)]
        options: SelectionOptions,
    },
    /// Deliver quarantined mail. It is not filtered again
    #[command(visible_alias = "release")]
    Recover(ActOptions),
    /// Erase quarantined mail. No sender is notified
    #[command(visible_alias = "delete")]
    Discard(ActOptions),
}

#[derive(Args)]
pub(super) struct SelectionOptions {
    /// Ids as `quarantine list` prints them, or queue ids for all their recipients
    ids: Vec<String>,
    /// Only mail to this domain
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<String>,
    /// Only mail to this mailbox
    #[arg(long, value_name = "ADDRESS")]
    to: Option<String>,
    /// Only mail with this envelope sender, or from this domain
    #[arg(long, value_name = "SENDER")]
    from: Option<String>,
    /// Only this class, such as spam or virus
    #[arg(long, value_name = "CLASS")]
    class: Option<String>,
    /// Only mail of at least this age, such as 3d
    #[arg(long, value_name = "AGE", value_parser = parse::span_ms)]
    older_than: Option<u64>,
    #[command(flatten)]
    access: Access,
}

#[derive(Args)]
pub(super) struct ActOptions {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Only count the recipients
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    options: SelectionOptions,
}

impl SelectionOptions {
    fn selection(&self, after: Option<String>) -> Selection {
        let [domain, to, from, class] = [&self.domain, &self.to, &self.from, &self.class].map(Clone::clone);
        Selection { ids: self.ids.clone(), domain, to, from, class, older_than_ms: self.older_than, after }
    }

    /// Sends requests until the work is done, or `each` returns false. Returns the count and the start of all.
    fn work(
        &self,
        work: Work,
        after: Option<String>,
        each: &mut dyn FnMut(&Listed) -> bool,
    ) -> anyhow::Result<Progress> {
        let mut all = Progress { next: after, ..Progress::default() };
        loop {
            let part =
                self.access.call(QuarantineRequest { work, selection: self.selection(all.next) })?.typed;
            let missing_cells = &all.missing_cells | &part.missing_cells;
            all = Progress {
                count: all.count + part.count,
                start: all.start.or(part.start),
                missing_cells,
                ..part
            };
            if !all.items.iter().all(&mut *each) || all.next.is_none() {
                return Ok(all);
            }
        }
    }
}

pub(super) fn run(command: QuarantineCommand) -> anyhow::Result<()> {
    match command {
        QuarantineCommand::List { limit, options } => list(&options, limit.unwrap_or(usize::MAX)),
        QuarantineCommand::Recover(options) => {
            // A selection could deliver viruses by the thousand.
            ensure!(
                !options.options.ids.is_empty(),
                "name the ids to release; `holdfast quarantine list` prints them"
            );
            warn_of_danger(&options)?;
            change(&options, QuarantineAct::Recover)
        }
        QuarantineCommand::Discard(options) => change(&options, QuarantineAct::Discard),
    }
}

fn list(options: &SelectionOptions, limit: usize) -> anyhow::Result<()> {
    let table = Table::new(2)
        .left("id", 18)
        .left("received", 20)
        .left("class", 11)
        .right("score", 5)
        .left("to", 28)
        .left("from", 0);
    let mut shown = 0;
    let all = options.work(Work::List, None, &mut |it| {
        let score = or_dash(it.score.map(|score| format!("{score:.1}")));
        let row = table.row(&[
            &it.id,
            &it.received_at,
            &it.class.word(),
            &score,
            &it.to,
            &format!("<{}>", it.from),
        ]);
        match (options.access.json, shown) {
            _ if shown >= limit => return false,
            (true, _) => println!("{}", json!(it)),
            (false, 0) => println!("{}\n{row}", table.heading()),
            (false, _) => println!("{row}"),
        }
        shown += 1;
        true
    })?;
    require_all_cells(&all)?;
    if all.count == 0 && !options.access.json {
        println!("No such mail is in quarantine.");
    }
    Ok(())
}

/// Fails if the work has left out a cell.
fn require_all_cells(Progress { missing_cells, .. }: &Progress) -> anyhow::Result<()> {
    let cells = Vec::from_iter(missing_cells.iter().map(ToString::to_string)).join(", ");
    ensure!(
        cells.is_empty(),
        "this leaves out the mail of cell {cells}, which does not answer; see `holdfast fleet status`"
    );
    Ok(())
}

/// Names each virus and banned file among the mail to recover. At a terminal it then asks.
fn warn_of_danger(ActOptions { yes, dry_run, options }: &ActOptions) -> anyhow::Result<()> {
    let mut is_safe = true;
    options.work(Work::List, None, &mut |it| {
        if it.class.may_harm(&it.rules) {
            eprintln!(
                "holdfast: warning: {} to {} may do harm: its class is {}",
                it.id,
                it.to,
                it.class.word()
            );
            is_safe = false;
        }
        true
    })?;
    let asks = !is_safe && !yes && !dry_run && std::io::stdin().is_terminal();
    ensure!(!asks || print::confirm("Deliver it anyway?", false), "nothing was released");
    Ok(())
}

fn change(ActOptions { yes, dry_run, options }: &ActOptions, act: QuarantineAct) -> anyhow::Result<()> {
    ensure!(
        options.selection(None) != Selection::default(),
        "name ids, or select with an option; --older-than 0s takes all"
    );
    let mut done = options.work(Work::Count, None, &mut |_| true)?;
    if done.count == 0 {
        require_all_cells(&done)?;
    }
    ensure!(
        done.count > 0 || options.ids.is_empty(),
        "no such mail is in quarantine; `holdfast trace ID` tells what became of it"
    );
    let participle = if act == QuarantineAct::Recover { "released" } else { "deleted" };
    if done.count > 0 && !dry_run {
        let question = format!("{} will be {participle}. Go on?", counted(done.count, "recipient"));
        ensure!(
            *yes || !options.ids.is_empty() || print::confirm(&question, false),
            "nothing was {participle}; --yes confirms in advance"
        );
        done = options.work(Work::Act(act), done.start, &mut |_| true)?;
    }
    if options.access.json {
        println!("{}", json!({ act.word(): done.count, "dry_run": dry_run }))
    } else {
        println!(
            "{}{} {participle}",
            counted(done.count, "recipient"),
            if *dry_run { " would be" } else { "" }
        )
    }
    require_all_cells(&done)
}
