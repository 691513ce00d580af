//! The state that the store's threads share, and the checks of its start.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use holdfast_base::background::Background;
use holdfast_base::clock;
use holdfast_base::config::Config;
use holdfast_base::sync::lock;
use holdfast_base::tls::operator::{Operator, Role};
use holdfast_base::tls::x509::X509;
use holdfast_control::admin::calls;
use holdfast_control::admin::client::{AdminClient, Target};
use holdfast_control::admin::logs::LogsRequest;
use holdfast_control::operations::log_stores::protocol::{StoreReport, Task};
use holdfast_control::operations::log_stores::supply::ActsCursor;
use holdfast_events::trace::statement::Time;
use holdfast_tenancy::retention::CLEAR_DAYS;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::runtime::Handle;

use super::archive::Archive;
use super::clickhouse::ClickHouse;
use super::compressing::compress;
use super::layout::{FORMAT, Layout};
use super::settings::{ClusterAccess, Settings};
use super::spool::{Spool, State};
use super::{archive_keys, disk};

const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// The same while a node unpacks old activity.
const ACTS_TIMEOUT: Duration = Duration::from_secs(60);
/// Most problems in a report.
const PROBLEMS_MAX: usize = 20;

/// The way to one cluster.
pub(super) struct Cluster {
    pub(super) client: AdminClient,
    /// The members' admin addresses, as last heard.
    pub(super) members: Mutex<BTreeMap<u64, String>>,
    /// The clock of each member that answers, minus ours, in milliseconds.
    pub(super) answering: Mutex<BTreeMap<u64, i64>>,
}

impl Cluster {
    /// Also returns the name in the certificate.
    fn open(access: &ClusterAccess) -> anyhow::Result<(String, Cluster)> {
        let remedy = || {
            format!(
                "{} is no certificate of a log archive; issue one with `holdfast pki operator NAME --role logs`",
                access.identity.display()
            )
        };
        let operator = Operator::of(X509::read(&access.identity).with_context(remedy)?.der())
            .filter(|it| it.role == Role::Logs)
            .with_context(remedy)?;
        let client = AdminClient::new(&Config::load(&access.config)?, &access.identity)?;
        Ok((
            operator.name,
            Cluster { members: client.addresses().into(), answering: Mutex::default(), client },
        ))
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        node: u64,
        request: LogsRequest,
    ) -> anyhow::Result<T> {
        let is_old = matches!(&request, LogsRequest::Acts(it) if it.activity_until().day() + 1 < now().day());
        let limit = if is_old { ACTS_TIMEOUT } else { CALL_TIMEOUT };
        let (address, call) =
            (lock(&self.members).get(&node).cloned().context("it is no member")?, calls::logs(request));
        let answer = tokio::time::timeout(limit, self.client.call(Target::At(node, &address), &call)).await;
        Ok(answer.with_context(|| format!("node {node} at {address} did not answer"))??.typed)
    }

    pub(super) fn answering(&self) -> Vec<u64> {
        lock(&self.answering).keys().copied().collect()
    }
}

/// Returns the first answer of the nodes of `clusters`.
pub(super) async fn ask_any<T: DeserializeOwned>(
    clusters: &[Cluster],
    request: LogsRequest,
) -> anyhow::Result<T> {
    let mut answer = Err(anyhow!("no node answers"));
    for (cluster, node) in
        clusters.iter().flat_map(|it| it.answering().into_iter().map(move |node| (it, node)))
    {
        answer = cluster.ask(node, request.clone()).await;
        if answer.is_ok() {
            break;
        }
    }
    answer
}

/// An operator's task with its token, and its result once it has run.
pub(super) type Ordered = (u64, Task, Option<Result<Value, String>>);

pub(super) struct Store {
    pub(super) background: Background,
    pub(super) settings: Settings,
    pub(super) layout: Layout,
    pub(super) spool: Spool,
    pub(super) archive: Archive,
    pub(super) index: Option<ClickHouse>,
    /// Its own cluster, then the others.
    pub(super) clusters: Vec<Cluster>,
    pub(super) runtime: Handle,
    pub(super) tasks: Mutex<Vec<Ordered>>,
    /// The last time at which it had all records of the nodes that answer, if any since its start.
    pub(super) caught_up_at: Mutex<Option<Instant>>,
    problems: Mutex<BTreeMap<String, String>>,
    _lock: File,
}

pub(super) fn now() -> Time {
    clock::wall().into()
}

/// Returns the oldest day that is still clear at `time`.
pub(super) fn first_clear_day(time: Time) -> u64 {
    time.day().saturating_sub(CLEAR_DAYS)
}

