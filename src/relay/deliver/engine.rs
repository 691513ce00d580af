//! Builds the parts of delivery, runs them while this node leads, and answers the rest of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_base::clock;
use holdfast_base::own_hosts::OwnHosts;
use holdfast_base::reloadable::Reloadable;
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, ProposeError};
use holdfast_core::queue::{Message, MessageId, Queue, feature_level};
use holdfast_events::counters::Counters;
use holdfast_events::maillog::MailLog;
use holdfast_fleet::settings::SharedSettings;
use tokio::sync::watch;

use super::callout::Callouts;
use super::client::connection::Tunnel;
use super::config::DeliveryConfig;
use super::context::DeliveryContext;
use super::hand_over::OpenHandOffs;
use super::host::candidate::{Hosts, ResolveError};
use super::host::guard::Guard;
use super::host::next_hop::NextHop;
use super::in_flight::InFlight;
use super::job_board::JobBoard;
use super::leader_actions::operator::{Actor, Affected, OperatorActions};
use super::leader_actions::operator_bounce::{OperatorBounces, Return};
use super::leader_actions::wait_reason;
use super::leader_loop::LeaderLoop;
use super::leadership::{Leadership, wait_for_permit};
use super::pulse::Pulse;
use super::reach::Reach;
use super::results::dsn_tracker::DsnTracker;
use super::results::notify::{IdSource, Notifier};
use super::results::record::Results;
use super::results::settle::Settler;
use super::shape::{QueueShape, Survey};
use super::worker::Workers;
use crate::schedule::DestinationId;
use crate::signing::ActiveKey;

/// Domains that stand for all mail that goes by MX.
const MX_SAMPLES_MAX: usize = 8;
/// Time for open transactions to end before a handover. The next leader is told of the others.
const HAND_OVER_GRACE: Duration = Duration::from_millis(600);

/// Outbound delivery of one node.
pub struct DeliveryEngine {
    context: Arc<DeliveryContext>,
    callouts: Callouts,
    jobs: Arc<JobBoard>,
    results: Arc<Results>,
    in_flight: Arc<InFlight>,
    open_hand_offs: Arc<OpenHandOffs>,
    workers: Arc<Workers>,
    operator: OperatorActions,
    bounces: OperatorBounces,
    /// Messages that an operator wants retried now.
    retry_requests: watch::Sender<BTreeSet<MessageId>>,
    /// The current term, while this node delivers.
    leadership: Mutex<Option<Arc<Leadership>>>,
    pulse: Pulse,
    reach: Reloadable<Reach>,
}

impl DeliveryEngine {
    /// Builds the engine; call it within the runtime that will run it. `new_id` numbers DSNs.
    pub fn new(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        shared_settings: Arc<SharedSettings>,
        log: Arc<MailLog>,
        counters: Arc<Counters>,
        new_id: IdSource,
        config: DeliveryConfig,
    ) -> DeliveryEngine {
        let in_flight = Arc::new(InFlight::default());
        let background = shared_settings.background();
        let settler =
            Settler::new(cluster.clone(), queue.clone(), log.clone(), in_flight.clone(), background);
        let own_hosts = Arc::new(OwnHosts::default());
        own_hosts.set_local(config.identity.clone());
        let config = Reloadable::new(config);
        let context = Arc::new(DeliveryContext {
            cluster,
            queue,
            shared_settings,
            log,
            counters,
            config,
            started: clock::now(),
            own_addresses: Default::default(),
            own_hosts,
            families: Default::default(),
            repeated: Default::default(),
        });
        let dsns = Arc::new(DsnTracker::default());
        let notifier = Notifier::new(context.clone(), dsns.clone(), new_id);
        let jobs = Arc::new(JobBoard::new(context.clone(), settler.clone(), dsns.clone()));
        let results = Arc::new(Results::new(context.clone(), settler, notifier, dsns));
        DeliveryEngine {
            open_hand_offs: Arc::new(OpenHandOffs::new(context.clone(), in_flight.clone())),
            callouts: Callouts::new(context.clone()),
            workers: Arc::new(Workers::new(
                context.clone(),
                jobs.clone(),
                results.clone(),
                in_flight.clone(),
            )),
            operator: OperatorActions::new(context.clone(), jobs.clone()),
            bounces: OperatorBounces {
                context: context.clone(),
                jobs: jobs.clone(),
                results: results.clone(),
            },
            context,
            jobs,
            results,
            in_flight,
            retry_requests: watch::Sender::default(),
            leadership: Mutex::default(),
            pulse: Pulse::default(),
            reach: Reloadable::default(),
        }
    }

