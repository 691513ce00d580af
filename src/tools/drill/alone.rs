//! The last datacenter's part in the drill `run-alone`.
//!
//! It also works in a fleet of two, and cannot be scheduled. The fleet defers all new mail until
//! `--alone-after` has passed, which must be five minutes or less. A client that has sent its final
//! dot at the crash waits for `accept_timeout`, gets no reply, and causes a duplicate by retrying.
//!
//! The report states how long each node took to accept test mail again. `take_over` also requires
//! that this datacenter becomes the primary. A 250 waits for only one of two copies, so the crash
//! waits until this datacenter has the mail that has piled up. `take_over` ignores later mail.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use holdfast_base::clock;
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::fleet::{ShowFleet, TakeOver};
use holdfast_control::operations::datacenters::status::KeeperLine;
use holdfast_control::operations::drill::fleet::Adoption;

use super::faults::{EFFECT_TIMEOUT, Step};
use super::link::Link;
use super::session::{Session, wait_until};

/// Longest outage that the drill causes on purpose.
const OUTAGE_MAX: Duration = Duration::from_mins(5);
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Time for a leader to list an accepted message among the changes that a keeper lacks.
const LISTING_TIME: Duration = Duration::from_secs(1);

/// Returns the time for which the last datacenter would defer mail. Fails if the fleet cannot be drilled.
pub(super) async fn check(link: &Link) -> anyhow::Result<Duration> {
    let status = link.call_leader(&Call::from(ShowFleet {})).await?;
    ensure!(status.clusters.len() > 1, "{} is the only cluster of its fleet", status.asked);
    ensure!(status.conflicts == 0, "the last merge has left conflicts; see `holdfast fleet conflicts`");
    let outage = status.timers.alone_after_ms.map(Duration::from_millis).filter(|it| *it <= OUTAGE_MAX);
    outage.context("the fleet would take no mail for over 5 minutes; see `holdfast fleet set --alone-after`")
}

/// Waits until the `living` clusters have all mail that the `lost` ones have accepted so far.
pub(super) async fn wait_for_copies(lost: &[&Session], living: &[&str]) -> anyhow::Result<()> {
    tokio::time::sleep(LISTING_TIME).await;
    let since = clock::now();
    for session in lost {
        loop {
            let waited = clock::now() - since;
            let status = session.link.call_leader(&Call::from(ShowFleet {})).await?;
            let own = status.cluster(&status.asked).context("a cluster has left the fleet")?;
            let Some(late) = late_keeper(&own.keepers, living, waited) else { break };
            ensure!(
                waited < EFFECT_TIMEOUT,
                "{late} lacks copies of {}: see `holdfast fleet status`",
                own.name
            );
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    }
    Ok(())
}

/// Names a `living` keeper that may lack a change that is at least `age` old.
fn late_keeper<'a>(keepers: &'a [KeeperLine], living: &[&str], age: Duration) -> Option<&'a str> {
    let is_late = |it: &&KeeperLine| it.behind_ms.is_none_or(|ms| Duration::from_millis(ms) >= age);
    keepers.iter().filter(is_late).map(|it| it.name.as_str()).find(|name| living.contains(name))
}

/// Takes the `others` over by force. Fails unless that has also made this cluster the primary, if it is in the first cell.
pub(super) async fn take_over(link: &Link, others: &[&str]) -> anyhow::Result<Adoption> {
    let orders = Vec::from_iter(
        others.iter().map(|it| Call::from(TakeOver { name: (*it).into(), force: true, dry_run: false })),
    );
    let done = try_join_all(orders.iter().map(|order| link.call_leader(order))).await?;
    let status = link.call_leader(&Call::from(ShowFleet {})).await?.typed;
    let heir = status.asked.clone();
    ensure!(
        status.cluster(&heir).is_some_and(|own| own.primary || !own.cell.is_first()),
        "{heir} has not got the panel and the quarantine"
    );
    // Each answer counts all adoptions up to its end.
    Ok(Adoption { heir, adopted: done.iter().filter_map(|it| it.adopted).max().unwrap_or(0) })
}

/// Waits until every living node takes mail again, and then for the fault's time while they relay it.
pub(super) async fn hold(step: &Step<'_>) {
    let session = step.session;
    let outage = check(&session.link).await.unwrap_or_default();
    // An earlier 250 does not end the outage: a message that is delivered at once needs no copy.
    let alone = wait_until_alone(&session.link);
    let is_alone = tokio::time::timeout(outage + EFFECT_TIMEOUT, alone).await.is_ok();
    let since = session.timeline.now_ms();
    let takes_mail = |node| {
        let history = session.timeline.history();
        history.sent.iter().rev().any(|it| it.node == node && it.begun_ms >= since && it.is_accepted())
    };
    let all_take_mail = || session.link.members.iter().all(|it| takes_mail(session.number(it.id)));
    if is_alone && wait_until(EFFECT_TIMEOUT, &all_take_mail).await {
        step.note(&|fault, now| fault.alone_ms = Some(now));
        session.timeline.event("each node of the last datacenter has taken mail again");
    }
    step.hold(clock::after(step.duration)).await;
}

/// Returns once the cluster takes mail without copies.
async fn wait_until_alone(link: &Link) {
    loop {
        if let Ok(status) = link.call_leader(&Call::from(ShowFleet {})).await
            && status.cluster(&status.asked).is_some_and(|own| own.alone)
        {
            return;
        }
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}

#[test]
fn the_crash_waits_for_the_survivors_copies_however_long_they_take() {
    let late = |behind_ms| {
        let keeper = |name: &str, behind_ms| KeeperLine { name: name.into(), owed: 1, behind_ms };
        let keepers = [keeper("lv", None), keeper("ny", behind_ms)];
        late_keeper(&keepers, &["ny"], Duration::from_secs(9)).is_some()
    };
    assert_eq!([None, Some(9000), Some(8999), Some(0)].map(late), [true, true, false, false]);
}
