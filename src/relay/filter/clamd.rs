//! Asks clamd whether a message has a virus, by `INSTREAM`.

use std::path::Path;

use chrono::NaiveDateTime;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

use super::source::{ScanError, Source, connect, name};

/// Longest answer.
const ANSWER_BYTES_MAX: u64 = 1024;
const NO_RESULT: ScanError = ScanError::Nonsense("gives an answer that is no result");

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
}

/// What a probe shows of clamd's signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signatures {
    /// The time at which the official ones were published; `None` without those.
    pub published_unix_s: Option<u64>,
    /// True if they find the standard test file.
    pub find_sample: bool,
}

/// Returns EICAR's harmless test file. It is stored backwards, so that no scanner objects to this program.
pub fn sample() -> Vec<u8> {
    let backwards = br"*H+H$!ELIF-TSET-SURIVITNA-DRADNATS-RACIE$}7)CC7)^P(45XZP\4[PA@%P!O5X";
    std::hint::black_box(backwards).iter().rev().copied().collect()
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
        None => Err(NO_RESULT),
    }
}

async fn read_answer(stream: UnixStream) -> Result<String, ScanError> {
    let (mut reader, mut answer) = (BufReader::new(stream.take(ANSWER_BYTES_MAX)), Vec::new());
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
    let (mut stream, mut unsent, mut sent) = (connect(socket).await?, b"zINSTREAM\0".to_vec(), Ok(()));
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
    let find_sample = matches!(scan(socket, &Source::Whole(sample().into())).await?, Finding::Virus(_));
    let mut stream = connect(socket).await?;
    stream.write_all(b"zVERSION\0").await.map_err(ScanError::broke_off)?;
    let version = Some(read_answer(stream).await?).filter(|it| it.starts_with("ClamAV ")).ok_or(NO_RESULT)?;
    let date = version
        .splitn(3, '/')
        .nth(2)
        .and_then(|it| NaiveDateTime::parse_from_str(it.trim(), "%a %b %e %T %Y").ok());
    let published_unix_s = date.and_then(|date| date.and_utc().timestamp().try_into().ok());
    match published_unix_s.is_some() && !find_sample {
        true => Err(ScanError::Nonsense("takes the standard test virus, EICAR, for clean")),
        false => Ok(Signatures { published_unix_s, find_sample }),
    }
}
