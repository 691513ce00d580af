//! A caller's scope in the journals, and the nodes' statements within it.
//!
//! A caller sees only its own recipients of a message, and a domain administrator only those of
//! their domains. A mailbox user who may view the quarantine sees the mail to their addresses since
//! each became theirs. Lines stay with the customer who had the domain then. No customer's log has
//! a client that was refused before it named a recipient, nor the refusals and attempts of the
//! first moment after a domain is verified or assigned.

use holdfast_base::clock;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::quarantine::options::Days;
use holdfast_core::queue::tables::mailboxes;
use holdfast_core::smtp::address::Mailbox;
use holdfast_events::trace::receipt::{AskedCluster, Inquiry, Receipt};
use holdfast_events::trace::scope::Scope;
use holdfast_events::trace::statement::{Step, Time};
use holdfast_events::trace::story::Story;
use holdfast_tenancy::domain::Domain;
use holdfast_tenancy::{Event, Permission, ServiceResult, addresses, beginnings, input};

use crate::customers::caller::Caller;
use crate::customers::context::Service;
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
        let mut event = Event::customer(&id, text);
        let mut names = me.mailbox.iter().flat_map(|user| user.names.clone());
        if let Some(only) = domains.as_ref().filter(|all| all.len() == 1).and_then(|all| all.first()) {
            event = event.in_domain(only);
        }
        Ok((
            Scope { customer: id.to_string(), domains, mailbox: names.next(), aliases: names.collect() },
            event,
        ))
    }

    /// True unless one of `addresses` is the caller's only since after `arrival`, which may be unknown.
    pub(super) fn held_at<'a>(
        &self,
        addresses: impl Iterator<Item = &'a str>,
        arrival: Option<Time>,
    ) -> bool {
        let me = &self.principal;
        let was_held = |address: Mailbox| {
            self.service.read(|view| {
                let name = addresses::untagged(view.queue(), &address);
                let arrival = arrival.map_or((view.now().0 * 1000).saturating_sub(Days::MAX.ms()), |it| it.0);
                let Some(user) =
                    me.mailbox.as_ref().filter(|_| me.covers_mailbox(address.domain(), Some(&name)))
                else {
                    return Ok(true);
                };
                let owner = QuarantineOwner { domain: address.domain().into(), ..user.owner.clone() };
                Ok(beginnings::of_subaddress(view, &owner, &name, &mailboxes::name(address.local()))?.at_ms
                    <= arrival)
            })
        };
        me.mailbox.is_none()
            || addresses
                .filter_map(|it| Mailbox::parse_international(it).ok())
                .all(|it| was_held(it) == Ok(true))
    }

    /// True unless the message came before the caller had its address.
    pub(super) fn held_during(&self, story: &Story) -> bool {
        let first = |is_it: fn(&Step) -> bool| {
            story.events.iter().find(|it| is_it(&it.event.step)).map(|it| it.event.time)
        };
        // Mail that is still tried goes to the present holder.
        let arrival = first(|it| {
            matches!(
                it,
                Step::Received { .. }
                    | Step::Created { .. }
                    | Step::Acknowledged { .. }
                    | Step::Attempt { .. }
            )
        });
        self.held_at(story.recipients.iter().map(|it| &*it.address).chain(story.sender.as_deref()), arrival)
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
}

impl Service {
    /// Collects the statements about `ids`. `earlier` names the nodes that answered the round before, if any.
    pub(in crate::customers) async fn statements(
        &self,
        scope: &Scope,
        ids: Vec<String>,
        since: Time,
        purpose: Purpose,
        earlier: &[AskedCluster],
    ) -> (Receipt, Vec<AskedCluster>) {
        let operations = &self.operations;
        let query = ids.first().cloned().unwrap_or_default();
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
