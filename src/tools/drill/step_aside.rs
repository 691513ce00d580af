//! Watches a leader that half works: whether it steps aside, and what `status` says meanwhile.

use futures_util::future::join;
use holdfast_base::clock;
use holdfast_control::admin::answers::status::Status;

use super::history::StepAside;
use super::session::{Session, wait_until};
use super::step_aside_verdict::WITHIN;
use super::timeline::Timeline;

/// Watches the fault of node `id`, for which `status` must have a problem with `words`. Returns
/// true if the other nodes have taken over the mail.
pub(super) async fn watch(session: &Session, id: u64, words: &'static str) -> bool {
    let timeline = &session.timeline;
    let deadline = clock::after(WITHIN);
    note(timeline, &|seen, _| seen.words = words);
    let mail = async {
        if !wait_until(WITHIN, &|| session.leader().is_some_and(|leader| leader != id)).await {
            timeline.event(&format!("node {id} has NOT stepped aside"));
            return false;
        }
        note(timeline, &|seen, now| seen.led_ms = Some(now));
        let since = timeline.now_ms();
        let mut others = Vec::from_iter(session.link.members.iter().map(|member| member.id));
        others.retain(|other| *other != id);
        let flows = || others.iter().all(|other| timeline.history().has_relayed(since, Some(*other)));
        let flows = wait_until(deadline.saturating_duration_since(clock::now()), &flows).await;
        note(timeline, &|seen, now| seen.flowed_ms = flows.then_some(now));
        if !flows {
            timeline.event("NOT all other nodes relay mail, so the fault must end now");
        }
        flows
    };
    let status = async {
        let line = |status: &Status| status.problems.iter().find(|line| line.contains(words)).cloned();
        let status = session.wait_for_status(WITHIN, &|status| line(status).is_some()).await;
        let Some(problem) = status.as_ref().and_then(line) else {
            return timeline.event("status does NOT name the fault");
        };
        timeline.event(&format!("status is red: {problem}"));
        note(timeline, &|seen, now| (seen.red_ms, seen.problem) = (Some(now), Some(problem.clone())));
    };
    join(mail, Box::pin(status)).await.0
}

/// Waits for `status` to turn green after a fault that [`watch`] has seen it name.
pub(super) async fn watch_end(session: &Session) {
    let timeline = &session.timeline;
    let red_ms = timeline.history().faults.last().and_then(|fault| fault.step_aside.as_ref()?.red_ms);
    if red_ms.is_some() {
        let is_green = session.wait_for_status(WITHIN, &Status::is_good).await.is_some();
        note(timeline, &|seen, now| seen.green_ms = is_green.then_some(now));
        timeline.event(if is_green { "status is green" } else { "status is NOT green again" });
    }
}

/// Changes the record of the running fault. `change` also gets the current time.
fn note(timeline: &Timeline, change: &dyn Fn(&mut StepAside, u64)) {
    if let Some(fault) = timeline.history().faults.last_mut() {
        change(fault.step_aside.get_or_insert_default(), timeline.now_ms());
    }
}
