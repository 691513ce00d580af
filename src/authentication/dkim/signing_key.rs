//! Pure. A private RSA key that signs mail.

use std::fmt;

use aws_lc_rs::digest::Digest;
use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use data_encoding::BASE64;

/// Longest modulus: 4096 bits, the most that verifiers must accept (RFC 8301 §3.2).
pub(super) const MODULUS_BYTES_MAX: usize = 512;

/// Why a key could not be made, read or used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The stored bytes are no usable key.
    #[error("not an RSA key of 2048 to 4096 bits")]
    Unreadable,
    /// The signer's domain and selector do not make a DNS name.
    #[error("the selector and the domain do not make a DNS name")]
    BadName,
    /// The cryptographic library reported a failure.
    #[error("the RSA operation failed")]
    Failed,
}

/// A parsed private key. `Debug` shows only its public half.
pub struct SigningKey {
    pair: KeyPair,
    public_key: String,
}

impl SigningKey {
    /// Makes a key of 2048 bits. This blocks for about 0.1 s.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn generate() -> Result<SigningKey, KeyError> {
        SigningKey::of(KeyPair::generate(KeySize::Rsa2048).map_err(|_| KeyError::Failed)?)
    }

    /// Reads what [`SigningKey::to_pkcs8`] wrote.
    ///
    /// # Errors
    /// If `der` is not an RSA key of 2048 to 4096 bits.
    pub fn from_pkcs8(der: &[u8]) -> Result<SigningKey, KeyError> {
        SigningKey::of(KeyPair::from_pkcs8(der).map_err(|_| KeyError::Unreadable)?)
    }

    /// Reads an `RSAPrivateKey` (PKCS #1), as older versions of `opendkim-genkey` write it.
    ///
    /// # Errors
    /// As [`SigningKey::from_pkcs8`].
    pub fn from_pkcs1(der: &[u8]) -> Result<SigningKey, KeyError> {
        SigningKey::of(KeyPair::from_der(der).map_err(|_| KeyError::Unreadable)?)
    }

    /// Returns the private key as unencrypted PKCS #8 in DER.
    ///
    /// # Errors
    /// If the cryptographic library fails.
    pub fn to_pkcs8(&self) -> Result<Vec<u8>, KeyError> {
        self.pair.as_der().map(|der| der.as_ref().to_vec()).map_err(|_| KeyError::Failed)
    }

    /// Returns the `SubjectPublicKeyInfo` in base64, as `p=` holds it.
    pub fn public_key(&self) -> String {
        self.public_key.clone()
    }

    pub(super) fn sign(&self, hash: &Digest) -> Result<Vec<u8>, KeyError> {
        let mut signature = vec![0; self.pair.public_modulus_len()];
        self.pair.sign_digest(&RSA_PKCS1_SHA256, hash, &mut signature).map_err(|_| KeyError::Failed)?;
        Ok(signature)
    }

    fn of(pair: KeyPair) -> Result<SigningKey, KeyError> {
        if pair.public_modulus_len() > MODULUS_BYTES_MAX {
            return Err(KeyError::Unreadable);
        }
        let der = pair.public_key().as_der().map_err(|_| KeyError::Failed)?;
        Ok(SigningKey { public_key: BASE64.encode(der.as_ref()), pair })
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SigningKey").field("public_key", &self.public_key).finish_non_exhaustive()
    }
}
