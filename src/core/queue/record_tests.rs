//! Tests of record changes, notices and traffic counts on the whole state machine.

use data_encoding::{BASE64, HEXLOWER};
use holdfast_cluster::{LogIndex, StateMachine};
use proptest::prelude::*;

use super::answer::CommandResult::{self, Conflict, LevelTooLow, Malformed, NoRoom, Recorded, TooOld};
use super::command::Command;
use super::feature_level::RECORDS;
use super::fixture::{World, id, notice, read, records_entry, write};
use super::known_ids::RECENT_IDS_MS;
use super::message::ClusterTime;
use super::notice::{Notice, Origin};
use super::record_change::{
    KEY_BYTES_MAX, ListWrite, RecordChange, RecordWrite, RouteWrite, VALUE_BYTES_MAX,
};
use super::settlement::DeliveryStatus;
use super::tables::RowTables;
use super::tables::mailboxes::ListChange;
use super::tables::records::{HEADROOM_BYTES, TABLE_BYTES_MAX};
use super::tables::routes::RouteChange;
use super::tables::traffic::{Counts, Day, HOUR_MS};
use super::trace_ids::ids_in;

const DOMAIN: &str = "d.example";

fn world() -> World {
    let mut world = World::new();
    world.apply(Command::Level { level: RECORDS }, 0);
    world
}

fn commit(world: &mut World, n: u16, change: RecordChange) -> CommandResult {
    let (command, body_bytes) = records_entry(n, change);
    world.apply(command, body_bytes)
}

fn tick(world: &mut World, now_ms: u64) {
    world.apply(Command::Tick { now: ClusterTime(now_ms) }, 0);
}

fn writing(writes: &[RecordWrite]) -> RecordChange {
    RecordChange { writes: writes.into(), ..RecordChange::default() }
}

fn list(domain: &str, change: ListChange) -> ListWrite {
    ListWrite { domain: domain.into(), change, only_if: LogIndex(0) }
}

fn add(name: &str) -> ListChange {
    ListChange::Add(vec![name.into()])
}

/// A change with every part, which an empty queue accepts.
fn whole() -> RecordChange {
    RecordChange {
        seen: vec![("a".into(), LogIndex(0))],
        writes: vec![write("a", Some(2), None), write("b", Some(3), Some(HOUR_MS)), write("c", None, None)],
        route: Some(RouteWrite {
            domain: DOMAIN.into(),
            change: RouteChange::Hold,
            only_if: Some(LogIndex(0)),
        }),
        mailboxes: vec![list(DOMAIN, add("ann")), list(DOMAIN, ListChange::Enforce)],
        notice: Some(notice()),
    }
}

/// Counts records, routes, enforced lists and messages.
fn effects(World { queue, .. }: &World) -> [usize; 4] {
    let lists = queue.mailbox_lists().values().filter(|list| list.is_enforced).count();
    [queue.records().range("", None).count(), queue.routes().len(), lists, queue.totals().messages]
}

#[test]
fn a_change_takes_effect_whole_or_not_at_all() {
    type Flaw = fn(&mut RecordChange);
    let flaws: [(Flaw, CommandResult); 8] = [
        (|change| change.seen.push(("x".into(), LogIndex(1))), Conflict),
        (|change| change.route.as_mut().unwrap().only_if = Some(LogIndex(1)), Conflict),
        (|change| change.mailboxes[1].only_if = LogIndex(1), Conflict),
        (|change| change.mailboxes.push(list(DOMAIN, add(&"x".repeat(200)))), NoRoom),
        (|change| change.mailboxes.push(list("other.example", add("bob"))), Malformed),
        (|change| change.mailboxes.push(list(DOMAIN, ListChange::Drop)), Malformed),
        (|change| change.writes.push(write("x", Some(VALUE_BYTES_MAX + 1), None)), Malformed),
        (|change| change.writes.push(write(&"x".repeat(KEY_BYTES_MAX + 1), Some(1), None)), Malformed),
    ];
    let mut w = world();
    for (n, (flaw, result)) in (0..).zip(flaws) {
        let mut change = whole();
        flaw(&mut change);
        assert_eq!((commit(&mut w, n, change), effects(&w)), (result, [0; 4]), "flaw {n}");
        assert!(w.queue.mailbox_lists().is_empty());
    }
    assert_eq!((commit(&mut w, 20, whole()), effects(&w)), (Recorded(LogIndex(10)), [2, 1, 1, 1]));
    assert_eq!((commit(&mut w, 21, whole()), effects(&w)), (Conflict, [2, 1, 1, 1]));
}

