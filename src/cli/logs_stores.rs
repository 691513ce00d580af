//! Reaches the log stores through any node, of any datacenter that answers.

use std::time::Duration;

use anyhow::{Context, ensure};
use holdfast_base::clock;
use holdfast_control::admin::calls::{self, Item};
use holdfast_control::admin::logs::LogsRequest;
use holdfast_control::customers::logs::retention::LogRetention;
use holdfast_control::customers::logs::stores::RetentionStep;
use holdfast_control::operations::log_stores::protocol::{Order, Task};
use holdfast_control::operations::log_stores::roster::Stores;
use serde::de::DeserializeOwned;

use super::access::Access;
use super::fleet_reach::{Reach, Site};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const NO_STORE: &str = "there is no log archive; log-store.md in the manual sets one up";

/// The cluster through which the stores are reached.
pub(super) struct Gateway(Site);

impl Gateway {
    pub(super) fn open(access: &Access) -> anyhow::Result<Gateway> {
        Reach::open(access)?
            .sites
            .into_iter()
            .max_by_key(|it| it.is_given)
            .map(Gateway)
            .context("no datacenter answers")
    }

    pub(super) fn ask<T: DeserializeOwned>(&self, request: LogsRequest) -> anyhow::Result<Item<T>> {
        self.0.call(calls::logs(request))
    }

    pub(super) fn step(&self, customer: &str, step: RetentionStep) -> anyhow::Result<Item<LogRetention>> {
        self.ask(LogsRequest::Retention(customer.into(), step))
    }

    /// Lists the stores' names.
    pub(super) fn stores(&self) -> anyhow::Result<Vec<String>> {
        let stores = self.ask::<Stores>(LogsRequest::Status)?.typed.stores;
        ensure!(!stores.is_empty(), NO_STORE);
        Ok(stores.into_iter().map(|it| it.store.name).collect())
    }

    /// Has a store carry out a task, and waits for as long as it says that it is working.
    pub(super) fn run<T: DeserializeOwned>(&self, store: &str, task: Task) -> anyhow::Result<T> {
        let request = LogsRequest::Order(store.into(), Order::Run(clock::random().into(), task));
        loop {
            if let Some(result) = self.ask(request.clone())?.typed {
                return Ok(result);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
