//! Starts the store, fetches its cluster's journals, and calls every node for questions.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_base::background::{ROUND_MAX, RunsOn};
use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_control::admin::logs::{Called, LogsRequest};
use holdfast_control::operations::log_stores::protocol::StoreQuestion;
use holdfast_control::operations::log_stores::supply::{self, ActRow, ActsCursor};
use holdfast_events::trace::rows::follower::{Follower, Tail};
use holdfast_events::trace::statement::Time;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, LocalSet, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use super::spool::Fetched;
use super::store::{Store, ask_any, now};

const FETCH_INTERVAL: Duration = Duration::from_secs(1);
const ACTS_INTERVAL: Duration = Duration::from_secs(5);
/// Size of a part of an answer. Escaped once more, it still fits into a request.
const PART_BYTES: usize = 400 << 10;
/// Longest wait of a question for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);
/// The questions that are worked on at once.
static TURNS: Semaphore = Semaphore::const_new(4);

/// Runs the store until it is killed, which is safe at any time.
pub fn run(file: &Path) -> anyhow::Result<()> {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    let report_panic = std::panic::take_hook();
    // A store that has lost a thread must not go on reporting that all is well.
    std::panic::set_hook(Box::new(move |panic| {
        report_panic(panic);
        std::process::abort();
    }));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let store = Arc::new(Store::open(file, runtime.handle().clone())?);
    tracing::info!(
        cluster = store.clusters[0].client.cluster_id(),
        "starting the log store {}",
        store.layout.store
    );
    let keeper = store.clone();
    std::thread::Builder::new().name("upkeep".into()).spawn(move || keeper.keep_up())?;
    LocalSet::new().block_on(&runtime, async {
        spawn_local(fetch(store.clone()));
        let mut called = BTreeSet::new();
        loop {
            for (at, cluster) in store.clusters.iter().enumerate() {
                for node in lock(&cluster.members).keys().filter(|node| called.insert((at, **node))) {
                    spawn_local(call(store.clone(), at, *node));
                }
            }
            sleep(FETCH_INTERVAL).await;
        }
    })
}

async fn fetch(store: Arc<Store>) {
    let cursors = store.spool.live().state.splitter.cursors.clone();
    let cluster = &store.clusters[0];
    let mut follower = Follower::new(cursors, Time(0));
    let mut acts = ActsFetcher { request: None, due: clock::now() };
    let job = store.background.register("fetch", RunsOn::Node);
    loop {
        job.begin_round(ROUND_MAX);
        let began = clock::now();
        let answering = cluster.answering();
        let asked =
            Vec::from_iter(answering.iter().filter_map(|node| Some((*node, follower.question(*node)?))));
        let mut failure = None;
        for ((node, _), tail) in asked
            .iter()
            .zip(join_all(asked.iter().map(|it| cluster.ask::<Tail>(it.0, LogsRequest::Tail(it.1)))).await)
        {
            match tail {
                Ok(tail) => follower.add(*node, tail),
                Err(why) => failure = Some(why.context(format!("node {node}"))),
            }
        }
        // A cluster that is wholly away shows in the lag.
        let away = lock(&cluster.members)
            .keys()
            .copied()
            .find(|node| !answering.is_empty() && !answering.contains(node));
        let is_whole = failure.is_none();
        drop(store.note(
            "fetching",
            failure.or(away.map(|node| anyhow::anyhow!("node {node} does not answer"))).map_or(Ok(()), Err),
        ));
        let (round, has_more) = follower.round();
        if round.frames.is_empty() {
            sleep(FETCH_INTERVAL / 5).await;
            continue;
        }
        let writer = store.clone();
        let fetched = Fetched { round, acts: acts.poll(&store).await };
        // Nothing further is fetched meanwhile, so the nodes' journals are the buffer.
        let append = move || {
            let write = || writer.require_room(1).and_then(|()| writer.spool.append(&fetched));
            while writer.note("writing", write()).is_err() {
                std::thread::sleep(FETCH_INTERVAL)
            }
        };
        drop(spawn_blocking(append).await);
        if !has_more {
            if is_whole && !store.spool.live().state.lacks_activity {
                *lock(&store.caught_up_at) = Some(began);
            }
            sleep(FETCH_INTERVAL).await;
        }
    }
}

type Acts = (ActsCursor, Vec<ActRow>);

/// Fetches the audit log and the activity beside the journals, because old activity takes a node seconds.
struct ActsFetcher {
    request: Option<JoinHandle<anyhow::Result<Acts>>>,
    due: Instant,
}

impl ActsFetcher {
    /// Asks if that is due, and returns any answer. The caller appends it before it polls again.
    async fn poll(&mut self, store: &Arc<Store>) -> Option<Acts> {
        if self.request.is_none() && clock::now() >= self.due {
            let (store, request) = (store.clone(), LogsRequest::Acts(store.spool.live().state.acts.clone()));
            self.request = Some(spawn_local(async move { ask_any(&store.clusters[..1], request).await }));
        }
        let request = self.request.as_mut()?;
        // Only a store that is known to be behind may go on without the answer.
        let is_behind = store.spool.live().state.lacks_activity;
        let answer = if is_behind { timeout(FETCH_INTERVAL / 5, request).await.ok()? } else { request.await };
        let acts = store.note("fetching the audit log", answer.expect("a panic ends the store")).ok();
        let has_more = acts.as_ref().is_some_and(|it| supply::is_full(&it.1));
        self.request = None;
        self.due = if has_more { clock::now() } else { clock::after(ACTS_INTERVAL) };
        acts
    }
}

/// Keeps a call to one node open.
async fn call(store: Arc<Store>, at: usize, node: u64) {
    let cluster = &store.clusters[at];
    let mut has_failed = false;
    let job = store.background.register("calls", RunsOn::Node);
    loop {
        job.begin_round(ROUND_MAX);
        let waits = cluster.answering().contains(&node);
        match cluster.ask(node, LogsRequest::Call(store.report(), waits)).await {
            Ok(Called { members, questions, now: theirs }) => {
                *lock(&cluster.members) = members;
                has_failed = false;
                lock(&cluster.answering).insert(node, theirs.0 as i64 - now().0 as i64);
                questions.into_iter().for_each(|it| drop(spawn_local(answer(store.clone(), at, node, it))));
            }
            Err(why) => {
                lock(&cluster.answering).remove(&node);
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(cluster = cluster.client.cluster_id(), node, "{why:#}");
                }
                sleep(FETCH_INTERVAL).await;
            }
        }
    }
}

async fn answer(store: Arc<Store>, at: usize, node: u64, (serial, question): (u64, StoreQuestion)) {
    let turn = timeout(TURN_TIMEOUT, TURNS.acquire()).await;
    let worker = store.clone();
    let has_turn = turn.is_ok();
    let work = move || {
        let answer = if has_turn {
            worker.answer(question).map_err(|why| format!("{why:#}"))
        } else {
            Err("it is busy".into())
        };
        serde_json::json!(answer.inspect_err(|why| tracing::warn!("a question got no answer: {why}")))
            .to_string()
    };
    let text = spawn_blocking(work).await.unwrap_or_default();
    let (mut part, mut rest) = text.split_at(text.floor_char_boundary(PART_BYTES));
    while store.clusters[at]
        .ask(node, LogsRequest::Answer(serial, part.into(), rest.is_empty()))
        .await
        .unwrap_or(false)
        && !rest.is_empty()
    {
        (part, rest) = rest.split_at(rest.floor_char_boundary(PART_BYTES));
    }
}
