//! Pure. A stranger's message as plain text: one line each for author and subject, and its parts.
//!
//! `mail-parser` decodes fields and single parts. The walk over the parts is ours, so that its
//! depth and its work have bounds.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_authentication::author::{self, Author};
use holdfast_authentication::header::{self, Header};
use holdfast_core::smtp::address::Mailbox;
use holdfast_tenancy::filter::senders::{Origin, list_address, spelling};
use holdfast_tenancy::input::is_unprintable;
use mail_parser::{Encoding, MessageParser};
use memchr::memmem;
use schemars::JsonSchema;
use serde::Serialize;

use super::charset;
use super::excerpt::{CUT, Excerpt};
use super::html::{self, Words};

/// Bytes of text and HTML that are decoded.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// Most addresses in From that are compared with the sender lists, beside the author.
const NAMED_MAX: usize = 20;
/// Bytes of a header field that are decoded.
const FIELD_BYTES_MAX: usize = 4000;
/// Bytes of From that are searched for a name. A longer field has no author.
const SHOWN_BYTES_MAX: usize = 16 << 10;
/// Most characters of a subject, a name or a link.
const LINE_CHARS_MAX: usize = 200;
const TEXT_CHARS_MAX: usize = 50_000;
const DEPTH_MAX: usize = 8;
/// Most parts, and most links.
const ITEMS_MAX: usize = 100;
/// Most accents on one letter. More reach into other lines.
const MARKS_MAX: usize = 3;

/// Returns the characters of `text` that can neither hide, reorder nor cover others.
fn visible(text: &str) -> impl Iterator<Item = char> {
    let mut marks = 0;
    text.chars().filter(move |c| {
        if !c.is_whitespace() && is_unprintable(*c) || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}') {
            return false;
        }
        let is_mark = matches!(c, '\u{300}'..='\u{36f}' | '\u{1ab0}'..='\u{1aff}' | '\u{1dc0}'..='\u{1dff}' | '\u{20d0}'..='\u{20ff}');
        marks = if is_mark { marks + 1 } else { 0 };
        marks <= MARKS_MAX
    })
}

/// Returns `text` as one line of at most `chars_max` characters.
pub fn one_line(text: &str, chars_max: usize) -> String {
    let line = Vec::from_iter(String::from_iter(visible(text)).split_whitespace()).join(" ");
    if line.chars().count() > chars_max {
        line.chars().take(chars_max - 1).chain(['…']).collect()
    } else {
        line
    }
}

/// Splits an entity into its header fields and its body.
pub(crate) fn split(entity: &[u8]) -> (&[u8], &[u8]) {
    header::end(entity).map_or((entity, &[]), |end| (&entity[..end.fields_bytes], &entity[end.body_offset..]))
}

/// Returns a header with only the first field of each of `names`, each cut to its bound.
fn only(header: &Header<'_>, names: &[&str]) -> Vec<u8> {
    let field = |name: &&str| {
        let value =
            header.values(name).next()?.iter().take(FIELD_BYTES_MAX).filter(|it| !b"\r\n".contains(it));
        Some(
            [name.as_bytes(), b":", charset::field(&Vec::from_iter(value.copied())).as_bytes(), b"\r\n"]
                .concat(),
        )
    };
    names.iter().filter_map(field).flatten().chain(*b"MIME-Version: 1.0\r\n\r\n").collect()
}

/// The names in a header by which the sender lists know a message.
#[derive(Clone, Debug, Default)]
pub struct Names {
    /// The address in From, if all mail programs agree on it.
    pub author: Option<Mailbox>,
    named: Vec<Mailbox>,
    /// `List-Id` and `List-Post`, in lower case.
    list: String,
    reply_to: Vec<Mailbox>,
    /// True if it offers to unsubscribe, and is no list to which people post.
    pub is_bulk: bool,
}

