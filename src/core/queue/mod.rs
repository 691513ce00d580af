//! Pure. The replicated queue: messages, commands, and the state that every node computes from the
//! commands alone. It uses no socket and no wall clock; commands carry cluster time.
//!
//! A message is erased when its last recipient is settled: see `settling.rs`.
//!
//! | file | content |
//! | --- | --- |
//! | `state`, `state_machine` | `Queue` and its queries; the effect of each command |
//! | `command`, `answer` | the commands and their results |
//! | `message`, `message_store`, `message_table` | one message; all of them; their place in memory or in rows |
//! | `message_id` | its id, and cluster time |
//! | `quarantine` | the filter's judgement, and the recipients that it keeps back |
//! | `tls_partners` | the domains with which a domain exchanges mail only within TLS |
//! | `rejections`, `rejected_index` | recipients that are kept after a failure; those by domain |
//! | `content` | the bytes that leave: prefix and pieces |
//! | `outgoing` | the mark and the limits of mail that customers send |
//! | `owners` | the customer for whom a recipient was accepted |
//! | `known_ids`, `departure` | the ids that are in use, or lately were |
//! | `origin` | the former name of mail that was saved after a fork |
//! | `pieces` | parts of large messages before acceptance |
//! | `settlement`, `settling` | delivery results; their effect, and that of a bounce's end |
//! | `dsn`, `retry` | the text of DSNs; backoff and expiry |
//! | `hand_offs` | the transactions that former leaders have not finished |
//! | `tables` | routes, pauses, mailbox lists, greylist, MTA-STS policies, records, traffic counts |
//! | `config_change`, `operator_commands` | an atomic change of routes, lists and pauses; its effect, and that of holds |
//! | `quoting` | foreign text, made fit for a notice |
//! | `record_change`, `notice` | an atomic change of records; the mail that belongs to it |
//! | `service_state`, `restore_step`, `restore` | all state but mail, as items; the steps of a restore; their effect |
//! | `fleet` | other clusters, the copies of their mail, and takeovers |
//! | `shared_settings` | the settings that a fleet's primary journals, and its replicas follow |
//! | `ledger`, `drill_domain` | counters of accepted and settled mail; the domains of drills |
//! | `backlog` | pending recipients by domain |
//! | `changes`, `observer` | the feed for the leader's scheduler; word of changes for background jobs |
//! | `ids`, `trace_ids` | new message ids; ids found in damaged data |
//! | `salvage` | access to a stopped node's queue |
//! | `settings`, `named_setting` | a domain's settings; access by name |
//! | `route_options`, `keeping` | the types of some |
//! | `feature_level`, `tagged`, `known_tags` | compatibility between versions |
//! | `checkpoint`, `legacy` | the encoding of the small tables; the encodings of levels 2 to 12 |
//! | `invariants`, `golden`, `*_tests`, `fixture` | checks of the state and of its encodings |

pub mod answer;
pub mod backlog;
#[cfg(test)]
mod bounce_tests;
mod changes;
mod checkpoint;
pub mod command;
pub mod config_change;
pub mod content;
mod departure;
pub mod drill_domain;
pub mod dsn;
pub mod feature_level;
#[cfg(test)]
mod fixture;
pub mod fleet;
#[cfg(test)]
mod fork_tests;
#[cfg(test)]
mod golden;
pub mod hand_offs;
pub mod ids;
mod invariants;
pub mod keeping;
pub mod known_ids;
pub mod known_tags;
pub mod ledger;
mod legacy;
#[cfg(test)]
mod long_queue_tests;
pub mod message;
mod message_id;
pub mod message_store;
pub mod message_table;
pub mod named_setting;
pub mod notice;
mod observer;
mod operator_commands;
pub mod origin;
pub mod outgoing;
mod owners;
pub mod pieces;
pub mod quarantine;
pub mod quoting;
pub mod record_change;
#[cfg(test)]
mod record_tests;
pub mod rejected_index;
pub mod rejections;
pub mod restore;
pub mod restore_step;
#[cfg(test)]
mod restore_tests;
pub mod retry;
mod route_options;
mod salvage;
#[cfg(test)]
mod sending_tests;
pub mod service_state;
pub mod settings;
pub mod settlement;
pub mod settling;
pub mod shared_settings;
mod state;
pub mod state_machine;
pub mod tables;
#[cfg(test)]
mod tag_tests;
pub mod tagged;
pub mod tls_partners;
mod trace_ids;

pub use changes::Change;
pub use command::Command;
pub use message::{Message, MessageId};
pub use message_table::{Page, Totals};
pub use observer::StatePart;
pub use settings::DomainSettings;
pub use state::Queue;
pub use tables::routes::RouteEntry;
pub use trace_ids::{ids_in, own_id};
