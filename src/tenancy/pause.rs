//! Pure. A customer's pause of delivery to its domain, for planned work.
//!
//! The pause itself is in the table of pauses, like an operator's. This record gives it an end,
//! because paused mail never expires. A pause whose record is gone or over is resumed.

use holdfast_core::queue::Queue;
use serde::{Deserialize, Serialize};

use super::error::ServiceResult;
use super::kind::Kind;
use super::record::Key;
use super::timestamp::Timestamp;
use super::transaction::Transaction;
use super::view::View;

/// The author of such pauses in the table. No operator's name has a blank.
pub const BY_CUSTOMER: &str = "the customer";
/// Longest pause.
pub const HOURS_MAX: u32 = 72;
/// Time for which the end is remembered, so that paused mail raises no notice afterwards.
const REMEMBERED_S: u64 = 86_400;

/// The end of a domain's last pause.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PauseEnd {
    until: Timestamp,
}

fn key(domain: &str) -> Key<PauseEnd> {
    Key::new(Kind::Pause, domain)
}

/// Sets the end of a domain's pause.
pub fn set_end(tx: &mut Transaction<'_>, domain: &str, until: Timestamp) -> ServiceResult<()> {
    tx.put_until(&key(domain), &PauseEnd { until }, until.plus(REMEMBERED_S))
}

/// Returns the end of a domain's running or recent pause.
pub fn end(view: &View<'_>, domain: &str) -> ServiceResult<Option<Timestamp>> {
    Ok(view.peek(&key(domain))?.map(|it| it.until))
}

/// Ends the pause of a domain that loses its owner.
pub(super) fn forget(tx: &mut Transaction<'_>, domain: &str) {
    tx.delete(&key(domain));
}

/// True if its customer has paused `domain`.
pub fn is_running(queue: &Queue, domain: &str) -> bool {
    queue.pauses().running().get(domain).is_some_and(|pause| pause.by == BY_CUSTOMER)
}

/// Lists the domains whose pause has reached its end.
pub fn overdue(view: &View<'_>) -> ServiceResult<Vec<String>> {
    let mut names = Vec::new();
    for name in view.queue().pauses().running().keys().filter(|name| is_running(view.queue(), name)) {
        names.extend(end(view, name)?.is_none_or(|until| until <= view.now()).then(|| name.clone()));
    }
    Ok(names)
}
