//! Pure. The frame and style of HTML reports. A report is one file, without scripts.

use maud::{DOCTYPE, Markup, PreEscaped, html};

/// Wraps `body` in a complete page. `style` is CSS that extends `report.css`.
pub fn page(title: &str, style: &'static str, body: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (PreEscaped(include_str!("report.css"))) (PreEscaped(style)) }
            }
            body { main { p.brand { "Holdfast" } (body) } }
        }
    };
    page.into_string()
}
