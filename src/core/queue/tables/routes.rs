//! Pure. The route table: each domain's settings, their lookup, their changes and their rows.
//!
//! From [`feature_level::TAGS`] on, each entry is a checkpoint row. Below it, the small tables
//! carry them all.
//!
//! An alias holds a copy of its main domain's settings, renewed by the entry that changes those. If
//! the main domain loses its route, the alias keeps the last copy.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::OnceLock;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::route_summary::RouteSummary;
use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, named_row_key, read_rows};
use crate::queue::answer::CommandResult;
use crate::queue::drill_domain;
use crate::queue::feature_level;
use crate::queue::message::ClusterTime;
pub use crate::queue::route_options::{AddressFamily, Protocol, RouteLimits, TlsMin, TlsPolicy};
use crate::queue::settings::DomainSettings;
use crate::queue::tagged::Tags;

/// The table's first row key.
const ROWS_FROM: u128 = 193 << 120;
/// The byte after a row's level, which tells it from the rows of other tables.
const MARK: u8 = b'D';
/// Rows that are read in one step.
const READ_BATCH: usize = 1000;

/// The entries by name: a domain, `.domain` or `*`.
pub type RouteEntries = BTreeMap<String, RouteEntry>;

/// A domain's entry in the route table. The order of fields is part of the format.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct RouteEntry {
    /// The settings; `None` while the domain's mail is held.
    pub route: Option<DomainSettings>,
    /// Time of the last effective change.
    pub since: ClusterTime,
    /// Log index of the last change.
    pub made_by: LogIndex,
}

impl RouteEntry {
    /// Returns the main domain, if this is the entry of an alias.
    pub fn alias_of(&self) -> Option<&str> {
        self.route.as_ref()?.alias_of.as_deref()
    }
}

/// A change to a domain's entry in the route table.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly every change sets a route")]
pub enum RouteChange {
    /// Sets or replaces the route.
    Set(DomainSettings),
    /// Holds the domain's mail until a route is set again.
    Hold,
    /// Removes the entry.
    Remove,
}

impl RouteChange {
    /// Returns the tags that all members must know.
    pub fn required_tags(&self) -> Tags {
        match self {
            RouteChange::Set(settings) => settings.required_tags(),
            RouteChange::Hold | RouteChange::Remove => Tags::new(),
        }
    }
}

/// Finds the entry for `domain` and its name: exact, else the nearest `.parent`, else `*`.
pub(crate) fn lookup<'a>(routes: &'a RouteEntries, domain: &str) -> Option<(&'a str, &'a RouteEntry)> {
    let found = names_matching(domain).find_map(|name| routes.get_key_value(name));
    found.map(|(name, entry)| (name.as_str(), entry))
}

/// Lists the names that match `domain`, narrowest first: itself, each `.parent`, and `*`.
pub(crate) fn names_matching(domain: &str) -> impl Iterator<Item = &str> {
    let parents = domain.match_indices('.').map(|(at, _)| &domain[at..]);
    std::iter::once(domain).chain(parents).chain(["*"])
}

/// Returns the feature level that a route change needs.
pub fn required_level(change: &RouteChange) -> u8 {
    match change {
        RouteChange::Set(route) if route.changed().next().is_some() => feature_level::TAGS,
        RouteChange::Set(route) if route.guarded => feature_level::GUARDED_ROUTES,
        RouteChange::Set(route) if !route.limits.is_empty() => feature_level::ROUTE_LIMITS,
        RouteChange::Set(route) if route.greylist => feature_level::GREYLIST,
        RouteChange::Set(route) if route.protocol == Protocol::Lmtp => feature_level::LMTP,
        RouteChange::Set(route) if !route.pins.is_empty() => feature_level::PINS,
        RouteChange::Set(_) | RouteChange::Hold | RouteChange::Remove => feature_level::OLDEST,
    }
}

/// The table.
#[derive(Default)]
pub(crate) struct Routes {
    entries: RouteEntries,
    /// Names changed or removed since the last checkpoint; `None` while the entries have no rows.
    dirty: Option<BTreeSet<String>>,
    /// Each main domain with each of its aliases. Derived from `entries`.
    aliases: BTreeSet<(String, String)>,
    /// Derived from `entries` on demand.
    summary: OnceLock<RouteSummary>,
}

impl RouteSummary {
    fn of(entries: &RouteEntries) -> RouteSummary {
        let routes = || entries.values().filter_map(|entry| entry.route.as_ref());
        let drills = entries.iter().filter(|(domain, _)| drill_domain::is_reserved(domain));
        let mut filters = Vec::new();
        for filter in routes().filter(|it| it.filter).map(|it| (it.filter_profile, it.if_away)) {
            if !filters.contains(&filter) {
                filters.push(filter);
            }
        }
        RouteSummary {
            shortest_lifetime_ms: routes().filter_map(|it| it.lifetime_ms).min(),
            drills: drills.map(|(domain, entry)| (domain.clone(), entry.since)).collect(),
            filters,
        }
    }
}

fn row(name: &str, entry: &RouteEntry) -> (u128, Vec<u8>) {
    (named_row_key(ROWS_FROM, name), encode_row(Routes::LEVEL, &(MARK, name, entry)))
}

impl Routes {
    /// Takes the entries that the small tables carried.
    pub(crate) fn without_rows(entries: RouteEntries) -> Routes {
        let aliases = entries.iter().filter_map(|(name, it)| Some((it.alias_of()?.into(), name.clone())));
        Routes { aliases: aliases.collect(), entries, dirty: None, summary: OnceLock::new() }
    }

    /// Lists the aliases of `main`.
    pub(crate) fn aliases_of(&self, main: &str) -> Vec<String> {
        let from_main = self.aliases.range((main.to_string(), String::new())..);
        from_main.take_while(|(it, _)| it == main).map(|(_, alias)| alias.clone()).collect()
    }

