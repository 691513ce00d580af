//! Plays random schedules of custody on three real queues, and checks the fleet's promises.
//!
//! A cluster is one queue, and the link delays, repeats and loses requests at will. Without nodes,
//! a thousand runs take seconds. `site` is a cluster, and `steps` is what it does. `returns` plays
//! every order of the events around a keeper's absence.

mod returns;
mod site;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use site::Site;
use steps::{Request, Sending};

use super::{ClusterNumber, ClusterState, FleetCommand, FleetMember, Roster};
use crate::queue::message::{ClusterTime, Message};
use crate::queue::pieces::ORPHAN_MS;
use crate::queue::{Command, MessageId};

/// A message and the number of a recipient.
type Owing = (MessageId, u16);

/// The one thing that destroys data in a run. A cluster stands alone only in runs without one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Disaster {
    None,
    Fire,
    Restore,
}

struct Fleet {
    random: u64,
    /// The living clusters.
    sites: BTreeMap<ClusterNumber, Site>,
    under_way: Vec<(ClusterNumber, Request)>,
    /// Messages whose clients wait for placement.
    sending: Vec<Sending>,
    /// Real time, and its beginning.
    now: Instant,
    began: Instant,
    accepted_at: BTreeMap<MessageId, (Instant, u16)>,
    acknowledged: BTreeSet<MessageId>,
    refused: BTreeSet<MessageId>,
    /// Recipients that have their mail, or whose sender has the DSN.
    served: BTreeSet<Owing>,
    /// Hand-offs, and those of them that may be repeated.
    handed_off: BTreeSet<Owing>,
    excused: BTreeSet<Owing>,
    /// The recipient that each DSN reports.
    notices: BTreeMap<MessageId, Owing>,
    /// The heir of each adoption, by message and count.
    heirs: BTreeMap<(MessageId, u32), ClusterNumber>,
    was_restored: bool,
    /// True if no hand-off may be repeated. Then an heir's witnesses always answer.
    is_strict: bool,
    /// The cluster that counts as burnt. It gets power again after its removal.
    lost: Option<Site>,
}

impl Fleet {
    #[expect(clippy::disallowed_methods, reason = "an origin for the run's own clock")]
    fn new(seed: u64) -> Fleet {
        let member = |name: &str| FleetMember { name: name.into(), ..FleetMember::default() };
        let roster = Roster::found(1, String::new(), member("la"));
        let now = Instant::now();
        let founder = Site::new(FleetCommand::Join { own: 0, roster, not_before: ClusterTime(5_000_000) });
        let (under_way, sending, accepted_at, acknowledged, refused) = Default::default();
        let (served, handed_off, excused, notices, heirs) = Default::default();
        let sites = [(0, founder)].into();
        #[rustfmt::skip]
        let mut fleet = Fleet {
            random: seed, sites, under_way, sending, now, began: now, accepted_at, acknowledged, refused,
            served, handed_off, excused, notices, heirs, was_restored: false, is_strict: false, lost: None,
        };
        ["lv", "ny"].into_iter().for_each(|name| fleet.add(0, name));
        fleet
    }

    /// Returns a number below `bound`. SplitMix64 (Steele et al., OOPSLA'14).
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    fn pick<T>(&mut self, mut all: Vec<T>) -> Option<T> {
        (!all.is_empty()).then(|| all.swap_remove(self.below(all.len())))
    }

    fn site(&mut self, number: ClusterNumber) -> &mut Site {
        self.sites.get_mut(&number).expect("it lives")
    }

    fn living(&self) -> Vec<ClusterNumber> {
        self.sites.keys().copied().collect()
    }

