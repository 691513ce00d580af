//! Reader for the panel's HTML: elements, attributes and text.
//!
//! It expects generated markup, with double-quoted attributes and explicit end tags.

/// An element of a page.
#[derive(Clone, Copy, Debug)]
pub struct Element<'a> {
    /// The tag name.
    pub tag: &'a str,
    attributes: &'a str,
    rest: &'a str,
}

/// All elements, in document order.
pub fn elements(html: &str) -> impl Iterator<Item = Element<'_>> {
    html.match_indices('<').filter_map(|(at, _)| {
        let (start, rest) = html[at + 1..].split_once('>')?;
        let (tag, attributes) = start.split_once(' ').unwrap_or((start, ""));
        tag.starts_with(char::is_alphabetic).then_some(Element { tag, attributes, rest })
    })
}

/// The text of some markup, with single spaces between words.
pub fn text(html: &str) -> String {
    const INLINE: [&str; 8] = ["a", "b", "bdi", "code", "em", "strong", "time", "wbr"];
    let mut parts = html.split('<');
    let mut text = parts.next().unwrap_or_default().to_string();
    for (tag, content) in parts.filter_map(|part| part.split_once('>')) {
        let name = tag.trim_start_matches('/').split(' ').next().unwrap_or_default();
        text += if INLINE.contains(&name) { "" } else { " " };
        text += content;
    }
    unescape(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}

pub(super) fn unescape(text: &str) -> String {
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&#39;", "'"), ("&amp;", "&")];
    entities.iter().fold(text.into(), |text: String, (entity, character)| text.replace(entity, character))
}

impl<'a> Element<'a> {
    /// The value of an attribute; empty for one without a value.
    pub fn attribute(&self, wanted: &str) -> Option<String> {
        let mut rest = self.attributes.trim_start();
        while !rest.is_empty() {
            let (name, after) = rest.split_at(rest.find([' ', '=']).unwrap_or(rest.len()));
            let (value, after) = match after.strip_prefix('=') {
                Some(quoted) => quoted.strip_prefix('"')?.split_once('"')?,
                None => ("", after),
            };
            if name == wanted {
                return Some(unescape(value));
            }
            rest = after.trim_start();
        }
        None
    }

    /// The markup between its start and end tags.
    pub fn inner(&self) -> &'a str {
        let mut depth = 0;
        for (at, _) in self.rest.match_indices('<') {
            let tag = self.rest[at + 1..].split([' ', '>']).next().unwrap_or_default();
            depth += i32::from(tag == self.tag) - i32::from(tag.strip_prefix('/') == Some(self.tag));
            if depth < 0 {
                return &self.rest[..at];
            }
        }
        ""
    }

    /// Its text, with single spaces between words.
    pub fn text(&self) -> String {
        text(self.inner())
    }
}
