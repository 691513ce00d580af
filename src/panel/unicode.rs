//! Pure. Shows the international domains of a finished page in Unicode.
//!
//! Text and spoken labels change. Links and the values of fields stay, and so does `code`: what
//! people copy into DNS, and what a server said.

use holdfast_tenancy::unicode::{A_LABEL_PREFIX, readable};

const LABEL: &str = " aria-label=\"";

/// Converts a page in which `<`, `>` and `"` occur only as markup. Decoding adds none of them.
pub(super) fn readable_page(html: String) -> String {
    if !html.contains(A_LABEL_PREFIX) {
        return html;
    }
    let mut page = String::with_capacity(html.len());
    let mut is_verbatim = false;
    for piece in html.split_inclusive('>') {
        let (text, tag) = piece.split_at(piece.find('<').unwrap_or(piece.len()));
        page += &if is_verbatim { text.into() } else { readable(text) };
        match tag.split_once(LABEL).and_then(|(before, rest)| Some((before, rest.split_once('"')?))) {
            Some((before, (label, after))) => page.extend([before, LABEL, &readable(label), "\"", after]),
            None => page += tag,
        }
        match tag.split([' ', '>']).next() {
            Some("<code" | "<textarea") => is_verbatim = true,
            Some("</code" | "</textarea") => is_verbatim = false,
            _ => {}
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn what_people_read_changes_and_what_they_copy_stays() {
        let ascii = "xn--bcher-kva.example";
        let forged = "<code> aria-label=\"";
        let page = |shown: &str| {
            html! { (forged) a href=(ascii) aria-label=(shown) { (shown) } code #x { (ascii) } (shown) }.0
        };
        assert_eq!(readable_page(page(ascii)), page("bücher.example"));
    }
}
