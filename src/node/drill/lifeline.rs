//! The dead man's switch: a fault lasts only while beats arrive from the drill's command.
//!
//! The node connects to the drill's sink and sends [`VERB`] with the drill's mailbox. The sink then
//! sends one byte per [`BEAT`]. Healing therefore needs no request, admin port or quorum. A forged
//! beat cannot extend a fault beyond the limit in the authenticated order.
#![expect(clippy::disallowed_methods, reason = "the socket is passed on to another program")]

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The command that turns a connection to the sink into a lifeline.
pub const VERB: &str = "XLIFELINE";
/// Pause between beats.
pub const BEAT: Duration = Duration::from_millis(500);
/// Longest fault, whatever the order says.
pub const FAULT_MAX: Duration = Duration::from_mins(35);
/// Silence that ends a fault.
const SILENCE_MAX: Duration = Duration::from_secs(4);
const GREETING_BYTES_MAX: u64 = 512;

/// The node's end of a lifeline.
pub(super) struct Lifeline(TcpStream);

impl Lifeline {
    /// Connects to a sink and reads its greeting.
    pub(super) async fn connect(sink: SocketAddr) -> io::Result<Lifeline> {
        let open = async {
            let mut stream = TcpStream::connect(sink).await?;
            let mut greeting = String::new();
            BufReader::new((&mut stream).take(GREETING_BYTES_MAX)).read_line(&mut greeting).await?;
            if greeting.starts_with("220 ") {
                Ok(Lifeline(stream))
            } else {
                Err(io::Error::other("no greeting"))
            }
        };
        timeout(SILENCE_MAX, open).await?
    }

    pub(super) async fn request_beats(&mut self, mailbox: &str) -> io::Result<()> {
        self.0.write_all(format!("{VERB} {mailbox}\r\n").as_bytes()).await
    }

    /// Waits for a beat. Returns false on silence or at the end of the connection.
    pub(super) async fn beats(&mut self) -> bool {
        matches!(timeout(SILENCE_MAX, self.0.read(&mut [0; 64])).await, Ok(Ok(1..)))
    }

    /// Returns when the fault must end.
    pub(super) async fn hold(mut self, limit: Duration) {
        let _expired = timeout(limit.min(FAULT_MAX), async { while self.beats().await {} }).await;
    }

    /// Turns the lifeline into a helper's standard input.
    pub(super) fn into_stdin(self) -> io::Result<Stdio> {
        Ok(OwnedFd::from(self.0.into_std()?).into())
    }

    /// Takes the lifeline that this helper inherited.
    pub(super) fn from_stdin() -> io::Result<Lifeline> {
        let stream = std::net::TcpStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        // Fails unless standard input is a socket.
        stream.local_addr()?;
        stream.set_nonblocking(true)?;
        TcpStream::from_std(stream).map(Lifeline)
    }
}
