//! Searches one node's journal: first for the ids of matching messages, then for their records.
//!
//! There is no index. A search reads the journal's files, which keeps writing cheap.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::queue::MessageId;
use holdfast_core::smtp::address::Mailbox;
use memchr::memmem;

use super::journal::Journal;
use super::lines;
use super::statement::{Account, Coverage, Time};

/// Most messages in one trace.
pub const MESSAGES_MAX: usize = 1000;
/// Longest query.
const QUERY_BYTES_MAX: usize = 1000;
/// Bytes of lines about deferred attempts in one answer, shared equally by its messages.
const REPEATED_BYTES_MAX: usize = 8 << 20;
/// Bytes of all lines in one answer.
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// Most ids for which searching a batch for each is faster than splitting it into lines.
const PREFILTER_IDS_MAX: usize = 20;

/// The subject of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// A queue id.
    Id(MessageId),
    /// The lower-case spellings of a recipient or Message-ID. The two cannot be told apart.
    Names(Vec<String>),
}

impl Query {
    /// Parses a queue id, a Message-ID or a recipient.
    ///
    /// # Errors
    /// A description of the expected forms.
    pub fn parse(text: &str) -> Result<Query, String> {
        let text = text.trim();
        if let Some(id) = MessageId::parse(text) {
            return Ok(Query::Id(id));
        }
        let name = lines::unbracket(text);
        let mailbox = Mailbox::parse_international(name).ok();
        let has_parts =
            name.split_once('@').is_some_and(|(left, right)| !left.is_empty() && !right.is_empty());
        let is_word =
            (1..=QUERY_BYTES_MAX).contains(&name.len()) && name.bytes().all(|b| b.is_ascii_graphic());
        if mailbox.is_none() && !(is_word && (has_parts || name != text)) {
            return Err(
                "expected a queue id of 16 characters, a <Message-ID> or a recipient's address".into()
            );
        }
        let mut names = vec![spelling(name)];
        names.extend(mailbox.map(|mailbox| spelling(&mailbox.to_string())));
        names.dedup();
        Ok(Query::Names(names))
    }
}

/// Returns `name` in lower case, with the characters replaced that the mail log replaces.
fn spelling(name: &str) -> String {
    name.to_ascii_lowercase().replace(|c: char| c.is_whitespace() || "<>()".contains(c), "?")
}

/// Adds `id` to `ids`, and drops the oldest beyond `limit`.
pub fn keep_newest(ids: &mut BTreeSet<MessageId>, id: MessageId, limit: usize) {
    ids.insert(id);
    if ids.len() > limit {
        ids.pop_first();
    }
}

fn contains(batch: &str, word: &str) -> bool {
    memmem::find(batch.as_bytes(), word.as_bytes()).is_some()
}

/// The lines of one message, newest first.
#[derive(Default)]
struct Collected {
    lines: Vec<(Time, String)>,
    repeated_bytes: usize,
    omitted: u64,
}

impl Journal {
    /// Returns the newest `limit` messages with a matching record from `since` on. Blocks.
    pub fn find(&self, query: &Query, since: Time, limit: usize) -> (BTreeSet<MessageId>, Coverage) {
        let may_match = |batch: &str| match query {
            Query::Id(id) => contains(batch, &id.to_string()),
            Query::Names(names) => {
                let batch = batch.to_ascii_lowercase();
                names.iter().any(|name| contains(&batch, name))
            }
        };
        let mut ids = BTreeSet::new();
        let coverage = self.scan(since, &may_match, &mut |_, line| {
            let Some((id, text)) = lines::split_id(line) else { return };
            let matches = match query {
                Query::Id(wanted) => MessageId::parse(id) == Some(*wanted),
                Query::Names(names) => {
                    lines::names(text).any(|found| names.iter().any(|name| name.eq_ignore_ascii_case(found)))
                }
            };
            if matches && let Some(id) = MessageId::parse(id) {
                keep_newest(&mut ids, id, limit);
            }
        });
        (ids, coverage)
    }

    /// Returns an account of each of `ids`, in their order. Blocks.
    pub fn accounts(&self, ids: &BTreeSet<MessageId>) -> (Vec<Account>, Coverage) {
        let ids: Vec<String> = ids.iter().map(MessageId::to_string).collect();
        let mut found: BTreeMap<&str, Collected> =
            ids.iter().map(|id| (&**id, Collected::default())).collect();
        let may_match =
            |batch: &str| ids.len() > PREFILTER_IDS_MAX || ids.iter().any(|id| contains(batch, id));
        let mut bytes = 0;
        let coverage = self.scan(Time(0), &may_match, &mut |time, line| {
            let Some((id, text)) = lines::split_id(line) else { return };
            for id in std::iter::once(id).chain(lines::notice(text).map(|(_, dsn)| dsn)) {
                let Some(message) = found.get_mut(id) else { continue };
                let is_repeated = lines::is_repeated(text);
                if bytes > ANSWER_BYTES_MAX
                    || is_repeated && message.repeated_bytes > REPEATED_BYTES_MAX / ids.len()
                {
                    message.omitted += 1;
                    continue;
                }
                bytes += line.len();
                message.repeated_bytes += if is_repeated { line.len() } else { 0 };
                message.lines.push((time, line.into()));
            }
        });
        let account = |(id, mut message): (&str, Collected)| {
            message.lines.reverse();
            Account { omitted: message.omitted, ..lines::account(id, &message.lines) }
        };
        (found.into_iter().map(account).collect(), coverage)
    }
}
