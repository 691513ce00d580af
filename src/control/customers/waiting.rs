//! The mail that waits for a domain: its list, a new attempt, and a pause for planned work.

use std::sync::Arc;
use std::time::Duration;

use holdfast_base::background::BackgroundJob;
use holdfast_core::queue::quarantine::QuarantineAct;
use holdfast_core::queue::tables::pauses::PAUSES_MAX;
use holdfast_core::queue::{MessageId, feature_level};
use holdfast_core::text::counted;
use holdfast_tenancy::activity::Topic;
use holdfast_tenancy::allowance::{Allowance, Renewal};
use holdfast_tenancy::counts::HOUR_S;
use holdfast_tenancy::pause::{self, BY_CUSTOMER, HOURS_MAX};
use holdfast_tenancy::{
    DomainAccess, PageRequest, Permission, ServiceError, ServiceResult, Timestamp, Transaction, last_results,
    outbox,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::context::{Service, require_level};
pub use crate::operations::waiting::WaitingItem;

/// The attempts, pauses and resumptions of one domain. Each costs a scan of its mail.
const ACTS: Allowance = Allowance { purpose: "queue-acts", uses_max: 20, renewal: Renewal::AllAfter(600) };
/// Pauses from which customers get none, so that operators always can.
const CUSTOMER_PAUSES_MAX: usize = PAUSES_MAX / 2;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The part of the waiting mail to return.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct WaitingQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Most items to return; 100 by default. A message's recipients stay on one page.
    #[schemars(range(min = 1, max = 500))]
    pub limit: Option<usize>,
}

/// A page of the mail that waits for a domain.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
pub struct WaitingPage {
    /// The recipients, oldest first within each datacenter.
    pub items: Vec<WaitingItem>,
    /// The `after` of the next page; null on the last. Follow it even from an empty page.
    pub next: Option<String>,
    /// The end of the customer's pause, while one runs.
    pub paused_until: Option<Timestamp>,
    /// The datacenters that did not answer, and whose mail the list lacks.
    pub missing_datacenters: Vec<String>,
}

/// A pause of delivery.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPause {
    /// The hours after which delivery resumes by itself.
    #[schemars(range(min = 1, max = 72), example = 4)]
    pub hours: u32,
}

/// The rejected mail that an act is for.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct RejectedQuery {
    /// The queue id of the only message; all of the domain by default.
    pub id: Option<String>,
}

/// The result of an act on rejected mail.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct RejectedResult {
    /// The recipients that it has changed.
    pub recipients: u64,
    /// The datacenters that did not answer, and whose mail may be unchanged.
    pub missing_datacenters: Vec<String>,
}

impl Caller {
    /// Returns the warning of a change after which rejected mail is not kept. The administrators hear of a provider's.
    pub(super) fn after_keeping_ends(
        &self,
        tx: &mut Transaction<'_>,
        access: &DomainAccess,
    ) -> ServiceResult<String> {
        let warning = "From now on, mail that your server rejects is returned and erased at once. Some senders never read returned mail.";
        if !self.speaks_for_customer() {
            let DomainAccess { customer, domain } = access;
            let text = format!(
                "The settings of {} were changed by {}. {warning}\n\n\
                 If you did not expect that, have us keep such mail again:\n{}/customers/{}/domains/{}/queue\n",
                domain.name,
                self.principal.actor.name,
                self.service.settings().site.url,
                customer.id,
                domain.name,
            );
            outbox::tell_administrators(
                tx,
                customer,
                &domain.name,
                "Rejected mail is no longer kept",
                &text,
            )?;
        }
        Ok(warning.into())
    }