    /// Starts the task that delivers in every term in which this node leads.
    pub fn spawn(self: Arc<Self>) {
        // The workers would outlive a restart, and their mail would be scheduled twice.
        let background = self.context.shared_settings.background().clone();
        tokio::spawn(background.guard("delivery", Box::pin(self.run())));
    }

    async fn run(self: Arc<Self>) {
        let context = &self.context;
        loop {
            let term =
                wait_for_permit(&context.cluster, &self.pulse, context.shared_settings.background()).await;
            tracing::info!(term = term.0, "delivering");
            let leadership = Arc::new(Leadership::new(term, context.config.get().settings.limits));
            *lock(&self.leadership) = Some(leadership.clone());
            let leader_loop = LeaderLoop::new(context, &self.jobs, &self.results, &self.workers, &leadership);
            leader_loop.run(&self.retry_requests, &self.pulse).await;
            tracing::info!(term = term.0, "delivering no more");
            lock(&context.queue).end_change_feed();
            *lock(&self.leadership) = None;
            self.jobs.term_ended();
        }
    }

    /// Returns the current configuration.
    pub fn config(&self) -> Arc<DeliveryConfig> {
        self.context.config.get()
    }

    /// Replaces the configuration. Work in progress continues with the old one.
    pub fn set_config(&self, config: DeliveryConfig) {
        self.context.own_hosts.set_local(config.identity.clone());
        let markers = lock(&self.config().dialer.fleet_markers).clone();
        *lock(&config.dialer.fleet_markers) = markers;
        lock(&config.detours).clone_from(&lock(&self.config().detours));
        self.context.config.set(config);
    }

    /// Returns the key for our own mail, or why there is none; `None` if it is not to be signed.
    pub fn signing_key(&self) -> Option<Result<ActiveKey, String>> {
        let signing = &self.config().signing;
        signing.signs_own_mail().then(|| signing.active(&self.context.queue))
    }

    /// Returns the client that asks domains' servers about recipients. It works on every node.
    pub fn callouts(&self) -> &Callouts {
        &self.callouts
    }

    /// Returns the cluster's own names and addresses.
    pub fn own_hosts(&self) -> &Arc<OwnHosts> {
        &self.context.own_hosts
    }

    /// Returns the rules for hosts that customers name.
    pub async fn guard(&self) -> Guard {
        self.context.guard().await
    }

    /// Tells the guard the source addresses of member `node`.
    pub fn note_egress(&self, node: u64, addresses: Vec<IpAddr>) {
        self.context.own_addresses.note_egress(node, addresses);
    }

    /// Resolves `next_hop` as a delivery would, directly or through `tunnel`.
    pub async fn hosts(&self, next_hop: &NextHop, tunnel: Option<&Tunnel>) -> Result<Hosts, ResolveError> {
        self.context.hosts(next_hop, tunnel).await
    }

    /// Resolves the `next_hop` of another datacenter's detour. `None` unless there is a host to try.
    pub async fn resolve_for_detour(&self, next_hop: &NextHop) -> Option<Hosts> {
        self.context.resolve(next_hop).await.ok().filter(|found| !found.hosts.is_empty())
    }

