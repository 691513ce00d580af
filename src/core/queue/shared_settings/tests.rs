//! Tests that replicas reach the primary's settings, by the journal and by full copies.

use std::sync::Arc;

use holdfast_cluster::{LogIndex, StateMachine};

use super::change::SettingsChange;
use super::copy::SettingsCopy;
use super::position::{Place, Position};
use super::step::{FollowedChange, SettingsStep};
use crate::queue::answer::CommandResult;
use crate::queue::config_change::ConfigChange;
use crate::queue::fixture::{Checkpointed, World, read, records_entry, restore, write};
use crate::queue::fleet::{ClusterState, FleetCommand, Primacy, Roster};
use crate::queue::message::ClusterTime;
use crate::queue::record_change::{ListWrite, RecordChange};
use crate::queue::restore_step::RestoreStep;
use crate::queue::service_state::{StateItem, StatePart};
use crate::queue::tables::mailboxes::{ListChange, ListEdit, MailboxLookup};
use crate::queue::tables::pauses::RoutePause;
use crate::queue::tables::routes::RouteChange;
use crate::queue::tables::settings_journal::CHANGES_MAX;
use crate::queue::{Command, DomainSettings, Queue, feature_level};
use crate::smtp::address::Mailbox;

/// A cluster, with the rows of its checkpoints.
struct Site {
    world: World,
    rows: Checkpointed,
}

fn route(domain: &str, change: RouteChange) -> Command {
    Command::Route { domain: domain.into(), change, only_if: None }
}

fn to(port: u16) -> RouteChange {
    RouteChange::Set(DomainSettings { hosts: vec![("mx.example".into(), port)], ..DomainSettings::default() })
}

impl Site {
    fn new(own: u8) -> Site {
        let mut world = World::new();
        let rows = Checkpointed::default();
        world.queue.attach(Arc::new(rows.clone()));
        // Unequal log indexes show a version that has leaked from another cluster.
        world.index = u64::from(own) * 1000;
        let mut site = Site { world, rows };
        site.apply(Command::Level { level: feature_level::NEWEST });
        let mut roster = Roster::example(&["la", "lv", "ny"]);
        roster.set_state(own, ClusterState::Invited);
        site.apply(Command::Fleet { change: FleetCommand::Join { own, roster, not_before: ClusterTime(0) } });
        site
    }

    fn apply(&mut self, command: Command) -> CommandResult {
        self.world.apply(command, 0)
    }

    fn step(&mut self, step: SettingsStep) -> CommandResult {
        self.apply(Command::Settings { step })
    }

    fn head(&self) -> Option<Position> {
        self.world.queue.settings_journal().head()
    }

    fn settings(&self) -> SettingsCopy {
        let mut copy = SettingsCopy::default();
        self.world.queue.shared_settings().for_each(|item| copy.add(item));
        copy
    }

    /// Restarts from a checkpoint, which must hold what a snapshot holds.
    fn restart(&mut self) {
        let before = self.settings();
        let delta = self.world.queue.delta();
        self.rows.write(delta.rows, delta.gone);
        let mut restarted = Queue::default();
        restarted.attach(Arc::new(self.rows.clone()));
        restore(&mut restarted, &delta.tables);
        assert_eq!(restarted.settings_journal(), self.world.queue.settings_journal());
        assert_eq!(restarted.last_changes(), self.world.queue.last_changes());
        assert_eq!(read(restarted.snapshot().chunks).0.len(), self.rows.0.lock().unwrap().len());
        self.world.queue = restarted;
        assert_eq!(self.settings(), before);
    }

    /// Follows `source`. Returns false if that took a full copy; `check` then sees each state of it.
    fn catch_up(&mut self, source: &Site, check: &dyn Fn(&Queue)) -> bool {
        let journal = source.world.queue.settings_journal();
        let now = source.world.queue.now();
        if let Some(changes) = self.head().and_then(|head| journal.after(head, now, usize::MAX)) {
            for change in changes {
                assert_eq!(self.step(SettingsStep::Follow(change.clone())), CommandResult::Done);
                assert_eq!(self.step(SettingsStep::Follow(change)), CommandResult::Conflict);
            }
            return true;
        }
        let copy = self.world.index;
        self.step(SettingsStep::BeginCopy { copy, discarded: Vec::new() });
        for change in source.settings().changes_from(self.world.queue.shared_settings()) {
            assert_eq!(self.step(SettingsStep::Mend { copy, change }), CommandResult::Done);
            self.restart();
            check(&self.world.queue);
        }
        let head = source.head().unwrap();
        let ends = journal.history().ends().to_vec();
        assert_eq!(self.step(SettingsStep::FinishCopy { copy, head, ends }), CommandResult::Done);
        false
    }

