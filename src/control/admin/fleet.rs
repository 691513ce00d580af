//! The operations on the clusters of a fleet.

use holdfast_base::tls::operator::Role;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::text::exact_duration;
use serde::{Deserialize, Serialize};

use super::operation::{Activity, Answer, Audit, Context, Operation, Outcome, Policy, RunsOn};
use crate::operations::audit_recorder::Scope;
use crate::operations::datacenters::conflicts::Conflicts;
use crate::operations::datacenters::joining::{Candidate, Place};
use crate::operations::datacenters::states::{Changed, Timer};
use crate::operations::datacenters::status::{FleetStatus, Links, Timers};
use crate::operations::steering::availability::Availability;

/// Returns the policy of `fleet VERB NAME OPTIONS`.
fn change(verb: &str, name: &str, options: &str) -> Policy {
    Policy {
        role: Role::Admin,
        runs_on: RunsOn::Leader,
        audit: Some(Audit::new(Scope::Leader, format!("fleet {verb} {}{options}", name.escape_debug()))),
        activity: Activity::None,
    }
}

fn forced(force: bool) -> &'static str {
    if force { " --force" } else { "" }
}

fn record_heir(context: &Context<'_>, changed: &Changed) {
    if let (Some(heir), Some(adopted)) = (&changed.heir, changed.adopted) {
        context.record(Some(format!("adopted by {heir}: {adopted}")));
    }
}

/// Reports the state of all clusters.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ShowFleet {}

impl Operation for ShowFleet {
    type Answer = FleetStatus;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.fleet_status()?).await
    }
}

/// Reports the measured availability.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ShowAvailability {
    /// The span, which ends now.
    pub span_s: u64,
}

impl Operation for ShowAvailability {
    type Answer = Availability;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.fleet_availability(self.span_s)?).await
    }
}

/// Has the node that is asked try its link. A member's certificate may ask for it too.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct TryLinks {}

impl Operation for TryLinks {
    type Answer = Links;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::AnyNode)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end_after(Box::pin(context.operations.fleet_links())).await
    }
}

/// Founds a fleet.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct FoundFleet {
    /// This cluster's name.
    pub name: String,
}

impl Operation for FoundFleet {
    type Answer = Place;

    fn policy(&self) -> Policy {
        change("init", &self.name, "")
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end_after(Box::pin(context.operations.found_fleet(&self.name))).await
    }
}

/// Describes this cluster to a fleet that is to add it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ShowCandidacy {}

impl Operation for ShowCandidacy {
    type Answer = Candidate;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end_after(Box::pin(context.operations.candidacy())).await
    }
}

/// Has the primary enter a new cluster in the roster.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct InviteCluster {
    /// The new cluster's name.
    pub name: String,
    /// Its cell.
    #[serde(default, skip_serializing_if = "Cell::is_first")]
    pub cell: Cell,
    /// Its answer to [`ShowCandidacy`].
    pub candidate: Box<Candidate>,
    /// Adds it although its settings differ.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Only checks.
    pub dry_run: bool,
}

impl Operation for InviteCluster {
    type Answer = Place;

    fn policy(&self) -> Policy {
        // A dry run connects to the addresses that it is given, so it needs the role too.
        if self.dry_run {
            return change("add", &self.name, " --dry-run");
        }
        let cell = if self.cell.is_first() { String::new() } else { format!(" --cell {}", self.cell) };
        change("add", &self.name, &(cell + forced(self.force)))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let InviteCluster { name, cell, candidate, force, dry_run } = self;
        answer.end_after(Box::pin(context.operations.invite((&name, cell), &candidate, dry_run, force))).await
    }
}

/// Has this cluster join a fleet.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct JoinFleet {
    /// This cluster's name, for the audit log.
    pub name: String,
    /// From the answer to [`InviteCluster`].
    pub invitation: String,
}

impl Operation for JoinFleet {
    type Answer = Place;

    fn policy(&self) -> Policy {
        change("add", &self.name, "")
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end_after(Box::pin(context.operations.join_fleet(&self.invitation))).await
    }
}

/// Lets this cluster take mail.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct OpenCluster {
    /// This cluster's name.
    pub name: String,
    /// Opens it without trying the routes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl Operation for OpenCluster {
    type Answer = Changed;

    fn policy(&self) -> Policy {
        change("open", &self.name, forced(self.force))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end_after(Box::pin(context.operations.open_cluster(&self.name, self.force))).await
    }
}

/// Hands this cluster's mail over.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct DrainCluster {
    /// This cluster's name.
    pub name: String,
    /// Only checks and counts.
    pub dry_run: bool,
}

impl Operation for DrainCluster {
    type Answer = Changed;

