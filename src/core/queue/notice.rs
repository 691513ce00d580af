//! Pure. Composes the mail that belongs to a change of records, such as an invitation.
//!
//! Name, subject and body may hold any text: none can add a header field, part or overlong line.

use std::fmt;

use data_encoding::{BASE64, BASE64_MIME};
use holdfast_storage::Bytes;
use holdfast_storage::limits::BODY_BYTES_MAX;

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

/// Room that a message leaves for its signature.
const SIGNATURE_BYTES: usize = 4096;
/// The `Content-ID` of the logo.
pub const LOGO_ID: &str = "logo@notice.invalid";

/// The designed form of a notice.
#[derive(Clone, PartialEq, Eq)]
pub struct Html {
    /// The document.
    pub document: String,
    /// The media type and content of the image that it shows as [`LOGO_ID`].
    pub logo: Option<(&'static str, Bytes)>,
}

/// A mail from the cluster to one person.
#[derive(Clone, PartialEq, Eq)]
pub struct Notice {
    /// The sender in envelope and header. It gets no DSN.
    pub sender: Mailbox,
    /// The sender's name; may be empty.
    pub sender_name: String,
    /// The recipient.
    pub recipient: Mailbox,
    /// The subject. Control characters become spaces.
    pub subject: String,
    /// The text, with any line ends.
    pub body: String,
    /// The same as HTML. It is left out if the message would not fit into a log entry.
    pub html: Option<Html>,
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
        let Notice { sender, recipient, .. } = self;
        let Origin { hostname, date, .. } = origin;
        let subject = encode_subject(&self.subject);
        let name = encode_name(&self.sender_name);
        let header = format!(
            "Received: from {hostname}\r\n\tby {hostname} (Holdfast) with local id {id}; {date}\r\n\
             Date: {date}\r\nFrom: {name}<{sender}>\r\nTo: <{recipient}>\r\nSubject: {subject}\r\n\
             Message-ID: <{id}@{hostname}>\r\nAuto-Submitted: auto-generated\r\nMIME-Version: 1.0\r\n"
        );
        let text = text_part("plain", &self.body);
        let designed = self.html.as_ref().map(|html| multipart("alternative", [&text, &html.part()]));
        let designed = designed.filter(|it| header.len() + it.len() + SIGNATURE_BYTES <= BODY_BYTES_MAX);
        (header + &designed.unwrap_or(text)).into_bytes()
    }
}

impl Html {
    fn part(&self) -> String {
        let document = text_part("html", &self.document);
        let Some((media_type, bytes)) = &self.logo else { return document };
        let image = format!(
            "Content-Type: {media_type}\r\nContent-ID: <{LOGO_ID}>\r\nContent-Disposition: inline\r\n\
             Content-Transfer-Encoding: base64\r\n\r\n{}",
            BASE64_MIME.encode(bytes)
        );
        multipart("related; type=\"text/html\"", [&document, &image])
    }
}

fn text_part(subtype: &str, text: &str) -> String {
    let (encoding, body) = encode_body(text);
    format!(
        "Content-Type: text/{subtype}; charset=utf-8\r\nContent-Transfer-Encoding: {encoding}\r\n\r\n{body}"
    )
}

/// Joins two parts. No line of an encoded text begins like the boundary.
fn multipart(subtype: &str, [first, second]: [&str; 2]) -> String {
    let boundary = format!("=_{}", subtype.split(';').next().unwrap_or_default());
    format!(
        "Content-Type: multipart/{subtype}; boundary=\"{boundary}\"\r\n\r\n\
         --{boundary}\r\n{first}\r\n--{boundary}\r\n{second}\r\n--{boundary}--\r\n"
    )
}

fn one_line(text: &str) -> String {
    text.chars().take(SUBJECT_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// True for text that needs no encoding. Readers would decode text that looks like an encoded word.
fn is_plain(text: &str) -> bool {
    text.is_ascii() && !text.contains("=?")
}

fn encode_subject(subject: &str) -> String {
    let subject = one_line(subject);
    if is_plain(&subject) { subject } else { encode_words(&subject) }
}

/// Returns a display name with the blank after it.
fn encode_name(name: &str) -> String {
    match one_line(name).trim() {
        "" => String::new(),
        name if is_plain(name) && !name.contains(['"', '\\']) => format!("\"{name}\" "),
        name => encode_words(name) + "\r\n ",
    }
}

fn encode_words(text: &str) -> String {
    let mut words = Vec::new();
    let mut rest = text;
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
    let fits = |line: &str| line.len() <= LINE_BYTES_MAX && line.bytes().all(is_printable);
    if text.lines().all(|line| fits(line) && !line.starts_with("--=_")) {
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
