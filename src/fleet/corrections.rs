//! Before it adopts rows, an heir asks the other clusters which of them are outdated or settled.
//!
//! It may have been away, or cut off from the home, while the witness was told the results. A
//! cluster that does not answer only costs duplicates, so adoption goes on without it.

use std::sync::Arc;

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_core::queue::Message;
use holdfast_core::queue::fleet::{ClusterNumber, Listed, Update, Verdict};
use holdfast_storage::codec;

use super::context::{CALL_TIMEOUT, FleetContext};
use super::leader_state::LeaderState;
use super::link::Service;
use super::peers::AWAY_AFTER;
use super::updates;
use super::wire::{Answer, Request};

/// Bytes of corrections from which an answer leaves the other rows for the next request.
const BYTES_MAX: usize = 256 << 10;
/// Nodes of one cluster that are asked before adoption goes on without it.
const ATTEMPTS_MAX: usize = 2;

/// Checks an heir's `rows`.
pub(super) async fn answer(context: &FleetContext, rows: &[Listed]) -> Answer {
    let mut updates = Vec::new();
    let mut bytes = 0;
    let mut checked = 0;
    for listed in rows {
        if let Some(update) = lock(&context.queue).correction_of(listed) {
            bytes += codec::encode(&update).len();
            if bytes > BYTES_MAX && !updates.is_empty() {
                break;
            }
            updates.push(update);
        }
        checked += 1;
        tokio::task::consume_budget().await;
    }
    Answer::Corrections { checked, updates }
}

/// The clusters that an heir asks during one walk over its rows.
pub(super) struct Witnesses(Vec<ClusterNumber>);

impl Witnesses {
    /// Chooses the keepers whose leader answers.
    pub(super) fn new(context: &FleetContext) -> Witnesses {
        let answers = |it: &ClusterNumber| clock::now() < context.peer(*it, |peer| peer.led_at) + AWAY_AFTER;
        Witnesses(context.keepers().into_iter().filter(answers).collect())
    }

    /// Commits the corrections of `rows`, and keeps only those rows that may be adopted now.
    pub(super) async fn correct(
        &mut self,
        context: &FleetContext,
        leader_state: &LeaderState,
        rows: &mut Vec<Arc<Message>>,
    ) -> Result<(), String> {
        for witness in self.0.clone() {
            if rows.is_empty() {
                break;
            }
            let Some((checked, corrections)) = ask(context, witness, rows).await else {
                self.0.retain(|other| *other != witness);
                continue;
            };
            rows.truncate(checked as usize);
            let ids = Vec::from_iter(corrections.iter().map(Update::id));
            let verdicts = updates::apply(context, leader_state, witness, corrections).await?;
            // The witness offers those DSNs, and the next walk finds them here.
            let waiting = ids.iter().zip(verdicts).filter(|(_, verdict)| *verdict == Verdict::LacksNotices);
            waiting.for_each(|(id, _)| rows.retain(|row| row.id != *id));
        }
        Ok(())
    }
}

async fn ask(
    context: &FleetContext,
    witness: ClusterNumber,
    rows: &[Arc<Message>],
) -> Option<(u32, Vec<Update>)> {
    let request = Request::Corrections(rows.iter().filter_map(|row| Listed::of(row)).collect()).encode(&[]);
    for attempt in 0..ATTEMPTS_MAX {
        let answer = context.ask((witness, attempt), Service::Sync, request.clone(), CALL_TIMEOUT).await;
        if let Ok(Answer::Corrections { checked, updates }) = answer {
            return Some((checked, updates));
        }
    }
    None
}
