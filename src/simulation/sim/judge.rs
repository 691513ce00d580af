//! Checks at the end of a run. Each recipient of acknowledged mail has it, or its sender has a DSN.
//! No refused message was delivered, no settled one is on a disk, and the nodes agree.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use holdfast_base::sync::lock;
use holdfast_control::operations::error::OperationError;
use holdfast_core::queue::Queue;

use super::mail::{Told, is_long, marked};
use super::relay::{NODES, Running, place_of};
use super::world::World;
use super::{record_writers, sites};

/// Whether somebody leads and all nodes know all routes.
pub fn is_ready(world: &World) -> bool {
    world.running().len() as u64 == NODES
        && world.running().values().all(|node| lock(&node.queue).routes().len() == sites::DOMAINS.len())
}

/// Whether all nodes serve and no mail is left anywhere.
pub fn is_settled(world: &World) -> bool {
    let running = world.running();
    let is_empty = |queue: &Queue| {
        queue.totals().messages + queue.copy_totals().messages == 0 && queue.quarantine_usage(None).items == 0
    };
    let has_old_log = |node: &Running| !node.cluster.set_aside_logs().unwrap().is_empty();
    running.len() == world.nodes.len()
        && !running.values().any(has_old_log)
        && running.values().all(|node| is_empty(&lock(&node.queue)))
}

/// What came of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    pub accepted: u64,
    pub refused: u64,
    pub unknown: u64,
    pub taken: u64,
    pub noticed: u64,
    pub repeated: u64,
    /// Repetitions that customers had asked for: they took it, and did not say so.
    pub ambiguous: u64,
    /// Changes of records that were confirmed, and that lost a race.
    pub changes: u64,
    pub conflicts: u64,
    /// What happened, in a number.
    pub trace: u64,
    pub simulated: Duration,
    pub real: Duration,
}

impl Summary {
    /// For adding up.
    pub fn counts(&self) -> [(&'static str, u64); 9] {
        [
            ("accepted", self.accepted),
            ("refused", self.refused),
            ("unknown", self.unknown),
            ("taken", self.taken),
            ("noticed", self.noticed),
            ("repeated", self.repeated),
            ("changes", self.changes),
            ("conflicts", self.conflicts),
            ("simulated_ms", self.simulated.as_millis() as u64),
        ]
    }

    /// Prints the counts and the world's faults, for the sum over all seeds.
    pub fn printed(self, world: &World) -> Summary {
        let counts = self.counts().into_iter().map(|(what, count)| (what.to_string(), count));
        let counts = counts.chain(world.faults.clone()).map(|(what, count)| format!("{what}={count}"));
        println!("counts {}", Vec::from_iter(counts).join(" "));
        self
    }

    pub fn took(self, simulated: Duration, real: Duration, trace: u64) -> Summary {
        Summary { simulated, real, trace, ..self }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary {
            accepted,
            refused,
            unknown,
            taken,
            noticed,
            repeated,
            ambiguous,
            changes,
            conflicts,
            trace,
            simulated,
            real,
        } = self;
        let simulated = simulated.as_secs_f64();
        let real = real.as_secs_f64();
        write!(
            f,
            "{accepted} accepted, {refused} refused, {unknown} unknown; {taken} taken, {noticed} noticed, {repeated} repeated where {ambiguous} had no answer; \
             {changes} changes, {conflicts} conflicts; trace {trace:016x}, {simulated:.0} s in {real:.1} s, {:.0} times as fast",
            simulated / real
        )
    }
}

/// The verdict on a run that has healed.
pub fn judge(world: &World) -> Result<Summary, String> {
    let ledger = lock(&world.ledger);
    let mut summary = Summary { ambiguous: ledger.ambiguous, ..Summary::default() };
    for (number, mail) in &ledger.mails {
        match mail.told {
            Told::Accepted => summary.accepted += 1,
            Told::Refused => summary.refused += 1,
            Told::Nothing => summary.unknown += 1,
        }
        let settled = |r: &String| u32::from(mail.taken[r] > 0) + u32::from(mail.noticed[r] > 0);
        let settled: Vec<u32> = mail.taken.keys().map(settled).collect();
        let wrong = match mail.told {
            _ if settled.contains(&2) => Some("was taken, and its sender told that it failed"),
            _ if ledger.restores.as_ref().is_some_and(|it| it.excuses(*number, mail.told)) => None,
            Told::Accepted if settled.contains(&0) => Some("was acknowledged and is lost"),
            Told::Refused if settled.contains(&1) => Some("was refused and taken"),
            Told::Nothing if settled.contains(&0) && settled.contains(&1) => Some("was half accepted"),
            _ => None,
        };
        if let Some(wrong) = wrong {
            return Err(format!("message {number} {wrong}: {mail:?}"));
        }
        summary.taken += mail.taken.values().filter(|count| **count > 0).count() as u64;
        summary.noticed += mail.noticed.values().filter(|count| **count > 0).count() as u64;
        let counts = mail.taken.values().chain(mail.noticed.values());
        summary.repeated += counts.map(|count| u64::from(count.saturating_sub(1))).sum::<u64>();
    }
    let running = world.running();
    let waiting_pieces: u64 = running.values().map(|node| lock(&node.queue).piece_bytes()).sum();
    for (id, node) in &world.nodes {
        let mut left = node.disk.marks();
        // Pieces of a long message that was never accepted wait for its client to go on.
        if waiting_pieces > 0 {
            left.retain(|(mark, _, _)| {
                let number = marked(*mark);
                let is_accepted = ledger.mails.get(&number).is_none_or(|mail| mail.told == Told::Accepted);
                // A restore can undo an acceptance, and a crash can cut a merge short.
                is_accepted && ledger.restores.is_none() || !is_long(number)
            });
        }
        if !left.is_empty() {
            if let Some(dir) = std::env::var_os("HOLDFAST_SIM_DUMP") {
                world.dump(*id, std::path::Path::new(&dir));
            }
            return Err(format!(
                "on the disk of node {id} are octets of messages (mark, file, offset): {left:x?}"
            ));
        }
    }
    for attempt in ledger.attempts.values() {
        summary.changes += u64::from(attempt.index.is_some());
        summary.conflicts += u64::from(matches!(attempt.error, Some(OperationError::Conflict(_))));
    }
    let mut tables = BTreeMap::new();
    let mut routes = None;
    for (id, node) in &running {
        let queue = lock(&node.queue);
        queue.check();
        record_writers::check(&ledger, &queue).map_err(|why| format!("node {id}: {why}"))?;
        let records: Vec<_> = queue.records().range("", None).collect();
        let traffic = sites::DOMAINS.map(|domain| queue.traffic(Some(domain)));
        let own = format!("{:?} {records:?} {traffic:?} {:?}", queue.routes(), queue.traffic(None));
        let settings =
            Vec::from_iter(queue.routes().iter().map(|(name, it)| (name.clone(), it.route.clone())));
        if tables.entry(place_of(*id)).or_insert_with(|| own.clone()) != &own
            || routes.get_or_insert_with(|| settings.clone()) != &settings
        {
            return Err(format!("node {id} has other routes, records or traffic counts"));
        }
    }
    Ok(summary)
}
