//! Pure. The bytes of an incoming message that are still in memory, and its size.
//!
//! Our own fields go before the client's first byte, so they must be added before a piece is cut.

use holdfast_core::smtp::line_ends::Normalizer;

use super::framing::Framing;
use super::received_header::MessageHeader;
use super::repair::{Defaults, repair};

/// Most message bytes in one log entry. A longer message is cut into pieces.
pub(super) const PIECE_BYTES: usize = holdfast_cluster::BODY_BYTES_MAX;
/// Room that a buffer keeps for the trace header.
const TRACE_BYTES: usize = 256;

pub(super) struct MessageBuffer {
    /// Bytes that are not yet in a piece.
    bytes: Vec<u8>,
    /// Repairs bare CR and LF; `None` if they are rejected for this client.
    normalizer: Option<Normalizer>,
    /// Bytes of the message so far, including `trace_bytes`.
    size: u64,
    /// Bytes of our own fields.
    trace_bytes: u64,
    /// Growth of the header by its repair.
    repair_bytes: i64,
    /// True if the client sent a non-ASCII byte.
    is_eight_bit: bool,
    /// The client's header, once parsed.
    header: Option<MessageHeader>,
}

impl MessageBuffer {
    /// Begins a message for which the client has `declared` a size.
    pub(super) fn new(declared: Option<u64>, normalizes_line_ends: bool) -> MessageBuffer {
        let declared = declared.unwrap_or(0).min(PIECE_BYTES as u64) as usize;
        MessageBuffer {
            bytes: Vec::with_capacity(if declared > 0 { declared + TRACE_BYTES } else { 0 }),
            normalizer: normalizes_line_ends.then(Normalizer::default),
            size: 0,
            trace_bytes: 0,
            repair_bytes: 0,
            is_eight_bit: false,
            header: None,
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the bytes behind our own fields, and their offset. No piece may have been cut.
    pub(super) fn clients_bytes(&mut self) -> (&mut [u8], usize) {
        assert_eq!(self.size, self.bytes.len() as u64);
        let start = self.trace_bytes as usize;
        (&mut self.bytes[start..], start)
    }

    /// Returns the size of the message as it is stored.
    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Returns the size that counts against the client's limit, which our changes do not.
    pub(super) fn clients_size(&self) -> u64 {
        (self.size - self.trace_bytes).saturating_add_signed(-self.repair_bytes)
    }

    pub(super) fn is_eight_bit(&self) -> bool {
        self.is_eight_bit
    }

    pub(super) fn normalizes_line_ends(&self) -> bool {
        self.normalizer.is_some()
    }

    /// Decodes the start of `input`. Returns the bytes used, and true at the end of the data or chunk.
    pub(super) fn read(&mut self, framing: &mut Framing, input: &[u8], is_last: bool) -> (usize, bool) {
        let before = self.bytes.len();
        if before == 0 && !input.is_empty() {
            self.bytes.reserve(input.len() + TRACE_BYTES);
        }
        let (is_over, used) = framing.read(input, &mut self.bytes);
        if let Some(normalizer) = &mut self.normalizer {
            normalizer.rewrite(&mut self.bytes, before, framing.has_bare_line_end());
            if is_over && is_last {
                normalizer.finish(&mut self.bytes);
            }
        }
        self.size += (self.bytes.len() - before) as u64;
        self.is_eight_bit |= !self.bytes[before..].is_ascii();
        (used, is_over)
    }

    /// Returns the client's header. The first call must come before our fields, and before a cut.
    pub(super) fn parse_header(&mut self) -> &MessageHeader {
        let window = &self.bytes[..self.bytes.len().min(PIECE_BYTES)];
        self.header.get_or_insert_with(|| MessageHeader::of(window))
    }

    /// Returns the client's header, if the message got that far.
    pub(super) fn header(&self) -> Option<&MessageHeader> {
        self.header.as_ref()
    }

    /// Puts fields of ours before the client's first byte.
    pub(super) fn add_fields(&mut self, fields: &str) {
        assert_eq!(self.size, self.bytes.len() as u64);
        let at = self.trace_bytes as usize;
        let added = fields.len();
        let before = self.bytes.len();
        self.bytes.extend_from_slice(fields.as_bytes());
        self.bytes.copy_within(at..before, at + added);
        self.bytes[at..at + added].copy_from_slice(fields.as_bytes());
        self.trace_bytes += added as u64;
        self.size += added as u64;
    }

    /// Repairs the header of a submitted message.
    pub(super) fn repair_header(&mut self, defaults: &Defaults<'_>) {
        let (length, fields) = repair(self.clients_bytes().0, defaults);
        self.is_eight_bit |= !fields.is_ascii();
        self.header = Some(MessageHeader::of(&fields));
        self.replace_fields(length, fields);
    }

    /// Replaces the client's first `length` bytes.
    pub(super) fn replace_fields(&mut self, length: usize, fields: Vec<u8>) {
        let start = self.trace_bytes as usize;
        let growth = fields.len() as i64 - length as i64;
        self.repair_bytes += growth;
        self.size = self.size.saturating_add_signed(growth);
        self.bytes.splice(start..start + length, fields);
    }

    /// True if the bytes do not fit one log entry.
    pub(super) fn needs_cut(&self) -> bool {
        self.bytes.len() > PIECE_BYTES
    }

    /// Takes out the first [`PIECE_BYTES`].
    pub(super) fn cut_piece(&mut self) -> Vec<u8> {
        let rest = self.bytes.split_off(PIECE_BYTES);
        std::mem::replace(&mut self.bytes, rest)
    }

    /// Takes out all bytes, with their memory.
    pub(super) fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }
}
