//! Collects the cluster's own addresses, which the guard forbids even if they are public.
//!
//! They are all addresses of this machine, the members' peer, admin and egress addresses, and those
//! of the names in `[panel] mx`.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::dns::Dns;
use holdfast_base::own_hosts::{Identity, is_local};
use holdfast_base::sync::lock;
use holdfast_cluster::Member;
use tokio::time::timeout;

use super::guard::{Blocked, Guard, MAIL_PORTS};

/// Time for the lookup of a member's name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Applies `guard` to a mail server, counting every address of this machine as the cluster's own.
pub fn check(guard: &Guard, to: SocketAddr) -> Result<(), Blocked> {
    guard.check(to)?;
    if is_local(to) { guard.clone().with_own(&[to.ip()]).check(to) } else { Ok(()) }
}

/// Does the same for a server whose port the protocol fixes.
pub fn check_address(guard: &Guard, address: IpAddr) -> Result<(), Blocked> {
    check(guard, SocketAddr::new(address, MAIL_PORTS[0]))
}

/// Adds to `own` the addresses that DNS gives for its names. Behind NAT these are the public ones.
pub(crate) async fn with_published(mut own: Identity, dns: &Dns) -> Identity {
    let lookups: Vec<_> = own.names.iter().map(|name| timeout(LOOKUP_TIMEOUT, dns.published(name))).collect();
    let found = join_all(lookups).await;
    own.addresses.extend(found.into_iter().flatten().flatten().flatten());
    own
}

/// The last known addresses of each member. They outlast a failed lookup or a silent node.
#[derive(Default)]
pub(crate) struct OwnAddresses {
    egress: Mutex<BTreeMap<u64, Vec<IpAddr>>>,
    by_name: Mutex<BTreeMap<String, Vec<IpAddr>>>,
}

impl OwnAddresses {
    /// Remembers the source addresses that member `node` reported.
    pub(crate) fn note_egress(&self, node: u64, addresses: Vec<IpAddr>) {
        lock(&self.egress).insert(node, addresses);
    }

    /// Returns the peer, admin and egress addresses of `members`, and the addresses of `names`.
    pub(crate) async fn of(
        &self,
        members: &BTreeMap<u64, Member>,
        names: &[String],
        dns: &Dns,
    ) -> Vec<IpAddr> {
        let mut names = names.to_vec();
        for address in members.values().flat_map(|member| [&member.address, &member.admin]) {
            names.extend(address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']).to_owned()));
        }
        names.dedup();
        let lookups: Vec<_> = names.iter().map(|name| timeout(LOOKUP_TIMEOUT, dns.addresses(name))).collect();
        let found = join_all(lookups).await;
        let (mut egress, mut by_name) = (lock(&self.egress), lock(&self.by_name));
        egress.retain(|id, _| members.contains_key(id));
        by_name.retain(|name, _| names.contains(name));
        for (name, found) in names.iter().zip(found) {
            if let Ok(Ok(addresses)) = found {
                by_name.insert(name.clone(), addresses);
            }
        }
        egress.values().chain(by_name.values()).flatten().copied().collect()
    }
}
