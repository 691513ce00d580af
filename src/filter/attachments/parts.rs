//! Pure. Finds the files of a message.
//!
//! Where mail programs may read a part differently, each reading counts.

use std::borrow::Cow;

use holdfast_authentication::header::Header;
use mail_parser::{Encoding, MessageParser};
use memchr::memmem;

use super::search::{FILES_MAX, File, HEAD_BYTES, Open, Quote, Search};
use crate::charset;
use crate::reading::{parts_up_to, split};

/// Most multiparts within each other, in one message.
const DEPTH_MAX: usize = 20;
/// Longest field that describes a part, and most such fields of one name.
const FIELDS_MAX: (usize, usize) = (8000, 4);

/// All that the fields of a part say.
#[derive(Default)]
struct Description {
    names: Vec<String>,
    boundaries: Vec<String>,
    is_message: bool,
    /// True if its parts are messages unless they have a type.
    is_digest: bool,
    /// True for a report on delivery, which may quote only the start of a message.
    is_report: bool,
    /// The transfer encoding, in lower case.
    encoding: String,
}

impl Description {
    /// Fails beyond [`FIELDS_MAX`].
    fn of(fields: &[u8], is_in_digest: bool) -> Option<Description> {
        let header = Header::parse(fields);
        let is_message = is_in_digest && !header.has("Content-Type");
        let mut all = Description { is_message, ..Description::default() };
        for name in ["Content-Type", "Content-Disposition"] {
            for (number, value) in header.values(name).enumerate() {
                (value.len() <= FIELDS_MAX.0 && number < FIELDS_MAX.1).then_some(())?;
                let line = Vec::from_iter(value.iter().copied().filter(|it| !b"\r\n".contains(it)));
                let field = format!("{name}:{}\r\nMIME-Version: 1.0\r\n\r\n", charset::field(&line));
                let Some(parsed) = MessageParser::new().parse_headers(field.as_bytes()) else { continue };
                all.names.extend(parsed.attachment_name().map(String::from));
                if let Some(kind) = parsed.content_type() {
                    let boundary = kind.attribute("boundary").filter(|_| kind.ctype() == "multipart");
                    all.boundaries.extend(boundary.map(String::from));
                    all.is_digest |= kind.subtype() == Some("digest");
                    all.is_report |= kind.subtype() == Some("report");
                    all.is_message |=
                        kind.ctype() == "message" && matches!(kind.subtype(), Some("rfc822" | "global"));
                }
            }
        }
        let encodings = header.values("Content-Transfer-Encoding").flat_map(|it| it.iter().take(40));
        all.encoding = encodings.take(200).map(|it| char::from(it.to_ascii_lowercase())).collect();
        Some(all)
    }

    /// Decodes at least the first `bytes` of `body`.
    fn decode<'a>(&self, body: &'a [u8], bytes: usize) -> Cow<'a, [u8]> {
        if self.encoding.contains("base64") {
            base64(body, bytes).into()
        } else if self.encoding.contains("quoted-printable") {
            let start = &body[..body.len().min(bytes.saturating_mul(4))];
            let whole_lines = if start.len() < body.len() {
                memchr::memrchr(b'\n', start).map_or(start, |end| &start[..=end])
            } else {
                start
            };
            Encoding::QuotedPrintable.decode(whole_lines)
        } else {
            body.into()
        }
    }
}

/// Decodes up to `bytes` as mail programs do, which skip what does not belong.
fn base64(text: &[u8], bytes: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.min(text.len() / 4 * 3));
    let mut bits = 0u32;
    let mut count = 0;
    for &c in text {
        let value = match c {
            b'A'..=b'Z' => c - b'A',
            b'a'..=b'z' => c - b'a' + 26,
            b'0'..=b'9' => c - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            b'=' => {
                count = 0;
                continue;
            }
            _ if out.len() >= bytes => break,
            _ => continue,
        };
        bits = bits << 6 | u32::from(value);
        count += 6;
        if count >= 8 {
            count -= 8;
            out.push((bits >> count) as u8);
        }
    }
    out
}

