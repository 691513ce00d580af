//! Prints the answers of nodes, as text or as JSON.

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

/// Returns a value without quotes, and `-` for null.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(s) => s.clone(),
        other => other.to_string(),
    }
}

/// A host that was tried, or the verdict.
pub(super) fn checked(item: &Value, json: bool) {
    if json {
        println!("{item}");
        return;
    }
    let why = item["why"].as_str().map_or(String::new(), |why| format!(": {why}"));
    if let Some(verdict) = item["verdict"].as_str() {
        let words = match verdict {
            "good" => "would go now",
            "returned" => "would come back",
            "held" => "is held",
            _ => "would wait",
        };
        let route = item["route"]
            .as_str()
            .map_or("its MX, as it has no route".into(), |name| format!("the route {name}"));
        println!("mail for {} {words}{why} (by {route})", text(&item["domain"]));
        return;
    }
    let state = match item["tls"].as_str() {
        _ if item["why"].is_string() => format!("not good{why}"),
        Some(tls) => format!("good: {} {tls}", text(&item["trust"])),
        None => match item["why_clear"].as_str() {
            Some(why) => format!("good: in the clear, as TLS failed: {why}"),
            None => "good: in the clear".into(),
        },
    };
    let host = text(&item["host"]);
    if !item["address"].is_string() {
        println!("{host}  {state}");
        return;
    }
    let (address, wants, grounds) = (text(&item["address"]), text(&item["wants"]), text(&item["grounds"]));
    println!("{host} {address}  wants {wants} ({grounds})  {state}  {} ms", text(&item["took_ms"]));
}

pub(super) fn message(message: &Value, json: bool) {
    if json {
        println!("{message}");
        return;
    }
    println!(
        "{}  {} bytes  {} s old  {}  from <{}>",
        text(&message["id"]),
        text(&message["size"]),
        text(&message["age_s"]),
        text(&message["state"]),
        text(&message["sender"])
    );
    for r in message["recipients"].as_array().into_iter().flatten() {
        let reply = r["last_reply"].as_str().filter(|s| !s.is_empty());
        let reply = reply.map_or(String::new(), |s| format!("  ({s})"));
        println!("    <{}>  {}{reply}", text(&r["address"]), text(&r["state"]));
    }
}

/// Puts a count before a noun whose plural ends in s.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Words a duration in its two largest units, such as `3h 20m`.
pub(super) fn span(seconds: u64) -> String {
    let (large, small) = match seconds {
        ..60 => return format!("{seconds}s"),
        60..3600 => ((seconds / 60, 'm'), (seconds % 60, 's')),
        3600..86_400 => ((seconds / 3600, 'h'), (seconds / 60 % 60, 'm')),
        _ => ((seconds / 86_400, 'd'), (seconds / 3600 % 24, 'h')),
    };
    match small.0 {
        0 => format!("{}{}", large.0, large.1),
        _ => format!("{}{} {}{}", large.0, large.1, small.0, small.1),
    }
}

/// How far a new member is, or that it is one.
pub(super) fn joining(item: &Value, json: bool) {
    match item["added"].as_u64() {
        _ if json => println!("{item}"),
        Some(id) => println!("node {id} is a member; name it in the peers of every node file"),
        None => eprintln!("node {}: entry {} of {}", text(&item["id"]), text(&item["at"]), text(&item["of"])),
    }
}

/// That a node is no member any more.
pub(super) fn left(answer: &[Value], json: bool) {
    let Some(answer) = answer.first() else { return };
    match json {
        true => println!("{answer}"),
        false => println!(
            "node {} is no member any more. It stops by itself. Wipe its disk, which still holds mail, and take it out of the peers of \
             every node file",
            text(&answer["removed"])
        ),
    }
}

/// How far a node is that is drained, or what became of it.
pub(super) fn drained(item: &Value, json: bool) {
    match (item["drained"].as_u64(), item["resumed"].as_u64()) {
        _ if json => println!("{item}"),
        (Some(id), _) => println!("node {id} takes no mail and does not lead: it can be stopped"),
        (_, Some(id)) => println!("node {id} takes mail again"),
        _ => {
            let leads = if item["leads"] == true { "it still leads, " } else { "" };
            eprintln!("node {}: {leads}{} sessions", text(&item["id"]), text(&item["sessions"]));
        }
    }
}

/// Who leads now.
pub(super) fn leader(answer: &[Value], json: bool) {
    let Some(answer) = answer.first() else { return };
    match json {
        true => println!("{answer}"),
        false => println!("node {} leads", text(&answer["leader"])),
    }
}

pub(super) fn record(out: &mut impl Write, line: &DumpLine, as_json: bool) -> std::io::Result<()> {
    match line {
        DumpLine::Record { segment: (segment, file), offset, kind, at, bytes: (head, body_bytes), body } => {
            let (kind, body) = (format!("{kind:?}"), format!("{body:?}").to_lowercase());
            match as_json {
                true => writeln!(
                    out,
                    "{}",
                    json!({
                        "segment": segment.0, "file": file, "offset": offset, "kind": kind, "term": at.term.0,
                        "index": at.index.0, "head_bytes": head, "body_bytes": body_bytes, "body": body,
                    })
                ),
                false => writeln!(
                    out,
                    "{:>6} {offset:>10} {kind:<13} term {:<4} index {:<9} head {head:<7} body {body_bytes:<7} {body}",
                    segment.0, at.term.0, at.index.0
                ),
            }
        }
        DumpLine::Hole { segment: (segment, file), from, to, why } => match as_json {
            true => writeln!(
                out,
                "{}",
                json!({ "segment": segment.0, "file": file, "offset": from, "kind": "Hole", "to": to, "why": why })
            ),
            false => writeln!(out, "{:>6} {from:>10} HOLE          to {to}: {why}", segment.0),
        },
    }
}

/// Asks a question, and reads the answer from standard input, or from the terminal if `stdin_is_used`.
#[expect(clippy::disallowed_methods, reason = "it reads the operator's terminal")]
pub(super) fn confirm(question: &str, stdin_is_used: bool) -> bool {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    let read = std::io::stderr().flush().and_then(|()| match stdin_is_used {
        true => BufReader::new(File::open("/dev/tty")?).read_line(&mut answer),
        false => std::io::stdin().read_line(&mut answer),
    });
    if !answer.ends_with('\n') {
        eprintln!();
    }
    read.is_ok() && matches!(answer.trim(), "y" | "Y" | "yes")
}
