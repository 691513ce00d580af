//! WebPKI, extended by the certificates that the operator lists.
//!
//! A self-signed certificate often calls itself an authority, or has X.509 version 1, and WebPKI
//! refuses both. A listed one needs no chain, but must still be current and name the host.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::tls::raw_key::RawKeyVerifier;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::dane::{common_name, is_named};

/// Accepts a listed certificate, or one that is valid under WebPKI.
#[derive(Debug)]
pub(super) struct WebPkiOrListed {
    pub(super) web_pki: Arc<WebPkiServerVerifier>,
    pub(super) listed: Vec<CertificateDer<'static>>,
    pub(super) signatures: RawKeyVerifier,
}

impl WebPkiOrListed {
    fn is_listed(&self, certificate: &CertificateDer<'_>) -> bool {
        self.listed.iter().any(|listed| listed.as_ref() == certificate.as_ref())
    }
}

fn check_listed(leaf: &CertificateDer<'_>, name: &ServerName<'_>, time: UnixTime) -> Result<(), Error> {
    let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| CertificateError::BadEncoding)?;
    let [not_before, not_after] = [parsed.validity().not_before, parsed.validity().not_after]
        .map(|at| UnixTime::since_unix_epoch(Duration::from_secs(at.timestamp().try_into().unwrap_or(0))));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before }.into());
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after }.into());
    }
    match common_name(leaf) {
        Some(common) if is_named(&common, &name.to_str()) => Ok(()),
        Some(common) => Err(CertificateError::NotValidForNameContext {
            expected: name.to_owned(),
            presented: vec![common],
        }
        .into()),
        None => rustls::client::verify_server_name(&ParsedCertificate::try_from(leaf)?, name),
    }
}

impl ServerCertVerifier for WebPkiOrListed {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.is_listed(leaf) {
            check_listed(leaf, name, now).map(|()| ServerCertVerified::assertion())
        } else {
            self.web_pki.verify_server_cert(leaf, others, name, ocsp_response, now)
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.is_listed(cert) {
            self.signatures.verify_tls12(message, cert, dss)
        } else {
            self.web_pki.verify_tls12_signature(message, cert, dss)
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.is_listed(cert) {
            self.signatures.verify_tls13(message, cert, dss)
        } else {
            self.web_pki.verify_tls13_signature(message, cert, dss)
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.web_pki.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};

    use crate::deliver::tls::client::ClientTls;

    #[test]
    fn a_listed_certificate_must_be_current_and_name_the_host() {
        let make = |names: &[&str], (from, to): (i32, i32)| {
            let mut params =
                CertificateParams::new(Vec::from_iter(names.iter().map(|it| it.to_string()))).unwrap();
            params.distinguished_name.push(DnType::CommonName, "common.example");
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_before = date_time_ymd(from, 1, 1);
            params.not_after = date_time_ymd(to, 1, 1);
            params
                .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap()
                .der()
                .clone()
        };
        for (names, years, host, is_good) in [
            (&["mx.example"][..], (2000, 2999), "mx.example", true),
            (&["192.0.2.1"], (2000, 2999), "192.0.2.1", true),
            (&[], (2000, 2999), "common.example", true),
            (&[], (2000, 2999), "mx.example", false),
            (&["mx.example"], (2000, 2999), "common.example", false),
            (&["mx.example"], (2000, 2001), "mx.example", false),
            (&["mx.example"], (2998, 2999), "mx.example", false),
        ] {
            let listed = make(names, years);
            let name = host.try_into().unwrap();
            let tls = ClientTls::new(vec![listed.clone()]).unwrap();
            assert_eq!(tls.judge(&[listed], &name).is_ok(), is_good, "{names:?} {years:?} {host}");
            assert!(tls.judge(&[make(names, years)], &name).is_err(), "the same names with another key");
        }
    }
}
