//! Runs a built-in drill from its pre-flight checks to its summary.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::{join, try_join};
use holdfast_control::admin::answers::status::Status;
use holdfast_control::admin::calls;
use holdfast_control::admin::client::AdminClient;
use holdfast_control::operations::drill::state::Fault;
use tokio::time::sleep;

use super::catalog::{Cause, Scenario, problem_words};
use super::faults::Step;
use super::history::{Evidence, Setup};
use super::session::{Addresses, Session, stop_signal, wait_until};
use super::summary::Summary;
use super::timeline::{Printer, Timeline};
use super::traffic::{Load, Traffic};
use super::{evidence, manual, step_aside};

/// Longest time of undisturbed traffic before and after the fault.
pub(super) const BASELINE: Duration = Duration::from_secs(3);
/// Time without an answer from any node after which the nodes have healed and the drill gives up.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Longest wait for `status` to forget a fault that has ended. That takes 15 s for one that has come back.
const GREEN_TIMEOUT: Duration = Duration::from_secs(25);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// The operator's choices for a built-in drill.
pub struct Plan {
    pub scenario: Scenario,
    pub addresses: Addresses,
    pub load: Load,
    /// The least time for which the fault lasts.
    pub duration: Duration,
    /// Longest wait for the operator, for recovery or for delivery.
    pub timeout: Duration,
}

/// Runs a drill. An error means that it was refused before any fault.
pub async fn run(client: AdminClient, plan: &Plan, print: Printer) -> anyhow::Result<Summary> {
    let begin =
        Session::begin(client, Some(&plan.scenario), &plan.addresses, Timeline::new(None, None, print));
    let (session, setup) = Box::pin(begin).await.context("drill refused")?;
    let is_manual = matches!(plan.scenario.drill.cause, Cause::Operator(_));
    let stop = stop_signal()?;
    let evidence = tokio::select! {
        evidence = Box::pin(exercise(&session, &setup, plan)) => evidence.map_err(|error| format!("{error:#}")),
        why = session.interruption(if is_manual { plan.timeout } else { SILENCE_MAX }) => Err(why),
        () = stop => Err("the operator stopped the drill".into()),
        never = show_progress(&session.timeline) => match never {},
    };
    let evidence = evidence.unwrap_or_else(|why| {
        let next = if is_manual { "restore whatever you have cut" } else { "any fault heals now" };
        session.timeline.event(&format!("STOP: {why}; {next}"));
        Evidence { interrupted: Some(why), ..Evidence::default() }
    });
    let history = session.timeline.history().clone();
    session.end().await;
    Ok(Summary::new(Some(&plan.scenario), &setup, &history, &evidence))
}

async fn exercise(session: &Session, setup: &Setup, plan: &Plan) -> anyhow::Result<Evidence> {
    let traffic = Traffic::new(setup, &session.timeline, plan.load, 1);
    let send = async {
        traffic.run().await;
        Ok(())
    };
    let faults = async { Box::pin(cause_faults(session, setup, plan)).await.map(|()| traffic.stop()) };
    try_join(send, faults).await?;
    Ok(Box::pin(evidence::gather(&session.link, &session.timeline, setup, plan.timeout)).await)
}

/// Lets undisturbed mail flow for a moment, and fails unless all of it is accepted.
pub(super) async fn check_flow(timeline: &Timeline, setup: &Setup, plan: &Plan) -> anyhow::Result<()> {
    let flows = wait_until(plan.timeout, &|| !timeline.history().received.is_empty()).await;
    sleep(BASELINE.min(plan.duration)).await;
    let failed = timeline.history().sent.iter().find_map(|sent| sent.failure(setup));
    ensure!(
        flows && failed.is_none(),
        "mail fails even without a fault ({})",
        failed.unwrap_or("no delivery".into())
    );
    Ok(())
}

async fn cause_faults(session: &Session, setup: &Setup, plan: &Plan) -> anyhow::Result<()> {
    let cause = plan.scenario.drill.cause;
    let baseline = BASELINE.min(plan.duration);
    check_flow(&session.timeline, setup, plan).await?;
    let was_green = Box::pin(session.status()).await.is_some_and(|status| status.is_good());
    // A red status could show neither such a fault nor its end.
    let needs_green = cause.fault().and_then(problem_words).is_some();
    ensure!(was_green || !needs_green, "`holdfast status --check` fails even without a fault");
    // Leadership may have moved since the pre-flight checks.
    let survey = session.link.call_leader(&calls::drill_survey(&session.link.secret)).await?;
    for nodes in plan.scenario.steps(&survey)? {
        let step = Step { session, nodes, duration: plan.duration, timeout: plan.timeout };
        match cause {
            Cause::Handover => step.hand_over().await?,
            Cause::SinkOutage => step.take_sink_down().await?,
            Cause::Node(fault, _) => step.inflict(fault).await?,
            Cause::Operator(feed) => manual::cut_feed(&step, feed, &plan.scenario.label).await?,
            Cause::Datacenter | Cause::OtherDatacenters => {
                bail!("{} is a drill of a fleet", plan.scenario.drill.name)
            }
        }
        let (is_whole, ()) = join(step.recover(&[session]), Box::pin(step_aside::watch_end(session))).await;
        if !is_whole {
            return Ok(());
        }
        let is_momentary = matches!(cause, Cause::Handover | Cause::Node(Fault::Restart, _));
        sleep(if is_momentary { plan.duration } else { baseline }).await;
    }
    // A problem stays listed for some seconds, and would refuse a drill that follows at once.
    if was_green {
        session.wait_for_status(GREEN_TIMEOUT, &Status::is_good).await;
    }
    Ok(())
}

pub(super) async fn show_progress(timeline: &Timeline) -> Infallible {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let history = timeline.history();
        // A prompt stays the last line.
        if history.events.last().is_none_or(|event| !event.text.starts_with("ACTION")) {
            let accepted = history.sent.iter().filter(|sent| sent.is_accepted()).count();
            timeline.progress(&format!("so far {accepted} accepted, {} arrivals", history.received.len()));
        }
    }
}
