//! Pure. The stories in a receipt. In a fleet they tell which clusters had a message, and when
//! each erased it.
//!
//! A cluster counts as having erased a message only if each of its nodes vouches for itself. The
//! nodes name the fleet's clusters, so one that the operator did not ask is still reported.
//! Receipt pages are verified by rendering them again, so existing results must not change.
//!
//! Keepers record a copy's sender and recipients, so mail of a destroyed cluster is still found by
//! id or recipient. Its Message-ID, From, client and that cluster's attempts are lost. A removed
//! cluster is still named, but cannot be asked. One that was replaced under its name has two lines.
//!
//! Each time is by its own node's clock. A delivery may also precede `adopted`, which is logged
//! only after a whole batch has been taken over.

use std::collections::{BTreeMap, BTreeSet};

use super::outline::{Outline, OutlinedCluster};
use super::receipt::{AbsenceCause, Receipt};
use super::statement::{Account, Custody, Event, GapCause, Step, Time};
use super::story::{self, Accounts, CopyState, Datacenter, NodeCopy, Story};

/// A cluster with its statements.
struct Part {
    cluster: OutlinedCluster,
    /// The statements, or what the cluster did instead of answering.
    receipt: Result<Receipt, &'static str>,
    /// The latest time at which a node noted the cluster's removal.
    removed_at: Option<Time>,
}

/// Returns the story of each message of which any node knows, oldest first.
pub fn of(receipt: &Receipt) -> Vec<Story> {
    let mut stories =
        if receipt.inquiry.is_of_fleet() { of_fleet(receipt) } else { story::of_cluster(receipt) };
    stories.retain(|story| !story.events.is_empty() || story.sender.is_some());
    stories
}

fn of_fleet(receipt: &Receipt) -> Vec<Story> {
    let parts = parts(receipt);
    let by_part: Vec<BTreeMap<_, _>> =
        parts.iter().map(|part| part.receipt.as_ref().map(story::accounts).unwrap_or_default()).collect();
    let ids: BTreeSet<&str> = by_part.iter().flat_map(|accounts| accounts.keys().copied()).collect();
    let story = |id| {
        let accounts = by_part.iter().map(|accounts| accounts.get(id).map_or(&[][..], Vec::as_slice));
        story(id, &Vec::from_iter(parts.iter().zip(accounts))).with_machines(receipt)
    };
    ids.into_iter().map(story).collect()
}

/// Lists the reasons why the search may have missed messages.
pub fn search_limits(receipt: &Receipt) -> Vec<String> {
    if !receipt.inquiry.is_of_fleet() {
        return story::search_limits(receipt);
    }
    let since = receipt.inquiry.since.unwrap_or_default();
    let mut limits = Vec::new();
    for part in parts(receipt).iter().filter(|part| part.was_member_after(since)) {
        limits.extend(part.limits(&story::search_limits));
    }
    limits
}

/// Lists every cluster that was asked or that a node names, in the order of their numbers.
fn parts(receipt: &Receipt) -> Vec<Part> {
    let mut outline = Outline::default();
    receipt.statements().filter_map(|statement| statement.fleet.as_ref()).for_each(|it| outline.extend(it));
    let part = |cluster: OutlinedCluster| {
        let asked = receipt.inquiry.clusters.iter().find(|asked| asked.cluster == cluster.cluster);
        let answers = match asked {
            _ if cluster.is_removed() => Err("has left the fleet"),
            None => Err("was not asked"),
            Some(asked) if !asked.nodes.is_empty() => Ok(receipt.part_of(asked)),
            Some(asked) if asked.absent.iter().any(|it| it.cause == AbsenceCause::Failed) => {
                Err("answered with an error")
            }
            Some(_) if cluster.is_lost() => Err("was taken over and did not answer"),
            Some(_) => Err("did not answer"),
        };
        let gaps = receipt.statements().flat_map(|statement| &statement.coverage.gaps);
        let removals = gaps.filter(|gap| gap.cause == GapCause::ClusterLeft(cluster.number.into()));
        Part { removed_at: removals.map(|gap| gap.to).max(), cluster, receipt: answers }
    };
    outline.clusters.into_iter().map(part).collect()
}

impl Part {
    fn was_member_after(&self, time: Time) -> bool {
        !self.cluster.is_removed() || self.removed_at >= Some(time)
    }