impl Names {
    /// Reads them from a message's first piece.
    pub fn of(start: &[u8]) -> Names {
        let header = Header::parse(split(start).0);
        let parse = |it: String| Mailbox::parse_international(&it).ok();
        let author = match author::find(header.values("From")) {
            Author::One { address, .. } => parse(address),
            Author::None | Author::Several => None,
        };
        let all = header.values("From").flat_map(author::addresses);
        let mut seen = BTreeSet::new();
        let named =
            all.filter(|it| seen.insert(it.to_lowercase())).filter_map(parse).take(NAMED_MAX).collect();
        let list = ["List-Id", "List-Post"].into_iter().filter_map(|name| header.values(name).next());
        let list = list
            .map(|it| String::from_utf8_lossy(&it[..it.len().min(FIELD_BYTES_MAX)]).to_lowercase())
            .collect();
        let reply_to =
            header.values("Reply-To").flat_map(author::addresses).take(NAMED_MAX).filter_map(parse).collect();
        let is_bulk = header.has("List-Unsubscribe") && !header.has("List-Post");
        Names { author, named, list, reply_to, is_bulk }
    }

    /// Returns the first addresses in From.
    pub(super) fn named(&self) -> &[Mailbox] {
        &self.named
    }

    /// Returns the first addresses in Reply-To.
    pub(super) fn reply_to(&self) -> &[Mailbox] {
        &self.reply_to
    }

    /// True if the envelope `sender` is the named list's own, and not that of a service for many lists.
    pub fn has_list_of(&self, sender: &Mailbox) -> bool {
        let address = list_address(&spelling(sender)).unwrap_or_default();
        [format!("<{}.", address.split('@').next().unwrap_or_default()), format!(":{address}")]
            .iter()
            .any(|it| self.list.contains(it))
    }

    /// Joins them with the envelope sender and the client. Nothing counts as proven yet.
    pub fn origin<'a>(&'a self, sender: Option<&'a Mailbox>, client: Option<IpAddr>) -> Origin<'a> {
        Origin {
            sender,
            author: self.author.as_ref(),
            named: &self.named,
            is_list: !self.list.is_empty(),
            client,
            ..Origin::default()
        }
    }
}

/// Returns all that From shows, decoded. Mail programs differ in which part they take for the name.
pub(super) fn shown_author(start: &[u8]) -> String {
    let header = Header::parse(split(start).0);
    let words =
        header.values("From").flat_map(|it| it.split(u8::is_ascii_whitespace)).filter(|it| !it.is_empty());
    let line = Vec::from_iter(words.flat_map(|it| it.iter().chain(b" ")).take(SHOWN_BYTES_MAX).copied());
    one_line(&decode_words(&line), SHOWN_BYTES_MAX)
}

/// Decodes the encoded words of a line.
pub(crate) fn decode_words(line: &[u8]) -> String {
    let field = format!("Subject:{}\r\nMIME-Version: 1.0\r\n\r\n", charset::field(line));
    let parsed = MessageParser::new().parse_headers(field.as_bytes());
    parsed.as_ref().and_then(|it| it.subject()).unwrap_or_default().into()
}

/// True if a file begins with a mail header, also after the `From ` line of an mbox.
pub fn is_mail(file: &[u8]) -> bool {
    let mut fields = file
        .split(|byte| *byte == b'\n')
        .take_while(|line| !line.trim_ascii().is_empty() && !line.contains(&0));
    fields.any(|line| line.get(..5).is_some_and(|name| name.eq_ignore_ascii_case(b"From:")))
}

/// What lists and digests show of a message.
#[derive(Clone, Debug, Default)]
pub struct Heading {
    /// The addresses.
    pub names: Names,
    /// The name before the address in From.
    pub name: String,
    /// The subject.
    pub subject: String,
}

impl Heading {
    /// Returns the part of a message's first piece from which it is read: the header.
    pub fn source_in(start: &[u8]) -> &[u8] {
        &start[..start.len() - split(start).1.len()]
    }

    /// Reads it from a message's first piece.
    pub fn of(start: &[u8]) -> Heading {
        let fields = only(&Header::parse(split(start).0), &["From", "Subject"]);
        let parsed = MessageParser::new().parse_headers(&fields);
        let name = parsed.as_ref().and_then(|it| it.from()?.first()?.name());
        let [name, subject] = [name, parsed.as_ref().and_then(|it| it.subject())]
            .map(|it| one_line(it.unwrap_or_default(), LINE_CHARS_MAX));
        Heading { names: Names::of(start), name, subject }
    }
}

