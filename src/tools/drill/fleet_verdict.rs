//! Pure. The judgements that a fleet's drill adds: the takeover, and one finding for all clusters.
//!
//! `take_over` is broken if the takeover fails, or if test mail that was queued in the crashed
//! datacenter does not arrive while that is down. `recovery` also requires that it is back in the
//! fleet, and that all copies are up to date. In JSON, `datacenters` has each cluster's balances.

use holdfast_control::operations::drill::record::Verdict::{self, Broken, Kept, Unchecked};
use holdfast_core::text::{counted, measured_duration};

use super::history::{History, TakeOver};

/// Judges whether the heir delivered the crashed datacenter's mail while that was down.
pub(super) fn take_over(history: &History) -> (Verdict, String) {
    let Some((fault, answer)) = history.faults.iter().find_map(|it| Some((it, it.take_over.as_ref()?)))
    else {
        return (Unchecked, "no takeover was seen to end".into());
    };
    let done = match answer {
        TakeOver::Done(done) => done,
        TakeOver::Failed(why) => return (Broken, format!("the takeover failed: {why}")),
    };
    let arrivals = history.left_behind(fault);
    let is_late = |at: &&Option<u64>| at.is_none_or(|at_ms| fault.ended_ms.is_some_and(|end| at_ms > end));
    let late = arrivals.values().filter(is_late).count();
    let waited = counted(arrivals.len(), "test message");
    let verdict = if fault.ended_ms.is_some() { Broken } else { Unchecked };
    match arrivals.values().flatten().max() {
        _ if late > 0 => {
            (verdict, format!("{late} of {waited} did not arrive while the datacenter was down"))
        }
        None => (Unchecked, "no test mail waited in the datacenter".into()),
        Some(last_ms) => {
            let after = measured_duration(last_ms - fault.began_ms.unwrap_or(0));
            (Kept, format!("{} delivered the {waited} left behind, within {after} of the crash", done.heir))
        }
    }
}

/// Joins the findings of the named clusters: the worst verdict, with the clusters that have it.
pub(super) fn join(findings: &[(&str, (Verdict, String))]) -> (Verdict, String) {
    let worst = findings.iter().map(|(_, (verdict, _))| *verdict).max().unwrap_or(Unchecked);
    let named = Vec::from_iter(findings.iter().filter(|(_, (verdict, _))| *verdict == worst));
    match named.as_slice() {
        [] => (worst, "the clusters were not read".into()),
        [(_, (_, text)), ..] if findings.iter().all(|(_, (_, other))| other == text) => {
            (worst, format!("in each datacenter, {text}"))
        }
        _ => (
            worst,
            Vec::from_iter(named.iter().map(|(name, (_, text))| format!("in {name}, {text}"))).join("; "),
        ),
    }
}
