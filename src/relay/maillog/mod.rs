//! The mail log, in Postfix's line format or as JSON. `sink.rs` opens the output.
//!
//! Callers hand in a [`MailEvent`], or a [`Batch`] of them. Their lines go out in one write, before
//! the effect that they announce. A write failure is reported once on standard error and does not
//! stop mail. Events about a message also go to the trace journal, whatever the output.

mod sink;

use std::fmt::Write as _;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;

use chrono::{DateTime, SecondsFormat, Utc};

use self::sink::LogSink;
use crate::clock;
use crate::config::{LogFormat, LogOutput};
use crate::mail_event::{Line, Lines, MailEvent, Service};
pub use crate::mail_event::{address_for_log, sanitize};
use crate::sync::lock;
use crate::trace::feed::Feed;

/// Capacity that the buffer of unwritten lines keeps after a write.
const BUFFER_BYTES_KEPT: usize = 64 << 10;

/// The log of a node.
pub struct MailLog {
    node: String,
    sink: Mutex<LogSink>,
    failed: AtomicBool,
    journal: Option<Arc<Feed>>,
}

impl MailLog {
    /// Opens the log.
    ///
    /// # Errors
    /// If its file cannot be opened for appending.
    pub fn open(node: &str, name: &str, format: LogFormat, output: &LogOutput) -> std::io::Result<MailLog> {
        let sink = Mutex::new(LogSink::open(name, format, output)?);
        Ok(MailLog { node: node.into(), sink, failed: AtomicBool::new(false), journal: None })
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
    pub fn reopen(&self, name: &str, format: LogFormat, output: &LogOutput) -> std::io::Result<()> {
        let (new, mut sink) = (LogSink::open(name, format, output)?, lock(&self.sink));
        self.flush(&mut sink);
        *sink = new;
        self.failed.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Writes one event under the number of its `session`.
    pub fn write(&self, session: u64, event: &MailEvent<'_>) {
        let mut batch = self.batch(session);
        batch.add(event);
        batch.write();
    }

    /// Begins a batch of events under the number of their `session`.
    pub fn batch(&self, session: u64) -> Batch<'_> {
        Batch { log: self, session, lines: Lines::default(), earlier: None }
    }

    fn flush(&self, LogSink { out, unwritten, .. }: &mut LogSink) {
        if let Err(e) = out.write_all(unwritten.as_bytes())
            && !self.failed.swap(true, Ordering::Relaxed)
        {
            tracing::error!(error = %e, "the mail log cannot be written; mail goes on without it");
        }
        unwritten.clear();
        unwritten.shrink_to(BUFFER_BYTES_KEPT);
    }

    /// Appends `lines` to the sink's unwritten lines, in the form that it wants.
    fn format<'a>(
        &self,
        LogSink { name, format, to_syslog, unwritten: text, .. }: &mut LogSink,
        (time, number): (DateTime<Utc>, u64),
        lines: impl Iterator<Item = Line<'a>>,
    ) {
        let (time, session) = (time.to_rfc3339_opts(SecondsFormat::Millis, false), number.to_string());
        for line in lines.filter(|line| line.service != Service::Trace) {
            let service = line.service.word();
            if *format == LogFormat::Json {
                let mut value = line.json();
                value.insert("time".into(), time.clone().into());
                value.insert("node".into(), self.node.clone().into());
                value.insert("name".into(), name.clone().into());
                value.insert("service".into(), service.into());
                value.insert("pid".into(), number.into());
                writeln!(text, "{}", serde_json::Value::Object(value))
                    .expect("writing to a String does not fail");
                continue;
            }
            // syslog adds time and host itself.
            if !*to_syslog {
                text.extend([&time, " ", &self.node, " "]);
            }
            text.extend([&**name, "/", service, "[", &session, "]: ", line.text, "\n"]);
        }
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

impl<'a> Batch<'a> {
    /// Adds `event`. Takes no lock.
    pub fn add(&mut self, event: &MailEvent<'_>) {
        self.lines.push(event);
    }

    /// Gives all events added so far the time `time`, instead of that of the write.
    pub fn happened_at(&mut self, time: DateTime<Utc>) {
        self.earlier = Some((time, self.lines.iter().len()));
    }

    /// Writes the events, if there are any.
    pub fn write(self) {
        if self.lines.iter().len() > 0 {
            self.log.flush(&mut self.hand_over());
        }
    }

    /// Writes the events. Sessions that are ready together share the write.
    pub async fn write_shared(self) {
        drop(self.hand_over());
        run_ready_tasks().await;
        self.log.flush(&mut lock(&self.log.sink));
    }

    /// Hands the events to the journal, and adds them to the sink's unwritten lines.
    fn hand_over(&self) -> MutexGuard<'a, LogSink> {
        let (now, count) = (clock::wall(), self.lines.iter().len());
        let (then, early) = self.earlier.unwrap_or((now, 0));
        let parts = [(then, 0..early), (now, early..count)].into_iter().filter(|(_, part)| !part.is_empty());
        let parts = parts.map(|(time, part)| (time, self.lines.iter().take(part.end).skip(part.start)));
        if let Some(journal) = &self.log.journal {
            parts.clone().for_each(|(time, lines)| journal.add(time.into(), lines));
        }
        let mut sink = lock(&self.log.sink);
        parts.for_each(|(time, lines)| self.log.format(&mut sink, (time, self.session), lines));
        sink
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

    use holdfast_core::queue::MessageId;

    use super::sink::Syslog;
    use super::*;
    use crate::mail_event::Peer;

    /// Records each write.
    struct Writes(Arc<Mutex<Vec<String>>>);

    impl std::io::Write for Writes {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            lock(&self.0).push(String::from_utf8_lossy(bytes).into());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn recorded(format: LogFormat) -> (MailLog, Arc<Mutex<Vec<String>>>) {
        let log = MailLog::open("n", "holdfast", format, &LogOutput::Stderr).unwrap();
        let writes = Arc::new(Mutex::default());
        lock(&log.sink).out = Box::new(Writes(writes.clone()));
        (log, writes)
    }

    #[tokio::test]
    async fn ready_sessions_share_a_write_and_none_goes_on_before_it() {
        let (log, writes) = recorded(LogFormat::Postfix);
        let session = async |number: u64| {
            let (id, mut batch) = (MessageId(number.into()), log.batch(number));
            batch.add(&MailEvent::Removed { id });
            batch.write_shared().await;
            assert!(lock(&writes).concat().contains(&format!("[{number}]: {id}: removed\n")), "{id}");
        };
        tokio::join!(session(1), session(2), session(3));
        assert_eq!(lock(&writes).len(), 1);

        let rotate = async { log.reopen("holdfast", LogFormat::Postfix, &LogOutput::Stderr).unwrap() };
        tokio::join!(session(4), rotate);
    }

    #[test]
    fn a_batch_is_one_write_with_each_events_time_and_without_the_journals_details() {
        let postfix = "1970-01-01T00:00:00.000+00:00 n holdfast/erase[7]: 0000000000000001: erased, lag=0.5";
        let json = r#"{"id":"0000000000000001","lag":"0.5","line":"0000000000000001: erased, lag=0.5","name":"holdfast","node":"n","pid":7,"service":"erase","time":"1970-01-01T00:00:00.000+00:00"}"#;
        for (format, expected) in [(LogFormat::Postfix, postfix), (LogFormat::Json, json)] {
            let (id, (log, writes)) = (MessageId(1), recorded(format));
            let mut batch = log.batch(7);
            batch.add(&MailEvent::Erased { id, lag_s: 0.5 });
            batch.add(&MailEvent::Connection { id, tls: None });
            batch.happened_at(DateTime::UNIX_EPOCH);
            batch.add(&MailEvent::Removed { id });
            batch.write();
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
        let log = MailLog {
            node: "n".into(),
            sink: Mutex::new(LogSink {
                name: "holdfast".into(),
                format: LogFormat::Postfix,
                to_syslog: true,
                out: Box::new(Syslog::open(&path).unwrap()),
                unwritten: String::new(),
            }),
            failed: AtomicBool::new(false),
            journal: None,
        };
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
    }
}
