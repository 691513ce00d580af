//! Lists customers with their states. A reseller's list begins with those that need attention.

use holdfast_tenancy::customer::Customer;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::domain_status::{DomainStatus, Faults, MailState};
use holdfast_tenancy::paging::LIMIT_MAX;
use holdfast_tenancy::sending::credential::SendingCredential;
use holdfast_tenancy::{CustomerId, Page, PageRequest, Permission, ResellerId, ServiceResult, counts};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::customer::{CustomerInfo, DOMAINS_SHOWN};

/// The customers from which one request examines no further page for a state.
const EXAMINED_MAX: usize = 2000;

/// The part of the list to return.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
pub struct CustomersQuery {
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// Most items to return; 100 by default.
    #[schemars(range(min = 1, max = 500))]
    pub limit: Option<usize>,
    /// Text to search for, in any case.
    pub q: Option<String>,
    /// The only state to return.
    pub state: Option<CustomerState>,
}

/// The state of a customer. The most urgent comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CustomerState {
    /// The mail of one of its domains does not arrive as it should.
    Trouble,
    /// It is suspended.
    Suspended,
    /// A network awaits approval.
    Approval,
    /// It has no domain, or one that is not set up.
    Setup,
    /// All is well.
    Ok,
}

/// A customer in a list.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct CustomerSummary {
    /// The settings.
    #[serde(flatten)]
    pub customer: CustomerInfo,
    /// Up to three of its domains, beginning with those that match the search.
    pub domains: Vec<String>,
    /// The number of its domains.
    pub domain_count: usize,
    /// The addresses in the lists of its verified domains.
    pub mailbox_count: usize,
    /// The gravest status among its domains; null without a domain.
    pub status: Option<GravestStatus>,
    /// True if a network from which it wants to send awaits approval.
    pub awaits_approval: bool,
}

/// The status of the domain that most needs attention.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct GravestStatus {
    /// The domain.
    pub domain: String,
    /// Its state.
    pub state: MailState,
    /// The state in a few words.
    pub label: &'static str,
    /// True if its server takes new mail, while we keep some that it has rejected.
    pub needs_decision: bool,
}

impl CustomerSummary {
    fn mail_state(&self) -> MailState {
        self.status.as_ref().map_or(MailState::Setup, |it| it.state)
    }

    /// Returns the most urgent of its states.
    pub fn state(&self) -> CustomerState {
        match self.mail_state() {
            _ if self.customer.suspended_since.is_some() => CustomerState::Suspended,
            state if state > MailState::Setup => CustomerState::Trouble,
            _ if self.awaits_approval => CustomerState::Approval,
            MailState::Setup => CustomerState::Setup,
            _ => CustomerState::Ok,
        }
    }

    fn is_in(&self, state: Option<CustomerState>) -> bool {
        state.is_none_or(|it| it == self.state() || it == CustomerState::Approval && self.awaits_approval)
    }
}

impl Caller {
    /// Checks that the caller may list customers. Returns the reseller to which the list is limited.
    pub(super) fn listed_reseller(&self, named: Option<&str>) -> ServiceResult<Option<ResellerId>> {
        let find = |id| self.read(|view| self.principal.reseller(view, id, Permission::CustomersView));
        let named = named.map(find).transpose()?;
        self.principal.require(Permission::CustomersView)?;
        Ok(named.map(|it| it.id).or(self.principal.reseller.clone()))
    }

    /// Lists the customers that the caller sees, or a reseller's among them.
    pub fn customers(
        &self,
        reseller: Option<&str>,
        query: &CustomersQuery,
    ) -> ServiceResult<Page<CustomerSummary>> {
        let request = PageRequest { after: query.after.clone(), limit: query.limit, q: query.q.clone() };
        match self.listed_reseller(reseller)? {
            Some(id) => self.customers_by_urgency(&id, &request, query.state),
            None => self.customers_by_name(request, query.state),
        }
    }

