//! Pure. All destinations, served in turn, and the jobs that wait for their time.
//!
//! A destination with a million jobs gets its turn as often as one with a single job, so nobody waits for a dead one. The number of jobs is bounded by
//! the queue, and so many destinations may be dead: nothing that is done for a job or a connection looks at all of them.
//!
//! Strangers decide where notices go, and a domain can name hosts that keep a connection open and say nothing. So a quarter of all connections is for
//! the hosts of routes, no more than another quarter for domains that seem dead, and no more than an eighth for notices.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::deferred::{DeferredJobs, ReadyAt};
use super::destination::{CLASSES, ConcurrencyPolicy, Destination, DestinationClass};
use crate::queue::MessageId;

/// Destinations of which something is kept before those that nothing waits for are looked for.
const KEPT_MIN: usize = 1000;
/// With more messages than this an operator does not mind which of them is next.
const FIRST_MAX: usize = 1000;

/// Names a destination: its hosts or its domain, and how TLS is used.
pub type DestinationId = String;

/// A message with those of its recipients that go to one destination.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Job {
    /// The message.
    pub id: MessageId,
    /// Numbers of the recipients.
    pub recipients: Vec<u16>,
    /// How often it was put off.
    pub attempts: u32,
}

/// Bounds over all destinations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Most connections in all.
    pub connections_max: usize,
    /// Each destination's pace.
    pub pace: ConcurrencyPolicy,
}

/// Who is next.
#[derive(Debug)]
pub struct Scheduler {
    limits: ConnectionLimits,
    destinations: BTreeMap<DestinationId, Destination>,
    /// By class: destinations that are there and have jobs for another connection, in the order of their turns.
    turns: [VecDeque<DestinationId>; CLASSES],
    /// By class: those that are down and have jobs, by the time at which it is looked whether they are back.
    due: [BTreeSet<(u64, DestinationId)>; CLASSES],
    /// The class that a connection was opened to last; and of each class whether that was to look if somebody is back.
    last: usize,
    looked: [bool; CLASSES],
    later: DeferredJobs,
    /// Open connections; those of them to hosts that domains name; and of these those that count as doubtful, and those for notices.
    open: usize,
    named: usize,
    doubtful: usize,
    notices: usize,
    /// With so many destinations of which something is kept, those that nothing waits for are looked for.
    tidy_at: usize,
}

impl Scheduler {
    /// A scheduler without jobs.
    pub fn new(limits: ConnectionLimits) -> Scheduler {
        Scheduler {
            limits,
            destinations: BTreeMap::new(),
            turns: Default::default(),
            due: Default::default(),
            last: 0,
            looked: Default::default(),
            later: DeferredJobs::default(),
            open: 0,
            named: 0,
            doubtful: 0,
            notices: 0,
            tidy_at: KEPT_MIN,
        }
    }

    /// Changes the bounds. Connections beyond them are not closed; none is opened until there are fewer.
    pub fn set_limits(&mut self, limits: ConnectionLimits) {
        self.limits = limits;
    }

    fn destination(&mut self, key: &DestinationId) -> &mut Destination {
        let pace = self.limits.pace;
        self.destinations.entry(key.clone()).or_insert_with(|| Destination::new(key, pace))
    }

    /// Puts a destination where it belongs after something has changed: among those that have a turn, or that are looked for at a time.
    fn place(&mut self, key: &DestinationId) {
        let Some(destination) = self.destinations.get_mut(key) else { return };
        if let Some((class, at)) = destination.due.take() {
            self.due[class as usize].remove(&(at, key.clone()));
        }
        let class = destination.class();
        if let Some(at) = destination.wakes_at_ms() {
            destination.due = Some((class, at));
            self.due[class as usize].insert((at, key.clone()));
        } else if destination.wants_connection() && !destination.is_in_ready_ring {
            destination.is_in_ready_ring = true;
            self.turns[class as usize].push_back(key.clone());
        }
    }

    /// Adds a job that is ready.
    pub fn add(&mut self, key: &DestinationId, job: Job) {
        self.destination(key).ready.push_back(job);
        self.place(key);
    }

