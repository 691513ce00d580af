//! Small files beside the log, which are replaced as a whole.
//!
//! A file with a value holds the payload's length (u16), its CRC-32, then the value in bincode.

use std::io;

use bincode::{Decode, Encode};
use holdfast_storage::codec::{decode, encode};
use holdfast_storage::disk::Disk;

/// Reads the value of the file `name`. Damage gives [`io::ErrorKind::InvalidData`].
pub(crate) fn load<T: Decode<()>>(disk: &dyn Disk, name: &str) -> io::Result<T> {
    let file = disk.open(name)?;
    let mut prefix = [0; 6];
    file.read_at(&mut prefix, 0)?;
    let mut payload = vec![0; u16::from_le_bytes([prefix[0], prefix[1]]).into()];
    file.read_at(&mut payload, prefix.len() as u64)?;
    if crc32fast::hash(&payload).to_le_bytes() != prefix[2..] {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "damaged"));
    }
    decode("file", &payload).map_err(io::Error::other)
}

/// Stores `value` in the file `name`, atomically and durably.
pub(crate) fn store<T: Encode>(disk: &dyn Disk, name: &str, value: &T) -> io::Result<()> {
    let payload = encode(value);
    let length = (payload.len() as u16).to_le_bytes();
    let crc = crc32fast::hash(&payload).to_le_bytes();
    replace(disk, name, &[&length[..], &crc, &payload].concat())
}

pub(crate) fn exists(disk: &dyn Disk, name: &str) -> io::Result<bool> {
    Ok(disk.list()?.iter().any(|found| found == name))
}

/// Replaces a file atomically and durably.
pub(crate) fn replace(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let new = format!("{name}.new");
    if exists(disk, &new)? {
        disk.remove(&new)?;
    }
    let file = disk.create(&new)?;
    file.write_at(bytes, 0)?;
    file.sync_data()?;
    disk.rename(&new, name)?;
    disk.sync_dir()
}
