//! Runs the work on a whole list of mailboxes on another thread.

use holdfast_tenancy::{ServiceError, ServiceResult};
use tokio::sync::Semaphore;

/// Bounds the memory and processor time that work on whole lists takes from mail. Others wait.
static LIST_WORK: Semaphore = Semaphore::const_new(2);

pub(super) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> ServiceResult<T> {
    let permit = LIST_WORK.acquire().await.map_err(|_| stopping())?;
    let done = holdfast_cluster::blocking(move || {
        let _permit = permit;
        work()
    });
    done.await.map_err(|_| stopping())
}

pub(super) fn stopping() -> ServiceError {
    ServiceError::Unavailable("This node could not finish the request. Check the list, and try again.".into())
}
