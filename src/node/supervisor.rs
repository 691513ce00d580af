//! Tells systemd when this node serves, that it lives, and when it stops (sd_notify(3)).
//!
//! Without `NOTIFY_SOCKET` nothing is sent. The result of a reload goes to a file, for the unit's
//! `ExecReload`.
//!
//! A node is ready once it has read its log, contacted its peers, erased the mail that left the
//! queue while it was down, opened its SMTP ports and logged `serving`. The unit's watchdog
//! restarts a node that hangs for two minutes.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_base::tls::pem_file;
use holdfast_core::queue::Queue;
use sd_notify::NotifyState;

/// Signs of life within one timeout of the watchdog.
const BEATS_PER_TIMEOUT: u32 = 4;

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "the service manager cannot be notified");
    }
}

/// Reports a start, and sends signs of life for as long as tasks run and the queue can be locked.
pub(super) async fn watch(queue: Arc<Mutex<Queue>>) {
    notify(&[NotifyState::Status("reading its log and waiting for its peers")]);
    let Some(timeout) = sd_notify::watchdog_enabled() else { return };
    // A drill's crash keeps the process id, and with it the longer timeout.
    excuse(Duration::ZERO);
    loop {
        let queue = queue.clone();
        drop(tokio::task::spawn_blocking(move || drop(lock(&queue))).await);
        notify(&[NotifyState::Watchdog]);
        tokio::time::sleep(timeout / BEATS_PER_TIMEOUT).await;
    }
}

/// Lengthens the watchdog's timeout by the `silence` of a drill's fault. Zero restores it.
pub(super) fn excuse(silence: Duration) {
    if let Some(timeout) = sd_notify::watchdog_enabled() {
        notify(&[NotifyState::WatchdogUsec((timeout + silence).as_micros().try_into().unwrap_or(u32::MAX))]);
    }
}

/// Reports that all ports are open.
pub(super) fn serving() {
    reloaded(std::iter::empty());
    notify(&[NotifyState::Ready, NotifyState::Status("serving")]);
}

/// Writes a line that tells this reload from the last, and then a line for each failure.
pub(super) fn reloaded<'a>(failures: impl Iterator<Item = &'a String>) {
    let Some(dir) = std::env::var_os("RUNTIME_DIRECTORY") else { return };
    let text = failures.fold(format!("{}\n", clock::random()), |text, failure| text + failure + "\n");
    if let Err(error) = pem_file::replace(&Path::new(&dir).join("reload-result"), &text, 0o600) {
        tracing::warn!("`systemctl reload` cannot learn its result: {error:#}");
    }
}

/// Reports that the process is about to end.
pub(super) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("finishing open transactions")]);
}
