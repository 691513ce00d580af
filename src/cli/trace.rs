//! Commands for message traces.

use std::process::ExitCode;

use clap::Subcommand;

#[derive(Subcommand)]
pub(super) enum TraceCommand {}

pub(super) fn run(command: TraceCommand) -> anyhow::Result<ExitCode> {
    match command {}
}
