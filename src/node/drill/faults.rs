//! Carries out a drill's fault orders, one at a time.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::FutureExt;
use holdfast_base::config::Config;
use holdfast_control::operations::Operations;
use holdfast_control::operations::drill::state::{Fault, FaultAction, FaultOrder};

use super::helpers::{exec_node, stop_signal};
use super::lifeline::Lifeline;
use crate::signals::Signals;
use crate::{reload, supervisor};

/// Time that each sync takes on a slow disk.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// A drill's demand that the node stop in good order and start again.
pub(crate) struct Restart {
    program: PathBuf,
    /// Hears a real SIGTERM that arrives while the node stops.
    signals: Signals,
}

impl Restart {
    /// Starts the stopped node again, unless an operator has told it to stop meanwhile.
    pub(crate) fn run(mut self) -> anyhow::Result<()> {
        if stop_signal(&mut self.signals).now_or_never().is_some() {
            return Ok(());
        }
        Err(exec_node(&self.program, std::env::args_os().skip(1).collect())).context("restarting for a drill")
    }
}

/// The parts of a node that faults and their checks need.
pub(crate) struct Faults {
    pub(crate) operations: Arc<Operations>,
    /// The node file, which is read again for each fault.
    pub(crate) file: PathBuf,
    pub(crate) started_with: Config,
}

impl Faults {
    /// Serves drills until one orders a restart.
    pub(crate) async fn serve(self) -> Option<Restart> {
        let operations = &self.operations;
        let mut orders = operations.drill.incoming_orders.lock().await;
        loop {
            let order = orders.recv().await?;
            let prepared = self.prepare(&order).await;
            let answer = prepared.as_ref().map(drop).map_err(|why| format!("{why:#}"));
            if order.answer.send(answer).is_ok()
                && let (FaultAction::Arm(fault, limit), Ok(mut lifeline)) = (order.action, prepared)
                && lifeline.beats().await
            {
                let word = fault.word();
                tracing::warn!("drill: fault {word} begins, held from {}", order.sink);
                match cause(operations, fault, limit, lifeline).await {
                    Ok(Some(restart)) => return Some(restart),
                    Ok(None) => tracing::info!("drill: fault {word} has ended"),
                    Err(error) => tracing::error!("drill: fault {word} failed: {error}"),
                }
            }
        }
    }

    /// Checks an order and connects to the sink. An error's text follows the node's name.
    async fn prepare(&self, order: &FaultOrder) -> anyhow::Result<Lifeline> {
        if let FaultAction::Check(Some(fault)) | FaultAction::Arm(fault, _) = order.action {
            self.check(fault).await?;
        }
        let unreachable = || {
            format!(
                "cannot reach this command at {} (choose another address or port with --sink)",
                order.sink
            )
        };
        let mut lifeline = Lifeline::connect(order.sink).await.with_context(unreachable)?;
        if let FaultAction::Arm(..) = order.action {
            lifeline.request_beats(&order.mailbox).await.with_context(unreachable)?;
        }
        Ok(lifeline)
    }

    /// Refuses a fault that the node file forbids, or from which the node would not come back.
    async fn check(&self, fault: Fault) -> anyhow::Result<()> {
        const WOULD_NOT_START: &str = "would not start again";
        let config = Config::load(&self.file).context(WOULD_NOT_START)?;
        ensure!(
            config.drill.allow_faults,
            "allows no faults: set `allow_faults = true` under [drill] in {}",
            self.file.display()
        );
        if matches!(fault, Fault::Crash | Fault::Restart) {
            self.operations.check_start().await.map_err(anyhow::Error::msg).context(WOULD_NOT_START)?;
            let changed = reload::waiting(&self.started_with, &config);
            ensure!(changed.is_empty(), "has changed settings ({}): restart it first", changed.join(", "));
        }
        // The kernel appends " (deleted)" to the path of a replaced program.
        ensure!(
            std::env::current_exe().is_ok_and(|program| program.exists()),
            "runs a program that was replaced on disk: restart it first"
        );
        ensure!(
            fault != Fault::Freeze || std::process::id() != 1,
            "is process 1, which ignores SIGSTOP: run it under an init process"
        );
        Ok(())
    }
}

async fn cause(
    operations: &Operations,
    fault: Fault,
    limit: Duration,
    lifeline: Lifeline,
) -> io::Result<Option<Restart>> {
    let cluster = &operations.cluster;
    let program = std::env::current_exe()?;
    let mut helper = Command::new(&program);
    let limit_ms = limit.as_millis().to_string();
    if matches!(fault, Fault::Crash | Fault::Freeze) {
        supervisor::excuse(limit);
    }
    match fault {
        Fault::Restart => return Ok(Some(Restart { program, signals: Signals::new()? })),
        // Like SIGKILL, execve(2) ends all threads and closes all sockets and files at once.
        Fault::Crash => {
            helper.args(["drill", "stay-down", &limit_ms, "--"]).args(std::env::args_os().skip(1));
            return Err(helper.stdin(lifeline.into_stdin()?).exec());
        }
        Fault::Freeze => {
            helper.args(["drill", "freeze-parent", &limit_ms, &std::process::id().to_string()]);
            helper.stdin(lifeline.into_stdin()?).process_group(0);
            let ended = tokio::process::Command::from(helper).status().await;
            supervisor::excuse(Duration::ZERO);
            ended?;
        }
        Fault::Isolate => keep_up(operations, lifeline, limit, |is_on| cluster.set_isolated(is_on)).await,
        Fault::FullDisk => keep_up(operations, lifeline, limit, |is_on| cluster.set_disk_full(is_on)).await,
        Fault::OneWayLink => {
            keep_up(operations, lifeline, limit, |is_on| cluster.set_unreachable(is_on)).await
        }
        Fault::SlowDisk => {
            let switch = |is_on| cluster.set_sync_delay(if is_on { SLOW_SYNC } else { Duration::ZERO });
            keep_up(operations, lifeline, limit, switch).await;
        }
    }
    Ok(None)
}

/// Turns a fault on with `switch`, and off again when the lifeline ends.
async fn keep_up(operations: &Operations, lifeline: Lifeline, limit: Duration, switch: impl Fn(bool)) {
    switch(true);
    operations.drill.has_fault.store(true, Ordering::Relaxed);
    lifeline.hold(limit).await;
    operations.drill.has_fault.store(false, Ordering::Relaxed);
    switch(false);
}
