//! Asks clamd whether a message has a virus, by `INSTREAM`.

use std::path::Path;

use chrono::NaiveDateTime;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::source::{Connection, ScanError, Source, connect, name};

/// Longest answer.
const ANSWER_BYTES_MAX: u64 = 1024;
const NO_RESULT: ScanError = ScanError::Nonsense("gives an answer that is no result");

/// Words of the errors that are the machine's fault, and not a file's.
const OF_MACHINE: [&str; 7] = ["memory", "create", "write", "open", "descriptor", "unlink", "database"];

/// clamd's result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// It found nothing.
    Clean,
    /// It found the virus of this name.
    Virus(String),
    /// An archive or a document is encrypted.
    Encrypted,
    /// The message is too large, or nested too deeply.
    BeyondLimits,
    /// It gave up on a file that it cannot parse.
    Unparsable,
}

/// What a probe shows of clamd's signatures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Signatures {
    /// The time at which the official ones were published; `None` without those.
    pub published_unix_s: Option<u64>,
    /// True if they find the standard test file.
    pub find_sample: bool,
    /// True if clamd looks into RAR archives. Without `libclamunrar` it calls them clean.
    pub opens_rar: bool,
}

/// Returns EICAR's harmless test file. It is stored backwards, so that no scanner objects to this program.
pub fn sample() -> Vec<u8> {
    let backwards = br"*H+H$!ELIF-TSET-SURIVITNA-DRADNATS-RACIE$}7)CC7)^P(45XZP\4[PA@%P!O5X";
    std::hint::black_box(backwards).iter().rev().copied().collect()
}

/// Returns a RAR archive with one file that is marked as encrypted. Only a reader of RAR sees that.
fn encrypted_rar() -> Vec<u8> {
    let block = |kind: u8, flags: u16, fields: &[u8]| {
        let head =
            [&[kind][..], &flags.to_le_bytes(), &(7 + fields.len() as u16).to_le_bytes(), fields].concat();
        [&crc32fast::hash(&head).to_le_bytes()[..2], &head].concat()
    };
    // Both sizes; system, checksum and time; version and method; the name's length, attributes and the name.
    let file = [&[16, 0, 0, 0, 16, 0, 0, 0][..], &[0; 9], &[29, 0x30], &[1, 0, 0, 0, 0, 0, b'a']].concat();
    [&b"Rar!\x1a\x07\0"[..], &block(0x73, 0, &[0; 6]), &block(0x74, 0x8004, &file), &[0; 16]].concat()
}

/// Reads the answer to `INSTREAM`, without its final NUL.
///
/// # Errors
/// Unless it is a result.
pub fn parse(answer: &str) -> Result<Finding, ScanError> {
    match answer.strip_prefix("stream: ").and_then(|rest| rest.strip_suffix(" FOUND")) {
        Some(found) if found.starts_with("Heuristics.Encrypted.") => Ok(Finding::Encrypted),
        Some(found) if found.starts_with("Heuristics.Limits.Exceeded") => Ok(Finding::BeyondLimits),
        Some(found) => Ok(Finding::Virus(name(found))),
        None if answer == "stream: OK" => Ok(Finding::Clean),
        None if answer.starts_with("INSTREAM size limit exceeded") => Ok(Finding::BeyondLimits),
        None if answer.starts_with("stream: ")
            && answer.ends_with(" ERROR")
            && !OF_MACHINE.iter().any(|it| answer.contains(it)) =>
        {
            Ok(Finding::Unparsable)
        }
        None => Err(NO_RESULT),
    }
}

async fn read_answer(stream: impl Connection) -> Result<String, ScanError> {
    let mut reader = BufReader::new(stream.take(ANSWER_BYTES_MAX));
    let mut answer = Vec::new();
    let read = reader.read_until(0, &mut answer).await;
    match (answer.pop(), read) {
        (Some(0), _) => Ok(String::from_utf8_lossy(&answer).into()),
        (Some(_), _) => Err(NO_RESULT),
        (None, Ok(_)) => Err(ScanError::broke_off("it closed the connection")),
        (None, Err(why)) => Err(ScanError::broke_off(why)),
    }
}

/// Scans a message. The caller bounds the time.
///
/// # Errors
/// If there is no result.
pub async fn scan(socket: &Path, source: &Source) -> Result<Finding, ScanError> {
    let mut stream = connect(socket).await?;
    let mut unsent = b"zINSTREAM\0".to_vec();
    let mut sent = Ok(());
    let mut parts = source.parts().peekable();
    while let Some(part) = parts.next().filter(|_| sent.is_ok()).transpose()? {
        // An empty chunk ends the stream.
        if !part.is_empty() {
            unsent.extend((part.len() as u32).to_be_bytes());
            unsent.extend_from_slice(&part);
        }
        if parts.peek().is_none() {
            unsent.extend([0; 4]);
        }
        sent = stream.write_all(&std::mem::take(&mut unsent)).await;
    }
    // clamd names an exceeded limit before it hangs up. Any other early answer is not about the whole message.
    match (parse(&read_answer(stream).await?)?, sent) {
        (Finding::Clean | Finding::Encrypted, Err(why)) => Err(ScanError::broke_off(why)),
        (finding, _) => Ok(finding),
    }
}

/// Checks that clamd scans, and reads the date of its signatures.
///
/// # Errors
/// If it gives no result, or claims the official signatures and misses their test file.
pub async fn probe(socket: &Path) -> Result<Signatures, ScanError> {
    let find_sample = match scan(socket, &Source::Whole(sample().into())).await? {
        Finding::Unparsable => return Err(NO_RESULT),
        finding => matches!(finding, Finding::Virus(_)),
    };
    let opens_rar = scan(socket, &Source::Whole(encrypted_rar().into())).await == Ok(Finding::Encrypted);
    let mut stream = connect(socket).await?;
    stream.write_all(b"zVERSION\0").await.map_err(ScanError::broke_off)?;
    let version = Some(read_answer(stream).await?).filter(|it| it.starts_with("ClamAV ")).ok_or(NO_RESULT)?;
    let date = version
        .splitn(3, '/')
        .nth(2)
        .and_then(|it| NaiveDateTime::parse_from_str(it.trim(), "%a %b %e %T %Y").ok());
    let published_unix_s = date.and_then(|date| date.and_utc().timestamp().try_into().ok());
    if published_unix_s.is_some() && !find_sample {
        Err(ScanError::Nonsense("takes the standard test virus, EICAR, for clean"))
    } else {
        Ok(Signatures { published_unix_s, find_sample, opens_rar })
    }
}
