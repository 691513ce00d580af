//! Verifies a server in full, except that its certificate may have expired.
//!
//! Only the `pki` commands use this, to reach the nodes that most need a new certificate.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use super::x509::X509;

/// Runs the standard verifier at the last valid second of an expired certificate.
#[derive(Debug)]
pub struct ExpiryTolerant(pub Arc<WebPkiServerVerifier>);

impl ServerCertVerifier for ExpiryTolerant {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let until = X509::from_der(leaf).map_err(|_| CertificateError::BadEncoding)?.validity().until;
        let at = Duration::from_secs(now.as_secs().min(until.max(0) as u64));
        self.0.verify_server_cert(leaf, intermediates, name, ocsp, UnixTime::since_unix_epoch(at))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
