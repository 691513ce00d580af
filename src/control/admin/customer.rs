//! Operators' requests about customers' accounts. They act as a marked superuser does.

use std::sync::Arc;

use holdfast_tenancy::{PageRequest, ServiceError, ServiceResult, Timestamp, Version};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::customers::directories::info::DirectoryInfo;
use crate::customers::directories::manage::SyncTerms;
use crate::customers::filter::mailbox::Place;
use crate::customers::holders::HolderUpdate;
use crate::customers::resellers::manage::NewReseller;
use crate::customers::resellers::terms::TermsChange;
use crate::customers::sso::settings::SingleSignOnUpdate;
use crate::customers::{Caller, Service};
use crate::operations::error::OperationError;

/// A request.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum CustomerRequest {
    /// Suspends a customer, or lifts that.
    Suspend {
        /// The customer's id, or a domain that it owns.
        customer: String,
        /// False to lift the suspension.
        suspends: bool,
    },
    /// Makes a proven domain its customer's confirming domain.
    ConfirmingDomain {
        /// The domain.
        domain: String,
    },
    /// Lists the directories of one customer, or of all.
    Directories {
        /// The customer's id, or a domain that it owns.
        customer: Option<String>,
    },
    /// Asks for a directory's run.
    Sync {
        /// The customer's id.
        customer: String,
        /// The directory's id.
        directory: String,
        /// The terms.
        terms: SyncTerms,
    },
    /// Reads a customer's single sign-on.
    Sso {
        /// The customer's id, or a domain that it owns.
        customer: String,
        /// True to let passwords work again first.
        allows_passwords: bool,
    },
    /// Shows or changes who is behind a mailbox.
    Holder {
        /// Any of its addresses.
        address: String,
        /// The change.
        change: Option<HolderChange>,
    },
    /// Lists the resellers.
    Resellers,
    /// Creates a reseller.
    AddReseller(NewReseller),
    /// Gives a customer to a reseller, or takes it away.
    Move {
        /// The customer's id, or a domain that it owns.
        customer: String,
        /// The reseller's id.
        reseller: Option<String>,
    },
    /// Lists all customers' usage.
    Usage {
        /// The UTC month; the running one by default.
        month: Option<String>,
        /// The id of the reseller whose customers are meant. An earlier version refuses the field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reseller: Option<String>,
    },
}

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

impl CustomerRequest {
    /// Returns its words in the audit log; `None` if it changes nothing.
    pub(super) fn recorded_as(&self) -> Option<String> {
        let (command, customer) = match self {
            CustomerRequest::Suspend { customer, suspends: true } => ("customer suspend", customer),
            CustomerRequest::Suspend { customer, .. } => ("customer resume", customer),
            CustomerRequest::ConfirmingDomain { domain } => ("customer confirming-domain", domain),
            CustomerRequest::Sync { customer, terms, .. } if terms.force => {
                ("directory sync --force", customer)
            }
            CustomerRequest::Sync { customer, .. } => ("directory sync", customer),
            CustomerRequest::Sso { customer, allows_passwords: true } => {
                ("customer sso --allow-passwords", customer)
            }
            CustomerRequest::Holder { address, change } => match change.as_ref()? {
                HolderChange::New => ("mailbox holder --new", address),
                HolderChange::Same => ("mailbox holder --same", address),
                HolderChange::Hide => ("mailbox holder --hide", address),
                HolderChange::Addresses(_) => ("mailbox join", address),
            },
            CustomerRequest::AddReseller(new) => ("reseller add", &new.name),
            CustomerRequest::Move { customer, reseller } => {
                let to = reseller
                    .as_ref()
                    .map_or("--direct".into(), |id| format!("--reseller {}", id.escape_debug()));
                return Some(format!("customer move {} {to}", customer.escape_debug()));
            }
            CustomerRequest::Resellers
            | CustomerRequest::Sso { .. }
            | CustomerRequest::Directories { .. }
            | CustomerRequest::Usage { .. } => return None,
        };
        Some(format!("{command} {}", customer.escape_debug()))
    }
}

