//! Threads, locks and channels of the log, selected by feature.
//!
//! | feature | implementation |
//! | --- | --- |
//! | none | the standard library |
//! | `sim` | a simulated process (`simulated`), if the test creates one |
//! | `shuttle` | a test schedules every step and timeout (`storage/interleavings`) |

#[cfg(any(not(any(test, feature = "sim")), feature = "shuttle"))]
use std::sync::PoisonError;
use std::time::{Duration, Instant};

#[cfg(all(any(test, feature = "sim"), not(feature = "shuttle")))]
pub mod simulated;

#[cfg(all(any(test, feature = "sim"), not(feature = "shuttle")))]
pub(crate) use {
    simulated::{Condvar, lock, mpsc, thread},
    std::sync::{Mutex, MutexGuard},
};

#[cfg(feature = "shuttle")]
pub(crate) use shuttle::{
    sync::{Condvar, Mutex, MutexGuard, mpsc},
    thread,
};
#[cfg(not(any(test, feature = "sim", feature = "shuttle")))]
pub(crate) use std::{
    sync::{Condvar, Mutex, MutexGuard, mpsc},
    thread,
};

/// For threads of which no schedule is tried step by step.
pub(crate) mod plain {
    #[cfg(any(not(any(test, feature = "sim")), feature = "shuttle"))]
    pub(crate) use std::{
        sync::mpsc,
        thread::{self, sleep},
    };

    #[cfg(all(any(test, feature = "sim"), not(feature = "shuttle")))]
    pub(crate) use super::simulated::{mpsc, sleep, thread};
}

/// Time that passes in a simulated process, and nowhere else.
#[cfg(all(any(test, feature = "sim"), not(feature = "shuttle")))]
pub(crate) fn pass(how_long: Duration) {
    if how_long > Duration::ZERO && simulated::now().is_some() {
        simulated::sleep(how_long);
    }
}

/// Shuttle knows no time.
#[cfg(all(any(test, feature = "sim"), feature = "shuttle"))]
pub(crate) fn pass(_how_long: Duration) {}

/// Locks; a thread that panicked while it held the lock is no reason to panic as well.
#[cfg(any(not(any(test, feature = "sim")), feature = "shuttle"))]
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets go of `guard`, of `mutex`, until somebody wakes us or it is `until`. Returns the time then.
#[cfg(not(any(test, feature = "sim", feature = "shuttle")))]
pub(crate) fn wait<'a, T>(
    wake: &Condvar,
    _mutex: &'a Mutex<T>,
    guard: MutexGuard<'a, T>,
    until: Instant,
) -> (MutexGuard<'a, T>, Instant) {
    let how_long = until.saturating_duration_since(crate::clock::now());
    (wake.wait_timeout(guard, how_long).unwrap_or_else(PoisonError::into_inner).0, crate::clock::now())
}

/// Lets go of `guard`, of `mutex`, until somebody wakes us or it is `until`. Returns the time then.
#[cfg(all(any(test, feature = "sim"), not(feature = "shuttle")))]
pub(crate) fn wait<'a, T>(
    wake: &Condvar,
    mutex: &'a Mutex<T>,
    guard: MutexGuard<'a, T>,
    until: Instant,
) -> (MutexGuard<'a, T>, Instant) {
    let how_long = until.saturating_duration_since(crate::clock::now());
    (wake.wait_timeout(mutex, guard, how_long), crate::clock::now())
}

/// The next message, or that none came in time.
#[cfg(not(feature = "shuttle"))]
pub(crate) fn receive<T>(
    messages: &mpsc::Receiver<T>,
    how_long: Duration,
) -> Result<T, mpsc::RecvTimeoutError> {
    messages.recv_timeout(how_long)
}

/// Shuttle's own never runs out of time.
#[cfg(feature = "shuttle")]
pub(crate) fn wait<'a, T>(
    _wake: &Condvar,
    mutex: &'a Mutex<T>,
    guard: MutexGuard<'a, T>,
    until: Instant,
) -> (MutexGuard<'a, T>, Instant) {
    drop(guard);
    thread::yield_now();
    (lock(mutex), until)
}

/// Shuttle's own never runs out of time.
#[cfg(feature = "shuttle")]
pub(crate) fn receive<T>(
    messages: &mpsc::Receiver<T>,
    _how_long: Duration,
) -> Result<T, mpsc::RecvTimeoutError> {
    thread::yield_now();
    messages.try_recv().map_err(|none| match none {
        mpsc::TryRecvError::Empty => mpsc::RecvTimeoutError::Timeout,
        mpsc::TryRecvError::Disconnected => mpsc::RecvTimeoutError::Disconnected,
    })
}
