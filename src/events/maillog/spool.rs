//! A bounded buffer in front of an output, and the thread that empties it.
//!
//! Only that thread touches the output, so a full pipe or a frozen disk stops nothing else.
//!
//! | the output | its lines | a caller that waits for them |
//! | --- | --- | --- |
//! | keeps up | are written in order | goes on once they are written |
//! | is slow or blocked | wait in the buffer | goes on after its time limit; later callers at once |
//! | fails, or the buffer is full | are dropped, counted, and later replaced by a notice | goes on at once |

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::output_state::{BLOCKED_AFTER, OutputState};
use holdfast_base::sync::lock;
use tokio::sync::watch;

/// Most bytes that wait for the output.
const BUFFER_BYTES_MAX: usize = 8 << 20;
/// Capacity that a buffer keeps after a write.
const BUFFER_BYTES_KEPT: usize = 64 << 10;
/// Longest wait of a caller. It is far below a lease.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// Duration from which a write is slow, and the slow writes in a row after which nobody waits.
const SLOW_WRITE: Duration = Duration::from_millis(20);
const SLOW_WRITES_MAX: u32 = 3;
/// Pause between attempts to write the notice of dropped lines.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Threads that may hang in earlier outputs.
const THREADS_MAX: usize = 16;

/// The destination of a spool's lines.
pub(super) struct Output {
    pub(super) out: Box<dyn Write + Send>,
    /// Words the line that stands for a number of dropped lines.
    pub(super) notice: Box<dyn Fn(u64) -> String + Send>,
    /// Hears the first of consecutive failures.
    pub(super) on_failure: fn(&io::Error),
}

/// A write to a simulated output.
#[cfg(feature = "sim")]
pub type SimulatedWrite = std::pin::Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

/// Lines on their way to an [`Output`]. Without one they are discarded.
#[derive(Default)]
pub(super) struct Spool(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    has_work: Condvar,
    has_written: Condvar,
    /// A copy of [`State::finished`], for tasks.
    finished: watch::Sender<u64>,
}

#[derive(Default)]
struct State {
    waiting: String,
    /// Lines dropped behind `waiting`.
    gap_lines: u64,
    dropped_lines: u64,
    /// Calls of [`Spool::append`] so far, and those whose lines have left the buffer.
    appended: u64,
    finished: u64,
    /// The number of the thread that serves the present output; 0 without an output.
    writer: u64,
    is_writer_asleep: bool,
    writing_since: Option<Instant>,
    slow_writes: u32,
    failure: Option<String>,
}

/// The lines that a writer has taken from the buffer.
#[derive(Default)]
struct Taken {
    lines: String,
    /// The calls of [`Spool::append`] that they complete.
    appended: u64,
    /// Lines that failed writes have lost before them, and that were dropped behind them.
    unreported: u64,
    gap_lines: u64,
}

impl Taken {
    /// Takes all that waits, and unlocks the buffer for the time of the write.
    fn take(&mut self, mut state: MutexGuard<'_, State>) {
        std::mem::swap(&mut self.lines, &mut state.waiting);
        self.appended = state.appended;
        self.gap_lines = std::mem::take(&mut state.gap_lines);
        state.writing_since = Some(clock::now());
    }
}

impl Spool {
    /// Sends all further lines to `output`. The thread of an earlier output ends after its write.
    pub(super) fn switch_to(&self, output: Output) -> io::Result<()> {
        if Arc::strong_count(&self.0) > THREADS_MAX {
            return Err(io::Error::other("too many earlier outputs are still blocked; restart the node"));
        }
        self.block_until_written();
        let shared = self.0.clone();
        let mut state = lock(&self.0.state);
        let writer = state.writer + 1;
        std::thread::Builder::new().name("output".into()).spawn(move || shared.serve(writer, output))?;
        state.writer = writer;
        state.writing_since = None;
        state.slow_writes = 0;
        state.failure = None;
        self.0.has_work.notify_all();
        Ok(())
    }

