//! The rights of a session, which end as soon as a reload withdraws them.
//!
//! A session keeps the settings with which it began. Customers' credentials need nothing here,
//! because each of their messages is checked against the present records.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_base::config::network::Network;
use holdfast_base::reloadable::Reloadable;

use super::context::ListenerContext;

/// A ground on which a client is trusted.
#[derive(PartialEq, Eq)]
pub(crate) enum Right {
    /// This address is in `relay_networks`.
    Relay(IpAddr),
    /// This address is in `xclient_from`.
    Xclient(IpAddr),
    /// This address is in `proxy_from`.
    Proxy(IpAddr),
    /// This key is in `client_keys`.
    Key([u8; 32]),
    /// This user has logged in.
    Login(String),
}

impl Right {
    fn is_withdrawn(&self, then: &ListenerContext, now: &ListenerContext) -> bool {
        let has_left = |address: &IpAddr, then: &[Network], now: &[Network]| {
            then.iter().any(|it| it.contains(*address)) && !now.iter().any(|it| it.contains(*address))
        };
        match self {
            Right::Relay(address) => has_left(address, &then.relay_networks, &now.relay_networks),
            Right::Xclient(address) => has_left(address, &then.xclient_from, &now.xclient_from),
            Right::Proxy(address) => has_left(address, &then.proxy_from, &now.proxy_from),
            Right::Key(key) => !now.client_keys.contains(key),
            Right::Login(name) => {
                let [then, now] =
                    [then, now].map(|it| it.users.as_ref().and_then(|users| users.hash_of(name)));
                then != now
            }
        }
    }
}

/// The grounds that a session may have used.
pub(crate) struct Rights {
    listener: Arc<Reloadable<ListenerContext>>,
    grounds: Vec<Right>,
}

impl Rights {
    /// Begins with a connection from `peer`, which may be a load balancer.
    pub(crate) fn new(listener: Arc<Reloadable<ListenerContext>>, peer: IpAddr) -> Rights {
        Rights { listener, grounds: vec![Right::Proxy(peer)] }
    }

    pub(crate) fn add(&mut self, right: Right) {
        if !self.grounds.contains(&right) {
            self.grounds.push(right);
        }
    }

    /// True if the listener no longer grants one of them, which it did in the session's `context`.
    pub(crate) fn has_lost_any(&self, context: &ListenerContext) -> bool {
        let now = self.listener.get();
        !std::ptr::eq(context, &*now) && self.grounds.iter().any(|it| it.is_withdrawn(context, &now))
    }
}
