//! Pure. A full copy of another cluster's settings, and the changes that lead a replica to them.
//!
//! Only differences are written, so a route or mailbox that both clusters have is never absent.
//! The changes come in an order that keeps every state in between harmless:
//!
//! | first | then | because |
//! | --- | --- | --- |
//! | removed names and records | added ones | a full table has no room for both |
//! | a list's new names | its enforcement | a partial list must refuse nobody |
//! | lists, records and new pauses | routes | a new route takes and delivers mail at once |
//! | new routes | removed routes, ended pauses | waiting mail must not take a wider route |
//! | former aliases | other routes | an alias must not follow its main domain to a new owner |
//!
//! A domain's new owner and its new route are in one change.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_storage::codec;

use super::change::{SettingsChange, is_local_record};
use crate::queue::owners::OWNERS;
use crate::queue::record_change::{RecordWrite, SENDERS};
use crate::queue::service_state::{StateItem, StateItems};
use crate::queue::settings::DomainSettings;
use crate::queue::state::Queue;
use crate::queue::tables::mailboxes::ListChange;
use crate::queue::tables::pauses::RoutePause;
use crate::queue::tables::routes::RouteChange;

/// Encoded bytes at which a change ends. Its last item may exceed them.
const CHANGE_BYTES: usize = 128 << 10;
/// Most names in one item of a change.
const NAMES_PER_ITEM: usize = 1000;
/// Time by which a record may end sooner than its original without being written again.
const LIFETIME_SLACK_MS: u64 = 10_000;

impl Queue {
    /// Copies the settings that a fleet shares, as of the last applied entry.
    pub fn shared_settings(&self) -> StateItems {
        Box::new(self.service_state().filter(|item| match item {
            StateItem::Route(..) | StateItem::Pause(..) | StateItem::Mailboxes { .. } => true,
            StateItem::Record(write) => !is_local_record(&write.key),
            StateItem::Revocation(_) | StateItem::Audit(_) | StateItem::Policy(_) => false,
        }))
    }
}

/// A list of mailboxes.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct List {
    /// The names.
    pub names: BTreeSet<String>,
    /// True if it rejects other names.
    pub is_enforced: bool,
}

/// The settings of one cluster.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct SettingsCopy {
    /// The routes by name; `None` for one that is held.
    pub routes: BTreeMap<String, Option<DomainSettings>>,
    /// The pauses by name.
    pub pauses: BTreeMap<String, RoutePause>,
    /// The lists by domain.
    pub lists: BTreeMap<String, List>,
    /// The records by key.
    pub records: BTreeMap<String, RecordWrite>,
}

/// Changes of bounded size, in order.
#[derive(Default)]
struct Changes {
    all: Vec<SettingsChange>,
    /// The bytes that the last change may still take.
    room: usize,
}

impl Changes {
    fn with_room(&mut self, bytes: usize) -> &mut SettingsChange {
        if self.room == 0 {
            self.all.push(SettingsChange::default());
            self.room = CHANGE_BYTES;
        }
        self.room = self.room.saturating_sub(bytes);
        self.all.last_mut().expect("a change was pushed when there was no room")
    }

    fn record(&mut self, write: RecordWrite) {
        self.with_room(write.key.len() + write.value.as_ref().map_or(0, Vec::len) + 16).records.push(write);
    }

    fn list(&mut self, domain: &str, change: ListChange) {
        let item = (domain.to_string(), vec![change]);
        self.with_room(codec::encode(&item).len()).lists.push(item);
    }

    fn names<'a>(
        &mut self,
        domain: &str,
        names: impl Iterator<Item = &'a String>,
        change: fn(Vec<String>) -> ListChange,
    ) {
        for names in Vec::from_iter(names.cloned()).chunks(NAMES_PER_ITEM) {
            self.list(domain, change(names.to_vec()));
        }
    }

    fn route(&mut self, name: &str, change: RouteChange, owner: Option<RecordWrite>) {
        let item = (name.to_string(), change);
        let change = self.with_room(codec::encode(&(&item, &owner)).len());
        change.routes.push(item);
        change.records.extend(owner);
    }

    fn pause(&mut self, name: &str, pause: Option<RoutePause>) {
        let item = (name.to_string(), pause);
        self.with_room(codec::encode(&item).len()).pauses.push(item);
    }
}

