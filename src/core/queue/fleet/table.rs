//! Pure. A cluster's replicated view of its fleet. Each checkpoint writes it whole.

use std::collections::BTreeMap;

use bincode::{Decode, Encode};

use super::cell::Cell;
use super::custody::Custody;
use super::roster::{ClusterNumber, ClusterState, FleetMember, Roster, Standing};
use super::timelines::Timelines;

/// The view. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FleetTable {
    /// This cluster's number.
    pub own: ClusterNumber,
    /// The clusters. It has `own`.
    pub roster: Roster,
    /// True while this cluster takes mail without copies.
    pub is_alone: bool,
    /// True from a forced takeover until a keeper grants a lease again.
    pub is_forced: bool,
    /// For each cluster, the epoch below which all leases have ended.
    pub(super) fenced_below: BTreeMap<ClusterNumber, u32>,
    pub(crate) timelines: Timelines,
}

impl FleetTable {
    pub(super) fn new(own: ClusterNumber, roster: Roster) -> FleetTable {
        let (fenced_below, timelines) = Default::default();
        FleetTable { own, roster, is_alone: false, is_forced: false, fenced_below, timelines }
    }

    /// Returns this cluster's entry in the roster.
    pub fn own_member(&self) -> &FleetMember {
        &self.roster.members[&self.own]
    }

    /// Returns this cluster's epoch and state.
    pub fn standing(&self) -> Standing {
        self.own_member().standing
    }

    /// Returns this cluster's cell.
    pub fn cell(&self) -> Cell {
        self.own_member().cell
    }

    /// True if `cluster` is in this cluster's cell.
    pub fn is_in_cell(&self, cluster: ClusterNumber) -> bool {
        self.roster.cell_of(cluster) == self.cell()
    }

    /// Returns the other clusters of all cells that have joined, lost ones included.
    pub fn others(&self) -> Vec<ClusterNumber> {
        self.other_members().map(|(number, _)| number).collect()
    }

    /// Returns those of them that are in the first cell. Only they can be the primary, or confirm its changes.
    pub fn others_in_first_cell(&self) -> Vec<ClusterNumber> {
        self.other_members().filter(|(_, it)| it.cell.is_first()).map(|(number, _)| number).collect()
    }

    /// Returns those of them that are in this cell, and so keep its copies.
    pub fn keepers(&self) -> Vec<ClusterNumber> {
        self.keeper_members().map(|(number, _)| number).collect()
    }

    /// True if [`FleetTable::keepers`] has any.
    pub fn has_keepers(&self) -> bool {
        self.keeper_members().next().is_some()
    }

    /// True if another cluster has ever joined this cell, so that mail without a copy is an exception.
    pub fn has_had_keepers(&self) -> bool {
        self.roster.members.iter().any(|(number, it)| {
            *number != self.own && it.cell == self.cell() && it.standing.state != ClusterState::Invited
        })
    }

    fn keeper_members(&self) -> impl Iterator<Item = (ClusterNumber, &FleetMember)> {
        let cell = self.cell();
        self.other_members().filter(move |(_, it)| it.cell == cell)
    }

    fn other_members(&self) -> impl Iterator<Item = (ClusterNumber, &FleetMember)> {
        let is_member = !self.own_member().is_removed;
        self.roster.present().filter(move |(number, it)| is_member && *number != self.own && it.is_keeper())
    }

    /// Returns the other clusters of all cells that take mail, or still deliver what they took.
    pub fn others_delivering(&self) -> impl Iterator<Item = ClusterNumber> {
        self.other_members().filter(|(_, it)| it.delivers()).map(|(number, _)| number)
    }

    /// True if the state machine refuses new mail, so that a cell which is found empty stays empty.
    pub(crate) fn refuses_mail(&self) -> bool {
        let own = self.own_member();
        let has_ended = matches!(own.standing.state, ClusterState::Closed | ClusterState::Drained);
        !own.cell.is_first() && (has_ended || own.is_removed)
    }

    /// True if new mail is shared, so that its 250 waits for a copy.
    pub fn shares(&self) -> bool {
        !self.is_alone && self.has_keepers()
    }

    /// True if this cluster owns the settings.
    pub fn is_primary(&self) -> bool {
        let primary = self.roster.primary;
        (primary.cluster, primary.epoch) == (self.own, self.standing().epoch) && !self.own_member().is_removed
    }

    /// True if `epoch` of `cluster` is closed, and nothing is delivered under it any more.
    pub fn is_fenced(&self, cluster: ClusterNumber, epoch: u32) -> bool {
        self.fenced_below.get(&cluster).is_some_and(|below| epoch < *below)
    }

    /// True if the row's epoch is closed.
    pub fn is_stranded(&self, custody: &Custody) -> bool {
        custody.epoch < self.roster.standing(custody.home).epoch
    }

    /// True if this cluster is the heir of `epoch` of `home`, and may adopt its rows now.
    pub fn may_adopt(&self, home: ClusterNumber, epoch: u32) -> bool {
        self.is_fenced(home, epoch) && self.roster.heir_of(home) == Some(self.own)
    }

    /// True if shared mail may go without a lease while no keeper answers.
    ///
    /// No timer allows that in a cell of three, because the two others could take the mail over.
    pub fn waives_lease(&self) -> bool {
        let is_lost = |(_, it): (ClusterNumber, &FleetMember)| it.standing.state == ClusterState::Lost;
        self.is_forced
            || self.keeper_members().all(is_lost)
            || self.is_alone && self.keeper_members().count() == 1
    }

    pub(super) fn fence(&mut self, cluster: ClusterNumber, below: u32) {
        let below = below.min(self.roster.standing(cluster).epoch);
        if below > 0 && !self.is_fenced(cluster, below - 1) {
            self.fenced_below.insert(cluster, below);
        }
    }

    /// Notes that a row shows its home in `custody.epoch`, which no report may have told yet.
    ///
    /// That home counts as living until it says more, so that this epoch is closed if it is lost.
    pub(super) fn note_epoch(&mut self, custody: &Custody) {
        let Custody { home, epoch, .. } = *custody;
        let other = self.roster.members.get_mut(&home).filter(|_| home != self.own && epoch > 0);
        if let Some(FleetMember { standing, .. }) = other
            && (standing.epoch, standing.turn) < (epoch, 1)
        {
            *standing = Standing { epoch, turn: 1, state: ClusterState::Joined, ..*standing };
            self.fence(home, epoch);
        }
    }

    /// Merges `other`. A cluster that learns of its own closing goes on in its next epoch.
    pub(super) fn merge(&mut self, other: &Roster) {
        let before = self.standing().state;
        self.roster.merge(other);
        if self.standing().state == ClusterState::Lost && !self.own_member().is_removed {
            let state = if before == ClusterState::Draining { ClusterState::Drained } else { before };
            self.roster.set_state(self.own, state);
        }
        // Only a home leaves the state `Lost`, and by then it has stopped delivering that epoch.
        let standings = Vec::from_iter(self.roster.members.iter().map(|(n, it)| (*n, it.standing)));
        for (cluster, standing) in standings.into_iter().filter(|(_, it)| it.state != ClusterState::Lost) {
            self.fence(cluster, standing.epoch);
        }
    }
}
