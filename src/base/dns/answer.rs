//! Pure. Interprets a DNS answer: follows aliases, classifies denials, and determines the DNSSEC
//! status (RFC 4035).

use std::net::IpAddr;

use hickory_resolver::net::NoRecords;
use hickory_resolver::proto::dnssec::rdata::DNSSECRData;
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};

/// Most records considered in one answer, signatures included. No real host needs more.
pub(crate) const RECORDS_MAX: usize = 100;
/// Most aliases followed for one name.
pub(crate) const ALIASES_MAX: usize = 8;

/// Records of one name and type.
#[derive(Debug, PartialEq)]
pub struct Records {
    /// The records' owner: the queried name, or the target of its aliases.
    pub owner: String,
    /// The data of the records.
    pub records: Vec<RData>,
    /// True if all records and all aliases that led to them validate up to the trust anchor.
    pub secure: bool,
    /// True if the first step validates: the queried name's own records, or its alias.
    pub begins_secure: bool,
}

impl Records {
    /// Returns the text of each TXT record, with its strings joined.
    pub fn texts(&self) -> Vec<String> {
        let text = |data: &RData| match data {
            RData::TXT(txt) => Some(String::from_utf8_lossy(&txt.txt_data.concat()).into_owned()),
            _ => None,
        };
        self.records.iter().filter_map(text).collect()
    }
}

/// The reason why a lookup returned no records.
#[derive(Clone, Debug, PartialEq)]
pub enum LookupFailure {
    /// The name does not exist.
    NoName,
    /// The name has no records of this type.
    NoRecords,
    /// The lookup failed, or its answer did not validate.
    Failed(String),
}

/// The proof of absence that comes with an empty answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    /// A signed record of the name's zone proves the absence.
    Proven,
    /// The zone is provably unsigned, so no proof can exist.
    Unsigned,
    /// The authority records prove nothing about this name: they answer another question, or are
    /// forged.
    Foreign,
    /// The answer has no authority records.
    Bare,
}

pub fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

/// Finds the records of `name` in an answer, following its aliases. Records of other names are
/// ignored even if signed, because any zone's owner can sign.
pub fn follow(answers: &[Record], name: &str, kind: RecordType) -> Option<Records> {
    // Large organizations have hundreds of proofs of ownership at one name.
    let most = if kind == RecordType::TXT { usize::MAX } else { RECORDS_MAX };
    follow_all(&answers[..answers.len().min(most)], name, kind)
}

/// As [`follow`], for sets in which any one record may decide. A DNS message's size bounds them.
pub(super) fn follow_all(answers: &[Record], name: &str, kind: RecordType) -> Option<Records> {
    let mut owner = name.trim_end_matches('.').to_ascii_lowercase();
    let mut steps = Vec::new();
    for _ in 0..ALIASES_MAX {
        let of = |kind| answers.iter().filter(move |r| r.record_type() == kind && !r.proof.is_bogus());
        let (mut own, mut aliases): (Vec<&Record>, Vec<&Record>) = (
            of(kind).filter(|r| text(&r.name) == owner).collect(),
            of(RecordType::CNAME).filter(|r| text(&r.name) == owner).collect(),
        );
        // Unsigned records beside signed ones are dropped, because a signature covers all records
        // of a name and type (RFC 4034 §3).
        if own.iter().chain(&aliases).any(|r| r.proof.is_secure()) {
            own.retain(|r| r.proof.is_secure());
            aliases.retain(|r| r.proof.is_secure());
        }
        if !own.is_empty() {
            steps.push(own.iter().all(|r| r.proof.is_secure()));
            let records = own.iter().map(|r| r.data.clone()).collect();
            let secure = steps.iter().all(|step| *step);
            let begins_secure = steps[0];
            return Some(Records { owner, records, secure, begins_secure });
        }
        let alias = aliases.first()?;
        let RData::CNAME(to) = &alias.data else { return None };
        steps.push(alias.proof.is_secure());
        owner = text(&to.0);
    }
    None
}

/// Returns the address of an A or AAAA record.
pub fn address(data: &RData) -> Option<IpAddr> {
    match data {
        RData::A(a) => Some(IpAddr::V4(a.0)),
        RData::AAAA(a) => Some(IpAddr::V6(a.0)),
        _ => None,
    }
}

