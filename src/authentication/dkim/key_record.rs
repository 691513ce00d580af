//! Pure. Public keys as TXT records (RFC 6376 §3.6.1), and the check of a signature by one.

use std::ops::RangeInclusive;

use aws_lc_rs::rsa;
use aws_lc_rs::signature::{
    ED25519, ED25519_PUBLIC_KEY_LEN, RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY as RSA_SHA256,
    RsaParameters, UnparsedPublicKey,
};

use super::flaw::Flaw;
use super::signature::{Algorithm, Signature};
use super::tags::{Tags, base64};

/// Sizes of the RSA keys that we accept (RFC 8301 §3.2).
const RSA_BITS: RangeInclusive<u32> = 1024..=4096;
/// Longest record; a longer one is malformed. A key of 4096 bits takes 736 characters.
const RECORD_BYTES_MAX: usize = 8192;

/// Returns the TXT record for a key from [`SigningKey::public_key`](super::SigningKey::public_key).
pub fn key_record(public_key: &str) -> String {
    format!("v=DKIM1; k=rsa; p={public_key}")
}

/// True if verifiers can check our signatures with `record`, and it holds `public_key`.
pub fn publishes(record: &[u8], public_key: &str) -> bool {
    let ours = base64(public_key.as_bytes()).and_then(|der| rsa_key(&der).ok());
    KeyRecord::parse(record)
        .is_ok_and(|record| record.algorithm == Algorithm::Rsa && Some(record.key) == ours)
}

/// A record with a key that may sign mail with SHA-256.
pub(super) struct KeyRecord {
    algorithm: Algorithm,
    /// An `RSAPublicKey` in DER, or the 32 bytes of an Ed25519 key.
    key: Vec<u8>,
    /// True for `t=s`, which forbids an identity in a subdomain.
    is_strict: bool,
}

impl KeyRecord {
    pub(super) fn parse(record: &[u8]) -> Result<KeyRecord, Flaw> {
        if record.len() > RECORD_BYTES_MAX {
            return Err(Flaw::MalformedKey);
        }
        let tags = Tags::parse(record);
        let has_bad_version = tags.get("v").is_some_and(|it| it != b"DKIM1");
        if !tags.is_well_formed || has_bad_version {
            return Err(Flaw::MalformedKey);
        }
        let key = tags.get("p").and_then(base64).ok_or(Flaw::MalformedKey)?;
        if key.is_empty() {
            return Err(Flaw::RevokedKey);
        }
        let allows = |name, item| tags.lists(name, item).unwrap_or(true);
        if !(allows("h", "sha256") && (allows("s", "email") || allows("s", "*"))) {
            return Err(Flaw::UnfitKey);
        }
        let (algorithm, key) = match tags.get("k").unwrap_or(b"rsa").to_ascii_lowercase().as_slice() {
            b"rsa" => (Algorithm::Rsa, rsa_key(&key)?),
            b"ed25519" if key.len() == ED25519_PUBLIC_KEY_LEN => (Algorithm::Ed25519, key),
            b"ed25519" => return Err(Flaw::MalformedKey),
            _ => return Err(Flaw::UnfitKey),
        };
        Ok(KeyRecord { algorithm, key, is_strict: tags.lists("t", "s") == Some(true) })
    }

    /// Checks that this key made `signature` (RFC 6376 §6.1.2, §6.1.3).
    pub(super) fn verify(&self, signature: &Signature) -> Result<(), Flaw> {
        if self.algorithm != signature.algorithm || self.is_strict && signature.is_for_subdomain {
            return Err(Flaw::UnfitKey);
        }
        let hash = &signature.header_hash;
        let value = &signature.value;
        let checked = match self.algorithm {
            Algorithm::Rsa => UnparsedPublicKey::new(&RSA_SHA256, &self.key).verify_digest(hash, value),
            // Ed25519 takes the hash as its message (RFC 8463 §3).
            Algorithm::Ed25519 => UnparsedPublicKey::new(&ED25519, &self.key).verify(hash.as_ref(), value),
        };
        checked.map_err(|_| Flaw::HeaderChanged)
    }
}

/// Returns the `RSAPublicKey` in `der`, which holds it bare or in a `SubjectPublicKeyInfo`.
fn rsa_key(der: &[u8]) -> Result<Vec<u8>, Flaw> {
    let key = rsa::PublicKey::from_der(der).map_err(|_| Flaw::MalformedKey)?;
    let bits = RsaParameters::public_modulus_len(key.as_ref()).map_err(|_| Flaw::MalformedKey)?;
    if RSA_BITS.contains(&bits) { Ok(key.as_ref().to_vec()) } else { Err(Flaw::KeySize) }
}
