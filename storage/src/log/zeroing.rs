//! Zeroes spare segment files in the background.
//!
//! A burst of zeros delays the writer's syncs, so they go in steps with pauses while it writes.
//! A streaming log gets files that are only allocated. Each sync of such a file also commits the
//! file system's journal, which costs less than a large batch's worth of zeros.
//!
//! A segment of large, erased bodies is nearly all zeros. It is read from the medium, and only its
//! other blocks are written.

use std::time::{Duration, Instant};

use super::shared::LogShared;
use super::state::{LogState, Segment};
use crate::clock;
use crate::disk::DiskFile;
use crate::limits::BLOCK_BYTES;
use crate::threading::lock;

/// Bytes that are written between two pauses.
const STEP_BYTES: u64 = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(15);
/// Lateness of an erasure after which the pauses end, because the same thread does it.
const ERASE_LATENESS_MAX: Duration = Duration::from_millis(500);

/// Length from which an erased body is worth skipping.
const LARGE_BODY_BYTES: u32 = 32 << 10;

/// The blocks of a file that get zeros.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Zeroing {
    All,
    /// Those that do not read as zeros.
    Remains,
}

impl Zeroing {
    /// Chooses for a segment without live records.
    pub(crate) fn of(segment: &Segment) -> Zeroing {
        let large: u32 =
            segment.erased.iter().map(|(_, bytes)| *bytes).filter(|it| *it >= LARGE_BODY_BYTES).sum();
        if !segment.other_key && large > segment.end / 2 { Zeroing::Remains } else { Zeroing::All }
    }
}

/// Zeroes the blocks in `from..to` that do not read as zeros, or all if they cannot be read.
fn zero_remains(file: &dyn DiskFile, from: u64, to: u64, buffer: &mut Vec<u8>) -> std::io::Result<()> {
    const ZEROS: &[u8] = &[0; BLOCK_BYTES as usize];
    buffer.resize((to - from) as usize, 0);
    if file.read_from_medium(buffer, from).is_err() {
        return file.write_zeros(from, to);
    }
    let blocks = buffer.chunks(ZEROS.len()).zip((from..).step_by(ZEROS.len()));
    blocks
        .filter(|(block, _)| *block != ZEROS)
        .try_for_each(|(block, at)| file.write_at(&ZEROS[..block.len()], at))
}

/// True if the writer needs the file soon, or a dead body has waited long.
fn is_urgent(state: &LogState, has_spare: bool, segment_bytes: u64, delay: Duration, now: Instant) -> bool {
    !has_spare && u64::from(state.synced.1) >= segment_bytes / 2
        || state.erasure_due(delay).is_some_and(|due| now >= due + ERASE_LATENESS_MAX)
}

impl LogShared {
    /// True if spare files are allocated anew instead of zeroed. A nearly full disk keeps its files.
    pub(super) fn skips_zeroing(&self) -> bool {
        self.has_spare_room() && self.state().load.is_streaming(clock::now())
    }

    /// Zeroes and syncs a segment file on the eraser's thread. A nearly full disk gets no pauses.
    pub(super) fn zero_in_steps(&self, file: &dyn DiskFile, zeroing: Zeroing) -> std::io::Result<()> {
        let mut synced = self.state().synced;
        let mut buffer = Vec::new();
        for from in (0..self.segment_bytes).step_by(STEP_BYTES as usize) {
            let before = std::mem::replace(&mut synced, self.state().synced);
            if synced != before && self.has_spare_room() {
                let has_spare = !lock(&self.pool).is_empty();
                if !is_urgent(&self.state(), has_spare, self.segment_bytes, self.erase_delay(), clock::now())
                {
                    self.pause(STEP_PAUSE);
                }
            }
            let to = self.segment_bytes.min(from + STEP_BYTES);
            match zeroing {
                Zeroing::All => file.write_zeros(from, to)?,
                Zeroing::Remains => zero_remains(file, from, to, &mut buffer)?,
            }
        }
        file.sync_data().map(|()| file.evict())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::state::PendingErase;
    use crate::position::{Location, LogIndex};

    #[test]
    fn neither_the_writer_nor_an_erasure_waits_for_pauses() {
        let mut state = LogState::default();
        let since = clock::now();
        let delay = Duration::from_secs(1);
        state.synced.1 = 49;
        assert!(!is_urgent(&state, false, 100, delay, since));
        state.synced.1 = 50;
        assert!(is_urgent(&state, false, 100, delay, since));
        state.dying.push(PendingErase { index: LogIndex(0), location: Location::default(), since });
        assert!(!is_urgent(&state, true, 100, delay, since + delay));
        assert!(is_urgent(&state, true, 100, delay, since + delay + ERASE_LATENESS_MAX));
    }
}