/// Takes addresses from each family in turn, so that a long family cannot crowd out another among
/// those tried.
pub fn interleave_families(families: Vec<Vec<IpAddr>>) -> Vec<IpAddr> {
    let mut families: Vec<_> = families.into_iter().map(Vec::into_iter).collect();
    let mut all = Vec::new();
    loop {
        let before = all.len();
        all.extend(families.iter_mut().filter_map(Iterator::next));
        if all.len() == before {
            return all;
        }
    }
}

/// Tells a missing name from a missing record type.
pub(crate) fn denied(answer: &NoRecords) -> LookupFailure {
    if answer.response_code == ResponseCode::NXDomain {
        LookupFailure::NoName
    } else {
        LookupFailure::NoRecords
    }
}

/// Classifies the proof in a validated empty answer.
///
/// hickory checks the NSEC records of signed zones, and passes answers whose authority records are
/// all from unsigned zones. It does not check that those zones contain the name.
pub(crate) fn denial(answer: &NoRecords) -> Denial {
    let name = answer.query.name();
    let authorities = answer.authorities.as_deref().unwrap_or_default();
    let is_proof = |data: &RData| matches!(data, RData::DNSSEC(DNSSECRData::NSEC(_) | DNSSECRData::NSEC3(_)));
    let is_above = |r: &Record| signers(r, authorities).any(|signer| signer.zone_of(name));
    if authorities.iter().any(|r| is_proof(&r.data) && r.proof.is_secure() && is_above(r)) {
        return Denial::Proven;
    }
    let unsigned = |owner: &Name, is_insecure: bool| is_insecure && owner.zone_of(name);
    let soa = answer.soa.iter().any(|r| unsigned(&r.name, r.proof.is_insecure()));
    let authority = authorities
        .iter()
        .filter(|r| matches!(r.data, RData::SOA(_)))
        .any(|r| unsigned(&r.name, r.proof.is_insecure()));
    match soa || authority {
        true => Denial::Unsigned,
        false if authorities.is_empty() && answer.soa.is_none() => Denial::Bare,
        false => Denial::Foreign,
    }
}

/// True if `authorities` has NSEC3 records, all from a zone that contains `name`. Another zone's
/// denial proves nothing about the name, even if valid.
pub fn is_of_zone_above(authorities: &[Record], name: &str) -> bool {
    let Ok(name) = Name::from_ascii(name) else { return false };
    let mut denials = authorities.iter().filter(|r| r.record_type() == RecordType::NSEC3).peekable();
    // The first label of an NSEC3 record's name is a hash; the rest is its zone.
    denials.peek().is_some() && denials.all(|r| r.name.base_name().zone_of(&name))
}

/// True if the answer comes from a wildcard, and the same zone proves that no closer name exists
/// (RFC 4035 §5.3.4). hickory rejects nearly all such answers.
pub fn is_expansion(answers: &[Record], authorities: &[Record]) -> bool {
    let made = |r: &Record| match &r.data {
        RData::DNSSEC(DNSSECRData::RRSIG(rrsig)) if rrsig.input().num_labels < r.name.num_labels() => {
            let next_closer = r.name.trim_to(usize::from(rrsig.input().num_labels) + 1);
            Some((next_closer, rrsig.input().signer_name.clone()))
        }
        _ => None,
    };
    let mut made = answers.iter().filter_map(made).peekable();
    made.peek().is_some()
        && made.all(|(name, zone)| authorities.iter().any(|r| denies(r, &name, &zone, authorities)))
}

/// Returns the zones whose signatures of `record` were validated. Unchecked signatures are skipped.
fn signers<'a>(record: &'a Record, all: &'a [Record]) -> impl Iterator<Item = &'a Name> {
    all.iter().filter(|r| r.name == record.name && r.proof.is_secure()).filter_map(|r| match &r.data {
        RData::DNSSEC(DNSSECRData::RRSIG(rrsig)) => {
            let own = rrsig.input();
            (own.type_covered == record.record_type()).then_some(&own.signer_name)
        }
        _ => None,
    })
}