    /// Does the work of the thread by the simulated clock, with `write` as the output.
    #[cfg(feature = "sim")]
    pub(super) async fn simulate_thread(&self, write: fn(String) -> SimulatedWrite) {
        /// The end of a simulated node must not wait for a thread that it never had.
        struct Ended<'a>(&'a Shared);
        impl Drop for Ended<'_> {
            fn drop(&mut self) {
                lock(&self.0.state).slow_writes = SLOW_WRITES_MAX;
            }
        }
        let _ended = Ended(&self.0);
        lock(&self.0.state).writer = 1;
        let mut batch = Taken::default();
        loop {
            tokio::time::sleep(if batch.unreported > 0 { RETRY_PAUSE } else { SLOW_WRITE }).await;
            {
                let state = lock(&self.0.state);
                if state.finished == state.appended && batch.unreported == 0 {
                    continue;
                }
                batch.take(state);
            }
            let result = write(batch.lines.clone()).await;
            self.0.finish(1, &mut batch, result);
        }
    }

    /// Adds the whole lines that `write` appends. They wait for [`Spool::wake`].
    pub(super) fn append(&self, write: impl FnOnce(&mut String)) {
        let state = &mut *lock(&self.0.state);
        let before = state.waiting.len();
        write(&mut state.waiting);
        if state.writer == 0 {
            return state.waiting.clear();
        }
        state.appended += 1;
        // Dropping goes on until the buffer is taken, so that one notice marks the gap's place.
        if state.gap_lines > 0 || state.waiting.len() > BUFFER_BYTES_MAX {
            let lines = count_lines(&state.waiting[before..]);
            state.gap_lines += lines;
            state.dropped_lines += lines;
            state.waiting.truncate(before);
        }
    }

    /// Has the lines so far written. Returns their number of appends, if a caller may wait for them.
    pub(super) fn wake(&self) -> Option<u64> {
        let mut state = lock(&self.0.state);
        let appended = state.appended;
        let finished = state.finished;
        let is_worth_waiting = finished < appended && state.slow_writes < SLOW_WRITES_MAX;
        if finished < appended && std::mem::take(&mut state.is_writer_asleep) {
            drop(state);
            self.0.has_work.notify_all();
        }
        is_worth_waiting.then_some(appended)
    }

    /// Waits until the lines so far are written, unless the output is slow.
    pub(super) async fn written(&self) {
        let Some(appended) = self.wake() else { return };
        let mut finished = self.0.finished.subscribe();
        let wait = async { finished.wait_for(|finished| *finished >= appended).await.is_ok() };
        if tokio::time::timeout(WAIT_MAX, wait).await.is_err() {
            lock(&self.0.state).slow_writes = SLOW_WRITES_MAX;
        }
    }

    /// As [`Spool::written`], for a thread.
    pub(super) fn block_until_written(&self) {
        let Some(appended) = self.wake() else { return };
        let is_pending = |state: &mut State| state.finished < appended;
        let waited = self.0.has_written.wait_timeout_while(lock(&self.0.state), WAIT_MAX, is_pending);
        let (mut state, wait) = waited.unwrap_or_else(PoisonError::into_inner);
        if wait.timed_out() {
            state.slow_writes = SLOW_WRITES_MAX;
        }
    }

    /// Describes the output.
    pub(super) fn state(&self) -> OutputState {
        let state = lock(&self.0.state);
        let writing_for = state.writing_since.map(|since| clock::now().duration_since(since));
        let blocked = writing_for.filter(|time| *time >= BLOCKED_AFTER).map(OutputState::blocked_for);
        let behind = (state.gap_lines > 0).then(|| "is too slow, and lines are dropped".into());
        let failed = state.failure.as_ref().map(|why| format!("cannot be written: {why}"));
        OutputState { dropped_lines: state.dropped_lines, problem: blocked.or(failed).or(behind) }
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.block_until_written();
        lock(&self.0.state).writer = 0;
        self.0.has_work.notify_all();
    }
}

impl Shared {
    /// Writes for as long as thread number `writer` serves the present output.
    fn serve(&self, writer: u64, mut output: Output) {
        let mut batch = Taken::default();
        loop {
            let mut state = self.wait_for_work(writer, batch.unreported > 0);
            if state.writer != writer {
                // The next output reports them.
                state.gap_lines += batch.unreported;
                return self.has_work.notify_all();
            }
            batch.take(state);
            let result = write(&mut output, batch.unreported, &batch.lines, batch.gap_lines);
            if let Some(error) = self.finish(writer, &mut batch, result) {
                (output.on_failure)(&error);
            }
        }
    }

