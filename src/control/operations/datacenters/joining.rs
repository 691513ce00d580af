//! Founding a fleet, and adding a cluster. The operator carries each step's result to the next.
//!
//! | step | at | leaves if the command dies |
//! | --- | --- | --- |
//! | [`Operations::candidacy`] | the new cluster | nothing |
//! | [`Operations::invite`] | the primary | an invited cluster, on which nothing depends |
//! | [`Operations::join_fleet`] | the new cluster | a keeper, which catches up by itself |
//!
//! A new cluster accepts no mail, and fails `status --check`, until `fleet open`. The addresses to
//! announce are its `[delivery] public_addresses`, or else those from which its nodes deliver.
//!
//! | `fleet add` refuses if | remedy |
//! | --- | --- |
//! | the new cluster has mail, routes, lists or customers | empty its data directories |
//! | it names the `datacenter` of a member | choose another cell, correct the label, or `--force` |
//! | it declares another region | correct `[fleet] region` |
//! | a new node is down, or lacks `[fleet] listen` | start it, or set that and reload |
//! | it and the fleet cannot reach each other | check `[fleet] address` and both firewalls |
//! | its version has other features | install the fleet's version |
//! | a common setting differs, such as encryption or a scanner | correct it, or `--force` |
//! | a cluster of the fleet is silent | bring it back, or take it over |
//! | the fleet lists an earlier cluster of this name | remove that one |
//!
//! A fleet needs feature level 15, and a second cell 26. Over its lifetime a fleet can have 256
//! clusters, counting removed ones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use data_encoding::BASE64;
use futures_util::future::join_all;
use holdfast_base::cause::plain;
use holdfast_base::clock;
use holdfast_base::config::fleet::parse_name;
use holdfast_base::sync::lock;
use holdfast_cluster::net;
use holdfast_core::queue::command::Command;
use holdfast_core::queue::feature_level::{CELLS, FLEET};
use holdfast_core::queue::fleet::{
    Cell, ClusterNumber, ClusterState, Contact, FleetCommand, FleetMember, FleetTable, Roster,
};
use holdfast_core::queue::known_ids::RECENT_IDS_MS;
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::tagged::Tags;
use holdfast_tenancy::kind::Kind;
use serde::{Deserialize, Serialize};

use super::facts::ClusterFacts;
use super::upkeep::unknown;
use crate::operations::context::{Operations, restoring};
use crate::operations::error::OperationError::{self, Incomplete, Invalid, LevelTooLow, Refused};
use crate::operations::node_file_facts::{binding_for_new, drift_between_clusters};
use crate::operations::node_status::NodeStatus;

/// Silence after which a cluster of a new fleet is taken over without an operator.
const TAKE_OVER_AFTER_MS: u64 = 120_000;
/// Time for a connection to another cluster's link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// What an older version reports as its datacenter, and the default of `init`. Neither names a place.
const UNNAMED_DATACENTERS: [&str; 2] = ["", "dc1"];

/// Keeps two invitations from taking the same number.
static INVITING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// What a cluster says of itself to the fleet that is to add it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Candidate {
    /// The id that `init` gave it.
    pub cluster_id: String,
    /// The fleet's id, its number there and its name, if it has joined one.
    joined: Option<(u64, ClusterNumber, String)>,
    /// True if it has no mail, routes, lists or customers.
    is_empty: bool,
    /// The feature level and the tags in effect.
    allows: (u8, Tags),
    /// Its authorities, in Base64.
    authorities: Vec<String>,
    facts: ClusterFacts,
    /// The common settings of its nodes, each text once.
    #[serde(default)]
    settings: BTreeSet<String>,
}

/// A cluster's place in a fleet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Place {
    /// Its name.
    pub name: String,
    /// Its number.
    pub number: ClusterNumber,
    /// The fleet's region.
    pub region: String,
    /// True if it had this place before.
    pub unchanged: bool,
    /// The command by which an invited cluster joins, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<String>,
}