#[test]
fn p4_a_repeated_change_gets_its_first_result_and_sends_no_second_notice() {
    let mut w = world();
    let blind = RecordChange { notice: Some(notice()), ..writing(&[write("a", Some(1), None)]) };
    for _ in 0..2 {
        assert_eq!(commit(&mut w, 1, blind.clone()), Recorded(LogIndex(2)));
    }
    assert_eq!(commit(&mut w, 2, whole()), Conflict);
    w.settle(1, 0, DeliveryStatus::Delivered, None);
    commit(&mut w, 3, writing(&[write("a", None, None)]));
    let forgotten_ms = id(1).created_at().0 + RECENT_IDS_MS;
    for (now_ms, results) in
        [(forgotten_ms - 1, [Recorded(LogIndex(2)), Conflict]), (forgotten_ms, [TooOld, TooOld])]
    {
        tick(&mut w, now_ms);
        assert_eq!([commit(&mut w, 1, blind.clone()), commit(&mut w, 2, whole())], results);
        assert_eq!(effects(&w), [0; 4]);
    }
    let ledger = w.queue.ledger().unwrap();
    assert_eq!((ledger.accepted, ledger.handed_off), (1, 1));
}

#[test]
fn only_the_first_of_panel_and_operator_creates_a_route() {
    let operator =
        Command::Route { domain: DOMAIN.into(), change: RouteChange::Hold, only_if: Some(LogIndex(0)) };
    assert_eq!(operator.required_level(), RECORDS);
    let mut w = world();
    assert_eq!([w.apply(operator.clone(), 0), commit(&mut w, 1, whole())], [CommandResult::Done, Conflict]);
    let mut w = world();
    assert_eq!([commit(&mut w, 1, whole()), w.apply(operator, 0)], [Recorded(LogIndex(2)), Conflict]);
}

#[test]
fn nothing_of_level_10_is_stored_below_it() {
    let mut w = World::new();
    w.apply(Command::Level { level: RECORDS - 1 }, 0);
    let refusal = w.queue.admit(&records_entry(1, whole()).0.encode()).unwrap_err();
    assert_eq!(refusal.outcome, LevelTooLow.encode());
    assert_eq!((commit(&mut w, 1, whole()), effects(&w)), (LevelTooLow, [0; 4]));
    w.accept(2, 1);
    w.settle(2, 0, DeliveryStatus::Delivered, None);
    assert!(w.queue.delta().rows.is_empty() && read(w.queue.snapshot().chunks).0.is_empty());
}

#[test]
fn records_are_listed_by_prefix_and_expire_after_their_last_write() {
    let mut w = world();
    commit(&mut w, 1, writing(&["a", "b/", "b/1", "b/2", "b0"].map(|key| write(key, Some(1), Some(10)))));
    let keys = |w: &World, prefix: &str, after: Option<&str>| {
        w.queue.records().range(prefix, after).map(|(key, _)| key).collect::<Vec<_>>().join(" ")
    };
    for (after, found) in
        [(None, "b/ b/1 b/2"), (Some(""), "b/ b/1 b/2"), (Some("b/1"), "b/2"), (Some("z"), "")]
    {
        assert_eq!(keys(&w, "b/", after), found);
    }
    tick(&mut w, 5);
    commit(&mut w, 2, writing(&[write("a", Some(1), None), write("b0", Some(1), Some(10))]));
    for (now_ms, left) in [(9, "a b/ b/1 b/2 b0"), (10, "a b0"), (15, "a")] {
        tick(&mut w, now_ms);
        assert_eq!(keys(&w, "", None), left);
    }
}