/// The content of a message, as text only.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[schemars(rename = "MessageText")]
pub struct Reading {
    /// The text. HTML is reduced to its words.
    pub text: String,
    /// The targets of the links in its HTML.
    pub links: Vec<String>,
    /// The names of its attachments.
    pub attachments: Vec<String>,
    /// The files that its domain bans, if it is quarantined for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub banned_files: Vec<String>,
    /// True if the message goes on beyond what is shown.
    pub is_cut: bool,
    #[serde(skip)]
    parts: usize,
    #[serde(skip)]
    text_bytes: usize,
    /// The index of the attachment to decode, and then that attachment.
    #[serde(skip)]
    wanted: Option<(usize, Option<Attachment>)>,
}

/// A file in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// A name under which it can be saved. It has no path.
    pub name: String,
    /// Its content.
    pub bytes: Vec<u8>,
}

impl Attachment {
    /// Decodes the attachment of a whole message that has this index in [`Reading::attachments`].
    pub fn of(message: &[u8], index: usize) -> Option<Attachment> {
        let mut reading = Reading { wanted: Some((index, None)), ..Reading::default() };
        reading.walk(message, 0);
        reading.wanted?.1
    }
}

/// Returns the name of a file, or makes one from its media subtype.
fn file_name(name: Option<&str>, subtype: &str) -> String {
    let ending = match subtype {
        "rfc822" => "eml",
        "calendar" => "ics",
        "pdf" | "png" | "jpeg" | "gif" => subtype,
        _ => "bin",
    };
    let last_part = name.and_then(|it| it.rsplit(['/', '\\']).next()).map(|it| one_line(it, LINE_CHARS_MAX));
    last_part.filter(|it| !it.is_empty()).unwrap_or(format!("attachment.{ending}"))
}

impl Reading {
    /// Reads a whole message.
    pub fn of(message: &[u8]) -> Reading {
        Reading::of_start(message, usize::MAX)
    }

    /// As [`Reading::of`], but the text ends with the line in which it reaches `chars` characters.
    pub(super) fn of_start(message: &[u8], chars: usize) -> Reading {
        let mut excerpt = Excerpt::default();
        excerpt.update(message);
        Reading::read(excerpt, chars)
    }

    /// Reads what was kept of one.
    pub fn of_excerpt(excerpt: Excerpt) -> Reading {
        Reading::read(excerpt, usize::MAX)
    }

    fn read(excerpt: Excerpt, mut chars_wanted: usize) -> Reading {
        let (message, is_cut) = excerpt.finish();
        let mut reading = Reading { is_cut, ..Reading::default() };
        let all = reading.walk(&message, 0);
        let chars = visible(all.trim()).filter(|c| *c != '\r');
        let mut chars = chars.map(|c| if c != '\n' && c.is_whitespace() { ' ' } else { c });
        let mut shown = chars.by_ref().take(TEXT_CHARS_MAX).peekable();
        let mut line = String::new();
        while chars_wanted > 0 && shown.peek().is_some() {
            line.clear();
            line.extend(shown.by_ref().take_while(|c| *c != '\n'));
            let line = line.trim_end();
            if !line.is_empty() || !reading.text.ends_with("\n\n") {
                reading.text.extend([line, "\n"]);
                chars_wanted = chars_wanted.saturating_sub(line.chars().count() + 1);
            }
        }
        reading.is_cut |= chars.next().is_some();
        reading
    }

    /// Returns the text of an entity, and notes its links and attachments.
    fn walk(&mut self, entity: &[u8], depth: usize) -> String {
        self.parts += 1;
        if depth > DEPTH_MAX || self.parts > ITEMS_MAX {
            self.is_cut = true;
            return String::new();
        }
        let (fields, body) = split(entity);
        let fields = only(
            &Header::parse(fields),
            &["Content-Type", "Content-Disposition", "Content-Transfer-Encoding"],
        );
        let Some(parsed) = MessageParser::new().parse_headers(&fields) else { return String::new() };
        let kind = parsed.content_type();
        let name = parsed.attachment_name();
        let encoding = parsed.root_part().encoding();
        let (main, sub) = kind.map_or(("text", "plain"), |it| (it.ctype(), it.subtype().unwrap_or_default()));
        match (main, kind.and_then(|it| it.attribute("boundary")), name) {
            ("multipart", Some(boundary), _) => {
                let texts =
                    parts_up_to(body, boundary, ITEMS_MAX).into_iter().map(|part| self.walk(part, depth + 1));
                let mut texts = Vec::from_iter(texts.filter(|text| !text.trim().is_empty()));
                // Mail programs show the last alternative, which need not say what the first does.
                if sub == "alternative" { texts.pop().unwrap_or_default() } else { texts.join("\n\n") }
            }
            ("text", _, None) if depth == 0 || sub != "calendar" => {
                self.decode(body, encoding, kind.and_then(|it| it.attribute("charset")), sub == "html")
            }
            _ => {
                if let Some((_, found)) = self.wanted.as_mut().filter(|it| it.0 == self.attachments.len()) {
                    // The line break before a boundary belongs to the boundary (RFC 2046 §5.1.1).
                    let body = body.strip_suffix(b"\r\n").filter(|_| depth > 0).unwrap_or(body);
                    let bytes = encoding.decode(body).into_owned();
                    *found = Some(Attachment { name: file_name(name, sub), bytes });
                }
                self.attachments.push(one_line(name.unwrap_or(&format!("({main}/{sub})")), LINE_CHARS_MAX));
                String::new()
            }
        }
    }

