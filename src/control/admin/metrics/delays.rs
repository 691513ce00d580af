//! The gauges of mail that is late or nears its end, and of the last drill.

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Queue;
use holdfast_core::queue::backlog::DomainBacklog;
use holdfast_core::queue::message::Envelope;
use holdfast_tenancy::View;

use super::{Gauges, quoted};
use crate::operations::Operations;
use crate::operations::drill::record::{DrillRecord, Verdict};

/// Most domains whose delay is a series.
const DOMAINS_MAX: usize = 50;
/// Most domains whose mail is read to find those, because the queue is locked meanwhile.
const DOMAINS_READ_MAX: usize = 500;

/// Returns the gauges in the exposition format.
pub(in crate::admin) fn text(operations: &Operations) -> String {
    let mut out = Gauges::default();
    let help = "Routes of the operator whose waiting or kept mail nears the end of its time.";
    out.one("queue_ending_routes", help, operations.endings().len() as u64);
    let queue = lock(&operations.queue);
    let now_s = clock::unix_s();
    let delay = |(since, name): (u64, &str)| {
        (format!("{{domain=\"{}\"}}", quoted(name)), now_s.saturating_sub(since) as f64)
    };
    let help = "Age of the oldest waiting mail, to the minute, at the 50 domains where that is highest.";
    // Note: Label: `domain`. Paused and held mail is left out, and so are strangers' bounces and customers' mail to strangers.
    out.family("domain_delay_seconds", help, delayed(&queue).into_iter().map(delay).collect());
    let view = View::new(&queue, clock::wall());
    let prefix = DrillRecord::prefix();
    let newest = queue.records().range(prefix.as_str(), None).next();
    let newest = newest.map(|(key, _)| prefix.key(&key[prefix.as_str().len()..]));
    let drill = newest.and_then(|key| view.peek(&key).ok().flatten());
    let help = "When the last drill began, Unix time; 0 if there was none.";
    out.one("drill_timestamp_seconds", help, drill.as_ref().map_or(0, |it| it.started_at.0));
    let help = "Whether the last drill broke a promise, or could not check one.";
    out.one("drill_failed", help, drill.is_some_and(|it| it.verdict != Verdict::Kept).into());
    out.0
}

/// Lists the domains whose mail has waited longest, each with the time of that mail. Routed ones come first.
fn delayed(queue: &Queue) -> Vec<(u64, &str)> {
    let is_foreign = |name: &str| queue.route(name).is_none_or(|(route, _)| route == "*");
    let is_stopped = |name: &str, backlog: &DomainBacklog| {
        let is_held = queue.route(name).is_some_and(|(_, entry)| entry.route.is_none());
        is_held || backlog.on_hold == backlog.recipients || queue.pause_covering(name).is_some()
    };
    let domains = queue.backlog().domains().filter(|(name, backlog)| !is_stopped(name, backlog));
    let mut all = Vec::from_iter(
        domains.filter_map(|(name, it)| Some((is_foreign(name), it.oldest_unix_s()?, name, it.sample))),
    );
    all.sort_unstable();
    let is_operators = |sample| {
        let message = Option::and_then(sample, |id| queue.message(id));
        let is_backscatter = |it: &Envelope| it.is_own_dsn() && !it.is_dsn_for_client();
        message.is_none_or(|it| it.envelope.outgoing().is_none() && !is_backscatter(&it.envelope))
    };
    let counted = all
        .into_iter()
        .take(DOMAINS_READ_MAX)
        .filter(|(is_foreign, .., sample)| !is_foreign || is_operators(*sample));
    counted.take(DOMAINS_MAX).map(|(_, since, name, _)| (since, name)).collect()
}
