//! Counts a zone as unsigned if its proven keys cannot be used, as RFC 4035 §5.2 does for unknown
//! algorithms. The library takes no RSA key below 1,024 bits or with an exponent above 33 bits.
//!
//! | the nearest zone with proven keys or DS records | the answer |
//! | --- | --- |
//! | each usable DS record names an unusable key | is insecure |
//! | an unusable key truly signs its SOA, and no usable key claims that or the answer | is insecure |
//! | any other | stays bogus |
//!
//! Nothing that a forger can add or remove makes a zone with only usable keys insecure.
//!
//! All zones below such a zone count as unsigned too. Their mail goes without DANE, or not at all
//! under `--tls dane`.

use aws_lc_rs::digest::{self, digest};
use hickory_resolver::net::xfer::FirstAnswer;
use hickory_resolver::net::{DnsError, DnsHandle, NetError};
use hickory_resolver::proto::dnssec::rdata::{DNSKEY, DNSSECRData, DS, RRSIG};
use hickory_resolver::proto::dnssec::{PublicKey, TBS};
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{DNSClass, Name, RData, Record, RecordType};
use x509_parser::num_bigint::BigUint;

use super::answer::{LookupFailure, Records, denied, follow, text};
use super::resolvers::fully_qualified;
use super::{Dns, LABELS_MAX, ask, with_proofs};
use crate::clock;

/// The sizes of RSA keys that the library takes, in bits.
const MODULUS_BITS_MIN: u64 = 1024;
const EXPONENT_BITS_MAX: u64 = 33;
/// Bounds on the work that a zone can ask for: bits of a modulus and an exponent, and signatures.
const CHECKED_MAX: (u64, u64, usize) = (4096, 256, 4);

/// An RSA key that the library refuses.
struct UnusableKey {
    modulus: BigUint,
    exponent: BigUint,
    hash: &'static digest::Algorithm,
    /// The hash's DigestInfo, up to the digest itself (RFC 8017 §9.2).
    prefix: &'static [u8],
}

impl UnusableKey {
    /// Reads `key` by RFC 3110 §2; `None` if it is usable, or no RSA key.
    fn of(key: &DNSKEY) -> Option<UnusableKey> {
        let (hash, prefix): (_, &[u8]) = match u8::from(key.public_key().algorithm()) {
            5 | 7 => (
                &digest::SHA1_FOR_LEGACY_USE_ONLY,
                b"\x30\x21\x30\x09\x06\x05\x2b\x0e\x03\x02\x1a\x05\x00\x04\x14",
            ),
            8 => (
                &digest::SHA256,
                b"\x30\x31\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01\x05\x00\x04\x20",
            ),
            10 => (
                &digest::SHA512,
                b"\x30\x51\x30\x0d\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x03\x05\x00\x04\x40",
            ),
            _ => return None,
        };
        let (exponent, modulus) = match key.public_key().public_bytes() {
            [0, high, low, rest @ ..] => rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())?,
            [length, rest @ ..] => rest.split_at_checked((*length).into())?,
            [] => return None,
        };
        let modulus = BigUint::from_bytes_be(modulus);
        let exponent = BigUint::from_bytes_be(exponent);
        let is_unusable = modulus.bits() < MODULUS_BITS_MIN || exponent.bits() > EXPONENT_BITS_MAX;
        is_unusable.then_some(UnusableKey { modulus, exponent, hash, prefix })
    }

    /// True if this key made `signature` over `message` (RFC 8017 §8.2.2).
    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let (modulus_bits_max, exponent_bits_max, _) = CHECKED_MAX;
        let info = [self.prefix, digest(self.hash, message).as_ref()].concat();
        let Some(padding) = (self.modulus.bits().div_ceil(8) as usize).checked_sub(info.len() + 3) else {
            return false;
        };
        let expected = BigUint::from_bytes_be(&[&[1], &vec![0xff; padding][..], &[0], &info].concat());
        self.modulus.bits() <= modulus_bits_max
            && self.exponent.bits() <= exponent_bits_max
            && BigUint::from_bytes_be(signature).modpow(&self.exponent, &self.modulus) == expected
    }
}

fn keys(found: &Records) -> Vec<&DNSKEY> {
    Vec::from_iter(found.records.iter().filter_map(|data| match data {
        RData::DNSSEC(DNSSECRData::DNSKEY(key)) => Some(key),
        _ => None,
    }))
}

fn signatures(records: &[Record]) -> impl Iterator<Item = &RRSIG> {
    records.iter().filter_map(|record| match &record.data {
        RData::DNSSEC(DNSSECRData::RRSIG(signature)) => Some(signature),
        _ => None,
    })
}

/// True if `signature` says that `key` of `zone` made it.
fn claims(signature: &RRSIG, zone: &Name, key: &DNSKEY) -> bool {
    let input = signature.input();
    input.signer_name == *zone
        && input.algorithm == key.public_key().algorithm()
        && key.calculate_key_tag().is_ok_and(|tag| tag == input.key_tag)
}

