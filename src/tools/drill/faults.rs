//! Causes one fault, confirms its effect, holds it, and waits for the cluster to recover.
//!
//! An error means that the drill could not be carried out. Broken promises go into the history.
//!
//! A fault lasts as long as `--for` says, and at least until the other nodes have relayed a new
//! message. It ends early if they relay nothing in the first 30 s, or for 10 s later on.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use holdfast_base::clock;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::drill::DrillAction;
use holdfast_control::admin::members::TransferLeadership;
use holdfast_control::operations::drill::state::Fault;
use holdfast_node::drill::lifeline::BEAT;
use tokio::time::{sleep, timeout};

use super::catalog::problem_words;
use super::history::FaultRecord;
use super::session::{Session, wait_until};
use super::sink::SinkMode;
use super::step_aside;
use crate::testmail::smtp_client::Connection;

/// Time for a fault to show, and again for the other nodes to relay mail without its nodes.
pub(super) const EFFECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Time without relayed mail, later in a fault, at which the fault is ended early.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// One fault of a drill.
pub(super) struct Step<'a> {
    pub(super) session: &'a Session,
    /// The nodes that it takes out.
    pub(super) nodes: BTreeSet<u64>,
    /// The least time for which it lasts.
    pub(super) duration: Duration,
    /// Longest wait for the operator or for recovery.
    pub(super) timeout: Duration,
}

