//! Pure. Decides what a reading may change in one domain's list. The first row that holds decides.
//!
//! | the reading | result |
//! | --- | --- |
//! | has nobody of the domain | the list stays |
//! | is a dry run, or a first run whose preview nobody has confirmed | a preview |
//! | removes over a fifth, the catch-all, or anything under a new search, and nobody has forced that | additions only |
//! | removes anything that no earlier reading has lacked too | additions; read again |
//! | is any other | all of it |

use std::collections::BTreeSet;

use holdfast_core::queue::tables::mailboxes::{ListChange, MailboxList, address};
use holdfast_core::text::thousands;

use super::feed::Feed;
use super::result::{FeedResult, ListOutcome, ListResult, NAMED_MAX};
use super::runs::RunRequest;
use crate::import::difference::Difference;
use crate::mailboxes::{mailboxes, pack};
use crate::secret;

/// All that the decision for one domain rests on.
pub struct Facts {
    /// The feed.
    pub feed: Feed,
    /// The present list.
    pub list: Option<MailboxList>,
    /// The names that the reading found.
    pub found: BTreeSet<String>,
    /// A person's request; `None` in a scheduled run.
    pub request: Option<RunRequest>,
    /// The last result under the same settings, which that person could see.
    pub seen: Option<FeedResult>,
    /// In the second reading: the names that the first one lacked.
    pub lacked: Option<BTreeSet<String>>,
}

/// The decision for one domain.
pub struct Decision {
    /// The result, once `entries` are stored.
    pub result: FeedResult,
    /// The changes of each log entry.
    pub entries: Vec<Vec<ListChange>>,
    /// The names that go only if a second reading lacks them too.
    pub lacked: BTreeSet<String>,
    /// In a preview, the names that would be added, and those that would be removed.
    pub previewed: [Vec<String>; 2],
}

fn objection(difference: &Difference) -> Option<String> {
    let removed = thousands(difference.removed.len() as u64);
    let before = mailboxes(difference.before);
    difference.is_drastic().then(|| {
        if difference.removes_catch_all() {
            "The catch-all would be removed, and mail to every unlisted address refused.".into()
        } else {
            format!("{removed} of {before} would be removed, more than a fifth.")
        }
    })
}

/// Applies the table. A long list takes long, so the queue must not be locked.
pub fn decide_changes(Facts { feed, list, mut found, request, seen, lacked }: Facts) -> Decision {
    let found_count = found.len();
    let is_enforced = list.as_ref().is_some_and(|list| list.is_enforced);
    let present = BTreeSet::from_iter(list.iter().flat_map(MailboxList::names).map(String::from));
    found.extend(feed.always);
    let mut difference = Difference::of(&present, if found_count == 0 { &present } else { &found });
    difference.removed.retain(|name| lacked.as_ref().is_none_or(|lacked| lacked.contains(name)));
    let removed_hash = secret::hash(&format!("{:?}", difference.removed));
    let objection = objection(&difference);
    let objection = objection.or((feed.holds_removals && !difference.removed.is_empty())
        .then(|| format!("The changed search lacks {}.", mailboxes(difference.removed.len()))));
    let is_open =
        |it: &FeedResult| matches!(it.shown.outcome, ListOutcome::Preview | ListOutcome::RemovalsHeld);
    let confirmed = seen.filter(|it| request.is_some() && is_open(it) && it.removed_hash == removed_hash);
    // A first list removes nothing, so only its size shows that it is cut short.
    let may_apply = feed.is_confirmed || confirmed.as_ref().is_some_and(|it| found_count >= it.shown.found);
    let outcome = match &request {
        _ if found_count == 0 => ListOutcome::Empty,
        Some(RunRequest { dry_run: true, .. }) => ListOutcome::Preview,
        _ if !may_apply => ListOutcome::Preview,
        Some(RunRequest { force: true, .. }) if confirmed.is_some() => ListOutcome::Applied,
        _ if objection.is_some() => ListOutcome::RemovalsHeld,
        _ => ListOutcome::Applied,
    };
    let awaits_second = outcome == ListOutcome::Applied && confirmed.is_none() && lacked.is_none();
    let lacked = difference.removed.extract_if(.., |_| awaits_second).collect();
    let named =
        |names: &[String]| names.iter().take(NAMED_MAX).map(|name| address(name, &feed.domain)).collect();
    let shown = ListResult {
        domain: feed.domain.clone(),
        outcome,
        before: difference.before,
        found: found_count,
        added_count: difference.added.len(),
        removed_count: difference.removed.len(),
        added: named(&difference.added),
        removed: named(&difference.removed),
        starts_refusing: !is_enforced && found_count > 0 && !found.contains(""),
        needs_force: objection.filter(|_| outcome != ListOutcome::Applied),
        regrouped_count: 0,
        regrouped: Vec::new(),
        warnings: Vec::new(),
    };
    let mut previewed = Default::default();
    let steps = match outcome {
        ListOutcome::Applied => difference.steps(is_enforced),
        ListOutcome::RemovalsHeld => Difference { removed: Vec::new(), ..difference }.steps(is_enforced),
        ListOutcome::Preview | ListOutcome::Empty => {
            previewed = [difference.added, difference.removed];
            Vec::new()
        }
    };
    Decision { result: FeedResult { shown, removed_hash }, entries: pack(steps), lacked, previewed }
}
