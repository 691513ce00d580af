//! Stories and receipts of a fleet: no erasure without evidence, and no cluster left out unseen.

use holdfast_base::clock;
use holdfast_cluster::node_name;
use holdfast_core::queue::MessageId;

use super::receipts::{authority, signer};
use crate::trace::account::without_fleet;
use crate::trace::outline::{Outline, OutlinedCluster};
use crate::trace::receipt::{Answer, AskedCluster, FLEET_FORMAT, Inquiry, Receipt};
use crate::trace::statement::Custody::{Kept, NoCopy, NotQueued, Queued, Unknown};
use crate::trace::statement::{Account, Coverage, Custody, Event, Gap, GapCause, Statement, Step, Time};
use crate::trace::verify::{Trust, verify};
use crate::trace::{page, stories, wording};

const NAMES: [&str; 2] = ["la", "lv"];
const ERASED: Step = Step::Erased { lag_ms: 0 };

/// One node's steps and custody; `None` if it does not answer.
type Node = Option<(Vec<Step>, Custody)>;

fn kept() -> Step {
    Step::CopyKept { from: "la".into(), nodes: vec![1, 2] }
}

/// Builds a receipt in which la has delivered and erased a message, and lv has these two nodes.
fn receipt(lv: [Node; 2]) -> Receipt {
    let id = MessageId(1).to_string();
    let none = String::new;
    let sent = Step::Attempt {
        recipient: "a@x".into(),
        status: "sent".into(),
        dsn: none(),
        relay: None,
        tls: None,
        reply: none(),
    };
    let durable = Step::Durable {
        nodes: vec![1, 2],
        power: none(),
        network: none(),
        index: 1,
        copies: Some("lv".into()),
    };
    let la = [
        Some((vec![Step::Created { about: none() }, durable, sent, ERASED], NoCopy)),
        Some((vec![], NoCopy)),
    ];
    let outlined = |(number, name): (u8, &str)| OutlinedCluster {
        number,
        name: name.into(),
        cluster: format!("{name}-1"),
        state: "open".into(),
    };
    let clusters = Vec::from_iter((0..).zip(NAMES).map(outlined));
    let mut inquiry = Inquiry { query: id.clone(), ids: vec![id.clone()], ..Inquiry::default() };
    let mut answers = Vec::new();
    for (OutlinedCluster { name, cluster, .. }, nodes) in clusters.iter().zip([la, lv]) {
        let mut asked =
            AskedCluster { name: name.clone(), cluster: cluster.clone(), ..AskedCluster::default() };
        for (node, (steps, custody)) in (1..).zip(nodes).filter_map(|(id, node)| Some((id, node?))) {
            let events = (100..).zip(steps).map(|(ms, step)| Event { time: Time(ms), step }).collect();
            let statement = Statement {
                cluster: cluster.clone(),
                node,
                members: vec![1, 2],
                made_at: clock::wall().into(),
                coverage: Coverage { from: Some(Time(0)), gaps: Vec::new() },
                messages: vec![Account { id: id.clone(), custody, events, ..Account::default() }],
                fleet: Some(Outline { own: name.clone(), clusters: clusters.clone() }),
                ..Statement::default()
            };
            asked.nodes.push(node);
            answers.push(Answer { statement, ..Answer::default() });
        }
        inquiry.clusters.push(asked);
    }
    Receipt { format: FLEET_FORMAT.into(), inquiry, answers }
}

fn erased_in_both() -> Receipt {
    receipt([Some((vec![kept(), ERASED], NoCopy)), Some((vec![ERASED], NoCopy))])
}

