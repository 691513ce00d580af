//! Plays random changes, partings, replacements and merges on three real queues. A model knows
//! which changes each author had seen.

use holdfast_cluster::{LogIndex, LogPosition, StateMachine, Term};
use holdfast_core::queue::answer::CommandResult;
use holdfast_core::queue::fleet::{ClusterState, FleetCommand, Primacy, Roster};
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::shared_settings::step::SettingsStep;
use holdfast_core::queue::{Command, Queue, feature_level, known_tags};
use serde_json::json;

use super::*;

mod schedules;

/// A setting of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Route,
    Mailbox(u8),
    Key,
    LegalHold,
}

const ITEMS: [Item; 5] = [Item::Route, Item::Mailbox(1), Item::Mailbox(2), Item::Key, Item::LegalHold];
const DOMAIN: &str = "a.example";

struct Site {
    queue: Queue,
    index: u64,
}

fn record(key: &str, value: Option<serde_json::Value>) -> SettingsChange {
    let write = RecordWrite { key: key.into(), value: value.map(|it| it.to_string().into()), ttl_ms: None };
    SettingsChange { records: vec![write], ..SettingsChange::default() }
}

fn list(changes: Vec<ListChange>) -> SettingsChange {
    SettingsChange { lists: vec![(DOMAIN.into(), changes)], ..SettingsChange::default() }
}

impl Site {
    fn new(own: u8) -> Site {
        let mut roster = Roster::example(&["la", "lv", "ny"]);
        roster.set_state(own, ClusterState::Invited);
        Site::joining(own, roster)
    }

    fn joining(own: u8, roster: Roster) -> Site {
        let mut site = Site { queue: Queue::default(), index: u64::from(own) * 1000 };
        site.apply(Command::Allow { level: feature_level::NEWEST, tags: known_tags::all() });
        site.apply(Command::Fleet { change: FleetCommand::Join { own, roster, not_before: ClusterTime(0) } });
        site
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let at = LogPosition { term: Term(1), index: LogIndex(self.index) };
        let applied = self.queue.apply(at, &command.encode(), 0).unwrap();
        assert_eq!(CommandResult::decode(&applied.outcome), Some(CommandResult::Done), "{command:?}");
    }

    fn step(&mut self, step: SettingsStep) {
        self.apply(Command::Settings { step });
    }

    fn primacy(&self) -> Primacy {
        self.queue.fleet().unwrap().roster.primary
    }

    fn hear(&mut self, primary: Primacy) {
        let roster = Roster { primary, ..self.queue.fleet().unwrap().roster.clone() };
        self.apply(Command::Fleet { change: FleetCommand::Merge(roster) });
    }

    /// Makes it the primary, as a forced takeover does.
    fn force(&mut self) {
        self.hear(Primacy {
            term: self.primacy().term + 1,
            cluster: self.queue.fleet().unwrap().own,
            epoch: 0,
        });
    }

    fn head(&self) -> Option<Position> {
        self.queue.settings_journal().head()
    }

    fn change(&mut self, change: SettingsChange) {
        self.step(SettingsStep::Merge { after: self.head().unwrap(), change });
    }

    fn branch(&self) -> Branch {
        let settings = SettingsCopy::of(self.queue.shared_settings());
        let history = self.queue.settings_journal().history().clone();
        Branch { settings, history, last_changes: self.queue.last_changes() }
    }

