//! Pure. The tags that this version knows, as a member reports them.

use super::message::TaggedExtensions;
use super::settings::DomainSettings;
use super::tagged::{Tag, Tags};

const _: () = assert!(DomainSettings::TAGS[DomainSettings::TAGS.len() - 1].0 < TaggedExtensions::TAGS[0].0);

/// Returns all of them.
pub fn all() -> Tags {
    DomainSettings::TAGS.iter().chain(TaggedExtensions::TAGS).copied().collect()
}

/// Returns the lowest of `tags` that this version does not know.
pub(super) fn first_unknown(tags: &Tags) -> Option<Tag> {
    tags.difference(&all()).next().copied()
}
