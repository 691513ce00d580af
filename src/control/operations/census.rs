//! Gathers one cluster's part of the evidence. Without a store, it reads the journals as one would.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use holdfast_relay::clock;
use holdfast_relay::sync::lock;
use holdfast_relay::tenancy::View;
use holdfast_relay::trace::rows::figures::{Cases, Figures};
use holdfast_relay::trace::rows::follower::Follower;
use holdfast_relay::trace::rows::row::{SERVICE, Sorted};
use holdfast_relay::trace::rows::splitter::Splitter;
use holdfast_relay::trace::statement::Time;
use holdfast_relay::trace::uptime::Uptime;
use serde::{Deserialize, Serialize};

use super::audit_chain::ChainVerifier;
use super::context::Operations;
use super::drill::record::DrillRecord;
use super::fleet_call::{Parcel, Topic};
use super::journals::Question;
use super::log_stores::protocol::Measured;
use super::node_file_facts::drift;
use super::node_status::NodeStatus;

/// Time for reading journals, and for another cluster's whole answer.
const READ_TIME: Duration = Duration::from_secs(15);
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);

/// The subject of a census.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Terms {
    pub(crate) owner: String,
    pub(crate) days: RangeInclusive<u64>,
    pub(crate) reads_journals: bool,
}

/// A member, with its datacenter, power and network, and its status if it answers.
pub(crate) type CensusNode = (u64, [String; 3], Option<NodeStatus>);

/// One cluster's facts.
#[derive(Serialize, Deserialize)]
pub(crate) struct Census {
    pub(crate) nodes: Vec<CensusNode>,
    pub(crate) drift: Vec<String>,
    pub(crate) erase_within_ms: u64,
    pub(crate) uptime: Uptime,
    pub(crate) drills: Vec<DrillRecord>,
    /// The time of the audit log's first record and the hash of its last, or its fault.
    pub(crate) chain: Result<Option<(Time, String)>, String>,
    /// Time, operator, act and result; only for the service.
    pub(crate) acts: Cases,
    pub(crate) measured: Option<Measured>,
}

impl Measured {
    /// Completes an owner's `figures` of some days with what the splitter knows.
    pub fn new(
        splitter: &Splitter,
        owner: &str,
        days: &RangeInclusive<u64>,
        mut figures: Figures,
    ) -> Measured {
        splitter.add_unconfirmed(owner, days, &mut figures);
        Measured {
            figures,
            since: splitter.since().unwrap_or(clock::wall().into()),
            read: splitter.cursors.iter().map(|(node, it)| (*node, Time(it[0].seen_ms))).collect(),
            gaps: splitter.gaps_on(days),
            uptime: splitter.uptime.clone(),
        }
    }
}

impl Operations {
    /// Takes the census of the cluster with this number and id; `None` if it is silent.
    pub(crate) async fn census(&self, number: u8, id: &str, terms: &Terms) -> Option<Census> {
        if id == self.cluster_id {
            return Some(Box::pin(self.own_census(terms)).await);
        }
        self.fleet().why_silent(number).is_none().then_some(())?;
        self.call_cluster(number, Topic::Census, &Parcel::new(terms, Bytes::new()), CLUSTER_TIMEOUT)
            .await
            .ok()?
            .head()
            .ok()
    }

    /// Answers the primary's census.
    ///
    /// # Errors
    /// If the question is of a later version.
    pub async fn answer_census(self: Arc<Self>, call: Parcel) -> Result<Parcel, String> {
        Ok(Parcel::new(&Box::pin(self.own_census(&call.head()?)).await, Bytes::new()))
    }

    async fn own_census(&self, terms: &Terms) -> Census {
        let nodes = Vec::from_iter(self.status().await.members.into_iter().map(|it| {
            let labels = it.member.placement;
            (it.id, [labels.datacenter, labels.power, labels.network], it.status)
        }));
        let statuses = Vec::from_iter(nodes.iter().filter_map(|it| Some((it.0, it.2.as_ref()?))));
        let (answering, mut uptime) =
            (BTreeSet::from_iter(statuses.iter().map(|it| it.0)), Uptime::default());
        for runs in join_all(answering.iter().map(|node| self.ask_journal(*node, &Question::Uptime))).await {
            uptime.merge(&runs.unwrap_or_default());
        }
        let measured = if terms.reads_journals { self.measure(terms, answering).await } else { None };
        let (trail, mut acts) = (self.audit_trail(), Cases::default());
        for act in trail
            .acts(0)
            .iter()
            .filter(|it| terms.owner == SERVICE && terms.days.contains(&Time(it.started_unix_ms).day()))
        {
            acts.add(&[
                &Time(act.started_unix_ms),
                &act.first.operator,
                &act.latest.action,
                &act.latest.stage.word(),
            ]);
        }
        let records = Vec::from_iter(trail.records.iter().map(|it| (**it).clone()));
        let ends = records
            .first()
            .zip(records.last())
            .map(|(first, last)| (Time(first.event.unix_ms), last.hash.clone()));
        let chain = ChainVerifier::default().add(self.cluster.id(), &records).map(|()| ends);
        let drills =
            View::new(&lock(&self.queue), clock::wall()).all(&DrillRecord::prefix()).unwrap_or_default();
        Census {
            drift: drift(&statuses),
            nodes,
            erase_within_ms: self.erase_within_ms(),
            uptime,
            drills,
            chain,
            acts,
            measured,
        }
    }

    async fn measure(&self, Terms { owner, days, .. }: &Terms, mut nodes: BTreeSet<u64>) -> Option<Measured> {
        let mut follower = Follower::new(BTreeMap::new(), Time::of_day(*days.start()));
        let (deadline, mut state) = (clock::after(READ_TIME), (Splitter::default(), Sorted::default()));
        loop {
            let asked = Vec::from_iter(
                nodes.iter().filter_map(|node| Some((*node, Question::Tail(follower.question(*node)?)))),
            );
            for ((node, _), tail) in
                asked.iter().zip(join_all(asked.iter().map(|it| self.ask_journal(it.0, &it.1))).await)
            {
                match tail {
                    Some(tail) => follower.add(*node, tail),
                    None => _ = nodes.remove(node),
                }
            }
            let (round, has_more) = follower.round();
            // The next day has the erasures of the last day's end.
            let is_last = !has_more || clock::now() > deadline || round.until.day() > days.end() + 1;
            let apply = move || {
                state.0.apply(&round, &mut state.1);
                if is_last {
                    state.0.release(true, &mut state.1)
                } else {
                    state.0.sweep(&mut state.1)
                }
                state
            };
            state = holdfast_cluster::blocking(apply).await.ok()?;
            state.1.days.retain(|key, _| key.0 == *owner && days.contains(&key.1));
            if is_last {
                let mut figures = Figures::default();
                state.1.days.values().for_each(|day| figures.merge(&day.figures));
                return Some(Measured::new(&state.0, owner, days, figures));
            }
        }
    }
}
