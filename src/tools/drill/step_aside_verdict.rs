//! Pure. The judgements that the drills of a half-working leader add: its successor, and `status`.
//!
//! `slow-disk` and `one-way-link` need a green `status --check` before the fault. `step_aside` is
//! kept if within 30 s another node leads, and each healthy node has accepted a test message that
//! then arrived. Otherwise the fault ends. `status` is kept if within 30 s a problem has the words
//! `disk` or `cannot call`, and all is green within 30 s after the fault.
//!
//! Until the leader has stepped aside, clients of any node may wait or get 451. The report counts
//! them, but only later failures break `service`.

use std::time::Duration;

use holdfast_control::operations::drill::record::Verdict::{self, Broken, Kept};
use holdfast_core::text::{measured_duration, short_duration};

use super::history::{FaultRecord, StepAside};

/// Time for the cluster to react to the fault, and again to its end.
pub(super) const WITHIN: Duration = Duration::from_secs(30);

/// Words the time from `from_ms` to `to_ms`. `None` if it is unknown or too long.
fn in_time(from_ms: Option<u64>, to_ms: Option<u64>) -> Option<String> {
    let ms = to_ms?.saturating_sub(from_ms?);
    (Duration::from_millis(ms) <= WITHIN).then(|| measured_duration(ms))
}

fn too_late(what: &str) -> (Verdict, String) {
    (Broken, format!("{what} within {}", short_duration(WITHIN.as_secs())))
}

/// Judges whether another node came to lead, and mail flowed through all healthy nodes.
pub(super) fn successor(fault: &FaultRecord, seen: &StepAside) -> (Verdict, String) {
    match [seen.led_ms, seen.flowed_ms].map(|at_ms| in_time(fault.began_ms, at_ms)) {
        [None, _] => too_late("no other node took the lead"),
        [_, None] => too_late("mail did not flow through every healthy node"),
        [Some(led), Some(flowed)] => (
            Kept,
            format!("another node led after {led}, and every healthy node relayed mail after {flowed}"),
        ),
    }
}

/// Judges whether `status` named the fault, and turned green after its end.
pub(super) fn status(fault: &FaultRecord, seen: &StepAside) -> (Verdict, String) {
    match [in_time(fault.began_ms, seen.red_ms), in_time(fault.ended_ms, seen.green_ms)] {
        [None, _] => too_late(&format!("status listed no problem with “{}”", seen.words)),
        [_, None] => too_late("after the fault, status did not turn green"),
        [Some(red), Some(green)] => {
            (Kept, format!("status named the fault after {red}, and was green {green} after its end"))
        }
    }
}
