//! TLS for SMTP listeners: choice of the server certificate, and optional client certificates.
//!
//! A client gets the first certificate that matches its SNI name (RFC 6066 §3), or else the first
//! of all. Certificates whose signature schemes it does not support are skipped.
//!
//! Listeners with a certificate offer STARTTLS, and inside TLS also REQUIRETLS. All offer
//! PIPELINING, SIZE, ENHANCEDSTATUSCODES, 8BITMIME, CHUNKING, DSN and SMTPUTF8.

mod read_ahead;
mod server_name;

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use holdfast_core::queue::tables::routes::TlsMin;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoClientAuth, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use tokio_rustls::TlsAcceptor;

pub(super) use self::read_ahead::ReadAhead;
pub use self::server_name::accept;
use holdfast_base::tls::certificate;
use holdfast_base::tls::raw_key::RawKeyVerifier;

/// TLS with certificates and their keys, 1.2 and later (RFC 8996 forbids what is older). `None` without a certificate. With `asks_clients` they may show
/// certificates of their own.
///
/// # Errors
/// If a file cannot be read or a key does not fit.
pub fn acceptor(
    certificates: &[(&Path, &Path)],
    asks_clients: bool,
    oldest: TlsMin,
) -> anyhow::Result<Option<TlsAcceptor>> {
    if certificates.is_empty() {
        return Ok(None);
    }
    let provider = Arc::new(server_name::provider());
    let own = |(cert, key): &(&Path, &Path)| {
        let own = CertifiedKey::from_der(
            certificate::chain("tls_cert", cert)?,
            certificate::key("tls_key", key)?,
            &provider,
        );
        let files = || format!("tls_cert = {}, tls_key = {}", cert.display(), key.display());
        own.map(Arc::new).with_context(files)
    };
    let own = certificates.iter().map(own).collect::<anyhow::Result<_>>()?;
    let clients: Arc<dyn ClientCertVerifier> = if asks_clients {
        Arc::new(ClientKeyVerifier(RawKeyVerifier {
            provider: provider.clone(),
            accepts_short_rsa_keys: true,
        }))
    } else {
        Arc::new(NoClientAuth)
    };
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(certificate::versions(oldest))?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::new(SniResolver(own)));
    // The strongest cipher that both know, not the one that the client likes best.
    config.ignore_client_order = true;
    Ok(Some(TlsAcceptor::from(Arc::new(config))))
}

/// Whether a certificate is for a host of this name.
pub fn is_for(leaf: &CertificateDer<'_>, name: &str) -> bool {
    let leaf = webpki::EndEntityCert::try_from(leaf);
    let name = ServerName::try_from(name);
    matches!((leaf, name), (Ok(leaf), Ok(name)) if leaf.verify_is_valid_for_subject_name(&name).is_ok())
}

/// Our certificates, never none.
#[derive(Debug)]
struct SniResolver(Vec<Arc<CertifiedKey>>);

impl ResolvesServerCert for SniResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        // Of two for one name, an old client may know the signatures of only one.
        let schemes = hello.signature_schemes();
        let known = || self.0.iter().filter(|own| own.key.choose_scheme(schemes).is_some());
        let chosen = known().find(|own| own.cert.first().is_some_and(|leaf| is_for(leaf, name)));
        chosen.or_else(|| known().next()).or(self.0.first()).cloned()
    }
}

/// Lets clients show any certificate whose key they have, or none: what it is worth is judged by its key.
#[derive(Debug)]
struct ClientKeyVerifier(RawKeyVerifier);

impl ClientCertVerifier for ClientKeyVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12(&server_name::as_sent(message), cert, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13(message, cert, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, SignatureAlgorithm};
    use rustls::crypto::aws_lc_rs;
    use rustls::pki_types::PrivatePkcs8KeyDer;
    use rustls::version::TLS12;
    use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

    use super::*;

    #[test]
    fn a_client_sees_a_certificate_whose_signatures_it_knows() {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let own = |algorithm: &'static SignatureAlgorithm| {
            let key = KeyPair::generate_for(algorithm).unwrap();
            let certificate =
                CertificateParams::new(vec!["mx.example".into()]).unwrap().self_signed(&key).unwrap();
            let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
            Arc::new(CertifiedKey::from_der(vec![certificate.der().clone()], key, &provider).unwrap())
        };
        let both = vec![own(&PKCS_ECDSA_P256_SHA256), own(&PKCS_RSA_SHA256)];
        let wanted = both[1].cert[0].clone();
        let mut roots = RootCertStore::empty();
        roots.add(wanted.clone()).unwrap();
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_no_client_auth().with_cert_resolver(Arc::new(SniResolver(both)));
        let mut server = ServerConnection::new(config.into()).unwrap();
        let mut old = aws_lc_rs::default_provider();
        old.cipher_suites.retain(|known| format!("{:?}", known.suite()).contains("ECDHE_RSA"));
        let config =
            ClientConfig::builder_with_provider(old.into()).with_protocol_versions(&[&TLS12]).unwrap();
        let config = config.with_root_certificates(roots).with_no_client_auth();
        let mut client = ClientConnection::new(config.into(), "mx.example".try_into().unwrap()).unwrap();
        for _ in 0..2 {
            let mut wire = Vec::new();
            client.write_tls(&mut wire).unwrap();
            server.read_tls(&mut &wire[..]).unwrap();
            server.process_new_packets().unwrap();
            wire.clear();
            while server.wants_write() {
                server.write_tls(&mut wire).unwrap();
            }
            client.read_tls(&mut &wire[..]).unwrap();
            client.process_new_packets().unwrap();
        }
        assert_eq!(client.peer_certificates().unwrap(), [wanted]);
    }
}
