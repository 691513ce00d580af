//! Limits on concurrent sessions, over all listeners of a node.
//!
//! Each connection holds a permit for the node's total and a slot for its client's address.
//!
//! | share of sessions in use | untrusted clients |
//! | --- | --- |
//! | up to 3/4 | each network gets the per-client limit |
//! | up to 7/8 | a network gets no more than it leaves to others |
//! | more | none are admitted |

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use holdfast_base::sync::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::rate_limiter::{NetworkScope, network, scopes};

/// Counts of concurrent sessions, in total and per client.
pub struct SessionLimits {
    total: Arc<Semaphore>,
    max: usize,
    per_client: usize,
    clients: Mutex<BTreeMap<NetworkScope, usize>>,
    numbers: AtomicU64,
}

impl SessionLimits {
    /// Allows `total` sessions on the node and `per_client` from one address or network.
    pub fn new(total: usize, per_client: usize) -> SessionLimits {
        SessionLimits {
            total: Arc::new(Semaphore::new(total)),
            max: total,
            per_client,
            clients: Mutex::default(),
            numbers: AtomicU64::new(1),
        }
    }

    /// Returns the number of open sessions.
    pub fn sessions(&self) -> usize {
        self.max - self.total.available_permits()
    }

    /// Returns the most sessions of the node.
    pub fn max(&self) -> usize {
        self.max
    }

    /// True if three quarters of the sessions are in use.
    pub(crate) fn is_crowded(&self) -> bool {
        self.sessions() >= self.max - self.max / 4
    }

    /// True if all sessions are in use.
    pub(crate) fn are_exhausted(&self) -> bool {
        self.total.available_permits() == 0
    }

    /// Returns the number that identifies the next connection in the mail log.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Counts a connection against the node's total; `None` if that is reached.
    pub fn acquire_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.total.clone().try_acquire_owned().ok()
    }

    /// Counts a session against its client's limit; `None` if that is reached.
    pub fn acquire_slot(self: &Arc<Self>, client: IpAddr, class: ClientClass) -> Option<SessionSlot> {
        let (counted, share) = match class {
            ClientClass::Untrusted if !self.have_room_for_untrusted() => return None,
            ClientClass::Untrusted => (Some(network(client)), self.untrusted_share()),
            ClientClass::Trusted => (Some(client), usize::MAX),
            ClientClass::XclientProxy => (None, usize::MAX),
        };
        let has_room = counted.is_none_or(|counted| self.enter(counted, share));
        has_room.then(|| SessionSlot { limits: self.clone(), counted })
    }

    /// True if untrusted clients are admitted. The last eighth is reserved for the others.
    fn have_room_for_untrusted(&self) -> bool {
        self.sessions() <= self.max - self.max / 8
    }

    /// Returns the most sessions that an untrusted network may hold and still get another.
    fn untrusted_share(&self) -> usize {
        let sessions = self.sessions();
        let most = self.max - self.max / 4;
        if sessions > most { (self.max - self.max / 8 + 1).saturating_sub(sessions) } else { usize::MAX }
    }

    /// Counts a session of `address`, unless it is at its limit or holds more than `share`.
    fn enter(&self, address: IpAddr, share: usize) -> bool {
        let mut clients = lock(&self.clients);
        let has_room = |(scope, times): (NetworkScope, u32)| {
            let count = clients.get(&scope).copied().unwrap_or(0);
            count < self.per_client.saturating_mul(times as usize) && count <= share
        };
        if !scopes(address).all(has_room) {
            return false;
        }
        scopes(address).for_each(|(scope, _)| *clients.entry(scope).or_default() += 1);
        true
    }

    fn leave(&self, address: IpAddr) {
        let mut clients = lock(&self.clients);
        for (scope, _) in scopes(address) {
            if let Some(count) = clients.get_mut(&scope) {
                *count -= 1;
                if *count == 0 {
                    clients.remove(&scope);
                }
            }
        }
    }
}

/// The way a client's sessions are counted.
#[derive(Clone, Copy)]
pub enum ClientClass {
    /// By network, within the share for untrusted clients.
    Untrusted,
    /// By address.
    Trusted,
    /// Only in the node's total, because its sessions belong to many clients.
    XclientProxy,
}

/// One session in its client's count, until dropped.
pub struct SessionSlot {
    limits: Arc<SessionLimits>,
    /// The address or network that is charged; `None` for an XCLIENT proxy.
    counted: Option<IpAddr>,
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        self.counted.iter().for_each(|address| self.limits.leave(*address));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P8: a site with a thousand networks does not get a thousand times the sessions.
    #[test]
    fn p8_a_site_has_a_few_times_the_sessions_of_a_network() {
        let limits = SessionLimits::new(1000, 10);
        let network = |n: u16| IpAddr::from([0x2001, 0xdb8, 1, n, 0, 0, 0, 0]);
        let entered =
            (0..100).flat_map(|n| (0..10).map(move |_| n)).filter(|n| limits.enter(network(*n), usize::MAX));
        let entered: Vec<u16> = entered.collect();
        assert_eq!(entered.len(), 40);
        assert!(limits.enter([0x2001, 0xdb8, 2, 0, 0, 0, 0, 0].into(), usize::MAX), "another site");
        assert!(limits.enter([192, 0, 2, 1].into(), 0));
        limits.leave(network(0));
        assert!(limits.enter(network(9), usize::MAX) && !limits.enter(network(9), usize::MAX));
    }

    /// P8: a few addresses with all the sessions that each may have leave some to others.
    #[test]
    fn p8_few_networks_leave_places_to_others() {
        let limits = SessionLimits::new(400, 100);
        let mut places = Vec::new();
        let mut come = |n: u8| {
            let place = limits.total.clone().try_acquire_owned().unwrap();
            let address = [192, 0, 2, n].into();
            let is_let_in =
                limits.have_room_for_untrusted() && limits.enter(address, limits.untrusted_share());
            places.extend(is_let_in.then_some(place));
            is_let_in
        };
        let counts = [1, 2, 3, 4, 5].map(|n| (0..200).filter(|_| come(n)).count());
        assert!(counts[..2] == [100; 2] && (10..30).contains(&counts[3]), "{counts:?}");
        assert!(come(6), "{counts:?}");
    }
}
