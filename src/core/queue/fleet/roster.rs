//! Pure. The clusters of a fleet. Each keeps a roster in its log, and merges those that it hears.
//!
//! | part | written by | a merge keeps |
//! | --- | --- | --- |
//! | a member | the primary, once | all members |
//! | its datacenter | the primary, from the second cell on | the one that is set |
//! | its contact | that cluster | the higher version |
//! | its standing | that cluster; a keeper only closes its epoch | the higher epoch, then turn |
//! | its removal | any cluster | the removal |
//! | policy, primary | any cluster; the heir | the higher version; the higher term |
//!
//! The order of variants and fields in this file is part of the format, and decides each merge.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::cell::Cell;
use crate::queue::feature_level;

/// A cluster's number in its fleet. The founder has 0, and none is used twice.
pub type ClusterNumber = u8;

/// Most clusters of a cell: a home, its heir and a witness.
pub const CLUSTERS_MAX: usize = 3;

/// Time without a keeper after which a new fleet's cluster stands alone.
const ALONE_AFTER_MS: u64 = 60_000;

/// A cluster's part in the fleet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub enum ClusterState {
    /// It is in the roster, and has not joined yet. It keeps no copies.
    #[default]
    Invited,
    /// It keeps copies, and takes no mail yet.
    Joined,
    /// It takes mail.
    Open,
    /// It takes no mail, and is about to hand its own over.
    Draining,
    /// It has handed its mail over, and still keeps copies.
    Drained,
    /// Its keepers have closed its epoch, and it has not returned.
    Lost,
    /// Its cell is being removed. It takes no mail, and delivers or keeps what it has.
    Closed,
}

/// A cluster's epoch and state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct Standing {
    /// The open epoch. All lower ones are closed.
    pub epoch: u32,
    /// Counts the cluster's own changes within the epoch.
    pub turn: u32,
    /// Its state.
    pub state: ClusterState,
    /// The heir that was named at the last closing.
    pub heir: Option<ClusterNumber>,
}

/// How a cluster is reached and recognised.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct Contact {
    /// Rises with each change.
    pub version: u64,
    /// The certificates of its authorities, in DER.
    pub authorities: Vec<Vec<u8>>,
    /// The link's address of each node.
    pub nodes: BTreeMap<u64, String>,
}

/// A cluster of the fleet.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FleetMember {
    /// Its name for operators.
    pub name: String,
    /// The id that `init` gave it.
    pub cluster_id: String,
    /// Its addresses and authorities.
    pub contact: Contact,
    /// Its epoch and state.
    pub standing: Standing,
    /// True once it was removed. It stays listed, so that its number is not used again.
    pub is_removed: bool,
    /// Its cell.
    pub cell: Cell,
    /// Its datacenter; empty until the fleet gets a second cell. See [`Roster::datacenter_of`].
    pub datacenter: String,
}

/// In the byte of `is_removed`, the bit which says that `cell` and `datacenter` follow.
const HAS_CELL: u8 = 2;

impl Encode for FleetMember {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let flags = u8::from(self.is_removed) | if self.names_cell() { HAS_CELL } else { 0 };
        (&self.name, &self.cluster_id, &self.contact, self.standing, flags).encode(encoder)?;
        if self.names_cell() { (self.cell, &self.datacenter).encode(encoder) } else { Ok(()) }
    }
}

impl<Context> Decode<Context> for FleetMember {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<FleetMember, DecodeError> {
        let (name, cluster_id, contact, standing, flags): (_, _, _, _, u8) = Decode::decode(decoder)?;
        let (cell, datacenter) = match flags & !1 {
            0 => Default::default(),
            HAS_CELL => Decode::decode(decoder)?,
            _ => return Err(DecodeError::Other("a member of the fleet has unknown flags")),
        };
        Ok(FleetMember { name, cluster_id, contact, standing, is_removed: flags & 1 == 1, cell, datacenter })
    }
}

bincode::impl_borrow_decode!(FleetMember);

/// The fleet's timers. `None` means never.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub struct Policy {
    /// Rises with each change.
    pub version: u64,
    /// Time without a keeper after which a cluster takes mail without copies.
    pub alone_after_ms: Option<u64>,
    /// Silence after which a cluster is taken over without an operator.
    pub take_over_after_ms: Option<u64>,
}