/// Writes large records until one is refused: plain ones, expiring ones, then ones with a deletion.
fn assert_fills_in_steps(w: &mut World, bound: usize) {
    let mut n = 0;
    for (step, ttl_ms) in [None, Some(HOUR_MS), None].into_iter().enumerate() {
        let bound = bound + step * HEADROOM_BYTES;
        while w.queue.records().bytes() <= bound {
            n += 1;
            let mut writes = vec![write(&format!("large/{n}"), Some(VALUE_BYTES_MAX), ttl_ms)];
            writes.push(write(&format!("key/{n}"), Some(1), None));
            let old_key = w.queue.records().range("key/", None).next().filter(|_| step == 2);
            writes.extend(old_key.map(|(key, _)| write(key, None, None)));
            let command = records_entry(n, writing(&writes)).0;
            if w.queue.admit(&command.encode()).is_err() || w.apply_unchecked(&command, 0) == NoRoom {
                break;
            }
        }
        assert!((bound - 2 * VALUE_BYTES_MAX..=bound).contains(&w.queue.records().bytes()), "step {step}");
    }
    let same_size = records_entry(0, writing(&[write("large/1", Some(VALUE_BYTES_MAX), None)])).0;
    assert!(w.queue.admit(&same_size.encode()).is_ok());
    std::assert_matches!(w.apply_unchecked(&same_size, 0), Recorded(_));
}

#[test]
fn p8_a_full_table_keeps_room_to_log_in_and_to_revoke() {
    let mut w = world();
    let count = TABLE_BYTES_MAX / (VALUE_BYTES_MAX + 300);
    for n in 0..count {
        let writes = vec![write(&n.to_string(), Some(VALUE_BYTES_MAX), None)];
        w.index += 1;
        w.queue.row_tables.records.write(LogIndex(w.index), ClusterTime(0), writes);
    }
    assert_fills_in_steps(&mut w, TABLE_BYTES_MAX);
}

#[test]
fn p6_full_disks_refuse_notices_and_keep_room_to_log_in_and_to_revoke() {
    let mut w = world();
    commit(&mut w, 1000, whole());
    w.queue.set_takes_mail(false);
    for (n, change, is_admitted) in [
        (1000, whole(), true),
        (1001, RecordChange { notice: None, ..whole() }, false),
        (1001, RecordChange { mailboxes: vec![], ..whole() }, false),
        (1001, RecordChange { notice: None, mailboxes: vec![], ..whole() }, true),
    ] {
        assert_eq!(w.queue.admit(&records_entry(n, change).0.encode()).is_ok(), is_admitted);
    }
    let bound = w.queue.records().bytes() + HEADROOM_BYTES;
    assert_fills_in_steps(&mut w, bound);
}

