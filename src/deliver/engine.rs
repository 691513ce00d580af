//! Delivery by the leader: from the moment it has applied its own term's first entry until it leads no more.
//!
//! A message of the leader's own term is scheduled once it is placed, since until then its client may still be told 451; a
//! message of an earlier term always. All state here is made anew from the queue with each term; a crash loses none of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_cluster::{Bytes, Cluster, Fence, LogIndex, Term};
use tokio::sync::{Notify, watch};
use tracing::Instrument;

use super::client::connection::Dialer;
use super::host::next_hop::{HostSource, Lifetimes, NextHop};
use super::host::resolve::HostResolver;
use super::in_flight::InFlight;
use super::job_signal::JobSignal;
use super::results::backscatter::Backscatter;
use super::results::delay_notices::DelayNotices;
use super::results::settle::Settler;
use crate::clock;
use crate::config::EightBit;
use crate::maillog::MailLog;
use crate::queue::command::Command;
use crate::queue::dsn::Action;
use crate::queue::message::ClusterTime;
use crate::queue::retry::Backoff;
use crate::queue::{MessageId, Queue};
use crate::receive::intake::Intake;
use crate::reloadable::Reloadable;
use crate::schedule::{ConnectionLimits, DestinationId, Scheduler};
use crate::sync::lock;

/// Cluster time goes on at least this often while there is a leader.
const TICK: Duration = Duration::from_secs(1);
/// Pages of the queue that one tick looks at for expiry.
const EXPIRY_PAGES: usize = 10;

/// What delivery needs.
pub struct DeliveryEngine {
    pub(crate) cluster: Cluster,
    pub(crate) queue: Arc<Mutex<Queue>>,
    pub(crate) log: Arc<MailLog>,
    pub(crate) intake: Arc<Intake>,
    pub(crate) setup: Reloadable<DeliveryConfig>,
    pub(crate) settler: Settler,
    pub(crate) sessions: AtomicU64,
    /// Transactions, and what is past its dot.
    pub(crate) in_flight: Arc<InFlight>,
    /// Recipients whose job is in the hands of a connection. Locked last, after queue, scheduler and targets.
    pub(crate) claimed: Mutex<BTreeSet<(MessageId, u16)>>,
    /// Messages that an operator wants tried now.
    pub(crate) retry: watch::Sender<BTreeSet<MessageId>>,
    /// As leader: its jobs and destinations.
    reign: Mutex<Option<Arc<Leadership>>>,
    /// As leader: messages of which more than a little came back, with the first recipient of the notice that had it, one of each kind.
    pub(crate) full_returns: Mutex<BTreeMap<MessageId, BTreeMap<Action, u16>>>,
    /// As leader: messages with a recipient that is held, and whether they count as deferred otherwise.
    pub(crate) held: Mutex<BTreeMap<MessageId, bool>>,
    /// As leader: messages whose senders want to hear of a delay.
    pub(crate) delay_notices: Mutex<DelayNotices>,
    /// As leader: notices that strangers can have made.
    pub(crate) notices: Mutex<Backscatter>,
    pub(crate) began: Instant,
}

/// What delivery works with, and may be replaced while it works.
pub struct DeliveryConfig {
    /// Makes connections.
    pub dialer: Dialer,
    /// Finds hosts.
    pub resolve: HostResolver,
    /// How to deliver.
    pub settings: Settings,
}

/// How to deliver.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Our name, in notices.
    pub hostname: String,
    /// Whom domains may ask about reports.
    pub postmaster: String,
    /// Whether domains that want it are told what came of TLS with their hosts.
    pub tls_reports: bool,
    /// An older connection is closed, however much there is to send.
    pub connection_age_max: Duration,
    /// What becomes of 8-bit content at a host that does not offer to take it.
    pub eight_bit: EightBit,
    /// How long mail waits, unless its route says otherwise.
    pub lifetimes: Lifetimes,
    /// With so many messages in the queue no new mail is taken.
    pub messages_max: usize,
    /// So many notices wait that strangers can have made.
    pub notices_max: usize,
    /// Who wants to hear of a delay hears of it after this time.
    pub delay_notice_ms: u64,
    /// Pauses of a message that was put off.
    pub retry: Backoff,
    /// Connections.
    pub limits: ConnectionLimits,
}

