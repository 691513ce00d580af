//! Draws counts over time as bars in SVG. Widths are percentages, so text never shrinks.

use maud::{Markup, html};

use super::ui;

/// Pixels from the plot's top to its baseline.
const BASELINE: u64 = 140;
/// Pixels of the tallest possible bar.
const BAR_HEIGHT_MAX: u64 = 120;

/// A chart.
pub(super) struct Chart<'a> {
    /// What it shows, for those who cannot see it.
    pub(super) summary: String,
    /// The unit of the scale, such as `recipients an hour`.
    pub(super) unit: &'a str,
    /// The CSS class and the name of each series.
    pub(super) series: &'a [(&'a str, &'a str)],
    /// The name of each period, oldest first, with a count for each series.
    pub(super) periods: Vec<(String, Vec<u64>)>,
    /// The labels at the start, the middle and the end of the axis.
    pub(super) axis: [String; 3],
    /// True if the series are parts of a whole. Otherwise they stand side by side.
    pub(super) is_stacked: bool,
}

/// Returns the top of the scale: a round number from `peak` up, whose half is whole.
fn scale_top(peak: u64) -> u64 {
    let unit = 10_u64.pow(peak.max(1).ilog10());
    peak.max(1).next_multiple_of(unit).next_multiple_of(2)
}

impl Chart<'_> {
    /// Renders the plot and its legend.
    pub(super) fn render(&self) -> Markup {
        let tallest = |counts: &[u64]| {
            if self.is_stacked { counts.iter().sum() } else { counts.iter().copied().max().unwrap_or(0) }
        };
        let top = scale_top(self.periods.iter().map(|(_, counts)| tallest(counts)).max().unwrap_or(0));
        let height = |count: u64| (count * BAR_HEIGHT_MAX).div_ceil(top);
        let percent = |slots: f64| format!("{:.2}%", 100.0 * slots / self.periods.len() as f64);
        let (width, step) = if self.is_stacked {
            (0.7, 0.0)
        } else {
            (0.7 / self.series.len() as f64, 0.75 / self.series.len() as f64)
        };
        html! {
            svg.plot height=(BASELINE + 22) role="img" aria-label=(self.summary) {
                @for y in [top, top / 2].map(|count| BASELINE - height(count)) {
                    line.grid x1="0" x2="100%" y1=(y) y2=(y) {}
                }
                text x="0" y=(BASELINE - BAR_HEIGHT_MAX - 6) { (ui::number(top)) " " (self.unit) }
                @for (at, (period, counts)) in self.periods.iter().enumerate() {
                    @for (n, ((class, name), count)) in self.series.iter().zip(counts).enumerate().filter(|(_, (_, count))| **count > 0) {
                        @let below = if self.is_stacked { counts[..n].iter().sum() } else { 0 };
                        rect.bar.(class) x=(percent(at as f64 + 0.15 + step * n as f64)) width=(percent(width))
                            y=(BASELINE - height(below + count)) height=(height(*count)) {
                            title { (period) ": " (ui::number(*count)) " " (name.to_lowercase()) }
                        }
                    }
                }
                line.axis x1="0" x2="100%" y1=(BASELINE) y2=(BASELINE) {}
                @for ((x, anchor), label) in [("0", "start"), ("50%", "middle"), ("100%", "end")].iter().zip(&self.axis) {
                    text x=(x) y=(BASELINE + 18) text-anchor=(anchor) { (label) }
                }
            }
            p { @for (class, name) in self.series { span.legend.(class) { (name) } " " } }
        }
    }
}

/// Renders counts as a table, newest first. `first` heads the column of the periods.
pub(super) fn table(caption: &str, first: &str, names: &[&str], periods: &[(String, Vec<u64>)]) -> Markup {
    html! { div.scrolls tabindex="0" role="region" aria-label=(caption) {
        table.figures {
            caption.visually-hidden { (caption) }
            thead { tr { th scope="col" { (first) } @for name in names { th.number scope="col" { (name) } } } }
            tbody { @for (period, counts) in periods.iter().rev() { tr {
                th scope="row" { (period) }
                @for count in counts { td.number { (ui::number(*count)) } }
            } } }
        }
    } }
}

/// Renders named parts, each with its figure and a bar of `count` in `whole`.
pub(super) fn shares(parts: Vec<(Markup, String, u64, u64)>) -> Markup {
    html! { ul.shares { @for (name, figure, count, whole) in parts { li {
        span { (name) } strong { (figure) }
        svg height="6" aria-hidden="true" {
            rect.track width="100%" height="6" rx="3" {}
            rect width=(format!("{:.1}%", 100.0 * count as f64 / whole.max(1) as f64)) height="6" rx="3" {}
        }
    } } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_is_round_and_holds_the_peak() {
        assert_eq!(
            [0, 1, 3, 9, 10, 11, 250, 1_200_001].map(scale_top),
            [2, 2, 4, 10, 10, 20, 300, 2_000_000]
        );
    }
}
