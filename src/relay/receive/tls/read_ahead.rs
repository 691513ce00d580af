//! Reads up to a whole TLS record from a socket at once. rustls would ask for 4 KiB at a time.
//!
//! The buffer exists only while it holds bytes, so an idle client takes no memory for it.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The longest record of TLS 1.3, with its header (RFC 8446 §5.2).
const READ_BYTES: usize = 5 + (1 << 14) + 256;

/// A stream below TLS.
pub(crate) struct ReadAhead<S> {
    stream: S,
    ahead: Vec<u8>,
    /// Bytes of `ahead` that were passed on.
    used: usize,
}

impl<S> ReadAhead<S> {
    pub(crate) fn new(stream: S) -> ReadAhead<S> {
        ReadAhead { stream, ahead: Vec::new(), used: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let ReadAhead { stream, ahead, used } = self.get_mut();
        if ahead.is_empty() {
            let mut read = Vec::with_capacity(READ_BYTES);
            ready!(pin!(stream.read_buf(&mut read)).poll(cx))?;
            *ahead = read;
        }
        let end = ahead.len().min(*used + buf.remaining());
        buf.put_slice(&ahead[*used..end]);
        *used = end;
        if end == ahead.len() {
            *ahead = Vec::new();
            *used = 0;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// The pipe takes `room` bytes at a time, and the reader asks for `step`.
    #[tokio::test]
    async fn all_bytes_arrive_in_order_and_no_buffer_remains() {
        let sent = Vec::from_iter((0..3 * READ_BYTES).map(|n| (n % 251) as u8));
        for (room, step) in [(7, 4096), (1 << 20, 4096), (1 << 20, 7), (1 << 20, 1 << 20)] {
            let (mut writer, reader) = tokio::io::duplex(room);
            let mut reader = ReadAhead::new(reader);
            let mut part = vec![0; step];
            let mut found = Vec::new();
            let write = async { writer.write_all(&sent).await.and(writer.shutdown().await) };
            let read = async {
                while let count @ 1.. = reader.read(&mut part).await.unwrap() {
                    found.extend_from_slice(&part[..count]);
                }
            };
            tokio::join!(write, read).0.unwrap();
            assert!(found == sent && reader.ahead.capacity() == 0, "{room} {step}");
        }
    }
}
