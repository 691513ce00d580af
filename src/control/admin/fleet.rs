//! Requests about the clusters of a fleet.

use std::time::Duration;

use futures_util::future::BoxFuture;
use holdfast_core::queue::fleet::Cell;
use holdfast_core::text::exact_duration;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::items::{Items, offer, send};
use crate::operations::Operations;
use crate::operations::audit_recorder::Act;
use crate::operations::datacenters::joining::Candidate;
use crate::operations::datacenters::states::{Changed, Timer};
use crate::operations::datacenters::status::Timers;
use crate::operations::error::OperationError;

/// Pause between the items that keep the operator's connection open during a long step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// A request about the fleet. Each change goes to a leader.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
pub enum FleetRequest {
    /// Reports the state of all clusters.
    Status,
    /// Reports the measured availability.
    Availability {
        /// The span, which ends now.
        span_s: u64,
    },
    /// Has the node that is asked try its link. A member's certificate may ask for it too.
    Links,
    /// Describes this cluster to a fleet that is to add it.
    Candidacy,
    /// Founds a fleet.
    Init {
        /// This cluster's name.
        name: String,
    },
    /// Has the primary enter a new cluster in the roster.
    Invite {
        /// The new cluster's name.
        name: String,
        /// Its cell.
        #[serde(default, skip_serializing_if = "Cell::is_first")]
        cell: Cell,
        /// Its answer to [`FleetRequest::Candidacy`].
        candidate: Box<Candidate>,
        /// Adds it although its settings differ.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
        /// Only checks.
        dry_run: bool,
    },
    /// Has this cluster join a fleet.
    Join {
        /// This cluster's name, for the audit log.
        name: String,
        /// From the answer to [`FleetRequest::Invite`].
        invitation: String,
    },
    /// Lets this cluster take mail.
    Open {
        /// This cluster's name.
        name: String,
        /// Opens it without trying the routes.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
    },
    /// Hands this cluster's mail over.
    Drain {
        /// This cluster's name.
        name: String,
        /// Only checks and counts.
        dry_run: bool,
    },
    /// Makes this cluster of a further cell refuse mail, and keep what it has.
    Close {
        /// This cluster's name.
        name: String,
        /// Only checks.
        dry_run: bool,
    },
    /// Has the heir adopt another cluster's mail.
    TakeOver {
        /// The other cluster's name.
        name: String,
        /// Needs no witness, and makes this cluster the heir.
        force: bool,
        /// Only counts.
        dry_run: bool,
    },
    /// Forgets another cluster.
    Remove {
        /// The other cluster's name.
        name: String,
        /// Gives up the mail of a silent cell.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        force: bool,
        /// Only checks.
        dry_run: bool,
    },
    /// Lists the conflicts of settings.
    Conflicts,
    /// Has the primary close a conflict.
    Resolve {
        /// The conflict's id.
        id: String,
        /// Sets the other value.
        apply: bool,
    },
    /// Changes the named timers.
    Set {
        /// Time without a keeper after which a cluster stands alone.
        alone_after: Option<Timer>,
        /// Silence after which a cluster is taken over.
        take_over_after: Option<Timer>,
    },
}

/// The answer to [`FleetRequest::Set`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TimersSet {
    /// The timers in effect.
    #[serde(flatten)]
    pub timers: Timers,
    /// The living clusters that have not heard of them yet.
    pub unaware: Vec<String>,
}

