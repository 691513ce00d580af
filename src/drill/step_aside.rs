//! Watches a leader that half works: whether it steps aside, and what `status` says meanwhile.

use std::time::Duration;

use anyhow::bail;
use futures_util::future::join;
use holdfast_control::admin::answers::status::Status;
use holdfast_control::admin::calls;
use holdfast_relay::clock;
use tokio::time::{sleep, timeout};

use super::faults::Step;
use super::history::StepAside;
use super::session::{Session, wait_until};
use super::step_aside_verdict::WITHIN;

const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which `status` is asked anew, because another node may lead by then.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if `status` is red, because it could then show neither the fault nor its end.
pub(super) async fn check_green(session: &Session) -> anyhow::Result<()> {
    if wait_for_status(session, STATUS_TIMEOUT, &Status::is_good).await.is_none() {
        bail!("`holdfast status --check` fails even without a fault");
    }
    Ok(())
}

/// Watches the fault of node `id`, for which `status` must have a problem with `words`. Returns
/// true if the other nodes have taken over the mail.
pub(super) async fn watch(step: &Step<'_>, id: u64, words: &'static str) -> bool {
    let (session, journal) = (step.session, &step.session.journal);
    let deadline = clock::after(WITHIN);
    step.note(&|fault, _| fault.step_aside = Some(StepAside { words, ..StepAside::default() }));
    let mail = async {
        if !wait_until(WITHIN, &|| session.leader().is_some_and(|leader| leader != id)).await {
            journal.event(&format!("node {id} has NOT stepped aside"));
            return false;
        }
        note(step, &|seen, now| seen.led_ms = Some(now));
        let since = journal.now_ms();
        let mut others = Vec::from_iter(session.link.members.iter().map(|member| member.id));
        others.retain(|other| *other != id);
        let flows = || others.iter().all(|other| journal.history().has_relayed(since, Some(*other)));
        let flows = wait_until(deadline.saturating_duration_since(clock::now()), &flows).await;
        note(step, &|seen, now| seen.flowed_ms = flows.then_some(now));
        if !flows {
            journal.event("NOT all other nodes relay mail, so the fault must end now");
        }
        flows
    };
    let status = async {
        let line = |status: &Status| status.problems.iter().find(|line| line.contains(words)).cloned();
        let status = wait_for_status(session, WITHIN, &|status| line(status).is_some()).await;
        let Some(problem) = status.as_ref().and_then(line) else {
            return journal.event("status does NOT name the fault");
        };
        journal.event(&format!("status is red: {problem}"));
        note(step, &|seen, now| (seen.red_ms, seen.problem) = (Some(now), Some(problem.clone())));
    };
    join(mail, Box::pin(status)).await.0
}

/// Waits for `status` to turn green after a fault that [`watch`] has seen it name.
pub(super) async fn watch_end(step: &Step<'_>) {
    let journal = &step.session.journal;
    let red_ms = journal.history().faults.last().and_then(|fault| fault.step_aside.as_ref()?.red_ms);
    if red_ms.is_some() {
        let is_green = wait_for_status(step.session, WITHIN, &Status::is_good).await.is_some();
        note(step, &|seen, now| seen.green_ms = is_green.then_some(now));
        journal.event(if is_green { "status is green" } else { "status is NOT green again" });
    }
}

fn note(step: &Step<'_>, change: &dyn Fn(&mut StepAside, u64)) {
    step.note(&|fault, now| fault.step_aside.iter_mut().for_each(|seen| change(seen, now)));
}

/// Returns the first status within `limit` that is `wanted`. Like `holdfast status`, it asks the leader.
async fn wait_for_status(
    session: &Session,
    limit: Duration,
    wanted: &dyn Fn(&Status) -> bool,
) -> Option<Status> {
    let ask = async {
        loop {
            if let Some(leader) = session.leader()
                && let Ok(Ok(status)) =
                    timeout(STATUS_TIMEOUT, session.link.call(leader, &calls::status())).await
                && wanted(&status)
            {
                return status.typed;
            }
            sleep(STATUS_INTERVAL).await;
        }
    };
    timeout(limit, Box::pin(ask)).await.ok()
}
