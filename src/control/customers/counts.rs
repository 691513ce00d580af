//! A domain's mail over time, and the task that replicates the nodes' counts.
//!
//! Each retry by a sender counts again. Incoming mail is the sum of passed, quarantined and
//! refused. Figures lag by a few seconds, or by up to four minutes if 10,000 domains get mail at
//! once. A node that restarts loses only its newest unknown addresses; one that crashes also loses
//! the counts of its last two seconds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_core::queue::tables::mailboxes::{MailboxLookup, address};
use holdfast_core::smtp::address::Mailbox;
use holdfast_events::trace::tally::Offer;
use holdfast_tenancy::counts::{self, Basis, Counts, DAY_S, HOUR_S, KEPT_DAYS, KEPT_HOURS, Measure, Recent};
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::{CustomerId, Permission, ServiceError, ServiceResult, Timestamp, Transaction, secret};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::context::Service;
use crate::operations::journals::Question;

/// Pause between two rounds, and while the nodes have more to offer.
const PAUSES: [Duration; 2] = [Duration::from_secs(3), Duration::from_millis(300)];
/// Pause between two counts of all domains' mailboxes.
const MAILBOXES_INTERVAL: Duration = Duration::from_secs(600);
/// Most domains in one change, and the addresses from which it takes no further one.
const DOMAINS_PER_CHANGE: usize = 50;
const ADDRESSES_PER_CHANGE: usize = 5000;
/// Unknown addresses that are shown.
const UNKNOWN_SHOWN: usize = 10;

/// The period of the counts.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct CountsQuery {
    /// The number of UTC days up to today; 7 by default. For 1, the last 24 hours are counted by hour.
    #[schemars(range(min = 1, max = 400))]
    pub days: Option<u64>,
}

/// The recipients of one hour or day.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct MailFigures {
    /// The beginning of the period.
    pub from: Timestamp,
    /// Accepted from senders.
    pub received: u64,
    /// Those that came with TLS.
    pub received_with_tls: u64,
    /// Taken by the domain's server, our own notices included.
    pub delivered: u64,
    /// Those that went with TLS.
    pub delivered_with_tls: u64,
    /// Rejected by the server, or expired.
    pub bounced: u64,
    /// Put in quarantine.
    pub quarantined: u64,
    /// Classified as spam or as otherwise unwanted, whatever was done with it.
    pub spam: u64,
    /// Found to have a virus.
    pub viruses: u64,
    /// Sent by the domain through us.
    pub sent: u64,
    /// Refused for good.
    pub refused: u64,
    /// Told to try again. Each try counts.
    pub put_off: u64,
    /// The refusals of both kinds by reason. Reasons without any are left out.
    pub refusals: BTreeMap<String, u64>,
}

impl MailFigures {
    fn of(from: Timestamp, counts: &Counts) -> MailFigures {
        let refusals =
            Measure::REFUSALS.iter().map(|(measure, word)| (word.to_string(), counts.get(*measure)));
        MailFigures {
            from,
            received: counts.get(Measure::Received),
            received_with_tls: counts.get(Measure::ReceivedWithTls),
            delivered: counts.get(Measure::Delivered),
            delivered_with_tls: counts.get(Measure::DeliveredWithTls),
            bounced: counts.get(Measure::Bounced),
            quarantined: counts.get(Measure::Quarantined),
            spam: counts.get(Measure::Spam),
            viruses: counts.get(Measure::Viruses),
            sent: counts.get(Measure::Sent),
            refused: counts.refused(),
            put_off: counts.put_off(),
            refusals: refusals.filter(|(_, count)| *count > 0).collect(),
        }
    }
}

/// An address that senders try, and that the list of mailboxes lacks.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct UnknownAddress {
    /// The address.
    pub address: String,
    /// Its refusals, also those before the period.
    pub refusals: u64,
    /// The time of the last.
    pub last_at: Timestamp,
}

/// A domain's mail over time.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DomainCounts {
    /// The sum of `periods`.
    pub total: MailFigures,
    /// The hours or days, oldest first. The last is still running.
    pub periods: Vec<MailFigures>,
    /// The most refused unknown addresses of the period, within the last month. Needs `mailboxes_view`.
    pub unknown_addresses: Vec<UnknownAddress>,
    /// The clusters that do not answer. Their latest mail is counted when they are back.
    pub missing_datacenters: Vec<String>,
}

