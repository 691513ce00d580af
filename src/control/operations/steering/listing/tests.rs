//! Tests of the choice of addresses, second by second.

use super::*;

struct World {
    listing: Listing,
    clusters: BTreeMap<ClusterNumber, ClusterView>,
    is_server_working: bool,
}

fn node(cluster: u8, id: u64) -> NodeView {
    let addresses = vec![SocketAddr::from(([192, 0, cluster, id as u8], 25))];
    let identity = Identity { addresses, keys: [format!("{cluster}{id}")].into(), ..Identity::default() };
    NodeView { health: Health::Well, load_percent: 10, identity: Some(identity) }
}

impl World {
    fn new() -> World {
        let cluster = |number| ClusterView {
            nodes: (1..=3).map(|id| (id, node(number, id))).collect(),
            ..ClusterView::default()
        };
        let clusters = (0..3).map(|number| (number, cluster(number))).collect();
        let mut world = World { listing: Listing::default(), clusters, is_server_working: true };
        assert_eq!(world.run(1), [3, 3, 3]);
        world.run(130);
        world
    }

    /// Returns the number of listed addresses of each cluster after so many seconds.
    fn run(&mut self, seconds: u64) -> Vec<usize> {
        for _ in 0..seconds {
            let keys = if self.is_server_working { self.listing.keys() } else { BTreeSet::new() };
            let clusters = &self.clusters;
            let published_keys = &keys;
            self.listing.step(&Step {
                elapsed_ms: 1000,
                witnesses: 3,
                clusters,
                published_keys,
                key_lead_ms: 120_000,
            });
            assert!(!self.listing.addresses().is_empty());
        }
        self.listing.clusters.values().map(|it| it.listed().count()).collect()
    }

    fn cluster(&mut self, number: u8) -> &mut ClusterView {
        self.clusters.get_mut(&number).unwrap()
    }

    fn set(&mut self, number: u8, change: impl Fn(&mut NodeView)) {
        self.cluster(number).nodes.values_mut().for_each(change);
    }
}

#[test]
fn a_cluster_leaves_at_once_and_returns_by_the_minute() {
    let mut world = World::new();
    world.set(0, |it| it.health = Health::Down);
    assert_eq!(world.run(1), [0, 3, 3]);
    world.set(0, |it| it.health = Health::Well);
    assert_eq!([59, 1, 59, 1, 60].map(|seconds| world.run(seconds)[0]), [0, 1, 1, 2, 3]);
    assert!(!world.listing.clusters[&0].is_flapping());
}

#[test]
fn an_election_unlists_nobody_and_a_drain_costs_no_minute() {
    let mut world = World::new();
    world.set(1, |it| it.health = Health::Unready);
    assert_eq!(world.run(3), [3, 3, 3]);
    world.cluster(1).is_closed = true;
    assert_eq!(world.run(10), [3, 0, 3]);
    world.cluster(1).is_closed = false;
    assert_eq!(world.run(10), [3, 0, 3]);
    world.set(1, |it| it.health = Health::Unproven);
    assert_eq!(world.run(10), [3, 0, 3]);
    world.set(1, |it| it.health = Health::Well);
    assert_eq!(world.run(1), [3, 3, 3]);
    world.cluster(2).nodes.get_mut(&2).unwrap().health = Health::Unready;
    assert_eq!(world.run(4), [3, 3, 2]);
}

#[test]
fn a_flapping_cluster_leaves_once() {
    let mut world = World::new();
    for health in [Health::Down, Health::Well].repeat(10) {
        world.set(2, |it| it.health = health);
        (0..20).for_each(|_| assert_eq!(world.run(1), [3, 3, 0]));
    }
    assert!(world.listing.clusters[&2].is_flapping());
    assert_eq!(world.run(40), [3, 3, 1]);
    assert!(!world.listing.clusters[&2].is_flapping());
}

