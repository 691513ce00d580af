//! Pure. Leaves the roster and the notes that a caller has out of a report, and puts them back.
//!
//! Every node hears every cluster each second. With 48, the roster would be most of that traffic.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use holdfast_core::queue::fleet::Roster;
use holdfast_storage::codec;

use super::wire::{Known, News, Report};

type Notes = BTreeMap<String, Vec<u8>>;

fn digest_of(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*digest(&SHA256, bytes).as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

impl Known {
    pub(super) fn of(roster: &Roster, notes: &Notes) -> Known {
        let notes = notes.iter().map(|(name, note)| (name.clone(), digest_of(note))).collect();
        Known { roster: digest_of(&codec::encode(roster)), notes }
    }

    pub(super) fn news_in(&self, mut report: Report) -> News {
        if digest_of(&codec::encode(&report.roster)) == self.roster {
            report.roster.members.clear();
        }
        let unchanged =
            report.notes.extract_if(.., |name, note| self.notes.get(name) == Some(&digest_of(note)));
        News { unchanged: unchanged.map(|(name, _)| name).collect(), report }
    }
}

impl News {
    /// Returns the whole report, given what [`Known::of`] was called with.
    pub(super) fn completed(self, roster: Roster, notes: &Notes) -> Report {
        let News { mut report, unchanged } = self;
        if report.roster.members.is_empty() {
            report.roster = roster;
        }
        report
            .notes
            .extend(unchanged.into_iter().filter_map(|name| Some((name.clone(), notes.get(&name)?.clone()))));
        report
    }
}

#[test]
fn a_report_arrives_whole_whatever_its_caller_has() {
    let notes =
        |all: &[(&str, u8)]| Notes::from_iter(all.iter().map(|(name, it)| ((*name).into(), vec![*it; 999])));
    let report = Report {
        roster: Roster::example(&["la", "lv", "la2"]),
        node: 1,
        leader: None,
        is_leader: false,
        is_alone: false,
        has_lease: false,
        why_no_copies: None,
        waiting: 7,
        uncopied: 0,
        copies: 0,
        stranded: 0,
        stranded_of: BTreeMap::new(),
        adopted: 0,
        keepers: BTreeMap::new(),
        notes: notes(&[("same", 1), ("changed", 2), ("new", 3)]),
    };
    let older = notes(&[("same", 1), ("changed", 9), ("gone", 4)]);
    for roster in [report.roster.clone(), Roster::example(&["la", "lv"])] {
        let news = Known::of(&roster, &older).news_in(report.clone());
        assert_eq!(news.report.roster.members.is_empty(), roster == report.roster);
        assert_eq!(news.unchanged, ["same"]);
        assert_eq!(news.completed(roster, &older), report);
    }
}
