//! Pure. The service's state: all replicated state that is not mail, as items without log indexes
//! or cluster time. Another cluster can therefore load them. A backup is a sequence of such items.
//!
//! `row_tables!` in `tables/mod.rs` declares which tables belong to it.

use bincode::{Decode, Encode};
use holdfast_cluster::COMMAND_BYTES_MAX;
use holdfast_storage::codec;

use super::record_change::{KEY_BYTES_MAX, RecordWrite, VALUE_BYTES_MAX};
use super::settings::DomainSettings;
use super::tables::audit::AuditRecord;
use super::tables::mailboxes::NAME_BYTES_MAX;
use super::tables::pauses::RoutePause;
use super::tables::revocations::Revocation;
use super::tables::sts_policies::FetchedPolicy;
use super::tagged::Tags;

/// Encoded bytes at which a part ends. Its last item may exceed them.
const PART_BYTES: usize = 128 << 10;
/// Most encoded bytes of a part.
pub const PART_BYTES_MAX: usize = 640 << 10;
/// Most items of a part.
const PART_ITEMS_MAX: usize = 4096;
/// Most names in one [`StateItem::Mailboxes`].
const NAMES_PER_ITEM: usize = 1000;
/// The highest number of an audit record. It leaves room for all later records.
const AUDIT_NUMBER_MAX: u64 = 1 << 60;

const _: () = assert!(PART_BYTES + NAMES_PER_ITEM * (NAME_BYTES_MAX + 4) < PART_BYTES_MAX);
const _: () = assert!(PART_BYTES_MAX + 1024 < COMMAND_BYTES_MAX);

/// One item. The order of variants and fields is part of the formats of the log and of backups.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum StateItem {
    /// A revoked operator.
    Revocation(Revocation),
    /// A running pause, with its name.
    Pause(String, RoutePause),
    /// A route's name and settings; `None` while its mail is held.
    Route(String, Option<DomainSettings>),
    /// A stretch of a domain's list of mailboxes.
    Mailboxes {
        /// The domain.
        domain: String,
        /// The names.
        names: Vec<String>,
        /// True if the list rejects other names.
        is_enforced: bool,
    },
    /// A record, with the time that it has left.
    Record(RecordWrite),
    /// A record of the audit log. They come oldest first.
    Audit(AuditRecord),
    /// An MTA-STS policy. Its `max_age_ms` is the time that it has left.
    Policy(FetchedPolicy),
}

/// Items from a copy of the state. They are read without the queue's lock.
pub type StateItems = Box<dyn Iterator<Item = StateItem> + Send>;

impl StateItem {
    /// Returns the tags that a cluster must allow to load the item.
    pub fn required_tags(&self) -> Tags {
        match self {
            StateItem::Route(_, Some(settings)) => settings.required_tags(),
            _ => Tags::new(),
        }
    }

    /// Splits a list of mailboxes into items. An empty list gives one.
    pub(super) fn of_list(domain: &str, names: &[&str], is_enforced: bool) -> Vec<StateItem> {
        let item = |names: &[&str]| StateItem::Mailboxes {
            domain: domain.into(),
            names: names.iter().map(ToString::to_string).collect(),
            is_enforced,
        };
        if names.is_empty() { vec![item(names)] } else { names.chunks(NAMES_PER_ITEM).map(item).collect() }
    }

    fn is_within_bounds(&self) -> bool {
        match self {
            StateItem::Mailboxes { names, .. } => names.iter().all(|name| name.len() <= NAME_BYTES_MAX),
            StateItem::Record(RecordWrite { key, value, .. }) => {
                key.len() <= KEY_BYTES_MAX && value.as_ref().is_some_and(|it| it.len() <= VALUE_BYTES_MAX)
            }
            StateItem::Audit(record) => {
                (1..=AUDIT_NUMBER_MAX).contains(&record.number) && record.event.is_well_formed()
            }
            StateItem::Revocation(_) | StateItem::Pause(..) | StateItem::Route(..) | StateItem::Policy(_) => {
                true
            }
        }
    }
}

/// Items that fit into one log entry, and into one line of the admin port.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct StatePart(pub Vec<StateItem>);

impl StatePart {
    /// Takes the next part from `items`; `None` at their end.
    pub fn take(items: &mut dyn Iterator<Item = StateItem>) -> Option<StatePart> {
        let mut part = Vec::new();
        let mut bytes = 0;
        while bytes < PART_BYTES && part.len() < PART_ITEMS_MAX {
            let Some(item) = items.next() else { break };
            bytes += codec::encode(&item).len();
            part.push(item);
        }
        (!part.is_empty()).then_some(StatePart(part))
    }

    /// Encodes the part.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Reads a part.
    ///
    /// # Errors
    /// If it is malformed, has an item or a tag that this version does not know, or exceeds a bound.
    pub fn decode(bytes: &[u8]) -> Result<StatePart, String> {
        let part: StatePart = codec::decode("part", bytes).map_err(|error| error.why)?;
        let is_within = bytes.len() <= PART_BYTES_MAX && part.is_within_bounds();
        is_within.then_some(part).ok_or_else(|| "it exceeds a limit".into())
    }

    pub(super) fn is_within_bounds(&self) -> bool {
        self.0.len() <= PART_ITEMS_MAX && self.0.iter().all(StateItem::is_within_bounds)
    }
}