impl Place {
    fn of(roster: &Roster, number: ClusterNumber, unchanged: bool) -> Place {
        let name = roster.name_of(number).into();
        let region = roster.region.clone();
        Place { name, number, region, unchanged, invitation: None }
    }
}

/// Enters the `reported` datacenters. If two clusters report the same one, their names stay in use.
fn name_datacenters(roster: &mut Roster, reported: &BTreeMap<ClusterNumber, String>) {
    let are_distinct = BTreeSet::from_iter(reported.values()).len() == reported.len();
    for (number, member) in roster.members.iter_mut().filter(|(_, it)| it.datacenter.is_empty()) {
        member.datacenter = reported.get(number).filter(|_| are_distinct).cloned().unwrap_or_default();
    }
}

/// Fails if the first cell has another cluster than `name` in `datacenter`.
fn check_datacenter(
    roster: &Roster,
    reported: &BTreeMap<ClusterNumber, String>,
    name: &str,
    datacenter: &str,
) -> Result<(), OperationError> {
    let mut others = reported.iter().map(|(number, it)| (roster.name_of(*number), it));
    match others
        .find(|(other, it)| *other != name && *it == datacenter && !UNNAMED_DATACENTERS.contains(&datacenter))
    {
        Some((other, _)) => Err(Refused(format!(
            "{name} and {other} are both in the datacenter {datacenter}, so one fire would destroy a message and its \
             copy. For more capacity, say --cell 2; if only their configuration files are wrong, correct them or say --force"
        ))),
        None => Ok(()),
    }
}

impl Operations {
    /// Makes this cluster the primary of a new fleet.
    ///
    /// # Errors
    /// If it is in a fleet under another name, or a node is away, older or without a link.
    pub async fn found_fleet(&self, name: &str) -> Result<Place, OperationError> {
        parse_name(name).map_err(Invalid)?;
        if let Ok(table) = self.fleet_table() {
            let own = table.own_member();
            return if own.name == name && table.own == 0 && !own.is_removed {
                Ok(Place::of(&table.roster, 0, true))
            } else {
                Err(Refused(format!("this cluster is already in a fleet, as {}", own.name)))
            };
        }
        let facts = self.candidacy().await?.facts;
        let region = check_nodes(&facts, name, facts.region().map_or("", |region| region))?;
        let contact = self.contact(&facts, &Contact::default());
        let founder = FleetMember {
            name: name.into(),
            cluster_id: self.cluster_id.clone(),
            contact,
            ..FleetMember::default()
        };
        let id = u64::from(clock::random()) << 32 | u64::from(clock::random());
        let mut roster = Roster::found(id, region, founder);
        roster.policy.take_over_after_ms = Some(TAKE_OVER_AFTER_MS);
        self.fleet().join(0, roster.clone(), ClusterTime(0)).await.map_err(unknown)?;
        Ok(Place::of(&roster, 0, false))
    }

    /// Describes this cluster to a fleet.
    ///
    /// # Errors
    /// If it cannot be in a fleet now.
    pub async fn candidacy(&self) -> Result<Candidate, OperationError> {
        self.require_leader()?;
        let facts = self.cluster_facts().await;
        let others = NodeStatus::of_others(&self.cluster.report().await, self.cluster.id());
        let settings =
            others.into_iter().map(|it| it.settings).chain([self.facts.get().settings.clone()]).collect();
        let authorities = self.fleet().link().authorities().iter().map(|der| BASE64.encode(der)).collect();
        let queue = lock(&self.queue);
        if queue.level() < FLEET {
            return Err(LevelTooLow("fleets"));
        } else if queue.is_restoring() {
            return Err(restoring());
        }
        let has_no_settings = queue.may_restore(&Kind::Customer.key("")) && queue.mailbox_lists().is_empty();
        Ok(Candidate {
            cluster_id: self.cluster_id.clone(),
            joined: queue.fleet().map(|table| (table.roster.id, table.own, table.own_member().name.clone())),
            is_empty: has_no_settings && queue.own_count() == 0,
            allows: (queue.level(), queue.tags().clone()),
            authorities,
            facts,
            settings,
        })
    }