    /// Adds a cluster, whose time differs from the others'. All answer meanwhile.
    fn add(&mut self, at: ClusterNumber, name: &str) {
        let mut roster = self.sites[&at].fleet().roster.clone();
        let own = roster.invite(FleetMember { name: name.into(), ..FleetMember::default() }).unwrap();
        let not_before = ClusterTime(self.below(10_000_000) as u64);
        let mut site = Site::new(FleetCommand::Join { own, roster, not_before });
        let mut roster = site.fleet().roster.clone();
        roster.set_state(own, ClusterState::Open);
        site.change(FleetCommand::Merge(roster));
        self.sites.insert(own, site);
        self.living().into_iter().for_each(|other| self.gossip(own, other));
    }

    /// Allows a repetition of each hand-off that some cluster, or some request, has not heard of.
    fn excuse(&mut self) {
        let pending = |id, row: &Message| Vec::from_iter(row.unsettled().map(|n| (id, n)));
        let rows = self.sites.values().flat_map(Site::rows).flat_map(|row| pending(row.id, &row));
        let requests = self.under_way.iter().flat_map(|(_, request)| request.pending());
        let first_copies = self.sending.iter().flat_map(|it| [(it.id, 0), (it.id, 1)]);
        let pending = rows.chain(requests).chain(first_copies);
        self.excused.extend(pending.filter(|it| self.handed_off.contains(it)));
    }

    /// Lets real time pass. A cluster's time may fall behind, and never runs ahead.
    fn pass(&mut self, time: Duration) {
        self.now += time;
        for number in self.living() {
            let lost_ms = self.below(time.as_millis() as usize / 2) as u64;
            let now = ClusterTime(self.sites[&number].queue().now().0 + time.as_millis() as u64 - lost_ms);
            self.site(number).commit(Command::Tick { now }, 0);
            for row in self.sites[&number].rows() {
                let age = Duration::from_millis(now.0.saturating_sub(row.born().0));
                assert!(age <= self.now - self.accepted_at[&row.id].0, "{} would expire early", row.id);
            }
        }
    }

    fn step(&mut self, disaster: Disaster) {
        let a = self.pick(self.living()).unwrap();
        let b = self.pick(self.living()).unwrap();
        match self.below(200) {
            0..8 => self.accept(a),
            8..18 => self.place_or_withdraw(),
            18..42 => self.deliver_one(a),
            42..72 => {
                let id = self.pick(self.known_ids(a));
                id.into_iter().for_each(|id| self.tell(a, b, id));
            }
            72..122 if !self.under_way.is_empty() => {
                let index = self.below(self.under_way.len());
                match self.below(10) {
                    0 => drop(self.under_way.swap_remove(index)),
                    1 => self.arrive(self.under_way[index].clone()),
                    _ => {
                        let request = self.under_way.swap_remove(index);
                        self.arrive(request);
                    }
                }
            }
            122..132 => self.compare(a, b),
            132..152 => self.ask_for_lease(a, b),
            152..162 => self.gossip(a, b),
            162..176 => self.sweep(a),
            176..179 => self.hold_one(a),
            179..185 => self.site(a).checkpoint(a == b),
            185..187 => self.site(a).world.queue.set_takes_mail(a != b),
            187..191 if disaster == Disaster::None => drop(self.site(a).change(FleetCommand::Alone(a == b))),
            191..193 => self.pass(Duration::from_secs(4)),
            193..196 => self.close(a, b),
            196..200 => self.vouch(a, b),
            _ => {}
        }
    }

    fn strike(&mut self, disaster: Disaster) -> Option<ClusterNumber> {
        let victim = self.pick(self.living()).filter(|_| disaster != Disaster::None)?;
        self.sending.retain(|sending| sending.home != victim);
        // The victim's clients get no reply any more.
        self.under_way.iter_mut().for_each(|(_, request)| request.orphan(victim));
        if disaster == Disaster::Restore {
            let entries = self.below(self.sites[&victim].world.index as usize);
            let restored = self.sites[&victim].restored(entries);
            self.sites.insert(victim, restored);
            self.was_restored = true;
            self.living().into_iter().for_each(|other| self.gossip(other, victim));
            return None;
        }
        self.excuse();
        self.lost = self.sites.remove(&victim);
        Some(victim)
    }

