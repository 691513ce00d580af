//! Handing mail on. `fate` decides what a reply means, `need` what TLS a host gets, `dane` and `mta_sts` what a certificate and a
//! policy are worth (pure); the rest acts: `route` and `resolve` find hosts by way of DNS and `policies`, `connection` speaks SMTP to
//! one (`quirks` has what it offers and cannot do, `credentials` the passwords that it wants), `opening` says what it is told of a message, `transaction` hands one over, `outcome` turns the result into log lines, notices and settlements, `delay` tells senders that mail waits, `notices` bounds how many notices do, `ends` counts what is past its dot, `next_hop` chooses among a destination's hosts, `reports` counts what comes of TLS and
//! tells domains (`tls_rpt`, pure), `leader` runs it all while this node leads: `jobs` are what its connections take, each of them a `worker`, and `bells` wake those that wait.

pub mod client;
pub mod engine;
pub mod host;
mod in_flight;
mod job_board;
mod job_signal;
pub(crate) mod results;
pub mod tls;
mod worker;