    fn decode(&mut self, body: &[u8], encoding: Encoding, label: Option<&str>, is_html: bool) -> String {
        let length = memmem::find(body, CUT).unwrap_or(body.len()).min(TEXT_BYTES_MAX - self.text_bytes);
        self.text_bytes += length;
        self.is_cut |= length < body.len();
        let bytes = &*encoding.decode(&body[..length]);
        if !is_html {
            return charset::decode(bytes, [label, None]);
        }
        // A tag that reads as ASCII cannot be in UTF-16.
        let declared =
            html::declared_charset(bytes).filter(|it| !it.starts_with("utf-16") && it != "unicode");
        let Words { text, links, .. } = Words::of(&charset::decode(bytes, [label, declared.as_deref()]));
        for target in links.iter().map(|it| one_line(it, LINE_CHARS_MAX)) {
            if !target.is_empty() && self.links.len() < ITEMS_MAX && !self.links.contains(&target) {
                self.links.push(target);
            }
        }
        text
    }
}

/// Cuts a multipart body at its boundary (RFC 2046 §5.1.1). The last part may lack its end.
///
/// Beyond `parts_max`, the last part has all the rest.
pub(super) fn parts_up_to<'a>(body: &'a [u8], boundary: &str, parts_max: usize) -> Vec<&'a [u8]> {
    let delimiter = format!("--{boundary}");
    let mut parts = Vec::new();
    let mut start = None;
    for at in memmem::find_iter(body, &delimiter).filter(|at| *at == 0 || body[at - 1] == b'\n') {
        let rest = &body[at + delimiter.len()..];
        let line = &rest[..memchr::memchr(b'\n', rest).map_or(rest.len(), |end| end + 1)];
        if matches!(line.trim_ascii(), b"" | b"--") && parts.len() <= parts_max {
            parts.extend(start.and_then(|start| body.get(start..at)));
            start = line.trim_ascii().is_empty().then_some(at + delimiter.len() + line.len());
        }
    }
    parts.extend(start.map(|start| &body[start..]));
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hostile_subject_is_one_short_line() {
        let subject = |value: &str| Heading::of(format!("Subject: {value}\r\n\r\nx").as_bytes()).subject;
        assert_eq!(subject("=?utf-8?q?a=0D=0Ab=E2=80=AEc=E2=80=A8=1B[2J?=\r\n\t<b>"), "a bc [2J <b>");
        assert_eq!(subject("=?iso-8859-1?q?Gr=FC=DFe?="), "Grüße");
        assert_eq!(subject(&"long ".repeat(2000)).chars().count(), LINE_CHARS_MAX);
        assert_eq!(subject(&format!("a{}", "\u{301}".repeat(90))).chars().count(), 1 + MARKS_MAX);
    }

    #[test]
    fn a_message_is_its_last_alternative_its_links_and_the_names_of_its_files() {
        let message = "From: =?utf-8?q?Lab_=C3=96st?= <Desk@Lab.example>\nContent-Type: multipart/mixed; boundary=a\n\n\
            --a\nContent-Type: multipart/alternative; boundary=ab\n\n--ab\n\nHarmless\n\
            --ab\nContent-Type: text/html\nContent-Transfer-Encoding: quoted-printable\n\n\
            <script>x()</script><p>Pay <A HREF=3D'https://x.example/?a&amp;b'>now</a>\n--ab--\n\
            --a\nContent-Type: application/pdf; name=\"bill\u{202e}fdp.exe\"\n\nMZ\n--a--\n";
        let message = message.replace('\n', "\r\n").into_bytes();
        let Reading { text, links, attachments, .. } = Reading::of(&message);
        let heading = Heading::of(&message);
        assert_eq!(
            [text, links.concat(), attachments.concat()],
            ["Pay now\n", "https://x.example/?a&b", "billfdp.exe"]
        );
        assert_eq!(
            [heading.name, heading.names.author.unwrap().to_string()],
            ["Lab Öst", "Desk@lab.example"]
        );
    }

    #[test]
    fn careless_character_sets_are_read_as_they_were_meant() {
        let heading = Heading::of(
            b"From: Ren\xe9e <r@a.example>\r\nSubject: 5 =?UTF-8?B?wg==?=\r\n =?utf-8?q?=B5g_a?= day\r\n\r\n",
        );
        assert_eq!([heading.name, heading.subject], ["Renée", "5 µg a day"]);
        for (part, text) in [
            (&b"plain\r\n\r\n37 \xb0C"[..], "37 °C\n"),
            (b"plain; charset=us-ascii\r\n\r\n37 \xc2\xb0C", "37 °C\n"),
            (b"html\r\n\r\n<meta charset=koi8-r>\xc4\xc1", "да\n"),
            (b"html\r\n\r\n<META content='text/html; Charset=windows-1251'>\xe4\xe0", "да\n"),
            (b"html; charset=unknown-8bit\r\n\r\n<meta content='a; charset = koi8-r'>\xc4\xc1", "да\n"),
            (b"html; charset=utf-8\r\n\r\n<meta charset=koi8-r>\xc2\xb5", "µ\n"),
        ] {
            assert_eq!(Reading::of(&[b"Content-Type: text/", part].concat()).text, text);
        }
    }

    #[test]
    fn a_large_file_or_an_invitation_hides_nothing() {
        let large = ("A".repeat(76) + "\n").repeat(40_000);
        let message = format!(
            "Content-Type: multipart/mixed; boundary=a\n\n--a\nContent-Type: image/png; name=x.png\n\n{large}\
             --a\nContent-Type: multipart/alternative; boundary=b\n\n--b\n\nCome at 9\n--b\nContent-Type: text/calendar\n\nBEGIN\n--b--\n\
             --a\nContent-Type: text/plain; name=run.js\n\n1\n--a--\n"
        );
        let Reading { text, attachments, is_cut, .. } = Reading::of(message.as_bytes());
        assert_eq!(
            (&*text, &*attachments.join(" "), is_cut),
            ("Come at 9\n", "x.png (text/calendar) run.js", false)
        );
    }

    #[test]
    fn each_listed_attachment_is_decoded_and_named_without_a_path() {
        let message = "Content-Type: multipart/mixed; boundary=a\n\n--a\n\nText\n\
            --a\nContent-Type: application/pdf; name=\"../x/Befund ä.pdf\"\nContent-Transfer-Encoding: base64\n\nJVBE\nRv8A\n\
            --a\nContent-Type: text/csv; name=a.csv\n\n1,2\n3,4\n\
            --a\nContent-Type: message/rfc822\n\nSubject: s\n\nbody\n--a--\n";
        let message = message.replace('\n', "\r\n").into_bytes();
        let file = |name: &str, bytes: &[u8]| Some(Attachment { name: name.into(), bytes: bytes.into() });
        assert_eq!(Reading::of(&message).attachments.len(), 3);
        assert_eq!(
            [0, 1, 2, 3].map(|index| Attachment::of(&message, index)),
            [
                file("Befund ä.pdf", b"%PDF\xff\0"),
                file("a.csv", b"1,2\r\n3,4"),
                file("attachment.eml", b"Subject: s\r\n\r\nbody"),
                None
            ]
        );
    }

    #[test]
    fn nesting_has_a_bound() {
        let level = |n| format!("Content-Type: multipart/mixed; boundary={n}\r\n\r\n--{n}\r\n");
        assert!(Reading::of(String::from_iter((0..15_000).map(level)).as_bytes()).is_cut);
        let enclosed = "Content-Type: message/rfc822\r\n\r\n".repeat(30_000);
        assert_eq!(Reading::of(enclosed.as_bytes()).attachments, ["(message/rfc822)"]);
    }
}
