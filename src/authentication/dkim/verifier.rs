//! The check of a message's signatures: header, then body, then keys (RFC 6376 §6).
//!
//! Of more than ten signatures, only the ten whose domains are closest to the author's are checked.

use futures_util::future::join_all;

use super::body::{BodyHash, BodyHasher};
use super::canonical::Form;
use super::flaw::Flaw;
use super::key_record::KeyRecord;
use super::signature::Signature;
use super::tags::{Tags, dns_name, unspaced};
use crate::header::{Header, RawField};
use crate::resolver::Resolver;
use crate::verdict::Verdict;

/// Most signatures of a message that are checked. Further ones have no outcome.
pub const SIGNATURES_MAX: usize = 10;

/// Most TXT records at a key's name that are tried. RFC 6376 §3.6.2.2 expects one.
const KEY_RECORDS_MAX: usize = 4;
/// Characters of `b=` that tell signatures apart (RFC 6008 §4).
const SIGNATURE_START_BYTES: usize = 8;

/// The result for one signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The result.
    pub verdict: Verdict,
    /// The `d=` in lower case. Empty unless it is a DNS name.
    pub domain: String,
    /// The `s=`. Empty unless it is a DNS name.
    pub selector: String,
    /// The first eight characters of `b=`. Empty unless they are base64.
    pub signature_start: String,
    /// Why the signature does not pass.
    pub reason: Option<&'static str>,
    /// True if the signature covers the last `Date` field.
    pub covers_date: bool,
}

/// Checks the signatures of one message. It keeps neither header nor body.
pub struct Verifier {
    /// At most `SIGNATURES_MAX`.
    candidates: Vec<Candidate>,
    /// One for each form that a candidate needs.
    hashers: Vec<(Form, BodyHasher)>,
}

struct Candidate {
    domain: String,
    selector: String,
    signature_start: String,
    signature: Result<Signature, Flaw>,
}

impl Verifier {
    /// Picks the signatures nearest to `author_domain`, and hashes the fields that they sign.
    pub fn new(header: &Header<'_>, author_domain: Option<&str>, now_unix_s: u64) -> Verifier {
        let fields = pick(header, author_domain.unwrap_or_default());
        let candidates: Vec<_> = fields.map(|field| Candidate::read(header, field, now_unix_s)).collect();
        let is_needed = |form: &Form| {
            candidates.iter().any(|it| it.signature.as_ref().is_ok_and(|it| it.body_form == *form))
        };
        let forms = [Form::Simple, Form::Relaxed].into_iter().filter(is_needed);
        let hashers = forms.map(|form| (form, BodyHasher::in_form(form))).collect();
        Verifier { candidates, hashers }
    }

    /// Adds the next piece of the body.
    pub fn update(&mut self, body: &[u8]) {
        for (_, hasher) in &mut self.hashers {
            hasher.update(body);
        }
    }

    /// Ends the body, and looks up all keys at once. A signature that has failed needs no lookup.
    ///
    /// Outcomes nearest to the author come first. A message without signatures has none.
    pub async fn finish(self, resolver: &dyn Resolver) -> Vec<Outcome> {
        let hashes: Vec<_> = self.hashers.into_iter().map(|(form, hasher)| (form, hasher.finish())).collect();
        join_all(self.candidates.into_iter().map(|candidate| candidate.judge(&hashes, resolver))).await
    }
}

impl Candidate {
    fn read(header: &Header<'_>, field: RawField<'_>, now_unix_s: u64) -> Candidate {
        let tags = Tags::parse(field.value);
        let name = |tag| tags.get(tag).and_then(dns_name).unwrap_or_default();
        let start = unspaced(tags.get("b").unwrap_or_default()).take(SIGNATURE_START_BYTES);
        let start: String = start.map(char::from).collect();
        let is_base64 = start.chars().all(|it| it.is_ascii_alphanumeric() || "+/".contains(it));
        Candidate {
            domain: name("d").to_ascii_lowercase(),
            selector: name("s").to_owned(),
            signature_start: if is_base64 { start } else { String::new() },
            signature: Signature::read(header, field, &tags, now_unix_s),
        }
    }

    async fn judge(self, hashes: &[(Form, BodyHash)], resolver: &dyn Resolver) -> Outcome {
        let Candidate { domain, selector, signature_start, signature } = self;
        let covers_date = signature.as_ref().is_ok_and(|it| it.covers_date);
        let checked = match signature {
            Err(flaw) => Err(flaw),
            // We hash the whole body despite `l=`, or anybody could append to it (RFC 6376 §8.2).
            Ok(it) if !hashes.contains(&(it.body_form, it.body_hash)) => {
                Err(if it.has_length { Flaw::BodyLength } else { Flaw::BodyChanged })
            }
            Ok(it) => match resolver.texts(&it.key_name).await {
                Ok(records) => verify(&it, &records),
                Err(_) => Err(Flaw::LookupFailed),
            },
        };
        let (verdict, reason) = checked.err().map(Flaw::judgement).unzip();
        Outcome {
            verdict: verdict.unwrap_or(Verdict::Pass),
            domain,
            selector,
            signature_start,
            reason,
            covers_date,
        }
    }
}

/// Succeeds if one of `records` verifies `signature`. A real key's flaw outranks a stray record's.
fn verify(signature: &Signature, records: &[Vec<u8>]) -> Result<(), Flaw> {
    let mut reported = Flaw::NoKey;
    for record in records.iter().take(KEY_RECORDS_MAX) {
        match KeyRecord::parse(record).and_then(|key| key.verify(signature)) {
            Ok(()) => return Ok(()),
            Err(flaw) if matches!(reported, Flaw::NoKey | Flaw::MalformedKey) => reported = flaw,
            Err(_) => {}
        }
    }
    Err(reported)
}

/// Returns at most `SIGNATURES_MAX` signature fields: the nearest to `author`, then the topmost.
fn pick<'a>(header: &Header<'a>, author: &str) -> impl Iterator<Item = RawField<'a>> {
    let mut best: Vec<(usize, RawField<'a>)> = Vec::new();
    for field in header.fields().filter(|field| field.is("DKIM-Signature")) {
        let domain = Tags::parse(field.value).get("d").and_then(dns_name);
        let rank = domain.map_or(0, |domain| nearness(domain, author));
        best.insert(best.partition_point(|(other, _)| *other >= rank), (rank, field));
        best.truncate(SIGNATURES_MAX);
    }
    best.into_iter().map(|(_, field)| field)
}

/// Ranks `domain` by the last labels that it shares with `author`. One label ranks like none.
fn nearness(domain: &str, author: &str) -> usize {
    if domain.eq_ignore_ascii_case(author) {
        return usize::MAX;
    }
    let labels = domain.rsplit('.').zip(author.rsplit('.'));
    labels.take_while(|(one, other)| one.eq_ignore_ascii_case(other)).count().max(1)
}
