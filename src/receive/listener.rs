//! Listening for clients, within bounds: so many sessions in all and from one address; who comes beyond gets 421.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_cluster::net::{Listener, Stream};
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tracing::Instrument;

use super::connection::{ListenerContext, serve, shutting_down_reply, too_many_reply};
use super::limits::admission::AdmissionState;
use super::limits::rate_limiter::{NetworkScope, Throttle, network, scopes};
use super::proxy;
use crate::maillog::{Service, sanitize};
use crate::reloadable::Reloadable;
use crate::smtp::reply::Reply;
use crate::sync::lock;

/// Sessions at the same time.
pub struct SessionLimits {
    total: Arc<Semaphore>,
    max: usize,
    per_client: usize,
    clients: Mutex<BTreeMap<NetworkScope, usize>>,
    numbers: AtomicU64,
}

impl SessionLimits {
    /// Bounds over all listeners of a node.
    pub fn new(total: usize, per_client: usize) -> SessionLimits {
        SessionLimits {
            total: Arc::new(Semaphore::new(total)),
            max: total,
            per_client,
            clients: Mutex::default(),
            numbers: AtomicU64::new(1),
        }
    }

    /// How many sessions there are.
    pub fn sessions(&self) -> usize {
        self.max - self.total.available_permits()
    }

    /// Whether most of them are taken.
    pub(crate) fn is_crowded(&self) -> bool {
        self.sessions() >= self.max - self.max / 4
    }

    /// Whether nobody finds a place any more.
    pub(crate) fn are_exhausted(&self) -> bool {
        self.total.available_permits() == 0
    }

    /// Whether strangers are let in: the last ones are for others.
    fn have_room_for_strangers(&self) -> bool {
        self.sessions() <= self.max - self.max / 8
    }

    /// Once most are taken: how many a network of strangers may have at the most to get one more. It is not to have more than it leaves to others.
    fn untrusted_share(&self) -> usize {
        let (sessions, most) = (self.sessions(), self.max - self.max / 4);
        if sessions > most { (self.max - self.max / 8 + 1).saturating_sub(sessions) } else { usize::MAX }
    }

    /// Counts a session of a client, or of its network, which has no more than `share` yet.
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

/// A client's place among the sessions, until it has gone.
pub(crate) struct SessionSlot {
    limits: Arc<SessionLimits>,
    /// None for a filter: its sessions are those of many.
    counted: Option<IpAddr>,
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        self.counted.iter().for_each(|address| self.limits.leave(*address));
    }
}

/// Gives a client a place, if there is one for it.
pub(crate) fn acquire_slot(shared: &ListenerContext, client: IpAddr, is_named: bool) -> Option<SessionSlot> {
    let limits = &shared.limits;
    let is_stranger = shared.is_untrusted(client, is_named);
    if is_stranger && !limits.have_room_for_strangers() {
        return None;
    }
    // Strangers count by their networks.
    let counted = if is_stranger { network(client) } else { client };
    let counted = Some(counted).filter(|_| !(is_named && shared.is_filter(client)));
    let share = if is_stranger { limits.untrusted_share() } else { usize::MAX };
    let has_room = counted.is_none_or(|counted| limits.enter(counted, share));
    has_room.then(|| SessionSlot { limits: limits.clone(), counted })
}

/// Has a client wait whose network connects too often; whether it may go on then.
pub(crate) async fn pass_connect_rate(shared: &ListenerContext, client: IpAddr, is_named: bool) -> bool {
    match shared.paces.on_connect(shared.rate_limit_key(client, is_named)) {
        Throttle::Free => true,
        Throttle::Slow(pause) => {
            tokio::time::sleep(pause).await;
            true
        }
        Throttle::Reject => false,
    }
}