    fn change_list(&mut self, domain: &str, change: ListChange) -> CommandResult {
        let only_if = self.world.queue.list_version(domain);
        self.apply(Command::Mailboxes { domain: domain.into(), change, only_if })
    }

    /// Makes change number `n`, of any kind. Some fail their conditions.
    fn change(&mut self, n: u16, roll: &mut dyn FnMut(u64) -> u64) {
        let [domain, other] = [roll(4), roll(4)].map(|at| format!("d{at}.example"));
        let [names, more] = [0, 1].map(|_| Vec::from_iter((0..roll(4)).map(|_| format!("m{}", roll(9)))));
        let lists = [ListChange::Add(names.clone()), ListChange::Remove(more.clone()), ListChange::Enforce];
        let list = lists.get(roll(4) as usize).cloned().unwrap_or(ListChange::Drop);
        let new_route = [to(25), to(26), RouteChange::Hold, RouteChange::Remove][roll(4) as usize].clone();
        let stale = u64::from(roll(8) == 0);
        let version = |domain: &str| LogIndex(self.world.queue.list_version(domain).0 + stale);
        let command = match roll(4) {
            0 => route(&domain, new_route),
            1 => Command::Mailboxes { only_if: version(&domain), domain, change: list },
            2 => {
                let edit = (roll(5) > 0).then_some(ListEdit { added: names, removed: more });
                let pause = RoutePause { because: n.to_string(), by: "oncall".into(), since_unix_s: 1 };
                let mailboxes = [&domain, &other].map(|it| (it.clone(), (version(it), edit.clone()))).into();
                let pauses = [(domain, (roll(2) == 0).then_some(pause))].into();
                Command::Configure { change: ConfigChange { mailboxes, pauses, ..ConfigChange::default() } }
            }
            _ => {
                let size = (roll(4) > 0).then_some(usize::from(n));
                let writes = vec![write(&format!("k/{}", roll(6)), size, None), write("drill/1", size, None)];
                let mailboxes = vec![ListWrite { only_if: version(&domain), domain, change: list }];
                records_entry(n, RecordChange { writes, mailboxes, ..RecordChange::default() }).0
            }
        };
        self.apply(command);
    }

    /// Learns that la's epoch is closed, and that lv has followed it.
    fn hear_of_new_primary(&mut self) {
        let mut roster = self.world.queue.fleet().unwrap().roster.clone();
        roster.close(0, 0, None);
        roster.primary = Primacy { term: 1, cluster: 1, epoch: 0 };
        self.apply(Command::Fleet { change: FleetCommand::Merge(roster) });
    }
}

#[test]
fn replicas_converge_under_random_changes_and_restarts() {
    let mut ways = [0, 0];
    for seed in 1..=20_u64 {
        let mut state = seed;
        let mut roll = |sides: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % sides
        };
        let [mut la, mut lv, mut ny] = [0, 1, 2].map(Site::new);
        for n in 0..200 {
            la.change(n, &mut roll);
            let (replica, source) = match roll(40) {
                0..=3 => (&mut lv, &la),
                4 if lv.head() > ny.head() => (&mut ny, &lv),
                5 => (&mut ny, &la),
                6 => {
                    [&mut la, &mut lv, &mut ny].into_iter().for_each(Site::restart);
                    continue;
                }
                _ => continue,
            };
            ways[usize::from(replica.catch_up(source, &|_| ()))] += 1;
            assert_eq!(
                (replica.head(), replica.settings()),
                (source.head(), source.settings()),
                "seed {seed}"
            );
            assert!(replica.world.queue.records().get("drill/1").is_none());
        }
    }
    assert!(ways.iter().all(|count| *count > 50), "copies and journals: {ways:?}");
}

