//! Sends the digests of one domain.
//!
//! | new mail of | is named to |
//! | --- | --- |
//! | a listed mailbox that may view its quarantine | that mailbox, for all its addresses and domain aliases |
//! | a group with managers who may view their own quarantine | each of those |
//! | anybody else; a former owner; viruses | the quarantine managers, or else the administrators |
//! | the class `blocked`; mail that the server has rejected | nobody |
//!
//! A digest that has bounced has named nothing, so that reader's next one names all its mail.
//! The same holds for a digest whose links have ended with a rotation of the cluster's secret.
//!
//! A round reads its mail anew at each leader, and goes on after the last reader in its cursor.
//!
//! A manager or administrator whose address is outside the customer's domains gets only the number
//! of messages. So does the postmaster, while no administrator has an account. After the loss of a
//! datacenter, a digest may name again the mail of the two minutes before the previous one. After a
//! join, a mailbox with its own hours may see a message in one more digest.

use std::collections::BTreeMap;

use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::quarantine::{Class, Entry, ItemId, QuarantineOwner};
use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
use holdfast_filter::reading::Heading;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::filter::digest::{Cursor, Mark, Reader, Round};
use holdfast_tenancy::filter::settings::{DomainFilter, Exceptions};
use holdfast_tenancy::filter::{link, place};
use holdfast_tenancy::mail::Mail;
use holdfast_tenancy::person::PersonRef;
use holdfast_tenancy::undelivered::Undelivered;
use holdfast_tenancy::zone::Zone;
use holdfast_tenancy::{
    CustomerId, Realm, ServiceError, ServiceResult, Timestamp, View, addresses, beginnings, mailbox_user,
    outbox, redirection,
};

use super::digest_text::Digest;
use crate::customers::context::Service;
use crate::operations::quarantine::Item;
use crate::operations::quarantine_cells::Source;
use crate::operations::quarantine_walk::Place;

/// Time by which a check may lie in the future before it counts as that of a wrong clock.
const CLOCK_SLACK_S: u64 = 900;
/// Most messages that one digest lists.
const LINES_MAX: usize = 50;
/// Rows that are read in one step.
const ROWS_PER_STEP: usize = 500;

/// The new mail of one reader.
#[derive(Clone, Default)]
struct News {
    count: usize,
    newest: Vec<ItemId>,
}

/// The digests of one domain.
struct Digests<'a> {
    service: &'a Service,
    owner: &'a QuarantineOwner,
    /// That owner, and those of its aliases.
    family: Vec<QuarantineOwner>,
    customer: CustomerId,
    settings: DomainFilter,
    zone: Zone,
    /// The name of this cluster's log in marks.
    cluster: String,
}

