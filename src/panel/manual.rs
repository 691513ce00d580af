//! The customers' help, rendered from its Markdown in `docs/help/`.
//!
//! A link to any other page of the manual becomes plain text. Prose gets the service's name.

use holdfast_tenancy::site::PRODUCT;
use maud::{Markup, PreEscaped};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd, html};

/// Declares the pages by their file names, each with what it tells.
macro_rules! pages {
    ($($name:literal $about:literal,)*) => {
        pub(super) const PAGES: &[Page] = &[$(Page { name: $name, about: $about, text: include_str!(concat!("../../docs/help/", $name, ".md")) },)*];
    };
}

pages! {
    "customers" "From the invitation to your first relayed mail.",
    "customer-server" "Settings for Exchange, Postfix, Google Workspace and others.",
    "outage" "Read waiting mail, and get back what your server has rejected.",
    "log" "See what happened to a message and what waits, or pause for planned work.",
    "release" "Get a message back from the quarantine.",
    "quarantine" "Stop spam and viruses, and allow or block senders.",
    "mailboxes" "Import your addresses, or sync them from a directory.",
    "sending" "Send your own mail through us.",
    "roles" "People, a lost phone, and single sign-on.",
    "access" "What your people, your reseller and our staff can see.",
    "notices" "Get notified of an outage by mail or webhook.",
    "retention" "Keep your logs, answer an auditor, feed a SIEM, or leave.",
    "resellers" "Manage many customers, or choose what your reseller sees.",
    "api" "Do all this from your own programs.",
}

/// Former pages, each with the page that has its topic. People may have bookmarked them.
const MOVED: [(&str, &str); 4] = [
    ("directories", "mailboxes"),
    ("single-sign-on", "roles"),
    ("evidence", "retention"),
    ("feed", "retention"),
];

/// One page.
pub(super) struct Page {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    text: &'static str,
}

/// Returns the anchor of a heading, as the manual's links spell it.
fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c.to_ascii_lowercase() }).collect()
}

/// Returns where a link of the manual leads within the panel, if anywhere.
fn target(link: &str) -> Option<String> {
    let (file, part) = link.split_at(link.find('#').unwrap_or(link.len()));
    let page = PAGES.iter().find(|page| file.strip_suffix(".md") == Some(page.name));
    page.map(|page| format!("/help/{}{part}", page.name))
        .or((file.is_empty() || link.starts_with("https://")).then(|| link.into()))
}

impl Page {
    /// Returns the page `name`, or the one that has taken it over.
    pub(super) fn find(name: &str) -> Option<&'static Page> {
        let name = MOVED.iter().find(|it| it.0 == name).map_or(name, |it| it.1);
        PAGES.iter().find(|page| page.name == name)
    }

    pub(super) fn title(&self) -> &'static str {
        self.text.lines().next().unwrap_or_default().trim_start_matches("# ")
    }

    /// Renders all below the title, for the service `name`.
    pub(super) fn render(&self, name: &str) -> Markup {
        let body = self.text.split_once('\n').unwrap_or_default().1;
        let mut events = Vec::new();
        let mut is_code = false;
        let mut is_linked = false;
        for (event, range) in Parser::new_ext(body, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Heading { level, .. }) => {
                    let id = anchor(body[range].trim_start_matches('#').trim());
                    events.push(Event::Start(Tag::Heading {
                        level,
                        id: Some(id.into()),
                        classes: Vec::new(),
                        attrs: Vec::new(),
                    }));
                }
                Event::Start(Tag::Link { link_type, dest_url, title, id }) => {
                    let link = target(&dest_url)
                        .map(|to| Event::Start(Tag::Link { link_type, dest_url: to.into(), title, id }));
                    is_linked = link.is_some();
                    events.extend(link);
                }
                Event::End(TagEnd::Link) if !is_linked => {}
                // A table scrolls by itself on a phone. Its alignment would need inline styles.
                Event::Start(Tag::Table(_)) => events.extend([
                    Event::Html("<div class=\"scrolls\" tabindex=\"0\">".into()),
                    Event::Start(Tag::Table(Vec::new())),
                ]),
                Event::End(TagEnd::Table) => events.extend([event, Event::Html("</div>".into())]),
                Event::Start(Tag::CodeBlock(_)) | Event::End(TagEnd::CodeBlock) => {
                    is_code = !is_code;
                    events.push(event);
                }
                Event::Text(text) if !is_code => events.push(Event::Text(text.replace(PRODUCT, name).into())),
                Event::Html(_) | Event::InlineHtml(_) => {}
                _ => events.push(event),
            }
        }
        let mut page = String::new();
        html::push_html(&mut page, events.into_iter());
        PreEscaped(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_address_shows_the_page_that_took_it_over() {
        for (former, present) in MOVED {
            assert_eq!(Page::find(former).map(|page| page.name), Some(present));
        }
        assert!(Page::find("architecture").is_none());
    }

    #[test]
    fn every_link_leads_to_a_page_and_heading_of_the_panel() {
        for page in PAGES {
            let html = page.render("<Relay>").0;
            assert!(
                !html.contains("<Relay>") && !html.contains("style=") && !html.contains("<img"),
                "{}",
                page.name
            );
            let links = html.split("href=\"").skip(1).filter_map(|rest| rest.split('"').next());
            for (path, part) in links
                .filter(|it| !it.starts_with("https://"))
                .map(|it| it.split_once('#').unwrap_or((it, "")))
            {
                let other = PAGES.iter().find(|it| {
                    path == format!("/help/{}", it.name) || path.is_empty() && it.name == page.name
                });
                let has_part =
                    |it: &Page| part.is_empty() || it.render("").0.contains(&format!("id=\"{part}\""));
                assert!(other.is_some_and(has_part), "{}: {path}#{part}", page.name);
            }
        }
    }
}
