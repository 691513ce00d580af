//! Tests of the file: kept ones stay readable, and every fault is refused with its reason.

use holdfast_core::queue::feature_level::NEWEST;
use holdfast_core::queue::record_change::RecordWrite;
use holdfast_core::queue::service_state::{StateItem, StatePart};
use holdfast_storage::Keyring;

use super::contents::{Contents, Counts};
use super::file::{BadBackup, MAGIC, Reader};
use super::restore::retired_authority;
use super::samples::{PLAIN, framed, header, payloads};

/// The backup of [`PLAIN`]'s cluster, as format 1 encrypted it.
const ENCRYPTED: &[u8] = include_bytes!("testdata/format-1-encrypted.backup");
const KEY: [u8; 32] = [0x11; 32];

fn read(file: &[u8], keys: &[[u8; 32]]) -> Result<Contents, BadBackup> {
    Contents::read(file, &Keyring::new(keys).unwrap(), None)
}

#[test]
fn kept_backups_are_read() {
    for (file, keys) in [(PLAIN, &[][..]), (ENCRYPTED, &[[0x22; 32], KEY])] {
        let Contents { counts, header, .. } = read(file, keys).unwrap();
        assert!(counts.audit_records > 10 && header.origin.members.len() == 3);
        let customers = 0;
        let people = 1;
        let api_keys = 0;
        let audit_records = counts.audit_records;
        let expected = Counts {
            routes: 1,
            mailboxes: 2,
            pauses: 1,
            customers,
            people,
            api_keys,
            revocations: 1,
            audit_records,
        };
        assert_eq!(counts, expected);
    }
    let shows_route = |file| memchr::memmem::find(file, b"example.org").is_some();
    assert!(shows_route(PLAIN) && !shows_route(ENCRYPTED));
}

#[test]
fn every_cut_and_every_changed_byte_is_refused() {
    for (file, keys) in [(PLAIN, &[][..]), (ENCRYPTED, &[KEY])] {
        for at in 0..file.len() {
            std::assert_matches!(read(&file[..at], keys), Err(BadBackup::Cut(end)) if end == at as u64, "{at}");
            let mut damaged = file.to_vec();
            damaged[at] ^= 1 << (at % 8);
            match read(&damaged, keys) {
                Err(BadBackup::Foreign) => assert!(at < MAGIC.len()),
                other => {
                    std::assert_matches!(other, Err(BadBackup::Damaged(from)) if from <= at as u64, "{at}")
                }
            }
        }
        std::assert_matches!(read(&[file, b"\n"].concat(), keys), Err(BadBackup::Damaged(_)));
    }
}

#[test]
fn an_encrypted_backup_cannot_be_altered_without_its_key() {
    let [header, part, end] = payloads(ENCRYPTED)[..] else { panic!("it has one part") };
    let renamed = String::from_utf8_lossy(header).replace("dc1", "dc2");
    for forged in [
        &[header, end][..],
        &[header, part, part, end],
        &[header, part, b""],
        &[renamed.as_bytes(), part, end],
    ] {
        std::assert_matches!(read(&framed(forged), &[KEY]), Err(BadBackup::Altered(_)));
    }
    std::assert_matches!(read(ENCRYPTED, &[[0x22; 32]]), Err(BadBackup::KeyMissing(_)));
    std::assert_matches!(read(PLAIN, &[KEY]), Err(BadBackup::NotEncrypted));
}

#[test]
fn whatever_a_newer_version_may_add_is_refused_as_newer() {
    let level = Reader::open(PLAIN).unwrap().header.origin.feature_level;
    let field = |level| format!("\"feature_level\":{level}");
    let higher = String::from_utf8_lossy(header()).replace(&field(level), &field(NEWEST + 1));
    let record = RecordWrite { key: "person/a".into(), value: Some(br#"{"needs":99}"#.into()), ttl_ms: None };
    let record = StatePart(vec![StateItem::Record(record)]).encode();
    let unknown_item = [1, 99];
    let unknown_tag = [1, 2, 1, b'a', 1, 1, 250, 1, 0];
    for (frames, reason) in [
        (&[&br#"{"format":2}"#[..]][..], "format 2"),
        (&[higher.as_bytes(), b""], "feature level"),
        (&[header(), &unknown_item, b""], "at byte"),
        (&[header(), &unknown_tag, b""], "unknown tag 250"),
        (&[header(), &record, b""], "records of the panel"),
    ] {
        let refusal = read(&framed(frames), &[]);
        std::assert_matches!(&refusal, Err(BadBackup::Newer(why)) if why.contains(reason), "{refusal:?}");
    }
}

#[test]
fn only_an_authority_from_before_the_backup_is_retired() {
    let [old, noted, new] =
        [("old", 1), ("noted", 2), ("new", 3)].map(|(id, from)| [(id.to_string(), from)].into());
    assert_eq!(
        [&old, &noted, &new].map(|trusted| retired_authority(trusted, &noted)),
        [Some("old"), None, None]
    );
}
