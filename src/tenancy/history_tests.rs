//! Tests of the packed history, and of the room that each kind of record keeps.

use holdfast_core::queue::quarantine::{ItemId, QuarantineAct, QuarantineOwner};
use holdfast_core::queue::record_change::VALUE_BYTES_MAX;
use holdfast_core::queue::tables::record_partitions::Partition;
use holdfast_core::queue::{Command, MessageId, feature_level, known_tags};
use serde_json::json;

use super::activity::{self, Activity, ActivityKind, Excerpt, Topic};
use super::activity_block::{self, Head};
use super::counts::{self, Counts, DAY_S, DomainTally, HOUR_S, Measure};
use super::filter::decision::Decision;
use super::filter::digest::Cursor;
use super::filter::packed_senders::{self, StoredLists};
use super::filter::senders::{self, SenderAction, SenderEntry};
use super::history::{Blocks, SingleEntries, Walk};
use super::kind::Kind;
use super::mailboxes::{CUSTOMER_MAILBOXES_MAX, Edit, MailboxPlan, Mode, Source};
use super::packing::StoredRing;
use super::rewrite::Rewrite;
use super::session::{self, Subject};
use super::tests::Bench;
use super::*;

fn upgraded() -> Bench {
    let mut bench = Bench::new();
    bench.apply(&Command::Allow { level: feature_level::PARTITIONS, tags: known_tags::all() });
    bench
}

fn realm(number: u8) -> Realm {
    Realm::Customer([number; _].into())
}

/// Records `count` changes, or refusals, whose ring is the smallest.
fn record(bench: &mut Bench, realm: &Realm, kind: ActivityKind, count: usize) {
    bench.change(|tx| {
        for n in 0..count {
            let event = Event::new(realm, format!("Blocked sender{n}@far.example at {}", tx.now()));
            activity::record(tx, kind, &Actor::service(), Some([192, 0, 2, 1].into()), event);
        }
    });
    bench.now_s += 1;
}