impl Store {
    pub(super) fn open(file: &Path, runtime: Handle) -> anyhow::Result<Store> {
        let settings = Settings::load(file)?;
        compress(b"")?;
        archive_keys::wrap(b"", &settings.superuser_keys).context("superuser_keys")?;
        if !settings.superuser_keys.iter().all(|it| archive_keys::is_post_quantum(it)) {
            tracing::warn!(
                "superuser_keys are not post-quantum; replace them, and run `holdfast logs rewrap`"
            );
        }
        let archive = Archive::open(&settings.archive)?;
        let (names, clusters): (Vec<_>, Vec<_>) = [&settings.cluster]
            .into_iter()
            .chain(&settings.other)
            .map(Cluster::open)
            .collect::<Result<_, _>>()?;
        let name = &names[0];
        let cluster = clusters[0].client.cluster_id();
        let dir = &settings.dir;
        ensure!(
            names.iter().all(|it| it == name),
            "the identities are those of {}; a log archive has one name in all clusters",
            names.join(", ")
        );
        let index =
            settings.clickhouse.as_ref().map(|it| ClickHouse::new(it, name, runtime.clone())).transpose()?;
        let _lock = std::fs::create_dir_all(dir)
            .and_then(|()| File::open(dir))
            .with_context(|| format!("dir = {}", dir.display()))?;
        ensure!(_lock.try_lock().is_ok(), "another log archive runs in {}", dir.display());
        let layout = Layout { dir: dir.clone(), store: name.clone() };
        // A child of a killed store may still write there, and then the next step removes its own part.
        drop(disk::remove(&layout.scratch()));
        let begin = || {
            begin(&layout, &archive, cluster)
                .context("a new log archive must first look at its files; check `archive`")
        };
        let spool = Spool::open(layout.clone(), settings.buffer.0, begin)?;
        let known = [spool.live().state.store.clone(), spool.live().state.cluster.clone()];
        ensure!(
            known == [name, cluster],
            "{} is that of the log archive {} of cluster {}; use its certificate, or another dir",
            dir.display(),
            known[0],
            known[1]
        );
        let background = {
            let _within = runtime.enter();
            Background::new(Arc::new(|_| std::process::abort()))
        };
        Ok(Store {
            background,
            settings,
            layout,
            spool,
            archive,
            index,
            clusters,
            runtime,
            tasks: Mutex::default(),
            caught_up_at: Mutex::default(),
            problems: Mutex::default(),
            _lock,
        })
    }

    /// Keeps the failure of a `step` in the reports until that step succeeds.
    pub(super) fn note<T>(&self, step: &str, result: anyhow::Result<T>) -> anyhow::Result<T> {
        let mut problems = lock(&self.problems);
        match &result {
            Ok(_) if problems.remove(step).is_some() => tracing::info!("{step} works again"),
            Err(why) if problems.insert(step.into(), format!("{why:#}")).is_none() => {
                tracing::warn!("{step}: {why:#}")
            }
            _ => {}
        }
        result
    }

    /// Fails if the disk has less free space than `reserves` times the reserve.
    pub(super) fn require_room(&self, reserves: u64) -> anyhow::Result<()> {
        let Some(reserve) = self.settings.reserve else { return Ok(()) };
        let disk = rustix::fs::statvfs(&self.settings.dir)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        anyhow::ensure!(
            free >= reserve.0.saturating_mul(reserves),
            "only {} MiB are free, and it fetches nothing below {} MiB; enlarge the disk, or move the archive to a remote",
            free >> 20,
            reserve.0 >> 20
        );
        Ok(())
    }

    /// Returns the time since it had everything. After a start, its newest record tells that.
    fn behind_s(&self) -> u64 {
        if let Some(at) = *lock(&self.caught_up_at) {
            return clock::now().duration_since(at).as_secs();
        }
        let state = &self.spool.live().state;
        let newest = Some(state.fetched_until()).filter(|it| it.0 > 0).unwrap_or(state.created_at);
        now().0.saturating_sub(newest.0) / 1000
    }

    pub(super) fn report(&self) -> StoreReport {
        let has_caught_up = lock(&self.caught_up_at).is_some();
        let is_empty = !has_caught_up && self.spool.live().state.fetched_until().0 == 0;
        StoreReport {
            cluster: self.clusters[0].client.cluster_id().into(),
            behind_s: self.behind_s(),
            problems: lock(&self.problems)
                .iter()
                .take(PROBLEMS_MAX)
                .map(|(step, why)| format!("{step}: {why}"))
                .chain(self.background.problems())
                .chain(is_empty.then(|| "it is new, and waits for its first lines".into()))
                .collect(),
        }
    }
}

/// Begins an empty directory. It takes over what an earlier disk has archived under this name.
fn begin(layout: &Layout, archive: &Archive, cluster: &str) -> anyhow::Result<(u64, State)> {
    ["manifests", "keys", "summaries"]
        .iter()
        .try_for_each(|kind| archive.get(&layout.own(kind), &layout.dir))?;
    let last = layout.head(&layout.dir)?.1;
    // An upload that the loss cut short is in no manifest, so its rows are archived again.
    for owner in disk::names(&layout.dir.join(layout.own("summaries")))? {
        for it in layout.sealed(&owner)?.iter().filter(|it| it.generation >= last.generation) {
            disk::remove(&layout.dir.join(layout.summary(it)))?;
        }
    }
    let store = layout.store.clone();
    let cluster = cluster.into();
    Ok((
        last.generation + 1,
        State {
            format: FORMAT,
            store,
            cluster,
            created_at: now(),
            first_day: last.open_day,
            acts: ActsCursor::before(Time::of_day(
                last.left_out.values().copied().fold(last.open_day, u64::min),
            )),
            left_out: last.left_out,
            lacks_activity: true,
            ..State::default()
        },
    ))
}
