//! The shape of the queue: the domains with the most waiting mail, by age, with state and reason.
//!
//! The work depends on the number of domains, not of messages. Only the leader knows of outages and
//! retry times; other nodes show such domains as deferred.

use std::sync::Mutex;

use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_core::queue::backlog::{Arrivals, DomainBacklog};
use holdfast_core::queue::message::{Recipient, TlsRequest};
use holdfast_core::smtp::address::Mailbox;

use super::host::next_hop::{next_hop_for, next_hop_of};
use super::leader_actions::wait_reason::{NO_LEASE, ON_HOLD, custody_text};
use super::leadership::{Leadership, down_text};
use crate::schedule::{DestinationId, Parties};

/// Upper bounds of the age classes in seconds. One more class takes all older mail.
pub const AGE_BOUNDS_S: [u64; 7] = [300, 900, 3600, 4 * 3600, 12 * 3600, 86_400, 4 * 86_400];

/// Pending recipients by age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ages {
    /// The counts in the classes of [`AGE_BOUNDS_S`].
    pub counts: [u64; AGE_BOUNDS_S.len() + 1],
    /// The age of the oldest; up to a minute too low.
    pub oldest_s: u64,
}

impl Ages {
    fn of(arrivals: &Arrivals, now_unix_s: u64) -> Ages {
        let mut ages = Ages::default();
        for (age_s, count) in arrivals.ages_s(now_unix_s) {
            ages.counts[AGE_BOUNDS_S.partition_point(|bound| *bound <= age_s)] += u64::from(count);
            ages.oldest_s = ages.oldest_s.max(age_s);
        }
        ages
    }

    /// Returns the number of all recipients.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// The state of a domain's waiting mail. The first that applies counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DomainState {
    /// An operator has paused the domain.
    Paused,
    /// All of the mail is on hold, the route is gone, or the fleet withholds the mail.
    Held,
    /// The destination has asked for less mail.
    Throttled,
    /// The destination cannot be reached.
    Down,
    /// Some of the mail was refused for now.
    Deferred,
    /// The mail is being delivered, or waits for its turn.
    Active,
}

impl DomainState {
    /// Returns the name in listings and metrics.
    pub fn word(self) -> &'static str {
        match self {
            DomainState::Paused => "paused",
            DomainState::Held => "held",
            DomainState::Throttled => "throttled",
            DomainState::Down => "down",
            DomainState::Deferred => "deferred",
            DomainState::Active => "active",
        }
    }
}

/// The mail that waits for one domain.
#[derive(Clone, Debug)]
pub struct DomainShape {
    /// The domain.
    pub domain: String,
    /// Its pending recipients.
    pub ages: Ages,
    /// Those of them that `queue hold` holds.
    pub on_hold: u64,
    /// The state.
    pub state: DomainState,
    /// The reason for any state but [`DomainState::Active`].
    pub reason: Option<String>,
    /// Time until the next attempt, if one is scheduled.
    pub next_try_ms: Option<u64>,
    /// The next hop, unless the mail is held.
    pub destination: Option<DestinationId>,
}

/// The largest domains and the total.
#[derive(Clone, Debug)]
pub struct QueueShape {
    /// All pending recipients.
    pub total: Ages,
    /// The number of domains with waiting mail, listed or not.
    pub domain_count: usize,
    /// The largest domains, largest first.
    pub domains: Vec<DomainShape>,
}

/// The sources of a [`QueueShape`], and the time.
pub(super) struct Survey<'a> {
    pub(super) leadership: Option<&'a Leadership>,
    /// The scheduler's time.
    pub(super) now_ms: u64,
    pub(super) now_unix_s: u64,
}

