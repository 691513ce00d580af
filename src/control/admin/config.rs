//! The requests of `export` and `apply`, and the wire form of routes that both use.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use holdfast_base::config::Span;
use holdfast_base::tls::operator::Role;
use holdfast_cluster::LogIndex;
use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::config_change::ConfigChange;
use holdfast_core::queue::named_setting::NamedValues;
use holdfast_core::queue::tables::mailboxes::ListEdit;
use holdfast_core::queue::tables::routes::{Protocol, RouteChange, TlsMin};
use holdfast_core::text::hex;
use holdfast_tenancy::activity::Topic;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::endings::Endings;
use super::mailboxes::{NAMES_PER_ITEM, list_words};
use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use super::routes::{ROUTE_CHANGED, ROUTE_REMOVED, pause_words};
use crate::operations::audit_recorder::{Act, Scope};
use crate::operations::error::OperationError;
use crate::operations::settings_patch::{Limit, LimitsUpdate, RouteLifetime, SettingsPatch};
use crate::operations::shared_config::new_pause;

/// Names of one kind that the audit log spells out.
const NAMES_RECORDED_MAX: usize = 5;

/// The wire form of all of a domain's settings. Older versions refuse a named one, and never drop it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct WholeRoute {
    hosts: Vec<(String, u16)>,
    tls: String,
    tls_min: TlsMin,
    lifetime: Option<Span>,
    pins: Vec<String>,
    protocol: Protocol,
    greylist: bool,
    limits: [Option<NonZeroU32>; 3],
    #[serde(flatten)]
    named: NamedValues,
}

impl From<&DomainSettings> for WholeRoute {
    fn from(route: &DomainSettings) -> WholeRoute {
        let DomainSettings { hosts, tls, tls_min, lifetime_ms, pins, protocol, greylist, limits, .. } =
            route.clone();
        WholeRoute {
            hosts,
            tls: tls.word().into(),
            tls_min,
            lifetime: lifetime_ms.map(|ms| Span(std::time::Duration::from_millis(ms))),
            pins: pins.iter().map(|pin| hex(pin)).collect(),
            protocol,
            greylist,
            limits: [limits.connections, limits.messages_per_connection, limits.messages_per_hour],
            named: route.named_values(),
        }
    }
}

impl TryFrom<WholeRoute> for DomainSettings {
    type Error = String;

    /// Applies the checks of `route set`.
    fn try_from(whole: WholeRoute) -> Result<DomainSettings, String> {
        let [connections, messages_per_connection, messages_per_hour] =
            whole.limits.map(|max| max.map(Limit::Max));
        let update = SettingsPatch {
            replace: true,
            hosts: Some(whole.hosts.into_iter().map(|(host, port)| (host, Some(port))).collect()),
            tls: Some(whole.tls),
            tls_min: Some(whole.tls_min),
            lifetime: whole.lifetime.map(|span| RouteLifetime::Ms(span.ms())),
            pins: Some(whole.pins),
            protocol: Some(whole.protocol),
            greylist: Some(whole.greylist),
            limits: LimitsUpdate { connections, messages_per_connection, messages_per_hour },
            named: whole.named,
        };
        update.apply(None).map_err(|why| why.to_string())
    }
}

/// The wire form of a [`RouteChange`].
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum RouteEdit {
    /// Sets the route.
    Set(WholeRoute),
    /// Holds the domain's mail.
    Hold,
    /// Removes the route.
    Remove,
}

/// An item of the answer to `config_export`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigItem {
    /// A route's name, version and options; no options if its mail is held.
    Route(String, u64, Option<WholeRoute>),
    /// A list's domain and version, and whether it is enforced.
    List(String, u64, bool),
    /// A list's domain and some of its names.
    Names(String, Vec<String>),
    /// A pause's name and reason.
    Pause(String, String),
}

/// Changes routes, lists and pauses together.
///
/// It is the wire form of a [`ConfigChange`]. Each number is the version that was read, or 0 for none.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct ConfigRequest {
    /// Changes to routes.
    pub routes: BTreeMap<String, (u64, RouteEdit)>,
    /// Changes to lists; `None` drops one.
    pub mailboxes: BTreeMap<String, (u64, Option<ListEdit>)>,
    /// The reasons of new pauses; `None` resumes.
    pub pauses: BTreeMap<String, Option<String>>,
    /// Only checks the change.
    pub dry_run: bool,
}

