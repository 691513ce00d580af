//! Pure. Searches a message for the files that a domain bans.
//!
//! A file counts by the extension of its name, and by the one that its first bytes stand for.
//! Whatever lies beyond a bound could hide a program, so it counts as banned too.
//!
//! | file | content |
//! | --- | --- |
//! | `search` | the bounds, the findings, and the check of one file |
//! | `parts` | the files of a message |
//! | `containers` | those of ZIP, gzip, tar and `winmail.dat` |
//! | `listings` | the names in RAR and 7z archives |
//! | `signed` | the content within an S/MIME signature |
//! | `bytes` | numbers and texts at an offset |
//!
//! | a file in | counts by |
//! | --- | --- |
//! | the message, an enclosed or signed one, `winmail.dat`, ZIP, gzip or tar | its name and its first bytes |
//! | RAR, 7z, or ZIP with a password or a rare method | its name; archives and messages are banned |
//! | a ZIP, Office file or `winmail.dat` that a bounce quotes in part | its name |
//! | PDF, RTF, Office, Outlook's `.msg`, another archive, encrypted mail | nothing; it is `UNCHECKED` |
//!
//! A damaged archive counts as banned, and so does one whose password hides its names. Nested
//! archives and documents that may embed files are unpacked in full, and of others only the start.

mod bytes;
mod containers;
mod listings;
mod parts;
mod search;
mod signed;
#[cfg(test)]
mod tests;

use holdfast_core::queue::quarantine::protection::BannedExtensions;

pub use self::search::Searched;
use self::search::{BYTES_MAX, File, Search};

/// The bytes that a quick search unpacks.
const QUICK_BYTES_MAX: usize = 4 << 20;

/// Searches a whole message.
pub fn find_banned(message: &[u8], banned: &BannedExtensions) -> Searched {
    search(message, banned, BYTES_MAX).finish()
}

/// The same, but returns `None` instead of unpacking much.
pub(super) fn find_banned_quickly(message: &[u8], banned: &BannedExtensions) -> Option<Searched> {
    Some(search(message, banned, QUICK_BYTES_MAX)).filter(|it| it.bytes_left() > 0).map(Search::finish)
}

fn search<'a>(message: &[u8], banned: &'a BannedExtensions, bytes_max: usize) -> Search<'a> {
    let mut search = Search::new(banned, bytes_max);
    if banned.iter().next().is_some() {
        parts::walk(&mut search, message, &mut open);
    }
    search
}

/// Checks a file, and the files within it.
fn open(search: &mut Search<'_>, file: File<'_>) {
    for kind in search.check(&file) {
        search.within(file.name, &mut |search| match kind {
            "zip" => containers::zip(search, file.content, &mut open),
            "gz" => containers::gzip(search, &file, &mut open),
            "tar" => containers::tar(search, file.content, &mut open),
            "tnef" => containers::tnef(search, file.content, &mut open),
            "p7m" => signed::open(search, &file, &mut open),
            "rar" => listings::rar(search, file.content),
            "7z" => listings::seven_zip(search, file.content),
            _ => {
                parts::walk(search, file.content, &mut open);
                Some(())
            }
        });
    }
}