impl Survey<'_> {
    /// Describes up to `max` domains. Locks the queue once for each, because Raft waits for it.
    pub(super) fn shape(&self, queue: &Mutex<Queue>, max: usize) -> QueueShape {
        let (total, domain_count, names) = {
            let queue = lock(queue);
            let backlog = queue.backlog();
            let names: Vec<String> = backlog.largest(max).into_iter().map(|(name, _)| name.into()).collect();
            (Ages::of(&backlog.arrivals, self.now_unix_s), backlog.domains().count(), names)
        };
        let mut domains: Vec<DomainShape> =
            names.into_iter().filter_map(|name| self.domain(&lock(queue), name)).collect();
        self.add_retries(&mut domains);
        QueueShape { total, domain_count, domains }
    }

    fn domain(&self, queue: &Queue, domain: String) -> Option<DomainShape> {
        let backlog = queue.backlog().of(&domain)?;
        let sample = Sample::of(queue, &domain, backlog);
        let scheduled = self.leadership.zip(sample.destination.as_ref());
        let (throttling, outage, blocked_until_ms) =
            scheduled.map_or((None, None, None), |(leadership, key)| {
                let scheduler = lock(&leadership.scheduler);
                let pause = scheduler.pause_of(key, sample.parties);
                (pause, scheduler.why_down(key), scheduler.blocked_until_ms(key, sample.parties))
            });
        let (state, reason) = if let Some((_, pause)) = queue.pause_covering(&domain) {
            (DomainState::Paused, Some(pause.to_string()))
        } else if backlog.on_hold == backlog.recipients {
            (DomainState::Held, Some(ON_HOLD.into()))
        } else if let Some(why) = sample.lack_of_custody {
            (DomainState::Held, Some(why))
        } else if sample.destination.is_none() {
            (DomainState::Held, Some("its route was removed".into()))
        } else if let Some(pause) = throttling {
            (DomainState::Throttled, Some(pause.why.to_string()))
        } else if let Some(why) = outage {
            (DomainState::Down, Some(down_text(why).to_string()))
        } else if let Some(code) = backlog.usual_code() {
            (DomainState::Deferred, Some(sample.last_reply.unwrap_or_else(|| code.into())))
        } else {
            (DomainState::Active, None)
        };
        let is_held = matches!(state, DomainState::Paused | DomainState::Held);
        Some(DomainShape {
            domain,
            ages: Ages::of(&backlog.arrivals, self.now_unix_s),
            on_hold: backlog.on_hold,
            state,
            reason,
            next_try_ms: blocked_until_ms.filter(|_| !is_held).map(|at_ms| at_ms.saturating_sub(self.now_ms)),
            destination: sample.destination.filter(|_| !is_held),
        })
    }

    /// Gives the deferred domains the time of their destination's first retry.
    fn add_retries(&self, domains: &mut [DomainShape]) {
        let mut deferred: Vec<_> =
            domains.iter_mut().filter(|it| it.state == DomainState::Deferred).collect();
        let Some(leadership) = self.leadership.filter(|_| !deferred.is_empty()) else { return };
        let retries =
            leadership.first_retries(deferred.iter().filter_map(|it| it.destination.clone()).collect());
        for domain in &mut deferred {
            let at_ms = domain.destination.as_ref().and_then(|key| *retries.get(key)?);
            domain.next_try_ms = at_ms.map(|at_ms| at_ms.saturating_sub(self.now_ms));
        }
    }
}

/// One recipient that stands for a domain's mail.
struct Sample {
    destination: Option<DestinationId>,
    parties: Parties,
    last_reply: Option<String>,
    /// The reason why the fleet withholds it.
    lack_of_custody: Option<String>,
}

impl Sample {
    /// Takes the backlog's sample if it still waits, or else an ordinary recipient of the domain.
    fn of(queue: &Queue, domain: &str, backlog: &DomainBacklog) -> Sample {
        let queued = backlog.sample.and_then(|id| queue.message(id)).and_then(|message| {
            let number = message.pending_at(Some(domain)).find(|n| !message.envelope.is_on_hold(*n))?;
            let last_reply = &message.envelope.recipients[number as usize].last_reply;
            Some(Sample {
                destination: next_hop_of(queue, &message, number).map(|next_hop| next_hop.destination),
                parties: Parties::of(&message, &[number]),
                last_reply: Some(last_reply.clone()).filter(|reply| !reply.is_empty()),
                lack_of_custody: custody_text(queue, &message),
            })
        });
        queued.unwrap_or_else(|| {
            let postmaster = Mailbox::parse_international(&format!("postmaster@{domain}")).ok();
            let next_hop =
                postmaster.and_then(|it| next_hop_for(queue, &Recipient::new(it, true), TlsRequest::None));
            Sample {
                destination: next_hop.map(|it| it.destination),
                parties: Parties::default(),
                last_reply: None,
                lack_of_custody: (queue.holds_shared_mail() && queue.holdings().unshared == 0)
                    .then(|| NO_LEASE.into()),
            }
        })
    }
}