    /// Returns the sentences that `of_nodes` has for this cluster's statements, or one on its silence.
    fn limits(&self, of_nodes: &dyn Fn(&Receipt) -> Vec<String>) -> Vec<String> {
        let name = &self.cluster.name;
        match &self.receipt {
            Ok(receipt) => {
                of_nodes(receipt).iter().map(|line| format!("Datacenter {name}: {line}")).collect()
            }
            Err(why) => vec![format!(
                "Datacenter {name} {why}; what it received, kept, delivered or erased is not shown."
            )],
        }
    }
}

fn story(id: &str, parts: &[(&Part, &Accounts<'_>)]) -> Story {
    let all: Vec<_> = parts.iter().flat_map(|(_, accounts)| accounts.iter().copied()).collect();
    let events = parts.iter().flat_map(|(part, accounts)| story::events(Some(&part.cluster.name), accounts));
    let mut story = Story::of(id, &all, events.collect());
    let named: BTreeSet<String> =
        story.events.iter().filter_map(|each| each.event.step.other_cluster().map(String::from)).collect();
    // The first copy follows the arrival at once, or the home alone had the message until then.
    let began = story.began().or(story.events.first().map(|first| first.event.time)).unwrap_or_default();
    let mut parts = parts.to_vec();
    let present: BTreeSet<&str> = parts
        .iter()
        .map(|(part, _)| &part.cluster)
        .filter(|it| !it.is_removed())
        .map(|it| &*it.name)
        .collect();
    parts.retain(|(part, _)| {
        part.was_member_after(began)
            || named.contains(&part.cluster.name) && !present.contains(&*part.cluster.name)
    });
    let mut missing_nodes = Vec::new();
    for (part, accounts) in &parts {
        let name = &part.cluster.name;
        let copies =
            part.receipt.as_ref().map(|receipt| copies(receipt, accounts, began)).unwrap_or_default();
        missing_nodes.push(
            part.receipt.as_ref().map(|it| story::missing_nodes(it, &copies, accounts)).unwrap_or_default(),
        );
        story.datacenters.push(datacenter(part, accounts, &copies, named.contains(name)));
        story
            .copies
            .extend(copies.into_iter().map(|copy| NodeCopy { datacenter: Some(name.clone()), ..copy }));
    }
    story.missing = story::missing_steps(&story);
    let ended = story.ended();
    for ((part, _), missing) in parts.iter().zip(missing_nodes) {
        story.missing.extend(
            part.limits(&|receipt| [missing.clone(), story::blind_spots(receipt, began, ended)].concat()),
        );
    }
    story
}

fn events<'a>(accounts: &'a Accounts<'_>) -> impl Iterator<Item = &'a Event> {
    accounts.iter().flat_map(|(_, account)| &account.events)
}

fn last_erasure<'a>(events: impl Iterator<Item = &'a Event>) -> Option<Time> {
    events.filter(|event| matches!(event.step, Step::Erased { .. })).map(|event| event.time).max()
}

/// Lists the copies of one cluster. A keeper can get a message again after it has erased it.
fn copies(receipt: &Receipt, accounts: &Accounts<'_>, began: Time) -> Vec<NodeCopy> {
    let kept = events(accounts).filter(|event| matches!(event.step, Step::CopyKept { .. }));
    let last_kept = kept.map(|event| event.time).max();
    story::copies(receipt, accounts, began, &|account: &Account| {
        let erased = last_erasure(account.events.iter());
        match account.custody {
            Custody::NoCopy if erased.is_some() => CopyState::Erased,
            Custody::NotQueued | Custody::Unknown if erased.is_some() && erased >= last_kept => {
                CopyState::Erased
            }
            custody => story::stated(custody),
        }
    })
}

fn datacenter(part: &Part, accounts: &Accounts<'_>, copies: &[NodeCopy], is_named: bool) -> Datacenter {
    use CopyState::{Erased, ErasureUnconfirmed, Kept, NoCopy, Queued, Unknown};
    let has = |state: &CopyState| copies.iter().any(|copy| copy.state == *state);
    let state = match [Queued, Kept, ErasureUnconfirmed, Unknown, Erased, NoCopy].into_iter().find(has) {
        Some(Unknown) if has(&Erased) => ErasureUnconfirmed,
        state => state.unwrap_or(Unknown),
    };
    let since = events(accounts).map(|event| event.time).min();
    Datacenter {
        name: part.cluster.name.clone(),
        answered: part.receipt.is_ok(),
        had_message: is_named || since.is_some() || matches!(state, Queued | Kept),
        since,
        state,
        erased_at: last_erasure(events(accounts)).filter(|_| state == Erased),
    }
}