/// True if the NSEC record `denial`, signed by `zone`, denies `name` and all names below it (RFC
/// 4034 §4.1.1, RFC 6840 §4.1).
fn denies(denial: &Record, name: &Name, zone: &Name, authorities: &[Record]) -> bool {
    let RData::DNSSEC(DNSSECRData::NSEC(nsec)) = &denial.data else { return false };
    let owner = &denial.name;
    let next = nsec.next_domain_name();
    let is_between = owner < name && (name < next || next == zone) && !name.zone_of(next);
    let is_delegated = nsec.is_ancestor_delegation() && owner.zone_of(name);
    denial.proof.is_secure()
        && signers(denial, authorities).any(|signer| signer == zone)
        && is_between
        && !is_delegated
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use hickory_resolver::proto::dnssec::rdata::{NSEC, RRSIG, SigInput};
    use hickory_resolver::proto::dnssec::{Algorithm, Proof};
    use hickory_resolver::proto::op::Query;
    use hickory_resolver::proto::rr::SerialNumber;
    use hickory_resolver::proto::rr::rdata::{A, CNAME, NS, SOA};

    use super::*;

    fn record(owner: &str, data: RData, proof: Proof) -> Record {
        let mut record = Record::from_rdata(Name::from_ascii(owner).unwrap(), 60, data);
        record.proof = proof;
        record
    }

    /// Returns an RRSIG by `zone` over the records of `owner`, with this label count.
    fn signature(owner: &str, covered: RecordType, (num_labels, zone): (u8, &str), proof: Proof) -> Record {
        let input = SigInput {
            type_covered: covered,
            algorithm: Algorithm::ECDSAP256SHA256,
            num_labels,
            original_ttl: 60,
            sig_expiration: SerialNumber::new(2),
            sig_inception: SerialNumber::new(1),
            key_tag: 1,
            signer_name: Name::from_ascii(zone).unwrap(),
        };
        record(owner, RData::DNSSEC(DNSSECRData::RRSIG(RRSIG::from_sig(input, Vec::new()))), proof)
    }

    fn a(last: u8) -> RData {
        RData::A(A::new(192, 0, 2, last))
    }

    fn alias(to: &str) -> RData {
        RData::CNAME(CNAME(Name::from_ascii(to).unwrap()))
    }

    /// An answer may include validly signed records of an attacker's zone.
    #[test]
    fn only_records_of_the_name_that_was_asked_for_count() {
        use Proof::{Bogus, Indeterminate, Insecure, Secure};
        let evil = || record("mx.evil.example.", a(66), Secure);
        let found = |answers: &[Record]| {
            follow(answers, "MX.victim.example", RecordType::A).map(|f| (f.owner, f.records.len(), f.secure))
        };
        let own = |proof| record("mx.victim.example.", a(1), proof);
        let owner = || "mx.victim.example".to_string();
        assert_eq!(found(&[evil(), own(Secure), evil()]), Some((owner(), 1, true)));
        assert_eq!(found(&[evil()]), None);
        assert_eq!(found(&[evil(), own(Insecure)]), Some((owner(), 1, false)));
        assert_eq!(
            found(&[own(Secure), own(Indeterminate)]),
            Some((owner(), 1, true)),
            "anybody can add one"
        );
        assert_eq!(found(&[own(Bogus)]), None);
        let to = |name: &str, proof| record("mx.victim.example.", alias(name), proof);
        let host = |proof| record("host.example.", a(2), proof);
        let other = || "host.example".to_string();
        assert_eq!(found(&[host(Secure), to("host.example.", Secure), evil()]), Some((other(), 1, true)));
        assert_eq!(found(&[host(Secure), to("host.example.", Insecure)]), Some((other(), 1, false)));
        let forged =
            [own(Insecure), to("evil.example.", Indeterminate), to("host.example.", Secure), host(Secure)];
        assert_eq!(found(&forged), Some((other(), 1, true)));
        assert_eq!(found(&[to("mx.victim.example.", Secure)]), None, "an alias of itself");
        let begins = |first, last| {
            let answers = [host(last), to("host.example.", first)];
            follow(&answers, "mx.victim.example", RecordType::A).map(|f| (f.secure, f.begins_secure))
        };
        assert_eq!(
            begins(Secure, Insecure),
            Some((false, true)),
            "an alias that is signed, of one that is not"
        );
        assert_eq!(begins(Insecure, Secure), Some((false, false)));
    }

    /// RFC 4035 §5.3.4: a wildcard's records count for a name only if no closer name exists.
    #[test]
    fn a_wildcard_counts_only_if_no_closer_name_exists() {
        let name = |text: &str| Name::from_ascii(text).unwrap();
        let nsec = |next: &str, types: &[RecordType]| {
            RData::DNSSEC(DNSSECRData::NSEC(NSEC::new(name(next), types.iter().copied())))
        };
        let judge = |owner: &str, next: &str, zone: &str, types: &[RecordType], proof| {
            // The wildcard `*.d.example` produced this answer for `a.b.d.example`.
            let answers = [signature("a.b.d.example.", RecordType::MX, (2, "d.example."), Proof::Secure)];
            let unchecked = signature(owner, RecordType::NSEC, (2, "d.example."), Proof::Indeterminate);
            let own = signature(owner, RecordType::NSEC, (2, zone), Proof::Secure);
            let denial = [record(owner, nsec(next, types), proof), unchecked, own];
            is_expansion(&answers, &denial)
        };
        let proof = Proof::Secure;
        let zone = "d.example.";
        assert!(judge("a.d.example.", "mx.d.example.", zone, &[], proof));
        assert!(judge("a.d.example.", "d.example.", zone, &[], proof), "the last name of the zone");
        assert!(judge("d.example.", "c.d.example.", zone, &[RecordType::NS, RecordType::SOA], proof));
        assert!(!judge("a.d.example.", "mx.d.example.", zone, &[], Proof::Insecure));
        assert!(!judge("a.d.example.", "mx.d.example.", "example.", &[], proof), "another zone's");
        assert!(!judge("b.d.example.", "mx.d.example.", zone, &[], proof), "there is a closer name");
        assert!(!judge("a.d.example.", "z.b.d.example.", zone, &[], proof), "there is one below it");
        assert!(!judge("c.d.example.", "mx.d.example.", zone, &[], proof), "it says nothing of it");
        assert!(
            !judge("d.example.", "c.d.example.", zone, &[RecordType::NS], proof),
            "from above a delegation"
        );
        let own = [signature("b.d.example.", RecordType::MX, (3, "d.example."), Proof::Secure)];
        assert!(!is_expansion(&own, &[]), "no wildcard made it");
    }

    /// Records of another zone prove nothing, even if valid.
    #[test]
    fn a_denial_is_believed_if_it_is_the_zones_own() {
        use Proof::{Bogus, Insecure, Secure};
        let name = |text: &str| Name::from_ascii(text).unwrap();
        let soa = |owner: &str, proof| {
            let data = SOA::new(name("ns.example."), name("admin.example."), 1, 2, 3, 4, 5);
            record(owner, RData::SOA(data), proof)
        };
        let ns = |owner: &str, proof| record(owner, RData::NS(NS(name("ns.example."))), proof);
        let nsec = |proof| {
            let nsec = NSEC::new(name("z.victim.example."), []);
            record("mx.victim.example.", RData::DNSSEC(DNSSECRData::NSEC(nsec)), proof)
        };
        let judge = |authorities: Vec<Record>| {
            let query = Query::query(name("_25._tcp.mx.victim.example."), RecordType::TLSA);
            let mut answer = NoRecords::new(query, ResponseCode::NoError);
            answer.authorities = (!authorities.is_empty()).then(|| Arc::from(authorities));
            denial(&answer)
        };
        let signed = |zone: &str, proof| signature("mx.victim.example.", RecordType::NSEC, (3, zone), proof);
        let by = |zone: &str, proof| {
            judge(vec![soa("victim.example.", Secure), nsec(Secure), signed(zone, proof)])
        };
        assert_eq!(by("victim.example.", Secure), Denial::Proven);
        assert_eq!(by("victim.example.", Bogus), Denial::Foreign, "nobody has checked that signature");
        assert_eq!(by("evil.example.", Secure), Denial::Foreign);
        assert_eq!(judge(vec![soa("victim.example.", Insecure)]), Denial::Unsigned, "its zone is not signed");
        assert_eq!(judge(vec![soa("evil.example.", Insecure)]), Denial::Foreign);
        assert_eq!(judge(vec![soa("victim.example.", Bogus)]), Denial::Foreign);
        assert_eq!(
            judge(vec![ns("victim.example.", Insecure)]),
            Denial::Foreign,
            "a delegation is no denial"
        );
        assert_eq!(judge(vec![nsec(Bogus)]), Denial::Foreign);
        assert_eq!(judge(Vec::new()), Denial::Bare);
    }

    #[test]
    fn no_family_of_addresses_is_left_out() {
        let family = |v6: bool, count: u8| -> Vec<IpAddr> {
            let one = |n| {
                if v6 { IpAddr::from([0, 0, 0, 0, 0, 0, 0, n as u16]) } else { IpAddr::from([10, 0, 0, n]) }
            };
            (1..=count).map(one).collect()
        };
        let all = interleave_families(vec![family(true, 9), family(false, 2)]);
        assert_eq!(all.len(), 11);
        assert_eq!(all.iter().take(5).filter(|a| a.is_ipv4()).count(), 2);
        assert!(interleave_families(Vec::new()).is_empty());
    }
}
