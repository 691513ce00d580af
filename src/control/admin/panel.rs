//! Requests for the control panel, and operators' changes in customers' activity.

use std::sync::Arc;

use holdfast_core::queue::named_setting::text_of;
use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_tenancy::activity::Topic;
use holdfast_tenancy::import::address;
use holdfast_tenancy::{Role, ServiceError};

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

/// What a request may end.
pub(super) struct Endings {
    /// Aliases, with their main domains.
    aliases: Vec<(QuarantineOwner, QuarantineOwner)>,
    /// Domains whose list may change, with the names that leave it.
    mailboxes: Vec<(String, Vec<String>)>,
}

async fn before_servers(service: &Service, typed: &str, new: &[(String, u16)]) -> Result<(), OperationError> {
    let Ok(domain) = address::domain(typed) else { return Ok(()) };
    service.before_servers(&domain, new).await.map_err(|why| OperationError::Unavailable(why.to_string()))
}

/// Takes the steps that must precede `request`.
pub(super) async fn prepare(service: &Service, request: &Request) -> Result<Endings, OperationError> {
    let mut edits = Vec::<(_, &[String], &[String])>::new();
    let mut routes = Vec::new();
    match request {
        Request::MailboxChange { domain, change: ListChange::Add(names), .. } => {
            edits.push((domain, names, &[]))
        }
        Request::MailboxChange { domain, change: ListChange::Remove(names), .. } => {
            edits.push((domain, &[], names))
        }
        Request::MailboxChange { domain, change: ListChange::Drop, .. } => edits.push((domain, &[], &[])),
        Request::RouteUpdate { domain, options } => {
            if let Ok(domain) = address::domain(domain) {
                service.before_routing(&domain, options).await?;
            }
            routes.push(domain);
        }
        Request::RouteSet { domain, to, .. } => {
            before_servers(service, domain, to).await?;
            routes.push(domain);
        }
        Request::RouteRemove { domain, .. } => before_servers(service, domain, &[]).await?,
        Request::ConfigApply(change) if !change.dry_run => {
            for (domain, (_, edit)) in &change.mailboxes {
                let names = edit.as_ref().map(|it| (&it.added[..], &it.removed[..]));
                let (added, removed) = names.unwrap_or_default();
                edits.push((domain, added, removed));
            }
            routes.extend(change.routes.keys());
        }
        _ => {}
    }
    let mut mailboxes = Vec::new();
    for (typed, added, removed) in edits {
        let Ok(domain) = address::domain(typed) else { continue };
        service
            .before_changing(&domain, added, removed)
            .await
            .map_err(|why| OperationError::Unavailable(why.to_string()))?;
        mailboxes.push((domain, removed.to_vec()));
    }
    let routes = Vec::from_iter(routes.into_iter().filter_map(|typed| address::domain(typed).ok()));
    Ok(Endings { aliases: service.aliases_among(routes.iter()), mailboxes })
}

/// Returns what a customer's domain loses if `patch` begins or ends an alias.
pub(super) fn alias_warnings(service: &Service, domain: &str, patch: &SettingsPatch) -> Vec<String> {
    let of = |typed: &serde_json::Value| {
        let main = typed.as_str().and_then(|it| address::domain(it).ok());
        service.alias_warnings(&address::domain(domain).ok()?, main.as_deref()).ok()
    };
    patch.named.get("alias_of").and_then(of).unwrap_or_default()
}

/// Takes the steps that follow a request which has succeeded.
pub(super) async fn finish(service: &Service, endings: &Endings) -> Result<(), OperationError> {
    for (domain, names) in &endings.mailboxes {
        service.after_dropping(domain).await.map_err(|why| {
            OperationError::Incomplete(format!(
                "the list is deleted, but further addresses lack their mailboxes' blocks ({why}); the next list gives them those"
            ))
        })?;
        service.after_removing(domain, names).await.map_err(|why| {
            OperationError::Incomplete(format!(
                "the mailboxes are removed, but the links in their groups' digests may still work ({why}); set those groups' managers again"
            ))
        })?;
    }
    service.after_ending(&endings.aliases).await.map_err(|why| {
        OperationError::Incomplete(format!(
            "the alias has ended, but lacks some rights and senders of its main domain ({why}); make it an alias and end that again"
        ))
    })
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
