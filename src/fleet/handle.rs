//! The [`Fleet`] handle, by which the rest of the node uses custody.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use holdfast_base::background::{Background, RunsOn};
use holdfast_base::clock;
use holdfast_base::health::{Health, Work};
use holdfast_base::sync::lock;
use holdfast_cluster::{Cluster, Fence};
use holdfast_core::queue::Queue;
use holdfast_core::queue::fleet::{ClusterNumber, ClusterState, FleetCommand, FleetTable, Roster};
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::outgoing::{Account, LoanStep};
use holdfast_events::maillog::MailLog;

use super::context::{FleetContext, FleetSettings, NoteSource};
use super::first_copy::FirstCopy;
use super::greylist::GreylistForwarder;
use super::link::{Link, LinkError, Service};
use super::loans::{self, Lender};
use super::peers::{AWAY_AFTER, Heard};
use super::takeover::{self, TakeOver};
use super::wire::Report;
use super::{dispatch, keeper, link_trials, reports, tasks};

/// The reason why a cluster's fleet keeps it from taking mail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Closed {
    /// The node expects a fleet, and its cluster is empty; or the cluster was removed.
    NotInFleet,
    /// The cluster is not open yet, or is drained.
    NotOpen,
    /// No keeper takes copies, and the cluster does not stand alone, or leaves the mail to another cell.
    NoKeeper,
    /// The link does not carry more copies in time.
    SlowCopies,
}

/// This node's part in a fleet. It is idle while the cluster is in none. Clones share it.
#[derive(Clone)]
pub struct Fleet(Arc<FleetContext>);

impl Fleet {
    /// Starts the tasks of custody. The link stays closed until [`Link::open`].
    pub fn start(
        cluster: Cluster,
        queue: Arc<Mutex<Queue>>,
        log: Arc<MailLog>,
        settings: FleetSettings,
        background: &Background,
    ) -> Fleet {
        let context = Arc::new(FleetContext::new(cluster, queue, log, settings, background.clone()));
        keeper::serve(&context);
        background.start("fleet_roster", RunsOn::Node, &context, tasks::listen);
        background
            .start("fleet_link_trials", RunsOn::Node, &context, |context, _| link_trials::try_width(context));
        // A panic would leave the term's grants and pending updates in use, with nothing to feed them.
        tokio::spawn(background.vital("fleet_custody", Box::pin(tasks::lead(context.clone()))));
        Fleet(context)
    }

    pub(super) fn background(&self) -> &Background {
        &self.0.background
    }

    /// Returns the node's health.
    pub fn health(&self) -> &Arc<Health> {
        &self.0.settings.health
    }

