//! Pure. The state of one search: its bounds, its findings, and the check of one file.

use holdfast_core::queue::quarantine::protection::BannedExtensions;
use memchr::memmem;

use super::bytes::until_nul;
use crate::reading::one_line;

/// Most files and parts of one message.
pub(super) const FILES_MAX: usize = 20_000;
/// Most bytes that are unpacked for one message.
pub(super) const BYTES_MAX: usize = 128 << 20;
/// Most archives and enclosed messages within each other.
const DEPTH_MAX: usize = 10;
const FINDINGS_MAX: usize = 20;
const NAME_CHARS_MAX: usize = 120;
/// The bytes at a file's start that tell its kind, that of a disk image too.
pub(super) const HEAD_BYTES: usize = 36 << 10;
/// The kinds that are opened.
const CONTAINERS: [&str; 6] = ["zip", "gz", "tar", "tnef", "rar", "7z"];
/// The kinds that hold files, and are not opened.
const CLOSED: [&str; 10] = ["ace", "bz2", "cab", "chm", "iso", "lz", "vhd", "vhdx", "xz", "zst"];
/// The extensions of further such kinds, which have no mark or are not known by it.
const CLOSED_BY_NAME: [&str; 9] = ["dmg", "gpg", "mbox", "mht", "mhtml", "one", "onepkg", "pgp", "pst"];
/// The encoded object identifier of `SignedData` (RFC 5652 §5.1).
const SIGNED_DATA: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x02";
const OLE_START: &[u8] = b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1";
/// The start of each kind of document that may embed files, and the sign that it does.
const EMBEDDING: [(&[u8], &[u8]); 6] = [
    (b"-----BEGIN CMS", b"-----END"),
    (b"-----BEGIN PKCS7", b"-----END"),
    (b"%PDF-", b"/EmbeddedFile"),
    (b"{\\rt", b"\\objdata"),
    // These are names of streams, in UTF-16: an attachment in Outlook's .msg, and a file in Office.
    (OLE_START, b"a\0t\0t\0a\0c\0h\0_\0v\0e\0r\0s\0i\0o\0n\0"),
    (OLE_START, b"O\0l\0e\x001\x000\0N\0a\0t\0i\0v\0e\0"),
];
/// The offset and the bytes that mark a kind, and its usual extension.
const MARKS: [(usize, &[u8], &str); 23] = [
    (0, b"PK\x03\x04", "zip"),
    (0, b"PK\x07\x08PK", "zip"),
    (0, b"\x1f\x8b\x08", "gz"),
    (0, b"\x78\x9f\x3e\x22", "tnef"),
    (0, b"Rar!\x1a\x07", "rar"),
    (0, b"7z\xbc\xaf\x27\x1c", "7z"),
    (0, b"\x7fELF", "exe"),
    (0, b"\xcf\xfa\xed\xfe", "exe"),
    (0, b"L\0\0\0\x01\x14\x02\0", "lnk"),
    (0, b"ITSF\x03\0", "chm"),
    (0, b"vhdxfile", "vhdx"),
    (0, b"conectix", "vhd"),
    (0, b"MSCF\0\0\0\0", "cab"),
    (0, b"\xfd7zXZ\0", "xz"),
    (0, b"\x28\xb5\x2f\xfd", "zst"),
    (0, b"LZIP\x01", "lz"),
    (0, OLE_START, "ole"),
    (4, b"1AY&SY", "bz2"),
    (7, b"**ACE**", "ace"),
    (257, b"ustar\0", "tar"),
    (257, b"ustar  \0", "tar"),
    (0x8001, b"CD001", "iso"),
    (0x8001, b"BEA01", "iso"),
];

/// A file. Its content may be only its start, unless [`Search::needs_all`] is true of that.
pub(super) struct File<'a> {
    pub(super) name: &'a str,
    pub(super) content: &'a [u8],
}

/// Checks a file, and the files within it.
pub(super) type Open<'a> = &'a mut dyn FnMut(&mut Search<'_>, File<'_>);

/// Whether the open part lies within a bounce.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quote {
    No,
    Whole,
    /// The bounce has only its start, so a file in it lacks its end as a matter of course.
    Cut,
}

