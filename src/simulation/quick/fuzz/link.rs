//! The fuzz target for the frames of the link between clusters.

use bytes::BytesMut;
use holdfast_fleet::link::frame::{FrameError, FrameReader, FrameWriter, HEADER_BYTES};

const PAYLOAD_BYTES_MAX: usize = 300;

/// The frames are the same however the bytes arrive, and writing them gives these bytes again.
pub(super) fn link_frames(input: &[u8]) -> u64 {
    let read = |step: usize| {
        let mut reader = FrameReader::default();
        let mut frames = Vec::new();
        let mut all = || {
            for part in input.chunks(step) {
                reader.input.extend_from_slice(part);
                while let Some(frame) = reader.take(PAYLOAD_BYTES_MAX)? {
                    frames.push(frame);
                }
                assert!(reader.input.len() < HEADER_BYTES + PAYLOAD_BYTES_MAX);
            }
            reader.finish()
        };
        (all(), frames)
    };
    let (end, frames) = read(input.len() + 1);
    assert_eq!(read(1 + input.len() % 23), (end.clone(), frames.clone()));
    let mut writer = FrameWriter::default();
    let mut written = BytesMut::new();
    for frame in &frames {
        writer.put_header(frame, &mut written);
        written.extend_from_slice(&frame.payload);
    }
    assert!(input.starts_with(&written) && end.is_ok() == (written.len() == input.len()));
    let end = match end {
        Ok(()) => 0,
        Err(FrameError::Cut(_)) => 1,
        Err(FrameError::OutOfSequence { .. }) => 2,
        Err(FrameError::TooLong(_)) => 3,
        Err(FrameError::UnknownKind(_)) => 4,
    };
    frames.iter().take(4).fold(end, |signature, frame| signature * 8 + frame.kind as u64)
}
