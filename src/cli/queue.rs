//! `holdfast queue`: lists, retries and removes messages.

use std::sync::atomic::Ordering;

use anyhow::Context;
use clap::{Args, Subcommand};

use super::access::{Access, ask, ask_each};
use super::parse::span_ms;
use super::print;
use crate::admin::api::Request;
use crate::operations::queue::Selector;

/// The options that select messages.
#[derive(Args, Clone)]
pub(super) struct MessageSelection {
    /// The message with this id
    #[arg(long = "id", value_name = "ID")]
    named: Option<String>,
    /// Messages with a pending recipient in this domain; `remove` removes only those recipients
    #[arg(long)]
    to_domain: Option<String>,
    /// Messages from this address; '<>' selects notices
    #[arg(long)]
    from: Option<String>,
    /// Messages older than this, such as 2h
    #[arg(long)]
    older_than: Option<String>,
    /// Messages in this state: deferred (an attempt failed temporarily), held (no route), or active
    /// (all others, even if their host is down)
    #[arg(long)]
    state: Option<String>,
    /// All messages
    #[arg(long)]
    all: bool,
}

impl MessageSelection {
    fn selector(&self, id: Option<&String>) -> anyhow::Result<Selector> {
        let typed = Selector {
            id: id.or(self.named.as_ref()).cloned(),
            to_domain: self.to_domain.clone(),
            from: self.from.clone(),
            older_than_ms: self.older_than.as_deref().map(span_ms).transpose()?,
            state: self.state.clone(),
            all: self.all,
        };
        // Nodes of older versions compare the text as it comes.
        Ok(typed.normalized()?)
    }
}

#[derive(Subcommand)]
pub(super) enum QueueCommand {
    /// List messages, oldest first
    List {
        #[command(flatten)]
        selection: MessageSelection,
        #[command(flatten)]
        access: Access,
    },
    /// Show one message
    Show {
        /// The message's id
        id: String,
        #[command(flatten)]
        access: Access,
    },
    /// Retry waiting messages now
    Retry {
        /// A message's id
        id: Option<String>,
        #[command(flatten)]
        selection: MessageSelection,
        #[command(flatten)]
        access: Access,
    },
    /// Remove messages without telling their senders
    Remove {
        /// A message's id
        id: Option<String>,
        #[command(flatten)]
        selection: MessageSelection,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Only count the messages
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        access: Access,
    },
}

/// Runs a `queue` subcommand.
pub(super) fn run(command: QueueCommand) -> anyhow::Result<()> {
    match command {
        QueueCommand::List { selection, access } => {
            let selector = selection.selector(None)?;
            let (named, mut count) = (selector.id.clone(), 0);
            ask_each(&access, &Request::QueueList(selector), true, &mut |item| {
                count += 1;
                print::message(&item, access.json);
                if print::STDOUT_CLOSED.load(Ordering::Relaxed) {
                    std::process::exit(0); // there may be millions more
                }
            })?;
            if let Some(id) = named.filter(|_| count == 0) {
                anyhow::bail!("{id}: no such message");
            }
        }
        QueueCommand::Show { id, access } => {
            let selector = Selector { id: Some(id.clone()), ..Selector::default() };
            let found = ask(&access, &Request::QueueList(selector), true)?;
            let message = found.first().with_context(|| format!("{id}: no such message"))?;
            print::message(message, access.json);
        }
        QueueCommand::Retry { id, selection, access } => {
            let request = Request::QueueRetry(selection.selector(id.as_ref())?);
            let answer = ask(&access, &request, true)?;
            print::count(&answer, "retried", access.json);
        }
        QueueCommand::Remove { id, selection, yes, dry_run, access } => {
            let selector = selection.selector(id.as_ref())?;
            let request = |dry_run| Request::QueueRemove { selector: selector.clone(), dry_run };
            let found = ask(&access, &request(true), true)?;
            let count = found.first().and_then(|a| a["removed"].as_u64()).unwrap_or(0);
            if dry_run || count == 0 {
                print::count(&found, "removed", access.json);
                return Ok(());
            }
            if !yes && !print::confirm(&format!("Remove {count} messages without telling their senders?")) {
                anyhow::bail!("nothing was removed");
            }
            print::count(&ask(&access, &request(false), true)?, "removed", access.json);
        }
    }
    Ok(())
}
