//! The journal on real files: damage, retention, the disk reserve, keys and searches.

use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::config::trace::TraceSection;
use holdfast_base::config::{Size, Span};
use holdfast_core::queue::MessageId;
use holdfast_storage::Keyring;

use crate::mail_event::{Lines, Record};
use crate::trace::attribution::Ownership;
use crate::trace::files::Files;
use crate::trace::frame::{Codec, Content};
use crate::trace::journal::Journal;
use crate::trace::listing::{Place, Wanted};
use crate::trace::scope::{Scope, Sight};
use crate::trace::search::{Matching, Query};
use crate::trace::statement::{Gap, GapCause, Step, Time};

fn keyring(keys: &[u8]) -> Keyring {
    Keyring::new(&keys.iter().map(|key| [*key; 32]).collect::<Vec<_>>()).unwrap()
}

fn open(dir: &Path, keys: &[u8]) -> Journal {
    Journal::open(dir, keyring(keys), TraceSection::default(), 0)
}

/// Journals the event that older versions word as `text`.
fn log(journal: &Journal, id: u128, text: &str) {
    log_at(journal, clock::wall().into(), id, text);
}

fn log_at(journal: &Journal, time: Time, id: u128, text: &str) {
    let line = format!("{}: {text}", MessageId(id));
    let mut lines = Lines::default();
    lines
        .push(&Record { unix_ms: 0, line: &line, layout: None, owners: Default::default() }.event().unwrap());
    journal.feed().add(time, lines.iter());
}

fn receive(journal: &Journal, id: u128) {
    log(journal, id, "envelope, helo=<h>, tls=none, to=<inbox@a.example>");
}

fn find(journal: &Journal, query: &str) -> (Vec<u128>, Vec<GapCause>) {
    let Matching { ids, coverage, .. } = journal.find(&Query::parse(query).unwrap(), Time(0), 100);
    (ids.iter().map(|id| id.0).collect(), coverage.gaps.iter().map(|gap| gap.cause).collect())
}

fn paths(data: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        data.join("trace").read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[test]
fn any_damaged_or_torn_frame_costs_only_itself_and_leaves_a_gap() {
    for keys in [keyring(&[]), keyring(&[1])] {
        let codec = Codec { keys: &keys, file: 1 };
        let mut bytes = Vec::new();
        (1..=3).for_each(|n| codec.put_records(Time(n), "1 line\n", &mut bytes));
        let size = bytes.len() / 3;
        let whole = |n| Content::Records(Time(n), "1 line\n".into());
        let gap = |from, to| Content::Gap(Gap { from: Time(from), to: Time(to), cause: GapCause::Damage });
        for at in 0..bytes.len() {
            let hit = (at / size) as u64 + 1;
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            let expected: Vec<_> =
                (1..=3).map(|n| if n == hit { gap(n - 1, n + 1) } else { whole(n) }).collect();
            assert_eq!(codec.decode(&damaged, Time(0), Time(4)), expected, "octet {at}");
            let expected: Vec<_> =
                (1..hit).map(whole).chain((at % size > 0).then(|| gap(hit - 1, 4))).collect();
            assert_eq!(codec.decode(&bytes[..at], Time(0), Time(4)), expected, "cut at {at}");
        }
    }
}

#[test]
fn a_frame_has_the_documented_bytes() {
    let mut bytes = Vec::new();
    Codec { keys: &keyring(&[]), file: 1 }.put_records(Time(0x102), "7 a\n", &mut bytes);
    let rest = b"\x04\0\0\0\0\0\0\0\x02\x01\0\0\0\0\0\0\x007 a\n";
    assert_eq!(bytes, [&b"\xffHJ1"[..], &crc32fast::hash(rest).to_le_bytes(), rest].concat());
}

#[test]
fn a_crash_and_a_missing_file_are_gaps_and_an_orderly_stop_is_none() {
    let dir = tempfile::tempdir().unwrap();
    for id in 1..=2 {
        let journal = open(dir.path(), &[]);
        receive(&journal, id);
        journal.close();
    }
    let journal = open(dir.path(), &[]);
    assert_eq!(find(&journal, "inbox@a.example"), (vec![1, 2], vec![]));
    receive(&journal, 3);
    drop(journal);
    open(dir.path(), &[]).close();
    std::fs::remove_file(&paths(dir.path())[1]).unwrap();
    let (ids, gaps) = find(&open(dir.path(), &[]), "inbox@a.example");
    assert_eq!(ids, [1]);
    assert!(
        gaps.len() == 2 && gaps.contains(&GapCause::Damage) && gaps.contains(&GapCause::Crash),
        "{gaps:?}"
    );
}

#[test]
fn a_removed_member_is_recorded_also_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), &[]);
    journal.note_members(vec![1, 2, 3]);
    journal.note_members(vec![1, 2, 4]);
    journal.close();
    let journal = open(dir.path(), &[]);
    journal.note_members(vec![1, 4]);
    assert_eq!(find(&journal, "inbox@a.example").1, [GapCause::MemberLeft(2), GapCause::MemberLeft(3)]);
}

