//! Pure. The JSON form of the operations' results. Scripts depend on these keys and values.

use holdfast_core::queue::message::{Recipient, RecipientState};
use holdfast_core::queue::tables::pauses::RoutePause;
use holdfast_relay::deliver::host::candidate::ResolveError;
use holdfast_relay::deliver::shape::{AGE_BOUNDS_S, DomainShape, QueueShape};
use serde_json::{Value, json};

use crate::operations::cluster_status::{ClusterStatus, MemberStatus};
use crate::operations::mailboxes::ListSummary;
use crate::operations::queue::{ListedMessage, ListedRecipient};
use crate::operations::queue_change::{QueueAction, QueueChange};
use crate::operations::route_check::{HostCheck, HostProbe, RouteCheck};
use crate::operations::shared_config::PauseSet;

pub(super) fn host_check(check: HostCheck) -> Value {
    let mut item = json!({ "host": check.name });
    if let Some(HostProbe { host, took, session }) = check.probe {
        item["address"] = host.address.to_string().into();
        item["wants"] = host.tls_requirement.to_string().into();
        item["grounds"] = host.tls_reason.to_string().into();
        item["took_ms"] = (took.as_millis() as u64).into();
        if let Some(session) = session {
            item["tls"] = session.tls.into();
            item["why_clear"] = session.why_clear.into();
            item["trust"] = session.trust.into();
        }
    }
    if let Some(problem) = check.problem {
        item["why"] = problem.into();
    }
    item
}

pub(super) fn route_check(asked_domain: &str, check: RouteCheck) -> Value {
    let RouteCheck::Tried { domain, route, destination, pause, verdict } = check else {
        let why = "its route was removed, and its mail is held";
        return json!({ "domain": asked_domain, "verdict": "held", "why": why });
    };
    let (verdict, why) = match verdict {
        _ if pause.is_some() => ("held", pause.map(|pause| pause.to_string())),
        Ok(()) => ("good", None),
        Err(ResolveError::Failed(why)) => ("returned", Some(why.text)),
        Err(ResolveError::Temporary(why)) => ("waits", Some(why.text)),
    };
    json!({ "domain": domain, "route": route, "destination": destination, "verdict": verdict, "why": why })
}

pub(super) fn list_summary(list: &ListSummary) -> Value {
    json!({
        "domain": list.domain, "mailboxes": list.mailboxes, "enforced": list.is_enforced,
        "changed_by": list.changed_by.0,
    })
}

pub(super) fn queue_change(action: &QueueAction, change: QueueChange, dry_run: bool) -> Value {
    let QueueChange { affected, missing, last } = change;
    let mut item = json!({ "in_transit": affected.in_transit, "missing": missing, "dry_run": dry_run });
    item[action.words().1] = affected.messages.into();
    if dry_run {
        item["last"] = last.map(|id| id.to_string()).into();
    }
    item
}

pub(super) fn pause(name: &str, pause: &RoutePause) -> Value {
    json!({ "domain": name, "because": pause.because, "by": pause.by, "since": pause.since_unix_s })
}

pub(super) fn pause_set(set: &PauseSet) -> Value {
    let was = set.was.as_ref().map(|was| pause(&set.name, was));
    json!({ "domain": set.name, "was": was, "routed": set.is_routed, "paused_as": set.paused_by })
}

pub(super) fn shape(shape: &QueueShape) -> Value {
    json!({
        "age_bounds_s": AGE_BOUNDS_S, "recipients": shape.total.total(), "by_age": shape.total.counts,
        "oldest_age_s": shape.total.oldest_s, "domain_count": shape.domain_count,
        "domains": Value::from_iter(shape.domains.iter().map(domain_shape)),
    })
}

fn domain_shape(shape: &DomainShape) -> Value {
    json!({
        "domain": shape.domain, "recipients": shape.ages.total(), "by_age": shape.ages.counts,
        "oldest_age_s": shape.ages.oldest_s, "on_hold": shape.on_hold, "state": shape.state.word(),
        "reason": shape.reason, "next_attempt_s": shape.next_try_ms.map(|ms| ms.div_ceil(1000)),
        "destination": shape.destination,
    })
}