impl Step<'_> {
    /// Opens the fault's record.
    pub(super) fn open(&self, text: &str) {
        let timeline = &self.session.timeline;
        let fault = FaultRecord {
            nodes: self.nodes.clone(),
            ordered_ms: timeline.now_ms(),
            ..FaultRecord::default()
        };
        timeline.history().faults.push(fault);
        timeline.event(text);
    }

    /// Changes the fault's record. `change` also gets the current time.
    pub(super) fn note(&self, change: &dyn Fn(&mut FaultRecord, u64)) {
        if let Some(fault) = self.session.timeline.history().faults.last_mut() {
            change(fault, self.session.timeline.now_ms());
        }
    }

    pub(super) fn begin(&self, text: &str) {
        self.open(&format!("FAULT: {text}"));
        self.note(&|fault, now| fault.began_ms = Some(now));
    }

    pub(super) fn heal(&self, text: &str) {
        self.note(&|fault, now| fault.ended_ms = Some(now));
        self.session.timeline.event(&format!("HEAL: {text}"));
    }

    pub(super) async fn hand_over(&self) -> anyhow::Result<()> {
        let session = self.session;
        let old = session.leader().context("no node leads")?;
        self.begin(&format!("node {old} is told to hand over"));
        self.note(&|fault, _| fault.hands_over = true);
        session.link.call(old, &Call::from(TransferLeadership { to: None })).await?;
        let has_moved = || session.leader().is_some_and(|new| new != old);
        ensure!(wait_until(EFFECT_TIMEOUT, &has_moved).await, "no other node was seen to lead");
        self.note(&|fault, now| (fault.confirmed, fault.ended_ms) = (true, Some(now)));
        Ok(())
    }

    pub(super) async fn take_sink_down(&self) -> anyhow::Result<()> {
        let sink = &self.session.sink;
        self.begin("the destination refuses all mail");
        sink.set_mode(SinkMode::Down);
        sleep(self.duration).await;
        let has_refused = || sink.refusals.load(Ordering::Relaxed) > 0;
        ensure!(wait_until(EFFECT_TIMEOUT, &has_refused).await, "the leader attempted no delivery");
        self.note(&|fault, _| fault.confirmed = true);
        sink.set_mode(SinkMode::Up);
        self.heal("the destination takes mail again");
        Ok(())
    }

    /// Has a node inflict `fault` on itself. Dropping the future closes the lifeline, which heals.
    pub(super) async fn inflict(&self, fault: Fault) -> anyhow::Result<()> {
        let session = self.session;
        let id = *self.nodes.first().context("the fault has no target")?;
        let before = session.view(id).with_context(|| format!("node {id} does not answer"))?;
        let limit = self.duration + 3 * EFFECT_TIMEOUT;
        session.link.ask(id, DrillAction::Arm(fault, limit.as_millis() as u64)).await?;
        let lifeline = session.sink.lifeline().await?;
        let (begins, ends) = match fault {
            Fault::Crash => ("crashes", "starts again"),
            Fault::Freeze => ("is frozen", "is woken up"),
            Fault::Isolate => ("is cut off from its peers", "is connected again"),
            Fault::FullDisk => ("runs out of disk space", "has disk space again"),
            Fault::Restart => ("restarts", "has started anew"),
            Fault::SlowDisk => ("takes a second for each sync", "has a fast disk again"),
            Fault::OneWayLink => ("can call its peers, but they cannot call it", "can be called again"),
        };
        self.begin(&format!(
            "node {id}, {}, {begins}",
            if before.leads { "the leader" } else { "a follower" }
        ));
        let beats = beat(lifeline);
        if fault == Fault::Restart {
            self.note(&|fault, _| fault.hands_over = before.leads);
            tokio::task::spawn_local(beats);
            let has_restarted = || session.view(id).is_some_and(|view| view.starts > before.starts);
            let is_back = wait_until(self.timeout, &has_restarted).await;
            ensure!(is_back || !session.is_serving(id), "node {id} did not restart");
            self.note(&|fault, _| fault.confirmed = true);
            if !is_back {
                return Ok(());
            }
        } else {
            tokio::select! {
                () = beats => bail!("node {id} ended its fault early"),
                held = self.confirm_and_hold(id, fault) => held?,
            }
        }
        self.heal(&format!("node {id} {ends}"));
        Ok(())
    }

    async fn confirm_and_hold(&self, id: u64, fault: Fault) -> anyhow::Result<()> {
        let until = clock::after(self.duration);
        let refuses = || self.session.view(id).is_some_and(|view| view.why_not.is_some());
        // A node that half works may look well from outside, so it has to confirm the fault itself.
        let has_fault = || self.session.view(id).is_some_and(|view| view.has_fault);
        let is_seen = match fault {
            Fault::SlowDisk | Fault::OneWayLink => wait_until(EFFECT_TIMEOUT, &has_fault).await,
            Fault::FullDisk => wait_until(EFFECT_TIMEOUT, &refuses).await,
            _ => timeout(EFFECT_TIMEOUT, self.session.until_gone(&self.nodes)).await.is_ok(),
        };
        ensure!(is_seen, "the fault had no visible effect on node {id}: see its standard error");
        self.note(&|fault, _| fault.confirmed = true);
        if let Some(words) = problem_words(fault)
            && !Box::pin(step_aside::watch(self.session, id, words)).await
        {
            return Ok(());
        }
        self.hold(until).await;
        Ok(())
    }

    /// Waits for `until` while the other nodes relay mail. Returns early if they stop, because the
    /// fault may then be causing a real outage.
    pub(super) async fn hold(&self, until: Instant) {
        let timeline = &self.session.timeline;
        let mut relays = self.relays_within(EFFECT_TIMEOUT).await;
        if relays {
            timeline.event("the other nodes accept and deliver mail");
        }
        while relays && clock::now() < until {
            relays = self.relays_within(STALL_TIMEOUT).await;
        }
        if !relays {
            // If no node answers, this machine may be the one that is cut off.
            let is_seen = !self.session.views.borrow().is_empty();
            self.note(&|fault, _| (fault.stalled, fault.confirmed) = (is_seen, is_seen));
            timeline.event("the other nodes relay NO mail, so the fault must end now");
        }
    }

    /// Returns true once a message that is sent after the call has arrived.
    async fn relays_within(&self, limit: Duration) -> bool {
        let timeline = &self.session.timeline;
        let since = timeline.now_ms();
        wait_until(limit, &|| timeline.history().has_relayed(since, None)).await
    }

    /// Waits until every node of `sessions` has caught up and accepted a new message. Returns true if so.
    pub(super) async fn recover(&self, sessions: &[&Session]) -> bool {
        let timeline = &self.session.timeline;
        let since = timeline.now_ms();
        let applied = |session: &&Session| session.views.borrow().values().map(|view| view.applied).max();
        let applied = Vec::from_iter(sessions.iter().map(applied));
        let is_back = |(session, applied): (&&Session, &Option<u64>)| {
            session.link.members.iter().all(|member| {
                let history = timeline.history();
                let last = history.sent.iter().rev().find(|sent| sent.node == session.number(member.id));
                last.is_some_and(|sent| sent.is_accepted() && sent.begun_ms >= since)
                    && session.is_serving(member.id)
                    && session.view(member.id).map(|view| view.applied) >= *applied
            })
        };
        let is_whole = wait_until(self.timeout, &|| sessions.iter().zip(&applied).all(is_back)).await;
        self.note(&|fault, now| fault.recovered_ms = is_whole.then_some(now));
        timeline.event(if is_whole { "all nodes take mail" } else { "NOT all nodes take mail again" });
        is_whole
    }
}

/// Sends beats until the node closes the lifeline.
pub(super) async fn beat(mut lifeline: Connection) {
    while lifeline.write(b".").await.is_ok() {
        sleep(BEAT).await;
    }
}
