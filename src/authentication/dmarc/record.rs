//! Pure. Parses a DMARC record (RFC 9989 §4.7, §4.8).
//!
//! Unknown and repeated tags are ignored. `pct=0` of RFC 7489 counts as `t=y`. A bad value means
//! the tag's default, except in `p`, `sp` and `np`.
//!
//! Under `t=y`, `reject` counts as `quarantine`, and `quarantine` as `none`. Other values of `pct`
//! are ignored.

/// The treatment that a domain asks for if its mail fails, mildest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Policy {
    /// The domain asks for nothing.
    None,
    /// Failing mail is suspicious.
    Quarantine,
    /// Failing mail is not the domain's.
    Reject,
}

impl Policy {
    /// Returns the word that stands in a record.
    pub fn as_str(self) -> &'static str {
        match self {
            Policy::None => "none",
            Policy::Quarantine => "quarantine",
            Policy::Reject => "reject",
        }
    }

    fn parse(value: &[u8]) -> Option<Policy> {
        let all = [Policy::None, Policy::Quarantine, Policy::Reject];
        all.into_iter().find(|policy| value.eq_ignore_ascii_case(policy.as_str().as_bytes()))
    }

    /// Returns the policy one step milder, which applies under `t=y`.
    fn milder(self) -> Policy {
        if self == Policy::Reject { Policy::Quarantine } else { Policy::None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// `None` if the record is unusable.
    pub(super) policies: Option<Policies>,
    pub(super) role: Role,
    pub(super) is_dkim_strict: bool,
    pub(super) is_spf_strict: bool,
}

/// The policies of `p`, `sp` and `np`, after their defaults and `t`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Policies {
    pub(super) own: Policy,
    pub(super) subdomain: Policy,
    pub(super) absent_subdomain: Policy,
}

/// The meaning of `psd`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    PublicSuffix,
    Organization,
    Unstated,
}

/// True if `text` is a record whose policy keeps forged mail of its own domain back.
pub fn is_enforcing(text: &[u8]) -> bool {
    parse(text).and_then(|it| it.policies).is_some_and(|it| it.own != Policy::None)
}

/// Returns `None` if `text` does not begin with DMARC's version tag.
pub(super) fn parse(text: &[u8]) -> Option<Record> {
    let mut parts = text.split(|&byte| byte == b';');
    let (name, version) = split_tag(parts.next()?)?;
    if !name.eq_ignore_ascii_case(b"v") || version != b"DMARC1" {
        return None;
    }
    let tag = |wanted: &str| {
        let mut tags = parts.clone().filter_map(split_tag);
        tags.find(|(name, _)| name.eq_ignore_ascii_case(wanted.as_bytes())).map(|(_, value)| value)
    };
    let says = |name, word: &[u8]| tag(name).is_some_and(|value| value.eq_ignore_ascii_case(word));
    let stated = || {
        let own = Policy::parse(tag("p")?)?;
        let subdomain = tag("sp").map_or(Some(own), Policy::parse)?;
        Some([own, subdomain, tag("np").map_or(Some(subdomain), Policy::parse)?])
    };
    // A record with bad policies counts as `p=none` if it asks for reports (RFC 9989 §4.10.1).
    let wants_reports = tag("rua").is_some_and(|list| list.split(|&byte| byte == b',').any(is_uri));
    let policies = stated().or(wants_reports.then_some([Policy::None; 3])).map(|all| {
        let [own, subdomain, absent_subdomain] =
            if says("t", b"y") || says("pct", b"0") { all.map(Policy::milder) } else { all };
        Policies { own, subdomain, absent_subdomain }
    });
    let role = match (says("psd", b"y"), says("psd", b"n")) {
        (true, _) => Role::PublicSuffix,
        (_, true) => Role::Organization,
        _ => Role::Unstated,
    };
    Some(Record { policies, role, is_dkim_strict: says("adkim", b"s"), is_spf_strict: says("aspf", b"s") })
}

fn split_tag(part: &[u8]) -> Option<(&[u8], &[u8])> {
    let equals = memchr::memchr(b'=', part)?;
    Some((part[..equals].trim_ascii(), part[equals + 1..].trim_ascii()))
}

/// True for a scheme, a colon and visible characters (RFC 3986 §3.1).
fn is_uri(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    let scheme = text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count();
    text.first().is_some_and(u8::is_ascii_alphabetic)
        && matches!(&text[scheme..], [b':', _, ..])
        && text.iter().all(u8::is_ascii_graphic)
}