fn walk(bench: &Bench, kind: Kind, mut step: impl FnMut(&mut Walk, &View<'_>)) {
    let mut walk = Walk::over(kind);
    while !walk.is_over() {
        step(&mut walk, &bench.view());
    }
}

/// Does what the leader does in a round with a sweep.
fn tidy(bench: &mut Bench, excess_bytes: usize) {
    let mut single = SingleEntries::default();
    let mut blocks = Blocks::default();
    walk(bench, Kind::Activity, |walk, view| single.add(walk, view));
    walk(bench, Kind::ActivityBlock, |walk, view| blocks.add(walk, view));
    let (rings, age_us) = single.due(bench.view().wall.timestamp_micros());
    for (ring, mut dropped) in rings.into_iter().map(|it| (it, 0)).chain(blocks.due(excess_bytes)) {
        loop {
            let stored = StoredRing::read(&bench.view(), &ring, age_us).unwrap();
            let rewrite = stored.plan(std::mem::take(&mut dropped)).unwrap();
            if rewrite.is_empty() {
                break;
            }
            bench.change(|tx| rewrite.apply(tx)).unwrap();
        }
    }
}

fn tidy_later(bench: &mut Bench) {
    bench.now_s += 2 * HOUR_S;
    tidy(bench, 0);
}

/// Reads a log page by page.
fn read(bench: &Bench, realm: &Realm, limit: usize) -> Vec<Activity> {
    let mut all = Vec::new();
    let mut request = PageRequest::default();
    loop {
        let excerpt = Excerpt::read(&bench.view(), realm, false, (None, None), &request).unwrap();
        let page = excerpt.page(limit, &|_| true).unwrap();
        all.extend(page.items);
        request.after = page.next;
        if request.after.is_none() {
            return all;
        }
    }
}

fn complete_since(bench: &Bench, realm: &Realm, topic: Topic) -> Option<Timestamp> {
    activity::reach(&bench.view(), realm, false).unwrap()[topic as usize].complete_since
}

fn history_bytes(bench: &Bench) -> usize {
    bench.view().queue().record_usage(Partition::History).0
}

#[test]
fn a_packed_log_reads_as_one_that_was_never_packed_in_a_tenth_of_the_room() {
    let mut plain = upgraded();
    let mut packed = upgraded();
    let realm = realm(1);
    for round in 0..24_usize {
        for bench in [&mut plain, &mut packed] {
            record(bench, &realm, ActivityKind::Change, round * round % 13 * 25);
            record(bench, &realm, ActivityKind::Refusal, round % 5 * 10);
            bench.now_s += round as u64 % 3 * HOUR_S;
        }
        tidy(&mut packed, 0);
    }
    // Each change of the plain log has overfilled its rings, which the next entry mends.
    for bench in [&mut plain, &mut packed] {
        [ActivityKind::Change, ActivityKind::Refusal]
            .repeat(3)
            .into_iter()
            .for_each(|it| record(bench, &realm, it, 1));
    }
    tidy_later(&mut packed);
    let all = read(&plain, &realm, 500);
    assert!(all.len() == 2100 && read(&packed, &realm, 77) == all);
    assert_eq!(activity::entries_after(&packed.view(), &realm, 0).len(), all.len());
    for topic in [Topic::Access, Topic::Refusals, Topic::Logins] {
        assert_eq!(complete_since(&packed, &realm, topic), complete_since(&plain, &realm, topic));
    }
    assert!(history_bytes(&packed) * 10 < history_bytes(&plain), "{}", history_bytes(&packed));
}

#[test]
fn packed_entries_expire_one_by_one() {
    let mut bench = upgraded();
    let realm = realm(1);
    for _ in 0..3 {
        record(&mut bench, &realm, ActivityKind::Change, 2);
        bench.now_s += 100 * DAY_S;
        tidy(&mut bench, 0);
    }
    for left in [4, 2, 0] {
        bench.now_s += 101 * DAY_S;
        tidy(&mut bench, 0);
        assert_eq!(read(&bench, &realm, 9).len(), left);
    }
    assert_eq!(history_bytes(&bench), 0);
}

#[test]
fn a_nearly_full_history_takes_room_from_the_largest_log_and_says_so() {
    let mut bench = upgraded();
    for (number, count) in [(1, 1500), (2, 400), (3, 5)] {
        (0..5).for_each(|_| record(&mut bench, &realm(number), ActivityKind::Change, count / 5));
    }
    tidy_later(&mut bench);
    let before = history_bytes(&bench);
    tidy(&mut bench, before / 3);
    let [large, middle, small] = [1, 2, 3].map(|number| read(&bench, &realm(number), 500));
    assert!(history_bytes(&bench) <= before - before / 3 + 20 && large.len() > 400);
    assert_eq!((middle.len(), small.len()), (400, 5));
    let since = [1, 2].map(|number| complete_since(&bench, &realm(number), Topic::Access));
    assert_eq!(since, [large.last().map(|it| it.at), None]);
    tidy(&mut bench, usize::MAX);
    assert!([1, 2, 3].iter().all(|number| !read(&bench, &realm(*number), 500).is_empty()));
}

#[test]
fn blocks_keep_what_no_store_has_fetched_and_end_with_their_customer() {
    let mut bench = upgraded();
    let realm = realm(1);
    let customer = realm.customer().unwrap();
    bench.change(|tx| tx.put(&Key::new(Kind::LogStore, "vault"), &0).unwrap());
    for _ in 0..3 {
        record(&mut bench, &realm, ActivityKind::Refusal, 90);
        tidy_later(&mut bench);
    }
    let mut rings = Default::default();
    walk(&bench, Kind::ActivityBlock, |walk, view| walk.find_news(view, 0, &mut rings));
    let ring = rings.pop_first().unwrap();
    assert_eq!(ring.copy(&bench.view(), 0..=i64::MAX).entries().len(), 270);
    assert!(warnings::of_customer(&bench.view(), customer)[0].contains("270 entries"));
    bench.change(|tx| activity::erase(tx, customer));
    assert_eq!(read(&bench, &realm, 500).len(), 270);

    let cut = StoredRing::read(&bench.view(), &ring, 0).unwrap().plan(1).unwrap();
    bench.change(|tx| cut.apply(tx)).unwrap();
    assert!(read(&bench, &realm, 500)[0].text.contains("that a log store had not fetched"));

    // An erasure that was planned before a block was begun would leave that behind.
    record(&mut bench, &realm, ActivityKind::Refusal, 300);
    bench.change(|tx| archiving::note_fetched(tx, "vault", i64::MAX, &[]));
    let (_, outdated) = bench.prepare(|tx| activity::erase(tx, customer));
    tidy_later(&mut bench);
    assert!(!bench.commit(outdated));
    bench.change(|tx| activity::erase(tx, customer));
    assert!(history_bytes(&bench) == 0 && archiving::removed(&bench.view()).is_empty());
}

#[test]
fn an_entry_that_both_sides_of_a_merge_have_packed_is_read_once() {
    let entries =
        |times: std::ops::Range<i64>| times.map(|us| (activity_block::inverted(us), b"{}".into())).collect();
    let [ours, theirs] = [1..6, 4..9].map(|times| activity_block::pack(&entries(times), false));
    let joined = merging::join("activity-block/c/change/1", &ours, &theirs).0;
    assert_eq!(Head::of(&joined), Ok(Head { is_cut: false, count: 8, newest_us: 8, oldest_us: 1 }));
    let merged = activity_block::Merged::new(entries(5..10), [&*ours, &*theirs].into_iter()).unwrap();
    let times = merged.map(|it| activity_block::time_of(&it.unwrap().0).unwrap());
    assert!(times.eq((1..10).rev()));
    assert!((0..joined.len()).all(|end| activity_block::unpack(&joined[..end]).is_err()));
}

/// Each side has packed its own entries of the same days, and one comes back with single ones.
#[test]
fn after_a_merge_the_ring_keeps_the_newest_entries_of_both_sides() {
    let mut sides = [upgraded(), upgraded(), upgraded()];
    let realm = realm(1);
    for (number, bench) in sides.iter_mut().enumerate() {
        bench.now_s += number as u64 * 10;
        for _ in 0..30 {
            record(bench, &realm, ActivityKind::Change, 40);
            bench.now_s += DAY_S;
        }
    }
    sides[..2].iter_mut().for_each(tidy_later);
    let mut expected = Vec::from_iter(sides.iter().flat_map(|it| read(it, &realm, 500)));
    expected.sort_by_key(|it| std::cmp::Reverse(it.at));
    expected.truncate(2000);
    let [mut merged, others @ ..] = sides;
    for view in others.iter().map(Bench::view) {
        let records = Vec::from_iter(view.queue().records().range("activity", None));
        for some in records.chunks(400) {
            merged
                .change(|tx| some.iter().for_each(|(key, it)| tx.write(key, Some(it.value.to_vec()), None)));
        }
    }
    tidy_later(&mut merged);
    assert!(read(&merged, &realm, 500) == expected);
    assert_eq!(complete_since(&merged, &realm, Topic::Access), expected.last().map(|it| it.at));
}

#[test]
fn a_past_month_is_compressed_and_still_takes_late_counts() {
    let mut bench = upgraded();
    let customer = CustomerId::from([1; _]);
    let mut counts = Counts::default();
    let first_day = bench.now_s / DAY_S;
    counts.add(Measure::Spam, 7);
    let hours = (first_day..first_day + 40).map(|day| (day * 24, counts.clone())).collect();
    let tally = DomainTally { hours, ..DomainTally::default() };
    bench.now_s += 40 * DAY_S;
    for expected in [7, 14] {
        bench.change(|tx| counts::add(tx, &customer, "a.example", &tally)).unwrap();
        let before = history_bytes(&bench);
        let plan = |it: &Bench| Walk::over(Kind::Counts).find_months(&it.view()).plan();
        let rewrite: Rewrite = plan(&bench);
        bench.change(|tx| rewrite.apply(tx)).unwrap();
        assert!(history_bytes(&bench) < before && plan(&bench).is_empty());
        let days = counts::days(&bench.view(), &customer, "a.example", first_day, first_day + 39).unwrap();
        assert!(days.iter().all(|day| day.get(Measure::Spam) == expected));
    }
    // Every later version must read this value, which is `{"mailboxes":3,"days":{}}` in a stored deflate block.
    let pinned = [&[1, 1, 25, 0, 230, 255][..], br#"{"mailboxes":3,"days":{}}"#].concat();
    assert_eq!(record::decode::<counts::Month>(&pinned).unwrap().mailboxes, 3);
}

/// Fills the settings with records of `bytes` until they take `percent` of their bound, or no more.
fn fill_settings(bench: &mut Bench, bytes: usize, percent: usize) {
    loop {
        let (used, max) = bench.view().queue().record_usage(Partition::Settings);
        let write =
            |tx: &mut Transaction<'_>| tx.write(&format!("filler/{used}"), Some(vec![0; bytes]), None);
        let (_, effects) = bench.prepare(write);
        if used > max / 100 * percent || !bench.commit(effects) {
            return;
        }
    }
}

#[test]
fn crowded_lists_keep_their_rest_for_customers_with_few_addresses() {
    let mut bench = upgraded();
    let customer = bench.customer(false).id;
    let claim = bench.change(|tx| domain::claim(tx, &customer, "domain", "a.example")).unwrap();
    let max = bench.view().queue().address_usage().1;
    let check = |before, after| {
        let edit = Edit::new(Mode::Add, "addresses", Source::Items(vec!["ann".into()]));
        let plan = MailboxPlan { before, after, ..edit.plan("a.example", None).unwrap().plan };
        plan.check_quota(&bench.view(), &claim)
    };
    let is_short =
        |before, after| check(before, after).is_err_and(|it| it.to_string().contains("limit is 10,000"));
    let percent = |share| max / 100 * share;
    assert!(check(0, CUSTOMER_MAILBOXES_MAX).is_ok());
    assert!(!is_short(0, percent(80)) && is_short(0, percent(81)));
    assert!(!is_short(percent(95) - 500, percent(95)), "a few new colleagues get their addresses");
    assert!(is_short(percent(95) - 501, percent(95)) && is_short(percent(95), percent(95) + 1));
}

#[test]
fn a_domains_people_are_counted_again_after_each_change_and_each_day() {
    let mut bench = upgraded();
    let customer = bench.customer(false).id;
    let basis = |bench: &Bench| counts::Basis::of(&bench.view(), &customer, "a.example");
    let mut last = basis(&bench);
    let mut has_changed = |bench: &Bench| std::mem::replace(&mut last, basis(bench)) != basis(bench);
    record(&mut bench, &realm(1), ActivityKind::Change, 1);
    assert!(!has_changed(&bench));
    let page = |name: &str| Kind::Addresses.key(&format!("{customer}/a.example/{name}"));
    for (name, value) in [("a", Some("{}")), ("b", Some("{}")), ("b", Some("{ }")), ("a", None)] {
        bench.change(|tx| tx.write(&page(name), value.map(Vec::from), None));
        assert!(has_changed(&bench), "{name} {value:?}");
    }
    bench.now_s += DAY_S;
    assert!(has_changed(&bench));
}

#[test]
fn p8_full_settings_stop_no_login_release_digest_or_revocation() {
    let mut bench = upgraded();
    let owner = |customer: &str| QuarantineOwner { customer: customer.into(), domain: "a".into() };
    let mut person = bench.support(false).0.person;
    let block = |bench: &mut Bench, customer: &str, mailbox: &str, count: usize| {
        bench.change(|tx| {
            let entry = |n| {
                SenderEntry::new(&format!("{n}.example"), SenderAction::Block, None, None, tx.now(), false)
            };
            let entries = Vec::from_iter((0..count).map(|n| entry(n).unwrap()));
            senders::put(tx, &owner(customer), Some(mailbox), &entries)
        })
    };
    block(&mut bench, "large", "ann", 500).unwrap();
    fill_settings(&mut bench, VALUE_BYTES_MAX, 80);
    assert!(block(&mut bench, "large", "bob", 1).unwrap_err().to_string().contains("short of room"));
    block(&mut bench, "small", "ann", 20).unwrap();

    [VALUE_BYTES_MAX, 1].into_iter().for_each(|bytes| fill_settings(&mut bench, bytes, 101));
    let (_, new_setting) =
        bench.prepare(|tx| tx.put(&Key::new(Kind::Contacts, "c"), &json!({ "to": "x".repeat(99) })));
    assert!(!bench.commit(new_setting));
    person.totp_step = u32::MAX.into();
    bench.change(|tx| {
        person.save(tx).unwrap();
        session::begin(tx, &Subject::Person(person.reference()), [192, 0, 2, 1].into()).unwrap();
        activity::record(
            tx,
            ActivityKind::Login,
            &person.actor(),
            None,
            Event::new(&Realm::Staff, "Logged in"),
        );
    });
    bench.change(|tx| {
        let act = QuarantineAct::Discard;
        let at = tx.now();
        let [by, domain, mailbox] = ["a"; 3].map(String::from);
        let item = ItemId { message: MessageId(1), recipient: 0 };
        Decision::save_all(
            tx,
            "small",
            &[(item, Decision { act, by, at, domain, mailbox, block: None, rejections: 0 })],
            &[].into(),
        )
        .unwrap();
        Cursor::default().save(tx, &owner("small")).unwrap();
    });
    let list = senders::list(&owner("small"), Some("ann"));
    let mut stored = StoredLists::default();
    let key = list.key("0.example");
    stored.add(&bench.view(), list.as_str().into());
    let rewrite = stored.plan();
    bench.change(|tx| rewrite.apply(tx)).unwrap();
    fill_settings(&mut bench, 1, 101);
    bench.change(|tx| packed_senders::remove(tx, key.as_str()));
    bench.change(|tx| person.delete(tx));
}
