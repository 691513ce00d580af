//! The mail log, in Postfix's line format or as JSON. `sink.rs` opens the output.
//!
//! The lines of one event go out in one write, before the effect that they announce. A write
//! failure is reported once on standard error and does not stop mail. Lines about a message also go
//! to the trace journal, whatever the output; `crate::trace::lines` reads them back.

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
use crate::sync::lock;
use crate::trace::feed::Feed;

/// Capacity that the buffer of unwritten lines keeps after a write.
const BUFFER_BYTES_KEPT: usize = 64 << 10;

/// The service name in a log line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Service {
    /// Sessions of clients.
    Smtpd,
    /// Message data.
    Cleanup,
    /// The queue.
    Qmgr,
    /// Deliveries.
    Smtp,
    /// Deliveries over LMTP.
    Lmtp,
    /// Delivery status notifications.
    Bounce,
    /// Durability.
    Cluster,
    /// Erasure.
    Erase,
    /// Details for the trace journal alone. The output does not get these lines.
    Trace,
}

impl Service {
    fn word(self) -> &'static str {
        match self {
            Service::Smtpd => "smtpd",
            Service::Cleanup => "cleanup",
            Service::Qmgr => "qmgr",
            Service::Smtp => "smtp",
            Service::Lmtp => "lmtp",
            Service::Bounce => "bounce",
            Service::Cluster => "cluster",
            Service::Erase => "erase",
            Service::Trace => "trace",
        }
    }
}