    /// Has this primary merge the changes of `other`, which then catches up. Returns the conflicts.
    fn meet(&mut self, other: &mut Site) -> Vec<Conflict> {
        other.hear(self.primacy());
        let ours = self.branch();
        let theirs = other.branch();
        let mut conflicts = Vec::new();
        if other.head().is_some_and(|head| !ours.history.includes(head)) {
            let (merged, new) = merge(&ours, &theirs);
            merged.changes_from(self.queue.shared_settings()).into_iter().for_each(|it| self.change(it));
            self.change(SettingsChange::default());
            let at = self.head().unwrap();
            self.step(SettingsStep::LastChanges {
                copy: at.hash,
                positions: theirs.last_changes_for(&ours, at),
            });
            self.step(SettingsStep::FinishMerge {
                after: self.head().unwrap(),
                ends: theirs.ends_beyond(&ours.history),
            });
            let is_new = |id: &str| new.iter().any(|it| it.key.ends_with(id));
            conflicts.extend(Conflict::all(&self.queue).filter(|it| is_new(it.0)).map(|it| it.1));
        }
        let Branch { settings, history, last_changes: positions } = self.branch();
        assert!(other.head().is_none_or(|head| history.includes(head)));
        let journal = self.queue.settings_journal();
        if let Some(changes) = other.head().and_then(|head| journal.after(head, ClusterTime(0), usize::MAX)) {
            changes.into_iter().for_each(|it| other.step(SettingsStep::Follow(it)));
        } else {
            other.step(SettingsStep::BeginCopy { copy: 1, discarded: Vec::new() });
            for change in settings.changes_from(other.queue.shared_settings()) {
                other.step(SettingsStep::Mend { copy: 1, change });
            }
            other.step(SettingsStep::LastChanges { copy: 1, positions });
            other.step(SettingsStep::FinishCopy {
                copy: 1,
                head: self.head().unwrap(),
                ends: history.ends().into(),
            });
        }
        assert_eq!(self.queue.last_changes(), other.queue.last_changes());
        conflicts
    }

    /// Sets an item. 0 removes it.
    fn set(&mut self, item: Item, value: u16) {
        self.change(match item {
            Item::Route => {
                let route = DomainSettings { hosts: vec![("mx".into(), value)], ..DomainSettings::default() };
                let change = if value == 0 { RouteChange::Remove } else { RouteChange::Set(route) };
                SettingsChange { routes: vec![(DOMAIN.into(), change)], ..SettingsChange::default() }
            }
            Item::Mailbox(n) => list(vec![if value == 0 { ListChange::Remove } else { ListChange::Add }(
                vec![format!("m{n}")],
            )]),
            Item::Key => record("key/c/1", (value > 0).then(|| json!({ "secret_hash": "hush" }))),
            Item::LegalHold => {
                let held_since = (value > 0).then_some(holdfast_tenancy::Timestamp(9));
                record(
                    "retention/c",
                    Some(json!(holdfast_tenancy::retention::Retention { held_since, ..Default::default() })),
                )
            }
        });
    }

    fn get(&self, item: Item) -> u16 {
        let record = |key| {
            self.queue
                .records()
                .get(key)
                .map(|it| serde_json::from_slice::<serde_json::Value>(&it.value).unwrap())
        };
        match item {
            Item::Route => self.queue.route(DOMAIN).map_or(0, |it| it.1.route.as_ref().unwrap().hosts[0].1),
            Item::Mailbox(n) => self.queue.mailbox_lists()[DOMAIN].has(&format!("m{n}")).into(),
            Item::Key => record("key/c/1").is_some().into(),
            Item::LegalHold => record("retention/c").is_some_and(|it| !it["held_since"].is_null()).into(),
        }
    }
}

fn fleet() -> [Site; 3] {
    let [mut la, mut lv, mut ny] = [0, 1, 2].map(Site::new);
    la.change(list(vec![ListChange::Add(vec!["ann".into()]), ListChange::Enforce]));
    la.set(Item::LegalHold, 0);
    la.meet(&mut lv);
    la.meet(&mut ny);
    [la, lv, ny]
}

fn is_listed(item: Item, conflicts: &[Conflict]) -> bool {
    let name = match item {
        Item::Route => format!("route of {DOMAIN}"),
        Item::Mailbox(n) => format!("m{n}"),
        Item::Key => "key/".into(),
        Item::LegalHold => "retention/".into(),
    };
    conflicts.iter().any(|it| it.setting.contains(&name) || it.kept.contains(&name))
}

/// Checks one item after a merge. `news` tells which sides have a change that the other lacks.
fn check(item: Item, before: [u16; 2], news: [bool; 2], after: u16, conflicts: &[Conflict]) {
    let is_listed = is_listed(item, conflicts);
    assert!(before.contains(&after), "{item:?} has a value of neither side");
    assert!(
        is_listed || (0..2).all(|side| !news[side] || before[side] == after),
        "{item:?} is undone unseen"
    );
    if is_listed {
        assert_ne!(before[OURS], before[THEIRS]);
        assert_eq!(after == 0, item == Item::Key, "{item:?}: revocations, holds and known recipients win");
    }
}

