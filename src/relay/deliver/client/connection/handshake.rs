//! STARTTLS and the TLS handshake of a connection, with their results for TLS reports.

use std::net::IpAddr;
use std::time::Duration;

use bytes::BytesMut;
use holdfast_base::cause::plain;
use holdfast_base::clock;
use holdfast_base::tls::certificate;
use holdfast_core::queue::tables::routes::TlsMin;
use rustls::AlertDescription;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::{Connection, ConnectionError, Dialer, Hello, broken};
use crate::deliver::client::remedy::explained;
use crate::deliver::diagnostic::EnhancedStatus;
use crate::deliver::host::candidate::Host;
use crate::deliver::tls::client::CertificateCheck;
use crate::deliver::tls::report::TlsFailure;
use crate::deliver::tls::requirement::TlsRequirement;

/// Time for a handshake with post-quantum key exchange. It is short, so that the second handshake
/// fits into the time that checks and notices allow for a host.
const POST_QUANTUM_TIMEOUT: Duration = Duration::from_secs(5);

impl Connection {
    pub(super) async fn encrypt(
        mut self,
        hello: Hello,
        check: &CertificateCheck,
        tls_min: TlsMin,
        dialer: &Dialer,
    ) -> Result<Connection, ConnectionError> {
        self.send(b"STARTTLS\r\n").await?;
        // Opportunistic TLS waits only briefly, to leave time for a plaintext connection.
        let is_needed = matches!(self.host.tls_requirement, TlsRequirement::Always(_));
        let time_limit = if is_needed { dialer.reply_timeout / 2 } else { dialer.connect_timeout };
        let reply = self.reply(time_limit).await.inspect_err(|_| {
            dialer.reports.note(&self.host, self.from, Err(TlsFailure::StarttlsNotSupported));
        })?;
        if reply.code != 220 {
            dialer.reports.note(&self.host, self.from, Err(TlsFailure::StarttlsNotSupported));
            let why = broken(
                EnhancedStatus::TLS_NOT_OFFERED,
                format!("STARTTLS was answered with {}", reply.one_line()),
            );
            return Err(self.quit_and_fail(why).await);
        }
        self.handshake(hello, check, tls_min, dialer).await
    }

    /// Begins TLS. If the handshake breaks off or stalls, the host gets a short ClientHello next.
    pub(super) async fn handshake(
        self,
        hello: Hello,
        check: &CertificateCheck,
        tls_min: TlsMin,
        dialer: &Dialer,
    ) -> Result<Connection, ConnectionError> {
        let config = match hello {
            Hello::PostQuantum => dialer.tls.config(check, tls_min),
            Hello::Short => dialer.tls.with_short_hello().and_then(|tls| tls.config(check, tls_min)),
        };
        let config = config.map_err(|e| broken(EnhancedStatus::TLS_FAILED, format!("TLS: {}", plain(e))))?;
        let note_failure = |failure, is_hello_suspect: bool| {
            let key = (self.host.name.as_str(), self.host.address);
            match hello {
                // Only the result of the second handshake is reported.
                Hello::PostQuantum if is_hello_suspect => {
                    return dialer.hints.note_short_hello(key, clock::now());
                }
                Hello::PostQuantum => {}
                Hello::Short => dialer.hints.forget_short_hello(key),
            }
            dialer.reports.note(&self.host, self.from, Err(failure));
        };
        let time_limit = match hello {
            Hello::PostQuantum => dialer.connect_timeout.min(POST_QUANTUM_TIMEOUT),
            Hello::Short => dialer.connect_timeout,
        };
        let name = server_name(check, (&self.host.name, self.host.address.ip()))?;
        let handshake = TlsConnector::from(config).connect(name, self.stream);
        let stream = timeout(time_limit, handshake)
            .await
            .map_err(|_| {
                note_failure(TlsFailure::ValidationFailure, true);
                broken(EnhancedStatus::TLS_FAILED, "TLS handshake timed out")
            })?
            .map_err(|e| {
                let error = e.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
                note_failure(TlsFailure::of(error), may_be_due_to_hello(error));
                let status = if self.host.must_require_tls && is_of_certificate(&e) {
                    EnhancedStatus::REQUIRETLS_UNMET
                } else {
                    EnhancedStatus::TLS_FAILED
                };
                broken(status, format!("TLS handshake: {}", explained(&e)))
            })?;
        dialer.reports.note(
            &self.host,
            self.from,
            testing_mode_result(stream.get_ref().1, &self.host, dialer),
        );
        let tls = Some(certificate::session_text(stream.get_ref().1));
        // Plaintext received after the 220 is discarded with the buffer. In TLS 1.3 the host may
        // still reject the handshake until it sends data (RFC 8446 §2).
        let is_tls_confirmed =
            stream.get_ref().1.protocol_version() != Some(rustls::ProtocolVersion::TLSv1_3);
        let stream = Box::new(stream);
        let buffer = BytesMut::new();
        Ok(Connection { stream, buffer, tls, is_tls_confirmed, ..self })
    }
}