    fn customers_by_name(
        &self,
        mut request: PageRequest,
        state: Option<CustomerState>,
    ) -> ServiceResult<Page<CustomerSummary>> {
        let limit = request.limit()?;
        let faults = self.service.faults();
        let mut items = Vec::new();
        let mut examined = 0;
        loop {
            let page = self.find_customers(&request)?;
            examined += page.items.len().max(1);
            for customer in &page.items {
                items.extend(Some(self.summary(customer, &request, faults)?).filter(|it| it.is_in(state)));
            }
            if state.is_none() || page.next.is_none() || items.len() == limit || examined >= EXAMINED_MAX {
                return Ok(Page { items, next: page.next });
            }
            request.after = page.next;
            request.limit = Some(limit - items.len());
        }
    }

    /// Reads all of a reseller's customers that the caller sees, by name.
    pub(super) fn customers_of(&self, reseller: &ResellerId) -> ServiceResult<Vec<Customer>> {
        let mut request = PageRequest { limit: Some(LIMIT_MAX), ..PageRequest::default() };
        let mut all = Vec::new();
        loop {
            let page = self.read(|view| self.principal.customers(view, Some(reseller), &request))?;
            all.extend(page.items);
            let Some(next) = page.next else { return Ok(all) };
            request.after = Some(next);
        }
    }

    fn customers_by_urgency(
        &self,
        reseller: &ResellerId,
        request: &PageRequest,
        state: Option<CustomerState>,
    ) -> ServiceResult<Page<CustomerSummary>> {
        let faults = self.service.faults();
        let matches = request.matcher();
        let mut items = Vec::new();
        let domain_of_address = request.address_search().rsplit_once('@').map(|it| it.1.to_owned());
        for customer in self.customers_of(reseller)? {
            let domains = self.read(|view| Ok(view.names(&Domain::prefix(&customer.id))))?;
            let is_meant = matches(&format!("{}\n{}", customer.name, domains.join("\n")))
                || request.names_id(customer.id.as_str())
                || domain_of_address.as_ref().is_some_and(|name| domains.contains(name));
            let summary = is_meant.then(|| self.summary(&customer, request, faults)).transpose()?;
            if let Some(it) = summary.filter(|it| it.is_in(state)) {
                let mildness = MailState::Rejecting as u8 - it.mail_state() as u8;
                items.push((format!("{}{mildness}{}", it.state() as u8, customer.position()), it));
            }
        }
        Page::of(items, request)
    }

    /// Describes a customer. It takes one lock for each domain, because Raft waits for the queue.
    fn summary(
        &self,
        customer: &Customer,
        request: &PageRequest,
        faults: Faults,
    ) -> ServiceResult<CustomerSummary> {
        let (info, mut domains, awaits_approval) = self.read(|view| {
            let awaits_approval = SendingCredential::any_awaits_approval(view, &customer.id);
            Ok((
                CustomerInfo::new(view, customer),
                view.names(&Domain::prefix(&customer.id)),
                awaits_approval,
            ))
        })?;
        let domain_count = domains.len();
        let (status, mailbox_count) = self.survey(&customer.id, &domains, faults)?;
        let matches = request.matcher();
        domains.sort_by_cached_key(|name| !matches(name));
        domains.truncate(DOMAINS_SHOWN);
        Ok(CustomerSummary { customer: info, domains, domain_count, mailbox_count, status, awaits_approval })
    }

    /// Returns the gravest status among a customer's domains, and the number of their mailboxes.
    fn survey(
        &self,
        customer: &CustomerId,
        domains: &[String],
        faults: Faults,
    ) -> ServiceResult<(Option<GravestStatus>, usize)> {
        let mut gravest = None::<GravestStatus>;
        let mut mailboxes = 0;
        for name in domains {
            let status = self.read(|view| {
                let claim = view.get(&Domain::key(customer, name))?;
                mailboxes +=
                    claim.as_ref().and_then(|it| it.proven_at).map_or(0, |_| counts::mailboxes(view, name));
                claim.map(|claim| self.status_of(view, &claim, faults)).transpose()
            })?;
            let Some(DomainStatus { state, label, needs_decision, .. }) = status else { continue };
            if gravest.as_ref().is_none_or(|it| (state, needs_decision) > (it.state, it.needs_decision)) {
                gravest = Some(GravestStatus { domain: name.clone(), state, label, needs_decision });
            }
        }
        Ok((gravest, mailboxes))
    }
}