#[test]
fn no_confirmed_change_is_undone_unseen_in_any_schedule() {
    let mut taken = 0;
    let mut listed = 0;
    for seed in 0..1000_u64 {
        let mut state = seed;
        let mut roll = |sides: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % sides
        };
        let mut sites = fleet();
        let mut seen = [0; 3].map(|_| BTreeSet::<(Item, u64)>::new());
        for step in 1..30 {
            let a = roll(3);
            let b = roll(3);
            if sites[a].queue.is_replica() {
                sites[a].force();
            }
            if a == b || roll(2) == 0 {
                let item = ITEMS[roll(ITEMS.len())];
                sites[a].set(item, roll(3) as u16);
                seen[a].insert((item, step));
            } else if roll(8) == 0 {
                // Its journal forgets everything.
                sites[a].apply(Command::Tick { now: ClusterTime(step * 86_400_000) });
            } else if sites[a].primacy() >= sites[b].primacy() {
                if roll(10) == 0 {
                    // It is removed, with the changes that only it has, and an empty one is added.
                    sites[b] = Site::new(b as u8);
                    seen[b] = BTreeSet::new();
                    let [primary, new] = sites.get_disjoint_mut([a, b]).unwrap();
                    assert!(primary.meet(new).is_empty());
                }
                let [primary, other] = sites.get_disjoint_mut([a, b]).unwrap();
                let before = ITEMS.map(|it| [primary.get(it), other.get(it)]);
                let conflicts = primary.meet(other);
                assert!(!format!("{conflicts:?}").contains("hush"));
                for (item, before) in ITEMS.into_iter().zip(before) {
                    let news =
                        [(a, b), (b, a)].map(|(x, y)| seen[x].difference(&seen[y]).any(|it| it.0 == item));
                    let after = primary.get(item);
                    let checked = std::panic::catch_unwind(|| check(item, before, news, after, &conflicts));
                    assert!(checked.is_ok() && other.get(item) == after, "seed {seed}, step {step}");
                    taken += usize::from(after != before[OURS]);
                }
                listed += conflicts.len();
                seen[a] = &seen[a] | &seen[b];
                seen[b] = seen[a].clone();
            }
        }
    }
    assert!(listed > 500 && taken > listed, "{taken} changes were taken, and {listed} listed");
}

#[test]
fn changes_of_different_settings_are_no_conflict() {
    let [mut la, mut lv, _] = fleet();
    lv.force();
    [Item::Mailbox(1), Item::LegalHold, Item::Key].into_iter().for_each(|it| la.set(it, 1));
    [Item::Mailbox(2), Item::Route].into_iter().for_each(|it| lv.set(it, 1));
    assert!(lv.meet(&mut la).is_empty());
    assert_eq!(ITEMS.map(|it| la.get(it)), [1; 5]);
}

#[test]
fn a_domain_that_has_changed_hands_never_gets_the_former_owners_server() {
    for moved_at in [0, 1] {
        let owner = |name: &str| record("owner/a.example", Some(json!({ "customer": name })));
        let [mut la, mut lv, _] = fleet();
        la.change(owner("former"));
        la.meet(&mut lv);
        lv.force();
        let sides = [&mut la, &mut lv];
        sides[moved_at].change(owner("next"));
        sides[moved_at].set(Item::Route, 2);
        sides[1 - moved_at].set(Item::Route, 1);
        let conflicts = lv.meet(&mut la);
        assert_eq!((lv.get(Item::Route), conflicts.len()), (2, 1));
        assert!(conflicts[0].change.is_none() && conflicts[0].other.contains("mx:1"));
    }
}

#[test]
fn a_side_that_has_forgotten_its_oldest_changes_still_keeps_them() {
    let [mut la, mut lv, _] = fleet();
    lv.force();
    ITEMS.into_iter().for_each(|it| la.set(it, 1));
    let later = (0..LAST_CHANGES_MAX as u64).map(|n| (SettingId(n), la.head().unwrap()));
    let theirs = Branch { last_changes: later.collect(), ..la.branch() };
    assert_eq!(merge(&lv.branch(), &theirs), (theirs.settings.clone(), Vec::new()));
}

