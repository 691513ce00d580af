//! Pure. A keeper's feed of the copies that it has stored for one home.
//!
//! The home checks each, because a drop may have overtaken the copy.

use std::collections::VecDeque;

use holdfast_core::queue::fleet::Listed;

use super::wire::FeedPosition;

/// Most copies in the feed. More start a new feed, and the home compares all rows.
const STORED_MAX: usize = 250_000;
/// Most copies in one answer.
pub(super) const ANSWER_MAX: usize = 10_000;

/// The feed.
pub(super) struct StoredFeed {
    /// The position of the first copy in `unseen`.
    first: FeedPosition,
    unseen: VecDeque<Listed>,
}

impl StoredFeed {
    /// Makes an empty feed. `name` must differ from those of earlier leaders.
    pub(super) fn new(name: u64) -> StoredFeed {
        StoredFeed { first: FeedPosition { feed: name, next: 0 }, unseen: VecDeque::new() }
    }

    pub(super) fn name(&self) -> u64 {
        self.first.feed
    }

    pub(super) fn push(&mut self, listed: Listed) {
        if self.unseen.len() >= STORED_MAX {
            *self = StoredFeed::new(self.first.feed.wrapping_add(1));
        }
        self.unseen.push_back(listed);
    }

    /// Forgets the copies before `seen`. Returns the next ones, and the position after them.
    pub(super) fn after(&mut self, seen: Option<FeedPosition>) -> (Vec<Listed>, FeedPosition) {
        match seen.filter(|seen| seen.feed == self.first.feed && seen.next >= self.first.next) {
            Some(seen) => {
                let count = self.unseen.len().min((seen.next - self.first.next) as usize);
                self.unseen.drain(..count);
                self.first.next += count as u64;
            }
            // A new name makes the caller compare all rows, and so any other that reads this feed.
            None => *self = StoredFeed::new(self.first.feed.wrapping_add(1)),
        }
        let copies: Vec<Listed> = self.unseen.iter().take(ANSWER_MAX).copied().collect();
        let next = self.first.next + copies.len() as u64;
        (copies, FeedPosition { next, ..self.first })
    }
}
