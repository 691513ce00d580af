//! Reads quarantined items and their content, in this cell and in others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::quarantine::protection::BannedExtensions;
use holdfast_core::queue::quarantine::{Cause, Class};
use holdfast_core::queue::quarantine::{ItemId, Judged, Judgement, Position, QuarantineOwner};
use holdfast_core::queue::{DomainSettings, Message, MessageId, Queue};
use holdfast_core::smtp::address::Mailbox;
use holdfast_filter::excerpt::Excerpt;
use holdfast_filter::policy::filtered;
use holdfast_filter::reading::{Heading, Reading};
use holdfast_filter::source::Source as Content;
use holdfast_tenancy::filter::decision::Decision;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::{Timestamp, View, addresses, ownership};

use super::context::Operations;
use super::error::OperationError;
use super::quarantine_cells::Source;

/// A quarantined recipient about which nobody has decided, and whose time is not over.
#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) id: ItemId,
    pub(crate) row: Arc<Message>,
    pub(crate) expires_at: Timestamp,
    /// The cluster that has its content, if it is in another cell.
    pub(crate) source: Option<Source>,
}

/// Items of other cells, fetched before a step that holds the queue's lock.
#[derive(Default)]
pub(crate) struct Fetched(BTreeMap<ItemId, Item>);

impl Fetched {
    /// Finds an item among them, or in this cell.
    pub(crate) fn find(&self, queue: &Queue, id: ItemId) -> Option<Item> {
        match self.0.get(&id) {
            Some(item) => item.is_open(queue).then(|| item.clone()),
            None => Item::find_here(queue, id),
        }
    }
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

    pub(super) fn find_here(queue: &Queue, id: ItemId) -> Option<Item> {
        Item::here(queue, id, queue.row(id.message)?)
    }

    pub(super) fn here(queue: &Queue, id: ItemId, row: Arc<Message>) -> Option<Item> {
        let age_ms = queue.now().0.saturating_sub(row.born().0);
        Item::of(queue, id, (row, age_ms), None)
    }

    fn of(
        queue: &Queue,
        id: ItemId,
        (row, age_ms): (Arc<Message>, u64),
        source: Option<Source>,
    ) -> Option<Item> {
        let owner = row.envelope.judged(id.recipient).and(row.envelope.quarantine_owner(id.recipient))?;
        let kept_ms = place::quarantine_days(queue, owner).ms();
        let is_there = row.envelope.is_quarantined(id.recipient)
            && age_ms < kept_ms
            && !Decision::exists(queue, &owner.customer, id);
        let expires_at = Timestamp(row.envelope.arrival_unix_s).plus(kept_ms / 1000);
        is_there.then_some(Item { id, row, expires_at, source })
    }

    /// True if it is still quarantined as far as `queue` knows, and nobody has decided about it.
    pub(crate) fn is_open(&self, queue: &Queue) -> bool {
        match self.source {
            Some(_) => !Decision::exists(queue, &self.quarantine_owner().customer, self.id),
            None => Item::find_here(queue, self.id).is_some(),
        }
    }

    pub(crate) fn judgement(&self) -> &Judgement {
        self.row.envelope.judgement().expect("an item is made only of a judged message")
    }

    pub(crate) fn judged(&self) -> &Judged {
        &self.judgement().recipients[usize::from(self.id.recipient)]
    }

    pub(crate) fn quarantine_owner(&self) -> &QuarantineOwner {
        self.row
            .envelope
            .quarantine_owner(self.id.recipient)
            .expect("an item is made only of a judged recipient")
    }

    pub(crate) fn to(&self) -> &Mailbox {
        &self.row.envelope.recipients[usize::from(self.id.recipient)].address
    }

    pub(crate) fn received_at(&self) -> Timestamp {
        Timestamp(self.row.envelope.arrival_unix_s)
    }
}

pub(super) fn interrupted(why: std::io::Error) -> OperationError {
    OperationError::Unreadable(format!("the quarantine cannot be read: {why}"))
}

fn can_hold(owner: &QuarantineOwner, domain: Option<&str>) -> bool {
    domain.is_none_or(|it| owner.domain == it || owner.domain.starts_with('.') && it.ends_with(&owner.domain))
}

fn unreadable() -> OperationError {
    OperationError::Refused("this message cannot be read now; it may just have left the quarantine".into())
}

impl Operations {
    /// Fetches those of a customer's items `ids` that lie in other cells, and are not decided yet.
    ///
    /// # Errors
    /// If one of those cells is silent.
    pub(crate) async fn fetch_items(
        &self,
        customer: &str,
        ids: impl IntoIterator<Item = ItemId>,
    ) -> Result<Fetched, OperationError> {
        if !lock(&self.queue).has_other_cells() {
            return Ok(Fetched::default());
        }
        let open =
            Vec::from_iter(ids.into_iter().filter(|id| !Decision::exists(&lock(&self.queue), customer, *id)));
        let reads = Vec::from_iter(
            self.by_source(&open)?.into_iter().map(|(source, ids)| self.items_at(source, ids)),
        );
        Ok(Fetched(try_join_all(reads).await?.into_iter().flatten().map(|item| (item.id, item)).collect()))
    }

    pub(super) async fn items_at(
        &self,
        source: Source,
        ids: Vec<ItemId>,
    ) -> Result<Vec<Item>, OperationError> {
        let rows = self.rows_at(source, ids.iter().map(|id| id.message).collect()).await?;
        let item =
            |id: ItemId| Item::of(&lock(&self.queue), id, rows.get(&id.message)?.clone(), Some(source));
        Ok(ids.into_iter().filter_map(item).collect())
    }

