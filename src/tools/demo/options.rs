//! The arguments of the demonstration.

use std::path::PathBuf;

use clap::Args;

/// The arguments of `demo`.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// With 3, run a fleet of three clusters, and destroy one with its disks
    #[arg(long, default_value_t = 1, value_name = "1|3")]
    pub(super) datacenters: u8,
    /// Messages to send
    #[arg(long, default_value_t = 1500)]
    pub(super) messages: usize,
    /// Messages per second, over all nodes; in a fleet 60 by default
    #[arg(long, default_value_t = 150, default_value_if("datacenters", "3", "60"))]
    pub(super) rate: u32,
    /// Typical message size in bytes; some messages are smaller and some much larger
    #[arg(long, default_value_t = 4096)]
    pub(super) size: usize,
    /// Keep files and logs in this directory
    #[arg(long)]
    pub(super) keep: Option<PathBuf>,
    /// Afterwards add customers, print links that log you in to the panel, and run until Ctrl-C
    #[arg(long)]
    pub(super) keep_running: bool,
    /// Print the result as JSON
    #[arg(long)]
    pub(super) json: bool,
}
