//! A leader's probes: in each interval it speaks to every public address, up to the reply to MAIL.
//!
//! The sender is `<>`. With several cells, a leader probes only the addresses of its own cell.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_base::background::{BackgroundJob, Topic};
use holdfast_base::cause::plain;
use holdfast_cluster::net;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetTable};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use super::availability::INTERVAL_S;
use crate::operations::context::Operations;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time for one probe. It ends before the next interval does.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Most bytes that a probe reads.
const REPLY_BYTES_MAX: u64 = 8 << 10;
/// Most characters of a refusal that are passed on.
const REFUSAL_CHARS_MAX: usize = 120;

impl Operations {
    /// Probes once in each interval while this node leads and steers.
    pub(super) async fn run_probes(self: Arc<Self>, job: BackgroundJob) {
        let mut last = None;
        let mut watch = job.watch(&[Topic::Role], POLL_INTERVAL);
        loop {
            watch.rest(self.steering_pause(POLL_INTERVAL)).await;
            let Some((_, table)) = job.leading().and_then(|_| self.steered()) else {
                self.steering.state().probes.clear();
                continue;
            };
            let unix_s = self.steering.state().unix_s();
            if last.replace(unix_s / INTERVAL_S) != Some(unix_s / INTERVAL_S) {
                self.probe_all(&table, unix_s).await;
            }
        }
    }

    async fn probe_all(&self, table: &FleetTable, unix_s: u64) {
        let helo = self.delivery.config().settings.hostname.clone();
        let mut targets = Vec::new();
        {
            let mut state = self.steering.state();
            let is_open = |number: ClusterNumber| table.roster.standing(number).state == ClusterState::Open;
            for (number, cluster) in
                state.kept.listing.clusters.iter().filter(|(number, _)| is_open(**number))
            {
                let addresses = cluster.nodes.values().flat_map(|node| &node.identity.addresses);
                targets.extend(addresses.map(|address| (*number, *address)));
            }
            targets.sort();
            targets.dedup();
            targets.retain(|(number, _)| state.outlook.counts(table.own, *number));
            state.probes.retain(|address, _| targets.iter().any(|(_, it)| it == address));
        }
        let helo = &helo;
        let probes = targets.into_iter().map(|(_, address)| async move {
            let result = tokio::time::timeout(TIMEOUT, probe(address, helo)).await;
            let failure = result.unwrap_or_else(|_| Err("no answer in time".into())).err();
            let mut state = self.steering.state();
            if failure.is_none()
                && !state.outlook.defers_mail(address)
                && state.kept.listing.addresses().contains(&address.ip())
            {
                state.kept.record.mark(unix_s);
            }
            let probed = state.probes.entry(address).or_default();
            probed.failures = if failure.is_some() { probed.failures.saturating_add(1) } else { 0 };
            probed.why = failure.unwrap_or_default();
        });
        join_all(probes).await;
    }
}

async fn probe(address: SocketAddr, helo: &str) -> Result<(), String> {
    let stream = net::connect_from(None, address).await.map_err(|why| plain(why.to_string()))?;
    converse(stream, helo).await
}

async fn converse(stream: impl AsyncRead + AsyncWrite + Unpin, helo: &str) -> Result<(), String> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = BufReader::new(reader.take(REPLY_BYTES_MAX));
    let ehlo = format!("EHLO {helo}\r\n");
    for (command, code) in [("", "220"), (&ehlo, "250"), ("MAIL FROM:<>\r\n", "250")] {
        writer.write_all(command.as_bytes()).await.map_err(|why| plain(why.to_string()))?;
        let line = loop {
            let mut line = Vec::new();
            match reader.read_until(b'\n', &mut line).await.map_err(|why| plain(why.to_string()))? {
                0 => return Err("the connection was closed".into()),
                _ if line.get(3) == Some(&b'-') => {}
                _ => break line,
            }
        };
        if !line.starts_with(code.as_bytes()) {
            let printable =
                line.iter().filter(|byte| (b' '..=b'~').contains(byte)).map(|byte| char::from(*byte));
            return Err(format!("it said {}", String::from_iter(printable.take(REFUSAL_CHARS_MAX))));
        }
    }
    // The verdict stands. The reply is awaited so that the server logs an orderly end.
    if writer.write_all(b"QUIT\r\n").await.is_ok() {
        drop(tokio::time::timeout(TIMEOUT / 8, reader.read_until(b'\n', &mut Vec::new())).await);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_250_to_mail_passes() {
        let endless = "220-x\r\n".repeat(5000);
        for (replies, failure) in [
            ("220 a\r\n250-a\r\n250 SIZE\r\n250 Ok\r\n221 Bye\r\n", None),
            ("220 a\r\n250 a\r\n451 4.3.0 \x1b[1mlater\r\n", Some("it said 451 4.3.0 [1mlater")),
            ("421 busy\r\n", Some("it said 421 busy")),
            ("220 a\r\n250 a\r\n", Some("the connection was closed")),
            (&endless, Some("it said 22")),
        ] {
            let stream = tokio::io::join(replies.as_bytes(), tokio::io::sink());
            assert_eq!(converse(stream, "mx.example").await.err().as_deref(), failure);
        }
    }
}
