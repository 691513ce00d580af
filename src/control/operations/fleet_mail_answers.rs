//! Answers the questions of the fleet's primary about this cluster's mail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::tables::traffic::Day;
use holdfast_relay::deliver::leader_actions::operator::Actor;
use holdfast_storage::codec;
use holdfast_tenancy::elsewhere::Elsewhere;

use super::context::Operations;
use super::fleet_call::Parcel;
use super::fleet_mail::MailCall;
use super::queue::QueuePages;

/// Time for a cluster to reach the primary's settings before it counts.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(10);
/// Domains whose traffic is read under one lock of the queue.
const DOMAINS_PER_LOCK: usize = 200;

impl Operations {
    /// Answers the primary's question about this cluster's mail.
    ///
    /// # Errors
    /// If this cluster lacks the primary's settings, or cannot do what is asked.
    pub async fn answer_about_mail(&self, parcel: Parcel) -> Result<Parcel, String> {
        let call: MailCall = parcel.head()?;
        if !matches!(
            call,
            MailCall::Waiting
                | MailCall::ListOfDomain { .. }
                | MailCall::Readable { .. }
                | MailCall::Traffic(_)
                | MailCall::Excesses
                | MailCall::Refusals
                | MailCall::Usage { .. }
        ) {
            let head = codec::decode("position", &parcel.body).map_err(|why| why.to_string())?;
            if !self.shared_settings().reach(head, FOLLOW_TIMEOUT).await {
                return Err("it lacks the latest settings".into());
            }
            self.catch_up(clock::after(FOLLOW_TIMEOUT)).await.map_err(|why| why.to_string())?;
            self.refuse_if_adopting()?;
        }
        let mut counts = Vec::new();
        match call {
            MailCall::Waiting => {
                let waiting = Elsewhere::of(&lock(&self.queue));
                return Ok(Parcel::new(&waiting, Bytes::new()));
            }
            MailCall::Traffic(domains) => {
                let day = self.own_traffic(domains).await.map(|it| [it.accepted, it.delivered, it.bounced]);
                return Ok(Parcel::new(&day, Bytes::new()));
            }
            MailCall::ListOfDomain { domain, after, limit } => {
                let after = after.as_deref().and_then(MessageId::parse);
                let part = self.waiting_here(&domain, (after, limit), &|_, _, _| true).await;
                return Ok(Parcel::new(&part, Bytes::new()));
            }
            MailCall::Readable { domain, names, after, limit } => {
                let after = after.as_deref().and_then(MessageId::parse);
                return Ok(Parcel::new(
                    &self.readable_here(&domain, &names, (after, limit)).await,
                    Bytes::new(),
                ));
            }
            MailCall::Rejected { domain, only, act } => {
                let only = only.map(|id| MessageId::parse(&id).ok_or("the id is malformed")).transpose()?;
                counts.push(
                    self.act_on_rejected_here(&domain, only, act).await.map_err(|why| why.to_string())?,
                );
            }
            MailCall::Excesses => return Ok(Parcel::new(&self.untold_excesses_here(), Bytes::new())),
            MailCall::Refusals => return Ok(Parcel::new(&self.recent_refusals_here(), Bytes::new())),
            MailCall::Usage { customer, credentials } => {
                return Ok(Parcel::new(&self.usage_here(&customer, &credentials), Bytes::new()));
            }
            MailCall::Outgoing(selection) => {
                counts.push(self.select_outgoing(&selection, u64::MAX).await.len() as u64)
            }
            MailCall::Remaining => counts.push(self.remaining_here()?),
            MailCall::UnderRoutes(names) => counts = self.count_under_routes(&names).await,
            MailCall::OfDomain(domain) => counts.push(self.count_waiting_here(&domain).await),
            MailCall::OfEarlierRoute(domain) => counts.push(self.has_earlier_mail_here(&domain).await.into()),
            MailCall::Hold { domain, operator } => {
                let ids = self.waiting_under_route(&domain).await;
                self.delivery.log_held(&domain, &ids, &Actor::new(&operator)).await;
                counts.push(ids.len() as u64);
            }
            MailCall::Bounce { domain, operator } => {
                let held_by = self.held_by(&domain).ok_or("the route is not held")?;
                let actor = Actor::new(&operator);
                let bounced =
                    self.bounce_held(&domain, held_by, &actor).await.map_err(|why| why.to_string())?;
                counts.extend([bounced as u64, actor.messages()]);
            }
        }
        Ok(Parcel::new(&counts, Bytes::new()))
    }

    /// Counts the messages that wait for each of the routes `names`, in one scan.
    async fn count_under_routes(&self, names: &[String]) -> Vec<u64> {
        let mut counts = BTreeMap::from_iter(names.iter().map(|name| (name.as_str(), 0)));
        let mut pages = QueuePages::new(&self.queue);
        while let Some(messages) = pages.next().await {
            let queue = lock(&self.queue);
            for message in &messages {
                let domains =
                    message.pending().map(|n| message.envelope.recipients[usize::from(n)].address.domain());
                for name in BTreeSet::from_iter(domains.filter_map(|domain| Some(queue.route(domain)?.0))) {
                    counts.get_mut(name).into_iter().for_each(|count| *count += 1);
                }
            }
        }
        names.iter().map(|name| counts[name.as_str()]).collect()
    }

    async fn own_traffic(&self, domains: Option<Vec<String>>) -> Day {
        let Some(domains) = domains else { return lock(&self.queue).traffic(None) };
        let mut sums = Day::default();
        for some in domains.chunks(DOMAINS_PER_LOCK) {
            {
                let queue = lock(&self.queue);
                for day in some.iter().map(|name| queue.traffic(Some(name))) {
                    sums.iter_mut().zip(day).for_each(|(sum, counts)| *sum += counts);
                }
            }
            tokio::task::yield_now().await;
        }
        sums
    }
}
