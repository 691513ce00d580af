//! Searches a customer's quarantine, and reads one message of it.
//!
//! The index serves domain, mailbox and class. A search by sender or subject reads messages, so one
//! request stops after some of them, and its page names where the next goes on.

use std::collections::BTreeSet;

use holdfast_cluster::BODY_BYTES_MAX;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::quarantine::{Class, Entry, ITEMS_MAX, ItemId, QuarantineOwner};
use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
use holdfast_filter::policy::filtered;
use holdfast_filter::reading::Reading;
use holdfast_tenancy::Realm;
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::filter::decision::Request;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::paging::{SCAN_MAX, cursor};
use holdfast_tenancy::pasted;
use holdfast_tenancy::{
    CustomerId, Event, PageRequest, Permission, ServiceError, ServiceResult, View, addresses, input, outbox,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{Found, QuarantineItem, event};
use crate::customers::caller::Caller;
use crate::operations::quarantine::Item;
use crate::operations::quarantine_walk::Place;

/// Most steps of a walk in one request.
const STEPS_MAX: usize = 250;
/// Bytes of messages after which a request reads no more.
const READ_BYTES_PER_REQUEST: u64 = 64 << 20;

/// A search in the quarantine.
#[derive(Clone, Default, Deserialize, JsonSchema)]
pub struct QuarantineQuery {
    /// Only this domain.
    pub domain: Option<String>,
    /// Only this mailbox, by its whole address.
    pub to: Option<String>,
    /// Text in the sender's address or name.
    pub from: Option<String>,
    /// Only this class, such as `spam`, `virus` or `rejected`.
    pub class: Option<String>,
    /// Only mail whose release somebody has requested.
    #[serde(default)]
    pub asked: bool,
    /// Text in the subject, the sender, the recipient or the id.
    pub q: Option<String>,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Most items to return; 100 by default.
    #[schemars(range(min = 1, max = 500))]
    pub limit: Option<usize>,
}

/// One page of the quarantine.
#[derive(Default, Serialize, JsonSchema)]
pub struct QuarantineItemPage {
    /// The items.
    pub items: Vec<QuarantineItem>,
    /// The `after` of the next page; null on the last page. A short page may have a next one.
    pub next: Option<String>,
    /// The cells of the service whose mail is missing from it, because they gave no answer.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_cells: BTreeSet<Cell>,
}

/// What surrounds a caller's list.
pub struct Overview {
    /// The caller's domains that are filtered or have any quarantine.
    pub domains: Vec<String>,
    /// The open requests in them; 0 for a mailbox user.
    pub requests: usize,
    /// Those of the domains whose rejected mail the caller can have delivered again, with its count.
    pub rejected: Vec<(String, u64)>,
}

fn given(value: &Option<String>) -> Option<&str> {
    value.as_deref().map(str::trim).filter(|text| !text.is_empty())
}

/// Reads the word of a class that can be quarantined.
pub(super) fn parse_class(word: &str) -> ServiceResult<Class> {
    Class::parse(&word.to_lowercase()).filter(|class| class.is_adverse()).ok_or_else(|| {
        let words = Class::ALL.iter().filter(|class| class.is_adverse()).map(|class| class.word());
        ServiceError::invalid(
            "class",
            format!("Choose one of the classes {}.", Vec::from_iter(words).join(", ")),
        )
    })
}

/// Reads the address of a mailbox.
pub(in crate::customers) fn parse_to(typed: &str) -> ServiceResult<Mailbox> {
    let fault =
        |_| ServiceError::invalid("to", "Enter the recipient's whole address, such as sales@example.org.");
    Mailbox::parse_international(&pasted::address(typed)).map_err(fault)
}

/// Returns the cursor of the page that goes on below `place`.
pub(super) fn next_below(place: &Place) -> String {
    cursor(&place.to_string())
}

/// Reads such a cursor.
pub(super) fn start_of(after: Option<String>) -> ServiceResult<Place> {
    let Some(text) = PageRequest { after, ..PageRequest::default() }.position()? else {
        return Ok(Place::default());
    };
    Place::parse(&text).ok_or_else(|| ServiceError::invalid("after", "Use the `next` of the previous page."))
}

fn requested(view: &View<'_>, owners: &[QuarantineOwner]) -> BTreeSet<ItemId> {
    let names = owners.iter().flat_map(|owner| view.names(&Request::prefix(owner)));
    let may_be_there =
        |it: &ItemId| view.queue().has_row(it.message) || view.queue().other_cell_of(it.message).is_some();
    names.filter_map(|name| ItemId::parse(&name)).filter(may_be_there).collect()
}

impl QuarantineQuery {
    fn matches(&self, item: &QuarantineItem) -> bool {
        let has = |wanted: &Option<String>, texts: &[&str]| {
            let request = PageRequest { q: given(wanted).map(String::from), ..PageRequest::default() };
            request.q.is_none() || request.matches(&texts.join("\n"))
        };
        let QuarantineItem { from, from_name, sender, subject, to, id, .. } = item;
        has(&self.from, &[from, from_name, sender])
            && has(&self.q, &[from, from_name, sender, subject, to, id])
    }
}

impl Caller {
    fn visible_among(&self, mut owners: Vec<QuarantineOwner>) -> Vec<QuarantineOwner> {
        owners.retain(|owner| self.principal.covers(&owner.domain));
        owners
    }

    /// Returns the owners and the mailboxes' names that `query` can match and the caller sees, and describes that look.
    fn scope_of(
        &self,
        view: &View<'_>,
        customer: &str,
        query: &QuarantineQuery,
    ) -> ServiceResult<(Vec<QuarantineOwner>, Vec<String>, Event)> {
        let customer = self.principal.customer(view, customer, Permission::QuarantineView)?.id;
        let domain = given(&query.domain).map(|typed| input::domain("domain", typed)).transpose()?;
        let to = given(&query.to).map(parse_to).transpose()?;
        let mut owners = self.visible_among(place::possible_owners(view, &customer));
        owners.retain(|it| domain.as_ref().is_none_or(|name| it.domain == *name));
        let mut names = self.principal.mailbox.as_ref().map(|user| user.names.clone()).unwrap_or_default();
        if let Some(to) = &to {
            // Only the owner's search may depend on a domain's list.
            let here = QuarantineOwner { customer: customer.to_string(), domain: to.domain().into() };
            let is_owned = self.principal.covers(&here.domain) && place::is_owned(view, &here)?;
            let (family, name) = if is_owned {
                (place::family(view, &place::followed(view, &here)), addresses::untagged(view.queue(), to))
            } else {
                (vec![here.clone()], mailboxes::name(to.local()))
            };
            names = if is_owned {
                addresses::names_of(view, &here, &addresses::mailbox_of(view, &here, &name)?)?
            } else {
                vec![name]
            };
            owners.retain(|it| {
                family.contains(it) && self.principal.covers_mailbox(&it.domain, Some(&names[0]))
            });
        }
        let of = to.map(|to| format!(" of {to}")).unwrap_or_default();
        let look =
            Event::customer(&customer, format!("Looked at the quarantine{of}")).under(Topic::Quarantine);
        let look = if let [only] = &owners[..] { look.in_domain(&only.domain) } else { look };
        Ok((owners, names, look))
    }

    fn seen_among(&self, items: Vec<Item>) -> ServiceResult<Vec<Item>> {
        // One lock for each, because Raft waits for the queue.
        let seen = |item| {
            self.service.read(|view| self.sees_item(view, &item)).map(|is| is.then_some(item)).transpose()
        };
        items.into_iter().filter_map(seen).collect()
    }

    /// Records that staff read `item`, and tells the customer's administrators, once an hour.
    async fn announce_reading(&self, customer: &CustomerId, item: &Item) -> ServiceResult<()> {
        let announced = self.commit(|tx| {
            let customer = self.principal.customer(tx, customer.as_str(), Permission::QuarantineRead)?;
            let administrators = outbox::administrators(tx, &customer, &item.quarantine_owner().domain)?;
            if !outbox::has_confirmed_administrator(tx, &customer, &item.quarantine_owner().domain)? {
                return Err(ServiceError::Forbidden(
                    "No administrator of the customer could be notified that you read this message.".into(),
                ));
            }
            if !self.record(
                tx,
                ActivityKind::Look,
                event(&customer.id, item, "Read").under(Topic::StaffReadings),
            ) {
                return Ok(());
            }
            let site = &self.service.settings().site;
            let reader = &self.principal.actor.name;
            let text = format!(
                "A message in your quarantine was read by {reader}, of the staff of {}:\n\
                 {url}/customers/{id}/quarantine/{}\n\n\
                 An administrator of yours has allowed that for a limited time. To end it:\n\
                 {url}/customers/{id}/settings\n",
                site.name,
                item.id,
                url = site.url,
                id = customer.id,
            );
            outbox::tell(
                tx,
                &Realm::Customer(customer.id),
                &administrators,
                "Our staff have read a quarantined message",
                &text,
            )
        });
        announced.await.map(drop)
    }

    /// Returns a page of the quarantine, newest first.
    pub async fn quarantine(
        &self,
        customer: &str,
        query: &QuarantineQuery,
    ) -> ServiceResult<QuarantineItemPage> {
        let (owners, names, look) = self.read(|view| self.scope_of(view, customer, query))?;
        let start = start_of(query.after.clone())?;
        let limit = PageRequest { limit: query.limit, ..PageRequest::default() }.limit()?;
        let class = given(&query.class).map(parse_class).transpose()?;
        let asked = self.read(|view| Ok(query.asked.then(|| requested(view, &owners))))?;
        let mut walk = self.service.operations.walk(owners, names, 0, start);
        self.look(look).await?;
        let is_search = given(&query.from).or(given(&query.q)).is_some();
        let _turn = if is_search { Some(self.service.heavy_work.lock().await) } else { None };
        let keep = |_, entry: &Entry| {
            self.sees_class(entry.class)
                && class.is_none_or(|class| class == entry.class)
                && asked.as_ref().is_none_or(|asked| asked.contains(&entry.position.item))
        };
        let mut page = Vec::new();
        let mut last = None;
        let mut read = 0;
        let mut read_bytes = 0;
        for _ in 0..STEPS_MAX {
            if walk.rest().is_none() || read >= SCAN_MAX || read_bytes >= READ_BYTES_PER_REQUEST {
                break;
            }
            let items = self
                .service
                .operations
                .next_items(&mut walk, if is_search { ITEMS_MAX } else { limit + 1 }, &keep)
                .await?;
            read += items.len();
            let items = self.seen_among(items)?;
            read_bytes += items.iter().map(|item| item.row.size.min(BODY_BYTES_MAX as u64)).sum::<u64>();
            let places = Vec::from_iter(items.iter().map(|item| walk.place_after(item)));
            for (item, place) in self.describe_all(items).await?.into_iter().zip(places) {
                if !query.matches(&item) {
                    continue;
                }
                if page.len() == limit {
                    return Ok(QuarantineItemPage {
                        items: page,
                        next: last.as_ref().map(next_below),
                        missing_cells: walk.missing,
                    });
                }
                page.push(item);
                last = Some(place);
            }
        }
        Ok(QuarantineItemPage { items: page, next: walk.rest().map(next_below), missing_cells: walk.missing })
    }

    /// Returns what surrounds the caller's list.
    pub fn quarantine_overview(&self, customer: &str) -> ServiceResult<Overview> {
        self.read(|view| {
            let customer = self.principal.customer(view, customer, Permission::QuarantineView)?.id;
            let owners = self.visible_among(view.queue().owners_of(customer.as_str()));
            let mut domains = view.names(&Domain::prefix(&customer));
            domains.retain(|name| {
                let owner = QuarantineOwner { customer: customer.to_string(), domain: name.clone() };
                let is_own = self.principal.covers(name)
                    && view
                        .peek(&Domain::key(&customer, name))
                        .is_ok_and(|it| it.is_some_and(|it| it.proven_at.is_some()));
                is_own && (filtered(view.queue(), name).is_some() || owners.binary_search(&owner).is_ok())
            });
            let own = domains.clone();
            domains.extend(
                owners.iter().filter(|it| place::is_lost(view, it) == Ok(true)).map(|it| it.domain.clone()),
            );
            let requests = if self.principal.mailbox.is_none() { requested(view, &owners).len() } else { 0 };
            let may_steer =
                self.principal.has(Permission::RouteChange) && self.principal.has(Permission::DomainView);
            let mut rejected =
                Vec::from_iter(own.iter().map(|name| (name.clone(), view.rejected(name).recipients)));
            rejected.retain(|(_, count)| may_steer && *count > 0);
            Ok(Overview { domains, requests, rejected })
        })
    }

    /// Returns those of the items `ids` that the caller sees.
    pub async fn quarantined_items(
        &self,
        customer: &str,
        ids: &[String],
    ) -> ServiceResult<Vec<QuarantineItem>> {
        let (.., look) = self.read(|view| self.scope_of(view, customer, &QuarantineQuery::default()))?;
        self.look(look).await?;
        let customer = self.visible_customer(customer)?.id;
        let mut items = Vec::new();
        let ids = &ids[..ids.len().min(ITEMS_MAX)];
        let fetched = self.fetch(&customer, ids).await?;
        for id in ids {
            if let Found::Quarantined(item) =
                self.read(|view| self.find_item(view, &customer, (id, &fetched)))?
            {
                items.push(item);
            }
        }
        self.describe_all(items).await
    }

    /// Returns one item, with its text if `reads` is set and the caller may read this item.
    pub async fn quarantined(
        &self,
        customer: &str,
        id: &str,
        reads: bool,
    ) -> ServiceResult<Found<(QuarantineItem, Option<Reading>)>> {
        let permission = if reads { Permission::QuarantineRead } else { Permission::QuarantineView };
        let customer = self.read(|view| self.principal.customer(view, customer, permission))?.id;
        let fetched = self.fetch(&customer, &[id]).await?;
        let item = match self.read(|view| self.find_item(view, &customer, (id, &fetched)))? {
            Found::Quarantined(item) => item,
            Found::Decided(decision) => return Ok(Found::Decided(decision)),
            Found::Nothing => return Ok(Found::Nothing),
        };
        // Rejected mail is waiting mail, which no consent opens to staff or resellers.
        let reads = reads && (self.speaks_for_customer() || !item.is_rejected());
        let verb = if reads { "Read" } else { "Looked at" };
        match reads && self.principal.actor.is_staff {
            true => self.announce_reading(&customer, &item).await?,
            // Views must not push a reseller's reading out of the activity.
            false if reads && self.principal.actor.is_reseller => {
                self.required_look(event(&customer, &item, verb).under(Topic::StaffReadings)).await?;
            }
            false => self.required_look(event(&customer, &item, verb)).await?,
        }
        let mut reading = None;
        if reads {
            reading = Some(self.service.operations.reading_of(&item).await?);
        }
        Ok(self
            .describe_all(vec![item])
            .await?
            .pop()
            .map_or(Found::Nothing, |item| Found::Quarantined((item, reading))))
    }
}
