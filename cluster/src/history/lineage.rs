//! Pure. Identifies the entries of a log across all histories that a cluster may have.
//!
//! | means | tells apart | lasts |
//! | --- | --- | --- |
//! | a random [`Mark`], the first entry of each leader | two leaders, also of one term | for [`LEADERSHIPS_MAX`] leaders, in checkpoints and snapshots |
//! | a running [`Digest`] of all entries | two futures of one leader, whose memory was copied | for [`DIGESTS_KEPT`] entries, in memory |
//!
//! Both begin with the first mark, which a leader proposes once all members can read it. Whatever
//! is forgotten counts as equal, so a difference is always proof of a fork.
//!
//! The point of a fork needs the opposite proof, because mail from before it is not saved. So
//! checkpoints keep some digests as *landmarks*, at distances that grow with their age.

use std::collections::{BTreeMap, VecDeque};

use bincode::{Decode, Encode};
use holdfast_storage::{LogIndex, LogPosition};

/// Leaders that are remembered. A node that was away for more elections follows without proof.
const LEADERSHIPS_MAX: usize = 4096;
/// Leaders that a candidate names.
const CANDIDATE_LEADERSHIPS_MAX: usize = 64;
/// Digests that are kept below the log's floor: those of twelve idle days, in 4 MiB.
const DIGESTS_KEPT: u64 = 1 << 20;
/// Landmarks for each doubling of their age in entries. Two lie at most a 32nd of that age apart.
const LANDMARKS_PER_DOUBLING: u64 = 32;
/// Offered entries that are remembered until they are appended. It exceeds what two streams have in flight.
const OFFERED_MAX: usize = 1 << 15;

/// The random name of a leadership.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Mark(pub(crate) [u8; 8]);

/// The CRC-32 of all entries' terms and heads, from the first mark on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct Digest([u8; 4]);

impl Digest {
    fn after(self, at: LogPosition, head: &[u8]) -> Digest {
        let mut hasher = crc32fast::Hasher::new_with_initial(u32::from_le_bytes(self.0));
        hasher.update(&at.term.0.to_le_bytes());
        hasher.update(head);
        Digest(hasher.finalize().to_le_bytes())
    }
}

/// One leader's run of entries. It ends where the next one begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
struct Leadership {
    first: LogPosition,
    mark: Mark,
    /// The digest of the entry before `first`.
    before: Digest,
}

/// What identifies one entry, and with it all earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct Witness {
    pub(crate) at: LogPosition,
    mark: Mark,
    digest: Digest,
}

/// The leaderships up to some entry. The order of fields is part of the format of checkpoints.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct Lineage {
    /// Oldest first.
    leaderships: Vec<Leadership>,
    /// True if older ones were left out.
    is_partial: bool,
    /// Digests of earlier entries, newest first.
    landmarks: Vec<(LogIndex, Digest)>,
    /// That entry; `None` before the first mark.
    last: Option<Witness>,
}

impl Lineage {
    /// Returns the entry at which it ends; `None` before the first mark.
    pub(crate) fn last(&self) -> Option<Witness> {
        self.last
    }

    /// Returns the number of leaderships that began at or before `index`.
    fn begun_by(&self, index: LogIndex) -> usize {
        self.leaderships.partition_point(|it| it.first.index <= index)
    }

    fn leadership_at(&self, index: LogIndex) -> Option<Leadership> {
        self.leaderships[..self.begun_by(index)].last().copied()
    }

    /// True unless the marks show that this history lacks the entry of `witness`.
    pub(crate) fn contains(&self, witness: Witness) -> bool {
        let reaches = self.last.is_some_and(|last| last.at.index >= witness.at.index);
        reaches && self.leadership_at(witness.at.index).map_or(self.is_partial, |it| it.mark == witness.mark)
    }

    fn keep_newest(&mut self, count: usize) {
        let excess = self.leaderships.len().saturating_sub(count);
        self.leaderships.drain(..excess);
        self.is_partial |= excess > 0;
    }
}

