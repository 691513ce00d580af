//! The steps that the demonstrations of a cluster and of a fleet share.

use std::path::Path;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use holdfast_control::operations::drill::search::{BodySearch, canary};

use super::sender;

/// Time after the last message for the customer to have received everything.
pub(super) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(40);
/// The erasure time of the demonstration's nodes.
pub(super) const ERASE_WITHIN: Duration = Duration::from_secs(5);

/// Prints a line, unless the result is wanted as JSON.
pub(super) fn say(json: bool, text: &str) {
    if !json {
        println!("{text}");
    }
}

/// Runs `work` unless `stop` comes first, which is no error.
pub(super) async fn until_stopped(
    work: LocalBoxFuture<'_, anyhow::Result<()>>,
    mut stop: LocalBoxFuture<'_, ()>,
) -> anyhow::Result<()> {
    let outcome = tokio::select! {
        outcome = work => outcome,
        () = &mut stop => Ok(()),
    };
    // Ctrl-C also reaches the child processes, whose end may be noticed first.
    if outcome.is_err() && tokio::time::timeout(Duration::from_millis(200), stop).await.is_ok() {
        return Ok(());
    }
    outcome
}

/// Counts the bodies whose canary is still readable in any data directory.
pub(super) fn readable_bodies(dir: &Path) -> anyhow::Result<usize> {
    let search =
        BodySearch { canary: &canary(sender::RUN_ID), changed_within: Duration::MAX, decrypt: &|_| None };
    Ok(search.run(&dir.join("data"))?.readable)
}