    /// Enters `candidate` in the roster and in `cell`, and returns its invitation unless it has joined already.
    ///
    /// # Errors
    /// If this is not the primary, the candidate does not fit or cannot be reached, or a cluster is away.
    pub async fn invite(
        &self,
        (name, cell): (&str, Cell),
        candidate: &Candidate,
        dry_run: bool,
        force: bool,
    ) -> Result<Place, OperationError> {
        parse_name(name).map_err(Invalid)?;
        self.require_leader()?;
        let _only = INVITING.lock().await;
        let table = self.fleet_table()?;
        let earlier = earlier_place(&table.roster, name, candidate).map_err(Refused)?;
        if let Some(other) =
            table.roster.number_of(name).map(|it| table.roster.cell_of(it)).filter(|it| *it != cell)
        {
            return Err(Refused(format!(
                "{name} belongs to cell {other}: say --cell {other}, or remove it first"
            )));
        } else if let Some(number) = earlier {
            return Ok(Place::of(&table.roster, number, true));
        }
        self.check_candidate(&table, (name, cell), candidate)?;
        let datacenters = self.reported_datacenters(&table.roster).await;
        if cell.is_first() && !force {
            check_datacenter(&table.roster, &datacenters, name, &candidate.facts.datacenter)?;
        }
        self.check_drift(&table.own_member().name, name, candidate, force)?;
        let authorities = candidate.authorities.iter().map(|text| BASE64.decode(text.as_bytes()));
        let authorities =
            authorities.collect::<Result<_, _>>().map_err(|_| Invalid("no authority".into()))?;
        let mut contact =
            Contact { version: 0, authorities, nodes: candidate.facts.addresses.iter().cloned().collect() };
        let mut roster = table.roster.clone();
        let has_cells = roster.has_cells() || !cell.is_first();
        if has_cells {
            name_datacenters(&mut roster, &datacenters);
        }
        let new = FleetMember {
            name: name.into(),
            cluster_id: candidate.cluster_id.clone(),
            cell,
            datacenter: if has_cells { candidate.facts.datacenter.clone() } else { String::new() },
            ..FleetMember::default()
        };
        let number = roster.number_of(name).map_or_else(|| roster.invite(new), Ok).map_err(Refused)?;
        check_reach(name, &contact.nodes).await?;
        if dry_run {
            return Ok(Place::of(&roster, number, false));
        }
        if let Some(member) = roster.members.get_mut(&number) {
            contact.version = member.contact.version + 1;
            member.contact = contact.clone();
        }
        self.change_roster(&|own| own.merge(&roster)).await?;
        let link = self.fleet().link();
        let probes = Vec::from_iter(contact.nodes.keys().map(|node| link.probe(number, *node)));
        if let Some(why) = join_all(probes).await.into_iter().find_map(Result::err) {
            return Err(Incomplete(format!(
                "{name} is invited, but its link fails: {why}. Check [fleet] address, then run this again"
            )));
        }
        let has_it = |roster: &Roster| roster.members.get(&number).is_some_and(|it| it.contact == contact);
        if let Some(other) = self.spread(&has_it).await.first() {
            return Err(Incomplete(format!(
                "{name} is invited, but {other} has not heard of it; run this again"
            )));
        }
        let roster = self.fleet_table()?.roster;
        let place = Place::of(&roster, number, false);
        let not_before = ClusterTime(lock(&self.queue).now().0 + RECENT_IDS_MS);
        let join = Command::Fleet { change: FleetCommand::Join { own: number, roster, not_before } };
        Ok(Place { invitation: Some(BASE64.encode(&join.encode())), ..place })
    }

