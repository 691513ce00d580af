//! A caller's scope in the journals, and the nodes' statements within it.

use holdfast_relay::clock;
use holdfast_relay::tenancy::domain::Domain;
use holdfast_relay::tenancy::{Event, Permission, ServiceResult, input};
use holdfast_relay::trace::receipt::{AskedCluster, Inquiry, Receipt};
use holdfast_relay::trace::scope::Scope;
use holdfast_relay::trace::statement::Time;

use crate::customers::caller::Caller;
use crate::operations::journals::{Purpose, Question, name_answering};

impl Caller {
    /// Returns the caller's scope at a customer, narrowed to `domain`, and the event of a look that says `text`.
    pub(super) fn log_scope(
        &self,
        customer: &str,
        domain: Option<&str>,
        text: &str,
    ) -> ServiceResult<(Scope, Event)> {
        let me = &self.principal;
        let id = self.read(|view| me.customer(view, customer, Permission::LogsView))?.id;
        // A domain that the customer has removed still has its past.
        let domain = domain.map(|typed| input::domain("domain", typed)).transpose()?;
        let domains = match domain {
            Some(name) => Some(me.covers(&name).then_some(name).into_iter().collect()),
            None => me.domains.clone(),
        };
        let (mut event, mailbox) =
            (Event::customer(&id, text), me.mailbox.as_ref().map(|(name, _)| name.clone()));
        if let Some(only) = domains.as_ref().filter(|all| all.len() == 1).and_then(|all| all.first()) {
            event = event.in_domain(only);
        }
        Ok((Scope { customer: id.to_string(), domains, mailbox }, event))
    }

    /// Lists the customer's domains whose log the caller may search.
    pub fn log_domains(&self, customer: &str) -> ServiceResult<Vec<String>> {
        self.read(|view| {
            let id = self.principal.customer(view, customer, Permission::LogsView)?.id;
            Ok(view
                .names(&Domain::prefix(&id))
                .into_iter()
                .filter(|name| self.principal.covers(name))
                .collect())
        })
    }

    /// Collects the statements about `ids`. `earlier` names the nodes that answered the round before, if any.
    pub(super) async fn statements(
        &self,
        scope: &Scope,
        ids: Vec<String>,
        since: Time,
        purpose: Purpose,
        earlier: &[AskedCluster],
    ) -> (Receipt, Vec<AskedCluster>) {
        let (operations, query) = (&self.service.operations, ids.first().cloned().unwrap_or_default());
        let mut inquiry = Inquiry {
            query,
            ids,
            asked_at: clock::wall().into(),
            scope: Some(scope.clone()),
            ..Inquiry::default()
        };
        let all = Vec::from_iter(operations.clusters_to_ask().into_iter().map(|(_, cluster)| cluster));
        name_answering(&mut inquiry, if earlier.is_empty() { &all } else { earlier });
        let answers = operations
            .ask_journals(&Question::State { inquiry: inquiry.clone(), since, purpose }, earlier)
            .await;
        let clusters = answers.clusters.clone();
        (answers.into_receipt(inquiry), clusters)
    }
}
