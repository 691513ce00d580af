//! Pure. The seam between the checks and DNS.

use std::net::IpAddr;

use futures_util::future::BoxFuture;

/// A lookup had no usable answer: a timeout, or a server's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookupFailed;

/// The records at a name, after following aliases. Empty if the name or the type does not exist.
pub type Lookup<'a, T> = BoxFuture<'a, Result<Vec<T>, LookupFailed>>;

/// Answers the checks' questions. Names are ASCII, without a final dot.
///
/// A name that DNS cannot express has no records. The implementation bounds the time of all lookups.
pub trait Resolver: Sync {
    /// Returns the TXT records, each with its strings joined.
    fn texts<'a>(&'a self, name: &'a str) -> Lookup<'a, Vec<u8>>;

    /// Returns the AAAA records if `ipv6`, or else the A records.
    fn addresses<'a>(&'a self, name: &'a str, ipv6: bool) -> Lookup<'a, IpAddr>;

    /// Returns the hosts of the MX records. A null MX is an empty name.
    fn mail_hosts<'a>(&'a self, name: &'a str) -> Lookup<'a, String>;

    /// Returns the PTR records of an address.
    fn names_of(&self, address: IpAddr) -> Lookup<'_, String>;

    /// False if the name does not exist (NXDOMAIN).
    fn exists<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<bool, LookupFailed>>;
}
