//! Lists the changes of settings that only a history which gave way has. They are not merged,
//! because the cluster's own later changes may contradict them.

use std::collections::BTreeMap;

use holdfast_cluster::{LogIndex, Member};
use holdfast_core::queue::tables::forks::LOST_CHANGE_CHARS_MAX;
use holdfast_core::queue::{Queue, drill_domain};
use holdfast_tenancy::merging::Rule;

use super::shared::Shared;
use crate::stopped_log::survivor::Survivor;

/// Settings by name, each with the entry that changed it last.
type Versions<'a> = BTreeMap<&'a str, LogIndex>;

/// Words what `old` has changed after the fork, and the `cluster` lacks. Withdrawn rights come first.
pub(super) fn list(
    old: &Survivor,
    (cluster, members): (&Queue, &BTreeMap<u64, Member>),
    shared: Shared,
) -> Vec<String> {
    let mut all = Vec::new();
    for revoked in old.queue.revocations().all() {
        if cluster.revocations().covering(&revoked.name, revoked.until_unix_ms).is_none() {
            all.push(format!("the operator {} was revoked", revoked.name));
        }
    }
    let is_same_record = |key: &str| {
        let [old, own] = [&old.queue, cluster].map(|it| it.records().get(key).map(|it| it.value.clone()));
        old == own
    };
    let [access, holds, settings] = [Rule::Access, Rule::Hold, Rule::Setting].map(|rule| {
        changes("the record", [&old.queue, cluster].map(|it| records(it, rule)), shared, is_same_record)
    });
    all.extend(access.into_iter().chain(holds));
    let added = old.members.keys().filter(|id| !members.contains_key(id));
    all.extend(added.map(|id| format!("node {id} was a member")));
    let removed = members.keys().filter(|id| !old.members.contains_key(id));
    all.extend(removed.map(|id| format!("node {id} was no member")));
    let is_same_route = |name: &str| {
        let [old, own] = [&old.queue, cluster].map(|it| it.routes().get(name).map(|it| &it.route));
        old == own
    };
    all.extend(changes("the route", [&old.queue, cluster].map(routes), shared, is_same_route));
    let pauses = old.queue.pauses().running().iter();
    let pauses = pauses.filter(|(name, _)| !cluster.pauses().running().contains_key(*name));
    all.extend(pauses.map(|(name, pause)| format!("{name} was {pause}")));
    all.extend(changes("the list of mailboxes of", [&old.queue, cluster].map(lists), shared, |_| false));
    all.extend(settings);
    all.iter().map(|line| line.chars().take(LOST_CHANGE_CHARS_MAX).collect()).collect()
}

fn records(queue: &Queue, rule: Rule) -> Versions<'_> {
    let of_rule = queue.records().range("", None).filter(|(key, _)| Rule::of(key) == rule);
    of_rule.map(|(key, record)| (key, record.changed_by)).collect()
}

fn routes(queue: &Queue) -> Versions<'_> {
    let routes = queue.routes().iter().filter(|(name, _)| !drill_domain::is_reserved(name));
    routes.map(|(name, entry)| (&**name, entry.made_by)).collect()
}

fn lists(queue: &Queue) -> Versions<'_> {
    queue.mailbox_lists().iter().map(|(name, list)| (&**name, list.changed_by)).collect()
}

/// Words the removals, and then the other changes, that the old history made after the fork.
fn changes(
    what: &str,
    [old, cluster]: [Versions<'_>; 2],
    shared: Shared,
    is_same: impl Fn(&str) -> bool,
) -> Vec<String> {
    let removed = cluster.iter().filter(|(name, at)| **at <= shared.likely && !old.contains_key(*name));
    let changed = old.iter().filter(|(name, at)| **at > shared.proven && !is_same(name));
    let verb = |name: &str| if cluster.contains_key(name) { "changed" } else { "set" };
    let removed = removed.map(|(name, _)| format!("{what} {name} was removed"));
    removed.chain(changed.map(|(name, _)| format!("{what} {name} was {}", verb(name)))).collect()
}

#[test]
fn only_what_the_old_history_did_after_the_fork_is_lost() {
    let versions =
        |all: &[(&'static str, u64)]| all.iter().map(|(name, at)| (*name, LogIndex(*at))).collect();
    let old = versions(&[("both", 3), ("changed", 12), ("new", 13), ("equal", 14), ("removed-here", 4)]);
    let cluster = versions(&[("both", 11), ("changed", 5), ("equal", 15), ("removed", 10), ("new-here", 11)]);
    assert_eq!(
        changes(
            "route",
            [old, cluster],
            Shared { proven: LogIndex(8), likely: LogIndex(10), waiting: None },
            |name| name == "equal"
        ),
        ["route removed was removed", "route changed was changed", "route new was set"]
    );
}
