//! Serves TLS clients whose server name is no host name, such as `mx.example:587`.
//!
//! RFC 6066 §3 forbids such names, but OpenSSL sends whatever a program gives it. rustls 0.23 ends
//! the handshake, and has no setting against that. Two steps serve the default certificate:
//!
//! 1. [`accept`] gives the extension a private number, so that rustls ignores it.
//! 2. The hash of the transcript restores the number, so that both sides prove the bytes as sent.
//!
//! A hello with a proper name, or with none, passes both steps unchanged.

use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::LazyLock;

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{HandshakeKind, ServerConnection, SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// The number of the extension `server_name`.
const SERVER_NAME: [u8; 2] = [0, 0];
/// The number under which rustls sees an improper name; for private use (RFC 8446 §11).
const HIDDEN: [u8; 2] = [0xff, 0x53];
/// The type of a handshake record, and of the message ClientHello.
const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
/// The record that may precede a second hello (RFC 8446 §D.4).
const CHANGE_CIPHER_SPEC: &[u8] = &[20, 3, 3, 0, 1, 1];
const RECORD_HEAD_BYTES: usize = 5;
/// Longest content of a record. rustls refuses a longer one.
const RECORD_BYTES_MAX: usize = 1 << 14;

/// Performs the handshake of an [`acceptor`](super::acceptor), whatever server name the client sends.
///
/// # Errors
/// If the connection ends, or the handshake fails.
pub async fn accept<S>(acceptor: &TlsAcceptor, mut stream: S) -> io::Result<TlsStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut session = ServerConnection::new(acceptor.config().clone()).map_err(io::Error::other)?;
    let was_hidden = answer_hello(&mut session, &mut stream).await?;
    if was_hidden && session.handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest) {
        answer_hello(&mut session, &mut stream).await?;
    }
    acceptor.accept_with(stream, |new| *new = session).await
}

/// Reads a hello, and sends the answer of `session`. True if the hello had an improper name.
async fn answer_hello<S>(session: &mut ServerConnection, stream: &mut S) -> io::Result<bool>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut input = Vec::with_capacity(4096);
    while input.len() < hello_place(&input).end {
        if stream.read_buf(&mut input).await? == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof"));
        }
    }
    let place = hello_place(&input);
    let hello = &mut input[place];
    let found = find_improper_name(hello, SERVER_NAME);
    if let Some(at) = found {
        hello[at..at + 2].copy_from_slice(&HIDDEN);
    }
    let mut rest = input.as_slice();
    let mut processed = Ok(());
    while processed.is_ok() && !rest.is_empty() && session.read_tls(&mut rest)? > 0 {
        processed = session.process_new_packets().map(drop);
    }
    // After a failure the output is its alert.
    let mut output = Vec::new();
    while session.wants_write() {
        session.write_tls(&mut output)?;
    }
    let written = async { stream.write_all(&output).await.and(stream.flush().await) }.await;
    processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    written.map(|()| found.is_some())
}

/// Returns where the first handshake record has its content, which may not have arrived yet.
/// The range is empty for input that is no handshake.
fn hello_place(input: &[u8]) -> Range<usize> {
    let rest = input.strip_prefix(CHANGE_CIPHER_SPEC).unwrap_or(input);
    let start = input.len() - rest.len() + RECORD_HEAD_BYTES;
    let length = match *rest {
        [HANDSHAKE, 3, _, high, low, ..] => usize::from(u16::from_be_bytes([high, low])),
        _ => 0,
    };
    start..start + if length <= RECORD_BYTES_MAX { length } else { 0 }
}

/// Returns the offset of the extension `number` in a ClientHello, unless it holds one host name.
///
/// `hello` may end early, as it does under a session ticket's binder (RFC 8446 §4.2.11.2).
fn find_improper_name(hello: &[u8], number: [u8; 2]) -> Option<usize> {
    // Length, version and random take 37 bytes. Session id, cipher suites and compression follow.
    let mut rest = hello.strip_prefix(&[CLIENT_HELLO])?.get(37..)?;
    for length_bytes in [1, 2, 1] {
        rest = split_vector(rest, length_bytes)?.1;
    }
    rest = rest.get(2..)?;
    loop {
        let (content, after) = split_vector(rest.get(2..)?, 2)?;
        if rest.starts_with(&number) {
            return (!is_one_host_name(content)).then_some(hello.len() - rest.len());
        }
        rest = after;
    }
}

