//! Bounds unauthenticated connections. At the limit a new connection evicts the oldest, so silent
//! clients cannot lock others out.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::sync::lock;

/// The places for them.
#[derive(Clone, Debug)]
pub struct PendingHandshakes {
    max: usize,
    places: Arc<Mutex<VecDeque<Arc<Notify>>>>,
}

/// One of them, until it is known or gone.
#[derive(Debug)]
pub struct HandshakeSlot {
    place: Arc<Notify>,
    of: PendingHandshakes,
}

impl PendingHandshakes {
    /// Room for so many at the same time.
    pub fn new(max: usize) -> PendingHandshakes {
        PendingHandshakes { max, places: Arc::default() }
    }

    fn places(&self) -> MutexGuard<'_, VecDeque<Arc<Notify>>> {
        lock(&self.places)
    }

    /// One more has come.
    pub fn enter(&self) -> HandshakeSlot {
        let place = Arc::new(Notify::new());
        let mut places = self.places();
        if places.len() >= self.max
            && let Some(oldest) = places.pop_front()
        {
            oldest.notify_one();
        }
        places.push_back(place.clone());
        drop(places);
        HandshakeSlot { place, of: self.clone() }
    }
}

impl HandshakeSlot {
    /// Finds out who it is, unless somebody else needs the place before.
    pub async fn complete<T>(self, finding_out: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            found = finding_out => Some(found),
            () = self.place.notified() => None,
        }
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.of.places().retain(|place| !Arc::ptr_eq(place, &self.place));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn who_says_nothing_keeps_nobody_out() {
        let all = PendingHandshakes::new(2);
        let silent: Vec<_> = (0..5).map(|_| tokio::spawn(all.enter().complete(pending::<()>()))).collect();
        for one in silent.into_iter().take(3) {
            assert_eq!(one.await.unwrap(), None);
        }
        assert_eq!(all.enter().complete(ready(7)).await, Some(7));
        assert_eq!(all.places().len(), 1, "who is known needs no place");
    }
}
