//! Memory budget for incoming messages. A quarter is reserved for trusted clients, so that
//! untrusted ones cannot starve them.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// What is taken at a time, octets.
pub(crate) const STEP_BYTES: usize = 32 << 10;

/// Steps that are free, over all sessions of a node.
pub(crate) struct ReceiveMemory {
    shared: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    shared_steps: usize,
}

impl ReceiveMemory {
    /// So many octets.
    pub(crate) fn new(bytes: u64) -> ReceiveMemory {
        let steps = bytes as usize / STEP_BYTES;
        let shared = steps - steps / 4;
        let semaphore = |steps| Arc::new(Semaphore::new(steps));
        ReceiveMemory { shared: semaphore(shared), reserved: semaphore(steps / 4), shared_steps: shared }
    }

    /// Whether most of what strangers may have is taken.
    pub(crate) fn is_short(&self) -> bool {
        self.shared.available_permits() < self.shared_steps / 4
    }

    /// Returns the steps in use of those that strangers may have, and their number.
    pub(crate) fn in_use(&self) -> (usize, usize) {
        (self.shared_steps - self.shared.available_permits(), self.shared_steps)
    }

    /// Waits for a step.
    pub(crate) async fn take(&self, is_untrusted: bool) -> Option<OwnedSemaphorePermit> {
        let shared = self.shared.clone().acquire_owned();
        let reserved = self.reserved.clone().acquire_owned();
        let step = tokio::select! {
            biased;
            step = shared => step,
            step = reserved, if !is_untrusted => step,
        };
        step.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// P8: however many strangers leave their messages half sent.
    #[tokio::test(start_paused = true)]
    async fn p8_strangers_leave_memory_for_others() {
        let memory = ReceiveMemory::new(8 * STEP_BYTES as u64);
        let mut taken = Vec::new();
        while let Ok(step) = timeout(Duration::from_secs(1), memory.take(true)).await {
            taken.push(step);
        }
        assert!(taken.len() == 6 && memory.is_short());
        for _ in 0..2 {
            taken.push(timeout(Duration::from_secs(1), memory.take(false)).await.unwrap());
        }
        assert!(timeout(Duration::from_secs(1), memory.take(false)).await.is_err());
        taken.clear();
        assert!(!memory.is_short() && memory.take(true).await.is_some());
    }
}
