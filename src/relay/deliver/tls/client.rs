//! TLS client configurations. They accept any certificate, one valid for a name, or one matching
//! TLSA records or pinned keys.
//!
//! A listed self-signed certificate may name its host by the common name, if it has no other names.
//! An RSA key below 2048 bits authenticates no host, so one that a pin or a TLSA record identifies
//! by such a key gets no mail. Pins need `--to`, and a route has up to 16. `--tls-min 1.3` applies
//! only where TLS is mandatory, because TLS 1.2 is better than plaintext.
//!
//! All routes share one client certificate. A route that presents it needs `--to`, and `verify`,
//! `dane` or `require`. While the leader has none, the route's mail waits with 4.7.8.
//!
//! Key exchange follows the order of rustls, also for incoming mail: X25519MLKEM768, which needs
//! TLS 1.3 and protects recorded traffic from a future quantum computer; P-384; X25519; P-256. The
//! server has the last word. OpenSSL has ML-KEM from 3.5 on, so an older peer usually gets P-384,
//! which costs both sides more time. A client that begins with another key exchange needs one more
//! round trip.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::tls::certificate::versions;
use holdfast_base::tls::raw_key::RawKeyVerifier;
use holdfast_core::queue::tables::routes::TlsMin;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use serde::{Deserialize, Serialize};

use super::dane::{DaneAnchors, Verifier};
use super::listed::WebPkiOrListed;

/// Accepts any certificate, because `opportunistic` and `require` promise only encryption (RFC
/// 7435).
///
/// The peer must still prove that it has the certificate's key, where that can be checked. Short
/// RSA keys pass unchecked, because an attacker could present a certificate of its own anyway.
#[derive(Debug)]
struct AnyCertificate(RawKeyVerifier);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.schemes()
    }
}

/// The check that a host's certificate must pass.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum CertificateCheck {
    /// Any certificate passes.
    Any,
    /// The certificate must be valid for this name under WebPKI.
    WebPki(String),
    /// The certificate must match the host's TLSA records or the route's pinned keys.
    Anchors(Arc<DaneAnchors>),
}

/// Client configurations for each certificate check and minimum TLS version.
#[derive(Clone)]
pub struct ClientTls {
    provider: Arc<CryptoProvider>,
    /// Configurations that accept any certificate, indexed by [`TlsMin`].
    any: [Arc<ClientConfig>; 2],
    web_pki: [Arc<ClientConfig>; 2],
    judge: Arc<WebPkiOrListed>,
    /// The client certificate, for hosts that ask for one.
    own: Option<Arc<CertifiedKey>>,
}

impl ClientTls {
    /// Trusts the roots that browsers trust, and the operator's authorities and certificates in `more`.
    ///
    /// # Errors
    /// Fails if `more` has an invalid authority, or the cryptography provider lacks TLS 1.2 or 1.3.
    pub fn new(more: Vec<CertificateDer<'static>>) -> Result<ClientTls, rustls::Error> {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        for authority in &more {
            roots.add(authority.clone())?;
        }
        let web_pki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        let web_pki = web_pki.map_err(|e| rustls::Error::General(e.to_string()))?;
        let signatures = RawKeyVerifier { provider: provider.clone(), accepts_short_rsa_keys: false };
        ClientTls::build(provider, Arc::new(WebPkiOrListed { web_pki, listed: more, signatures }), None)
    }

    /// Returns configurations that present a client certificate. They share no session with these,
    /// because a resumed session keeps its identity.
    ///
    /// # Errors
    /// Fails if `key` is unusable or does not belong to `chain`.
    pub fn presenting(
        &self,
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
    ) -> Result<ClientTls, rustls::Error> {
        let own = CertifiedKey::from_der(chain, key, &self.provider)?;
        ClientTls::build(self.provider.clone(), self.judge.clone(), Some(Arc::new(own)))
    }

    fn build(
        provider: Arc<CryptoProvider>,
        judge: Arc<WebPkiOrListed>,
        own: Option<Arc<CertifiedKey>>,
    ) -> Result<ClientTls, rustls::Error> {
        let signatures = RawKeyVerifier { provider: provider.clone(), accepts_short_rsa_keys: true };
        let anybody = Arc::new(AnyCertificate(signatures));
        let any = |oldest| verified_by(&provider, oldest, anybody.clone(), own.as_ref());
        let web_pki = |oldest| verified_by(&provider, oldest, judge.clone(), own.as_ref());
        let any = [any(TlsMin::Tls12)?, any(TlsMin::Tls13)?];
        let web_pki = [web_pki(TlsMin::Tls12)?, web_pki(TlsMin::Tls13)?];
        Ok(ClientTls { provider, any, web_pki, judge, own })
    }

    /// Returns the operator's authorities and certificates.
    pub fn listed(&self) -> &[CertificateDer<'static>] {
        &self.judge.listed
    }

    /// Checks against WebPKI a chain that the handshake accepted unchecked.
    ///
    /// # Errors
    /// Says why the chain is not valid for `name`.
    pub fn judge(&self, chain: &[CertificateDer<'_>], name: &ServerName<'_>) -> Result<(), rustls::Error> {
        let (leaf, others) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let now = UnixTime::since_unix_epoch(Duration::from_secs(clock::unix_s()));
        self.judge.verify_server_cert(leaf, others, name, &[], now).map(drop)
    }

    /// Returns configurations without post-quantum key exchange. Their ClientHello fits into one
    /// packet.
    ///
    /// # Errors
    /// Fails if the cryptography provider lacks TLS 1.2 or 1.3.
    pub(crate) fn with_short_hello(&self) -> Result<ClientTls, rustls::Error> {
        let mut provider = CryptoProvider::clone(&self.provider);
        provider.kx_groups.retain(|group| !group.name().post_quantum_secure());
        ClientTls::build(Arc::new(provider), self.judge.clone(), self.own.clone())
    }

    /// Returns the configuration for the check `trust` and the minimum version `oldest`.
    ///
    /// # Errors
    /// Fails if the cryptography provider lacks the TLS version.
    pub fn config(
        &self,
        trust: &CertificateCheck,
        oldest: TlsMin,
    ) -> Result<Arc<ClientConfig>, rustls::Error> {
        match trust {
            CertificateCheck::Any => Ok(self.any[oldest as usize].clone()),
            CertificateCheck::WebPki(_) => Ok(self.web_pki[oldest as usize].clone()),
            CertificateCheck::Anchors(anchors) => {
                let signatures =
                    RawKeyVerifier { provider: self.provider.clone(), accepts_short_rsa_keys: false };
                let verifier = Arc::new(Verifier { anchors: anchors.clone(), signatures });
                verified_by(&self.provider, oldest, verifier, self.own.as_ref())
            }
        }
    }
}

