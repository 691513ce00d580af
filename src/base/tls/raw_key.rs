//! Verifies that a peer holds the key of its certificate, and ignores the rest of the certificate.
//!
//! Old peers show X.509 version 1 or odd fields. Neither matters where any certificate is accepted
//! or the key is already known (RFC 7435, RFC 7672 §3.1.1).

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

/// RSA keys below this cannot be checked here, bits.
const RSA_BITS_MIN: usize = 2048;

/// Checks what a peer signed in a handshake.
#[derive(Clone, Debug)]
pub struct RawKeyVerifier {
    /// The provider of the signature algorithms.
    pub provider: Arc<CryptoProvider>,
    /// Accepts an RSA key that is too short to verify. Such a certificate authenticates nobody.
    pub accepts_short_rsa_keys: bool,
}

impl RawKeyVerifier {
    /// TLS 1.2.
    ///
    /// # Errors
    /// If somebody else signed.
    pub fn verify_tls12(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.accepts_short_rsa_keys && has_short_rsa_key(cert) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let key = key_of(cert)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // Which curve a key is of the scheme does not say before TLS 1.3: there may be several.
        let known = self.provider.signature_verification_algorithms.mapping.iter();
        let mut algorithms = known.filter(|(scheme, _)| *scheme == dss.scheme).flat_map(|(_, each)| *each);
        if algorithms.any(|one| key.verify_signature(*one, message, dss.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    /// TLS 1.3.
    ///
    /// # Errors
    /// As [`RawKeyVerifier::verify_tls12`].
    pub fn verify_tls13(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.accepts_short_rsa_keys && has_short_rsa_key(cert) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature_with_raw_key(message, &key_of(cert)?, dss, algorithms)
    }

    /// What can be checked.
    pub fn schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// A certificate's key, whatever else is in it.
///
/// # Errors
/// If there is none.
pub fn key_of(cert: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    // One of these takes old versions, the other impossible dates.
    if let Ok(cert) = webpki::EndEntityCert::try_from(cert) {
        return Ok(cert.subject_public_key_info());
    }
    let (_, parsed) = X509Certificate::from_der(cert).map_err(|_| CertificateError::BadEncoding)?;
    Ok(SubjectPublicKeyInfoDer::from(parsed.public_key().raw.to_vec()))
}

/// Whether a certificate's key is too short to be checked.
pub fn has_short_rsa_key(cert: &CertificateDer<'_>) -> bool {
    rsa_bits(cert).is_some_and(|bits| bits < RSA_BITS_MIN)
}

/// True if a certificate's key is shorter than today's advice for our own (NIST SP 800-57).
pub fn has_old_rsa_key(cert: &CertificateDer<'_>) -> bool {
    rsa_bits(cert).is_some_and(|bits| bits < 3072)
}

fn rsa_bits(cert: &CertificateDer<'_>) -> Option<usize> {
    let (_, parsed) = X509Certificate::from_der(cert).ok()?;
    if let Ok(PublicKey::RSA(rsa)) = parsed.public_key().parsed() { Some(rsa.key_size()) } else { None }
}
