//! A machine of the service, with the addresses that DNS and the firewall need.

use std::collections::BTreeSet;
use std::net::{IpAddr, ToSocketAddrs};

use anyhow::ensure;

pub(super) struct Machine {
    /// Its name in DNS and in the inventory.
    pub(super) name: String,
    /// The name or address at which the other machines reach it.
    pub(super) host: String,
    pub(super) is_node: bool,
    /// The addresses at which the world sees it.
    pub(super) public: Vec<IpAddr>,
    /// Those, and the addresses of `host`.
    pub(super) addresses: BTreeSet<IpAddr>,
}

impl Machine {
    /// Without `public` addresses, it takes those of `host`.
    pub(super) fn new(name: String, host: &str, public: &[IpAddr], is_node: bool) -> anyhow::Result<Machine> {
        // The resolver would read `192.0.2` as 192.0.0.2.
        let is_numeric = host.bytes().all(|it| it.is_ascii_digit() || it == b'.');
        ensure!(!is_numeric || host.parse::<IpAddr>().is_ok(), "`{host}` is no IP address; check its digits");
        let found = (host, 0).to_socket_addrs().into_iter().flatten();
        let mut addresses = BTreeSet::from_iter(found.map(|address| address.ip()));
        let public =
            if public.is_empty() { Vec::from_iter(addresses.iter().copied()) } else { public.into() };
        ensure!(
            !public.is_empty(),
            "{host} has no address yet; add `,public=ADDRESS` to its option, or holdfast_public in an inventory"
        );
        addresses.extend(&public);
        Ok(Machine { name, host: host.into(), is_node, public, addresses })
    }
}
