//! Tests of a person's addresses, of beginnings, and of what the activity keeps and shows.

use std::collections::BTreeSet;

use holdfast_core::queue::quarantine::QuarantineOwner;
use holdfast_core::queue::record_change::ListWrite;
use holdfast_core::queue::tables::mailboxes::ListChange;
use serde_json::json;

use super::activity::{self, Activity, ActivityKind};
use super::addresses::{self, Description, Link, Links, Stored};
use super::beginnings::{self, Beginning};
use super::filter::authors::{self, Changes};
use super::filter::senders;
use super::filter::settings::Exceptions;
use super::invitation::Invitee;
use super::kind::Kind;
use super::tests::Bench;
use super::*;
use crate::import::addressee::Addressee;

fn owner() -> QuarantineOwner {
    QuarantineOwner { customer: "c".into(), domain: "d.example".into() }
}

fn with_list(names: Vec<String>) -> Bench {
    let mut bench = Bench::new();
    let write =
        ListWrite { domain: owner().domain, change: ListChange::Add(names), only_if: Default::default() };
    bench.change(|tx| tx.change_list(write));
    bench
}

/// Reads a whole list in which commas part people, and the first name of each is the main one.
fn source(text: &str) -> (Description, BTreeSet<String>) {
    let all = Vec::from_iter(
        text.split(", ").filter_map(|it| Addressee::new(it.split(' ').map(String::from), false)),
    );
    let names = BTreeSet::from_iter(all.iter().flat_map(Addressee::names).cloned());
    (Description::Source { addressees: Addressee::tidy(all), names: names.clone(), is_whole: true }, names)
}

#[test]
fn an_address_begins_anew_only_if_it_passes_to_another_person() {
    for (before, after, expected) in [
        ("ann lee, bob", "ann lee, bob", ""),
        ("ann lee, bob", "ann, bob lee", "lee"),
        ("ann lee, bob", "ann, lee, bob", "lee"),
        ("ann lee, bob", "lee ann, bob", ""),
        ("ann lee, bob", "wed ann lee, bob", ""),
        ("ann lee, bob", "bob ann lee", "ann lee"),
        ("ann lee, bob", "new lee, bob", "lee"),
        ("ann lee, bob", "new ann bob lee", "ann bob lee"),
    ] {
        let (first, old) = source(before);
        let (second, names) = source(after);
        let regroup = |links: &Links, description, names: &BTreeSet<String>| {
            links.regroup(description, (&|it| names.contains(it), &(names - &old)), &|_, _| false)
        };
        let first = regroup(&Links::default(), &first, &old);
        assert!(first.reassigned.is_empty() && first.joined["lee"] == "ann");
        assert_eq!(regroup(&first.links, &second, &names).reassigned.join(" "), expected, "{after}");
    }
}

#[test]
fn an_address_that_stayed_apart_for_its_settings_joins_later_with_its_mail() {
    let (description, names) = source("ann lee, bob");
    let regroup = |links: &Links, differs: bool| {
        links.regroup(&description, (&|it| names.contains(it), &BTreeSet::new()), &|_, _| differs)
    };
    let first = regroup(&regroup(&Links::default(), true).links, true);
    assert!(first.joined.is_empty() && first.reassigned.is_empty());
    let second = regroup(&first.links, false);
    assert!(second.joined["lee"] == "ann" && second.reassigned.is_empty());
}

