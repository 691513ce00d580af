//! Outputs of the mail log: standard error, standard output, syslog or a file.
#![expect(clippy::disallowed_methods, reason = "this is the edge to the log's file")]

use std::fmt::Write as _;
use std::fs::Permissions;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use chrono::{DateTime, SecondsFormat, Utc};
use holdfast_base::config::{LogFormat, LogOutput};

use crate::mail_event::{Line, Service};

/// Widest mode of the log file, because its lines name senders and recipients.
const FILE_MODE: u32 = 0o640;

/// The form of an output's lines.
#[derive(Clone)]
pub(super) struct Style {
    pub(super) node: String,
    name: String,
    format: LogFormat,
    to_syslog: bool,
}

impl Style {
    pub(super) fn new(node: &str, name: &str, format: LogFormat, output: &LogOutput) -> Style {
        Style { node: node.into(), name: name.into(), format, to_syslog: *output == LogOutput::Syslog }
    }

    /// Appends the `lines` of session `number` to `text`.
    pub(super) fn format<'a>(
        &self,
        text: &mut String,
        (time, number): (DateTime<Utc>, u64),
        lines: impl Iterator<Item = Line<'a>>,
    ) {
        let time = time.to_rfc3339_opts(SecondsFormat::Millis, false);
        let session = number.to_string();
        for line in lines.filter(|line| line.service != Service::Trace) {
            let service = line.service.word();
            if self.format == LogFormat::Json {
                let mut value = line.json();
                value.insert("time".into(), time.clone().into());
                value.insert("node".into(), self.node.clone().into());
                value.insert("name".into(), self.name.clone().into());
                value.insert("service".into(), service.into());
                value.insert("pid".into(), number.into());
                writeln!(text, "{}", serde_json::Value::Object(value))
                    .expect("writing to a String does not fail");
                continue;
            }
            // syslog adds time and host itself.
            if !self.to_syslog {
                text.extend([&time, " ", &self.node, " "]);
            }
            text.extend([&*self.name, "/", service, "[", &session, "]: ", line.text, "\n"]);
        }
    }
}

/// Opens an output. Its writes may block.
pub(super) fn open(output: &LogOutput) -> std::io::Result<Box<dyn std::io::Write + Send>> {
    Ok(match output {
        LogOutput::Stderr => Box::new(std::io::stderr()),
        LogOutput::Stdout => Box::new(std::io::stdout()),
        LogOutput::Syslog => Box::new(Syslog::open(Path::new("/dev/log"))?),
        LogOutput::File(path) => Box::new(open_file(path)?),
    })
}

/// Opens the log for appending. A new file gets `FILE_MODE` whatever the umask; an existing one
/// only loses permissions. Devices and pipes keep their mode.
fn open_file(path: &Path) -> std::io::Result<std::fs::File> {
    let existed = path.exists();
    let file = std::fs::OpenOptions::new().create(true).append(true).mode(FILE_MODE).open(path)?;
    let restricted = file.metadata().and_then(|metadata| {
        let mode = metadata.permissions().mode() & 0o7777;
        let wanted = if existed { mode & FILE_MODE } else { FILE_MODE };
        if metadata.is_file() && mode != wanted {
            file.set_permissions(Permissions::from_mode(wanted))?;
        }
        Ok(())
    });
    if let Err(e) = restricted {
        tracing::warn!(file = %path.display(), error = %e, "cannot restrict the mail log to mode 0640");
    }
    Ok(file)
}

/// The local syslog socket: one datagram per line, as syslog(3) sends it.
pub(super) struct Syslog {
    path: PathBuf,
    socket: Option<UnixDatagram>,
}

/// Facility mail, severity informational (RFC 3164 §4.1.1).
const MAIL_INFO: u8 = 2 << 3 | 6;

impl Syslog {
    pub(super) fn open(path: &Path) -> std::io::Result<Syslog> {
        let mut syslog = Syslog { path: path.into(), socket: None };
        syslog.connect()?;
        Ok(syslog)
    }

    fn connect(&mut self) -> std::io::Result<()> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(&self.path)?;
        self.socket = Some(socket);
        Ok(())
    }

    fn send(&mut self, line: &[u8]) -> std::io::Result<()> {
        if self.socket.is_none() {
            self.connect()?;
        }
        let datagram = [format!("<{MAIL_INFO}>").as_bytes(), line].concat();
        match self.socket.as_ref().map(|socket| socket.send(&datagram)) {
            Some(Err(e)) => {
                // The daemon has restarted: reconnect with the next line.
                self.socket = None;
                Err(e)
            }
            _ => Ok(()),
        }
    }
}

impl std::io::Write for Syslog {
    fn write(&mut self, lines: &[u8]) -> std::io::Result<usize> {
        for line in lines.split(|octet| *octet == b'\n').filter(|line| !line.is_empty()) {
            self.send(line).or_else(|_| self.send(line))?;
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::maillog::MailLog;

    #[test]
    fn the_log_file_is_closed_to_other_users() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("maillog");
        let output = LogOutput::File(path.clone());
        let mode = || path.metadata().unwrap().permissions().mode() & 0o7777;
        let log = MailLog::open("n", "holdfast", LogFormat::Postfix, &output).unwrap();
        assert_eq!(mode(), 0o640);
        for (before, after) in [(0o644, 0o640), (0o777, 0o640), (0o604, 0o600), (0o600, 0o600)] {
            std::fs::set_permissions(&path, Permissions::from_mode(before)).unwrap();
            log.reopen("holdfast", LogFormat::Postfix, &output).unwrap();
            assert_eq!(mode(), after, "was {before:o}");
        }
        std::fs::rename(&path, dir.path().join("maillog.1")).unwrap();
        log.reopen("holdfast", LogFormat::Postfix, &output).unwrap();
        assert_eq!(mode(), 0o640, "after rotation");
    }
}
