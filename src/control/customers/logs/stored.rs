//! Adds the stores' records to the nodes' answers: older ones, and those of lost nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_events::trace::listing::{Listed, Wanted};
use holdfast_events::trace::receipt::{Answer, AskedCluster, Receipt};
use holdfast_events::trace::rows::tail::NodeGap;
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::search::accounts_in;
use holdfast_events::trace::statement::{Account, Statement, Time};
use serde::de::DeserializeOwned;

use crate::operations::Operations;
use crate::operations::asking::ask_all;
use crate::operations::log_stores::protocol::{StoreQuestion, StoredList, StoredRecords};
use crate::operations::log_stores::roster::StoreStatus;
use crate::operations::trace::within;

const STORE_TIMEOUT: Duration = Duration::from_millis(4900);
const GAPS_MAX: usize = 20;

/// The stores' part in one round of a search.
pub(super) struct StoreSearch<'a> {
    operations: &'a Operations,
    scope: &'a Scope,
    /// The stores that have not failed in this round.
    stores: Vec<StoreStatus>,
    /// The beginning of each cluster's stored records.
    since: BTreeMap<String, Time>,
    gaps: Vec<(Option<String>, NodeGap)>,
    failures: Vec<String>,
}

fn name_of(store: &StoreStatus) -> String {
    store.datacenter.as_ref().map_or("The log archive".into(), |name| format!("The log archive of {name}"))
}

impl<'a> StoreSearch<'a> {
    pub(super) fn new(operations: &'a Operations, scope: &'a Scope) -> Self {
        StoreSearch {
            operations,
            scope,
            stores: operations.log_stores().stores,
            since: BTreeMap::new(),
            gaps: Vec::new(),
            failures: Vec::new(),
        }
    }

    async fn ask<T: DeserializeOwned>(&mut self, question: StoreQuestion) -> Vec<(StoreStatus, T)> {
        let stores = std::mem::take(&mut self.stores);
        let links = &self.operations.stores;
        let asked = ask_all(stores, |it| links.question_to(&it.store.name, &question, STORE_TIMEOUT)).await;
        let answers = asked.answers(|store, _| {
            let name = name_of(&store);
            self.failures.push(format!("{name} did not answer, so older records may be missing."));
        });
        self.stores = answers.iter().map(|it| it.0.clone()).collect();
        answers
    }

    /// Returns each store's places.
    pub(super) async fn list(&mut self, wanted: &Wanted) -> Vec<Listed> {
        let mut lists = Vec::new();
        let scope = self.scope;
        for (store, StoredList { mut listed, since, gaps }) in
            self.ask(StoreQuestion::List(scope.clone(), wanted.clone())).await
        {
            // Only a node knows which mailbox an address has.
            within(scope, &self.operations.queue, |sight| {
                listed.places.retain(|(_, it)| {
                    it.as_ref().is_none_or(|it| {
                        scope.mailbox.is_none() || sight.covers(&scope.customer, (*it.recipient).into())
                    })
                });
            });
            self.since.extend(since.map(|since| (store.store.cluster, since)));
            self.gaps.extend(gaps.into_iter().map(|gap| (store.datacenter.clone(), gap)));
            lists.push(listed);
        }
        lists
    }

    /// Moves the beginning of a node's records back to its store's. Returns that of its refusals.
    pub(super) fn extend_reach(&self, list: &Listed, Answer { statement, .. }: &mut Answer) -> Option<Time> {
        let earliest = |own: Time| self.since.get(&statement.cluster).map_or(own, |since| own.min(*since));
        statement.coverage.from = statement.coverage.from.map(earliest);
        list.refusals_from.map(earliest)
    }

    /// Joins the nodes' unsigned `statements` with the stores' records of `ids`.
    pub(super) async fn complete<T>(
        &mut self,
        statements: impl Future<Output = (Receipt, T)>,
        ids: Vec<String>,
        since: Time,
    ) -> (Receipt, T) {
        let question = StoreQuestion::Records(self.scope.customer.clone(), ids, since);
        let ((mut receipt, rest), stored) = tokio::join!(statements, self.ask(question));
        for (store, StoredRecords { nodes, is_cut, gaps }) in stored {
            self.failures.extend(
                is_cut.then(|| {
                    format!("{} has further records that this search did not read.", name_of(&store))
                }),
            );
            self.gaps.extend(gaps.into_iter().map(|gap| (store.datacenter.clone(), gap)));
            for (node, (since, batch)) in nodes {
                let accounts = within(self.scope, &self.operations.queue, |sight| accounts_in(&batch, sight));
                let Some(statement) = statement_of(&mut receipt, &store, node, !accounts.is_empty()) else {
                    continue;
                };
                statement.coverage.from = Some(statement.coverage.from.map_or(since, |own| own.min(since)));
                for stored in accounts {
                    if let Some(own) = statement.messages.iter_mut().find(|it| it.id == stored.id) {
                        merge(own, stored);
                    }
                }
            }
        }
        (receipt, rest)
    }

