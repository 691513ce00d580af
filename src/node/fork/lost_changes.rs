//! Lists the changes of settings that only a history which gave way has. They are not merged,
//! because the cluster's own later changes may contradict them.

use std::collections::BTreeMap;

use holdfast_cluster::{LogIndex, Member};
use holdfast_control::admin::answers::route_text::describe;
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
        let changes = changes([&old.queue, cluster].map(|it| records(it, rule)), shared, is_same_record);
        Vec::from_iter(changes.iter().map(|(key, verb)| format!("the record {key} was {verb}")))
    });
    all.extend(access.into_iter().chain(holds));
    all.extend(member_changes(old, members));
    all.extend(route_changes(&old.queue, cluster, shared));
    let pauses = old.queue.pauses().running().iter();
    let pauses = pauses.filter(|(name, _)| !cluster.pauses().running().contains_key(*name));
    all.extend(pauses.map(|(name, pause)| format!("{name} was {pause}")));
    let mailboxes = changes([&old.queue, cluster].map(lists), shared, |_| false);
    all.extend(
        mailboxes.iter().map(|(domain, verb)| format!("the list of mailboxes of {domain} was {verb}")),
    );
    all.extend(settings);
    all.iter().map(|line| line.chars().take(LOST_CHANGE_CHARS_MAX).collect()).collect()
}

fn member_changes(old: &Survivor, members: &BTreeMap<u64, Member>) -> Vec<String> {
    let removed = members.keys().filter(|id| !old.last_members.contains(id));
    let removed = removed.map(|id| format!("node {id} was no member"));
    let changed = old.last_members.iter().filter_map(|id| {
        let placement = &old.members.get(id)?.placement;
        let labels = format!("power {} and network {}", placement.power, placement.network);
        match members.get(id) {
            None => Some(format!("node {id} was a member, with {labels}")),
            Some(own) => (own.placement != *placement).then(|| format!("node {id} had {labels}")),
        }
    });
    removed.chain(changed).collect()
}

fn route_changes(old: &Queue, cluster: &Queue, shared: Shared) -> Vec<String> {
    let is_same = |name: &str| {
        let [old, own] = [old, cluster].map(|it| it.routes().get(name).map(|it| &it.route));
        old == own
    };
    let word = |(name, verb): (&str, &str)| match old.routes().get(name).map(|it| &it.route) {
        Some(Some(route)) => format!("the route {name} was {verb}: {}", describe(&route.into())),
        Some(None) => format!("the route {name} was removed, and its mail held"),
        None => format!("the route {name} was {verb}"),
    };
    changes([old, cluster].map(routes), shared, is_same).into_iter().map(word).collect()
}

/// True if the `cluster` would send mail for `domain` by a route that `old` has since changed or paused.
///
/// Such mail could leave without TLS, or bounce at a former server.
pub(super) fn has_lost_route(old: &Queue, cluster: &Queue, domain: &str, shared: Shared) -> bool {
    let differs = |domain: &str| match [old, cluster].map(|it| it.route(domain)) {
        // Without a route, mail waits anyway.
        [_, None] => false,
        [None, Some((_, own))] => own.made_by <= shared.likely,
        [Some((_, old)), Some((_, own))] => {
            let is_own_newer = own.made_by > shared.likely && old.made_by <= shared.proven;
            own.route.is_some() && own.route != old.route && !is_own_newer
        }
    };
    let has_lost_pause = old.pause_covering(domain).is_some() && cluster.pause_covering(domain).is_none();
    has_lost_pause || differs(domain) || old.alias_of(domain).is_some_and(differs)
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

/// Lists the removals, and then the other changes, that the old history made after the fork.
fn changes<'a>(
    [old, cluster]: [Versions<'a>; 2],
    shared: Shared,
    is_same: impl Fn(&str) -> bool,
) -> Vec<(&'a str, &'static str)> {
    let removed = cluster.iter().filter(|(name, at)| **at <= shared.likely && !old.contains_key(*name));
    let changed = old.iter().filter(|(name, at)| **at > shared.proven && !is_same(name));
    let verb = |name: &str| if cluster.contains_key(name) { "changed" } else { "set" };
    let removed = removed.map(|(name, _)| (*name, "removed"));
    removed.chain(changed.map(|(name, _)| (*name, verb(name)))).collect()
}

#[test]
fn only_what_the_old_history_did_after_the_fork_is_lost() {
    let versions =
        |all: &[(&'static str, u64)]| all.iter().map(|(name, at)| (*name, LogIndex(*at))).collect();
    let old = versions(&[("both", 3), ("changed", 12), ("new", 13), ("equal", 14), ("removed-here", 4)]);
    let cluster = versions(&[("both", 11), ("changed", 5), ("equal", 15), ("removed", 10), ("new-here", 11)]);
    assert_eq!(
        changes(
            [old, cluster],
            Shared { proven: LogIndex(8), likely: LogIndex(10), waiting: None },
            |name| name == "equal"
        ),
        [("removed", "removed"), ("changed", "changed"), ("new", "set")]
    );
}
