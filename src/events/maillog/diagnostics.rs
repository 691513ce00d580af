//! Standard error of a node, behind a spool. Other commands write to it directly.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::sync::OnceLock;

use chrono::SecondsFormat;
use holdfast_base::cause::plain;
use holdfast_base::clock;
use holdfast_base::output_state::OutputState;
use holdfast_core::text::counted;

use super::spool::{Output, Spool};

static SPOOL: OnceLock<Spool> = OnceLock::new();

/// Keeps standard error from blocking this process, also in a panic.
///
/// # Errors
/// If the system refuses a thread.
pub fn start() -> io::Result<()> {
    let notice = |count| {
        let time = clock::wall().to_rfc3339_opts(SecondsFormat::Micros, true);
        format!("{time}  WARN {} dropped: standard error did not take them\n", counted(count, "line"))
    };
    let spool = Spool::default();
    spool.switch_to(Output { out: Box::new(io::stderr()), notice: Box::new(notice), on_failure: |_| {} })?;
    drop(SPOOL.set(spool));
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let stack = Backtrace::capture();
        let stack =
            if stack.status() == BacktraceStatus::Captured { format!("\n{stack}") } else { String::new() };
        line(&format!("thread '{}' {panic}{stack}", thread.name().unwrap_or("<unnamed>")));
    }));
    Ok(())
}

/// Writes one line. It is written on return, unless standard error is slow.
pub fn line(text: &str) {
    drop(Diagnostics.write_all(format!("{text}\n").as_bytes()));
}

/// Describes the output.
pub fn state() -> OutputState {
    SPOOL.get().map(Spool::state).unwrap_or_default()
}

/// A writer for `tracing`. Each write must consist of whole lines.
pub struct Diagnostics;

impl Write for Diagnostics {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let text = plain(String::from_utf8_lossy(lines));
        let Some(spool) = SPOOL.get() else {
            return io::stderr().write_all(text.as_bytes()).map(|()| lines.len());
        };
        spool.append(|waiting| waiting.push_str(&text));
        spool.block_until_written();
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
