//! Pure. A directory's runs: the open request, the last run, and when the next is due.
//!
//! A request stays until a run has answered it, so a new leader or primary repeats that run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::reading::ReadingCounts;
use super::settings::Directory;
use crate::kind::Kind;
use crate::{Key, ServiceResult, Timestamp, View};

/// Failures in a row after which people are told.
pub const FAILURES_TOLD: u32 = 3;
/// Pause after each failure before that. Later ones keep the schedule, lest an account be locked.
const RETRY_S: u64 = 900;
/// Delay from which a due run counts as overdue.
const OVERDUE_S: u64 = 1800;
/// Most addresses of a directory that does not count as large.
const SMALL_ADDRESSES_MAX: usize = 10_000;

/// A person's request for a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRequest {
    /// Tells it from any other.
    pub id: String,
    /// Its time.
    pub at: Timestamp,
    /// True to change nothing.
    pub dry_run: bool,
    /// True to carry out the removals that the last run has shown.
    pub force: bool,
}

/// The state of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DirectoryState {
    /// No run has ended under the present settings.
    NotRun,
    /// A preview waits for a person.
    Preview,
    /// The last run has brought all lists up to date.
    Ok,
    /// Removals wait for a person, or the directory has no address of some domain.
    NeedsAttention,
    /// The last run has failed.
    Failed,
    /// A run is over half an hour late: a fault on our side.
    Overdue,
}

impl DirectoryState {
    /// Returns the name for people.
    pub fn label(self) -> &'static str {
        match self {
            DirectoryState::NotRun => "Not read yet",
            DirectoryState::Preview => "Awaits confirmation",
            DirectoryState::Ok => "In sync",
            DirectoryState::NeedsAttention => "Needs attention",
            DirectoryState::Failed => "Failed",
            DirectoryState::Overdue => "Overdue",
        }
    }
}

/// A run that has ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DirectoryRun")]
pub struct Run {
    /// The id.
    pub id: String,
    /// Its end.
    pub at: Timestamp,
    /// Its duration in seconds.
    pub seconds: u64,
    /// The state in which it left the directory.
    pub outcome: DirectoryState,
    /// The reason for its failure, with the remedy.
    pub failure: Option<String>,
    /// What it read; null after a failure.
    pub read: Option<ReadingCounts>,
}

/// The record of a directory's runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Runs {
    /// The open request.
    pub request: Option<RunRequest>,
    /// The last run.
    pub last: Option<Run>,
    /// The revision of the settings with which it ran.
    pub revision: u64,
    /// The end of the last run that was no dry run.
    pub tried_at: Option<Timestamp>,
    /// The end of the last run that left all lists up to date.
    pub synced_at: Option<Timestamp>,
    /// Failures in a row, without dry runs.
    pub failures: u32,
}

impl Runs {
    /// Returns its key.
    pub fn key(directory: &Directory) -> Key<Runs> {
        Key::new(Kind::DirectoryRuns, &format!("{}/{}", directory.customer, directory.id))
    }

    /// Reads it.
    pub fn load(view: &View<'_>, directory: &Directory) -> ServiceResult<Runs> {
        Ok(view.get(&Self::key(directory))?.unwrap_or_default())
    }

    /// True if the last run has found many addresses.
    pub fn is_large(&self) -> bool {
        self.last
            .as_ref()
            .and_then(|it| it.read.as_ref())
            .is_some_and(|it| it.addresses > SMALL_ADDRESSES_MAX)
    }

    /// Returns the time of the next run. Only a directory with a confirmed feed has a schedule.
    pub fn next_at(&self, directory: &Directory, is_confirmed: bool) -> Option<Timestamp> {
        let scheduled = match self.tried_at.filter(|_| self.revision == directory.revision) {
            None => directory.changed_at,
            Some(at) if (1..FAILURES_TOLD).contains(&self.failures) => at.plus(RETRY_S),
            Some(at) => at.plus(86_400 / u64::from(directory.runs_per_day.max(1))),
        };
        self.request.as_ref().map(|it| it.at).or(is_confirmed.then_some(scheduled))
    }

    /// Returns the directory's state at `now`.
    pub fn state(&self, directory: &Directory, is_confirmed: bool, now: Timestamp) -> DirectoryState {
        match self.last.as_ref().filter(|_| self.revision == directory.revision) {
            _ if self.next_at(directory, is_confirmed).is_some_and(|at| at.plus(OVERDUE_S) < now) => {
                DirectoryState::Overdue
            }
            Some(last) => last.outcome,
            None => DirectoryState::NotRun,
        }
    }
}
