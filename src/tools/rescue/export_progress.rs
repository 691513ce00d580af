//! Remembers the recipients that a relay has taken, so that a repeated export skips them.
//!
//! The first line names the cluster. Each further line is one transaction, synced before the next:
//! `ID NUMBER[,NUMBER...] TIME REPLY`, with recipients numbered from 0. A crash between the relay's
//! 250 and that sync repeats one transaction.
//!
//! The file serves all directories of its cluster. A copy is recorded in the file of the cluster
//! that accepted it, so exports from all clusters of a fleet that share it send each message once.
#![expect(clippy::disallowed_methods, reason = "writes the file that the operator named")]

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use chrono::SecondsFormat;
use holdfast_base::clock;
use holdfast_core::queue::MessageId;
use holdfast_events::maillog::sanitize;
use holdfast_node::stopped_log::inventory::Mail;
use holdfast_node::stopped_log::survivor::Survivor;

/// Longest line that is read. Written lines stay below half of it.
const LINE_BYTES_MAX: u64 = 4096;

/// An open journal, locked against a second export.
pub struct ExportProgress {
    path: PathBuf,
    file: File,
    /// The hand-offs of earlier runs.
    taken: BTreeSet<(MessageId, u16)>,
}

impl ExportProgress {
    /// Opens or creates the journal. The default `path` is the same for all nodes of a cluster,
    /// and for all keepers of its copies.
    ///
    /// # Errors
    /// If the file is in use, not writable, damaged, or not this cluster's journal.
    pub fn open(survivor: &Survivor, mail: Mail, path: Option<PathBuf>) -> anyhow::Result<ExportProgress> {
        let home = match mail {
            Mail::Copies(Some(home)) => {
                survivor.queue.fleet().and_then(|fleet| fleet.roster.members.get(&home))
            }
            Mail::Own | Mail::Copies(None) => None,
        };
        let cluster = home.map_or(&survivor.log.identity.cluster, |home| &home.cluster_id);
        let path = path.or_else(|| default_path(cluster));
        let path = std::path::absolute(path.context("HOME is not set; name a file with --journal")?)?;
        survivor.check_outside(&path, "--journal")?;
        let open = || {
            let parent = path.parent().context("not a file")?;
            DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
            let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&path)?;
            if let Err(TryLockError::WouldBlock) = file.try_lock() {
                bail!("another export is using it; wait until that has ended");
            }
            let heading = format!("holdfast export journal of cluster {}\n", sanitize(cluster));
            let (taken, length) = read(&mut BufReader::new(&file), &heading)?;
            file.set_len(length)?;
            if length == 0 {
                file.write_all(heading.as_bytes())?;
            }
            file.sync_all()?;
            File::open(parent)?.sync_all()?;
            Ok(ExportProgress { path: path.clone(), file, taken })
        };
        open().with_context(|| format!("--journal {}", path.display()))
    }

    /// The journal's file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn was_taken(&self, id: MessageId, recipient: u16) -> bool {
        self.taken.contains(&(id, recipient))
    }

    pub(super) fn record(&mut self, id: MessageId, recipients: &[u16], reply: &str) -> anyhow::Result<()> {
        let numbers: Vec<String> = recipients.iter().map(u16::to_string).collect();
        let time = clock::wall().to_rfc3339_opts(SecondsFormat::Secs, true);
        let line = format!("{id} {} {time} {}\n", numbers.join(","), sanitize(reply));
        let written = self.file.write_all(line.as_bytes()).and_then(|()| self.file.sync_data());
        written.with_context(|| format!("{id} was sent but not recorded in {}", self.path.display()))
    }
}

fn default_path(cluster: &str) -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")))?;
    let cluster = cluster.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    Some(state.join(format!("holdfast/sent-{cluster}")))
}

/// Returns the hand-offs, and the journal's length without a torn last line.
fn read(input: &mut dyn BufRead, heading: &str) -> anyhow::Result<(BTreeSet<(MessageId, u16)>, u64)> {
    let mut taken = BTreeSet::new();
    let mut length = 0;
    let mut line = Vec::new();
    for number in 1.. {
        line.clear();
        Read::take(&mut *input, LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if number == 1 && !heading.as_bytes().starts_with(&line) {
            bail!("not a journal of this cluster; name another file");
        }
        if !line.ends_with(b"\n") && input.fill_buf()?.is_empty() {
            break;
        }
        if number > 1 {
            let remedy = || format!("line {number} is damaged; delete it, and its message is sent again");
            taken.extend(parse_line(&line).with_context(remedy)?);
        }
        length += line.len() as u64;
    }
    Ok((taken, length))
}

fn parse_line(line: &[u8]) -> Option<Vec<(MessageId, u16)>> {
    let mut words = std::str::from_utf8(line).ok()?.split(' ');
    let id = MessageId::parse(words.next()?)?;
    words.next()?.split(',').map(|number| Some((id, number.parse().ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_cut_anywhere_yields_only_its_whole_lines() {
        let text = "heading\n000000000000000A 0,12 T 250 ok\n000000000000000B 3 T 250 ok\n";
        for end in 0..=text.len() {
            let (taken, length) = read(&mut &text.as_bytes()[..end], "heading\n").unwrap();
            assert_eq!(length as usize, text[..end].rfind('\n').map_or(0, |at| at + 1));
            assert_eq!(taken.len(), [0, 0, 2, 3][text[..end].matches('\n').count()]);
        }
        for foreign in ["another file", "heading 2\n", "heading\n000000000000000A x T 250\n"] {
            assert!(read(&mut foreign.as_bytes(), "heading\n").is_err(), "{foreign}");
        }
    }
}