    fn policy(&self) -> Policy {
        if self.dry_run {
            return Policy::reading(RunsOn::Leader);
        }
        change("drain", &self.name, "")
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let work = async {
            context
                .operations
                .drain_cluster(&self.name, self.dry_run)
                .await
                .inspect(|it| record_heir(context, it))
        };
        answer.end_after(Box::pin(work)).await
    }
}

/// Makes this cluster of a further cell refuse mail, and keep what it has.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct CloseCluster {
    /// This cluster's name.
    pub name: String,
    /// Only checks.
    pub dry_run: bool,
}

impl Operation for CloseCluster {
    type Answer = Changed;

    fn policy(&self) -> Policy {
        if self.dry_run {
            return Policy::reading(RunsOn::Leader);
        }
        change("drain", &self.name, " with its cell")
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end_after(Box::pin(context.operations.close_cluster(&self.name, self.dry_run))).await
    }
}

/// Has the heir adopt another cluster's mail.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct TakeOver {
    /// The other cluster's name.
    pub name: String,
    /// Needs no witness, and makes this cluster the heir.
    pub force: bool,
    /// Only counts.
    pub dry_run: bool,
}

impl Operation for TakeOver {
    type Answer = Changed;

    fn policy(&self) -> Policy {
        if self.dry_run {
            return Policy::reading(RunsOn::Leader);
        }
        change("take-over", &self.name, forced(self.force))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let TakeOver { name, force, dry_run } = self;
        let work = async {
            context.operations.take_over(&name, force, dry_run).await.inspect(|it| record_heir(context, it))
        };
        answer.end_after(Box::pin(work)).await
    }
}

/// Forgets another cluster.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RemoveCluster {
    /// The other cluster's name.
    pub name: String,
    /// Gives up the mail of a silent cell.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Only checks.
    pub dry_run: bool,
}

impl Operation for RemoveCluster {
    type Answer = Changed;

    fn policy(&self) -> Policy {
        if self.dry_run {
            return Policy::reading(RunsOn::Leader);
        }
        change("remove", &self.name, forced(self.force))
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer
            .end_after(Box::pin(context.operations.remove_cluster(&self.name, self.force, self.dry_run)))
            .await
    }
}

/// Lists the conflicts of settings.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ListConflicts {}

impl Operation for ListConflicts {
    type Answer = Conflicts;

    fn policy(&self) -> Policy {
        Policy::reading(RunsOn::Leader)
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        answer.end(context.operations.conflicts()?).await
    }
}

/// Closes a conflict, and lists the rest.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ResolveConflict {
    /// The conflict's id.
    pub id: String,
    /// Sets the other value.
    pub apply: bool,
}

impl Operation for ResolveConflict {
    type Answer = Conflicts;

    fn policy(&self) -> Policy {
        let verb = if self.apply { "conflicts --apply" } else { "conflicts --dismiss" };
        Policy { runs_on: RunsOn::PrimarysLeader, ..change(verb, &self.id, "") }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let work = async {
            context.record(Some(context.operations.resolve_conflict(&self.id, self.apply).await?));
            context.operations.conflicts()
        };
        answer.end_after(Box::pin(work)).await
    }
}

/// The answer to [`SetTimers`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TimersSet {
    /// The timers in effect.
    #[serde(flatten)]
    pub timers: Timers,
    /// The living clusters that have not heard of them yet.
    pub unaware: Vec<String>,
}

/// Changes the named timers.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetTimers {
    /// Time without a keeper after which a cluster stands alone.
    pub alone_after: Option<Timer>,
    /// Silence after which a cluster is taken over.
    pub take_over_after: Option<Timer>,
}

impl Operation for SetTimers {
    type Answer = TimersSet;

    fn policy(&self) -> Policy {
        let option = |name: &str, timer: &Option<Timer>| match timer {
            None => String::new(),
            Some(Timer::Never) => format!(" --{name} never"),
            Some(Timer::Ms(ms)) => format!(" --{name} {}", exact_duration(*ms)),
        };
        let options =
            option("alone-after", &self.alone_after) + &option("take-over-after", &self.take_over_after);
        Policy {
            role: Role::Admin,
            runs_on: RunsOn::Leader,
            audit: Some(Audit::new(Scope::Leader, format!("fleet set{options}"))),
            activity: Activity::None,
        }
    }

    async fn run(self, context: &Context<'_>, answer: Answer<'_, Self>) -> Outcome {
        let work = async {
            let (timers, unaware) =
                context.operations.set_timers(self.alone_after, self.take_over_after).await?;
            Ok(TimersSet { timers, unaware })
        };
        answer.end_after(Box::pin(work)).await
    }
}
