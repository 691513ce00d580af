//! Reads labelled mail from files, folders, Maildirs and mboxes, and has an rspamd score it.
//!
//! Any file may be compressed with gzip. A message with others attached stands for those. A file
//! that is no mail is skipped, as is a message under both labels. Copies count once.
#![expect(clippy::disallowed_methods, reason = "reads the files that the operator named")]

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use flate2::bufread::MultiGzDecoder;
use futures_util::{StreamExt, stream};
use holdfast_authentication::header::Header;
use holdfast_core::text::counted;

use holdfast_storage::encryption::Keyring;

use super::examples::FEATURES_EXTENSION;
use super::folders::Listing;
use super::forwards;
use crate::model::features::Features;
use crate::reading::{Attachment, is_mail, split};
use crate::rspamd::{self, Scored};
use crate::sealed;
use crate::source::{ScanError, Source};

/// Largest message.
const MESSAGE_BYTES_MAX: u64 = 64 << 20;
/// Most bytes of all compressed files once they are unpacked. They stay in memory.
const UNPACKED_BYTES_MAX: u64 = 2 << 30;
/// Most folders that a summary names.
const NAMED_MAX: usize = 8;
const SCANS_AT_ONCE: usize = 4;
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// One message.
#[derive(Clone)]
pub struct Sample {
    path: PathBuf,
    /// The content of the file, if that is compressed.
    unpacked: Option<Arc<Vec<u8>>>,
    bytes: Range<u64>,
    /// Its number in an mbox, from 1.
    number: usize,
    /// Its index among the attachments of the message at `bytes`, if it was forwarded.
    attachment: Option<usize>,
    pub is_spam: bool,
    /// The time of its arrival by its header, or 0.
    pub unix_s: i64,
}

fn with_crlf(bytes: &[u8]) -> Vec<u8> {
    let lines =
        bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).trim_ascii().split(|byte| *byte == b'\n');
    Vec::from_iter(lines.flat_map(|line| [line.strip_suffix(b"\r").unwrap_or(line), b"\r\n"])).concat()
}

/// Reads the time in the newest `Received`, or else in `Date`, which a spammer chooses.
fn arrival_unix_s(message: &[u8]) -> Option<i64> {
    let header = Header::parse(split(message).0);
    let received = header.values("Received").filter_map(|it| it.rsplit(|byte| *byte == b';').next());
    received.take(1).chain(header.values("Date")).find_map(|text| {
        let time = mail_parser::DateTime::parse_rfc822(&String::from_utf8_lossy(text))?;
        time.is_valid().then(|| time.to_timestamp())
    })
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
        match &self.unpacked {
            Some(all) => bytes.copy_from_slice(&all[self.bytes.start as usize..self.bytes.end as usize]),
            None => File::open(&self.path)?.read_exact_at(&mut bytes, self.bytes.start)?,
        }
        let message = with_crlf(&bytes);
        let Some(index) = self.attachment else { return Ok(message) };
        Ok(with_crlf(&Attachment::of(&message, index).ok_or(io::ErrorKind::InvalidData)?.bytes))
    }
}

/// True for the line before each message of an mbox, which has a time in it.
fn is_separator(line: &[u8]) -> bool {
    line.starts_with(b"From ") && line.windows(3).any(|it| matches!(it, [b'0'..=b'9', b':', b'0'..=b'9']))
}