    /// Reads author and subject of each item. They are empty for a body that a node is still fetching.
    pub(crate) async fn with_headings(
        &self,
        items: Vec<Item>,
    ) -> Result<Vec<(Item, Heading)>, OperationError> {
        let mut elsewhere = BTreeMap::<Source, Vec<MessageId>>::new();
        for (source, item) in items.iter().filter_map(|item| Some((item.source?, item))) {
            elsewhere.entry(source).or_default().push(item.id.message);
        }
        let reads = Vec::from_iter(elsewhere.into_iter().map(|(source, ids)| self.headings_at(source, ids)));
        let fetched = BTreeMap::from_iter(try_join_all(reads).await?.into_iter().flatten());
        let cluster = self.cluster.clone();
        let read = move |item: Item| {
            let start =
                || item.row.bodies.first().and_then(|index| cluster.body(*index).ok()).unwrap_or_default();
            let heading = match item.source {
                Some(_) => fetched.get(&item.id.message).cloned().unwrap_or_default(),
                None => Heading::of(&start()),
            };
            (item, heading)
        };
        holdfast_cluster::blocking(|| items.into_iter().map(read).collect()).await.map_err(interrupted)
    }

    /// Reads one of an item's pieces.
    async fn body_of(&self, item: &Item, number: usize) -> Result<Bytes, OperationError> {
        let cluster = self.cluster.clone();
        let index = item.row.bodies[number];
        let body = match item.source {
            Some(source) => self.body_at(source, item.id.message, number).await?,
            None => {
                holdfast_cluster::blocking(move || cluster.body(index).ok()).await.map_err(interrupted)?
            }
        };
        body.ok_or_else(unreadable)
    }

    /// Reads an item's stored bytes, up to the first piece that goes beyond `bytes_max`.
    pub(crate) async fn content_of(&self, item: &Item, bytes_max: usize) -> Result<Vec<u8>, OperationError> {
        let mut bytes = Vec::new();
        let mut numbers = 0..item.row.bodies.len();
        while let Some(number) = numbers.next().filter(|_| bytes.len() <= bytes_max) {
            bytes.extend_from_slice(&self.body_of(item, number).await?);
        }
        Ok(bytes)
    }

    /// Reads an item as text, one piece at a time.
    pub(crate) async fn reading_of(&self, item: &Item) -> Result<Reading, OperationError> {
        let mut excerpt = Excerpt::default();
        for number in 0..item.row.bodies.len() {
            let body = self.body_of(item, number).await?;
            let update = move || {
                excerpt.update(&body);
                excerpt
            };
            excerpt = holdfast_cluster::blocking(update).await.map_err(interrupted)?;
        }
        let mut reading =
            holdfast_cluster::blocking(|| Reading::of_excerpt(excerpt)).await.map_err(interrupted)?;
        if !item.has_banned_file() {
            return Ok(reading);
        }
        let content = match item.source {
            Some(_) => Content::Whole(self.content_of(item, usize::MAX).await?.into()),
            None => Content::Pieces(self.cluster.clone(), item.row.bodies.clone(), item.row.size),
        };
        let own =
            filtered(&lock(&self.queue), item.to().domain()).and_then(|it| it.1.banned_extensions.clone());
        // The domain's list may have changed since.
        for banned in own.into_iter().chain([BannedExtensions::recommended()]) {
            if reading.banned_files.is_empty() {
                let found = self.handles.scanners.banned_files(&content, banned).await;
                reading.banned_files = found.unwrap_or_default();
            }
        }
        Ok(reading)
    }

    /// Lists all owners that this node knows of, or those that can have mail for `domain`.
    pub(crate) fn owners(&self, domain: Option<&str>) -> Vec<QuarantineOwner> {
        let next = |after: &QuarantineOwner| lock(&self.queue).next_owner_in_fleet(after);
        std::iter::successors(next(&QuarantineOwner::default()), next)
            .filter(|it| can_hold(it, domain))
            .collect()
    }

    /// As [`Operations::owners`], but asks the other cells now.
    pub(crate) async fn current_owners(
        &self,
        domain: Option<&str>,
    ) -> Result<Vec<QuarantineOwner>, OperationError> {
        let elsewhere = self.owners_elsewhere().await?.into_iter().filter(|it| can_hold(it, domain));
        Ok(BTreeSet::from_iter(elsewhere.chain(self.owners(domain))).into_iter().collect())
    }

    /// Returns the newest messages that are quarantined for `address`, whose records may have expired.
    pub(super) fn quarantined_for(&self, address: &str, max: usize) -> Vec<MessageId> {
        let Ok(mailbox) = Mailbox::parse_international(address) else { return Vec::new() };
        let owners = self.owners(Some(mailbox.domain()));
        let queue = lock(&self.queue);
        let entries = queue.newest_quarantined(
            &owners,
            Some(&addresses::untagged(&queue, &mailbox)),
            Position::NEWEST,
            max,
        );
        let items = entries.iter().filter_map(|entry| Item::find_here(&queue, entry.position.item));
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
        } else if !self.handles.scanners.section().serves(now.filter_profile) {
            "the filter needs scanners: name their sockets in [filter] on every node, and reload"
        } else if now.filter_profile != Default::default() && owner().is_some_and(|owner| owner.restricted) {
            "a restricted customer's mail is scanned only with the profile `local`"
        } else {
            return Ok(());
        };
        Err(OperationError::Refused(fault.into()))
    }
}
