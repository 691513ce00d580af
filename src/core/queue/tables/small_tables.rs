//! Pure. The state that each checkpoint writes whole, and its encoding at each feature level.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use holdfast_storage::packed::PackedMap;

use super::pauses::Pauses;
use super::routes::{self, Protocol, Route, RouteEntry, RouteLimits, RouteV2};
use super::row_codec::{decode_row, encode_row, row_level};
use crate::queue::feature_level;
use crate::queue::ledger::Ledger;
use crate::queue::message::{ClusterTime, MessageId};
use crate::queue::pieces::Pieces;

/// Replicated state that is small enough to be written whole at each checkpoint.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SmallTables {
    /// The feature level to which the cluster was raised; see [`SmallTables::level`].
    pub(crate) raised_to: u8,
    /// Cluster time.
    pub(crate) now: ClusterTime,
    /// Ids that recently left the queue; true if withdrawn.
    pub(crate) recent_ids: PackedMap<MessageId, bool>,
    pub(crate) routes: BTreeMap<String, RouteEntry>,
    pub(crate) pieces: BTreeMap<MessageId, Pieces>,
    /// Set from [`feature_level::LEDGER`] on.
    pub(crate) ledger: Option<Ledger>,
    /// Empty below [`feature_level::CONFIGURE`].
    pub(crate) pauses: Pauses,
}

/// The encoding of a [`RouteEntry`]. Options of later feature levels are stored separately.
#[derive(Encode, Decode)]
struct EncodedRouteEntry {
    route: Option<RouteV2>,
    since: ClusterTime,
    made_by: LogIndex,
}

/// Level 2: cluster time, recent ids, routes, pieces.
type Level2 = (
    ClusterTime,
    BTreeMap<MessageId, bool>,
    BTreeMap<String, EncodedRouteEntry>,
    BTreeMap<MessageId, Pieces>,
);
/// Level 3: the same, then the cluster's level and the pinned keys by domain.
type Level3 = (Level2, u8, BTreeMap<String, Vec<[u8; 32]>>);
/// Level 5: the same, then the domains whose hosts speak LMTP.
type Level5 = (Level3, BTreeSet<String>);
/// Level 6: the same, then the domains that want greylisting.
type Level6 = (Level5, BTreeSet<String>);
/// Level 9: the same, then the ledger and the limits by domain.
type Level9 = (Level6, Option<Ledger>, BTreeMap<String, RouteLimits>);
/// Level 10: the same, then the domains whose routes are guarded.
type Level10 = (Level9, BTreeSet<String>);

/// Level 11: the same, then the pauses.
type Level11 = (Level10, Pauses);
/// Level 12: the same without its recent ids, then those in pages, then the encoded counts of the
/// messages or nothing.
type Level12 = (Level11, PackedMap<MessageId, bool>, Vec<u8>);

impl SmallTables {
    /// The cluster's feature level. Commands that need a higher one are refused.
    pub(crate) fn level(&self) -> u8 {
        self.raised_to.max(feature_level::OLDEST)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        self.encode_with(Vec::new())
    }

