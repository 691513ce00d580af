//! Opaque questions between members, for the layers above. They need no leader and no quorum.

use std::time::Duration;

use bytes::Bytes;

use crate::cluster::{Answerer, Cluster};
use crate::peer::frame::{PeerRequest, PeerResponse};

/// Most bytes of an answer. Proposals share its connection, and must not wait long behind it.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// The reason why a member gave no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoAnswer {
    /// It took too long.
    Timeout,
    /// It was not reached, or the connection ended.
    Unreachable,
    /// It is starting, knows no questions, or has too much to say.
    Refused,
}

impl Cluster {
    /// Sets what answers this node's questions. Only the first call has an effect.
    pub fn set_answerer(&self, answerer: Answerer) {
        drop(self.inner.answerer.set(answerer));
    }

    /// Puts a question to the member `id`, which may be this node.
    ///
    /// # Errors
    /// If no answer comes within `time_limit`.
    pub async fn ask_member(
        &self,
        id: u64,
        question: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, NoAnswer> {
        let ask = async {
            match self.peer(id) {
                _ if id == self.id() => Some(self.answer(question).await),
                // The timeout below comes first, and so differs from a lost connection.
                Some(peer) => peer.ask(PeerRequest::Question, vec![question], time_limit * 2).await.ok(),
                None => None,
            }
        };
        let answer = tokio::time::timeout(time_limit, ask).await.or(Err(NoAnswer::Timeout))?;
        match answer.ok_or(NoAnswer::Unreachable)? {
            (PeerResponse::Done, answer) => Ok(answer),
            _ => Err(NoAnswer::Refused),
        }
    }

    pub(crate) async fn answer(&self, question: Bytes) -> (PeerResponse, Bytes) {
        let failed = |why: &str| (PeerResponse::Failed(why.into()), Bytes::new());
        let Some(answerer) = self.inner.answerer.get() else { return failed("this node is starting") };
        match answerer(question).await {
            answer if answer.len() <= ANSWER_BYTES_MAX => (PeerResponse::Done, answer),
            _ => failed("the answer is too long"),
        }
    }
}
