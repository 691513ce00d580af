//! Writes lines, the records of a log, and questions to the operator.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_storage::log::dump::DumpLine;
use serde_json::{Value, json};

/// Set once the reader of standard output has closed it.
pub(super) static STDOUT_CLOSED: AtomicBool = AtomicBool::new(false);

/// Writes a line to standard output.
pub(super) fn line(line: std::fmt::Arguments<'_>) {
    match writeln!(std::io::stdout().lock(), "{line}") {
        Err(e) if e.kind() == std::io::ErrorKind::BrokenPipe => STDOUT_CLOSED.store(true, Ordering::Relaxed),
        written => written.expect("standard output can be written"),
    }
}

/// Adds the keys of the object `more` to `object`.
pub(super) fn add_keys(object: &mut Value, more: Value) {
    if let (Value::Object(object), Value::Object(more)) = (object, more) {
        object.extend(more);
    }
}

pub(super) fn record(out: &mut impl Write, line: &DumpLine, as_json: bool) -> std::io::Result<()> {
    match line {
        DumpLine::Record { segment: (segment, file), offset, kind, at, bytes: (head, body_bytes), body } => {
            let kind = format!("{kind:?}");
            let body = format!("{body:?}").to_lowercase();
            if as_json {
                writeln!(
                    out,
                    "{}",
                    json!({
                        "segment": segment.0, "file": file, "offset": offset, "kind": kind, "term": at.term.0,
                        "index": at.index.0, "head_bytes": head, "body_bytes": body_bytes, "body": body,
                    })
                )
            } else {
                writeln!(
                    out,
                    "{:>6} {offset:>10} {kind:<13} term {:<4} index {:<9} head {head:<7} body {body_bytes:<7} {body}",
                    segment.0, at.term.0, at.index.0
                )
            }
        }
        DumpLine::Hole { segment: (segment, file), from, to, why } => {
            if as_json {
                writeln!(
                    out,
                    "{}",
                    json!({ "segment": segment.0, "file": file, "offset": from, "kind": "Hole", "to": to, "why": why })
                )
            } else {
                writeln!(out, "{:>6} {from:>10} HOLE          to {to}: {why}", segment.0)
            }
        }
    }
}

/// Asks a question, and reads the answer from standard input, or from the terminal if `stdin_is_used`.
#[expect(clippy::disallowed_methods, reason = "it reads the operator's terminal")]
pub(super) fn confirm(question: &str, stdin_is_used: bool) -> bool {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    let read = std::io::stderr().flush().and_then(|()| {
        if stdin_is_used {
            BufReader::new(File::open("/dev/tty")?).read_line(&mut answer)
        } else {
            std::io::stdin().read_line(&mut answer)
        }
    });
    if !answer.ends_with('\n') {
        eprintln!();
    }
    read.is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
}
