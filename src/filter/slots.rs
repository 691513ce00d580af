//! The bound on scans that run at once, so that neither one client nor one domain has them all.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use holdfast_base::sync::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Most scans of a node.
const SCANS_MAX: usize = 32;
/// Most scans for one client network, and for one domain.
const PARTY_SCANS_MAX: usize = 8;

/// The slots. Waiting scans are served in order, and the sessions bound their number.
pub(super) struct Slots {
    all: Arc<Semaphore>,
    parties: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl Default for Slots {
    fn default() -> Slots {
        Slots { all: Arc::new(Semaphore::new(SCANS_MAX)), parties: Mutex::default() }
    }
}

impl Slots {
    fn of_party(&self, name: &str) -> Arc<Semaphore> {
        let mut parties = lock(&self.parties);
        parties.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let new = Arc::new(Semaphore::new(PARTY_SCANS_MAX));
            parties.retain(|_, party| party.strong_count() > 0);
            parties.insert(name.into(), Arc::downgrade(&new));
            new
        })
    }

    /// Waits for a slot. The domain comes first, so mail that waits for a flooded one blocks no network.
    pub(super) async fn take(&self, domain: &str, network: Option<&str>) -> Vec<OwnedSemaphorePermit> {
        let mut permits = Vec::new();
        let bounds =
            [Some(self.of_party(domain)), network.map(|it| self.of_party(it)), Some(self.all.clone())];
        for bound in bounds.into_iter().flatten() {
            permits.extend(bound.acquire_owned().await);
        }
        permits
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_flood_leaves_slots_for_others() {
        let slots = Slots::default();
        let take = |domain: usize, network: usize| {
            slots.take(&format!("d{domain}"), Some(&format!("n{network}"))).now_or_never()
        };
        let one_domain = Vec::from_iter((100..200).filter_map(|network| take(0, network)));
        let one_network = Vec::from_iter((100..200).filter_map(|domain| take(domain, 0)));
        let others = Vec::from_iter((1..100).filter_map(|n| take(n, n)));
        assert_eq!([one_domain, one_network, others].map(|taken| taken.len()), [8, 8, 16]);
        assert!(take(0, 0).is_some() && lock(&slots.parties).len() <= 2);
    }
}
