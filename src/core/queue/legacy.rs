//! Pure. The encodings of routes and small tables at feature levels 2 to 12. They are frozen.
//!
//! A cluster writes them until its level rises, and every later version reads them. A change of a
//! route keeps the oldest variant that can express it.

use std::collections::{BTreeMap, BTreeSet};

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use holdfast_cluster::LogIndex;
use holdfast_storage::packed::PackedMap;

use super::departure::Departure;
use super::feature_level;
use super::ledger::Ledger;
use super::message::{ClusterTime, MessageId};
use super::pieces::Pieces;
use super::route_options::{Protocol, RouteLimits, TlsMin, TlsPolicy};
use super::settings::DomainSettings;
use super::tables::pauses::Pauses;
use super::tables::routes::{RouteChange, RouteEntries, RouteEntry};
use super::tables::row_codec::{decode_row, encode_row, row_level};
use super::tables::small_tables::SmallTables;

/// The fields that a route has at feature level 2.
#[derive(Clone, Encode, Decode)]
struct RouteV2 {
    hosts: Vec<(String, u16)>,
    tls: TlsPolicy,
    tls_min: TlsMin,
    lifetime_ms: Option<u64>,
}

impl From<RouteV2> for DomainSettings {
    fn from(route: RouteV2) -> DomainSettings {
        let RouteV2 { hosts, tls, tls_min, lifetime_ms } = route;
        DomainSettings { hosts, tls, tls_min, lifetime_ms, ..DomainSettings::default() }
    }
}

/// The encoding of a [`RouteChange`]. The order of variants is part of the format.
#[derive(Encode, Decode)]
enum EncodedRouteChange {
    Set(RouteV2),
    Hold,
    Remove,
    SetPinned(RouteV2, Vec<[u8; 32]>),
    SetLmtp(RouteV2, Vec<[u8; 32]>),
    /// The flag is true for LMTP.
    SetGreylisted(RouteV2, Vec<[u8; 32]>, bool),
    SetLimited {
        route: RouteV2,
        pins: Vec<[u8; 32]>,
        lmtp: bool,
        greylist: bool,
        limits: RouteLimits,
    },
    SetGuarded {
        route: RouteV2,
        pins: Vec<[u8; 32]>,
        lmtp: bool,
        greylist: bool,
        limits: RouteLimits,
    },
    /// Any settings that the variants above cannot express.
    SetTagged(DomainSettings),
}

/// Splits a route into its level 2 fields and its pinned keys.
fn split(route: &DomainSettings) -> (RouteV2, Vec<[u8; 32]>) {
    let DomainSettings { hosts, tls, tls_min, lifetime_ms, pins, .. } = route.clone();
    (RouteV2 { hosts, tls, tls_min, lifetime_ms }, pins)
}

impl Encode for RouteChange {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let written = match self {
            RouteChange::Set(route) if route.changed().next().is_some() => {
                EncodedRouteChange::SetTagged(route.clone())
            }
            RouteChange::Set(route) => match split(route) {
                (to, pins) if route.guarded => EncodedRouteChange::SetGuarded {
                    route: to,
                    pins,
                    lmtp: route.protocol == Protocol::Lmtp,
                    greylist: route.greylist,
                    limits: route.limits,
                },
                (to, pins) if !route.limits.is_empty() => EncodedRouteChange::SetLimited {
                    route: to,
                    pins,
                    lmtp: route.protocol == Protocol::Lmtp,
                    greylist: route.greylist,
                    limits: route.limits,
                },
                (to, pins) if route.greylist => {
                    EncodedRouteChange::SetGreylisted(to, pins, route.protocol == Protocol::Lmtp)
                }
                (to, pins) if route.protocol == Protocol::Lmtp => EncodedRouteChange::SetLmtp(to, pins),
                (route, pins) if pins.is_empty() => EncodedRouteChange::Set(route),
                (route, pins) => EncodedRouteChange::SetPinned(route, pins),
            },
            RouteChange::Hold => EncodedRouteChange::Hold,
            RouteChange::Remove => EncodedRouteChange::Remove,
        };
        written.encode(encoder)
    }
}

impl<Context> Decode<Context> for RouteChange {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<RouteChange, DecodeError> {
        Ok(match EncodedRouteChange::decode(decoder)? {
            EncodedRouteChange::Set(route) => RouteChange::Set(route.into()),
            EncodedRouteChange::SetTagged(settings) => RouteChange::Set(settings),
            EncodedRouteChange::Hold => RouteChange::Hold,
            EncodedRouteChange::Remove => RouteChange::Remove,
            EncodedRouteChange::SetPinned(route, pins) => {
                RouteChange::Set(DomainSettings { pins, ..route.into() })
            }
            EncodedRouteChange::SetLmtp(route, pins) => {
                RouteChange::Set(DomainSettings { pins, protocol: Protocol::Lmtp, ..route.into() })
            }
            EncodedRouteChange::SetGreylisted(route, pins, lmtp) => {
                let protocol = if lmtp { Protocol::Lmtp } else { Protocol::Smtp };
                RouteChange::Set(DomainSettings { pins, protocol, greylist: true, ..route.into() })
            }
            EncodedRouteChange::SetLimited { route, pins, lmtp, greylist, limits } => {
                let protocol = if lmtp { Protocol::Lmtp } else { Protocol::Smtp };
                RouteChange::Set(DomainSettings { pins, protocol, greylist, limits, ..route.into() })
            }
            EncodedRouteChange::SetGuarded { route, pins, lmtp, greylist, limits } => {
                let protocol = if lmtp { Protocol::Lmtp } else { Protocol::Smtp };
                RouteChange::Set(DomainSettings {
                    pins,
                    protocol,
                    greylist,
                    limits,
                    guarded: true,
                    ..route.into()
                })
            }
        })
    }
}

