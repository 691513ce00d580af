//! Pure. People's decisions about quarantined mail, and users' requests for one.
//!
//! A decision commits together with the check of rights and the activity, and only if the item has
//! none yet. It reaches every cluster with the settings. Whichever is or becomes the message's home
//! carries it out, so no crash and no takeover undoes it.
//!
//! Each rejection by the customer's server makes an item new, so that it needs a new decision.

use std::collections::BTreeSet;

use holdfast_cluster::LogIndex;
use holdfast_core::queue::Queue;
use holdfast_core::queue::quarantine::options::Days;
use holdfast_core::queue::quarantine::{ITEMS_MAX, ItemId, QuarantineAct, QuarantineOwner};
use holdfast_core::queue::tables::record_partitions::Partition;
use serde::{Deserialize, Serialize};

use super::place;
use super::sender_entry::SenderEntry;
use crate::error::{ServiceError, ServiceResult};
use crate::kind::Kind;
use crate::record::{Key, Prefix, decode};
use crate::timestamp::Timestamp;
use crate::transaction::Transaction;
use crate::view::View;

/// Most decisions of one customer. New ones displace those that are carried out: all of them in a crowded partition.
const DECISIONS_MAX: usize = 2000;
/// Most open requests of one customer.
const REQUESTS_MAX: usize = 2000;
/// Lifetime of a bell. A leader that misses one finds the decision in its next full round.
const BELL_TTL_MS: u64 = 600_000;

/// The decision about one item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The act.
    pub act: QuarantineAct,
    /// The one who decided, as the activity names them.
    pub by: String,
    /// The time.
    pub at: Timestamp,
    /// The item's domain. With `mailbox` it tells who may learn of the decision once the row is gone.
    pub domain: String,
    /// The name of the item's mailbox.
    pub mailbox: String,
    /// The block that went with a deletion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub block: Option<Box<Block>>,
    /// How often the item had been rejected by then.
    #[serde(default)]
    pub rejections: u32,
}

/// A block of a message's sender, with all that is needed to take it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The domain of the list.
    pub domain: String,
    /// Its mailbox.
    pub mailbox: String,
    /// The sender.
    pub sender: String,
    /// The entry that the block has replaced.
    pub replaced: Option<SenderEntry>,
}

impl Decision {
    fn prefix(customer: &str) -> Prefix<Decision> {
        Prefix::new(Kind::Decision, &format!("{customer}/"))
    }

    /// Returns the key of the decision about a customer's item.
    pub fn key(customer: &str, item: ItemId) -> Key<Decision> {
        Self::prefix(customer).key(&item.to_string())
    }

    /// True if somebody has decided about the item.
    pub fn exists(queue: &Queue, customer: &str, item: ItemId) -> bool {
        queue.records().get(Self::key(customer, item).as_str()).is_some()
    }

    /// Returns the act of the last decision about the item.
    pub fn act_on(queue: &Queue, customer: &str, item: ItemId) -> Option<QuarantineAct> {
        Self::read(queue, customer, item).map(|it| it.act)
    }

    /// True if somebody has decided about the item since the last of its `rejections`.
    pub fn covers(queue: &Queue, customer: &str, item: ItemId, rejections: u32) -> bool {
        let is_outdated = || Self::read(queue, customer, item).is_some_and(|it| it.rejections < rejections);
        Self::exists(queue, customer, item) && (rejections == 0 || !is_outdated())
    }

    fn read(queue: &Queue, customer: &str, item: ItemId) -> Option<Decision> {
        decode(&queue.records().get(Self::key(customer, item).as_str())?.value).ok()
    }

    /// Lists a customer's decided items of other cells, if further decisions may have to displace some.
    pub fn elsewhere_if_crowded(view: &View<'_>, customer: &str) -> Vec<ItemId> {
        let all =
            Vec::from_iter(view.names(&Self::prefix(customer)).iter().filter_map(|it| ItemId::parse(it)));
        let is_crowded = all.len() + ITEMS_MAX > DECISIONS_MAX || view.is_crowded(Partition::Releases);
        all.into_iter().filter(|it| is_crowded && view.queue().other_cell_of(it.message).is_some()).collect()
    }

