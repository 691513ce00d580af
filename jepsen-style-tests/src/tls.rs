//! TLS as a sender wants it that encrypts where it can: any certificate will do (RFC 7435). The nodes' names are not looked at.

use std::io::{Error, Read, Result, Write};
use std::net::TcpStream;
use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, SupportedKxGroup, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned};

/// A connection, encrypted or not yet.
pub(crate) enum Stream {
    Clear(TcpStream),
    Encrypted(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// Encrypts what follows, after STARTTLS.
    pub(crate) fn encrypt(stream: TcpStream) -> Result<Stream> {
        Stream::encrypt_with(stream, usual())
    }

    /// As [`Stream::encrypt`], with another configuration.
    pub(crate) fn encrypt_with(stream: TcpStream, config: Arc<ClientConfig>) -> Result<Stream> {
        let name = ServerName::try_from("node.test.example").map_err(Error::other)?;
        let connection = ClientConnection::new(config, name).map_err(Error::other)?;
        let mut stream = StreamOwned::new(connection, stream);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        Ok(Stream::Encrypted(Box::new(stream)))
    }
}

impl Read for Stream {
    fn read(&mut self, octets: &mut [u8]) -> Result<usize> {
        match self {
            Stream::Clear(stream) => stream.read(octets),
            Stream::Encrypted(stream) => stream.read(octets),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, octets: &[u8]) -> Result<usize> {
        match self {
            Stream::Clear(stream) => stream.write(octets),
            Stream::Encrypted(stream) => stream.write(octets),
        }
    }

    fn flush(&mut self) -> Result<()> {
        match self {
            Stream::Clear(stream) => stream.flush(),
            Stream::Encrypted(stream) => stream.flush(),
        }
    }
}

/// Returns the configuration that all ordinary clients share, with its sessions.
pub(crate) fn usual() -> Arc<ClientConfig> {
    static CONFIG: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| {
        Arc::new(config(aws_lc_rs::default_provider()).expect("a provider knows its own suites"))
    });
    CONFIG.clone()
}

/// Returns a configuration that offers only `groups`, and remembers nothing of earlier handshakes.
pub(crate) fn offering(
    groups: &[&'static dyn SupportedKxGroup],
) -> std::result::Result<Arc<ClientConfig>, rustls::Error> {
    let mut config = config(CryptoProvider { kx_groups: groups.to_vec(), ..aws_lc_rs::default_provider() })?;
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

fn config(provider: CryptoProvider) -> std::result::Result<ClientConfig, rustls::Error> {
    let provider = Arc::new(provider);
    let anybody = Arc::new(Anybody(provider.clone()));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(builder.dangerous().with_custom_certificate_verifier(anybody).with_no_client_auth())
}

/// Takes any certificate whose key the other side has.
#[derive(Debug)]
struct Anybody(Arc<CryptoProvider>);

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> std::result::Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