/// Has the files opened that a text has in uuencode.
fn open_uuencoded(search: &mut Search<'_>, text: &[u8], open: Open<'_>) -> Option<()> {
    let mut lines = text.split(|it| *it == b'\n').peekable();
    while let Some(line) = lines.next() {
        let start = line.strip_prefix(b"begin ").map(String::from_utf8_lossy);
        let Some((mode, name)) = start.as_deref().and_then(|it| it.split_once(' ')) else { continue };
        // The first character of a line tells its length. Prose hardly fits that.
        let is_encoded = |line: &&[u8]| match line.strip_suffix(b"\r").unwrap_or(line) {
            [b'M', ..] => true,
            [length @ b'!'..=b'L', data @ ..] => data.len() == usize::from(length - b' ').div_ceil(3) * 4,
            _ => false,
        };
        if !(mode.bytes().all(|it| it.is_ascii_digit()) && lines.peek().is_some_and(is_encoded)) {
            continue;
        }
        let mut content = Vec::new();
        let value = |it: &u8| u32::from(it.wrapping_sub(b' ') & 63);
        while let Some([length, data @ ..]) = lines.next_if(|it| matches!(it.first(), Some(b'!'..=b'M'))) {
            let bits = |group: &[u8]| (0..4).fold(0, |all, at| all << 6 | group.get(at).map_or(0, value));
            let bytes = data.chunks(4).flat_map(|it| bits(it).to_be_bytes().into_iter().skip(1));
            content.extend(bytes.take(value(length) as usize));
        }
        search.count_file()?;
        open(search, File { name, content: &content });
    }
    Some(())
}

/// Has each file of `message` opened.
pub(super) fn walk(search: &mut Search<'_>, message: &[u8], open: Open<'_>) {
    if entity(search, message, (0, false), open).is_none() {
        search.note_unsearched();
    }
}

fn entity(
    search: &mut Search<'_>,
    bytes: &[u8],
    (depth, is_in_digest): (usize, bool),
    open: Open<'_>,
) -> Option<()> {
    search.count_file().filter(|()| depth <= DEPTH_MAX)?;
    let (fields, body) = split(bytes);
    let description = Description::of(fields, is_in_digest)?;
    let mut has_parts = false;
    for boundary in &description.boundaries {
        // Each level reads the same bytes again, which costs less than unpacking them.
        search.spend(body.len() / 4)?;
        let parts = parts_up_to(body, boundary, FILES_MAX);
        let is_open = || memmem::find(body, format!("--{boundary}--").as_bytes()).is_none();
        for (part, count) in parts.iter().zip(1..) {
            has_parts = true;
            let outer = search.quote;
            search.quote = match outer {
                Quote::No if description.is_report => Quote::Whole,
                Quote::No => Quote::No,
                _ if count == parts.len() && is_open() => Quote::Cut,
                _ => Quote::Whole,
            };
            let result = entity(search, part, (depth + 1, description.is_digest), open);
            search.quote = outer;
            result?;
        }
    }
    let mut names = description.names.iter().map(String::as_str);
    let name = names.next().unwrap_or_default();
    for other in names {
        search.check_name(other);
    }
    if has_parts {
        search.check_name(name);
    } else if description.is_message && !search.check_name(name) {
        let message = description.decode(body, usize::MAX);
        search.within(name, &mut |search| entity(search, &message, (0, false), open));
    } else {
        let mut content = description.decode(body, HEAD_BYTES);
        if search.needs_all(&File { name, content: &content }) {
            content = description.decode(body, usize::MAX);
        }
        if memmem::find(&content, b"begin ").is_some() {
            open_uuencoded(search, &content, open)?;
        }
        open(search, File { name, content: &content });
    }
    Some(())
}
