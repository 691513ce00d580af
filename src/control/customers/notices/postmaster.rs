//! The primary's leader tells the postmaster of waiting and kept mail under the operator's routes.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::ServiceResult;
use holdfast_tenancy::notices::postmaster::{Postmaster, may_have_news};

use crate::customers::context::Service;

/// Looks in the time of `[queue] postmaster_notice`.
const LOOKS: u64 = 30;
/// The shortest pause between two looks.
const PAUSE_MIN: Duration = Duration::from_millis(500);

impl Service {
    /// Sends the notices that are due, whenever this node leads the primary. Never ends.
    pub(crate) async fn watch_routes(self: Arc<Self>, job: BackgroundJob) {
        loop {
            let wait_ms = self.operations.delivery.config().settings.postmaster_notice_ms;
            job.rest(Duration::from_millis(wait_ms / LOOKS).max(PAUSE_MIN)).await;
            if job.leads()
                && self.view(may_have_news)
                && self.catch_up().await.is_ok()
                && let Err(why) = self.tell_postmaster().await
            {
                tracing::debug!("the postmaster's notices wait for the next round: {why}");
                job.note(&why);
            }
        }
    }

    async fn tell_postmaster(&self) -> ServiceResult<()> {
        let settings = self.operations.delivery.config().settings.clone();
        let configured = Mailbox::parse(&settings.postmaster).expect("the node file was checked");
        let postmaster = Postmaster {
            address: self.view(|view| Postmaster::address_for(view, configured, &settings.hostname)),
            wait_s: settings.postmaster_notice_ms.div_ceil(1000),
            lifetime_s: settings.lifetimes.mail / 1000,
        };
        self.commit(|tx| postmaster.follow(tx)).await.map(drop)
    }
}
