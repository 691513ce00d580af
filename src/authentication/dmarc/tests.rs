//! Tests of DMARC's records, tree walk and alignment.

use proptest::prelude::*;

use super::tree::Tree;
use super::{Identifier, Outcome, Policy, check, record};
use crate::author::Author;
use crate::verdict::Verdict::{self, Fail, Pass, PermError, TempError};
use crate::zone::{Zone, finish};

const REJECT: Option<Policy> = Some(Policy::Reject);
const QUARANTINE: Option<Policy> = Some(Policy::Quarantine);
const MONITOR: Option<Policy> = Some(Policy::None);

/// Builds a zone from domains and their tags. The tags `silent` make the lookup fail.
fn zone(records: &[(&str, &str)]) -> Zone {
    let mut zone = Zone::default().with_text("real.x.example", "exists");
    for (domain, tags) in records {
        let name = format!("_dmarc.{domain}");
        zone = zone.with_text(&name, &format!("v=DMARC1; {tags}"));
        zone.silent.extend((*tags == "silent").then_some(name));
    }
    zone
}

fn run(
    zone: &Zone,
    domain: &str,
    spf: Option<(&str, Verdict)>,
    dkim: &[(&str, Verdict)],
) -> (Verdict, Option<Policy>) {
    fn sendable<T: Send>(future: T) -> T {
        future
    }
    let author = Author::One { address: format!("a@{domain}"), domain: domain.into(), is_alone: true };
    let identifier = |(domain, verdict)| Identifier { domain, verdict };
    let dkim: Vec<_> = dkim.iter().copied().map(identifier).collect();
    let outcome = finish(sendable(check(zone, &author, spf.map(identifier), &dkim)));
    assert_eq!(outcome.domain.as_deref(), Some(domain));
    (outcome.verdict, outcome.policy)
}

#[test]
fn no_author_has_no_result_and_several_fail() {
    let zone = Zone::default();
    for (author, verdict, policy) in
        [(Author::None, Verdict::None, None), (Author::Several, Fail, QUARANTINE)]
    {
        assert_eq!(finish(check(&zone, &author, None, &[])), Outcome { verdict, domain: None, policy });
    }
    assert_eq!(zone.lookups(), 0);
}

#[test]
fn tags_select_the_policy() {
    // The policies are those of the domain, of a subdomain, and of a subdomain that does not exist.
    for (tags, policies) in [
        ("p=reject", [REJECT; 3]),
        ("p=reject; sp=quarantine; PCT = 0", [QUARANTINE, MONITOR, MONITOR]),
        ("P = Reject ; pct=50; junk; t=x; p=none;", [REJECT; 3]),
        ("p=reject; sp=none", [REJECT, MONITOR, MONITOR]),
        ("p=none; np=reject", [MONITOR, MONITOR, REJECT]),
        ("p=none; sp=quarantine; np=reject", [MONITOR, QUARANTINE, REJECT]),
        ("p=none; sp=quarantine; np=reject; t=y", [MONITOR, MONITOR, QUARANTINE]),
        ("p=bad; sp=reject; rua=bad, mailto:r@x.example", [MONITOR; 3]),
        ("p=reject; np=bad; rua=mailto:r@x.example", [MONITOR; 3]),
        ("rua=mailto:r@x.example", [MONITOR; 3]),
        ("p=bad; rua=r@x.example", [None; 3]),
        ("p=reject; sp=bad", [None; 3]),
    ] {
        let zone = zone(&[("x.example", tags)]);
        let found = ["x.example", "real.x.example", "absent.x.example"].map(|it| run(&zone, it, None, &[]));
        assert_eq!(found, policies.map(|it| (if it.is_some() { Fail } else { PermError }, it)), "{tags}");
    }
}

#[test]
fn other_texts_and_double_records_are_discarded() {
    for text in ["v=dmarc1; p=none", "p=none; v=DMARC1", "v=DMARC1 p=none", "v=DMARC10; p=none", ""] {
        let zone = zone(&[("x.example", "p=reject")]).with_text("_dmarc.x.example", text);
        assert_eq!(run(&zone, "x.example", None, &[]), (Fail, REJECT), "{text}");
    }
    let zone = zone(&[("a.x.example", "p=none"), ("a.x.example", "p=none"), ("x.example", "p=reject")]);
    assert_eq!(run(&zone, "a.x.example", None, &[]), (Fail, REJECT));
    assert_eq!(run(&zone, "y.example", Some(("y.example", Pass)), &[]), (Verdict::None, None));
}

/// The first three rows have the shapes of the examples in RFC 9989 §4.10.2.
#[test]
fn the_walk_finds_the_organization_and_its_policy() {
    let [own, middle, top] = ["a.m.x.example", "m.x.example", "x.example"];
    let suffix = ("example", "p=reject; psd=y");
    for (records, organization, policy) in [
        (&[(middle, "p=none"), (top, "p=reject")][..], top, REJECT),
        (&[(middle, "p=none; psd=n"), (top, "p=reject")], middle, MONITOR),
        (&[suffix], top, REJECT),
        (&[(top, "p=none"), suffix], top, MONITOR),
        (&[(middle, "p=none"), suffix], top, REJECT),
        (&[(own, "p=none; sp=reject"), (top, "p=reject")], top, MONITOR),
        (&[(own, "p=none; psd=y"), (top, "p=reject")], own, MONITOR),
        (&[(middle, "p=none; psd=y"), (top, "p=reject")], own, MONITOR),
        (&[], own, None),
    ] {
        let zone = zone(records);
        assert_eq!(finish(Tree::new(&zone).walk(own)).unwrap().organization, organization, "{records:?}");
        assert_eq!(run(&zone, own, None, &[]).1, policy, "{records:?}");
    }
}

