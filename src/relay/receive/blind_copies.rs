//! Pure. Removes `Bcc` and `Resent-Bcc` from the mail of clients that may relay (RFC 5322 §3.6.3).
//!
//! A field that a signature covers stays, as in a forwarded message.

use holdfast_authentication::header::Header;

use super::received_header::begins_with_body;

const NAMES: [&str; 2] = ["Bcc", "Resent-Bcc"];

/// Returns the length of the fields with which `message` begins, and what is left of them.
/// `None` if there is nothing to remove.
pub fn without_blind_copies(message: &[u8]) -> Option<(usize, Vec<u8>)> {
    // A faulty line does not end the search, because recipients would see what follows it as text.
    let lines = || message.split_inclusive(|byte| *byte == b'\n').take_while(|line| *line != b"\r\n");
    lines().find_map(blind_name)?;
    let length = lines().map(<[u8]>::len).sum();
    let header = Header::parse(&message[..length]);
    let unsigned = NAMES.map(|name| (!is_signed(&header, name)).then_some(name));
    let mut is_removed = false;
    let kept = lines().filter(|line| {
        if !matches!(line[0], b' ' | b'\t') {
            is_removed = blind_name(line).is_some_and(|name| unsigned.contains(&Some(name)));
        }
        !is_removed
    });
    Some((length, Vec::from_iter(kept).concat())).filter(|(_, kept)| kept.len() < length)
}

/// True if the `start` of a message has nothing but fields, so that a blind one may follow.
pub fn is_all_header(start: &[u8]) -> bool {
    let mut whole_lines = start.split_inclusive(|byte| *byte == b'\n').rev().skip(1);
    whole_lines.all(|line| matches!(line[0], b' ' | b'\t') || line != b"\r\n" && !begins_with_body(line))
}

fn blind_name(line: &[u8]) -> Option<&'static str> {
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    let name = line[..memchr::memchr(b':', line)?].trim_ascii_end();
    NAMES.into_iter().find(|it| name.eq_ignore_ascii_case(it.as_bytes()))
}

/// True if the `h=` of a DKIM signature lists the field `name`.
fn is_signed(header: &Header<'_>, name: &str) -> bool {
    let tags = header.values("DKIM-Signature").flat_map(|value| value.split(|byte| *byte == b';'));
    let lists = tags.filter_map(|tag| tag.trim_ascii().strip_prefix(b"h")?.trim_ascii().strip_prefix(b"="));
    let mut names = lists.flat_map(|list| list.split(|byte| *byte == b':'));
    names.any(|listed| listed.trim_ascii().eq_ignore_ascii_case(name.as_bytes()))
}

#[test]
fn only_the_unsigned_blind_fields_of_the_header_go() {
    for (message, expected) in [
        ("From: a\nBCC : b,\n c\nResent-Bcc: d\nTo: e\n\nBcc: f\n", Some("From: a\nTo: e\n\nBcc: f\n")),
        ("\u{feff}Bcc: b\nFrom: a\n\n", Some("From: a\n\n")),
        ("From a Mon\nBcc: b\n\n", Some("From a Mon\n\n")),
        ("From: a\nBcc: b", Some("From: a\n")),
        ("DKIM-Signature: h=from\nBcc: b\nFrom: a\n", Some("DKIM-Signature: h=from\nFrom: a\n")),
        ("DKIM-Signature: v=1; h=bcc:\n from\nBcc: b\nFrom: a\n", None),
        ("X-Bcc: b\nSubject: a\n Bcc: c\n\n", None),
        ("Subject: a\nno colon\nBcc: b\n", Some("Subject: a\nno colon\n")),
        ("\nBcc: b\n", None),
        ("", None),
    ] {
        let message = message.replace('\n', "\r\n");
        let changed = without_blind_copies(message.as_bytes()).map(|(length, kept)| {
            (String::from_utf8(kept).unwrap() + &message[length..]).replace("\r\n", "\n")
        });
        assert_eq!(changed.as_deref(), expected, "{message}");
    }
}

#[test]
fn a_header_goes_on_until_a_line_that_is_no_field() {
    for (start, goes_on) in [
        ("To: a,\r\n b,\r\n c", true),
        ("To: a\r\nCc", true),
        ("To: a\r\n\r\nCc: b", false),
        ("Subject: a\r\nsome text\r\nCc: b", false),
    ] {
        assert_eq!(is_all_header(start.as_bytes()), goes_on, "{start}");
    }
}
