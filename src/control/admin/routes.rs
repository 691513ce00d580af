//! The operations on routes.

use holdfast_base::tls::operator::Role;
use holdfast_core::queue::named_setting::text_of;
use holdfast_core::queue::tables::routes::{Protocol, TlsMin};
use holdfast_tenancy::activity::Topic;
use holdfast_tenancy::import::address;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::answers::pause::{Pause, PauseChanged};
use super::answers::route_check::{CheckItem, CheckedDomain, CheckedHost};
use super::answers::routes::{ListedRoute, RouteChanged, RouteRemoved};
use super::audit_words::{because, flags};
use super::endings::Endings;
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::customers::Service;
use crate::operations::audit_recorder::{Act, Scope, changes};
use crate::operations::error::OperationError;
use crate::operations::route_check::HostCheck;
use crate::operations::route_survey::RouteSurvey;
use crate::operations::routes::{QueuedMail, RouteNote, route_name};
use crate::operations::settings_patch::{RouteLifetime, SettingsPatch};

/// The customer's words for a change of a route, and for its removal.
pub(super) const ROUTE_CHANGED: &str = "Changed the relay";
pub(super) const ROUTE_REMOVED: &str = "Removed the relay";

/// Lists the routes.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ListRoutes {}

impl Operation for ListRoutes {
    type Answer = ListedRoute;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        for route in context.operations.routes() {
            let pause = context
                .operations
                .pause_covering(&route.domain)
                .map(|(name, pause)| Pause::new(&name, &pause));
            answer.send(ListedRoute { pause, ..(&route).into() }).await?;
        }
        Ok(())
    }
}

/// Creates a route, or changes the named options of an existing one.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct UpdateRoute {
    /// The domain, `.domain` or `*`.
    pub domain: String,
    /// The options to change.
    pub options: SettingsPatch,
    /// Sends waiting mail to new hosts without a test.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl Operation for UpdateRoute {
    type Answer = RouteChanged;

    fn policy(&self) -> Policy {
        let force = if self.force { " --force" } else { "" };
        let action = format!("route set {}{}{force}", self.domain, flags(&json!(self.options), ""));
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::PrimarysLeader,
            audit: Some(Audit::new(Scope::Quorum, action)),
            activity: Activity::of(&self.domain, words_of(&self.options), Topic::Access),
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let UpdateRoute { domain, mut options, force } = self;
        let service = context.service;
        if let Ok(domain) = address::domain(&domain) {
            service.before_routing(&domain, &options).await?;
        }
        let name = route_name(&domain)?;
        let kept = context.operations.tls_to_keep(&name, &options).await;
        options.tls = options.tls.or(kept.map(|policy| policy.word().into()));
        context.operations.check_update_for_tls(&name, &options).await?;
        if !force {
            context.operations.test_new_hosts(&domain, &options).await?;
        }
        let endings = Endings::prepare(service, &[&domain], &[]).await?;
        let warnings = alias_warnings(service, &domain, &options);
        let mut set = context.operations.set_route(&domain, &options).await?;
        set.notes.extend(kept.map(RouteNote::TlsKept));
        context.record(set.audited());
        let mut changed = RouteChanged::from(&set);
        changed.notes.extend(warnings);
        answer.end(changed).await?;
        endings.finish(service).await
    }
}

/// Replaces a route with all its options. Only clients and leaders without [`UpdateRoute`] need it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ReplaceRoute {
    /// The domain, `.domain` or `*`.
    pub domain: String,
    /// Hosts with ports; empty for the MX.
    pub to: Vec<(String, u16)>,
    /// Word of the TLS policy.
    pub tls: String,
    /// The oldest TLS version, `1.2` or `1.3`.
    pub tls_min: TlsMin,
    /// Own lifetime.
    pub lifetime_ms: Option<u64>,
    /// SHA-256 of pinned keys, in hexadecimal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pins: Vec<String>,
    /// The protocol of the hosts.
    #[serde(default, skip_serializing_if = "Protocol::is_smtp")]
    pub protocol: Protocol,
    /// Greylisting of untrusted clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub greylist: bool,
}

impl Operation for ReplaceRoute {
    type Answer = Value;

    fn policy(&self) -> Policy {
        let action = format!("route set {} --replace{}", self.domain, flags(&json!(self), "domain"));
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::PrimarysLeader,
            audit: Some(Audit::new(Scope::Quorum, action)),
            activity: Activity::of(&self.domain, ROUTE_CHANGED, Topic::Access),
        }
    }

    async fn run(self, context: &Context<'_>, _: Answer<'_, Self>) -> Outcome {
        let ReplaceRoute { domain, to, tls, tls_min, lifetime_ms, pins, protocol, greylist } = self;
        before_servers(context.service, &domain, &to).await?;
        let endings = Endings::prepare(context.service, &[&domain], &[]).await?;
        let options = SettingsPatch {
            replace: true,
            hosts: Some(to.into_iter().map(|(host, port)| (host, Some(port))).collect()),
            tls: Some(tls),
            tls_min: Some(tls_min),
            lifetime: lifetime_ms.map(RouteLifetime::Ms),
            pins: Some(pins),
            protocol: Some(protocol),
            greylist: Some(greylist),
            ..SettingsPatch::default()
        };
        context.record(context.operations.set_route(&domain, &options).await?.audited());
        endings.finish(context.service).await
    }
}