#[test]
fn a_replica_changes_only_what_stays_in_its_cluster() {
    let la = Site::new(0);
    let mut lv = Site::new(1);
    let record = |n, key| {
        records_entry(n, RecordChange { writes: vec![write(key, Some(1), None)], ..RecordChange::default() })
            .0
    };
    let begin =
        RestoreStep::Begin { backup: [1; 32], age_ms: 0, in_use_prefix: "c/".into(), tags: [].into() };
    for command in [route("a.example", to(25)), record(1, "person/1"), Command::Restore { step: begin }] {
        assert_eq!(lv.apply(command), CommandResult::NotPrimary);
    }
    assert_eq!(lv.change_list("a.example", ListChange::Add(vec![])), CommandResult::NotPrimary);
    assert_eq!(lv.apply(route("x.drill.invalid", to(25))), CommandResult::Done);
    std::assert_matches!(lv.apply(record(2, "drill/1")), CommandResult::Recorded(_));
    lv.catch_up(&la, &|_| ());
    let queue = &lv.world.queue;
    assert_eq!(Vec::from_iter(queue.routes().keys()), ["x.drill.invalid"]);
    assert_eq!(Vec::from_iter(queue.records().range("", None).map(|(key, _)| key)), ["drill/1"]);
}

#[test]
fn a_full_copy_never_refuses_a_known_mailbox_and_keeps_unchanged_routes() {
    let mut la = Site::new(0);
    let mut lv = Site::new(1);
    let names = |from: u32| ListChange::Add((from..from + 4000).map(|n| format!("{n:0>40}")).collect());
    let add_domain = |la: &mut Site, domain: &str| {
        for change in [names(0), names(4000), ListChange::Add(vec!["ann".into()]), ListChange::Enforce] {
            assert_eq!(la.change_list(domain, change), CommandResult::Done);
        }
        la.apply(route(domain, to(25)));
    };
    add_domain(&mut la, "old.example");
    lv.catch_up(&la, &|_| ());
    let untouched = lv.world.queue.routes()["old.example"].clone();
    add_domain(&mut la, "new.example");
    la.change_list("old.example", names(8000));
    (0..CHANGES_MAX).for_each(|_| drop(la.apply(route("busy.example", to(25)))));
    let check = |queue: &Queue| {
        assert_eq!(queue.routes()["old.example"], untouched);
        let says = |address: &str| queue.lookup_mailbox(&Mailbox::parse(address).unwrap());
        assert_eq!(says("ann@old.example"), MailboxLookup::Found);
        assert_ne!(says("ann@new.example"), MailboxLookup::Missing);
        assert!(queue.route("new.example").is_none() || says("eve@new.example") == MailboxLookup::Missing);
    };
    assert!(!lv.catch_up(&la, &check));
    assert!(lv.settings() == la.settings());
}

#[test]
fn a_former_primary_knows_which_changes_its_heir_lacks() {
    let [mut la, mut lv] = [0, 1].map(Site::new);
    la.apply(route("confirmed.example", to(25)));
    lv.catch_up(&la, &|_| ());
    la.apply(route("followed.example", to(25)));
    lv.catch_up(&la, &|_| ());
    la.apply(route("lonely.example", to(25)));
    [&mut la, &mut lv].into_iter().for_each(Site::hear_of_new_primary);
    assert_eq!(la.apply(route("late.example", to(25))), CommandResult::NotPrimary);
    // The journal of lv forgets where the two parted.
    (0..2 * CHANGES_MAX).for_each(|_| drop(lv.apply(route("busy.example", to(25)))));
    let history = lv.world.queue.settings_journal().history();
    assert_eq!(history.place(la.head().unwrap()), Place::Absent);
    let missing = la.world.queue.settings_journal().missing_from(history);
    assert_eq!(Vec::from_iter(missing.iter().map(|change| &change.routes[0].0)), ["lonely.example"]);
    assert!(!la.catch_up(&lv, &|_| ()));
    assert_eq!(la.settings(), lv.settings());
}

#[test]
fn a_restored_primary_is_told_from_the_real_one() {
    let [mut real, mut restored] = [0, 0].map(Site::new);
    real.apply(route("a.example", to(25)));
    restored.apply(route("b.example", to(25)));
    [&mut real, &mut restored].into_iter().for_each(|it| drop(it.apply(route("c.example", to(25)))));
    assert!(!restored.world.queue.settings_journal().history().includes(real.head().unwrap()));
}

