//! A running drill: its pre-flight checks, its route, and the polls that watch the nodes.
//!
//! A drill is refused if another runs, a node is unhealthy, the remaining nodes would lack a quorum
//! or a placement, or a first test message does not get through each node. It is also refused if a
//! node's version does not know the fault, or its files, keys or program have changed so that it
//! would not restart as it runs now. The audit log records the start, the faults and the end.
//!
//! The route is for `ID.drill.invalid`, a new domain each time. Its only valid recipient derives
//! from the command's secret, and all others get 550. The mail never follows the route `*`. Adding
//! and removing the route makes the leader rescan its queue, as any route does. The clients use
//! STARTTLS, but no login, implicit TLS or PROXY header.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use holdfast_base::clock;
use holdfast_control::admin::answers::status::Status;
use holdfast_control::admin::calls;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::AdminClient;
use holdfast_control::admin::drill::DrillAction;
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::operations::drill::inspect::{DrillMember, NodeView, Survey};
use holdfast_control::operations::drill::state::Fault;
use holdfast_core::queue::drill_domain;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::catalog::Scenario;
use super::evidence;
use super::history::{Balance, NodeState, Place, Record, Sample, Setup};
use super::link::{Link, POLL_INTERVAL, leader_among};
use super::sink::{Sink, SinkMode};
use super::timeline::Timeline;
use super::traffic;
use crate::testmail::smtp_client::Connection;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the control messages to be delivered.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(30);
const CONTROL_BYTES: usize = 1000;
/// Searches for the control messages, which a follower may not have written yet.
const CONTROL_SEARCHES: usize = 10;
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which `status` is asked anew, because another node may lead by then.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Time to end a drill. After that the leader ends it by itself.
const END_TIMEOUT: Duration = Duration::from_secs(8);

/// The addresses between the command and the nodes.
pub struct Addresses {
    pub sink: SocketAddr,
    /// SMTP addresses that replace those which the nodes report, by node; in a fleet's drill also by cluster.
    pub smtp: BTreeMap<(Option<String>, u64), String>,
}

impl Addresses {
    /// Fails unless each SMTP address is for a node of `candidates`.
    pub(super) fn check(&self, candidates: &[Candidate]) -> anyhow::Result<()> {
        let is_member = |(name, id): &(Option<String>, u64)| {
            candidates.iter().any(|it| it.name() == *name && it.smtp.contains_key(id))
        };
        ensure!(self.smtp.keys().all(is_member), "--smtp names a node that is not a member");
        Ok(())
    }
}

/// A cluster that is fit for a drill.
pub(super) struct Candidate {
    pub(super) link: Link,
    pub(super) leader: DrillMember,
    survey: Survey,
    place: Option<Place>,
    views: BTreeMap<u64, NodeView>,
    smtp: BTreeMap<u64, String>,
}

impl Candidate {
    /// Checks that all members are well, and that the cluster can bear each of `losses`.
    pub(super) async fn check(
        (link, survey): (Link, Survey),
        place: Option<Place>,
        losses: Vec<BTreeSet<u64>>,
        addresses: &Addresses,
    ) -> anyhow::Result<Candidate> {
        let leader = survey.members.iter().find(|member| Some(member.id) == survey.leader);
        let leader = leader.context("the cluster has no leader: see `holdfast status`")?.clone();
        link.ask(leader.id, DrillAction::CheckCluster(losses)).await?;
        let mut views = BTreeMap::new();
        let mut smtp = BTreeMap::new();
        for member in &survey.members {
            let view = link.view(member.id).await?;
            let given = addresses.smtp.get(&(place.as_ref().map(|place| place.name.clone()), member.id));
            smtp.insert(member.id, given.cloned().map_or_else(|| smtp_address(member, &view), Ok)?);
            views.insert(member.id, NodeView { has_ended: false, ..view });
        }
        Ok(Candidate { link, leader, survey, place, views, smtp })
    }

    pub(super) fn name(&self) -> Option<String> {
        self.place.as_ref().map(|place| place.name.clone())
    }
}

pub(super) struct Session {
    pub(super) link: Link,
    pub(super) timeline: Arc<Timeline>,
    pub(super) sink: Arc<Sink>,
    /// The cluster's place, in a fleet's drill.
    pub(super) place: Option<Place>,
    /// The latest state of each node that answers.
    pub(super) views: RefCell<BTreeMap<u64, NodeView>>,
}

