//! `holdfast queue`: lists and changes queued messages.

use std::io::IsTerminal;
use std::sync::atomic::Ordering;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_control::admin::api::Request;
use holdfast_control::operations::queue_change::QueueAction;
use holdfast_control::operations::selector::Selector;
use serde_json::{Value, json};

use super::access::{Access, ask, ask_each};
use super::selection::MessageSelection;
use super::{print, shape};

/// The options of every command that changes messages.
#[derive(Args)]
pub(super) struct ChangeOptions {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Only count the messages
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    selection: MessageSelection,
}

#[derive(Subcommand)]
pub(super) enum QueueCommand {
    /// List messages, oldest first
    List {
        #[command(flatten)]
        access: Access,
        #[command(flatten)]
        selection: MessageSelection,
    },
    /// Show one message, with the time of its next attempt
    Show {
        /// The message's id
        id: String,
        #[command(flatten)]
        access: Access,
    },
    /// Show what waits for which domain, for how long and why, like qshape
    Shape {
        /// Show this many domains, the largest
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: usize,
        #[command(flatten)]
        access: Access,
    },
    /// Retry waiting messages now
    Retry(ChangeOptions),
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
    Remove(ChangeOptions),
}

/// Runs a `queue` subcommand.
pub(super) fn run(command: QueueCommand) -> anyhow::Result<()> {
    match command {
        QueueCommand::List { selection, access } => list(&selection, &access),
        QueueCommand::Show { id, access } => {
            let selector = Selector { id: Some(id.clone()), ..Selector::default() };
            let found = ask(&access, &Request::QueueList(selector), true)?;
            let message = found.first().with_context(|| format!("{id}: no such message"))?;
            print::message(message, access.json);
            if !access.json {
                print_details(message);
            }
            Ok(())
        }
        QueueCommand::Shape { limit, access } => {
            let found = ask(&access, &Request::QueueShape { limit }, true)?.pop().context("no answer")?;
            match access.json {
                true => println!("{found}"),
                false => shape::table(&found).iter().for_each(|line| println!("{line}")),
            }
            Ok(())
        }
        QueueCommand::Retry(options) => change(&QueueAction::Retry, &options),
        QueueCommand::Hold(options) => change(&QueueAction::Hold, &options),
        QueueCommand::Release(options) => change(&QueueAction::Release, &options),
        QueueCommand::Bounce { because, options } => change(&QueueAction::Bounce(because), &options),
        QueueCommand::Expire(options) => change(&QueueAction::Expire, &options),
        QueueCommand::Remove(options) => change(&QueueAction::Remove, &options),
    }
}

fn list(selection: &MessageSelection, access: &Access) -> anyhow::Result<()> {
    let mut count = 0;
    for selector in selection.selectors()? {
        let (named, limit) = (selector.id.clone(), selector.limit.map(|limit| limit - count));
        ask_each(access, &Request::QueueList(Selector { limit, ..selector }), true, &mut |item| {
            count += 1;
            print::message(&item, access.json);
            if print::STDOUT_CLOSED.load(Ordering::Relaxed) {
                std::process::exit(0); // there may be millions more
            }
        })?;
        if let Some(id) = named.filter(|_| count == 0) {
            bail!("{id}: no such message");
        }
    }
    Ok(())
}

/// Prints a message's origin, its next attempt and its expiry.
fn print_details(message: &Value) {
    if let Some(client) = message["client"].as_str() {
        let user = message["user"].as_str().map(|user| format!(", logged in as {user}"));
        println!("received from {client}{}", user.unwrap_or_default());
    }
    let recipients = || message["recipients"].as_array().into_iter().flatten();
    let mut waiting = recipients().filter(|it| it["state"] == "pending" || it["state"] == "deferred");
    let Some(next) = waiting.find(|it| it["destination"] != "held") else {
        return println!("no attempt and no expiry while it is held");
    };
    let when = next["next_attempt_s"]
        .as_u64()
        .filter(|seconds| *seconds > 0)
        .map_or("now, or as soon as it is its turn".into(), |s| format!("in {}", print::span(s)));
    println!(
        "next attempt {when}; expires in {}",
        print::span(message["expires_in_s"].as_u64().unwrap_or(0))
    );
}

