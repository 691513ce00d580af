//! Shows whom it would affect if a domain required TLS with some partners, or no longer did.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_authentication::author::is_within;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::message::TlsRequest;
use holdfast_core::queue::tls_partners::TlsPartners;
use holdfast_relay::deliver::host::candidate::{Host, ResolveError};
use holdfast_relay::deliver::host::next_hop::{NextHop, outgoing_hop};
use holdfast_tenancy::activity::ActivityKind;
use holdfast_tenancy::last_results::without_addresses;
use holdfast_tenancy::route::CHECKS;
use holdfast_tenancy::{
    DomainAccess, Permission, ServiceError, ServiceResult, Transaction, outbox, sentence, warnings,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::caller::Caller;
use super::logs::list::{Direction, LogQuery};

/// Most partners of one preview. Each costs connections to a stranger's servers, and a search of the log.
pub const PREVIEWED_MAX: usize = 10;
/// Most servers that are tried for one partner, all at once.
const HOSTS_MAX: usize = 4;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The newest messages of a partner that are looked at.
const MESSAGES_MAX: usize = 200;

/// The partners to preview.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PartnersToPreview {
    /// Up to ten domains.
    #[schemars(length(max = 10), example = ["lab.example"])]
    pub tls_partners: Vec<String>,
}

/// What the rule would do to the mail of each partner.
#[derive(Serialize, JsonSchema)]
pub struct PartnersPreview {
    /// The partners.
    pub items: Vec<PartnerPreview>,
}

/// What the rule would do to the mail of one partner.
#[derive(Serialize, JsonSchema)]
pub struct PartnerPreview {
    /// The partner.
    pub domain: String,
    /// The reason why mail to it would wait now; null if one of its servers has a valid certificate.
    pub why_waiting: Option<String>,
    /// Its newest mail to the domain, of up to 200 recipients. Null for a caller who may not search the log.
    pub incoming: Option<PartnerMail>,
}

/// A partner's recent mail.
#[derive(Default, Serialize, JsonSchema)]
pub struct PartnerMail {
    /// The recipients that got mail from it.
    pub received: u64,
    /// The senders that did not encrypt, and would be deferred, each with its number of recipients.
    pub unencrypted: BTreeMap<String, u64>,
    /// True if the log lacks some of that time.
    pub is_incomplete: bool,
}

impl Caller {
    /// Tries the servers of `typed` partners, and looks at their recent mail. Changes nothing.
    pub async fn preview_partners(
        &self,
        customer: &str,
        domain: &str,
        typed: &[String],
    ) -> ServiceResult<PartnersPreview> {
        let planned = self.commit(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::DomainChange)?;
            access.require_owner()?;
            let invalid = |why: &str| ServiceError::invalid("tls_partners", sentence(why));
            let partners = Vec::from(TlsPartners::parse(&typed.join(" ")).map_err(|why| invalid(&why))?);
            if partners.len() > PREVIEWED_MAX {
                return Err(invalid(&format!("name at most {PREVIEWED_MAX} domains at once")));
            }
            CHECKS.spend(tx, access.customer.id.as_str())?;
            self.record(tx, ActivityKind::Look, access.event("Checked the servers of TLS partners"));
            let hop = |name: String| (outgoing_hop(tx.queue(), &name, TlsRequest::Partner), name);
            Ok((access.domain.name, Vec::from_iter(partners.into_iter().map(hop))))
        });
        let (domain, hops) = planned.await?.0;
        let reasons =
            join_all(Vec::from_iter(hops.iter().map(|(hop, _)| self.why_waiting(hop.as_ref())))).await;
        let mut items = Vec::new();
        for ((_, partner), why_waiting) in hops.into_iter().zip(reasons) {
            let mut incoming = None;
            if self.may(customer, Permission::LogsView) {
                incoming = Some(Box::pin(self.mail_from(customer, &domain, &partner)).await?);
            }
            items.push(PartnerPreview { domain: partner, why_waiting, incoming });
        }
        Ok(PartnersPreview { items })
    }

    /// Connects and encrypts as a delivery would, and quits before any envelope.
    async fn why_waiting(&self, hop: Option<&NextHop>) -> Option<String> {
        let Some(hop) = hop else { return Some("all outgoing mail is on hold".into()) };
        let delivery = &self.service.operations.delivery;
        let found = match Box::pin(delivery.hosts(hop, None)).await {
            Ok(found) => found,
            Err(ResolveError::Temporary(why) | ResolveError::Failed(why)) => {
                return Some(without_addresses(&why.text));
            }
        };
        let config = delivery.config();
        let dialer = config.checking_dialer(hop, None);
        let try_host =
            async |host: &Host| match timeout(CONNECT_TIMEOUT, dialer.open(host, hop.tls_min, Duration::MAX))
                .await
            {
                Ok(Ok(connection)) => {
                    connection.quit().await;
                    None
                }
                Ok(Err(why)) => Some(why.0.text),
                Err(_) => Some(format!("{} gives no answer", host.name)),
            };
        let results =
            join_all(Vec::from_iter(found.hosts.iter().take(HOSTS_MAX).map(|host| Box::pin(try_host(host)))))
                .await;
        let failures = results.into_iter().collect::<Option<Vec<String>>>()?;
        let mut all = failures.into_iter().chain(found.rejected.into_iter().map(|it| it.why.text));
        Some(without_addresses(&all.next().unwrap_or_else(|| "it has no mail server".into())))
    }

    async fn mail_from(&self, customer: &str, domain: &str, partner: &str) -> ServiceResult<PartnerMail> {
        let query = LogQuery {
            q: Some(partner.into()),
            domain: Some(domain.into()),
            direction: Some(Direction::Incoming),
            limit: Some(MESSAGES_MAX),
            ..LogQuery::default()
        };
        let page = self.logs(customer, &query).await?;
        let is_cut = page.next.is_some() && page.items.len() < MESSAGES_MAX / 2;
        let mut mail =
            PartnerMail { is_incomplete: is_cut || !page.gaps.is_empty(), ..PartnerMail::default() };
        let is_of_partner =
            |sender: &str| sender.rsplit_once('@').is_some_and(|it| is_within(&it.1.to_lowercase(), partner));
        for item in page.items.into_iter().filter(|it| it.id.is_some() && is_of_partner(&it.from)) {
            mail.received += 1;
            if item.came_in_clear {
                *mail.unencrypted.entry(item.from).or_default() += 1;
            }
        }
        Ok(mail)
    }
}

impl Caller {
    /// Returns the warning of a change that removes partners. The administrators hear of a provider's.
    pub(super) fn after_partners(
        &self,
        tx: &mut Transaction<'_>,
        access: &DomainAccess,
        was: &DomainSettings,
        now: &DomainSettings,
    ) -> ServiceResult<Option<String>> {
        let warning = warnings::of_partners(&was.tls_partners, &now.tls_partners);
        if let Some(warning) = warning.as_ref().filter(|_| !self.speaks_for_customer()) {
            let DomainAccess { customer, domain } = access;
            let text = format!(
                "{} has removed TLS partners of {}. {warning}\n\n\
                 If you did not expect that, add them again:\n{}/customers/{}/domains/{}/tls-partners\n",
                self.principal.actor.name,
                domain.name,
                self.service.settings().site.url,
                customer.id,
                domain.name,
            );
            outbox::tell_administrators(tx, customer, &domain.name, "A TLS partner was removed", &text)?;
        }
        Ok(warning)
    }
}