#[test]
fn lifetimes_travel_as_time_left_and_a_restore_reaches_the_replicas() {
    let [mut la, mut lv] = [0, 1].map(Site::new);
    lv.catch_up(&la, &|_| ());
    let backup = [1; 32];
    let part = StatePart(vec![StateItem::Route("a.example".into(), None)]);
    for step in [
        RestoreStep::Begin { backup, age_ms: 0, in_use_prefix: "c/".into(), tags: [].into() },
        RestoreStep::Load { backup, number: 0, part },
        RestoreStep::Finish { backup, parts: 1 },
    ] {
        assert_eq!(la.apply(Command::Restore { step }), CommandResult::Done);
    }
    assert!(!lv.catch_up(&la, &|_| ()) && lv.world.queue.route("a.example").is_some());
    let writes = vec![write("session/1", Some(1), Some(5000))];
    la.apply(records_entry(1, RecordChange { writes, ..RecordChange::default() }).0);
    la.apply(Command::Tick { now: ClusterTime(3000) });
    lv.apply(Command::Tick { now: ClusterTime(900_000) });
    assert!(lv.catch_up(&la, &|_| ()));
    for (now, is_there) in [(901_999, true), (902_000, false)] {
        lv.apply(Command::Tick { now: ClusterTime(now) });
        assert_eq!(lv.world.queue.records().get("session/1").is_some(), is_there);
    }
}

/// Pins the bytes of commands and rows, which every later version must read.
#[test]
fn golden_steps_and_rows() {
    let at = |serial| Position { primacy: Primacy { term: 1, cluster: 2, epoch: 3 }, serial, hash: 9 };
    let change = SettingsChange {
        records: vec![write("k", Some(1), Some(5))],
        lists: vec![("d".into(), vec![ListChange::Enforce])],
        routes: vec![("d".into(), RouteChange::Remove)],
        pauses: vec![("d".into(), None)],
    };
    let followed =
        FollowedChange { after: at(4), position: at(5), age_ms: 6, change: Arc::new(change.clone()) };
    let steps = [
        SettingsStep::BeginCopy { copy: 7, discarded: vec!["x".into()] },
        SettingsStep::Mend { copy: 7, change },
        SettingsStep::FinishCopy { copy: 7, head: at(4), ends: vec![at(1)] },
        SettingsStep::Follow(followed),
    ];
    let mut lv = Site::new(1);
    let mut all = Vec::from_iter(steps.iter().map(holdfast_storage::codec::encode));
    assert!(Command::Settings { step: steps[0].clone() }.encode().starts_with(&[15, 18, 1, 7]));
    steps.into_iter().for_each(|step| assert_eq!(lv.step(step), CommandResult::Done));
    all.extend(
        lv.world
            .queue
            .delta()
            .rows
            .into_iter()
            .filter(|(key, _)| key >> 100 == 222 << 20)
            .map(|(_, row)| row),
    );
    let hex = Vec::from_iter(all.iter().map(|bytes| data_encoding::HEXLOWER.encode(bytes)));
    assert_eq!(
        hex,
        [
            "0107010178",
            "020701016b010107010501016401020101640201016400",
            "03070102030409010102030109",
            "00010203040901020305090601016b010107010501016401020101640201016400",
            "0f6a0101020304090101020301090001017800",
            "0f4a01020305090001016b010107010501016401020101640201016400"
        ]
    );
    assert_eq!(Position::after(Some(at(4)), at(4).primacy, b"x").hash, 0xfaf2_0c3f_6376_1867);
}

#[test]
fn golden_merge() {
    let mut la = Site::new(0);
    let after = la.head().unwrap();
    let names = ListChange::Add(vec!["m".into()]);
    let change = SettingsChange {
        records: vec![write("k", Some(1), None)],
        lists: vec![("d".into(), vec![names, ListChange::Drop])],
        routes: vec![("d".into(), RouteChange::Remove)],
        pauses: vec![("d".into(), None)],
    };
    let merge = SettingsStep::Merge { after, change };
    assert_eq!([0; 2].map(|_| la.step(merge.clone())), [CommandResult::Done, CommandResult::Conflict]);
    let positions = la.world.queue.last_changes();
    let steps = [
        merge,
        SettingsStep::LastChanges { copy: 7, positions },
        SettingsStep::FinishMerge { after, ends: vec![after] },
    ];
    let mut bytes = steps.map(|step| Command::Settings { step }.encode()).concat();
    for (key, row) in la.world.queue.delta().rows.into_iter().filter(|(key, _)| key >> 120 == 222) {
        bytes.extend([&key.to_be_bytes()[..], &row].concat());
    }
    crate::queue::golden::assert_golden("merge-20", &bytes);
}
