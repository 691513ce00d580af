//! Shows the flow of mail: key figures, and the last day as an SVG plot with a table.

use holdfast_tenancy::flow::{Flow, MailCounts, WaitingDomain};
use maud::{Markup, html};

use super::chart::{self, Chart};
use super::ui;

/// Names the clusters that figures leave out, if there are any.
pub(crate) fn missing(clusters: &[String]) -> Markup {
    html! {
        @if !clusters.is_empty() {
            p.muted id="missing" { "These figures may lack the mail in " (clusters.join(" and ")) ", which gave no answer." }
        }
    }
}

/// Renders the mail of one domain.
pub(super) fn domain_card(flow: &Flow) -> Markup {
    let body = html! {
        (last_day(flow))
        p.small.muted { "Accepted and Delivered also count test messages and our own bounces and notifications." }
    };
    ui::card("Mail in the last 24 hours", body)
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
    let kept = [("Rejected and kept", flow.rejected), ("In quarantine", flow.quarantined)];
    let figures = figures.into_iter().chain(kept.into_iter().filter(|(_, count)| *count > 0));
    html! {
        (ui::stats(figures.map(|(name, count)| (name, ui::number(count))).collect()))
        (missing(&flow.missing_datacenters))
        @if accepted + delivered > 0 {
            (plot(flow))
            (ui::details("Figures by hour", table(flow)))
        }
    }
}

/// Lists each hour with the counts that `pick` takes from it.
fn hours(flow: &Flow, pick: fn(&MailCounts) -> Vec<u64>) -> Vec<(String, Vec<u64>)> {
    let name =
        |hours_ago: usize| if hours_ago == 0 { "This hour".into() } else { format!("{hours_ago} h ago") };
    (0..flow.hours.len()).rev().map(name).zip(flow.hours.iter().map(pick)).collect()
}

fn plot(flow: &Flow) -> Markup {
    let peak = flow.hours.iter().map(|hour| hour.accepted.max(hour.delivered)).max().unwrap_or(0);
    let summary = format!(
        "Recipients per hour over the last 24 hours: {} accepted and {} delivered in all, at most {} in one hour",
        ui::number(flow.last_day.accepted),
        ui::number(flow.last_day.delivered),
        ui::number(peak),
    );
    let chart = Chart {
        summary,
        unit: "recipients an hour",
        series: &[("series-2", "Accepted"), ("series-1", "Delivered")],
        periods: hours(flow, |hour| vec![hour.accepted, hour.delivered]),
        axis: ["24 h ago", "12 h ago", "now"].map(String::from),
        is_stacked: false,
    };
    chart.render()
}

fn table(flow: &Flow) -> Markup {
    let hours = hours(flow, |hour| vec![hour.accepted, hour.delivered, hour.bounced]);
    chart::table("Recipients by hour", "Hour", &["Accepted", "Delivered", "Bounced"], &hours)
}