/// True if a replica that has `own` needs no write of `wanted`.
fn is_as_good(own: &RecordWrite, wanted: &RecordWrite) -> bool {
    own.value == wanted.value
        && match (own.ttl_ms, wanted.ttl_ms) {
            (Some(own_ms), Some(wanted_ms)) => own_ms.saturating_add(LIFETIME_SLACK_MS) >= wanted_ms,
            (own_ms, wanted_ms) => own_ms == wanted_ms,
        }
}

impl SettingsCopy {
    /// Collects the items of [`Queue::shared_settings`].
    pub fn of(items: StateItems) -> SettingsCopy {
        let mut copy = SettingsCopy::default();
        items.for_each(|item| copy.add(item));
        copy
    }

    /// Adds an item of [`Queue::shared_settings`].
    pub fn add(&mut self, item: StateItem) {
        match item {
            StateItem::Route(name, settings) => drop(self.routes.insert(name, settings)),
            StateItem::Pause(name, pause) => drop(self.pauses.insert(name, pause)),
            StateItem::Record(write) => drop(self.records.insert(write.key.clone(), write)),
            StateItem::Mailboxes { domain, names, is_enforced } => {
                let list = self.lists.entry(domain).or_default();
                list.names.extend(names);
                list.is_enforced = is_enforced;
            }
            StateItem::Revocation(_) | StateItem::Audit(_) | StateItem::Policy(_) => {}
        }
    }

    /// Returns the changes that turn the settings `own_items` into these. Each fits into a log entry.
    pub fn changes_from(mut self, own_items: StateItems) -> Vec<SettingsChange> {
        let mut own = SettingsCopy::default();
        let mut changes = Changes::default();
        let mut senders = Vec::new();
        for item in own_items {
            match item {
                StateItem::Record(record) => match self.records.get(&record.key) {
                    Some(wanted) if is_as_good(&record, wanted) => drop(self.records.remove(&record.key)),
                    Some(_) => {}
                    None if record.key.starts_with(SENDERS) => {
                        senders.push(RecordWrite { key: record.key, value: None, ttl_ms: None })
                    }
                    None => changes.record(RecordWrite { key: record.key, value: None, ttl_ms: None }),
                },
                item => own.add(item),
            }
        }
        self.change_lists(own.lists, &mut changes);
        let mut routes =
            Vec::from_iter(self.routes.iter().filter(|(name, route)| own.routes.get(*name) != Some(route)));
        routes.sort_by_key(
            |(name, _)| !matches!(own.routes.get(*name), Some(Some(it)) if it.alias_of.is_some()),
        );
        let owners =
            Vec::from_iter(routes.iter().map(|(name, _)| self.records.remove(&[OWNERS, name].concat())));
        senders.extend(self.records.extract_if(.., |key, _| key.starts_with(SENDERS)).map(|it| it.1));
        // An entry overrules its packed list. In this order each is as it was or as it will be after any step.
        senders.sort_by_key(|it| if it.key.ends_with('/') { 1 } else { 2 * u8::from(it.value.is_none()) });
        self.records.into_values().chain(senders).for_each(|write| changes.record(write));
        for (name, pause) in self.pauses.iter().filter(|(name, pause)| own.pauses.get(*name) != Some(pause)) {
            changes.pause(name, Some(pause.clone()));
        }
        for ((name, route), owner) in routes.into_iter().zip(owners) {
            changes.route(name, route.clone().map_or(RouteChange::Hold, RouteChange::Set), owner);
        }
        for name in own.routes.keys().filter(|name| !self.routes.contains_key(*name)) {
            changes.route(name, RouteChange::Remove, None);
        }
        for name in own.pauses.keys().filter(|name| !self.pauses.contains_key(*name)) {
            changes.pause(name, None);
        }
        changes.all
    }

    fn change_lists(&self, mut own: BTreeMap<String, List>, changes: &mut Changes) {
        own.retain(|domain, list| {
            // Only dropping a list ends its enforcement.
            let wanted = self.lists.get(domain).filter(|wanted| wanted.is_enforced || !list.is_enforced);
            match wanted {
                Some(wanted) => {
                    changes.names(domain, list.names.difference(&wanted.names), ListChange::Remove)
                }
                None => changes.list(domain, ListChange::Drop),
            }
            wanted.is_some()
        });
        for (domain, wanted) in &self.lists {
            let list = own.remove(domain).unwrap_or_else(|| {
                changes.list(domain, ListChange::Add(Vec::new()));
                List::default()
            });
            changes.names(domain, wanted.names.difference(&list.names), ListChange::Add);
            if wanted.is_enforced && !list.is_enforced {
                changes.list(domain, ListChange::Enforce);
            }
        }
    }
}
