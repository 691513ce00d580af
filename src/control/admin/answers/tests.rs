//! Pins the JSON of each answer, and reads the answers of older and newer nodes.

use holdfast_cluster::{LogIndex, Member, NodeReport};
use holdfast_core::queue::Totals;
use holdfast_core::queue::ledger::Ledger;
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::queue::tables::pauses::RoutePause;
use holdfast_relay::deliver::shape::{Ages, DomainShape, DomainState, QueueShape};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::audit::AuditItem;
use super::mailboxes::List;
use super::members::Location;
use super::pause::PauseChanged;
use super::queue::MessagesChanged;
use super::route_check::{CheckItem, CheckedDomain, CheckedHost, Verdict};
use super::shape::Shape;
use super::status::Status;
use crate::admin::audit::{ListRevoked, RevokeOperator};
use crate::admin::calls::{self, Call, Item};
use crate::admin::mailboxes::{ChangeMailboxes, ListMailboxes};
use crate::admin::members::{AddMember, RemoveMember, TransferLeadership, UpdateMember};
use crate::admin::node::{DrainNode, ResumeNode, ShowStatus};
use crate::admin::panel::InviteStaff;
use crate::admin::queue::{ListMessages, ShowShape};
use crate::admin::routes::{CheckRoute, PauseRoute};
use crate::operations::cluster_status::{ClusterStatus, MemberStatus, QueueStatus};
use crate::operations::mailboxes::ListSummary;
use crate::operations::members::{MemberUpdate, NewMember};
use crate::operations::node_status::NodeStatus;
use crate::operations::queue_change::{QueueAction, QueueChange};
use crate::operations::route_check::{HostCheck, RouteCheck};
use crate::operations::selector::Selector;
use crate::operations::shared_config::PauseSet;

fn read<A: DeserializeOwned>(_: &Call<A>, item: &Value) -> A {
    Item::read(item.clone()).unwrap().typed
}

/// Checks that the call's type has exactly the keys of each item, and bears one more.
fn pin<A: Serialize + DeserializeOwned>(call: &Call<A>, items: &[Value]) {
    for item in items {
        assert_eq!(json!(read(call, item)), *item);
        let mut newer = item.clone();
        newer["later"] = json!({ "key": 1 });
        let read = Item::<A>::read(newer.clone()).unwrap();
        assert_eq!((json!(read.typed), read.json), (item.clone(), newer));
    }
}

/// Checks that the node writes `answer` as `expected`, and pins that.
fn pin_written<A: Serialize + DeserializeOwned>(call: &Call<A>, answer: impl Serialize, expected: Value) {
    assert_eq!(json!(answer), expected);
    pin(call, &[expected]);
}

fn member() -> Member {
    let mut member = Member { address: "mx:2510".into(), admin: "mx:2511".into(), ..Member::default() };
    let labels = &mut member.placement;
    labels.datacenter = "fra".into();
    labels.power = "A".into();
    labels.network = "N".into();
    member
}

fn pause() -> (RoutePause, Value) {
    let pause = RoutePause { because: "move".into(), by: "ann".into(), since_unix_s: 9 };
    (pause, json!({ "domain": "a.example", "because": "move", "by": "ann", "since": 9 }))
}

fn waiting_domain() -> (DomainShape, Value) {
    let shape = DomainShape {
        domain: "a.example".into(),
        ages: Ages { counts: [1, 2, 0, 0, 0, 0, 0, 0], oldest_s: 400 },
        on_hold: 1,
        state: DomainState::Down,
        reason: Some("refused".into()),
        next_try_ms: Some(1001),
        destination: None,
    };
    let expected = json!({
        "domain": "a.example", "recipients": 3, "by_age": [1, 2, 0, 0, 0, 0, 0, 0], "oldest_age_s": 400,
        "on_hold": 1, "state": "down", "reason": "refused", "next_attempt_s": 2, "destination": null,
    });
    (shape, expected)
}

