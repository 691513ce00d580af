//! The loads of `compare`.
//!
//! A load uses 50 connections that stay open, with PIPELINING, unless it says otherwise. Clients
//! use all three nodes, so two thirds of the mail is forwarded to the leader. The nodes always talk
//! over mutual TLS 1.3.
//!
//! | case | method |
//! | --- | --- |
//! | `real` | STARTTLS both ways, and a new connection with a full handshake for each message |
//! | `far` | 2,500 messages of 4 KiB over 20 TLS connections, which Postfix reuses too. One round trip for each message allows 286 a second. The time includes opening the connections |
//! | `many` | 900 servers get messages of 4 KiB, under default settings |
//! | `dead` | of another hundred servers, 80 are silent and 20 refuse connections; 30 messages wait for each |
//! | `failover` | the leader is killed at 500 messages a second |

/// One kind of load.
#[derive(Clone, Copy)]
pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    /// Further options of `holdfast bench send`.
    pub(super) load: &'static str,
    /// Divides the number of messages.
    pub(super) fewer: u64,
    pub(super) relays: bool,
    /// Set for the cases that only Holdfast runs: its settings of `[storage]`.
    pub(super) storage: Option<&'static str>,
}

pub(super) const ACCEPT: Case =
    Case { name: "accept", title: "4 KiB, only accepted", load: "", fewer: 1, relays: false, storage: None };
pub(super) const RELAY: Case = Case { name: "relay", title: "4 KiB", relays: true, ..ACCEPT };
const WIDE: Case = Case {
    name: "wide",
    title: "4 KiB, only accepted, over 200 connections",
    load: "--connections 200",
    storage: Some(""),
    ..ACCEPT
};
pub(super) const REAL: Case = Case {
    name: "real",
    title: "Real mail",
    load: "--size 75000 --starttls --per-connection 1",
    fewer: 4,
    ..RELAY
};
/// The size in the load of [`REAL`].
pub(super) const REAL_BYTES: f64 = 75_000.0;
pub(super) const FAR: Case =
    Case { name: "far", title: "A backlog to a server 70 ms away", load: "--starttls", fewer: 16, ..RELAY };
pub(super) const MANY: Case = Case {
    name: "many",
    title: "900 servers that take 200 ms",
    load: "--subdomains 900 --sink-delay-ms 200",
    storage: Some(""),
    ..RELAY
};
pub(super) const DEAD: Case = Case { name: "dead", title: "The same beside 100 dead or silent ones", ..MANY };
pub(super) const AT_REST: Case =
    Case { name: "at-rest", title: "Real mail, encrypted at rest", storage: Some(""), ..REAL };
pub(super) const SERVICE: Case =
    Case { name: "service", title: "Real mail through a fleet", fewer: 40, storage: Some(""), ..REAL };
pub(super) const CASES: [Case; 13] = [
    REAL,
    AT_REST,
    RELAY,
    Case { name: "starttls", title: "4 KiB with STARTTLS", load: "--starttls", fewer: 2, ..RELAY },
    Case { name: "large", title: "64 KiB", load: "--size 64KiB", fewer: 8, ..RELAY },
    ACCEPT,
    FAR,
    MANY,
    DEAD,
    SERVICE,
    WIDE,
    Case {
        name: "slow-disk",
        title: "The same, 5 ms added to each sync",
        storage: Some("sync_delay = \"5ms\""),
        ..WIDE
    },
    Case { name: "failover", title: "Leader killed", load: "--rate 500", fewer: 20, ..WIDE },
];
