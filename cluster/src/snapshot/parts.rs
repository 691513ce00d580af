//! Splits a snapshot into parts of bounded size, and reassembles it.
//!
//! A snapshot holds tables, rows and a list of the bodies they need. The leader reads parts as it
//! sends them. The follower logs the rows, fetches missing bodies, and installs. A crash of either
//! only causes repeated work.

use bincode::{Decode, Encode};
use holdfast_storage::codec::{decode_large, encode};
use holdfast_storage::{BodySet, Bytes, LogIndex, LogPosition, ReadError};

use crate::limits::{SNAPSHOT_BYTES_MAX, SNAPSHOT_PART_BYTES};
use crate::machine::SnapshotChunks;
use crate::raft::codec::CheckpointTables;

/// One request's share of a snapshot's tables, rows and body indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SnapshotPart {
    /// A slice of the encoded tables.
    pub(crate) tables: Vec<u8>,
    pub(crate) rows: Vec<(u128, Vec<u8>)>,
    pub(crate) bodies: Vec<LogIndex>,
}

/// Cuts a state into parts of bounded size while it is read; at least one.
pub(crate) struct SnapshotReader {
    /// The unsent rest of the encoded tables.
    tables: Bytes,
    chunks: SnapshotChunks,
    is_first: bool,
}

impl SnapshotReader {
    pub(crate) fn new(tables: &CheckpointTables, chunks: SnapshotChunks) -> SnapshotReader {
        SnapshotReader { tables: encode(tables).into(), chunks, is_first: true }
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<SnapshotPart, ReadError>;

    fn next(&mut self) -> Option<Result<SnapshotPart, ReadError>> {
        let piece = self.tables.split_to(SNAPSHOT_PART_BYTES.min(self.tables.len()));
        let mut part = SnapshotPart { tables: piece.to_vec(), ..SnapshotPart::default() };
        let mut bytes = piece.len();
        while bytes < SNAPSHOT_PART_BYTES {
            let chunk = match self.chunks.next() {
                None => break,
                Some(Ok(chunk)) => chunk,
                Some(Err(error)) => return Some(Err(error)),
            };
            bytes += chunk.rows.iter().map(|(key, row)| row.len() + size_of_val(key)).sum::<usize>();
            bytes += chunk.bodies.len() * (size_of::<LogIndex>() + 1);
            part.rows.extend(chunk.rows);
            part.bodies.extend(chunk.bodies);
        }
        let is_any = std::mem::take(&mut self.is_first) || part != SnapshotPart::default();
        is_any.then_some(Ok(part))
    }
}

/// Collects the parts of one snapshot. Part 0 of any snapshot resets it.
#[derive(Debug, Default)]
pub(crate) struct SnapshotAssembler {
    /// The sender's id and the snapshot's position.
    of: Option<(u64, Option<LogPosition>)>,
    next: u32,
    bytes: usize,
    tables: Vec<u8>,
    bodies: BodySet,
}

impl SnapshotAssembler {
    /// Takes a part, and gives back its rows.
    ///
    /// # Errors
    /// If the part is out of order, or the snapshot exceeds [`SNAPSHOT_BYTES_MAX`].
    pub(crate) fn add(
        &mut self,
        of: (u64, Option<LogPosition>),
        number: u32,
        part: SnapshotPart,
    ) -> Result<Vec<(u128, Vec<u8>)>, String> {
        if number == 0 {
            *self = SnapshotAssembler { of: Some(of), ..SnapshotAssembler::default() };
        }
        if self.of != Some(of) || self.next != number {
            return Err(format!("part {number} of a snapshot is not the one that is waited for"));
        }
        self.next += 1;
        self.bytes += part.tables.len() + part.rows.iter().map(|(_, row)| row.len()).sum::<usize>();
        if self.bytes > SNAPSHOT_BYTES_MAX {
            *self = SnapshotAssembler::default();
            return Err("the snapshot is larger than this node takes".into());
        }
        self.tables.extend(part.tables);
        self.bodies.extend(part.bodies);
        Ok(part.rows)
    }

    /// The tables and the bodies, once all parts are there.
    ///
    /// # Errors
    /// If some are missing, or the tables do not decode.
    pub(crate) fn complete(
        &mut self,
        of: (u64, Option<LogPosition>),
        parts: u32,
    ) -> Result<(CheckpointTables, BodySet), String> {
        let found = std::mem::take(self);
        if found.of != Some(of) || found.next != parts {
            return Err(format!("{} of {parts} parts of the snapshot have come", found.next));
        }
        let tables = decode_large("snapshot", &found.tables).map_err(|e| e.to_string())?;
        Ok((tables, found.bodies))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::Term;

    use super::*;
    use crate::machine::SnapshotChunk;

    #[test]
    fn p1_a_snapshot_in_parts_is_the_same_or_none() {
        let rows: Vec<(u128, Vec<u8>)> = (0..40_000).map(|key| (key, vec![key as u8; 300])).collect();
        let bodies: Vec<LogIndex> = (0..900_000).map(LogIndex).collect();
        let chunk = |n: usize| {
            let rows = rows[n * 400..(n + 1) * 400].to_vec();
            SnapshotChunk { rows, bodies: bodies.iter().skip(n * 9000).take(9000).copied().collect() }
        };
        let chunks: Vec<_> = (0..100).map(|n| Ok(chunk(n))).collect();
        let tables =
            CheckpointTables { machine: vec![7; 3 * SNAPSHOT_PART_BYTES], ..CheckpointTables::default() };
        let parts = SnapshotReader::new(&tables, Box::new(chunks.into_iter()));
        let parts: Vec<SnapshotPart> = parts.map(|part| part.unwrap()).collect();
        assert_eq!(
            SnapshotReader::new(&CheckpointTables::default(), Box::new(std::iter::empty())).count(),
            1
        );
        let at = |index| (1, Some(LogPosition { term: Term(1), index: LogIndex(index) }));
        assert!(parts.len() > 3, "{} parts", parts.len());
        let mut assembler = SnapshotAssembler::default();
        let count = parts.len() as u32;
        // Broken off and begun anew, another snapshot in between.
        for (number, part) in parts.iter().take(2).enumerate() {
            assembler.add(at(7), number as u32, part.clone()).unwrap();
        }
        assert!(assembler.add(at(7), 3, parts[3].clone()).is_err(), "one is missing");
        assembler.add(at(8), 0, parts[0].clone()).unwrap();
        assert!(assembler.add(at(7), 2, parts[2].clone()).is_err(), "that one was given up");
        let mut found = Vec::new();
        for (number, part) in parts.into_iter().enumerate() {
            assert!(encode(&part).len() <= SNAPSHOT_PART_BYTES + 300_000);
            found.extend(assembler.add(at(7), number as u32, part).unwrap());
        }
        assert_eq!(found, rows);
        assert!(SnapshotAssembler::default().complete(at(7), count).is_err(), "a node that was restarted");
        let (found_tables, found_bodies) = assembler.complete(at(7), count).unwrap();
        assert_eq!(found_tables, tables);
        assert!(found_bodies.iter().map(|(index, ())| index).eq(bodies));
        assert!(assembler.complete(at(7), count).is_err(), "it is installed once");
    }
}