/// The sum of the answers to the requests of one command.
#[derive(Default)]
struct Counts {
    messages: u64,
    in_transit: u64,
    missing: u64,
    /// The newest selected message, from a dry run.
    last: Option<String>,
}

/// Counts the messages, asks the operator, and changes them.
fn change(action: &QueueAction, options: &ChangeOptions) -> anyhow::Result<()> {
    let (access, participle) = (&options.access, action.words().1);
    let mut selectors = options.selection.selectors()?;
    // A retry is harmless, and scripts rely on its not asking.
    if options.dry_run || *action != QueueAction::Retry {
        // Without a question, one match is enough, which spares a second scan of the whole queue.
        let first = |selector: &Selector| Selector {
            limit: Some(selector.limit.unwrap_or(1).min(1)),
            ..selector.clone()
        };
        let probes = (options.yes && !options.dry_run).then(|| Vec::from_iter(selectors.iter().map(first)));
        let counted = send(action, probes.as_ref().unwrap_or(&selectors), true, access)?;
        if options.dry_run || counted.messages == 0 {
            return report(&counted, participle, options, true);
        }
        let is_asked = !options.yes && (*action != QueueAction::Release || std::io::stdin().is_terminal());
        if is_asked {
            let is_confirmed =
                print::confirm(&question(action, counted.messages), options.selection.reads_stdin());
            ensure!(is_confirmed, "nothing was {participle}; --yes confirms in advance");
            selectors.iter_mut().for_each(|selector| selector.up_to = counted.last.clone());
        }
    }
    report(&send(action, &selectors, false, access)?, participle, options, false)
}

fn question(action: &QueueAction, count: u64) -> String {
    let messages = print::counted(count, "message");
    match action {
        QueueAction::Hold => format!("Put {messages} on hold?"),
        QueueAction::Release | QueueAction::Retry => format!("Deliver {messages} now?"),
        QueueAction::Bounce(_) => format!("Return {messages} as refused?"),
        QueueAction::Expire => format!("Return {messages} as expired?"),
        QueueAction::Remove => format!("Remove {messages} without telling their senders?"),
    }
}

fn send(
    action: &QueueAction,
    selectors: &[Selector],
    dry_run: bool,
    access: &Access,
) -> anyhow::Result<Counts> {
    let mut counts = Counts::default();
    for selector in selectors {
        let limit =
            selector.limit.map(|limit| limit.saturating_sub((counts.messages + counts.in_transit) as usize));
        let selector = Selector { limit, ..selector.clone() };
        // Older nodes know only the first two requests.
        let request = match action {
            QueueAction::Remove => Request::QueueRemove { selector, dry_run },
            QueueAction::Retry if !dry_run => Request::QueueRetry(selector),
            _ => Request::QueueChange { action: action.clone(), selector, dry_run },
        };
        let answer = ask(access, &request, true)?.pop().context("no answer")?;
        let count = |key: &str| answer[key].as_u64().unwrap_or(0);
        counts.messages += count(action.words().1);
        counts.in_transit += count("in_transit");
        counts.missing += count("missing");
        counts.last = answer["last"].as_str().map(String::from).or(counts.last);
    }
    Ok(counts)
}

fn report(counts: &Counts, participle: &str, options: &ChangeOptions, is_count: bool) -> anyhow::Result<()> {
    let Counts { messages, in_transit, missing, .. } = *counts;
    if options.access.json {
        println!(
            "{}",
            json!({ participle: messages, "in_transit": in_transit, "missing": missing, "dry_run": is_count })
        );
    } else {
        println!("{messages} {}{participle}", if options.dry_run { "would be " } else { "" });
        if in_transit > 0 {
            eprintln!("{in_transit} are being delivered at this moment, and their results count");
        }
    }
    ensure!(
        missing == 0,
        "{} not in the queue",
        print::counted(missing, "named message") + if missing == 1 { " is" } else { " are" }
    );
    Ok(())
}
