//! Finds the items of the quarantine's lists, in this cell and in others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::quarantine::protection::BannedExtensions;
use holdfast_core::queue::quarantine::{Cause, Class, QuarantineAct};
use holdfast_core::queue::quarantine::{ItemId, Judged, Judgement, Position, QuarantineOwner};
use holdfast_core::queue::{DomainSettings, Message, MessageId, Queue};
use holdfast_core::smtp::address::Mailbox;
use holdfast_filter::policy::filtered;
use holdfast_filter::reading::{Heading, Reading};
use holdfast_filter::source::Source as Content;
use holdfast_tenancy::filter::decision::Decision;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::{Timestamp, View, addresses, ownership};

use super::context::Operations;
use super::error::OperationError;
use super::quarantine_cells::Source;
use super::stored_message::StoredMessage;

/// A quarantined or rejected recipient about which nobody has decided, and whose time is not over.
#[derive(Clone)]
pub(crate) struct Item {
    pub(crate) id: ItemId,
    pub(crate) row: Arc<Message>,
    /// The time for which it is kept; `None` for the service's lifetime of mail.
    kept_ms: Option<u64>,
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
        let envelope = &row.envelope;
        let kept_ms = if envelope.listed_class(id.recipient)? == Class::Rejected {
            let domain = envelope.recipients[usize::from(id.recipient)].address.domain();
            queue.route(domain).and_then(|(_, entry)| entry.route.as_ref()?.lifetime_ms)
        } else {
            let days_ms = place::quarantine_days(queue, owner).ms();
            let kept_ms = days_ms.max(envelope.quarantine_days_min(id.recipient).ms());
            Some((age_ms < kept_ms).then_some(kept_ms)?)
        };
        let is_decided = Decision::covers(queue, &owner.customer, id, envelope.rejection_count(id.recipient));
        (!is_decided).then_some(Item { id, row, kept_ms, source })
    }

    pub(crate) fn stored(&self) -> StoredMessage {
        StoredMessage { row: self.row.clone(), source: self.source }
    }

    /// True if it is listed because the customer's server has rejected it.
    pub(crate) fn is_rejected(&self) -> bool {
        self.row.envelope.is_kept(self.id.recipient)
    }

    /// Counts how often that server has rejected it.
    pub(crate) fn rejections(&self) -> u32 {
        self.row.envelope.rejection_count(self.id.recipient)
    }

    /// Returns the class that lists show. Rights follow the filter's, in [`Item::judged`].
    pub(crate) fn listed_class(&self) -> Class {
        if self.is_rejected() { Class::Rejected } else { self.judged().class }
    }

    /// True if it is still quarantined as far as `queue` knows, and nobody has decided about it.
    pub(crate) fn is_open(&self, queue: &Queue) -> bool {
        match self.source {
            Some(_) => {
                !Decision::covers(queue, &self.quarantine_owner().customer, self.id, self.rejections())
            }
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

fn can_hold(owner: &QuarantineOwner, domain: Option<&str>) -> bool {
    domain.is_none_or(|it| owner.domain == it || owner.domain.starts_with('.') && it.ends_with(&owner.domain))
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
        let mut open = Vec::new();
        let mut released = Vec::new();
        for id in ids {
            match Decision::act_on(&lock(&self.queue), customer, id) {
                None => open.push(id),
                Some(QuarantineAct::Recover) => released.push(id),
                Some(QuarantineAct::Discard | QuarantineAct::Return) => {}
            }
        }
        let reads = |parts: Vec<(Source, Vec<ItemId>)>| {
            Vec::from_iter(parts.into_iter().map(|(source, ids)| self.items_at(source, ids)))
        };
        let mut parts = try_join_all(reads(self.by_source(&open)?)).await?;
        // A released item is back if its server has rejected it. While its cell is silent, the decision counts.
        parts.extend(
            join_all(reads(self.by_source(&released).unwrap_or_default())).await.into_iter().flatten(),
        );
        Ok(Fetched(parts.into_iter().flatten().map(|item| (item.id, item)).collect()))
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

    /// Reads author and subject of each item.
    pub(crate) async fn with_headings(
        &self,
        items: Vec<Item>,
    ) -> Result<Vec<(Item, Heading)>, OperationError> {
        let headings = self.headings_of(items.iter().map(Item::stored).collect()).await?;
        Ok(items.into_iter().zip(headings).collect())
    }

    /// Returns the time at which an item is erased, or returned if it was rejected.
    pub(crate) fn end_of(&self, item: &Item) -> Timestamp {
        let kept_ms = item.kept_ms.unwrap_or_else(|| self.delivery.config().settings.lifetimes.mail);
        Timestamp(item.row.envelope.waiting_since_unix_s(item.id.recipient)).plus(kept_ms / 1000)
    }

    /// Reads an item as text, with the files that its domain bans.
    pub(crate) async fn reading_of(&self, item: &Item) -> Result<Reading, OperationError> {
        let mut reading = self.text_of(&item.stored()).await?;
        if !item.has_banned_file() {
            return Ok(reading);
        }
        let content = match item.source {
            Some(_) => Content::Whole(self.content_of(&item.stored(), usize::MAX).await?.into()),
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
