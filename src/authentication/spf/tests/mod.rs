//! Tests of SPF's rules and bounds that need no other program.

mod pyspf;

use proptest::prelude::*;

use super::macros::{Session, Template};
use super::{LOOKUPS_MAX, Outcome, Query, check};
use crate::verdict::Verdict;
use crate::zone::{Zone, finish};

const CLIENT: &str = "192.0.2.1";
/// Most queries: the first record, ten `mx` terms with ten hosts, and the client's names.
const QUERIES_MAX: usize = 1 + 10 * 11 + 11;

/// Returns a zone in which `x.example` has these terms, and its mail host is the client.
fn zone(terms: &str) -> Zone {
    let mut zone = Zone::default()
        .with_text("x.example", &format!("v=spf1 {terms}"))
        .with_text("yes.example", "v=spf1 +all")
        .with_text("no.example", "v=spf1 -all");
    zone.addresses.insert("x.example".into(), vec!["198.51.100.1".parse().unwrap()]);
    zone.addresses.insert("mail.x.example".into(), vec![CLIENT.parse().unwrap()]);
    zone.mail_hosts.insert("x.example".into(), vec!["mail.x.example".into()]);
    zone.names.insert(CLIENT.into(), vec!["forged.example".into(), "Mail.x.example".into()]);
    zone.silent.insert("silent.example".into());
    zone
}

fn run(zone: &Zone, client: &str, sender: &str) -> Outcome {
    fn sendable<T: Send>(future: T) -> T {
        future
    }
    finish(sendable(check(zone, Query { client: client.parse().unwrap(), helo: "X.example", sender })))
}

#[test]
fn each_term_gives_its_verdict() {
    for (terms, verdict, lookups) in [
        ("", Verdict::Neutral, 0),
        ("ip4:192.0.2.0/31 -all", Verdict::Pass, 0),
        ("ip4:192.0.2.2/31 ip6:::/0 ~all", Verdict::SoftFail, 0),
        ("a -all", Verdict::Fail, 1),
        ("a/4//64 -all", Verdict::Pass, 1),
        ("a ?MX -all", Verdict::Neutral, 2),
        ("ptr -all", Verdict::Pass, 1),
        ("ptr:forged.example ptr:ail.x.example -all", Verdict::Fail, 2),
        ("exists:%{l}.%{d} -all", Verdict::Pass, 1),
        ("exists:%{p} -all", Verdict::Pass, 2),
        ("include:no.example ~include:yes.example", Verdict::SoftFail, 2),
        ("include:absent.example +all", Verdict::PermError, 1),
        ("include:silent.example +all", Verdict::TempError, 1),
        ("redirect=no.example", Verdict::Fail, 1),
        ("redirect=no.example ?all", Verdict::Neutral, 0),
        ("-all exp=silent.example", Verdict::Fail, 0),
        ("+all exp=%{x}", Verdict::PermError, 0),
        ("+all a:%{d0}", Verdict::PermError, 0),
        ("a:1.example a:2.example +all", Verdict::Pass, 2),
        ("a:1.example a:2.example a:3.example +all", Verdict::PermError, 3),
    ] {
        let outcome = run(&zone(terms), CLIENT, "mail@x.example");
        assert_eq!((outcome.verdict, outcome.lookups), (verdict, lookups), "{terms}");
    }
}

#[test]
fn the_identity_is_the_senders_domain_or_the_helo_name() {
    let zone = zone("ip4:192.0.2.1").with_text("xn--bcher-kva.example", "v=spf1 -all");
    for (sender, verdict, domain) in [
        ("", Verdict::Pass, "x.example"),
        ("\"a@no.example\"@X.Example.", Verdict::Pass, "x.example"),
        ("jörg@Bücher.example", Verdict::Fail, "xn--bcher-kva.example"),
        ("a@absent.example", Verdict::None, "absent.example"),
        ("a@[192.0.2.1]", Verdict::None, ""),
        ("a@x.example;b", Verdict::None, ""),
        ("a@localhost", Verdict::None, ""),
        ("x.example", Verdict::None, ""),
    ] {
        let expected = Outcome { verdict, domain: domain.into(), is_helo: sender.is_empty(), lookups: 0 };
        assert_eq!(run(&zone, "::ffff:192.0.2.1", sender), expected, "{sender}");
    }
}

#[test]
fn macros_expand() {
    let client = "2001:db8::1f".parse().unwrap();
    let session = Session { client, helo: "h.example", local: "a-b+c", sender_domain: "m.x.example" };
    for (template, name) in [
        ("%{s}", "a-b+c@m.x.example"),
        ("%{L}.%{o2}.", "a-b%2bc.x.example"),
        ("%{l2r-+}.%{dR}", "b.a.example.y"),
        ("%{i3}.%{v}.%{h99999999999999999999999}", "0.1.f.ip6.h.example"),
        ("%%%_%-%{p}", "% %20unknown"),
    ] {
        let expanded = Template::parse(template).unwrap().expand(session, "y.example", "unknown");
        assert_eq!(expanded.unwrap(), name);
    }
}

#[test]
fn loops_and_an_eleventh_lookup_are_permanent_errors() {
    let ten = "a ".repeat(LOOKUPS_MAX);
    assert_eq!(run(&zone(&format!("{ten} +all")), CLIENT, "a@x.example").verdict, Verdict::Pass);
    for terms in ["include:x.example", "redirect=%{d}", &format!("{ten} mx")] {
        let zone = zone(terms);
        let outcome = run(&zone, CLIENT, "a@x.example");
        assert_eq!(
            (outcome.verdict, outcome.lookups, zone.lookups()),
            (Verdict::PermError, 10, 11),
            "{terms}"
        );
    }
}

#[test]
fn hosts_without_an_address_are_not_void_but_an_eleventh_is_an_error() {
    for (hosts, verdict) in [(10, Verdict::Fail), (11, Verdict::PermError)] {
        let mut zone = zone("mx -all");
        zone.mail_hosts.insert("x.example".into(), vec!["mail.x.example".into(); hosts]);
        assert_eq!(run(&zone, "2001:db8::1", "a@x.example").verdict, verdict);
    }
}

#[test]
fn a_huge_expansion_is_cut_or_refused() {
    let verdict = |macros: usize, local: &str| {
        let zone = zone(&format!("exists:{}.mail.x.example -all", "%{l}".repeat(macros)));
        run(&zone, CLIENT, &format!("{local}@x.example")).verdict
    };
    assert_eq!(verdict(64, &"a".repeat(1024)), Verdict::Pass);
    assert_eq!(verdict(65, "a"), Verdict::PermError);
    assert_eq!(verdict(1, &"a".repeat(1025)), Verdict::PermError);
    assert_eq!(verdict(1, "ä"), Verdict::Fail);
}

proptest! {
    #[test]
    fn any_record_ends_within_the_bounds(
        terms in concat!(
            r"([-+~?]?(a|mx|ptr|(include:|exists:|a:|redirect=)",
            r"(x\.example|no\.example|%\{[slodiphvS][1-3]?r?[-.]?\})) ){0,14}",
        ),
        noise in r"(a:|ip4:|ip6:|exp=|%\{|[%{}/:=.0-9ldr ]|\PC){0,12}",
        local in r"\PC{0,20}",
    ) {
        for zone in [zone(&terms), zone(&format!("{terms}{noise}"))] {
            let outcome = run(&zone, CLIENT, &format!("{local}@x.example"));
            prop_assert!(outcome.lookups <= LOOKUPS_MAX && zone.lookups() <= QUERIES_MAX);
        }
    }
}