fn is_one_host_name(extension: &[u8]) -> bool {
    let Some(([0, entry @ ..], [])) = split_vector(extension, 2) else { return false };
    matches!(split_vector(entry, 2), Some((name, [])) if ServerName::try_from(name).is_ok())
}

/// Splits off a vector whose length comes first (RFC 8446 §3.4).
fn split_vector(bytes: &[u8], length_bytes: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(length_bytes)?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| (sum << 8) | usize::from(*byte)))
}

/// Returns handshake messages as the client sent them.
pub(super) fn as_sent(messages: &[u8]) -> Cow<'_, [u8]> {
    match find_improper_name(messages, HIDDEN) {
        Some(at) => [&messages[..at], &SERVER_NAME, &messages[at + 2..]].concat().into(),
        None => messages.into(),
    }
}

/// Returns the default cryptography, with transcripts that [`accept`] does not falsify.
pub(super) fn provider() -> CryptoProvider {
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
        LazyLock::new(|| aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().copied().map(restoring).collect());
    CryptoProvider { cipher_suites: SUITES.to_vec(), ..aws_lc_rs::default_provider() }
}

/// Copies a suite for the life of the process, with a [`Restoring`] hash.
fn restoring(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |own: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(Restoring(own.hash_provider))),
        ..*own
    };
    match suite {
        SupportedCipherSuite::Tls12(own) => {
            let copy = Tls12CipherSuite { common: common(&own.common), ..*own };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(copy)))
        }
        SupportedCipherSuite::Tls13(own) => {
            let copy = Tls13CipherSuite { common: common(&own.common), ..*own };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(copy)))
        }
    }
}

/// A hash, or its running state, that takes each message [`as_sent`].
struct Restoring<T>(T);

impl Hash for Restoring<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Restoring(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&as_sent(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for Restoring<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Restoring(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&as_sent(data));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns a hello with one other extension, and then `name` in the extension `number`.
    fn hello(number: [u8; 2], name: &[u8]) -> Vec<u8> {
        let vector = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
        let names = vector(&vector(&[vec![0], vector(name)].concat()));
        let extensions = vector(&[&[0, 23, 0, 0][..], &number, &names].concat());
        [&[CLIENT_HELLO][..], &[0; 37], &[0, 0, 2, 0x13, 1, 1, 0], &extensions].concat()
    }

    #[test]
    fn only_an_improper_name_is_hidden_and_restored() {
        for name in ["mx.example:587", "[mx.example]", "mx example", "", "bücher.example"] {
            let [sent, hidden] = [SERVER_NAME, HIDDEN].map(|number| hello(number, name.as_bytes()));
            assert_eq!(find_improper_name(&sent, SERVER_NAME), Some(51), "{name}");
            assert_eq!(as_sent(&hidden), sent, "{name}");
        }
        // Whoever hides a proper name on its way breaks the handshake.
        for name in ["mx.example", "MX.example.", "192.0.2.1"] {
            let [sent, hidden] = [SERVER_NAME, HIDDEN].map(|number| hello(number, name.as_bytes()));
            assert_eq!(find_improper_name(&sent, SERVER_NAME), None, "{name}");
            assert_eq!(as_sent(&hidden), hidden, "{name}");
        }
    }

    proptest! {
        #[test]
        fn p8_no_damaged_hello_stops_a_node(at in 0..60_usize, byte: u8, end in 0..=60_usize) {
            let mut damaged = hello(HIDDEN, b"mx.example:587");
            damaged[at] = byte;
            prop_assert_eq!(as_sent(&damaged).len(), damaged.len());
            prop_assert_eq!(as_sent(&damaged[..end]).len(), end);
        }
    }
}
