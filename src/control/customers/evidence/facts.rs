//! Gathers all that the answers rest on, from each store and each cluster.
//!
//! Without a store, the figures about mail cover only what the nodes' journals still have, and only
//! as much as is read in 15 seconds. The rest is a gap. A list names up to 10,000 cases, and only
//! counts the others.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_core::text::thousands;
use holdfast_events::trace::evidence::document::Mark;
use holdfast_events::trace::rows::figures::{Cases, Figures};
use holdfast_events::trace::rows::row::SERVICE;
use holdfast_events::trace::statement::Time;
use holdfast_events::trace::uptime::Uptime;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::{ServiceResult, Timestamp, View};

use crate::customers::context::Service;
use crate::operations::asking::{Asked, ask_all};
use crate::operations::census::{Census, Terms};
use crate::operations::log_stores::protocol::{Holdings, Measured, StoreQuestion};
use crate::operations::log_stores::roster::{StoreStatus, Stores};
use crate::operations::node_status::NodeStatus;

const STORE_TIMEOUT: Duration = Duration::from_secs(15);
/// Age of a node's last records from which the rest counts as missing.
const UNREAD_MS: u64 = 60_000;
/// The name of a cluster that was removed, and whose store remains.
const FORMER: &str = "a former cluster";

pub(super) struct Facts<'a> {
    pub(super) service: &'a Service,
    /// `None` for the whole service.
    pub(super) customer: Option<Customer>,
    pub(super) days: RangeInclusive<u64>,
    pub(super) now: Time,
    pub(super) stores: Stores,
    /// The answering stores' archives.
    pub(super) holdings: Vec<Holdings>,
    /// Each cluster by its name, which is empty outside a fleet; `None` if it is silent.
    pub(super) censuses: BTreeMap<String, Option<Census>>,
    /// Each cluster's figures, and their sum.
    pub(super) by_cluster: BTreeMap<String, Figures>,
    pub(super) figures: Figures,
    pub(super) uptime: Uptime,
    /// Beginning, end, place and cause of missing records.
    pub(super) gaps: Cases,
    pub(super) sources: Vec<String>,
    /// True if some journal or store covers a part of the days.
    pub(super) has_records: bool,
}

/// Returns a number with its noun, which is given as `one|many`.
pub(super) fn number(count: u64, nouns: &str) -> String {
    let (one, many) = nouns.split_once('|').unwrap_or((nouns, nouns));
    format!("{} {}", thousands(count), if count == 1 { one } else { many })
}

pub(super) fn time(at: Timestamp) -> Time {
    Time(at.0 * 1000)
}

pub(super) fn yes(is_so: bool) -> &'static str {
    if is_so { "yes" } else { "no" }
}

pub(super) fn node_name(datacenter: &str, node: u64) -> String {
    format!("{datacenter} node {node}").trim().into()
}