    /// Returns the datacenters in the node files of the first cell's clusters.
    async fn reported_datacenters(&self, roster: &Roster) -> BTreeMap<ClusterNumber, String> {
        let own = self.cluster_facts().await;
        let heard = self.fleet().heard();
        let of = |(number, member): (ClusterNumber, &FleetMember)| match heard.get(&number) {
            _ if member.cluster_id == self.cluster_id => Some((number, own.datacenter.clone())),
            heard => Some((number, ClusterFacts::in_notes(&heard?.report.notes)?.datacenter)),
        };
        roster.in_cell(Cell::FIRST).filter_map(of).collect()
    }

    /// Compares each node of the candidate with this one, before any mail is copied to it.
    fn check_drift(
        &self,
        own: &str,
        name: &str,
        candidate: &Candidate,
        force: bool,
    ) -> Result<(), OperationError> {
        let ours = (own.to_owned(), self.facts.get().settings.clone());
        let drift =
            |theirs: &String| drift_between_clusters(&[ours.clone(), (name.into(), binding_for_new(theirs))]);
        let differences = Vec::from_iter(BTreeSet::from_iter(candidate.settings.iter().flat_map(drift)));
        match (differences.is_empty(), force) {
            (true, _) => {}
            (false, true) => tracing::warn!("{name} is added by force, although {}", differences.join("; ")),
            (false, false) => {
                return Err(Refused(format!(
                    "{name} was not added and got no mail, because its settings differ from the fleet's:\n  {}\n\
                     Correct its files and restart its nodes, or say --force",
                    differences.join("\n  ")
                )));
            }
        }
        Ok(())
    }

    fn check_candidate(
        &self,
        table: &FleetTable,
        (name, cell): (&str, Cell),
        candidate: &Candidate,
    ) -> Result<(), OperationError> {
        let own = &table.own_member().name;
        if !table.is_primary() {
            return Err(Refused(format!("{own} is not the primary, which alone adds clusters")));
        } else if !candidate.is_empty {
            return Err(not_empty(name));
        }
        check_nodes(&candidate.facts, name, &table.roster.region)?;
        let allows = {
            let queue = lock(&self.queue);
            (queue.level(), queue.tags().clone())
        };
        if !cell.is_first() && allows.0 < CELLS {
            return Err(LevelTooLow("cells"));
        } else if candidate.allows != allows {
            return Err(Refused(format!(
                "{name} and {own} differ in their features; run the same version on both"
            )));
        }
        let status = self.fleet_status()?;
        let mut needed = status.all_others(name).filter(|it| it.cell.is_first() || it.cell == cell);
        match needed.find(|other| other.state != "lost" && !other.is_working()) {
            Some(away) => Err(Refused(format!(
                "{}. A cluster is added only while all others answer; bring {1} back, or take it over",
                away.absence(),
                away.name
            ))),
            None => Ok(()),
        }
    }

    /// Makes this cluster a keeper of the fleet that has sent `invitation`.
    ///
    /// # Errors
    /// If the invitation is for another cluster, this one is not empty, or it cannot reach the others.
    pub async fn join_fleet(&self, invitation: &str) -> Result<Place, OperationError> {
        let command =
            BASE64.decode(invitation.as_bytes()).ok().and_then(|bytes| Command::decode(&bytes).ok());
        let Some(Command::Fleet { change: FleetCommand::Join { own, roster, not_before } }) = command else {
            return Err(Invalid("the invitation is unreadable; run the same version on all clusters".into()));
        };
        let name = roster.name_of(own);
        let candidate = self.candidacy().await?;
        if roster.members.get(&own).is_none_or(|member| member.cluster_id != self.cluster_id) {
            return Err(Invalid(format!("the invitation is not for cluster {}", self.cluster_id)));
        } else if earlier_place(&roster, name, &candidate).map_err(Refused)?.is_some() {
            return Ok(Place::of(&roster, own, true));
        } else if !candidate.is_empty {
            return Err(not_empty(name));
        }
        check_nodes(&candidate.facts, name, &roster.region)?;
        let needed = roster.present().filter(|(_, it)| it.cell.is_first() || it.cell == roster.cell_of(own));
        for (_, other) in needed.filter(|(_, it)| it.is_keeper() && it.standing.state != ClusterState::Lost) {
            // One node may be down for a repair.
            let results = reach(&other.contact.nodes).await;
            if 2 * results.len() >= other.contact.nodes.len() {
                return Err(Refused(format!("{name} {}", cannot_reach(&other.name, &results))));
            }
        }
        self.fleet().join(own, roster.clone(), not_before).await.map_err(unknown)?;
        Ok(Place::of(&roster, own, false))
    }
}

