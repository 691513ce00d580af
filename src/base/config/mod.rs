//! The node file. It is parsed once and validated whole; an error names file, line and remedy.
//!
//! | file | content |
//! | --- | --- |
//! | `node_file`, `sections`, `smtp`, `acme`, `authentication`, `drill`, `filter`, `fleet`, `panel`, `pki`, `trace` | `Config`, its sections and their defaults |
//! | `addresses` | the addresses at which a node listens, and its public names |
//! | `load` | reading the file |
//! | `common` | the settings that nodes compare |
//! | `template` | the file of a new node |
//! | `check`, `location` | validation; the line of an invalid setting |
//! | `remedy`, `postfix` | the way out of a mistake; our counterparts of Postfix's names |
//! | `quantity`, `network` | durations, sizes and CIDR networks |
//! | `block_list` | a DNS block list's zone, and its public name |
//! | `host` | a host with its port, as people write it |
//! | `installed` | renewed certificates that stand in for the named files |
//! | `known_members` | the present members, which stand in for `peers` |
//! | `secret_file` | reading keys and passwords; their digests |

pub mod acme;
mod addresses;
pub mod authentication;
pub mod block_list;
pub mod check;
pub mod common;
pub mod drill;
pub mod filter;
pub mod fleet;
pub mod host;
pub mod installed;
pub mod known_members;
mod load;
mod location;
pub mod network;
mod node_file;
pub mod panel;
pub mod pki;
mod postfix;
mod quantity;
mod remedy;
pub mod secret_file;
mod sections;
mod smtp;
pub mod template;
pub mod trace;

pub use self::authentication::Cloud;
pub use load::{ConfigError, at_rest_key_file};
pub use network::parse_networks;
pub use node_file::Config;
pub use quantity::{Size, Span};
pub use sections::{
    AdminSection, ClusterSection, DeliverySection, DnsSection, Dnssec, EightBit, LogFormat, LogOutput,
    LogSection, NodeSection, PeerSection, PlacementLabels, QueueSection, StorageSection, host_of,
    name_server,
};
pub use smtp::{ListenerSection, ListenerTls, OutboundTls, SmtpSection};