fn reporting_member() -> (MemberStatus, Value) {
    let published = json!({
        "egress": ["192.0.2.1"], "level": 12, "version": "0.1.0 (abc)",
        "activity": { "sessions": 1, "accepted": 2, "refused": 3, "deferred": 4 },
        "certificates": [{ "setting": "[admin] cert", "path": "a.crt", "expires_unix_s": 5 }],
        "scrub": { "passes": 1, "percent": 2, "bytes": 3, "damaged": 4, "to_mend": 5, "last_pass_s": null },
        "at_rest": { "key": "k", "other_key_bytes": 6 },
    });
    let report = NodeReport {
        role: "leader".into(),
        last_index: Some(20),
        applied_index: Some(19),
        floor_index: Some(17),
        disk_free_bytes: 1,
        held_bytes: 2,
        sealed_bytes: 3,
        sealed_live_bytes: 4,
        live_body_bytes: 5,
        erase_backlog: 6,
        index: "ready".into(),
        ..NodeReport::default()
    };
    let expected = json!({
        "id": 1, "role": "leader", "healthy": true, "accepting": true, "why_not": null,
        "version": "0.1.0 (abc)", "feature_level": 12, "drained": false, "egress": ["192.0.2.1"],
        "activity": published["activity"], "certificates": published["certificates"],
        "scrub": published["scrub"], "at_rest": published["at_rest"],
        "address": "mx:2510", "admin": "mx:2511",
        "placement": { "datacenter": "fra", "power": "A", "network": "N" },
        "last_index": 20, "applied_index": 19, "matched_index": 18, "floor_index": 17,
        "disk_free_bytes": 1, "held_bytes": 2, "sealed_bytes": 3, "sealed_live_bytes": 4,
        "live_body_bytes": 5, "erase_backlog": 6, "index": "ready",
    });
    let status = MemberStatus {
        problems: Vec::new(),
        failing: Vec::new(),
        id: 1,
        member: member(),
        report: Some(report),
        status: Some(serde_json::from_value::<NodeStatus>(published).unwrap()),
        matched_index: Some(18),
        is_healthy: true,
        why_not: None,
    };
    (status, expected)
}

#[test]
fn the_status_keeps_its_json() {
    let status = ClusterStatus {
        cluster_id: "c".into(),
        config_hash: "h".into(),
        is_stale: false,
        leader: Some(1),
        term: 7,
        why_not: Some("no quorum".to_string().into()),
        is_blank: false,
        lacks_panel: false,
        feature_level: 12,
        level_held: false,
        members: vec![reporting_member().0],
        problems: Vec::new(),
        stranded: Vec::new(),
        warnings: vec!["w".into()],
        capacity: Vec::new(),
        fleet: None,
        queue: QueueStatus {
            totals: Totals { messages: 1, bytes: 2, deferred: 3 },
            held: None,
            oldest_ms: 4999,
            young: 5,
            worst: vec![waiting_domain().0],
            ledger: Some(Ledger { accepted: 6, ..Ledger::default() }),
        },
        pauses: [("a.example".into(), pause().0)].into(),
    };
    let expected = json!({
        "cluster": "c", "version": env!("CARGO_PKG_VERSION"), "config_hash": "h", "stale": false, "leader": 1,
        "term": 7, "accepting": false, "why_not": "no quorum", "feature_level": 12,
        "nodes": [reporting_member().1], "warnings": ["w"], "pauses": [pause().1],
        "queue": {
            "messages": 1, "bytes": 2, "deferred": 3, "held": null, "oldest_age_s": 4, "young": 5,
            "worst": [waiting_domain().1],
            "totals": { "accepted": 6, "handed_off": 0, "bounced": 0, "removed": 0, "withdrawn": 0 },
        },
    });
    pin_written(&Call::from(ShowStatus {}), Status::from(&status), expected);
}

#[test]
fn an_unreachable_member_has_every_key() {
    let (reporting, reported) = reporting_member();
    let silent = MemberStatus { report: None, status: None, ..reporting };
    let node = super::status::Node::from(&silent);
    assert!(node.is_unreachable());
    let node = json!(node);
    assert!(node.as_object().unwrap().keys().eq(reported.as_object().unwrap().keys()));
    assert!(node["version"].is_null() && node["disk_free_bytes"].is_null());
}

#[test]
fn the_shape_and_pauses_keep_their_json() {
    let (domain, domain_json) = waiting_domain();
    let shape = QueueShape { total: domain.ages, domain_count: 2, domains: vec![domain] };
    let expected = json!({
        "age_bounds_s": [300, 900, 3600, 14_400, 43_200, 86_400, 345_600], "recipients": 3,
        "by_age": [1, 2, 0, 0, 0, 0, 0, 0], "oldest_age_s": 400, "domain_count": 2, "domains": [domain_json],
    });
    pin_written(&Call::from(ShowShape { limit: 1 }), Shape::from(&shape), expected);
    let set = PauseSet { name: "a.example".into(), was: Some(pause().0), is_routed: true, paused_by: None };
    let expected = json!({ "domain": "a.example", "was": pause().1, "routed": true, "paused_as": null });
    pin_written(
        &Call::from(PauseRoute { domain: String::new(), because: None }),
        PauseChanged::from(&set),
        expected,
    );
}

