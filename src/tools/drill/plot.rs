//! Pure. The report's SVG plots over a common time axis.
//!
//! Horizontal positions are percentages, so a plot fits any width and its text keeps its size.

use maud::{Markup, html};

use super::history::NodeState;
use super::summary::Summary;

/// Height of a plot's data area, in CSS pixels.
const HEIGHT: u64 = 96;
const LANE_HEIGHT: u64 = 24;
const NAME_CHARS_MAX: usize = 7;
const AXIS_HEIGHT: u64 = 22;
/// Most intervals between the labels of the time axis.
const TIME_TICKS: u64 = 6;

/// The CSS class and the legend of each node state.
const STATES: [(NodeState, &str, &str); 4] = [
    (NodeState::Leader, "leader", "leader"),
    (NodeState::Follower, "follower", "follower"),
    (NodeState::Impaired, "impaired", "takes no mail"),
    (NodeState::Silent, "silent", "no answer"),
];

/// Returns the smallest of 1, 2, 5, 10, 20, ... that is at least `value`.
fn round_up(value: u64) -> u64 {
    let mut steps = (0..18).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    steps.find(|step| *step >= value).unwrap_or(value)
}

fn percent(summary: &Summary, ms: u64) -> String {
    format!("{:.2}%", (100.0 * ms as f64 / summary.series.end_ms() as f64).min(100.0))
}

/// Draws the caption, the faults and the time axis around `content`.
fn frame(summary: &Summary, title: &str, legend: &[(&str, &str)], height: u64, content: &Markup) -> Markup {
    let end_ms = summary.series.end_ms();
    let tick_s = round_up(end_ms.div_ceil(1000 * TIME_TICKS));
    html! {
        figure {
            figcaption {
                b { (title) }
                @for (class, label) in legend { span { i class=(class) {} (label) } }
            }
            svg.plot role="img" aria-label=(title) height=(height + AXIS_HEIGHT) {
                @for fault in &summary.faults {
                    @if let Some(from) = fault.began_ms {
                        @let width = fault.ended_ms.unwrap_or(end_ms).min(end_ms).saturating_sub(from);
                        rect.fault x=(percent(summary, from)) width=(percent(summary, width)) height=(height) {}
                    }
                }
                (content)
                @for second in (0..=end_ms / 1000).step_by(tick_s as usize) {
                    @let x = percent(summary, second * 1000);
                    line x1=(x) x2=(x) y1=(height) y2=(height + 4) {}
                    text x=(x) y=(height + 17) text-anchor="middle" { (second) " s" }
                }
            }
        }
    }
}

/// Draws one lane per node, coloured by its state.
pub(super) fn node_states(summary: &Summary) -> Markup {
    let lanes = html! {
        @for (node, top) in summary.nodes.iter().zip((0..).map(|n| n * LANE_HEIGHT)) {
            text x="-6" y=(top + 16) text-anchor="end" {
                // The margin has room for the end of a name.
                @if let Some(name) = &node.name { (name.get(name.len().saturating_sub(NAME_CHARS_MAX)..).unwrap_or(name)) }
                @else { "node " (node.id) }
            }
            @for (state, class, label) in STATES {
                @for (_, from, to) in node.states.iter().filter(|span| span.0 == state) {
                    // An outage is also thinner, for print without colour.
                    @let inset = if state.is_serving() { 4 } else { 9 };
                    rect class=(class) x=(percent(summary, *from)) y=(top + inset)
                        width=(percent(summary, to.saturating_sub(*from)))
                        height=(LANE_HEIGHT - 2 * inset) { title { (label) } }
                }
            }
        }
    };
    let mut legend = Vec::from(STATES.map(|(_, class, label)| (class, label)));
    legend.extend(summary.faults.first().map(|_| ("fault", "fault")));
    frame(summary, "Nodes", &legend, summary.nodes.len() as u64 * LANE_HEIGHT, &lanes)
}

/// Draws step curves, each with its CSS class and legend. `label` formats the value axis.
pub(super) fn curves(
    summary: &Summary,
    title: &str,
    curves: &[(&str, &str, &[u64])],
    label: fn(u64) -> String,
) -> Markup {
    let highest =
        curves.iter().flat_map(|(.., values)| values.iter()).max().map_or(1, |value| *value.max(&1));
    let tick = round_up(highest.div_ceil(4));
    let top = highest.next_multiple_of(tick);
    let content = html! {
        @for value in (0..=top).step_by(tick as usize) {
            @let y = HEIGHT - HEIGHT * value / top;
            line x2="100%" y1=(y) y2=(y) {}
            text x="-6" y=(y + 4) text-anchor="end" { (label(value)) }
        }
        @for (class, _, values) in curves {
            @let steps: String = values.iter().map(|value| format!("V{}h1", top - value)).collect();
            svg height=(HEIGHT) viewBox={ "0 0 " (values.len()) " " (top) } preserveAspectRatio="none" {
                path class=(class) d={ "M0 " (top) (steps) "V" (top) } {}
            }
        }
    };
    let legend: Vec<_> =
        curves.iter().filter(|_| curves.len() > 1).map(|(class, name, _)| (*class, *name)).collect();
    frame(summary, title, &legend, HEIGHT, &content)
}