impl Caller {
    /// Returns a domain's counts.
    pub async fn domain_counts(
        &self,
        customer: &str,
        domain: &str,
        query: &CountsQuery,
    ) -> ServiceResult<DomainCounts> {
        let access = self.look_at_domain(customer, domain, Permission::DomainView, "the traffic").await?;
        let days = Some(query.days.unwrap_or(7)).filter(|days| (1..=KEPT_DAYS).contains(days));
        let days =
            days.ok_or_else(|| ServiceError::invalid("days", format!("Choose 1 to {KEPT_DAYS} days.")))?;
        let id = &access.customer.id;
        let name = &access.domain.name;
        self.read(|view| {
            let recent = view.peek(&Recent::key(id, name))?.unwrap_or_default();
            let (length_s, count) = if days == 1 { (HOUR_S, KEPT_HOURS) } else { (DAY_S, days) };
            let last = view.now().0 / length_s;
            let first = (last + 1).saturating_sub(count);
            let all = match days {
                1 => {
                    (first..=last).map(|hour| recent.hours.get(&hour).cloned().unwrap_or_default()).collect()
                }
                _ => counts::days(view, id, name, first, last)?,
            };
            let mut total = Counts::default();
            let from = Timestamp(first * length_s);
            all.iter().for_each(|counts| total.add_all(counts));
            let unknown = recent.unknown.into_iter().map(|(local, refusals, last_at)| UnknownAddress {
                address: address(&local, name),
                refusals,
                last_at,
            });
            let is_missing = |it: &UnknownAddress| {
                Mailbox::parse_international(&it.address)
                    .is_ok_and(|to| view.queue().lookup_mailbox(&to) == MailboxLookup::Missing)
            };
            let may_see = access.is_owner() && self.principal.has(Permission::MailboxesView);
            Ok(DomainCounts {
                total: MailFigures::of(from, &total),
                periods: (first..)
                    .zip(&all)
                    .map(|(at, counts)| MailFigures::of(Timestamp(at * length_s), counts))
                    .collect(),
                unknown_addresses: unknown
                    .filter(|it| may_see && it.last_at >= from && is_missing(it))
                    .take(UNKNOWN_SHOWN)
                    .collect(),
                missing_datacenters: view.elsewhere().missing.clone(),
            })
        })
    }
}

/// Adds a node's offer to the counts, unless it is in them.
fn store(tx: &mut Transaction<'_>, node: &str, offer: &Offer) -> ServiceResult<()> {
    let key = counts::serials().key(node);
    if tx.get(&key)? == Some(offer.serial) {
        return Ok(());
    }
    for (customer, domain, tally) in &offer.domains {
        if let Some(customer) =
            CustomerId::parse(customer).map(|id| Customer::load(tx, &id)).transpose()?.flatten()
        {
            counts::add(tx, &customer.id, domain, tally)?;
        }
    }
    tx.put_until(&key, &offer.serial, tx.now().plus(KEPT_DAYS * DAY_S))
}

/// Notes the mailboxes of the first of `names`. Returns how many it has looked at, and those that it has counted.
fn count_some(
    tx: &mut Transaction<'_>,
    names: &[String],
    counted: &BTreeMap<String, Basis>,
) -> ServiceResult<(usize, Vec<(String, Basis)>)> {
    let mut taken = 0;
    let mut addresses = 0;
    let mut noted = Vec::new();
    for name in names.iter().take(DOMAINS_PER_CHANGE) {
        if addresses >= ADDRESSES_PER_CHANGE {
            break;
        }
        taken += 1;
        let Some(owner) = tx.peek(&Owner::key(name))? else { continue };
        let basis = Basis::of(tx, &owner.customer, name);
        if counted.get(name) != Some(&basis) {
            counts::note_mailboxes(tx, &owner.customer, name)?;
            addresses += counts::mailboxes(tx, name);
            noted.push((name.clone(), basis));
        }
    }
    Ok((taken, noted))
}

impl Service {
    /// Replicates all nodes' counts whenever this node leads the primary. Never ends.
    pub(crate) async fn collect_counts(self: Arc<Self>, job: BackgroundJob) {
        let mut has_more = false;
        let mut mailboxes_due = clock::after(MAILBOXES_INTERVAL);
        let mut counted = BTreeMap::new();
        loop {
            job.rest(PAUSES[usize::from(has_more)]).await;
            has_more = false;
            if !job.leads() || self.read(|view| Ok(Owner::exists(view.queue()))) != Ok(true) {
                counted.clear();
                continue;
            }
            let note = |why: ServiceError, retry| {
                tracing::debug!("counts wait for the next round: {why}");
                job.note_until(&why, retry);
            };
            match self.collect_offers().await {
                Ok(is_full) => has_more = is_full,
                Err(why) => note(why, Duration::ZERO),
            }
            if clock::now() >= mailboxes_due {
                self.count_mailboxes(&mut counted).await.unwrap_or_else(|why| note(why, MAILBOXES_INTERVAL));
                mailboxes_due = clock::after(MAILBOXES_INTERVAL);
            }
        }
    }

    /// Stores what the nodes offer. Returns true if one of them has more.
    async fn collect_offers(&self) -> ServiceResult<bool> {
        // A node forgets what is named as stored, so only a current primary may name anything.
        self.operations.read_barrier().await?;
        let stored = self.read(|view| view.all(&counts::serials()))?;
        let answers = self.operations.ask_journals::<Option<Offer>>(&Question::Counts(stored), &[]).await;
        let nodes = answers
            .clusters
            .iter()
            .flat_map(|it| it.nodes.iter().map(|node| format!("{:.16}-{node}", secret::hash(&it.cluster))));
        let mut has_more = false;
        for (node, offer) in Vec::from_iter(nodes).iter().zip(&answers.items) {
            let Some(offer) = offer else { continue };
            self.commit(|tx| store(tx, node, offer)).await?;
            has_more |= offer.is_full();
        }
        Ok(has_more)
    }

    /// Notes the mailboxes of each domain that has changed since it was `counted`, for the month's usage.
    async fn count_mailboxes(&self, counted: &mut BTreeMap<String, Basis>) -> ServiceResult<()> {
        let names = self.read(|view| Ok(view.names(&Owner::prefix())))?;
        counted.retain(|name, _| names.binary_search(name).is_ok());
        let mut rest = &names[..];
        while !rest.is_empty() {
            let ((taken, noted), _) = self.commit(|tx| count_some(tx, rest, counted)).await?;
            counted.extend(noted);
            rest = &rest[taken..];
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
