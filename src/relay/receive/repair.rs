//! Pure. Repairs a submitted header before it is signed. A later repair would break the signature.
//!
//! | fault | repair |
//! | --- | --- |
//! | text right below the fields | an empty line before it |
//! | a byte order mark, or the `From ` line of an mbox | removal; the name `X-Mailbox-Line` |
//! | a line of over 998 bytes | folding |
//! | no address in From | the envelope sender's |
//! | a malformed display name | quotes, unless somebody has signed the message |
//! | an unclear From that has the envelope sender | that address, and the rest in quotes, likewise |
//! | no `Date` or `Message-ID` | ours (RFC 6409 §8.2, §8.3) |

use holdfast_authentication::author::{self, Author};
use holdfast_authentication::header::Header;
use holdfast_core::smtp::address::Mailbox;
use memchr::memmem;

use crate::receive::received_header::begins_with_body;

/// Longest line without its end (RFC 5322 §2.1.1).
const LINE_BYTES_MAX: usize = 998;

/// The values for missing fields.
pub struct Defaults<'a> {
    /// The envelope sender.
    pub sender: Option<&'a Mailbox>,
    /// The present time.
    pub date: &'a str,
    /// A Message-ID with its brackets.
    pub message_id: &'a str,
}

/// Returns the length of the fields with which `message` begins, and the bytes that replace them.
pub fn repair(message: &[u8], defaults: &Defaults<'_>) -> (usize, Vec<u8>) {
    let start = if message.starts_with("\u{feff}".as_bytes()) { 3 } else { 0 };
    let mut fields = Vec::<Vec<u8>>::new();
    let mut length = start;
    for line in message[start..].split_inclusive(|byte| *byte == b'\n') {
        match fields.last_mut() {
            Some(field) if matches!(line[0], b' ' | b'\t') => field.extend(line),
            None if line.starts_with(b"From ")
                && begins_with_body(line)
                && begins_with_field(&message[length + line.len()..]) =>
            {
                fields.push([b"X-Mailbox-Line: ", line].concat())
            }
            _ if line == b"\r\n" || begins_with_body(line) => break,
            _ => fields.push(line.into()),
        }
        length += line.len();
    }
    let original = fields.concat();
    let header = Header::parse(&original);
    if let Some(from) = better_from(&header, defaults.sender) {
        fields.retain(|field| !Header::parse(field).has("From"));
        fields.push(from);
    }
    let missing = [("Date", defaults.date), ("Message-ID", defaults.message_id)]
        .into_iter()
        .filter(|it| !header.has(it.0));
    let mut repaired =
        String::from_iter(missing.map(|(name, value)| format!("{name}: {value}\r\n"))).into_bytes();
    for line in fields.iter().flat_map(|field| field.split_inclusive(|byte| *byte == b'\n')) {
        fold(line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(line), &mut repaired);
    }
    if !matches!(message[length..], [] | [b'\n', ..] | [b'\r', b'\n', ..]) {
        repaired.extend(b"\r\n");
    }
    (length, repaired)
}

fn begins_with_field(text: &[u8]) -> bool {
    text.first().is_some_and(u8::is_ascii_graphic) && !begins_with_body(text)
}

fn better_from(header: &Header<'_>, sender: Option<&Mailbox>) -> Option<Vec<u8>> {
    let value = header.values("From").next().unwrap_or_default();
    let (mut name, address) = match author::find(header.values("From")) {
        Author::None => (without_marks(value), sender?.to_string()),
        _ if header.has("DKIM-Signature") || header.values("From").count() > 1 => return None,
        Author::One { address, is_alone: true, .. } => (author::sloppy_name(value)?, address),
        Author::One { .. } | Author::Several => {
            let sender = sender?.to_string();
            (name_beside(value, &sender)?, sender)
        }
    };
    name.retain(|byte| *byte == b'\t' || !byte.is_ascii_control());
    let mut field = b"From: ".to_vec();
    // Quotes would keep an encoded word from being decoded (RFC 2047 §5).
    let is_encoded =
        |word: &[u8]| word.starts_with(b"=?") && !word.iter().any(|it| b"\"(),:;<>@[\\]".contains(it));
    let words = Vec::from_iter(name.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()));
    for run in words.chunk_by(|a, b| is_encoded(a) == is_encoded(b)) {
        let quote = (!is_encoded(run[0])).then_some(b'"');
        let escaped =
            run.join(&b' ').into_iter().flat_map(|it| [b"\"\\".contains(&it).then_some(b'\\'), Some(it)]);
        field.extend([quote].into_iter().chain(escaped).chain([quote, Some(b' ')]).flatten());
    }
    field.extend(format!("<{address}>\r\n").bytes());
    Some(field)
}