    /// Names the stores that failed, and their gaps between two times.
    pub(super) fn limits(mut self, from: Time, to: Time) -> Vec<String> {
        self.gaps.sort();
        self.gaps.dedup();
        let gaps = self.gaps.iter().rev().filter(|(_, gap)| gap.to >= from && gap.from <= to).take(GAPS_MAX);
        self.failures.extend(gaps.map(|(datacenter, NodeGap { from, to, node, cause })| {
            let place = datacenter.as_ref().map(|name| format!("Datacenter {name}: ")).unwrap_or_default();
            format!("{place}Node {node} may lack records from {from} to {to}: {cause}.")
        }));
        self.failures
    }
}

/// Finds a node's statement. With `adds`, an absent node gets one that says nothing of its queue.
fn statement_of<'r>(
    Receipt { inquiry, answers, .. }: &'r mut Receipt,
    store: &StoreStatus,
    node: u64,
    adds: bool,
) -> Option<&'r mut Statement> {
    let cluster = &store.store.cluster;
    let is_it = |it: &Answer| it.statement.cluster == *cluster && it.statement.node == node;
    if adds && !answers.iter().any(is_it) {
        if inquiry.is_of_fleet() && inquiry.clusters.iter().all(|it| it.cluster != *cluster) {
            inquiry.clusters.push(AskedCluster {
                name: store.datacenter.clone().unwrap_or_default(),
                cluster: cluster.clone(),
                ..AskedCluster::default()
            });
        }
        let asked = inquiry.clusters.iter_mut().find(|it| it.cluster == *cluster);
        let (nodes, absent) =
            asked.map_or((&mut inquiry.nodes, &mut inquiry.absent), |it| (&mut it.nodes, &mut it.absent));
        absent.retain(|it| it.node != node);
        nodes.push(node);
        nodes.sort_unstable();
        let messages =
            inquiry.ids.iter().map(|id| Account { id: id.clone(), ..Account::default() }).collect();
        let statement = Statement {
            cluster: cluster.clone(),
            node,
            made_at: inquiry.asked_at,
            messages,
            ..Statement::default()
        };
        answers.push(Answer { statement, ..Answer::default() });
    }
    answers.iter_mut().find(|it| is_it(it)).map(|it| &mut it.statement)
}

/// Adds the stored events from before the journal's first.
fn merge(own: &mut Account, stored: Account) {
    // A journal is not in the order of time: a quick delivery is written before the arrival.
    let first = own.events.iter().map(|it| it.time).min();
    own.events.splice(..0, stored.events.into_iter().filter(|it| first.is_none_or(|first| it.time < first)));
    own.recipients.retain(|it| !stored.recipients.contains(it));
    own.recipients.splice(..0, stored.recipients);
    own.author = own.author.take().or(stored.author);
    own.message_id = own.message_id.take().or(stored.message_id);
    own.sender = own.sender.take().or(stored.sender);
    own.size = own.size.or(stored.size);
}

#[cfg(test)]
mod tests {
    use holdfast_events::trace::statement::{Event, Step};

    use super::*;

    fn account(times: &[u64]) -> Account {
        let events = times.iter().map(|ms| Event { time: Time(*ms), step: Step::Settled });
        Account { events: events.collect(), ..Account::default() }
    }

    #[test]
    fn an_event_that_journal_and_store_both_have_appears_once() {
        for journal in [&[2, 3, 4][..], &[3, 2, 4], &[4, 3, 2], &[]] {
            let mut own = account(journal);
            merge(&mut own, account(&[1, 3, 2, 4]));
            let mut times = Vec::from_iter(own.events.iter().map(|it| it.time.0));
            times.sort_unstable();
            assert_eq!(times, [1, 2, 3, 4], "{journal:?}");
        }
    }
}