/// Finds the messages in a file.
fn ranges(reader: &mut dyn BufRead, size: u64) -> io::Result<Vec<Range<u64>>> {
    let mut ranges = Vec::<Range<u64>>::new();
    let mut line = Vec::new();
    let mut at = 0;
    let mut follows_blank = true;
    while (at == 0 || !ranges.is_empty())
        && (&mut *reader).take(MESSAGE_BYTES_MAX).read_until(b'\n', &mut line)? > 0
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

/// Lists the messages in a file. A compressed one takes its size from `room_bytes`.
fn samples_in(path: &Path, is_spam: bool, keys: &Keyring, room_bytes: &mut u64) -> io::Result<Vec<Sample>> {
    // Opening a pipe would wait for ever.
    let size = Some(path.metadata()?).filter(|it| it.is_file()).ok_or(io::ErrorKind::InvalidInput)?.len();
    let mut reader = BufReader::new(File::open(path)?);
    let is_sealed = reader.fill_buf()?.starts_with(sealed::MARK);
    let (found, unpacked) = if is_sealed || reader.fill_buf()?.starts_with(b"\x1f\x8b") {
        let mut all = Vec::new();
        if is_sealed {
            reader.take(MESSAGE_BYTES_MAX).read_to_end(&mut all)?;
            all = sealed::open(keys, all).ok_or(io::ErrorKind::Unsupported)?;
        } else {
            MultiGzDecoder::new(reader).take(*room_bytes + 1).read_to_end(&mut all)?;
        }
        *room_bytes = room_bytes.checked_sub(all.len() as u64).ok_or(io::ErrorKind::OutOfMemory)?;
        (ranges(&mut &all[..], all.len() as u64)?, Some(Arc::new(all)))
    } else {
        (ranges(&mut reader, size)?, None)
    };
    let sample = |(bytes, number)| Sample {
        path: path.into(),
        unpacked: unpacked.clone(),
        bytes,
        number,
        attachment: None,
        is_spam,
        unix_s: 0,
    };
    Ok(found.into_iter().zip(1..).map(sample).collect())
}

/// What was read at one path that the operator named.
#[derive(Debug, Default)]
pub struct Summary {
    root: PathBuf,
    is_spam: bool,
    messages: usize,
    /// Those of the messages that were attached to a forward.
    forwarded: usize,
    /// Forwards that lack their original.
    quoted: usize,
    /// Files that have only the features of a trap's message.
    hashed: usize,
    /// The files that are no mail, or have a message that cannot be read.
    unreadable: Vec<PathBuf>,
    left_out: Vec<PathBuf>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |paths: &[PathBuf]| {
            let short = |it: &PathBuf| it.strip_prefix(&self.root).unwrap_or(it).display().to_string();
            let shown = Vec::from_iter(paths.iter().take(NAMED_MAX).map(short)).join(", ");
            shown.escape_debug().to_string() + if paths.len() > NAMED_MAX { ", ..." } else { "" }
        };
        let label = if self.is_spam { "spam" } else { "ham" };
        write!(f, "--{label} {}: {}", self.root.display(), counted(self.messages, "message"))?;
        if self.forwarded > 0 {
            write!(f, "\n  {} came as attachments of forwards, whose own text is ignored", self.forwarded)?;
        }
        if self.quoted > 0 {
            let quoted = counted(self.quoted, "forward");
            write!(
                f,
                "\n  left out {quoted} without the original; have spam forwarded as an attachment (.eml)"
            )?;
        }
        if self.hashed > 0 {
            let hashed = counted(self.hashed, "file");
            write!(
                f,
                "\n  left out {hashed} of hashed words from traps, which only automatic training uses"
            )?;
        }
        if !self.left_out.is_empty() {
            write!(f, "\n  left out {}; to read one, name it", names(&self.left_out))?;
        }
        match &self.unreadable[..] {
            [] => Ok(()),
            [only] if *only == self.root => {
                write!(f, "\n  this is damaged, or no mail; unpack a tar, ZIP or PST file first")
            }
            all => write!(f, "\n  skipped as no mail: {}", names(all)),
        }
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
    /// The samples so far by their digest. `None` stands for one under both labels.
    by_content: BTreeMap<Vec<u8>, Option<Sample>>,
}

impl Corpus {
    /// Reads up to `limit` messages of each label. `report` gets the summary of each path.
    pub fn read(
        ham: &[PathBuf],
        spam: &[PathBuf],
        keys: &Keyring,
        limit: usize,
        report: &mut dyn FnMut(&Summary),
    ) -> anyhow::Result<Corpus> {
        let mut corpus = Corpus::default();
        let mut room_bytes = UNPACKED_BYTES_MAX;
        for (root, is_spam) in ham.iter().map(|it| (it, false)).chain(spam.iter().map(|it| (it, true))) {
            root.metadata()
                .with_context(|| format!("--{} {}", if is_spam { "spam" } else { "ham" }, root.display()))?;
            let Listing { files, left_out } = Listing::of(root, is_spam);
            let mut summary = Summary { root: root.clone(), is_spam, left_out, ..Summary::default() };
            for path in files {
                if path.extension().is_some_and(|it| it == FEATURES_EXTENSION) {
                    summary.hashed += 1;
                    continue;
                }
                let found = samples_in(&path, is_spam, keys, &mut room_bytes);
                ensure!(
                    !found.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::Unsupported),
                    "{} is encrypted; name the at-rest key of the node that wrote it with --key-file",
                    path.display()
                );
                ensure!(
                    !found.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::OutOfMemory),
                    "{}: the compressed files hold over 2 GiB; unpack them first",
                    path.display()
                );
                let faults =
                    found.map_or(1, |all| all.into_iter().filter(|it| !corpus.add(it, &mut summary)).count());
                corpus.unreadable += faults;
                summary.unreadable.extend((faults > 0).then_some(path));
            }
            report(&summary);
        }
        let all = std::mem::take(&mut corpus.by_content).into_values().flatten();
        let (spam, ham): (Vec<_>, Vec<_>) = all.partition(|it| it.is_spam);
        corpus.samples = ham.into_iter().take(limit).chain(spam.into_iter().take(limit)).collect();
        ensure!(
            corpus.count(false) > 0,
            "--ham has no message that is not also spam; name .eml files, mboxes, or folders of them"
        );
        Ok(corpus)
    }

    /// Adds a message, or those that it forwards. Returns false if it is no mail.
    fn add(&mut self, sample: &Sample, summary: &mut Summary) -> bool {
        let Some(message) = sample.read().ok().filter(|it| is_mail(it)) else { return false };
        let enclosed = forwards::enclosed(&message);
        summary.forwarded += enclosed.len();
        if enclosed.is_empty() && sample.is_spam && forwards::lacks_original(&message) {
            summary.quoted += 1;
            return true;
        }
        let unix_s = arrival_unix_s(&message).unwrap_or(0);
        let itself = enclosed.is_empty().then_some((None, message));
        for (attachment, content) in enclosed.iter().map(|it| (Some(it.0), with_crlf(&it.1))).chain(itself) {
            let new =
                Sample { attachment, unix_s: arrival_unix_s(&content).unwrap_or(unix_s), ..sample.clone() };
            let first = self.by_content.entry(digest(&SHA256, &content).as_ref().into()).or_insert(Some(new));
            self.mislabelled += usize::from(first.take_if(|first| first.is_spam != sample.is_spam).is_some());
            summary.messages += 1;
        }
        true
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
    use std::fs;
    use std::io::Write;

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
            ("spam/6.features", "AAAB".into()),
        ] {
            fs::create_dir_all(folder.path().join(name).parent().unwrap()).unwrap();
            fs::write(folder.path().join(name), text).unwrap();
        }
        let corpus = Corpus::read(
            &[folder.path().join("ham")],
            &[folder.path().join("spam")],
            &Keyring::default(),
            9,
            &mut |_| {},
        )
        .unwrap();
        assert_eq!(
            (corpus.count(false), corpus.count(true), corpus.unreadable, corpus.mislabelled),
            (3, 1, 2, 1)
        );
        assert_eq!(corpus.samples[3].read().unwrap(), mail(5).replace('\n', "\r\n").as_bytes());
    }

    #[test]
    fn forwards_maildirs_and_gzip_give_the_mail_that_was_meant() {
        let folder = tempfile::tempdir().unwrap();
        let mail = |text: &str| format!("From: a@b.example\nDate: 1 Jan 2027 00:00:00 +0000\n\n{text}\n");
        let forward = |parts: &[(&str, String)]| {
            let parts = String::from_iter(
                parts.iter().map(|(kind, it)| format!("--b\nContent-Type: {kind}\n\n{it}\n")),
            );
            format!(
                "From: u@c.example\nSubject: FW: x\nContent-Type: multipart/mixed; boundary=b\n\n{parts}--b--\n"
            )
        };
        let separator = "From - Mon Dec 28 10:00:00 2026\n";
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        write!(packed, "{separator}{}\n{separator}{}", mail("first"), mail("second")).unwrap();
        let attached = [
            ("text/plain", "Please block these.".into()),
            ("message/rfc822", mail("prize")),
            ("application/octet-stream; name=a.eml", mail("pills")),
        ];
        let quoted = [("text/plain", format!("----- Forwarded message -----\n{}", mail("loan")))];
        for (name, bytes) in [
            (
                "Maildir/cur/1:2,S",
                format!("Received: by x; 2 Jan 2027 00:00:00 +0000\n{}", mail("inbox")).into_bytes(),
            ),
            ("Maildir/new/2", mail("unread").into()),
            ("Maildir/tmp/3", mail("unfinished").into()),
            ("Maildir/dovecot-uidlist", "3 V1".into()),
            ("Maildir/.Unerw&APw-nscht/cur/4", mail("junk").into()),
            ("profile/Inbox.mbox.gz", packed.finish().unwrap()),
            ("profile/Junk", format!("{separator}{}", mail("junk")).into()),
            ("reported/1.eml", forward(&attached).into()),
            ("reported/2.eml", forward(&quoted).into()),
        ] {
            fs::create_dir_all(folder.path().join(name).parent().unwrap()).unwrap();
            fs::write(folder.path().join(name), bytes).unwrap();
        }
        let [maildir, profile, reported] =
            ["Maildir", "profile", "reported"].map(|it| folder.path().join(it));
        let mut printed = String::new();
        let corpus = Corpus::read(&[maildir, profile], &[reported], &Keyring::default(), 9, &mut |it| {
            printed += &it.to_string()
        })
        .unwrap();
        let described = corpus.samples.iter().map(|it| {
            let text = String::from_utf8(it.read().unwrap()).unwrap();
            (it.is_spam, text.lines().last().unwrap().to_owned(), it.unix_s / 86_400 - 20_818)
        });
        let mut described = Vec::from_iter(described);
        described.sort();
        let ham =
            [("first", 1), ("inbox", 2), ("second", 1), ("unread", 1)].map(|it| (false, it.0.into(), it.1));
        let spam = ["pills", "prize"].map(|it| (true, it.into(), 1));
        assert_eq!((described, corpus.unreadable), ([&ham[..], &spam].concat(), 0));
        for words in ["left out .Unerw", "left out Junk;", "2 came as attachments", "left out 1 forward"] {
            assert!(printed.contains(words), "{printed}");
        }
    }
}
