//! The primary's leader sends the mail that waits in the outbox.
//!
//! The panel's own mail causes no bounce. The list of people marks an undeliverable invitation, and
//! the mail log and `trace` show the fate of any such mail. Its `created` line is missing if the
//! node that took the change died before it answered.
//!
//! A change that sends a mail waits up to 15 s for its placement. Without one, the change still
//! takes effect, and the mail waits in the queue.
//!
//! While the cluster has no room for mail, the panel sends none, and adds no mailboxes. Logins,
//! revocations and changes of routes go on within a reserve: under each leader the records may grow
//! by 2 MiB, by 2 MiB more for an expiring record such as a login, and by 4 MiB more for a change
//! that deletes one. All changes share that, so after several thousand, logins stop too.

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