#[test]
fn traffic_counts_each_recipient_once_for_a_day() {
    let mut w = world();
    let route = |change| Command::Route { domain: DOMAIN.into(), change, only_if: None };
    let counts = |accepted, delivered, bounced| Counts { accepted, delivered, bounced };
    w.accept(1, 1);
    assert_eq!(w.queue.traffic(Some(DOMAIN)), Day::default(), "it has no route yet");
    w.apply(route(RouteChange::Hold), 0);
    for n in [2, 2, 3] {
        w.accept(n, 5);
    }
    tick(&mut w, HOUR_MS);
    w.apply(Command::Withdraw { id: id(3) }, 0);
    use DeliveryStatus::{Deferred, Delivered, Expired, Failed, Removed};
    for (recipient, status) in (0..).zip([Delivered, Failed, Expired, Removed, Deferred]) {
        w.settle(2, recipient, status.clone(), None);
        w.settle(2, recipient, status, None);
    }
    assert_eq!(w.queue.traffic(Some(DOMAIN))[22..], [counts(5, 0, 0), counts(0, 1, 2)]);
    assert_eq!(w.queue.traffic(None)[22..], [counts(6, 0, 0), counts(0, 1, 2)]);
    assert_eq!(w.queue.traffic(Some("")), Day::default(), "no name gives the total");
    tick(&mut w, 24 * HOUR_MS);
    w.settle(2, 4, Delivered, None);
    let mut day = Day::default();
    day[0] = counts(0, 1, 2);
    day[23] = counts(0, 1, 0);
    assert_eq!(w.queue.traffic(Some(DOMAIN)), day);
    w.apply(route(RouteChange::Remove), 0);
    assert_eq!((w.queue.traffic(Some(DOMAIN)), w.queue.traffic(None)), (Day::default(), day));
    tick(&mut w, 1000 * HOUR_MS);
    assert_eq!(w.queue.traffic(None), Day::default());
}

#[test]
fn golden_record_changes_and_traffic() {
    let mut w = world();
    let (command, body_bytes) = records_entry(1, whole());
    assert_eq!(Command::decode(&command.encode()).unwrap(), command);
    let mut lines = format!("command: {}\n", HEXLOWER.encode(&command.encode()));
    w.apply(command, body_bytes);
    w.settle(1, 0, DeliveryStatus::Delivered, None);
    for (key, row) in read(w.queue.snapshot().chunks).0.iter().filter(|(_, row)| row[0] == RECORDS) {
        lines += &format!("{}: {key:x} {}\n", RowTables::describe_row(row).unwrap(), HEXLOWER.encode(row));
    }
    assert!(lines == include_str!("testdata/golden-records.txt"), "the bytes are now:\n{lines}");
}

fn decode_quoted_printable(text: &str) -> Vec<u8> {
    let joined = text.replace("=\r\n", "");
    let mut parts = joined.split('=');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part.bytes().skip(2));
    }
    bytes
}

proptest! {
    #[test]
    fn any_text_of_a_notice_stays_text(
        subject in "(\r|\n|Bcc: x|=\\?|\u{20ac}|\\x00| |.){0,40}",
        body in "(\r|\n|\\.|=| |\u{20ac}|\\x00|a{600}){0,8}",
    ) {
        let origin = Origin { hostname: "mx.example", unix_s: 0, date: "Thu, 1 Jan 1970 00:00:00 +0000" };
        let mail = Notice { subject: subject.clone(), body: body.clone(), ..notice() }.compose(id(1), &origin);
        assert_eq!(ids_in(&mail), [id(1)]);
        let mail = String::from_utf8(mail).unwrap();
        assert!(mail.is_ascii() && mail.ends_with("\r\n"));
        assert!(mail.split("\r\n").all(|line| line.len() <= 998 && !line.contains(['\r', '\n', '\0'])));

        let (header, text) = mail.split_once("\r\n\r\n").unwrap();
        let header = header.replace("\r\n ", " ").replace("\r\n\t", " ");
        assert_eq!(header.lines().count(), 10);
        let field = header.lines().find_map(|line| line.strip_prefix("Subject: ")).unwrap();
        let decode = |word: &str| String::from_utf8(BASE64.decode(&word.as_bytes()[10..word.len() - 2]).unwrap()).unwrap();
        let shown: String = if field.contains("=?") { field.split(' ').map(decode).collect() } else { field.into() };
        assert_eq!(shown, subject.replace(char::is_control, " "));
        let text = if header.ends_with("7bit") { text.into() } else { decode_quoted_printable(text) };
        assert_eq!(text, body.lines().flat_map(|line| [line, "\r\n"]).collect::<String>().into_bytes());
    }
}
