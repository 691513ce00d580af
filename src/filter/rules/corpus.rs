//! Reads labelled mail from files, folders, Maildirs and mboxes, and has an rspamd score it.
//!
//! A file that is no mail is skipped, as is a message under both labels. Copies count once.
#![expect(clippy::disallowed_methods, reason = "reads the files that the operator named")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use futures_util::{StreamExt, stream};

use crate::model::features::Features;
use crate::reading::is_mail;
use crate::rspamd::{self, Scored};
use crate::source::{ScanError, Source};

/// Largest message.
const MESSAGE_BYTES_MAX: u64 = 64 << 20;
/// Deepest folder, which also ends a loop of links.
const DEPTH_MAX: usize = 8;
const SCANS_AT_ONCE: usize = 4;
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// One message.
pub struct Sample {
    path: PathBuf,
    bytes: Range<u64>,
    /// Its number in an mbox, from 1.
    number: usize,
    pub is_spam: bool,
}

impl Sample {
    pub fn name(&self) -> String {
        let number = if self.number > 1 { format!(", message {}", self.number) } else { String::new() };
        format!("{}{number}", self.path.display()).escape_debug().to_string()
    }

    /// Reads what the learned model sees of it.
    pub fn features(&self) -> io::Result<Features> {
        self.read().map(|it| Features::of(&it))
    }

    /// Returns the message with the line ends that it has in SMTP.
    fn read(&self) -> io::Result<Vec<u8>> {
        let size = Some(self.bytes.end - self.bytes.start).filter(|size| *size <= MESSAGE_BYTES_MAX);
        let mut bytes = vec![0; size.ok_or(io::ErrorKind::FileTooLarge)? as usize];
        File::open(&self.path)?.read_exact_at(&mut bytes, self.bytes.start)?;
        let lines =
            bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes).trim_ascii().split(|byte| *byte == b'\n');
        Ok(Vec::from_iter(lines.flat_map(|line| [line.strip_suffix(b"\r").unwrap_or(line), b"\r\n"]))
            .concat())
    }
}

/// True for the line before each message of an mbox, which has a time in it.
fn is_separator(line: &[u8]) -> bool {
    line.starts_with(b"From ") && line.windows(3).any(|it| matches!(it, [b'0'..=b'9', b':', b'0'..=b'9']))
}

/// Finds the messages in a file.
fn ranges(path: &Path) -> io::Result<Vec<Range<u64>>> {
    let mut reader = BufReader::new(File::open(path)?);
    let size = path.metadata()?.len();
    let mut ranges = Vec::<Range<u64>>::new();
    let mut line = Vec::new();
    let mut at = 0;
    let mut follows_blank = true;
    while (at == 0 || !ranges.is_empty())
        && reader.by_ref().take(MESSAGE_BYTES_MAX).read_until(b'\n', &mut line)? > 0
    {
        if follows_blank && is_separator(&line) {
            ranges.last_mut().into_iter().for_each(|last| last.end = at);
            ranges.push(size.min(at + line.len() as u64)..size);
        }
        at += line.len() as u64;
        follows_blank = line.trim_ascii().is_empty();
        line.clear();
    }
    ranges.extend(ranges.is_empty().then_some(0..size));
    Ok(ranges)
}

fn add_files(path: &Path, depth: usize, files: &mut Vec<PathBuf>) {
    match fs::read_dir(path) {
        Ok(entries) if depth < DEPTH_MAX => {
            entries.flatten().for_each(|it| add_files(&it.path(), depth + 1, files))
        }
        // The envelopes of an export lie beside their messages.
        _ if path.extension().is_some_and(|it| it == "json") => {}
        _ => files.push(path.into()),
    }
}

/// Labelled mail, in an order that depends only on its content.
#[derive(Default)]
pub struct Corpus {
    pub samples: Vec<Sample>,
    /// Files and messages that cannot be read, or are no mail.
    pub unreadable: usize,
    /// Messages under both labels.
    pub mislabelled: usize,
}

