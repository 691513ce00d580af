//! Pure. Decides which commits a follower hears of in an append of their own.
//!
//! openraft follows each commit with an append that has no entries, which doubles the round trips.
//! No reply and no result depends on it. So the commit of routine entries waits for the next append
//! or heartbeat, unless the follower has forwarded one of them. Decision 31 has the reasons.

use holdfast_storage::LogPosition;

/// What one stream of appends has told its follower.
#[derive(Default)]
pub(super) struct CommitNotices {
    /// False until the first append, which probes the follower's log and needs an answer.
    has_begun: bool,
    /// The commit in the last append.
    announced: Option<LogPosition>,
    /// The last entry of whose commit the follower must hear at once.
    awaited: Option<LogPosition>,
}

/// What matters here of an append.
#[derive(Clone, Copy)]
pub(super) struct Append {
    pub(super) previous: Option<LogPosition>,
    pub(super) commit: Option<LogPosition>,
    pub(super) is_empty: bool,
    /// The last of its entries whose commit is awaited.
    pub(super) awaited: Option<LogPosition>,
}

impl CommitNotices {
    /// True if `append` must be sent. It then counts as sent.
    pub(super) fn must_send(&mut self, append: Append) -> bool {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        if is_first {
            // Nothing is known of the entries that an earlier stream has sent.
            self.awaited = append.previous;
        }
        let is_notice = !is_first && append.is_empty && append.commit <= append.previous;
        if is_notice && self.announced >= self.awaited {
            return false;
        }
        self.announced = append.commit;
        self.awaited = self.awaited.max(append.awaited);
        true
    }
}

#[cfg(test)]
mod tests {
    use holdfast_storage::{LogIndex, Term};

    use super::*;

    #[test]
    fn only_the_commit_of_routine_entries_waits() {
        let at = |index| Some(LogPosition { term: Term(2), index: LogIndex(index) });
        let notice = |previous, commit| Append {
            previous: at(previous),
            commit: at(commit),
            is_empty: true,
            awaited: None,
        };
        let routine = |previous, commit| Append { is_empty: false, ..notice(previous, commit) };
        let awaited = |previous, commit| Append { awaited: at(previous + 1), ..routine(previous, commit) };
        let mut notices = CommitNotices::default();
        for (append, is_sent, what) in [
            (notice(5, 4), true, "a probe"),
            (notice(5, 5), true, "the commit of an earlier stream's entry"),
            (routine(5, 5), true, "an entry"),
            (notice(6, 6), false, "its commit"),
            (routine(6, 6), true, "another entry"),
            (awaited(7, 6), true, "a change of settings"),
            (routine(8, 6), true, "an entry behind it"),
            (notice(9, 7), true, "a commit while the change waits"),
            (notice(9, 8), true, "the commit of the change"),
            (notice(9, 9), false, "the commit behind it"),
            (notice(9, 12), true, "an append that lacks its entries"),
        ] {
            assert_eq!(notices.must_send(append), is_sent, "{what}");
        }
    }
}
