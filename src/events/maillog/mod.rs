//! The mail log, in Postfix's line format or as JSON.
//!
//! Callers hand in a [`MailEvent`], or a [`Batch`] of them. Events about a message also go to the
//! trace journal, whatever the output. No output can stop mail.
//!
//! While the output keeps up, a refusal or a 250 is logged before it is sent, and a delivery's
//! result before it is committed. A write that fails, or has taken 5 s, is a problem in `status`. A
//! node that stops does not wait for a blocked output, so the buffered lines are lost.
//!
//! SIGUSR1 reopens the output without a reload. SIGHUP reopens it too, even if its reload fails.
//!
//! | file | content |
//! | --- | --- |
//! | `sink` | opening an output; the form of its lines |
//! | `spool` | the bounded buffer and the thread in front of an output |
//! | `diagnostics` | standard error, behind a spool of its own |

pub mod diagnostics;
mod sink;
mod spool;

use std::io;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;
use std::time::Duration;

use chrono::{DateTime, Utc};
use holdfast_base::clock;
use holdfast_base::config::{LogFormat, LogOutput};
use holdfast_core::queue::message::{Envelope, MessageId};
use holdfast_core::queue::outgoing::Outgoing;

use self::sink::Style;
#[cfg(feature = "sim")]
pub use self::spool::SimulatedWrite;
use self::spool::{Output, Spool};
use crate::mail_event::{Lines, MailEvent};
pub use crate::mail_event::{address_for_log, sanitize};
use holdfast_base::output_state::OutputState;
use holdfast_base::sync::lock;

use crate::trace::feed::Feed;

/// Time for opening an output again. A frozen disk, or a pipe without a reader, would take for ever.
const REOPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The log of a node.
pub struct MailLog {
    style: Mutex<Style>,
    spool: Spool,
    journal: Option<Arc<Feed>>,
}

impl MailLog {
    /// Opens the log.
    ///
    /// # Errors
    /// If its file cannot be opened for appending.
    pub fn open(node: &str, name: &str, format: LogFormat, output: &LogOutput) -> io::Result<MailLog> {
        let log = MailLog::discarding(node);
        log.switch_to(Style::new(node, name, format, output), sink::open(output)?)?;
        Ok(log)
    }

    /// Returns a log that formats its lines and discards them. It has no thread.
    pub fn discarding(node: &str) -> MailLog {
        let style = Style::new(node, "holdfast", LogFormat::Postfix, &LogOutput::Stderr);
        MailLog { style: Mutex::new(style), spool: Spool::default(), journal: None }
    }

    /// Sends the lines of a [`MailLog::discarding`] to `write`, as the thread of a real output would.
    #[cfg(feature = "sim")]
    pub async fn simulate_output(self: Arc<Self>, write: fn(String) -> SimulatedWrite) {
        self.spool.simulate_thread(write).await;
    }

    /// Copies the events about messages to a trace journal.
    #[must_use]
    pub fn with_journal(self, journal: Arc<Feed>) -> MailLog {
        MailLog { journal: Some(journal), ..self }
    }

    /// Switches to another output, or to a new file of the same name after log rotation.
    ///
    /// # Errors
    /// If the new output cannot be opened; the old one stays in use.
    pub fn reopen(&self, name: &str, format: LogFormat, output: &LogOutput) -> io::Result<()> {
        let style = Style::new(&lock(&self.style).node, name, format, output);
        let (tell, told) = mpsc::channel();
        let output = output.clone();
        std::thread::Builder::new()
            .name("reopen".into())
            .spawn(move || drop(tell.send(sink::open(&output))))?;
        let blocks =
            |_| io::Error::other("opening it blocks; is its disk frozen, or a pipe without a reader?");
        self.switch_to(style, told.recv_timeout(REOPEN_TIMEOUT).map_err(blocks)??)
    }

    fn switch_to(&self, style: Style, out: Box<dyn io::Write + Send>) -> io::Result<()> {
        let notice_style = style.clone();
        let notice = Box::new(move |count| {
            let mut lines = Lines::default();
            let mut text = String::new();
            lines.push(&MailEvent::LinesDropped { count });
            notice_style.format(&mut text, (clock::wall(), 0), lines.iter());
            text
        });
        let on_failure = |error: &io::Error| {
            tracing::error!(%error, "the mail log cannot be written; mail goes on without it");
        };
        self.spool.switch_to(Output { out, notice, on_failure })?;
        *lock(&self.style) = style;
        Ok(())
    }

