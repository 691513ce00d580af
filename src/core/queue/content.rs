//! Pure. The bytes of a message as they leave: a prefix of header fields, then the stored pieces.
//!
//! DATA, BDAT and a rescue all read a message through [`Content`], so they send the same bytes.
//! With or without a prefix, the first line is a header field of ours.
//!
//! A row names its bodies by log index. Whatever went wrong with the log, [`Message::read_body`]
//! returns no other bytes than those that were accepted with that row.

use std::borrow::Cow;

use bytes::Bytes;
use holdfast_cluster::{LogIndex, ReadError};

use super::message::{DIGESTS_TAG, Envelope, Message};
use super::state::Queue;
use super::trace_ids::own_id;

/// The content of one message. It has no bytes of the pieces, only their places in the log.
#[derive(Clone, Debug)]
pub struct Content<'a> {
    prefix: Cow<'a, [u8]>,
    message: &'a Message,
}

impl<'a> Content<'a> {
    /// Returns the content of a queued message for `recipients`, who must all get the same.
    pub fn of(message: &'a Message, recipients: &[u16]) -> Content<'a> {
        let stored = &message.envelope.extensions.tagged.prefix[..];
        let field = recipients.first().and_then(|first| filter_field(message, *first));
        let prefix = field.map_or(stored.into(), |field| [field.as_bytes(), stored].concat().into());
        Content { prefix, message }
    }

    /// True if both recipients get the same bytes, so that they can share a transaction.
    pub fn is_same_for(message: &Message, recipients: [u16; 2]) -> bool {
        filter_field(message, recipients[0]) == filter_field(message, recipients[1])
    }

    /// Returns the number of bytes, prefix included.
    pub fn size(&self) -> u64 {
        self.prefix.len() as u64 + self.message.size
    }

    /// True if the message is too large for one log entry.
    pub fn has_several_pieces(&self) -> bool {
        self.message.bodies.len() > 1
    }

    /// Returns the bytes in order, one part at a time. `read` fetches a piece when its turn comes.
    pub fn parts(
        &self,
        read: impl Fn(LogIndex) -> Result<Bytes, ReadError>,
    ) -> impl Iterator<Item = Result<Bytes, ReadError>> {
        let prefix = (!self.prefix.is_empty()).then(|| Ok(Bytes::copy_from_slice(&self.prefix)));
        let pieces = (0..self.message.bodies.len()).map(move |number| self.message.read_body(number, &read));
        prefix.into_iter().chain(pieces)
    }
}

impl Message {
    /// Returns piece `number` of the stored bytes, which `read` fetches from the log.
    ///
    /// # Errors
    /// Those of `read`, and [`ReadError::Foreign`] if the piece is not this message's.
    pub fn read_body(
        &self,
        number: usize,
        read: impl FnOnce(LogIndex) -> Result<Bytes, ReadError>,
    ) -> Result<Bytes, ReadError> {
        let index = *self.bodies.get(number).ok_or(ReadError::Absent(self.accepted.1))?;
        let body = read(index)?;
        let digests = &self.envelope.extensions.tagged.digests;
        let is_own = if digests.is_empty() {
            // The row is from before that tag. Most messages begin with their id.
            (self.bodies.len() > 1 || body.len() as u64 == self.size)
                && (number > 0 || own_id(&body).is_none_or(|id| id == self.id))
        } else {
            digests.get(number) == Some(&digest(&body))
        };
        if is_own { Ok(body) } else { Err(ReadError::Foreign(index)) }
    }
}

/// Returns the checksum by which an envelope knows a body.
pub fn digest(body: &[u8]) -> u32 {
    crc32fast::hash(body)
}

impl Queue {
    /// Binds a new message's `envelope` to the `digests` of its bodies, if all members know that tag.
    pub fn bind_content(&self, envelope: &mut Envelope, digests: Vec<u32>) {
        if self.tags().contains(&DIGESTS_TAG) {
            envelope.extensions.tagged.digests = digests;
        }
    }
}

fn filter_field(message: &Message, recipient: u16) -> Option<String> {
    message.envelope.judgement()?.field(recipient, message.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::fixture::{envelope, id};

    fn body(of: u16, text: &str) -> Bytes {
        format!("Received: from a (Holdfast) with ESMTP id {}; today\r\n\r\n{text}", id(of)).into()
    }

    #[test]
    fn p7_a_row_yields_only_the_bytes_that_were_accepted_with_it() {
        let rest = Bytes::from_static(b"second piece");
        for (case, has_digests, accepted, found, is_read) in [
            ("its own", true, vec![body(1, "a"), rest.clone()], vec![body(1, "a"), rest.clone()], true),
            ("its own, in an old row", false, vec![body(1, "a")], vec![body(1, "a")], true),
            ("a saved message has its former id", true, vec![body(2, "a")], vec![body(2, "a")], true),
            ("another of the same id and size", true, vec![body(1, "a")], vec![body(1, "b")], false),
            (
                "a later piece",
                true,
                vec![body(1, "a"), rest.clone()],
                vec![body(1, "a"), body(1, "a")],
                false,
            ),
            ("another id, in an old row", false, vec![body(1, "a")], vec![body(2, "a")], false),
            ("another size, in an old row", false, vec![rest.clone()], vec![rest.slice(1..)], false),
        ] {
            let mut envelope = envelope(1);
            if has_digests {
                envelope.extensions.tagged.digests = accepted.iter().map(|it| digest(it)).collect();
            }
            let size = accepted.iter().map(|it| it.len() as u64).sum();
            let bodies = (0..accepted.len() as u64).map(LogIndex).collect();
            let message = Message { id: id(1), envelope, size, accepted: (1, LogIndex(9)), bodies };
            let content = Content::of(&message, &[0]);
            let read: Result<Vec<_>, _> =
                content.parts(|index| Ok(found[index.0 as usize].clone())).collect();
            assert_eq!(read.ok(), is_read.then_some(accepted), "{case}");
        }
    }
}