    /// Returns the settings that an alias of `main` gets, unless `main` has none of its own.
    fn followed(&self, main: &str) -> Option<DomainSettings> {
        let own = self.entries.get(main)?.route.as_ref().filter(|it| it.alias_of.is_none())?;
        Some(own.for_alias_of(main))
    }

    pub(crate) fn entries(&self) -> &RouteEntries {
        &self.entries
    }

    pub(crate) fn summary(&self) -> &RouteSummary {
        self.summary.get_or_init(|| RouteSummary::of(&self.entries))
    }

    /// Gives each entry a row in the next checkpoint, unless they have rows.
    pub(crate) fn move_to_rows(&mut self) {
        self.dirty.get_or_insert_with(|| self.entries.keys().cloned().collect());
    }

    /// Applies the change of log entry `at`. Returns true if the queue must be scanned again.
    pub(crate) fn change(
        &mut self,
        at: LogIndex,
        now: ClusterTime,
        name: String,
        change: RouteChange,
    ) -> bool {
        let is_changed = self.change_one(at, now, name.clone(), change);
        for alias in self.aliases_of(&name) {
            if let Some(route) = self.followed(&name).filter(|_| is_changed) {
                self.change_one(at, now, alias, RouteChange::Set(route));
            }
        }
        is_changed
    }

    fn change_one(&mut self, at: LogIndex, now: ClusterTime, name: String, change: RouteChange) -> bool {
        if let Some(main) = self.entries.get(&name).and_then(RouteEntry::alias_of) {
            self.aliases.remove(&(main.into(), name.clone()));
        }
        let route = match change {
            RouteChange::Set(route) => {
                self.aliases.extend(route.alias_of.clone().map(|main| (main, name.clone())));
                route.alias_of.as_ref().and_then(|main| self.followed(main)).or(Some(route))
            }
            RouteChange::Hold => None,
            RouteChange::Remove => {
                if self.entries.remove(&name).is_some() {
                    self.touch(name);
                }
                return true;
            }
        };
        // A script may set all routes repeatedly; an identical route must not cost a queue scan.
        let identical = self.entries.get(&name).filter(|entry| route.is_some() && entry.route == route);
        let unchanged_since = identical.map(|entry| entry.since);
        let entry = RouteEntry { route, since: unchanged_since.unwrap_or(now), made_by: at };
        self.entries.insert(name.clone(), entry);
        self.touch(name);
        unchanged_since.is_none()
    }

    fn touch(&mut self, name: String) {
        self.summary.take();
        if let Some(dirty) = &mut self.dirty {
            dirty.insert(name);
        }
    }
}

impl Table for Routes {
    type Command = Infallible;
    const LEVEL: u8 = feature_level::TAGS;
    const KEYS: Range<u128> = ROWS_FROM..ROWS_FROM + (1 << 120);

    fn admits(&self, command: &Infallible, _: bool) -> bool {
        match *command {}
    }

    fn apply(&mut self, _: LogIndex, _: ClusterTime, command: Infallible) -> CommandResult {
        match command {}
    }

    fn delta(&mut self) -> RowChanges {
        let (mut rows, mut gone) = RowChanges::default();
        for name in self.dirty.iter_mut().flat_map(std::mem::take) {
            match self.entries.get(&name) {
                Some(entry) => rows.push(row(&name, entry)),
                None => gone.push(named_row_key(ROWS_FROM, &name)),
            }
        }
        (rows, gone)
    }

    fn snapshot(&self) -> impl Iterator<Item = SnapshotChunk> + Send + use<> {
        let entries = self.dirty.as_ref().map(|_| self.entries.clone()).unwrap_or_default();
        entries
            .into_iter()
            .map(|(name, entry)| SnapshotChunk { rows: vec![row(&name, &entry)], bodies: Vec::new() })
    }

    fn load(rows: Option<&dyn RowSource>) -> Result<Routes, String> {
        let mut entries = RouteEntries::new();
        read_rows(rows, Self::KEYS, READ_BATCH, |_, row| {
            let (_, name, entry): (u8, String, RouteEntry) = decode_row("row of a domain's settings", row)?;
            entries.insert(name, entry);
            Ok(())
        })?;
        Ok(Routes { dirty: Some(BTreeSet::new()), ..Routes::without_rows(entries) })
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        let (_, name, _): (u8, String, RouteEntry) =
            row.starts_with(&[Self::LEVEL, MARK]).then(|| decode_row("row", row))?.ok()?;
        Some(format!("the settings of {name}"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A restore, a replica's copy and `apply` each set routes in their own order.
        #[test]
        fn aliases_follow_in_any_order_and_across_restarts(steps in prop::collection::vec((0..4_u8, 0..9_u8, 0..3_u64), 0..40)) {
            let mut routes = Routes::default();
            for (name, act, value) in steps {
                let own = DomainSettings { lifetime_ms: Some(value), ..DomainSettings::default() };
                let change = match act {
                    0..4 => RouteChange::Set(own.for_alias_of(&act.to_string())),
                    4 => RouteChange::Hold,
                    5 => RouteChange::Remove,
                    _ => RouteChange::Set(own),
                };
                routes.change(LogIndex(1), ClusterTime(0), name.to_string(), change);
                prop_assert_eq!(&Routes::without_rows(routes.entries.clone()).aliases, &routes.aliases);
                prop_assert_eq!(routes.summary(), &RouteSummary::of(&routes.entries));
                for (main, alias) in &routes.aliases {
                    prop_assert!(routes.followed(main).is_none_or(|it| routes.entries[alias].route == Some(it)));
                }
            }
        }
    }
}
