//! Searches one node's journal: first for the ids of matching messages, then for their records.
//!
//! There is no index. A search reads the journal's files, which keeps writing cheap.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::queue::MessageId;
use holdfast_core::queue::quarantine::ItemId;
use holdfast_core::smtp::address::Mailbox;
use memchr::memmem;

use super::account::{account, is_repeated, names_any};
use super::journal::Journal;
use super::statement::{Account, Coverage, Time};
use crate::mail_event::{Kind, MailEvent, Record, unbracket};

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
        if let Some(id) = MessageId::parse(text).or(ItemId::parse(text).map(|item| item.message)) {
            return Ok(Query::Id(id));
        }
        let name = unbracket(text);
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

/// The records of one message, newest first.
#[derive(Default)]
struct Collected {
    /// Time, line and layout.
    records: Vec<(u64, String, Option<String>)>,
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
        let coverage = self.scan(since, &may_match, &mut |record| {
            let may_name = || {
                matches!(
                    record.kind(),
                    Kind::MessageIdHeader
                        | Kind::Envelope
                        | Kind::Attempt
                        | Kind::OperatorAct
                        | Kind::Judged
                        | Kind::LeftQuarantine
                )
            };
            let found = match query {
                Query::Id(wanted) => record.id().and_then(MessageId::parse).filter(|id| id == wanted),
                Query::Names(_) if !may_name() => None,
                Query::Names(names) => {
                    record.event().filter(|event| names_any(event, names)).and_then(|event| event.message())
                }
            };
            if let Some(id) = found {
                keep_newest(&mut ids, id, limit);
            }
        });
        (ids, coverage)
    }

    /// Returns an account of each of `ids`, in their order. Blocks.
    pub fn accounts(&self, ids: &BTreeSet<MessageId>) -> (Vec<Account>, Coverage) {
        let words: Vec<String> = ids.iter().map(MessageId::to_string).collect();
        let mut found: BTreeMap<MessageId, Collected> =
            ids.iter().map(|id| (*id, Collected::default())).collect();
        let may_match =
            |batch: &str| ids.len() > PREFILTER_IDS_MAX || words.iter().any(|id| contains(batch, id));
        let mut bytes = 0;
        let coverage = self.scan(Time(0), &may_match, &mut |record| {
            // Ids sort as their words do.
            let is_asked =
                record.id().is_some_and(|id| words.binary_search_by(|word| (**word).cmp(id)).is_ok());
            let may_concern = is_asked || record.kind() == Kind::Notice;
            let Some(event) = may_concern.then(|| record.event()).flatten() else { return };
            let notice = if let MailEvent::Notice { notice, .. } = event { Some(notice) } else { None };
            for id in event.message().into_iter().chain(notice) {
                let Some(message) = found.get_mut(&id) else { continue };
                let is_repeated = is_repeated(&event);
                if bytes > ANSWER_BYTES_MAX
                    || is_repeated && message.repeated_bytes > REPEATED_BYTES_MAX / ids.len()
                {
                    message.omitted += 1;
                    continue;
                }
                bytes += record.line.len();
                message.repeated_bytes += if is_repeated { record.line.len() } else { 0 };
                message.records.push((record.unix_ms, record.line.into(), record.layout.map(String::from)));
            }
        });
        let account = |(id, message): (MessageId, Collected)| {
            let events = message.records.iter().rev().filter_map(|(unix_ms, line, layout)| {
                Some((Time(*unix_ms), Record { unix_ms: *unix_ms, line, layout: layout.as_deref() }.event()?))
            });
            Account { omitted: message.omitted, ..account(id, events) }
        };
        (found.into_iter().map(account).collect(), coverage)
    }
}