impl<'a> Facts<'a> {
    pub(super) async fn gather(
        service: &'a Service,
        customer: Option<Customer>,
        days: RangeInclusive<u64>,
    ) -> Facts<'a> {
        let operations = &service.operations;
        let now = clock::wall().into();
        let stores = operations.log_stores();
        let owner = customer.as_ref().map_or(SERVICE.into(), |it| it.id.to_string());
        let question = StoreQuestion::Figures(owner.clone(), days.clone());
        let mut stored = BTreeMap::new();
        let mut holdings = Vec::new();
        let mut sources = Vec::new();
        let answers: Asked<StoreStatus, (Measured, Holdings)> = ask_all(stores.stores.clone(), |it| {
            operations.stores.question_to(&it.store.name, &question, STORE_TIMEOUT)
        })
        .await;
        let present = operations.clusters_to_ask();
        let mut former_gaps = Vec::new();
        for (StoreStatus { store, datacenter, .. }, answer) in answers {
            let is_former = present.iter().all(|it| it.1.cluster != store.cluster);
            if is_former {
                // Its nodes never return to report what their store has missed.
                former_gaps.push(match answer.as_ref().ok().and_then(|it| it.0.read.values().min()) {
                    Some(read) => {
                        (*read, Time(read.0 + UNREAD_MS), "it is gone, and nothing later was fetched")
                    }
                    None => (Time(0), now, "its log archive did not answer"),
                });
            }
            let Ok((measured, held)) = answer else {
                sources.push(format!("The log archive \"{}\" did not answer.", store.name));
                continue;
            };
            stored.entry(store.cluster.clone()).or_insert((
                if is_former { FORMER.into() } else { datacenter.unwrap_or_default() },
                format!("the log archive \"{}\"", store.name),
                measured,
            ));
            holdings.push(held);
        }
        let asked = Vec::from_iter(present.into_iter().map(|(number, it)| {
            (
                number,
                Terms {
                    owner: owner.clone(),
                    days: days.clone(),
                    reads_journals: !stored.contains_key(&it.cluster),
                },
                it,
            )
        }));
        let censuses = Box::pin(operations.censuses(asked)).await;
        let (by_cluster, figures, uptime, gaps) = Default::default();
        let mut facts = Facts {
            has_records: false,
            service,
            customer,
            days,
            now,
            stores,
            holdings,
            censuses: BTreeMap::new(),
            by_cluster,
            figures,
            uptime,
            gaps,
            sources,
        };
        for ((_, terms, cluster), census) in censuses {
            let mut census = census.ok();
            match census.as_mut().and_then(|it| it.measured.take()) {
                Some(measured) => {
                    _ = stored.insert(
                        cluster.cluster,
                        (cluster.name.clone(), "the nodes' trace data".into(), measured),
                    )
                }
                None if terms.reads_journals => {
                    facts.add_gap(Time(0), now, &cluster.name, "neither it nor a log archive answered")
                }
                None => {}
            }
            facts
                .sources
                .extend(census.is_none().then(|| format!("The datacenter {} did not answer.", cluster.name)));
            for node in census.iter().flat_map(|it| &it.without_uptime) {
                let node = node_name(&cluster.name, *node);
                facts.sources.push(format!("Availability may be understated: {node} did not answer."));
            }
            census.iter().for_each(|it| facts.uptime.merge(&it.uptime));
            facts.censuses.insert(cluster.name, census);
        }
        former_gaps.into_iter().for_each(|(from, to, cause)| facts.add_gap(from, to, FORMER, cause));
        stored.into_values().for_each(|(name, source, measured)| facts.add(&name, &source, &measured));
        facts
    }

    fn add(&mut self, name: &str, source: &str, measured: &Measured) {
        let (from, end) = self.span();
        let since = measured.since.max(from);
        let until = measured.read.values().copied().max().unwrap_or_default().min(end);
        let mail = if name.is_empty() { "Mail".into() } else { format!("Mail at {name}") };
        self.has_records |= since < until;
        self.sources.push(if since < until {
            format!("{mail}: {source}, from {since} to {until}.")
        } else {
            format!("{mail}: nothing of these days is in {source}.")
        });
        let census = self.censuses.get(name).and_then(Option::as_ref);
        let began = census.and_then(|it| it.uptime.0.first()).map_or(since, |run| Time(run.0 * 1000));
        let nodes =
            census.iter().flat_map(|it| it.nodes.iter().map(|node| (node.0, it.began.get(&node.0).copied())));
        for (node, node_began) in Vec::from_iter(nodes) {
            let read = measured.read.get(&node).copied().or(node_began.map(|it| it.max(since)));
            if read.is_none_or(|read| read.0 + UNREAD_MS < self.now.0) {
                let cause = "not read: it is unreachable, or the reader is behind";
                self.add_gap(read.unwrap_or(since), end, &node_name(name, node), cause);
            }
        }
        if began.0 + UNREAD_MS < since.0 {
            self.add_gap(began, since, format!("{name} all nodes").trim(), "no longer kept");
        }
        measured
            .gaps
            .iter()
            .for_each(|gap| self.add_gap(gap.from, gap.to, &node_name(name, gap.node), &gap.cause));
        self.figures.merge(&measured.figures);
        self.by_cluster.entry(name.into()).or_default().merge(&measured.figures);
        self.uptime.merge(&measured.uptime);
    }

    fn add_gap(&mut self, from: Time, to: Time, place: &str, cause: &str) {
        let created = self.customer.as_ref().map_or(Time(0), |it| time(it.created_at));
        let from = from.max(self.span().0).max(created);
        let to = to.min(self.span().1);
        if from < to {
            self.gaps.add(&[&from, &to, &place, &cause]);
        }
    }

    /// Returns the beginning of the days, and their end or the present.
    pub(super) fn span(&self) -> (Time, Time) {
        (Time::of_day(*self.days.start()), Time::of_day(self.days.end() + 1).min(self.now))
    }

    pub(super) fn covers(&self, at: Timestamp) -> bool {
        self.days.contains(&time(at).day())
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&View<'_>) -> ServiceResult<T>) -> ServiceResult<T> {
        self.service.read(read)
    }

    pub(super) fn answering(&self) -> impl Iterator<Item = (&String, &Census)> {
        self.censuses.iter().filter_map(|(name, it)| Some((name, it.as_ref()?)))
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = (String, &NodeStatus)> {
        self.answering().flat_map(|(name, it)| {
            it.nodes.iter().filter_map(|node| Some((node_name(name, node.0), node.2.as_ref()?)))
        })
    }

    /// Marks a setting that all nodes should have, and says how many have it. Silence is no proof.
    pub(super) fn of_all_nodes(&self, has_it: impl Fn(&NodeStatus) -> bool) -> (Mark, String) {
        let good = self.statuses().filter(|it| has_it(it.1)).count();
        let all = self.statuses().count();
        let all_answer = self
            .censuses
            .values()
            .all(|it| it.as_ref().is_some_and(|it| it.nodes.iter().all(|node| node.2.is_some())));
        let (mark, nodes) =
            if all_answer { (Mark::Configured, "nodes") } else { (Mark::NoData, "nodes that answered") };
        (mark.if_met(good == all), format!("{good} of {all} {nodes}"))
    }
}