impl ConfigRequest {
    /// Words the request for the audit log.
    fn describe(&self) -> String {
        let part = |kind: &str, names: Vec<&String>| {
            let listed: Vec<&str> = names.iter().take(NAMES_RECORDED_MAX).map(|name| name.as_str()).collect();
            let more = names.len() - listed.len();
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            (!names.is_empty()).then(|| format!("{kind} {}{more}", listed.join(", ")))
        };
        let parts = [
            part("routes", self.routes.keys().collect()),
            part("mailboxes", self.mailboxes.keys().collect()),
            part("pauses", self.pauses.keys().collect()),
        ];
        format!("apply: {}", Vec::from_iter(parts.into_iter().flatten()).join("; "))
    }

    fn parse(self, by: &str) -> Result<ConfigChange, OperationError> {
        let mut change = ConfigChange::default();
        for (name, (version, edit)) in self.routes {
            let route = match edit {
                RouteEdit::Set(whole) => RouteChange::Set(
                    whole.try_into().map_err(|why| OperationError::Invalid(format!("{name}: {why}")))?,
                ),
                RouteEdit::Hold => RouteChange::Hold,
                RouteEdit::Remove => RouteChange::Remove,
            };
            change.routes.insert(name, (LogIndex(version), route));
        }
        for (domain, (version, edit)) in self.mailboxes {
            change.mailboxes.insert(domain, (LogIndex(version), edit));
        }
        for (name, because) in self.pauses {
            change.pauses.insert(name, because.map(|because| new_pause(&because, by)).transpose()?);
        }
        Ok(change)
    }
}

/// Lists the routes, lists and pauses that operators configure.
///
/// The primary answers, because a change must name the versions that the primary has.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ExportConfig {}

impl Operation for ExportConfig {
    type Answer = ConfigItem;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::PrimarysLeader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let config = context.operations.shared_config().await?;
        for (name, entry) in config.routes {
            let route = entry.route.as_ref().map(WholeRoute::from);
            answer.send(ConfigItem::Route(name, entry.made_by.0, route)).await?;
        }
        for (domain, list) in config.lists {
            answer.send(ConfigItem::List(domain.clone(), list.changed_by.0, list.is_enforced)).await?;
            let names: Vec<String> = list.names().map(String::from).collect();
            for names in names.chunks(NAMES_PER_ITEM) {
                answer.send(ConfigItem::Names(domain.clone(), names.to_vec())).await?;
            }
        }
        for (name, pause) in config.pauses {
            answer.send(ConfigItem::Pause(name, pause.because)).await?;
        }
        Ok(())
    }
}

impl Operation for ConfigRequest {
    type Answer = Value;

    fn policy(&self) -> Policy {
        if self.dry_run {
            return Policy::reading(RunsOn::PrimarysLeader);
        }
        let routes = self.routes.iter().map(|(name, (_, edit))| {
            let text = if matches!(edit, RouteEdit::Set(_)) { ROUTE_CHANGED } else { ROUTE_REMOVED };
            (name.clone(), text.into(), Topic::Access)
        });
        let lists = self
            .mailboxes
            .iter()
            .map(|(domain, (_, edit))| (domain.clone(), list_words(edit.is_none()).into(), Topic::Mailboxes));
        let pauses = self
            .pauses
            .iter()
            .map(|(name, why)| (name.clone(), pause_words(why.as_deref()).into(), Topic::Access));
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::PrimarysLeader,
            audit: Some(Audit::new(Scope::Quorum, self.describe())),
            activity: Activity::Entries(routes.chain(lists).chain(pauses).collect()),
        }
    }

    async fn run(self, context: &Context<'_>, _: Answer<'_, Self>) -> Outcome {
        let Context { operations, service, operator, .. } = *context;
        if self.dry_run {
            return operations.configure(self.parse(&operator.name)?, true).await;
        }
        let act = Act::required(context.act)?;
        let routes = Vec::from_iter(self.routes.keys().map(String::as_str));
        let lists = Vec::from_iter(self.mailboxes.iter().map(|(domain, (_, edit))| match edit {
            Some(edit) => (domain.as_str(), &edit.added[..], &edit.removed[..]),
            None => (domain.as_str(), &[][..], &[][..]),
        }));
        let endings = Endings::prepare(service, &routes, &lists).await?;
        let change = self.parse(&operator.name)?;
        // Set first, because an interrupted change may have been committed.
        act.set_changes(operations.audited_changes(&change).await?);
        let result = operations.configure(change, false).await;
        if !matches!(result, Ok(()) | Err(OperationError::OutcomeUnknown(_))) {
            act.set_changes(None);
        }
        result?;
        endings.finish(service).await
    }
}
