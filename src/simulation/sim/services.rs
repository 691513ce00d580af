//! The name server, the scanner and the mail log's reader, as simulated hosts whose links can fail.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use holdfast_authentication::zone::Zone;
use holdfast_base::stand_ins::{self, HOSTS_ZONE, NAME_SERVER, TOP_LEVEL_ZONE};
use holdfast_cluster::net::{Listener, Stream, connect_from};
use holdfast_events::maillog::SimulatedWrite;
use holdfast_storage::disk::sim::SimDisk;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use crate::host::Host;
use crate::world::World;

/// Where the scanner listens.
pub const SCANNER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 3, 2)), 11333);

/// Where the mail log's reader listens.
pub const LOG_READER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 3, 3)), 514);

/// Returns the name that resolves to `address`.
pub fn name_of(address: IpAddr) -> String {
    format!("{}.hosts.test", address.to_string().replace('.', "-"))
}

/// Adds these hosts to `world`.
pub fn start(world: &mut World) {
    for addresses in [&[NAME_SERVER, TOP_LEVEL_ZONE, HOSTS_ZONE][..], &[SCANNER], &[LOG_READER]] {
        let mut host = Host::new(addresses[0].ip(), &world.net, SimDisk::new(0));
        let addresses = addresses.to_vec();
        host.start(0, |_| async move {
            futures_util::future::join_all(addresses.into_iter().map(serve)).await;
        });
        world.others.insert(host.address, host);
    }
}

async fn serve(address: SocketAddr) {
    let listener = Listener::bind(&address.to_string()).await.expect("a free port");
    while let Ok((connection, _)) = listener.accept().await {
        match address {
            SCANNER => tokio::spawn(scan(connection)),
            LOG_READER => tokio::spawn(read_log(connection)),
            _ => tokio::spawn(resolve(connection)),
        };
    }
}

/// Has all nodes of this process scan at [`SCANNER`].
pub fn use_scanner_host() {
    stand_ins::SENDERS_ZONE.get_or_init(Zone::default);
    stand_ins::SCANNER.get_or_init(|| {
        |mut near| {
            tokio::spawn(async move {
                tokio::io::copy_bidirectional(&mut near, &mut connect_from(None, SCANNER).await?).await
            });
        }
    });
}

/// Writes `lines` to [`LOG_READER`], and waits for it as for a pipe that is full.
pub fn write_log(lines: String) -> SimulatedWrite {
    Box::pin(async move {
        let mut connection = connect_from(None, LOG_READER).await?;
        connection.write_all(format!("{lines}\0").as_bytes()).await?;
        connection.read_u8().await.map(drop)
    })
}

async fn read_log(connection: Stream) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    connection.read_until(0, &mut Vec::new()).await?;
    connection.write_u8(0).await
}

async fn resolve(connection: Stream) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut name = String::new();
    connection.read_line(&mut name).await?;
    let address = name.split('.').next().unwrap_or_default().replace('-', ".");
    connection.write_all(address.as_bytes()).await
}

/// Answers one request as rspamd does: its probe as spam, and mail with 16 harmless rules.
pub async fn scan(connection: impl AsyncRead + AsyncWrite + Unpin) -> std::io::Result<()> {
    let mut connection = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && connection.read_line(&mut head).await? > 0 {}
    let length = head.split("content-length: ").nth(1).and_then(|it| it.lines().next()?.parse().ok());
    connection.read_exact(&mut vec![0; length.ok_or(std::io::ErrorKind::UnexpectedEof)?]).await?;
    let (score, first) = if head.contains("queue-id: probe") { (15, "GTUBE") } else { (0, "MIME_GOOD") };
    let mut body =
        format!(r#"{{"score":{score},"action":"no action","symbols":{{"{first}":{{"score":{score}}}"#);
    (1..16).for_each(|n| write!(body, r#","RULE_{n}":{{"name":"RULE_{n}","score":0.0}}"#).unwrap());
    body += "}}";
    connection
        .write_all(format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
        .await
}
