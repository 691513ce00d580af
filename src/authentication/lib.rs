//! Pure. The sender of a message: SPF, DKIM and DMARC, and the field that reports them.
//!
//! This crate must not know sockets, files, clocks, locks, the queue or customers. DNS comes
//! through [`resolver::Resolver`], and the time as an argument.
//!
//! A module may name only the modules listed before it. A check of the tree enforces this list.
//!
//! ```text
//! verdict     the words for a check's result
//! resolver    the questions that checks ask of DNS
//! zone        a resolver in memory, for tests
//! header      the fields of a message's header
//! author      the domain in From
//! spf         RFC 7208
//! dkim        RFC 6376: signing and verifying
//! dmarc       RFC 9989
//! results     RFC 8601: our field, and the renaming of forged ones
//! ```

pub mod author;
pub mod dkim;
pub mod dmarc;
pub mod header;
pub mod resolver;
pub mod results;
pub mod spf;
pub mod verdict;
#[cfg(any(test, feature = "sim"))]
pub mod zone;
