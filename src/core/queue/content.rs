//! Pure. The bytes of a message as they leave: a prefix of header fields, then the stored pieces.
//!
//! DATA, BDAT and a rescue all read a message through [`Content`], so they send the same bytes.
//! With or without a prefix, the first line is a header field of ours.

use bytes::Bytes;
use holdfast_cluster::LogIndex;

use super::message::Message;

/// The content of one message. It has no bytes of the pieces, only their places in the log.
#[derive(Clone, Copy, Debug)]
pub struct Content<'a> {
    prefix: &'a [u8],
    pieces: &'a [LogIndex],
    stored_bytes: u64,
}

impl<'a> Content<'a> {
    /// Returns the content of a queued message.
    pub fn of(message: &'a Message) -> Content<'a> {
        let prefix = &message.envelope.extensions.tagged.prefix;
        Content { prefix, pieces: &message.bodies, stored_bytes: message.size }
    }

    /// Returns the number of bytes, prefix included.
    pub fn size(&self) -> u64 {
        self.prefix.len() as u64 + self.stored_bytes
    }

    /// True if the message is too large for one log entry.
    pub fn has_several_pieces(&self) -> bool {
        self.pieces.len() > 1
    }

    /// Returns the bytes in order, one part at a time. `read` fetches a piece when its turn comes.
    pub fn parts<E>(
        self,
        read: impl FnMut(LogIndex) -> Result<Bytes, E>,
    ) -> impl Iterator<Item = Result<Bytes, E>> {
        let prefix = (!self.prefix.is_empty()).then(|| Ok(Bytes::copy_from_slice(self.prefix)));
        prefix.into_iter().chain(self.pieces.iter().copied().map(read))
    }
}