fn message() -> Value {
    json!({
        "id": "1A", "sender": "s@b.example", "size": 1, "arrival_time": 2, "age_s": 3, "expires_in_s": 4,
        "state": "active", "client": "192.0.2.1", "user": null,
        "recipients": [{
            "address": "r@a.example", "destination": "held", "state": "pending", "attempts": 0,
            "next_attempt_s": null, "last_reply": "",
        }],
    })
}

#[test]
fn messages_and_their_changes_keep_their_json() {
    use QueueAction::{Bounce, Expire, Hold, Release, Remove, Retry};
    pin(&Call::from(ListMessages(Selector::default())), &[message()]);
    let mut change = QueueChange { missing: 3, ..QueueChange::default() };
    change.affected.messages = 1;
    change.affected.in_transit = 2;
    for action in [Hold, Release, Retry, Bounce(None), Expire, Remove] {
        let call = calls::queue_change(action.clone(), Selector::default(), false);
        let key = action.words().1;
        let done = json!({ key: 1, "in_transit": 2, "missing": 3, "dry_run": false });
        assert_eq!(read(&call, &done).messages(), 1);
        pin_written(&call, MessagesChanged::new(&action, change.clone(), false), done);
        let counted = json!({ key: 1, "in_transit": 2, "missing": 3, "dry_run": true, "last": null });
        pin_written(&call, MessagesChanged::new(&action, change.clone(), true), counted);
    }
    pin(&calls::queue_change(Retry, Selector::default(), false), &[json!({ "retried": 1, "missing": 0 })]);
}

#[test]
fn a_route_check_keeps_its_json() {
    let call = Call::from(CheckRoute { domain: String::new() });
    let skipped = HostCheck { name: "mx".into(), problem: Some("no address".into()), probe: None };
    pin_written(&call, CheckedHost::from(skipped), json!({ "host": "mx", "why": "no address" }));
    let in_the_clear = json!({
        "host": "mx", "address": "192.0.2.1:25", "wants": "may", "grounds": "default", "took_ms": 1,
        "tls": null, "why_clear": null, "trust": null,
    });
    pin(&call, &[in_the_clear]);
    let why = "its route was removed, and its mail is held";
    let held = json!({ "domain": "a.example", "verdict": "held", "why": why });
    pin_written(&call, CheckedDomain::new("a.example", RouteCheck::Held), held);
    let domain = "a.example".into();
    let destination = "mx".into();
    let check = RouteCheck::Tried {
        elsewhere: Vec::new(),
        domain,
        route: None,
        destination,
        pause: None,
        verdict: Ok(None),
    };
    let with = |verdict| json!({ "domain": "a.example", "route": null, "destination": "mx", "verdict": verdict, "why": null });
    pin_written(&call, CheckedDomain::new("A.example", check), with("good"));
    pin(&call, &[with("waits"), with("returned")]);
    let unknown = read(&call, &with("quarantined"));
    std::assert_matches!(unknown, CheckItem::Domain(CheckedDomain { verdict: Verdict::Waits, .. }));
}

#[test]
fn mailbox_lists_keep_their_json() {
    let list =
        ListSummary { domain: "a.example".into(), mailboxes: 2, is_enforced: true, changed_by: LogIndex(9) };
    let summary = json!({ "domain": "a.example", "mailboxes": 2, "enforced": true, "changed_by": 9 });
    pin_written(&calls::mailbox_lists(), List::from(list), summary.clone());
    pin(
        &Call::from(ListMailboxes { domain: Some(String::new()) }),
        &[summary, json!({ "names": ["a", ""] })],
    );
    pin(
        &Call::from(ChangeMailboxes { domain: String::new(), change: ListChange::Drop, only_if: 0 }),
        &[json!({ "changed_by": 9 })],
    );
}

