//! Pure. Tells whether the link carries more copies in time, from those for which clients wait.
//!
//! A client whose copy misses its deadline gets no reply and sends again, although its message
//! stays. A refusal at MAIL causes no such duplicate.
//!
//! The link is full while all of these hold:
//!
//! * A copy has waited for longer than a keeper's election takes.
//! * More bytes wait than any link carries in time.
//! * They would take longer than [`WAIT_MAX`], at the rate of the last [`HISTORY`].

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(2);
const BYTES_MIN: u64 = 256 << 10;
/// Below the time after which a request is repeated, so that a narrow link carries nothing twice.
const WAIT_MAX: Duration = Duration::from_secs(4);
const HISTORY: Duration = Duration::from_secs(10);

/// The copies of one node.
#[derive(Default)]
pub(super) struct CopyBacklog {
    /// The start and the bytes of each waiting copy, oldest first.
    waiting: BTreeMap<u64, (Instant, u64)>,
    waiting_bytes: u64,
    begun: u64,
    /// The bytes that keepers have confirmed, by second.
    confirmed: VecDeque<(Instant, u64)>,
}

impl CopyBacklog {
    /// Adds a copy, and returns its number.
    pub(super) fn begin(&mut self, bytes: u64, now: Instant) -> u64 {
        self.begun += 1;
        self.waiting.insert(self.begun, (now, bytes));
        self.waiting_bytes += bytes;
        self.begun
    }

    /// Removes a copy.
    pub(super) fn end(&mut self, number: u64, is_confirmed: bool, now: Instant) {
        let Some((_, bytes)) = self.waiting.remove(&number) else { return };
        self.waiting_bytes -= bytes;
        if !is_confirmed {
            return;
        }
        match self.confirmed.back_mut() {
            Some((second, sum)) if now < *second + Duration::from_secs(1) => *sum += bytes,
            _ => self.confirmed.push_back((now, bytes)),
        }
        self.confirmed.retain(|(second, _)| now < *second + HISTORY);
    }

    /// True if new mail must be deferred.
    pub(super) fn is_full(&self, now: Instant) -> bool {
        let is_slow = self.waiting.first_key_value().is_some_and(|(_, (since, _))| now >= *since + PATIENCE);
        let recent = self.confirmed.iter().filter(|(second, _)| now < *second + HISTORY);
        let carried = || recent.map(|(_, bytes)| bytes).sum::<u64>() * WAIT_MAX.as_secs() / HISTORY.as_secs();
        is_slow && self.waiting_bytes > carried().max(BYTES_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Offers 75 kB every `pause_ms` for two minutes. Returns the number of deferred messages, the
    /// number of copied ones, and the longest wait.
    fn offer(pause_ms: u64, bytes_per_ms: impl Fn(u64) -> u64) -> (u32, u32, Duration) {
        let began = holdfast_base::clock::now();
        let mut backlog = CopyBacklog::default();
        let mut link = VecDeque::new();
        let (mut deferred, mut copied, mut longest) = Default::default();
        for ms in 0..120_000 {
            let now = began + Duration::from_millis(ms);
            match ms % pause_ms {
                0 if backlog.is_full(now) => deferred += 1,
                0 => link.push_back((backlog.begin(75_000, now), now, 75_000u64)),
                _ => {}
            }
            let Some((number, since, left)) = link.front_mut() else { continue };
            *left = left.saturating_sub(bytes_per_ms(ms));
            if *left == 0 {
                backlog.end(*number, true, now);
                copied += 1;
                longest = (now - *since).max(longest);
                link.pop_front();
            }
        }
        (deferred, copied, longest)
    }

    #[test]
    fn p4_a_narrow_link_is_kept_busy_and_no_copy_is_late() {
        // 3 Mbit/s of mail, and a link of 1 Mbit/s that carries 200 copies meanwhile.
        let (deferred, copied, longest) = offer(200, |_| 125);
        assert!(deferred > 300 && copied > 190 && longest < Duration::from_secs(7), "{copied} {longest:?}");
    }

    #[test]
    fn p5_an_election_at_the_keeper_defers_no_mail() {
        let (deferred, ..) = offer(20, |ms| if (60_000..62_500).contains(&ms) { 0 } else { 75_000 });
        assert_eq!(deferred, 0);
    }
}
