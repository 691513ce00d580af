//! Pure. Lists the names in RAR and 7z archives, whose files are not unpacked.
//!
//! Each reader fails unless it has seen all names, or has noted that a password hides them.

use std::io::Read;

use lzma_rust2::{Lzma2Reader, LzmaReader};

use super::bytes::{Reader, until_nul, utf16};
use super::search::Search;

/// Largest header of a 7z archive, unpacked.
const HEADER_BYTES_MAX: u64 = 4 << 20;
/// The id of AES among the methods of 7z.
const AES: &[u8] = b"\x06\xf1\x07\x01";

pub(super) fn rar(search: &mut Search<'_>, bytes: &[u8]) -> Option<()> {
    let mut reader = Reader(bytes.get(6..)?);
    let read_block =
        if reader.skips(&[1, 0]) { block_of_rar5 } else { reader.take(1).map(|_| block_of_rar4)? };
    while !reader.0.is_empty() && search.count_file().and(read_block(search, &mut reader))? {}
    Some(())
}

/// Reads one block. Returns false after the last one that can be read.
fn block_of_rar4(search: &mut Search<'_>, reader: &mut Reader<'_>) -> Option<bool> {
    let kind = reader.take(3)?[2];
    let flags = reader.number(2)?;
    let size = reader.number(2)?;
    let header = reader.take(size.checked_sub(7)?)?;
    let has_data = matches!(kind, 0x74 | 0x7a) || flags & 0x8000 != 0;
    reader.take(if has_data { Reader(header).number(4)? } else { 0 })?;
    match kind {
        0x73 if flags & 0x80 != 0 => search.note_encrypted(true),
        0x74 => {
            let length = Reader(header.get(19..)?).number(2)?;
            let name = Reader(header.get(if flags & 0x100 != 0 { 33 } else { 25 }..)?).take(length)?;
            if flags & 4 != 0 {
                search.note_encrypted(false);
            }
            return search.check_listed(&until_nul(name)).map(|()| true);
        }
        0x7b => {}
        _ => return Some(true),
    }
    Some(false)
}

/// The same for version 5.
fn block_of_rar5(search: &mut Search<'_>, reader: &mut Reader<'_>) -> Option<bool> {
    let size = reader.take(4).and(reader.leb128())?;
    let mut header = Reader(reader.take(size)?);
    let kind = header.leb128()?;
    let flags = header.leb128()?;
    let extra_bytes = if flags & 1 != 0 { header.leb128()? } else { 0 };
    reader.take(if flags & 2 != 0 { header.leb128()? } else { 0 })?;
    match kind {
        2 => {
            let flags = header.leb128()?;
            let _size = header.leb128()?;
            let _attributes = header.leb128()?;
            header.take(2 * (flags & 2) + (flags & 4))?;
            let _method = header.leb128()?;
            let _system = header.leb128()?;
            let length = header.leb128()?;
            let name = until_nul(header.take(length)?);
            let mut extra = Reader(header.take(extra_bytes)?);
            while let Some(record) = extra.leb128().and_then(|size| extra.take(size)) {
                if record.starts_with(&[1]) {
                    search.note_encrypted(false);
                }
            }
            return search.check_listed(&name).map(|()| true);
        }
        4 => search.note_encrypted(true),
        5 => {}
        _ => return Some(true),
    }
    Some(false)
}

/// Unpacks a header of 7z that is one stream of LZMA or LZMA2. `streams` follows the archive's first 32 bytes.
fn unpack_header(search: &mut Search<'_>, mut info: Reader<'_>, streams: &[u8]) -> Option<Vec<u8>> {
    let offset = info.skips(&[0x06]).then(|| info.packed())??;
    let size = info.skips(&[0x01, 0x09]).then(|| info.packed())??;
    if info.skips(&[0x0a, 0x01]) {
        info.take(4)?;
    }
    // One folder with one coder. LZMA has five bytes of properties, and LZMA2 one.
    let properties = if info.skips(b"\0\x07\x0b\x01\0\x01").then(|| info.skips(b"\x23\x03\x01\x01\x05"))? {
        info.take(5)?
    } else {
        info.skips(b"\x21\x21\x01").then(|| info.take(1))??
    };
    let unpacked = info.skips(&[0x0c]).then(|| info.packed())?.filter(|it| *it <= HEADER_BYTES_MAX)?;
    search.spend((unpacked + size.min(HEADER_BYTES_MAX)) as usize)?;
    let mut streams = Reader(streams);
    let packed = streams.take(offset).and(streams.take(size))?;
    let dictionary = unpacked.max(4096) as u32;
    let mut header = Vec::new();
    let reader: Box<dyn Read> = match properties {
        [_] => Box::new(Lzma2Reader::new(packed, dictionary, None)),
        _ => Box::new(LzmaReader::new_with_props(packed, unpacked, properties[0], dictionary, None).ok()?),
    };
    reader.take(unpacked).read_to_end(&mut header).ok().map(|_| header)
}

/// Finds the property of a 7z header that has the names: its id, its size, a zero, and UTF-16.
fn names_at(header: &[u8], at: usize) -> Option<&[u8]> {
    let mut reader = Reader(&header[at + 1..]);
    let size = reader.packed()?;
    let names = reader.take(size)?.strip_prefix(&[0])?;
    (names.len() > 2 && names.len().is_multiple_of(2) && names.ends_with(&[0, 0])).then_some(names)
}

pub(super) fn seven_zip(search: &mut Search<'_>, bytes: &[u8]) -> Option<()> {
    let mut reader = Reader(bytes.get(12..)?);
    let offset = reader.number(8)?;
    let size = reader.number(8)?;
    let _crc = reader.take(4)?;
    let streams = reader.0;
    let stored = reader.take(offset).and(reader.take(size))?;
    let has_aes = |bytes: &[u8]| memchr::memmem::find(bytes, AES).is_some();
    let header = match stored {
        [] => return Some(()),
        [0x17, ..] if has_aes(stored) => {
            search.note_encrypted(true);
            return Some(());
        }
        [0x17, info @ ..] => unpack_header(search, Reader(info), streams)?,
        _ => stored.to_vec(),
    };
    search.spend(header.len())?;
    if has_aes(&header) {
        search.note_encrypted(false);
    }
    // The parts before the names are not parsed, so each place that could be theirs counts.
    let mut has_names = false;
    for names in memchr::memchr_iter(0x11, &header).filter_map(|at| names_at(&header, at)) {
        search.spend(names.len())?;
        has_names = true;
        for name in utf16(names).split('\0').filter(|it| it.contains('.')) {
            search.count_file().and(search.check_listed(name))?;
        }
    }
    has_names.then_some(())
}
