//! The options that select messages, and the ids on standard input.

use std::collections::BTreeSet;
use std::io::Read;

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_control::operations::selector::Selector;
use holdfast_core::queue::MessageId;
use holdfast_tenancy::import::{address, encoding};
use serde::Deserialize;

use super::parse::{size_bytes, span_ms};

/// A line of `queue list --json`, of which a script may have kept only the id.
#[derive(Deserialize)]
struct Listed {
    id: String,
}

/// Most bytes on standard input: ten million bare ids, or some millions of listed messages.
const INPUT_BYTES_MAX: usize = 1 << 30;
/// Ids in one request, so that it fits into a line of the admin port.
const IDS_PER_REQUEST: usize = 40_000;

/// The options that select messages.
#[derive(Args, Clone, Default, PartialEq)]
#[command(next_help_heading = "Selectors, all of which must match")]
pub(super) struct MessageSelection {
    /// Ids of messages; - reads them from standard input, also from the output of `queue list`
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// The message with this id
    #[arg(long = "id", value_name = "ID")]
    named: Option<String>,
    /// Messages with a pending recipient in this domain; a change affects only those recipients
    #[arg(long, value_name = "DOMAIN")]
    to_domain: Option<String>,
    /// Messages from this address or @domain; '<>' selects bounces and other DSNs
    #[arg(long)]
    from: Option<String>,
    /// Messages from a client with this address, or in this network
    #[arg(long, value_name = "NETWORK")]
    client: Option<String>,
    /// Messages from a client that logged in under this name
    #[arg(long)]
    user: Option<String>,
    /// Messages older than this, such as 2h
    #[arg(long, value_name = "AGE")]
    older_than: Option<String>,
    /// Messages younger than this
    #[arg(long, value_name = "AGE")]
    newer_than: Option<String>,
    /// Messages larger than this, such as 10MiB
    #[arg(long, value_name = "SIZE")]
    larger_than: Option<String>,
    /// Messages smaller than this
    #[arg(long, value_name = "SIZE")]
    smaller_than: Option<String>,
    /// Messages in this state: deferred (an attempt failed temporarily), held (on hold, paused, or
    /// without a route or a fleet's lease), rejected (kept until a retry), stranded (awaiting
    /// takeover), or active (all others, even if their host is down)
    #[arg(long)]
    state: Option<String>,
    /// All messages
    #[arg(long)]
    all: bool,
    /// Take only the oldest N of the selected messages
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

impl MessageSelection {
    /// Selects all messages if there is no selector.
    pub(super) fn or_all(self) -> MessageSelection {
        let is_empty = self == MessageSelection { limit: self.limit, ..MessageSelection::default() };
        MessageSelection { all: self.all || is_empty, ..self }
    }

    /// True if ids come from standard input, which then cannot answer a question.
    pub(super) fn reads_stdin(&self) -> bool {
        self.ids.iter().any(|id| id == "-")
    }

    /// Returns the selectors of all requests. There are several only for very many ids.
    pub(super) fn selectors(&self) -> anyhow::Result<Vec<Selector>> {
        ensure!(!self.ids.iter().any(|id| id == "ALL"), "ALL is no id; to select all messages, use --all");
        let mut typed: Vec<String> =
            self.ids.iter().chain(&self.named).filter(|id| *id != "-").cloned().collect();
        if self.reads_stdin() {
            let mut bytes = Vec::new();
            std::io::stdin().take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
            ensure!(bytes.len() <= INPUT_BYTES_MAX, "standard input is larger than 1 GiB; use a selector");
            typed.extend(encoding::decode(&bytes).and_then(|text| ids_in(&text)).context("standard input")?);
        }
        let is_list = self.reads_stdin() || typed.len() > 1;
        // Nodes of older versions compare the text as it comes.
        let selector = Selector {
            id: typed.first().filter(|_| !is_list).cloned(),
            ids: is_list.then_some(typed),
            to_domain: self.to_domain.clone(),
            to: None,
            from: self.from.clone(),
            client: self.client.clone(),
            user: self.user.clone(),
            older_than_ms: self.older_than.as_deref().map(span_ms).transpose()?,
            newer_than_ms: self.newer_than.as_deref().map(span_ms).transpose()?,
            larger_than: self.larger_than.as_deref().map(size_bytes).transpose()?,
            smaller_than: self.smaller_than.as_deref().map(size_bytes).transpose()?,
            state: self.state.clone(),
            all: self.all,
            limit: self.limit.map(|limit| limit as usize),
            up_to: None,
            copies_of: None,
        };
        let mut selector = selector.normalized()?;
        let Some(ids) = selector.ids.take() else { return Ok(vec![selector]) };
        let ids = Vec::from_iter(BTreeSet::from_iter(ids));
        // An empty list still makes one request, which selects nothing.
        let parts = ids.chunks(IDS_PER_REQUEST).chain(ids.is_empty().then_some(&[][..]));
        Ok(parts.map(|ids| Selector { ids: Some(ids.to_vec()), ..selector.clone() }).collect())
    }
}

/// Reads the ids that begin each line: bare, quoted, or as `queue list` and mailq print them.
fn ids_in(text: &str) -> anyhow::Result<Vec<String>> {
    let mut ids = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = address::trim(line);
        let listed = line.starts_with('{').then(|| serde_json::from_str::<Listed>(line).ok()).flatten();
        let line = listed.as_ref().map_or(line, |message| &message.id);
        // `queue list` puts each recipient on a line of its own.
        if line.is_empty() || line.starts_with(['<', '#']) {
            continue;
        }
        let words = line.split([' ', '\t', ',', ';']).filter(|word| !word.is_empty());
        let before = ids.len();
        ids.extend(words.map_while(|word| MessageId::parse(word.trim_matches(['"', '\'', '*', '!', ':']))));
        ensure!(
            ids.len() > before,
            "line {number}: {} begins with no id; an id has 16 letters and digits, as in `queue list`",
            address::shown(line)
        );
    }
    Ok(ids.iter().map(MessageId::to_string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_as_programs_print_them() {
        let a = "000001YG81002000";
        let b = "000001YG81002001";
        for text in [
            format!("{a}\n{b}"),
            format!("\n# spam\n {}, {b};\n", a.to_lowercase()),
            format!("\"{a}\"\n'{b}'\n"),
            format!("{a}*\n{b}: to=<inbox@example.org>\n"),
            format!(
                "{a}  422 bytes  1 s old  held  from <>\n    <inbox@example.org>  pending\n{b}  9 bytes\n"
            ),
            format!("{{\"age_s\":1,\"id\":\"{a}\"}}\n{{\"id\":\"{b}\"}}\n"),
        ] {
            assert_eq!(ids_in(&text).unwrap(), [a, b], "{text}");
        }
        assert!(ids_in(&format!("{a}\nALL\n")).unwrap_err().to_string().starts_with("line 2: `ALL`"));
    }
}