    /// Writes decisions about items that have none, and rings for the leaders.
    ///
    /// Of the items of other cells, only those in `carried_out` count as gone.
    pub fn save_all(
        tx: &mut Transaction<'_>,
        customer: &str,
        all: &[(ItemId, Decision)],
        carried_out: &BTreeSet<ItemId>,
    ) -> ServiceResult<()> {
        let prefix = Self::prefix(customer);
        let queue = tx.queue();
        let count = tx.scan(prefix.as_str(), None).count() + all.len();
        let kept_max = if tx.is_crowded(Partition::Releases) { 0 } else { DECISIONS_MAX };
        let old = tx.scan(prefix.as_str(), None).filter_map(|(name, _)| ItemId::parse(name));
        let done = old.filter(|item| match queue.other_cell_of(item.message) {
            Some(_) => carried_out.contains(item),
            None => queue.quarantined_row(*item).is_none_or(|row| {
                !Self::covers(queue, customer, *item, row.envelope.rejection_count(item.recipient))
            }),
        });
        let done = Vec::from_iter(done.take(count.saturating_sub(kept_max)));
        if count - done.len() > DECISIONS_MAX {
            return Err(ServiceError::TooMany(5));
        }
        done.into_iter().for_each(|item| tx.write(Self::key(customer, item).as_str(), None, None));
        for (item, decision) in all {
            let owner = QuarantineOwner { customer: customer.into(), domain: decision.domain.clone() };
            let end =
                decision.at.plus(place::quarantine_days(queue, &owner).ms().max(Days::default().ms()) / 1000);
            tx.put_until(&Self::key(customer, *item), decision, end)?;
            tx.delete(&Request::key(&owner, *item));
            tx.write(&Kind::DecisionBell.key(customer), Some(b"{}".to_vec()), Some(BELL_TTL_MS));
        }
        Ok(())
    }

    /// Lists the customers with recent decisions, each with the log entry of its last.
    pub fn bells(queue: &Queue) -> impl Iterator<Item = (&str, LogIndex)> {
        let prefix = Kind::DecisionBell.key("");
        queue
            .records()
            .range(&prefix, None)
            .map(move |(key, record)| (&key[prefix.len()..], record.changed_by))
    }

    /// Lists a customer's decisions after entry `after` whose message this cluster is the home of.
    pub fn at_home(queue: &Queue, customer: &str, after: LogIndex) -> Vec<(ItemId, ServiceResult<Decision>)> {
        let prefix = Self::prefix(customer);
        let recent = queue.records().range(prefix.as_str(), None).filter(|(_, it)| it.changed_by > after);
        let own = recent.filter_map(|(key, record)| {
            let item =
                ItemId::parse(&key[prefix.as_str().len()..]).filter(|it| queue.contains(it.message))?;
            Some((item, decode(&record.value)))
        });
        own.collect()
    }
}

/// The request that a quarantine manager recovers an item.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The time.
    pub at: Timestamp,
    /// The address of the one who hears of the decision. Earlier versions noted none.
    #[serde(default)]
    pub by: Option<String>,
}

impl Request {
    /// Returns the list of a domain's requests, by item.
    pub fn prefix(owner: &QuarantineOwner) -> Prefix<Request> {
        place::prefix(Kind::Request, owner)
    }

    /// Returns the key of the request for an item.
    pub fn key(owner: &QuarantineOwner, item: ItemId) -> Key<Request> {
        Self::prefix(owner).key(&item.to_string())
    }

    /// Writes a request for an item that is erased at `end`.
    pub fn save(
        tx: &mut Transaction<'_>,
        owner: &QuarantineOwner,
        item: ItemId,
        by: Option<String>,
        end: Timestamp,
    ) -> ServiceResult<()> {
        place::check_addition(tx, Kind::Request, owner, (1, REQUESTS_MAX), "open requests")?;
        tx.put_until(&Self::key(owner, item), &Request { at: tx.now(), by }, end)
    }
}
