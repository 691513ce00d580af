//! The stores that have ever called. They are replicated, so that a silent one is missed.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::{Prefix, View};
use serde::{Deserialize, Serialize};

use super::link::SILENT;
use super::protocol::ManifestHead;
use crate::operations::context::Operations;

/// Lag from which a store counts as failing.
const BEHIND_S: u64 = 60;

/// A store's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogStore {
    /// The name in its certificate.
    pub name: String,
    /// The id of the cluster whose journals it fetches.
    pub cluster: String,
    /// Its newest manifest.
    pub head: ManifestHead,
}

impl LogStore {
    /// Returns the prefix of all.
    pub fn all() -> Prefix<LogStore> {
        Prefix::new(Kind::LogStore, "")
    }
}

/// A store as one node sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoreStatus {
    /// The record.
    #[serde(flatten)]
    pub store: LogStore,
    /// Its cluster's name in a fleet.
    pub datacenter: Option<String>,
    /// Its lag; `None` if it is silent, or its cluster is removed.
    pub behind_s: Option<u64>,
    /// Its failures.
    pub problems: Vec<String>,
}

/// All stores.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Stores {
    /// The stores.
    pub stores: Vec<StoreStatus>,
    /// The datacenters without one. Outside a fleet the name is empty.
    pub without_store: Vec<String>,
}

impl Stores {
    /// Names each failing store for `status`. Its reasons may name a customer, so they are left out.
    pub(crate) fn failures(self) -> impl Iterator<Item = String> {
        let failing = self.stores.into_iter().filter(|it| !it.problems.is_empty());
        failing
            .map(|it| format!("the log archive \"{}\" is failing; see `holdfast logs status`", it.store.name))
    }

    /// True if each cluster has a store, and all work.
    pub fn is_good(&self) -> bool {
        self.without_store.is_empty() && self.stores.iter().all(|it| it.problems.is_empty())
    }
}

impl Operations {
    /// Lists the stores with their state.
    pub fn log_stores(&self) -> Stores {
        let all = View::new(&lock(&self.queue), clock::wall()).all(&LogStore::all()).unwrap_or_default();
        let present = Vec::from_iter(self.clusters_to_ask().into_iter().map(|it| it.1));
        let fleet = self.outline();
        let without = present.iter().filter(|cluster| all.iter().all(|it| it.cluster != cluster.cluster));
        let without_store = without.map(|it| it.name.clone()).collect();
        let status = |store: LogStore| {
            let report = self.stores.report(&store.name).filter(|it| it.cluster == store.cluster);
            let behind_s = report
                .as_ref()
                .map(|it| it.behind_s)
                .filter(|_| present.iter().any(|it| it.cluster == store.cluster));
            let mut problems = report.map_or(vec![SILENT.into()], |it| it.problems);
            problems
                .extend(behind_s.filter(|s| *s > BEHIND_S).map(|s| format!("it is {s} s behind the nodes")));
            let datacenter = fleet
                .iter()
                .flat_map(|it| &it.clusters)
                .find(|it| it.cluster == store.cluster)
                .map(|it| it.name.clone());
            StoreStatus { store, datacenter, behind_s, problems }
        };
        Stores { stores: all.into_iter().map(status).collect(), without_store }
    }
}
