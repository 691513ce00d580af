//! Pure. The requests that only read, and for each other its role and its wording in the audit log.
//!
//! The match has no catch-all arm, so a new request does not compile until it is classified.

use holdfast_base::tls::operator::Role;
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::text::exact_duration;
use serde_json::{Value, json};

use super::api::Request;
use super::audit::AuditRequest;
use super::config::ConfigRequest;
use super::drill::{DrillAction, DrillRequest};
use super::node::NodeRequest;
use super::pki::PkiRequest;
use super::trace::TraceRequest;
use crate::operations::audit_recorder::Scope;
use crate::operations::queue_change::QueueAction;
use crate::operations::routes::QueuedMail;
use crate::operations::selector::Selector;

/// The rule for a request that changes something.
pub(super) struct Change {
    /// The lowest role that may send the request.
    pub(super) role: Role,
    pub(super) scope: Scope,
    /// The request in the words of the command line.
    pub(super) action: String,
}

impl Request {
    /// Returns the role that the request needs.
    pub(super) fn role(&self) -> Role {
        match self {
            Request::Logs(request) => request.role(),
            Request::Model(request) => request.role(),
            _ => change_of(self).map_or(Role::Read, |change| change.role),
        }
    }

    /// Returns the request's name, without its arguments.
    pub(super) fn name(&self) -> String {
        let json = json!(self);
        Vec::from_iter(["request", "action"].iter().filter_map(|key| json.get(key)?.as_str()))
            .join(" ")
            .replace('_', " ")
    }

    /// Returns true if the request may change state, so that a lost answer leaves its outcome open.
    pub fn changes(&self) -> bool {
        change_of(self).is_some()
    }
}

/// Classifies a request. `None` means that it only reads, and stays out of the audit log.
pub(super) fn change_of(request: &Request) -> Option<Change> {
    use DrillAction::{
        Arm, Begin, CheckCluster, CheckNode, Clean, Count, End, Mail, Poll, Record, Search, Survey, TakeOver,
        ViewFleet,
    };
    use PkiRequest::{Install, NewKey, Retire, Trust};
    use Role::{Admin, Queue};
    use Scope::{Leader, Node, Quorum};
    let options = |positional| flags(&json!(request), positional);
    let (role, scope, action) = match request {
        Request::Status
        | Request::RouteList
        | Request::RouteCheck { .. }
        | Request::RouteSurvey
        | Request::MailboxList { .. }
        | Request::QueueList(_)
        | Request::QueueShape { .. }
        | Request::ConfigExport
        | Request::ConfigApply(ConfigRequest { dry_run: true, .. })
        | Request::PeerView
        | Request::DkimShow
        | Request::QueueChange { dry_run: true, .. }
        | Request::QueueRemove { dry_run: true, .. }
        | Request::Audit(AuditRequest::List { .. } | AuditRequest::Revoked)
        | Request::Node(NodeRequest::Settings)
        | Request::Pki(PkiRequest::Status)
        | Request::Trace(TraceRequest::Find { .. } | TraceRequest::State { .. })
        | Request::Drill(DrillRequest {
            action: Survey | CheckCluster(_) | Poll | CheckNode(_) | Count | Search(_) | Mail(_) | ViewFleet,
            ..
        }) => return None,
        // `backup::answer` asks for this role also where nothing is recorded.
        Request::Backup(request) => request.recorded_as().map(|(scope, action)| (Admin, scope, action))?,
        Request::Fleet(request) => (Admin, Leader, request.recorded_as()?),
        Request::QueueChange { action, selector, dry_run: false } => {
            let because =
                if let QueueAction::Bounce(why) = action { because(why.as_deref()) } else { String::new() };
            (Queue, Leader, format!("queue {}{}{because}", action.words().0, selection(selector)))
        }
        Request::RoutePause { domain, because: why } => {
            let verb = if why.is_some() { "pause" } else { "resume" };
            (Queue, Quorum, format!("route {verb} {domain}{}", because(why.as_deref())))
        }
        Request::ConfigApply(request) => (Admin, Quorum, request.describe()),
        Request::QueueRetry(selector) => (Queue, Leader, format!("queue retry{}", selection(selector))),
        Request::QueueRemove { selector, dry_run: false } => {
            (Queue, Leader, format!("queue remove{}", selection(selector)))
        }
        Request::RouteUpdate { domain, options } => {
            (Admin, Quorum, format!("route set {domain}{}", flags(&json!(options), "")))
        }
        Request::RouteSet { domain, .. } => {
            (Admin, Quorum, format!("route set {domain} --replace{}", options("domain")))
        }
        Request::RouteRemove { domain, waiting } => {
            let flag = match waiting {
                QueuedMail::Refuse => "",
                QueuedMail::Hold => " --hold",
                QueuedMail::Bounce => " --bounce",
            };
            (Admin, Leader, format!("route remove {domain}{flag}"))
        }
        Request::MailboxChange { domain, change, .. } => {
            let action = match change {
                ListChange::Add(names) => format!("mailbox add {} at {domain}", names.len()),
                ListChange::Remove(names) => format!("mailbox remove {} at {domain}", names.len()),
                ListChange::Enforce => format!("mailbox enforce {domain}"),
                ListChange::Drop => format!("mailbox drop {domain}"),
            };
            (Admin, Quorum, action)
        }
        Request::ClusterAdd(new) => (Admin, Quorum, format!("cluster add {}{}", new.id, options("id"))),
        Request::ClusterUpdate(update) => {
            (Admin, Quorum, format!("cluster update {}{}", update.id, options("id")))
        }
        Request::ClusterRemove { id, .. } => (Admin, Quorum, format!("cluster remove {id}{}", options("id"))),
        Request::ClusterTransfer { .. } => (Admin, Leader, format!("cluster transfer{}", options(""))),
        Request::NodeDrain { .. } => (Admin, Node, format!("node drain{}", options(""))),
        Request::NodeResume => (Admin, Node, "node resume".into()),
        Request::Quarantine(request) => (Queue, Quorum, request.recorded_as()?),
        Request::Customer(request) => (Admin, Quorum, request.recorded_as()?),
        Request::Sending(request) => (Admin, Quorum, request.recorded_as()?),
        Request::Logs(request) => (request.role(), Quorum, request.recorded_as()?),
        Request::Model(request) => (Admin, Quorum, request.recorded_as()?),
        Request::DkimNew => (Admin, Quorum, "dkim new".into()),
        Request::DkimRevoke { selector } => {
            (Admin, Quorum, format!("dkim revoke {}", selector.escape_debug()))
        }
        Request::PanelInvite { address, superuser, us_person } => {
            let role = if *superuser { "superuser" } else { "support" };
            let mark = if *us_person { " --us-person" } else { "" };
            (Admin, Quorum, format!("panel invite {} --{role}{mark}", address.escape_debug()))
        }
        Request::Audit(AuditRequest::Revoke { name, .. }) => (Admin, Quorum, format!("pki revoke {name}")),
        // These may be the means to get a quorum back.
        Request::Drill(
            step @ DrillRequest {
                action: Begin(..) | Arm(..) | TakeOver(_) | End | Clean | Record(_), ..
            },
        ) => (Admin, Node, step.describe()),
        Request::Pki(request @ (NewKey | Install { .. } | Trust { .. } | Retire { .. })) => {
            (Admin, Node, request.describe())
        }
    };
    Some(Change { role, scope, action })
}

