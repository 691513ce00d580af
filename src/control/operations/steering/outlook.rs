//! Pure. The fleet as its leaders' recent notes show it: the decider, health and faults.
//!
//! These are the faults that `fleet status` shows, with their remedies:
//!
//! * `is flapping`: it failed twice without a healthy minute; find the cause, or drain it.
//! * `is ready, but fails the probes`: check the firewall and NAT before the named addresses.
//! * `is under high load`: ask its `status`; if all are loaded, none is unlisted, so add capacity.
//! * A name server does not answer, or refuses updates: start it, or correct its ACL; it serves old
//!   addresses meanwhile.
//! * A name server's TSIG key or clock: give it the nodes' key, or correct its clock.
//! * `the clock of node N`: correct that clock.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use holdfast_core::queue::fleet::{Cell, ClusterNumber, ClusterState, FleetTable, Roster};
use holdfast_core::text::short_duration;
use serde::{Deserialize, Serialize};

use super::listing::{ClusterView, HIGH_PERCENT, Health, Listing, NodeView};
use super::note::{NodeFacts, Note, Probed};

/// Failed probes in a row, from each prober, that unlist an address.
const FAILURES_MAX: u32 = 2;
/// Error from which a clock is wrong. It exceeds the age of any fact in a recent note.
const CLOCK_ERROR_S: i64 = 30;

/// A cluster's part in steering, as `fleet status` shows it. Scripts depend on the keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SteeringLine {
    /// Its addresses that senders are given; absent if the asked node does not steer.
    pub listed: Option<BTreeSet<IpAddr>>,
    /// The highest load of its nodes.
    pub load_percent: Option<u8>,
    /// True if it failed twice without a healthy minute between.
    pub flapping: bool,
    /// The addresses of its ready nodes that fail the probes, with the reason.
    pub failing_addresses: BTreeMap<SocketAddr, String>,
    /// Its name server.
    pub name_server: Option<SocketAddr>,
    /// The reason why that server's last update failed.
    pub name_server_trouble: Option<String>,
    /// The seconds by which its wrong clocks are ahead, by node. A flattened map reads no numeric keys.
    pub wrong_clocks: BTreeMap<String, i64>,
    /// Its nodes that still serve an old key, because resolvers may not know the new one.
    pub changing_keys: BTreeSet<u64>,
    /// Its nodes without `[fleet] public`, which cannot be listed.
    pub unaddressed_nodes: BTreeSet<u64>,
}

impl SteeringLine {
    /// Words the faults of the cluster `name`.
    pub fn problems(&self, name: &str) -> Vec<String> {
        let flapping = self
            .flapping
            .then(|| format!("{name} is flapping, and stays unlisted until it is well for a minute"));
        let probes = self.failing_addresses.values().next().map(|why| {
            let addresses = Vec::from_iter(self.failing_addresses.keys().map(SocketAddr::to_string));
            format!("{name} is ready, but fails the probes at {}: {why}", addresses.join(", "))
        });
        let load = self.load_percent.filter(|load| *load > HIGH_PERCENT);
        let load = load.map(|load| format!("{name} is under high load: {load} % of a node's limit"));
        let server = self.name_server.zip(self.name_server_trouble.as_ref());
        let server = server.map(|(address, why)| format!("the name server of {name} at {address} {why}"));
        let clocks = self.wrong_clocks.iter().map(|(id, ahead_s)| {
            let error = short_duration(ahead_s.unsigned_abs());
            let way = if *ahead_s > 0 { "ahead" } else { "behind" };
            format!("the clock of node {id} of {name} is {error} {way}")
        });
        [flapping, probes, load, server].into_iter().flatten().chain(clocks).collect()
    }

