//! A plain SMTP client for test mail. It never retries, so each message has one outcome.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_cluster::net;
use holdfast_core::queue::tables::routes::TlsMin;
use holdfast_core::smtp::data::Encoder;
use holdfast_relay::deliver::tls::client::{CertificateCheck, ClientTls};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a connection to a vanished machine fails.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(15);
/// Time for one read or write: more than twice the longest `[queue] accept_timeout`.
pub(super) const IO_TIMEOUT: Duration = Duration::from_secs(130);
const READ_BYTES: usize = 32 << 10;
const LINE_BYTES_MAX: u64 = 2048;
const REPLY_LINES_MAX: usize = 100;
const EHLO: &str = "EHLO client.holdfast.invalid";

/// TLS without resumption, so that each connection costs the server what a stranger's does.
static TLS: LazyLock<Result<Arc<rustls::ClientConfig>, rustls::Error>> = LazyLock::new(|| {
    let mut config = ClientTls::new(Vec::new())?.config(&CertificateCheck::Any, TlsMin::default())?;
    Arc::make_mut(&mut config).resumption = rustls::client::Resumption::disabled();
    Ok(config)
});

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Either end of an SMTP connection, with or without TLS.
pub(crate) struct Connection(pub(crate) BufReader<Box<dyn Stream>>);

/// A server's reply.
pub(crate) struct Reply {
    pub(crate) code: u16,
    /// All lines, with their codes.
    pub(crate) text: String,
    /// Time since the command or the final dot.
    pub(crate) took: Duration,
}

impl Connection {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Connection {
        Connection(BufReader::with_capacity(READ_BYTES, stream))
    }

    pub(crate) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        timeout(IO_TIMEOUT, self.0.write_all(bytes)).await??;
        timeout(IO_TIMEOUT, self.0.flush()).await?
    }

    /// Reads a line, and drops its control characters.
    pub(super) async fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        timeout(IO_TIMEOUT, (&mut self.0).take(LINE_BYTES_MAX).read_line(&mut line)).await??;
        if !line.ends_with('\n') {
            return Err(io::Error::other("connection closed"));
        }
        line.retain(|c| !c.is_control());
        Ok(line)
    }

    /// Connects and greets. With `starttls`, uses TLS if it is offered.
    pub(crate) async fn open(address: &str, starttls: bool) -> io::Result<Connection> {
        Connection::greet(address, starttls).await.map(|(connection, _)| connection)
    }

    /// Opens like [`Connection::open`], and also returns the reply to the first EHLO.
    pub(crate) async fn greet(address: &str, starttls: bool) -> io::Result<(Connection, String)> {
        let stream = timeout(CONNECT_TIMEOUT, net::connect(address)).await??;
        stream.set_nodelay()?;
        stream.set_user_timeout(UNACKNOWLEDGED_MAX)?;
        let good =
            |reply: Reply| if reply.code < 400 { Ok(reply.text) } else { Err(io::Error::other(reply.text)) };
        let mut connection = Connection::new(Box::new(stream));
        good(connection.reply().await?)?;
        let offers = good(connection.command(EHLO).await?)?;
        if offers.contains("STARTTLS") && starttls {
            good(connection.command("STARTTLS").await?)?;
            let tls = TLS.clone();
            let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
            let handshake =
                TlsConnector::from(tls.map_err(io::Error::other)?).connect(name, connection.0.into_inner());
            connection = Connection::new(Box::new(timeout(IO_TIMEOUT, Box::pin(handshake)).await??));
            good(connection.command(EHLO).await?)?;
        }
        Ok((connection, offers))
    }

    pub(crate) async fn command(&mut self, line: &str) -> io::Result<Reply> {
        self.write(format!("{line}\r\n").as_bytes()).await?;
        self.reply().await
    }

    async fn reply(&mut self) -> io::Result<Reply> {
        let began = clock::now();
        let mut lines = Vec::new();
        while lines.len() < REPLY_LINES_MAX {
            let line = self.read_line().await?;
            let Some(code) = line.get(..3).and_then(|code| code.parse().ok()) else { break };
            let is_last = line.as_bytes().get(3) != Some(&b'-');
            lines.push(line);
            if is_last {
                return Ok(Reply { code, text: lines.join(" "), took: began.elapsed() });
            }
        }
        Err(io::Error::other("not an SMTP reply"))
    }

    /// Sends one message. Returns the first refusal, or else the reply to the final dot. After a
    /// refusal the connection must not be used again.
    pub(crate) async fn send(&mut self, from: &str, to: &[String], message: &[u8]) -> io::Result<Reply> {
        let mut commands = vec![format!("MAIL FROM:<{from}>")];
        commands.extend(to.iter().map(|recipient| format!("RCPT TO:<{recipient}>")));
        commands.push("DATA".into());
        for command in commands {
            let reply = self.command(&command).await?;
            if reply.code >= 400 {
                return Ok(reply);
            }
        }
        let mut wire = Vec::with_capacity(message.len() + 1000);
        Encoder::default().write(message, &mut wire);
        self.write(&wire).await?;
        self.command(".").await
    }
}
