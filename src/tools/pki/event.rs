//! The progress of a renewal or rotation. Scripts depend on the serialized names.

use std::fmt;
use std::path::PathBuf;

use holdfast_base::config::installed::Port;
use holdfast_base::tls::certificate::date;
use serde::Serialize;

/// Receives events as they happen.
pub(crate) type Progress<'a> = &'a dyn Fn(Event);

/// One line of progress.
#[derive(Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Step { number: usize, of: usize, title: String },
    Renewed { node: u64, port: Port, expires_unix_s: i64, renews_until_unix_s: Option<i64>, new_key: bool },
    Starting { node: u64 },
    Operator { name: String, role: String, file: PathBuf, expires_unix_s: i64, revoked: bool },
    Trusts { node: u64, authorities: Vec<String> },
    Bundle { node: Option<u64>, file: PathBuf },
    Failed { node: u64, why: String },
    Note { text: String },
    Paused { dir: PathBuf },
    Rotated { authority: String, dir: PathBuf },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Step { number, of, title } => write!(f, "step {number} of {of}: {title}"),
            Event::Renewed { node, port, expires_unix_s, renews_until_unix_s, new_key } => {
                let port = if *port == Port::Admin { ", admin port" } else { "" };
                let key = if *new_key { "new" } else { "same" };
                write!(f, "node {node}{port}: renewed until {}, {key} key", date(*expires_unix_s))?;
                renews_until_unix_s.map_or(Ok(()), |end| write!(f, "; renews itself until {}", date(end)))
            }
            Event::Starting { node } => write!(f, "node {node}: was waiting for this, and starts now"),
            Event::Operator { file, revoked: true, .. } => write!(f, "{}: stays revoked", file.display()),
            Event::Operator { role, file, expires_unix_s, .. } => {
                write!(f, "{}: renewed until {}, role {role}", file.display(), date(*expires_unix_s))
            }
            Event::Trusts { node, authorities } => {
                write!(f, "node {node}: trusts {}", authorities.join(" and "))
            }
            Event::Bundle { file, .. } => write!(f, "{}: new bundle", file.display()),
            Event::Failed { node, why } => write!(f, "node {node}: FAILED: {why}"),
            Event::Note { text } => write!(f, "note: {text}"),
            Event::Paused { dir } => write!(
                f,
                "paused: old and new certificates both work.\nGive the operators their new files and {}, \
                 then run `holdfast pki rotate-ca` again.",
                dir.join("ca.crt").display()
            ),
            Event::Rotated { authority, dir } => write!(
                f,
                "done: the authority is {authority}. Back up the directory {}.\n\
                 Operators, monitoring, backups and log archives now need their new files and ca.crt from there.\n\
                 On each node, run `holdfast install BUNDLE --replace-certificates` with its new bundle.",
                dir.display()
            ),
        }
    }
}
