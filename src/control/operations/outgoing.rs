//! Customers' outgoing mail in all clusters: its counts, its reached limits, and its removal.
//!
//! Mail to another customer goes to that domain's MX, where it is checked like any incoming mail.
//! From its acceptance on, it counts as waiting for the recipient's domain.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::outgoing::{Account, Limit};
use holdfast_core::queue::tables::sending::{Excess, KEPT_S, Refusal};
use holdfast_relay::deliver::leader_actions::operator::Actor;
use holdfast_tenancy::sending::refusal_mail;
use holdfast_tenancy::sending::suspension::{Removal, Selection, Suspension};
use holdfast_tenancy::{ServiceError, View};
use serde::{Deserialize, Serialize};

use super::context::Operations;
use super::fleet_mail::MailCall;
use super::queue::QueuePages;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Most reached limits in one answer. The others follow once these have their records.
const EXCESSES_MAX: usize = 100;
/// Most refusals in one answer, newest first, and their greatest age.
const REFUSALS_MAX: usize = 300;
const RECENT_S: u64 = 12 * 3600;

/// A customer's outgoing mail in the running periods.
#[derive(Default, Serialize, Deserialize)]
pub struct Usage {
    /// The customer's recipients of the day.
    pub day: u32,
    /// Each credential's recipients of the hour and of the day.
    pub credentials: BTreeMap<String, [u32; 2]>,
    /// The refusals, newest first.
    pub refusals: Vec<Refusal>,
    /// True if a cluster gave no answer.
    pub is_partial: bool,
    /// The names of those clusters.
    #[serde(skip)]
    pub missing: Vec<String>,
}

impl Operations {
    pub(super) fn usage_here(&self, customer: &str, credentials: &[String]) -> Usage {
        let (queue, now_s) = (lock(&self.queue), clock::unix_s());
        let count = |credential: &str, limit| {
            let account =
                Account { customer: customer.into(), credential: credential.into(), ..Account::default() };
            queue.sending().count(&account, limit)
        };
        let counts = |id: &String| {
            (id.clone(), [Limit::CredentialPerHour, Limit::CredentialPerDay].map(|it| count(id, it)))
        };
        let refusals = queue.sending().refusals(customer).iter().filter(|it| now_s < it.unix_s + KEPT_S);
        Usage {
            day: count("", Limit::CustomerPerDay),
            credentials: credentials.iter().map(counts).collect(),
            refusals: refusals.cloned().collect(),
            is_partial: false,
            missing: Vec::new(),
        }
    }

    /// Adds up a customer's usage in all clusters.
    pub(crate) async fn usage(&self, customer: &str, credentials: Vec<String>) -> Usage {
        let mut all = self.usage_here(customer, &credentials);
        let (others, silent) =
            self.figures::<Usage>(MailCall::Usage { customer: customer.into(), credentials }).await;
        for other in others {
            all.day += other.day;
            for (id, [hour, day]) in other.credentials {
                let sums = all.credentials.entry(id).or_default();
                *sums = [sums[0] + hour, sums[1] + day];
            }
            other.refusals.into_iter().for_each(|refusal| refusal.add_to(&mut all.refusals));
        }
        Usage { is_partial: !silent.is_empty(), missing: silent, ..all }
    }

    pub(super) fn untold_excesses_here(&self) -> Vec<(Excess, u64)> {
        let all: Vec<(Excess, u64)> = {
            let queue = lock(&self.queue);
            queue
                .sending()
                .excesses()
                .map(|(it, end)| (it.clone(), end.0.saturating_sub(queue.now().0) / 1000))
                .collect()
        };
        // One lock for each, because Raft waits for the queue.
        let is_untold = |(excess, _): &(Excess, u64)| {
            matches!(
                Suspension::customer_to_tell(&View::new(&lock(&self.queue), clock::wall()), excess),
                Ok(Some(_))
            )
        };
        all.into_iter().filter(is_untold).take(EXCESSES_MAX).collect()
    }