    /// Adds what was looked for in the queue: recipients that waited when all jobs were forgotten wait on, if their destination is still the same.
    pub fn add_from_scan(&mut self, key: &DestinationId, job: Job) {
        let mut by_wait: BTreeMap<Option<(u64, u32)>, Vec<u16>> = BTreeMap::new();
        for recipient in job.recipients {
            by_wait.entry(self.later.recalled(key, job.id, recipient)).or_default().push(recipient);
        }
        for (wait, recipients) in by_wait {
            match wait {
                Some((at, attempts)) => self.add_later(key, Job { id: job.id, recipients, attempts }, at),
                None => self.add(key, Job { recipients, ..job }),
            }
        }
    }

    /// Until when a job is to wait that is looked for in the queue again.
    pub fn remember_wait(&mut self, key: &DestinationId, job: &Job, at_ms: u64) {
        self.later.remember(key, job, at_ms);
    }

    /// A recipient waits for nothing any more.
    pub fn forget_wait(&mut self, id: MessageId, recipient: u16) {
        self.later.recalled(&DestinationId::new(), id, recipient);
    }

    /// All jobs were looked for that had been forgotten.
    pub fn scan_finished(&mut self) {
        self.later.forget_all();
    }

    /// Adds a job that is ready at a later time.
    pub fn add_later(&mut self, key: &DestinationId, job: Job, at_ms: u64) {
        self.later.add(key, job, at_ms);
    }

    /// Makes jobs ready whose time has come; whether there were any.
    pub fn advance(&mut self, now_ms: u64) -> bool {
        let mut any = false;
        while let Some((key, job)) = self.later.next_ready(now_ms) {
            self.add(&key, job);
            any = true;
        }
        any
    }

    /// Forgets all jobs, but how long they were to wait; connections and the state of destinations stay. Jobs are not brought before
    /// [`Scheduler::index_cleared_waits`] is through.
    pub fn clear_jobs(&mut self) {
        self.later.clear();
        (self.turns, self.due) = Default::default();
        for destination in self.destinations.values_mut() {
            destination.ready.clear();
            (destination.is_in_ready_ring, destination.due) = (false, None);
        }
    }

    /// Notes until when some of the forgotten jobs were to wait; whether there are more.
    pub fn index_cleared_waits(&mut self) -> bool {
        self.later.recall()
    }

    /// A connection begins or ends to wait for a job.
    pub fn idle(&mut self, key: &DestinationId, waits: bool) {
        let destination = self.destination(key);
        destination.idle = if waits { destination.idle + 1 } else { destination.idle.saturating_sub(1) };
        self.place(key);
    }

    /// Whether there may be another connection to a destination of this class.
    fn has_room(&self, class: DestinationClass) -> bool {
        let max = self.limits.connections_max;
        match class {
            DestinationClass::Route => self.open < max,
            DestinationClass::Domain => self.open < max && self.named < max - max / 4,
            DestinationClass::Unresponsive => {
                self.has_room(DestinationClass::Domain) && self.doubtful < (max / 4).max(1)
            }
            DestinationClass::Notices => {
                self.has_room(DestinationClass::Domain) && self.notices < (max / 8).max(1)
            }
        }
    }

    /// The next destination to open a connection to, which counts as open from here on, and as idle until [`Scheduler::idle`] says otherwise: it
    /// will take a job.
    pub fn open_next(&mut self, now_ms: u64) -> Option<DestinationId> {
        let (last, all) = (
            self.last,
            [
                DestinationClass::Route,
                DestinationClass::Domain,
                DestinationClass::Unresponsive,
                DestinationClass::Notices,
            ],
        );
        for class in (1..=CLASSES).map(|n| all[(last + n) % CLASSES]) {
            if !self.has_room(class) {
                continue;
            }
            // By turns: the dead are many and always due, and who is there is not to wait for them.
            let looked = self.looked[class as usize];
            for looks in [!looked, looked] {
                let next = if looks { self.next_due(class, now_ms) } else { self.next_there(class) };
                if let Some(key) = next {
                    (self.last, self.looked[class as usize]) = (class as usize, looks);
                    return Some(self.open(key));
                }
            }
        }
        None
    }