/// Opens a listener.
///
/// # Errors
/// The system's answer, with the setting that names the address.
pub async fn bind(address: SocketAddr) -> Result<Listener, String> {
    Listener::bind(&address.to_string()).await.map_err(|e| {
        let hint = match address.ip().is_unspecified() {
            true => "is another process listening there? [::] takes IPv4 as well",
            false => "is another process listening there?",
        };
        format!("[smtp] listener {address}: {e}; {hint}")
    })
}

/// Serves clients until the node goes down.
pub async fn run(listener: Listener, shared: Arc<Reloadable<ListenerContext>>) {
    let mut entry = shared.get().entry.clone();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = entry.wait_for(|entry| *entry == AdmissionState::Stopped) => return,
        };
        let (mut stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(e) => {
                tracing::warn!(error = %e, "accepting a client");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let shared = shared.get();
        let limits = shared.limits.clone();
        let number = limits.numbers.fetch_add(1, Ordering::Relaxed);
        let permit = limits.total.clone().try_acquire_owned();
        tokio::spawn(async move {
            // Also if there is no room: the system takes back what is said to whom nobody has listened to.
            let client = match shared.proxy_from.iter().any(|network| network.contains(peer.ip())) {
                false => Ok(Some(peer)),
                true => proxy::read(&mut stream).await,
            };
            let is_named = matches!(client, Ok(Some(_)));
            let client = client.map(|client| client.unwrap_or(peer));
            let address = client.as_ref().map_or(peer.ip(), SocketAddr::ip);
            let Ok(permit) = permit else {
                let client = client.unwrap_or(peer);
                return reject_connection(
                    &shared,
                    stream,
                    client,
                    number,
                    &too_many_reply(&shared, "connections"),
                )
                .await;
            };
            let seat = acquire_slot(&shared, address, is_named);
            match (client, seat) {
                (Ok(client), Some(_seat)) => {
                    let span = tracing::info_span!("session", number, %client);
                    if !shared.entry.borrow().admits_clients() {
                        reject_connection(&shared, stream, client, number, &shutting_down_reply(&shared))
                            .await;
                    } else if pass_connect_rate(&shared, client.ip(), is_named).await {
                        serve(shared, stream, client, is_named, number).instrument(span).await;
                    } else {
                        reject_connection(
                            &shared,
                            stream,
                            client,
                            number,
                            &too_many_reply(&shared, "connections"),
                        )
                        .await;
                    }
                }
                (Ok(client), None) => {
                    reject_connection(
                        &shared,
                        stream,
                        client,
                        number,
                        &too_many_reply(&shared, "connections"),
                    )
                    .await
                }
                (Err(why), _) => {
                    let line =
                        format!("NOQUEUE: reject: CONNECT from unknown[{}]: {}", peer.ip(), sanitize(&why));
                    shared.log.line(number, Service::Smtpd, line);
                }
            }
            drop(permit);
        });
    }
}

/// Greets a client with a refusal.
async fn reject_connection(
    shared: &ListenerContext,
    mut stream: Stream,
    client: SocketAddr,
    number: u64,
    said: &Reply,
) {
    let line =
        format!("NOQUEUE: reject: CONNECT from unknown[{}]: {} {}", client.ip(), said.code(), said.text());
    shared.log.line(number, Service::Smtpd, line);
    if shared.implicit_tls {
        return; // it hears nothing before its handshake, which costs more than it is worth
    }
    let mut text = String::new();
    said.write(&mut text);
    drop(tokio::time::timeout(Duration::from_secs(5), stream.write_all(text.as_bytes())).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P8: whoever has a thousand networks has not a thousand times the sessions.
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
                limits.have_room_for_strangers() && limits.enter(address, limits.untrusted_share());
            places.extend(is_let_in.then_some(place));
            is_let_in
        };
        let counts = [1, 2, 3, 4, 5].map(|n| (0..200).filter(|_| come(n)).count());
        assert!(counts[..2] == [100; 2] && (10..30).contains(&counts[3]), "{counts:?}");
        assert!(come(6), "{counts:?}");
    }
}