fn because(why: Option<&str>) -> String {
    why.map(|why| format!(" --because {why:?}")).unwrap_or_default()
}

/// Words a selector. Ids are counted. Mailbox names, which may be quoted and hold spaces, are left out.
fn selection(selector: &Selector) -> String {
    let mut fields = json!(selector);
    if let Some(from) = fields["from"].as_str() {
        fields["from"] = match from.rsplit_once('@') {
            Some((_, domain)) => format!("*@{}", domain.trim_end_matches('>')).into(),
            None if matches!(from, "" | "<>") => "<>".into(),
            None => "*".into(),
        };
    }
    if let Some((_, domain)) = selector.user.as_ref().and_then(|user| user.rsplit_once('@')) {
        fields["user"] = format!("*@{domain}").into();
    }
    let ids = selector.ids.as_ref().map(|ids| format!(" ({} ids)", ids.len()));
    fields["ids"] = Value::Null;
    ids.unwrap_or_default() + &flags(&fields, "up_to")
}

/// Words all fields but `positional` as options, so that a new field is recorded without more code.
fn flags(fields: &Value, positional: &str) -> String {
    let flag = |(key, value): (&String, &Value)| {
        let name = key.trim_end_matches("_ms").replace('_', "-");
        Some(match (key.as_str(), value) {
            ("request", _) | (_, Value::Null) | ("all" | "force" | "replace", Value::Bool(false)) => {
                return None;
            }
            _ if key == positional => return None,
            ("to", Value::Array(hosts)) if hosts.is_empty() => " --mx".into(),
            ("pins", Value::Array(pins)) if pins.is_empty() => " --no-pin".into(),
            ("limits", _) => flags(value, "").replace(" --", " --max-"),
            ("messages_per_hour", Value::Object(_)) => format!(" --rate {}/h", argument(key, value, ",")),
            ("messages_per_hour", _) => " --rate default".into(),
            (_, Value::Bool(true)) => format!(" --{name}"),
            (_, Value::Bool(false)) => format!(" --no-{name}"),
            _ => format!(" --{name} {}", argument(key, value, ",")),
        })
    };
    fields.as_object().into_iter().flatten().filter_map(flag).collect()
}

/// Words a value. A list within a list is a host and its port.
fn argument(key: &str, value: &Value, separator: &str) -> String {
    let parts: Vec<String> = match value {
        Value::String(text) => return text.clone(),
        Value::Number(ms) if key == "ms" || key.ends_with("_ms") => return span(ms.as_u64().unwrap_or(0)),
        Value::Array(items) => {
            items.iter().filter(|item| !item.is_null()).map(|item| argument("", item, ":")).collect()
        }
        Value::Object(variant) if variant.len() == 1 => {
            variant.iter().map(|(key, value)| argument(key, value, ",")).collect()
        }
        other => return other.to_string(),
    };
    parts.join(separator)
}

/// Words a duration. The audit log writes zero in days.
fn span(ms: u64) -> String {
    if ms == 0 { "0d".into() } else { exact_duration(ms) }
}