impl FleetRequest {
    /// Returns the request in the words of the command line; `None` if it changes nothing.
    pub(super) fn recorded_as(&self) -> Option<String> {
        use FleetRequest::{
            Availability, Candidacy, Close, Conflicts, Drain, Init, Invite, Join, Links, Open, Remove,
            Resolve, Set, Status, TakeOver,
        };
        let forced = |force: &bool| if *force { " --force" } else { "" };
        let (verb, name, options) = match self {
            Status | Availability { .. } | Links | Candidacy | Conflicts => return None,
            Resolve { id, apply } => {
                (if *apply { "conflicts --apply" } else { "conflicts --dismiss" }, id, "")
            }
            Drain { dry_run: true, .. }
            | Close { dry_run: true, .. }
            | TakeOver { dry_run: true, .. }
            | Remove { dry_run: true, .. } => {
                return None;
            }
            Init { name } => ("init", name, ""),
            // A dry run connects to the addresses that it is given, so it needs the role too.
            Invite { name, dry_run: true, .. } => ("add", name, " --dry-run"),
            Invite { name, cell, force, .. } if !cell.is_first() => {
                return Some(format!("fleet add {} --cell {cell}{}", name.escape_debug(), forced(force)));
            }
            Invite { name, force, .. } => ("add", name, forced(force)),
            Join { name, .. } => ("add", name, ""),
            Open { name, force } => ("open", name, forced(force)),
            Drain { name, .. } => ("drain", name, ""),
            Close { name, .. } => ("drain", name, " with its cell"),
            TakeOver { name, force, .. } => ("take-over", name, forced(force)),
            Remove { name, force, .. } => ("remove", name, forced(force)),
            Set { alone_after, take_over_after } => {
                let option = |name: &str, timer: &Option<Timer>| match timer {
                    None => String::new(),
                    Some(Timer::Never) => format!(" --{name} never"),
                    Some(Timer::Ms(ms)) => format!(" --{name} {}", exact_duration(*ms)),
                };
                let options =
                    option("alone-after", alone_after) + &option("take-over-after", take_over_after);
                return Some(format!("fleet set{options}"));
            }
        };
        Some(format!("fleet {verb} {}{options}", name.escape_debug()))
    }
}

/// Carries out one request. Only the last item is its result.
pub(super) async fn answer(
    operations: &Operations,
    act: Option<&Act>,
    request: FleetRequest,
    items: &Items,
) -> Result<(), OperationError> {
    let mut work: BoxFuture<'_, _> = Box::pin(carry_out(operations, act, request));
    let result = loop {
        match tokio::time::timeout(PROGRESS_INTERVAL, &mut work).await {
            Ok(result) => break result?,
            Err(_) => offer(items, json!({ "working": true })),
        };
    };
    // The operation is done, even if the operator has gone.
    drop(send(items, result).await);
    Ok(())
}

async fn carry_out(
    operations: &Operations,
    act: Option<&Act>,
    request: FleetRequest,
) -> Result<Value, OperationError> {
    let handed_over = |changed: Changed| {
        if let (Some(act), Some(heir), Some(adopted)) = (act, &changed.heir, changed.adopted) {
            act.set_changes([format!("adopted by {heir}: {adopted}")]);
        }
        json!(changed)
    };
    Ok(match request {
        FleetRequest::Status => json!(operations.fleet_status()?),
        FleetRequest::Availability { span_s } => json!(operations.fleet_availability(span_s)?),
        FleetRequest::Links => json!(operations.fleet_links().await?),
        FleetRequest::Candidacy => json!(operations.candidacy().await?),
        FleetRequest::Init { name } => json!(operations.found_fleet(&name).await?),
        FleetRequest::Invite { name, cell, candidate, dry_run, force } => {
            json!(operations.invite((&name, cell), &candidate, dry_run, force).await?)
        }
        FleetRequest::Join { invitation, .. } => json!(operations.join_fleet(&invitation).await?),
        FleetRequest::Open { name, force } => json!(operations.open_cluster(&name, force).await?),
        FleetRequest::Conflicts => json!(operations.conflicts()?),
        FleetRequest::Resolve { id, apply } => {
            let setting = operations.resolve_conflict(&id, apply).await?;
            act.inspect(|act| act.set_changes([setting]));
            json!(operations.conflicts()?)
        }
        FleetRequest::Drain { name, dry_run } => handed_over(operations.drain_cluster(&name, dry_run).await?),
        FleetRequest::TakeOver { name, force, dry_run } => {
            handed_over(operations.take_over(&name, force, dry_run).await?)
        }
        FleetRequest::Close { name, dry_run } => json!(operations.close_cluster(&name, dry_run).await?),
        FleetRequest::Remove { name, force, dry_run } => {
            json!(operations.remove_cluster(&name, force, dry_run).await?)
        }
        FleetRequest::Set { alone_after, take_over_after } => {
            let (timers, unaware) = operations.set_timers(alone_after, take_over_after).await?;
            json!(TimersSet { timers, unaware })
        }
    })
}