#[test]
fn the_journal_is_bounded_by_size_and_by_age() {
    let dir = tempfile::tempdir().unwrap();
    let size = || paths(dir.path()).iter().map(|path| path.metadata().unwrap().len()).sum::<u64>();
    let retention = TraceSection { keep: Span(Duration::from_secs(100)), max_bytes: Size(1 << 20) };
    let mut files = Files::open(dir.path().join("trace"), keyring(&[]), retention, 0, Time(0));
    for lines in [10, 200_000, 1000, 40_000] {
        files.append(&"1 a line\n".repeat(lines), Time(1000));
        assert!(size() <= 1 << 20, "{} bytes", size());
    }
    files.append("", Time(100_000));
    assert!(size() > 800 << 10, "{} bytes", size());
    files.append("2 newer\n", Time(102_000));
    assert_eq!(size(), 33);
    files.retention.keep = Span::default();
    files.append("3 never written\n", Time(102_001));
    assert!(paths(dir.path()).is_empty());
}

#[test]
fn nothing_is_written_near_the_reserve_and_the_gap_is_recorded_later() {
    let dir = tempfile::tempdir().unwrap();
    let mut files =
        Files::open(dir.path().join("trace"), keyring(&[]), TraceSection::default(), u64::MAX, Time(1));
    (2..=3).for_each(|time| files.append("dropped\n", Time(time)));
    assert_eq!(paths(dir.path())[0].metadata().unwrap().len(), 0);
    files.reserve_bytes = 0;
    files.append("kept\n", Time(4));
    let gap = Gap { from: Time(1), to: Time(3), cause: GapCause::NoRoom };
    let expected = [Content::Gap(gap), Content::Records(Time(4), "kept\n".into())];
    assert_eq!(files.list[0].read(&files.keys, Time(5)).unwrap(), expected);
}

#[test]
fn a_full_buffer_and_a_failing_directory_are_gaps() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("trace"), "a file in the directory's place").unwrap();
    let journal = open(dir.path(), &[]);
    receive(&journal, 1);
    assert_eq!(find(&journal, "inbox@a.example"), (vec![], vec![GapCause::WriteFailed]));
    std::fs::remove_file(dir.path().join("trace")).unwrap();
    receive(&journal, 2);
    log(&journal, 2, &"x".repeat(8 << 20));
    let (ids, gaps) = find(&journal, "inbox@a.example");
    assert!(ids == [2] && gaps.len() == 2 && gaps.contains(&GapCause::Overload), "{ids:?} {gaps:?}");
}

