//! Pure. Finds the mail within a forward, so that a model does not learn the covering note.

use holdfast_authentication::header::Header;
use memchr::memmem;

use crate::reading::{Attachment, Heading, Reading, is_mail, split};

/// Beginnings of a forward's subject, in lower case.
const PREFIXES: [&str; 9] = ["fw:", "fwd:", "[fwd:", "wg:", "tr:", "rv:", "enc:", "i:", "doorst:"];
/// Lines with which programs begin a message that they quote, in lower case.
const QUOTE_STARTS: [&str; 5] = ["-----", "_____", "begin forwarded message", "from:", "von:"];

/// Lists the attachments that are messages, each with its index in [`Attachment::of`].
pub(super) fn enclosed(message: &[u8]) -> Vec<(usize, Vec<u8>)> {
    let header = Header::parse(split(message).0);
    // A bounce quotes mail that its recipient never chose to forward.
    let is_report = header.values("Content-Type").any(|it| memmem::find(it, b"/report").is_some());
    let may_have =
        ["rfc822", "RFC822", ".eml"].iter().any(|it| memmem::find(message, it.as_bytes()).is_some());
    if is_report || !may_have {
        return Vec::new();
    }
    let files = (0..).map_while(|index| Some((index, Attachment::of(message, index)?.bytes)));
    files.filter(|(_, bytes)| is_mail(bytes)).collect()
}

/// True for a forward that has no whole original: it quotes the text, or attaches Outlook's `.msg`.
pub(super) fn lacks_original(message: &[u8]) -> bool {
    let subject = Heading::of(message).subject.to_lowercase();
    if !PREFIXES.iter().any(|it| subject.starts_with(it)) {
        return false;
    }
    let Reading { text, attachments, .. } = Reading::of(message);
    let begins_quote =
        |line: &str| QUOTE_STARTS.iter().any(|it| line.trim_start_matches(['>', ' ']).starts_with(it));
    text.to_lowercase().lines().any(begins_quote) || attachments.iter().any(|it| it.ends_with(".msg"))
}
