//! Shows the flow of mail: key figures, and the last day as an SVG plot with a table.

use holdfast_relay::tenancy::flow::{Flow, MailCounts, WaitingDomain};
use maud::{Markup, html};

use super::ui;

/// Pixels from the plot's top to its baseline. Widths are percentages, so text never shrinks.
const BASELINE: u64 = 140;
/// Pixels of the tallest possible bar.
const BAR_HEIGHT_MAX: u64 = 120;

/// Renders the mail of one domain.
pub(super) fn domain_card(flow: &Flow) -> Markup {
    ui::card("Mail in the last 24 hours", last_day(flow))
}

/// Renders why mail waits.
pub(super) fn reason(waiting: &WaitingDomain) -> Markup {
    html! { (waiting.reason.label()) @if let Some(code) = &waiting.code { " (" (code) ")" } }
}

/// Renders the figures, and the plot unless it would be empty.
pub(super) fn last_day(flow: &Flow) -> Markup {
    let MailCounts { accepted, delivered, bounced } = flow.last_day;
    let figures = [
        ("Accepted", accepted),
        ("Delivered", delivered),
        ("Bounced", bounced),
        ("Waiting now", flow.waiting),
    ];
    let figures =
        figures.into_iter().chain((flow.quarantined > 0).then_some(("In quarantine", flow.quarantined)));
    html! {
        (ui::stats(figures.map(|(name, count)| (name, ui::number(count))).collect()))
        @if !flow.missing_datacenters.is_empty() {
            p.muted id="missing" {
                "These figures lack the mail in " (flow.missing_datacenters.join(" and ")) ", which gave no answer."
            }
        }
        @if accepted + delivered > 0 {
            (plot(flow))
            p { span.legend.series-2 { "Accepted" } " " span.legend.series-1 { "Delivered" } }
            (ui::details("Figures by hour", table(flow)))
        }
    }
}

/// Returns the top of the scale: a round number from `peak` up, whose half is whole.
fn scale_top(peak: u64) -> u64 {
    let unit = 10_u64.pow(peak.max(1).ilog10());
    peak.max(1).next_multiple_of(unit).next_multiple_of(2)
}

fn hour_name(hours_ago: usize) -> String {
    if hours_ago == 0 { "This hour".into() } else { format!("{hours_ago} h ago") }
}

fn plot(flow: &Flow) -> Markup {
    let peak = flow.hours.iter().map(|hour| hour.accepted.max(hour.delivered)).max().unwrap_or(0);
    let (top, hours) = (scale_top(peak), flow.hours.len());
    let height = |count: u64| (count * BAR_HEIGHT_MAX).div_ceil(top);
    let percent = |slots: f64| format!("{:.2}%", 100.0 * slots / hours as f64);
    let summary = format!(
        "Recipients per hour over the last 24 hours: {} accepted and {} delivered in all, at most {} in one hour",
        ui::number(flow.last_day.accepted),
        ui::number(flow.last_day.delivered),
        ui::number(peak),
    );
    html! {
        svg.plot height=(BASELINE + 22) role="img" aria-label=(summary) {
            @for y in [top, top / 2].map(|count| BASELINE - height(count)) {
                line.grid x1="0" x2="100%" y1=(y) y2=(y) {}
            }
            text x="0" y=(BASELINE - BAR_HEIGHT_MAX - 6) { (ui::number(top)) " recipients an hour" }
            @for (at, hour) in flow.hours.iter().enumerate() {
                @for (series, offset, count) in [("series-2", 0.1, hour.accepted), ("series-1", 0.52, hour.delivered)] {
                    @if count > 0 {
                        rect.bar.(series) x=(percent(at as f64 + offset)) width=(percent(0.38))
                            y=(BASELINE - height(count)) height=(height(count)) {
                            title { (hour_name(hours - 1 - at)) ": " (ui::number(count)) }
                        }
                    }
                }
            }
            line.axis x1="0" x2="100%" y1=(BASELINE) y2=(BASELINE) {}
            @for (x, anchor, label) in [("0", "start", "24 h ago"), ("50%", "middle", "12 h ago"), ("100%", "end", "now")] {
                text x=(x) y=(BASELINE + 18) text-anchor=(anchor) { (label) }
            }
        }
    }
}

fn table(flow: &Flow) -> Markup {
    html! {
        table.figures {
            caption.visually-hidden { "Recipients by hour" }
            thead { tr {
                th scope="col" { "Hour" }
                @for name in ["Accepted", "Delivered", "Bounced"] { th.number scope="col" { (name) } }
            } }
            tbody { @for (hours_ago, hour) in flow.hours.iter().rev().enumerate() { tr {
                th scope="row" { (hour_name(hours_ago)) }
                @for count in [hour.accepted, hour.delivered, hour.bounced] { td.number { (ui::number(count)) } }
            } } }
        }
    }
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
