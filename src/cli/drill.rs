//! Commands for failover drills.

use std::process::ExitCode;

use clap::Subcommand;

#[derive(Subcommand)]
pub(super) enum DrillCommand {}

pub(super) fn run(command: DrillCommand) -> anyhow::Result<ExitCode> {
    match command {}
}
