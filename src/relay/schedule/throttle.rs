//! Pure. The pauses of a destination that throttles.
//!
//! | state | event | result |
//! | --- | --- | --- |
//! | no pause | `PAUSE_AFTER` refusals without a delivery between | the shortest pause |
//! | paused | a transaction that was already open ends | no change |
//! | pause over | a refusal | a pause twice as long |
//! | pause over | a delivery | no pause |
//!
//! A pause covers only what the refusals had in common. If they all concerned one sender or one
//! recipient, other mail flows. Refusals of that other mail widen the pause.
//!
//! Unlike an operator's pause, this one holds nothing: the mail can still expire. The mail log
//! records each pause, and `queue retry` ends it. Domains that share an MX host are separate
//! destinations, and a new leader has to find out again which of them throttle.

use std::collections::VecDeque;
use std::sync::Arc;

use holdfast_core::queue::retry::Backoff;

use super::job::Parties;
use super::job_list::JobList;

/// Consecutive refusals that start a pause.
const PAUSE_AFTER: u32 = 3;
/// Time after the last refusal or pause at which throttling is forgotten.
const MEMORY_MS: u64 = 3_600_000;
/// Latest refusals whose senders go last after a pause.
const REFUSED_SENDERS_MAX: usize = 16;

/// A transaction that delivered nothing because the host throttles.
#[derive(Clone, Debug)]
pub struct Refusal {
    /// The parties of the refused job.
    pub parties: Parties,
    /// The length of the pauses.
    pub backoff: Backoff,
    /// True if the host may just be down. Such pauses do not lengthen those for throttling.
    pub may_be_outage: bool,
    /// The reason to show for paused mail.
    pub why: Arc<str>,
}

/// The parties that refused jobs have in common. `None` matches all.
#[derive(Clone, Copy, Debug)]
struct Scope {
    sender: Option<u16>,
    recipient: Option<u16>,
}

impl Scope {
    fn of(parties: Parties) -> Scope {
        Scope { sender: Some(parties.sender), recipient: parties.recipient() }
    }

    fn widened(self, other: Scope) -> Scope {
        Scope {
            sender: self.sender.filter(|_| self.sender == other.sender),
            recipient: self.recipient.filter(|_| self.recipient == other.recipient),
        }
    }

    fn covers(self, parties: Parties) -> bool {
        self.sender.is_none_or(|sender| sender == parties.sender)
            && (self.recipient.is_none() || self.recipient == parties.recipient())
    }
}

/// A time in which a destination gets none of the mail that it refused.
#[derive(Clone, Debug)]
pub struct Pause {
    /// The reason of the last refusal.
    pub why: Arc<str>,
    /// The end of the pause.
    pub until_ms: u64,
    scope: Scope,
    /// Number of consecutive pauses, including this one, by [`Refusal::may_be_outage`].
    counts: [u32; 2],
    is_over: bool,
}

impl Pause {
    /// Describes the mail that the pause covers.
    pub fn subject(&self) -> &'static str {
        match (self.scope.sender, self.scope.recipient) {
            (None, None) => "all its mail",
            (Some(_), None) => "mail from this sender",
            (None, Some(_)) => "mail to this recipient",
            (Some(_), Some(_)) => "mail from this sender to this recipient",
        }
    }
}

/// A destination's recent refusals, and the jobs that wait because of them.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// Jobs that the running pause covers; empty at other times.
    pub(super) parked: JobList,
    /// True from the first pause on.
    pub(super) has_paused: bool,
    /// Number and scope of the refusals since the last delivery or pause.
    streak: Option<(u32, Scope)>,
    /// The last pause, until mail that it covered is delivered.
    pause: Option<Pause>,
    refused_senders: VecDeque<u16>,
    forget_at_ms: u64,
}

impl Throttle {
    /// Returns the running pause.
    pub(super) fn running(&self) -> Option<&Pause> {
        self.pause.as_ref().filter(|pause| !pause.is_over)
    }

    /// Returns the running pause if it covers `parties`.
    pub(super) fn pause_of(&self, parties: Parties) -> Option<&Pause> {
        self.running().filter(|pause| pause.scope.covers(parties))
    }

    pub(super) fn is_forgotten(&self, now_ms: u64) -> bool {
        self.running().is_none() && now_ms >= self.forget_at_ms
    }

    /// Counts a refusal. If that starts a pause, parks the covered jobs of `ready` and returns it.
    pub(super) fn refused(
        &mut self,
        refusal: Refusal,
        ready: &mut JobList,
        now_ms: u64,
        random: u32,
    ) -> Option<Pause> {
        let Refusal { parties, backoff, may_be_outage, why } = refusal;
        self.forget_at_ms = self.forget_at_ms.max(now_ms + MEMORY_MS);
        self.refused_senders.push_front(parties.sender);
        self.refused_senders.truncate(REFUSED_SENDERS_MAX);
        let (scope, mut counts) = match self.pause.as_ref().filter(|pause| pause.scope.covers(parties)) {
            Some(pause) if pause.is_over => (pause.scope, pause.counts),
            Some(_) => return None,
            None => (self.extend_streak(Scope::of(parties))?, [0; 2]),
        };
        let count = &mut counts[usize::from(may_be_outage)];
        *count = count.saturating_add(1);
        let until_ms = now_ms + backoff.pause_ms(*count, random);
        self.has_paused = true;
        self.forget_at_ms = until_ms + MEMORY_MS;
        self.parked.append(match scope {
            Scope { sender: None, recipient: None } => std::mem::take(ready),
            _ => ready.take_by_parties(&|parties| scope.covers(parties), scope.recipient.is_none()),
        });
        self.pause = Some(Pause { why, until_ms, scope, counts, is_over: false });
        self.pause.clone()
    }

    /// Returns the scope of the next pause once the streak is long enough.
    fn extend_streak(&mut self, refused: Scope) -> Option<Scope> {
        let (count, scope) =
            self.streak.take().map_or((1, refused), |(count, scope)| (count + 1, scope.widened(refused)));
        if count < PAUSE_AFTER {
            self.streak = Some((count, scope));
            return None;
        }
        Some(self.running().map_or(scope, |pause| pause.scope.widened(scope)))
    }

    pub(super) fn delivered(&mut self, parties: Parties) {
        self.streak = None;
        self.pause.take_if(|pause| pause.is_over && pause.scope.covers(parties));
    }

    /// Ends the pause. Refused senders go last, or their backlog would use up each attempt.
    pub(super) fn resume(&mut self, ready: &mut JobList) {
        if let Some(pause) = &mut self.pause {
            pause.is_over = true;
        }
        let last =
            self.parked.take_by_parties(&|parties| self.refused_senders.contains(&parties.sender), true);
        ready.append(std::mem::take(&mut self.parked));
        ready.append(last);
    }
}
