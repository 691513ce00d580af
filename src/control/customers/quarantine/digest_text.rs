//! Pure. The wording of digests. They have text and HTML, and the only links in them are ours.

use holdfast_core::text::{counted, thousands};
use holdfast_filter::reading::{Heading, one_line};
use holdfast_tenancy::mail_html::{MUTED, PARAGRAPH, button};
use holdfast_tenancy::unicode::readable;
use holdfast_tenancy::zone::Zone;
use maud::{Markup, html};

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

    fn opening(&self) -> String {
        let whose = if self.is_for_manager { " No mailbox user is notified of this mail." } else { "" };
        let advice = if self.lines.is_empty() {
            ""
        } else {
            "\nOpen a message's link to release it. If you want none, do nothing."
        };
        format!("We have quarantined {} for {}.{whose}{advice}", self.messages(), readable(self.about))
    }

    fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.lines.iter().map(|((item, heading), link)| {
            let from = format!("{} <{}>", without_links(&heading.name), address(&from_of(item, heading)));
            let to = Some(item.to().to_string())
                .filter(|it| self.is_for_manager || !it.eq_ignore_ascii_case(self.about));
            let time = self.zone.format(item.received_at(), "%a, %b %-d, %H:%M");
            Entry {
                from: from.trim_start().into(),
                to: to.as_deref().map(address),
                subject: if heading.subject.is_empty() {
                    "(none)".into()
                } else {
                    without_links(&heading.subject)
                },
                reason: format!("{}, {time}", item.judged().class.label()),
                warning: item.warning(),
                link,
            }
        })
    }

    /// Words the messages that are neither listed nor behind a link.
    fn unlisted(&self) -> Option<String> {
        let more = Some(self.count - self.lines.len()).filter(|more| *more > 0 && self.list_url.is_none())?;
        let count = thousands(more as u64);
        let (verb, them) = if more == 1 { ("is", "it") } else { ("are", "them") };
        Some(format!("{count} more {verb} not listed. Your administrator can find {them}."))
    }

    fn closing(&self) -> String {
        let mut text = format!("New mail is erased after {}.", counted(self.days, "day"));
        if !self.lines.is_empty() {
            text += &format!(" Times are in {}.", self.zone.name().replace('_', " "));
        }
        text + if self.is_for_manager {
            ""
        } else {
            "\nThese links never ask for a password. Anybody who has them can use them."
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = self.opening() + "\n";
        for Entry { from, to, subject, reason, warning, link } in self.entries() {
            text += &format!("\nFrom: {from}\n");
            text.extend(to.map(|to| format!("To: {to}\n")));
            text += &format!("Subject: {subject}\n{reason}\n");
            text.extend(warning.into_iter().chain([link]).flat_map(|it| [it, "\n"]));
        }
        text.extend(self.unlisted().map(|it| format!("\n{it}\n")));
        text.extend(
            self.list_url.as_ref().map(|url| format!("\nLog in to see all quarantined mail:\n{url}\n")),
        );
        format!("{text}\n{}\n", self.closing())
    }

    pub(super) fn html(&self) -> Markup {
        html! {
            p style=(PARAGRAPH) { (self.opening()) }
            @for Entry { from, to, subject, reason, warning, link } in self.entries() {
                div.rule style="padding:14px 0;border-top:1px solid #dde3e1" {
                    div dir="auto" style="font-weight:600" { (subject) }
                    div dir="auto" { (from) }
                    div.muted style=(MUTED) { (reason) @if let Some(to) = to { ", to " (to) } }
                    @if let Some(warning) = warning { div.warn style="color:#7c4d00;font-size:14px" { (warning) } }
                    div style="margin-top:10px" { (button(link, "Review and release", warning.is_none())) }
                }
            }
            div.rule style="padding-top:16px;border-top:1px solid #dde3e1" {
                @if let Some(text) = self.unlisted() { p style=(PARAGRAPH) { (text) } }
                @if let Some(url) = &self.list_url { p style=(PARAGRAPH) { (button(url, "See all quarantined mail", self.lines.is_empty())) } }
                p.muted style={ (PARAGRAPH) ";" (MUTED) } { (self.closing()) }
            }
        }
    }
}

/// The words about one message.
struct Entry<'a> {
    from: String,
    /// The recipient, unless the whole digest is about that address.
    to: Option<String>,
    subject: String,
    /// Its class, and the time of its arrival.
    reason: String,
    warning: Option<&'static str>,
    link: &'a str,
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
