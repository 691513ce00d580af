//! Counts a snapshot as a copy only once the follower has synced its entries.
//!
//! A follower with a pre-release of openraft 0.10 answers a snapshot at once if it knows those
//! entries as committed, even unsynced. A leader meets such followers during an upgrade. It
//! therefore sends an empty append after each snapshot, whose answer waits for the sync in every
//! version.

use openraft::RaftNetworkV2;
use openraft::errors::{NetworkError, RPCError};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendError};

use super::types::{LogId, TypeConfig, Vote};

/// Attempts to reach a follower after its snapshot. After the last, openraft sends the snapshot again.
pub(super) const CONFIRM_ATTEMPTS_MAX: u32 = 3;

/// Waits until the follower has synced its log up to `last`, the end of a snapshot. Returns the
/// follower's vote.
#[expect(clippy::result_large_err, reason = "the error type is openraft's")]
pub(crate) async fn confirm<L: RaftNetworkV2<TypeConfig>>(
    link: &mut L,
    vote: Vote,
    last: Option<LogId>,
    option: RPCOption,
) -> Result<Vote, RPCError<TypeConfig>> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let request =
            AppendEntriesRequest { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last };
        match link.append_entries(request, option.clone()).await {
            Ok(Ok(_)) => return Ok(vote),
            Ok(Err(AppendError::HigherVote(higher))) => return Ok(higher),
            Ok(Err(AppendError::Conflict { .. })) => {
                return Err(NetworkError::from_string("the follower has lost the snapshot").into());
            }
            Err(error) if attempts == CONFIRM_ATTEMPTS_MAX => return Err(error),
            Err(_) => {}
        }
    }
}
