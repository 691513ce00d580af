//! Reads a journal forwards from a cursor. It counts frames, because offsets change with the key.

use std::io;

use holdfast_base::clock;
use serde::{Deserialize, Serialize};

use crate::trace::feed::Part;
use crate::trace::frame::Content;
use crate::trace::journal::Journal;
use crate::trace::statement::{GapCause, Time};

/// Size at which a part's frames end.
const TAIL_BYTES: usize = 1 << 20;
/// Size that a frame counts for beyond its records.
const FRAME_BYTES: usize = 200;

/// A reader's position in one part of a node's journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The file's number and beginning; zeros before the first.
    pub(super) file: (u64, u64),
    /// Its frames that were read, and the time of the last.
    pub(super) frames: (usize, u64),
    /// Its size, if it was read to its end.
    bytes: Option<u64>,
    /// The time up to which the reader has all.
    pub seen_ms: u64,
}

impl Cursor {
    /// Returns the position before the first frame from `time` on.
    pub fn before(time: Time) -> Cursor {
        Cursor { seen_ms: time.0, ..Cursor::default() }
    }
}

/// A span of time whose records may be missing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeGap {
    /// Its beginning.
    pub from: Time,
    /// Its end.
    pub to: Time,
    /// The node.
    pub node: u64,
    /// The reason.
    pub cause: String,
}

/// Records, a gap, or only progress.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Frame {
    /// The node.
    pub node: u64,
    /// True for the part with the refusals.
    pub of_refusals: bool,
    /// The position after it.
    pub cursor: Cursor,
    /// The records.
    pub records: String,
    /// The gap.
    pub gap: Option<NodeGap>,
}

impl Journal {
    /// Returns the frames after the cursors of messages and refusals, and whether each part has more. Blocks.
    pub fn tail(&self, node: u64, cursors: [Cursor; 2]) -> io::Result<(Vec<Frame>, [bool; 2])> {
        let mut frames = Vec::new();
        let mut has_more = [false; 2];
        let now = clock::wall().into();
        self.flush();
        for part in Part::ALL {
            let mut push = |cursor, records, gap| {
                frames.push(Frame { node, of_refusals: part == Part::Refusals, cursor, records, gap })
            };
            has_more[part as usize] = self.read_on((node, part), cursors[part as usize], now, &mut push)?;
        }
        Ok((frames, has_more))
    }

    fn read_on(
        &self,
        (node, part): (u64, Part),
        mut cursor: Cursor,
        now: Time,
        push: &mut dyn FnMut(Cursor, String, Option<NodeGap>),
    ) -> io::Result<bool> {
        let (files, keys) = self.files(part);
        if files.is_empty() {
            return Err(io::Error::other("it has no journal; see [trace] keep, and its free space"));
        }
        let gap = |from_ms: u64, to: Time, cause: &str| {
            let cause =
                if part == Part::Refusals { format!("{cause} (only refusals)") } else { cause.into() };
            Some(NodeGap { from: Time(from_ms).min(to), to, node, cause })
        };
        let known = files.iter().position(|it| (it.number, it.begun.0) == cursor.file);
        let later = files.iter().position(|it| it.begun.0 > cursor.file.1 && it.written.0 >= cursor.seen_ms);
        let first = known.or(later).unwrap_or(files.len() - 1);
        let mut bytes = 0;
        let mut is_lost = known.is_none() && cursor.file.0 > 0;
        for (at, file) in files.iter().enumerate().skip(first) {
            if cursor.file != (file.number, file.begun.0) {
                is_lost |= at > first && file.number != cursor.file.0 + 1;
                cursor = Cursor { file: (file.number, file.begun.0), ..Cursor::before(Time(cursor.seen_ms)) };
                let lost = gap(cursor.seen_ms, file.begun, "its journal lost them before they were fetched");
                push(cursor, String::new(), lost.filter(|_| std::mem::take(&mut is_lost)));
            }
            if cursor.bytes.take() != Some(file.bytes) {
                let end = files.get(at + 1).map_or(file.written, |next| next.begun);
                let contents = match file.read(&keys, end) {
                    // The next file records the gap.
                    Err(_) if at + 1 < files.len() => {
                        is_lost = true;
                        continue;
                    }
                    contents => contents?,
                };
                let (mut read, last_ms) = cursor.frames;
                if read > 0 && contents.get(read - 1).map(time_of) != Some(last_ms) {
                    // Damage has changed the count. It is itself among the contents, as a gap.
                    read = contents.iter().position(|it| time_of(it) > last_ms).unwrap_or(contents.len());
                }
                for (number, content) in contents.into_iter().enumerate().skip(read) {
                    cursor.frames = (number + 1, time_of(&content));
                    cursor.seen_ms = time_of(&content);
                    match content {
                        Content::Records(_, records) => {
                            bytes += records.len() + FRAME_BYTES;
                            push(cursor, records, None);
                        }
                        // The part with the messages reports the same crash.
                        Content::Gap(it) if part == Part::Refusals && it.cause == GapCause::Crash => {}
                        Content::Gap(it) => push(
                            cursor,
                            String::new(),
                            it.cause.words().and_then(|why| gap(it.from.0, it.to, why)),
                        ),
                    }
                    if bytes >= TAIL_BYTES {
                        return Ok(true);
                    }
                }
            }
            cursor.bytes = Some(file.bytes);
        }
        push(Cursor { seen_ms: now.0, ..cursor }, String::new(), None);
        Ok(false)
    }
}

fn time_of(content: &Content) -> u64 {
    match content {
        Content::Records(time, _) => time.0,
        Content::Gap(gap) => gap.to.0,
    }
}
