//! Pure. The result of a run for one domain.

use holdfast_core::queue::quarantine::QuarantineOwner;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::addresses::Regrouping;
use crate::kind::Kind;
use crate::{CustomerId, Key, warnings};

/// Most addresses in each list of a result.
pub(super) const NAMED_MAX: usize = 500;

/// What a run did to one list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ListOutcome {
    /// The list is as the directory says.
    Applied,
    /// Nothing was changed. The counts say what would be.
    Preview,
    /// Only the additions were applied. The removals need `force`.
    RemovalsHeld,
    /// The directory has no address of this domain, so the list stays.
    Empty,
}

/// A run's result for one domain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ListResult {
    /// The domain.
    pub domain: String,
    /// The outcome.
    pub outcome: ListOutcome,
    /// Mailboxes before the run.
    pub before: usize,
    /// Addresses that the directory has for the domain.
    pub found: usize,
    /// Number of new mailboxes.
    pub added_count: usize,
    /// Number of mailboxes that go.
    pub removed_count: usize,
    /// The first new addresses.
    pub added: Vec<String>,
    /// The first addresses that go.
    pub removed: Vec<String>,
    /// True if this is the first list: mail to all other addresses is refused from then on.
    pub starts_refusing: bool,
    /// The reason why the removals need `force`.
    pub needs_force: Option<String>,
    /// Number of listed addresses that join another mailbox, or pass to one.
    #[serde(default)]
    pub regrouped_count: usize,
    /// The first of them, each followed by `to` and its new mailbox.
    #[serde(default)]
    pub regrouped: Vec<String>,
    /// The run's effects on who sees earlier mail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl ListResult {
    /// Notes what `plan` does to the list's addresses.
    pub fn note_regrouping(&mut self, owner: &QuarantineOwner, plan: &Regrouping) {
        let line = |name: &String| plan.line(name, &owner.domain);
        self.regrouped = plan.joined.keys().chain(&plan.reassigned).take(NAMED_MAX).map(line).collect();
        self.regrouped_count = plan.joined.len() + plan.reassigned.len();
        self.warnings = warnings::of_regrouping(owner, plan);
    }
}

/// The stored result of a domain's last whole run, which a person may confirm.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FeedResult {
    /// The result.
    pub shown: ListResult,
    /// The hash of all names that go.
    pub(super) removed_hash: String,
}

impl FeedResult {
    /// Returns its key.
    pub fn key(customer: &CustomerId, domain: &str) -> Key<FeedResult> {
        Key::new(Kind::FeedResult, &format!("{customer}/{domain}"))
    }

    /// Adds what the run's `first` reading has added, if this is the result of its second.
    pub fn after(mut self, first: ListResult) -> FeedResult {
        self.shown.before = first.before;
        self.shown.starts_refusing = first.starts_refusing;
        self.shown.added_count += first.added_count;
        self.shown.added.splice(..0, first.added);
        self.shown.regrouped_count += first.regrouped_count;
        self.shown.regrouped.splice(..0, first.regrouped);
        self.shown.warnings.splice(..0, first.warnings);
        self
    }

    /// Cuts each list of addresses to `bytes_max`. Longer warnings lose their addresses.
    pub fn shorten(&mut self, bytes_max: usize) {
        if self.shown.warnings.concat().len() > bytes_max {
            let start = |text: &String| format!("{}.", text.split(':').next().unwrap_or_default());
            self.shown.warnings = self.shown.warnings.iter().map(start).collect();
        }
        for addresses in [&mut self.shown.added, &mut self.shown.removed, &mut self.shown.regrouped] {
            let mut bytes = 0;
            addresses.retain(|address| {
                bytes += address.escape_debug().count().max(address.len()) + 3;
                bytes <= bytes_max
            });
        }
    }

    /// True if it holds removals back, or finds nobody, where `earlier` did not.
    pub fn is_news(&self, earlier: Option<&FeedResult>) -> bool {
        matches!(self.shown.outcome, ListOutcome::RemovalsHeld | ListOutcome::Empty)
            && earlier.is_none_or(|it| it.shown.outcome != self.shown.outcome)
    }
}