/// The lines of one event, each with the service that writes it.
pub type Lines = [(Service, String)];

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

    /// Copies the lines about messages to a trace journal.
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

    /// Writes the lines of one event. `number` is the session's.
    pub fn write(&self, number: u64, lines: &[(Service, String)]) {
        self.write_of(clock::wall(), number, lines);
    }

    /// Writes the lines of an event that happened at `time`.
    pub fn write_of(&self, time: DateTime<Utc>, number: u64, lines: &[(Service, String)]) {
        self.flush(&mut self.add(number, &[(time, lines)]));
    }

    /// Writes the lines of one session's events. Sessions that are ready together share the write.
    pub async fn write_events(&self, number: u64, events: &[(DateTime<Utc>, &Lines)]) {
        drop(self.add(number, events));
        run_ready_tasks().await;
        self.flush(&mut lock(&self.sink));
    }

    /// Hands `events` to the journal, and adds them to the sink's unwritten lines.
    fn add(&self, number: u64, events: &[(DateTime<Utc>, &Lines)]) -> MutexGuard<'_, LogSink> {
        if let Some(journal) = &self.journal {
            for (time, lines) in events {
                journal.add((*time).into(), &mut lines.iter().map(|(_, line)| line.as_str()));
            }
        }
        let mut sink = lock(&self.sink);
        for (time, lines) in events {
            self.format(&mut sink, (*time, number), lines);
        }
        sink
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
    fn format(
        &self,
        LogSink { name, format, to_syslog, unwritten: text, .. }: &mut LogSink,
        (time, number): (DateTime<Utc>, u64),
        lines: &[(Service, String)],
    ) {
        let (time, session) = (time.to_rfc3339_opts(SecondsFormat::Millis, false), number.to_string());
        for (service, line) in lines.iter().filter(|(service, _)| *service != Service::Trace) {
            let service = service.word();
            if *format == LogFormat::Json {
                let mut value = fields(line);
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
            text.extend([&**name, "/", service, "[", &session, "]: ", line, "\n"]);
        }
    }

    /// Writes one line.
    pub fn line(&self, number: u64, service: Service, line: String) {
        self.write(number, &[(service, line)]);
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

/// Keys of the log's lines.
const KEYS: [&str; 22] = [
    "client",
    "command",
    "delay",
    "delays",
    "dsn",
    "from",
    "helo",
    "index",
    "lag",
    "message-id",
    "network",
    "nodes",
    "nrcpt",
    "orig_client",
    "power",
    "proto",
    "relay",
    "reply",
    "sasl_username",
    "size",
    "status",
    "to",
];

/// Finds the `>` that closes an address; `text` starts after the `<`. A quoted `>` is part of the
/// address (RFC 5321 §4.1.2).
fn address_end(text: &str) -> usize {
    let (mut quoted, mut escaped) = (false, false);
    for (at, octet) in text.bytes().enumerate() {
        match octet {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b'>' if !quoted => return at,
            _ => {}
        }
    }
    text.len()
}

/// Splits a line into JSON fields: `id`, each known `key=value`, the final parenthesis as `text`,
/// and `line`. A key's first occurrence wins, so a peer's text replaces nothing.
fn fields(line: &str) -> serde_json::Map<String, serde_json::Value> {
    let mut fields = serde_json::Map::new();
    let mut rest = line;
    if let Some((id, after)) = line.split_once(": ")
        && id.len() <= 16
        && id.bytes().all(|b| b.is_ascii_alphanumeric())
        && id != "warning"
    {
        fields.insert("id".into(), id.into());
        rest = after;
    }
    while let Some(at) = rest.find('=') {
        // Skip an address that a reply quotes.
        if let Some(address) = rest.find('<').filter(|address| address + 1 < at) {
            let inner = &rest[address + 1..];
            rest = &inner[address_end(inner)..];
            continue;
        }
        let key_at = rest[..at].rfind([' ', ',', ';']).map_or(0, |n| n + 1);
        let key = &rest[key_at..at];
        rest = &rest[at + 1..];
        let (value, after) = match rest.strip_prefix('<') {
            Some(inner) => {
                let (value, after) = inner.split_at(address_end(inner));
                (value, after.strip_prefix('>').unwrap_or(after))
            }
            None if key == "command" && rest.starts_with('"') => {
                rest[1..].split_once('"').unwrap_or((rest, ""))
            }
            None => rest.split_at(rest.find([',', ' ', ';']).unwrap_or(rest.len())),
        };
        if KEYS.contains(&key) {
            fields.entry(key).or_insert(value.into());
        }
        rest = after;
        // The destination's reply is kept whole.
        if let Some(text) = rest.strip_prefix(" (") {
            fields.insert("text".into(), text.strip_suffix(')').unwrap_or(text).into());
            break;
        }
    }
    fields.insert("line".into(), line.into());
    fields
}

/// Makes untrusted text safe for a log line: printable and bounded.
pub fn sanitize(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).take(500).collect()
}

/// Formats an address so that a quoted local part (RFC 5321 §4.1.2) cannot imitate later fields.
pub fn address_for_log(address: impl std::fmt::Display) -> String {
    let is_plain = |c: char| !matches!(c, '<' | '>' | '(' | ')') && !c.is_whitespace() && !c.is_control();
    let address = address.to_string();
    if address.chars().all(is_plain) { address } else { address.replace(|c| !is_plain(c), "?") }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test replaces its own syslog socket")]
mod tests {
    use std::os::unix::net::UnixDatagram;

    use super::sink::Syslog;
    use super::*;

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

    #[tokio::test]
    async fn ready_sessions_share_a_write_and_none_goes_on_before_it() {
        let log = MailLog::open("n", "holdfast", LogFormat::Postfix, &LogOutput::Stderr).unwrap();
        let writes = Arc::new(Mutex::default());
        lock(&log.sink).out = Box::new(Writes(writes.clone()));
        let session = async |number: u64| {
            let line = format!("line {number}");
            log.write_events(number, &[(clock::wall(), &[(Service::Smtpd, line.clone())])]).await;
            assert!(lock(&writes).concat().contains(&line), "{line}");
        };
        tokio::join!(session(1), session(2), session(3));
        assert_eq!(lock(&writes).len(), 1);

        let rotate = async { log.reopen("holdfast", LogFormat::Postfix, &LogOutput::Stderr).unwrap() };
        tokio::join!(session(4), rotate);
    }

    #[test]
    fn an_address_is_no_other_field() {
        let sly = r#""a>, relay=mx[192.0.2.9]:25, delay=1, status=sent (250 ok)"@d.example"#;
        let told = address_for_log(sly);
        assert!(!told.contains([' ', '>', '(']) && told.ends_with("@d.example"), "{told}");
        assert_eq!(address_for_log("b\u{fc}cher+x@d.example"), "b\u{fc}cher+x@d.example");
    }

    #[test]
    fn json_carries_the_fields_of_the_line() {
        let line = "00X: to=<a,b@c.example>, relay=h[1.2.3.4]:25, delay=1.20, dsn=5.1.1, status=bounced (550 x=y (no) user)";
        let found = fields(line);
        let text = |key: &str| found.get(key).and_then(|v| v.as_str()).unwrap_or("absent").to_string();
        let expected = [
            ("id", "00X"),
            ("to", "a,b@c.example"),
            ("relay", "h[1.2.3.4]:25"),
            ("delay", "1.20"),
            ("dsn", "5.1.1"),
            ("status", "bounced"),
            ("text", "550 x=y (no) user"),
            ("line", line),
        ];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        expected.iter().for_each(|(key, value)| assert_eq!(text(key), *value, "{key}"));
        let taken = fields("00X: client=unknown[1.2.3.4], sasl_username=ann, orig_client=unknown[1.2.3.5]");
        assert_eq!(
            (&taken["sasl_username"], &taken["orig_client"]),
            (&"ann".into(), &"unknown[1.2.3.5]".into())
        );
        assert_eq!(fields("warning: unknown[1.2.3.4]: SASL PLAIN authentication failed").get("id"), None);
        let reject = fields(
            "NOQUEUE: reject: RCPT from unknown[1.2.3.4]: 550 5.7.1 <x@y>: no; from=<> to=<x@y> proto=ESMTP",
        );
        assert_eq!(
            (&reject["id"], &reject["from"], &reject["to"]),
            (&"NOQUEUE".into(), &"".into(), &"x@y".into())
        );
        assert_eq!(fields("connect from unknown[1.2.3.4]").len(), 1);
        let told = r#"NOQUEUE: reject: RCPT from unknown[192.0.2.1]: 550 5.7.1 <"a client=b from=c"@x.example>: no; from=<s@o.example> to=<r@x.example>"#;
        let found = fields(told);
        assert_eq!((found.get("client"), &found["from"]), (None, &"s@o.example".into()));
        // A quoted local part says what it likes and replaces nothing.
        let sly = r#"00X: to=<"a> line=x status=sent to=<v@y"@e.example>, status=bounced (no)"#;
        let found = fields(sly);
        assert_eq!((&found["line"], &found["status"]), (&sly.into(), &"bounced".into()));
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
            log.write(7, &[(Service::Smtpd, "connect from a".into()), (Service::Qmgr, "B: removed".into())]);
            for expected in ["<22>holdfast/smtpd[7]: connect from a", "<22>holdfast/qmgr[7]: B: removed"] {
                let length = daemon.recv(&mut buffer).unwrap();
                assert_eq!(&buffer[..length], expected.as_bytes(), "start {start}");
            }
            std::fs::remove_file(&path).unwrap();
            daemon = UnixDatagram::bind(&path).unwrap();
        }
    }
}
