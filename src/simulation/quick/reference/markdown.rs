//! Writes the parts that the generated pages share.

use std::path::Path;

/// Returns the opening of a page. `origin` tells a contributor what to change instead of the page.
pub(super) fn head(title: &str, origin: &str, introduction: &str) -> String {
    format!("# {title}\n\n<!-- Generated from {origin}. Change that, not this page. -->\n\n{introduction}\n")
}

/// Returns a heading, an optional introduction, and a table.
pub(super) fn section(heading: &str, introduction: &str, columns: &[&str], rows: &[Vec<String>]) -> String {
    assert!(!rows.is_empty(), "nothing was found for {heading}");
    let mut text = format!("\n## {heading}\n\n");
    if !introduction.is_empty() {
        text += &format!("{introduction}\n\n");
    }
    text += &format!("| {} |\n|{}\n", columns.join(" | "), " --- |".repeat(columns.len()));
    for row in rows {
        let cells = Vec::from_iter(row.iter().map(|cell| cell.replace('|', "\\|")));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

/// Returns `text` as code, even if it contains backticks.
pub(super) fn code_span(text: &str) -> String {
    if text.contains('`') { format!("`` {text} ``") } else { format!("`{text}`") }
}

/// Turns a comment into Markdown: links the manual's pages, and escapes markup outside code.
pub(super) fn prose(root: &Path, comment: &str) -> String {
    let parts = comment.split('`').enumerate().map(|(number, part)| {
        if number % 2 == 1 {
            return part.into();
        }
        let escaped = part.replace('<', "&lt;").replace('*', "\\*");
        let words = escaped.split_inclusive(' ').map(|word| {
            let name = word.trim_matches([' ', '(', ')', '.', ',', ':', ';']);
            link(root, name).map_or(word.into(), |link| word.replace(name, &link))
        });
        String::from_iter(words)
    });
    Vec::from_iter(parts).join("`")
}

/// Returns a link with the title of the page `name`, if the manual has it.
fn link(root: &Path, name: &str) -> Option<String> {
    let name = Some(name.trim_start_matches("docs/")).filter(|it| it.ends_with(".md"))?;
    ["../", "", "../help/"].into_iter().find_map(|folder| {
        let page = std::fs::read_to_string(root.join("docs/reference").join(folder).join(name)).ok()?;
        Some(format!("[{}]({folder}{name})", page.lines().next()?.strip_prefix("# ")?))
    })
}
