//! Sends a real mail through the queue to a customer's own domain, and shows its way.
//!
//! It goes ahead of the waiting mail, and never causes a DSN. Its delivery, like a good check, ends
//! the wait for the destination's next retry.

use holdfast_core::queue::settings::RecipientCheck;
use holdfast_core::queue::tables::mailboxes::MailboxLookup;
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::Realm;
use holdfast_tenancy::activity::{ActivityKind, Topic};
use holdfast_tenancy::mail::Mail;
use holdfast_tenancy::route::TEST_MAILS;
use holdfast_tenancy::route::own_route;
use holdfast_tenancy::route_advice::explain;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::route::{CustomerRouteState, route_state};
use super::route_check::no_route;
pub use holdfast_tenancy::test_mail::TestMailState;
use holdfast_tenancy::test_mail::{Attempt, SentMail, Way};
use holdfast_tenancy::unicode::readable;
use holdfast_tenancy::{Page, PageRequest, Permission, ServiceError, ServiceResult, Timestamp, View, pasted};

/// The request for a test mail.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTestMail {
    /// An address of the domain, or the part before its `@`.
    pub to: String,
}

/// A test mail and its timeline.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TestMail {
    /// The id, which is also in the mail's text.
    pub id: String,
    /// The recipient.
    pub to: String,
    /// The state.
    pub state: TestMailState,
    /// The time at which the queue accepted it.
    pub accepted_at: Timestamp,
    /// The nodes that had it on disk by then; empty if that was not recorded.
    pub stored_on: Vec<u64>,
    /// The first and the latest attempts, oldest first.
    pub attempts: Vec<TestMailAttempt>,
}

/// A delivery attempt with its explanation.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct TestMailAttempt {
    /// The facts.
    #[serde(flatten)]
    pub facts: Attempt,
    /// The result in plain words.
    pub finding: String,
    /// What to do about a failure.
    pub remedy: Option<String>,
}

impl Caller {
    /// Queues a test mail.
    pub async fn send_test_mail(
        &self,
        customer: &str,
        domain: &str,
        new: &NewTestMail,
    ) -> ServiceResult<TestMail> {
        let sent = self.commit(|tx| {
            let access = self.principal.domain(tx, customer, domain, Permission::RouteChange)?;
            access.require_owner()?;
            if route_state(tx, &access) != CustomerRouteState::Active {
                return Err(no_route());
            }
            let to = recipient(tx, &access.domain.name, &new.to)?;
            TEST_MAILS.spend(tx, &access.customer.id.to_string())?;
            let mail = SentMail::add(tx, &access.domain, to.to_string())?;
            let event = access.event(format!("Sent a test mail to {to}")).under(Topic::Domains);
            self.record(tx, ActivityKind::Change, event);
            let name = readable(to.domain()).into_owned();
            let text = format!(
                "This test mail was sent from the control panel.\n\n\
                 It has reached you, so we can relay mail for {name} to your server.\n\
                 There is nothing that you need to do.\n\nSent: {}\nTest: {}\n",
                mail.sent_at, mail.id
            );
            tx.send(Mail::new(
                &Realm::Customer(access.customer.id),
                to,
                format!("Test mail for {name}"),
                text,
            ));
            Ok(mail)
        });
        let (mail, committed) = sent.await?;
        if let Some(committed) = committed {
            let noted = self.service.commit(|tx| {
                let queue_id = committed.message_id.map(|id| id.to_string());
                let way = Way { queue_id, stored_on: committed.stored_on.clone(), ..mail.way(tx)? };
                mail.set_way(tx, &way)
            });
            // The mail is on its way, so the request has succeeded.
            if let Err(error) = noted.await {
                tracing::info!("the placement of a test mail was not recorded: {error}");
            }
        }
        self.read(|view| shown(view, mail))
    }

    /// Returns the latest test mails of a domain, newest first.
    pub async fn test_mails(
        &self,
        customer: &str,
        domain: &str,
        request: &PageRequest,
    ) -> ServiceResult<Page<TestMail>> {
        let access = self.look_at_domain(customer, domain, Permission::RouteView, "the test mails").await?;
        let mut items = Vec::new();
        if access.is_owner() {
            for mail in self.read(|view| SentMail::all(view, &access.domain))? {
                if request.matches(&mail.to) {
                    items.push((format!("{:016x}", !mail.number), self.read(|view| shown(view, mail))?));
                }
            }
        }
        Page::of(items, request)
    }

    /// Returns one test mail.
    pub async fn test_mail(&self, customer: &str, domain: &str, id: &str) -> ServiceResult<TestMail> {
        let all = self.test_mails(customer, domain, &PageRequest::default()).await?;
        all.items.into_iter().find(|mail| mail.id == id).ok_or(ServiceError::NotFound)
    }
}

/// Checks that `typed` is an address of `domain` for which mail from outside would be accepted.
fn recipient(view: &View<'_>, domain: &str, typed: &str) -> ServiceResult<Mailbox> {
    let typed = pasted::address(typed);
    let whole = if typed.contains('@') { typed.into_owned() } else { format!("{typed}@{domain}") };
    // Some servers forward such a local part to another domain.
    let is_own = |to: &Mailbox| to.domain() == domain && !to.local().contains(['%', '!', '@']);
    let Some(to) = Mailbox::parse_international(&whole).ok().filter(is_own) else {
        return Err(ServiceError::invalid(
            "to",
            format!("Enter one address of this domain, such as postmaster@{domain}."),
        ));
    };
    let is_by_list = own_route(view, domain).is_none_or(|it| it.recipient_check == RecipientCheck::List);
    if is_by_list && view.queue().lookup_mailbox(&to) == MailboxLookup::Missing {
        let remedy = format!("{to} is not in your recipient list, so we refuse mail for it. Add it first.");
        return Err(ServiceError::invalid("to", remedy));
    }
    Ok(to)
}

fn shown(view: &View<'_>, mail: SentMail) -> ServiceResult<TestMail> {
    let way = mail.way(view)?;
    let explained = |facts: Attempt| match facts.result {
        TestMailState::Delivered => {
            TestMailAttempt { facts, finding: "Your server took the mail.".into(), remedy: None }
        }
        _ => {
            let (finding, remedy) = explain(&facts.reply);
            TestMailAttempt { facts, finding: finding.into(), remedy: Some(remedy.into()) }
        }
    };
    Ok(TestMail {
        id: mail.id,
        to: mail.to,
        state: way.state(view.queue()),
        accepted_at: mail.sent_at,
        stored_on: way.stored_on,
        attempts: way.attempts.into_iter().map(explained).collect(),
    })
}
