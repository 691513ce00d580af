//! Gathers one cluster's part of the evidence. Without a store, it reads the journals as one would.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_events::trace::receipt::AskedCluster;
use holdfast_events::trace::rows::figures::{Cases, Figures};
use holdfast_events::trace::rows::follower::Follower;
use holdfast_events::trace::rows::row::{SERVICE, Sorted};
use holdfast_events::trace::rows::splitter::Splitter;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::uptime::Uptime;
use holdfast_tenancy::View;
use serde::{Deserialize, Serialize};

use super::asking::{Asked, ask_all};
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

/// A cluster with its number, and the terms of its census.
type Subject = (u8, Terms, AskedCluster);

/// One cluster's facts.
#[derive(Serialize, Deserialize)]
pub(crate) struct Census {
    pub(crate) nodes: Vec<CensusNode>,
    pub(crate) drift: Vec<String>,
    pub(crate) erase_within_ms: u64,
    pub(crate) uptime: Uptime,
    /// The members whose part of `uptime` is missing.
    #[serde(default)]
    pub(crate) without_uptime: Vec<u64>,
    /// For the other members, the time before which they took no mail.
    #[serde(default)]
    pub(crate) began: BTreeMap<u64, Time>,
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
    /// Takes the census of all `clusters` at once. This cluster comes first.
    pub(crate) async fn censuses(&self, mut clusters: Vec<Subject>) -> Asked<Subject, Census> {
        let own =
            clusters.iter().position(|it| it.2.cluster == self.cluster_id).map(|at| clusters.remove(at));
        let here = async {
            let own = own?;
            let census = Box::pin(self.own_census(&own.1)).await;
            Some((own, Ok(census)))
        };
        let elsewhere = ask_all(clusters, |(number, terms, _)| {
            self.question_to_cluster(
                *number,
                Topic::Census,
                &Parcel::new(terms, Bytes::new()),
                CLUSTER_TIMEOUT,
            )
        });
        let (here, elsewhere) = tokio::join!(here, elsewhere);
        here.into_iter().chain(elsewhere).collect()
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
        let answering = BTreeSet::from_iter(statuses.iter().map(|it| it.0));
        let mut uptime = Uptime::default();
        let mut without_uptime = Vec::from_iter(nodes.iter().filter(|it| it.2.is_none()).map(|it| it.0));
        let asked: Asked<u64, Uptime> = ask_all(Vec::from_iter(answering.clone()), |node| {
            self.question_to_node(*node, &Question::Uptime)
        })
        .await;
        let mut began = BTreeMap::new();
        for (node, runs) in asked.answers(|node, _| without_uptime.push(node)) {
            began.insert(node, runs.0.first().map_or(clock::wall().into(), |run| Time(run.0 * 1000)));
            uptime.merge(&runs);
        }
        let measured = if terms.reads_journals { self.measure(terms, answering).await } else { None };
        let trail = self.audit_trail();
        let mut acts = Cases::default();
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
            without_uptime,
            began,
            drills,
            chain,
            acts,
            measured,
        }
    }

    async fn measure(&self, Terms { owner, days, .. }: &Terms, mut nodes: BTreeSet<u64>) -> Option<Measured> {
        let mut follower = Follower::new(BTreeMap::new(), Time::of_day(*days.start()));
        let deadline = clock::after(READ_TIME);
        let mut state = (Splitter::default(), Sorted::default());
        loop {
            let asked = Vec::from_iter(
                nodes.iter().filter_map(|node| Some((*node, Question::Tail(follower.question(*node)?)))),
            );
            let tails = ask_all(asked, |(node, question)| self.question_to_node(*node, question)).await;
            // A silent node's cursor stays behind, so the evidence names the rest as its gap.
            for ((node, _), tail) in tails.answers(|(node, _), _| _ = nodes.remove(&node)) {
                follower.add(node, tail);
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