impl Session {
    /// Checks the cluster and begins a drill; an own one without `scenario`. Needs a `LocalSet`.
    pub(super) async fn begin(
        client: AdminClient,
        scenario: Option<&Scenario>,
        addresses: &Addresses,
        timeline: Timeline,
    ) -> anyhow::Result<(Rc<Session>, Setup)> {
        let (link, survey) = Link::open(client).await?;
        let losses = scenario.map(|scenario| scenario.steps(&survey)).transpose()?.unwrap_or_default();
        let candidate = Candidate::check((link, survey), None, losses, addresses).await?;
        addresses.check(std::slice::from_ref(&candidate))?;
        let leader = &candidate.leader.admin;
        let secret = &candidate.link.secret;
        let timeline = Arc::new(timeline);
        let sink = Sink::start(addresses.sink, leader, secret, timeline.clone()).await?;
        let name = scenario.map_or("sink".into(), Scenario::name);
        let fault = scenario.and_then(|scenario| scenario.drill.cause.fault());
        Session::start(candidate, name, fault, timeline, sink).await
    }

    /// Begins the drill `name` in a checked cluster, whose nodes must allow `fault`.
    pub(super) async fn start(
        Candidate { link, leader, survey, place, views, smtp }: Candidate,
        name: String,
        fault: Option<Fault>,
        timeline: Arc<Timeline>,
        sink: Arc<Sink>,
    ) -> anyhow::Result<(Rc<Session>, Setup)> {
        link.ask(leader.id, DrillAction::Begin(name, sink.address)).await?;
        let session = Rc::new(Session { link, timeline, sink, place, views: RefCell::new(views) });
        for member in &survey.members {
            tokio::task::spawn_local(session.clone().watch(member.id));
        }
        match Box::pin(session.prepare(survey, smtp, fault)).await {
            Ok(setup) => Ok((session, setup)),
            Err(error) => {
                session.end().await;
                Err(error)
            }
        }
    }

    /// Proves with control messages that each node relays to the sink and can find a queued body.
    async fn prepare(
        &self,
        survey: Survey,
        smtp: BTreeMap<u64, String>,
        fault: Option<Fault>,
    ) -> anyhow::Result<Setup> {
        let link = &self.link;
        let timeline = &self.timeline;
        for id in smtp.keys() {
            link.ask(*id, DrillAction::CheckNode(fault)).await?;
        }
        let of = self.place.as_ref().map_or(String::new(), |place| format!(" of {}", place.name));
        let leader = survey.leader.unwrap_or(0);
        timeline.event(&format!("all {} nodes{of} are healthy; node {leader} leads", smtp.len()));
        if self.place.as_ref().is_none_or(|place| place.first == 1) {
            let domain = drill_domain::domain(&link.secret);
            let sink = self.sink.address;
            timeline.progress(&format!("{domain} is routed to this command at {sink}"));
        }
        self.sink.set_mode(SinkMode::Paused);
        let proven = try_join_all(smtp.iter().map(|(id, address)| self.send_control(*id, address))).await;
        self.sink.set_mode(SinkMode::Up);
        let search_proven: BTreeSet<u64> = proven?.into_iter().flatten().collect();
        let waiting = evidence::drain(link, CONTROL_TIMEOUT).await;
        ensure!(
            waiting == Some(0),
            "the leader delivers nothing to {}: see its mail log, and --sink",
            self.sink.address
        );
        let before = Balance::of_all(&link.poll_all().await);
        timeline.progress(&format!("trying the real routes from every node{of}"));
        Ok(Setup {
            secret: link.secret.clone(),
            cluster: survey.cluster,
            started_unix_ms: timeline.started_unix_ms,
            members: survey.members,
            smtp,
            before,
            search_proven,
            routes: Box::pin(link.survey_routes()).await,
            datacenters: Vec::new(),
            sites: Default::default(),
        })
    }