impl Corpus {
    /// Reads up to `limit` messages of each label.
    pub fn read(ham: &[PathBuf], spam: &[PathBuf], limit: usize) -> anyhow::Result<Corpus> {
        let mut corpus = Corpus::default();
        let mut by_content = BTreeMap::<Vec<u8>, Option<Sample>>::new();
        for (root, is_spam) in ham.iter().map(|it| (it, false)).chain(spam.iter().map(|it| (it, true))) {
            root.metadata()
                .with_context(|| format!("--{} {}", if is_spam { "spam" } else { "ham" }, root.display()))?;
            let mut files = Vec::new();
            add_files(root, 0, &mut files);
            files.sort();
            for path in files {
                let found = path.is_file().then(|| ranges(&path).ok()).flatten().unwrap_or_default();
                corpus.unreadable += usize::from(found.is_empty());
                for (bytes, number) in found.into_iter().zip(1..) {
                    let sample = Sample { path: path.clone(), bytes, number, is_spam };
                    let Some(message) = sample.read().ok().filter(|it| is_mail(it)) else {
                        corpus.unreadable += 1;
                        continue;
                    };
                    let first =
                        by_content.entry(digest(&SHA256, &message).as_ref().into()).or_insert(Some(sample));
                    corpus.mislabelled +=
                        usize::from(first.take_if(|first| first.is_spam != is_spam).is_some());
                }
            }
        }
        let (spam, ham): (Vec<_>, Vec<_>) = by_content.into_values().flatten().partition(|it| it.is_spam);
        corpus.samples = ham.into_iter().take(limit).chain(spam.into_iter().take(limit)).collect();
        ensure!(
            corpus.count(false) > 0,
            "--ham has no message that is not also spam; name .eml files, mboxes, or folders of them"
        );
        Ok(corpus)
    }

    pub fn count(&self, is_spam: bool) -> usize {
        self.samples.iter().filter(|sample| sample.is_spam == is_spam).count()
    }

    /// Scores each sample. `None` stands for one that a working rspamd gives no result for.
    pub fn scan(&self, socket: &Path) -> anyhow::Result<Vec<Option<Scored>>> {
        let check = || async {
            let probed = tokio::time::timeout(SCAN_TIMEOUT, rspamd::probe(socket))
                .await
                .unwrap_or(Err(ScanError::Silent));
            probed.map_err(|why| anyhow!("the rspamd at {} {why}", socket.display()))
        };
        let scan = async |sample: &Sample| {
            let source = Source::Whole(sample.read().ok()?.into());
            let mut scored = tokio::time::timeout(SCAN_TIMEOUT, rspamd::scan(socket, &Vec::new(), &source))
                .await
                .ok()?
                .ok()?;
            // The message was fresh when it came.
            scored.remove(&["DATE_IN_PAST"]);
            Some(scored)
        };
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            check().await?;
            let mut results = stream::iter(&self.samples).map(scan).buffered(SCANS_AT_ONCE);
            let mut all = Vec::new();
            while let Some(result) = results.next().await {
                if result.is_none() {
                    check().await?;
                }
                all.push(result);
            }
            Ok(all)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mail_is_read_as_people_save_it() {
        let folder = tempfile::tempdir().unwrap();
        let mail = |n: u8| format!("From: a@b.example\n\n{n}\n\nFrom here on\n");
        let separator = "From - Mon Dec 28 10:00:00 2026\n";
        for (name, text) in [
            ("ham/cur/1:2,S", mail(1)),
            ("ham/copy.eml", format!("\u{feff}{}", mail(1).replace('\n', "\r\n"))),
            ("ham/inbox", format!("{separator}{}\n{separator}{}\n{separator}{}", mail(2), mail(3), mail(4))),
            ("ham/.DS_Store", "\0\0".into()),
            ("ham/empty", String::new()),
            ("spam/4.eml", mail(4)),
            ("spam/5.eml", mail(5)),
            ("spam/5.json", "{}".into()),
        ] {
            fs::create_dir_all(folder.path().join(name).parent().unwrap()).unwrap();
            fs::write(folder.path().join(name), text).unwrap();
        }
        let corpus = Corpus::read(&[folder.path().join("ham")], &[folder.path().join("spam")], 9).unwrap();
        assert_eq!(
            (corpus.count(false), corpus.count(true), corpus.unreadable, corpus.mislabelled),
            (3, 1, 2, 1)
        );
        assert_eq!(corpus.samples[3].read().unwrap(), mail(5).replace('\n', "\r\n").as_bytes());
    }
}