/// The lineage of a node's log up to its last entry, and the digests of its recent entries.
#[derive(Debug, Default)]
pub(crate) struct History {
    lineage: Lineage,
    /// One for each entry, up to the last.
    digests: VecDeque<Digest>,
    /// The last entry that is known to be committed; `None` until a mark is.
    committed: Option<Witness>,
    /// The digests of entries on their way to the log, which a leader's clone could contradict.
    offered: BTreeMap<LogPosition, Digest>,
}

impl History {
    /// Begins at a checkpoint.
    pub(crate) fn from_checkpoint(lineage: Lineage) -> History {
        let digests = lineage.last.iter().map(|last| last.digest).collect();
        History { committed: lineage.last, lineage, digests, offered: BTreeMap::new() }
    }

    /// Continues at a snapshot that ends at `at`. Later entries stay if the log agrees with it.
    pub(crate) fn install(&mut self, at: LogPosition, lineage: Lineage) {
        if self.lineage_at(at.index).leaderships.last() == lineage.leaderships.last()
            && self.witness(at.index) == lineage.last
        {
            return self.commit(at);
        }
        *self = History::from_checkpoint(lineage);
    }

    /// True from the first mark on, committed or not.
    pub(crate) fn has_marks(&self) -> bool {
        self.lineage.last.is_some()
    }

    /// Returns the last entry that is known to be committed; `None` until a mark is.
    pub(crate) fn committed(&self) -> Option<Witness> {
        self.committed
    }

    /// Adds an entry, with its `mark` if it is one.
    ///
    /// # Errors
    /// If it does not follow the last one.
    pub(crate) fn append(&mut self, at: LogPosition, head: &[u8], mark: Option<Mark>) -> Result<(), String> {
        let Some(current) = mark.or(self.lineage.last.map(|last| last.mark)) else { return Ok(()) };
        if let Some(last) = self.lineage.last.filter(|last| last.at.index.0 + 1 != at.index.0) {
            return Err(format!("entry {at} does not follow entry {}", last.at));
        }
        let before = self.digests.back().copied().unwrap_or_default();
        if let Some(mark) = mark {
            self.lineage.leaderships.push(Leadership { first: at, mark, before });
            self.lineage.keep_newest(LEADERSHIPS_MAX);
        }
        let digest = before.after(at, head);
        self.digests.push_back(digest);
        self.lineage.last = Some(Witness { at, mark: current, digest });
        while self.offered.first_key_value().is_some_and(|(first, _)| *first <= at) {
            self.offered.pop_first();
        }
        Ok(())
    }

    /// Removes the entries from `from` on, none of which may be committed.
    pub(crate) fn truncate_from(&mut self, from: LogIndex) {
        let Some(last) = self.lineage.last.filter(|last| last.at.index >= from) else { return };
        let kept = from.0.checked_sub(1).and_then(|index| self.witness(LogIndex(index)));
        let removed = (last.at.index.0 - from.0 + 1) as usize;
        self.digests.truncate(self.digests.len().saturating_sub(removed));
        self.lineage.leaderships.retain(|it| it.first.index < from);
        self.lineage.landmarks.retain(|(index, _)| *index < from);
        self.lineage.last = kept;
    }

    /// Notes a commit. One of an entry that has not arrived yet is ignored.
    pub(crate) fn commit(&mut self, at: LogPosition) {
        let is_newer = self.committed.is_none_or(|known| known.at.index < at.index);
        if let Some(witness) = self.witness(at.index).filter(|it| it.at == at && is_newer) {
            self.committed = Some(witness);
        }
    }

    /// Forgets the digests far below the log's new `floor`.
    pub(crate) fn purge(&mut self, floor: LogIndex) {
        let Some(last) = self.lineage.last else { return };
        let kept = last.at.index.0.saturating_sub(floor.0) + DIGESTS_KEPT;
        self.lineage.landmarks = self.landmarks_up_to(last.at.index);
        self.digests.drain(..self.digests.len().saturating_sub(kept as usize));
    }

