//! Operators' work on the quarantine of all domains. They see no content.
//!
//! Their acts are decisions like anybody's, so one command covers a whole fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::queue::quarantine::{
    Class, Entry, ITEMS_MAX, ItemId, QuarantineAct, QuarantineOwner, Score,
};
use holdfast_core::text::counted;
use holdfast_events::maillog::address_for_log;
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::filter::decision::Decision;
use holdfast_tenancy::filter::place;
use holdfast_tenancy::{CustomerId, Event, ServiceError, ServiceResult, Timestamp, Transaction, input};
use serde::{Deserialize, Serialize};

use super::access::{activity_verb, event};
use super::list::{next_below, parse_class, parse_to, start_of};
use crate::customers::caller::Caller;
use crate::operations::quarantine::Item;

/// Time after which a request ends, and names where the next goes on.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// Items after which a request for a list does.
const LISTED_MAX: usize = 400;
/// Pause while the homes catch up with the decisions.
const BACKLOG_PAUSE: Duration = Duration::from_millis(200);

/// Some quarantined recipients. Each field that is set narrows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Selection {
    /// Ids of items, or of whole messages.
    pub ids: Vec<String>,
    /// The recipients' domain.
    pub domain: Option<String>,
    /// The address of their mailbox.
    pub to: Option<String>,
    /// The envelope sender, or its domain.
    pub from: Option<String>,
    /// The word of their class.
    pub class: Option<String>,
    /// Their least age.
    pub older_than_ms: Option<u64>,
    /// The `start` or `next` of an earlier answer.
    pub after: Option<String>,
}

/// What is done with a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Work {
    /// It is listed.
    List,
    /// It is counted.
    Count,
    /// It is recovered or discarded.
    Act(QuarantineAct),
}

/// A quarantined recipient, as an operator sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the fields are those of `QuarantineItem`, with the envelope sender in `from`"
)]
pub struct Listed {
    pub id: String,
    pub to: String,
    pub from: String,
    pub class: Class,
    pub score: Option<f64>,
    pub rules: Vec<String>,
    pub size: u64,
    pub received_at: Timestamp,
    pub expires_at: Timestamp,
}

/// The part of the work that one request did.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The listed items, newest first.
    pub items: Vec<Listed>,
    /// The number of items.
    pub count: u64,
    /// The `after` at which the same items begin again, without any mail that came since.
    pub start: Option<String>,
    /// The `after` of the next request; `None` if the work is done.
    pub next: Option<String>,
    /// The cells whose mail was left out, because they gave no answer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_cells: BTreeSet<Cell>,
}

fn listed(item: &Item, expires_at: Timestamp) -> Listed {
    Listed {
        id: item.id.to_string(),
        to: address_for_log(item.to()),
        from: address_for_log(&item.row.envelope.sender),
        class: item.listed_class(),
        score: item.judgement().score.map(Score::points),
        rules: item.judgement().rules.clone(),
        size: item.row.size,
        received_at: item.received_at(),
        expires_at,
    }
}

/// Reads the id of an item, or of a message for all its items.
fn parse_id(typed: &str) -> ServiceResult<(MessageId, Option<u16>)> {
    let item = ItemId::parse(typed).map(|item| (item.message, Some(item.recipient)));
    let fault =
        || ServiceError::Refused(format!("{typed:?} is no id; `holdfast quarantine list` prints them"));
    item.or(MessageId::parse(typed).map(|id| (id, None))).ok_or_else(fault)
}

