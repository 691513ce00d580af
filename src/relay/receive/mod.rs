//! The SMTP server: accepts mail into the replicated queue, and knows nothing of delivery.
//!
//! | decision | place |
//! | --- | --- |
//! | 250, 451, 452 or hanging up after the data | `intake.rs`: `Intake::accept`, then `reply` |
//! | who may relay | `policy/client_policy.rs`: `may_relay` |
//! | whether a recipient is accepted | `policy/client_policy.rs`: `recipient` |
//! | whether a connection is served | `listener.rs`: `admit` |
//! | the reply to each command | `session/`: `Session::line` |
//!
//! `README.md` has the order of checks, and the rules for a message to several domains.
//!
//! A message passes three files from DATA to 250: `SessionLoop::data` in `connection.rs` calls
//! `IncomingMessage::receive_data` in `message_reader.rs`, which calls `Intake::accept`.
//!
//! | file | content |
//! | --- | --- |
//! | `listener`, `proxy`, `tls` | sockets, the PROXY header, server certificates |
//! | `connection` | the loop of one connection |
//! | `session`, `session_policy`, `transaction`, `reject_replies` | the protocol state machine and its output (pure) |
//! | `message_reader` | the stages of a message, from its first byte to its reply |
//! | `framing`, `message_buffer`, `pieces` | the end of its data; its bytes in memory; those that have left |
//! | `received_header`, `envelope` | the `Received` header; the envelope |
//! | `content_checks` | the choice between checking a message and signing it |
//! | `blind_copies`, `repair`, `domain_signature` | the changes to a client's header; the signature of an operator's domain |
//! | `sender_checks`, `findings` | SPF, DKIM and DMARC; their field and their refusals |
//! | `filtering` | the content filter's part at RCPT and before the 250 |
//! | `smarthost/` | customers' outgoing mail: logins, rights, signatures, refusals |
//! | `intake`, `accept_log` | proposals to the cluster; the log lines of a 250 |
//! | `client`, `client_name`, `rights` | a connection's stream, its client's identity, and the end of its rights |
//! | `refused_command` | the log text of a refused line |
//! | `context`, `handles` | what a listener's sessions share; what the whole node shares |
//! | `not_accepting`, `health` | reasons for taking no mail, and the check for load balancers |
//! | `plain_http` | the server behind that check, and behind ACME's challenges |
//! | `policy/` | which client may send to which recipient |
//! | `limits/` | sessions, time, rates and memory |

pub mod accept_log;
pub mod blind_copies;
mod client;
mod client_name;
pub mod connection;
mod content_checks;
pub mod context;
mod domain_signature;
mod envelope;
mod filtering;
mod findings;
mod framing;
pub mod handles;
pub mod health;
pub mod intake;
pub mod limits;
pub mod listener;
mod message_buffer;
mod message_reader;
pub mod not_accepting;
mod pieces;
pub mod plain_http;
pub mod policy;
pub mod proxy;
pub mod received_header;
pub mod refused_command;
mod refused_mail;
mod reject_replies;
pub mod repair;
mod rights;
pub mod sender_checks;
pub mod session;
mod session_policy;
pub mod smarthost;
pub mod tls;
pub mod transaction;
