//! The primary's leader enters the authors of senders, scores and invitations that name none.
//!
//! Such records come from an earlier version, or from its backup.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::clock;
use holdfast_core::queue::feature_level;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::filter::authors::{self, Changes};
use holdfast_tenancy::{Realm, ServiceResult};

use crate::customers::context::Service;
use crate::customers::list_work::in_background;

const RETRY: Duration = Duration::from_secs(10);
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
                let is_done = Box::pin(self.enter_all_authors())
                    .await
                    .inspect_err(|why| job.note_until(why, RETRY))
                    .is_ok();
                due = clock::after(if is_done { SEARCH_INTERVAL } else { RETRY });
            }
        }
    }

    async fn enter_all_authors(&self) -> ServiceResult<()> {
        self.operations.read_barrier().await?;
        let customers = self.read(|view| view.all(&Customer::index(None, true)))?;
        let mut result = Ok(());
        for realm in customers.into_iter().map(Realm::Customer).chain([Realm::Staff]) {
            result = result.and(self.enter_authors_of(&realm).await);
            tokio::task::yield_now().await;
        }
        result
    }

    async fn enter_authors_of(&self, realm: &Realm) -> ServiceResult<()> {
        if let Some(excerpt) = self.read(|view| authors::read_if_needed(view, realm))? {
            let changes = in_background(move || Changes::of(&excerpt)).await??;
            self.repeat(|tx| authors::enter_some(tx, realm, &changes)).await?;
        }
        Ok(())
    }
}