    /// Has rejected mail of a domain delivered again, or returned to its senders.
    pub async fn act_on_rejected(
        &self,
        (customer, domain): (&str, &str),
        query: &RejectedQuery,
        act: QuarantineAct,
    ) -> ServiceResult<RejectedResult> {
        let noted = self.change(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::RouteChange)?;
            access.require_owner()?;
            if act == QuarantineAct::Return && !self.speaks_for_customer() {
                return Err(ServiceError::Forbidden(super::quarantine::acts::ONLY_THE_CUSTOMER.into()));
            }
            let invalid = || ServiceError::invalid("id", "Pass the `id` of a waiting message.");
            let only = query.id.as_deref().map(|id| MessageId::parse(id).ok_or_else(invalid)).transpose()?;
            let what = only.map_or("all rejected mail".into(), |id| format!("the rejected message {id}"));
            let how = if act == QuarantineAct::Return { "returned" } else { "delivered again" };
            let event = access.event(format!("Had {what} {how}")).under(Topic::Quarantine);
            Ok(((access.domain.name, only), event))
        });
        let (name, only) = noted.await?;
        let (recipients, missing_datacenters) =
            Box::pin(self.service.operations.act_on_rejected(&name, only, act)).await?;
        Ok(RejectedResult { recipients, missing_datacenters })
    }

    /// Lists the mail that waits for a domain.
    pub async fn waiting_mail(
        &self,
        customer: &str,
        domain: &str,
        query: &WaitingQuery,
    ) -> ServiceResult<WaitingPage> {
        // A mailbox user has the permission for one mailbox only.
        let permission =
            if self.principal.mailbox.is_some() { Permission::DomainView } else { Permission::LogsView };
        let access = self.look_at_domain(customer, domain, permission, "the waiting mail").await?;
        let limit = PageRequest { limit: query.limit, ..PageRequest::default() }.limit()?;
        let invalid = || ServiceError::invalid("after", "Pass `next` of the previous page unchanged.");
        let after = query.after.as_deref().map(|id| MessageId::parse(id).ok_or_else(invalid)).transpose()?;
        if !access.is_owner() {
            return Ok(WaitingPage::default());
        }
        let name = &access.domain.name;
        let (part, missing_datacenters) =
            Box::pin(self.service.operations.waiting_for(name, after, limit)).await;
        let paused_until =
            self.read(|view| Ok(pause::end(view, name)?.filter(|_| pause::is_running(view.queue(), name))))?;
        Ok(WaitingPage { items: part.items, next: part.last, paused_until, missing_datacenters })
    }

    /// Checks that the caller may steer the delivery to a domain, and that no operator has paused it.
    fn steer(&self, tx: &mut Transaction<'_>, customer: &str, domain: &str) -> ServiceResult<DomainAccess> {
        let access = self.principal.domain(tx, customer, domain, Permission::RouteChange)?;
        access.require_owner()?;
        if tx.queue().pause_covering(&access.domain.name).is_some_and(|(_, pause)| pause.by != BY_CUSTOMER) {
            return Err(ServiceError::Refused(
                "Our operators have paused this delivery. Ask support.".into(),
            ));
        }
        ACTS.spend(tx, &access.domain.name).map(|()| access)
    }

    /// Has all waiting mail of a domain tried now.
    pub async fn retry_waiting(&self, customer: &str, domain: &str) -> ServiceResult<()> {
        self.change(|tx| {
            let access = self.steer(tx, customer, domain)?;
            if pause::is_running(tx.queue(), &access.domain.name) {
                return Err(ServiceError::Refused("Delivery is paused. Resume it instead.".into()));
            }
            last_results::request_retry(tx, &access.domain.name);
            Ok(((), access.event("Had the waiting mail tried at once").under(Topic::Domains)))
        })
        .await
    }

    /// Pauses the delivery to a domain, or moves the end of its pause. Returns that end.
    pub async fn pause_delivery(&self, customer: &str, domain: &str, hours: u32) -> ServiceResult<Timestamp> {
        let noted = self.change(|tx| {
            let access = self.steer(tx, customer, domain)?;
            require_level(tx, feature_level::ACCOUNTS)?;
            if !(1..=HOURS_MAX).contains(&hours) {
                return Err(ServiceError::invalid("hours", format!("Choose 1 to {HOURS_MAX} hours.")));
            }
            if tx.queue().pauses().size() >= CUSTOMER_PAUSES_MAX
                && !pause::is_running(tx.queue(), &access.domain.name)
            {
                return Err(ServiceError::Refused(
                    "Too many domains are paused. Your mail also waits while your server is down.".into(),
                ));
            }
            let until = tx.now().plus(u64::from(hours) * HOUR_S);
            pause::set_end(tx, &access.domain.name, until)?;
            let event = access.event(format!("Paused delivery for {}", counted(hours, "hour")));
            Ok(((access.domain.name, until), event))
        });
        let (name, until) = noted.await?;
        self.service
            .operations
            .set_pause(&name, Some(&format!("planned work until {until}")), BY_CUSTOMER)
            .await?;
        Ok(until)
    }

    /// Ends the customer's pause of a domain, if one runs. Its mail is tried at once.
    pub async fn resume_delivery(&self, customer: &str, domain: &str) -> ServiceResult<()> {
        let noted = self.change(|tx| {
            let access = self.steer(tx, customer, domain)?;
            let now = tx.now();
            let is_paused = pause::is_running(tx.queue(), &access.domain.name);
            if is_paused {
                pause::set_end(tx, &access.domain.name, now)?;
            }
            Ok((is_paused.then(|| access.domain.name.clone()), access.event("Resumed delivery")))
        });
        if let Some(name) = noted.await? {
            self.service.operations.set_pause(&name, None, BY_CUSTOMER).await?;
        }
        Ok(())
    }
}

impl Service {
    /// Resumes the pauses that have reached their end, whenever this node leads the primary. Never ends.
    pub(crate) async fn end_pauses(self: Arc<Self>, job: BackgroundJob) {
        loop {
            job.rest(POLL_INTERVAL).await;
            let overdue = job
                .leads()
                .then(|| self.read(pause::overdue).inspect_err(|why| job.note(why)).ok())
                .flatten();
            for name in overdue.unwrap_or_default() {
                if let Err(why) = self.operations.set_pause(&name, None, BY_CUSTOMER).await {
                    tracing::warn!("a customer's pause has not ended yet: {why}");
                    job.note(&ServiceError::from(why));
                }
            }
        }
    }
}
