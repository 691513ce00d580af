//! Pure. A drill's HTML report: the verdict first, then the evidence, then the method.

use holdfast_base::report;
use holdfast_core::text::measured_duration;
use maud::{Markup, html};

use super::history::Balance;
use super::plot;
use super::summary::Summary;
use super::verdict::Verdict;

/// Returns a verdict's CSS class, symbol and word.
fn look(verdict: Verdict) -> (&'static str, &'static str, &'static str) {
    match verdict {
        Verdict::Kept => ("good", "✓", "Kept"),
        Verdict::Unchecked => ("warn", "?", "Not shown"),
        Verdict::Broken => ("bad", "✗", "Broken"),
    }
}

fn sentence(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(chars).chain(['.']).collect()
}

/// Renders the whole report.
pub fn render(summary: &Summary) -> String {
    let feed = summary.label().map_or(String::new(), |label| format!(" ({label})"));
    let title = format!("Drill: {}{feed}", summary.title);
    let body = html! {
        h1 { (title) }
        p.muted {
            (summary.started.replace('T', " ").replace('Z', " UTC"))
            @if summary.datacenters.is_empty() { " · cluster " } @else { " · datacenters " } (summary.cluster)
            " · " (summary.nodes.len()) " nodes"
        }
        (verdict(summary))
        div.figures {
            @for (label, value, is_alarming) in summary.figure_rows() {
                div { b.bad[is_alarming] { (value) } span { (label) } }
            }
        }
        h2 { "Promises" }
        table.checks {
            @for (verdict, subject, finding) in summary.check_rows() {
                @let (class, symbol, word) = look(verdict);
                tr {
                    td class=(class) { (symbol) " " (word) }
                    th scope="row" { (subject) }
                    td { (sentence(finding)) }
                }
            }
        }
        (customer_mail(summary))
        (plots(summary))
        (timeline(summary))
        @for (name, balances) in summary.balances() { (balance(name, balances)) }
        (nodes(summary))
        (method(summary))
    };
    report::page(&title, include_str!("page.css"), &body)
}

fn verdict(summary: &Summary) -> Markup {
    let has_caveat = summary.verdict == Verdict::Kept && !summary.is_flawless();
    let (class, symbol, _) = if has_caveat { ("warn", "!", "") } else { look(summary.verdict) };
    html! {
        div class={ "verdict " (class) } {
            strong { (symbol) " " (summary.headline) }
            @if let Some(why) = &summary.interrupted { p { (sentence(why)) } }
            @if summary.verdict == Verdict::Kept {
                p {
                    @if summary.datacenters.is_empty() { "The cluster" } @else { "The fleet" }
                    " accepted " (summary.figures.accepted)
                    " test messages, delivered all of them, and kept no copy."
                    @if summary.figures.twice > 0 { " Of these, " (summary.figures.twice) " arrived twice." }
                    @if let Some(ms) = summary.figures.longest_wait_ms {
                        " No sender at a living node waited longer than " (measured_duration(ms)) "."
                    }
                }
            } @else if summary.verdict == Verdict::Broken || summary.interrupted.is_none() {
                @for check in summary.checks.iter().filter(|check| check.verdict == summary.verdict) {
                    p { (sentence(&check.finding)) }
                }
            }
        }
    }
}

fn customer_mail(summary: &Summary) -> Markup {
    html! {
        section.whole {
            h2 { "Real mail during the drill" }
            table {
                @for (label, value, is_alarming) in summary.customer_mail.rows() {
                    tr { td { "Messages " (label) } td.number.bad[is_alarming] { (value) } }
                }
            }
            p.note {
                "These numbers cover all mail but the drill's, and come from the nodes' trace data and "
                "counters. A message was possibly delivered twice if the reply to its delivery is not on record."
            }
        }
    }
}

fn plots(summary: &Summary) -> Markup {
    let series = &summary.series;
    let rate = |counts: &[u64]| -> Vec<u64> {
        counts.iter().map(|count| (count * 1000).div_ceil(series.step_ms)).collect()
    };
    let accepted = rate(&series.accepted);
    let delivered = rate(&series.delivered);
    let flow = [("area", "accepted", &accepted[..]), ("curve", "delivered", &delivered[..])];
    let waits = [("area dark", "", &series.wait_ms[..])];
    let queued = [("area", "", &series.queued[..])];
    let queue = if summary.datacenters.is_empty() { "queue" } else { "longest queue" };
    let count = |count: u64| if count < 100_000 { count.to_string() } else { format!("{}k", count / 1000) };
    html! {
        h2 { "What happened" }
        (plot::node_states(summary))
        (plot::curves(summary, "Test messages a second", &flow, count))
        @if summary.faults.iter().any(|fault| !fault.nodes.is_empty()) {
            p.note { "The rate is lower while a node is out, because the drill does not redirect its share." }
        }
        (plot::curves(summary, "Longest wait of a sender at a living node", &waits, measured_duration))
        (plot::curves(summary, &format!("Messages in the {queue}, real mail included"), &queued, count))
    }
}