    /// Waits until the lines so far are written, so that they precede the effect that they announce.
    /// Nobody waits for a slow or blocked output.
    pub async fn written(&self) {
        self.spool.written().await;
    }

    /// Describes the output.
    pub fn state(&self) -> OutputState {
        self.spool.state()
    }

    /// Describes the trace journal.
    pub fn journal_state(&self) -> OutputState {
        self.journal.as_ref().map(|feed| feed.state()).unwrap_or_default()
    }

    /// Hands in one event under the number of its `session`.
    pub fn write(&self, session: u64, event: &MailEvent<'_>) {
        let mut batch = self.batch(session);
        batch.add(event);
        batch.write();
    }

    /// Begins a batch of events under the number of their `session`.
    pub fn batch(&self, session: u64) -> Batch<'_> {
        Batch { log: self, session, lines: Lines::default(), earlier: None }
    }
}

/// Events that share one write, and its time. A batch that is dropped logs nothing.
#[must_use]
pub struct Batch<'a> {
    log: &'a MailLog,
    session: u64,
    lines: Lines,
    /// The time of the first lines, and their number.
    earlier: Option<(DateTime<Utc>, usize)>,
}

impl Batch<'_> {
    /// Adds `event`. Takes no lock.
    pub fn add(&mut self, event: &MailEvent<'_>) {
        self.lines.push(event);
    }

    /// Adds the events of [`MailEvent::describing`].
    pub fn describe(&mut self, id: MessageId, envelope: &Envelope, size_bytes: u64) {
        let [summary, recipients] = MailEvent::describing(id, envelope, size_bytes);
        let owners =
            (0..envelope.recipients.len()).map(|it| envelope.owner_of(it as u16).unwrap_or_default());
        self.add(&summary);
        self.add_for(&Vec::from_iter(owners), &recipients);
    }

    /// Adds a line about recipients who were accepted for these `owners`. A domain's next owner never sees it.
    pub fn add_for(&mut self, owners: &[&str], event: &MailEvent<'_>) {
        if owners.iter().all(|it| it.is_empty()) {
            return self.add(event);
        }
        self.lines.set_owners(owners);
        self.add(event);
        self.lines.set_owners(&[]);
    }

    /// Says which customer sends the mail of the events that follow. It alone owns their records.
    pub fn sent_by(&mut self, outgoing: Option<&Outgoing>) {
        self.lines.set_sender(outgoing.map(|it| (&*it.account.customer, &*it.account.sender)));
    }

    /// Says that the events that follow are of refused outgoing mail. `customer` is empty if unknown.
    pub fn attempted_by(&mut self, customer: &str, sender: &str) {
        self.lines.set_sender(Some((customer, sender)));
    }

    /// Gives all events added so far the time `time`, instead of that of the write.
    pub fn happened_at(&mut self, time: DateTime<Utc>) {
        self.earlier = Some((time, self.lines.iter().len()));
    }

    /// Hands in the events, if there are any.
    pub fn write(self) {
        if self.lines.iter().len() > 0 {
            self.hand_over();
            self.log.spool.wake();
        }
    }

    /// Hands in the events, and waits as [`MailLog::written`]. Sessions that are ready share the write.
    pub async fn write_shared(self) {
        self.hand_over();
        run_ready_tasks().await;
        self.log.written().await;
    }

    /// Hands the events to the journal and the spool.
    fn hand_over(&self) {
        let now = clock::wall();
        let count = self.lines.iter().len();
        let (then, early) = self.earlier.unwrap_or((now, 0));
        let parts = [(then, 0..early), (now, early..count)].into_iter().filter(|(_, part)| !part.is_empty());
        let parts = parts.map(|(time, part)| (time, self.lines.iter().take(part.end).skip(part.start)));
        if let Some(journal) = &self.log.journal {
            journal.add_all(parts.clone().map(|(time, lines)| (time.into(), lines)));
        }
        let style = lock(&self.log.style);
        self.log
            .spool
            .append(|text| parts.for_each(|(time, lines)| style.format(text, (time, self.session), lines)));
    }
}