#[test]
fn a_datacenter_has_erased_only_if_each_of_its_nodes_vouches() {
    let node = |steps: &[Step], custody| Some((steps.to_vec(), custody));
    let erased = || node(&[kept(), ERASED], NoCopy);
    let again = || [kept(), ERASED, kept()];
    for (lv, verdict, erased_ms) in [
        ([erased(), node(&[], NoCopy)], "Erased in la and lv.", Some(101)),
        ([erased(), node(&[], NotQueued)], "Erased in la; erasure not confirmed by lv.", None),
        ([erased(), node(&[], Unknown)], "Erased in la; erasure not confirmed by lv.", None),
        ([erased(), None], "Erased in la; erasure not confirmed by lv.", None),
        ([erased(), node(&[], Kept)], "Erased in la; kept as a copy in lv.", None),
        ([node(&again(), Kept), node(&[ERASED], Kept)], "Erased in la; kept as a copy in lv.", None),
        ([node(&again(), NotQueued), erased()], "Erased in la; erasure not confirmed by lv.", None),
        ([node(&[], Queued), node(&[], Kept)], "Erased in la; queued in lv.", None),
        ([node(&[], NoCopy), node(&[], NoCopy)], "Erased in la; no copy in lv.", None),
        ([None, None], "Erased in la; not known for lv.", None),
    ] {
        let story = stories::of(&receipt(lv.clone())).remove(0);
        assert_eq!(
            (&*wording::copies(&story), story.datacenters[1].erased_at),
            (verdict, erased_ms.map(Time)),
            "{lv:?}"
        );
        assert!(story.datacenters[1].had_message, "la names it");
        assert!(!lv.contains(&None) || story.missing.iter().any(|line| line.starts_with("Datacenter lv")));
    }
}

#[test]
fn a_cluster_that_was_not_asked_or_has_left_is_named() {
    let missing = |receipt: &Receipt| stories::of(receipt).remove(0).missing.concat();
    assert_eq!(missing(&erased_in_both()), "");
    let mut unasked = receipt([None, None]);
    unasked.inquiry.clusters.pop();
    assert!(missing(&unasked).starts_with("Datacenter lv was not asked"));
    for (removed_ms, is_named) in [(99, false), (200, true)] {
        let mut receipt = erased_in_both();
        let Statement { fleet, coverage, .. } = &mut receipt.answers[0].statement;
        let gone =
            OutlinedCluster { number: 2, name: "ny".into(), cluster: "ny-1".into(), state: "removed".into() };
        fleet.as_mut().unwrap().clusters.push(gone);
        coverage.gaps.push(Gap { from: Time(0), to: Time(removed_ms), cause: GapCause::ClusterLeft(2) });
        assert_eq!(missing(&receipt).starts_with("Datacenter ny has left the fleet"), is_named);
    }
}

#[test]
fn a_receipt_needs_each_datacenters_own_authority() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let authorities = dirs.each_ref().map(|dir| authority(dir.path()));
    let signed = |by: [usize; 2]| {
        let mut receipt = erased_in_both();
        for (at, answer) in receipt.answers.iter_mut().enumerate() {
            let by = by[at / 2];
            let name = node_name(answer.statement.node);
            let signer = signer(dirs[by].path(), &authorities[by].0, name, 30);
            *answer = signer.sign(&receipt.inquiry, answer.statement.clone()).unwrap();
        }
        receipt
    };
    let certificates = authorities.iter().flat_map(|(_, trust)| trust.certificates.clone()).collect();
    let good = signed([0, 1]);
    let both = Trust { certificates, ..Trust::default() };
    for text in [good.to_json(), page::render(&good)] {
        let verified = verify(text.as_bytes(), &both).unwrap();
        assert_eq!(Vec::from_iter(verified.authorities.into_iter().filter_map(|it| it.datacenter)), NAMES);
    }
    let mut without_lv = good.clone();
    without_lv.answers.truncate(2);
    let mut never_asked = without_lv.clone();
    never_asked.inquiry.clusters.pop();
    for (receipt, trust, why) in [
        (good, &authorities[0].1, "datacenter lv: the certificate of node 1: not issued by a trusted"),
        (signed([1, 1]), &both, "signs for two datacenters"),
        (without_lv, &both, "not those of the nodes that were asked"),
        (never_asked, &both, "the signature of node 1 does not match"),
    ] {
        let error = format!("{:#}", verify(receipt.to_json().as_bytes(), trust).unwrap_err());
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn an_older_command_line_gets_only_the_terms_that_it_knows() {
    for Answer { mut statement, .. } in receipt([Some((vec![kept()], Kept)), None]).answers {
        without_fleet(&mut statement);
        let json = serde_json::to_string(&statement).unwrap();
        assert!(
            !["fleet", "copy_kept", "\"copies\"", "\"kept\""].iter().any(|word| json.contains(word)),
            "{json}"
        );
    }
}
