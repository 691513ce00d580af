//! Pure. Finds the domains of the addresses that a message's envelope and header mention.

use std::collections::BTreeSet;

use holdfast_authentication::author;
use holdfast_authentication::header::Header;
use percent_encoding::percent_decode_str;

use super::reading::{decode_words, split};

/// Lists what may be the domain of an address in the header or in `sender`; `None` if there is too much.
///
/// Forwarders and lists write one address into another in many ways. So each word with an `@` or `=` counts, as
/// written and decoded, and in it each run of labels.
pub fn named_domains(start: &[u8], sender: &str) -> Option<BTreeSet<String>> {
    const RUNS_MAX: usize = 20_000;
    let raw = split(start).0;
    let header = Header::parse(raw);
    let parsed =
        ["From", "To", "Cc"].into_iter().flat_map(|name| header.values(name)).flat_map(author::addresses);
    let line = Vec::from_iter(raw.iter().map(|it| if it.is_ascii_whitespace() { b' ' } else { *it }));
    let written = [String::from_utf8_lossy(raw).into_owned(), decode_words(&line), sender.into()];
    let written = Vec::from_iter(written.into_iter().chain(parsed)).join(" ");
    let unescape = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let text = format!("{written} {}", unescape(&unescape(&written))).to_lowercase();
    let words = text.split_whitespace().filter(|it| it.contains(['@', '=']));
    let names = words.flat_map(|it| it.split(|c: char| !c.is_alphanumeric() && !".-".contains(c)));
    let names = BTreeSet::from_iter(names.filter(|it| it.contains('.')));
    let runs = Vec::from_iter(names.into_iter().flat_map(label_runs).take(RUNS_MAX));
    (runs.len() < RUNS_MAX)
        .then(|| runs.into_iter().filter(|it| it.contains('.')).map(String::from).collect())
}

/// Returns each part of `name` that is short enough for a domain, and lies between dots, hyphens or its ends.
fn label_runs(name: &str) -> impl Iterator<Item = &str> {
    const DOMAIN_BYTES_MAX: usize = 255;
    let starts = [0].into_iter().chain(name.match_indices(['.', '-']).map(|(at, _)| at + 1));
    starts.flat_map(move |start| {
        let rest = &name[start..];
        let ends = rest.match_indices(['.', '-']).map(|(at, _)| at).chain([rest.len()]);
        ends.take_while(|end| *end <= DOMAIN_BYTES_MAX).map(move |end| &rest[..end])
    })
}

#[test]
fn a_domain_is_found_wherever_a_forwarder_writes_it() {
    for (field, sender) in [
        ("Cc: Pat <pat@lab.Clinic.example.>", ""),
        ("Delivered-To: pat@clinic.example", ""),
        ("Received: by a\r\n for <pat@clinic.example>; today", ""),
        ("To: a@b.example", "SRS0=ab=cd=clinic.example=pat@fwd.example"),
        ("To: a@b.example", "bounce-pat=clinic.example-123@list.example"),
        ("To: a@b.example", "pat%clinic.example@list.example"),
        ("List-Unsubscribe: <https://list.example/u?e=pat%40clinic.example>", ""),
        ("List-Unsubscribe: <https://x.example/u?r=b-pat%3Dclinic.example%40l.example>", ""),
        ("Cc: =?utf-8?b?cGF0QGNsaW5pYy5leGFtcGxl?= <x@y.example>", ""),
        ("X-Foo: =?utf-8?q?pat=40clinic=2Eexample?=", ""),
        ("To: a@b.example", "pat=clinic.example.123@l.example"),
        ("To: a@b.example", "pat%3Dclinic.example@l.example"),
        ("To: a@b.example", "pat%40clinic%2Eexample@l.example"),
        ("To: a@b.example", "pat%2540clinic.example@l.example"),
        ("To: a@b.example", "pat+clinic.example@l.example"),
        ("To: a@b.example", "pat#clinic.example@l.example"),
        ("To: a@b.example", "pat-clinic.example@l.example"),
        ("To: a@b.example", "pat_at_clinic.example@l.example"),
        ("To: a@b.example", "clinic.example!pat@l.example"),
    ] {
        let message = format!("Received: by mx.host.example\r\n{field}\r\n\r\npat@body.example");
        let named = named_domains(message.as_bytes(), sender).unwrap();
        assert!(named.contains("clinic.example"), "{field} {sender}");
        assert!(!named.contains("body.example") && !named.contains("host.example"), "{field} {sender}");
    }
    assert!(!named_domains(b"", "pat@notclinic.example").unwrap().contains("clinic.example"));
    assert_eq!(named_domains(b"", &format!("pat@{}", "a.".repeat(100_000))), None);
}
