//! A plain SMTP server for test mail.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_core::smtp::data::Decoder;
use holdfast_node::drill::lifeline;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::smtp_client::{Connection, IO_TIMEOUT};

const RECIPIENTS_MAX: usize = 100;
const REPLY_BYTES_MAX: usize = 4096;
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const DOWN: &[u8] = b"421 4.3.2 Down for a drill\r\n";

/// The owner of a server.
pub(crate) trait Inbox: Sync {
    /// Size above which a message ends its connection.
    fn message_bytes_max(&self) -> usize;
    /// True while the server refuses connections and new messages.
    fn is_down(&self) -> bool;
    /// True while the server leaves MAIL unanswered, so that mail waits without a failed attempt.
    fn is_stalled(&self) -> bool {
        false
    }
    /// Time that the server takes for each message.
    fn delay(&self) -> Duration {
        Duration::ZERO
    }
    fn has_mailbox(&self, local: &str) -> bool;
    /// Takes a message for these local parts, before the 250.
    fn deliver(&self, mailboxes: &[String], message: &[u8]);
}

/// Runs `session` for each client of `listener`. Clients beyond `connections_max` are closed.
pub(crate) async fn accept<F>(
    listener: TcpListener,
    connections_max: usize,
    session: impl Fn(Connection) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    let slots = Arc::new(Semaphore::new(connections_max));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
            continue;
        };
        if let (Ok(slot), Ok(())) = (slots.clone().try_acquire_owned(), stream.set_nodelay(true)) {
            let session = session(Connection::new(Box::new(stream)));
            tokio::spawn(async move {
                session.await;
                drop(slot);
            });
        }
    }
}

/// Serves one client. Returns the connection if the client asks for a lifeline.
pub(crate) async fn serve(
    mut client: Connection,
    tls: Option<&TlsAcceptor>,
    inbox: &dyn Inbox,
) -> io::Result<Option<Connection>> {
    if inbox.is_down() {
        return client.write(DOWN).await.map(|()| None);
    }
    client.write(b"220 sink.holdfast.invalid\r\n").await?;
    let mut mailboxes = Vec::new();
    let mut replies = Vec::new();
    loop {
        let line = client.read_line().await?;
        let (verb, argument) = line.split_once(' ').unwrap_or((&line, ""));
        if !replies.is_empty() && !["MAIL", "RCPT", "DATA"].contains(&verb) {
            client.write(&std::mem::take(&mut replies)).await?;
        }
        while verb == "MAIL" && inbox.is_stalled() {
            client.write(&std::mem::take(&mut replies)).await?;
            tokio::time::sleep(STALL_CHECK_INTERVAL).await;
        }
        let reply: &[u8] = match (verb.to_ascii_uppercase().as_str(), tls) {
            ("EHLO", None) => b"250-sink.holdfast.invalid\r\n250 PIPELINING\r\n",
            ("EHLO", Some(_)) => b"250-sink.holdfast.invalid\r\n250-STARTTLS\r\n250 PIPELINING\r\n",
            ("STARTTLS", Some(tls)) => {
                client.write(b"220 Go ahead\r\n").await?;
                // The reader stays below TLS, because rustls would ask the socket for 4 KiB at a time.
                let handshake = Box::pin(tls.accept(client.0));
                client = Connection::new(Box::new(timeout(IO_TIMEOUT, handshake).await??));
                continue;
            }
            ("MAIL", _) if inbox.is_down() => break replies.extend(DOWN),
            ("MAIL" | "RSET", _) => {
                mailboxes.clear();
                b"250 Ok\r\n"
            }
            ("RCPT", _) => match argument.split(['<', '@']).nth(1) {
                Some(local) if inbox.has_mailbox(local) && mailboxes.len() < RECIPIENTS_MAX => {
                    mailboxes.push(local.to_owned());
                    b"250 Ok\r\n"
                }
                _ => break replies.extend(b"550 5.1.1 No such mailbox\r\n"),
            },
            ("DATA", _) if !mailboxes.is_empty() => {
                replies.extend(b"354 Go ahead\r\n");
                client.write(&std::mem::take(&mut replies)).await?;
                let message =
                    timeout(IO_TIMEOUT, read_data(&mut client, inbox.message_bytes_max())).await??;
                if !inbox.delay().is_zero() {
                    tokio::time::sleep(inbox.delay()).await;
                }
                inbox.deliver(&std::mem::take(&mut mailboxes), &message);
                b"250 2.0.0 Ok\r\n"
            }
            ("NOOP", _) => b"250 Ok\r\n",
            (lifeline::VERB, _) if inbox.has_mailbox(argument) => return Ok(Some(client)),
            ("QUIT", _) => break replies.extend(b"221 Bye\r\n"),
            _ => break replies.extend(b"421 4.5.1 Unexpected command\r\n"),
        };
        replies.extend(reply);
        // Pipelined commands get their replies in one write.
        if !client.0.buffer().contains(&b'\n') || replies.len() > REPLY_BYTES_MAX {
            client.write(&std::mem::take(&mut replies)).await?;
        }
    }
    client.write(&replies).await.map(|()| None)
}

async fn read_data(client: &mut Connection, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut decoder = Decoder::default();
    let mut message = Vec::new();
    loop {
        let buffer = client.0.fill_buf().await?;
        if buffer.is_empty() || message.len() > bytes_max {
            return Err(io::Error::other("the message has no end"));
        }
        let (is_complete, used) = decoder.read(buffer, &mut message);
        client.0.consume(used);
        if is_complete {
            return Ok(message);
        }
    }
}
