//! Draws groups of bars, each with the range of its runs, as SVG.

use super::meter::{figure, median};

const WIDTH: f64 = 760.0;
/// Room for the names on the left, and for the figures on the right.
const LEFT: f64 = 220.0;
const RIGHT: f64 = 70.0;
const ROW: f64 = 22.0;

/// A title, and each system's name with its runs. The first system is highlighted.
pub(super) type Group<'a> = (String, Vec<(&'a str, &'a [f64])>);

/// Draws `groups`, each on a scale of its own, above the lines of `caption`.
pub(super) fn bars(groups: &[Group], caption: &str) -> String {
    let mut marks = String::new();
    let mut y = 0.0;
    for (title, systems) in groups {
        let most = systems.iter().flat_map(|(_, runs)| *runs).copied().fold(1.0, f64::max);
        let x = |value: f64| LEFT + value / most * (WIDTH - LEFT - RIGHT);
        y += 1.5 * ROW;
        marks += &format!(r#"<text x="16" y="{y}" font-weight="bold">{title}</text>"#);
        for (n, (name, runs)) in systems.iter().enumerate() {
            y += ROW;
            let middle = median(runs);
            let fill = if n == 0 { "#1f6feb" } else { "#9aa4b2" };
            let low = runs.iter().copied().fold(middle, f64::min);
            let high = runs.iter().copied().fold(middle, f64::max);
            marks += &format!(
                r##"<text x="{:.0}" y="{y}" text-anchor="end">{name}</text>
<rect x="{LEFT}" y="{}" width="{:.1}" height="16" fill="{fill}"/>
<path d="M{:.1} {}H{:.1}" stroke="#1f2328"/><text x="{:.1}" y="{y}">{}</text>
"##,
                LEFT - 8.0,
                y - 13.0,
                x(middle) - LEFT,
                x(low),
                y - 5.0,
                x(high),
                x(high) + 6.0,
                figure(middle)
            );
        }
    }
    y += 0.7 * ROW;
    for line in caption.lines() {
        y += 0.75 * ROW;
        marks += &format!("<text x=\"16\" y=\"{y:.0}\" font-size=\"11\" fill=\"#59636e\">{line}</text>\n");
    }
    let height = (y + 0.8 * ROW).round();
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" font-family="sans-serif" font-size="13" fill="#1f2328">
<rect width="100%" height="100%" fill="#fff"/>
{marks}</svg>
"##
    )
}