/// Removes a route.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RemoveRoute {
    /// The domain, `.domain` or `*`.
    pub domain: String,
    /// The fate of the route's waiting mail.
    pub waiting: QueuedMail,
}

impl Operation for RemoveRoute {
    type Answer = RouteRemoved;

    fn policy(&self) -> Policy {
        let flag = match self.waiting {
            QueuedMail::Refuse => "",
            QueuedMail::Hold => " --hold",
            QueuedMail::Bounce => " --bounce",
        };
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::PrimarysLeader,
            audit: Some(Audit::new(Scope::Leader, format!("route remove {}{flag}", self.domain))),
            activity: Activity::of(&self.domain, ROUTE_REMOVED, Topic::Access),
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        before_servers(context.service, &self.domain, &[]).await?;
        let removed =
            context.operations.remove_route(&self.domain, self.waiting, Act::required(context.act)?).await?;
        answer
            .end(RouteRemoved { domain: removed.domain, held: removed.held, bounced: removed.bounced })
            .await
    }
}

/// Pauses delivery to a domain, or resumes it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct PauseRoute {
    /// The domain, `.domain` or `*`.
    pub domain: String,
    /// The reason; `None` resumes.
    pub because: Option<String>,
}

impl Operation for PauseRoute {
    type Answer = PauseChanged;

    fn policy(&self) -> Policy {
        let why = self.because.as_deref();
        let verb = if why.is_some() { "pause" } else { "resume" };
        let action = format!("route {verb} {}{}", self.domain, because(why));
        Policy {
            role: Role::Queue,
            runs_on: RunsOn::PrimarysLeader,
            audit: Some(Audit::new(Scope::Quorum, action)),
            activity: Activity::of(&self.domain, pause_words(why), Topic::Access),
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let why = self.because.as_deref();
        let set = context.operations.set_pause(&self.domain, why, &context.operator.name).await?;
        context.record(changes::pause(&set.name, set.was.as_ref(), why));
        answer.end(PauseChanged::from(&set)).await
    }
}

/// Tries a domain's hosts without sending mail.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct CheckRoute {
    /// The domain.
    pub domain: String,
}

impl Operation for CheckRoute {
    type Answer = CheckItem;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let item = |host: HostCheck| CheckItem::Host(CheckedHost::from(host));
        let check = context.operations.check_route(&self.domain, &answer.sink(&item)).await?;
        let mut checked = CheckedDomain::new(&self.domain, check);
        checked.detour = context.operations.delivery.reach().detours.get(&checked.domain).cloned();
        answer.end(CheckItem::Domain(checked)).await
    }
}

/// Tries all routes from the node that is asked. A member's certificate may ask for it too.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct SurveyRoutes {}

impl Operation for SurveyRoutes {
    type Answer = RouteSurvey;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.survey_routes().await).await
    }
}

/// Words a pause, or its end, for the customer.
pub(super) fn pause_words(because: Option<&str>) -> &'static str {
    if because.is_some() { "Paused delivery" } else { "Resumed delivery" }
}

/// Words a change of a domain's settings. Those beside the route are named with their new values.
fn words_of(patch: &SettingsPatch) -> String {
    let named =
        Vec::from_iter(patch.named.iter().map(|(name, value)| format!("{name} to {}", text_of(value))));
    let keeps_route = *patch == SettingsPatch { named: patch.named.clone(), ..SettingsPatch::default() };
    match (named.is_empty(), keeps_route) {
        (true, _) => ROUTE_CHANGED.into(),
        (false, true) => format!("Set {}", named.join(", ")),
        (false, false) => format!("{ROUTE_CHANGED}, and set {}", named.join(", ")),
    }
}

async fn before_servers(service: &Service, typed: &str, new: &[(String, u16)]) -> Result<(), OperationError> {
    let Ok(domain) = address::domain(typed) else { return Ok(()) };
    service.before_servers(&domain, new).await.map_err(|why| OperationError::Unavailable(why.to_string()))
}

/// Returns what a customer's domain loses if `patch` begins or ends an alias.
fn alias_warnings(service: &Service, domain: &str, patch: &SettingsPatch) -> Vec<String> {
    let of = |typed: &Value| {
        let main = typed.as_str().and_then(|it| address::domain(it).ok());
        service.alias_warnings(&address::domain(domain).ok()?, main.as_deref()).ok()
    };
    patch.named.get("alias_of").and_then(of).unwrap_or_default()
}
