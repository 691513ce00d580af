//! Gives the scheduler this cluster's part of the routes' limits, and announces its claims.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::fleet::{ClusterNumber, FleetTable};
use holdfast_fleet::Heard;
use holdfast_storage::codec;

use super::context::DeliveryContext;
use super::leadership::Leadership;
use crate::schedule::{Division, Other};

/// The name of the claims in a leader's report. The note is empty while it keeps to its even shares.
const NOTE: &str = "limits";
/// Time between two steps.
const INTERVAL: Duration = Duration::from_millis(100);
/// Length of a cluster's turn with a limit that is too small for all.
const TURN_S: u64 = 10;

/// The state of one term.
pub(super) struct RouteShares {
    division: Division,
    note: Arc<Mutex<Vec<u8>>>,
    due: Instant,
}

fn other(number: ClusterNumber, heard: Option<&Heard>) -> Other {
    let heard = heard.filter(|it| it.report.is_leader);
    Other {
        number,
        age_ms: heard.map_or(u64::MAX, |it| {
            clock::now().saturating_duration_since(it.at).as_micros().div_ceil(1000) as u64
        }),
        claims: heard.and_then(|it| codec::decode("claims", it.report.notes.get(NOTE)?).ok()),
    }
}

impl RouteShares {
    pub(super) fn new(context: &DeliveryContext) -> RouteShares {
        let note = Arc::<Mutex<Vec<u8>>>::default();
        let shown = Arc::downgrade(&note);
        let source = move |_| shown.upgrade().map(|it| lock(&it).clone()).unwrap_or_default();
        context.shared_settings.fleet().add_note(NOTE, Box::new(source));
        RouteShares { division: Division::default(), note, due: clock::now() }
    }

    /// Takes a step if one is due. Returns the time until the next, unless no other cluster delivers.
    pub(super) fn update(&mut self, context: &DeliveryContext, leadership: &Leadership) -> Option<Duration> {
        let now = clock::now();
        if now < self.due {
            return Some(self.due - now);
        }
        let (fleet, may_lend) = {
            let queue = lock(&context.queue);
            let others = |fleet: &FleetTable| (fleet.own, Vec::from_iter(fleet.others_delivering()));
            (queue.fleet().map(others).filter(|it| !it.1.is_empty()), queue.may_borrow())
        };
        let allowances = fleet.map(|(own, others)| {
            // The time is read first, so that no report counts as later than it is.
            let now_ms = context.now_ms();
            let demands = lock(&leadership.scheduler).demands();
            let heard =
                if demands.is_empty() { Default::default() } else { context.shared_settings.fleet().heard() };
            let others = Vec::from_iter(others.into_iter().map(|it| other(it, heard.get(&it))));
            let turn = clock::unix_s() / TURN_S;
            let (allowances, claims) = self.division.step((own, &others, may_lend), demands, now_ms, turn);
            *lock(&self.note) = claims.map(|it| codec::encode(&it)).unwrap_or_default();
            self.due = context.shared_settings.background().deadline(INTERVAL);
            allowances
        });
        let next = allowances.is_some().then(|| self.due.saturating_duration_since(clock::now()));
        if lock(&leadership.scheduler).set_allowances(allowances) {
            leadership.job_signal.notify_all();
        }
        next
    }
}
