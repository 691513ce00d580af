//! Pure. The wording of digests. They are plain text, and the only links in them are ours.

use holdfast_core::text::{counted, thousands};
use holdfast_relay::filter::reading::{Heading, one_line};
use holdfast_relay::tenancy::unicode::readable;
use holdfast_relay::tenancy::zone::Zone;

use super::access::from_of;
use crate::operations::quarantine::Item;

/// Most characters of a subject or a sender.
const LINE_CHARS_MAX: usize = 90;

/// Returns a stranger's text as one line, in which no mail program finds a link.
fn without_links(text: &str) -> String {
    let word = |word: &str| {
        if word.contains(":/") || word.contains("\\\\") || word.to_lowercase().contains("www.") {
            return "[link]".to_string();
        }
        let is_host = word.contains('/') || word.matches('.').count() >= 3;
        let chars = word.char_indices().map(|(at, c)| {
            let letters =
                word[at + c.len_utf8()..].chars().take(2).filter(|next| next.is_alphabetic()).count();
            let joins = matches!(c, '.' | '。' | '．')
                && word[..at].ends_with(char::is_alphanumeric)
                && (letters == 2 || is_host);
            if joins { "[.]".into() } else { c.to_string() }
        });
        chars.collect()
    };
    Vec::from_iter(one_line(text, LINE_CHARS_MAX).split(' ').map(word)).join(" ")
}

/// Returns an address as it is, unless it could hide a link.
fn address(text: &str) -> String {
    let is_plain =
        text.len() <= LINE_CHARS_MAX && text.chars().all(|c| c.is_alphanumeric() || "@.-_+='".contains(c));
    if is_plain { text.into() } else { without_links(text) }
}

/// One digest.
pub(super) struct Digest<'a> {
    /// The mailbox's address, or for a manager the domain.
    pub(super) about: &'a str,
    pub(super) is_for_manager: bool,
    /// The number of new items, listed or not.
    pub(super) count: usize,
    /// The listed items, each with its link.
    pub(super) lines: Vec<(&'a (Item, Heading), String)>,
    pub(super) days: u16,
    pub(super) zone: &'a Zone,
    /// The page with all quarantined mail, if the reader can log in.
    pub(super) list_url: Option<String>,
}

impl Digest<'_> {
    fn messages(&self) -> String {
        counted(thousands(self.count as u64), "new message")
    }

    pub(super) fn subject(&self) -> String {
        format!("Quarantine: {} for {}", self.messages(), readable(self.about))
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("We have kept back {} for {}", self.messages(), readable(self.about));
        text += if self.is_for_manager { " that no mailbox user is told of.\n" } else { ".\n" };
        if !self.lines.is_empty() {
            text += "To get one, open its link. If you want none, do nothing.\n";
        }
        for ((item, heading), link) in &self.lines {
            let subject =
                if heading.subject.is_empty() { "(none)".into() } else { without_links(&heading.subject) };
            let from = format!("{} <{}>", without_links(&heading.name), address(&from_of(item, heading)));
            text += &format!("\nFrom: {}\n", from.trim_start());
            if self.is_for_manager || !item.to().to_string().eq_ignore_ascii_case(self.about) {
                text += &format!("To: {}\n", address(&item.to().to_string()));
            }
            let time = self.zone.local(item.received_at()).format("%a %-d %b, %H:%M");
            text += &format!("Subject: {subject}\n{}, {time}\n", item.judged().class.label());
            text.extend(item.warning().into_iter().chain([&**link]).flat_map(|it| [it, "\n"]));
        }
        match (self.count - self.lines.len(), &self.list_url) {
            (0, None) => {}
            (more, None) => {
                text += &format!(
                    "\n{} more are not listed. Your administrator can find them.\n",
                    thousands(more as u64)
                )
            }
            (_, Some(url)) => text += &format!("\nLog in to see all quarantined mail:\n{url}\n"),
        }
        text += &format!("\nEach message is erased after {}.", counted(self.days, "day"));
        if !self.lines.is_empty() {
            text += &format!(" Times are in {}.", self.zone.name().replace('_', " "));
        }
        text + if self.is_for_manager {
            "\n"
        } else {
            "\nThese links never ask for a password. Anybody who has them can use them.\n"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_lose_their_links_and_keep_their_numbers() {
        let hostile = "See (https://x.example/a) WWW.x.example pay.example/now 192.0.2.1 \\\\host\\share";
        assert_eq!(without_links(hostile), "See [link] [link] pay[.]example/now 192[.]0[.]2[.]1 [link]");
        assert_eq!(without_links("Dr. Lee: 12.50 by 3 p.m."), "Dr. Lee: 12.50 by 3 p.m.");
        assert_eq!(
            ["a.b@lab.example", "\"http://x.example/\"@y.example"].map(address),
            ["a.b@lab.example", "[link]"]
        );
    }
}
