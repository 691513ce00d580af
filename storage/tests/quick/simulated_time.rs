//! Runs a log's threads in simulated time, so that hours cost nothing and counts are exact.

#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test may panic, and keeps a clock")]

use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_storage::Completion;
use holdfast_storage::simulated::SimulatedProcess;

pub(crate) struct SimulatedTime {
    process: Arc<SimulatedProcess>,
    clock: Arc<Mutex<Instant>>,
}

impl SimulatedTime {
    /// Runs `test`, which must open and drop its logs itself.
    pub(crate) fn run<T>(test: impl FnOnce(&SimulatedTime) -> T) -> T {
        let clock = Arc::new(Mutex::new(Instant::now()));
        let read = clock.clone();
        let process = SimulatedProcess::new(1, move || *read.lock().unwrap(), || {});
        let time = SimulatedTime { process, clock };
        let result = time.process.scope(|| test(&time));
        assert_eq!(time.process.panicked(), None);
        result
    }

    /// Lets `how_long` pass. Returns how often a timer woke a thread.
    pub(crate) fn pass(&self, how_long: Duration) -> u64 {
        let until = *self.clock.lock().unwrap() + how_long;
        let mut wakes = 0;
        self.process.run();
        while let Some(due) = self.process.next_due().filter(|due| *due <= until) {
            *self.clock.lock().unwrap() = due;
            self.process.run();
            wakes += 1;
        }
        *self.clock.lock().unwrap() = until;
        wakes
    }

    /// Expects a request to become durable without any time passing.
    pub(crate) fn wait(&self, begin: impl FnOnce(Completion)) {
        let (tell, told) = channel();
        begin(Box::new(move |result| drop(tell.send(result))));
        self.process.run();
        told.try_recv().unwrap().unwrap();
    }
}