#[test]
fn a_restriction_wins_over_a_new_name() {
    let [mut la, mut lv, _] = fleet();
    let customer = |name, restricted| {
        Some(
            json!({ "id": "c", "name": name, "restricted": restricted, "created_at": holdfast_tenancy::Timestamp(1) }),
        )
    };
    la.change(record("customer/open/c", customer("Old", false)));
    la.meet(&mut lv);
    lv.force();
    la.change(record("customer/open/c", None));
    la.change(record("customer/restricted/c", customer("Old", true)));
    lv.change(record("customer/open/c", customer("New", false)));
    lv.change(record("customer-index/open/new  c", Some(json!("c"))));
    assert_eq!(lv.meet(&mut la).len(), 1);
    let keys = Vec::from_iter(lv.queue.records().range("customer", None).map(|it| it.0));
    assert_eq!(keys, ["customer-index/all/old  c", "customer/restricted/c"]);
}

fn customer(part: &str, exists: bool) -> SettingsChange {
    let at = holdfast_tenancy::Timestamp(1);
    let value = json!({ "id": "c", "name": "C", "restricted": part == "restricted", "created_at": at });
    record(&format!("customer/{part}/c"), exists.then_some(value))
}

#[test]
fn a_removed_customer_keeps_nothing_that_it_got_on_the_other_side_but_a_legal_hold() {
    for removed_at in [0, 1] {
        let [mut la, mut lv, _] = fleet();
        la.change(customer("open", true));
        la.meet(&mut lv);
        lv.force();
        let sides = [&mut la, &mut lv];
        sides[removed_at].change(customer("open", false));
        sides[1 - removed_at].change(record("owner/a.example", Some(json!({ "customer": "c" }))));
        sides[1 - removed_at].change(record("domain/c/a.example", Some(json!({}))));
        [Item::Route, Item::Key, Item::LegalHold].into_iter().for_each(|it| sides[1 - removed_at].set(it, 1));
        let conflicts = lv.meet(&mut la);
        assert_eq!(
            Vec::from_iter(
                lv.queue
                    .records()
                    .range("d", None)
                    .chain(lv.queue.records().range("key", None))
                    .map(|it| it.0)
            ),
            [""; 0]
        );
        assert_eq!([Item::Route, Item::LegalHold].map(|it| lv.get(it)), [0, 1]);
        assert!(is_listed(Item::Route, &conflicts) && is_listed(Item::Key, &conflicts));
        assert!(lv.queue.records().get("owner/a.example").is_none());
    }
}

#[test]
fn a_customer_whose_restriction_both_sides_have_changed_stays_and_is_restricted() {
    let [mut la, mut lv, _] = fleet();
    la.change(customer("open", true));
    la.meet(&mut lv);
    lv.force();
    for site in [&mut la, &mut lv] {
        [customer("open", false), customer("restricted", true)].into_iter().for_each(|it| site.change(it));
    }
    [customer("restricted", false), customer("open", true)].into_iter().for_each(|it| lv.change(it));
    assert!(!lv.meet(&mut la).is_empty());
    let keys = Vec::from_iter(lv.queue.records().range("customer/", None).map(|it| it.0));
    assert_eq!(keys, ["customer/restricted/c"]);
}

#[test]
fn an_alias_never_follows_its_main_domain_to_another_customer() {
    for moved_at in [0, 1] {
        let owner =
            |domain: &str, name: &str| record(&format!("owner/{domain}"), Some(json!({ "customer": name })));
        let [mut la, mut lv, _] = fleet();
        [DOMAIN, "b.example"].iter().for_each(|it| la.change(owner(it, "former")));
        la.set(Item::Route, 1);
        la.meet(&mut lv);
        lv.force();
        let sides = [&mut la, &mut lv];
        sides[moved_at].change(owner(DOMAIN, "next"));
        sides[moved_at].set(Item::Route, 2);
        let alias = RouteChange::Set(DomainSettings { alias_of: Some(DOMAIN.into()), ..Default::default() });
        sides[1 - moved_at]
            .change(SettingsChange { routes: vec![("b.example".into(), alias)], ..Default::default() });
        assert_eq!(lv.meet(&mut la).len(), 1);
        assert_eq!(la.queue.route("b.example").unwrap().1.route.as_ref().unwrap().hosts[0].1, 1);
    }
}

