//! The last step of a message: storage reports its body as erased, and the mail log records that.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::Queue;
use holdfast_events::mail_event::MailEvent;
use holdfast_events::maillog::MailLog;

/// Turns erased bodies into `erased` lines of the mail log.
pub(super) struct ErasureLog {
    pub(super) log: Arc<MailLog>,
    pub(super) queue: Arc<Mutex<Queue>>,
    /// The value of `[queue] erase_within`; a later erasure is logged as an error.
    pub(super) within: Duration,
}

impl ErasureLog {
    /// Logs erased bodies, each given by its log index and the time since its settlement.
    pub(super) fn record(&self, erased: &[(LogIndex, Duration)]) {
        let mut batch = self.log.batch(0);
        let mut late = Vec::new();
        for (body, lag) in erased {
            let id = lock(&self.queue).erased(*body);
            let Some(id) = id else { continue };
            if *lag > self.within {
                late.push((*lag, id));
            }
            batch.add(&MailEvent::Erased { id, lag_s: lag.as_secs_f64() });
        }
        if let Some((lag, id)) = late.iter().max() {
            let others = late.len() - 1;
            tracing::error!(%id, lag_s = lag.as_secs(), others, "erased later than erase_within allows");
        }
        batch.write();
    }
}
