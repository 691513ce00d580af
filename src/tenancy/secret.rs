//! Pure. The cluster's secret, and hashes of tokens. Records hold a token's hash, never the token.
//!
//! The secret has two uses. As a salt it never changes, because stored passwords and customers'
//! login addresses derive from it. As the key of signatures it grants something, so a rotation
//! replaces it. A restore brings back the key of its backup.

use aws_lc_rs::{constant_time, digest, hmac};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::kind::Kind;
use super::record::Key;
use super::timestamp::Timestamp;

/// Keys of signatures that are kept, the present one included.
const SIGNING_KEYS_MAX: usize = 16;

/// The keys of all keyed hashes. The first change creates the record.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ClusterSecret {
    /// The salt, and the first key of signatures.
    pub(super) secret: String,
    /// The later keys of signatures, newest first. They need `feature_level::SIGNING_KEYS`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rotations: Vec<Rotation>,
}

#[derive(Serialize, Deserialize)]
struct Rotation {
    key: String,
    at: Timestamp,
    /// True if it has ended the grace of all former keys.
    #[serde(default)]
    ends_grace: bool,
}

impl ClusterSecret {
    pub(super) fn key() -> Key<ClusterSecret> {
        Key::new(Kind::Secret, "cluster")
    }

    /// Returns the record of a new cluster.
    pub(super) fn new(random: [u8; 32]) -> ClusterSecret {
        ClusterSecret { secret: HEXLOWER.encode(&random), rotations: Vec::new() }
    }

    /// Makes `random` the key of signatures.
    pub(super) fn rotate(&mut self, random: [u8; 32], at: Timestamp, ends_grace: bool) {
        self.rotations.insert(0, Rotation { key: HEXLOWER.encode(&random), at, ends_grace });
        self.rotations.truncate(SIGNING_KEYS_MAX - 1);
    }

    /// Returns the present key of signatures.
    pub(super) fn signing_key(&self) -> &str {
        self.rotations.first().map_or(&self.secret, |it| &it.key)
    }

    /// Lists the present key of signatures and the former ones, newest first.
    pub(super) fn signing_keys(&self) -> impl Iterator<Item = &str> {
        self.rotations.iter().map(|it| it.key.as_str()).chain([self.secret.as_str()])
    }

    /// Lists the present key, and the former ones that were replaced at a time that `is_recent`.
    pub(super) fn keys_in_grace(&self, is_recent: impl Fn(Timestamp) -> bool) -> impl Iterator<Item = &str> {
        let former = self.rotations.iter().take_while(|it| !it.ends_grace && is_recent(it.at)).count();
        // The oldest rotation of a full list may not have replaced the first key.
        self.signing_keys().take((1 + former).min(SIGNING_KEYS_MAX - 1))
    }

    /// Returns the time of the last rotation.
    pub(super) fn rotated_at(&self) -> Option<Timestamp> {
        self.rotations.first().map(|it| it.at)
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