    /// The next one of a class that is down and to be looked for.
    fn next_due(&self, class: DestinationClass, now_ms: u64) -> Option<DestinationId> {
        let (at, key) = self.due[class as usize].first()?;
        (*at <= now_ms).then(|| key.clone())
    }

    /// The next one of a class that is there and has jobs for another connection.
    fn next_there(&mut self, class: DestinationClass) -> Option<DestinationId> {
        while let Some(key) = self.turns[class as usize].pop_front() {
            let Some(destination) = self.destinations.get_mut(&key) else { continue };
            destination.is_in_ready_ring = false;
            if destination.wants_connection() {
                return Some(key);
            }
        }
        None
    }

    fn open(&mut self, key: DestinationId) -> DestinationId {
        let destination = self.destination(&key);
        destination.open += 1;
        destination.idle += 1;
        destination.is_probed |= destination.is_down();
        let class = destination.class();
        destination.doubtful += usize::from(class == DestinationClass::Unresponsive);
        self.open += 1;
        self.named += usize::from(class != DestinationClass::Route);
        self.doubtful += usize::from(class == DestinationClass::Unresponsive);
        self.notices += usize::from(class == DestinationClass::Notices);
        self.place(&key);
        key
    }

    /// The next job for an open connection.
    pub fn take(&mut self, key: &DestinationId) -> Option<Job> {
        let destination = self.destinations.get_mut(key)?;
        let job = destination.ready.pop_front();
        if destination.ready.is_empty() {
            self.place(key);
        }
        job
    }

    /// A job that was taken and not tried: it is next again.
    pub fn return_job(&mut self, key: &DestinationId, job: Job) {
        self.destination(key).ready.push_front(job);
        self.place(key);
    }

    /// The destination took or refused a message.
    pub fn reached(&mut self, key: &DestinationId) {
        let pace = self.limits.pace;
        let destination = self.destination(key);
        destination.reached(pace);
        if destination.class() != DestinationClass::Unresponsive {
            let doubtful = std::mem::take(&mut destination.doubtful);
            self.doubtful -= doubtful;
        }
        self.place(key);
    }

    /// The destination could not be reached, or broke off, for this reason. False if that is no news.
    pub fn not_reached(&mut self, key: &DestinationId, why: &str, now_ms: u64, random: u32) -> bool {
        let pace = self.limits.pace;
        let is_news = self.destination(key).not_reached(why, now_ms, random, pace);
        self.place(key);
        is_news
    }

    /// The destination has taken a message's sender. If it was down it is there now, unless it broke off behind that before. Whether it was.
    pub fn sender_accepted(&mut self, key: &DestinationId, now_ms: u64, random: u32) -> bool {
        let pace = self.limits.pace;
        let Some(destination) = self.destinations.get_mut(key).filter(|d| d.is_down()) else { return false };
        if destination.breaks_off {
            destination.look_again(now_ms, random, pace);
            self.place(key);
        } else {
            self.reached(key);
        }
        true
    }

    /// An earlier leader could not reach the destination, so often. Unless something is known of it here, it is looked for, and keeps nobody waiting who is there.
    pub fn doubt(&mut self, key: &DestinationId, why: &str, times: u32, now_ms: u64) {
        if !self.destinations.contains_key(key) {
            self.destination(key).assume_unreachable(why, times, now_ms);
        }
    }

    /// The destination took a message's sender and broke off then, or had no room for it, for this reason: one more failure than so many at the most.
    pub fn broke_off(&mut self, key: &DestinationId, why: &str, most: u32, now_ms: u64, random: u32) {
        let pace = self.limits.pace;
        self.destination(key).failed_mid_transaction(why, most, now_ms, random, pace);
        self.place(key);
    }

    /// The destination hung up before it took this sender: one more failure than so many at the most, unless it does so to others too.
    pub fn hung_up(
        &mut self,
        key: &DestinationId,
        sender: &str,
        most: u32,
        why: &str,
        now_ms: u64,
        random: u32,
    ) {
        let pace = self.limits.pace;
        self.destination(key).closed_before_sender(sender, most, why, now_ms, random, pace);
        self.place(key);
    }

