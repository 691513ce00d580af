//! Pure. Parses an SPF record whole, so that a syntax error anywhere counts (RFC 7208 §4.6, §12).

use std::net::IpAddr;

use super::macros::Template;
use crate::verdict::Verdict;

/// Longest record. A longer one is malformed.
const RECORD_BYTES_MAX: usize = 16 * 1024;
const VERSION: &[u8] = b"v=spf1";
const IPV4_BITS: u32 = 32;
const IPV6_BITS: u32 = 128;

pub(super) struct Record<'a> {
    /// Each mechanism, with the verdict that its match gives.
    pub(super) directives: Vec<(Verdict, Mechanism<'a>)>,
    pub(super) redirect: Option<Template<'a>>,
}

/// A test of the client (RFC 7208 §5). An absent template means the record's own domain.
pub(super) enum Mechanism<'a> {
    All,
    Include(Template<'a>),
    A(Option<Template<'a>>, Prefixes),
    Mx(Option<Template<'a>>, Prefixes),
    Ptr(Option<Template<'a>>),
    Network(IpAddr, Prefixes),
    Exists(Template<'a>),
}

/// Numbers of leading bits that are compared, at most the width of each family.
#[derive(Clone, Copy)]
pub(super) struct Prefixes {
    ipv4: u32,
    ipv6: u32,
}

impl Prefixes {
    /// True if both addresses are of one family and share its prefix.
    pub(super) fn covers(self, network: IpAddr, client: IpAddr) -> bool {
        match (network, client) {
            (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= self.ipv4,
            (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros() >= self.ipv6,
            _ => false,
        }
    }
}

/// True if a TXT record claims to be SPF (RFC 7208 §4.5).
pub(super) fn is_spf(text: &[u8]) -> bool {
    text.split(|&byte| byte == b' ').next().is_some_and(|first| first.eq_ignore_ascii_case(VERSION))
}

/// Parses a record for which [`is_spf`] holds. Returns `None` if it is malformed.
pub(super) fn parse(text: &[u8]) -> Option<Record<'_>> {
    if text.len() > RECORD_BYTES_MAX || !text.iter().all(|byte| (b' '..=b'~').contains(byte)) {
        return None;
    }
    let mut directives = Vec::new();
    let mut redirect = None;
    let mut explanation = None;
    for term in str::from_utf8(text).ok()?.split(' ').skip(1).filter(|term| !term.is_empty()) {
        let Some((name, value)) = term.split_once('=').filter(|(name, _)| is_modifier_name(name)) else {
            directives.push(directive(term)?);
            continue;
        };
        let slot = match name.to_ascii_lowercase().as_str() {
            "redirect" => &mut redirect,
            "exp" => &mut explanation,
            _ => {
                Template::parse(value)?;
                continue;
            }
        };
        // A known modifier may appear only once (RFC 7208 §6).
        if slot.replace(Template::parse_domain(value)?).is_some() {
            return None;
        }
    }
    Some(Record { directives, redirect })
}

fn is_modifier_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn directive(term: &str) -> Option<(Verdict, Mechanism<'_>)> {
    let (verdict, term) = match term.split_at_checked(1)? {
        ("+", rest) => (Verdict::Pass, rest),
        ("-", rest) => (Verdict::Fail, rest),
        ("~", rest) => (Verdict::SoftFail, rest),
        ("?", rest) => (Verdict::Neutral, rest),
        _ => (Verdict::Pass, term),
    };
    let (name, argument) = term.split_at(term.find([':', '/']).unwrap_or(term.len()));
    let mechanism = match name.to_ascii_lowercase().as_str() {
        "all" if argument.is_empty() => Mechanism::All,
        "include" => Mechanism::Include(target(argument)??),
        "exists" => Mechanism::Exists(target(argument)??),
        "ptr" => Mechanism::Ptr(target(argument)?),
        "a" => target_with_prefixes(argument).map(|(target, prefixes)| Mechanism::A(target, prefixes))?,
        "mx" => target_with_prefixes(argument).map(|(target, prefixes)| Mechanism::Mx(target, prefixes))?,
        "ip4" => {
            let (address, ipv4) = strip_prefix_length(argument.strip_prefix(':')?, "/", IPV4_BITS)?;
            Mechanism::Network(IpAddr::V4(address.parse().ok()?), Prefixes { ipv4, ipv6: IPV6_BITS })
        }
        "ip6" => {
            let (address, ipv6) = strip_prefix_length(argument.strip_prefix(':')?, "/", IPV6_BITS)?;
            Mechanism::Network(IpAddr::V6(address.parse().ok()?), Prefixes { ipv4: IPV4_BITS, ipv6 })
        }
        _ => return None,
    };
    Some((verdict, mechanism))
}

/// Parses an optional `:domain-spec`. The outer `None` is a syntax error.
fn target(argument: &str) -> Option<Option<Template<'_>>> {
    match argument {
        "" => Some(None),
        _ => Template::parse_domain(argument.strip_prefix(':')?).map(Some),
    }
}

fn target_with_prefixes(argument: &str) -> Option<(Option<Template<'_>>, Prefixes)> {
    let (argument, ipv6) = strip_prefix_length(argument, "//", IPV6_BITS)?;
    let (argument, ipv4) = strip_prefix_length(argument, "/", IPV4_BITS)?;
    Some((target(argument)?, Prefixes { ipv4, ipv6 }))
}

/// Takes `separator` and a number from the end of `text`; without them the length is `bits`.
///
/// A number above `bits`, or with a leading zero, is a syntax error (RFC 7208 §5.6).
fn strip_prefix_length<'a>(text: &'a str, separator: &str, bits: u32) -> Option<(&'a str, u32)> {
    let (before, digits) = text.split_at(text.trim_end_matches(|it: char| it.is_ascii_digit()).len());
    let Some(rest) = before.strip_suffix(separator) else { return Some((text, bits)) };
    let length = digits.parse().ok()?;
    (length <= bits && (digits == "0" || !digits.starts_with('0'))).then_some((rest, length))
}
