//! Plays random power cuts, partitions, takeovers, removals and additions, with changes of settings
//! on each side. After each step every running cluster answers for each mailbox, and after each
//! log entry it routes each customer's waiting mail.
//!
//! A cluster is one real queue. The model carries rosters, notes and changes between the queues as
//! the leaders' loops do, and keeps its own account of who has seen what.

use holdfast_base::clock;
use holdfast_core::queue::fleet::{ClusterNumber, FleetMember, FleetTable};
use holdfast_core::queue::message::{Envelope, Recipient};
use holdfast_core::queue::tables::mailboxes::MailboxLookup;
use holdfast_core::smtp::address::{Mailbox, ReversePath};

use super::*;
use crate::settings::messages::Note;
use crate::settings::settings_lease::{self, Notes};
use crate::settings::{awaited, reunion, roles};

/// The domain that changes hands. The tens of its server's port name the owner.
const TRADED: &str = "b.example";

/// A change of an item.
struct Made {
    item: Item,
    value: u16,
    /// The changes that its author had.
    after: BTreeSet<usize>,
    /// The takeovers without a witness of which its author had heard.
    forcings: BTreeSet<usize>,
    is_confirmed: bool,
}

struct Cluster {
    site: Site,
    is_on: bool,
    /// True if the operator has removed it, whoever knows of that.
    is_removed: bool,
    seen: BTreeSet<usize>,
    forcings: BTreeSet<usize>,
}

#[derive(Default)]
struct Fleet {
    random: u64,
    clusters: Vec<Cluster>,
    cut: BTreeSet<[usize; 2]>,
    changes: Vec<Made>,
    /// A waiting message of each customer that has owned [`TRADED`].
    mail: BTreeMap<u16, Envelope>,
    conflicts: Vec<Conflict>,
    counts: BTreeMap<&'static str, usize>,
    story: Vec<String>,
}

fn owner_in(queue: &Queue) -> Option<u16> {
    let record = queue.records().get(Owner::key(TRADED).as_str())?;
    serde_json::from_slice::<serde_json::Value>(&record.value).ok()?["customer"].as_str()?.parse().ok()
}

