//! Both ends of `holdfast directory read`. `ldap3` recurses and buffers without bounds, so the
//! process has them.

use std::io::{Read, Write};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use holdfast_tenancy::directory::reading::Reading;
use holdfast_tenancy::directory::settings::Source;
use rustix::process::{
    Resource, Rlimit, Signal, getrlimit, nice, set_parent_process_death_signal, setrlimit,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::order::Order;
use super::{graph, ldap};

const TIME_MAX: Duration = Duration::from_mins(10);
/// Most bytes of an order or a reading: 200,000 of the longest names, escaped.
const DOCUMENT_BYTES_MAX: u64 = 64 << 20;
/// The variable whose presence gives the child the bounds of [`Size::Small`].
const SMALL: &str = "HOLDFAST_SMALL_READING";
/// Lets mail go first on a busy machine.
const NICENESS: i32 = 5;

const TOO_SLOW: &str =
    "The reading took more than ten minutes. Narrow the search, or choose a faster server.";
const DIED: &str = "The server sent a reply that we cannot read: it is malformed or far too large.";
const NOT_STARTED: &str = "There is a fault on our side: the reading could not be started.";

/// The bounds of a child.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    /// Many such children run at once, so that those with a silent server hold up nobody.
    Small,
    Large,
}

impl Size {
    fn memory_bytes_max(self) -> u64 {
        if self == Size::Small { 96 << 20 } else { 1 << 30 }
    }

    fn document_bytes_max(self) -> u64 {
        if self == Size::Small { 2 << 20 } else { DOCUMENT_BYTES_MAX }
    }
}

/// Has a child process carry out `order`. Dropping the future kills it.
///
/// A reading that `is_large`, or turns out so, takes a permit of `large_readers`. It is returned with the
/// reading, whose memory it bounds too.
///
/// # Errors
/// A sentence for the customer, unless all was read.
pub(crate) async fn read<'a>(
    order: &Order,
    is_large: bool,
    large_readers: &'a Semaphore,
) -> Result<(Reading, Option<SemaphorePermit<'a>>), String> {
    if !is_large {
        match read_within(order, Size::Small).await {
            Err(why) if why == DIED => {}
            read => return Ok((read?, None)),
        }
    }
    let permit = large_readers.acquire().await.ok();
    Ok((read_within(order, Size::Large).await?, permit))
}

async fn read_within(order: &Order, size: Size) -> Result<Reading, String> {
    // This path leads to the running version even after an upgrade has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0("holdfast").args(["directory", "read"]).kill_on_drop(true);
    // The allocator would otherwise reserve the whole limit at once.
    command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
    command.envs((size == Size::Small).then_some((SMALL, "1")));
    let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = started
        .inspect_err(|why| tracing::warn!("a directory's reader did not start: {why}"))
        .or(Err(NOT_STARTED))?;
    let (mut input, output) = child.stdin.take().zip(child.stdout.take()).ok_or(NOT_STARTED)?;
    let mut document = Vec::new();
    let exchange = async {
        input.write_all(&serde_json::to_vec(order)?).await?;
        drop(input);
        output.take(size.document_bytes_max()).read_to_end(&mut document).await?;
        child.wait().await
    };
    let status = timeout(TIME_MAX, exchange).await.or(Err(TOO_SLOW))?.or(Err(NOT_STARTED))?;
    let parsed = holdfast_cluster::blocking(move || serde_json::from_slice(&document)).await;
    parsed.ok().and_then(Result::ok).filter(|_| status.success()).unwrap_or_else(|| {
        tracing::info!("a directory's reader gave no result: {status}");
        Err(DIED.into())
    })
}

/// Runs as the child.
///
/// # Errors
/// If the bounds cannot be set, or standard input has no order.
pub fn serve() -> anyhow::Result<()> {
    let size = if std::env::var_os(SMALL).is_some() { Size::Small } else { Size::Large };
    for (resource, max) in [(Resource::Data, size.memory_bytes_max()), (Resource::Cpu, TIME_MAX.as_secs())] {
        let max = Some(getrlimit(resource).maximum.map_or(max, |present| present.min(max)));
        setrlimit(resource, Rlimit { current: max, maximum: max })?;
    }
    set_parent_process_death_signal(Some(Signal::KILL))?;
    nice(NICENESS)?;
    let order: Order = serde_json::from_reader(std::io::stdin().lock().take(DOCUMENT_BYTES_MAX))
        .context("only a node runs this command")?;
    let reading = async {
        match &order.source {
            Source::Ldap(server) => ldap::read(&order, server).await,
            Source::Graph(application) => graph::read(&order, application, TIME_MAX).await,
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(async { timeout(TIME_MAX, reading).await.unwrap_or(Err(TOO_SLOW.into())) });
    let mut output = std::io::stdout().lock();
    Ok(output.write_all(&serde_json::to_vec(&result)?).and_then(|()| output.flush())?)
}