    /// Words what is under way in the cluster `name`, which is no fault.
    pub fn notes(&self, name: &str, is_open: bool) -> Vec<String> {
        let is_waiting = is_open && self.listed.as_ref().is_some_and(BTreeSet::is_empty);
        let waiting = (is_waiting && self.problems(name).is_empty()).then(|| match self.load_percent {
            Some(_) => format!(
                "{name} is not listed yet; it must pass a probe, and after a fault be well for a minute"
            ),
            None => {
                format!("{name} is not listed, because its leader has neither [fleet] probe nor [fleet.dns]")
            }
        });
        let keys = self.changing_keys.iter().map(|id| {
            format!(
                "node {id} of {name} serves its old key until resolvers have the TLSA record of the new one"
            )
        });
        let unaddressed = self
            .unaddressed_nodes
            .iter()
            .map(|id| format!("node {id} of {name} has no [fleet] public, and is never listed"));
        waiting.into_iter().chain(keys).chain(unaddressed).collect()
    }
}

/// A leader's note, and the reader's clock when it was heard.
#[derive(Clone, Debug)]
pub(super) struct HeardNote {
    pub(super) note: Note,
    pub(super) at_unix_s: u64,
}

/// The clusters' cells, and those that share the reader's datacenter.
#[derive(Clone, Debug, Default)]
pub(super) struct Sites {
    cells: BTreeMap<ClusterNumber, Cell>,
    near: BTreeSet<ClusterNumber>,
}

impl Sites {
    pub(super) fn of(FleetTable { own, roster, .. }: &FleetTable) -> Sites {
        Sites::seen_by(*own, roster)
    }

    fn seen_by(reader: ClusterNumber, roster: &Roster) -> Sites {
        let cells = BTreeMap::from_iter(roster.present().map(|(number, it)| (number, it.cell)));
        let near =
            cells.keys().copied().filter(|it| roster.datacenter_of(*it) == roster.datacenter_of(reader));
        Sites { near: near.collect(), cells }
    }
}

/// The recent notes, by cluster, and where those clusters are.
#[derive(Clone, Debug, Default)]
pub(super) struct Outlook(pub(super) BTreeMap<ClusterNumber, HeardNote>, pub(super) Sites);

impl Outlook {
    /// True if the reader hears no other datacenter.
    pub(super) fn is_isolated(&self) -> bool {
        self.0.keys().all(|number| self.1.near.contains(number))
    }

    fn notes(&self) -> impl Iterator<Item = (ClusterNumber, &Note)> {
        self.0.iter().map(|(number, heard)| (*number, &heard.note))
    }

    /// Returns the lowest cluster that can decide, and is heard here or by one that is.
    pub(super) fn decider(&self) -> Option<ClusterNumber> {
        let heard = self.notes().map(|(number, note)| (number, note.can_decide));
        let relayed = self.notes().flat_map(|(_, note)| note.hears.clone());
        let all = heard.chain(relayed.filter(|(number, _)| !self.0.contains_key(number)));
        all.filter(|(_, can_decide)| *can_decide).map(|(number, _)| number).min()
    }

    /// True if probes by `prober` count for `target`, which must be in its cell. Its own say little
    /// of the way in, so they count last.
    pub(super) fn counts(&self, prober: ClusterNumber, target: ClusterNumber) -> bool {
        let is_in_cell = |number: &ClusterNumber| self.1.cells.get(number) == self.1.cells.get(&target);
        is_in_cell(&prober) && (prober != target || self.0.keys().all(|it| *it == target || !is_in_cell(it)))
    }

    fn probes(&self, target: ClusterNumber, address: SocketAddr) -> impl Iterator<Item = Option<&Probed>> {
        let probers = self.notes().filter(move |(prober, _)| self.counts(*prober, target));
        probers.map(move |(_, note)| note.probes.get(&address))
    }

    /// Returns the reason if `address` fails the probes of every prober.
    fn why_failing(&self, target: ClusterNumber, address: SocketAddr) -> Option<String> {
        let failed = self.probes(target, address).map(|it| it.filter(|it| it.failures >= FAILURES_MAX));
        Some(failed.collect::<Option<Vec<_>>>()?.first()?.why.clone())
    }