    /// Encodes the tables, and from [`feature_level::COUNTS`] on this node's `counts` of messages.
    pub(crate) fn encode_with(&self, counts: Vec<u8>) -> Vec<u8> {
        let (mut routes, mut limits, mut guarded) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        let (mut pins, mut lmtp, mut greylisted) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        for (domain, RouteEntry { route, since, made_by }) in &self.routes {
            if route.as_ref().is_some_and(|route| route.protocol == Protocol::Lmtp) {
                lmtp.insert(domain);
            }
            if route.as_ref().is_some_and(|route| route.greylist) {
                greylisted.insert(domain);
            }
            if let Some(route) = route.as_ref().filter(|route| !route.limits.is_empty()) {
                limits.insert(domain, route.limits);
            }
            if route.as_ref().is_some_and(|route| route.guarded) {
                guarded.insert(domain);
            }
            let split = route.as_ref().map(routes::split);
            let (route, own) = split.map_or((None, Vec::new()), |(route, own)| (Some(route), own));
            routes.insert(domain, EncodedRouteEntry { route, since: *since, made_by: *made_by });
            if !own.is_empty() {
                pins.insert(domain, own);
            }
        }
        let plain_ids = self.recent_ids.iter().take_while(|_| self.level() < feature_level::COUNTS);
        let level2 = (&self.now, Vec::from_iter(plain_ids), &routes, &self.pieces);
        match self.level() {
            feature_level::OLDEST => encode_row(feature_level::OLDEST, &level2),
            // Level 4 has the layout of level 3.
            level if level < feature_level::LMTP => encode_row(level, &(level2, level, pins)),
            level if level < feature_level::GREYLIST => encode_row(level, &((level2, level, pins), lmtp)),
            level if level < feature_level::LEDGER => {
                encode_row(level, &(((level2, level, pins), lmtp), greylisted))
            }
            level => {
                let level9 = ((((level2, level, pins), lmtp), greylisted), self.ledger, limits);
                match level {
                    ..feature_level::GUARDED_ROUTES => encode_row(level, &level9),
                    feature_level::GUARDED_ROUTES => encode_row(level, &(level9, guarded)),
                    feature_level::CONFIGURE => encode_row(level, &((level9, guarded), &self.pauses)),
                    _ => encode_row(level, &(((level9, guarded), &self.pauses), &self.recent_ids, counts)),
                }
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn decode(bytes: &[u8]) -> Result<SmallTables, String> {
        SmallTables::decode_with_counts(bytes).map(|(tables, _)| tables)
    }

    pub(crate) fn decode_with_counts(bytes: &[u8]) -> Result<(SmallTables, Vec<u8>), String> {
        const WHAT: &str = "queue tables";
        let none = BTreeSet::new;
        let (mut ledger, mut limits, mut guarded) = (None, BTreeMap::new(), none());
        let (mut pauses, mut packed_ids, mut counts) = (Pauses::default(), PackedMap::default(), Vec::new());
        let ((level3, lmtp), greylisted): Level6 = match row_level(WHAT, bytes)? {
            feature_level::OLDEST => {
                (((decode_row::<Level2>(WHAT, bytes)?, 0, BTreeMap::new()), none()), none())
            }
            level if level < feature_level::LMTP => ((decode_row(WHAT, bytes)?, none()), none()),
            level if level < feature_level::GREYLIST => (decode_row(WHAT, bytes)?, none()),
            level if level < feature_level::LEDGER => decode_row(WHAT, bytes)?,
            level if level < feature_level::GUARDED_ROUTES => {
                let level6;
                (level6, ledger, limits) = decode_row::<Level9>(WHAT, bytes)?;
                level6
            }
            level if level < feature_level::CONFIGURE => {
                let level6;
                ((level6, ledger, limits), guarded) = decode_row::<Level10>(WHAT, bytes)?;
                level6
            }
            level if level < feature_level::COUNTS => {
                let level6;
                (((level6, ledger, limits), guarded), pauses) = decode_row::<Level11>(WHAT, bytes)?;
                level6
            }
            _ => {
                let level6;
                ((((level6, ledger, limits), guarded), pauses), packed_ids, counts) =
                    decode_row::<Level12>(WHAT, bytes)?;
                level6
            }
        };
        let ((now, recent_ids, routes, pieces), raised_to, mut pins) = level3;
        let recent_ids = if recent_ids.is_empty() { packed_ids } else { recent_ids.into() };
        let routes = routes.into_iter().map(|(domain, EncodedRouteEntry { route, since, made_by })| {
            let pins = pins.remove(&domain).unwrap_or_default();
            let protocol = if lmtp.contains(&domain) { Protocol::Lmtp } else { Protocol::Smtp };
            let greylist = greylisted.contains(&domain);
            let limits = limits.remove(&domain).unwrap_or_default();
            let guarded = guarded.contains(&domain);
            let route =
                route.map(|route| Route { pins, protocol, greylist, limits, guarded, ..route.into() });
            (domain, RouteEntry { route, since, made_by })
        });
        Ok((
            SmallTables { now, recent_ids, routes: routes.collect(), pieces, raised_to, ledger, pauses },
            counts,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P1: the largest window of recent ids is read back: four minutes at 12,000 messages a second.
    #[test]
    fn p1_a_long_window_is_read_back() {
        let recent_ids = BTreeMap::from_iter((0..3_000_000).map(|n| (MessageId(n), n % 2 == 0))).into();
        let tables = SmallTables { recent_ids, ..SmallTables::default() };
        assert!(SmallTables::decode(&tables.encode()).unwrap() == tables);
    }

    /// The tables stay readable at level 2 until the cluster's level is raised.
    #[test]
    fn tables_say_who_can_read_them() {
        let entry = |pins: &[[u8; 32]]| RouteEntry {
            route: Some(Route { hosts: vec![("h".into(), 25)], pins: pins.to_vec(), ..Route::default() }),
            since: ClusterTime(5),
            made_by: LogIndex(7),
        };
        let held = RouteEntry { route: None, ..entry(&[]) };
        let mut tables = SmallTables { now: ClusterTime(9), ..SmallTables::default() };
        tables.routes = BTreeMap::from([("a".into(), entry(&[])), ("b".into(), held)]);
        assert_eq!(tables.encode()[0], feature_level::OLDEST);
        assert!(SmallTables::decode(&tables.encode()).unwrap() == tables);
        tables.raised_to = feature_level::NEWEST;
        tables.routes.insert("c".into(), entry(&[[3; 32], [4; 32]]));
        assert_eq!(tables.encode()[0], feature_level::NEWEST);
        assert!(SmallTables::decode(&tables.encode()).unwrap() == tables);
        let mut newer = tables.encode();
        newer[0] = feature_level::NEWEST + 1;
        assert!(SmallTables::decode(&newer).unwrap_err().contains("run the version that wrote it"));
    }
}
