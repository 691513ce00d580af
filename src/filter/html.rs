//! Pure. The words and links of HTML, by a tokenizer that follows the HTML standard.
//!
//! No tree is built, so the work grows with the length alone, and a missing end tag hides nothing.
//!
//! In the text, `|` separates the cells of a table and `^` precedes a superscript. What a tag
//! strikes out or hides is marked. Style sheets are not applied.

use html5gum::{State, Token, Tokenizer};

/// Elements that begin and end a line.
const LINES: &str = "address article aside caption center dd details div dl dt fieldset figcaption figure footer form \
    header hr legend li main nav ol option section summary table tr ul";
/// Elements with an empty line around them.
const PARAGRAPHS: &str = "blockquote h1 h2 h3 h4 h5 h6 p pre";

/// Elements without content.
const VOID: &str = "area base br col embed hr img input link meta source wbr";

/// Most columns of one cell, and most columns in which cells may span rows.
const SPAN_MAX: usize = 20;
/// Most open elements whose style counts.
const STYLED_MAX: usize = 32;

fn is_in(list: &str, name: &[u8]) -> bool {
    list.split(' ').any(|it| it.as_bytes() == name)
}

/// Returns the marks before and after an element whose `style` changes what its text says.
fn marks(name: &[u8], style: &str) -> Option<[&'static str; 2]> {
    let is_inline = !is_in(LINES, name) && !is_in(PARAGRAPHS, name) && !is_in("td th", name);
    let is_zero = |value: &str| value.trim_end_matches(char::is_alphabetic).parse() == Ok(0.0);
    let declared = style.split(';').filter_map(|it| it.trim_end_matches("!important").split_once(':'));
    let found = declared.filter_map(|(property, value)| match (property, value) {
        ("display", "none") | ("visibility", "hidden") => Some(0),
        // Layouts give a block the size 0, and set it again within.
        ("opacity" | "font-size", _) if is_zero(value) && (is_inline || property == "opacity") => Some(0),
        _ if value.contains("line-through") => Some(1),
        ("vertical-align", "super") if name != b"sup" => Some(2),
        ("display" | "float", _) if is_inline && !["inline", "none"].contains(&value) => Some(3),
        _ => None,
    });
    found.min().map(|at| [[" [hidden: ", "] "], [" [struck out: ", "] "], ["^", " "], [" ", " "]][at])
}

/// An open element whose style we have marked.
struct Styled {
    name: Vec<u8>,
    /// Open elements of its name, itself included.
    open: usize,
    end_mark: &'static str,
}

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
    /// The column of the next cell.
    column: usize,
    /// For each column, the rows that a cell still spans, this one included.
    rows_spanned: [usize; SPAN_MAX],
    row_has_words: bool,
    is_preformatted: bool,
    styled: Vec<Styled>,
    /// The next number of each open list, if it has numbers.
    lists: Vec<Option<usize>>,
}

impl Words {
    pub(super) fn of(html: &str) -> Words {
        let mut words = Words::default();
        let mut tokenizer = Tokenizer::new(html);
        let mut is_hidden = false;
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
                        found.map(|(_, value)| {
                            String::from_utf8_lossy(value).to_lowercase().replace(char::is_whitespace, "")
                        })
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

    fn add_attributes(&mut self, name: &[u8], value: &dyn Fn(&str) -> Option<String>) {
        let number = |attribute| value(attribute).and_then(|it| it.parse::<usize>().ok());
        match name {
            b"td" | b"th" => self.add_cell(number("colspan").unwrap_or(1), number("rowspan").unwrap_or(1)),
            b"ol" | b"ul" => self.lists.push((name == b"ol").then(|| number("start").unwrap_or(1))),
            b"li" => {
                if let Some(Some(next)) = self.lists.last_mut() {
                    let own = number("value").unwrap_or(*next);
                    *next = own.saturating_add(1);
                    self.add_text(&format!("({own}) "));
                }
            }
            _ if is_in(VOID, name) => return,
            _ => {}
        }
        let style = value("hidden").map(|_| "display:none".into()).or(value("style")).unwrap_or_default();
        if let Some([mark, end_mark]) = marks(name, &style).filter(|_| self.styled.len() < STYLED_MAX) {
            self.add_text(mark);
            self.styled.push(Styled { name: name.into(), open: 1, end_mark });
        }
    }

    /// Opens a cell, behind those that reach down from the rows above.
    fn add_cell(&mut self, columns: usize, rows: usize) {
        let covered = self.rows_spanned.iter().skip(self.column).take_while(|rows| **rows > 0).count();
        self.columns += covered + std::mem::replace(&mut self.span, columns.clamp(1, SPAN_MAX));
        self.rows_spanned.iter_mut().skip(self.column + covered).take(self.span).for_each(|it| *it = rows);
        self.column += covered + self.span;
    }

    fn add_tag(&mut self, name: &[u8], opens: bool) {
        for styled in self.styled.iter_mut().filter(|it| it.name == name) {
            styled.open = if opens { styled.open + 1 } else { styled.open - 1 };
        }
        while let Some(at) = self.styled.iter().position(|it| it.open == 0) {
            let end_mark = self.styled.remove(at).end_mark;
            self.add_text(end_mark);
        }
        match (name, opens) {
            (b"ol" | b"ul", false) => _ = self.lists.pop(),
            (b"pre", _) => self.is_preformatted = opens,
            (b"tr" | b"table", _) => {
                let passed = if name == b"table" { usize::MAX } else { opens.into() };
                self.rows_spanned = self.rows_spanned.map(|rows| rows.saturating_sub(passed));
                self.columns = 0;
                self.column = 0;
                self.span = 0;
                self.row_has_words = false;
            }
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
            _ if is_in(LINES, name) => Gap::Line,
            _ if is_in(PARAGRAPHS, name) => Gap::Paragraph,
            _ => Gap::None,
        });
    }

    fn add_text(&mut self, text: &str) {
        for c in text.chars() {
            if c.is_whitespace() && !self.is_preformatted {
                self.gap = self.gap.max(Gap::Space);
                continue;
            }
            let columns = std::mem::take(&mut self.columns);
            let gap = std::mem::take(&mut self.gap);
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
            let value = String::from_utf8_lossy(value).to_ascii_lowercase().replace(' ', "");
            let label = if name[..] == *b"charset" { &value } else { value.split_once("charset=")?.1 };
            Some(label.trim_matches([';', '"', '\'', '/']).into())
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
            (
                "<b style=display:block>1</b>2<i style='float: left'>5</i><i style=display:inline>0</i>",
                "1 2 5 0",
            ),
            ("10<span style='color:red;vertical-align:super'>6</span>/l", "10^6 /l"),
            (
                "1<b hidden>2</b><b style='visibility:\thidden!important'>3</b><b style=font-size:0px>4</b>",
                "1 [hidden: 2] [hidden: 3] [hidden: 4]",
            ),
            ("<div style=font-size:0><b style='opacity:0.9;font-size:0.8em'>1</b>2</div>", "12"),
            ("<table><tr><td rowspan=2>Iron<td>8<tr><td>9<tr><td>Zinc<td>1", "Iron | 8\n| 9\nZinc | 1"),
            ("<ol><li value=7>a<li>b</ol>", "(7) a\n(8) b"),
            ("<pre>a  1\nb  2</pre>", "a  1\nb  2"),
        ] {
            assert_eq!(Words::of(html).text.trim(), text);
        }
        assert_eq!(Words::of(&("<div><b>".repeat(20_000) + "deep")).text.trim(), "deep");
    }
}