/// The cluster that owns the settings.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub struct Primacy {
    /// Rises with each new primary.
    pub term: u32,
    /// The primary.
    pub cluster: ClusterNumber,
    /// Its epoch. The primacy ends when that is closed.
    pub epoch: u32,
}

/// The clusters of a fleet.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Roster {
    /// A random number that tells this fleet from others.
    pub id: u64,
    /// The region of all clusters.
    pub region: String,
    /// All clusters, removed ones included.
    pub members: BTreeMap<ClusterNumber, FleetMember>,
    /// The timers.
    pub policy: Policy,
    /// The owner of the settings.
    pub primary: Primacy,
}

impl FleetMember {
    /// True if it keeps copies and grants leases while it lives.
    pub fn is_keeper(&self) -> bool {
        !self.is_removed && self.standing.state != ClusterState::Invited
    }

    /// True if it takes mail, or still delivers what it took.
    pub fn delivers(&self) -> bool {
        use ClusterState::{Closed, Draining, Open};
        !self.is_removed && matches!(self.standing.state, Open | Draining | Closed)
    }

    fn names_cell(&self) -> bool {
        !self.cell.is_first() || !self.datacenter.is_empty()
    }

    fn can_inherit(&self) -> bool {
        self.is_keeper() && self.standing.state != ClusterState::Lost
    }
}

impl Roster {
    /// Makes the roster of a new fleet. Its founder is open, and is the primary.
    pub fn found(id: u64, region: String, mut founder: FleetMember) -> Roster {
        founder.standing = Standing { state: ClusterState::Open, ..Standing::default() };
        let policy = Policy { version: 0, alone_after_ms: Some(ALONE_AFTER_MS), take_over_after_ms: None };
        Roster { id, region, members: [(0, founder)].into(), policy, primary: Primacy::default() }
    }

    /// Adds a cluster that has yet to join, and returns its number.
    ///
    /// # Errors
    /// If the name is taken, its cell is complete, or no number is left.
    pub fn invite(&mut self, mut member: FleetMember) -> Result<ClusterNumber, String> {
        if self.number_of(&member.name).is_some() {
            return Err(format!("the fleet already has a cluster named {}", member.name));
        }
        let cell = member.cell;
        let mates = Vec::from_iter(self.in_cell(member.cell));
        let is_beside = |it: &&(_, &FleetMember)| it.1.names_cell() && it.1.datacenter == member.datacenter;
        if !(Cell::FIRST..=Cell::LAST).contains(&cell) {
            return Err(format!("a fleet has at most {} cells", Cell::LAST));
        } else if mates.len() >= CLUSTERS_MAX {
            return Err(format!(
                "a cell has at most {CLUSTERS_MAX} clusters; remove one of cell {cell} first, or name another with --cell"
            ));
        } else if let Some((_, FleetMember { name, datacenter, .. })) = mates.iter().find(is_beside) {
            return Err(format!(
                "cell {cell} already has {name} in the datacenter {datacenter}, and its copies must lie in different \
                 ones; check --cell, and `datacenter` in the configuration files of {}",
                member.name
            ));
        }
        let number = self.members.last_key_value().map_or(Some(0), |(last, _)| last.checked_add(1));
        let number = number.ok_or("the fleet has used all 256 cluster numbers")?;
        member.standing = Standing::default();
        member.is_removed = false;
        self.members.insert(number, member);
        Ok(number)
    }

    /// Returns the clusters that were not removed.
    pub fn present(&self) -> impl Iterator<Item = (ClusterNumber, &FleetMember)> {
        self.members.iter().filter(|(_, it)| !it.is_removed).map(|(number, it)| (*number, it))
    }

    /// Returns those of them that are in `cell`.
    pub fn in_cell(&self, cell: Cell) -> impl Iterator<Item = (ClusterNumber, &FleetMember)> {
        self.present().filter(move |(_, it)| it.cell == cell)
    }

    /// True if a cluster is in another cell than the first.
    pub fn has_cells(&self) -> bool {
        self.present().any(|(_, it)| !it.cell.is_first())
    }

