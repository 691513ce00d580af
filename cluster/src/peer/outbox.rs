//! Collects a connection's outgoing frames, and sends them with vectored writes.
//!
//! Long parts, such as bodies, reach TLS without a copy.

use std::io::{self, IoSlice};
use std::time::Duration;

use bincode::Encode;
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::frame;

/// Length from which sharing a part costs less than copying it.
const SHARED_BYTES_MIN: usize = 1024;

/// Frames that wait to be sent.
#[derive(Default)]
pub(crate) struct Outbox {
    parts: Vec<Bytes>,
    /// Copied bytes that follow `parts`.
    tail: BytesMut,
    /// Total length of `parts`.
    part_bytes: usize,
}

impl Outbox {
    /// Adds a frame of structured `head` and `raw` bytes.
    pub(crate) fn put<T: Encode>(&mut self, id: u64, head: &T, raw: Vec<Bytes>) {
        frame::put_head(&mut self.tail, id, head, raw.iter().map(Bytes::len).sum());
        for part in raw {
            if part.len() < SHARED_BYTES_MIN {
                self.tail.extend_from_slice(&part);
            } else {
                self.part_bytes += self.tail.len() + part.len();
                self.parts.extend([self.tail.split().freeze(), part]);
            }
        }
    }

    /// Counts the bytes that wait.
    pub(crate) fn bytes(&self) -> usize {
        self.part_bytes + self.tail.len()
    }

    /// Sends all frames. An error, or cancelling this call, leaves the connection unusable.
    pub(crate) async fn send(
        &mut self,
        writer: &mut (impl AsyncWrite + Unpin),
        time_limit: Duration,
    ) -> Result<(), String> {
        let written = timeout(time_limit, self.write(writer)).await;
        written.map_err(|_| "sending made no progress")?.map_err(|e| e.to_string())
    }

    async fn write(&mut self, writer: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let parts = self.parts.iter().map(|part| &part[..]).chain([&self.tail[..]]);
        let mut slices = Vec::from_iter(parts.filter(|part| !part.is_empty()).map(IoSlice::new));
        let mut left = &mut slices[..];
        while !left.is_empty() {
            match writer.write_vectored(left).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut left, written),
            }
        }
        self.parts.clear();
        self.tail.clear();
        self.part_bytes = 0;
        writer.flush().await
    }
}

#[cfg(test)]
mod tests {
    use super::super::client::FrameReader;
    use super::*;

    /// The pipe takes `room` bytes at a time, so writes end at any place within a part.
    #[tokio::test]
    async fn frames_arrive_whole_and_in_order_after_partial_writes() {
        let lengths = [0, 5, SHARED_BYTES_MIN, SHARED_BYTES_MIN - 1, 5000, 5000, 0, 1];
        let parts = Vec::from_iter((1..).zip(lengths).map(|(fill, bytes)| Bytes::from(vec![fill; bytes])));
        for room in [1, 7, SHARED_BYTES_MIN, 1 << 20] {
            let (mut writer, reader) = tokio::io::duplex(room);
            let mut outbox = Outbox::default();
            let mut reader = FrameReader::new(reader);
            for _round in 0..2 {
                (0..=parts.len()).for_each(|n| outbox.put(n as u64, &"head", parts[..n].to_vec()));
                let receive = async {
                    for n in 0..=parts.len() {
                        let frame = reader.next().await.unwrap();
                        assert_eq!((frame.id, frame.head("head")), (n as u64, Ok("head".to_string())));
                        assert_eq!(frame.raw, parts[..n].concat());
                    }
                };
                tokio::join!(outbox.write(&mut writer), receive).0.unwrap();
                assert_eq!(outbox.bytes(), 0);
            }
        }
    }

    #[tokio::test]
    async fn a_peer_that_reads_nothing_ends_the_send() {
        let (mut writer, _reader) = tokio::io::duplex(1);
        let mut outbox = Outbox::default();
        outbox.put(0, &"head", Vec::new());
        let sent = outbox.send(&mut writer, Duration::from_millis(1)).await;
        assert_eq!(sent, Err("sending made no progress".into()));
    }
}
