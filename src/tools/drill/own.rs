//! The parts of a drill of one's own: `sink`, `send`, `judge` and `clean`. They share a directory.
//!
//! `send` may run several times in a row. `judge` checks all but `service` and `recovery`. The
//! headline says if living nodes turned mail away, or if delivery stopped for 10 s. A node lives
//! while it answers the sink. Within 3 s of a time in which it did not, its refusals are ignored,
//! except those for lack of space.
#![expect(clippy::disallowed_methods, reason = "the drill's directory is on the operator's machine")]

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use holdfast_control::admin::answers::drill::DrillsEnded;
use holdfast_control::admin::calls::{self, Item};
use holdfast_control::admin::client::AdminClient;

use super::evidence;
use super::history::{History, Setup};
use super::link::Link;
use super::session::{Addresses, Session, stop_signal, wait_until};
use super::summary::Summary;
use super::timeline::{Printer, Timeline};
use super::traffic::{Load, Traffic};

/// Holds the [`Setup`] with the drill's secret. `send` and `judge` lock it.
const SETUP_FILE: &str = "drill.json";
/// Holds one record a line.
const JOURNAL_FILE: &str = "journal.jsonl";
const LINE_BYTES_MAX: u64 = 1 << 20;
const SETUP_BYTES_MAX: u64 = 16 << 20;
/// Time that `send` waits for a sink that was started just before it, and still tries the routes.
const SINK_TIMEOUT: Duration = Duration::from_secs(75);
/// Numbers left out between two runs of `send`. A killed run has not recorded its last messages.
const NUMBER_GAP: u64 = 1000;

fn append_to(path: &Path) -> anyhow::Result<File> {
    OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
        .with_context(|| format!("writing {}", path.display()))
}

/// Begins a drill and receives its mail until it is stopped. Returns the number of copies.
pub async fn sink(
    client: AdminClient,
    dir: &Path,
    addresses: &Addresses,
    print: Printer,
) -> anyhow::Result<usize> {
    let name = dir.display();
    fs::create_dir_all(dir).with_context(|| format!("creating {name}"))?;
    let file = append_to(&dir.join(JOURNAL_FILE))?;
    ensure!(
        file.try_lock().is_ok() && !dir.join(SETUP_FILE).exists(),
        "{name} holds another drill: choose a new directory"
    );
    file.set_len(0)?;
    let begin = Session::begin(client, None, addresses, Timeline::new(None, Some(file), print));
    let (session, setup) = Box::pin(begin).await.context("drill refused")?;
    let stop = stop_signal()?;
    let draft = dir.join(format!("{SETUP_FILE}.{}", setup.started_unix_ms));
    append_to(&draft)?
        .write_all(&serde_json::to_vec(&setup)?)
        .with_context(|| format!("writing to {name}"))?;
    fs::rename(draft, dir.join(SETUP_FILE))?;
    session.timeline.progress(&format!(
        "ready for `holdfast drill send {name}`; keep this running until `drill judge` is done"
    ));
    tokio::select! {
        why = session.interruption(Duration::MAX) => session.timeline.event(&why),
        () = stop => session.timeline.event("the sink was stopped"),
    }
    session.end().await;
    if let Some(failure) = session.timeline.failure.get() {
        bail!("{failure}");
    }
    Ok(session.timeline.history().received.len())
}