    /// Pauses delivery. Open transactions get a third of `timeout` to send their final dot.
    ///
    /// Returns true if all results are committed within `timeout`, those of earlier leaders too.
    /// [`DeliveryEngine::resume`] must follow in either case.
    pub async fn drain(&self, timeout: Duration) -> bool {
        let own = self.node_id();
        let are_committed = || {
            self.results.are_committed()
                && lock(&self.context.queue).hand_offs().of_others(own).next().is_none()
        };
        self.in_flight.drain(timeout, &are_committed).await
    }

    /// Pauses delivery, so that another node can lead without repeating a hand-off.
    ///
    /// Returns true if that is so within `timeout`. [`DeliveryEngine::resume`] must follow in either case.
    pub async fn prepare_hand_over(&self, timeout: Duration) -> bool {
        if lock(&self.context.queue).level() < feature_level::HAND_OFFS {
            return self.drain(timeout).await;
        }
        let deadline = clock::after(timeout);
        self.drain(HAND_OVER_GRACE.min(timeout)).await || self.open_hand_offs.announce(deadline).await
    }

    /// True while a transaction of this node is past its final dot, and its result is not committed.
    pub fn has_open_hand_offs(&self) -> bool {
        !self.in_flight.are_dots_committed()
    }

    /// Returns the most connections that this node had at one time. P4 allows two duplicates for each.
    pub fn connections_peak(&self) -> usize {
        self.in_flight.connections_peak()
    }

    /// Makes [`DeliveryEngine::connections_peak`] count from now.
    pub fn reset_connections_peak(&self) {
        self.in_flight.reset_connections_peak();
    }

    /// Ends one [`DeliveryEngine::drain`]. After the last, this node delivers whenever it leads.
    pub fn resume(&self) {
        self.in_flight.resume();
    }

    /// Prepares, then transfers leadership; returns false if either step exceeds `timeout`.
    ///
    /// A node that cannot prepare stays leader, because its successor would resend unanswered mail.
    pub async fn hand_over(&self, to: Option<u64>, timeout: Duration) -> bool {
        let moved =
            self.prepare_hand_over(timeout).await && self.context.cluster.hand_over(to, timeout).await;
        self.resume();
        moved
    }

    /// Retries these messages now, if this node leads.
    pub fn retry_now(&self, ids: Vec<MessageId>) {
        self.retry_requests.send_modify(|requested| requested.extend(ids));
    }

    /// Removes pending recipients without a DSN: all, or those at `domain`. Skips claimed ones.
    ///
    /// # Errors
    /// [`ProposeError::NotTaken`] if this node does not lead; otherwise the proposal's error.
    pub async fn remove(
        &self,
        ids: &[MessageId],
        domain: Option<&str>,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        self.operator.remove(ids, domain, by).await
    }

    /// Holds or releases pending recipients: all, or those at `domain`.
    ///
    /// # Errors
    /// As [`DeliveryEngine::remove`].
    pub async fn hold(
        &self,
        ids: &[MessageId],
        domain: Option<&str>,
        is_held: bool,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        self.operator.hold(ids, domain, is_held, by).await
    }

    /// Returns pending recipients to their senders: all, or those at `domain`. Skips claimed ones.
    ///
    /// # Errors
    /// As [`DeliveryEngine::remove`].
    pub async fn return_to_senders(
        &self,
        ids: &[MessageId],
        domain: Option<&str>,
        how: &Return,
        by: &Actor,
    ) -> Result<Affected, ProposeError> {
        let leadership = self.leadership().ok_or(ProposeError::NotTaken)?;
        self.bounces.return_selected(&leadership, ids, domain, how, by).await
    }

    /// Bounces the unclaimed recipients that are held under `route`, and returns their number.
    ///
    /// # Errors
    /// [`ProposeError::NotTaken`] if this node does not lead, or stops leading.
    pub async fn bounce(&self, route: &str, ids: &[MessageId], by: &Actor) -> Result<usize, ProposeError> {
        self.bounces.bounce_route(route, ids, by).await
    }