#[test]
fn load_moves_only_to_a_cluster_with_room() {
    let mut world = World::new();
    world.set(0, |it| it.load_percent = 70);
    assert_eq!(world.run(1), [2, 3, 3]);
    world.set(0, |it| it.load_percent = 90);
    assert_eq!([world.run(29), world.run(1)], [[2, 3, 3], [1, 3, 3]]);
    (1..3).for_each(|number| world.set(number, |it| it.load_percent = 90));
    assert_eq!(world.run(120), [3, 3, 3]);
}

#[test]
fn the_last_set_outlasts_a_failure_of_all_and_nobody_waits_after_it() {
    let mut world = World::new();
    world.set(0, |it| it.health = Health::Down);
    world.run(5);
    (1..3).for_each(|number| world.set(number, |it| it.health = Health::Down));
    assert_eq!(world.run(300), [0, 3, 3]);
    world.set(0, |it| it.health = Health::Well);
    assert_eq!(world.run(1), [3, 0, 0]);
    (1..3).for_each(|number| world.set(number, |it| it.health = Health::Well));
    assert_eq!(world.run(1), [3, 3, 3]);
}

#[test]
fn a_cluster_that_fails_right_after_a_return_of_all_needs_its_minute() {
    let mut world = World::new();
    for health in [Health::Down, Health::Well] {
        (0..3).for_each(|number| world.set(number, |it| it.health = health));
        assert_eq!(world.run(5), [3, 3, 3]);
    }
    for health in [Health::Down, Health::Well].repeat(3) {
        world.set(2, |it| it.health = health);
        (0..8).for_each(|_| assert_eq!(world.run(1), [3, 3, 0]));
    }
}

#[test]
fn a_cluster_has_at_most_four_addresses() {
    let mut world = World::new();
    world.set(0, |it| {
        let addresses = &mut it.identity.as_mut().unwrap().addresses;
        addresses.push(format!("[2001:db8::{}]:25", addresses[0].ip()).parse().unwrap());
    });
    assert_eq!(world.run(1), [4, 3, 3]);
}

#[test]
fn a_key_is_used_only_after_all_resolvers_can_have_it() {
    let mut world = World::new();
    world.cluster(0).nodes.remove(&3);
    world.cluster(0).nodes.insert(4, node(0, 4));
    world.is_server_working = false;
    assert_eq!(world.run(300), [2, 3, 3]);
    assert!(world.listing.keys().contains("04") && !world.listing.keys().contains("03"));
    world.is_server_working = true;
    assert_eq!([world.run(119), world.run(1)], [[2, 3, 3], [3, 3, 3]]);
    world.set(1, |it| it.identity = None);
    world.run(1);
    assert!(world.listing.keys().contains("11"), "a silent node's address may still be cached");
    world.set(2, |it| it.identity.as_mut().unwrap().keys.clear());
    world.run(1);
    assert!(world.listing.keys().is_empty());
}

#[test]
fn the_clusters_of_a_datacenter_share_its_addresses_by_load() {
    let mut world = World::new();
    for (number, datacenter) in (0..).zip(["la", "lv", "ny", "la", "lv"]) {
        let nodes = (1..=3).map(|id| (id, node(number, id))).collect();
        world
            .clusters
            .insert(number, ClusterView { nodes, datacenter: datacenter.into(), ..ClusterView::default() });
    }
    assert_eq!(world.run(130), [2, 2, 3, 2, 2]);
    for (load, expected) in [(70, [2, 2, 3, 1, 1]), (90, [2, 2, 3, 0, 0])] {
        [3, 4].into_iter().for_each(|number| world.set(number, |it| it.load_percent = load));
        assert_eq!(world.run(31), expected);
    }
    world.set(0, |it| it.health = Health::Down);
    assert_eq!(world.run(1), [0, 2, 3, 1, 0], "a loaded cluster is better than none");
    world.set(4, |it| it.health = Health::Unready);
    assert_eq!(world.run(65)[1], 3, "a full cell leaves its addresses to the other");
}
