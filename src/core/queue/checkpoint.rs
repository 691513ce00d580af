//! Pure. The part of a checkpoint that is written whole: the small tables, and a node's counts.

use super::fleet::Watermarks;
use super::tables::routes::RouteEntries;
use super::tables::row_codec::{decode_row, encode_row, row_level};
use super::tables::small_tables::SmallTables;
use super::{feature_level, known_tags, legacy, tagged};

const WHAT: &str = "queue tables";

/// The content of that part.
pub(super) struct Decoded {
    pub(super) tables: SmallTables,
    /// The routes; `None` if they have rows of their own.
    pub(super) routes: Option<RouteEntries>,
    pub(super) counts: Counts,
}

/// The encoded counts of the messages and of the copies. Each may be empty.
pub(super) type Counts = (Vec<u8>, Vec<u8>);

/// Encodes the part at the level of `tables`. `routes` are left out from [`feature_level::TAGS`] on.
pub(super) fn encode(tables: &SmallTables, routes: &RouteEntries, (counts, copies): Counts) -> Vec<u8> {
    let SmallTables { raised_to: _, now, recent_ids, pieces, ledger, pauses, tags, fleet, watermarks } =
        tables;
    match tables.level() {
        ..feature_level::TAGS => legacy::encode_tables(tables, routes, counts),
        level @ ..feature_level::FLEET => {
            encode_row(level, &(tags, now, recent_ids, pieces, ledger, pauses, counts))
        }
        level => {
            let moved = ledger.map(|ledger| (ledger.adopted, ledger.ceded)).unwrap_or_default();
            let earlier = (tags, now, recent_ids, pieces, ledger, pauses, counts);
            let discarded = ledger.map_or(0, |ledger| ledger.discarded);
            match level {
                ..feature_level::FILTER => encode_row(level, &(earlier, fleet, moved, copies)),
                feature_level::FILTER..feature_level::WATERMARKS => {
                    encode_row(level, &(earlier, fleet, moved, copies, discarded))
                }
                _ => encode_row(level, &(earlier, fleet, moved, copies, discarded, watermarks)),
            }
        }
    }
}

/// Decodes the part.
///
/// # Errors
/// If it is malformed, or the cluster may use a level or tag that this version does not know.
pub(super) fn decode(bytes: &[u8]) -> Result<Decoded, String> {
    let raised_to = row_level(WHAT, bytes)?;
    if raised_to < feature_level::TAGS {
        let (tables, routes, counts) = legacy::decode_tables(bytes)?;
        return Ok(Decoded { tables, routes: Some(routes), counts: (counts, Vec::new()) });
    }
    let (((earlier, fleet, moved, copies), discarded), watermarks) = match raised_to {
        ..feature_level::FLEET => {
            (((decode_row(WHAT, bytes)?, None, (0, 0), Vec::new()), 0), Watermarks::default())
        }
        feature_level::FLEET..feature_level::FILTER => ((decode_row(WHAT, bytes)?, 0), Watermarks::default()),
        feature_level::FILTER..feature_level::WATERMARKS => (decode_row(WHAT, bytes)?, Watermarks::default()),
        _ => decode_row(WHAT, bytes)?,
    };
    let (tags, now, recent_ids, pieces, ledger, pauses, counts) = earlier;
    let mut tables =
        SmallTables { raised_to, now, recent_ids, pieces, ledger, pauses, tags, fleet, watermarks };
    tables
        .ledger
        .iter_mut()
        .for_each(|ledger| ((ledger.adopted, ledger.ceded), ledger.discarded) = (moved, discarded));
    match known_tags::first_unknown(&tables.tags) {
        Some(tag) => Err(format!("{WHAT}: {}", tagged::unknown(tag))),
        None => Ok(Decoded { tables, routes: None, counts: (counts, copies) }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_cluster::LogIndex;

    use super::*;
    use crate::queue::departure::Departure;
    use crate::queue::message::{ClusterTime, MessageId};
    use crate::queue::origin::Origin;
    use crate::queue::tables::routes::RouteEntry;
    use crate::queue::tagged::Tag;

    /// P1: the largest window of recent ids is read back: four minutes at 12,000 messages a second.
    #[test]
    fn p1_a_long_window_is_read_back() {
        let flagged = |id: u128| Departure::from_flag(id.is_multiple_of(2));
        let checked = |id| Departure::settled(Origin { id, check: id as u32 % 65_521 * 7919 });
        for (raised_to, fate) in [(0, flagged as fn(u128) -> Departure), (feature_level::FORKS, checked)] {
            let recent_ids = BTreeMap::from_iter((0..3_000_000).map(|id| (MessageId(id), fate(id)))).into();
            let tables = SmallTables { raised_to, recent_ids, ..SmallTables::default() };
            let encoded = encode(&tables, &RouteEntries::new(), Counts::default());
            assert!(decode(&encoded).unwrap().tables.recent_ids == tables.recent_ids, "level {raised_to}");
        }
    }

    /// The tables stay readable at level 2 until the cluster's level is raised.
    #[test]
    fn tables_say_who_can_read_them() {
        let held = RouteEntry { route: None, since: ClusterTime(5), made_by: LogIndex(7) };
        let routes = RouteEntries::from([("a".into(), held)]);
        let encode = |tables: &SmallTables| encode(tables, &routes, Counts::default());
        let mut tables = SmallTables { now: ClusterTime(9), ..SmallTables::default() };
        assert_eq!(encode(&tables)[0], feature_level::OLDEST);
        assert_eq!(decode(&encode(&tables)).unwrap().routes.as_ref(), Some(&routes));
        tables.raised_to = feature_level::NEWEST;
        tables.tags = known_tags::all();
        assert_eq!(encode(&tables)[0], feature_level::NEWEST);
        assert!(decode(&encode(&tables)).unwrap().tables == tables);
        let mut newer_level = encode(&tables);
        newer_level[0] = feature_level::NEWEST + 1;
        tables.tags.insert(Tag(999));
        for newer in [newer_level, encode(&tables)] {
            assert!(decode(&newer).err().unwrap().contains("run the version that wrote it"));
        }
    }
}
