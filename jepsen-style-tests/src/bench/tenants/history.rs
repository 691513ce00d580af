//! Makes customers older: it adds their past activity and daily counts to a backup, packed as a leader packs them.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::SystemTime;

use aws_lc_rs::digest::{Context, SHA256, digest};
use data_encoding::HEXLOWER;
use miniz_oxide::deflate::compress_to_vec;
use serde_json::json;

use super::population::Customer;

const DAY_S: u64 = 86_400;
/// Days for which history is kept.
const KEPT_DAYS: u64 = 400;
/// Customers whose numbers differ by a multiple of this get the same history, which is made once.
const VARIANTS: u64 = 200;
/// The words of each added entry.
pub const ENTRY_TEXT: &str = "Recovered the message";
/// The rings that get entries: name, kind, entries a year for ten people, and the ring's bound less room for new ones.
const RINGS: [(&str, &str, u64, u64); 4] = [
    ("quarantine", "change", 60, 2000),
    ("quarantine-look", "look", 30, 1900),
    ("login", "login", 20, 250),
    ("mailbox", "change", 10, 1900),
];
/// The entries of a block, which are about 48 KiB.
const BLOCK_ENTRIES: usize = 140;
/// The size from which a part of the backup ends.
const PART_BYTES: usize = 128 << 10;
/// The bytes of a backup's last frame, and of the digest that ends each frame.
const END_BYTES: i64 = 40;
const DIGEST_BYTES: usize = 32;

/// A record without its customer: the kind, the rest of the key, the value, and the seconds that it has left.
type Record = (&'static str, String, Vec<u8>, u64);

/// Returns year, month and day for a number of days since 1970.
fn date(days: u64) -> (u64, u64, u64) {
    let era = (days + 719_468) / 146_097;
    let day_of_era = (days + 719_468) % 146_097;
    let year = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_from_march = day_of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day_from_march + 2) / 153;
    (
        era * 400 + year + u64::from(month >= 10),
        (month + 2) % 12 + 1,
        day_from_march - (153 * month + 2) / 5 + 1,
    )
}

fn noise(seed: &str) -> String {
    HEXLOWER.encode(digest(&SHA256, seed.as_bytes()).as_ref())
}

fn inverted(unix_s: u64) -> String {
    format!("{:016x}", i64::MAX as u64 - unix_s * 1_000_000)
}

/// Returns a line of a block.
fn entry(kind: &str, unix_s: u64, people: u64) -> String {
    let (year, month, day) = date(unix_s / DAY_S);
    let second = unix_s % DAY_S;
    let at = format!(
        "{year}-{month:02}-{day:02}T{:02}:{:02}:{:02}Z",
        second / 3600,
        second / 60 % 60,
        second % 60
    );
    let noise = noise(&format!("{kind}{unix_s}"));
    let user = format!("p{}@clinic.example", unix_s % people);
    let entry = json!({
        "at": at, "kind": kind, "client": format!("192.0.2.{}", unix_s % 250), "domain": "clinic.example", "subject": user,
        "actor": { "kind": "mailbox", "name": user, "is_staff": false, "us_person": false },
        "text": format!("{ENTRY_TEXT} {} from <news@{}.example>", &noise[16..36], &noise[36..42]),
    });
    format!("{}{}\t{entry}\n", inverted(unix_s), &noise[..16])
}

fn activity(people: u64, days: u64, now_s: u64) -> Vec<Record> {
    let mut all = Vec::new();
    for (ring, kind, yearly, max) in RINGS {
        let count = (people * yearly * days / 3650).min(max);
        let times = Vec::from_iter((0..count).map(|n| now_s - DAY_S - n * (days - 1) * DAY_S / count));
        for times in times.chunks(BLOCK_ENTRIES) {
            let ends = [times[0], times[times.len() - 1]];
            let [newest, oldest] = ends.map(|it| (it * 1_000_000).to_be_bytes());
            let lines = String::from_iter(times.iter().map(|it| entry(kind, *it, people)));
            let count = (times.len() as u32).to_be_bytes();
            let lines = compress_to_vec(lines.as_bytes(), 6);
            let name = format!("{ring}/{}00000000", inverted(ends[1]));
            let left_s = ends[0] + KEPT_DAYS * DAY_S - now_s;
            all.push(("activity-block", name, [&[2][..], &count, &newest, &oldest, &lines].concat(), left_s));
        }
    }
    all
}