#[test]
fn p3_a_new_at_rest_key_covers_the_whole_journal() {
    let dir = tempfile::tempdir().unwrap();
    let is_clear = |path: &PathBuf| memchr::memmem::find(&std::fs::read(path).unwrap(), b"inbox@").is_some();
    let old_blocks = dir.path().join("link");
    for (id, keys) in (1..).zip([&[][..], &[1], &[2, 1], &[2]]) {
        let journal = open(dir.path(), keys);
        receive(&journal, id);
        assert_eq!(find(&journal, "inbox@a.example"), ((1..=id).collect(), vec![]));
        journal.close();
        if keys.is_empty() {
            std::fs::hard_link(&paths(dir.path())[0], &old_blocks).unwrap();
        }
        assert_eq!(paths(dir.path()).iter().chain([&old_blocks]).any(is_clear), keys.is_empty());
    }
    let wrong_key = open(dir.path(), &[9]);
    assert_eq!(find(&wrong_key, "inbox@a.example"), (vec![], vec![GapCause::KeyMissing]));
    wrong_key.close();
    assert_eq!(find(&open(dir.path(), &[2]), "inbox@a.example"), (vec![1, 2, 3, 4], vec![]));
}

#[test]
fn a_query_matches_whole_names_and_no_text_of_a_peer() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), &[]);
    log(
        &journal,
        1,
        r#"envelope, helo=<h@x>, tls=none, to=<Inbox@xn--bcher-kva.example>, to=<"a?b"@x.example>"#,
    );
    log(&journal, 2, "message-id=<M.1@x.example>");
    log(
        &journal,
        3,
        "to=<c@x.example>, relay=h[::1]:25, dsn=4.0.0, status=deferred (450 x, to=<d@x.example>, y)",
    );
    log(&journal, 4, &format!("removed\n{} {}: message-id=<d@x.example>", u64::MAX, MessageId(5)));
    for (query, expected) in [
        ("inbox@B\u{fc}cher.example", &[1][..]),
        ("\"a b\"@x.example", &[1]),
        ("<m.1@x.example>", &[2]),
        ("M.1@x.example", &[2]),
        ("c@x.example", &[3]),
        ("0000000000000004", &[4]),
        ("1@x.example", &[]),
        ("ample.org", &[]),
        ("d@x.example", &[]),
        ("h@x", &[]),
    ] {
        assert_eq!(find(&journal, query).0, expected, "{query}");
    }
    for bad in ["", "<>", "example", "@example", "000001", "a b@c"] {
        assert!(Query::parse(bad).is_err(), "{bad}");
    }
}

#[test]
fn a_long_story_keeps_its_ends_and_counts_what_it_leaves_out() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path(), &[]);
    log(&journal, 0, "client=unknown[::1]");
    (0..500)
        .for_each(|_| log(&journal, 0, "to=<a@x.example>, relay=none, dsn=4.4.1, status=deferred (down)"));
    log(&journal, 0, "removed");
    let account = journal.accounts(&(0..1000).map(MessageId).collect()).0.remove(0);
    assert!(account.omitted > 0 && account.omitted as usize + account.events.len() == 502);
    std::assert_matches!(account.events[0].step, Step::Received { .. });
    assert_eq!(account.events.last().unwrap().step, Step::Settled);
}

#[test]
fn records_with_and_without_a_layout_make_one_account() {
    let dir = tempfile::tempdir().unwrap();
    let id = MessageId(1);
    let now = Time::from(clock::wall());
    let old = ["client=unknown[::1]", "envelope, helo=<h>, tls=none, to=<inbox@a.example>"];
    let mut files = Files::open(dir.path().join("trace"), keyring(&[]), TraceSection::default(), 0, now);
    files.append(&old.map(|text| format!("{} {id}: {text}\n", now.0)).concat(), now);
    files.close(now);
    let journal = open(dir.path(), &[]);
    log(&journal, 1, "undeliverable notice discarded");
    log(&journal, 1, "removed");
    assert_eq!(find(&journal, "inbox@a.example"), (vec![1], vec![]));
    let account = journal.accounts(&[id].into()).0.remove(0);
    let client = "unknown[::1]".into();
    let helo = Some("h".into());
    let tls = Some("none".into());
    let received = Step::Received { client, user: None, original_client: None, helo, tls };
    let note = Step::Note { text: "undeliverable notice discarded".into() };
    let steps: Vec<_> = account.events.into_iter().map(|event| event.step).collect();
    assert_eq!(steps, [received, note, Step::Settled]);
}

