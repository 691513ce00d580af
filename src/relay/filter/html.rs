//! Pure. The words and links of HTML, by a tokenizer that follows the HTML standard.
//!
//! No tree is built, so the work grows with the length alone, and a missing end tag hides nothing.

use html5gum::{State, Token, Tokenizer};

/// Elements that begin and end a line.
const LINES: &str = "address article aside caption center dd details div dl dt fieldset figcaption figure footer form \
    header hr legend li main nav ol option section summary table tr ul";
/// Elements with an empty line around them.
const PARAGRAPHS: &str = "blockquote h1 h2 h3 h4 h5 h6 p pre";

/// Most columns of one cell.
const SPAN_MAX: usize = 20;

/// The space between two words. The widest one between them counts.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Gap {
    #[default]
    None,
    Space,
    Cell,
    Line,
    Paragraph,
}

/// The content of a document.
#[derive(Default)]
pub(super) struct Words {
    pub(super) text: String,
    pub(super) links: Vec<String>,
    gap: Gap,
    /// Columns that have ended since the last word of this row, or since its start.
    columns: usize,
    /// Columns of the open cell.
    span: usize,
    row_has_words: bool,
    is_preformatted: bool,
    /// The element whose style we have marked, and how many of its name are open.
    marked: Option<(Vec<u8>, usize)>,
    /// The next number of each open list, if it has numbers.
    lists: Vec<Option<u32>>,
}

impl Words {
    pub(super) fn of(html: &str) -> Words {
        let (mut words, mut tokenizer, mut is_hidden) = (Words::default(), Tokenizer::new(html), false);
        while let Some(Ok(token)) = tokenizer.next() {
            match token {
                Token::StartTag(tag) => {
                    is_hidden = matches!(&tag.name[..], b"script" | b"style" | b"title") && !tag.self_closing;
                    // An open title ends at the next tag.
                    if is_hidden && tag.name[..] != *b"title" {
                        tokenizer.set_state(State::RawText);
                    }
                    let targets =
                        tag.attributes.iter().filter(|(name, _)| matches!(&name[..], b"href" | b"action"));
                    words.links.extend(targets.map(|(_, target)| String::from_utf8_lossy(target).into()));
                    words.add_tag(&tag.name, true);
                    words.add_attributes(&tag.name, &|wanted| {
                        let found = tag.attributes.iter().find(|(name, _)| name[..] == *wanted.as_bytes());
                        found
                            .map(|(_, value)| String::from_utf8_lossy(value).to_lowercase().replace(' ', ""))
                            .unwrap_or_default()
                    });
                }
                Token::EndTag(tag) => {
                    is_hidden = false;
                    words.add_tag(&tag.name, false);
                }
                Token::String(text) if !is_hidden => words.add_text(&String::from_utf8_lossy(&text)),
                _ => {}
            }
        }
        words
    }

    fn add_attributes(&mut self, name: &[u8], value: &dyn Fn(&str) -> String) {
        match name {
            b"td" | b"th" => {
                self.columns += std::mem::replace(
                    &mut self.span,
                    value("colspan").parse().unwrap_or(1).clamp(1, SPAN_MAX),
                )
            }
            b"ol" | b"ul" => self.lists.push((name == b"ol").then(|| value("start").parse().unwrap_or(1))),
            b"li" => {
                if let Some(Some(next)) = self.lists.last_mut() {
                    let number = std::mem::replace(next, next.saturating_add(1));
                    self.add_text(&format!("({number}) "));
                }
            }
            b"br" | b"hr" | b"img" | b"input" => return,
            _ => {}
        }
        let style = value("style");
        let marks = [("line-through", " [struck out: "), ("display:none", " [hidden: ")];
        if let Some((_, mark)) = marks.iter().find(|it| self.marked.is_none() && style.contains(it.0)) {
            self.add_text(mark);
            self.marked = Some((name.into(), 1));
        }
    }