fn without_marks(text: &[u8]) -> Vec<u8> {
    text.iter().copied().filter(|it| !b"<>\"".contains(it)).collect()
}

/// Returns the rest of `value`, if `address` is its only one, or stands in brackets behind what is no list.
fn name_beside(value: &[u8], address: &str) -> Option<Vec<u8>> {
    let at = memmem::rfind(&value.to_ascii_lowercase(), address.to_ascii_lowercase().as_bytes())?;
    let before = &value[..at];
    let after = &value[at + address.len()..];
    let is_list = author::addresses(before).next().is_some() && before.iter().any(|it| b",;".contains(it));
    let is_last = before.ends_with(b"<") && after.trim_ascii() == b">" && !is_list;
    (is_last || author::addresses(value).all(|it| it.eq_ignore_ascii_case(address)))
        .then(|| without_marks(&[before, after].concat()))
}

/// Appends `line`. It is folded at white space if it can be, because that changes no meaning.
fn fold(mut line: &[u8], out: &mut Vec<u8>) {
    let mut room = LINE_BYTES_MAX;
    while line.len() > room {
        let text_from = line.len() - line.trim_ascii_start().len();
        let last = |fits: &dyn Fn(usize) -> bool| (text_from + 1..=room).rev().find(|at| fits(*at));
        let at = last(&|at| matches!(line[at], b' ' | b'\t'))
            .or_else(|| last(&|at| b",;>".contains(&line[at - 1])))
            .or_else(|| last(&|at| line[at] & 0xc0 != 0x80))
            .unwrap_or(room);
        let indent = (!matches!(line[at], b' ' | b'\t')).then_some(&b' ');
        out.extend(line[..at].iter().chain(b"\r\n").chain(indent));
        line = &line[at..];
        room = LINE_BYTES_MAX - usize::from(indent.is_some());
    }
    out.extend(line.iter().chain(b"\r\n"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repaired(message: &str) -> String {
        let message = message.replace('\n', "\r\n");
        let sender = Mailbox::parse("ups@a.example").ok();
        let (length, fields) =
            repair(message.as_bytes(), &Defaults { sender: sender.as_ref(), date: "D", message_id: "M" });
        (String::from_utf8(fields).unwrap() + &message[length..])
            .replace("\r\n", "\n")
            .replace("Date: D\nMessage-ID: M\n", "")
    }

    #[test]
    fn each_fault_has_its_repair() {
        for (message, expected) in [
            ("From: A\n <a@a.example>\n\nText\n", "From: A\n <a@a.example>\n\nText\n"),
            ("From: a@a.example\nFan 2 stopped\nTo: b\n", "From: a@a.example\n\nFan 2 stopped\nTo: b\n"),
            (" Low toner\n", "From: <ups@a.example>\n\n Low toner\n"),
            ("\u{feff}From: a@a.example\n", "From: a@a.example\n"),
            ("From a Mon\nFrom: a@a.example\n", "X-Mailbox-Line: From a Mon\nFrom: a@a.example\n"),
            ("From the lab\n", "From: <ups@a.example>\n\nFrom the lab\n"),
            ("To: b", "To: b\nFrom: <ups@a.example>\n"),
            ("from: root (Cron)\n\n", "From: \"root (Cron)\" <ups@a.example>\n\n"),
            ("From: =?utf-8?q?J=C3=B6?= <>\n", "From: =?utf-8?q?J=C3=B6?= <ups@a.example>\n"),
            ("From: Oz @ Mt.Hope <UPS@a.example>\n", "From: \"Oz @ Mt.Hope\" <ups@a.example>\n"),
            ("From: fax@a.example <ups@a.example>\n", "From: \"fax@a.example\" <ups@a.example>\n"),
            ("From: \"ups@a.example\"\n", "From: <ups@a.example>\n"),
            ("From: b@b.example, U <ups@a.example>\n", "From: b@b.example, U <ups@a.example>\n"),
            ("From: ups@a.example <b@b.example>\n", "From: ups@a.example <b@b.example>\n"),
            ("From: 27\" :) <a@a.example>\n", "From: \"27\\\" :)\" <a@a.example>\n"),
        ] {
            assert_eq!(repaired(message), expected);
        }
    }

    #[test]
    fn long_lines_are_folded_between_their_items() {
        for item in ["<id@a.example> ", "<id@a.example>", "b@a.example,", "ü"] {
            let message = repaired(&format!("To:{}\n\n", item.repeat(2000)));
            assert!(message.lines().all(|line| line.len() <= LINE_BYTES_MAX));
            assert_eq!(message.matches(item.trim()).count(), 2000);
        }
    }
}
