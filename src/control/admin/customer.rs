//! The operations on customers' accounts. They act as a marked superuser does.

use holdfast_base::tls::operator::Role;
use holdfast_tenancy::{PageRequest, ServiceError, ServiceResult, Timestamp, Version};
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::customers::directories::info::DirectoryInfo;
use crate::customers::directories::manage::SyncTerms;
use crate::customers::filter::mailbox::Place;
use crate::customers::holders::{HolderUpdate, MailboxHolder};
use crate::customers::resellers::manage::{CreatedReseller, NewReseller, ResellerSummary};
use crate::customers::resellers::terms::{CustomersReseller, TermsChange};
use crate::customers::sso::settings::{SingleSignOn, SingleSignOnUpdate};
use crate::customers::usage::Usage;
use crate::operations::audit_recorder::Scope;
use crate::operations::error::OperationError;

/// A change of who is behind a mailbox.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum HolderChange {
    /// Somebody new has it.
    New,
    /// It did not change hands when it last began.
    Same,
    /// This address of it was somebody else's.
    Hide,
    /// It has these addresses and managers.
    Addresses(HolderUpdate),
}

/// Whether a customer is suspended.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Standing {
    /// The customer's id.
    pub customer: String,
    /// The customer's name.
    pub name: String,
    /// The beginning of its suspension.
    pub suspended_since: Option<Timestamp>,
}

/// A customer's confirming domain.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfirmingDomain {
    /// The customer's id.
    pub customer: String,
    /// The domain.
    pub domain: String,
}

/// A directory with its customer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedDirectory {
    /// The customer's id.
    pub customer: String,
    /// The customer's name.
    pub customer_name: String,
    /// The directory.
    #[serde(flatten)]
    pub directory: DirectoryInfo,
}

/// Returns the policy of a change that the command line calls `action`.
pub(super) fn change(action: String) -> Policy {
    Policy {
        role: Role::Admin,
        runs_on: RunsOn::Primary,
        audit: Some(Audit::new(Scope::Quorum, action)),
        activity: Activity::ByCaller,
    }
}

/// Words the absence of the customer that a request names.
pub(super) fn of_customer<T>(result: ServiceResult<T>) -> Result<T, OperationError> {
    result.map_err(|error| match error {
        ServiceError::NotFound => {
            OperationError::NotFound("no customer has that id, or has proven that domain".into())
        }
        error => error.into(),
    })
}

/// Suspends a customer, or lifts that.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SuspendCustomer {
    /// The customer's id, or a domain that it owns.
    pub customer: String,
    /// False to lift the suspension.
    pub suspends: bool,
}

impl Operation for SuspendCustomer {
    type Answer = Standing;

    fn policy(&self) -> Policy {
        let verb = if self.suspends { "suspend" } else { "resume" };
        change(format!("customer {verb} {}", self.customer.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let id = of_customer(caller.customer_named(&self.customer))?;
        let info = of_customer(caller.set_suspended(id.as_str(), self.suspends).await)?;
        answer
            .end(Standing {
                customer: info.id.to_string(),
                name: info.name,
                suspended_since: info.suspended_since,
            })
            .await
    }
}

/// Makes a proven domain its customer's confirming domain.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetConfirmingDomain {
    /// The domain.
    pub domain: String,
}

impl Operation for SetConfirmingDomain {
    type Answer = ConfirmingDomain;

    fn policy(&self) -> Policy {
        change(format!("customer confirming-domain {}", self.domain.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let customer = of_customer(caller.customer_named(&self.domain))?.to_string();
        let domain = of_customer(caller.set_confirming_domain(&customer, &self.domain).await)?;
        answer.end(ConfirmingDomain { customer, domain }).await
    }
}

/// Lists the directories of one customer, or of all.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ListDirectories {
    /// The customer's id, or a domain that it owns.
    pub customer: Option<String>,
}

impl Operation for ListDirectories {
    type Answer = Vec<ListedDirectory>;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Primary)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let named = of_customer(self.customer.map(|it| caller.customer_named(&it)).transpose())?;
        let mut all = Vec::new();
        let customers = caller.customers_with_directories()?;
        for id in customers.iter().filter(|id| named.as_ref().is_none_or(|it| it == *id)) {
            let name = of_customer(caller.visible_customer(id.as_str()))?.name;
            for mut directory in
                of_customer(caller.directories(id.as_str(), &Default::default()).await)?.items
            {
                // The list of all customers stays small.
                directory.lists.retain(|_| named.is_some());
                all.push(ListedDirectory {
                    customer: id.to_string(),
                    customer_name: name.clone(),
                    directory,
                });
            }
        }
        answer.end(all).await
    }
}

/// Asks for a directory's run.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SyncDirectory {
    /// The customer's id.
    pub customer: String,
    /// The directory's id.
    pub directory: String,
    /// The terms.
    pub terms: SyncTerms,
}

impl Operation for SyncDirectory {
    type Answer = DirectoryInfo;