/// The first three rows have the shapes of the examples in RFC 9989 §4.4.
#[test]
fn alignment_is_strict_or_relaxed_for_each_method() {
    for (domain, relaxed, strict) in [
        ("other.x.example", Pass, Fail),
        ("News.X.example", Pass, Pass),
        ("other.x.test", Fail, Fail),
        ("x.example", Pass, Fail),
        ("xx.example", Fail, Fail),
        ("example", Fail, Fail),
        ("a.tenant.x.example", Fail, Fail),
        ("", Fail, Fail),
    ] {
        for (tags, expected) in
            [("p=reject; adkim=s", [relaxed, strict]), ("p=reject; aspf=s", [strict, relaxed])]
        {
            let zone = zone(&[("x.example", tags), ("tenant.x.example", "p=none; psd=n")]);
            let by_spf = run(&zone, "news.x.example", Some((domain, Pass)), &[]);
            let by_dkim = run(&zone, "news.x.example", None, &[("x.example", Fail), (domain, Pass)]);
            assert_eq!([by_spf, by_dkim], expected.map(|it| (it, REJECT)), "{domain} under {tags}");
        }
    }
}

#[test]
fn silence_matters_only_where_it_could_hide_a_pass() {
    let mut zone = zone(&[
        ("x.example", "p=reject; np=none"),
        ("silent.x.example", "silent"),
        ("forger.example", "silent"),
    ]);
    for (dkim, verdict) in [
        (&[("x.example", TempError)][..], TempError),
        (&[("a.x.example", TempError)], TempError),
        (&[("silent.x.example", Pass)], TempError),
        (&[("x.example", TempError), ("silent.x.example", Pass), ("a.x.example", Pass)], Pass),
        (&[("forger.example", TempError), ("forger.example", Pass)], Fail),
        (&[("x.example", PermError), ("x.example", Verdict::Policy), ("silent.x.example", Fail)], Fail),
    ] {
        assert_eq!(run(&zone, "x.example", None, dkim), (verdict, REJECT), "{dkim:?}");
    }
    assert_eq!(run(&zone, "a.silent.x.example", None, &[]), (TempError, None));
    zone.silent.insert("real.x.example".into());
    assert_eq!(run(&zone, "real.x.example", None, &[]), (TempError, None));
    assert_eq!(run(&zone, "real.x.example", Some(("x.example", Pass)), &[]), (Pass, None));
}

#[test]
fn queries_are_few() {
    let queries = |author: &str, dkim: &[(&str, Verdict)]| {
        let zone = zone(&[("x.example", "p=reject")]);
        run(&zone, author, None, dkim);
        zone.lookups()
    };
    assert_eq!(queries("x.example", &[("a.x.example", Pass), ("x.example", Pass)]), 1);
    assert_eq!(queries("x.example", &[("y.test", Pass), ("a.x.example", Fail)]), 1);
    assert_eq!(queries("a.x.example", &[("b.x.example", Pass)]), 4);
    assert_eq!(queries(&format!("{}x.example", "a.".repeat(100)), &[]), 8);

    // Each signer is its own organization, so that no walk ends the check.
    let names: Vec<String> = (0..300).map(|number| format!("a.a.a.a.a.a.a.s{number}.x.example")).collect();
    let mut records: Vec<_> = names.iter().map(|name| (&name[14..], "p=none; psd=n")).collect();
    records.push(("x.example", "p=reject"));
    let zone = zone(&records);
    let dkim = Vec::from_iter(names.iter().map(|name| (name.as_str(), Pass)));
    assert_eq!(run(&zone, "x.example", None, &dkim), (Fail, REJECT));
    assert_eq!(zone.lookups(), 2 + 10 * 6);
}

#[test]
fn a_long_name_skips_to_its_last_seven_labels() {
    let zone = zone(&[("3.4.5.6.7.8.x.example", "p=none; psd=n"), ("4.5.6.7.8.x.example", "p=reject")]);
    assert_eq!(run(&zone, "1.2.3.4.5.6.7.8.x.example", None, &[]), (Fail, REJECT));
}

proptest! {
    #[test]
    fn any_text_parses_and_enforces_only_if_it_says_so(
        tags in r"((p|sp|np|t|psd|rua|aspf) ?= ?(none|reject|y|n|s|mailto:a|\PC{0,3});?){0,6}",
        bytes in any::<Vec<u8>>(),
    ) {
        let record = record::parse(format!("v=DMARC1;{tags}").as_bytes()).unwrap();
        if let Some(it) = record.policies.filter(|_| !tags.contains("reject")) {
            prop_assert_eq!([it.own, it.subdomain, it.absent_subdomain], [Policy::None; 3]);
        }
        prop_assert!(record::parse(&[b"v=DMARC1;rua=", &bytes[..]].concat()).is_some());
    }
}
