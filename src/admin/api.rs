//! Pure. What operators' programs and nodes say to each other: one JSON object a line over mutual TLS; a request, then any
//! number of items, then an end.

use std::net::IpAddr;

use holdfast_cluster::NodeReport;
use serde::{Deserialize, Serialize};

use crate::operations::error::OperationError;
use crate::operations::route_update::{RouteLifetime, RouteUpdate};
use crate::queue::command::{Protocol, TlsMin, TlsPolicy};
use crate::queue::tables::mailboxes::ListChange;
use crate::receive::not_accepting::NotAccepting;
use crate::tls::certificate::{Certificate, parse_key_digest};

/// Longest line.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// The name that the certificate of an operator carries.
pub const OPERATOR_NAME: &str = "operator.holdfast.internal";

/// What is asked.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(tag = "request", rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// How the cluster is.
    Status,
    /// Creates a route, or changes the named options of an existing route.
    RouteUpdate {
        /// The domain, `.domain` or `*`.
        domain: String,
        /// The options to change.
        options: RouteOptions,
    },
    /// Replaces a route with all its options.
    RouteSet {
        /// The domain, `.domain` or `*`.
        domain: String,
        /// Hosts with ports; empty for the MX.
        to: Vec<(String, u16)>,
        /// Word of the TLS policy.
        tls: String,
        /// The oldest TLS version, `1.2` or `1.3`.
        tls_min: TlsMin,
        /// Own lifetime.
        lifetime_ms: Option<u64>,
        /// SHA-256 of pinned keys, in hexadecimal.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pins: Vec<String>,
        /// What the hosts speak.
        #[serde(default, skip_serializing_if = "Protocol::is_smtp")]
        protocol: Protocol,
        /// Whether strangers are asked to come again later.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        greylist: bool,
    },
    /// Lists routes.
    RouteList,
    /// Tries where a domain's mail goes, without sending any.
    RouteCheck {
        /// The domain.
        domain: String,
    },
    /// Removes a route.
    RouteRemove {
        /// The domain.
        domain: String,
        /// What becomes of mail that waits for it.
        waiting: QueuedMail,
    },
    /// Lists the lists of mailboxes, or what is in one.
    MailboxList {
        /// The domain of that one.
        domain: Option<String>,
    },
    /// Changes a list of mailboxes.
    MailboxChange {
        /// Its domain.
        domain: String,
        /// What becomes of it.
        change: ListChange,
        /// The log entry that changed it last; 0 if there is to be no list yet.
        only_if: u64,
    },
    /// Lists messages.
    QueueList(Selector),
    /// Tries what waits, now.
    QueueRetry(Selector),
    /// Removes messages without a notice.
    QueueRemove {
        /// Which.
        selector: Selector,
        /// Only counts.
        dry_run: bool,
    },
    /// Brings a node into the cluster.
    ClusterAdd(NewMember),
    /// Takes a node out of the cluster.
    ClusterRemove {
        /// Its id.
        id: u64,
        /// Also if too few nodes answer then.
        force: bool,
    },
    /// Has this node let no clients in, and not lead while another one can.
    NodeDrain {
        /// Also if too few nodes are left to take mail once it is stopped.
        force: bool,
    },
    /// Ends that.
    NodeResume,
    /// Hands leadership over.
    ClusterTransfer {
        /// To this node; to the one whose log is freshest if not said.
        to: Option<u64>,
    },
}

/// The wire form of a [`RouteUpdate`]. A missing option keeps its value.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct RouteOptions {
    /// Resets the missing options to their defaults.
    pub replace: bool,
    /// Hosts with optional ports; empty for the MX.
    pub to: Option<Vec<(String, Option<u16>)>>,
    /// Name of the TLS policy.
    pub tls: Option<String>,
    /// The oldest TLS version.
    pub tls_min: Option<TlsMin>,
    /// The lifetime of waiting mail.
    pub lifetime: Option<RouteLifetime>,
    /// SHA-256 of the pinned keys, in hexadecimal.
    pub pins: Option<Vec<String>>,
    /// The protocol of the hosts.
    pub protocol: Option<Protocol>,
    /// Greylisting of untrusted clients.
    pub greylist: Option<bool>,
}

impl RouteOptions {
    pub(super) fn parse(self) -> Result<RouteUpdate, OperationError> {
        let RouteOptions { replace, to: hosts, tls, tls_min, lifetime, pins, protocol, greylist } = self;
        let tls = tls.map(|word| TlsPolicy::parse(&word).ok_or_else(|| format!("`{word}` is no TLS policy")));
        let tls = tls.transpose().map_err(OperationError::Invalid)?;
        let pins = pins.map(|pins| pins.iter().map(|pin| parse_key_digest(pin)).collect::<Result<_, _>>());
        let pins = pins.transpose().map_err(OperationError::Invalid)?;
        Ok(RouteUpdate { replace, hosts, tls, tls_min, lifetime, pins, protocol, greylist })
    }
}

