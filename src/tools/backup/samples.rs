//! Backup files for tests and the fuzzer.

use std::hash::Hash;

use super::contents::Contents;
use super::file::{MAGIC, write_frame};

/// A backup as format 1 wrote it.
pub const PLAIN: &[u8] = include_bytes!("testdata/format-1.backup");

/// Returns the payloads of a valid file's frames.
pub fn payloads(file: &[u8]) -> Vec<&[u8]> {
    let mut rest = &file[MAGIC.len()..];
    let mut payloads = Vec::new();
    while let Some(length) = rest.first_chunk().map(|length| u32::from_le_bytes(*length) as usize) {
        payloads.push(&rest[8..8 + length]);
        rest = &rest[8 + length + 32..];
    }
    payloads
}

/// Returns a file with these payloads, whose digests all fit.
pub fn framed(payloads: &[&[u8]]) -> Vec<u8> {
    let mut file = MAGIC.to_vec();
    let mut digest = [0; 32];
    payloads
        .iter()
        .for_each(|payload| write_frame(&mut file, &mut digest, payload).expect("memory takes it"));
    file
}

/// Returns the header of a kept file.
pub fn header() -> &'static [u8] {
    payloads(PLAIN)[0]
}

/// Reads a file without a key. Returns the kind of its fault.
pub fn check(file: &[u8]) -> Result<(), impl Hash + use<>> {
    Contents::read(file, &Default::default(), None).map(drop).map_err(|why| std::mem::discriminant(&why))
}