impl Service {
    /// Sends the digests of a main domain that are due.
    pub(super) async fn send_digests(&self, owner: &QuarantineOwner) -> ServiceResult<()> {
        let Some(customer) = CustomerId::parse(&owner.customer) else { return Ok(()) };
        self.operations.read_barrier().await?;
        if !self.read(|view| place::is_owned(view, owner))? {
            return Ok(());
        }
        let (settings, number) = self.read(|view| {
            Ok((DomainFilter::load(view, owner)?, view.queue().fleet().map_or(0, |it| it.own)))
        })?;
        let zone = Zone::named(&settings.digest_zone).unwrap_or_default();
        let cluster = format!("{}/{number}", self.operations.cluster_id);
        let family = self.read(|view| Ok(place::family(view, owner)))?;
        let digests = Digests { service: self, owner, family, customer, settings, zone, cluster };
        digests.split_off_restored().await?;
        // A round that an earlier leader began may be followed by one that is due.
        while digests.run(None).await? {}
        for name in self.read(|view| Ok(view.names(&Cursor::prefix(owner))))? {
            let mailbox =
                self.read(|view| view.get(&Cursor::prefix(owner).key(&name)))?.and_then(|it| it.mailbox);
            while mailbox.is_some() && digests.run(mailbox.as_deref()).await? {}
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

impl Digests<'_> {
    /// Gives cursors to the mailboxes with their own hours if the domain has never had a round. No backup has any.
    async fn split_off_restored(&self) -> ServiceResult<()> {
        let Digests { service, owner, .. } = self;
        let list = Exceptions::prefix(self.owner);
        if service.read(|view| Cursor::of_domain(view, owner))?.checked_at > Timestamp(0) {
            return Ok(());
        }
        for name in service.read(|view| Ok(view.names(&list)))? {
            let own = service
                .read(|view| view.get(&list.key(&name)))?
                .filter(|it| it.filter.digest_hours.is_some());
            if let Some(own) = own {
                service.commit(|tx| Cursor::split_off(tx, owner, &own.name)).await?;
            }
        }
        Ok(())
    }

    /// Makes or finishes the round of a mailbox's cursor, or of the domain's. Returns false if none is due.
    async fn run(&self, mailbox: Option<&str>) -> ServiceResult<bool> {
        let Digests { service, owner, .. } = *self;
        let (mut cursor, orders, own_hours, now) = service.read(|view| {
            let own = mailbox.map(|name| Exceptions::load(view, owner, name)).transpose()?;
            let cursor = view.get(&Cursor::key(owner, mailbox))?.unwrap_or_default();
            Ok((
                cursor,
                Cursor::of_domain(view, owner)?.orders,
                own.and_then(|it| it.digest_hours),
                view.now(),
            ))
        })?;
        let stroke = self.zone.last_stroke(own_hours.as_ref().unwrap_or(&self.settings.digest_hours), now);
        // A check in the future was made by a wrong clock.
        let stroke = stroke
            .filter(|stroke| *stroke > cursor.checked_at || cursor.checked_at > now.plus(CLOCK_SLACK_S));
        let is_ordered = orders != cursor.orders_seen && own_hours.is_none_or(|hours| !hours.is_empty());
        if cursor.round.is_none() && !is_ordered && stroke.is_none() {
            return Ok(false);
        }
        let mut next = cursor.clone();
        let Round { mut until, served } = match cursor.round.clone() {
            Some(round) => round,
            None => {
                next.checked_at = now;
                next.orders_seen = orders;
                Round { until: self.mark(&cursor.since, now).await, served: None }
            }
        };
        let (plan, first_arrival) = self.plan(&cursor, &mut until).await?;
        // Mail that came after the hour waits for the next.
        if cursor.round.is_some() || is_ordered || first_arrival < stroke {
            for (reader, news) in plan.iter().filter(|(reader, _)| Some(*reader) > served.as_ref()) {
                next.round = Some(Round { until: until.clone(), served: Some(reader.clone()) });
                self.advance(&mut cursor, &next, Some((reader, news))).await?;
            }
            next.since = until;
            next.round = None;
        }
        self.advance(&mut cursor, &next, None).await.map(|()| true)
    }

    /// Returns the cell of `source`, and the name of its log in marks.
    fn origin(&self, source: Option<Source>) -> (Cell, String) {
        let Some(Source { cell, cluster }) = source else { return (Cell::FIRST, self.cluster.clone()) };
        let id = self
            .service
            .view(|view| Some(view.queue().fleet()?.roster.members.get(&cluster)?.cluster_id.clone()));
        (cell, format!("{}/{cluster}", id.unwrap_or_default()))
    }

    /// Marks the present in each cell. A silent one stays at `since`, so a later digest names its mail.
    async fn mark(&self, since: &Mark, now: Timestamp) -> Mark {
        let operations = &self.service.operations;
        let mut cells = since.cells.clone();
        let index = *operations.cluster.applied().borrow();
        for (source, index) in operations.applied_elsewhere().await {
            let (cell, cluster) = self.origin(Some(source));
            cells.insert(cell, Mark { cluster, index, at: now, cells: BTreeMap::new() });
        }
        Mark { cluster: self.cluster.clone(), index, at: now, cells }
    }

    /// Returns the mailbox that is told of `item`; `None` if the managers are.
    fn mailbox_told(&self, view: &View<'_>, item: &Item) -> ServiceResult<Option<String>> {
        let owner = item.quarantine_owner();
        let judged = item.judged();
        let name = addresses::mailbox_of(view, owner, &judged.mailbox)?;
        let is_told = !judged.class.is_dangerous()
            && !mailbox_user::may_be_passed_on(&name)
            && addresses::is_listed(view, owner, &name)
            && mailbox_user::rights_in(view, owner, &name)?.is_some_and(|it| it.view)
            && !beginnings::of(view, owner, &judged.mailbox)?.follows(view, &item.row);
        Ok(is_told.then_some(name))
    }

    /// Lists those who are told of `item` by a digest of its own mailbox.
    fn users_told(&self, view: &View<'_>, item: &Item) -> ServiceResult<Vec<Reader>> {
        let Some(name) = self.mailbox_told(view, item)? else { return Ok(Vec::new()) };
        let Some(managers) = addresses::managers_of(view, self.owner, &name)? else {
            return Ok(vec![Reader::Mailbox(name)]);
        };
        let mut readers = Vec::new();
        for manager in managers.into_iter().filter(|it| !mailbox_user::may_be_passed_on(it)) {
            let own = addresses::mailbox_of(view, self.owner, &manager)?;
            if mailbox_user::rights_in(view, self.owner, &own)?.is_some_and(|it| it.view) {
                readers.push(Reader::Group(name.clone(), manager));
            }
        }
        Ok(readers)
    }

    /// Lists those who are told of the rest of a domain's mail. The postmaster learns only its number.
    fn managers_told(&self, view: &View<'_>, domain: &str) -> ServiceResult<Vec<Reader>> {
        let customer = Customer::load(view, &self.customer)?.ok_or(ServiceError::NotFound)?;
        let mut all = outbox::managers(view, &customer, domain)?;
        if all.is_empty() {
            all.extend(outbox::postmaster(view, &customer, domain)?);
        }
        Ok(all.iter().map(|to| Reader::Manager(to.to_string())).collect())
    }

    fn address_of(&self, reader: &Reader) -> String {
        match reader {
            Reader::Mailbox(name) | Reader::Group(_, name) => mailboxes::address(name, &self.owner.domain),
            Reader::Manager(address) => address.clone(),
        }
    }

    /// True if the last digest of `reader` may have bounced, or its links have ended.
    fn has_missed(&self, view: &View<'_>, reader: &Reader, cursor: &Cursor) -> bool {
        let to = Mailbox::parse_international(&self.address_of(reader));
        let has_links = !matches!(reader, Reader::Manager(_));
        has_links && view.has_rotated_since(cursor.since.at)
            || to.is_ok_and(|to| Undelivered::since(view.queue(), &to, cursor.since.at))
    }

    /// The same for any reader of a cursor.
    fn has_anybody_missed(&self, view: &View<'_>, cursor: &Cursor) -> ServiceResult<bool> {
        let since = cursor.since.at;
        if view.has_rotated_since(since) || Undelivered::any_since(view, &self.owner.domain, since) {
            return Ok(true);
        }
        let mut managers = Vec::new();
        for owner in self.family.iter().filter(|_| cursor.mailbox.is_none()) {
            managers.extend(self.managers_told(view, &owner.domain)?);
        }
        Ok(managers.iter().any(|it| self.has_missed(view, it, cursor)))
    }

    /// Sorts the mail between a cursor and `until` by reader. Also returns when the first of it came.
    ///
    /// For a cell that falls silent, `until` goes back to the cursor.
    async fn plan(
        &self,
        cursor: &Cursor,
        until: &mut Mark,
    ) -> ServiceResult<(BTreeMap<Reader, News>, Option<Timestamp>)> {
        let Digests { service, owner, family, .. } = self;
        // A domain may have become an alias after the last round of its main domain.
        let mut since = BTreeMap::from([(*owner, cursor.since.clone())]);
        for alias in &family[1..] {
            let own = || service.read(|view| Cursor::of_domain(view, alias)).map(|it| it.since);
            since.insert(alias, if cursor.mailbox.is_none() { own()? } else { cursor.since.clone() });
        }
        let names =
            cursor.mailbox.as_ref().map(|name| service.read(|view| addresses::names_of(view, owner, name)));
        let mut walk = service.operations.walk(
            family.clone(),
            names.transpose()?.unwrap_or_default(),
            0,
            Place::default(),
        );
        let origins = BTreeMap::from_iter(walk.sources().map(|source| (source, self.origin(source))));
        let first_index = |(cell, cluster): &(Cell, String)| {
            let index = |since: &Mark| {
                since.of_cell(*cell).filter(|it| it.cluster == *cluster).map_or(0, |it| it.index)
            };
            since.values().map(index).min()
        };
        let first_indexes =
            BTreeMap::from_iter(origins.iter().map(|(source, it)| (*source, first_index(it))));
        let reads_all = service.read(|view| self.has_anybody_missed(view, cursor))?;
        let keep = |source, entry: &Entry| {
            !matches!(entry.class, Class::Blocked | Class::Rejected)
                && (reads_all || Some(entry.stored_at.0) >= first_indexes[&source])
        };
        let mut plan = BTreeMap::<Reader, News>::new();
        let mut managers = BTreeMap::new();
        let mut first = None;
        while walk.rest().is_some() {
            let items = service.operations.next_items(&mut walk, ROWS_PER_STEP, &keep).await?;
            let covers = |mark: &Mark, item: &Item| {
                let (cell, cluster) = &origins[&item.source];
                mark.of_cell(*cell).is_some_and(|it| it.covers(cluster, &item.row))
            };
            let is_new = |item: &Item| !covers(&since[item.quarantine_owner()], item);
            for item in items.iter().filter(|it| covers(until, it) && (reads_all || is_new(it))) {
                let mut readers = service.read(|view| self.users_told(view, item))?;
                let domain = &item.quarantine_owner().domain;
                if readers.is_empty() && cursor.mailbox.is_none() {
                    if !managers.contains_key(domain) {
                        managers
                            .insert(domain.clone(), service.read(|view| self.managers_told(view, domain))?);
                    }
                    readers.clone_from(&managers[domain]);
                }
                if !is_new(item) {
                    readers.retain(|it| service.view(|view| self.has_missed(view, it, cursor)));
                }
                if is_new(item) || !readers.is_empty() {
                    first = first.into_iter().chain([item.received_at()]).min();
                }
                for reader in readers {
                    let news = plan.entry(reader).or_default();
                    news.count += 1;
                    news.newest.extend((news.count <= LINES_MAX).then_some(item.id));
                }
            }
        }
        for cell in walk.missing {
            until.cells.insert(cell, cursor.since.cells.get(&cell).cloned().unwrap_or_default());
        }
        Ok((plan, first))
    }

    /// Moves `cursor` to `next` in one change with the digest of a reader, unless another node has moved it.
    async fn advance(
        &self,
        cursor: &mut Cursor,
        next: &Cursor,
        to: Option<(&Reader, &News)>,
    ) -> ServiceResult<()> {
        let Digests { service, owner, .. } = self;
        let news = to.map(|(_, news)| news.clone()).unwrap_or_default();
        let fetched = service.operations.fetch_items(&owner.customer, news.newest.clone()).await?;
        let items = service.read(|view| {
            Ok(Vec::from_iter(news.newest.iter().filter_map(|id| fetched.find(view.queue(), *id))))
        })?;
        let count = news.count - (news.newest.len() - items.len());
        let items = service.operations.with_headings(items).await?;
        let moved = service.commit(|tx| {
            let stored = tx.get(&Cursor::key(owner, cursor.mailbox.as_deref()))?.unwrap_or_default();
            if stored != (Cursor { orders: stored.orders, ..cursor.clone() }) || !place::is_owned(tx, owner)?
            {
                return Err(ServiceError::Changed);
            }
            if let Some((reader, _)) = to.filter(|_| count > 0) {
                self.mail(tx, cursor, reader, count, &items)?.into_iter().for_each(|mail| tx.send(mail));
            }
            for alias in
                self.family[1..].iter().filter(|_| next.mailbox.is_none() && next.since != cursor.since)
            {
                let own = Cursor::of_domain(tx, alias)?;
                Cursor { since: next.since.clone(), round: None, ..own }.save(tx, alias)?;
            }
            Cursor { orders: stored.orders, ..next.clone() }.save(tx, owner)
        });
        moved.await?;
        cursor.clone_from(next);
        Ok(())
    }

    /// True if somebody else may get the mail for a manager's account.
    fn has_lost_address(&self, view: &View<'_>, to: &Mailbox) -> ServiceResult<bool> {
        let key = PersonRef::address_key(&to.to_string(), &Realm::Customer(self.customer.clone()));
        let account = view.get(&key)?.map(|it| view.get(&it.key())).transpose()?.flatten();
        Ok(account.is_some_and(|it| it.has_lost_address))
    }

    /// Writes a digest; `None` if the reader has lost the right to it, or is served by another cursor.
    fn mail(
        &self,
        view: &View<'_>,
        cursor: &Cursor,
        reader: &Reader,
        count: usize,
        items: &[(Item, Heading)],
    ) -> ServiceResult<Option<Mail>> {
        let Digests { owner, zone, customer, .. } = self;
        let url = &self.service.settings().site.url;
        let is_for_manager = matches!(reader, Reader::Manager(_));
        let (about, list_url) = match reader {
            Reader::Mailbox(name) | Reader::Group(name, _) => {
                if cursor.mailbox.is_none() && view.get(&Cursor::key(owner, Some(name)))?.is_some() {
                    return Ok(None);
                }
                let about = mailboxes::address(name, &owner.domain);
                let log_in = mailbox_user::rights_in(view, owner, name)?.is_some_and(|it| it.log_in);
                let is_own = matches!(reader, Reader::Mailbox(_));
                (about, (log_in && is_own).then(|| format!("{url}/login/link")))
            }
            Reader::Manager(_) => {
                (owner.domain.clone(), Some(format!("{url}/customers/{customer}/quarantine")))
            }
        };
        let Ok(to) = Mailbox::parse_international(&self.address_of(reader)) else { return Ok(None) };
        // Senders and subjects never leave the customer's own domains.
        let home = QuarantineOwner { customer: customer.to_string(), domain: to.domain().into() };
        let is_inside =
            place::is_owned(view, &home)? && !(is_for_manager && self.has_lost_address(view, &to)?);
        let record = Customer::load(view, customer)?.ok_or(ServiceError::NotFound)?;
        let mut lines = Vec::new();
        let mut manages = BTreeMap::new();
        let redirected = redirection::of(view, &home)?.unwrap_or_default();
        for line @ (item, _) in
            items.iter().filter(|(item, _)| is_inside && !redirected.follows(view, &item.row))
        {
            let domain = &item.quarantine_owner().domain;
            if is_for_manager && !manages.contains_key(domain) {
                manages.insert(domain, outbox::managers(view, &record, domain)?.contains(&to));
            }
            // Rights are read again, because a round may take long.
            if is_for_manager && manages[domain] {
                lines.push((line, format!("{url}/customers/{customer}/quarantine/{}", item.id)));
            } else if self.users_told(view, item)?.contains(reader) {
                lines.push((line, format!("{url}/q/{}", link::token(view, customer.as_str(), item.id)?)));
            }
        }
        if !is_for_manager && lines.is_empty() {
            return Ok(None);
        }
        let about = &about;
        let days = view.queue().quarantine_days(owner).0;
        let digest = Digest { about, is_for_manager, count, lines, days, zone, list_url };
        Ok(Some(Mail {
            html: Some(digest.html()),
            ..Mail::new(&Realm::Customer(customer.clone()), to, digest.subject(), digest.text())
        }))
    }
}
