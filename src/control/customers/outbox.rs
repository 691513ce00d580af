//! The primary's leader sends the mail that waits in the outbox.

use std::sync::Arc;
use std::time::Duration;

use holdfast_relay::tenancy::outbox;

use super::context::Service;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Service {
    /// Sends that mail whenever this node leads the primary. Never ends.
    pub async fn empty_outbox(self: Arc<Self>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            while self.leads_primary() && self.read(|view| Ok(outbox::is_empty(view))) == Ok(false) {
                if let Err(why) = self.commit(outbox::send_next).await {
                    tracing::debug!("a mail stays in the outbox: {why}");
                    break;
                }
            }
        }
    }
}
