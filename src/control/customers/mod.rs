//! Everything that the panel and its API can do, with all authorisation.
//!
//! [`Service`] has the operations before a login, [`Caller`] those after it. Their access to the
//! node and the records is private to this module, so the HTTP layer has no rights of its own.
//!
//! | file | content |
//! | --- | --- |
//! | `context`, `caller` | reading and committing; authentication and the recording of activity |
//! | `customer`, `activity` | customers and their settings; reading the activity |
//! | `customer_list`, `search` | the list of customers with their states; finding one |
//! | `resellers/` | resellers, their brand, defaults and senders; a customer's terms with one |
//! | `login`, `account`, `people`, `keys` | getting in; one's own account; people and API keys |
//! | `recovery` | recovery codes, a new second factor, a forgotten password |
//! | `secret` | a new key for links and logins |
//! | `login_limits` | bounds on guesses, hashes and requests for links |
//! | `domains`, `start`, `mailboxes` | claims and proofs; the five steps; lists of mailboxes |
//! | `holders`, `list_work` | who is behind a mailbox; the thread for work on whole lists |
//! | `life_events`, `warnings` | the steps of a new holder, an alias or a move; what they erase or weaken |
//! | `confirmation` | the customer's word on an account that staff have invited |
//! | `domain_dns`, `domain_settings` | lookups of a domain's TXT and MX records; its named settings |
//! | `domain_alias`, `recipient_check` | a domain that follows another; the test of an asked server |
//! | `directories/` | lists that follow LDAP or Microsoft 365 |
//! | `evidence/` | the answers for an auditor |
//! | `sso/` | single sign-on |
//! | `domain_status` | a domain's status for one caller |
//! | `route`, `route_check`, `test_mail` | a domain's route and its check; a real test mail |
//! | `tls_partners` | whom it would affect to require TLS with a partner |
//! | `filter/` | the filter's settings, users' rights, sender lists, reports |
//! | `quarantine/` | lists, acts, links and digests |
//! | `sending/` | outgoing mail: DKIM keys, DNS checks, credentials, limits, suspensions |
//! | `logs/`, `waiting` | what became of a message; what waits, and the customer's pause |
//! | `waiting_reader` | reading that mail during an outage; login links that are handed over |
//! | `counts`, `usage` | a domain's mail over time; a customer's by month |
//! | `history`, `packing_senders` | the tasks that keep activity, counts and lists of senders small |
//! | `notices/` | contacts, and the tasks that tell them |
//! | `jobs` | the list of background jobs |
//! | `outbox` | mail to several administrators |
//! | `sending_offer` | the node file's part in that |
//! | `cluster`, `cluster_health`, `egress` | the cluster at a glance; its verdict; our addresses |
//! | `health` | readiness for load balancers; sessions without a quorum |

pub mod account;
pub mod activity;
mod caller;
pub mod cluster;
pub mod cluster_health;
mod confirmation;
mod context;
pub mod counts;
pub mod customer;
pub mod customer_list;
pub mod datacenters;
pub mod directories;
mod domain_alias;
mod domain_dns;
pub mod domain_settings;
mod domain_status;
pub mod domains;
pub mod egress;
pub mod evidence;
pub mod filter;
mod health;
mod history;
pub mod holders;
mod jobs;
pub mod keys;
mod life_events;
mod list_work;
pub mod login;
mod login_limits;
pub mod logs;
pub mod mailboxes;
pub mod notices;
mod outbox;
mod packing_senders;
pub mod people;
pub mod quarantine;
pub mod recipient_check;
pub mod recovery;
pub mod resellers;
pub mod route;
pub mod route_check;
mod search;
mod secret;
pub mod sending;
pub mod sending_offer;
pub mod sso;
pub mod start;
pub mod test_mail;
pub mod tls_partners;
pub mod usage;
pub mod waiting;
pub mod waiting_reader;
pub mod warnings;

pub use caller::Caller;
pub use context::{Service, ServiceSettings};
