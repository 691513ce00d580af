//! SPF (RFC 7208): decides whether a domain lets a client send in its name.
//!
//! `exp=` is checked for syntax and never looked up, because no SPF result alone refuses mail.

mod evaluation;
mod macros;
mod record;
#[cfg(test)]
mod tests;
mod whole;

use std::net::IpAddr;

pub use evaluation::LOOKUPS_MAX;
pub use whole::count_lookups;

use crate::author::ascii_domain;
use crate::resolver::Resolver;
use crate::verdict::Verdict;
use evaluation::Evaluation;
use macros::Session;

/// The facts of an SMTP transaction that SPF judges.
#[derive(Clone, Copy, Debug)]
pub struct Query<'a> {
    /// The client's address. An IPv4-mapped one counts as IPv4 (RFC 7208 §5).
    pub client: IpAddr,
    /// The name in HELO or EHLO.
    pub helo: &'a str,
    /// MAIL FROM without brackets, in ASCII or UTF-8. Empty for the null sender.
    pub sender: &'a str,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Any verdict but [`Verdict::Policy`].
    pub verdict: Verdict,
    /// The checked domain in lower-case ASCII. Empty if it is unusable.
    pub domain: String,
    /// True if the HELO name was checked, in place of a null sender.
    pub is_helo: bool,
    /// Number of DNS-querying terms that were evaluated, at most [`LOOKUPS_MAX`].
    pub lookups: usize,
}

/// Checks the sender's domain, or `postmaster` at the HELO name for a null sender (RFC 7208 §2.4).
pub async fn check(resolver: &dyn Resolver, query: Query<'_>) -> Outcome {
    let is_helo = query.sender.is_empty();
    let (local, domain) =
        if is_helo { ("", query.helo) } else { query.sender.rsplit_once('@').unwrap_or_default() };
    // A malformed or single-label domain has no policy (RFC 7208 §4.3).
    let Some(domain) = ascii_domain(domain).filter(|domain| domain.contains('.')) else {
        return Outcome { verdict: Verdict::None, domain: String::new(), is_helo, lookups: 0 };
    };
    let helo = ascii_domain(query.helo);
    let session = Session {
        client: query.client.to_canonical(),
        helo: helo.as_deref().unwrap_or(query.helo),
        local: if local.is_empty() { "postmaster" } else { local },
        sender_domain: &domain,
    };
    let (verdict, lookups) = Evaluation::run(resolver, session).await;
    Outcome { verdict, domain, is_helo, lookups }
}