    fn add_tag(&mut self, name: &[u8], opens: bool) {
        if let Some((_, open)) = self.marked.as_mut().filter(|it| it.0 == name) {
            *open = if opens { *open + 1 } else { *open - 1 };
            if self.marked.take_if(|it| it.1 == 0).is_some() {
                self.add_text("] ");
            }
        }
        let is_in = |list: &str| list.split(' ').any(|it| it.as_bytes() == name);
        match (name, opens) {
            (b"ol" | b"ul", false) => _ = self.lists.pop(),
            (b"pre", _) => self.is_preformatted = opens,
            (b"tr" | b"table", _) => (self.columns, self.span, self.row_has_words) = (0, 0, false),
            // Without marks, 10³ would read 103, and a struck dose would join its correction.
            (b"sup", _) => self.add_text(if opens { "^" } else { " " }),
            (b"del" | b"s" | b"strike", _) => self.add_text(if opens { " [struck out: " } else { "] " }),
            _ => {}
        }
        self.gap = self.gap.max(match name {
            b"br" if self.gap >= Gap::Line => Gap::Paragraph,
            b"br" => Gap::Line,
            b"td" | b"th" => Gap::Cell,
            b"img" | b"input" | b"button" => Gap::Space,
            _ if is_in(LINES) => Gap::Line,
            _ if is_in(PARAGRAPHS) => Gap::Paragraph,
            _ => Gap::None,
        });
    }

    fn add_text(&mut self, text: &str) {
        for c in text.chars() {
            if c.is_whitespace() && !self.is_preformatted {
                self.gap = self.gap.max(Gap::Space);
                continue;
            }
            let (columns, gap) = (std::mem::take(&mut self.columns), std::mem::take(&mut self.gap));
            // A row stays on one line, although Outlook puts a paragraph into each cell.
            let gap =
                if std::mem::replace(&mut self.row_has_words, true) && columns > 0 { Gap::Cell } else { gap };
            self.text += ["", " ", " ", "\n", "\n\n"][gap as usize];
            self.text.extend(std::iter::repeat_n("| ", columns));
            self.text.push(c);
        }
    }
}

/// Returns the label of the character set that a `<meta>` names.
pub(super) fn declared_charset(html: &[u8]) -> Option<String> {
    Tokenizer::new(&html[..html.len().min(4096)]).flatten().find_map(|token| {
        let Token::StartTag(tag) = token else { return None };
        tag.attributes.iter().filter(|_| tag.name[..] == *b"meta").find_map(|(name, value)| {
            let value = String::from_utf8_lossy(value).to_ascii_lowercase();
            let label = if name[..] == *b"charset" { &value } else { value.split_once("charset=")?.1 };
            Some(label.trim_matches([' ', ';', '"', '\'', '/']).into())
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_neither_joined_nor_lost() {
        for (html, text) in [
            (
                "<table><tr><th>Drug<th>Units<tr><td><p>Insulin</p><td><td><p>4</table>0 more",
                "Drug | Units\n\nInsulin | | 4\n0 more",
            ),
            ("<table><tr><td><td>Noon<td>Night<tr><td colspan=2>Iron<td>8", "| Noon | Night\nIron | | 8"),
            ("<ul><li>2<li>5 ml</ul><div>1</div>2<br>3", "2\n5 ml\n1\n2\n3"),
            ("<!-- a -- b --->one<!-->two<!--[if mso]><p>x</p><![endif]-->", "onetwo"),
            ("<html><head><title>T<style>p > a { content: '<b>' }</style><body>Text", "Text"),
            ("pH <7 &amp; K > 5&micro;g, <b>bo</b>ld", "pH <7 & K > 5µg, bold"),
            ("10<sup>9</sup> <s>1</s>2", "10^9 [struck out: 1] 2"),
            ("<ol start=3><li>a<ul><li>b</ul><li>2<sup>3</sup>5</ol>", "(3) a\nb\n(4) 2^3 5"),
            (
                "1<i style='Display: none'><i>0</i>0</i><b style=text-decoration:line-through>7</b>g",
                "1 [hidden: 00] [struck out: 7] g",
            ),
            ("<pre>a  1\nb  2</pre>", "a  1\nb  2"),
        ] {
            assert_eq!(Words::of(html).text.trim(), text);
        }
        assert_eq!(Words::of(&("<div><b>".repeat(20_000) + "deep")).text.trim(), "deep");
    }
}