/// Returns the number of a candidate that has joined this fleet as `name`, or `None` if it may join.
fn earlier_place(
    roster: &Roster,
    name: &str,
    candidate: &Candidate,
) -> Result<Option<ClusterNumber>, String> {
    let anew = "Stop its nodes, empty their data directories and start them; then add it anew";
    if let Some((fleet, number, own_name)) = &candidate.joined {
        return match roster.members.get(number).filter(|_| *fleet == roster.id) {
            None => Err(format!("{name} belongs to another fleet")),
            Some(member) if member.is_removed => Err(format!(
                "{name} was removed from this fleet. First save any mail that its `fleet status` names. {anew}"
            )),
            Some(_) if own_name != name => {
                Err(format!("this cluster is in the fleet already, as {own_name}"))
            }
            Some(_) => Ok(Some(*number)),
        };
    }
    let is_same = |member: &FleetMember| member.cluster_id == candidate.cluster_id;
    match roster.present().find(|(_, member)| member.name == name || is_same(member)) {
        None => Ok(None),
        Some((_, it)) if it.standing.state == ClusterState::Invited && it.name == name && is_same(it) => {
            Ok(None)
        }
        Some((_, FleetMember { name, standing, .. })) => {
            let take_over = match standing.state {
                ClusterState::Invited | ClusterState::Drained | ClusterState::Lost => String::new(),
                _ => format!("`holdfast fleet take-over {name}` and "),
            };
            Err(format!(
                "the fleet still lists an earlier cluster as {name}. If that is gone for good, run \
                 {take_over}`holdfast fleet remove {name}` first"
            ))
        }
    }
}

fn not_empty(name: &str) -> OperationError {
    Refused(format!(
        "{name} has mail, routes, lists or customers of its own; only an empty cluster can be added"
    ))
}

/// Checks that all nodes answer, listen and declare `region`, and returns that.
fn check_nodes(facts: &ClusterFacts, name: &str, region: &str) -> Result<String, OperationError> {
    if let Some(id) = facts.unreachable.first() {
        return Err(Refused(format!(
            "node {id} of {name} does not answer; start it, or remove it from its cluster"
        )));
    } else if facts.region().is_none() {
        return Err(Refused(format!("the nodes of {name} differ in [fleet] region; make them equal")));
    }
    facts.faults(name, region).into_iter().next().map_or(Ok(region.into()), |fault| Err(Refused(fault)))
}

async fn check_reach(name: &str, nodes: &BTreeMap<u64, String>) -> Result<(), OperationError> {
    let failures = reach(nodes).await;
    if failures.is_empty() {
        Ok(())
    } else {
        Err(Refused(format!("the primary {}", cannot_reach(name, &failures))))
    }
}

/// Connects to each node's link, and lists the failures.
async fn reach(nodes: &BTreeMap<u64, String>) -> Vec<String> {
    let attempts = Vec::from_iter(nodes.iter().map(|(id, address)| failure_to_reach(*id, address)));
    join_all(attempts).await.into_iter().flatten().collect()
}

async fn failure_to_reach(id: u64, address: &str) -> Option<String> {
    let why = match tokio::time::timeout(CONNECT_TIMEOUT, net::connect(address)).await {
        Ok(connected) => plain(connected.err()?),
        Err(_) => "no answer".into(),
    };
    Some(format!("node {id} at {address}: {why}"))
}

fn cannot_reach(name: &str, failures: &[String]) -> String {
    format!("cannot reach {name}: {}. Check [fleet] address and the firewalls", failures.join("; "))
}