    /// Takes every step but the faults, until nothing is left or nothing helps.
    fn heal(&mut self, mut burnt: Option<ClusterNumber>) {
        for _ in 0..12 {
            let all = self.living();
            for (a, b) in all.iter().flat_map(|a| all.iter().map(|b| (*a, *b))) {
                self.site(a).world.queue.set_takes_mail(true);
                self.site(a).change(FleetCommand::Alone(false));
                burnt.into_iter().for_each(|burnt| self.close(a, burnt));
                self.gossip(a, b);
                self.sweep(a);
                self.ask_for_lease(a, b);
                self.compare(a, b);
                self.known_ids(a).into_iter().for_each(|id| self.tell(a, b, id));
                (0..self.sending.len()).for_each(|_| self.place_or_withdraw());
                while let Some(request) = self.under_way.pop() {
                    self.arrive(request);
                }
                self.deliver_all(a);
            }
            let has_rows_of =
                |site: &Site, home| site.queue().holdings().shared.keys().any(|it| it.0 == home);
            if let Some(number) = burnt.take_if(|it| !self.sites.values().any(|site| has_rows_of(site, *it)))
            {
                let mut roster = self.sites[&all[0]].fleet().roster.clone();
                roster.members.get_mut(&number).unwrap().is_removed = true;
                self.site(all[0]).change(FleetCommand::Merge(roster));
                self.add(all[0], "anew");
            }
            if burnt.is_none() && self.sites.values().all(|site| site.rows().is_empty()) {
                break;
            }
        }
        self.pass(Duration::from_millis(3 * ORPHAN_MS));
    }

    /// Starts the lost cluster, which hears only that it was removed, and lets it deliver what it may.
    fn start_removed(&mut self) {
        let Some(mut site) = self.lost.take() else { return };
        let own = site.fleet().own;
        let mut roster = site.fleet().roster.clone();
        site.checkpoint(true);
        roster.members.get_mut(&own).unwrap().is_removed = true;
        site.change(FleetCommand::Merge(roster));
        self.sites.insert(own, site);
        self.deliver_all(own);
        self.sites.remove(&own);
    }
}

fn run(seed: u64) -> Fleet {
    let disaster = [Disaster::None, Disaster::Fire, Disaster::Restore][seed as usize % 3];
    let mut fleet = Fleet::new(seed);
    (0..fleet.below(300)).for_each(|_| fleet.step(disaster));
    let burnt = fleet.strike(disaster);
    (0..fleet.below(150)).for_each(|_| fleet.step(disaster));
    fleet.heal(burnt);
    fleet.start_removed();
    for (number, site) in &fleet.sites {
        assert_eq!(site.rows(), [], "cluster {number} keeps these for ever: {:?}", site.fleet());
        assert_eq!(site.world.bodies, BTreeSet::new(), "cluster {number} keeps bodies");
        site.queue().check();
    }
    for id in &fleet.acknowledged {
        assert!((0..fleet.accepted_at[id].1).all(|n| fleet.served.contains(&(*id, n))), "{id} is lost");
    }
    fleet
}

/// P1, P3, P4, P6 and P10 of a fleet. `HOLDFAST_SEEDS` sets the number of runs.
#[test]
fn p1_custody_keeps_its_promises_in_any_schedule() {
    let runs = std::env::var("HOLDFAST_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(1000);
    let mut acknowledged = 0;
    let mut adopted = 0;
    let mut notices = 0;
    let mut refused = 0;
    for seed in 0..runs {
        let fleet = std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("seed {seed} fails"));
        acknowledged += fleet.acknowledged.len();
        adopted += fleet.heirs.len();
        notices += fleet.notices.len();
        refused += fleet.refused.len();
    }
    println!(
        "{runs} runs: {acknowledged} acknowledged, {refused} refused, {adopted} adoptions, {notices} DSNs"
    );
    assert!([acknowledged, adopted, notices, refused].iter().all(|count| *count as u64 >= runs / 2));
}
