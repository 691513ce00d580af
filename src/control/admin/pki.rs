//! Requests for the cluster's certificates.

use super::items::{Items, send};
use crate::operations::Operations;
use crate::operations::error::OperationError;
pub use crate::operations::pki::PkiRequest;

impl PkiRequest {
    /// Names the act for the audit log, in the words of the command line.
    pub fn describe(&self) -> String {
        match self {
            PkiRequest::Status => "pki status".into(),
            PkiRequest::NewKey => "pki renew --new-keys".into(),
            PkiRequest::Install { port, certificate, .. } => {
                format!("pki renew: install {} certificate {}", port.section(), certificate.id())
            }
            PkiRequest::Trust { authority, .. } => format!("pki rotate-ca: trust {}", authority.id()),
            PkiRequest::Retire { authority } => format!("pki rotate-ca: retire {}", authority.id()),
        }
    }
}

/// Carries out one request.
pub(super) async fn answer(
    operations: &Operations,
    request: PkiRequest,
    items: &Items,
) -> Result<(), OperationError> {
    let mut state = operations.pki.ask(request).await?;
    state.revoked = operations.revocations().into_iter().map(|r| (r.name, r.until_unix_ms)).collect();
    send(items, state).await
}