    /// Lists the reached limits of all clusters that have no record, each with the seconds until its end.
    pub(crate) async fn untold_excesses(&self) -> Vec<(Excess, u64)> {
        let (others, silent) = self.figures::<Vec<(Excess, u64)>>(MailCall::Excesses).await;
        for name in silent {
            tracing::debug!("{name} gave no answer, so its reached limits wait for the next round");
        }
        [self.untold_excesses_here(), others.concat()].concat()
    }

    pub(super) fn recent_refusals_here(&self) -> Vec<Refusal> {
        let queue = lock(&self.queue);
        let recent = queue.sending().refusals_after(clock::unix_s().saturating_sub(RECENT_S));
        let mut all = Vec::from_iter(recent.filter(|it| refusal_mail::is_told(it)));
        all.sort_by_key(|it| Reverse(it.unix_s));
        let mut causes = BTreeSet::new();
        all.into_iter()
            .filter(|it| causes.insert(refusal_mail::cause(it)))
            .take(REFUSALS_MAX)
            .cloned()
            .collect()
    }

    /// Lists each cause's newest refusal in each cluster, of those that administrators should hear of.
    pub(crate) async fn recent_refusals(&self) -> Vec<Refusal> {
        let (others, silent) = self.figures::<Vec<Refusal>>(MailCall::Refusals).await;
        for name in silent {
            tracing::debug!("{name} gave no answer, so its refusals wait for the next round");
        }
        [self.recent_refusals_here(), others.concat()].concat()
    }

    /// Scans this cluster's queue for the selected mail that arrived until `until_unix_s`.
    pub(super) async fn select_outgoing(&self, selection: &Selection, until_unix_s: u64) -> Vec<MessageId> {
        let mut pages = QueuePages::naming(&self.queue, selection.customer());
        let mut ids = Vec::new();
        while let Some(messages) = pages.next().await {
            let selected = messages
                .iter()
                .filter(|it| it.envelope.arrival_unix_s <= until_unix_s && selection.matches(it));
            ids.extend(selected.map(|message| message.id));
        }
        ids
    }

    /// Counts the selected messages that wait in all clusters; `None` if one cannot tell.
    pub(crate) async fn count_outgoing(&self, selection: Selection) -> Option<usize> {
        let here = self.select_outgoing(&selection, u64::MAX).await.len();
        Some(here + self.count_elsewhere(MailCall::Outgoing(selection)).await.ok()?[0])
    }

    /// Carries out customers' orders to remove waiting mail, while this node leads. Never ends.
    pub(crate) async fn follow_removals(self: Arc<Self>, job: BackgroundJob) {
        // An order is carried out again if it, the term or the count of adopted messages changes.
        let mut done = BTreeMap::new();
        loop {
            job.rest(POLL_INTERVAL).await;
            let Some(term) = job.leading() else { continue };
            let names = View::new(&lock(&self.queue), clock::wall()).names(&Removal::prefix());
            done.retain(|name, _| names.binary_search(name).is_ok());
            for name in names {
                let (order, state) = {
                    let (queue, key) = (lock(&self.queue), Removal::prefix().key(&name));
                    let state =
                        (queue.records().version(key.as_str()), term, queue.ledger().map(|it| it.adopted));
                    (
                        (done.get(&name) != Some(&state))
                            .then(|| View::new(&queue, clock::wall()).peek(&key)),
                        state,
                    )
                };
                if let Some(Err(why)) = &order {
                    job.note(why);
                }
                let Some(Ok(Some(Removal { selection, at, by }))) = order else { continue };
                let ids = self.select_outgoing(&selection, at.0).await;
                let removed = Box::pin(self.delivery.remove(&ids, None, &Actor::new(&by))).await;
                match removed {
                    Ok(affected) if affected.in_transit == 0 => drop(done.insert(name, state)),
                    Ok(_) => {}
                    Err(_) => job.note(&ServiceError::Unconfirmed),
                }
            }
        }
    }
}
