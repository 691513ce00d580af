//! Pure. The encoding of checkpoint rows: one byte of feature level, then bincode.

use bincode::{Decode, Encode};
use holdfast_storage::codec::{decode_large, encode};

use crate::queue::feature_level;

/// Encodes `value` after the byte `level`.
pub(crate) fn encode_row<T: Encode>(level: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![level];
    bytes.extend_from_slice(&encode(value));
    bytes
}

/// Returns a row's feature level, or an error if this version does not know it.
pub(crate) fn row_level(what: &'static str, bytes: &[u8]) -> Result<u8, String> {
    let level = bytes.first().copied().unwrap_or(0);
    if feature_level::is_known(level) {
        Ok(level)
    } else {
        Err(format!("{what}: unknown feature level {level}; run the version that wrote it"))
    }
}

/// Decodes the value after the level byte. `what` names it in errors.
pub(crate) fn decode_row<T: Decode<()>>(what: &'static str, bytes: &[u8]) -> Result<T, String> {
    decode_large(what, bytes.get(1..).unwrap_or_default()).map_err(|e| e.to_string())
}
