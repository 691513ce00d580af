//! The bytes of a message that is being scanned, and the ways in which a scan fails.

use std::fmt;
use std::path::Path;

use bytes::Bytes;
use holdfast_base::cause::plain;
use holdfast_cluster::{Cluster, LogIndex};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;

/// Most characters of the name of a rule or a virus.
const NAME_CHARS_MAX: usize = 48;

/// A message. Clones share it.
#[derive(Clone)]
pub enum Source {
    /// All of it is in memory.
    Whole(Bytes),
    /// It lies in these entries of the log, and has so many bytes.
    Pieces(Cluster, Vec<LogIndex>, u64),
}

impl Source {
    /// Returns the number of bytes.
    pub fn size(&self) -> u64 {
        match self {
            Source::Whole(bytes) => bytes.len() as u64,
            Source::Pieces(.., size) => *size,
        }
    }

    /// Returns the bytes in order. Each piece is read when its turn comes.
    pub fn parts(&self) -> Box<dyn Iterator<Item = Result<Bytes, ScanError>> + Send> {
        match self.clone() {
            Source::Whole(bytes) => Box::new(std::iter::once(Ok(bytes))),
            Source::Pieces(cluster, pieces, _) => Box::new(
                pieces.into_iter().map(move |index| cluster.body(index).map_err(ScanError::broke_off)),
            ),
        }
    }
}

/// A scan without a result. No text quotes a scanner's answer, which may quote the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScanError {
    /// The socket takes no connection.
    #[error("cannot be reached: {0}")]
    Unreachable(String),
    /// The connection ended before an answer.
    #[error("broke off: {0}")]
    BrokeOff(String),
    /// No answer came in time.
    #[error("does not answer")]
    Silent,
    /// The answer is no result, or cannot be true.
    #[error("{0}")]
    Nonsense(&'static str),
}

impl ScanError {
    pub(super) fn broke_off(why: impl fmt::Display) -> ScanError {
        ScanError::BrokeOff(plain(why))
    }
}

/// A connection to a scanner.
pub(super) trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

pub(super) async fn connect(socket: &Path) -> Result<Box<dyn Connection>, ScanError> {
    #[cfg(feature = "sim")]
    if let Some(serve) = holdfast_base::stand_ins::SCANNER.get() {
        let (near, far) = tokio::io::duplex(1 << 16);
        serve(far);
        return Ok(Box::new(near));
    }
    Ok(Box::new(UnixStream::connect(socket).await.map_err(|why| ScanError::Unreachable(plain(why)))?))
}

/// Returns the name of a rule or a virus as one short word, fit for rows, replies and logs.
pub(super) fn name(given: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' };
    given.chars().take(NAME_CHARS_MAX).map(plain).collect()
}
