//! Pure. Feature levels: which versions can read what is written to the replicated log and to checkpoints.
//!
//! Each command, row and table begins with the level that its reader must know, and that is the lowest which can say it: what needs
//! nothing new is read by older versions. What does need something new is refused until the cluster's level allows it, and that
//! rises, by an entry of its own, once every member knows the higher level. So a cluster can be upgraded node by node, and back
//! again until the level has risen. A node that meets a level it does not know stops; it skips nothing.
//!
//! | level | what came with it |
//! | --- | --- |
//! | 2 | all that is not named below |
//! | 3 | pinned keys of routes; the cluster's level itself |
//! | 4 | addresses and headers beyond ASCII, and what senders ask of notices: behind each command and row |
//! | 5 | lists of mailboxes, in rows of their own; routes to LMTP servers |
//! | 6 | greylisting: routes that want it, and rows of who was put off |
//! | 7 | mail that never goes in the clear because of where it came in |
//! | 8 | MTA-STS policies that all nodes know, in rows of their own |

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::command::{
    Command, DeliveryStatus, Protocol, RecipientOutcome, Route, RouteChange, TlsMin, TlsPolicy,
};
use super::message::{Envelope, Extensions, TlsRequest};

/// The oldest level that is read, and the level of a cluster that was never raised.
pub const OLDEST: u8 = 2;
/// The newest level that this version knows.
pub const NEWEST: u8 = 8;
/// The level that routes with pinned keys need.
pub const PINS: u8 = 3;
/// The level that [`Extensions`] need, and addresses beyond ASCII.
pub const EXTENSIONS: u8 = 4;
/// The level that routes to LMTP servers need.
pub const LMTP: u8 = 5;
/// The level that lists of mailboxes need.
pub const MAILBOXES: u8 = 5;
/// The level that greylisting needs.
pub const GREYLIST: u8 = 6;
/// The level that [`TlsRequest::Encrypted`] needs.
pub const OUTBOUND_TLS: u8 = 7;
/// The level that policies known to all nodes need.
pub const POLICIES: u8 = 8;

/// Whether this version reads what was written at a level.
pub fn is_known(level: u8) -> bool {
    (OLDEST..=NEWEST).contains(&level)
}

/// A route of level 2.
#[derive(Clone, Encode, Decode)]
pub(crate) struct RouteV2 {
    hosts: Vec<(String, u16)>,
    tls: TlsPolicy,
    tls_min: TlsMin,
    lifetime_ms: Option<u64>,
}

impl From<RouteV2> for Route {
    fn from(route: RouteV2) -> Route {
        let RouteV2 { hosts, tls, tls_min, lifetime_ms } = route;
        Route { hosts, tls, tls_min, lifetime_ms, ..Route::default() }
    }
}

/// A change as it is written. The order is a promise.
#[derive(Encode, Decode)]
enum EncodedRouteChange {
    Set(RouteV2),
    Hold,
    Remove,
    SetPinned(RouteV2, Vec<[u8; 32]>),
    SetLmtp(RouteV2, Vec<[u8; 32]>),
    /// With whether its hosts speak LMTP.
    SetGreylisted(RouteV2, Vec<[u8; 32]>, bool),
}

/// What level 2 has of a route, and its pinned keys.
pub(crate) fn split(route: &Route) -> (RouteV2, Vec<[u8; 32]>) {
    let Route { hosts, tls, tls_min, lifetime_ms, pins, protocol: _, greylist: _ } = route.clone();
    (RouteV2 { hosts, tls, tls_min, lifetime_ms }, pins)
}

impl Encode for RouteChange {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let written = match self {
            RouteChange::Set(route) => match split(route) {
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
            EncodedRouteChange::Hold => RouteChange::Hold,
            EncodedRouteChange::Remove => RouteChange::Remove,
            EncodedRouteChange::SetPinned(route, pins) => RouteChange::Set(Route { pins, ..route.into() }),
            EncodedRouteChange::SetLmtp(route, pins) => {
                RouteChange::Set(Route { pins, protocol: Protocol::Lmtp, ..route.into() })
            }
            EncodedRouteChange::SetGreylisted(route, pins, lmtp) => {
                let protocol = if lmtp { Protocol::Lmtp } else { Protocol::Smtp };
                RouteChange::Set(Route { pins, protocol, greylist: true, ..route.into() })
            }
        })
    }
}

bincode::impl_borrow_decode!(RouteChange);

/// The level that a change needs.
pub fn of_change(change: &RouteChange) -> u8 {
    match change {
        RouteChange::Set(route) if route.greylist => GREYLIST,
        RouteChange::Set(route) if route.protocol == Protocol::Lmtp => LMTP,
        RouteChange::Set(route) if !route.pins.is_empty() => PINS,
        RouteChange::Set(_) | RouteChange::Hold | RouteChange::Remove => OLDEST,
    }
}

/// What every level has of an envelope; the order is a promise.
impl Encode for Envelope {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let Envelope { sender, recipients, eight_bit, arrival_unix_s, confidential, extensions: _ } = self;
        (sender, recipients, eight_bit, arrival_unix_s, confidential).encode(encoder)
    }
}

impl<Context> Decode<Context> for Envelope {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Envelope, DecodeError> {
        let (sender, recipients, eight_bit, arrival_unix_s, confidential) = Decode::decode(decoder)?;
        let extensions = Extensions::default();
        Ok(Envelope { sender, recipients, eight_bit, arrival_unix_s, confidential, extensions })
    }
}

bincode::impl_borrow_decode!(Envelope);

/// The level that an envelope needs.
pub fn of_envelope(envelope: &Envelope) -> u8 {
    let is_ascii = envelope.sender.is_ascii() && envelope.recipients.iter().all(|r| r.address.is_ascii());
    match is_ascii && envelope.extensions == Extensions::default() {
        true => OLDEST,
        false if matches!(envelope.extensions.tls, TlsRequest::Encrypted | TlsRequest::Strict) => {
            OUTBOUND_TLS
        }
        false => EXTENSIONS,
    }
}

/// The level that a command needs.
pub fn of(command: &Command) -> u8 {
    match command {
        Command::Route { change, .. } => of_change(change),
        Command::Level { level } => *level,
        Command::Mailboxes { .. } => MAILBOXES,
        Command::Greylist { .. } => GREYLIST,
        Command::Policy { .. } => POLICIES,
        command => {
            let has_late =
                |outcomes: &[RecipientOutcome]| outcomes.iter().any(|o| o.fate == DeliveryStatus::Delayed);
            let is_late = matches!(command, Command::Settle { outcomes, .. } if has_late(outcomes));
            let own = if is_late { EXTENSIONS } else { OLDEST };
            command.envelope().map_or(own, |envelope| own.max(of_envelope(envelope)))
        }
    }
}
