//! The names and addresses by which the cluster is known in mail (RFC 5321 §4.5.1, §5.1).

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Mutex;

use crate::sync::lock;

/// Names and addresses.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// Host names.
    pub names: BTreeSet<String>,
    /// Addresses as others see them.
    pub addresses: BTreeSet<IpAddr>,
}

impl Identity {
    /// True if `name` is one of the names.
    pub fn has_name(&self, name: &str) -> bool {
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }
}

/// What this node's file says, and what the members last reported. A silent member is remembered.
#[derive(Debug, Default)]
pub struct OwnHosts {
    local: Mutex<Identity>,
    members: Mutex<BTreeMap<u64, Identity>>,
    other_clusters: Mutex<Identity>,
}

impl OwnHosts {
    /// Replaces what this node's file says.
    pub fn set_local(&self, identity: Identity) {
        *lock(&self.local) = identity;
    }

    /// Notes each member's report, if it gave one, and forgets former members.
    pub fn set_members(&self, reported: impl Iterator<Item = (u64, Option<Identity>)>) {
        let mut members = lock(&self.members);
        let mut before = std::mem::take(&mut *members);
        members.extend(reported.filter_map(|(id, now)| Some((id, now.or_else(|| before.remove(&id))?))));
    }

    /// Returns each member's last report.
    pub fn members(&self) -> BTreeMap<u64, Identity> {
        lock(&self.members).clone()
    }

    /// Replaces the names and addresses of the fleet's other clusters.
    pub fn set_other_clusters(&self, identity: Identity) {
        *lock(&self.other_clusters) = identity;
    }

    /// Returns the names and addresses of the fleet's other clusters.
    pub fn other_clusters(&self) -> Identity {
        lock(&self.other_clusters).clone()
    }

    /// Returns all names and addresses.
    pub fn all(&self) -> Identity {
        let mut all = lock(&self.local).clone();
        for member in lock(&self.members).values().chain([&self.other_clusters()]) {
            all.names.extend(member.names.iter().cloned());
            all.addresses.extend(&member.addresses);
        }
        all
    }

    /// True if a node of this cluster, or of another in its fleet, has `address`.
    pub fn has_address(&self, address: IpAddr) -> bool {
        let has = |identity: &Identity| identity.addresses.contains(&address.to_canonical());
        let is_member = lock(&self.members).values().any(has);
        is_member || has(&lock(&self.other_clusters))
    }

    /// True if the domain of a mailbox is one of the names, or a literal of one of the addresses.
    pub fn has_domain(&self, domain: &str) -> bool {
        let literal = domain.trim_matches(['[', ']']).to_ascii_lowercase();
        match literal.trim_start_matches("ipv6:").parse::<IpAddr>() {
            Ok(address) => {
                self.all().addresses.contains(&address)
                    || is_local(SocketAddr::new(address, 25))
                    || can_listen(address)
            }
            Err(_) => self.all().has_name(domain),
        }
    }
}

/// Returns the suffix of a cluster's greetings, by which delivery detects a loop under any name.
pub fn cluster_marker(cluster_id: &str) -> String {
    format!("Holdfast {:08x}", crc32fast::hash(cluster_id.as_bytes()))
}

/// Returns the address from which the system would reach `to`; `None` without a route. Sends nothing.
pub fn source_for(to: SocketAddr) -> Option<IpAddr> {
    let address = to.ip().to_canonical();
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((address, to.port())).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// True if `to` is an address of this machine.
pub fn is_local(to: SocketAddr) -> bool {
    source_for(to) == Some(to.ip().to_canonical())
}

/// True if a listener can have `address`. Unlike [`is_local`], that includes an interface's further addresses.
fn can_listen(address: IpAddr) -> bool {
    let binds = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    // With `ip_nonlocal_bind`, even an address that nobody has can be bound.
    let nobodys: IpAddr =
        if address.is_ipv4() { [240, 0, 0, 1].into() } else { [0x100, 0, 0, 0, 0, 0, 0, 1].into() };
    !address.is_unspecified() && !address.is_multicast() && binds(address) && !binds(nobodys)
}