    /// Sends a control message to node `id`. Returns `id` if the node's search finds a body.
    async fn send_control(&self, id: u64, address: &str) -> anyhow::Result<Option<u64>> {
        let no_mail =
            || format!("node {id} takes no test mail at {address} (name another listener with --smtp)");
        let mut connection = Connection::open(address, true).await.with_context(no_mail)?;
        let name = format!("check{id:03}");
        let reply = traffic::send(&mut connection, &self.link.secret, &name, CONTROL_BYTES)
            .await
            .with_context(no_mail)?;
        ensure!(reply.code == 250, "{}: {}", no_mail(), reply.text);
        for _ in 0..CONTROL_SEARCHES {
            let found = self.link.search(id, 0).await;
            if found.with_context(|| format!("node {id} cannot search its files"))?.readable > 0 {
                return Ok(Some(id));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    /// Polls a node for as long as the command runs, which also keeps the drill's route.
    async fn watch(self: Rc<Self>, node: u64) {
        let mut known = describe(self.view(node).as_ref());
        loop {
            let asked_ms = self.timeline.now_ms();
            let view = self.link.poll(node).await;
            self.timeline.record(Record::Sample(Sample {
                node: self.number(node),
                at_ms: if view.is_some() { self.timeline.now_ms() } else { asked_ms },
                state: NodeState::of(view.as_ref()),
                lacks_quorum: view.as_ref().is_some_and(|view| !view.has_quorum),
                leads: view.as_ref().filter(|view| view.leads).map(|view| view.term),
                waiting: view.as_ref().map_or(0, |view| view.waiting),
                connections: view.as_ref().map_or(0, |view| view.connections),
            }));
            let state = describe(view.as_ref());
            if state != known {
                self.timeline.event(&format!("{} {state}", self.node_name(node)));
                known = state;
            }
            match view {
                Some(view) => self.views.borrow_mut().insert(node, view),
                None => self.views.borrow_mut().remove(&node),
            };
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the number by which the history names node `id`.
    pub(super) fn number(&self, id: u64) -> u64 {
        self.place.as_ref().map_or(id, |place| place.number(id))
    }

    fn node_name(&self, id: u64) -> String {
        self.place.as_ref().map_or_else(|| format!("node {id}"), |place| place.node_name(id))
    }

    pub(super) fn view(&self, id: u64) -> Option<NodeView> {
        self.views.borrow().get(&id).cloned()
    }

    pub(super) fn is_serving(&self, id: u64) -> bool {
        NodeState::of(self.views.borrow().get(&id)).is_serving()
    }

    pub(super) fn leader(&self) -> Option<u64> {
        leader_among(&self.views.borrow())
    }

    /// Returns the status. Like `holdfast status`, it asks the leader.
    pub(super) async fn status(&self) -> Option<Status> {
        let answer =
            timeout(STATUS_TIMEOUT, self.link.call(self.leader()?, &Call::from(ShowStatus {}))).await;
        Some(answer.ok()?.ok()?.typed)
    }

    /// Returns the first status within `limit` that is `wanted`.
    pub(super) async fn wait_for_status(
        &self,
        limit: Duration,
        wanted: &dyn Fn(&Status) -> bool,
    ) -> Option<Status> {
        let ask = async {
            loop {
                if let Some(status) = self.status().await.filter(wanted) {
                    return status;
                }
                sleep(STATUS_INTERVAL).await;
            }
        };
        timeout(limit, Box::pin(ask)).await.ok()
    }

    /// Waits until `nodes` are out of service, and another node confirms that it cannot reach them.
    pub(super) async fn until_gone(&self, nodes: &BTreeSet<u64>) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let witness = self.views.borrow().keys().copied().find(|id| !nodes.contains(id));
            if nodes.iter().any(|id| self.is_serving(*id)) {
                continue;
            }
            // Without a witness the fault has taken out all nodes.
            let Some(witness) = witness else { return };
            let survey = self.link.call(witness, &calls::drill_survey(&self.link.secret)).await;
            if survey.is_ok_and(|survey| survey.unreachable.is_superset(nodes)) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for a reason to abandon the drill. All nodes may be silent for `silence_max`.
    pub(super) async fn interruption(&self, silence_max: Duration) -> String {
        let mut heard = clock::now();
        loop {
            sleep(CHECK_INTERVAL).await;
            let views = self.views.borrow();
            if let Some(failure) = self.timeline.failure.get() {
                return failure.clone();
            } else if views.values().any(|view| view.has_ended) {
                return "the drill was ended by `drill clean`, or the leader did not hear from it".into();
            } else if !views.is_empty() {
                heard = clock::now();
            } else if heard.elapsed() > silence_max {
                return "no node answers this command".into();
            }
        }
    }

    /// Removes the drill's route and its remaining mail.
    pub(super) async fn end(&self) {
        let end = calls::drill_step(&self.link.secret, DrillAction::End);
        if !matches!(timeout(END_TIMEOUT, self.link.call_leader(&end)).await, Ok(Ok(_))) {
            self.timeline.progress("the leader will remove the drill's route and mail by itself");
        }
    }
}

/// Waits up to `limit` for `condition`. Returns true if it holds.
pub(super) async fn wait_until(limit: Duration, condition: &dyn Fn() -> bool) -> bool {
    let deadline = clock::after(limit);
    while !condition() {
        if clock::now() > deadline {
            return false;
        }
        sleep(CHECK_INTERVAL).await;
    }
    true
}

/// Catches Ctrl-C and SIGTERM from now on. The future ends at the first of them.
pub(crate) fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
    })
}

fn describe(view: Option<&NodeView>) -> String {
    match view {
        None => "does not answer".into(),
        Some(view) if !view.has_quorum => "has no contact with a majority".into(),
        Some(NodeView { why_not: Some(why), .. }) => format!("takes no mail: {why}"),
        Some(view) if view.leads => format!("leads (term {})", view.term),
        Some(_) => "is a follower".into(),
    }
}

fn smtp_address(member: &DrillMember, view: &NodeView) -> anyhow::Result<String> {
    let listener = view.smtp.with_context(|| {
        format!("node {} has no listener without login or implicit TLS: add one, or use --smtp", member.id)
    })?;
    Ok(match member.admin.rsplit_once(':') {
        // A remote node's loopback address would lead to the operator's own machine.
        Some((host, _)) if listener.ip().is_unspecified() || listener.ip().is_loopback() => {
            format!("{host}:{}", listener.port())
        }
        _ => listener.to_string(),
    })
}