/// Returns the months before this one. Their keys lack the domain.
fn counts(people: u64, days: u64, now_s: u64) -> Vec<Record> {
    let today = now_s / DAY_S;
    let mut months = BTreeMap::<_, BTreeMap<_, _>>::new();
    for days in today - days..=today - date(today).2 {
        let (year, month, day) = date(days);
        let figure =
            |(at, share): (u64, u64)| people * share / 10 + (days * 7919 + at * 104_729) % (people + share);
        let figures =
            Vec::from_iter((0..).zip([400, 380, 350, 350, 20, 60, 40, 20, 100, 1, 30, 50]).map(figure));
        months.entry(format!("{year}-{month:02}/")).or_default().insert(day, figures);
    }
    let record = |(name, days)| {
        let month = json!({ "days": days, "mailboxes": 4 * people, "people": people }).to_string();
        ("counts", name, [&[1][..], &compress_to_vec(month.as_bytes(), 6)].concat(), 32 * DAY_S)
    };
    months.into_iter().map(record).collect()
}

/// Appends a number as bincode does.
fn put_number(out: &mut Vec<u8>, number: u64) {
    match u8::try_from(number) {
        Ok(small @ ..251) => out.push(small),
        _ => out.extend([253].into_iter().chain(number.to_le_bytes())),
    }
}

/// The end of a backup without encryption; `src/tools/backup/file.rs` has the format.
struct Backup {
    out: BufWriter<File>,
    digest: Vec<u8>,
    items: Vec<u8>,
    count: u64,
}

impl Backup {
    fn reopen(path: &Path) -> io::Result<Backup> {
        let mut file = OpenOptions::new().read(true).write(true).open(path)?;
        let mut digest = vec![0; DIGEST_BYTES];
        file.seek(SeekFrom::End(-END_BYTES - DIGEST_BYTES as i64))?;
        file.read_exact(&mut digest)?;
        Ok(Backup { out: BufWriter::new(file), digest, items: Vec::new(), count: 0 })
    }

    fn add(&mut self, key: &str, value: &[u8], left_s: u64) -> io::Result<()> {
        // The variant `Record`, and the marks of the two optional fields.
        for (mark, bytes) in [(4, key.as_bytes()), (1, value)] {
            self.items.push(mark);
            put_number(&mut self.items, bytes.len() as u64);
            self.items.extend(bytes);
        }
        self.items.push(1);
        put_number(&mut self.items, left_s * 1000);
        self.count += 1;
        if self.items.len() < PART_BYTES { Ok(()) } else { self.end_part() }
    }

    /// Writes a frame. One without items ends the backup.
    fn end_part(&mut self) -> io::Result<()> {
        let mut payload = Vec::new();
        if self.count > 0 {
            put_number(&mut payload, std::mem::take(&mut self.count));
            payload.append(&mut self.items);
        }
        let mut context = Context::new(&SHA256);
        let length = payload.len() as u32;
        [&self.digest, &payload].into_iter().for_each(|it| context.update(it));
        self.digest = context.finish().as_ref().into();
        self.out.write_all(
            &[&length.to_le_bytes()[..], &(!length).to_le_bytes(), &payload, &self.digest].concat(),
        )
    }
}

/// Gives each of `customers` in the backup `path` a history of `days`.
pub(super) fn add(path: &Path, customers: &[Customer], days: u64) -> io::Result<()> {
    let mut backup = Backup::reopen(path)?;
    let mut made = BTreeMap::new();
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    for customer in customers {
        let people = customer.people();
        let id = customer.path.rsplit('/').next().unwrap_or_default();
        let variant = customer.number % VARIANTS;
        let records = || [activity(people, days, now_s - variant), counts(people, days, now_s)].concat();
        for (kind, rest, value, left_s) in made.entry(variant).or_insert_with(records).iter() {
            let domain = if rest.ends_with('/') { customer.domain() } else { String::new() };
            backup.add(&format!("{kind}/{id}/{rest}{domain}"), value, *left_s)?;
        }
    }
    if backup.count > 0 {
        backup.end_part()?;
    }
    backup.end_part()?;
    backup.out.flush()
}

#[cfg(test)]
#[test]
fn days_have_their_dates() {
    assert_eq!([0, 19_782, 20_819].map(date), [(1970, 1, 1), (2024, 2, 29), (2027, 1, 1)]);
}
