//! Sends content with a prefix to a host on loopback, by DATA and by BDAT.
#![expect(clippy::disallowed_methods, reason = "the test's own host")]

use std::sync::Arc;

use holdfast_core::queue::message::{Envelope, Extensions, MessageId, TaggedExtensions};
use holdfast_core::queue::tables::routes::{Protocol, TlsMin};
use holdfast_core::smtp::data::Decoder;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::deliver::client::connection::Dialer;
use crate::deliver::client::credentials::HostCredentials;
use crate::deliver::host::candidate::Host;
use crate::deliver::tls::client::ClientTls;
use crate::deliver::tls::requirement::TlsRequirement;

const PATIENCE: Duration = Duration::from_secs(60);
const PREFIX: &str = "X-First: a\r\nX-Second: b\r\n";

/// Takes one message. Returns its chunks; DATA counts as one.
async fn receive(listener: TcpListener) -> Vec<Vec<u8>> {
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let mut chunks = Vec::new();
    stream.write_all(b"220 host.test\r\n").await.unwrap();
    loop {
        let mut line = String::new();
        let mut chunk = Vec::new();
        stream.read_line(&mut line).await.unwrap();
        match Vec::from_iter(line.split_whitespace())[..] {
            ["EHLO", _] => {}
            ["DATA"] => {
                let mut stuffed = Vec::new();
                stream.read_to_end(&mut stuffed).await.unwrap();
                assert_eq!(Decoder::default().read(&stuffed, &mut chunk), (true, stuffed.len()));
                return vec![chunk];
            }
            ["BDAT", length, ref last @ ..] => {
                chunk.resize(length.parse().unwrap(), 0);
                stream.read_exact(&mut chunk).await.unwrap();
                chunks.push(chunk);
                if !last.is_empty() {
                    return chunks;
                }
            }
            _ => panic!("unexpected: {line:?}"),
        }
        stream.write_all(b"250 ok\r\n").await.unwrap();
    }
}

fn connect(listener: &TcpListener) -> impl Future<Output = Connection> + use<> {
    let dialer = Dialer {
        tunnel: None,
        bind: Vec::new(),
        helo: "relay.test".into(),
        cluster_marker: "\n".into(),
        fleet_markers: Default::default(),
        connect_timeout: PATIENCE,
        reply_timeout: PATIENCE,
        tls: ClientTls::new(Vec::new()).unwrap(),
        reports: Arc::default(),
        credentials: HostCredentials::default(),
        hints: Arc::default(),
    };
    let host = Host {
        name: "host.test".into(),
        address: listener.local_addr().unwrap(),
        protocol: Protocol::Smtp,
        tls_requirement: TlsRequirement::Clear,
        tls_reason: "a test".into(),
        is_proven: true,
        is_of_route: true,
        preference: 0,
        is_best_mx: false,
        applied: None,
        must_require_tls: false,
        seems_own: false,
        has_done_tls: false,
    };
    async move { dialer.open(&host, TlsMin::default(), PATIENCE).await.map_err(|error| error.0.text).unwrap() }
}

/// Sends `pieces` behind [`PREFIX`], and returns the chunks that the host got.
async fn send(pieces: &[String], is_chunked: bool) -> Vec<Vec<u8>> {
    let extensions = Extensions {
        tagged: TaggedExtensions { prefix: PREFIX.into(), ..TaggedExtensions::default() },
        ..Extensions::default()
    };
    let (sender, recipients) = Default::default();
    let envelope =
        Envelope { sender, recipients, eight_bit: false, arrival_unix_s: 0, confidential: false, extensions };
    let size = pieces.concat().len() as u64;
    let bodies = (0..pieces.len() as u64).map(LogIndex).collect();
    let message = Message { id: MessageId(1), envelope, size, accepted: (1, LogIndex(1)), bodies };
    let read = |index: LogIndex| Ok(Bytes::from(pieces[index.0 as usize].clone()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connecting = connect(&listener);
    let host = tokio::spawn(receive(listener));
    let mut connection = connecting.await;
    let sent = if is_chunked {
        send_chunks(&read, &mut connection, &message, &[0], PATIENCE).await
    } else {
        assert!(connection.send(b"DATA\r\n").await.is_ok());
        send_data(&read, &mut connection, &message, &[0]).await
    };
    let Ok(BodySent::AllButTheEnd(end)) = sent else { panic!("the content was not sent") };
    assert!(connection.send(&end).await.is_ok());
    drop(connection);
    host.await.unwrap()
}

#[tokio::test]
async fn p7_data_and_bdat_send_the_prefix_and_then_every_piece() {
    let head = "Received: by relay.test\r\n\r\n.a dot\r\n".to_string();
    let long = "a line\r\n".repeat(3 * CHUNK_BYTES / 8);
    for pieces in [vec![head.clone()], vec![head.clone() + &long, long.clone(), ".\r\n".into()]] {
        let whole = format!("{PREFIX}{}", pieces.concat()).into_bytes();
        assert!(send(&pieces, false).await.concat() == whole);
        let chunks = send(&pieces, true).await;
        assert!(chunks.concat() == whole);
        assert_eq!(chunks[0], b"X-First: a\r\n", "the probe is one line of ours");
    }
}