    /// Judges a ready node. One working address is enough, because probers may lack the other family.
    fn health_by_probes(&self, target: ClusterNumber, addresses: &[SocketAddr]) -> Health {
        let has_passed =
            |address: &SocketAddr| self.probes(target, *address).flatten().any(|it| it.failures == 0);
        match addresses {
            _ if addresses.iter().any(has_passed) => Health::Well,
            [_, ..] if addresses.iter().all(|it| self.why_failing(target, *it).is_some()) => Health::Down,
            _ => Health::Unproven,
        }
    }

    fn nodes(&self) -> impl Iterator<Item = (ClusterNumber, &NodeFacts)> {
        self.notes().flat_map(|(number, note)| note.nodes.values().flatten().map(move |it| (number, it)))
    }

    /// True if each node at `address` defers some mail, which a probe does not show. An unheard
    /// address counts as all known nodes do; a cluster that hears it can vouch for it.
    pub(super) fn defers_mail(&self, address: SocketAddr) -> bool {
        let all = |is_meant: &dyn Fn(&NodeFacts) -> bool| {
            self.nodes().filter(|(_, it)| is_meant(it)).map(|(_, it)| it.defers_mail).reduce(|a, b| a && b)
        };
        all(&|it| it.identity.addresses.contains(&address)).or_else(|| all(&|_| true)).unwrap_or(false)
    }

    /// Returns the facts of each cluster. One that only another hears is judged by its probes, and so
    /// are all if the reader hears no other datacenter.
    pub(super) fn views(&self, roster: &Roster, listing: &Listing) -> BTreeMap<ClusterNumber, ClusterView> {
        let is_whole = |(number, it): (ClusterNumber, &NodeFacts)| {
            !it.is_impaired
                && it.why_not.is_none()
                && self.health_by_probes(number, &it.identity.addresses) == Health::Well
        };
        // If no node is whole, the impaired ones still take the other mail.
        let has_whole_node = self.nodes().any(is_whole);
        let view = |number: ClusterNumber, state: ClusterState| {
            let silent = |health| NodeView { health, load_percent: 0, identity: None };
            let reported = |facts: &NodeFacts| NodeView {
                health: match facts.why_not {
                    Some(_) => Health::Unready,
                    None if facts.is_impaired && has_whole_node => Health::Unready,
                    None => self.health_by_probes(number, &facts.identity.addresses),
                },
                load_percent: facts.load_percent,
                identity: Some(facts.identity.clone()),
            };
            let is_relayed = self.notes().any(|(_, note)| note.hears.contains_key(&number));
            let note = self.0.get(&number).map(|heard| &heard.note);
            let known = listing.clusters.get(&number).into_iter().flat_map(|it| &it.nodes);
            let nodes = match note {
                Some(note) => {
                    let node =
                        |facts: &Option<NodeFacts>| facts.as_ref().map_or(silent(Health::Unready), reported);
                    note.nodes.iter().map(|(id, facts)| (*id, node(facts))).collect()
                }
                None if is_relayed
                    || self.is_isolated()
                        && !self.1.near.contains(&number)
                        && state == ClusterState::Open =>
                {
                    known
                        .map(|(id, it)| (*id, silent(self.health_by_probes(number, &it.identity.addresses))))
                        .collect()
                }
                None => known.map(|(id, _)| (*id, silent(Health::Down))).collect(),
            };
            let is_closed = !matches!(state, ClusterState::Open | ClusterState::Lost);
            let server = note.and_then(|it| Some(it.server.as_ref()?.address));
            let datacenter = roster.datacenter_of(number).into();
            ClusterView { is_closed, nodes, server, datacenter }
        };
        roster.present().map(|(number, member)| (number, view(number, member.standing.state))).collect()
    }