    fn witness(&self, index: LogIndex) -> Option<Witness> {
        let from_end = self.lineage.last?.at.index.0.checked_sub(index.0)? as usize;
        let digest = self.digests[self.digests.len().checked_sub(from_end + 1)?];
        let Leadership { first, mark, .. } = self.lineage.leadership_at(index)?;
        Some(Witness { at: LogPosition { term: first.term, index }, mark, digest })
    }

    fn digest_or_landmark(&self, index: LogIndex) -> Option<Digest> {
        let landmarks = &self.lineage.landmarks;
        let landmark =
            || landmarks.binary_search_by(|(at, _)| index.cmp(at)).ok().map(|place| landmarks[place].1);
        self.witness(index).map(|it| it.digest).or_else(landmark)
    }

    /// Chooses indexes that are multiples of a power of two, so that two histories have many in common.
    fn landmarks_up_to(&self, last: LogIndex) -> Vec<(LogIndex, Digest)> {
        let before = |index: &u64| {
            let spacing = 1 << ((last.0 - index) / LANDMARKS_PER_DOUBLING).max(1).ilog2();
            Some(index.checked_sub(1)? / spacing * spacing)
        };
        let indexes = std::iter::successors(Some(last.0), before).map(LogIndex);
        indexes.filter_map(|index| Some((index, self.digest_or_landmark(index)?))).collect()
    }

    /// Returns the digest of the entry `at`, if this log has it or lately had it.
    pub(crate) fn digest(&self, at: LogPosition) -> Option<Digest> {
        self.witness(at.index).filter(|it| it.at == at).map(|it| it.digest)
    }

    /// True unless this history is known to lack the entry of `witness`.
    pub(crate) fn contains(&self, witness: Witness) -> bool {
        self.lineage.contains(witness) && self.witness(witness.at.index).is_none_or(|own| own == witness)
    }

    /// True if this log is known not to have the entry `at`.
    pub(crate) fn lacks(&self, at: LogPosition) -> bool {
        self.lineage.last.is_some_and(|last| last.at.index < at.index)
            || self.lineage.leadership_at(at.index).is_some_and(|it| it.first.term != at.term)
    }

    /// Returns the lineage up to the last entry.
    pub(crate) fn lineage(&self) -> Lineage {
        self.lineage.last.map(|last| self.lineage_at(last.at.index)).unwrap_or_default()
    }

    /// Returns the lineage up to entry `index`, for its checkpoint or snapshot.
    pub(crate) fn lineage_at(&self, index: LogIndex) -> Lineage {
        Lineage {
            leaderships: self.lineage.leaderships[..self.lineage.begun_by(index)].to_vec(),
            is_partial: self.lineage.is_partial,
            landmarks: self.landmarks_up_to(index),
            last: self.witness(index),
        }
    }

    /// Returns the newest leaderships, which go with a request for a vote.
    pub(crate) fn candidacy(&self) -> Lineage {
        let mut lineage = self.lineage.clone();
        lineage.landmarks.clear();
        lineage.keep_newest(CANDIDATE_LEADERSHIPS_MAX);
        lineage
    }

    /// Returns the last entry that this history is proven to share with a `leader`'s; 0 if there is none.
    pub(crate) fn last_shared_with(&self, leader: &Lineage) -> LogIndex {
        let shared =
            leader.leaderships.iter().filter(|it| self.lineage.leadership_at(it.first.index) == Some(**it));
        let ends =
            leader.leaderships.iter().map(|it| (LogIndex(it.first.index.0.saturating_sub(1)), it.before));
        let known = ends.chain(leader.landmarks.iter().copied());
        let equal = known.filter(|(index, digest)| self.digest_or_landmark(*index) == Some(*digest));
        shared.map(|it| it.first.index).chain(equal.map(|(index, _)| index)).max().unwrap_or_default()
    }