    /// Returns a cluster's cell; the first for an unknown cluster.
    pub fn cell_of(&self, number: ClusterNumber) -> Cell {
        self.members.get(&number).map(|member| member.cell).unwrap_or_default()
    }

    /// Returns a cluster's datacenter. In a fleet of one cell, its name stands for that.
    pub fn datacenter_of(&self, number: ClusterNumber) -> &str {
        let named = self.members.get(&number).map(|it| &*it.datacenter).filter(|it| !it.is_empty());
        named.unwrap_or_else(|| self.name_of(number))
    }

    /// Returns the lowest feature level that can express it.
    pub fn required_level(&self) -> u8 {
        let names_cell = self.members.values().any(FleetMember::names_cell);
        if names_cell { feature_level::CELLS } else { feature_level::FLEET }
    }

    /// Finds a cluster that was not removed.
    pub fn number_of(&self, name: &str) -> Option<ClusterNumber> {
        self.present().find(|(_, member)| member.name == name).map(|(number, _)| number)
    }

    /// Returns a cluster's name, also after its removal.
    pub fn name_of(&self, number: ClusterNumber) -> &str {
        self.members.get(&number).map_or("unknown", |member| &member.name)
    }

    /// Returns a cluster's standing; the lowest one for an unknown cluster.
    pub fn standing(&self, number: ClusterNumber) -> Standing {
        self.members.get(&number).map(|member| member.standing).unwrap_or_default()
    }

    /// Changes a cluster's state. Only that cluster may commit this.
    pub fn set_state(&mut self, number: ClusterNumber, state: ClusterState) {
        if let Some(FleetMember { standing, .. }) = self.members.get_mut(&number) {
            standing.turn += 1;
            standing.state = state;
        }
    }

    /// Closes the epochs of `home` up to `epoch`, as its keepers do. `heir` overrides the ring.
    pub fn close(&mut self, home: ClusterNumber, epoch: u32, heir: Option<ClusterNumber>) {
        let heir = heir.or_else(|| self.next_in_ring(home));
        let closed = Standing { epoch: epoch.saturating_add(1), turn: 0, state: ClusterState::Lost, heir };
        if let Some(FleetMember { standing, .. }) = self.members.get_mut(&home) {
            *standing = closed.max(*standing);
        }
    }

    /// Returns the cluster that adopts the stranded rows of `home`.
    pub fn heir_of(&self, home: ClusterNumber) -> Option<ClusterNumber> {
        let can_inherit = |heir: &ClusterNumber| self.members.get(heir).is_some_and(FleetMember::can_inherit);
        let heir = self.standing(home).heir.filter(can_inherit).or_else(|| self.next_in_ring(home));
        heir.or(Some(home).filter(can_inherit))
    }

    /// Returns the next cluster of the cell after `home` that can inherit, and prefers one that takes mail.
    fn next_in_ring(&self, home: ClusterNumber) -> Option<ClusterNumber> {
        let others =
            self.in_cell(self.cell_of(home)).filter(|(number, it)| *number != home && it.can_inherit());
        let rank = |(number, member): &(ClusterNumber, &FleetMember)| {
            let state = member.standing.state;
            (state != ClusterState::Open, state != ClusterState::Joined, number.wrapping_sub(home))
        };
        others.min_by_key(rank).map(|(number, _)| number)
    }

    /// Takes in all that `other` knows more. Another fleet's roster changes nothing.
    pub fn merge(&mut self, other: &Roster) {
        if other.id != self.id {
            return;
        }
        self.policy = self.policy.max(other.policy);
        self.primary = self.primary.max(other.primary);
        for (number, theirs) in &other.members {
            let ours = match self.members.entry(*number) {
                Entry::Vacant(free) => free.insert(theirs.clone()),
                Entry::Occupied(taken) => taken.into_mut(),
            };
            if (&ours.name, &ours.cluster_id) != (&theirs.name, &theirs.cluster_id) {
                // Two invitations got one number. The cluster that has joined keeps it.
                if ours.standing.turn == 0 && theirs.standing > ours.standing {
                    *ours = theirs.clone();
                }
                continue;
            }
            ours.standing = ours.standing.max(theirs.standing);
            ours.is_removed |= theirs.is_removed;
            if theirs.datacenter > ours.datacenter {
                ours.datacenter.clone_from(&theirs.datacenter);
            }
            if theirs.contact > ours.contact {
                ours.contact = theirs.contact.clone();
            }
        }
    }
}

