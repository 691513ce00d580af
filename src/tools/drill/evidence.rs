//! Gathers the nodes' state after a drill: waiting mail, readable bodies, routes, the ledger
//! and customers' mail.

use std::time::Duration;

use anyhow::ensure;
use futures_util::future::join_all;
use holdfast_base::clock;
use holdfast_control::admin::calls;
use holdfast_control::operations::drill::mail::NodeMail;
use holdfast_control::operations::drill::search::SearchResult;
use tokio::time::sleep;

use super::history::{Balance, Evidence, Setup};
use super::link::{Link, POLL_INTERVAL};
use super::routes;
use super::timeline::Timeline;

/// First pause between two searches. It doubles, because a search reads whole files.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);
/// Pause before routes that have stopped working are tried once more.
const ROUTE_RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Waits up to `limit` for the drill's mail to leave the queue, and returns the number left.
/// `None` if no leader tells, or the drill has ended.
pub(super) async fn drain(link: &Link, limit: Duration) -> Option<usize> {
    let deadline = clock::after(limit);
    loop {
        let waiting = link.call_leader(&calls::drill_count(&link.secret)).await.map(|count| count.typed);
        if matches!(waiting, Ok(None | Some(0))) || clock::now() > deadline {
            return waiting.ok()?;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for delivery and erasure, and reads all nodes.
pub(super) async fn gather(link: &Link, timeline: &Timeline, setup: &Setup, limit: Duration) -> Evidence {
    gather_all(&[(link, setup)], timeline, limit).await.pop().unwrap_or_default()
}

/// As [`gather`], for each cluster. A fleet erases its copies only once all clusters have delivered.
pub(super) async fn gather_all(
    clusters: &[(&Link, &Setup)],
    timeline: &Timeline,
    limit: Duration,
) -> Vec<Evidence> {
    timeline.event("sending has ended; waiting for the last deliveries");
    let mut all = Vec::new();
    for (link, _) in clusters {
        all.push(Evidence { waiting: drain(link, limit).await, ..Evidence::default() });
    }
    if all.iter().all(|evidence| evidence.waiting.unwrap_or(0) == 0) {
        timeline.event("searching each node's files for the test messages");
        let searches = clusters.iter().zip(&mut all);
        join_all(searches.map(|((link, _), evidence)| Box::pin(search_all(link, timeline, evidence, limit))))
            .await;
    }
    timeline.event("trying the real routes again");
    for ((link, setup), evidence) in clusters.iter().zip(&mut all) {
        Box::pin(read_routes_and_ledger(link, setup, evidence)).await;
    }
    // Last, so that the count includes as many repeats as possible.
    timeline.event("counting real mail in each node's trace data");
    for ((link, _), evidence) in clusters.iter().zip(&mut all) {
        for member in &link.members {
            let mail = Box::pin(read_customer_mail(link, timeline, member.id)).await;
            evidence.mail.insert(member.id, mail);
        }
    }
    all
}

async fn read_customer_mail(link: &Link, timeline: &Timeline, id: u64) -> Result<NodeMail, String> {
    link.poll(id).await.ok_or("it does not answer")?;
    link.customer_mail(id, timeline.now_ms()).await.map_err(|error| format!("{error:#}"))
}

async fn search_all(link: &Link, timeline: &Timeline, evidence: &mut Evidence, limit: Duration) {
    let applied = link.poll_all().await.values().map(|view| view.applied).max().unwrap_or(0);
    let searches = link.members.iter().map(|member| search(link, timeline, member.id, applied, limit));
    for (member, found) in link.members.iter().zip(join_all(searches).await) {
        match found {
            Ok(found) => drop(evidence.searches.insert(member.id, found)),
            Err(error) => timeline.event(&format!("node {} was not searched: {error:#}", member.id)),
        }
    }
}

async fn read_routes_and_ledger(link: &Link, setup: &Setup, evidence: &mut Evidence) {
    evidence.routes = Box::pin(link.survey_routes()).await;
    // One failed connection is no broken route.
    if !routes::failures(&setup.routes, &evidence.routes, &evidence.routes.surveys.keys().copied().collect())
        .is_empty()
    {
        sleep(ROUTE_RETRY_PAUSE).await;
        evidence.routes = Box::pin(link.survey_routes()).await;
    }
    evidence.after = Balance::of_all(&link.poll_all().await);
}

/// Searches a node until it is clean, or `erase_within` has passed since it reached `applied`.
async fn search(
    link: &Link,
    timeline: &Timeline,
    id: u64,
    applied: u64,
    limit: Duration,
) -> anyhow::Result<SearchResult> {
    let deadline = clock::after(limit);
    let erase_by = loop {
        let view = link.view(id).await?;
        if view.applied >= applied {
            break clock::after(Duration::from_millis(view.erase_within_ms));
        }
        ensure!(clock::now() < deadline, "it has not caught up");
        sleep(POLL_INTERVAL).await;
    };
    let mut pause = SEARCH_PAUSE;
    loop {
        sleep(pause.min(erase_by.saturating_duration_since(clock::now()))).await;
        let is_final = clock::now() >= erase_by;
        let found = link.search(id, timeline.now_ms()).await?;
        if found.readable == 0 || is_final {
            return Ok(found);
        }
        pause *= 2;
    }
}