/// Moves this task behind those that are ready. tokio's `yield_now` would also poll all sockets.
async fn run_ready_tasks() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test replaces its own syslog socket")]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::sink::Syslog;
    use super::*;
    use crate::mail_event::Peer;

    /// Records each write.
    struct Writes(Arc<Mutex<Vec<String>>>);

    impl std::io::Write for Writes {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            lock(&self.0).push(String::from_utf8_lossy(bytes).into());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn recorded(format: LogFormat) -> (MailLog, Arc<Mutex<Vec<String>>>) {
        let log = MailLog::discarding("n");
        let writes = Arc::new(Mutex::default());
        let style = Style::new("n", "holdfast", format, &LogOutput::Stderr);
        log.switch_to(style, Box::new(Writes(writes.clone()))).unwrap();
        (log, writes)
    }

    #[tokio::test]
    async fn no_session_goes_on_before_its_lines_are_written() {
        let (log, writes) = recorded(LogFormat::Postfix);
        let session = async |number: u64| {
            let id = MessageId(number.into());
            let mut batch = log.batch(number);
            batch.add(&MailEvent::Removed { id });
            batch.write_shared().await;
            assert!(lock(&writes).concat().contains(&format!("[{number}]: {id}: removed\n")), "{id}");
        };
        tokio::join!(session(1), session(2), session(3));
        let rotate = async { log.reopen("holdfast", LogFormat::Postfix, &LogOutput::Stderr).unwrap() };
        tokio::join!(session(4), rotate);
    }

    #[test]
    fn a_batch_is_one_write_with_each_events_time_and_without_the_journals_details() {
        let postfix = "1970-01-01T00:00:00.000+00:00 n holdfast/erase[7]: 0000000000000001: erased, lag=0.5";
        let json = r#"{"id":"0000000000000001","lag":"0.5","line":"0000000000000001: erased, lag=0.5","name":"holdfast","node":"n","pid":7,"service":"erase","time":"1970-01-01T00:00:00.000+00:00"}"#;
        for (format, expected) in [(LogFormat::Postfix, postfix), (LogFormat::Json, json)] {
            let id = MessageId(1);
            let (log, writes) = recorded(format);
            let mut batch = log.batch(7);
            batch.add(&MailEvent::Erased { id, lag_s: 0.5 });
            batch.add(&MailEvent::Connection { id, tls: None });
            batch.happened_at(DateTime::UNIX_EPOCH);
            batch.add(&MailEvent::Removed { id });
            batch.write();
            drop(log);
            let writes = lock(&writes);
            let [first, second] = writes[0].lines().collect::<Vec<_>>()[..] else { panic!("{writes:?}") };
            assert_eq!((writes.len(), first), (1, expected));
            assert!(second.contains("removed") && !second.contains("1970-"), "{second}");
        }
    }

    /// One datagram a line with priority and tag, also after syslog was started anew.
    #[test]
    fn syslog_gets_each_line_and_is_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut buffer = [0; 200];
        let mut daemon = UnixDatagram::bind(&path).unwrap();
        let log = MailLog::discarding("n");
        let style = Style::new("n", "holdfast", LogFormat::Postfix, &LogOutput::Syslog);
        log.switch_to(style, Box::new(Syslog::open(&path).unwrap())).unwrap();
        for start in 0..2 {
            let mut batch = log.batch(7);
            batch.add(&MailEvent::Connected { client: Peer::new(Some("a"), [192, 0, 2, 1].into()) });
            batch.add(&MailEvent::Removed { id: MessageId(11) });
            batch.write();
            for expected in [
                "<22>holdfast/smtpd[7]: connect from a[192.0.2.1]",
                "<22>holdfast/qmgr[7]: 000000000000000B: removed",
            ] {
                let length = daemon.recv(&mut buffer).unwrap();
                assert_eq!(&buffer[..length], expected.as_bytes(), "start {start}");
            }
            std::fs::remove_file(&path).unwrap();
            daemon = UnixDatagram::bind(&path).unwrap();
        }

        // A daemon that reads late loses nothing, although its socket holds only a few lines.
        let removed = |number| MailEvent::Removed { id: MessageId(number) };
        (0..2000).for_each(|number| log.write(7, &removed(number)));
        for number in 0..2000 {
            let length = daemon.recv(&mut buffer).unwrap();
            assert!(buffer[..length].ends_with(format!("{}: removed", MessageId(number)).as_bytes()));
        }
    }
}
