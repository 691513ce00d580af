//! Pure. Words the failure of a connection to a host: its cause, and what mends it.

use std::io::{self, ErrorKind};

use holdfast_base::cause::plain;
use rustls::{AlertDescription, CertificateError, Error, OtherError};

const TRUST: &str =
    "the host needs one from a public authority with its intermediates, or an entry in [delivery] ca";

/// Returns `error` in plain words, with its remedy if one is known.
pub fn explained(error: &io::Error) -> String {
    let remedy = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(tls_error) => for_tls(tls_error),
        None => for_system(error.kind()),
    };
    remedy.map_or_else(|| plain(error), |remedy| format!("{}; {remedy}", plain(error)))
}

fn for_system(kind: ErrorKind) -> Option<&'static str> {
    Some(match kind {
        ErrorKind::ConnectionRefused => "check the port, and that the server runs",
        ErrorKind::HostUnreachable => "check the address, and the firewalls on the way",
        ErrorKind::NetworkUnreachable => "this node has no route there",
        ErrorKind::AddrNotAvailable => "check [delivery] bind",
        _ => return None,
    })
}

fn for_tls(error: &Error) -> Option<&'static str> {
    use AlertDescription as Alert;
    Some(match error {
        Error::InvalidCertificate(fault) => return for_certificate(fault),
        Error::InvalidMessage(_) => "check the port: only 465 begins with TLS",
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRequired
            | Alert::CertificateUnknown
            | Alert::HandshakeFailure
            | Alert::UnknownCA,
        ) => "see the route's --client-certificate and [delivery] client_cert",
        _ => return None,
    })
}

fn for_certificate(fault: &CertificateError) -> Option<&'static str> {
    use CertificateError as Fault;
    Some(match fault {
        Fault::UnknownIssuer => TRUST,
        Fault::Other(OtherError(inner)) => match inner.downcast_ref()? {
            webpki::Error::CaUsedAsEndEntity | webpki::Error::UnsupportedCertVersion => TRUST,
            _ => return None,
        },
        Fault::NotValidForName | Fault::NotValidForNameContext { .. } => {
            "route to a name in the certificate, or replace the certificate"
        }
        Fault::Expired | Fault::ExpiredContext { .. } => "the host must renew it",
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => "check the clocks",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn the_type_of_an_error_chooses_its_remedy_and_its_text_does_not() {
        let of_tls = |error: Error| io::Error::new(ErrorKind::InvalidData, error);
        let self_signed = CertificateError::Other(OtherError(Arc::new(webpki::Error::CaUsedAsEndEntity)));
        let misnamed = CertificateError::NotValidForNameContext {
            expected: "mx.example".try_into().unwrap(),
            presented: vec!["not trusted".into()],
        };
        for (error, end) in [
            (io::Error::from_raw_os_error(111), "refused; check the port, and that the server runs"),
            (io::Error::from_raw_os_error(99), "check [delivery] bind"),
            (io::Error::other("Connection refused"), "Connection refused"),
            (of_tls(self_signed.into()), TRUST),
            (of_tls(misnamed.into()), "or replace the certificate"),
            (of_tls(CertificateError::Expired.into()), "the host must renew it"),
            (of_tls(Error::AlertReceived(AlertDescription::CertificateRequired)), "client_cert"),
            (of_tls(rustls::InvalidMessage::InvalidContentType.into()), "only 465 begins with TLS"),
        ] {
            assert!(explained(&error).ends_with(end), "{}", explained(&error));
        }
    }
}
