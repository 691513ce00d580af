//! Pure. Encodes entry heads and the small tables of a checkpoint.
//!
//! An entry head begins with one byte: 0 blank, 1 command, 2 membership, 3 mark. The command, the
//! membership in bincode, or the mark's eight bytes follow.

use std::collections::{BTreeMap, BTreeSet};

use bincode::de::Decoder;
use bincode::de::read::Reader;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use holdfast_storage::codec::{CodecError, decode, encode};
use holdfast_storage::{Bytes, Entry as StoredEntry, LogPosition};
use openraft::EntryPayload;

use crate::history::lineage::{Lineage, Mark};
use crate::placement::Member;
use crate::raft::types::{Entry, Membership, Proposal, StoredMembership, log_id, position};

const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;
const MARK: u8 = 3;

/// A membership as it is stored and sent.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct Members {
    pub(crate) configs: Vec<BTreeSet<u64>>,
    pub(crate) nodes: BTreeMap<u64, Member>,
}

impl Members {
    pub(crate) fn of(membership: &Membership) -> Members {
        Members {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
        }
    }

    fn into_raft(self) -> Result<Membership, CodecError> {
        Membership::new(self.configs, self.nodes)
            .map_err(|e| CodecError { what: "membership", why: e.to_string() })
    }
}

/// The small tables of a checkpoint: ours, and the machine's.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct CheckpointTables {
    pub(crate) members_at: Option<LogPosition>,
    pub(crate) members: Members,
    pub(crate) machine: Vec<u8>,
    /// Left out before the first mark.
    pub(crate) lineage: Lineage,
}

impl Encode for CheckpointTables {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (&self.members_at, &self.members, &self.machine).encode(encoder)?;
        if self.lineage.last().is_some() { self.lineage.encode(encoder) } else { Ok(()) }
    }
}

impl<Context> Decode<Context> for CheckpointTables {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<CheckpointTables, DecodeError> {
        let (members_at, members, machine) = Decode::decode(decoder)?;
        let has_lineage = decoder.reader().peek_read(1).is_some();
        let lineage = if has_lineage { Lineage::decode(decoder)? } else { Lineage::default() };
        Ok(CheckpointTables { members_at, members, machine, lineage })
    }
}

impl CheckpointTables {
    pub(crate) fn new(membership: &StoredMembership, machine: Vec<u8>, lineage: Lineage) -> CheckpointTables {
        CheckpointTables {
            members_at: membership.log_id().as_ref().map(position),
            members: Members::of(membership.membership()),
            machine,
            lineage,
        }
    }

    pub(crate) fn membership(&self) -> Result<StoredMembership, CodecError> {
        if self.members == Members::default() {
            return Ok(StoredMembership::default());
        }
        Ok(StoredMembership::new(self.members_at.map(log_id), self.members.clone().into_raft()?))
    }
}

pub(crate) fn entry_to_stored(entry: Entry) -> StoredEntry {
    let at = position(&entry.log_id);
    let (head, body) = match entry.payload {
        EntryPayload::Blank => (Bytes::from_static(&[BLANK]), Bytes::new()),
        EntryPayload::Normal(Proposal { mark: Some(Mark(mark)), .. }) => {
            ([&[MARK][..], &mark].concat().into(), Bytes::new())
        }
        EntryPayload::Normal(Proposal { command, body, mark: None }) => {
            let mut head = Vec::with_capacity(1 + command.len());
            head.push(COMMAND);
            head.extend_from_slice(&command);
            (head.into(), body)
        }
        EntryPayload::Membership(membership) => {
            let mut head = vec![MEMBERSHIP];
            head.extend_from_slice(&encode(&Members::of(&membership)));
            (head.into(), Bytes::new())
        }
    };
    StoredEntry { at, head, body }
}

/// Returns the mark of the entry with this `head`, if it is one.
pub(crate) fn mark_of(head: &[u8]) -> Option<Mark> {
    head.strip_prefix(&[MARK])?.try_into().ok().map(Mark)
}

pub(crate) fn entry_from_stored(entry: StoredEntry) -> Result<Entry, CodecError> {
    let payload = match entry.head.first() {
        _ if let Some(mark) = mark_of(&entry.head) => EntryPayload::Normal(Proposal::of_mark(mark)),
        Some(&BLANK) => EntryPayload::Blank,
        Some(&COMMAND) => EntryPayload::Normal(Proposal::new(entry.head.slice(1..), entry.body)),
        Some(&MEMBERSHIP) => {
            EntryPayload::Membership(decode::<Members>("membership", &entry.head[1..])?.into_raft()?)
        }
        _ => return Err(CodecError { what: "entry", why: "unknown kind of entry".into() }),
    };
    Ok(Entry { log_id: log_id(entry.at), payload })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::lineage::History;
    use crate::placement::Placement;

    /// What stands in a data directory is read by every later version: these octets are never to change.
    fn holds(name: &str, octets: &[u8]) {
        let golden = include_str!("../../testdata/golden.txt")
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let hex: String = octets.iter().map(|octet| format!("{octet:02x}")).collect();
        assert_eq!(Some(&hex[..]), golden, "{name}");
    }

    #[test]
    fn golden_entries_and_tables() {
        let member = |n: u64| {
            let placement =
                Placement { datacenter: "dc".into(), power: format!("p{n}"), network: format!("n{n}") };
            (n, Member { address: format!("h{n}:1"), admin: format!("h{n}:2"), placement })
        };
        let nodes: BTreeMap<u64, Member> = (1..=4).map(member).collect();
        let configs = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])];
        let membership = Members { configs, nodes }.into_raft().expect("sound");
        let at = LogPosition { term: holdfast_storage::Term(300), index: holdfast_storage::LogIndex(70_000) };
        let command = Proposal::new(Bytes::from_static(b"command"), Bytes::from_static(b"body"));
        for (name, payload) in [
            ("blank", EntryPayload::Blank),
            ("command", EntryPayload::Normal(command)),
            ("mark", EntryPayload::Normal(Proposal::of_mark(Mark(*b"01234567")))),
            ("membership", EntryPayload::Membership(membership.clone())),
        ] {
            let entry = Entry { log_id: log_id(at), payload };
            let stored = entry_to_stored(entry.clone());
            holds(name, &stored.head);
            assert_eq!(entry_from_stored(stored).expect("what was encoded"), entry);
        }
        let membership = StoredMembership::new(Some(log_id(at)), membership);
        let tables = CheckpointTables::new(&membership, b"the machine's".to_vec(), Lineage::default());
        holds("tables", &encode(&tables));
        let read: CheckpointTables = decode("tables", &encode(&tables)).expect("what was encoded");
        assert_eq!(read.membership().expect("sound"), membership);
        let mut history = History::default();
        history.append(at, b"head", Some(Mark(*b"01234567"))).expect("the first entry");
        let marked = CheckpointTables { lineage: history.lineage(), ..tables };
        holds("marked-tables", &encode(&marked));
        assert_eq!(decode::<CheckpointTables>("tables", &encode(&marked)).expect("what was encoded"), marked);
    }
}
