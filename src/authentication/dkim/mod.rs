//! Pure. DKIM (RFC 6376): signing and verifying, with bodies that arrive in pieces.
//!
//! We sign with RSA-2048 and `relaxed/relaxed`. We verify RSA and Ed25519 (RFC 8463) in all forms.
//!
//! | Signature | Verdict |
//! | --- | --- |
//! | Both hashes match | `pass` |
//! | The body or the signed fields differ | `fail` |
//! | SHA-1, `l=`, or an RSA key outside 1024 to 4096 bits | `policy` |
//! | The key's lookup fails | `temperror` |
//! | Malformed or expired; its key is missing, revoked or not meant for it | `permerror` |

mod body;
mod canonical;
mod flaw;
mod key_record;
mod signature;
mod signer;
mod signing_key;
mod tags;
mod verifier;

pub use body::{BodyHash, BodyHasher};
pub use key_record::{key_record, publishes};
pub use signer::{SIGNATURE_BYTES_MAX, Signer};
pub use signing_key::{KeyError, SigningKey};
pub use verifier::{Outcome, SIGNATURES_MAX, Verifier};

#[cfg(test)]
mod judges;
#[cfg(test)]
mod tests;
