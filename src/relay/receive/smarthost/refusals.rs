//! Collects the refusals of customers' mail, and commits them at most once a second.
//!
//! No client waits for that. A batch that fails is dropped, and stands only in the mail log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::sync::lock;
use holdfast_core::queue::Command;
use holdfast_core::queue::tables::sending::Refusal;
use tokio::sync::Notify;

use crate::receive::intake::Intake;

const COMMIT_PAUSE: Duration = Duration::from_secs(1);
/// Most customers in a batch, so that it fits into a log entry. Refusals of further ones are dropped.
const CUSTOMERS_MAX: usize = 40;

/// The refusals that are not committed yet, by customer.
#[derive(Default)]
pub struct Refusals {
    batch: Mutex<BTreeMap<String, Vec<Refusal>>>,
    added: Notify,
}

impl Refusals {
    pub(super) fn add(&self, customer: &str, refusal: Refusal) {
        let mut batch = lock(&self.batch);
        if batch.len() < CUSTOMERS_MAX || batch.contains_key(customer) {
            refusal.add_to(batch.entry(customer.into()).or_default());
            self.added.notify_one();
        }
    }

    /// Commits batches for as long as the node runs.
    pub async fn run(self: Arc<Self>, intake: Arc<Intake>, job: BackgroundJob) {
        loop {
            job.wait_for(&self.added).await;
            let by_customer = Vec::from_iter(std::mem::take(&mut *lock(&self.batch)));
            let command = Command::Refusals { by_customer };
            if intake.queue().allows(&command) {
                intake.commit(&command).await;
            }
            job.rest(COMMIT_PAUSE).await;
        }
    }
}