impl Fleet {
    fn new(seed: u64) -> Fleet {
        let cluster =
            |site| Cluster { site, is_on: true, is_removed: false, seen: [].into(), forcings: [].into() };
        let mut all = Fleet { random: seed, clusters: fleet().map(cluster).into(), ..Fleet::default() };
        for at in 0..3 {
            all.edit_roster(at, |roster| roster.set_state(at as u8, ClusterState::Open));
        }
        all.settle();
        all.change(0, Item::Route, 1);
        all.settle();
        all
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn note(&mut self, what: &'static str, detail: impl std::fmt::Debug) {
        *self.counts.entry(what).or_default() += 1;
        self.story.push(format!("{what} {detail:?}"));
    }

    fn queue(&self, at: usize) -> &Queue {
        &self.clusters[at].site.queue
    }

    fn view(&self, at: usize) -> &FleetTable {
        self.queue(at).fleet().unwrap()
    }

    fn head(&self, at: usize) -> Option<Position> {
        self.clusters[at].site.head()
    }

    fn partners(&self, at: usize) -> Vec<usize> {
        roles::partners(self.view(at)).into_iter().map(usize::from).collect()
    }

    fn members(&self) -> Vec<usize> {
        (0..self.clusters.len()).filter(|it| !self.clusters[*it].is_removed).collect()
    }

    /// True if the link carries calls between the two, which must each know the other as a member.
    fn reaches(&self, a: usize, b: usize) -> bool {
        let admits = |a: usize, b: usize| {
            self.clusters[a].is_on && self.view(a).roster.present().any(|it| usize::from(it.0) == b)
        };
        a != b && admits(a, b) && admits(b, a) && !self.cut.contains(&[a.min(b), a.max(b)])
    }

    fn edit_roster(&mut self, at: usize, edit: impl FnOnce(&mut Roster)) {
        let mut roster = self.view(at).roster.clone();
        edit(&mut roster);
        self.clusters[at].site.apply(Command::Fleet { change: FleetCommand::Merge(roster) });
    }

    /// Applies a log entry. Waiting mail may leave between any two.
    fn commit(&mut self, at: usize, step: SettingsStep) {
        self.clusters[at].site.step(step);
        let queue = self.queue(at);
        let Some(route) = queue.route(TRADED).and_then(|it| it.1.route.as_ref()) else { return };
        for (customer, _) in self.mail.iter().filter(|it| !queue.has_other_owner(it.1, TRADED)) {
            assert_eq!(route.hosts[0].1 / 10, *customer, "{at} sends mail to a wrong customer");
        }
    }

    fn write(&mut self, at: usize, change: SettingsChange) {
        self.commit(at, SettingsStep::Merge { after: self.head(at).unwrap(), change });
    }

    fn notes(&self, at: usize) -> Notes {
        let note = |other: usize| Note {
            primacy: roles::ruling(self.view(other)),
            head: self.head(other),
            // Only a replica reads this, and only of the primary.
            is_complete: !self.view(at).is_primary()
                && self.view(other).is_primary()
                && self.has_lease(other),
            ..Note::default()
        };
        let heard = (0..self.clusters.len()).filter(|it| self.reaches(at, *it));
        heard.map(|it| (it as ClusterNumber, (clock::now(), note(it)))).collect()
    }

    fn lease(&self, at: usize) -> Option<std::time::Instant> {
        settings_lease::lease_in(self.queue(at), &self.notes(at), false)
    }

    fn has_lease(&self, at: usize) -> bool {
        settings_lease::has_lease(self.queue(at), self.lease(at))
    }

    fn may_change(&self, at: usize) -> bool {
        self.view(at).is_primary() && (self.has_lease(at) || roles::confirms_alone(self.view(at)))
    }

    fn hear(&mut self, at: usize, other: usize) {
        if self.reaches(at, other) {
            let theirs = self.view(other).roster.clone();
            let forcings = self.clusters[other].forcings.clone();
            self.edit_roster(at, |roster| roster.merge(&theirs));
            self.clusters[at].forcings.extend(forcings);
            if self.view(at).is_forced && self.view(at).roster == theirs {
                self.clusters[at].site.apply(Command::Fleet { change: FleetCommand::Forced(false) });
            }
        }
    }

    /// Brings `at` to the settings of `source`, unless that would undo a change.
    fn follow(&mut self, at: usize, source: usize) {
        let (own, Some(head)) = (self.head(at), self.head(source)) else { return };
        let journal = self.queue(source).settings_journal();
        let now = self.queue(source).now();
        if let Some(changes) = own.and_then(|own| journal.after(own, now, usize::MAX)) {
            changes.into_iter().for_each(|it| self.commit(at, SettingsStep::Follow(it)));
        } else if own.is_none_or(|own| own < head && journal.history().includes(own)) {
            let Branch { settings, history, last_changes: positions } = self.clusters[source].site.branch();
            self.commit(at, SettingsStep::BeginCopy { copy: 1, discarded: Vec::new() });
            for change in settings.changes_from(self.queue(at).shared_settings()) {
                self.commit(at, SettingsStep::Mend { copy: 1, change });
            }
            self.commit(at, SettingsStep::LastChanges { copy: 1, positions });
            self.commit(at, SettingsStep::FinishCopy { copy: 1, head, ends: history.ends().into() });
        } else {
            return;
        }
        self.clusters[at].seen = self.clusters[source].seen.clone();
    }

    fn reunite(&mut self, at: usize, primacy: Primacy) {
        let Some(due) = reunion::due(self.queue(at), self.notes(at), primacy) else { return };
        if due.needs_new_term {
            self.edit_roster(at, |roster| roster.primary.term += 1);
        }
        if !due.records.is_empty() {
            self.write(at, SettingsChange { records: due.records, ..SettingsChange::default() });
        }
        let Some(source) = due.source.map(usize::from) else { return };
        self.note("merge", [at, source]);
        let [ours, theirs] = [at, source].map(|it| self.clusters[it].site.branch());
        let (merged, _) = merge(&ours, &theirs);
        for change in
            merged.changes_from(self.queue(at).shared_settings()).into_iter().chain([Default::default()])
        {
            self.write(at, change);
        }
        let after = self.head(at).unwrap();
        let positions = theirs.last_changes_for(&ours, after);
        self.commit(at, SettingsStep::LastChanges { copy: after.hash, positions });
        self.commit(at, SettingsStep::FinishMerge { after, ends: theirs.ends_beyond(&ours.history) });
        self.clusters[at].seen = &self.clusters[at].seen | &self.clusters[source].seen;
        self.conflicts.extend(Vec::from_iter(Conflict::all(self.queue(at)).map(|it| it.1)));
    }

    fn succeed(&mut self, at: usize) {
        let former = self.view(at).roster.primary;
        let epoch = self.view(at).standing().epoch;
        for other in self.partners(at) {
            if self.reaches(at, other) && roles::ruling(self.view(other)) != Some(former) {
                self.follow(at, other);
            } else if other != usize::from(former.cluster) && !self.view(at).is_forced {
                return;
            }
        }
        if self.head(at).is_some() {
            self.note("primary", at);
            let term = awaited::term_of_successor(self.queue(at), former);
            self.edit_roster(at, |it| it.primary = Primacy { term, cluster: at as u8, epoch });
        }
    }

    /// One turn of the leader's loop.
    fn lead(&mut self, at: usize) {
        let view = self.view(at);
        match roles::ruling(view) {
            _ if view.own_member().is_removed || !self.clusters[at].is_on => {}
            Some(primacy) if primacy.cluster == view.own => self.reunite(at, primacy),
            Some(primacy) => {
                let is_further = |it: &usize| self.head(*it).is_some_and(|head| head.primacy == primacy);
                let mut sources = [primacy.cluster.into()]
                    .into_iter()
                    .chain(self.partners(at).into_iter().filter(is_further));
                if let Some(source) = sources.find(|it| self.reaches(at, *it)) {
                    self.follow(at, source);
                }
            }
            None if view.roster.heir_of(view.roster.primary.cluster) == Some(view.own) => self.succeed(at),
            None => {}
        }
    }

    /// Gives all loops some turns.
    fn settle(&mut self) {
        for at in (0..self.clusters.len()).cycle().take(4 * self.clusters.len()) {
            (0..self.clusters.len()).for_each(|other| self.hear(at, other));
            self.lead(at);
            self.check_recipients();
        }
    }

    fn change(&mut self, at: usize, item: Item, value: u16) {
        let Cluster { site, seen, forcings, .. } = &mut self.clusters[at];
        site.set(item, value);
        let made = Made {
            item,
            value: site.get(item),
            after: seen.clone(),
            forcings: forcings.clone(),
            is_confirmed: false,
        };
        seen.insert(self.changes.len());
        let head = self.head(at);
        let mut is_confirmed = roles::confirms_alone(self.view(at));
        let witness = self
            .partners(at)
            .into_iter()
            .find(|it| self.reaches(at, *it) && roles::ruling(self.view(*it)) == head.map(|it| it.primacy));
        if let Some(witness) = witness {
            self.follow(witness, at);
            is_confirmed |= self.head(witness) == head;
        }
        is_confirmed &= !self.clusters[at].is_removed;
        self.note(if is_confirmed { "confirmed" } else { "unconfirmed" }, (at, item, value));
        self.changes.push(Made { is_confirmed, ..made });
    }

    /// Gives [`TRADED`] to `customer` with a server and a feed, or removes it with 0. Then takes a message.
    fn trade(&mut self, at: usize, customer: u16, server: u16) {
        let former = owner_in(self.queue(at));
        let mut change = SettingsChange::default();
        let mut put = |key: String, value| change.records.extend(record(&key, value).records);
        if former != Some(customer) {
            put(
                format!("owner/{TRADED}"),
                (customer > 0).then(|| json!({ "customer": customer.to_string() })),
            );
        }
        for other in 1..=2 {
            let key = format!("feed/{other}/{TRADED}");
            let wanted = other == customer && server > 0;
            if wanted != self.queue(at).records().get(&key).is_some() {
                put(key, wanted.then(|| json!({})));
            }
        }
        let route =
            DomainSettings { hosts: vec![("mx".into(), 10 * customer + server)], ..Default::default() };
        change
            .routes
            .push((TRADED.into(), if customer > 0 { RouteChange::Set(route) } else { RouteChange::Remove }));
        self.note("trade", (at, customer, server));
        self.write(at, change);
        let mut envelope = Envelope {
            sender: ReversePath(None),
            recipients: vec![Recipient::new(Mailbox::parse(&format!("ann@{TRADED}")).unwrap(), false)],
            eight_bit: false,
            arrival_unix_s: 0,
            confidential: false,
            extensions: Default::default(),
        };
        self.queue(at).note_owners(&mut envelope);
        self.mail.extend((customer > 0).then_some((customer, envelope)));
    }

    fn close(&mut self, at: usize, lost: usize, heir: Option<ClusterNumber>) {
        let epoch = self.view(at).roster.standing(lost as u8).epoch;
        self.edit_roster(at, |roster| roster.close(lost as u8, epoch, heir));
    }

    /// `fleet take-over`. In a fleet of two it has no witness.
    fn take_over(&mut self, at: usize, lost: usize) {
        let witness = self.view(at).keepers().into_iter().map(usize::from).find(|it| *it != lost);
        let agrees = witness.is_none_or(|it| self.reaches(at, it) && !self.reaches(it, lost));
        if agrees && self.partners(at).contains(&lost) && !self.reaches(at, lost) {
            self.note("take-over", [at, lost]);
            self.clusters[at].forcings.extend(witness.is_none().then_some(self.story.len()));
            self.close(witness.unwrap_or(at), lost, None);
            witness.into_iter().for_each(|it| self.hear(at, it));
        }
    }

    /// `fleet run-alone`, whether the others are down or only cut off.
    fn run_alone(&mut self, at: usize) {
        let others = Vec::from_iter(self.view(at).keepers().into_iter().map(usize::from));
        if !others.is_empty() && !others.iter().any(|it| self.reaches(at, *it)) {
            self.note("run-alone", at);
            self.clusters[at].forcings.insert(self.story.len());
            others.into_iter().for_each(|lost| self.close(at, lost, Some(at as u8)));
            self.clusters[at].site.apply(Command::Fleet { change: FleetCommand::Forced(true) });
        }
    }

    /// True if `at` may change the members. An operator who does so on both sides makes two fleets.
    fn all_answer(&self, at: usize) -> bool {
        let knows_all = self.view(at).roster.present().map(|it| usize::from(it.0)).eq(self.members());
        knows_all && self.may_change(at) && self.partners(at).iter().all(|it| self.reaches(at, *it))
    }

    /// `fleet remove`, which gives up the changes that only `lost` has. It keeps running.
    fn remove(&mut self, at: usize, lost: usize) {
        if self.all_answer(at) && self.view(at).roster.standing(lost as u8).state == ClusterState::Lost {
            self.note("remove", [at, lost]);
            self.clusters[lost].is_removed = true;
            self.edit_roster(at, |roster| roster.members.get_mut(&(lost as u8)).unwrap().is_removed = true);
            let kept =
                BTreeSet::from_iter(self.members().iter().flat_map(|it| self.clusters[*it].seen.clone()));
            self.changes.iter_mut().enumerate().for_each(|(id, it)| it.is_confirmed &= kept.contains(&id));
        }
    }

    /// `fleet add` and `fleet open`.
    fn add(&mut self, at: usize) {
        let mut roster = self.view(at).roster.clone();
        let new = self.clusters.len();
        let member = FleetMember { name: format!("dc{new}"), ..FleetMember::default() };
        if self.all_answer(at) && roster.invite(member) == Ok(new as u8) {
            self.note("add", [at, new]);
            let site = Site::joining(new as u8, roster.clone());
            let forcings = self.clusters[at].forcings.clone();
            self.clusters.push(Cluster { site, is_on: true, is_removed: false, seen: [].into(), forcings });
            self.edit_roster(at, |own| own.merge(&roster));
            self.partners(at).into_iter().for_each(|it| self.hear(it, at));
            self.settle();
            self.edit_roster(new, |roster| roster.set_state(new as u8, ClusterState::Open));
        }
    }

    /// Lists the confirmed changes of `item` that no author has replaced knowingly.
    fn standing(&self, item: Item) -> impl Iterator<Item = &Made> {
        let all = move || self.changes.iter().enumerate().filter(move |(_, it)| it.item == item);
        all()
            .filter(move |(id, it)| it.is_confirmed && !all().any(|(_, later)| later.after.contains(id)))
            .map(|it| it.1)
    }

    /// Only a cluster that has not heard of a forced takeover may refuse what was confirmed after it.
    fn check_recipients(&mut self) {
        for at in self.members().into_iter().filter(|it| self.clusters[*it].is_on) {
            let is_complete = settings_lease::is_complete(self.queue(at), self.lease(at));
            for n in [1, 2] {
                let listing =
                    self.queue(at).lookup_mailbox(&Mailbox::parse(&format!("m{n}@{DOMAIN}")).unwrap());
                let is_known = self
                    .standing(Item::Mailbox(n))
                    .any(|it| it.value > 0 && it.forcings.is_subset(&self.clusters[at].forcings));
                let is_lacking = is_known && listing == MailboxLookup::Missing;
                assert!(!(is_lacking && is_complete), "{at} refuses m{n}");
                *self.counts.entry("deferred").or_default() += usize::from(is_lacking);
            }
        }
    }

    fn step(&mut self) {
        let members = self.members();
        let all = self.clusters.len();
        let a = members[self.below(members.len())];
        let b = self.below(all);
        let action = self.below(40);
        let item = ITEMS[self.below(ITEMS.len())];
        let value = self.below(3) as u16;
        let server = self.below(2) as u16;
        match action {
            0..5 => {
                self.clusters[b].is_on ^= true;
                self.note("power", (b, self.clusters[b].is_on));
            }
            5..8 if self.cut.remove(&[a.min(b), a.max(b)]) => self.note("mend", [a, b]),
            5..8 => {
                self.cut.insert([a.min(b), a.max(b)]);
                self.note("cut", [a, b]);
            }
            8..14 => {
                self.note("settle", ());
                self.settle();
            }
            _ if !self.clusters[a].is_on => {}
            14..17 => {
                self.note("hear", [a, b]);
                self.hear(a, b);
            }
            17..20 => {
                self.note("lead", a);
                self.lead(a);
            }
            20..23 => self.run_alone(a),
            23..25 => self.take_over(a, b),
            25 => self.remove(a, b),
            26..28 => self.add(a),
            // Its journal forgets everything.
            28 => {
                let now = ClusterTime(self.queue(a).now().0 + 2 * 86_400_000);
                self.clusters[a].site.apply(Command::Tick { now });
            }
            _ if !self.may_change(a) => {}
            29..33 => self.trade(a, value, server),
            _ => self.change(a, item, value),
        }
        self.check_recipients();
    }

    /// Lets all members return, and checks what they agree on.
    fn heal(&mut self) {
        self.note("heal", ());
        self.cut.clear();
        self.clusters.iter_mut().for_each(|it| it.is_on = !it.is_removed);
        (0..3).for_each(|_| self.settle());
        let members = self.members();
        for at in members.iter().copied() {
            assert_eq!(self.head(at), self.head(members[0]), "{at} never catches up");
            assert_eq!(awaited::clusters(self.queue(at)), [0_u8; 0], "{at} defers for ever");
            for (item, made) in
                ITEMS.into_iter().flat_map(|item| self.standing(item).map(move |it| (item, it)))
            {
                let is_kept = self.clusters[at].site.get(item) == made.value;
                assert!(is_kept || is_listed(item, &self.conflicts), "{item:?} is undone unseen at {at}");
            }
            let owner = owner_in(self.queue(at)).map(|it| format!("feed/{it}/{TRADED}"));
            let mut feeds = self.queue(at).records().range("feed/", None);
            assert!(feeds.all(|it| Some(it.0) == owner.as_deref()), "a former owner feeds the list");
        }
    }
}

/// Seeds that have found a fault.
const FOUND: [u64; 4] = [68, 135, 237, 529];

/// `HOLDFAST_SEEDS` sets the number of runs.
#[test]
fn p5_a_divided_fleet_keeps_changes_mailboxes_and_customers_in_any_schedule() {
    let runs = std::env::var("HOLDFAST_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(100);
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut failed = Vec::new();
    for seed in BTreeSet::from_iter((0..runs).chain(FOUND)) {
        let mut fleet = Fleet::new(seed);
        let play = std::panic::AssertUnwindSafe(|| {
            (0..120).for_each(|_| fleet.step());
            fleet.heal();
        });
        if std::panic::catch_unwind(play).is_err() {
            println!("seed {seed}: {}", fleet.story.join(", "));
            failed.push(seed);
        }
        fleet.counts.into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
    }
    println!("{runs} runs: {counts:?}");
    assert_eq!(failed, [0; 0]);
    for what in ["run-alone", "take-over", "remove", "add", "merge", "trade", "deferred"] {
        assert!(counts.get(what).is_some_and(|count| *count as u64 >= runs / 50), "too few of {what}");
    }
}
