//! Reads the quarantine of a cluster and of its fleet: items, their content, and its size.

use std::cmp::Reverse;
use std::sync::Arc;

use holdfast_core::queue::quarantine::protection::BannedExtensions;
use holdfast_core::queue::quarantine::{Cause, Class};
use holdfast_core::queue::quarantine::{Entry, Holder, ItemId, Judged, Judgement, Position};
use holdfast_core::queue::{DomainSettings, Message, MessageId, Queue};
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::clock;
use holdfast_relay::filter::excerpt::Excerpt;
use holdfast_relay::filter::policy::filtered;
use holdfast_relay::filter::reading::{Heading, Reading};
use holdfast_relay::filter::source::Source;
use holdfast_relay::sync::lock;
use holdfast_relay::tenancy::filter::decision::Decision;
use holdfast_relay::tenancy::filter::place;
use holdfast_relay::tenancy::{Timestamp, View, addresses, ownership};

use super::context::Operations;
use super::error::OperationError;

/// Entries of the index that are looked at under one lock of the queue.
pub(crate) const ENTRIES_PER_LOCK: usize = 2000;

/// A quarantined recipient about which nobody has decided, and whose time is not over.
#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) id: ItemId,
    pub(crate) row: Arc<Message>,
    pub(crate) expires_at: Timestamp,
}

impl Item {
    /// True if it has a file that its domain bans, whatever its class.
    pub(crate) fn has_banned_file(&self) -> bool {
        self.judgement().causes().any(|it| it == Cause::BannedFile)
    }

    /// True if it is kept as forged or as impersonation, or might be but for a block.
    pub(crate) fn is_kept_as_posing(&self) -> bool {
        match self.judged().class {
            Class::Spoofed | Class::Impersonation => true,
            Class::Blocked => self.judgement().causes().any(|it| it.is_forgery() || it.is_impersonation()),
            _ => false,
        }
    }

    /// Words the finding of our own checks that gave it its class, or else any other.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        let judgement = self.judgement();
        judgement.cause_of(self.judged().class).or(judgement.causes().next()).map(Cause::words)
    }

    /// Finds an item.
    pub(crate) fn find(queue: &Queue, id: ItemId) -> Option<Item> {
        Item::of(queue, id, queue.row(id.message)?)
    }

    fn of(queue: &Queue, id: ItemId, row: Arc<Message>) -> Option<Item> {
        let holder = row.envelope.judged(id.recipient).and(row.envelope.holder(id.recipient))?;
        let kept_ms = place::quarantine_days(queue, holder).ms();
        let is_there = row.envelope.is_quarantined(id.recipient)
            && queue.now().0 < row.born().0 + kept_ms
            && !Decision::exists(queue, &holder.customer, id);
        let expires_at = Timestamp(row.envelope.arrival_unix_s).plus(kept_ms / 1000);
        is_there.then_some(Item { id, row, expires_at })
    }

    pub(crate) fn judgement(&self) -> &Judgement {
        self.row.envelope.judgement().expect("an item is made only of a judged message")
    }

    pub(crate) fn judged(&self) -> &Judged {
        &self.judgement().recipients[usize::from(self.id.recipient)]
    }

    pub(crate) fn holder(&self) -> &Holder {
        self.row.envelope.holder(self.id.recipient).expect("an item is made only of a judged recipient")
    }

    pub(crate) fn to(&self) -> &Mailbox {
        &self.row.envelope.recipients[usize::from(self.id.recipient)].address
    }

    pub(crate) fn received_at(&self) -> Timestamp {
        Timestamp(self.row.envelope.arrival_unix_s)
    }

    pub(crate) fn position(&self) -> Position {
        Position { born_ms: self.row.born().0, item: self.id }
    }
}

/// A walk over some holders' items, newest first.
pub(crate) struct Walk {
    pub(crate) holders: Vec<Holder>,
    /// The names of the only addresses; empty for all.
    pub(crate) names: Vec<String>,
    /// The place below which it goes on; `None` once it is over.
    pub(crate) before: Option<Position>,
}

impl Walk {
    pub(crate) fn new(holders: Vec<Holder>, names: Vec<String>) -> Walk {
        Walk { holders, names, before: Some(Position::NEWEST) }
    }
}

fn interrupted(why: std::io::Error) -> OperationError {
    OperationError::Unreadable(format!("the quarantine cannot be read: {why}"))
}

fn unreadable() -> OperationError {
    OperationError::Refused("this message cannot be read now; it may just have left the quarantine".into())
}

impl Operations {
    /// Takes a step of `walk`, and returns up to `max` items whose entries `keep` accepts.
    pub(crate) async fn next_items(
        &self,
        walk: &mut Walk,
        max: usize,
        keep: &(dyn Fn(&Entry) -> bool + Sync),
    ) -> Result<Vec<Item>, OperationError> {
        let (entries, page) = {
            let (queue, before) = (lock(&self.queue), walk.before.unwrap_or(Position::OLDEST));
            let names =
                walk.names.iter().map(|name| Some(&**name)).chain(walk.names.is_empty().then_some(None));
            let mut seen =
                Vec::from_iter(names.flat_map(|name| {
                    queue.newest_quarantined(&walk.holders, name, before, ENTRIES_PER_LOCK)
                }));
            seen.sort_by_key(|entry| Reverse(entry.position));
            seen.dedup_by_key(|entry| entry.position);
            seen.truncate(ENTRIES_PER_LOCK);
            let kept = Vec::from_iter(seen.iter().copied().filter(keep).take(max));
            walk.before = kept.get(max - 1).or(seen.get(ENTRIES_PER_LOCK - 1)).map(|last| last.position);
            let page = queue.rows_of(&kept);
            (kept, page)
        };
        let rows = holdfast_cluster::blocking(|| page.read()).await.map_err(interrupted)?;
        let queue = lock(&self.queue);
        let items = entries.iter().filter_map(|Entry { position: Position { item, .. }, .. }| {
            match rows.binary_search_by_key(&item.message, |row| row.id) {
                Ok(at) => Item::of(&queue, *item, rows[at].clone()),
                // The row has moved to another table meanwhile.
                Err(_) => Item::find(&queue, *item),
            }
        });
        Ok(items
            .filter(|item| walk.names.is_empty() || walk.names.contains(&item.judged().mailbox))
            .collect())
    }

