//! Tests of signing and verifying that need no foreign program.

use std::sync::LazyLock;

use aws_lc_rs::rsa;
use data_encoding::BASE64;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;
use crate::header::{self, Header};
use crate::verdict::Verdict::{self, Fail, Pass, PermError, Policy, TempError};
use crate::zone::{Zone, finish};

pub(super) const NOW: u64 = 1_700_000_000;
pub(super) const KEY_NAME: &str = "one._domainkey.example.com";
pub(super) static KEY: LazyLock<SigningKey> = LazyLock::new(|| SigningKey::generate().unwrap());

const MESSAGE: &str = "From: ann@example.com\r\nSubject: Two words\r\n\r\nGood day\r\n";

fn signature_of(domain: &str, message: &[u8]) -> String {
    let signer = Signer { key: &KEY, domain, selector: "one" };
    String::from_utf8(signer.sign_message(message, NOW).unwrap()).unwrap()
}

pub(super) fn signed(message: &[u8]) -> Vec<u8> {
    [signature_of("example.com", message).as_bytes(), message].concat()
}

fn signed_message() -> String {
    String::from_utf8(signed(MESSAGE.as_bytes())).unwrap()
}

pub(super) fn zone() -> Zone {
    Zone::default().with_text(KEY_NAME, &key_record(&KEY.public_key()))
}

pub(super) fn verify(message: &[u8], zone: &Zone) -> Vec<Outcome> {
    let end = header::end(message).map(|end| (end.fields_bytes, end.body_offset));
    let (fields_bytes, body_offset) = end.unwrap_or((message.len(), message.len()));
    let mut verifier =
        Verifier::new(&Header::parse(&message[..fields_bytes]), Some("a.example.com"), NOW + 10);
    message[body_offset..].chunks(61).for_each(|piece| verifier.update(piece));
    finish(verifier.finish(zone))
}

fn judgement(message: &str, zone: &Zone) -> (Verdict, &'static str) {
    let outcome = verify(message.as_bytes(), zone).remove(0);
    (outcome.verdict, outcome.reason.unwrap_or_default())
}

#[test]
fn changes_to_a_signed_message_have_their_verdicts() {
    let message = signed_message();
    for (old, new, verdict, reason, lookups) in [
        ("", "", Pass, "", 1),
        ("\r\n", "\n", Pass, "", 1),
        ("Subject: Two words", "SUBJECT :Two\r\n\t words ", Pass, "", 1),
        ("Good day", "Good \t day \r\n", Pass, "", 1),
        ("From:", "X-New: a\r\nFrom:", Pass, "", 1),
        ("Good day", "Good pay", Fail, "body hash differs", 0),
        ("Two words", "Two wards", Fail, "signature differs", 1),
        ("From:", "From: eve@example.com\r\nFrom:", Fail, "signature differs", 1),
        ("From:", "Cc: eve@example.com\r\nFrom:", Fail, "signature differs", 1),
        ("rsa-sha256", "rsa-sha1", Policy, "SHA-1 is not accepted", 0),
        ("v=1;", "v=1; l=3;", Fail, "signature differs", 1),
        ("v=1;", "v=1; x=1700000005;", PermError, "signature expired", 0),
        ("v=1;", "v=1; x=1600000000;", PermError, "malformed signature", 0),
        ("v=1;", "v=1; x=99999999999999999999999;", Fail, "signature differs", 1),
        ("v=1;", "v=1; i=@badexample.com;", PermError, "identity outside the domain", 0),
        ("v=1;", "v=1; i=a@b.Example.com;", Fail, "signature differs", 1),
        ("v=1;", "v=1; v=1;", PermError, "malformed signature", 0),
        ("v=1;", "v=2;", PermError, "unknown version or method", 0),
        ("v=1;", "v=1; q=http;", PermError, "unknown version or method", 0),
        ("relaxed/relaxed", "loose", PermError, "unknown version or method", 0),
        ("from:", "form:", PermError, "From is not signed", 0),
        ("d=example.com", "d=example..com", PermError, "malformed signature", 0),
        ("s=one", "s=two", PermError, "no key", 1),
    ] {
        let zone = zone();
        let found = judgement(&message.replace(old, new), &zone);
        assert_eq!((found, zone.lookups()), ((verdict, reason), lookups), "{new:?}");
    }
}

