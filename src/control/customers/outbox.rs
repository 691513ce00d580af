//! The primary's leader sends the mail that waits in the outbox.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::{BackgroundJob, IDLE_PAUSE, Topic};
use holdfast_tenancy::outbox;

use super::context::Service;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Service {
    /// Sends that mail whenever this node leads the primary. Never ends.
    pub(crate) async fn empty_outbox(self: Arc<Self>, job: BackgroundJob) {
        let mut watch = job.watch(&[Topic::Role, Topic::Settings], POLL_INTERVAL);
        loop {
            watch.rest(IDLE_PAUSE).await;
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
