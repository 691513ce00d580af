//! Tests that packing changes nothing in what lists of senders say.

use std::collections::BTreeSet;

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::tables::record_partitions::Partition;
use serde_json::json;

use super::filter::moving::{self, Mailboxes};
use super::filter::packed_senders::{self, StoredLists};
use super::filter::senders::{self, LIST_MAX, Origin, SenderAction, SenderEntry};
use super::history::Walk;
use super::kind::Kind;
use super::life_events::LifeEvent;
use super::rewrite::Rewrite;
use super::tests::Bench;
use super::*;

const MAILBOXES: [Option<&str>; 4] = [None, Some("ann"), Some("bob"), Some("cy")];

fn owner(domain: &str) -> QuarantineOwner {
    QuarantineOwner { customer: "c".into(), domain: domain.into() }
}

fn block(sender: &str) -> SenderEntry {
    SenderEntry::new(sender, SenderAction::Block, None, None, Timestamp(1_800_000_000), false).unwrap()
}

fn plan(bench: &Bench) -> Rewrite {
    let mut walk = Walk::over(Kind::Sender);
    let mut lists = BTreeSet::new();
    let mut stored = StoredLists::default();
    while !walk.is_over() {
        walk.find_single_senders(&bench.view(), &mut lists);
    }
    lists.into_iter().for_each(|list| stored.add(&bench.view(), list));
    stored.plan()
}

fn pack(bench: &mut Bench) {
    while let rewrite = plan(bench)
        && !rewrite.is_empty()
    {
        bench.change(|tx| rewrite.apply(tx)).unwrap();
    }
}

fn listed(bench: &Bench, mailbox: Option<&str>) -> Vec<SenderEntry> {
    packed_senders::all(&bench.view(), &senders::list(&owner("a.example"), mailbox)).unwrap()
}

/// Makes the change that `random` names.
fn act(tx: &mut Transaction<'_>, random: usize) {
    const SENDERS: [&str; 6] = [
        "far.example",
        "far.example.org",
        "a@far.example",
        "a*@far.example",
        "192.0.2.0/24",
        "é@far.example",
    ];
    let [act, mailbox, sender, domain, kind] = [0, 4, 8, 16, 20].map(|shift| random >> shift);
    let mailbox = MAILBOXES[mailbox % 4];
    let sender = SENDERS[sender % 6];
    let [here, there] = [domain, domain + 1].map(|it| owner(["a.example", "b.example"][it % 2]));
    let key = senders::list(&here, mailbox).key(sender);
    let name = "ann".to_owned();
    let bob = "bob".to_owned();
    match act % 16 {
        0..7 => {
            let (action, network) = match kind % 3 {
                0 => (SenderAction::Block, None),
                more => (SenderAction::Allow, (more > 1).then(|| format!("10.{}.0.0/16", kind % 5))),
            };
            let earlier = packed_senders::get(tx, &key).unwrap();
            let entry =
                SenderEntry::new(sender, action, network.as_deref(), earlier, tx.now(), kind % 2 == 0);
            senders::put(tx, &here, mailbox, &[entry.unwrap()]).unwrap();
        }
        7..11 => packed_senders::remove(tx, key.as_str()),
        11 => moving::set_aside_some(tx, &here, &Mailboxes::new([(&name, ())].into_iter()), 1),
        12 => moving::bring_back_some(tx, &here, &name, 1),
        13 => moving::join_some(tx, &here, &Mailboxes::new([(&name, bob)].into_iter())).unwrap(),
        14 => {
            let further = Mailboxes::with_addresses(&[(&bob, vec![&"cy".to_owned()])].into());
            moving::hand_down_some(tx, &here, &further).unwrap();
        }
        _ => moving::copy_some(tx, LifeEvent::AliasEnds, &here, &there).unwrap(),
    }
}

