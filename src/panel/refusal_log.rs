//! Logs refused connections and requests, at a bounded rate.
//!
//! A line shows the path's pattern, because the real path could hold the secret of a link.
//! `omitted=` counts the lines beyond the rate. Each failed login is logged as `panel login refused
//! client=IP`, and each entry of the activity as a line with `panel` and its kind.

use std::net::IpAddr;
use std::sync::Mutex;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_events::maillog::sanitize;
use holdfast_relay::receive::limits::rate_limiter::RateLimiter;

/// Lines a minute about one network. Further ones are only counted.
const LINES_PER_MINUTE: u32 = 120;

/// The rate of each network, and the number of lines left out since the last one.
pub(super) struct RefusalLog {
    began: std::time::Instant,
    state: Mutex<(RateLimiter, u64)>,
}

impl RefusalLog {
    pub(super) fn new() -> RefusalLog {
        RefusalLog { began: clock::now(), state: Mutex::default() }
    }

    /// Logs that `what` was refused. Neither text may hold a real path, which can contain a secret.
    pub(super) fn write(&self, client: IpAddr, what: &str, why: &str) {
        let mut state = lock(&self.state);
        if !state.0.try_charge(client, LINES_PER_MINUTE, clock::now() - self.began) {
            state.1 += 1;
            return;
        }
        let omitted = Some(std::mem::take(&mut state.1)).filter(|count| *count > 0);
        drop(state);
        tracing::info!(omitted, "panel: refused {} from {client}: {}", sanitize(what), sanitize(why));
    }
}
