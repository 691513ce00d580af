//! Pure. The cluster's secret, and hashes of tokens. Records hold a token's hash, never the token.

use aws_lc_rs::{constant_time, digest, hmac};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::kind::Kind;
use super::record::Key;

/// The key of all keyed hashes. The first change creates it.
#[derive(Serialize, Deserialize)]
pub(super) struct ClusterSecret {
    pub(super) secret: String,
}

impl ClusterSecret {
    pub(super) fn key() -> Key<ClusterSecret> {
        Key::new(Kind::Secret, "cluster")
    }
}

/// Returns the SHA-256 of `token` in hexadecimal.
pub fn hash(token: &str) -> String {
    HEXLOWER.encode(digest::digest(&digest::SHA256, token.as_bytes()).as_ref())
}

/// Compares two secrets in constant time.
pub fn equal(a: &str, b: &str) -> bool {
    constant_time::verify_slices_are_equal(a.as_bytes(), b.as_bytes()).is_ok()
}

/// Returns the HMAC-SHA-256 of `data`. Different purposes give unrelated results.
pub fn keyed_hash(key: &[u8], purpose: &str, data: &[u8]) -> [u8; 32] {
    let message = [purpose.as_bytes(), b"\0", data].concat();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &message);
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}