    /// Some destinations for notices that are down and have jobs, and why; those first that would be looked for next.
    pub fn notices_down(&self, max: usize) -> Vec<(DestinationId, Arc<str>)> {
        let down = self.due[DestinationClass::Notices as usize].iter().take(max);
        down.filter_map(|(_, key)| Some((key.clone(), self.why_down(key)?))).collect()
    }

    /// Why a destination is down, if it is: for operators, and for senders whose mail was never tried.
    pub fn why_down(&self, key: &DestinationId) -> Option<Arc<str>> {
        self.destinations.get(key)?.why.clone()
    }

    /// Forgets destinations that nothing waits for, here and in what else is kept `about` them. It is done whenever they have doubled, so that
    /// it costs little and what is kept stays within twice what is needed.
    pub fn drop_idle_destinations<T>(&mut self, now_ms: u64, about: &mut BTreeMap<DestinationId, T>) {
        if about.len().max(self.destinations.len()) < self.tidy_at {
            return;
        }
        let waited_for = self.later.keys();
        self.destinations.retain(|key, destination| {
            !destination.is_idle(now_ms) || destination.is_down() && waited_for.contains(key)
        });
        about.retain(|key, _| self.destinations.contains_key(key) || waited_for.contains(key));
        self.tidy_at = KEPT_MIN.max(2 * about.len().max(self.destinations.len()));
    }

    /// A connection was closed.
    pub fn closed(&mut self, key: &DestinationId, now_ms: u64) {
        let Some(destination) = self.destinations.get_mut(key) else { return };
        destination.open = destination.open.saturating_sub(1);
        destination.is_probed = false;
        if destination.open == 0 {
            destination.all_closed();
        }
        // Which of them it was does not matter.
        let was_doubtful = destination.doubtful > 0;
        destination.doubtful -= usize::from(was_doubtful);
        self.doubtful -= usize::from(was_doubtful);
        self.open = self.open.saturating_sub(1);
        self.named = self.named.saturating_sub(usize::from(destination.class() != DestinationClass::Route));
        self.notices =
            self.notices.saturating_sub(usize::from(destination.class() == DestinationClass::Notices));
        match destination.is_idle(now_ms) {
            true => drop(self.destinations.remove(key)),
            false => self.place(key),
        }
    }

    /// An operator's wish: these messages wait no more. Looks at some jobs that wait, behind the last that was `seen`, and says which is the last now;
    /// `None` once all were. Others wait as they did.
    pub fn retry_now(&mut self, ids: &BTreeSet<MessageId>, seen: Option<ReadyAt>) -> Option<ReadyAt> {
        let next: Vec<_> = self.later.some(seen).map(|(at, job)| (at, ids.contains(&job.id))).collect();
        for (at, _) in next.iter().filter(|(_, is_wanted)| *is_wanted) {
            if let Some((key, job)) = self.later.take(*at) {
                self.add(&key, job);
            }
        }
        next.last().map(|(at, _)| *at)
    }

    /// An operator's wish: of what is ready these messages are next, and their destinations are looked for at once if they were down.
    pub fn prioritize(&mut self, ids: &BTreeSet<MessageId>, now_ms: u64) {
        let wanted = |job: &Job| ids.contains(&job.id);
        while self.index_cleared_waits() {}
        self.later.forget(ids);
        let mut sooner = Vec::new();
        for (key, destination) in &mut self.destinations {
            if !destination.ready.iter().any(wanted) {
                continue;
            }
            destination.probe_now(now_ms);
            sooner.push(key.clone());
            if ids.len() <= FIRST_MAX {
                let (first, rest): (Vec<Job>, Vec<Job>) = destination.ready.drain(..).partition(wanted);
                destination.ready.extend(first.into_iter().chain(rest));
            }
        }
        sooner.iter().for_each(|key| self.place(key));
    }