/// True if the connection broke, or the host sent an alert that a large ClientHello can cause.
fn may_be_due_to_hello(error: Option<&rustls::Error>) -> bool {
    use AlertDescription::{DecodeError, HandshakeFailure, IllegalParameter, RecordOverflow};
    matches!(
        error,
        None | Some(rustls::Error::AlertReceived(
            DecodeError | HandshakeFailure | IllegalParameter | RecordOverflow
        ))
    )
}

/// True if the handshake failed because of the host's certificate.
fn is_of_certificate(e: &std::io::Error) -> bool {
    let e = e.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
    // `General` carries the errors of this relay's own verifier.
    matches!(e, Some(rustls::Error::InvalidCertificate(_) | rustls::Error::General(_)))
}

/// Returns the result to report for a session: under MTA-STS `testing`, the result of enforcement.
fn testing_mode_result(
    session: &rustls::ClientConnection,
    host: &Host,
    dialer: &Dialer,
) -> Result<(), TlsFailure> {
    let Some(is_listed) = host.applied.as_ref().and_then(|applied| applied.tested) else { return Ok(()) };
    if !is_listed {
        return Err(TlsFailure::ValidationFailure);
    }
    let name = ServerName::try_from(host.name.clone()).map_err(|_| TlsFailure::CertificateHostMismatch)?;
    let judged = dialer.tls.judge(session.peer_certificates().unwrap_or_default(), &name);
    judged.map_err(|e| TlsFailure::of(Some(&e)))
}

/// Returns the name that the host's certificate must match.
fn server_name(
    check: &CertificateCheck,
    (host, address): (&str, IpAddr),
) -> Result<ServerName<'static>, ConnectionError> {
    let name = match check {
        CertificateCheck::Anchors(anchors) => anchors.name(),
        CertificateCheck::WebPki(name) => name,
        CertificateCheck::Any => host,
    };
    match (ServerName::try_from(name.to_owned()), check) {
        (Ok(name), _) => Ok(name),
        // Do not fall back to the address, because a forged DNS answer could choose it.
        (Err(_), CertificateCheck::WebPki(_)) => {
            Err(broken(EnhancedStatus::TLS_FAILED, format!("no certificate can be for {name}")))
        }
        (Err(_), CertificateCheck::Anchors(_) | CertificateCheck::Any) => Ok(ServerName::from(address)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deliver::diagnostic::DiagnosticCode;

    /// Forged DNS could give a name that matches a policy's wildcard but no certificate, and an
    /// address that has one.
    #[test]
    fn an_address_stands_for_no_name_that_has_to_be_proven() {
        let address = IpAddr::from([192, 0, 2, 1]);
        let verified = |name: &str| server_name(&CertificateCheck::WebPki(name.into()), (name, address));
        assert!(verified("mx.example.com").is_ok() && verified("192.0.2.1").is_ok());
        for name in ["a-.example.com", "*.example.com", "a b.example.com", ""] {
            assert!(
                verified(name).unwrap_err().0.code == DiagnosticCode::Local(EnhancedStatus::TLS_FAILED),
                "{name:?}"
            );
            assert!(
                server_name(&CertificateCheck::Any, (name, address)).is_ok(),
                "{name:?}: any certificate will do"
            );
        }
    }
}