    /// Returns the first entry of the leadership that wrote entry `index`; 0 if that is not known.
    pub(crate) fn leadership_start(&self, index: LogIndex) -> LogIndex {
        self.lineage.leadership_at(index).map_or(LogIndex(0), |it| it.first.index)
    }

    /// Compares the `entries` of an append, which follow `previous`, with those of the same
    /// positions here. Raft takes such entries for equal.
    ///
    /// # Errors
    /// The first index at which they are not.
    pub(crate) fn compare<'e>(
        &mut self,
        (previous, mut digest): (LogPosition, Digest),
        entries: impl Iterator<Item = (LogPosition, &'e [u8])>,
    ) -> Result<(), LogIndex> {
        let differs = |history: &History, at: LogPosition, digest: Digest| {
            history.digest(at).or(history.offered.get(&at).copied()).is_some_and(|own| own != digest)
        };
        if differs(self, previous, digest) {
            return Err(previous.index);
        }
        for (at, head) in entries {
            digest = digest.after(at, head);
            if differs(self, at, digest) {
                return Err(at.index);
            }
            self.offered.insert(at, digest);
            if self.offered.len() > OFFERED_MAX {
                self.offered.pop_first();
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::Term;

    use super::*;

    fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { term: Term(term), index: LogIndex(index) }
    }

    /// Builds a history from index 1 on. A capital is the mark of a leader of the next term, and any
    /// other letter an entry.
    fn history(entries: &str) -> History {
        let mut history = History::default();
        let mut term = 0;
        for (index, byte) in (1..).zip(entries.bytes()) {
            let mark = byte.is_ascii_uppercase().then_some(Mark([byte; 8]));
            term += u64::from(mark.is_some());
            history.append(at(term, index), &[byte], mark).unwrap();
        }
        history
    }

    /// The same after a restart from a checkpoint at its end, which forgets the digests.
    fn restarted(entries: &str) -> History {
        History::from_checkpoint(history(entries).lineage())
    }

    fn last_of(entries: &str) -> Witness {
        history(entries).lineage().last().unwrap()
    }

    #[test]
    fn p9_a_history_contains_exactly_its_own_beginnings() {
        for (case, follower, leader, shared) in [
            ("a follower that is behind", "Aab", "AabcBd", None),
            ("entries from before the first mark", "xyAa", "xyAaBb", None),
            ("a leader that was elected without them", "Aabc", "AaBde", Some(2)),
            ("two leaders of one term at one index", "AaBb", "AaCb", Some(2)),
            ("a leader that has more of the last shared term", "AaBb", "AacdC", Some(2)),
            ("a leader that is shorter", "AaBbcd", "AaC", Some(2)),
            ("two first marks", "xAa", "xBa", Some(0)),
            ("a leader that went back in time", "Aabc", "Aa", Some(2)),
            ("the successor of such a leader", "Aabcde", "AaxBd", Some(2)),
        ] {
            for leader in [history(leader), restarted(leader)] {
                for own in [history(follower), restarted(follower)] {
                    let fork = || own.last_shared_with(&leader.lineage()).0;
                    assert_eq!((!leader.contains(last_of(follower))).then(fork), shared, "{case}");
                }
            }
        }
        assert!(!History::default().contains(last_of("Aa")), "a leader without marks");
    }

    /// One leader has two futures, and each side restarts several times.
    #[test]
    fn p9_the_point_of_a_fork_is_never_too_late_and_close_for_its_age() {
        for (shared, own, theirs) in [(100, 100, 50), (5_000, 40, 3_000), (777, 20_000, 9), (70_001, 1, 1)] {
            let future = |byte: u8, count: u64| {
                let mut history = history("A");
                for index in 2..=shared + count {
                    history.append(at(1, index), &[if index <= shared { b'a' } else { byte }], None).unwrap();
                    if index % 997 == 0 || index == shared + count {
                        history = History::from_checkpoint(history.lineage());
                    }
                }
                history
            };
            let leader = future(b'y', theirs).lineage();
            let found = future(b'x', own).last_shared_with(&leader).0;
            assert!(found <= shared && shared - found <= own.max(theirs) / 16, "{found} for {shared}");
            assert!(leader.landmarks.len() < 500);
        }
    }

    #[test]
    fn p9_digests_tell_two_futures_of_one_leader_apart() {
        assert!(!history("Aaxyz").contains(last_of("Aabc")));
        assert!(!history("AaxcBd").contains(last_of("Aabc")), "equal entries after the difference");
        let offer = |to: &mut History, from: &str, previous: u64| {
            let position = at(1, previous);
            let digest = history(from).digest(position).unwrap();
            let heads = from.as_bytes().chunks(1).zip(1..).skip(previous as usize);
            to.compare((position, digest), heads.map(|(head, index)| (at(1, index), head)))
        };
        let mut follower = history("Aab");
        assert_eq!(offer(&mut follower, "Aaxy", 2), Err(LogIndex(3)));
        assert_eq!(offer(&mut follower, "Axby", 3), Err(LogIndex(3)));
        assert_eq!(offer(&mut follower, "Aabc", 1), Ok(()));
        assert_eq!(offer(&mut follower, "Aabx", 3), Err(LogIndex(4)), "a clone's, beside one in flight");
        assert_eq!(offer(&mut follower, "Aabcd", 3), Ok(()));
    }

    #[test]
    fn p9_a_log_lacks_the_entries_of_other_terms_and_beyond_its_end() {
        let lacks = |term, index| restarted("xAaBb").lacks(at(term, index));
        assert!(!lacks(0, 1) && !lacks(1, 3) && !lacks(2, 5));
        assert!(lacks(1, 4) && lacks(2, 6) && lacks(1, 9));
    }

    #[test]
    fn a_truncation_leaves_the_history_that_it_would_have_had() {
        for (before, from, after) in [("AabBcd", 4, "Aab"), ("AabBcd", 5, "AabB"), ("xyAa", 2, "x")] {
            let mut truncated = history(before);
            truncated.truncate_from(LogIndex(from));
            assert_eq!(truncated.lineage, history(after).lineage, "{before} from {from}");
            assert_eq!(truncated.digests, history(after).digests, "{before} from {from}");
        }
        assert!(history("Aa").append(at(1, 4), b"gap", None).is_err());
    }

    #[test]
    fn a_snapshot_keeps_only_the_entries_that_continue_it() {
        for (log, snapshot, expected) in [
            ("Aabc", "Aa", "Aabc"),
            ("Aa", "AabBc", "AabBc"),
            ("x", "xAa", "xAa"),
            ("xyAa", "xy", "xyAa"),
            ("xA", "xyz", "xyz"),
        ] {
            let mut follower = history(log);
            let lineage = history(snapshot).lineage;
            let end = lineage.last.map_or(at(0, snapshot.len() as u64), |last| last.at);
            follower.install(end, lineage.clone());
            assert_eq!(follower.lineage, history(expected).lineage, "{log} and {snapshot}");
            assert_eq!(follower.committed(), lineage.last, "{log} and {snapshot}");
        }
        assert_eq!(history("AabBc").lineage_at(LogIndex(2)), history("Aa").lineage());
    }

    #[test]
    fn what_is_forgotten_raises_no_alarm() {
        let mut long = history(&"A".repeat(LEADERSHIPS_MAX + 2));
        assert!(long.lineage.is_partial && long.lineage.leaderships.len() == LEADERSHIPS_MAX);
        assert!(long.contains(last_of("B")) && !long.contains(last_of("AAB")));
        assert!(long.candidacy().contains(last_of("AAB")));
        long.truncate_from(LogIndex(100));
        assert!(long.contains(last_of("B")));
    }
}
