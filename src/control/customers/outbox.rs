//! The primary's leader sends the mail that waits in the outbox.

use std::sync::Arc;
use std::time::Duration;

use holdfast_relay::background::BackgroundJob;
use holdfast_relay::tenancy::outbox;

use super::context::Service;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Service {
    /// Sends that mail whenever this node leads the primary. Never ends.
    pub(crate) async fn empty_outbox(self: Arc<Self>, job: BackgroundJob) {
        loop {
            job.rest(POLL_INTERVAL).await;
            while job.leads() && self.read(|view| Ok(outbox::is_empty(view))) == Ok(false) {
                if let Err(why) = self.commit(outbox::send_next).await {
                    tracing::debug!("a mail stays in the outbox: {why}");
                    job.note(&why);
                    break;
                }
            }
        }
    }
}
