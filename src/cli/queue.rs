//! `holdfast queue`: lists and changes queued messages.

use std::io::IsTerminal;
use std::sync::atomic::Ordering;

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_control::admin::answers::queue::{QueuedMessage, QueuedRecipient};
use holdfast_control::admin::calls;
use holdfast_control::admin::client::Target;
use holdfast_control::operations::queue_change::QueueAction;
use holdfast_control::operations::selector::Selector;
use holdfast_core::text::{counted, short_duration};
use serde_json::json;

use super::access::Access;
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
            let mut found = None;
            access.call_each(Target::Leader, &calls::queue_list(selector), &mut |item| found = Some(item))?;
            access.show(&found.with_context(|| format!("{id}: no such message"))?, |message| {
                print_message(message);
                print_details(message);
            });
            Ok(())
        }
        QueueCommand::Shape { limit, access } => {
            let found = access.call(Target::Leader, &calls::queue_shape(limit))?;
            access.show(&found, |found| shape::table(found).iter().for_each(|line| println!("{line}")));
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
        access.call_each(
            Target::Leader,
            &calls::queue_list(Selector { limit, ..selector }),
            &mut |item| {
                count += 1;
                access.show(&item, print_message);
                if print::STDOUT_CLOSED.load(Ordering::Relaxed) {
                    std::process::exit(0); // there may be millions more
                }
            },
        )?;
        if let Some(id) = named.filter(|_| count == 0) {
            bail!("{id}: no such message");
        }
    }
    Ok(())
}

fn print_message(message: &QueuedMessage) {
    let QueuedMessage { id, size, age_s, state, sender, .. } = message;
    println!("{id}  {size} bytes  {age_s} s old  {state}  from <{sender}>");
    for QueuedRecipient { address, state, last_reply, .. } in &message.recipients {
        let reply = if last_reply.is_empty() { String::new() } else { format!("  ({last_reply})") };
        println!("    <{address}>  {state}{reply}");
    }
}

/// Prints a message's origin, its next attempt and its expiry.
fn print_details(message: &QueuedMessage) {
    if let Some(client) = message.client {
        let user = message.user.as_ref().map(|user| format!(", logged in as {user}"));
        println!("received from {client}{}", user.unwrap_or_default());
    }
    let Some(next) = message.recipients.iter().find(|recipient| recipient.will_be_tried()) else {
        return println!("no attempt and no expiry while it is held");
    };
    let when = match next.next_attempt_s {
        None | Some(0) => "now, or as soon as it is its turn".into(),
        Some(seconds) => format!("in {}", short_duration(seconds)),
    };
    println!("next attempt {when}; expires in {}", short_duration(message.expires_in_s));
}

/// The sum of the answers to the requests of one command.
#[derive(Default)]
struct Counts {
    messages: usize,
    in_transit: usize,
    missing: usize,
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
        let found = send(action, probes.as_ref().unwrap_or(&selectors), true, access)?;
        if options.dry_run || found.messages == 0 {
            return report(&found, participle, options, true);
        }
        let is_asked = !options.yes && (*action != QueueAction::Release || std::io::stdin().is_terminal());
        if is_asked {
            let is_confirmed =
                print::confirm(&question(action, found.messages), options.selection.reads_stdin());
            ensure!(is_confirmed, "nothing was {participle}; --yes confirms in advance");
            selectors.iter_mut().for_each(|selector| selector.up_to = found.last.clone());
        }
    }
    report(&send(action, &selectors, false, access)?, participle, options, false)
}

fn question(action: &QueueAction, count: usize) -> String {
    let messages = counted(count, "message");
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
        let limit = selector.limit.map(|limit| limit.saturating_sub(counts.messages + counts.in_transit));
        let selector = Selector { limit, ..selector.clone() };
        let answer =
            access.call(Target::Leader, &calls::queue_change(action.clone(), selector, dry_run))?.typed;
        counts.messages += answer.messages();
        counts.in_transit += answer.in_transit.unwrap_or(0);
        counts.missing += answer.missing;
        counts.last = answer.last.flatten().or(counts.last);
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
        counted(missing, "named message") + if missing == 1 { " is" } else { " are" }
    );
    Ok(())
}
