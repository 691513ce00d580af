//! Closes the clusters of a further cell, and decides whether that cell can go.
//!
//! Custody never leaves a cell, so a closed one stays until its last message is settled.
//!
//! A cluster that is lost during the drain accepts mail again when it returns, so the cell must be
//! drained again. A further cell must keep two clusters while it has mail: to replace one of only
//! two, the operator stops it, takes it over, and removes it. The first cell cannot go, and no
//! other can take its place.

use std::time::Duration;

use bytes::Bytes;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetTable, Roster};
use holdfast_core::queue::shared_settings::position::Position;
use holdfast_core::text::counted;
use holdfast_storage::codec;

use super::states::Changed;
use super::status::ClusterLine;
use crate::operations::asking::ask_all;
use crate::operations::context::Operations;
use crate::operations::error::OperationError::{self, Refused};
use crate::operations::fleet_call::{Parcel, Topic};
use crate::operations::fleet_mail::MailCall;

/// Time for a cluster to count its mail.
const COUNT_TIMEOUT: Duration = Duration::from_secs(15);

fn takes_no_mail(state: ClusterState) -> bool {
    !matches!(state, ClusterState::Open | ClusterState::Draining)
}

impl Operations {
    /// Fails unless `name` has a keeper in another datacenter that takes copies now.
    pub(super) fn require_keeper(&self, name: &str) -> Result<(), OperationError> {
        let status = self.fleet_status()?;
        if status.others(name).any(|it| it.is_working() && it.why_no_copies.is_none()) {
            return Ok(());
        }
        let cell = status.cell_of(name);
        Err(Refused(format!(
            "{name} was not opened, because no other cluster of cell {cell} takes copies of its mail; add one in \
             another datacenter with `holdfast fleet add NAME --cell {cell}`, or see `holdfast fleet status`"
        )))
    }

    /// True if this cluster is in a further cell, and no other there would deliver its mail.
    pub(super) fn is_last_of_further_cell(&self, table: &FleetTable) -> bool {
        let has_heir = table.others_delivering().any(|it| table.is_in_cell(it));
        !table.cell().is_first() && !has_heir
    }

    /// Makes this cluster, which must be `name`, refuse mail. It delivers or keeps what it has.
    ///
    /// # Errors
    /// If it is in the first cell, or no other cell takes mail.
    pub async fn close_cluster(&self, name: &str, dry_run: bool) -> Result<Changed, OperationError> {
        let table = self.table_as(name)?;
        let own = table.own;
        let state = table.standing().state;
        let cell = table.cell();
        let takes_mail = |it: &ClusterLine| it.cell != cell && it.state == "open" && it.is_working();
        if cell.is_first() {
            return Err(Refused("the first cell has the primary, and cannot be closed".into()));
        } else if state == ClusterState::Joined {
            return Err(Refused(format!("{name} has never been opened, so it needs no drain")));
        } else if state == ClusterState::Open && !self.fleet_status()?.clusters.iter().any(takes_mail) {
            return Err(Refused(format!("no cell but {cell} takes mail; open another one first")));
        }
        let closed =
            Changed { dry_run, unchanged: state == ClusterState::Closed, ..Changed::new(name, "closed") };
        if dry_run || closed.unchanged {
            return Ok(closed);
        }
        if state == ClusterState::Open {
            self.change_roster(&|roster| roster.set_state(own, ClusterState::Draining)).await?;
            self.wait_for_sessions().await;
        }
        self.change_roster(&|roster| roster.set_state(own, ClusterState::Closed)).await?;
        Ok(Changed { unaware: self.spread_standing(own).await?, ..closed })
    }

    /// Counts this cluster's messages and copies. The state machine adds none once it is closed or drained.
    pub(in crate::operations) fn remaining_here(&self) -> Result<u64, String> {
        let queue = lock(&self.queue);
        if queue.fleet().is_some_and(|fleet| takes_no_mail(fleet.standing().state)) {
            Ok((queue.own_count() + queue.copy_totals().messages) as u64)
        } else {
            Err("it takes mail".into())
        }
    }

    /// True if the cell of `cluster` is a further one that takes no mail and has none, or is given up by `force`.
    ///
    /// # Errors
    /// If removing `cluster` would leave mail of that cell in a single datacenter, or `force` does not apply.
    pub(super) async fn may_end_cell(
        &self,
        roster: &Roster,
        cluster: ClusterNumber,
        force: bool,
    ) -> Result<bool, OperationError> {
        let cell = roster.cell_of(cluster);
        let name = roster.name_of(cluster);
        let status = self.fleet_status()?;
        let is_silent = !status.in_cell(cell).any(ClusterLine::is_heard);
        if force && (cell.is_first() || !is_silent) {
            return Err(Refused("--force is only for a further cell of which no cluster answers".into()));
        } else if force || cell.is_first() {
            return Ok(force);
        }
        let is_living = |state| !matches!(state, ClusterState::Invited | ClusterState::Lost);
        let living = Vec::from_iter(roster.in_cell(cell).filter(|(_, it)| is_living(it.standing.state)));
        let is_invited = roster.standing(cluster).state == ClusterState::Invited;
        if is_invited || !living.is_empty() && living.iter().all(|it| it.0 != cluster) {
            return Ok(false);
        } else if is_silent {
            return Err(Refused(format!(
                "cell {cell} is unreachable, and may have mail. Start it; only if all its disks are gone for good, say --force"
            )));
        }
        // Without its heir, a lost cluster that returns would deliver its mail again.
        let lost = roster.in_cell(cell).find(|(_, it)| it.standing.state == ClusterState::Lost);
        let is_closed = living.iter().all(|(_, it)| takes_no_mail(it.standing.state));
        let why = if is_closed {
            match self.count_remaining(Vec::from_iter(living.iter().map(|it| it.0)), roster).await {
                Ok(0) => match lost {
                    Some((_, it)) => {
                        format!("has the lost cluster {0}; first run `holdfast fleet remove {0}`", it.name)
                    }
                    None => return Ok(true),
                },
                Ok(count) => format!("still has {}, waiting or in quarantine", counted(count, "message")),
                Err(why) => format!("cannot be counted ({why})"),
            }
        } else {
            format!("takes mail; to remove all of it, first run `holdfast fleet drain --cell {cell}`")
        };
        if living.len() > 2 && roster.standing(cluster).state != ClusterState::Closed {
            Ok(false)
        } else {
            Err(Refused(format!("{name} cannot be removed yet, because cell {cell} {why}")))
        }
    }

    /// Returns the most rows that one of `clusters` has.
    async fn count_remaining(
        &self,
        mut clusters: Vec<ClusterNumber>,
        roster: &Roster,
    ) -> Result<u64, String> {
        let own = lock(&self.queue).fleet().map(|fleet| fleet.own);
        let here = clusters.extract_if(.., |it| Some(*it) == own).next().map(|_| self.remaining_here());
        let call = Parcel::new(&MailCall::Remaining, Bytes::from(codec::encode(&None::<Position>)));
        let asked =
            ask_all(clusters, |it| self.question_to_cluster(*it, Topic::Mail, &call, COUNT_TIMEOUT)).await;
        let mut silent = None;
        let counts: Vec<(_, Vec<u64>)> =
            asked.answers(|it, why| silent = Some(format!("{}: {why}", roster.name_of(it))));
        silent.map_or(
            Ok(counts.into_iter().flat_map(|it| it.1).chain(here.transpose()?).max().unwrap_or(0)),
            Err,
        )
    }
}
