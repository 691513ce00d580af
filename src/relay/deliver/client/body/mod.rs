//! Sends a message's content, after DATA or in BDAT chunks (RFC 3030), except for its end.
//!
//! The content is read from the log piece by piece, so a large message is never whole in memory.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_cluster::{Bytes, LogIndex, ReadError};
use holdfast_core::queue::Message;
use holdfast_core::queue::content::Content;
use holdfast_core::smtp::data::Encoder;
use holdfast_core::smtp::reply::ReceivedReply;

use super::connection::Connection;
use super::reply_policy::{ReplyClass, Stage, classify_reply};
use super::transaction_end::TransactionError;
use crate::deliver::diagnostic::{Diagnostic, EnhancedStatus};

/// Bytes gathered for one write.
const CHUNK_BYTES: usize = 64 << 10;

/// Largest message that goes out in one write with its final dot. It fits into an idle socket's
/// buffer and TCP's initial window, so the dot leaves as soon as it would alone.
const SMALL_BYTES: u64 = 8 << 10;

/// Fetches a piece from the log.
pub(super) type ReadPiece<'a> = &'a (dyn Fn(LogIndex) -> Result<Bytes, ReadError> + Sync);

/// The result of sending the content.
pub(super) enum BodySent {
    /// Only these bytes are unsent. Without them the host keeps nothing.
    AllButTheEnd(Vec<u8>),
    /// The host refused DATA or a chunk.
    Refused(Stage, ReceivedReply),
    /// Sending failed. The host may have sent a reason first.
    Lost(Diagnostic),
}

/// Sends the message up to the final dot.
pub(super) async fn send_data(
    read: ReadPiece<'_>,
    connection: &mut Connection,
    message: &Message,
    recipients: &[u16],
) -> Result<BodySent, TransactionError> {
    let content = Content::of(message, recipients);
    let mut encoder = Encoder::default();
    let mut out = Vec::with_capacity(CHUNK_BYTES.min(content.size() as usize) + 256);
    for bytes in parts(&content, read, message) {
        for part in bytes?.chunks(CHUNK_BYTES) {
            encoder.write(part, &mut out);
            if out.len() >= CHUNK_BYTES {
                connection.send(&out).await?;
                out.clear();
            }
        }
    }
    out.extend_from_slice(encoder.end());
    if content.size() <= SMALL_BYTES {
        out.extend_from_slice(b".\r\n");
        return Ok(BodySent::AllButTheEnd(out));
    }
    connection.send(&out).await?;
    Ok(BodySent::AllButTheEnd(b".\r\n".to_vec()))
}

/// Sends the message up to the last byte of its last chunk. A message of one piece is one chunk;
/// any other ends with a short chunk.
///
/// A host not yet known to take BDAT first gets a chunk with only the content's first line.
/// That is a header field of ours, and harmless if read as a command.
pub(super) async fn send_chunks(
    read: ReadPiece<'_>,
    connection: &mut Connection,
    message: &Message,
    recipients: &[u16],
    timeout: Duration,
) -> Result<BodySent, TransactionError> {
    let content = Content::of(message, recipients);
    let knows_bdat = connection.takes_chunks() == Some(true);
    let mut lengths = VecDeque::new();
    let mut probe_bytes = 0;
    let mut left = 0;
    let mut rest = Vec::new();
    for (n, bytes) in parts(&content, read, message).enumerate() {
        let mut bytes = bytes?;
        if n == 0 {
            let line = memchr::memchr(b'\n', &bytes).map_or(0, |at| at as u64 + 1);
            lengths.extend(Some(line).filter(|line| !knows_bdat && *line > 0));
            probe_bytes = lengths.iter().sum();
            let more = content.size().saturating_sub(probe_bytes + CHUNK_BYTES as u64);
            lengths.extend(Some(more).filter(|more| content.has_several_pieces() && *more > 0));
        }
        while !bytes.is_empty() {
            if left == 0 {
                let Some(length) = lengths.pop_front() else {
                    rest.extend_from_slice(&bytes);
                    break;
                };
                connection.send(format!("BDAT {length}\r\n").as_bytes()).await?;
                left = length;
            }
            let count = usize::try_from(left).map_or(bytes.len(), |left| left.min(bytes.len()));
            for part in bytes.split_to(count).chunks(CHUNK_BYTES) {
                connection.send(part).await?;
            }
            left -= count as u64;
            if left == 0 {
                let reply = match connection.reply(timeout).await {
                    // Assume that a host which hangs up here does not know BDAT. Every host knows
                    // DATA.
                    Err(why) if !knows_bdat => {
                        connection.note_chunks(false);
                        return Err(why.into());
                    }
                    reply => reply?,
                };
                if classify_reply(Stage::End, reply.code) != ReplyClass::Good {
                    return Ok(BodySent::Refused(Stage::End, reply));
                }
                connection.note_chunks(true);
            }
        }
    }
    if left > 0
        || !lengths.is_empty()
        || content.has_several_pieces() && rest.len() as u64 > probe_bytes + CHUNK_BYTES as u64
    {
        // The size differs from the content. The queue admits no such message.
        tracing::error!(id = %message.id, size = content.size(), "a message is not as long as it should be");
        let why = "local error: the message's length is wrong";
        return Err(TransactionError::broken(EnhancedStatus::SYSTEM_ERROR, why));
    }
    // The last byte waits for the permit, which may not last for a whole chunk.
    let mut last = format!("BDAT {} LAST\r\n", rest.len()).into_bytes();
    last.append(&mut rest);
    let end = last.split_off(last.len() - 1);
    connection.send(&last).await?;
    Ok(BodySent::AllButTheEnd(end))
}

/// True if DATA is known to carry the same bytes as BDAT. It adds a missing last line end.
pub(super) fn needs_no_chunks(read: ReadPiece<'_>, message: &Message, recipients: &[u16]) -> bool {
    let content = Content::of(message, recipients);
    !content.has_several_pieces()
        && content.parts(read).last().is_some_and(|it| it.is_ok_and(|it| it.ends_with(b"\r\n")))
}

fn parts(
    content: &Content<'_>,
    read: ReadPiece<'_>,
    message: &Message,
) -> impl Iterator<Item = Result<Bytes, TransactionError>> {
    content.parts(read).map(|part| match part {
        Ok(bytes) => Ok(bytes),
        // The message left the queue meanwhile. The host gets no end and discards the rest.
        Err(ReadError::Absent(_)) => Err(TransactionError::NotAttempted),
        Err(e) => {
            tracing::error!(id = %message.id, error = %e, "a body cannot be read");
            Err(TransactionError::broken(EnhancedStatus::SYSTEM_ERROR, &format!("local error: {e}")))
        }
    })
}

#[cfg(test)]
mod tests;
