//! The model behind the panel and its API: customers, domains, people, and their rights.
//!
//! All of it is pure. It reads records through a [`View`] and collects writes in a
//! [`Transaction`]; `holdfast_control::customers` commits them.
//!
//! | file | content |
//! | --- | --- |
//! | `error`, `ids`, `input`, `paging`, `timestamp`, `version` | types that all areas share |
//! | `pasted`, `unicode` | addresses and hosts as people paste them; domains as people read them |
//! | `pasted_list` | lists of addresses as people paste them |
//! | `import` | mailbox lists as other programs export them |
//! | `kind` | the kinds of records, and which are backed up |
//! | `record`, `secret`, `view`, `transaction` | typed access to the table of records |
//! | `permission`, `principal` | the matrix of roles; the rights of one caller |
//! | `customer`, `domain`, `person`, `invitation`, `api_key`, `session` | records and their rules |
//! | `reseller` | resellers, and their terms with each customer |
//! | `maker`, `leftovers` | who has set something up; what a reseller leaves behind |
//! | `routing_right` | who may change where mail goes |
//! | `search`, `customer_search` | the words of a search; the customers that they mean |
//! | `ownership`, `dns_checks` | who gets a domain; its TXT and MX records |
//! | `confirming_domain` | the domain whose TXT record confirms accounts |
//! | `mailboxes` | the plan for a change to a mailbox list |
//! | `addresses`, `beginnings`, `mailbox_user` | a person's addresses; since when they are theirs; their reach |
//! | `moment`, `redirection` | the type of such a beginning; relays that staff have chosen |
//! | `life_events`, `warnings` | what an event does to each kind of record; that in words |
//! | `alias` | domains that follow another |
//! | `directory` | directories that feed lists; what a reading changes |
//! | `retention` | how long a customer's logs are kept; its hold and its leaving |
//! | `sso` | single sign-on: issuers, attempts, the checks of a token |
//! | `people` | changes to people; the last administrator stays |
//! | `password`, `totp`, `recovery_codes`, `login_link`, `password_link` | proofs of identity |
//! | `lapsed_logins`, `sent_forms` | logins that must not come back; forms that must not count twice |
//! | `throttle`, `allowance` | bounds on guesses and on mail |
//! | `activity`, `archiving` | the record of changes, looks, logins and refusals; the part that no store has |
//! | `activity_block`, `packing` | older entries in compressed form; the steps that make and trim such blocks |
//! | `history`, `rewrite` | the walks that find what to pack or drop; writes that were planned without the lock |
//! | `route`, `route_host`, `route_advice` | a relay's last check; typed hosts; failures in plain words |
//! | `test_mail` | test mails and their way |
//! | `last_results`, `domain_status` | what last happened to a domain's mail; the one status that follows |
//! | `flow`, `elsewhere` | the last day's mail, and what waits; what waits in a fleet's other clusters |
//! | `egress`, `allow_rules` | our addresses; lines that admit them at a customer's server |
//! | `tls_partner`, `tls_memory` | the partner that a message comes from, or goes to; the TLS that hosts and held routes had |
//! | `dkim_keys` | the keys that sign for a domain |
//! | `sending` | customers' outgoing mail: credentials, limits, suspensions |
//! | `filter` | users' rights, sender lists, and people's decisions about quarantined mail |
//! | `counts` | a domain's mail by hour and by day |
//! | `notices` | who is told of an outage, and when |
//! | `pause`, `suspension` | a customer's pause of a domain; our suspension of a customer |
//! | `site`, `logo` | the name, logo and address under which people know the service |
//! | `zone` | time zones by name |
//! | `mail`, `mail_html`, `outbox` | the mail that belongs to a change; its design; mail to all administrators |
//! | `undelivered` | the addresses at which that mail has bounced |

pub mod activity;
mod activity_block;
pub mod addresses;
pub mod alias;
pub mod allow_rules;
pub mod allowance;
pub mod api_key;
pub mod archiving;
pub mod beginnings;
pub mod confirming_domain;
pub mod counts;
pub mod customer;
pub mod customer_search;
pub mod directory;
pub mod dkim_keys;
pub mod dns_checks;
pub mod domain;
pub mod domain_status;
pub mod egress;
pub mod elsewhere;
mod error;
pub mod filter;
pub mod flow;
pub mod history;
mod ids;
pub mod import;
pub mod input;
pub mod invitation;
pub mod kind;
pub mod lapsed_logins;
pub mod last_results;
pub mod leftovers;
pub mod life_events;
pub mod login_link;
pub mod logo;
pub mod mail;
mod mail_composing;
pub mod mail_html;
pub mod mailbox_user;
pub mod mailboxes;
pub mod maker;
pub mod merging;
mod moment;
pub mod notices;
pub mod outbox;
pub mod ownership;
pub mod packing;
pub mod paging;
pub mod password;
pub mod password_link;
pub mod pasted;
pub mod pasted_list;
pub mod pause;
pub mod people;
mod permission;
pub mod person;
mod principal;
mod record;
pub mod recovery_codes;
pub mod redirection;
pub mod reseller;
pub mod reseller_accounts;
pub mod reseller_parting;
pub mod reseller_terms;
pub mod retention;
pub mod rewrite;
pub mod route;
pub mod route_advice;
pub mod route_host;
pub mod route_mail;
pub mod routing_right;
pub mod search;
pub mod secret;
pub mod sending;
pub mod sent_forms;
pub mod session;
pub mod site;
pub mod sso;
pub mod suspension;
pub mod test_mail;
pub mod throttle;
mod timestamp;
pub mod tls_memory;
pub mod tls_partner;
pub mod totp;
mod transaction;
pub mod undelivered;
pub mod unicode;
mod version;
mod view;
pub mod warnings;
pub mod zone;

pub use activity::{Actor, ActorKind, Event};
pub use error::{FieldError, ServiceError, ServiceResult, sentence};
pub use ids::{CredentialId, CustomerId, DirectoryId, KeyId, PersonId, Realm, RealmName, ResellerId};
pub use paging::{Page, PageRequest};
pub use permission::{Detail, Permission, Permissions, Role};
pub use principal::{Credential, DomainAccess, Principal};
pub use record::{Key, Prefix, deflate, encode_new, inflate, is_too_new};
pub use timestamp::Timestamp;
pub use transaction::{CustomerEvent, Effects, Transaction};
pub use version::{Version, Versioned};
pub use view::View;

#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod life_tests;
#[cfg(test)]
mod sender_tests;
#[cfg(test)]
mod tests;
