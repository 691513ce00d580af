//! The fuzz targets for senders: SPF, DKIM and DMARC, sloppy headers, and pasted lists.

use std::hash::{DefaultHasher, Hash, Hasher};

use holdfast_authentication::dkim::Verifier;
use holdfast_authentication::dmarc::{self, Identifier};
use holdfast_authentication::header::{self, Header};
use holdfast_authentication::results::{Field, rename_forged};
use holdfast_authentication::verdict::Verdict;
use holdfast_authentication::zone::{Zone, finish};
use holdfast_authentication::{author, spf};
use holdfast_core::smtp::address::Mailbox;
use holdfast_relay::receive::repair::{Defaults, repair};
use holdfast_tenancy::pasted_list::Pasted;
use holdfast_tenancy::sending::srs;

/// Most lookups of one message: SPF's ten terms with ten names each, ten keys, and DMARC's walks.
const LOOKUPS_MAX: usize = 150;

/// Checks `SPF|KEY|DMARC|SENDER|MESSAGE`. No signature passes without its private key, and no text adds a result.
pub(super) fn sender_checks(input: &[u8]) -> u64 {
    let mut parts = input.splitn(5, |byte| *byte == b'|');
    let mut zone = Zone::default();
    for name in ["a.example", "s._domainkey.a.example", "_dmarc.a.example"] {
        zone.texts.insert(name.into(), Vec::from_iter(parts.next().map(Vec::from)));
    }
    zone.mail_hosts.insert("a.example".into(), vec!["a.example".into()]);
    let sender = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let message = parts.next().unwrap_or_default();
    let (mut fields, body) = match header::end(message) {
        Some(end) => (message[..end.fields_bytes].to_vec(), &message[end.body_offset..]),
        None => (message.to_vec(), &[][..]),
    };
    let renamed = rename_forged(&mut fields, "relay.example");
    assert_eq!(rename_forged(&mut fields, "relay.example"), 0);
    let header = Header::parse(&fields);
    let mut verifier = Verifier::new(&header, Some("a.example"), 1_800_000_000);
    body.chunks(3).for_each(|piece| verifier.update(piece));
    let dkim = finish(verifier.finish(&zone));
    let spf = finish(spf::check(
        &zone,
        spf::Query { client: [192, 0, 2, 1].into(), helo: "a.example", sender: &sender },
    ));
    let by_spf = Identifier { domain: &spf.domain, verdict: spf.verdict };
    let dmarc = finish(dmarc::check(&zone, &author::find(header.values("From")), Some(by_spf), &[]));
    assert!(zone.lookups() <= LOOKUPS_MAX && dkim.iter().all(|it| it.verdict != Verdict::Pass));
    assert!(dmarc.verdict != Verdict::Pass || spf.verdict == Verdict::Pass);

    let mut field = Field::new("relay.example");
    field.add("spf", spf.verdict, None, &[("smtp.mailfrom", &spf.domain)]);
    for it in &dkim {
        field.add("dkim", it.verdict, it.reason, &[("header.d", &it.domain), ("header.s", &it.selector)]);
    }
    let field = String::from_utf8(field.finish()).unwrap();
    assert!(
        field.matches(';').count() <= 1 + dkim.len()
            && field.lines().skip(1).all(|it| it.starts_with([' ', '\t']))
    );

    let mut hasher = DefaultHasher::new();
    let reasons = Vec::from_iter(dkim.iter().take(2).map(|it| it.reason));
    (spf.verdict.as_str(), dmarc.verdict.as_str(), reasons, renamed.min(2)).hash(&mut hasher);
    hasher.finish()
}

/// A repaired header has no overlong line, and a pasted list yields no text that it lacks.
pub(super) fn sloppy_senders(input: &[u8]) -> u64 {
    let sender = Mailbox::parse("ups@a.example").ok();
    // A tilde stands for a long word.
    let message = Vec::from_iter(input.split(|byte| *byte == b'~').take(4)).join(&[b'x'; 700][..]);
    let (length, fields) =
        repair(&message, &Defaults { sender: sender.as_ref(), date: "D", message_id: "M" });
    assert!(length <= message.len() && fields.split(|byte| *byte == b'\n').all(|line| line.len() <= 999));
    let text = String::from_utf8_lossy(input);
    let pasted = Pasted::of(&text);
    assert!(pasted.entries.iter().flat_map(|it| it.split(' ')).all(|word| text.contains(word)));
    let sizes = [
        fields.len() / 500,
        pasted.entries.len(),
        pasted.warning().iter().len(),
        author::addresses(input).count(),
        srs::split(&text).iter().len(),
    ];
    sizes.iter().fold(0, |all, size| all * 4 + (*size).min(3) as u64)
}