    /// When something becomes ready by time alone, after all that could be done at `now_ms`.
    pub fn wakes_at_ms(&self, now_ms: u64) -> Option<u64> {
        // Where one is due and there is no room, a connection that closes makes some.
        let due = self.due.iter().filter_map(|due| due.first().map(|(at, _)| *at)).filter(|at| *at > now_ms);
        self.later.first_at_ms().into_iter().chain(due).min()
    }

    /// When jobs that wait are ready again, for the operator: some of them, behind the last that was `seen`, and which is the last now.
    pub fn waits_until_ms(&self, seen: Option<ReadyAt>) -> (Vec<(MessageId, u64)>, Option<ReadyAt>) {
        let next = self.later.some(seen).map(|(at, job)| (job.id, at.0)).collect();
        (next, self.later.some(seen).last().map(|(at, _)| at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::message::ClusterTime;
    use crate::queue::retry::Backoff;

    fn scheduler() -> Scheduler {
        let probe = Backoff { min_ms: 1000, max_ms: 8000 };
        let pace = ConcurrencyPolicy { connections_initial: 2, connections_max: 4, probe };
        Scheduler::new(ConnectionLimits { connections_max: 10, pace })
    }

    fn job(n: u16) -> Job {
        Job { id: MessageId::new(ClusterTime(1), 1, 1, n), recipients: vec![0], attempts: 0 }
    }

    #[test]
    fn a_dead_destination_is_one_probe_per_interval_and_delays_nobody() {
        let mut s = scheduler();
        let (dead, alive) = ("dead".to_string(), "alive".to_string());
        for n in 0..1000 {
            s.add(&dead, job(n));
        }
        let mut probes = 0;
        for now in (0..60_000).step_by(100) {
            while let Some(key) = s.open_next(now) {
                assert_eq!(key, dead);
                probes += 1;
                let job = s.take(&key).unwrap();
                s.return_job(&key, job);
                s.not_reached(&key, "", now, 0);
                s.closed(&key, now);
            }
        }
        assert!((8..16).contains(&probes), "{probes} probes in a minute");
        s.add(&alive, job(2000));
        assert_eq!(s.open_next(60_000), Some(alive));
    }

    /// The connections that were opened together fail together: that is one failure, and the next probe is as near as after one.
    #[test]
    fn connections_that_fail_together_fail_once() {
        let mut s = scheduler();
        let key = "dead".to_string();
        (0..10).for_each(|n| s.add(&key, job(n)));
        let opened = std::iter::from_fn(|| s.open_next(0)).count();
        assert_eq!(opened, 2);
        assert!(s.not_reached(&key, "", 5, 0));
        assert!(!s.not_reached(&key, "", 6, 0), "known");
        (0..opened).for_each(|_| s.closed(&key, 6));
        assert_eq!(s.open_next(1100), Some(key.clone()), "the shortest pause");
        assert!(s.not_reached(&key, "", 1200, 0), "the probe's failure is news");
    }

    /// A host that takes three connections has a fourth now and then, not with every message.
    #[test]
    fn who_wants_fewer_connections_gets_them() {
        let mut s = scheduler();
        let (key, mut refused) = ("small".to_string(), 0);
        (0..20_000).for_each(|n| s.add(&key, job(n)));
        let mut open = 0;
        for now in 0..10_000 {
            while s.open_next(now).is_some() {
                s.idle(&key, false);
                if open == 3 {
                    refused += 1;
                    assert!(!s.not_reached(&key, "421", now, 0), "it is there");
                    s.closed(&key, now);
                } else {
                    open += 1;
                }
            }
            assert!(s.take(&key).is_some());
            s.reached(&key);
        }
        assert!(open == 3 && (1..8).contains(&refused), "{open} open, {refused} refused");
    }

    /// Of a new leader's destinations those that the last one could not reach are looked for beside the others.
    #[test]
    fn who_was_away_keeps_nobody_waiting_under_a_new_leader() {
        let mut s = scheduler();
        for n in 0..100 {
            let key = format!("away{n}");
            s.doubt(&key, "4.4.1 timed out", 9, 5);
            s.add(&key, job(n));
        }
        s.add(&"there".into(), job(200));
        let first: Vec<DestinationId> = (0..2).filter_map(|_| s.open_next(5)).collect();
        assert!(first.contains(&"there".to_string()), "{first:?}");
        assert_eq!(s.why_down(&"away7".into()).as_deref(), Some("4.4.1 timed out"));
    }

    #[test]
    fn a_destination_that_is_back_opens_with_rising_concurrency() {
        let mut s = scheduler();
        let key = "d".to_string();
        for n in 0..100 {
            s.add(&key, job(n));
        }
        assert_eq!(s.open_next(0), Some(key.clone()));
        s.not_reached(&key, "", 0, 0);
        s.closed(&key, 0);
        assert_eq!((s.open_next(999), s.wakes_at_ms(999)), (None, Some(1000)));
        assert!(s.open_next(1000).is_some());
        assert_eq!(s.open_next(1000), None, "one probe");
        s.reached(&key);
        assert!(s.open_next(1001).is_some());
        assert_eq!(s.open_next(1001), None);
        s.reached(&key);
        s.reached(&key);
        assert_eq!((0..9).filter(|_| s.open_next(1002).is_some()).count(), 2, "up to its limit");
    }

    /// P8: whoever has mail sent to domains whose hosts keep connections and say nothing must not keep it from customers, nor from all other domains
    /// for good; and notices, which go where strangers say, keep nobody from anything.
    #[test]
    fn p8_domains_that_never_answer_leave_connections_to_others() {
        let mut s = scheduler();
        let open =
            |s: &mut Scheduler, now| std::iter::from_fn(|| s.open_next(now)).collect::<Vec<DestinationId>>();
        let notices = |n: u64| format!("mx:d{n}.example/opportunistic/notices");
        (0..100).for_each(|n| s.add(&notices(n), job(1)));
        assert_eq!(open(&mut s, 0).len(), 1, "an eighth of ten");
        let name = |n: u64| format!("mx:d{n}.example/opportunistic");
        (0..100).for_each(|n| s.add(&name(n), job(1)));
        assert_eq!(open(&mut s, 0).len(), 7, "three quarters with those");
        s.add(&"mx:25/opportunistic".into(), job(2));
        assert_eq!(open(&mut s, 0), ["mx:25/opportunistic"], "a host of a route that is called mx");
    }

    /// P8: of domains that are down again and again one after the other is looked for; living ones do not wait behind them.
    #[test]
    fn p8_dead_domains_leave_connections_to_living_ones() {
        let (mut s, mut now) = (scheduler(), 0);
        (0..100).for_each(|n| s.add(&format!("mx:d{n}.example/opportunistic"), job(1)));
        for _ in 0..100 {
            while let Some(key) = s.open_next(now) {
                s.not_reached(&key, "4.4.1 refused", now, 0);
                s.closed(&key, now);
            }
            now += 1000;
        }
        now += 100_000;
        assert_eq!(std::iter::from_fn(|| s.open_next(now)).count(), 2, "a quarter of ten");
        assert_eq!(s.wakes_at_ms(now), None, "the others wait for one of these");
        let good = "mx:good.example/opportunistic".to_string();
        s.add(&good, job(3));
        assert_eq!(s.open_next(now), Some(good));
    }

    /// Nor does a notice to a living host wait for the dead, though there are always some that are due.
    #[test]
    fn p10_a_notice_has_its_turn_beside_the_dead() {
        let (mut s, mut now) = (scheduler(), 0);
        (0..1000).for_each(|n| s.add(&format!("mx:d{n}.example/opportunistic/notices"), job(1)));
        let mut open: VecDeque<DestinationId> = std::iter::from_fn(|| s.open_next(now)).collect();
        let good = "mx:good.example/opportunistic/notices".to_string();
        for n in 0..5000 {
            let key = open.pop_front().expect("there is always one that is due");
            s.not_reached(&key, "4.4.1 timed out", now, 0);
            s.closed(&key, now);
            now += 100;
            open.extend(std::iter::from_fn(|| s.open_next(now)));
            if n == 3000 {
                s.add(&good, job(2));
            }
            if open.contains(&good) {
                assert!(n < 3010, "after {}", n - 3000);
                return;
            }
        }
        panic!("it has none");
    }

    /// One job is one connection, also while that is being opened.
    #[test]
    fn a_connection_that_is_being_opened_takes_a_job() {
        let mut s = scheduler();
        let key = "d".to_string();
        s.add(&key, job(1));
        assert_eq!((s.open_next(0), s.open_next(0)), (Some(key.clone()), None));
        s.add(&key, job(2));
        assert_eq!((s.open_next(0), s.open_next(0)), (Some(key.clone()), None));
        s.idle(&key, false);
        assert_eq!((s.take(&key), s.open_next(0)), (Some(job(1)), None));
        s.add(&key, job(3));
        assert_eq!(s.open_next(0), None, "its limit");
    }

    /// P8: messages at which a destination hangs up hold up its other mail for the shortest pause each.
    #[test]
    fn p8_a_hangup_within_a_message_is_no_reason_for_long_pauses() {
        let mut s = scheduler();
        let key = "d".to_string();
        (0..20).for_each(|n| s.add(&key, job(n)));
        let mut now = 0;
        for _ in 0..10 {
            assert_eq!(s.open_next(now), Some(key.clone()));
            s.idle(&key, false);
            s.take(&key);
            s.broke_off(&key, "4.4.2 lost connection", 0, now, 0);
            s.closed(&key, now);
            now = s.wakes_at_ms(now).unwrap();
        }
        assert_eq!(now, 10_000);
    }

    /// P8: nor does a host that takes each message's sender and breaks off then get all its mail at once, by connections that were being opened meanwhile.
    #[test]
    fn p8_a_host_that_breaks_off_is_tried_once_in_a_while() {
        let mut s = scheduler();
        let key = "d".to_string();
        (0..1000).for_each(|n| s.add(&key, job(n)));
        let (mut tried, mut open) = (0, 0);
        for now in (0..60_000).step_by(10) {
            open += std::iter::from_fn(|| s.open_next(now)).count();
            if open > 0 {
                s.idle(&key, false);
                s.take(&key).unwrap();
                s.sender_accepted(&key, now, 0);
                open += std::iter::from_fn(|| s.open_next(now)).count();
                s.broke_off(&key, "4.4.2 lost connection", 0, now, 0);
                s.closed(&key, now);
                (tried, open) = (tried + 1, open - 1);
            }
        }
        assert!((40..90).contains(&tried), "{tried} tried in a minute");
        // The next message may be a very long one.
        let now = s.wakes_at_ms(60_000).unwrap();
        assert!(s.open_next(now).is_some() && s.sender_accepted(&key, now, 0) && s.open_next(now).is_none());
        assert!(s.open_next(now + 1000).is_some(), "others do not wait for its end");
        assert!(
            s.sender_accepted(&key, now + 1000, 0) && s.open_next(now + 5000).is_none(),
            "two at the most"
        );
        s.reached(&key);
        assert!(!s.destinations[&key].is_down(), "it has ended a transaction");
    }

    /// A route that changes has all jobs looked for anew. Mail for others is not tried before its time for that.
    #[test]
    fn what_waits_goes_on_waiting_unless_its_destination_changes() {
        let (mut s, [here, there]) = (scheduler(), ["here", "there"].map(String::from));
        for n in 1..=3 {
            s.add_later(&here, Job { attempts: 5, ..job(n) }, 1000);
        }
        // It is put together with recipients that wait for nothing, or for something else.
        let of_five = |recipients: &[u16]| Job { recipients: recipients.to_vec(), ..job(5) };
        s.add_later(&here, of_five(&[4, 1]), 2000);
        s.add_later(&here, of_five(&[2]), 3000);
        s.clear_jobs();
        assert!(!s.index_cleared_waits());
        s.forget_wait(job(5).id, 2);
        s.prioritize(&[job(3).id].into(), 0);
        s.add_from_scan(&here, job(1));
        s.add_from_scan(&there, job(2));
        s.add_from_scan(&here, job(3));
        s.add_from_scan(&here, of_five(&[0, 1, 2, 3, 4]));
        s.scan_finished();
        s.add_from_scan(&here, job(4));
        let mut taken = |key| std::iter::from_fn(|| s.take(key)).collect::<Vec<Job>>();
        assert_eq!([taken(&here), taken(&there)], [vec![job(3), of_five(&[0, 2, 3]), job(4)], vec![job(2)]]);
        assert!(!s.advance(999) && s.advance(1000));
        assert_eq!(s.take(&here), Some(Job { attempts: 5, ..job(1) }));
        assert!(s.advance(2000));
        assert_eq!(s.take(&here), Some(of_five(&[1, 4])));
    }

    #[test]
    fn why_a_destination_is_down_is_known_until_it_is_back() {
        let mut s = scheduler();
        let key = "d".to_string();
        s.add(&key, job(1));
        s.open_next(0);
        s.not_reached(&key, "4.4.1 refused", 0, 0);
        assert_eq!(s.why_down(&key).as_deref(), Some("4.4.1 refused"));
        s.reached(&key);
        assert_eq!(s.why_down(&key), None);
    }

    /// Whoever makes mail go to ever new names must not fill the memory with them.
    #[test]
    fn p8_destinations_that_nothing_waits_for_are_forgotten() {
        let (mut s, mut about) = (scheduler(), BTreeMap::new());
        for n in 0..50_000 {
            let (key, now) = (format!("d{n}"), n * 1000);
            about.insert(key.clone(), ());
            s.add(&key, job(1));
            if n == 8 {
                s.add_later(&key, job(2), u64::MAX);
            }
            while let Some(opened) = s.open_next(now) {
                let job = s.take(&opened).unwrap();
                if opened == "d7" {
                    s.return_job(&opened, job);
                }
                s.not_reached(&opened, "5.1.2 it does not exist", now, 0);
                s.closed(&opened, now);
            }
            s.drop_idle_destinations(now, &mut about);
            assert!(about.len().max(s.destinations.len()) <= KEPT_MIN);
        }
        assert!(about.contains_key("d7") && about.contains_key("d8") && s.destinations.contains_key("d7"));
    }

    #[test]
    fn destinations_are_served_in_turn() {
        let mut s = scheduler();
        for n in 0..100 {
            s.add(&"big".into(), job(n));
        }
        s.add(&"small".into(), job(200));
        let first: Vec<DestinationId> = (0..2).filter_map(|_| s.open_next(0)).collect();
        assert_eq!(first, ["big", "small"]);
    }

    #[test]
    fn what_an_operator_wants_tried_is_next_and_the_rest_waits() {
        let mut s = scheduler();
        let (down, slow) = ("down".to_string(), "slow".to_string());
        s.add(&down, job(1));
        s.add(&down, job(2));
        assert!(s.open_next(0).is_some());
        s.not_reached(&down, "", 0, 0);
        s.closed(&down, 0);
        s.add_later(&slow, job(3), 5000);
        s.add_later(&slow, job(4), 6000);
        let retry = |s: &mut Scheduler, ids: BTreeSet<MessageId>| {
            let seen = s.retry_now(&ids, None);
            assert!(seen.is_none_or(|seen| s.retry_now(&ids, Some(seen)).is_none()));
            s.prioritize(&ids, 10);
        };
        retry(&mut s, [job(9).id].into());
        assert_eq!(s.open_next(10), None, "nobody asked for these");
        retry(&mut s, [job(2).id, job(4).id].into());
        let opened: BTreeSet<DestinationId> = std::iter::from_fn(|| s.open_next(10)).collect();
        assert_eq!(opened, [down.clone(), slow.clone()].into());
        assert_eq!((s.take(&down), s.take(&down)), (Some(job(2)), Some(job(1))));
        assert_eq!((s.take(&slow), s.take(&slow)), (Some(job(4)), None), "3 waits for its time");
    }

    #[test]
    fn a_job_that_waits_comes_back_at_its_time() {
        let mut s = scheduler();
        s.add_later(&"d".into(), job(1), 500);
        s.advance(499);
        assert_eq!(s.open_next(499), None);
        s.advance(500);
        assert_eq!(s.open_next(500), Some("d".into()));
        assert_eq!(s.take(&"d".into()), Some(job(1)));
    }
}