async fn carry_out(caller: &Caller, request: &CustomerRequest) -> ServiceResult<Value> {
    match request {
        CustomerRequest::Suspend { customer, suspends } => {
            let info = caller.set_suspended(caller.customer_named(customer)?.as_str(), *suspends).await?;
            let customer = info.id.to_string();
            let name = info.name;
            Ok(json!(Standing { customer, name, suspended_since: info.suspended_since }))
        }
        CustomerRequest::ConfirmingDomain { domain } => {
            let customer = caller.customer_named(domain)?.to_string();
            Ok(json!(ConfirmingDomain {
                domain: caller.set_confirming_domain(&customer, domain).await?,
                customer
            }))
        }
        CustomerRequest::Directories { customer } => {
            let named = customer.as_ref().map(|it| caller.customer_named(it)).transpose()?;
            let mut all = Vec::new();
            for id in caller
                .customers_with_directories()?
                .iter()
                .filter(|id| named.as_ref().is_none_or(|it| it == *id))
            {
                let name = caller.visible_customer(id.as_str())?.name;
                for mut directory in caller.directories(id.as_str(), &Default::default()).await?.items {
                    // The list of all customers stays small.
                    directory.lists.retain(|_| named.is_some());
                    all.push(ListedDirectory {
                        customer: id.to_string(),
                        customer_name: name.clone(),
                        directory,
                    });
                }
            }
            Ok(json!(all))
        }
        CustomerRequest::Sync { customer, directory, terms } => {
            Ok(json!(caller.sync_directory((customer, directory), terms).await?))
        }
        CustomerRequest::Sso { customer, allows_passwords } => {
            let id = caller.customer_named(customer)?;
            let mut sso = caller.sso(id.as_str()).await?;
            if *allows_passwords && sso.value.required {
                let update = SingleSignOnUpdate { required: Some(false), ..Default::default() };
                sso = caller.update_sso(id.as_str(), &update, Some(&sso.version)).await?;
            }
            Ok(json!(sso.value))
        }
        CustomerRequest::Holder { address, change } => {
            let domain = address.rsplit('@').next().unwrap_or_default();
            let customer = caller.customer_named(domain)?;
            let place = Place { customer: customer.as_str(), domain, mailbox: Some(address) };
            let any = Version::any_of(["*"].into_iter());
            let holder = match change {
                None => caller.mailbox_holder(place).await,
                Some(HolderChange::New) => caller.give_to_new_holder(place, Some(&any)).await,
                Some(HolderChange::Hide) => caller.hide_earlier_mail(place, Some(&any)).await,
                Some(HolderChange::Same) => caller.keep_holder(place, Some(&any)).await,
                Some(HolderChange::Addresses(update)) => {
                    caller.set_mailbox_holder(place, update, Some(&any)).await
                }
            };
            match holder {
                Err(ServiceError::NotFound) => {
                    Err(ServiceError::Refused("The domain's list lacks that address.".into()))
                }
                holder => Ok(json!(holder?.value)),
            }
        }
        CustomerRequest::Resellers => {
            let mut request = PageRequest::default();
            let mut all = Vec::new();
            loop {
                let page = caller.resellers(&request)?;
                all.extend(page.items);
                let Some(next) = page.next else { return Ok(json!(all)) };
                request.after = Some(next);
            }
        }
        CustomerRequest::AddReseller(new) => Ok(json!(caller.create_reseller(new).await?)),
        CustomerRequest::Move { customer, reseller } => {
            let change = TermsChange { id: Some(reseller.clone().unwrap_or_default()), mail_access: None };
            let id = caller.customer_named(customer)?;
            let any = Version("*".into());
            Ok(json!(caller.change_terms(id.as_str(), &change, Some(&any)).await?.value))
        }
        CustomerRequest::Usage { month, reseller } => {
            match caller.all_usage(reseller.as_deref(), month.clone()).await {
                Err(ServiceError::NotFound) => Err(ServiceError::Refused(
                    "No reseller has this id; see `holdfast reseller list`.".into(),
                )),
                all => Ok(json!(all?)),
            }
        }
    }
}

/// Answers a request of `operator`.
pub(super) async fn answer(
    service: &Arc<Service>,
    operator: &str,
    request: &CustomerRequest,
) -> Result<Value, OperationError> {
    let answered = async { carry_out(&service.operator_caller(operator).await?, request).await };
    answered.await.map_err(|error| match error {
        ServiceError::NotFound => {
            OperationError::NotFound("no customer has that id, or has proven that domain".into())
        }
        error => error.into(),
    })
}