/// The result of a search.
#[derive(Debug, Default)]
pub struct Searched {
    /// The names of up to 20 banned files, for people.
    pub banned: Vec<String>,
    /// True if a file may hold others that were not checked.
    pub has_unopened: bool,
}

/// One search.
pub(super) struct Search<'a> {
    pub(super) quote: Quote,
    banned: &'a BannedExtensions,
    findings: Vec<String>,
    has_unopened: bool,
    /// The names of the containers that are open, the outermost first.
    path: Vec<String>,
    files_left: usize,
    bytes_left: usize,
}

/// Returns the extension by which Windows goes. It drops a stream, dots and blanks from the end of a name.
fn extension(name: &str) -> &str {
    let name = name.split_once("::").map_or(name, |it| if it.1.starts_with('$') { it.0 } else { name });
    let name =
        name.split('\0').next().unwrap_or_default().trim_end_matches(|c: char| c == '.' || c.is_whitespace());
    name.rsplit_once('.').map_or("", |it| it.1)
}

/// True for the start of a tar archive, whose oldest form has no mark. The sum counts its own field as blanks.
fn has_tar_checksum(head: &[u8]) -> bool {
    head.get(..512).is_some_and(|header| {
        let others = header[..148].iter().chain(&header[156..]).chain(b"        ");
        u32::from_str_radix(until_nul(&header[148..156]).trim(), 8)
            == Ok(others.copied().map(u32::from).sum())
    })
}

/// Returns the usual extension of a file with this start.
fn kind_by_content(head: &[u8]) -> Option<&'static str> {
    // A text may begin with these letters too, but has no NUL. So may a tar, which has no offset of a program's header.
    let is_tar = || has_tar_checksum(head) && head[60..64] == [0; 4];
    let is_program = head.starts_with(b"MZ") && head.iter().take(64).any(|it| *it == 0) && !is_tar();
    let has = |(at, mark, _): &&(usize, &[u8], &str)| head.get(*at..).is_some_and(|it| it.starts_with(mark));
    // A text may have any mark that is printable.
    let is_binary = |mark: &[u8]| !mark.iter().all(u8::is_ascii_graphic) || head.contains(&0);
    let by_mark = MARKS.iter().filter(has).find(|it| is_binary(it.1)).map(|it| it.2);
    is_program.then_some("exe").or(by_mark).or_else(|| has_tar_checksum(head).then_some("tar"))
}

/// True if a file with this start is `SignedData`, whatever its name and type say.
fn is_signed_data(head: &[u8]) -> bool {
    head.first() == Some(&0x30) && memmem::find(&head[..head.len().min(24)], SIGNED_DATA).is_some()
}

