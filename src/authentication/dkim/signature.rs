//! Pure. A stranger's `DKIM-Signature`, checked as far as the header allows (RFC 6376 §6.1.1).

use aws_lc_rs::digest::Digest;

use super::body::BodyHash;
use super::canonical::{Form, header_hash};
use super::flaw::Flaw;
use super::tags::{Tags, base64, dns_name, items};
use crate::header::{Header, RawField};

/// Most names in `h=`; a signature with more is malformed. Ours have fewer than 1,000.
const SIGNED_NAMES_MAX: usize = 1024;
/// Longest `b=` after decoding. Keys of 8192 bits fit, so that their size is named as the flaw.
const VALUE_BYTES_MAX: usize = 1024;

/// The kinds of keys that we verify with. Both sign a SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Algorithm {
    Rsa,
    Ed25519,
}

/// A well-formed signature that awaits the body and the key.
pub(super) struct Signature {
    pub(super) algorithm: Algorithm,
    /// The DNS name of the key record.
    pub(super) key_name: String,
    /// True if `i=` lies in a subdomain of `d=`.
    pub(super) is_for_subdomain: bool,
    pub(super) body_form: Form,
    /// The hash that `bh=` claims.
    pub(super) body_hash: BodyHash,
    /// The hash of the signed fields as they arrived.
    pub(super) header_hash: Digest,
    /// The decoded `b=`.
    pub(super) value: Vec<u8>,
    /// True if `h=` names `Date`.
    pub(super) covers_date: bool,
    /// True if it has `l=`.
    pub(super) has_length: bool,
}

impl Signature {
    /// Checks `field`, whose value gave `tags`, and hashes the fields that it signs.
    pub(super) fn read(
        header: &Header<'_>,
        field: RawField<'_>,
        tags: &Tags<'_>,
        now_unix_s: u64,
    ) -> Result<Signature, Flaw> {
        if !tags.is_well_formed {
            return Err(Flaw::Malformed);
        }
        let required = |name| tags.get(name).ok_or(Flaw::Malformed);
        if required("v")? != b"1" || tags.lists("q", "dns/txt") == Some(false) {
            return Err(Flaw::Unsupported);
        }
        let domain = dns_name(required("d")?).ok_or(Flaw::Malformed)?.to_ascii_lowercase();
        let selector = dns_name(required("s")?).ok_or(Flaw::Malformed)?;
        let key_name = format!("{selector}._domainkey.{domain}");
        dns_name(key_name.as_bytes()).ok_or(Flaw::Malformed)?;
        let algorithm = algorithm(required("a")?)?;
        let (header_form, body_form) = forms(tags.get("c"))?;
        let body_hash = base64(required("bh")?).and_then(|hash| hash.try_into().ok());
        let body_hash = BodyHash(body_hash.ok_or(Flaw::Malformed)?);
        let value = base64(required("b")?).filter(|value| (1..=VALUE_BYTES_MAX).contains(&value.len()));
        let value = value.ok_or(Flaw::Malformed)?;
        let names = signed_names(required("h")?)?;
        let is_for_subdomain = tags.get("i").map_or(Ok(false), |identity| is_below(identity, &domain))?;
        check_times(tags, now_unix_s)?;
        let gap = tags.span("b").ok_or(Flaw::Malformed)?;
        let unsigned = [&field.value[..gap.start], &field.value[gap.end..]].concat();
        let header_hash = header_hash(header, &names, RawField { value: &unsigned, ..field }, header_form);
        let covers_date = names.iter().any(|name| name.eq_ignore_ascii_case(b"date"));
        Ok(Signature {
            covers_date,
            has_length: tags.get("l").is_some(),
            algorithm,
            key_name,
            is_for_subdomain,
            body_form,
            body_hash,
            header_hash,
            value,
        })
    }
}

fn algorithm(name: &[u8]) -> Result<Algorithm, Flaw> {
    match name.to_ascii_lowercase().as_slice() {
        b"rsa-sha256" => Ok(Algorithm::Rsa),
        b"ed25519-sha256" => Ok(Algorithm::Ed25519),
        // RFC 8301 §3.1 withdraws SHA-1.
        b"rsa-sha1" => Err(Flaw::Sha1),
        _ => Err(Flaw::Unsupported),
    }
}

/// Returns the forms of header and body. One that `c=` omits is simple (RFC 6376 §3.5).
fn forms(tag: Option<&[u8]>) -> Result<(Form, Form), Flaw> {
    match tag.unwrap_or(b"simple").to_ascii_lowercase().as_slice() {
        b"simple" | b"simple/simple" => Ok((Form::Simple, Form::Simple)),
        b"simple/relaxed" => Ok((Form::Simple, Form::Relaxed)),
        b"relaxed" | b"relaxed/simple" => Ok((Form::Relaxed, Form::Simple)),
        b"relaxed/relaxed" => Ok((Form::Relaxed, Form::Relaxed)),
        _ => Err(Flaw::Unsupported),
    }
}

fn signed_names(list: &[u8]) -> Result<Vec<&[u8]>, Flaw> {
    let names: Vec<_> = items(list).take(SIGNED_NAMES_MAX + 1).collect();
    if names.len() > SIGNED_NAMES_MAX || names.iter().any(|name| name.is_empty()) {
        return Err(Flaw::Malformed);
    }
    if names.iter().any(|name| name.eq_ignore_ascii_case(b"from")) {
        Ok(names)
    } else {
        Err(Flaw::FromUnsigned)
    }
}

/// Returns true if `identity` is in a subdomain of `domain`, and false if it is in `domain` itself.
fn is_below(identity: &[u8], domain: &str) -> Result<bool, Flaw> {
    let at = memchr::memrchr(b'@', identity).ok_or(Flaw::Malformed)?;
    let host = dns_name(&identity[at + 1..]).ok_or(Flaw::Malformed)?.to_ascii_lowercase();
    match host.strip_suffix(domain) {
        Some("") => Ok(false),
        Some(labels) if labels.ends_with('.') => Ok(true),
        _ => Err(Flaw::ForeignIdentity),
    }
}

/// Checks `t=` and `x=`. A `t=` in the future passes, because signers' clocks are often wrong.
fn check_times(tags: &Tags<'_>, now_unix_s: u64) -> Result<(), Flaw> {
    match (tags.get("t").map(seconds).transpose()?, tags.get("x").map(seconds).transpose()?) {
        (Some(signed), Some(expiry)) if expiry <= signed => Err(Flaw::Malformed),
        (_, Some(expiry)) if expiry < now_unix_s => Err(Flaw::Expired),
        _ => Ok(()),
    }
}

/// Reads a time. One that overflows means "never", as RFC 6376 §3.5 permits.
fn seconds(digits: &[u8]) -> Result<u64, Flaw> {
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return Err(Flaw::Malformed);
    }
    Ok(digits
        .iter()
        .fold(0, |sum: u64, digit| sum.saturating_mul(10).saturating_add(u64::from(digit - b'0'))))
}