    /// Reads author and subject of each item. They are empty for a body that this node is still fetching.
    pub(crate) async fn with_headings(
        &self,
        items: Vec<Item>,
    ) -> Result<Vec<(Item, Heading)>, OperationError> {
        let cluster = self.cluster.clone();
        let read = move |item: Item| {
            let start = item.row.bodies.first().and_then(|index| cluster.body(*index).ok());
            (item, Heading::of(&start.unwrap_or_default()))
        };
        holdfast_cluster::blocking(|| items.into_iter().map(read).collect()).await.map_err(interrupted)
    }

    /// Reads an item's stored bytes, up to the first piece that goes beyond `bytes_max`.
    pub(crate) async fn content_of(&self, item: &Item, bytes_max: usize) -> Result<Vec<u8>, OperationError> {
        let (cluster, row) = (self.cluster.clone(), item.row.clone());
        let read = move || {
            let (mut bytes, mut bodies) = (Vec::new(), row.bodies.iter());
            while let Some(index) = bodies.next().filter(|_| bytes.len() <= bytes_max) {
                bytes.extend_from_slice(&cluster.body(*index).ok()?);
            }
            Some(bytes)
        };

        holdfast_cluster::blocking(read).await.map_err(interrupted)?.ok_or_else(unreadable)
    }

    /// Reads an item as text, one piece at a time.
    pub(crate) async fn reading_of(&self, item: &Item) -> Result<Reading, OperationError> {
        let (cluster, row, mut excerpt) = (self.cluster.clone(), item.row.clone(), Excerpt::default());
        let read = move || {
            for index in &row.bodies {
                excerpt.update(&cluster.body(*index).ok()?);
            }
            Some(Reading::of_excerpt(excerpt))
        };
        let mut reading =
            holdfast_cluster::blocking(read).await.map_err(interrupted)?.ok_or_else(unreadable)?;
        let own =
            filtered(&lock(&self.queue), item.to().domain()).and_then(|it| it.1.banned_extensions.clone());
        // The domain's list may have changed since.
        for banned in own.into_iter().chain([BannedExtensions::recommended()]) {
            if item.has_banned_file() && reading.banned_files.is_empty() {
                let source = Source::Pieces(self.cluster.clone(), item.row.bodies.clone(), item.row.size);
                let found = self.readiness.intake.scanners().banned_files(&source, banned).await;
                reading.banned_files = found.unwrap_or_default();
            }
        }
        Ok(reading)
    }

    /// Lists all holders, or those that can have mail for `domain`.
    pub(crate) fn holders(&self, domain: Option<&str>) -> Vec<Holder> {
        let next = |after: &Holder| lock(&self.queue).next_holder(after);
        let has = |holder: &Holder, domain: &str| {
            holder.domain == domain || holder.domain.starts_with('.') && domain.ends_with(&holder.domain)
        };
        std::iter::successors(next(&Holder::default()), next)
            .filter(|it| domain.is_none_or(|domain| has(it, domain)))
            .collect()
    }

    /// Returns the newest messages that are quarantined for `address`, whose records may have expired.
    pub(super) fn quarantined_for(&self, address: &str, max: usize) -> Vec<MessageId> {
        let Ok(mailbox) = Mailbox::parse_international(address) else { return Vec::new() };
        let (holders, queue) = (self.holders(Some(mailbox.domain())), lock(&self.queue));
        let entries = queue.newest_quarantined(
            &holders,
            Some(&addresses::untagged(&queue, &mailbox)),
            Position::NEWEST,
            max,
        );
        let items = entries.iter().filter_map(|entry| Item::find(&queue, entry.position.item));
        items
            .filter(|item| item.to().to_string().eq_ignore_ascii_case(address))
            .map(|item| item.id.message)
            .collect()
    }

    /// Refuses a change to a filter that this node has no scanners for, which would defer the domain's mail.
    pub(super) fn check_filter(
        &self,
        domain: &str,
        was: Option<&DomainSettings>,
        now: &DomainSettings,
    ) -> Result<(), OperationError> {
        let is_same = was.is_some_and(|was| was.filter && was.filter_profile == now.filter_profile);
        let owner = || ownership::owner(&View::new(&lock(&self.queue), clock::wall()), domain).ok().flatten();
        let fault = if !now.filter || is_same {
            return Ok(());
        } else if domain == "*" {
            "the route `*` takes no mail from strangers, so it has no filter"
        } else if !self.readiness.intake.scanners().section().serves(now.filter_profile) {
            "the filter needs scanners: name their sockets in [filter] on every node, and reload"
        } else if now.filter_profile != Default::default() && owner().is_some_and(|owner| owner.restricted) {
            "a restricted customer's mail is scanned only with the profile `local`"
        } else {
            return Ok(());
        };
        Err(OperationError::Refused(fault.into()))
    }
}