#[cfg(any(test, feature = "sim"))]
impl Roster {
    /// Returns a fleet of open clusters with these names. `la2` is in cell 2 of the datacenter `la`.
    pub fn example(names: &[&str]) -> Roster {
        let member = |name: &str| {
            let datacenter = name.trim_end_matches(|it: char| it.is_ascii_digit());
            let (cell, datacenter) =
                name[datacenter.len()..].parse().map(|it| (it, datacenter)).unwrap_or_default();
            FleetMember { name: name.into(), cell, datacenter: datacenter.into(), ..FleetMember::default() }
        };
        let mut roster = Roster::found(7, "us".into(), member(names[0]));
        for name in &names[1..] {
            let number = roster.invite(member(name)).expect("the names differ");
            roster.set_state(number, ClusterState::Open);
        }
        roster
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Roster {
        Roster::example(&["la", "lv", "ny"])
    }

    #[test]
    fn the_heir_is_the_next_that_lives_and_stays_named() {
        let mut roster = three();
        assert_eq!([0, 1, 2].map(|home| roster.heir_of(home)), [1, 2, 0].map(Some));
        roster.close(0, 0, None);
        roster.set_state(1, ClusterState::Drained);
        assert_eq!(roster.heir_of(0), Some(1), "it alone knows what it has adopted");
        roster.close(1, 0, None);
        assert_eq!([0, 1, 2].map(|home| roster.heir_of(home)), [Some(2); 3]);
    }

    #[test]
    fn no_heir_is_in_another_cell() {
        let mut roster = Roster::example(&["la", "la2", "lv", "lv2", "ny3"]);
        assert_eq!([0, 1, 2, 3, 4].map(|home| roster.heir_of(home)), [2, 3, 0, 1, 4].map(Some));
        [1, 3].into_iter().for_each(|home| roster.close(home, 0, None));
        assert_eq!([roster.heir_of(1), roster.heir_of(3)], [None, None]);
    }

    #[test]
    fn a_cell_has_one_cluster_in_each_datacenter() {
        let mut roster = Roster::example(&["la", "lv", "ny", "la2"]);
        let mut invite = |name: &str, cell, datacenter: &str| {
            let name = name.into();
            let datacenter = datacenter.into();
            roster.invite(FleetMember { name, cell: Cell(cell), datacenter, ..FleetMember::default() })
        };
        assert!(invite("x", 2, "la").unwrap_err().contains("already has la2 in the datacenter la"));
        assert!(invite("x", 17, "la").unwrap_err().contains("at most 16 cells"));
        assert_eq!([invite("x", 2, "lv"), invite("y", 16, "lv")], [Ok(4), Ok(5)]);
    }

    #[test]
    fn merges_agree_in_any_order() {
        let changes: [fn(&mut Roster); 5] = [
            |it| it.close(0, 0, None),
            |it| it.close(0, 0, Some(2)),
            |it| it.set_state(0, ClusterState::Draining),
            |it| it.members.get_mut(&1).unwrap().contact.version = 3,
            |it| it.members.get_mut(&2).unwrap().is_removed = true,
        ];
        let views = changes.map(|change| {
            let mut view = three();
            change(&mut view);
            view
        });
        let merged = |first: usize, step: usize| {
            let mut roster = three();
            (0..5).for_each(|n| roster.merge(&views[(first + n * step) % 5]));
            roster
        };
        assert!((0..5).all(|first| (1..5).all(|step| merged(first, step) == merged(0, 1))));
        assert_eq!(merged(0, 1).standing(0).state, ClusterState::Lost);
    }

    #[test]
    fn a_number_is_never_used_again() {
        let mut roster = three();
        let ny = FleetMember { name: "ny".into(), ..FleetMember::default() };
        assert!(roster.invite(ny.clone()).unwrap_err().contains("already has"));
        assert!(roster.invite(FleetMember::default()).unwrap_err().contains("at most 3"));
        roster.members.get_mut(&2).unwrap().is_removed = true;
        assert_eq!(roster.invite(ny), Ok(3));
    }
}
