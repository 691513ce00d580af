//! Pure. Remembers servers' answers. Refusals have their own half, so guesses evict no mailbox.

use std::collections::{BTreeMap, VecDeque};

use crate::receive::policy::callout::Answer;

/// Most answers in each half. The oldest makes room.
const HALF_MAX: usize = 50_000;
const EXISTS_MS: u64 = 86_400_000;
const UNKNOWN_MS: u64 = 600_000;

/// The hash of an address and the version of its route.
pub(super) type Question = [u8; 32];

#[derive(Default)]
struct Half {
    ends_ms: BTreeMap<Question, u64>,
    order: VecDeque<Question>,
}

#[derive(Default)]
pub(super) struct Cache {
    exists: Half,
    unknown: Half,
}

impl Cache {
    pub(super) fn get(&self, question: &Question, now_ms: u64) -> Option<Answer> {
        let has = |half: &Half| half.ends_ms.get(question).is_some_and(|end_ms| now_ms < *end_ms);
        has(&self.exists).then_some(Answer::Exists).or(has(&self.unknown).then_some(Answer::Unknown))
    }

    pub(super) fn put(&mut self, question: Question, answer: Answer, now_ms: u64) {
        let (half, kept_ms) = match answer {
            Answer::Exists => (&mut self.exists, EXISTS_MS),
            Answer::Unknown => (&mut self.unknown, UNKNOWN_MS),
            Answer::AcceptsAll | Answer::None => return,
        };
        if half.ends_ms.insert(question, now_ms + kept_ms).is_none() {
            half.order.push_back(question);
        }
        if half.order.len() > HALF_MAX
            && let Some(oldest) = half.order.pop_front()
        {
            half.ends_ms.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_expire_and_guesses_evict_only_guesses() {
        let question = |n: usize| std::array::from_fn(|at| n.to_be_bytes()[at % 8]);
        let mut cache = Cache::default();
        cache.put(question(0), Answer::Exists, 0);
        (1..=HALF_MAX + 1).for_each(|n| cache.put(question(n), Answer::Unknown, 0));
        let at = |now_ms| [0, 1, 2].map(|n| cache.get(&question(n), now_ms));
        assert_eq!(at(UNKNOWN_MS - 1), [Some(Answer::Exists), None, Some(Answer::Unknown)]);
        assert_eq!(at(UNKNOWN_MS), [Some(Answer::Exists), None, None]);
        assert_eq!(at(EXISTS_MS), [None; 3]);
    }
}
