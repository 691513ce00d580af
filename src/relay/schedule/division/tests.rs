//! Tests of clusters that divide one route's limits, over reports that come late or not at all.

use proptest::prelude::*;

use super::*;

const STEP_MS: u64 = 100;

#[derive(Default)]
struct Site {
    division: Division,
    demand: Demand,
    allowance: Allowance,
    claims: Claims,
    /// Each other cluster's last claims, with the time at which they were asked for.
    heard: BTreeMap<usize, (u64, Claims)>,
    is_cut_off: bool,
}

struct Fleet {
    key: DestinationId,
    sites: Vec<Site>,
    now_ms: u64,
}

impl Fleet {
    fn new(clusters: usize, connections: u32) -> Fleet {
        let key = format!("host:25/may/connections={connections}/per-hour=3600");
        let mut fleet = Fleet { key, sites: (0..clusters).map(|_| Site::default()).collect(), now_ms: 0 };
        fleet.go_on(1000, |_| ());
        fleet
    }

    /// Each pair has its own moment in the second for its report. Connections close one step late.
    fn go_on(&mut self, time_ms: u64, mut look: impl FnMut(&Fleet)) {
        for _ in 0..time_ms / STEP_MS {
            self.now_ms += STEP_MS;
            for own in 0..self.sites.len() {
                for other in (0..self.sites.len()).filter(|it| *it != own) {
                    let is_due =
                        (self.now_ms / STEP_MS + 3 * own as u64 + 7 * other as u64).is_multiple_of(10);
                    if is_due && !self.sites[own].is_cut_off && !self.sites[other].is_cut_off {
                        let report = (self.now_ms, self.sites[other].claims.clone());
                        self.sites[own].heard.insert(other, report);
                    }
                }
                self.step(own);
                look(self);
            }
        }
    }

    fn step(&mut self, own: usize) {
        let site = &mut self.sites[own];
        let now_ms = self.now_ms;
        let other = |(number, (at_ms, claims)): (&usize, &(u64, Claims))| Other {
            number: *number as u8,
            age_ms: now_ms - at_ms,
            claims: Some(claims.clone()),
        };
        let others = Vec::from_iter(site.heard.iter().map(other));
        site.demand.open = site.allowance.connections.min(site.demand.ready);
        let demands =
            Vec::from_iter((site.demand != Demand::default()).then(|| (self.key.clone(), site.demand)));
        let (allowances, claims) =
            site.division.step((own as u8, &others, true), demands, now_ms, now_ms / 10_000);
        site.allowance = allowances.get(&self.key).copied().unwrap_or_default();
        site.claims = claims.unwrap();
    }

    fn connections(&self) -> Vec<u32> {
        self.sites.iter().map(|it| it.allowance.connections).collect()
    }

    fn assert_within(&self, connections: u32) {
        let used: u32 = self.sites.iter().map(|it| it.allowance.connections.max(it.demand.open)).sum();
        assert!(used <= connections, "{used} connections at {} ms", self.now_ms);
        assert!(self.sites.iter().map(|it| it.allowance.per_hour).sum::<u32>() <= 3600);
    }
}

#[test]
fn a_limit_goes_to_the_clusters_that_have_mail() {
    let mut fleet = Fleet::new(6, 12);
    for (ready, expected) in [
        ([500, 0, 0, 0, 0, 0], [12, 0, 0, 0, 0, 0]),
        ([500, 0, 0, 0, 500, 0], [6, 0, 0, 0, 6, 0]),
        ([500, 1, 0, 0, 0, 0], [10, 2, 0, 0, 0, 0]),
        ([9; 6], [2; 6]),
    ] {
        fleet.sites.iter_mut().zip(ready).for_each(|(site, ready)| site.demand.ready = ready);
        fleet.go_on(6000, |it| it.assert_within(12));
        assert_eq!(fleet.connections(), expected);
    }
}

#[test]
fn a_cluster_that_is_cut_off_keeps_its_even_share_and_the_others_go_on() {
    let mut fleet = Fleet::new(3, 9);
    fleet.sites[0].demand.ready = 500;
    fleet.go_on(3000, |_| ());
    fleet.sites[2].is_cut_off = true;
    fleet.sites[2].demand.ready = 500;
    fleet.go_on(9000, |it| it.assert_within(9));
    assert_eq!(fleet.connections(), [6, 0, 3]);
}

#[test]
fn clusters_take_turns_with_a_single_connection() {
    let mut fleet = Fleet::new(3, 1);
    let mut served = [0; 3];
    fleet.sites.iter_mut().for_each(|site| site.demand.ready = 500);
    fleet.go_on(31_000, |it| {
        it.assert_within(1);
        served.iter_mut().zip(it.connections()).for_each(|(steps, has)| *steps += has);
    });
    assert!(served.iter().all(|steps| *steps > 150), "{served:?}");
}

proptest! {
    #[test]
    fn the_sum_never_exceeds_a_limit(
        limit in 1..20_u32,
        changes in prop::collection::vec((0..4_usize, prop_oneof![Just(0), 1..30_u32], 1..25_u64), 1..40),
    ) {
        let mut fleet = Fleet::new(4, limit);
        for (site, ready, steps) in changes {
            fleet.sites[site].demand.ready = ready;
            fleet.go_on(steps * STEP_MS, |it| it.assert_within(limit));
        }
    }
}