    /// Notes the `result` of writing `batch`. Returns it if it is the first of consecutive failures.
    fn finish(&self, writer: u64, batch: &mut Taken, result: io::Result<()>) -> Option<io::Error> {
        let error = result.err();
        let lost = if error.is_some() { count_lines(&batch.lines) } else { 0 };
        batch.unreported = if error.is_some() { batch.unreported + lost + batch.gap_lines } else { 0 };
        batch.lines.clear();
        batch.lines.shrink_to(BUFFER_BYTES_KEPT);

        let mut state = lock(&self.state);
        state.dropped_lines += lost;
        if state.writer != writer {
            return None;
        }
        let is_slow = state.writing_since.take().is_some_and(|since| clock::now() >= since + SLOW_WRITE);
        state.slow_writes = if is_slow { SLOW_WRITES_MAX.min(state.slow_writes + 1) } else { 0 };
        state.finished = batch.appended;
        let earlier = std::mem::replace(&mut state.failure, error.as_ref().map(ToString::to_string));
        drop(state);
        self.finished.send_replace(batch.appended);
        self.has_written.notify_all();
        if earlier.is_none() { error } else { None }
    }

    /// Returns once there are lines, another thread has taken over, or it is time to retry.
    fn wait_for_work(&self, writer: u64, retries: bool) -> MutexGuard<'_, State> {
        let is_idle = |state: &mut State| {
            let is_idle = state.writer == writer && state.finished == state.appended && state.gap_lines == 0;
            state.is_writer_asleep |= is_idle;
            is_idle
        };
        let state = lock(&self.state);
        if retries {
            let waited = self.has_work.wait_timeout_while(state, RETRY_PAUSE, is_idle);
            return waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        self.has_work.wait_while(state, is_idle).unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes `lines` between the notices of the lines that were dropped before and behind them.
fn write(output: &mut Output, before: u64, lines: &str, behind: u64) -> io::Result<()> {
    let notice = |count| if count > 0 { (output.notice)(count) } else { String::new() };
    for part in [&notice(before), lines, &notice(behind)] {
        output.out.write_all(part.as_bytes())?;
    }
    output.out.flush()
}

fn count_lines(text: &str) -> u64 {
    memchr::memchr_iter(b'\n', text.as_bytes()).count() as u64
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Reports each write, and then does as it is told.
    struct Gated {
        writes: mpsc::Sender<String>,
        results: mpsc::Receiver<io::Result<()>>,
    }

    impl Write for Gated {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            drop(self.writes.send(String::from_utf8_lossy(bytes).into()));
            self.results.recv().unwrap_or(Ok(())).map(|()| bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn gate(spool: &Spool) -> (mpsc::Receiver<String>, mpsc::Sender<io::Result<()>>) {
        let (writes, written) = mpsc::channel();
        let (allow, results) = mpsc::channel();
        let out = Box::new(Gated { writes, results });
        let notice = Box::new(|count| format!("{count} dropped\n"));
        spool.switch_to(Output { out, notice, on_failure: |_| {} }).unwrap();
        (written, allow)
    }

    fn add(spool: &Spool, lines: &str) {
        spool.append(|waiting| waiting.push_str(lines));
        spool.block_until_written();
    }

    #[test]
    fn a_blocked_output_stops_nobody_and_its_gap_is_marked() {
        let spool = Spool::default();
        let (written, allow) = gate(&spool);
        add(&spool, "first\n");
        assert_eq!(written.recv().unwrap(), "first\n");
        let large = "x".repeat(BUFFER_BYTES_MAX - 4) + "\n";
        for lines in [&large, "too\nmuch\n", "a\n"] {
            add(&spool, lines);
            assert_eq!(spool.wake(), None, "nobody waits for a blocked output");
        }
        let state = spool.state();
        assert!(state.dropped_lines == 3 && state.problem.is_some(), "{state:?}");
        drop(allow);
        assert!(written.recv().unwrap() == large);
        add(&spool, "last\n");
        assert_eq!([written.recv().unwrap(), written.recv().unwrap()], ["3 dropped\n", "last\n"]);
        assert_eq!(spool.state().dropped_lines, 3);
    }

    #[test]
    fn the_lines_of_a_failed_write_are_reported_without_a_further_line() {
        let spool = Spool::default();
        let (written, allow) = gate(&spool);
        allow.send(Err(io::Error::other("no room"))).unwrap();
        add(&spool, "a\nb\n");
        assert_eq!([written.recv().unwrap(), written.recv().unwrap()], ["a\nb\n", "2 dropped\n"]);
        let problem = Some("cannot be written: no room".into());
        assert_eq!(spool.state(), OutputState { dropped_lines: 2, problem });
    }

    #[test]
    fn a_new_output_takes_the_lines_that_a_blocked_one_left() {
        let spool = Spool::default();
        let (blocked, _never) = gate(&spool);
        add(&spool, "a\n");
        assert_eq!(blocked.recv().unwrap(), "a\n");
        add(&spool, "b\n");
        let (written, _) = gate(&spool);
        assert_eq!(written.recv().unwrap(), "b\n");
    }
}