#[test]
fn a_new_owner_and_its_route_are_one_change_in_a_large_merge() {
    let [mut la, lv, _] = fleet();
    la.change(record("owner/a.example", Some(json!({ "customer": "next" }))));
    la.set(Item::Route, 2);
    (0..20).for_each(|n| la.change(record(&format!("sender/{n}"), Some(json!("x".repeat(10_000))))));
    let changes = la.branch().settings.changes_from(lv.queue.shared_settings());
    assert!(changes[0].routes.is_empty() && changes[1].records.iter().any(|it| it.key == "owner/a.example"));
}

#[test]
fn a_new_password_wins_over_a_login_and_ends_its_session() {
    let at = holdfast_tenancy::Timestamp(1);
    let person = |hash, set_at: Option<_>, step| {
        let person = json!({ "realm": "staff", "id": "p", "address": "a@a.example", "role": "superuser", "domains": [],
            "us_person": true, "password_hash": hash, "password_set_at": set_at, "totp_step": step, "key_epoch": 0,
            "created_at": at });
        record("person/staff/p", Some(person))
    };
    let [mut la, mut lv, _] = fleet();
    lv.force();
    la.change(person("new", Some(at), 1));
    lv.change(person("stolen", None, 2));
    lv.change(record("session/p/1", Some(json!({}))));
    lv.meet(&mut la);
    assert!(
        String::from_utf8_lossy(&la.queue.records().get("person/staff/p").unwrap().value).contains("new")
    );
    assert!(la.queue.records().get("session/p/1").is_none());
}

#[test]
fn a_route_that_demands_tls_wins() {
    let [mut la, mut lv, _] = fleet();
    lv.force();
    lv.set(Item::Route, 1);
    let route =
        DomainSettings { hosts: vec![("mx".into(), 2)], tls: TlsPolicy::Require, ..Default::default() };
    la.change(SettingsChange {
        routes: vec![(DOMAIN.into(), RouteChange::Set(route))],
        ..Default::default()
    });
    assert_eq!((lv.meet(&mut la).len(), lv.get(Item::Route)), (1, 2));
}

fn stored(site: &Site, key: &str) -> serde_json::Value {
    serde_json::from_slice(&site.queue.records().get(key).unwrap().value).unwrap()
}

/// The other side may have the server that staff chose, or a login that they got by it.
#[test]
fn a_redirection_of_either_side_stays_whatever_the_other_has_done() {
    let at = holdfast_tenancy::Timestamp(1);
    let claim = |name: &str, mailbox_login: bool, is_redirected: bool| {
        let claim = json!({ "customer": "c", "name": name, "proof_token": "", "proven_at": at, "created_at": at,
            "mailbox_login": mailbox_login, "redirected": is_redirected.then_some(json!({ "at_ms": 5, "index": 6 })),
            "unread_recovery_at": is_redirected.then_some(at) });
        record(&format!("domain/c/{name}"), Some(claim))
    };
    for (history, staff_at) in
        ["edited", "confirmed", "aliased"].into_iter().flat_map(|it| [(it, 0), (it, 1)])
    {
        let [mut la, mut lv, _] = fleet();
        la.change(claim(DOMAIN, false, false));
        la.change(claim("b.example", false, history == "confirmed"));
        la.set(Item::Route, 1);
        la.meet(&mut lv);
        lv.force();
        let sides = [&mut la, &mut lv];
        if history != "confirmed" {
            sides[staff_at].change(claim("b.example", false, true));
        }
        let alias = RouteChange::Set(DomainSettings { alias_of: Some(DOMAIN.into()), ..Default::default() });
        sides[staff_at].set(Item::Key, 1);
        sides[1 - staff_at].change(match history {
            "aliased" => SettingsChange { routes: vec![("b.example".into(), alias)], ..Default::default() },
            _ => claim("b.example", true, false),
        });
        lv.meet(&mut la);
        let [main, own] = [DOMAIN, "b.example"].map(|name| stored(&la, &format!("domain/c/{name}")));
        assert!(own["redirected"]["index"] == 6 && !own["unread_recovery_at"].is_null(), "{history}: {own}");
        assert_eq!(main["redirected"].is_null(), history != "aliased", "{history}: {main}");
    }
}