/// One term of this node's.
pub(crate) struct Leadership {
    pub(crate) term: Term,
    pub(crate) scheduler: Mutex<Scheduler>,
    pub(crate) targets: Mutex<BTreeMap<DestinationId, NextHop>>,
    /// Something changed for the leader loop.
    pub(crate) wake: Notify,
    /// There is a job for connections that wait for one.
    pub(crate) bells: JobSignal,
    pub(crate) ended: watch::Sender<bool>,
    /// When routes first changed since the queue was last looked at whole, in cluster time: what waits under one of these is tried at once.
    pub(crate) routes_changed_at: AtomicU64,
    /// Whether the queue was not looked at whole yet.
    pub(crate) is_new: AtomicBool,
}

impl DeliveryEngine {
    /// Delivery for a node; must be made within the runtime on which it shall run.
    pub fn new(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        log: Arc<MailLog>,
        intake: Arc<Intake>,
        setup: DeliveryConfig,
    ) -> DeliveryEngine {
        DeliveryEngine {
            settler: Settler::new(cluster.clone(), queue.clone()),
            cluster,
            queue,
            log,
            intake,
            setup: Reloadable::new(setup),
            sessions: AtomicU64::new(1),
            in_flight: Arc::default(),
            claimed: Mutex::default(),
            retry: watch::Sender::default(),
            reign: Mutex::default(),
            full_returns: Mutex::default(),
            held: Mutex::default(),
            delay_notices: Mutex::default(),
            notices: Mutex::default(),
            began: clock::now(),
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        clock::now().duration_since(self.began).as_millis() as u64
    }

    /// What it works with.
    pub fn setup(&self) -> Arc<DeliveryConfig> {
        self.setup.get()
    }

    /// Replaces what it works with; what is open goes on with what it has.
    pub fn set_up(&self, setup: DeliveryConfig) {
        self.setup.set(setup);
    }

    /// Tries these messages now, if this node leads.
    pub fn retry_now(&self, ids: Vec<MessageId>) {
        self.retry.send_modify(|wanted| wanted.extend(ids));
    }

    /// For how many milliseconds messages still wait, for the operator.
    pub fn waits(&self) -> BTreeMap<MessageId, u64> {
        let (now, reign) = (self.now_ms(), lock(&self.reign).clone());
        let (mut waits, mut seen) = (BTreeMap::new(), None);
        let Some(reign) = reign else { return waits };
        loop {
            let (some, last) = lock(&reign.scheduler).waits_until_ms(seen);
            if last.is_none() {
                return waits;
            }
            seen = last;
            waits.extend(some.into_iter().map(|(id, at)| (id, at.saturating_sub(now))));
        }
    }

    /// Why a destination is down, if this node leads and knows.
    pub(crate) fn why_down(&self, key: &DestinationId) -> Option<String> {
        let reign = lock(&self.reign).clone()?;
        let why = lock(&reign.scheduler).why_down(key)?;
        Some(why.to_string())
    }

    /// Routes whose hosts cannot be reached, by these, and why. None unless this node leads.
    pub fn routes_down(&self) -> BTreeMap<String, Arc<str>> {
        let Some(reign) = lock(&self.reign).clone().filter(|_| self.cluster.leading().is_some()) else {
            return BTreeMap::new();
        };
        let (scheduler, targets) = (lock(&reign.scheduler), lock(&reign.targets));
        let down = targets.iter().filter_map(|(key, target)| match &target.way {
            HostSource::Hosts(hosts) => {
                let hosts: Vec<String> = hosts.iter().map(|(name, port)| format!("{name}:{port}")).collect();
                Some((hosts.join(","), scheduler.why_down(key)?))
            }
            HostSource::Mx(_) => None,
        });
        down.collect()
    }

    /// How many messages have a recipient that is held, and how many of these were tried before; `None` unless this node leads.
    pub fn held(&self) -> Option<(usize, usize)> {
        self.cluster.leading()?;
        let held = lock(&self.held);
        Some((held.len(), held.values().filter(|tried| **tried).count()))
    }

    /// Leads whenever this node is the leader, for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        loop {
            // Not before it knows all that was settled.
            let Some(permit) = self.cluster.permit() else {
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            };
            self.lead(permit.term()).await;
            lock(&self.queue).end_journal();
            *lock(&self.reign) = None;
            lock(&self.full_returns).clear();
            lock(&self.held).clear();
            lock(&self.delay_notices).clear();
            *lock(&self.notices) = Default::default();
        }
    }

    async fn tick(&self, term: Term, now: ClusterTime) {
        let command = Command::Tick { now }.encode();
        let deadline = clock::after(Duration::from_secs(5));
        let fence = Fence::Term(term);
        // If it fails, there is another one in a moment.
        drop(self.cluster.propose(command.into(), Bytes::new(), fence, false, deadline).await);
    }

    async fn lead(self: &Arc<Self>, term: Term) {
        tracing::info!(term = term.0, "delivering");
        let (over, _) = watch::channel(false);
        let reign = Arc::new(Leadership {
            term,
            scheduler: Mutex::new(Scheduler::new(self.setup.get().settings.limits)),
            targets: Mutex::default(),
            wake: Notify::new(),
            bells: JobSignal::default(),
            ended: over,
            routes_changed_at: AtomicU64::new(u64::MAX),
            is_new: AtomicBool::new(true),
        });
        *lock(&self.reign) = Some(reign.clone());
        let (tick_base, began) = (lock(&self.queue).now(), clock::now());
        let mut unplaced: BTreeMap<LogIndex, MessageId> = BTreeMap::new();
        lock(&self.queue).begin_journal();
        let mut applied = self.cluster.applied();
        let mut next_tick = tokio::time::interval(TICK);
        next_tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut placement = self.cluster.placement_watch();
        let mut expired_to = None;
        let mut retry = self.retry.subscribe();
        retry.mark_changed(); // what was wished for a moment ago, of who led then
        while self.cluster.leading() == Some(term) {
            self.apply_changes(&reign, &mut unplaced);
            self.release_placed(&reign, &mut unplaced);
            let surveying = self.scan_queue(&reign, &mut unplaced).await;
            let now = self.now_ms();
            self.open_connections(&reign, now);
            let wakes = lock(&reign.scheduler).wakes_at_ms(now);
            let wait = match wakes {
                _ if surveying => Duration::ZERO,
                Some(at) => Duration::from_millis(at.saturating_sub(self.now_ms()).max(10)),
                None => TICK,
            };
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { break },
                () = placement.changed() => {}
                () = reign.wake.notified() => {}
                // Once all is in its hands.
                changed = retry.changed(), if !surveying => if changed.is_ok() {
                    let mut wanted = BTreeSet::new();
                    self.retry.send_if_modified(|asked| { wanted = std::mem::take(asked); false });
                    let mut seen = None;
                    loop {
                        seen = lock(&reign.scheduler).retry_now(&wanted, seen);
                        if seen.is_none() {
                            break;
                        }
                        tokio::task::yield_now().await;
                    }
                    lock(&reign.scheduler).prioritize(&wanted, self.now_ms());
                    reign.bells.notify_all();
                },
                () = tokio::time::sleep(wait) => {}
                _ = next_tick.tick() => {
                    let passed = clock::now().duration_since(began).as_millis() as u64;
                    let now = ClusterTime(tick_base.0 + passed);
                    let this = self.clone();
                    tokio::spawn(async move { this.tick(term, now).await });
                    for _ in 0..EXPIRY_PAGES {
                        self.expire(term, now, &mut expired_to).await;
                        if expired_to.is_none() {
                            break;
                        }
                        tokio::task::yield_now().await;
                    }
                    self.send_delay_notices(term, now).await;
                    self.drop_excess_backscatter(&reign).await;
                    let mut scheduler = lock(&reign.scheduler);
                    scheduler.set_limits(self.setup.get().settings.limits);
                    scheduler.drop_idle_destinations(self.now_ms(), &mut lock(&reign.targets));
                }
            }
        }
        self.apply_changes(&reign, &mut unplaced);
        reign.ended.send_replace(true);
        tracing::info!(term = term.0, "delivering no more");
    }

    fn open_connections(self: &Arc<Self>, reign: &Arc<Leadership>, now: u64) {
        if self.in_flight.is_paused() {
            return;
        }
        if lock(&reign.scheduler).advance(now) {
            reign.bells.notify_all();
        }
        loop {
            let key = lock(&reign.scheduler).open_next(now);
            let Some(key) = key else { return };
            let (this, reign) = (self.clone(), reign.clone());
            let span = tracing::info_span!("delivery", destination = key, term = reign.term.0);
            let deliver = async move {
                this.connection(&reign, &key).await;
                lock(&reign.scheduler).closed(&key, this.now_ms());
                reign.wake.notify_one();
            };
            tokio::spawn(deliver.instrument(span));
        }
    }
}