    /// Returns the keys that all reporting name servers have.
    pub(super) fn published_keys(&self) -> BTreeSet<String> {
        let servers = self.notes().filter_map(|(_, note)| note.server.as_ref());
        servers.map(|server| server.keys.clone()).reduce(|a, b| &a & &b).unwrap_or_default()
    }

    /// Returns the seconds by which each node's clock is ahead of the reader's.
    fn clocks(&self) -> impl Iterator<Item = (ClusterNumber, u64, i64)> {
        self.0.iter().flat_map(|(number, heard)| {
            let ahead_s = |facts: &NodeFacts| facts.unix_s as i64 - heard.at_unix_s as i64;
            heard
                .note
                .nodes
                .iter()
                .filter_map(move |(id, facts)| Some((*number, *id, ahead_s(facts.as_ref()?))))
        })
    }

    /// Returns the seconds to add to the reader's clock to get most nodes' time; 0 if it is right.
    pub(super) fn clock_correction_s(&self) -> i64 {
        let mut all = Vec::from_iter(self.clocks().map(|(.., ahead_s)| ahead_s));
        all.sort();
        // Of two middle values, the one nearer to the reader's clock counts.
        let middle =
            [all.len().saturating_sub(1) / 2, all.len() / 2].map(|at| all.get(at).copied().unwrap_or(0));
        middle.into_iter().min_by_key(|it| it.abs()).filter(|it| it.abs() > CLOCK_ERROR_S).unwrap_or(0)
    }

