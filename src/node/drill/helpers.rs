//! The hidden commands that hold the lifeline, their standard input, while a node cannot.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Signal, getppid, kill_process};

use super::lifeline::Lifeline;
use crate::signals::{SignalAction, Signals};

/// Replaces this process by a node. Returns only on failure.
pub(crate) fn exec_node(program: &Path, arguments: Vec<OsString>) -> io::Error {
    Command::new(program).args(arguments).stdin(Stdio::null()).exec()
}

/// Waits for SIGTERM or SIGINT. A reload that was meant for the node is ignored.
pub(super) async fn stop_signal(signals: &mut Signals) {
    while signals.next().await != SignalAction::Stop {}
}

/// Stands in for a crashed node under its process id, then runs the node with `arguments` again.
///
/// # Errors
/// If the node cannot be executed.
pub async fn stay_down(limit: Duration, arguments: Vec<OsString>) -> anyhow::Result<()> {
    let program = std::env::current_exe()?;
    if let (Ok(mut signals), Ok(lifeline)) = (Signals::new(), Lifeline::from_stdin()) {
        tokio::select! {
            () = lifeline.hold(limit) => {}
            () = stop_signal(&mut signals) => return Ok(()),
        }
    }
    tracing::info!("drill: fault crash has ended");
    Err(exec_node(&program, arguments)).context("starting the node after a drill")
}

/// Stops the parent process `node`, and continues it when the fault ends or this helper is stopped.
///
/// # Errors
/// If `node` is not the parent or there is no lifeline. Nothing is stopped then.
pub async fn freeze_parent(limit: Duration, node: i32) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let lifeline = Lifeline::from_stdin()?;
    let parent = || getppid().filter(|parent| parent.as_raw_nonzero().get() == node);
    kill_process(parent().context("the node has ended")?, Signal::STOP)?;
    tokio::select! {
        () = lifeline.hold(limit) => {}
        () = stop_signal(&mut signals) => {}
    }
    Ok(parent().map_or(Ok(()), |parent| kill_process(parent, Signal::CONT))?)
}