pub(super) fn message(listed: ListedMessage) -> Value {
    let (message, envelope) = (&listed.message, &listed.message.envelope);
    let submitter = envelope.extensions.submitter.as_ref();
    let recipients = envelope.recipients.iter().zip(listed.recipients);
    let recipients: Vec<Value> = recipients
        .map(|(stored, details)| listed_recipient(stored, details, listed.next_attempt_ms))
        .collect();
    json!({
        "id": message.id.to_string(), "sender": envelope.sender.to_string(), "size": message.size,
        "arrival_time": envelope.arrival_unix_s, "age_s": listed.age_ms / 1000,
        "expires_in_s": listed.expires_in_ms / 1000, "state": listed.state.word(), "recipients": recipients,
        "client": submitter.map(|it| it.address), "user": submitter.and_then(|it| it.user.as_ref()),
    })
}

fn listed_recipient(stored: &Recipient, details: ListedRecipient, next_attempt_ms: Option<u64>) -> Value {
    let state = match stored.state {
        RecipientState::Pending if stored.attempts > 0 => "deferred",
        RecipientState::Pending => "pending",
        RecipientState::Delivered => "delivered",
        RecipientState::Failed => "failed",
        RecipientState::Expired => "expired",
        RecipientState::Removed => "removed",
    };
    json!({
        "address": stored.address.to_string(),
        "destination": details.destination.as_deref().unwrap_or("held"),
        "state": state, "attempts": stored.attempts, "next_attempt_s": next_attempt_ms.map(|ms| ms / 1000),
        "last_reply": details.last_reply.unwrap_or_default(),
    })
}

pub(super) fn status(status: &ClusterStatus) -> Value {
    let (queue, totals) = (&status.queue, &status.queue.totals);
    let nodes: Vec<Value> = status.members.iter().map(member).collect();
    json!({
        "cluster": status.cluster_id, "version": env!("CARGO_PKG_VERSION"), "config_hash": status.config_hash,
        "stale": status.is_stale, "leader": status.leader, "term": status.term,
        "accepting": status.why_not.is_none(), "why_not": status.why_not,
        "feature_level": status.feature_level, "nodes": nodes, "warnings": status.warnings,
        "pauses": Value::from_iter(status.pauses.iter().map(|(name, running)| pause(name, running))),
        "queue": {
            "messages": totals.messages, "bytes": totals.bytes, "deferred": totals.deferred,
            "held": queue.held, "oldest_age_s": queue.oldest_ms / 1000, "young": queue.young,
            "worst": Value::from_iter(queue.worst.iter().map(domain_shape)), "totals": queue.ledger,
        },
    })
}

pub(super) fn member_update(id: u64, states: [holdfast_cluster::Member; 2]) -> Value {
    let [was, now] = states.map(|member| {
        json!({
            "address": member.address, "admin": member.admin, "datacenter": member.placement.datacenter,
            "power": member.placement.power, "network": member.placement.network,
        })
    });
    json!({ "updated": id, "was": was, "now": now })
}

fn member(node: &MemberStatus) -> Value {
    let (member, report, status) = (&node.member, node.report.as_ref(), node.status.as_ref());
    json!({
        "id": node.id, "role": report.map_or("unreachable", |r| &r.role), "healthy": node.is_healthy,
        "accepting": node.is_accepting(), "why_not": node.why_not,
        "version": status.map(|s| &s.version).filter(|version| !version.is_empty()),
        "feature_level": status.map(|s| s.level), "activity": status.map(|s| &s.activity),
        "drained": status.map(|s| s.drained),
        "egress": status.map(|s| &s.egress),
        "certificates": status.map(|s| &s.certificates),
        "scrub": status.map(|s| &s.scrub),
        "at_rest": status.map(|s| &s.at_rest),
        "address": member.address, "admin": member.admin,
        "placement": {
            "datacenter": member.placement.datacenter, "power": member.placement.power,
            "network": member.placement.network,
        },
        "last_index": report.and_then(|r| r.last_index),
        "applied_index": report.and_then(|r| r.applied_index),
        "matched_index": node.matched_index,
        "floor_index": report.and_then(|r| r.floor_index),
        "disk_free_bytes": report.map(|r| r.disk_free_bytes),
        "held_bytes": report.map(|r| r.held_bytes),
        "sealed_bytes": report.map(|r| r.sealed_bytes),
        "sealed_live_bytes": report.map(|r| r.sealed_live_bytes),
        "live_body_bytes": report.map(|r| r.live_body_bytes),
        "erase_backlog": report.map(|r| r.erase_backlog),
        "index": report.map(|r| &r.index),
    })
}
