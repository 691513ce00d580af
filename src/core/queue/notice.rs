//! Pure. Composes the plain-text mail that belongs to a change of records, such as an invitation.
//!
//! Subject and body may hold any text: neither can add a header field or an overlong line.

use std::fmt;

use data_encoding::BASE64;

use super::message::{Envelope, Extensions, MessageId, Recipient};
use crate::smtp::address::{Mailbox, ReversePath};
use crate::smtp::dsn_options::{DsnRecipientOptions, Notify};

/// Most characters of a subject; the rest is cut.
const SUBJECT_CHARS_MAX: usize = 300;
/// Bytes in an encoded word, so that its line stays within 76 columns (RFC 2047 §2).
const WORD_BYTES_MAX: usize = 39;
/// Longest line without its CRLF (RFC 5322 §2.1.1).
const LINE_BYTES_MAX: usize = 998;
/// Longest quoted-printable line before its soft break (RFC 2045 §6.7).
const QUOTED_BYTES_MAX: usize = 75;

/// A mail from the cluster to one person.
#[derive(Clone, PartialEq, Eq)]
pub struct Notice {
    /// The sender in envelope and header. It gets no DSN.
    pub sender: Mailbox,
    /// The recipient.
    pub recipient: Mailbox,
    /// The subject. Control characters become spaces.
    pub subject: String,
    /// The text, with any line ends.
    pub body: String,
}

/// Omits the text, which may hold a secret link.
impl fmt::Debug for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "notice to {}", self.recipient)
    }
}

/// Where and when a notice is written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin<'a> {
    /// The node's host name.
    pub hostname: &'a str,
    /// Wall-clock time in seconds since 1970.
    pub unix_s: u64,
    /// The same time as an RFC 5322 date.
    pub date: &'a str,
}

impl Notice {
    pub(super) fn envelope(&self, origin: &Origin<'_>) -> Envelope {
        let utf8_header = !(self.sender.is_ascii() && self.recipient.is_ascii());
        // A DSN would show the recipient, and perhaps a secret link, to the sender's mailbox.
        let never = DsnRecipientOptions { notify: Some(Notify::default()), orcpt: None };
        Envelope {
            sender: ReversePath(Some(self.sender.clone())),
            recipients: vec![Recipient::new(self.recipient.clone(), true)],
            eight_bit: utf8_header,
            arrival_unix_s: origin.unix_s,
            confidential: true,
            extensions: Extensions {
                utf8_header,
                recipients: [(0, never)].into(),
                guarded: true,
                ..Extensions::default()
            },
        }
    }

    /// Returns the message. Its `Received` field identifies it in a damaged log.
    pub(super) fn compose(&self, id: MessageId, origin: &Origin<'_>) -> Vec<u8> {
        let (Notice { sender, recipient, .. }, Origin { hostname, date, .. }) = (self, origin);
        let (subject, (encoding, body)) = (encode_subject(&self.subject), encode_body(&self.body));
        format!(
            "Received: from {hostname}\r\n\tby {hostname} (Holdfast) with local id {id}; {date}\r\n\
             Date: {date}\r\nFrom: <{sender}>\r\nTo: <{recipient}>\r\nSubject: {subject}\r\n\
             Message-ID: <{id}@{hostname}>\r\nAuto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\n\
             Content-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n{body}"
        )
        .into_bytes()
    }
}

fn encode_subject(subject: &str) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    let subject: String = subject.chars().take(SUBJECT_CHARS_MAX).map(printable).collect();
    // Text that looks like an encoded word is encoded too, so that readers show it as written.
    if subject.is_ascii() && !subject.contains("=?") {
        return subject;
    }
    let (mut words, mut rest) = (Vec::new(), subject.as_str());
    while !rest.is_empty() {
        let (word, after) = rest.split_at(rest.floor_char_boundary(WORD_BYTES_MAX));
        words.push(format!("=?utf-8?B?{}?=", BASE64.encode(word.as_bytes())));
        rest = after;
    }
    words.join("\r\n ")
}

/// Returns the transfer encoding and the encoded text, which needs no SMTP extension.
fn encode_body(text: &str) -> (&'static str, String) {
    let is_printable = |byte: u8| matches!(byte, b' '..=b'~');
    if text.lines().all(|line| line.len() <= LINE_BYTES_MAX && line.bytes().all(is_printable)) {
        return ("7bit", text.lines().flat_map(|line| [line, "\r\n"]).collect());
    }
    let mut quoted = String::new();
    for line in text.lines() {
        let mut line_start = quoted.len();
        for (at, byte) in line.bytes().enumerate() {
            let is_literal = is_printable(byte) && byte != b'=' && (byte != b' ' || at + 1 < line.len());
            let encoded = if is_literal { char::from(byte).to_string() } else { format!("={byte:02X}") };
            if quoted.len() - line_start + encoded.len() > QUOTED_BYTES_MAX {
                quoted.push_str("=\r\n");
                line_start = quoted.len();
            }
            quoted.push_str(&encoded);
        }
        quoted.push_str("\r\n");
    }
    ("quoted-printable", quoted)
}
