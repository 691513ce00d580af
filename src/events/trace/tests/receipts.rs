//! Stories from given records, and receipts that were changed or signed by the wrong key.

use std::path::Path;

use holdfast_base::clock;
use holdfast_base::tls::certificate;
use holdfast_base::tls::cluster_ca::Authority;
use holdfast_cluster::node_name;
use holdfast_core::queue::MessageId;

use crate::mail_event::Record;
use crate::trace::account::account;
use crate::trace::receipt::{Answer, FORMAT, Inquiry, Receipt};
use crate::trace::signature::Signer;
use crate::trace::statement::{Account, Coverage, Custody, Gap, GapCause, Statement, Time, Waiting};
use crate::trace::verify::{Trust, verify};
use crate::trace::{page, stories, wording};

const ID: &str = "000001YG81002000";
const ARRIVAL: [&str; 3] =
    ["client=unknown[::1]", "acknowledged, reply=250 (250 Ok)", "envelope, helo=<h>, tls=none, to=<a@x>"];
const SENT: &str = "to=<a@x>, relay=h[::1]:25, dsn=2.0.0, status=sent (250 <b>ok</b>)";
const BOUNCED: &str = "to=<a@x>, relay=h[::1]:25, dsn=5.0.0, status=bounced (550 no), status=sent (250)";
const ERASED: &str = "erased, lag=0.1";

/// Builds an unsigned receipt from each node's lines and custody. All lines have the time 100.
fn receipt(nodes: &[(&[&str], Custody)]) -> Receipt {
    let members: Vec<u64> = (1..=nodes.len() as u64).collect();
    let answer = |(node, (texts, custody)): (u64, &(&[&str], Custody))| {
        let lines: Vec<_> = texts.iter().map(|text| format!("{ID}: {text}")).collect();
        let events = lines.iter().map(|line| {
            (
                Time(100),
                Record { unix_ms: 100, line, layout: None, owners: Default::default() }.event().unwrap(),
            )
        });
        let mut account = Account { custody: *custody, ..account(MessageId::parse(ID).unwrap(), events) };
        if matches!(custody, Custody::Queued | Custody::QueuedStale) {
            account.waiting.push(Waiting { recipient: "a@x".into(), reason: None });
        }
        let statement = Statement {
            node,
            members: members.clone(),
            made_at: clock::wall().into(),
            coverage: Coverage { from: Some(Time(0)), gaps: Vec::new() },
            messages: vec![account],
            ..Statement::default()
        };
        Answer { statement, ..Answer::default() }
    };
    let answers = (1..).zip(nodes).map(answer).collect();
    let inquiry = Inquiry { query: ID.into(), ids: vec![ID.into()], nodes: members, ..Inquiry::default() };
    Receipt { format: FORMAT.into(), inquiry, answers }
}

pub(super) fn authority(dir: &Path) -> (Authority, Trust) {
    let authority = Authority::create(dir, "test").unwrap();
    let certificates = certificate::chain("ca", &dir.join("ca.crt")).unwrap();
    (authority, Trust { certificates, ..Trust::default() })
}

pub(super) fn signer(dir: &Path, authority: &Authority, name: String, days: i64) -> Signer {
    let (certificate, key) = authority.issue(vec![name.clone()], "node", days).unwrap();
    let file = dir.join(name);
    std::fs::write(&file, certificate + &key).unwrap();
    Signer { ca: dir.join("ca.crt"), cert: file.clone(), key: file }
}

fn signed(mut receipt: Receipt, dir: &Path, authority: &Authority, days: i64) -> anyhow::Result<Receipt> {
    for answer in &mut receipt.answers {
        let signer = signer(dir, authority, node_name(answer.statement.node), days);
        *answer = signer.sign(&receipt.inquiry, answer.statement.clone())?;
    }
    Ok(receipt)
}

#[test]
fn a_story_claims_only_what_the_nodes_know() {
    use Custody::{NoCopy, NotQueued, Queued, QueuedStale};
    let removed = "to=<a@x>, relay=none, delay=1, status=removed (by oncall)";
    for (lines, custody, outcome, copies, is_complete) in [
        (&[SENT, ERASED][..], [NoCopy; 2], "handed off", "Erased on node 2; no copy on node 1.", true),
        (
            &[SENT, SENT],
            [NotQueued; 2],
            "handed off 2 times",
            "Erasure not confirmed by nodes 1 and 2.",
            true,
        ),
        (&[SENT, BOUNCED], [NoCopy; 2], "handed off", "No copy on nodes 1 and 2.", true),
        (&[BOUNCED], [Queued; 2], "waiting", "Queued on nodes 1 and 2.", true),
        (&[BOUNCED], [QueuedStale, NoCopy], "bounced", "No copy on node 2; queued on node 1.", false),
        (&[removed], [NoCopy; 2], "removed by oncall", "No copy on nodes 1 and 2.", true),
        (&[], [NoCopy; 2], "outcome unknown", "No copy on nodes 1 and 2.", false),
    ] {
        let story = stories::of(&receipt(&[(&ARRIVAL, custody[0]), (lines, custody[1])])).remove(0);
        let told =
            (wording::recipient(&story.recipients[0]), wording::copies(&story), story.missing.is_empty());
        assert_eq!(told, (outcome.into(), copies.into(), is_complete), "{lines:?}");
    }
    for (from, to, is_named) in [(1, 99, false), (99, 101, true), (101, 200, false)] {
        let mut receipt = receipt(&[(&[&ARRIVAL[..], &[SENT, ERASED]].concat(), NoCopy)]);
        receipt.answers[0].statement.coverage.gaps.push(Gap {
            from: Time(from),
            to: Time(to),
            cause: GapCause::Crash,
        });
        assert_eq!(stories::of(&receipt)[0].missing.len(), usize::from(is_named), "{from} to {to}");
    }
}

