//! The destination of a drill's mail, and the command's end of the lifelines.
#![expect(clippy::disallowed_methods, reason = "listeners bind")]

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use holdfast_control::operations::drill::search::MESSAGE_BYTES_MAX;
use holdfast_core::queue::drill_domain;
use tokio::net::{TcpListener, UdpSocket, lookup_host};
use tokio::sync::{Mutex, mpsc, watch};

use super::history::{Received, Record};
use super::timeline::Timeline;
use crate::testmail::mail;
use crate::testmail::smtp_client::Connection;
use crate::testmail::smtp_server::{self, Inbox};

/// Connections served at once; further ones are closed.
const CONNECTIONS_MAX: usize = 512;
/// Nodes that one step can take out.
const LIFELINES_MAX: usize = 16;
const LIFELINE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SinkMode {
    Up,
    /// Withholds the greeting, so that mail stays queued without a failed attempt.
    Paused,
    /// Greets, as lifelines need, but withholds the reply to MAIL.
    Stalled,
    /// Answers 421.
    Down,
}

pub(super) struct Sink {
    /// The address at which the nodes reach the sink.
    pub(super) address: SocketAddr,
    /// Number of 421 replies.
    pub(super) refusals: AtomicU64,
    id: String,
    mailbox: String,
    mode: watch::Sender<SinkMode>,
    lifelines: Mutex<mpsc::Receiver<Connection>>,
    timeline: Arc<Timeline>,
}

impl Sink {
    /// Listens at `address`. An unspecified IP stands for the one that leads to the address `node`.
    pub(super) async fn start(
        mut address: SocketAddr,
        node: &str,
        secret: &str,
        timeline: Arc<Timeline>,
    ) -> anyhow::Result<Arc<Sink>> {
        if address.ip().is_unspecified() {
            address.set_ip(
                own_ip_towards(node).await.with_context(|| format!("no route to {node}: use --sink"))?,
            );
        }
        let listener = TcpListener::bind(address).await.with_context(|| format!("--sink {address}"))?;
        let (found, lifelines) = mpsc::channel(LIFELINES_MAX);
        let sink = Arc::new(Sink {
            address: listener.local_addr()?,
            refusals: AtomicU64::new(0),
            id: drill_domain::id(secret),
            mailbox: drill_domain::mailbox(secret),
            mode: watch::Sender::new(SinkMode::Up),
            lifelines: Mutex::new(lifelines),
            timeline,
        });
        let server = sink.clone();
        let session = move |client| server.clone().serve(client, found.clone());
        tokio::spawn(smtp_server::accept(listener, CONNECTIONS_MAX, session));
        Ok(sink)
    }

    pub(super) fn set_mode(&self, mode: SinkMode) {
        self.mode.send_replace(mode);
    }

    /// Takes the lifeline of the node that has just armed a fault.
    pub(super) async fn lifeline(&self) -> anyhow::Result<Connection> {
        let lifeline = tokio::time::timeout(LIFELINE_TIMEOUT, self.lifelines.lock().await.recv()).await;
        lifeline.ok().flatten().context("the node did not connect its dead man's switch")
    }

    async fn serve(self: Arc<Self>, client: Connection, lifelines: mpsc::Sender<Connection>) {
        drop(self.mode.subscribe().wait_for(|mode| *mode != SinkMode::Paused).await);
        if let Ok(Some(lifeline)) = smtp_server::serve(client, None, &*self).await {
            drop(lifelines.try_send(lifeline));
        }
    }
}

impl Inbox for Sink {
    fn message_bytes_max(&self) -> usize {
        2 * MESSAGE_BYTES_MAX
    }

    fn is_down(&self) -> bool {
        // A message that cannot be recorded must stay queued, or it would look lost.
        let is_down = *self.mode.borrow() == SinkMode::Down || self.timeline.failure.get().is_some();
        self.refusals.fetch_add(u64::from(is_down), Ordering::Relaxed);
        is_down
    }

    fn is_stalled(&self) -> bool {
        *self.mode.borrow() == SinkMode::Stalled
    }

    fn has_mailbox(&self, local: &str) -> bool {
        local == self.mailbox
    }

    fn deliver(&self, _: &[String], message: &[u8]) {
        // Control messages have no number. A message that is damaged beyond recognition is lost.
        if let Some((name, is_intact)) = mail::check(&self.id, message)
            && let Ok(number) = name.parse()
        {
            self.timeline.record(Record::Received(Received {
                number,
                at_ms: self.timeline.now_ms(),
                is_intact,
            }));
        }
    }
}

/// Asks the routing table for this machine's address towards `node`. No packet is sent.
async fn own_ip_towards(node: &str) -> Option<IpAddr> {
    for address in lookup_host(node).await.ok()? {
        let any: IpAddr =
            if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        if let Ok(socket) = UdpSocket::bind((any, 0)).await
            && socket.connect(address).await.is_ok()
        {
            return Some(socket.local_addr().ok()?.ip());
        }
    }
    None
}
