//! Requests for the control panel, and operators' changes in customers' activity.

use std::sync::Arc;

use holdfast_core::queue::named_setting::text_of;
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_relay::import::address;
use holdfast_relay::tenancy::activity::Topic;
use holdfast_relay::tenancy::{Role, ServiceError};

use super::answers::invitation::StaffInvitation;
use super::api::Request;
use crate::customers::Service;
use crate::operations::error::OperationError;
use crate::operations::selector::Selector;
use crate::operations::settings_patch::SettingsPatch;

/// Invites a member of staff in the name of `operator`.
pub(super) async fn invite(
    service: &Arc<Service>,
    operator: &str,
    address: &str,
    superuser: bool,
    us_person: bool,
) -> Result<StaffInvitation, OperationError> {
    if service.settings().site.url.is_empty() {
        let remedy =
            "the node that answered has no panel: set `listen` in [panel] of its node file, and restart it";
        return Err(OperationError::Refused(remedy.into()));
    }
    let (role, word) = if superuser { (Role::Superuser, "superuser") } else { (Role::Support, "support") };
    let invited =
        async { service.operator_caller(operator).await?.invite_staff(address, role, us_person).await };
    let (invitation, reset) = invited.await.map_err(|error| match error {
        ServiceError::Invalid(_) => {
            OperationError::Invalid(format!("{address:?} is not an address like oncall@example.com"))
        }
        other => other.into(),
    })?;
    Ok(StaffInvitation {
        address: invitation.person.address,
        role: word.into(),
        us_person,
        reset,
        link: invitation.link,
        expires_at: invitation.expires_at.into(),
    })
}

/// Ends the logins that `request` would revive by listing their mailboxes again.
pub(super) async fn end_lapsed_logins(service: &Service, request: &Request) -> Result<(), OperationError> {
    let Request::MailboxChange { domain, change: ListChange::Add(_), .. } = request else { return Ok(()) };
    let Ok(domain) = address::domain(domain) else { return Ok(()) };
    service.end_lapsed_logins(&domain).await.map_err(|error| OperationError::Unavailable(error.to_string()))
}

/// Returns each domain that `request` changes, with the words and the topic for its customer.
pub(super) fn activity_of(request: &Request) -> Vec<(String, String, Topic)> {
    let under = |topic, domain: &String, text: &str| vec![(domain.clone(), text.into(), topic)];
    let one = |domain: &String, text: &str| under(Topic::Access, domain, text);
    let pause =
        |because: &Option<String>| if because.is_some() { "Paused delivery" } else { "Resumed delivery" };
    let mail = |selector: &Selector, verb: &str| {
        let text = format!("Ran \"queue {verb}\" on waiting mail");
        selector.to_domain.iter().flat_map(|domain| under(Topic::Domains, domain, &text)).collect()
    };
    match request {
        Request::RouteUpdate { domain, options } => one(domain, &words_of(options)),
        Request::RouteSet { domain, .. } => one(domain, "Changed the relay"),
        Request::RouteRemove { domain, .. } => one(domain, "Removed the relay"),
        Request::RoutePause { domain, because } => one(domain, pause(because)),
        Request::MailboxChange { domain, change: ListChange::Drop, .. } => {
            under(Topic::Mailboxes, domain, "Removed the mailbox list")
        }
        Request::MailboxChange { domain, .. } => under(Topic::Mailboxes, domain, "Changed the mailbox list"),
        Request::QueueChange { action, selector, dry_run: false } => mail(selector, action.words().0),
        Request::QueueRemove { selector, dry_run: false } => mail(selector, "remove"),
        Request::ConfigApply(change) if !change.dry_run => {
            change.pauses.iter().flat_map(|(domain, because)| one(domain, pause(because))).collect()
        }
        _ => Vec::new(),
    }
}

/// Words a change of a domain's settings. Those beside the relay are named with their new values.
fn words_of(patch: &SettingsPatch) -> String {
    let named =
        Vec::from_iter(patch.named.iter().map(|(name, value)| format!("{name} to {}", text_of(value))));
    let keeps_relay = *patch == SettingsPatch { named: patch.named.clone(), ..SettingsPatch::default() };
    match (named.is_empty(), keeps_relay) {
        (true, _) => "Changed the relay".into(),
        (false, true) => format!("Set {}", named.join(", ")),
        (false, false) => format!("Changed the relay, and set {}", named.join(", ")),
    }
}

/// Adds entries to the activity of the domains' customers. The change stands even if that fails.
pub(super) async fn record_activity(
    service: &Arc<Service>,
    operator: &str,
    entries: Vec<(String, String, Topic)>,
) {
    for (typed, text, topic) in entries {
        let Some(domain) = address::domain(&typed).ok().filter(|domain| service.has_owner(domain)) else {
            continue;
        };
        let recorded =
            async { service.operator_caller(operator).await?.record_for_owner(&domain, &text, topic).await };
        if let Err(error) = recorded.await {
            return tracing::warn!(%error, operator, "a change is in the audit log, but not in its customer's activity");
        }
    }
}