bincode::impl_borrow_decode!(RouteChange);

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
type Level12 = (Level11, PackedMap<MessageId, Departure>, Vec<u8>);

/// Encodes the small tables with the routes, and at level 12 this node's `counts` of messages.
pub(super) fn encode_tables(tables: &SmallTables, entries: &RouteEntries, counts: Vec<u8>) -> Vec<u8> {
    let mut routes = BTreeMap::new();
    let mut limits = BTreeMap::new();
    let mut guarded = BTreeSet::new();
    let mut pins = BTreeMap::new();
    let mut lmtp = BTreeSet::new();
    let mut greylisted = BTreeSet::new();
    for (domain, RouteEntry { route, since, made_by }) in entries {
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
        let split = route.as_ref().map(split);
        let (route, own) = split.map_or((None, Vec::new()), |(route, own)| (Some(route), own));
        routes.insert(domain, EncodedRouteEntry { route, since: *since, made_by: *made_by });
        if !own.is_empty() {
            pins.insert(domain, own);
        }
    }
    let plain_ids = tables.recent_ids.iter().take_while(|_| tables.level() < feature_level::COUNTS);
    let plain_ids = plain_ids.map(|(id, departure)| (id, departure == Departure::WITHDRAWN));
    let level2 = (&tables.now, Vec::from_iter(plain_ids), &routes, &tables.pieces);
    match tables.level() {
        feature_level::OLDEST => encode_row(feature_level::OLDEST, &level2),
        // Level 4 has the layout of level 3.
        level if level < feature_level::LMTP => encode_row(level, &(level2, level, pins)),
        level if level < feature_level::GREYLIST => encode_row(level, &((level2, level, pins), lmtp)),
        level if level < feature_level::LEDGER => {
            encode_row(level, &(((level2, level, pins), lmtp), greylisted))
        }
        level => {
            let level9 = ((((level2, level, pins), lmtp), greylisted), tables.ledger, limits);
            match level {
                ..feature_level::GUARDED_ROUTES => encode_row(level, &level9),
                feature_level::GUARDED_ROUTES => encode_row(level, &(level9, guarded)),
                feature_level::CONFIGURE => encode_row(level, &((level9, guarded), &tables.pauses)),
                _ => encode_row(level, &(((level9, guarded), &tables.pauses), &tables.recent_ids, counts)),
            }
        }
    }
}

/// Decodes what [`encode_tables`] wrote.
pub(super) fn decode_tables(bytes: &[u8]) -> Result<(SmallTables, RouteEntries, Vec<u8>), String> {
    const WHAT: &str = "queue tables";
    let none = BTreeSet::new;
    let mut ledger = None;
    let mut limits = BTreeMap::new();
    let mut guarded = none();
    let mut pauses = Pauses::default();
    let mut packed_ids = PackedMap::default();
    let mut counts = Vec::new();
    let ((level3, lmtp), greylisted): Level6 = match row_level(WHAT, bytes)? {
        feature_level::OLDEST => (((decode_row::<Level2>(WHAT, bytes)?, 0, BTreeMap::new()), none()), none()),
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
    let plain_ids =
        BTreeMap::from_iter(recent_ids.into_iter().map(|(id, it)| (id, Departure::from_flag(it))));
    let recent_ids = if plain_ids.is_empty() { packed_ids } else { plain_ids.into() };
    let routes = routes.into_iter().map(|(domain, EncodedRouteEntry { route, since, made_by })| {
        let pins = pins.remove(&domain).unwrap_or_default();
        let protocol = if lmtp.contains(&domain) { Protocol::Lmtp } else { Protocol::Smtp };
        let greylist = greylisted.contains(&domain);
        let limits = limits.remove(&domain).unwrap_or_default();
        let guarded = guarded.contains(&domain);
        let route =
            route.map(|route| DomainSettings { pins, protocol, greylist, limits, guarded, ..route.into() });
        (domain, RouteEntry { route, since, made_by })
    });
    Ok((
        SmallTables { now, recent_ids, pieces, raised_to, ledger, pauses, ..SmallTables::default() },
        routes.collect(),
        counts,
    ))
}