impl Caller {
    /// Does some of `work`. Needs a marked superuser, as which an operator acts.
    pub async fn work_on_quarantine(&self, selection: &Selection, work: Work) -> ServiceResult<Progress> {
        self.may_assign_domains().ok_or(ServiceError::NotFound)?;
        let operations = &self.service.operations;
        let deadline = clock::after(REQUEST_TIME);
        let ids = selection.ids.iter().map(|id| parse_id(id)).collect::<ServiceResult<BTreeSet<_>>>()?;
        let to = selection.to.as_deref().map(parse_to).transpose()?;
        let class = selection.class.as_deref().map(parse_class).transpose()?;
        let domain = selection.domain.as_deref().map(|typed| input::domain("domain", typed)).transpose()?;
        let domains = Vec::from_iter(domain.as_deref().into_iter().chain(to.as_ref().map(|to| to.domain())));
        let mut owners = operations.current_owners(domains.first().copied()).await?;
        owners.retain(|owner| self.read(|view| Ok(place::is_removed(view, owner))) == Ok(false));
        let mailbox = self.read(|view| Ok(to.as_ref().map(|to| view.queue().mailbox_name(to))))?;
        let age_ms_min = selection.older_than_ms.unwrap_or(0);
        let start = start_of(selection.after.clone())?;
        let mut walk = operations.walk(owners, Vec::from_iter(mailbox), age_ms_min, start);
        let keep = |_, entry: &Entry| {
            let ItemId { message, recipient } = entry.position.item;
            let is_named =
                ids.is_empty() || [None, Some(recipient)].iter().any(|it| ids.contains(&(message, *it)));
            // Rejected mail is good mail, which a sweeping `discard` must not erase.
            let is_meant = entry.class != Class::Rejected || !ids.is_empty();
            is_named && class.map_or(is_meant, |class| class == entry.class)
        };
        let is_wanted = |item: &Item| {
            let sender = &item.row.envelope.sender;
            let names = [&*sender.to_string(), sender.0.as_ref().map_or("", |it| it.domain())];
            let from = selection.from.as_ref().map(|from| from.trim_matches(['<', '>', '@']));
            domains.iter().all(|it| item.to().domain() == *it)
                && from.is_none_or(|from| names.iter().any(|it| it.eq_ignore_ascii_case(from)))
        };
        let mut progress = Progress::default();
        while walk.rest().is_some() && clock::now() < deadline && progress.items.len() < LISTED_MAX {
            let mut by_owner: BTreeMap<QuarantineOwner, Vec<Item>> = BTreeMap::new();
            for item in
                operations.next_items(&mut walk, ITEMS_MAX, &keep).await?.into_iter().filter(is_wanted)
            {
                progress.start.get_or_insert_with(|| next_below(walk.start()));
                progress.items.extend((work == Work::List).then(|| listed(&item, operations.end_of(&item))));
                by_owner.entry(item.quarantine_owner().clone()).or_default().push(item);
            }
            for (owner, items) in by_owner {
                progress.count += self.work_on(&owner, &items, work).await? as u64;
            }
        }
        Ok(Progress { next: walk.rest().map(next_below), missing_cells: walk.missing, ..progress })
    }

    async fn work_on(&self, owner: &QuarantineOwner, items: &[Item], work: Work) -> ServiceResult<usize> {
        let deadline = clock::after(REQUEST_TIME);
        match (work, CustomerId::parse(&owner.customer)) {
            (Work::Act(act), _) => loop {
                let carried_out = self.service.operations.carried_out_elsewhere(&owner.customer).await;
                match self.commit(|tx| self.decide_all(tx, owner, (items, &carried_out), act)).await {
                    Err(ServiceError::TooMany(_)) if clock::now() < deadline => tokio::time::sleep(BACKLOG_PAUSE).await,
                    Err(ServiceError::TooMany(_)) => return Err(ServiceError::Refused("earlier decisions are not carried out yet; see `holdfast status`, and in a fleet `holdfast fleet status`".into())),
                    result => return Ok(result?.0),
                }
            },
            (Work::List, Some(customer)) => {
                let look = Event::customer(&customer, "Looked at the envelopes in the quarantine");
                self.look(look.in_domain(&owner.domain)).await.map(|()| items.len())
            }
            (Work::List | Work::Count, _) => Ok(items.len()),
        }
    }

    fn decide_all(
        &self,
        tx: &mut Transaction<'_>,
        owner: &QuarantineOwner,
        (items, carried_out): (&[Item], &BTreeSet<ItemId>),
        act: QuarantineAct,
    ) -> ServiceResult<usize> {
        if act == QuarantineAct::Recover && place::is_lost(tx, owner)? {
            return Ok(0);
        }
        let open =
            Vec::from_iter(items.iter().filter(|item| {
                item.is_open(tx.queue()) && (act != QuarantineAct::Return || item.is_rejected())
            }));
        let decisions = Vec::from_iter(open.iter().map(|item| self.decision(tx, item, act)));
        Decision::save_all(tx, &owner.customer, &decisions, carried_out)?;
        let verb = activity_verb(act);
        let event = CustomerId::parse(&owner.customer).and_then(|customer| match open[..] {
            [] => None,
            [only] => Some(event(&customer, only, verb)),
            _ => Some(Event::customer(
                &customer,
                format!("{verb} {}", counted(open.len(), "quarantined message")),
            )),
        });
        event.into_iter().for_each(|it| {
            self.record(tx, ActivityKind::Change, it.in_domain(&owner.domain).under(Topic::Quarantine));
        });
        Ok(open.len())
    }
}