/// True if an unusable one of `keys` signs the `soa` of `zone`, and no usable one claims it or `answer`.
fn signs_unusably(zone: &Name, keys: &[&DNSKEY], soa: &[Record], answer: &[Record]) -> bool {
    let is_usable =
        |key: &DNSKEY| key.public_key().algorithm().is_supported() && UnusableKey::of(key).is_none();
    let is_by_usable = |signature| keys.iter().any(|key| is_usable(key) && claims(signature, zone, key));
    let now = clock::unix_s() as u32;
    let holds = |(signature, key): (&RRSIG, &DNSKEY)| {
        let input = signature.input();
        let records = soa.iter().filter(|record| record.record_type() == RecordType::SOA);
        let (Some(key), Ok(signed)) =
            (UnusableKey::of(key), TBS::from_input(zone, DNSClass::IN, input, records))
        else {
            return false;
        };
        (input.sig_inception.get()..=input.sig_expiration.get()).contains(&now)
            && key.has_signed(signed.as_ref(), signature.sig())
    };
    let pairs = signatures(soa).flat_map(|signature| keys.iter().map(move |key| (signature, *key)));
    !signatures(soa).chain(signatures(answer)).any(is_by_usable)
        && pairs.filter(|(signature, key)| claims(signature, zone, key)).take(CHECKED_MAX.2).any(holds)
}

/// True if each supported one of the DS records `proven` names an unusable one of `keys`.
fn delegates_unusably(zone: &Name, proven: &Records, keys: &[&DNSKEY]) -> bool {
    let supported = Vec::from_iter(proven.records.iter().filter_map(|data| match data {
        RData::DNSSEC(DNSSECRData::DS(ds))
            if ds.algorithm().is_supported() && ds.digest_type().is_supported() =>
        {
            Some(ds)
        }
        _ => None,
    }));
    let unusable =
        Vec::from_iter(keys.iter().filter(|key| UnusableKey::of(key).is_some()).take(CHECKED_MAX.2));
    let names_one = |ds: &&DS| unusable.iter().any(|key| ds.covers(zone, key).unwrap_or(false));
    !supported.is_empty() && supported.iter().all(names_one)
}

impl Dns {
    /// Repeats a bogus lookup without validation; `None` unless unusable keys excuse it.
    pub(super) async fn despite_unusable_keys(
        &self,
        name: &str,
        kind: RecordType,
    ) -> Option<Result<Records, LookupFailure>> {
        let owner = Name::from_ascii(fully_qualified(name)).ok()?;
        let asked = self.raw_plain.as_ref()?.lookup(Query::query(owner.clone(), kind), with_proofs());
        let (found, records) = match asked.first_answer().await {
            Ok(answer) => (follow(&answer.answers, name, kind).map(Ok)?, answer.answers.clone()),
            Err(NetError::Dns(DnsError::NoRecordsFound(none))) => {
                (Err(denied(&none)), none.authorities.as_deref().unwrap_or_default().to_vec())
            }
            Err(_) => return None,
        };
        // The target of an alias may lie in another zone, and is validated by itself.
        if found.as_ref().is_ok_and(|found: &Records| found.owner != text(&owner)) {
            return None;
        }
        let found = found.map(|found| Records { secure: false, begins_secure: false, ..found });
        self.is_under_unusable_keys(owner, &records).await?.then_some(found)
    }

    /// Judges the nearest zone at or above `zone` whose keys or DS records are proven.
    async fn is_under_unusable_keys(&self, mut zone: Name, answer: &[Record]) -> Option<bool> {
        let validating = self.validating.as_ref()?;
        let plain = self.raw_plain.as_ref()?;
        zone = zone.trim_to(usize::from(zone.num_labels()).min(LABELS_MAX));
        while !zone.is_root() {
            let name = text(&zone);
            let is_proven = |found: &Records| found.secure && found.owner == name;
            let found = validating.look_up(&name, RecordType::DNSKEY).await.ok();
            if let Some(found) =
                found.and_then(|it| follow(it.answers(), &name, RecordType::DNSKEY)).filter(is_proven)
            {
                keys(&found).into_iter().find_map(UnusableKey::of)?;
                let soa = ask(plain, &name, RecordType::SOA).await.ok()?;
                return Some(signs_unusably(&zone, &keys(&found), &soa.answers, answer));
            }
            let found = validating.look_up(&name, RecordType::DS).await.ok();
            if let Some(proven) =
                found.and_then(|it| follow(it.answers(), &name, RecordType::DS)).filter(is_proven)
            {
                let published = self.lookup_plain(&name, RecordType::DNSKEY).await.ok()?;
                return Some(delegates_unusably(&zone, &proven, &keys(&published)));
            }
            zone = zone.base_name();
        }
        None
    }
}
