//! The steps of renewing the cluster's certificates, and the rotation of its secret.

use holdfast_base::tls::operator::Role;
use holdfast_tenancy::sending::srs;
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::pki::NodePki;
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

impl Operation for PkiRequest {
    type Answer = NodePki;

    fn policy(&self) -> Policy {
        if *self == PkiRequest::Status {
            return Policy::reading(RunsOn::AnyNode);
        }
        // It needs no quorum, because it may be the means to get one back.
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::AnyNode,
            audit: Some(Audit::new(Scope::Node, self.describe())),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let mut state = context.operations.pki.ask(self).await?;
        state.revoked =
            context.operations.revocations().into_iter().map(|r| (r.name, r.until_unix_ms)).collect();
        answer.end(state).await
    }
}

/// Replaces the key of links, logins and forwarded mail's senders.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct RotateSecret {
    /// True to refuse strangers' bounces of all mail that was forwarded before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refuse_bounces: bool,
}

/// The answer to [`RotateSecret`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SecretRotated {
    /// Days for which bounces to the former key's addresses are still accepted.
    pub former_key_days: u64,
}

impl Operation for RotateSecret {
    type Answer = SecretRotated;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Primary,
            audit: Some(Audit::new(
                Scope::Quorum,
                if self.refuse_bounces { "pki rotate-secret --refuse-bounces" } else { "pki rotate-secret" },
            )),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        context.service.rotate_secret(self.refuse_bounces).await?;
        let former_key_days = if self.refuse_bounces { 0 } else { srs::VALID_DAYS };
        answer.end(SecretRotated { former_key_days }).await
    }
}
