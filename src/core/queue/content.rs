//! Pure. The bytes of a message as they leave: a prefix of header fields, then the stored pieces.
//!
//! DATA, BDAT and a rescue all read a message through [`Content`], so they send the same bytes.
//! With or without a prefix, the first line is a header field of ours.

use std::borrow::Cow;

use bytes::Bytes;
use holdfast_cluster::LogIndex;

use super::message::Message;

/// The content of one message. It has no bytes of the pieces, only their places in the log.
#[derive(Clone, Debug)]
pub struct Content<'a> {
    prefix: Cow<'a, [u8]>,
    pieces: &'a [LogIndex],
    stored_bytes: u64,
}

impl<'a> Content<'a> {
    /// Returns the content of a queued message for `recipients`, who must all get the same.
    pub fn of(message: &'a Message, recipients: &[u16]) -> Content<'a> {
        let stored = &message.envelope.extensions.tagged.prefix[..];
        let field = recipients.first().and_then(|first| filter_field(message, *first));
        let prefix = field.map_or(stored.into(), |field| [field.as_bytes(), stored].concat().into());
        Content { prefix, pieces: &message.bodies, stored_bytes: message.size }
    }

    /// True if both recipients get the same bytes, so that they can share a transaction.
    pub fn is_same_for(message: &Message, recipients: [u16; 2]) -> bool {
        filter_field(message, recipients[0]) == filter_field(message, recipients[1])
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
        &self,
        read: impl FnMut(LogIndex) -> Result<Bytes, E>,
    ) -> impl Iterator<Item = Result<Bytes, E>> {
        let prefix = (!self.prefix.is_empty()).then(|| Ok(Bytes::copy_from_slice(&self.prefix)));
        prefix.into_iter().chain(self.pieces.iter().copied().map(read))
    }
}

fn filter_field(message: &Message, recipient: u16) -> Option<String> {
    message.envelope.judgement()?.field(recipient, message.id)
}