#[test]
fn a_field_that_the_next_hop_may_cut_is_not_signed() {
    let many = "\r\n <earlier@example.com>".repeat(5000);
    let message = String::from_utf8(signed(format!("References:{many}\r\n{MESSAGE}").as_bytes())).unwrap();
    assert_eq!(judgement(&message.replace(&many, " <earlier@example.com>"), &zone()), (Pass, ""));
}

/// Returns an `RSAPublicKey` in base64 whose modulus has `bytes` bytes, 128 or more, less one bit.
fn key_of_size(bytes: u16) -> String {
    let length = |bytes: u16| match bytes.to_be_bytes() {
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    let numbers = [vec![2], length(bytes), vec![0x7f; bytes.into()], vec![2, 3, 1, 0, 1]].concat();
    BASE64.encode(&[vec![0x30], length(numbers.len().try_into().unwrap()), numbers].concat())
}

#[test]
fn key_records_have_their_verdicts() {
    let message = signed_message();
    let key = KEY.public_key();
    let bare =
        BASE64.encode(rsa::PublicKey::from_der(&BASE64.decode(key.as_bytes()).unwrap()).unwrap().as_ref());
    let unfit = "key not meant for this signature";
    for (record, verdict, reason) in [
        (format!("p={key}"), Pass, ""),
        (format!("p={bare};"), Pass, ""),
        (
            format!("v = DKIM1 ; h=sha1 : sha256; s=email; t=y:s; n=a; p={} {}", &key[..99], &key[99..]),
            Pass,
            "",
        ),
        (format!("s=*; p={key}"), Pass, ""),
        (format!("h=sha1; p={key}"), PermError, unfit),
        (format!("s=web; p={key}"), PermError, unfit),
        (format!("k=dsa; p={key}"), PermError, unfit),
        (format!("k=ed25519; p={}", BASE64.encode(&[1; 32])), PermError, unfit),
        (format!("k=ed25519; p={key}"), PermError, "malformed key"),
        (format!("p={key}; v=DKIM1"), Pass, ""),
        (format!("p={key}; v=DKIM2"), PermError, "malformed key"),
        (format!("p={}", &key[..200]), PermError, "malformed key"),
        ("v=spf1 -all".into(), PermError, "malformed key"),
        ("v=DKIM1; p=".into(), PermError, "key revoked"),
        (format!("p={}", key_of_size(128)), Policy, "key size is not accepted"),
        (format!("p={}", key_of_size(512)), Fail, "signature differs"),
        (format!("p={}", key_of_size(513)), Policy, "key size is not accepted"),
    ] {
        let zone = Zone::default().with_text(KEY_NAME, &record);
        assert_eq!(judgement(&message, &zone), (verdict, reason), "{record}");
        assert_eq!(publishes(record.as_bytes(), &key), verdict == Pass, "{record}");
    }
    let mut zone = Zone::default().with_text(KEY_NAME, "stray").with_text(KEY_NAME, &format!("t=s; p={key}"));
    assert_eq!(judgement(&message, &zone), (Pass, ""));
    assert_eq!(judgement(&message.replace("v=1;", "v=1; i=@a.example.com;"), &zone), (PermError, unfit));
    zone.silent.insert(KEY_NAME.into());
    assert_eq!(judgement(&message, &zone), (TempError, "key lookup failed"));
}

#[test]
fn three_hundred_signatures_cause_ten_lookups_and_hide_no_aligned_one() {
    let foreign = signature_of("other.com", MESSAGE.as_bytes()).repeat(297);
    let near =
        ["b.example.com", "example.com", "A.example.com"].map(|it| signature_of(it, MESSAGE.as_bytes()));
    let zone = zone();
    let outcomes = verify((foreign + &near.concat() + MESSAGE).as_bytes(), &zone);
    assert_eq!((outcomes.len(), zone.lookups()), (10, 10));
    let domains: Vec<_> = outcomes.iter().map(|it| &it.domain).take(4).collect();
    assert_eq!(domains, ["a.example.com", "b.example.com", "example.com", "other.com"]);
    assert_eq!((outcomes[2].verdict, &*outcomes[2].selector), (Pass, "one"));
    assert!(near[1].contains(&format!("\tb={}", outcomes[2].signature_start)));
    assert_eq!(outcomes[2].signature_start.len(), 8);
}

#[test]
fn a_signature_is_bounded_however_often_fields_repeat() {
    let domain = vec!["a".repeat(58); 4].join(".");
    for flood in ["To: a\r\n", "Content-Transfer-Encoding: a\r\n", "Cc: a\r\nList-Unsubscribe-Post: b\r\n"] {
        let message = flood.repeat(20_000) + MESSAGE;
        assert!(signature_of(&domain, message.as_bytes()).len() <= SIGNATURE_BYTES_MAX);
        let signature = signature_of("example.com", message.as_bytes());
        assert!(signature.lines().all(|line| line.len() <= 78));
        assert_eq!(signature.matches("from").count(), 2);
        assert_eq!(judgement(&(signature.repeat(10) + &message), &zone()), (Pass, ""));
    }
}

#[test]
fn a_key_survives_storage_and_signs_only_under_dns_names() {
    let key = SigningKey::from_pkcs8(&KEY.to_pkcs8().unwrap()).unwrap();
    assert_eq!(key_record(&key.public_key()).len(), 410);
    assert_eq!(format!("{key:?}"), format!("SigningKey {{ public_key: {:?}, .. }}", KEY.public_key()));
    assert_eq!(SigningKey::from_pkcs8(b"junk").unwrap_err(), KeyError::Unreadable);
    for (domain, selector) in [("a.test; l=0", "one"), ("a.test", "a\r\nb"), ("", "one"), ("a.test", "")] {
        assert_eq!(Signer { key: &key, domain, selector }.sign_message(b"", NOW), Err(KeyError::BadName));
    }
}

#[test]
fn checks_can_move_between_threads() {
    fn is_shared(_: &(impl Send + Sync)) {}
    fn is_sent(_: impl Send) {}
    let verifier = Verifier::new(&Header::parse(b""), None, NOW);
    is_shared(&(&verifier, BodyHasher::new(), &*KEY));
    is_sent(verifier.finish(&zone()));
}

/// Returns edits, each of which replaces a few bytes by one.
fn edits() -> impl Strategy<Value = Vec<(Index, usize, u8)>> {
    vec((any::<Index>(), 0..9_usize, prop_oneof![any::<u8>(), select(&b";=:@. \t\r\n"[..])]), 0..6)
}

fn edited(mut bytes: Vec<u8>, edits: &[(Index, usize, u8)]) -> Vec<u8> {
    for (place, length, byte) in edits {
        let start = place.index(bytes.len());
        bytes.splice(start..bytes.len().min(start + length), [*byte]);
    }
    bytes
}

proptest! {
    #[test]
    fn damaged_signatures_and_records_never_panic(in_message in edits(), in_record in edits()) {
        let message = signed(MESSAGE.as_bytes());
        let record = edited(key_record(&KEY.public_key()).into(), &in_record);
        publishes(&record, &KEY.public_key());
        let mut damaged = Zone::default();
        damaged.texts.insert(KEY_NAME.into(), vec![record]);
        verify(&message, &damaged);
        verify(&edited(message, &in_message), &zone());
    }

    #[test]
    fn any_message_passes_once_we_have_signed_it(
        parts in vec(prop_oneof![
            select(&["From:", "To", ":", " ", "\t", "\r", "\n", "\r\n", "DKIM-Signature:"][..]).prop_map(Vec::from),
            vec(any::<u8>(), 0..4),
        ], 0..40),
    ) {
        let message = [b"A:", &parts.concat()[..]].concat();
        prop_assert_eq!(verify(&signed(&message), &zone())[0].verdict, Pass);
    }
}