#[test]
fn only_long_runs_of_identical_deferrals_are_folded() {
    let deferred = "to=<a@x>, relay=none, dsn=4.4.1, status=deferred (down)";
    for (line, count, shown) in [(deferred, 3, 3), (deferred, 9, 2), (SENT, 9, 9)] {
        let story = stories::of(&receipt(&[(&vec![line; count], Custody::Queued)])).remove(0);
        let rows = wording::timeline(&story);
        assert_eq!((story.events.len(), rows.len()), (count, shown));
        assert_eq!(rows[1].1.lines.concat().contains("after 7 further attempts"), shown < count);
    }
}

#[test]
fn a_receipt_with_any_octet_changed_does_not_verify() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, trust) = authority(dir.path());
    let receipt = signed(receipt(&[(&[SENT], Custody::NoCopy)]), dir.path(), &authority, 30).unwrap();
    assert!(page::render(&receipt).contains("250 &lt;b&gt;ok"));
    // The page is long and compared as a whole, so each day takes other octets of it.
    for (text, stride) in [(receipt.to_json(), 1), (page::render(&receipt), 7)] {
        assert_eq!(verify(text.as_bytes(), &trust).unwrap().receipt, receipt);
        for at in ((clock::unix_s() / 86_400) as usize % stride..text.len()).step_by(stride) {
            let mut changed = text.clone().into_bytes();
            // A tab leaves the JSON's meaning as it is.
            changed[at] = if changed[at].is_ascii_whitespace() { b'\t' } else { changed[at] ^ 1 };
            assert!(verify(&changed, &trust).is_err(), "octet {at} of {text}");
        }
        for other in [&text[..text.len() - 1], &format!("{text}\n"), &format!(" {text}")] {
            assert!(verify(other.as_bytes(), &trust).is_err());
        }
    }
}

#[test]
fn a_statement_counts_only_from_its_node_and_in_its_receipt() {
    let dir = tempfile::tempdir().unwrap();
    let other_dir = tempfile::tempdir().unwrap();
    let ((authority, trust), (other_authority, _)) = (authority(dir.path()), authority(other_dir.path()));
    let unsigned = receipt(&[(&ARRIVAL, Custody::NoCopy), (&[SENT], Custody::NoCopy)]);
    let good = signed(unsigned.clone(), dir.path(), &authority, 30).unwrap();
    let refused = |receipt: &Receipt, trust: &Trust, why: &str| {
        let error = format!("{:#}", verify(receipt.to_json().as_bytes(), trust).unwrap_err());
        assert!(error.contains(why), "{error}");
    };
    refused(&good, &Trust::default(), "not issued by a trusted authority");
    refused(&unsigned, &trust, "signature of node 1");
    refused(
        &signed(unsigned, other_dir.path(), &other_authority, 30).unwrap(),
        &trust,
        "not issued by a trusted",
    );
    let mut shorter = good.clone();
    shorter.answers.pop();
    refused(&shorter, &trust, "not those of the nodes that were asked");
    shorter.inquiry.nodes.pop();
    refused(&shorter, &trust, "signature of node 1");
    for name in [node_name(2), certificate::OPERATOR_NAME.into()] {
        let signed =
            signer(dir.path(), &authority, name, 30).sign(&good.inquiry, good.answers[0].statement.clone());
        assert!(format!("{:#}", signed.unwrap_err()).contains("a certificate that is not that node's"));
    }
}

#[test]
fn a_certificate_must_be_valid_at_signing_and_may_expire_later() {
    let dir = tempfile::tempdir().unwrap();
    let (authority, trust) = authority(dir.path());
    let mut receipt = receipt(&[(&[SENT], Custody::NoCopy)]);
    let error = signed(receipt.clone(), dir.path(), &authority, -3).unwrap_err();
    assert!(format!("{error:#}").contains("not valid at the time of signing"), "{error:#}");
    receipt.answers[0].statement.made_at.0 -= 95 * 3_600_000;
    let earlier = signed(receipt, dir.path(), &authority, -3).unwrap();
    verify(earlier.to_json().as_bytes(), &trust).unwrap();
}

/// Auditors keep receipts for years. If this fails, undo the change or give it a new format.
#[test]
fn a_receipt_of_format_1_still_verifies() {
    let testdata = Path::new(env!("CARGO_MANIFEST_DIR")).join("trace/testdata");
    let certificates = certificate::chain("ca", &testdata.join("ca.crt")).unwrap();
    let page = std::fs::read(testdata.join("receipt.html")).unwrap();
    verify(&page, &Trust { certificates, ..Trust::default() }).unwrap();
}