fn timeline(summary: &Summary) -> Markup {
    html! {
        h2 { "Timeline" }
        table.timeline {
            @for event in &summary.timeline {
                tr.key[event.text.starts_with(char::is_uppercase)] {
                    td.number { (format!("{:.1} s", event.at_ms as f64 / 1000.0)) }
                    td { (sentence(&event.text)) }
                }
            }
        }
    }
}

fn balance(name: Option<&str>, balances: [Option<Balance>; 2]) -> Markup {
    let row = |class: &str, label: &str, value: fn(Balance) -> u64| {
        html! {
            tr class=(class) {
                td { (label) }
                @for balance in balances {
                    td.number { @if let Some(balance) = balance { (value(balance)) } @else { "unknown" } }
                }
            }
        }
    };
    let is_filtered = balances.iter().flatten().any(|it| it.ledger.quarantined + it.ledger.discarded > 0);
    let has_moved = balances.iter().flatten().any(|it| it.ledger.adopted + it.ledger.ceded > 0);
    html! {
        section.whole {
            h2 { "Balance of " (name.unwrap_or("the whole cluster")) }
            table {
                tr { th { "Messages" } th.number { "Before" } th.number { "After" } }
                (row("key", "Accepted", |own| own.ledger.accepted))
                @if has_moved { (row("", "+ adopted from other datacenters", |own| own.ledger.adopted)) }
                (row("", "= delivered", |own| own.ledger.handed_off))
                (row("", "+ waiting", |own| own.waiting))
                @if is_filtered { (row("", "+ in quarantine", |own| own.ledger.quarantined)) }
                (row("", "+ finished otherwise", |own| own.ledger.settled_otherwise()))
                (row("part", "bounced or expired", |own| own.ledger.bounced))
                (row("part", "removed on request", |own| own.ledger.removed))
                (row("part", "withdrawn unacknowledged", |own| own.ledger.withdrawn))
                @if is_filtered { (row("part", "deleted from the quarantine", |own| own.ledger.discarded)) }
                @if has_moved { (row("", "+ ceded to other datacenters", |own| own.ledger.ceded)) }
            }
            p.note {
                "These numbers cover all mail, not only the drill's. Each outcome has its own counter, and "
                "waiting messages are counted in the queue itself."
            }
        }
    }
}

fn nodes(summary: &Summary) -> Markup {
    html! {
        section.whole {
            h2 { "Test messages by node" }
            table.nodes {
                tr {
                    th { "Node" }
                    @for label in ["Accepted", "Not accepted", "Bodies left"] { th.number { (label) } }
                }
                @for node in &summary.nodes {
                    tr {
                        td {
                            b { @if let Some(name) = &node.name { (name) } @else { (node.id) } }
                            span.muted { "power " (node.power) }
                            span.muted { "network " (node.network) }
                        }
                        td.number { (node.accepted) }
                        td.number { (node.refused + node.failed) }
                        td.number {
                            @if let Some(search) = &node.search { (search.readable) } @else { "unknown" }
                        }
                    }
                }
            }
            p.note { "Mail that is not accepted is not lost: a real sender keeps it and tries another node." }
        }
    }
}

fn method(summary: &Summary) -> Markup {
    html! {
        section.whole {
            h2 { "Method" }
            p {
                b { "The fault. " }
                @if summary.faults.is_empty() && summary.interrupted.is_some() {
                    "The drill stopped before any fault."
                } @else { (summary.method) }
                @for remark in summary.faults.iter().flat_map(|fault| &fault.remarks) { " " (remark) }
            }
            p {
                b { "The mail. " }
                "Numbered messages go by SMTP to every node of the live cluster. The cluster relays them to "
                "a server inside the drill command, which compares every byte. A living node is one that "
                "the fault did not hit."
            }
            p {
                b { "Erasure. " }
                "Each node reads every file in its data directory that changed during the drill, decrypts "
                "what its keys can, and looks for a marker that each line of a test body carries. The same "
                "search must first find a message that is still queued. It cannot see backups or snapshots."
            }
            p.note { "Holdfast " (summary.version) " · " (summary.drill) " · drill " code { (summary.id) } }
        }
    }
}
