//! Keeps this node's words for the search of customers current, and searches them.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_base::sync::lock;
use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::{Page, PageRequest, ServiceError, ServiceResult};

use super::caller::Caller;
use super::context::Service;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Service {
    /// Follows the changes, so that a search has few left to read. Never ends.
    pub(crate) async fn follow_customers(self: Arc<Self>, job: BackgroundJob) {
        loop {
            while !self.update_search() {
                tokio::task::yield_now().await;
            }
            job.rest(POLL_INTERVAL).await;
        }
    }

    /// Takes one step, because Raft waits for the queue. Returns true if it was the last.
    fn update_search(&self) -> bool {
        let mut search = lock(&self.search);
        self.view(|view| search.update(view))
    }
}

impl Caller {
    /// Returns a page of the customers that the caller sees, and that any search in `request` means.
    pub(super) fn find_customers(&self, request: &PageRequest) -> ServiceResult<Page<Customer>> {
        if request.search().is_empty() || !self.principal.is_staff() {
            return self.read(|view| self.principal.customers(view, None, request));
        }
        while !self.service.update_search() {}
        let Page { items, next } = lock(&self.service.search).find(request, self.principal.us_person)?;
        self.read(|view| {
            let all = items.iter().map(|id| self.principal.visible_customer(view, id.as_str()));
            // One may have been removed or restricted just now.
            let items =
                all.filter(|it| !matches!(it, Err(ServiceError::NotFound))).collect::<Result<_, _>>()?;
            Ok(Page { items, next })
        })
    }
}
