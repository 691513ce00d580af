//! Whether clients are let in. A node that an operator drains, or that stops, first has load balancers hear of it, and then lets nobody in.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::clock;

/// Whether clients are let in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdmissionState {
    /// They are.
    Open,
    /// They still are; an operator drains the node since then.
    Draining(Instant),
    /// They are told 421, until an operator lets them in again.
    Drained,
    /// They still are; the node stops.
    Stopping,
    /// They are told 421, and nobody listens any more.
    Stopped,
}

impl AdmissionState {
    /// Whether they are.
    pub fn admits_clients(self) -> bool {
        !matches!(self, AdmissionState::Drained | AdmissionState::Stopped)
    }

    /// Whether an operator drains the node, or has done so.
    pub fn is_drained(self) -> bool {
        matches!(self, AdmissionState::Draining(_) | AdmissionState::Drained)
    }

    /// Why they should go elsewhere, for load balancers and people.
    pub fn why_not(self) -> Option<&'static str> {
        match self {
            AdmissionState::Open => None,
            AdmissionState::Draining(_) | AdmissionState::Drained => Some("drained by an operator"),
            AdmissionState::Stopping | AdmissionState::Stopped => Some("shutting down"),
        }
    }
}

/// What all doors of a node obey.
pub struct Admission {
    entry: watch::Sender<AdmissionState>,
    /// How long clients are still let in while load balancers hear that they should not be.
    notice: Duration,
}

impl Admission {
    /// An open one.
    pub fn new(notice: Duration) -> Admission {
        Admission { entry: watch::Sender::new(AdmissionState::Open), notice }
    }

    /// Follows it.
    pub fn watch(&self) -> watch::Receiver<AdmissionState> {
        self.entry.subscribe()
    }

    /// How it stands.
    pub fn entry(&self) -> AdmissionState {
        *self.entry.borrow()
    }

    /// Changes how it stands, if `change` says so; whether it did.
    fn transition(&self, change: impl Fn(AdmissionState) -> Option<AdmissionState>) -> bool {
        self.entry.send_if_modified(|entry| match change(*entry) {
            Some(next) => {
                *entry = next;
                true
            }
            None => false,
        })
    }

    /// Begins to let nobody in until [`Admission::reopen`]. False if the node stops.
    pub fn drain(self: &Arc<Self>) -> bool {
        let begun = AdmissionState::Draining(clock::now());
        if self.transition(|entry| (entry == AdmissionState::Open).then_some(begun)) {
            let gate = self.clone();
            tokio::spawn(async move {
                tokio::time::sleep(gate.notice).await;
                // Unless it was opened meanwhile, and perhaps drained again.
                gate.transition(|entry| (entry == begun).then_some(AdmissionState::Drained));
            });
        }
        self.entry().is_drained()
    }

    /// Ends [`Admission::drain`]. False if the node stops.
    pub fn reopen(&self) -> bool {
        self.transition(|entry| entry.is_drained().then_some(AdmissionState::Open));
        self.entry() == AdmissionState::Open
    }

    /// Lets nobody in any more.
    pub async fn stop(&self) {
        // Who is out already is not let in again for a while.
        if self.transition(|entry| entry.admits_clients().then_some(AdmissionState::Stopping)) {
            tokio::time::sleep(self.notice).await;
        }
        self.entry.send_replace(AdmissionState::Stopped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn seconds(count: u64) {
        tokio::time::sleep(Duration::from_secs(count)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn load_balancers_hear_of_it_first() {
        let gate = Arc::new(Admission::new(Duration::from_secs(5)));
        assert!(gate.drain());
        seconds(4).await;
        assert!(gate.entry().admits_clients() && gate.entry().why_not().is_some());
        assert!(gate.drain(), "once is enough");
        seconds(2).await;
        assert_eq!(gate.entry(), AdmissionState::Drained);
        assert!(gate.reopen() && gate.entry().why_not().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_said_last_counts_and_a_stop_is_the_end() {
        let gate = Arc::new(Admission::new(Duration::from_secs(5)));
        gate.drain();
        seconds(3).await;
        assert!(gate.reopen() && gate.drain());
        seconds(4).await;
        assert!(gate.entry().admits_clients(), "its notice began anew");
        let stop = tokio::spawn({
            let gate = gate.clone();
            async move { gate.stop().await }
        });
        seconds(2).await;
        assert!(!gate.drain() && !gate.reopen());
        assert_eq!(gate.entry(), AdmissionState::Stopping);
        stop.await.unwrap();
        assert_eq!(gate.entry(), AdmissionState::Stopped);
    }

    #[tokio::test(start_paused = true)]
    async fn a_drained_node_stops_at_once() {
        let gate = Arc::new(Admission::new(Duration::from_secs(5)));
        gate.drain();
        seconds(6).await;
        let before = clock::now();
        gate.stop().await;
        assert!(clock::now() == before);
    }
}
