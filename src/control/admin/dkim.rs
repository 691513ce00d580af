//! The operations on DKIM keys: the service's own, and those of the operator's domains.

use holdfast_base::tls::operator::Role;
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::dkim::ServiceKeys;

/// Lists the keys. A member's certificate may ask for it too.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ShowKeys {}

impl Operation for ShowKeys {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.service_keys().await?).await
    }
}

/// Adds a key, unless one is pending.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct AddKey {}

impl Operation for AddKey {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Primary,
            audit: Some(Audit::new(Scope::Quorum, "dkim new")),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.new_service_key().await?).await
    }
}

/// Ends all use of a key.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RevokeKey {
    /// The key's selector.
    pub selector: String,
}

impl Operation for RevokeKey {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Primary,
            audit: Some(Audit::new(Scope::Quorum, format!("dkim revoke {}", self.selector.escape_debug()))),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.revoke_service_key(&self.selector).await?).await
    }
}

/// Lists the keys of one of the operator's domains, or of all. A member's certificate may ask for it too.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowDomainKeys {
    /// The domain.
    pub domain: Option<String>,
}

impl Operation for ShowDomainKeys {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        for keys in context.operations.domain_keys(self.domain.as_deref()).await? {
            answer.send(keys).await?;
        }
        Ok(())
    }
}

/// Returns the policy of a change of a domain's keys. `words` follow `dkim` in the audit log.
fn change_of(domain: &str, words: &str) -> Policy {
    let action = format!("dkim {} --domain {}", words.escape_debug(), domain.escape_debug());
    Policy {
        role: Role::Admin,
        runs_on: RunsOn::Primary,
        audit: Some(Audit::new(Scope::Quorum, action)),
        activity: Activity::None,
    }
}

/// Adds a key for one of the operator's domains, unless one is pending.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct AddDomainKey {
    /// The domain.
    pub domain: String,
}

impl Operation for AddDomainKey {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        change_of(&self.domain, "new")
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.new_domain_key(&self.domain).await?).await
    }
}

/// Adds a key that another program has used.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ImportDomainKey {
    /// The domain.
    pub domain: String,
    /// The selector under which DNS has the key.
    pub selector: String,
    /// The key.
    pub key: PrivateKey,
}

/// A private key as PKCS #8 in base64. `Debug` hides it.
#[derive(Clone, Serialize, Deserialize, PartialEq, Eq)]
pub struct PrivateKey(pub String);

impl std::fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PrivateKey")
    }
}

impl Operation for ImportDomainKey {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        change_of(&self.domain, &format!("import --selector {}", self.selector))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let ImportDomainKey { domain, selector, key } = &self;
        answer.end(context.operations.import_domain_key(domain, selector, &key.0).await?).await
    }
}

/// Ends all use of a key of one of the operator's domains.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RevokeDomainKey {
    /// The domain.
    pub domain: String,
    /// The key's selector.
    pub selector: String,
}

impl Operation for RevokeDomainKey {
    type Answer = ServiceKeys;

    fn policy(&self) -> Policy {
        change_of(&self.domain, &format!("revoke {}", self.selector))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.revoke_domain_key(&self.domain, &self.selector).await?).await
    }
}