    /// Writes to the mail log that an operator has put these messages of `route` on hold.
    pub async fn log_held(&self, route: &str, ids: &[MessageId], by: &Actor) {
        self.operator.log_held(route, ids, by).await;
    }

    /// Returns the milliseconds until a deferred message is retried.
    pub fn wait_ms(&self, id: MessageId) -> Option<u64> {
        let at_ms = lock(&self.leadership()?.scheduler).waits_until_ms(id)?;
        Some(at_ms.saturating_sub(self.context.now_ms()))
    }

    /// Explains a recipient's wait: the reason its destination is paused or down, and its last reply.
    pub fn why_it_waits(&self, queue: &Queue, message: &Message, recipient: u16) -> Option<String> {
        wait_reason::for_operator(
            self.leadership().as_deref(),
            queue,
            message,
            recipient,
            self.context.now_ms(),
        )
    }

    /// Returns the milliseconds until the first pause ends or probe is due, if all pending
    /// recipients wait for one.
    pub fn blocked_for_ms(&self, queue: &Queue, message: &Message) -> Option<u64> {
        let leadership = self.leadership()?;
        let until_ms = |n| wait_reason::blocked_until_ms(&leadership, queue, message, n);
        Some(message.pending().map(until_ms).min()??.saturating_sub(self.context.now_ms()))
    }

    /// Describes the waiting mail of the `max` largest domains.
    pub fn shape(&self, max: usize) -> QueueShape {
        let leadership = self.leadership();
        let now_ms = self.context.now_ms();
        Survey { leadership: leadership.as_deref(), now_ms, now_unix_s: clock::unix_s() }
            .shape(&self.context.queue, max)
    }

    /// Interrupts the attempts at `destinations` that are before their final dot, so that they take a new way.
    pub fn reroute(&self, destinations: Vec<DestinationId>) {
        if let Some(leadership) = self.leadership() {
            leadership.rerouted.send_replace(destinations);
        }
    }

    /// Counts the transactions that `destination` has answered; `None` while it has no connection.
    pub fn answers_of(&self, destination: &DestinationId) -> Option<u64> {
        lock(&self.leadership()?.scheduler).answers(destination)
    }

    /// Returns the host lists of unreachable routes with the reasons; empty unless this node leads.
    pub fn routes_down(&self) -> BTreeMap<String, Arc<str>> {
        let leadership = self.leadership().filter(|_| self.context.cluster.leading().is_some());
        leadership.map(|leadership| leadership.routes_down()).unwrap_or_default()
    }

    /// Counts the messages with a held recipient, and the deferred ones among them; `None` unless
    /// this node leads.
    pub fn held(&self) -> Option<(usize, usize)> {
        self.context.cluster.leading()?;
        Some(self.jobs.held_counts())
    }

    /// Returns some domains whose MX takes mail; none unless this node leads.
    pub fn mx_domains_in_use(&self) -> Vec<String> {
        self.leadership().map(|leadership| leadership.mx_domains_in_use(MX_SAMPLES_MAX)).unwrap_or_default()
    }

    /// Returns the evidence of progress.
    pub fn pulse(&self) -> &Pulse {
        &self.pulse
    }

    /// Returns what this node tells the others about the destinations that it reaches.
    pub fn reach(&self) -> Arc<Reach> {
        self.reach.get()
    }

    /// Replaces that.
    pub fn set_reach(&self, reach: Reach) {
        self.reach.set(reach);
    }

    /// Returns the mail log.
    pub fn log(&self) -> &MailLog {
        &self.context.log
    }

    /// Returns the node's counters.
    pub fn counters(&self) -> &Counters {
        &self.context.counters
    }

    pub(crate) fn node_id(&self) -> u64 {
        self.context.cluster.id()
    }

    fn leadership(&self) -> Option<Arc<Leadership>> {
        lock(&self.leadership).clone()
    }
}
