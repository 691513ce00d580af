//! Pure. The frames of the link, inside TLS.
//!
//! | bytes | content, big-endian |
//! | --- | --- |
//! | 4 | length of the payload |
//! | 1 | [`Kind`] |
//! | 4 | sequence: the number of earlier frames in this direction, modulo 2^32 |
//! | 8 | the call to which the frame belongs, or 0 |
//! | length | payload |
//!
//! A frame is valid if and only if it is whole, its kind is known, its sequence is the next, and
//! its length is within the reader's bound. An invalid frame ends its connection.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Length of a frame without its payload.
pub const HEADER_BYTES: usize = 17;
/// Longest request or answer.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 20;
/// Most room that is made for the part of a frame that has not arrived.
const RESERVED_BYTES_MAX: usize = 512 << 10;

/// The purpose of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The first frame of the caller, and the first of a server that admits it.
    Hello = 1,
    /// The last frame of a connection, with the reason.
    Refusal = 2,
    /// The start of a call.
    Request = 3,
    /// The handler's answer.
    Answer = 4,
    /// The reason why a call has no answer.
    Failure = 5,
    /// A sign of life on a quiet connection.
    Heartbeat = 6,
}

const KINDS: [Kind; 6] =
    [Kind::Hello, Kind::Refusal, Kind::Request, Kind::Answer, Kind::Failure, Kind::Heartbeat];

/// One frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Its purpose.
    pub kind: Kind,
    /// The call's number on this connection, or 0.
    pub call: u64,
    /// Its content.
    pub payload: Bytes,
}

/// The reason why bytes are no valid frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The stream ends within a frame.
    #[error("a frame was cut off after {0} bytes")]
    Cut(usize),
    /// A frame was repeated or left out.
    #[error("a frame was repeated or left out: number {found} came in place of {expected}")]
    OutOfSequence {
        /// The next sequence.
        expected: u32,
        /// The frame's sequence.
        found: u32,
    },
    /// The length is above the reader's bound.
    #[error("a frame of {0} bytes is too long")]
    TooLong(usize),
    /// The kind has no meaning.
    #[error("a frame is of the unknown kind {0}")]
    UnknownKind(u8),
}

/// Numbers the frames of one direction.
#[derive(Debug, Default)]
pub struct FrameWriter {
    sequence: u32,
}

impl FrameWriter {
    /// Appends the header of `frame`, whose payload must follow and be within [`PAYLOAD_BYTES_MAX`].
    pub fn put_header(&mut self, frame: &Frame, out: &mut BytesMut) {
        out.put_u32(frame.payload.len() as u32);
        out.put_u8(frame.kind as u8);
        out.put_u32(self.sequence);
        out.put_u64(frame.call);
        self.sequence = self.sequence.wrapping_add(1);
    }
}

/// Splits the bytes of one direction into frames.
#[derive(Debug, Default)]
pub struct FrameReader {
    /// The bytes that have arrived and are in no frame yet.
    pub input: BytesMut,
    sequence: u32,
}

impl FrameReader {
    /// Takes the next frame from `input`, if it is whole.
    ///
    /// # Errors
    /// As soon as the header shows that the frame is invalid.
    pub fn take(&mut self, payload_bytes_max: usize) -> Result<Option<Frame>, FrameError> {
        let Some(mut header) = self.input.get(..HEADER_BYTES) else { return Ok(None) };
        let length = header.get_u32() as usize;
        let kind = header.get_u8();
        let found = header.get_u32();
        let call = header.get_u64();
        let kind = *KINDS.iter().find(|known| **known as u8 == kind).ok_or(FrameError::UnknownKind(kind))?;
        if found != self.sequence {
            return Err(FrameError::OutOfSequence { expected: self.sequence, found });
        }
        if length > payload_bytes_max {
            return Err(FrameError::TooLong(length));
        }
        if let missing @ 1.. = (HEADER_BYTES + length).saturating_sub(self.input.len()) {
            // A buffer that grows in small steps is copied at each.
            self.input.reserve(missing.min(RESERVED_BYTES_MAX));
            return Ok(None);
        }
        self.sequence = self.sequence.wrapping_add(1);
        self.input.advance(HEADER_BYTES);
        Ok(Some(Frame { kind, call, payload: self.input.split_to(length).freeze() }))
    }

    /// Judges the end of the stream, after all whole frames were taken.
    ///
    /// # Errors
    /// If a frame has begun.
    pub fn finish(&self) -> Result<(), FrameError> {
        if self.input.is_empty() { Ok(()) } else { Err(FrameError::Cut(self.input.len())) }
    }
}
