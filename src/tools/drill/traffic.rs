//! A drill's clients. They send numbered mail to every node at a steady rate.
//!
//! The sender is null, so no DSN about a drill's mail can ever leave the cluster.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_core::queue::drill_domain;
use tokio::sync::watch;

use super::history::{Answer, Record, Sent, Setup};
use super::timeline::Timeline;
use crate::testmail::mail;
use crate::testmail::smtp_client::{Connection, Reply};

/// Messages a second that one client is given, at most.
const RATE_PER_CLIENT: u32 = 5;
/// Pause after a failed attempt, which keeps the nodes' logs short.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);
/// Time for open transactions after the stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The amount of mail to send.
#[derive(Clone, Copy)]
pub struct Load {
    /// Messages a second, over all nodes.
    pub rate: u32,
    pub message_bytes: usize,
}

pub(super) struct Traffic<'a> {
    setup: &'a Setup,
    timeline: &'a Timeline,
    load: Load,
    next_number: Cell<u64>,
    is_stopped: watch::Sender<bool>,
}

/// Sends message `name` to the recipient of the drill with this secret.
pub(super) async fn send(
    connection: &mut Connection,
    secret: &str,
    name: &str,
    size: usize,
) -> io::Result<Reply> {
    let to = format!("{}@{}", drill_domain::mailbox(secret), drill_domain::domain(secret));
    connection.send("", &[to], &mail::compose(&drill_domain::id(secret), name, size)).await
}

impl<'a> Traffic<'a> {
    pub(super) fn new(
        setup: &'a Setup,
        timeline: &'a Timeline,
        load: Load,
        first_number: u64,
    ) -> Traffic<'a> {
        Traffic {
            setup,
            timeline,
            load,
            next_number: Cell::new(first_number),
            is_stopped: watch::Sender::new(false),
        }
    }

    /// Sends until [`Traffic::stop`], and finishes the open transactions.
    pub(super) async fn run(&self) {
        let nodes = self.setup.smtp.len().max(1) as u32;
        let rate = self.load.rate;
        self.timeline.event(&format!("sending {rate} messages a second, spread over {nodes} nodes"));
        let count = nodes * rate.div_ceil(nodes * RATE_PER_CLIENT);
        let step = Duration::from_secs(1) / rate;
        let clients = (0..count).zip(self.setup.smtp.iter().cycle());
        join_all(
            clients.map(|(n, (node, address))| Box::pin(self.client(*node, address, step * n, step * count))),
        )
        .await;
    }

    pub(super) fn stop(&self) {
        self.is_stopped.send_replace(true);
    }

    async fn stopped_for(&self, time: Duration) {
        drop(self.is_stopped.subscribe().wait_for(|is_stopped| *is_stopped).await);
        tokio::time::sleep(time).await;
    }

    async fn client(&self, node: u64, address: &str, offset: Duration, interval: Duration) {
        let mut connection = None;
        let mut due = clock::after(offset);
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(due.into()) => {}
                () = self.stopped_for(Duration::ZERO) => return,
            }
            let number = self.next_number.replace(self.next_number.get() + 1);
            let mut begun_ms = self.timeline.now_ms();
            let attempt = async {
                let mut open = match connection.take() {
                    Some(open) => open,
                    None => {
                        let open = Connection::open(address, true).await?;
                        // A listener's greet pause is no wait that the fault caused.
                        begun_ms = self.timeline.now_ms();
                        open
                    }
                };
                let reply =
                    send(&mut open, &self.setup.secret, &format!("{number:08}"), self.load.message_bytes)
                        .await?;
                if reply.code != 250 {
                    return Ok(Answer::Refused(reply.text));
                }
                connection = Some(open);
                io::Result::Ok(Answer::Accepted)
            };
            let answer = tokio::select! {
                answer = attempt => answer.unwrap_or_else(|error| Answer::Failed(error.to_string())),
                () = self.stopped_for(STOP_TIMEOUT) => Answer::Failed("no reply".into()),
            };
            let earliest =
                if answer == Answer::Accepted { clock::now() } else { clock::after(FAILURE_PAUSE) };
            self.timeline.record(Record::Sent(Sent {
                number,
                node,
                begun_ms,
                ended_ms: self.timeline.now_ms(),
                answer,
            }));
            // Missed turns are skipped, so a recovering cluster gets no burst.
            while due <= earliest {
                due += interval;
            }
        }
    }
}