    /// Returns why this node could not send copies, if it has keepers that should answer.
    pub fn why_no_copies_sent(&self) -> Option<&'static str> {
        let keepers = Some(self.living_keepers()).filter(|it| !it.is_empty())?;
        if !keepers.into_iter().any(|keeper| reports::is_heard(&self.0, keeper)) {
            return Some("it cannot call any other datacenter");
        }
        link_trials::is_narrow(&self.0)
            .then_some("its link to the other datacenters does not carry a message in time")
    }

    /// Forgets this node's failed copies while its cluster stands alone, because they are not its fault.
    ///
    /// They would otherwise defer mail once a keeper is back. Standing alone outlasts that by over one look.
    pub fn forget_failures_while_alone(&self) {
        if self.0.view(|fleet| fleet.is_alone) == Some(true) {
            *lock(&self.0.link_doubted_since) = None;
            self.health().forget(Work::Copy);
        }
    }

    /// Returns why this node could not keep the copies of other datacenters, if there are any.
    pub fn why_no_copies_kept(&self) -> Option<&'static str> {
        if self.living_keepers().is_empty() {
            return None;
        }
        if reports::lacks_room(&self.0) {
            return Some("its disk has no room for copies: free space is below twice reserve_bytes");
        }
        self.is_unreached().then_some("no other datacenter can call it; see [fleet] listen")
    }

    fn living_keepers(&self) -> Vec<ClusterNumber> {
        self.0.view(living_keepers).unwrap_or_default()
    }

    /// Returns the link to the other clusters.
    pub fn link(&self) -> &Arc<Link> {
        &self.0.link
    }

    /// Calls the node of `cluster` that last reported, which is its leader while that answers.
    pub fn call(
        &self,
        cluster: ClusterNumber,
        service: Service,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Bytes, LinkError>> {
        self.0.call((cluster, 0), service, request, timeout)
    }

    /// Returns the last report of each other cluster, however old.
    pub fn heard(&self) -> BTreeMap<ClusterNumber, Heard> {
        lock(&self.0.peers)
            .iter()
            .filter_map(|(cluster, peer)| Some((*cluster, peer.heard.clone()?)))
            .collect()
    }

    /// Asks `cluster` for a report now. Returns true if its leader has answered.
    pub fn refresh(&self, cluster: ClusterNumber) -> BoxFuture<'_, bool> {
        Box::pin(reports::ask_leader(&self.0, cluster))
    }

    /// Returns this node's report; `None` outside a fleet.
    pub fn report(&self) -> Option<Report> {
        reports::own_report(&self.0)
    }

    /// Returns why no node of `cluster` answered the last request for a report.
    pub fn why_silent(&self, cluster: ClusterNumber) -> Option<String> {
        lock(&self.0.peers).get(&cluster)?.failure.clone()
    }

    /// True if a node of `cluster` has lately called this one, and well after its last answer.
    pub fn is_called_by(&self, cluster: ClusterNumber) -> bool {
        lock(&self.0.peers).get(&cluster).is_some_and(|peer| peer.still_calls(clock::now()))
    }

    /// True if the other datacenters say that they cannot call this node.
    pub fn is_unreached(&self) -> bool {
        link_trials::is_unreached(&self.0)
    }

    /// Adds a note to every report. `source` is called without the queue's lock.
    pub fn add_note(&self, name: &'static str, source: NoteSource) {
        lock(&self.0.notes).insert(name, Arc::new(source));
    }

    /// Makes this cluster a member of a fleet.
    ///
    /// # Errors
    /// If it is in another fleet, has an older node, or cannot commit.
    pub fn join(
        &self,
        own: ClusterNumber,
        roster: Roster,
        not_before: ClusterTime,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            self.0.commit(FleetCommand::Join { own, roster, not_before }, Fence::Any).await.map(drop)
        })
    }

    /// Commits a change of the roster, and waits until this node has applied it. It must close no epoch.
    ///
    /// # Errors
    /// If the cluster is in no fleet, or cannot commit.
    pub fn change_roster(&self, change: impl FnOnce(&mut Roster)) -> BoxFuture<'_, Result<(), String>> {
        let mut roster = self.0.roster();
        roster.as_mut().map(change);
        Box::pin(async move {
            let command = FleetCommand::Merge(roster.ok_or("this cluster is in no fleet")?);
            self.0.commit(command, Fence::Any).await.map(drop)
        })
    }

    /// On the leader, closes the epoch of `cluster`, and waits until the heir has adopted its mail.
    ///
    /// # Errors
    /// If that cluster lives, the witness is away without `force`, or the adoption stalls.
    pub fn take_over(&self, cluster: ClusterNumber, force: bool) -> BoxFuture<'_, Result<TakeOver, String>> {
        Box::pin(takeover::take_over(&self.0, cluster, force))
    }

    /// On the leader, hands this cluster's mail to its heir. Delivery must be drained meanwhile.
    ///
    /// # Errors
    /// If a keeper stays behind, or the adoption stalls.
    pub fn hand_over(&self) -> BoxFuture<'_, Result<TakeOver, String>> {
        Box::pin(takeover::hand_over(&self.0, ClusterState::Drained, None))
    }

    /// Like [`Fleet::hand_over`], but the mail goes to `heir`, and this cluster stays open.
    ///
    /// # Errors
    /// As there.
    pub fn pass_mail_to(&self, heir: ClusterNumber) -> BoxFuture<'_, Result<TakeOver, String>> {
        Box::pin(takeover::hand_over(&self.0, ClusterState::Open, Some(heir)))
    }

    /// On the leader, waits until the keepers have every change so far. Returns those that lack one.
    ///
    /// A lost keeper does not count: it inherits nothing until it returns.
    pub fn wait_for_keepers(&self, timeout: Duration) -> BoxFuture<'_, Vec<String>> {
        Box::pin(async move {
            let keepers = self.living_keepers();
            if keepers.is_empty() {
                return Vec::new();
            }
            match (self.0.wait_leading().await, keepers) {
                (Some(leader_state), keepers) => {
                    dispatch::wait_for_keepers(&self.0, &leader_state, keepers, timeout).await
                }
                (None, keepers) => keepers.into_iter().map(|keeper| self.0.name_of(keeper)).collect(),
            }
        })
    }

    /// Returns the names of the clusters that this node has taken over by the timer since the last call.
    pub fn take_timed_takeovers(&self) -> BTreeSet<String> {
        std::mem::take(&mut lock(&self.0.timed_takeovers))
    }

    /// True on a leader that may deliver shared mail, and outside a fleet.
    pub fn has_lease(&self) -> bool {
        lock(&self.0.queue).has_lease(clock::now())
    }

    /// Begins the copies of a client's message.
    pub fn first_copy(&self) -> FirstCopy {
        FirstCopy::new(self.0.clone())
    }

    /// Lists the other clusters that have a share of each limit and answer, those of this cell first.
    pub fn lenders(&self) -> Vec<Lender> {
        Lender::all(&self.0)
    }

    /// Commits steps of loans in this cluster, and returns the recipients that each has moved.
    pub fn commit_loans(
        &self,
        account: Account,
        steps: Vec<LoanStep>,
    ) -> BoxFuture<'_, Result<Vec<u32>, String>> {
        Box::pin(loans::commit(&self.0, account, steps))
    }

    /// Creates a sender of this node's greylist batches.
    pub fn greylist_forwarder(&self) -> GreylistForwarder {
        GreylistForwarder::new(self.0.clone())
    }

    /// Returns why the fleet keeps this cluster, whose state is `queue`, from taking mail.
    pub fn why_closed(&self, queue: &Queue) -> Option<Closed> {
        let Some(fleet) = queue.fleet() else {
            return (self.0.settings.is_configured && queue.is_blank()).then_some(Closed::NotInFleet);
        };
        let is_away = |keeper| clock::now() >= self.0.peer(keeper, |peer| peer.usable_at) + AWAY_AFTER;
        match fleet.standing().state {
            _ if fleet.own_member().is_removed => Some(Closed::NotInFleet),
            ClusterState::Open if !fleet.shares() && self.has_stand_in(fleet) => Some(Closed::NoKeeper),
            ClusterState::Open if !fleet.has_keepers() => (fleet.has_had_keepers()
                && fleet.roster.policy.alone_after_ms.is_none())
            .then_some(Closed::NoKeeper),
            ClusterState::Open if !fleet.shares() => None,
            ClusterState::Open if fleet.keepers().into_iter().all(is_away) => Some(Closed::NoKeeper),
            // Two other datacenters can copy to each other, and serve senders better.
            ClusterState::Open
                if self.health().is_unreliable(Work::Copy) && living_keepers(fleet).len() > 1 =>
            {
                Some(Closed::SlowCopies)
            }
            ClusterState::Open => self.has_slow_copies().then_some(Closed::SlowCopies),
            _ => Some(Closed::NotOpen),
        }
    }

    /// True while the link does not carry more copies in time.
    pub fn has_slow_copies(&self) -> bool {
        lock(&self.0.copy_backlog).is_full(clock::now())
    }

    /// True if another cell's cluster in this datacenter takes mail, and copies it to another.
    fn has_stand_in(&self, fleet: &FleetTable) -> bool {
        let (roster, peers, now) = (&fleet.roster, lock(&self.0.peers), clock::now());
        let is_beside = |it: &ClusterNumber| {
            roster.standing(*it).state == ClusterState::Open
                && roster.datacenter_of(*it) == roster.datacenter_of(fleet.own)
        };
        let heard =
            fleet.others_delivering().filter(is_beside).filter_map(|it| peers.get(&it)?.heard.as_ref());
        heard.filter(|it| now < it.at + AWAY_AFTER).any(|Heard { report, .. }| {
            report.has_lease
                && !report.is_alone
                && !report.keepers.is_empty()
                && report.why_no_copies.is_none()
        })
    }
}

/// Lists the keepers that have not been taken over.
fn living_keepers(fleet: &FleetTable) -> Vec<ClusterNumber> {
    fleet.keepers().into_iter().filter(|it| fleet.roster.standing(*it).state != ClusterState::Lost).collect()
}