/// Returns all that the readers of lists see.
fn observe(view: &View<'_>) -> Vec<String> {
    let sender = holdfast_core::smtp::address::Mailbox::parse_international("a@far.example").unwrap();
    let origin = Origin { author: Some(&sender), client: Some([10, 1, 0, 1].into()), ..Origin::default() };
    let mut seen = Vec::new();
    for (owner, mailbox) in
        ["a.example", "b.example"].iter().flat_map(|it| MAILBOXES.map(|own| (owner(it), own)))
    {
        let list = senders::list(&owner, mailbox);
        let matches = senders::matches(view, &owner, mailbox.unwrap_or("di"), &origin).unwrap();
        let names = packed_senders::names(view, &list);
        seen.push(format!("{names:?} {:?}", Vec::from_iter(matches.iter().map(|it| &it.entry))));
        seen.push(format!("{:?}", packed_senders::all(view, &list).unwrap()));
        seen.push(format!("{:?}", filter::protected::Stored::read(view, &owner).decode().unwrap()));
        seen.extend(warnings::of_lost_domain(view, LifeEvent::DomainRemoved, &owner));
    }
    seen
}

#[test]
fn every_change_and_life_event_has_the_same_effect_on_packed_lists() {
    for seed in 0..6 {
        let mut plain = Bench::new();
        let mut packed = Bench::new();
        for step in 0..150 {
            let random = crc32fast::hash(secret::hash(&format!("{seed}/{step}")).as_bytes()) as usize;
            let [expected, found] = [&mut plain, &mut packed].map(|bench| {
                bench.now_s += 1;
                let within = bench.change(|tx| {
                    act(tx, random);
                    observe(tx)
                });
                (within, observe(&bench.view()))
            });
            assert_eq!(found, expected, "seed {seed}, step {step}");
            if random >> 28 < 6 {
                pack(&mut packed);
            }
        }
    }
}

#[test]
fn a_packed_sender_takes_an_eighth_and_what_does_not_fit_stays_whole() {
    let mut bench = Bench::new();
    let here = owner("a.example");
    let used = |bench: &Bench| bench.view().queue().record_usage(Partition::Settings).0;
    let short = Vec::from_iter((0..LIST_MAX).map(|n| block(&format!("offers{n:03}.example"))));
    bench.change(|tx| senders::put(tx, &here, None, &short)).unwrap();
    let before = used(&bench);
    pack(&mut bench);
    assert!(used(&bench) < before / 8 && listed(&bench, None) == short);
    assert!(bench.prepare(|tx| senders::put(tx, &here, None, &[block("more.example")])).0.is_err());

    let long = Vec::from_iter((0..LIST_MAX).map(|n| block(&format!("{n:03}{}.example", "x".repeat(230)))));
    let odd = [SenderEntry { by_user: None, ..block("old.example") }, block("q\"needs\"@far.example")];
    let later = senders::list(&here, Some("cy")).key("later.example");
    let mut value = json!(block("later.example"));
    value["until"] = json!(7);
    bench.change(|tx| {
        senders::put(tx, &here, Some("ann"), &long).and(senders::put(tx, &here, Some("bob"), &odd)).unwrap();
        tx.write(later.as_str(), Some(value.to_string().into()), None);
    });
    pack(&mut bench);
    assert!(listed(&bench, Some("ann")) == long && listed(&bench, Some("bob")) == odd);
    let view = bench.view();
    assert_eq!(view.names(&senders::list(&here, Some("bob"))).len(), odd.len());
    assert_eq!(view.bytes(later.as_str()), Some(value.to_string().as_bytes()));
}

#[test]
fn a_removal_that_races_with_the_packing_is_not_lost() {
    for packs_first in [true, false] {
        let mut bench = Bench::new();
        let here = owner("a.example");
        bench.change(|tx| senders::put(tx, &here, None, &[block("far.example")])).unwrap();
        let key = senders::list(&here, None).key("far.example");
        let rewrite = plan(&bench);
        let removal = bench.prepare(|tx| packed_senders::remove(tx, key.as_str())).1;
        let packing = bench.prepare(|tx| rewrite.apply(tx)).1;
        let order = if packs_first { [packing, removal] } else { [removal, packing] };
        assert_eq!(order.map(|effects| bench.commit(effects)), [true, false]);
    }
}
