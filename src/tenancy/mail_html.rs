//! Pure. The design of the service's mail.
//!
//! Mail programs drop style sheets and block remote content, so styles are inline and the logo is
//! attached. Only links to the panel become links.

use holdfast_core::queue::notice::LOGO_ID;
use maud::{DOCTYPE, Markup, PreEscaped, html};

use super::site::Site;

const FONT: &str = "font-family:-apple-system,'Segoe UI',Roboto,'Noto Sans',Arial,sans-serif";
/// The style of text that matters less.
pub const MUTED: &str = "color:#52646a;font-size:14px";
/// The style of a paragraph.
pub const PARAGRAPH: &str = "margin:0 0 16px";
/// The colors of programs that show dark mail and keep a style sheet.
const DARK: &str = "@media (prefers-color-scheme:dark){body,.ground{background:#0e171a!important;color:#e3ecec!important}\
    .sheet{background:#162226!important;color:#e3ecec!important}.sheet,.rule{border-color:#2b3c42!important}\
    .muted{color:#a0b3b7!important}.plain{color:#63cfc2!important}.warn{color:#f0c56f!important}}";
/// The label of a link, by a part of its path. The first that matches counts.
const LABELS: [(&str, &str); 15] = [
    ("/invitation/", "Set up your account"),
    ("/password/", "Choose a new password"),
    ("/link/", "Log in"),
    ("/overview", "See the domain's status"),
    ("/quarantine/", "Review the message"),
    ("/directories", "Open the directory"),
    ("/suspensions/", "Review the outgoing mail"),
    ("/sending/credentials/", "Review the credential"),
    ("/sending", "Open outgoing mail"),
    ("/notices", "Change who is notified"),
    ("/addresses", "See our addresses"),
    ("/retention", "Change the retention"),
    ("/people", "Review the accounts"),
    ("/settings", "Open the settings"),
    ("/account", "Open your account"),
];

/// Renders a link that looks like a button. A mail has one main task.
pub fn button(url: &str, label: &str, is_main: bool) -> Markup {
    let colors = if is_main { "background:#0b6a63;color:#ffffff" } else { "color:#0b6a63" };
    let style = format!(
        "display:inline-block;padding:9px 18px;border:1px solid #0b6a63;border-radius:6px;{colors};\
         font-size:15px;font-weight:600;text-decoration:none"
    );
    html! { a.plain[!is_main] href=(url) style=(style) { (label) } }
}

/// Renders the paragraphs of a text. A line that is a link below `url` becomes a button.
pub fn of_text(text: &str, url: &str) -> Markup {
    let path_of = |line: &str| {
        let path =
            line.strip_prefix(url).filter(|it| it.starts_with('/') && !it.contains(char::is_whitespace));
        path.map(String::from)
    };
    let main = text.lines().find(|line| path_of(line).is_some());
    let lines = Vec::from_iter(text.lines());
    let blocks = lines.split(|line| line.trim().is_empty());
    let blocks = blocks.flat_map(|it| it.chunk_by(|a, b| path_of(a).is_none() && path_of(b).is_none()));
    html! { @for block in blocks { p style=(PARAGRAPH) {
        @if let Some(path) = path_of(block[0]) {
            @let label = LABELS.iter().find(|it| path.contains(it.0)).map_or("Open the control panel", |it| it.1);
            (button(block[0], label, main == Some(block[0]) && !path.ends_with("/notices")))
        } @else {
            @for (at, line) in block.iter().enumerate() {
                @if at > 0 { br; }
                @if line.starts_with("  ") { code { (line.trim()) } } @else { (line) }
            }
        }
    } } }
}

/// Puts `content` into the frame that every mail has.
pub fn document(site: &Site, has_logo: bool, subject: &str, content: &Markup) -> String {
    let host = site.url.trim_start_matches("https://");
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (subject) }
                style { (PreEscaped(DARK)) }
            }
            body style="margin:0;background:#f5f6f4" {
                table.ground role="presentation" width="100%" cellpadding="0" cellspacing="0"
                    style={ "background:#f5f6f4;color:#16272b;font-size:16px;line-height:1.5;" (FONT) } {
                    tr { td align="center" style="padding:24px 12px" {
                        table role="presentation" width="100%" cellpadding="0" cellspacing="0"
                            style="max-width:600px;table-layout:fixed;text-align:left;overflow-wrap:break-word" {
                            tr { td style="padding:14px 24px;border-radius:10px 10px 0 0;background:#0e2c33;color:#ffffff;font:600 20px/30px Georgia,serif" {
                                @if has_logo { img src={ "cid:" (LOGO_ID) } alt="" height="30" style="max-width:144px;margin-right:10px;vertical-align:top"; }
                                (site.name)
                            } }
                            tr { td.sheet style="padding:24px 24px 8px;border:1px solid #dde3e1;border-top:0;border-radius:0 0 10px 10px;background:#ffffff" {
                                h1 style="margin:0 0 16px;font:600 22px/1.3 Georgia,serif" { (subject) }
                                (content)
                            } }
                            tr { td.muted style={ "padding:16px 24px;" (MUTED) } {
                                @if content.0.contains("<a ") { "Every button in this mail leads to " (host) "." br; }
                                "Sent by " (site.name) "." @if !site.support.is_empty() { " Support: " (site.support) }
                            } }
                        }
                    } }
                }
            }
        }
    };
    page.0
}

#[cfg(test)]
#[test]
fn only_a_line_that_is_our_link_becomes_a_button() {
    let text = "Hello <b>\nhttps://panel.example/link/a\n\nhttps://panel.example.org/link/b\nSee https://panel.example/c\n";
    let shown = of_text(text, "https://panel.example").0;
    assert_eq!((shown.matches("<a ").count(), shown.matches("<p ").count()), (1, 3), "{shown}");
    assert!(shown.contains("Hello &lt;b&gt;") && shown.contains(">Log in</a>"), "{shown}");
}