/// Sends mail for `duration` or until stopped. Returns the numbers of attempts and of 250s.
pub async fn send(
    dir: &Path,
    load: Load,
    duration: Duration,
    print: Printer,
) -> anyhow::Result<(usize, usize)> {
    wait_until(SINK_TIMEOUT, &|| dir.join(SETUP_FILE).exists()).await;
    let (setup, _lock) = lock_setup(dir)?;
    let file = append_to(&dir.join(JOURNAL_FILE))?;
    ensure!(
        file.try_lock().is_err(),
        "the sink of {} has ended: begin anew with `holdfast drill sink`",
        dir.display()
    );
    let earlier = read_history(dir)?;
    let numbers =
        earlier.sent.iter().map(|sent| sent.number).chain(earlier.received.iter().map(|copy| copy.number));
    let timeline = Timeline::new(Some(setup.started_unix_ms), Some(file), print);
    let traffic = Traffic::new(&setup, &timeline, load, numbers.max().map_or(1, |last| last + NUMBER_GAP));
    let signal = stop_signal()?;
    let stop = async {
        let has_failed = || timeline.failure.get().is_some();
        tokio::select! { _ = wait_until(duration, &has_failed) => {}, () = signal => {} }
        traffic.stop();
    };
    tokio::join!(traffic.run(), stop);
    if let Some(failure) = timeline.failure.get() {
        bail!("{failure}");
    }
    let sent = &timeline.history().sent;
    Ok((sent.len(), sent.iter().filter(|sent| sent.is_accepted()).count()))
}

/// Waits for delivery and erasure, and judges everything that was sent so far.
pub async fn judge(
    client: AdminClient,
    dir: &Path,
    timeout: Duration,
    print: Printer,
) -> anyhow::Result<Summary> {
    let (setup, _lock) = lock_setup(dir)?;
    let (link, survey) = Link::open(client).await?;
    ensure!(
        survey.cluster == setup.cluster,
        "{} is a drill of cluster {}: see --config",
        dir.display(),
        setup.cluster
    );
    // The drill may have added a node, and a removed one may still hold bodies.
    let mut members = link.members;
    members.extend(setup.members.iter().cloned());
    members.sort_by_key(|member| member.id);
    members.dedup_by_key(|member| member.id);
    let setup = Setup { members: members.clone(), ..setup };
    let link = Link { client: link.client, secret: setup.secret.clone(), members };
    let timeline = Timeline::new(Some(setup.started_unix_ms), None, print);
    let evidence = Box::pin(evidence::gather(&link, &timeline, &setup, timeout)).await;
    let mut history = read_history(dir)?;
    history.events.append(&mut timeline.history().events);
    history.events.sort_by_key(|event| event.at_ms);
    Ok(Summary::new(None, &setup, &history, &evidence))
}

/// Ends any drill and removes all drills' mail. Returns the leader's answer.
pub async fn clean(client: AdminClient) -> anyhow::Result<Item<DrillsEnded>> {
    let (link, _) = Link::open(client).await?;
    link.call_leader(&calls::drill_clean(&link.secret)).await
}

fn lock_setup(dir: &Path) -> anyhow::Result<(Setup, File)> {
    let name = dir.display();
    let file = File::open(dir.join(SETUP_FILE));
    let file =
        file.with_context(|| format!("{name} holds no drill (start `holdfast drill sink {name}` first)"))?;
    ensure!(file.try_lock().is_ok(), "another `drill send` or `drill judge` uses {name}: wait for it");
    let text = std::io::read_to_string((&file).take(SETUP_BYTES_MAX))?;
    Ok((serde_json::from_str(&text).with_context(|| format!("{name}/{SETUP_FILE} is damaged"))?, file))
}

fn read_history(dir: &Path) -> anyhow::Result<History> {
    let path = dir.join(JOURNAL_FILE);
    let mut file = BufReader::new(File::open(&path).with_context(|| format!("reading {}", path.display()))?);
    let mut history = History::default();
    let mut line = String::new();
    for number in 1_u64.. {
        let damaged = || format!("{}:{number} is damaged", path.display());
        line.clear();
        let read = (&mut file).take(LINE_BYTES_MAX).read_line(&mut line).with_context(damaged)?;
        // The sink may be writing the last line.
        if !line.ends_with('\n') && (read as u64) < LINE_BYTES_MAX {
            break;
        }
        history.push(serde_json::from_str(&line).with_context(damaged)?);
    }
    Ok(history)
}
