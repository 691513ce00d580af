//! Pure. Decodes a text file: by its byte order mark, else as UTF-8, else as windows-1252.

use anyhow::{Context, ensure};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

const REMEDY: &str = "save it as CSV UTF-8";

/// Returns the file's text, with LF for every line end.
///
/// # Errors
/// If it is no text.
pub fn decode(bytes: &[u8]) -> anyhow::Result<String> {
    let is_workbook = bytes.starts_with(b"PK\x03\x04") || bytes.starts_with(b"\xd0\xcf\x11\xe0");
    ensure!(!is_workbook, "it is a workbook or an archive, not text; {REMEDY}");
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or(match bytes {
        [1..=255, 0, ..] => (UTF_16LE, 0),
        [0, 1..=255, ..] => (UTF_16BE, 0),
        _ => (UTF_8, 0),
    });
    let text = if encoding == UTF_8 {
        utf8_or_windows_1252(&bytes[mark..])
    } else {
        encoding
            .decode_without_bom_handling_and_without_replacement(&bytes[mark..])
            .with_context(|| format!("it is UTF-16, but damaged or cut short; {REMEDY}"))?
            .into_owned()
    };
    ensure!(
        text.matches('\0').count() <= text.len() / 4,
        "it is not UTF-8, UTF-16 or windows-1252 text; {REMEDY}"
    );
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Falls back for the invalid bytes alone, so that one pasted name does not garble UTF-8 addresses.
pub fn utf8_or_windows_1252(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += chunk.valid();
        text += &WINDOWS_1252.decode_without_bom_handling(chunk.invalid()).0;
    }
    text
}
