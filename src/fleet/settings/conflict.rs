//! Pure. A value that lost in a merge. It is kept until an operator applies or dismisses it.

use aws_lc_rs::digest::{Context, SHA256};
use bincode::{Decode, Encode};
use holdfast_core::queue::Queue;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::shared_settings::change::SettingsChange;
use holdfast_core::queue::shared_settings::copy::SettingsCopy;
use holdfast_core::text::hex;
use holdfast_storage::codec;
use holdfast_tenancy::domain::Owner;
use holdfast_tenancy::kind::Kind;

/// Most characters in each text of a conflict.
const TEXT_CHARS_MAX: usize = 400;

/// A conflict. The order of fields is part of the format.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Conflict {
    /// The setting, in words.
    pub setting: String,
    /// The value that counts, in words.
    pub kept: String,
    /// The other value, in words.
    pub other: String,
    /// The change to the other value; `None` if it depends on further settings.
    pub change: Option<SettingsChange>,
    /// A digest of what `change` would overwrite, as the merge left it.
    basis: Vec<u8>,
}

impl Conflict {
    pub(super) fn new(
        setting: String,
        [kept, other]: [String; 2],
        change: Option<SettingsChange>,
    ) -> Conflict {
        let [setting, kept, other] = [setting, kept, other].map(|text| {
            let more = if text.chars().count() > TEXT_CHARS_MAX { "..." } else { "" };
            String::from_iter(text.chars().filter(|c| !c.is_control()).take(TEXT_CHARS_MAX)) + more
        });
        Conflict { setting, kept, other, change, basis: Vec::new() }
    }

    /// Lists the open conflicts with their ids.
    pub fn all(queue: &Queue) -> impl Iterator<Item = (&str, Conflict)> {
        let records = queue.records().range(&Kind::Conflict.key(""), None);
        records.filter_map(|(key, it)| {
            Some((key.split_once('/')?.1, codec::decode("conflict", &it.value).ok()?))
        })
    }

    /// Counts them.
    pub fn count(queue: &Queue) -> usize {
        queue.records().range(&Kind::Conflict.key(""), None).count()
    }

    /// Returns the write that closes the conflict `id`.
    pub fn closing(id: &str) -> RecordWrite {
        RecordWrite { key: Kind::Conflict.key(id), value: None, ttl_ms: None }
    }

    /// True if the setting or its domain's owner has changed since the merge.
    pub fn is_outdated(&self, settings: &SettingsCopy) -> bool {
        self.basis != self.basis_in(settings)
    }

    fn basis_in(&self, settings: &SettingsCopy) -> Vec<u8> {
        let Some(SettingsChange { records, lists, routes, pauses }) = &self.change else { return Vec::new() };
        let record = |key: &str| codec::encode(&settings.records.get(key).map(|it| &it.value));
        let mut digest = Context::new(&SHA256);
        records.iter().for_each(|write| digest.update(&record(&write.key)));
        routes.iter().for_each(|(name, _)| digest.update(&codec::encode(&settings.routes.get(name))));
        pauses.iter().for_each(|(name, _)| digest.update(&codec::encode(&settings.pauses.get(name))));
        for domain in routes.iter().map(|it| &it.0).chain(lists.iter().map(|it| &it.0)) {
            digest.update(&record(Owner::key(domain).as_str()));
        }
        digest.finish().as_ref().into()
    }

    /// Returns its record. A repeated merge gives it the same id.
    pub(super) fn into_record(mut self, merged: &SettingsCopy) -> RecordWrite {
        self.basis = self.basis_in(merged);
        let value = codec::encode(&self);
        let id = hex(&aws_lc_rs::digest::digest(&SHA256, &value).as_ref()[..6]);
        RecordWrite { value: Some(value), ..Conflict::closing(&id) }
    }
}
