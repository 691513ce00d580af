//! Pure. Merges the settings of two clusters that have both changed them since they parted.
//!
//! A setting that only one side has changed gets that side's value. Any other difference is a
//! [`Conflict`]:
//!
//! | setting | the value that counts |
//! | --- | --- |
//! | route | one that takes mail, then one that demands TLS, then the primary's |
//! | mailbox | it exists |
//! | pause | it runs |
//! | record | see `tenancy/merging.rs` |
//! | route, list and records of a domain that has changed hands | those of the side whose owner counts |
//! | record or domain of a customer that one side has removed | that side's |

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::queue::DomainSettings;
use holdfast_core::queue::record_change::{REMOVED, RecordWrite};
use holdfast_core::queue::shared_settings::change::SettingsChange;
use holdfast_core::queue::shared_settings::copy::{List, SettingsCopy};
use holdfast_core::queue::shared_settings::position::{History, Position};
use holdfast_core::queue::tables::last_changes::{LAST_CHANGES_MAX, Setting, SettingId};
use holdfast_core::queue::tables::mailboxes::ListChange;
use holdfast_core::queue::tables::routes::RouteChange;
use holdfast_core::queue::tables::routes::TlsPolicy;
use holdfast_core::text::counted;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::kind::Kind;
use holdfast_tenancy::merging::{self, Rule};

use super::conflict::Conflict;
use super::wording;

/// Most mailboxes in one conflict, so that it fits into a record.
const NAMES_MAX: usize = 400;

/// The indexes of the primary and of the other cluster in each pair.
const OURS: usize = 0;
const THEIRS: usize = 1;

/// The settings of one cluster, with their past.
pub(super) struct Branch {
    pub(super) settings: SettingsCopy,
    pub(super) history: History,
    pub(super) last_changes: Vec<(SettingId, Position)>,
}

impl Branch {
    /// Returns the last changes that `other` lacks.
    fn changes_beyond(&self, other: &Branch) -> BTreeMap<SettingId, Position> {
        self.last_changes.iter().copied().filter(|(_, at)| !other.history.includes(*at)).collect()
    }

    /// Returns the last changes that `primary` must note, also where a value stays. A third cluster's
    /// merge depends on them. A setting that both have changed was last changed by the merge, at `merged`.
    pub(super) fn last_changes_for(&self, primary: &Branch, merged: Position) -> Vec<(SettingId, Position)> {
        let ours = primary.changes_beyond(self);
        self.changes_beyond(primary)
            .into_iter()
            .map(|(id, at)| (id, if ours.contains_key(&id) { merged } else { at }))
            .collect()
    }

    /// Returns the ends that `history` must get to include this branch.
    pub(super) fn ends_beyond(&self, history: &History) -> Vec<Position> {
        let all = self.history.ends().iter().copied().chain(self.history.head());
        all.filter(|end| !history.includes(*end)).collect()
    }
}

/// One side of a merge.
struct Side<'a> {
    settings: &'a SettingsCopy,
    /// The settings whose last change the other side lacks.
    changed: BTreeSet<SettingId>,
}

impl Side<'_> {
    fn has_changed(&self, setting: Setting<'_>) -> bool {
        self.changed.contains(&setting.id())
    }

    /// The oldest changes give way first. So some are unknown only if all known ones are new.
    fn may_have_changed(&self, setting: Setting<'_>) -> bool {
        self.changed.len() >= LAST_CHANGES_MAX || self.has_changed(setting)
    }
}

struct Merge<'a> {
    sides: [Side<'a>; 2],
    /// The domains that have changed hands, each with the side whose owner counts.
    moved: BTreeMap<&'a str, usize>,
    /// The customers that the merge removes, each with the side that lacks it already.
    removed: BTreeMap<&'a str, usize>,
    conflicts: Vec<Conflict>,
}