#[test]
fn no_frame_ends_between_a_line_and_its_layout() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Files::open(dir.path().join("trace"), keyring(&[]), TraceSection::default(), 0, Time(1));
    files.append(&"1 0000000000000001: removed\n=S\n".repeat(10_000), Time(2));
    let frames = files.list[0].read(&files.keys, Time(3)).unwrap();
    let is_whole = |frame: &Content| matches!(frame, Content::Records(_, batch) if batch.ends_with("=S\n"));
    assert!(frames.len() > 1 && frames.iter().all(is_whole));
}

/// One customer owns all domains.
struct Clinic;

impl Ownership for Clinic {
    fn begin_batch(&mut self) -> bool {
        true
    }

    fn owner(&self, _domain: &str) -> Option<String> {
        Some("clinic".into())
    }

    fn may_save_counts(&self) -> bool {
        false
    }
}

/// A damaged file shows whether a search has read it.
#[test]
fn a_customers_newest_mail_is_found_without_reading_the_deliveries_of_a_backlog() {
    const COUNT: u64 = 1500;
    let dir = tempfile::tempdir().unwrap();
    let retention = TraceSection { max_bytes: Size(1 << 20), ..TraceSection::default() };
    let open = || Journal::open(dir.path(), keyring(&[]), retention.clone(), 0);
    let journal = open();
    journal.set_ownership(Box::new(Clinic));
    let now = Time::from(clock::wall());
    let age_s = |id: u64| COUNT + 10 - id;
    for id in 1..=COUNT {
        let arrival = Time(now.0 - 1000 * age_s(id));
        log_at(&journal, arrival, id.into(), "envelope, helo=<h>, tls=none, to=<inbox@a.example>");
    }
    journal.flush();
    for id in 1..=COUNT {
        let delays = format!("delay={0}, delays={0}/0/0/0", age_s(id));
        let relay = "relay=mx.a.example[192.0.2.1]:25";
        let text = format!("to=<inbox@a.example>, {relay}, {delays}, dsn=2.0.0, status=sent (250 Ok)");
        log_at(&journal, now, id.into(), &text);
        if id % 50 == 0 {
            journal.flush();
        }
    }
    let scope = Scope { customer: "clinic".into(), ..Scope::default() };
    let sight = Sight { scope: &scope, mailbox_of: &|_| None };
    let before = Place { time: Time(u64::MAX), name: String::new() };
    let wanted = Wanted { before, limit: 20, ..Wanted::default() };
    let search = |journal: &Journal| {
        let deadline = clock::after(Duration::from_secs(600));
        let listed = journal.list(sight, &wanted, &|_| false, deadline);
        let ids = listed.places.iter().filter_map(|(place, _)| MessageId::parse(&place.name)).collect();
        let (accounts, coverage) = journal.accounts_within(sight, &ids, Time(0), deadline);
        assert_eq!(ids.last(), Some(&MessageId(COUNT.into())));
        ((listed.places, accounts), [listed.coverage.gaps.len(), coverage.gaps.len()])
    };
    let (found, _) = search(&journal);
    let outgoing = Wanted { only_outgoing: true, ..wanted.clone() };
    let listed = journal.list(sight, &outgoing, &|_| false, clock::after(Duration::from_secs(600)));
    assert_eq!((listed.places.len(), listed.floor), (0, None), "incoming mail costs its search no round");

    let mut files = paths(dir.path());
    files.retain(|path| path.extension().is_some_and(|it| it == "journal"));
    std::fs::write(&files[files.len() - 3], "damaged").unwrap();
    assert_eq!(search(&journal), (found.clone(), [0, 0]));
    journal.close();
    assert_eq!(search(&open()), (found, [1, 1]), "a new start reads all files, and finds the same");
}
