//! All about a domain's outgoing mail in one answer, and its one setting.

use holdfast_core::queue::tables::sending::Refusal;
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::activity::HIDDEN_SENDER;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::sending::grant::domain_of;
use holdfast_tenancy::sending::settings::{DomainSending, SendingLimits};
use holdfast_tenancy::{PageRequest, Permission, ServiceResult, Timestamp, Version, Versioned};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::checks::Checked;
use super::credentials::CredentialInfo;
use super::records::RecordCheck;
use super::suspensions::SuspensionInfo;
use crate::customers::caller::Caller;
use crate::customers::sending_offer::SubmissionPort;
use crate::operations::dkim::KeyReport;

/// The place at which customers hand in mail.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Smarthost {
    /// The host name.
    pub host: String,
    /// The host for Microsoft 365, which connects only to port 25; null if there is none.
    pub microsoft_host: Option<String>,
    /// The ports, the usual one first.
    pub ports: Vec<SubmissionPort>,
}

/// A credential with its recipients, of all its domains.
#[derive(Serialize, JsonSchema)]
pub struct CredentialUsage {
    /// The credential.
    #[serde(flatten)]
    pub credential: CredentialInfo,
    /// Recipients in its running hour.
    pub recipients_this_hour: u32,
    /// Recipients in its running day.
    pub recipients_this_day: u32,
}

/// A reply by which we refused mail or a login.
#[derive(Serialize, JsonSchema)]
pub struct SendingRefusal {
    /// The time of the last one.
    pub at: Timestamp,
    /// The number of times that it was given.
    pub times: u32,
    /// The credential's id.
    pub credential: String,
    /// The last client's address.
    pub client: String,
    /// The sender; empty for a login.
    pub sender: String,
    /// The reply.
    pub reply: String,
}

/// A domain's outgoing mail.
#[derive(Serialize, JsonSchema)]
pub struct Sending {
    /// True if the domain is verified. It cannot send before.
    pub proven: bool,
    /// The DNS zone that holds the domain.
    pub zone: String,
    /// The place to send to.
    pub smarthost: Smarthost,
    /// The state of DKIM, without which we take no mail.
    pub dkim: RecordCheck,
    /// The state of SPF, for each of our addresses and the planned ones.
    pub spf: RecordCheck,
    /// The state of DMARC.
    pub dmarc: RecordCheck,
    /// The DKIM keys, oldest first.
    pub keys: Vec<KeyReport>,
    /// True if its mail leaves only within TLS.
    pub require_tls: bool,
    /// The credentials that may send as this domain.
    pub credentials: Vec<CredentialUsage>,
    /// The customer's limits.
    pub limits: SendingLimits,
    /// The customer's recipients in its running day.
    pub recipients_this_day: u32,
    /// False if a datacenter's counts and refusals are missing.
    pub complete: bool,
    /// The datacenters that did not answer. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_datacenters: Vec<String>,
    /// The first 100 reached limits that stop mail.
    pub suspensions: Vec<SuspensionInfo>,
    /// The last refusals within a week, newest first.
    pub refusals: Vec<SendingRefusal>,
}

/// A domain's settings for outgoing mail.
#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SendingSettings {
    /// Lets new mail leave only within TLS. It waits for a receiver without TLS, and is returned in the end.
    pub require_tls: bool,
}

impl Caller {
    /// Returns the place to send to, for a caller with `permission` on the domain.
    pub fn smarthost(
        &self,
        customer: &str,
        domain: &str,
        permission: Permission,
    ) -> ServiceResult<Smarthost> {
        let offer = self.read(|view| {
            self.principal.domain(view, customer, domain, permission).and_then(|_| self.service.offer(view))
        })?;
        let host = if offer.host.is_empty() { self.service.mx_hosts()?.swap_remove(0) } else { offer.host };
        Ok(Smarthost { host, microsoft_host: offer.microsoft_host, ports: offer.ports })
    }

    /// Checks a domain's records now, and returns all about its outgoing mail.
    pub async fn sending_overview(&self, customer: &str, domain: &str) -> ServiceResult<Versioned<Sending>> {
        let smarthost = self.smarthost(customer, domain, Permission::SendingView)?;
        let claim =
            self.look_at_domain(customer, domain, Permission::SendingView, "the outgoing mail").await?.domain;
        let id = &claim.customer;
        let name = &claim.name;
        let Checked { zone, keys, records: [dkim, spf, dmarc] } = self.service.check_sending(&claim).await?;
        let mut credentials = self.read(|view| self.visible_credentials(view, id))?;
        credentials.retain(|it| it.domains.is_empty() || it.domains.contains(name));
        credentials.sort_by_key(|it| it.name.to_lowercase());
        let ids = credentials.iter().map(|it| it.id.to_string()).collect();
        let usage = Box::pin(self.service.operations.usage(id.as_str(), ids)).await;
        let with_usage = |credential: CredentialInfo| {
            let [recipients_this_hour, recipients_this_day] = usage.credentials[credential.id.as_str()];
            CredentialUsage { credential, recipients_this_hour, recipients_this_day }
        };
        self.read(|view| {
            // A refusal stands with its sender's domain if the customer has that, or else with its credential.
            let belongs_here = |it: &&Refusal| match view.peek(&Domain::key(id, domain_of(&it.sender))) {
                Ok(None) => usage.credentials.contains_key(&it.credential),
                _ => domain_of(&it.sender) == name,
            };
            let sees_senders = self.sees_senders(view, id)?;
            let shown = |Refusal { credential, sender, reply, client, unix_s, times }| SendingRefusal {
                at: Timestamp(unix_s),
                times,
                credential,
                client,
                sender: if sees_senders || String::is_empty(&sender) { sender } else { HIDDEN_SENDER.into() },
                reply,
            };
            let settings = view.get(&DomainSending::key(id, name))?.unwrap_or_default();
            let value = Sending {
                proven: claim.proven_at.is_some(),
                zone,
                smarthost,
                dkim,
                spf,
                dmarc,
                keys,
                require_tls: settings.require_tls,
                credentials: credentials.into_iter().map(with_usage).collect(),
                limits: view.get(&SendingLimits::key(id))?.unwrap_or_default(),
                recipients_this_day: usage.day,
                complete: !usage.is_partial,
                missing_datacenters: usage.missing.clone(),
                suspensions: self.suspensions_in_force(view, id, &PageRequest::default(), Some(name))?.items,
                refusals: usage.refusals.iter().filter(belongs_here).cloned().map(shown).collect(),
            };
            Ok(Versioned { version: view.version(&settings)?, value })
        })
    }

    /// Changes a domain's settings for outgoing mail. Returns their new version.
    pub async fn update_sending(
        &self,
        customer: &str,
        domain: &str,
        SendingSettings { require_tls }: SendingSettings,
        expected: Option<&Version>,
    ) -> ServiceResult<Version> {
        let updated = self.commit(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::SendingChange)?;
            access.require_owner()?;
            let key = DomainSending::key(&access.customer.id, &access.domain.name);
            let before = tx.get(&key)?.unwrap_or_default();
            let after = DomainSending { require_tls };
            tx.version(&before)?.check(expected)?;
            if after != before {
                tx.put(&key, &after)?;
                let act = if require_tls {
                    "Required TLS for outgoing mail"
                } else {
                    "Allowed outgoing mail without TLS"
                };
                self.record(tx, ActivityKind::Change, access.event(act));
            }
            tx.version(&after)
        });
        Ok(updated.await?.0)
    }
}
