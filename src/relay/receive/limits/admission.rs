//! Decides whether clients are admitted. A draining or stopping node first fails `/ready`, so that
//! load balancers delay, and refuses clients after `[smtp] stop_delay`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use tokio::sync::watch;

/// The stage of a node between serving and refusing clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdmissionState {
    /// Clients are admitted.
    Open,
    /// Clients are still admitted; an operator began to drain the node at this time.
    Draining(Instant),
    /// Clients get 421 until an operator resumes the node.
    Drained,
    /// Clients are still admitted; the node is stopping.
    Stopping,
    /// Clients get 421, and the listeners are closed.
    Stopped,
}

impl AdmissionState {
    /// Returns true if clients are admitted.
    pub fn admits_clients(self) -> bool {
        !matches!(self, AdmissionState::Drained | AdmissionState::Stopped)
    }

    /// Returns true if the node is draining or drained.
    pub fn is_drained(self) -> bool {
        matches!(self, AdmissionState::Draining(_) | AdmissionState::Drained)
    }

    /// Returns true if the node is neither drained nor stopping.
    pub fn is_in_service(self) -> bool {
        self == AdmissionState::Open
    }
}

/// The admission state that all listeners of a node follow.
pub struct Admission {
    state: watch::Sender<AdmissionState>,
    /// Time during which clients are still admitted after `/ready` begins to fail.
    delay: Duration,
}

impl Admission {
    /// Starts in the state `Open`.
    pub fn new(delay: Duration) -> Admission {
        Admission { state: watch::Sender::new(AdmissionState::Open), delay }
    }

    /// Subscribes to the state.
    pub fn watch(&self) -> watch::Receiver<AdmissionState> {
        self.state.subscribe()
    }

    /// Returns the current state.
    pub fn state(&self) -> AdmissionState {
        *self.state.borrow()
    }

    /// Moves to the state that `change` returns, if any. Returns true if it moved.
    fn transition(&self, change: impl Fn(AdmissionState) -> Option<AdmissionState>) -> bool {
        self.state.send_if_modified(|state| match change(*state) {
            Some(next) => {
                *state = next;
                true
            }
            None => false,
        })
    }

    /// Begins to drain, which lasts until [`Admission::reopen`]. False if the node is stopping.
    pub fn drain(self: &Arc<Self>) -> bool {
        let begun = AdmissionState::Draining(clock::now());
        if self.transition(|state| (state == AdmissionState::Open).then_some(begun)) {
            let admission = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(admission.delay).await;
                // The node may have been resumed meanwhile, and even drained again.
                admission.transition(|state| (state == begun).then_some(AdmissionState::Drained));
            });
        }
        self.state().is_drained()
    }

    /// Ends [`Admission::drain`]. False if the node stops.
    pub fn reopen(&self) -> bool {
        self.transition(|state| state.is_drained().then_some(AdmissionState::Open));
        self.state() == AdmissionState::Open
    }

    /// Stops admitting clients for good.
    pub async fn stop(&self) {
        // A drained node must not admit clients again for the length of the delay.
        if self.transition(|state| state.admits_clients().then_some(AdmissionState::Stopping)) {
            tokio::time::sleep(self.delay).await;
        }
        self.state.send_replace(AdmissionState::Stopped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn seconds(count: u64) {
        tokio::time::sleep(Duration::from_secs(count)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_fails_readiness_before_it_refuses_clients() {
        let admission = Arc::new(Admission::new(Duration::from_secs(5)));
        assert!(admission.drain());
        seconds(4).await;
        assert!(admission.state().admits_clients() && !admission.state().is_in_service());
        assert!(admission.drain(), "once is enough");
        seconds(2).await;
        assert_eq!(admission.state(), AdmissionState::Drained);
        assert!(admission.reopen() && admission.state().is_in_service());
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_drain_restarts_the_delay_and_a_stop_is_final() {
        let admission = Arc::new(Admission::new(Duration::from_secs(5)));
        admission.drain();
        seconds(3).await;
        assert!(admission.reopen() && admission.drain());
        seconds(4).await;
        assert!(admission.state().admits_clients(), "its delay began anew");
        let stop = tokio::spawn({
            let admission = admission.clone();
            async move { admission.stop().await }
        });
        seconds(2).await;
        assert!(!admission.drain() && !admission.reopen());
        assert_eq!(admission.state(), AdmissionState::Stopping);
        stop.await.unwrap();
        assert_eq!(admission.state(), AdmissionState::Stopped);
    }

    #[tokio::test(start_paused = true)]
    async fn a_drained_node_stops_at_once() {
        let admission = Arc::new(Admission::new(Duration::from_secs(5)));
        admission.drain();
        seconds(6).await;
        let before = clock::now();
        admission.stop().await;
        assert!(clock::now() == before);
    }
}
