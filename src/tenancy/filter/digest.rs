//! Pure. The cursors of digests. Each digest commits with its cursor, so none is missed or doubled.
//!
//! A domain has one cursor for all its readers. A mailbox gets its own once it chooses other hours.

use std::collections::BTreeMap;

use holdfast_core::queue::Message;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::quarantine::QuarantineOwner;
use serde::{Deserialize, Serialize};

use super::place::{self, segment};
use super::settings::EXCEPTIONS_MAX;
use crate::error::ServiceResult;
use crate::kind::Kind;
use crate::record::{Key, Prefix};
use crate::timestamp::Timestamp;
use crate::transaction::Transaction;
use crate::view::View;

/// Time in which a message may have been accepted and not yet copied to a former primary.
const COPY_LAG_S: u64 = 120;

/// A point in the arrival of mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The id of the cluster that set it.
    pub cluster: String,
    /// The first entry of that cluster's log that it does not cover.
    pub index: u64,
    /// The time, by which a later primary goes.
    pub at: Timestamp,
    /// The same point in each other cell. All mail of a cell without one comes after the mark.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cells: BTreeMap<Cell, Mark>,
}

impl Mark {
    /// Returns the mark of `cell`, if it has one.
    pub fn of_cell(&self, cell: Cell) -> Option<&Mark> {
        if cell.is_first() { Some(self) } else { self.cells.get(&cell) }
    }

    /// True if `message` came before the mark. A later primary rather names a message twice than never.
    pub fn covers(&self, own_cluster: &str, message: &Message) -> bool {
        if self.cluster == own_cluster {
            message.accepted.1.0 < self.index
        } else {
            message.envelope.arrival_unix_s + COPY_LAG_S < self.at.0
        }
    }
}

/// The recipient of a digest, in the order of sending.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reader {
    /// The user of the mailbox of this name.
    Mailbox(String),
    /// The person with this address, who hears of the mail that no user sees.
    Manager(String),
    /// The name of a group, and that of a mailbox that manages it.
    Group(String, String),
}

/// A round of digests that has begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The end of the mail that it names.
    pub until: Mark,
    /// The last reader who got a digest.
    pub served: Option<Reader>,
}

/// How far the digests of a domain, or of one mailbox, have come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cursor {
    /// The mailbox; `None` for the domain's cursor.
    pub mailbox: Option<String>,
    /// The end of the mail that earlier rounds have named.
    pub since: Mark,
    /// The time at which the last round was found due.
    pub checked_at: Timestamp,
    /// In a domain's cursor, how often an administrator has asked for a round at once.
    pub orders: u64,
    /// The domain's `orders` when the last round began.
    pub orders_seen: u64,
    /// The round under way.
    pub round: Option<Round>,
}

impl Cursor {
    /// Returns the list of a domain's cursors.
    pub fn prefix(owner: &QuarantineOwner) -> Prefix<Cursor> {
        place::prefix(Kind::Digest, owner)
    }

    /// Returns the key of a mailbox's cursor, or of the domain's.
    pub fn key(owner: &QuarantineOwner, mailbox: Option<&str>) -> Key<Cursor> {
        Self::prefix(owner).key(&segment(mailbox))
    }

    /// Reads the domain's cursor.
    pub fn of_domain(view: &View<'_>, owner: &QuarantineOwner) -> ServiceResult<Cursor> {
        Ok(view.get(&Self::key(owner, None))?.unwrap_or_default())
    }

    /// Writes it.
    pub fn save(&self, tx: &mut Transaction<'_>, owner: &QuarantineOwner) -> ServiceResult<()> {
        tx.put(&Self::key(owner, self.mailbox.as_deref()), self)
    }

    /// True if it leaves out mail that came after `mark`, or will once its round has ended.
    pub(super) fn is_past(&self, mark: &Mark) -> bool {
        self.round.is_some() || (self.since.at, self.since.index) > (mark.at, mark.index)
    }

    /// Returns it so that its next round names all mail after `mark`, even if that names some twice.
    pub(super) fn back_to(self, mark: &Mark) -> Cursor {
        let since = std::cmp::min_by_key(self.since, mark.clone(), |it| (it.at, it.index));
        Cursor { since, round: None, ..self }
    }

    /// Gives a mailbox its own cursor, where the domain's stands for it, unless it has one.
    pub fn split_off(tx: &mut Transaction<'_>, owner: &QuarantineOwner, mailbox: &str) -> ServiceResult<()> {
        if tx.get(&Self::key(owner, Some(mailbox)))?.is_some() {
            return Ok(());
        }
        place::check_quota(
            tx,
            Kind::Digest,
            owner,
            (1, 2 * EXCEPTIONS_MAX),
            "mailboxes with their own hours",
        )?;
        let Cursor { since, round, orders, .. } = Self::of_domain(tx, owner)?;
        let passed = round.filter(|round| round.served >= Some(Reader::Mailbox(mailbox.into())));
        let since = passed.map_or(since, |round| round.until);
        let checked_at = tx.now();
        Cursor { mailbox: Some(mailbox.into()), since, checked_at, orders_seen: orders, ..Cursor::default() }
            .save(tx, owner)
    }
}