#[test]
fn changes_of_members_keep_their_json() {
    let request = json!({ "id": 4, "address": "", "admin": "", "power": "", "network": "", "force": false });
    let new: NewMember = serde_json::from_value(request.clone()).unwrap();
    pin(&Call::from(AddMember(new)), &[json!({ "id": 4, "at": 1, "of": 2 }), json!({ "added": 4 })]);
    let at = json!({ "address": "mx:2510", "admin": "mx:2511", "datacenter": "fra", "power": "A", "network": "N" });
    assert_eq!(json!(Location::from(member())), at);
    let update: MemberUpdate = serde_json::from_value(request).unwrap();
    pin(&Call::from(UpdateMember(update)), &[json!({ "updated": 4, "was": at, "now": at })]);
    pin(&Call::from(RemoveMember { id: 4, force: false }), &[json!({ "removed": 4 })]);
    pin(&Call::from(TransferLeadership { to: None }), &[json!({ "leader": 2 })]);
    pin(
        &Call::from(DrainNode { force: false }),
        &[json!({ "id": 1, "sessions": 2, "leads": true }), json!({ "drained": 1 })],
    );
    pin(&Call::from(ResumeNode {}), &[json!({ "resumed": 1 })]);
}

#[test]
fn the_audit_log_invitations_and_drills_keep_their_json() {
    let time = "2030-01-31T14:05:00Z";
    let end = json!({ "head": null, "spooled": 0, "node": 1 });
    let act = json!({
        "record": null, "time": time, "operator": "ann", "role": "admin", "node": 1, "action": "node resume",
        "outcome": "done", "messages": 0,
    });
    pin(&calls::audit_acts(0), &[act, end.clone()]);
    let mut record = json!({
        "number": 1, "previous": "", "act": 2, "stage": "done", "unix_ms": 3, "node": 1, "operator": "ann",
        "role": "admin", "action": "node resume", "messages": 0, "hash": "ab",
    });
    pin(&calls::audit_chain(), &[record.clone(), end]);
    record["stage"] = "later".into();
    std::assert_matches!(read(&calls::audit_archive(0), &record), AuditItem::Entry(_));
    pin(&Call::from(ListRevoked {}), &[json!({ "name": "bob", "time": time, "by": "ann" })]);
    let revoked =
        json!({ "name": "bob", "time": time, "by": "ann", "has_acted": false, "pending_nodes": [3] });
    pin(&Call::from(RevokeOperator { name: String::new(), unix_ms: 0 }), &[revoked]);
    let invitation = json!({
        "address": "a@b.example", "role": "support", "us_person": false, "reset": true, "link": "https://p/x",
        "expires_at": time,
    });
    pin(
        &Call::from(InviteStaff { address: String::new(), superuser: false, us_person: false }),
        &[invitation],
    );
    pin(&calls::drill_clean(""), &[json!({ "drills": 1, "removed": 2 })]);
}

fn first_status() -> Value {
    json!({
        "cluster": "c", "version": "0.1.0", "config_hash": "h", "stale": false, "leader": 1, "term": 1,
        "accepting": true, "why_not": null, "warnings": [],
        "nodes": [{
            "id": 1, "role": "leader", "healthy": true, "accepting": true, "why_not": null,
            "placement": { "datacenter": "fra", "power": "A", "network": "N" }, "last_index": 5,
            "matched_index": 5, "disk_free_bytes": 1, "held_bytes": 1, "live_body_bytes": 0, "erase_backlog": 0,
        }],
        "queue": { "messages": 2, "bytes": 3, "deferred": 0, "held": 0, "oldest_age_s": 4 },
    })
}

#[test]
fn the_answers_of_the_first_version_are_read() {
    let status = read(&Call::from(ShowStatus {}), &first_status());
    assert_eq!((status.newest_index(), status.queue.messages, &status.nodes[0].admin), (5, 2, &None));
    let mut message = message();
    message.as_object_mut().unwrap().retain(|key, _| key != "client" && key != "user");
    assert_eq!(read(&Call::from(ListMessages(Selector::default())), &message).client, None);
    let call = calls::queue_change(QueueAction::Retry, Selector::default(), false);
    assert_eq!(read(&call, &json!({ "retried": 7 })).messages(), 7);
    assert_eq!(read(&call, &json!({ "removed": 7, "in_transit": 0, "dry_run": true })).last, None);
}

#[test]
fn an_unreadable_answer_names_its_key() {
    let mut status = first_status();
    status["nodes"][0]["healthy"] = "yes".into();
    let error = Item::<Status>::read(status).unwrap_err().to_string();
    assert!(error.contains("unreadable (nodes[0].healthy: invalid type"), "{error}");
}