#[test]
fn a_new_name_brings_back_no_consent_that_the_other_side_has_ended() {
    let at = holdfast_tenancy::Timestamp(1);
    let customer = |name, until: Option<_>| {
        let customer = json!({ "id": "c", "name": name, "restricted": false, "created_at": at,
            "support_access_until": until, "content_access_until": until });
        record("customer/open/c", Some(customer))
    };
    let [mut la, mut lv, _] = fleet();
    lv.force();
    la.change(customer("Old", None));
    lv.change(customer("New", Some(at)));
    assert_eq!(lv.meet(&mut la).len(), 1);
    let merged = stored(&la, "customer/open/c");
    assert!(merged["support_access_until"].is_null() && merged["content_access_until"].is_null(), "{merged}");
}

#[test]
fn a_new_name_does_not_forget_which_domain_was_proven_first() {
    let customer = |name, first_proven: Option<&str>| {
        let confirming = json!({ "name": "typo.example", "was_proven": false, "first_proven": first_proven });
        let customer = json!({ "id": "c", "name": name, "restricted": false,
            "created_at": holdfast_tenancy::Timestamp(1), "confirming_domain": confirming });
        record("customer/open/c", Some(customer))
    };
    let [mut la, mut lv, _] = fleet();
    lv.force();
    la.change(customer("Old", Some("a.example")));
    lv.change(customer("New", None));
    lv.meet(&mut la);
    assert_eq!(stored(&la, "customer/open/c")["confirming_domain"]["first_proven"], "a.example");
}

#[test]
fn a_change_of_a_sender_outlives_its_packing_on_the_other_side() {
    const LIST: &str = "sender/c/a.example/-/";
    let write = |name: &str, value: Option<&[u8]>| {
        let write = RecordWrite { key: format!("{LIST}{name}"), value: value.map(Vec::from), ttl_ms: None };
        SettingsChange { records: vec![write], ..SettingsChange::default() }
    };
    for is_packer_primary in [true, false] {
        let [mut la, mut lv, _] = fleet();
        ["changed", "kept", "removed"].iter().for_each(|name| la.change(write(name, Some(b"{}"))));
        la.meet(&mut lv);
        lv.force();
        let [packer, other] = if is_packer_primary { [&mut lv, &mut la] } else { [&mut la, &mut lv] };
        packer.change(write("", Some(b"\x04\nchanged\tb\ta\t1\nkept\tb\ta\t1\nremoved\ta\ta\t1")));
        ["changed", "kept", "removed"].iter().for_each(|name| packer.change(write(name, None)));
        other.change(write("changed", Some(b"{\"new\":1}")));
        other.change(write("removed", None));
        [(packer, REMOVED), (other, b"{}")]
            .into_iter()
            .for_each(|(side, it)| side.change(write("both", Some(it))));
        assert_eq!(lv.meet(&mut la).len(), 1);
        let value = |name| lv.queue.records().get(&format!("{LIST}{name}")).map(|it| &it.value[..]);
        let expected = [Some(&b"{\"new\":1}"[..]), None, Some(REMOVED), Some(REMOVED)];
        assert_eq!(["changed", "kept", "removed", "both"].map(value), expected);
    }
}

#[test]
fn a_list_of_senders_is_written_after_its_new_entries_and_before_the_old_ones_go() {
    let [mut la, mut lv, _] = fleet();
    let key = |name| format!("sender/c/a.example/-/{name}");
    la.change(record(&key("a-packed"), Some(json!(1))));
    lv.force();
    ["", "b-new"].into_iter().for_each(|name| lv.change(record(&key(name), Some(json!(1)))));
    let changes = lv.branch().settings.changes_from(la.queue.shared_settings());
    let keys = Vec::from_iter(changes.into_iter().flat_map(|it| it.records).map(|it| it.key));
    assert_eq!(keys, ["b-new", "", "a-packed"].map(key));
}

#[test]
fn a_block_of_the_activity_that_one_side_has_added_to_outlives_its_deletion() {
    let [mut la, mut lv, _] = fleet();
    let key = "activity-block/c/login/1";
    la.change(record(key, Some(json!("old"))));
    la.meet(&mut lv);
    lv.force();
    la.change(record(key, Some(json!("old and new"))));
    lv.change(record(key, None));
    assert!(lv.meet(&mut la).is_empty());
    assert_eq!(stored(&lv, key), "old and new");
}