fn verified_by(
    provider: &Arc<CryptoProvider>,
    oldest: TlsMin,
    verifier: Arc<dyn ServerCertVerifier>,
    own: Option<&Arc<CertifiedKey>>,
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(versions(oldest))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    Ok(Arc::new(match own {
        Some(own) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone()))),
        None => config.with_no_client_auth(),
    }))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};
    use rustls::pki_types::PrivatePkcs8KeyDer;
    use rustls::{ClientConnection, ServerConfig, ServerConnection};

    use super::*;

    /// RFC 8446 §4.4.3: certificates are public, so a server must prove that it has the key, even
    /// where any certificate passes.
    #[test]
    fn a_server_must_have_the_key_of_its_certificate() {
        let [own, other] = [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let names = vec!["mx.example".to_string()];
        let certificate = CertificateParams::new(names).unwrap().self_signed(&own).unwrap().der().clone();
        let pin = holdfast_base::tls::certificate::key_digest(&certificate).unwrap();
        let pinned = CertificateCheck::Anchors(Arc::new(DaneAnchors::of_pins(&[pin], "mx.example").unwrap()));
        let tls = ClientTls::new(Vec::new()).unwrap();
        let shakes = |key: &KeyPair, trust: &CertificateCheck, version| {
            let provider = tls.provider.clone();
            let signing =
                provider.key_provider.load_private_key(PrivatePkcs8KeyDer::from(key.serialize_der()).into());
            let shown = rustls::sign::CertifiedKey::new(vec![certificate.clone()], signing.unwrap());
            let config = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version]);
            let shown = Arc::new(rustls::sign::SingleCertAndKey::from(shown));
            let config = config.unwrap().with_no_client_auth().with_cert_resolver(shown);
            let mut server = ServerConnection::new(config.into()).unwrap();
            let config = tls.config(trust, TlsMin::Tls12).unwrap();
            let mut client = ClientConnection::new(config, "mx.example".try_into().unwrap()).unwrap();
            for _ in 0..3 {
                let mut wire = Vec::new();
                client.write_tls(&mut wire).unwrap();
                server.read_tls(&mut &wire[..]).unwrap();
                server.process_new_packets().unwrap();
                wire.clear();
                while server.wants_write() {
                    server.write_tls(&mut wire).unwrap();
                }
                client.read_tls(&mut &wire[..]).unwrap();
                if client.process_new_packets().is_err() {
                    return false;
                }
            }
            !client.is_handshaking()
        };
        for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
            for trust in [&CertificateCheck::Any, &pinned] {
                assert!(
                    shakes(&own, trust, version) && !shakes(&other, trust, version),
                    "{version:?} {trust:?}"
                );
            }
        }
    }
}