    fn policy(&self) -> Policy {
        let force = if self.terms.force { " --force" } else { "" };
        change(format!("directory sync{force} {}", self.customer.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let info = caller.sync_directory((&self.customer, &self.directory), &self.terms).await;
        answer.end(of_customer(info)?).await
    }
}

/// Reads a customer's single sign-on.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowSso {
    /// The customer's id, or a domain that it owns.
    pub customer: String,
    /// True to let passwords work again first.
    pub allows_passwords: bool,
}

impl Operation for ShowSso {
    type Answer = SingleSignOn;

    fn policy(&self) -> Policy {
        if !self.allows_passwords {
            return Policy::reading(RunsOn::Primary);
        }
        change(format!("customer sso --allow-passwords {}", self.customer.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let id = of_customer(caller.customer_named(&self.customer))?;
        let mut sso = of_customer(caller.sso(id.as_str()).await)?;
        if self.allows_passwords && sso.value.required {
            let update = SingleSignOnUpdate { required: Some(false), ..Default::default() };
            sso = of_customer(caller.update_sso(id.as_str(), &update, Some(&sso.version)).await)?;
        }
        answer.end(sso.value).await
    }
}

/// Shows or changes who is behind a mailbox.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowHolder {
    /// Any of its addresses.
    pub address: String,
    /// The change.
    pub change: Option<HolderChange>,
}

impl Operation for ShowHolder {
    type Answer = MailboxHolder;

    fn policy(&self) -> Policy {
        let command = match self.change {
            None => return Policy::reading(RunsOn::Primary),
            Some(HolderChange::New) => "mailbox holder --new",
            Some(HolderChange::Same) => "mailbox holder --same",
            Some(HolderChange::Hide) => "mailbox holder --hide",
            Some(HolderChange::Addresses(_)) => "mailbox join",
        };
        change(format!("{command} {}", self.address.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let domain = self.address.rsplit('@').next().unwrap_or_default();
        let customer = of_customer(caller.customer_named(domain))?;
        let place = Place { customer: customer.as_str(), domain, mailbox: Some(&self.address) };
        let any = Version::any_of(["*"].into_iter());
        let holder = match &self.change {
            None => caller.mailbox_holder(place).await,
            Some(HolderChange::New) => caller.give_to_new_holder(place, Some(&any)).await,
            Some(HolderChange::Hide) => caller.hide_earlier_mail(place, Some(&any)).await,
            Some(HolderChange::Same) => caller.keep_holder(place, Some(&any)).await,
            Some(HolderChange::Addresses(update)) => {
                caller.set_mailbox_holder(place, update, Some(&any)).await
            }
        };
        let holder = holder.map_err(|error| match error {
            ServiceError::NotFound => ServiceError::Refused("The domain's list lacks that address.".into()),
            error => error,
        })?;
        answer.end(holder.value).await
    }
}

/// Lists the resellers.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ListResellers {}

impl Operation for ListResellers {
    type Answer = Vec<ResellerSummary>;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Primary)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let mut request = PageRequest::default();
        let mut all = Vec::new();
        loop {
            let page = caller.resellers(&request)?;
            all.extend(page.items);
            let Some(next) = page.next else { return answer.end(all).await };
            request.after = Some(next);
        }
    }
}

/// Creates a reseller.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct AddReseller(pub NewReseller);

impl Operation for AddReseller {
    type Answer = CreatedReseller;

    fn policy(&self) -> Policy {
        change(format!("reseller add {}", self.0.name.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.caller().await?.create_reseller(&self.0).await?).await
    }
}

/// Gives a customer to a reseller, or takes it away.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct MoveCustomer {
    /// The customer's id, or a domain that it owns.
    pub customer: String,
    /// The reseller's id.
    pub reseller: Option<String>,
    /// The ids of the former reseller's leftovers that stay, or `all`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keep: Vec<String>,
}

impl Operation for MoveCustomer {
    type Answer = CustomersReseller;

    fn policy(&self) -> Policy {
        let to = self
            .reseller
            .as_ref()
            .map_or("--direct".into(), |id| format!("--reseller {}", id.escape_debug()));
        let keep = String::from_iter(self.keep.iter().map(|id| format!(" --keep {}", id.escape_debug())));
        change(format!("customer move {} {to}{keep}", self.customer.escape_debug()))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let id = of_customer(caller.customer_named(&self.customer))?;
        let keep = Some(self.keep).filter(|ids| !ids.is_empty());
        let change = TermsChange { id: Some(self.reseller.unwrap_or_default()), mail_access: None, keep };
        let any = Version("*".into());
        answer.end(of_customer(caller.change_terms(id.as_str(), &change, Some(&any)).await)?.value).await
    }
}

/// Lists all customers' usage.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ListUsage {
    /// The UTC month; the running one by default.
    pub month: Option<String>,
    /// The id of the reseller whose customers are meant. An earlier version refuses the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reseller: Option<String>,
}

impl Operation for ListUsage {
    type Answer = Vec<Usage>;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Primary)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let caller = context.caller().await?;
        let all =
            caller.all_usage(self.reseller.as_deref(), self.month).await.map_err(|error| match error {
                ServiceError::NotFound => {
                    ServiceError::Refused("No reseller has this id; see `holdfast reseller list`.".into())
                }
                error => error,
            })?;
        answer.end(all).await
    }
}