#[test]
fn a_merge_keeps_groups_and_only_the_links_of_both_sides() {
    let side = |text: &str| serde_json::from_str::<Links>(&format!(r#"{{"by_name": {{{text}}}}}"#)).unwrap();
    let mut ours = side(r#""a": "ann", "lab": "ann", "ward": "ann", "all": ["ann", "bob"]"#);
    let mut theirs = side(r#""a": "ann", "lab": "bob", "ward": [], "all": ["bob"]"#);
    assert_eq!(Links::join(&mut ours, &mut theirs), side(r#""a": "ann", "ward": [], "all": ["bob"]"#));
}

#[test]
fn a_subaddress_that_was_a_mailbox_begins_when_that_left() {
    let mut bench = with_list(vec!["ann".into()]);
    let left = Beginning { at_ms: 1_800_000_000_000, index: 1 };
    bench.change(|tx| beginnings::mark(tx, &owner(), None, Beginning { index: 0, ..left }).unwrap());
    let names = Vec::from_iter(beginnings::departure("ann-marie"));
    bench.change(|tx| beginnings::mark(tx, &owner(), Some(&names), left).unwrap());
    let has_mark = |typed| beginnings::of_subaddress(&bench.view(), &owner(), "ann", typed).unwrap() == left;
    let all = ["ann", "ann-news", "ann-marie", "ann-marie+lab", "prvs=0123456789=ann-marie"];
    assert_eq!(all.map(has_mark), [false, false, true, true, true]);
}

#[test]
fn a_subaddress_with_a_hyphen_shows_nothing_from_before_the_list_had_marks() {
    let mut bench = with_list(vec!["ann".into()]);
    let hidden_until = |bench: &Bench| {
        let of = |typed| beginnings::of_subaddress(&bench.view(), &owner(), "ann", typed).unwrap().at_ms;
        ["ann", "ann+news", "ann-marie"].map(of)
    };
    let now = Beginning { at_ms: bench.view().now().0 * 1000, index: 1 };
    assert_eq!(hidden_until(&bench), [0, 0, now.at_ms + 1000]);
    for at_ms in [now.at_ms, now.at_ms + 5000] {
        let names = ["bob".to_owned()];
        bench.change(|tx| beginnings::mark(tx, &owner(), Some(&names), Beginning { at_ms, ..now }).unwrap());
        assert_eq!(hidden_until(&bench), [0, 0, now.at_ms]);
    }
}

#[test]
fn many_links_and_marks_lie_in_few_records_and_each_is_found() {
    let names = Vec::from_iter((0..4000).map(|n| format!("p{n}")));
    let mut bench = with_list(names.clone());
    let by_name = names.chunks(2).map(|it| (it[1].clone(), Link::AliasOf(it[0].clone()))).collect();
    let wanted = Stored::of(&Links { is_whole: true, by_name });
    assert!(bench.change(|tx| Stored::default().approach(tx, &owner(), &wanted).unwrap()) == wanted);
    let [first, second] = [1, 2].map(|n| Beginning { at_ms: 1_800_000_000_000 + n, index: n });
    bench.change(|tx| beginnings::mark(tx, &owner(), None, first).unwrap());
    for some in names[1..].chunks(beginnings::NAMES_MAX) {
        bench.change(|tx| beginnings::mark(tx, &owner(), Some(some), second).unwrap());
    }
    bench.change(|tx| beginnings::take_back(tx, &owner(), &names[3999..], second).unwrap());
    let view = bench.view();
    for pair in names.chunks(2).step_by(41) {
        assert_eq!(addresses::mailbox_of(&view, &owner(), &pair[1]).unwrap(), pair[0]);
        assert_eq!(addresses::names_of(&view, &owner(), &pair[0]).unwrap(), pair);
    }
    assert_eq!(
        [0, 1, 2000, 3999].map(|n| beginnings::of(&view, &owner(), &names[n]).unwrap()),
        [first, second, second, first]
    );
    assert_eq!(addresses::count_people(&view, &owner()).unwrap(), 2000);
    assert!(view.queue().records().range("", None).count() < 30);
}

#[test]
fn the_activity_keeps_what_no_store_has_fetched() {
    let mut bench = Bench::new();
    let customer = CustomerId::from([1; _]);
    let realm = Realm::Customer(customer.clone());
    bench.change(|tx| tx.put(&Key::new(Kind::LogStore, "vault"), &0).unwrap());
    let refuse = |bench: &mut Bench, n: usize| {
        let event = Event::new(&realm, format!("Was refused {n}"));
        bench.change(|tx| activity::record(tx, ActivityKind::Refusal, &Actor::service(), None, event));
    };
    let kept = |bench: &Bench| activity::entries_after(&bench.view(), &realm, 0);
    (0..400).for_each(|n| refuse(&mut bench, n));
    let all = kept(&bench);
    assert_eq!(all.len(), 400);
    bench.change(|tx| archiving::note_fetched(tx, "vault", all[10].0, &["spare".into()]));
    assert_eq!(archiving::fetched_until(&bench.view()), Some(0));
    bench.change(|tx| archiving::note_fetched(tx, "spare", all[0].0, &["vault".into()]));
    refuse(&mut bench, 400);
    assert_eq!(kept(&bench).len(), 201);
    bench.change(|tx| activity::erase(tx, &customer));
    assert_eq!((kept(&bench).len(), archiving::removed(&bench.view()).len()), (11, 1));
    bench.change(|tx| archiving::note_fetched(tx, "vault", i64::MAX, &[]));
    bench.change(|tx| activity::erase(tx, &customer));
    assert!(kept(&bench).is_empty() && archiving::removed(&bench.view()).is_empty());
}

#[test]
fn the_activity_names_the_authors_of_earlier_senders_and_scores() {
    let mut bench = Bench::new();
    let customer = bench.customer(false).id;
    let owner = QuarantineOwner { customer: customer.to_string(), ..owner() };
    let realm = Realm::Customer(customer);
    bench.change(|tx| {
        let claim = domain::claim(tx, realm.customer().unwrap(), "domain", "d.example").unwrap();
        domain::Domain { proven_at: Some(tx.now()), mailbox_login: true, ..claim }.save(tx).unwrap();
    });
    let user = Some(ActorKind::Mailbox);
    let administrator = Some(ActorKind::Person);
    let cases = [
        ("ann", user, "block", [true, true]),
        ("bob", administrator, "allow", [false, false]),
        ("cy", None, "allow", [true, true]),
        ("di", None, "block", [false, true]),
        ("barred", None, "allow", [false, false]),
    ];
    for (name, kind, action, _) in cases {
        bench.change(|tx| {
            let entry = json!({ "sender": "far.example", "action": action, "changed_at": tx.now() });
            senders::put(tx, &owner, Some(name), &[serde_json::from_value(entry).unwrap()]).unwrap();
            let rights = json!({ "senders": name != "barred", "thresholds": name != "barred" });
            let own = json!({ "name": name, "filter": { "quarantine_at": 99, "rights": rights } });
            tx.put(&Exceptions::key(&owner, name), &serde_json::from_value(own).unwrap()).unwrap();
            // Other changes say nothing of who chose the score.
            let own =
                Exceptions { digest_hours: Some(vec![9]), ..Exceptions::load(tx, &owner, name).unwrap() };
            own.save(tx, &owner, name, false).unwrap();
            for (kind, text) in kind.iter().flat_map(|it| {
                ["Allowed far.example for", "Changed quarantine_at from 7 to 99 for"].map(|text| (*it, text))
            }) {
                let event =
                    Event::new(&realm, text).in_domain("d.example").about(&format!("{name}@d.example"));
                activity::record(tx, ActivityKind::Change, &Actor { kind, ..Actor::service() }, None, event);
            }
        });
    }
    let changes = Changes::of(&authors::read_if_needed(&bench.view(), &realm).unwrap().unwrap()).unwrap();
    bench.change(|tx| authors::enter_some(tx, &realm, &changes).unwrap());
    let view = bench.view();
    assert!(authors::read_if_needed(&view, &realm).unwrap().is_none());
    for (name, .., [sender, score]) in cases {
        assert_eq!(view.all(&senders::list(&owner, Some(name))).unwrap()[0].by_user, Some(sender), "{name}");
        let own = view.get(&Exceptions::key(&owner, name)).unwrap().unwrap();
        assert_eq!(own.scores_by_user, Some([score, false]), "{name}");
    }
}

#[test]
fn an_earlier_invitation_ends_with_the_account_that_made_it() {
    let mut bench = Bench::new();
    let realm = Realm::Customer(bench.customer(false).id);
    let mut invite = |name: &str, kind, by: &str| {
        bench.change(|tx| {
            let realm = realm.clone();
            let address = format!("{name}@d.example");
            let role = Role::CustomerAdmin;
            let event = Event::new(&realm, format!("Invited {address}")).about(&address);
            let actor = Actor { kind, name: by.into(), ..Actor::service() };
            activity::record(tx, ActivityKind::Change, &actor, None, event);
            let invitee = Invitee { realm, address, role, domains: [].into(), us_person: false };
            invitation::invite(tx, "address", invitee).unwrap()
        })
    };
    let all = [
        invite("ann", ActorKind::Operator, "root"),
        invite("bob", ActorKind::Key, "key \"one of two\""),
        invite("cy", ActorKind::Person, "ann@d.example"),
        invite("di", ActorKind::Key, "key \"script\" of ann@d.example"),
        invite("ed", ActorKind::Person, "gone@d.example"),
    ];
    let open = |bench: &Bench| all.each_ref().map(|it| invitation::find(&bench.view(), &it.token).is_ok());
    let changes = Changes::of(&authors::read_if_needed(&bench.view(), &realm).unwrap().unwrap()).unwrap();
    bench.change(|tx| authors::enter_some(tx, &realm, &changes).unwrap());
    assert_eq!(open(&bench), [true, true, true, true, false]);
    bench.change(|tx| people::remove(tx, all[0].person.clone()).unwrap());
    assert_eq!(open(&bench), [false, true, false, false, false]);
}

#[test]
fn an_entry_without_envelopes_names_no_sender() {
    for (text, expected) in [
        ("Read 0K-0 (spam) to ann@d.example from <lab@far.example>", "Read 0K-0 (spam) to ann@d.example"),
        (
            "Allowed lab@far.example because of 0K-0 (spam) to a@d.example from <>",
            "Allowed senders because of 0K-0 (spam) to a@d.example",
        ),
        ("Blocked far.example, 2001:db8::1 for d.example", "Blocked senders for d.example"),
        (
            "Removed lab@far.example from the senders of d.example",
            "Removed an entry from the senders of d.example",
        ),
        ("Suspended sending: \"a b\"@d.example wrote to 9", "Suspended a sender"),
        ("Removed the waiting mail of a@d.example", "Removed the waiting mail of a sender"),
        ("Searched the log for lab@far.example", "Searched the log"),
        ("Allowed mailbox users to log in", "Allowed mailbox users to log in"),
        ("Removed the mailbox ann@d.example", "Removed the mailbox ann@d.example"),
    ] {
        let at = Timestamp(0);
        let kind = ActivityKind::Change;
        let actor = Actor::service();
        let text = text.into();
        let entry = Activity { at, kind, actor, client: None, domain: None, subject: None, text };
        assert_eq!(entry.without_envelopes().text, expected);
    }
}
