//! Pure. Locates a fork, as far as that can be done.

use holdfast_cluster::LogIndex;
use holdfast_core::queue::Queue;

/// The last entry that both histories have.
#[derive(Clone, Copy)]
pub(super) struct Shared {
    /// The last one for which that is proven. It alone decides what becomes of mail.
    pub(super) proven: LogIndex,
    /// The last one before either began a new term. It serves the report.
    pub(super) likely: LogIndex,
    /// The number of messages that waited then, if it is known.
    pub(super) waiting: Option<u64>,
}

impl Shared {
    /// Finds the next term after entry `proven`. One began at the fork, in one history or in both.
    pub(super) fn after(proven: LogIndex, histories: [&Queue; 2]) -> Shared {
        let term = histories.iter().filter_map(|it| it.forks().next_term(proven)).min();
        // The leader's mark comes before its first command.
        let likely = term.map_or(proven, |(first, _)| proven.max(LogIndex(first.0.saturating_sub(2))));
        Shared { proven, likely, waiting: term.map(|(_, waiting)| waiting) }
    }
}
