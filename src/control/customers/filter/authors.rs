//! The primary's leader enters the authors of senders, scores and invitations that name none.
//!
//! Such records come from an earlier version, or from its backup.

use std::sync::Arc;
use std::time::Duration;

use holdfast_core::queue::feature_level;
use holdfast_relay::background::BackgroundJob;
use holdfast_relay::clock;
use holdfast_relay::tenancy::customer::Customer;
use holdfast_relay::tenancy::filter::authors::{self, Changes};
use holdfast_relay::tenancy::{Realm, ServiceResult};

use crate::customers::context::Service;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two searches of one leader.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3600);

impl Service {
    /// Does that work after each election, upgrade and restore, and every hour. Never ends.
    pub(crate) async fn enter_authors(self: Arc<Self>, job: BackgroundJob) {
        let mut due = clock::now();
        loop {
            job.rest(POLL_INTERVAL).await;
            let is_upgraded =
                self.read(|view| Ok(view.queue().level() >= feature_level::HOLDERS)) == Ok(true);
            if !(job.leads() && is_upgraded) || self.operations.readiness.intake.awaits_restore() {
                due = clock::now();
            } else if due <= clock::now() {
                match Box::pin(self.enter_all_authors()).await {
                    Ok(()) => due = clock::after(SEARCH_INTERVAL),
                    Err(why) => job.note(&why),
                }
            }
        }
    }

    async fn enter_all_authors(&self) -> ServiceResult<()> {
        self.operations.read_barrier().await?;
        let customers = self.read(|view| view.all(&Customer::index(true)))?;
        for realm in customers.into_iter().map(Realm::Customer).chain([Realm::Staff]) {
            if let Some(changes) = self.read(|view| Changes::read_if_needed(view, &realm))? {
                self.repeat(|tx| authors::enter_some(tx, &realm, &changes)).await?;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}
