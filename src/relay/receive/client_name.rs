//! A client's host name, which is looked up while the session goes on.
//!
//! The session waits for the name only when it first writes it: in a log line or in `Received`.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_base::clock;
use holdfast_base::dns::reverse::ReverseName;
use holdfast_events::mail_event::{MailEvent, Peer};
use tokio::task::JoinHandle;

use super::context::ListenerContext;

/// A client's name and address.
pub(crate) struct ClientName {
    address: IpAddr,
    host: Option<Arc<str>>,
    pending: Option<JoinHandle<Option<Arc<str>>>>,
}

impl ClientName {
    /// Wraps a name that needs no lookup.
    pub(crate) fn known(address: IpAddr, host: Option<Arc<str>>) -> ClientName {
        ClientName { address, host, pending: None }
    }

    /// Uses only the cache, so that a flood of rejected connections causes no queries.
    pub(crate) fn cached(context: &ListenerContext, address: IpAddr) -> ClientName {
        ClientName::known(address, context.reverse_dns.as_ref().and_then(|dns| dns.cached(address)))
    }

    /// Starts the lookup for a new connection, and logs `connect from` as soon as it ends.
    pub(crate) fn at_connect(context: &ListenerContext, address: IpAddr, number: u64) -> ClientName {
        let log = context.log.clone();
        let connected_at = clock::wall();
        ClientName::look_up(context, address, move |name| {
            let mut batch = log.batch(number);
            batch.add(&MailEvent::Connected { client: name.peer() });
            batch.happened_at(connected_at);
            batch.write();
        })
    }

    /// Starts a lookup. `on_result` runs before [`ClientName::wait`] returns.
    pub(crate) fn look_up(
        context: &ListenerContext,
        address: IpAddr,
        on_result: impl FnOnce(&ClientName) + Send + 'static,
    ) -> ClientName {
        let finish = move |host| {
            let name = ClientName::known(address, host);
            on_result(&name);
            name
        };
        match context.reverse_dns.as_ref().map_or(ReverseName::Ready(None), |dns| dns.look_up(address)) {
            ReverseName::Ready(host) => finish(host),
            ReverseName::Pending(lookup) => {
                let task = tokio::spawn(async move { finish(lookup.wait().await).host });
                ClientName { address, host: None, pending: Some(task) }
            }
        }
    }

    /// Waits for the lookup, until two seconds after it began. The name does not change afterwards.
    pub(crate) async fn wait(&mut self) {
        if let Some(task) = &mut self.pending {
            self.host = task.await.unwrap_or_default();
            self.pending = None;
        }
    }

    /// Returns the host name, if one is known.
    pub(crate) fn host(&self) -> Option<Arc<str>> {
        self.host.clone()
    }

    /// Returns name and address for the mail log.
    pub(crate) fn peer(&self) -> Peer<'_> {
        Peer::new(self.host.as_deref(), self.address)
    }
}
