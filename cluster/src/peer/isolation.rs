//! The switches with which a drill, or a leader that resigns, cuts a node off from its peers.
//!
//! A cut connection discards all bytes in both directions, so the peer sees silence and no reset.
//! A connection that lost bytes fails when it is next used after the isolation.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};

use crate::net::Stream;

/// A switch, shared by all peer connections that a node makes, or by all that it accepts.
#[derive(Clone, Default)]
pub(crate) struct Isolation(Arc<AtomicBool>);

impl Isolation {
    pub(crate) fn set(&self, is_isolated: bool) {
        self.0.store(is_isolated, Ordering::Relaxed);
    }

    pub(crate) fn wrap(&self, stream: Stream) -> PeerStream {
        let stream = BufReader::with_capacity(READ_BYTES, stream);
        PeerStream { stream, isolation: self.clone(), has_lost_bytes: false }
    }
}

/// Bytes of one read from the socket. rustls would ask for 4 KiB at a time.
const READ_BYTES: usize = 128 << 10;

/// A connection to a peer, below TLS.
pub(crate) struct PeerStream {
    stream: BufReader<Stream>,
    isolation: Isolation,
    has_lost_bytes: bool,
}

impl PeerStream {
    /// Returns true if the bytes at hand must be discarded.
    fn discards(&mut self) -> io::Result<bool> {
        let is_isolated = self.isolation.0.load(Ordering::Relaxed);
        if self.has_lost_bytes && !is_isolated {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        self.has_lost_bytes = is_isolated;
        Ok(is_isolated)
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
        if buf.filled().len() > before && this.discards().inspect_err(|_| buf.set_filled(before))? {
            buf.set_filled(before);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.discards()? {
            Poll::Ready(Ok(buf.len()))
        } else {
            Pin::new(&mut self.stream).poll_write(cx, buf)
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.discards()? {
            Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()))
        } else {
            Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