    /// Describes a cluster for `fleet status`.
    pub(super) fn line(&self, number: ClusterNumber, listing: &Listing) -> SteeringLine {
        let cluster = listing.clusters.get(&number);
        let note = self.0.get(&number).map(|it| &it.note);
        let nodes =
            || note.into_iter().flat_map(|it| &it.nodes).filter_map(|(id, it)| Some((*id, it.as_ref()?)));
        let ready = nodes().filter(|(_, facts)| facts.why_not.is_none());
        let addresses = ready.flat_map(|(_, facts)| facts.identity.addresses.iter().copied());
        let server = note.and_then(|it| it.server.as_ref());
        let correction_s = self.clock_correction_s();
        let clocks = self
            .clocks()
            .filter(|(of, ..)| *of == number)
            .map(|(_, id, ahead_s)| (id.to_string(), ahead_s - correction_s));
        SteeringLine {
            listed: Some(cluster.into_iter().flat_map(|it| it.listed()).map(|it| it.ip()).collect()),
            load_percent: nodes().map(|(_, facts)| facts.load_percent).max(),
            flapping: cluster.is_some_and(|it| it.is_flapping()),
            failing_addresses: addresses.filter_map(|it| Some((it, self.why_failing(number, it)?))).collect(),
            name_server: server.map(|it| it.address),
            name_server_trouble: server.and_then(|it| it.trouble.clone()),
            unaddressed_nodes: nodes()
                .filter(|(_, it)| it.identity.addresses.is_empty())
                .map(|(id, _)| id)
                .collect(),
            wrong_clocks: clocks.filter(|(_, ahead_s)| ahead_s.abs() > CLOCK_ERROR_S).collect(),
            changing_keys: nodes()
                .filter(|(_, it)| !it.identity.next_keys.is_empty())
                .map(|(id, _)| id)
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::listing::{Identity, Step};
    use super::*;

    fn address(cluster: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, cluster], 25))
    }

    /// Returns three well clusters of one node each.
    fn well() -> Outlook {
        let heard = |number: u8| {
            let identity = Identity { addresses: vec![address(number)], ..Identity::default() };
            let note = Note {
                nodes: [(1, Some(NodeFacts { identity, unix_s: 9000, ..NodeFacts::default() }))].into(),
                can_decide: true,
                hears: (0..3).filter(|other| *other != number).map(|other| (other, true)).collect(),
                probes: (0..3).map(|other| (address(other), Probed::default())).collect(),
                ..Note::default()
            };
            (number, HeardNote { note, at_unix_s: 9002 })
        };
        Outlook((0..3).map(heard).collect(), Sites::seen_by(2, &Roster::example(&["la", "lv", "ny"])))
    }

    fn note(outlook: &mut Outlook, number: u8) -> &mut Note {
        &mut outlook.0.get_mut(&number).unwrap().note
    }

    fn health_of_first(outlook: &Outlook) -> Health {
        let roster = Roster::example(&["la", "lv", "ny"]);
        let mut listing = Listing::default();
        let clusters = &well().views(&roster, &listing);
        let published_keys = &BTreeSet::new();
        listing.step(&Step { elapsed_ms: 1000, witnesses: 3, clusters, published_keys, key_lead_ms: 0 });
        outlook.views(&roster, &listing)[&0].nodes[&1].health
    }

    #[test]
    fn a_cut_link_changes_neither_the_decider_nor_a_listing() {
        let mut outlook = well();
        outlook.0.remove(&0);
        note(&mut outlook, 1).hears.remove(&0);
        note(&mut outlook, 1).probes.insert(address(0), Probed { failures: 9, why: String::new() });
        assert_eq!((outlook.decider(), health_of_first(&outlook)), (Some(0), Health::Well));
        note(&mut outlook, 2).hears.remove(&0);
        assert_eq!((outlook.decider(), health_of_first(&outlook)), (Some(1), Health::Down));
    }

    #[test]
    fn a_cluster_that_hears_nobody_keeps_listing_what_passes_its_probes() {
        let mut outlook = well();
        outlook.0.retain(|number, _| *number == 2);
        note(&mut outlook, 2).hears.clear();
        assert_eq!(health_of_first(&outlook), Health::Well);
        note(&mut outlook, 2).probes.insert(address(0), Probed { failures: 2, why: String::new() });
        assert_eq!(health_of_first(&outlook), Health::Down);
    }

    #[test]
    fn a_node_without_scanners_is_unlisted_while_another_has_them() {
        let mut outlook = well();
        for (number, health) in [(0, Health::Unready), (1, Health::Unready), (2, Health::Well)] {
            assert!(!outlook.defers_mail(address(number)));
            let facts = note(&mut outlook, number).nodes.get_mut(&1).unwrap().as_mut().unwrap();
            facts.is_impaired = true;
            facts.defers_mail = true;
            assert_eq!((health_of_first(&outlook), outlook.defers_mail(address(number))), (health, true));
            assert_eq!(outlook.defers_mail(address(9)), number == 2, "an address behind a cut link");
        }
    }

    #[test]
    fn a_closed_port_needs_two_failures_from_each_other_cluster() {
        let mut outlook = well();
        for (prober, failures, health) in
            [(1, 2, Health::Well), (2, 1, Health::Unproven), (2, 2, Health::Down)]
        {
            note(&mut outlook, prober)
                .probes
                .insert(address(0), Probed { failures, why: "no answer".into() });
            assert_eq!(health_of_first(&outlook), health);
        }
        let problems = outlook.line(0, &Listing::default()).problems("la");
        assert_eq!(problems, ["la is ready, but fails the probes at 192.0.2.0:25: no answer"]);
    }

    #[test]
    fn a_wrong_clock_is_named_and_corrected_also_by_its_own_node() {
        let mut outlook = well();
        note(&mut outlook, 1).nodes.get_mut(&1).unwrap().as_mut().unwrap().unix_s += 3602;
        let problems = |outlook: &Outlook| {
            [0, 1].map(|it| outlook.line(it, &Listing::default()).problems("lv").concat())
        };
        assert_eq!(outlook.clock_correction_s(), 0);
        assert_eq!(problems(&outlook), ["", "the clock of node 1 of lv is 1h ahead"]);
        outlook.0.values_mut().for_each(|it| it.at_unix_s += 3598);
        assert_eq!(outlook.clock_correction_s(), -3600);
        assert_eq!(problems(&outlook)[0], "");
    }
}