/// Lists the kinds of container that a file is.
///
/// Other bytes may precede a ZIP archive, and a message has no mark. A tar begins with a name, which can feign any mark.
fn containers_of(file: &File<'_>) -> Vec<&'static str> {
    let by_name = ["zip", "eml"].into_iter().find(|it| extension(file.name).eq_ignore_ascii_case(it));
    let by_content = kind_by_content(file.content).filter(|it| CONTAINERS.contains(it));
    let by_checksum = has_tar_checksum(file.content).then_some("tar").filter(|it| Some(*it) != by_content);
    let signed = is_signed_data(file.content).then_some("p7m");
    by_content
        .filter(|it| Some(*it) != by_name)
        .into_iter()
        .chain(by_checksum)
        .chain(signed)
        .chain(by_name)
        .collect()
}

impl<'a> Search<'a> {
    pub(super) fn new(banned: &'a BannedExtensions, bytes_max: usize) -> Search<'a> {
        Search {
            quote: Quote::No,
            banned,
            findings: Vec::new(),
            has_unopened: false,
            path: Vec::new(),
            files_left: FILES_MAX,
            bytes_left: bytes_max,
        }
    }

    pub(super) fn finish(self) -> Searched {
        Searched { banned: self.findings, has_unopened: self.has_unopened }
    }

    /// Notes a file whose content is not checked in full. Ordinary mail has such files too.
    pub(super) fn note_unopened(&mut self) {
        self.has_unopened = true;
    }

    /// Notes a finding about the file `name` in the open container, or without a name about that.
    fn note(&mut self, name: &str, remark: &str) {
        let name = one_line(name, NAME_CHARS_MAX);
        let names = [&name].into_iter().chain(self.path.iter().rev());
        let names = Vec::from_iter(names.map(String::as_str).filter(|it| !it.is_empty()));
        let line =
            if names.is_empty() { "A part without a name".into() } else { names.join(" in ") } + remark;
        if self.findings.len() < FINDINGS_MAX && !self.findings.contains(&line) {
            self.findings.push(line);
        }
    }

    /// Notes that the open container, or the message, is not searched to its end.
    pub(super) fn note_unsearched(&mut self) {
        self.note("", ", which cannot be searched to its end");
    }

    /// Notes that the open archive has a password. With `hides_names` it could hide any program.
    pub(super) fn note_encrypted(&mut self, hides_names: bool) {
        if hides_names {
            self.note("", ", whose password hides even the names of its files");
        } else if self.banned.has(BannedExtensions::ENCRYPTED_ARCHIVE) {
            self.note("", ", which has a password");
        }
    }

    /// Counts a file or part. Fails beyond the bound.
    pub(super) fn count_file(&mut self) -> Option<()> {
        self.files_left = self.files_left.checked_sub(1)?;
        Some(())
    }

    /// Counts work on `bytes`. Fails beyond the bound.
    pub(super) fn spend(&mut self, bytes: usize) -> Option<()> {
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left = left.unwrap_or(0);
        left.map(drop)
    }

    pub(super) fn bytes_left(&self) -> usize {
        self.bytes_left
    }

    /// True if the start of a file does not suffice.
    pub(super) fn needs_all(&self, start: &File<'_>) -> bool {
        !containers_of(start).is_empty() || EMBEDDING.iter().any(|it| start.content.starts_with(it.0))
    }

    /// Checks the name of a file. True if it is banned.
    pub(super) fn check_name(&mut self, name: &str) -> bool {
        let is_macro = name.to_ascii_lowercase().ends_with("vbaproject.bin");
        if is_macro && self.banned.has(BannedExtensions::MACROS) {
            self.note("", ", which has macros");
        }
        let is_banned = self.banned.has(extension(name));
        if is_banned {
            self.note(name, "");
        }
        is_banned
    }

    /// Checks a file of which only the name is known. Fails for an archive, which could hide a program.
    pub(super) fn check_listed(&mut self, name: &str) -> Option<()> {
        let is_archive = ["zip", "gz", "tgz", "tar", "rar", "7z", "eml"]
            .iter()
            .any(|it| extension(name).eq_ignore_ascii_case(it));
        (self.check_name(name) || !is_archive).then_some(())
    }

    /// Checks a file by itself. Unless it is banned, lists the kinds of container that it is.
    pub(super) fn check(&mut self, file: &File<'_>) -> Vec<&'static str> {
        let has_macros = || {
            let stream = Vec::from_iter("_VBA_PROJECT".bytes().flat_map(|it| [it, 0]));
            memmem::find(file.content, &stream).is_some()
        };
        if self.check_name(file.name) {
            return Vec::new();
        }
        match kind_by_content(file.content) {
            Some(kind) if self.banned.has(kind) => {
                self.note(file.name, &format!(", which is a renamed .{kind} file"));
            }
            Some("ole") if self.banned.has(BannedExtensions::MACROS) && has_macros() => {
                self.note(file.name, ", which has macros");
            }
            kind => {
                let embeds = |(start, sign): &(&[u8], &[u8])| {
                    file.content.starts_with(start) && memmem::find(file.content, sign).is_some()
                };
                self.has_unopened |=
                    kind.is_some_and(|it| CLOSED.contains(&it)) || EMBEDDING.iter().any(embeds);
                self.has_unopened |=
                    CLOSED_BY_NAME.iter().any(|it| extension(file.name).eq_ignore_ascii_case(it));
                return containers_of(file);
            }
        }
        Vec::new()
    }

    /// Runs `read` within the container `name`, and notes if that fails or is too deep.
    pub(super) fn within(&mut self, name: &str, read: &mut dyn FnMut(&mut Search<'_>) -> Option<()>) {
        self.path.push(one_line(name, NAME_CHARS_MAX));
        if self.path.len() > DEPTH_MAX || read(self).is_none() {
            self.note_unsearched();
        }
        self.path.pop();
    }
}
