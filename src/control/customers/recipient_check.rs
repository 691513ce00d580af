//! Tests whether a domain's server can tell us which recipients exist.

use holdfast_core::queue::settings::RecipientCheck;
use holdfast_relay::deliver::callout::Trouble;
use holdfast_relay::receive::policy::callout::Answer;
use holdfast_tenancy::last_results::without_addresses;
use holdfast_tenancy::{Permission, ServiceResult};
use schemars::JsonSchema;
use serde::Serialize;

use super::caller::Caller;
use super::domain_settings::ShownSettings;

/// The result of asking a domain's server for the control address and for an invented one.
#[derive(Serialize, JsonSchema)]
pub struct ServerTest {
    /// The result.
    pub state: ServerTestState,
    /// The result in plain words, with any remedy.
    pub detail: String,
    /// The server's reply, or the technical reason for a failure.
    pub reply: Option<String>,
}

/// Whether a server's word on recipients counts.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ServerTestState {
    /// The domain does not ask its server.
    Off,
    /// It tells known from unknown addresses.
    Works,
    /// It accepts every address.
    AcceptsAll,
    /// It does not accept the control address.
    ControlRefused,
    /// It gives no answer.
    NoAnswer,
}

impl Caller {
    /// Tests the domain's server now, within the limits of all questions to it.
    pub async fn test_recipient_check(&self, customer: &str, domain: &str) -> ServiceResult<ServerTest> {
        use ServerTestState::{AcceptsAll, ControlRefused, NoAnswer, Off, Works};
        let claim =
            self.look_at_domain(customer, domain, Permission::MailboxesView, "the mailboxes").await?.domain;
        let (check, has_list) = self.read(|view| {
            let has_list = view.queue().list_for(&claim.name).is_some_and(|list| list.is_enforced);
            Ok((ShownSettings::of(view, &claim).0.recipient_check, has_list))
        })?;
        if check == RecipientCheck::List {
            return Ok(ServerTest { state: Off, detail: "We do not ask your server.".into(), reply: None });
        }
        let (state, finding, reply) = match self
            .service
            .operations
            .delivery
            .callouts()
            .test(&claim.name)
            .await
        {
            Ok(Answer::Unknown) => {
                (Works, "Your server accepts the control address, and refuses an invented one.", None)
            }
            Ok(Answer::AcceptsAll | Answer::Exists) => (
                AcceptsAll,
                "Your server accepts even an invented address. Turn on recipient filtering there, or use a directory.",
                None,
            ),
            Ok(Answer::None) => {
                (NoAnswer, "Your server gives no final answer about an invented address.", None)
            }
            Err(Trouble::Away(why)) => (NoAnswer, "Your server gives no answer.", Some(why)),
            Err(Trouble::Control(reply)) => (
                ControlRefused,
                "Your server does not accept the control address from the null sender, so its refusals do not count. \
                 Check that address, and that the server lets us in.",
                Some(reply),
            ),
        };
        let meanwhile = match (state, has_list && check == RecipientCheck::ListThenAsk) {
            (Works, _) => "",
            (_, false) => " Meanwhile we accept mail to any address.",
            (AcceptsAll, true) => " Meanwhile the list alone decides.",
            (_, true) => " Meanwhile senders to unlisted addresses must try again later.",
        };
        Ok(ServerTest {
            state,
            detail: [finding, meanwhile].concat(),
            reply: reply.as_deref().map(without_addresses),
        })
    }
}
