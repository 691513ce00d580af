//! Faults that the operator causes. The drill goes by what it observes, never by the Enter key.
//!
//! If other nodes fail too, the labels are wrong and the verdict is `broken`. If a node was
//! unreachable during `power-feed` but kept running, it is `unchecked`.

use std::io::Read;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::LocalBoxFuture;
use holdfast_base::clock;
use holdfast_control::operations::drill::inspect::name_nodes;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::catalog::Feed;
use super::faults::Step;
use super::session::wait_until;

/// Time after Enter at which the operator is told that nothing has been seen yet.
const REMINDER_DELAY: Duration = Duration::from_secs(4);

/// Asks the operator to cut a feed and to restore it.
pub(super) async fn cut_feed(step: &Step<'_>, feed: Feed, label: &str) -> anyhow::Result<()> {
    let session = step.session;
    let timeline = &step.session.timeline;
    let name = format!("{} {label}", feed.noun());
    let nodes = name_nodes(&step.nodes);
    let before = session.views.borrow().clone();
    let mut enter = enter_key();
    step.open(&format!("ACTION: now cut {name} ({nodes}); Enter when done"));
    let reminder = format!("the cluster still reaches {nodes}; waiting");
    let gone = remind_until(step, &mut enter, &reminder, Box::pin(session.until_gone(&step.nodes)));
    timeout(step.timeout, gone).await.ok().with_context(|| format!("{name} was not seen to fail"))?;
    let began_ms =
        step.nodes.iter().filter_map(|id| timeline.history().states(*id).last().map(|span| span.1)).min();
    step.note(&|fault, _| (fault.began_ms, fault.confirmed) = (began_ms, true));
    timeline.event(&format!("FAULT: the cluster has lost {nodes}"));
    step.hold(clock::after(step.duration)).await;
    timeline.event(&format!("ACTION: now restore {name}; Enter when done"));
    let is_back = || step.nodes.iter().all(|id| session.is_serving(*id));
    let back = async {
        wait_until(step.timeout, &is_back).await;
    };
    remind_until(step, &mut enter, &format!("no sign of {nodes} yet; waiting"), Box::pin(back)).await;
    ensure!(is_back(), "{nodes} did not come back within --timeout");
    step.note(&|fault, now| fault.ended_ms = Some(now));
    timeline.event(&format!("HEAL: the cluster has {nodes} again"));
    for id in step.nodes.iter().filter(|_| feed == Feed::Power) {
        let (Some(old), Some(new)) = (before.get(id), session.view(*id)) else { continue };
        let remark = if new.starts == old.starts {
            step.note(&|fault, _| fault.confirmed = false);
            "was unreachable, but kept running"
        } else if new.boot_id == old.boot_id {
            "started anew, but its machine was not seen to reboot"
        } else {
            "started anew after its machine had rebooted"
        };
        timeline.event(&format!("node {id} {remark}"));
        step.note(&|fault, _| fault.remarks.push(format!("Node {id} {remark}.")));
    }
    Ok(())
}

/// Waits for `seen`. An Enter that `seen` does not soon follow is answered with `reminder`.
async fn remind_until(
    step: &Step<'_>,
    enter: &mut mpsc::Receiver<()>,
    reminder: &str,
    seen: LocalBoxFuture<'_, ()>,
) {
    // Discards a late answer to the previous prompt.
    let _stale = enter.try_recv();
    let remind = async {
        while enter.recv().await.is_some() {
            sleep(REMINDER_DELAY).await;
            step.session.timeline.progress(reminder);
        }
        std::future::pending().await
    };
    tokio::select! { () = seen => {}, () = remind => {} }
}

/// Reports each line end on standard input. The thread does not keep the process from ending.
fn enter_key() -> mpsc::Receiver<()> {
    let (pressed, enter) = mpsc::channel(1);
    std::thread::spawn(move || {
        let bytes = std::io::stdin().lock().bytes().map_while(Result::ok);
        bytes.filter(|byte| *byte == b'\n').try_for_each(|_| pressed.blocking_send(()))
    });
    enter
}