/// Returns the merged settings, and the records of the new conflicts, which are among them.
pub(super) fn merge(ours: &Branch, theirs: &Branch) -> (SettingsCopy, Vec<RecordWrite>) {
    let sides = [(ours, theirs), (theirs, ours)].map(|(own, other)| Side {
        settings: &own.settings,
        changed: own.changes_beyond(other).into_keys().collect(),
    });
    let mut merge = Merge { sides, moved: BTreeMap::new(), removed: BTreeMap::new(), conflicts: Vec::new() };
    let a = &ours.settings;
    let b = &theirs.settings;
    let mut merged = SettingsCopy::default();
    let (customers, mut keys): (Vec<_>, Vec<_>) =
        names(&a.records, &b.records).partition(|key| Kind::of(key) == Some(Kind::Customer));
    merged.records.extend(customers.iter().filter_map(|key| Some((key.to_string(), merge.record(key)?))));
    merge.note_removals(&customers, &mut merged);
    keys.sort_by_cached_key(|key| Kind::of(key) != Some(Kind::Owner));
    merged.records.extend(keys.into_iter().filter_map(|key| Some((key.into(), merge.record(key)?))));
    merging::rebuild_indexes(&mut merged.records);
    for side in &merge.sides {
        let has_changed = |key: &str| side.has_changed(Setting::Record(key));
        merging::keep_removals_of_senders(&side.settings.records, &has_changed, &mut merged.records);
    }
    merging::end_outdated_sessions([&a.records, &b.records], &mut merged.records);
    merged.routes.extend(names(&a.routes, &b.routes).filter_map(|it| Some((it.into(), merge.route(it)?))));
    merge.end_stray_aliases(&mut merged);
    merging::keep_redirections([&a.records, &b.records], &mut merged);
    merged.lists.extend(names(&a.lists, &b.lists).filter_map(|it| Some((it.into(), merge.list(it)?))));
    for name in names(&a.pauses, &b.pauses) {
        let side = merge.pause(name);
        merged.pauses.extend([a, b][side].pauses.get(name).map(|it| (name.into(), it.clone())));
    }
    let conflicts = Vec::from_iter(merge.conflicts.into_iter().map(|it| it.into_record(&merged)));
    merged.records.extend(conflicts.iter().map(|it| (it.key.clone(), it.clone())));
    (merged, conflicts)
}

fn names<'a, T>(a: &'a BTreeMap<String, T>, b: &'a BTreeMap<String, T>) -> impl Iterator<Item = &'a str> {
    BTreeSet::from_iter(a.keys().chain(b.keys()).map(String::as_str)).into_iter()
}