/// A node that is to come in.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    /// Its id, which was never used.
    pub id: u64,
    /// Where its peers reach it, `HOST:PORT`.
    pub address: String,
    /// Where operators reach it, `HOST:PORT`.
    pub admin: String,
    /// Label of its datacenter; the leader's if not said.
    pub datacenter: Option<String>,
    /// Label of its power feed.
    pub power: String,
    /// Label of its network.
    pub network: String,
    /// Also if too few nodes answer then.
    pub force: bool,
}

/// What becomes of mail whose route is removed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum QueuedMail {
    /// If there is any the route stays.
    #[default]
    Refuse,
    /// It is held until there is a route again.
    Hold,
    /// It is returned to its senders.
    Bounce,
}

/// Which messages.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct Selector {
    /// This one.
    pub id: Option<String>,
    /// Still waiting for this domain.
    pub to_domain: Option<String>,
    /// From this address.
    pub from: Option<String>,
    /// Older than this.
    pub older_than_ms: Option<u64>,
    /// In this state.
    pub state: Option<String>,
    /// Every one.
    pub all: bool,
}

/// What a node says of its part in mail.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct NodeStatus {
    /// The addresses from which it delivers when it leads.
    pub egress: Vec<IpAddr>,
    /// Why it takes no mail, if so.
    pub why_not: Option<NotAccepting>,
    /// How far its search for rot has come.
    #[serde(default)]
    pub scrub: Option<Scrub>,
    /// What its log is sealed with.
    #[serde(default)]
    pub at_rest: Option<AtRest>,
    /// The newest feature level that it knows; see [`crate::queue::feature_level`].
    #[serde(default)]
    pub level: u8,
    /// If it leads: how many messages are held, and how many of them were tried before.
    #[serde(default)]
    pub held: Option<(usize, usize)>,
    /// Whether it is drained, or stops.
    #[serde(default)]
    pub drained: bool,
    /// Its certificates.
    #[serde(default)]
    pub certificates: Vec<Certificate>,
    /// Hash of the settings that all nodes should share.
    #[serde(default)]
    pub config_hash: String,
}

impl NodeStatus {
    /// What a node's report has of it; `None` if another version wrote something else.
    pub fn of(node: &NodeReport) -> Option<NodeStatus> {
        serde_json::from_slice(&node.status_extension).ok()
    }
}

/// What a node's log is sealed with; see `[storage] key_file`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct AtRest {
    /// The id of the key that seals, if there is one.
    pub key: Option<String>,
    /// Octets of segments that hold something which that key did not seal.
    pub other_key_bytes: u64,
}

/// A node's search for rot in what it holds; see `[storage] scrub_rate`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq, Eq)]
pub struct Scrub {
    /// Times that everything was read since its start.
    pub passes: u64,
    /// How much of this pass is done.
    pub percent: u64,
    /// Octets read since its start.
    pub bytes: u64,
    /// Damaged places found since its start.
    pub damaged: u64,
    /// Bodies that are still to be fetched from other nodes.
    pub to_mend: u64,
    /// How long the last whole pass took.
    pub last_pass_s: Option<u64>,
}

/// A line of an answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    /// Something that was asked for.
    Item(serde_json::Value),
    /// Nothing follows.
    End {
        /// Why it failed, if it did.
        error: Option<RequestError>,
    },
}

impl Request {
    /// Whether it may change something, so that it matters whether it was carried out.
    pub fn changes(&self) -> bool {
        !matches!(
            self,
            Request::Status
                | Request::RouteList
                | Request::RouteCheck { .. }
                | Request::MailboxList { .. }
                | Request::QueueList(_)
                | Request::QueueRemove { dry_run: true, .. }
        )
    }
}

/// Why a request failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RequestError {
    /// For people.
    pub text: String,
    /// The outcome is unknown: exit status 3.
    pub unknown: bool,
    /// Nothing was done, and the request should go to the leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_leader: bool,
}

impl From<OperationError> for RequestError {
    fn from(error: OperationError) -> RequestError {
        RequestError {
            text: error.to_string(),
            unknown: matches!(error, OperationError::OutcomeUnknown(_)),
            not_leader: error == OperationError::NotLeader,
        }
    }
}
