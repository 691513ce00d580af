//! Pure. The route table: each domain's settings, their lookup, their changes and their rows.
//!
//! From [`feature_level::TAGS`] on, each entry is a checkpoint row. Below it, the small tables
//! carry them all.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;

use bincode::{Decode, Encode};
use holdfast_cluster::{LogIndex, RowSource, SnapshotChunk};

use super::row_codec::{decode_row, encode_row};
use super::table::{RowChanges, Table, named_row_key, read_rows};
use crate::queue::answer::CommandResult;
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

/// A change to a domain's entry in the route table.
#[derive(Clone, PartialEq, Eq, Debug)]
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
}

fn row(name: &str, entry: &RouteEntry) -> (u128, Vec<u8>) {
    (named_row_key(ROWS_FROM, name), encode_row(Routes::LEVEL, &(MARK, name, entry)))
}

impl Routes {
    /// Takes the entries that the small tables carried.
    pub(crate) fn without_rows(entries: RouteEntries) -> Routes {
        Routes { entries, dirty: None }
    }

    pub(crate) fn entries(&self) -> &RouteEntries {
        &self.entries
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
        let route = match change {
            RouteChange::Set(route) => Some(route),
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
        Ok(Routes { entries, dirty: Some(BTreeSet::new()) })
    }

    fn describe_row(row: &[u8]) -> Option<String> {
        let (_, name, _): (u8, String, RouteEntry) =
            row.starts_with(&[Self::LEVEL, MARK]).then(|| decode_row("row", row))?.ok()?;
        Some(format!("the settings of {name}"))
    }
}