impl<'a> Merge<'a> {
    fn both<T>(&self, read: impl Fn(&'a SettingsCopy) -> T) -> [T; 2] {
        self.sides.each_ref().map(|side| read(side.settings))
    }

    /// Returns the side that has changed any of `settings`, unless both or neither may have.
    fn only_author(&self, settings: &[Setting<'_>]) -> Option<usize> {
        match self.sides.each_ref().map(|side| settings.iter().any(|it| side.may_have_changed(*it))) {
            [true, false] => Some(OURS),
            [false, true] => Some(THEIRS),
            _ => None,
        }
    }

    fn record(&mut self, key: &'a str) -> Option<RecordWrite> {
        let both = self.both(|it| it.records.get(key));
        let values = both.map(|write| write?.value.as_deref());
        if values[OURS] == values[THEIRS] {
            return both[OURS].cloned();
        }
        let kind = Kind::of(key);
        let domain = key.rsplit('/').next().unwrap_or_default();
        let author = self.only_author(&[Setting::Record(key)]);
        let by_owner = self.overruling_side(key, values);
        let (kept, other) = match (by_owner.or(author), values) {
            (Some(side), _) => (both[side].cloned(), (author != Some(side)).then(|| both[1 - side].cloned())),
            (None, [Some(ours), Some(theirs)]) => {
                let write = |value| both[OURS].map(|it| RecordWrite { value: Some(value), ..it.clone() });
                let (kept, other) = merging::join(key, ours, theirs);
                (write(kept), other.map(write))
            }
            (None, _) => {
                let (side, is_conflict) = self.presence(key, usize::from(both[OURS].is_none()));
                (both[side].cloned(), is_conflict.then(|| both[1 - side].cloned()))
            }
        };
        let loser = usize::from(kept.as_ref() == both[OURS]);
        if kind == Some(Kind::Owner) && (author.is_none() || both[loser].is_some()) {
            self.moved.insert(domain, 1 - loser);
        }
        if let Some(other) = other.filter(|_| Rule::of(key) != Rule::Bookkeeping) {
            let shown = [&kept, &other].map(|it| it.as_ref()?.value.as_deref().filter(|it| *it != REMOVED));
            let texts = wording::records(shown);
            let records = vec![other.unwrap_or(RecordWrite { key: key.into(), value: None, ttl_ms: None })];
            let change = merging::stands_by_itself(key)
                .then(|| SettingsChange { records, ..SettingsChange::default() });
            self.conflicts.push(Conflict::new(format!("the record {key}"), texts, change));
        }
        kept
    }

    /// Notes those of the `customers` that are not among the `merged` records.
    fn note_removals(&mut self, customers: &[&'a str], merged: &mut SettingsCopy) {
        for id in customers.iter().filter_map(|key| key.rsplit('/').next()) {
            let keys = merging::customer_keys(id);
            if keys.iter().any(|key| merged.records.contains_key(key)) {
                continue;
            }
            match self.both(|side| keys.iter().find_map(|key| side.records.get(key))) {
                // Each side has deleted the other's key, by a change of the restriction.
                [Some(ours), Some(theirs)] => {
                    let restricted = if ours.key == keys[0] { ours } else { theirs };
                    merged.records.insert(restricted.key.clone(), restricted.clone());
                }
                [ours, _] => drop(self.removed.insert(id, usize::from(ours.is_some()))),
            }
        }
    }

    /// Returns the side whose value counts whoever has changed it, because its customer or domain is gone.
    fn overruling_side(&self, key: &str, values: [Option<&[u8]>; 2]) -> Option<usize> {
        let owners = values.into_iter().filter_map(|value| merging::owner_in(key, value?));
        let mut customers = merging::customers_in(key).map(String::from).chain(owners);
        let by_domain = merging::domain_of(key).and_then(|domain| self.moved.get(domain));
        customers.find_map(|id| self.removed.get(&*id)).or(by_domain).copied()
    }

    /// Decides on a record that only `holder` has. Returns the side that wins, and true for a conflict.
    fn presence(&self, key: &str, holder: usize) -> (usize, bool) {
        let [was_written, was_deleted] =
            [holder, 1 - holder].map(|side| self.sides[side].has_changed(Setting::Record(key)));
        let has_lifetime = self.sides[holder].settings.records[key].ttl_ms.is_some();
        match Rule::of(key) {
            // It has expired on one side. The time of a cluster that was off has stood still.
            _ if has_lifetime && !was_written && !was_deleted => (OURS, false),
            // The other side has dropped an old block, to which this one has added new entries.
            _ if was_written && Kind::of(key) == Some(Kind::ActivityBlock) => (holder, false),
            // The other side has only packed the sender, or an earlier removal of it.
            _ if was_written && self.both(|it| merging::is_packed(key, &it.records)).contains(&true) => {
                (holder, false)
            }
            Rule::Hold => (holder, true),
            Rule::Access if !was_written => (1 - holder, true),
            Rule::Access | Rule::Setting | Rule::Bookkeeping => {
                (if was_deleted { 1 - holder } else { holder }, true)
            }
        }
    }

    fn route(&mut self, name: &str) -> Option<Option<DomainSettings>> {
        let both = self.both(|it| it.routes.get(name));
        let [our_main, their_main] = both.map(|route| route?.as_ref()?.alias_of.as_ref());
        // An alias gets its settings from its main domain.
        if both[OURS] == both[THEIRS] || our_main.is_some() && our_main == their_main {
            return both[OURS].cloned();
        }
        let author = self.only_author(&[Setting::Route(name)]);
        let by_owner = self.moved.get(name).copied();
        let rank = both.map(|route| {
            route
                .map(|it| it.as_ref().map(|it| !matches!(it.tls, TlsPolicy::None | TlsPolicy::Opportunistic)))
        });
        let side = by_owner.or(author).unwrap_or(usize::from(rank[THEIRS] > rank[OURS]));
        if author != Some(side) {
            // Removing a route has to count its waiting mail, which only `route remove` does.
            let other = both[1 - side].cloned().flatten().filter(|_| by_owner.is_none());
            let change = other.map(|it| SettingsChange {
                routes: vec![(name.into(), RouteChange::Set(it))],
                ..SettingsChange::default()
            });
            let texts = wording::routes([both[side], both[1 - side]]);
            self.conflicts.push(Conflict::new(format!("the route of {name}"), texts, change));
        }
        both[side].cloned()
    }

    /// Ends each alias whose main domain is gone, is an alias, or has another owner. It keeps its own side's server.
    fn end_stray_aliases(&mut self, merged: &mut SettingsCopy) {
        let owner = |name: &str| merged.records.get(Owner::key(name).as_str()).map(|it| &it.value);
        let stray = Vec::from_iter(merged.routes.iter().filter_map(|(name, route)| {
            let main = route.as_ref()?.alias_of.clone()?;
            let is_main = matches!(merged.routes.get(&main), Some(Some(it)) if it.alias_of.is_none());
            (!is_main || owner(&main) != owner(name)).then(|| (name.clone(), main))
        }));
        for (name, main) in stray {
            merged.routes.get_mut(&name).into_iter().flatten().for_each(|it| it.alias_of = None);
            let texts = ["a domain by itself".into(), format!("an alias of {main}")];
            self.conflicts.push(Conflict::new(format!("the route of {name}"), texts, None));
        }
    }

    /// Returns the side whose pause counts.
    fn pause(&mut self, name: &str) -> usize {
        let both = self.both(|it| it.pauses.contains_key(name));
        let author = self.only_author(&[Setting::Pause(name)]);
        if author.is_none() && both != [true; 2] {
            let change = SettingsChange { pauses: vec![(name.into(), None)], ..SettingsChange::default() };
            let texts = ["paused", "resumed"].map(String::from);
            self.conflicts.push(Conflict::new(format!("the pause of {name}"), texts, Some(change)));
        }
        author.unwrap_or(usize::from(!both[OURS]))
    }

    fn list(&mut self, domain: &str) -> Option<List> {
        let both = self.both(|it| it.lists.get(domain));
        let author = self.only_author(&[Setting::List(domain)]);
        if both[OURS] == both[THEIRS] {
            return both[OURS].cloned();
        } else if let Some(side) = self.moved.get(domain).copied().or(author) {
            if author != Some(side) {
                let texts = ["the list of its present owner", "the list of another customer"];
                self.list_conflict(domain, texts.map(String::from), None);
            }
            return both[side].cloned();
        }
        let enforced = both.map(|list| list.is_some_and(|it| it.is_enforced));
        if enforced[OURS] != enforced[THEIRS] {
            let texts = ["any recipient is accepted", "only listed recipients are accepted"];
            self.list_conflict(domain, texts.map(String::from), Some(ListChange::Enforce));
        }
        let [Some(ours), Some(theirs)] = both else {
            return both[OURS].or(both[THEIRS]).map(|it| List { is_enforced: false, ..it.clone() });
        };
        let mut names = &ours.names | &theirs.names;
        let mut disputed = Vec::new();
        for name in ours.names.symmetric_difference(&theirs.names) {
            match self.only_author(&[Setting::Mailbox(domain, name), Setting::AllMailboxes(domain)]) {
                Some(side) if ![ours, theirs][side].names.contains(name) => drop(names.remove(name)),
                Some(_) => {}
                None => disputed.push(name.clone()),
            }
        }
        for some in disputed.chunks(NAMES_MAX) {
            let texts =
                [format!("with {}: {}", counted(some.len(), "name"), some.join(", ")), "without them".into()];
            self.list_conflict(domain, texts, Some(ListChange::Remove(some.into())));
        }
        Some(List { names, is_enforced: enforced == [true; 2] })
    }

    fn list_conflict(&mut self, domain: &str, texts: [String; 2], change: Option<ListChange>) {
        let change = change
            .map(|it| SettingsChange { lists: vec![(domain.into(), vec![it])], ..SettingsChange::default() });
        self.conflicts.push(Conflict::new(format!("the mailboxes of {domain}"), texts, change));
    }
}

#[cfg(test)]
mod tests;
