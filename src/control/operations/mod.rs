//! Everything that an operator can do, as typed methods of [`Operations`]. No JSON, no sockets.
//!
//! | file | content |
//! | --- | --- |
//! | `aliases` | operators' changes that touch a domain alias or a directory's list |
//! | `context`, `error` | the parts of the node that operations use; their error type |
//! | `asking` | ask all nodes, clusters or log stores, and learn who was silent |
//! | `routes`, `settings_patch` | list, set and remove routes; the merge and checks of `route set` |
//! | `route_check`, `route_survey` | try a domain's hosts, or all routes, without sending mail |
//! | `silent_ways`, `stranded` | find dead ways to hosts, and mail that waits only because of the leader |
//! | `tunnel`, `tunnel_state`, `detours` | reach a server through another datacenter |
//! | `capability` | what a node can do now |
//! | `new_hosts`, `kept_tls` | test the hosts that `route set` is about to send waiting mail to; keep that mail's TLS |
//! | `route_end` | end the route of a domain that a customer gives up |
//! | `mailboxes` | read and change the lists of valid recipients |
//! | `dkim`, `domain_keys` | the keys that sign the service's own mail; those of the operator's domains |
//! | `model`, `training` | the filter's learned model; the rounds in which the cluster trains it |
//! | `records` | commit changes of records; the read barrier |
//! | `quarantine` | read quarantined mail |
//! | `queue`, `queue_change`, `selector` | list messages; hold, release, retry, return or remove them; select them |
//! | `shared_config` | export and apply routes, lists and pauses; pause and resume |
//! | `members`, `drain` | add, remove, drain and resume nodes; transfer leadership |
//! | `audit_recorder`, `audit_spool`, `audit_chain` | record acts; keep records without a quorum; verify them |
//! | `fitness`, `succession` | which nodes fail at work that a leader needs; which node leads next |
//! | `problems` | the one list of problems that every verdict reads |
//! | `node_status`, `node_file_facts` | the status that each node publishes |
//! | `cluster_status`, `capacity` | the status of the whole cluster; the bounds that its customers share |
//! | `fleet_health` | what a fleet means for this cluster's mail; the wait for keepers |
//! | `primary`, `fleet_call` | the way to the fleet's primary; calls to another cluster |
//! | `fleet_mail`, `fleet_mail_answers`, `fleet_hosts` | the other clusters' waiting mail; their addresses and settings |
//! | `datacenters` | add, drain, take over and remove the clusters of a fleet; their status |
//! | `steering` | the addresses that senders are given; probes and availability |
//! | `rejected` | deliver again, or return, the mail that a domain's server has rejected |
//! | `ending` | the mail of the operator's routes that nears its end |
//! | `readable_mail`, `stored_message` | the waiting mail that a customer may read; any content |
//! | `jobs` | the list of background jobs |
//! | `drill` | failover drills |
//! | `trace` | message traces |
//! | `audit` | operators and the audit log |
//! | `backup` | copy the state for a backup; restore one |
//! | `pki` | the cluster's certificates |
//! | `outgoing` | customers' outgoing mail in all clusters: counts, reached limits, removal |

mod aliases;
pub mod asking;
pub mod audit;
pub mod audit_chain;
pub mod audit_recorder;
mod audit_spool;
pub mod backup;
pub mod capability;
pub mod capacity;
pub mod census;
pub mod cluster_status;
pub(crate) mod context;
pub mod datacenters;
mod detours;
pub mod dkim;
pub mod domain_keys;
pub mod drain;
pub mod drill;
mod ending;
pub mod error;
mod fitness;
pub mod fleet_call;
pub mod fleet_health;
pub(crate) mod fleet_hosts;
mod fleet_mail;
mod fleet_mail_answers;
mod jobs;
pub mod journal_answers;
pub mod journals;
mod kept_tls;
pub mod log_stores;
pub mod looks;
pub mod mailboxes;
pub mod members;
pub mod model;
mod new_hosts;
pub mod node_file_facts;
pub mod node_status;
pub mod outgoing;
pub mod pki;
pub mod primary;
pub mod problems;
pub(crate) mod quarantine;
pub(crate) mod quarantine_cells;
pub(crate) mod quarantine_walk;
pub mod queue;
pub mod queue_change;
mod readable_mail;
pub mod records;
mod rejected;
pub mod route_check;
mod route_end;
pub mod route_survey;
pub mod routes;
pub mod selector;
pub mod settings_patch;
pub mod shared_config;
mod silent_ways;
pub mod steering;
pub(crate) mod stored_message;
mod stranded;
pub mod succession;
pub mod trace;
mod training;
pub mod tunnel;
pub mod tunnel_state;
pub mod upgrade_hold;
pub mod waiting;
pub mod wrapping_keys;

pub use context::{Operations, Sink};
