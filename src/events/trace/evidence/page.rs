//! Pure. The evidence as a page: a summary, then each question.

use holdfast_base::report;
use holdfast_core::text::thousands;
use maud::{Markup, html};

use super::document::{Evidence, List, Mark};
use crate::trace::statement::Statement;

/// Rows of a list that are printed.
const ROWS_MAX: usize = 25;

fn badge(mark: Mark) -> Markup {
    html! { span.mark.measured[mark == Mark::Measured].bad[mark == Mark::NotMet].muted[mark == Mark::NoData] { (mark.label()) } }
}

fn table(list: &List) -> Markup {
    let rows = &list.cases.rows;
    let total = list.cases.total;
    html! { div.list.short[rows.len() <= 8] {
        table {
            caption { (list.title) }
            thead { tr { @for column in &list.columns { th scope="col" { (column) } } } }
            tbody { @for row in rows.iter().take(ROWS_MAX) { tr {
                @for cell in row { td.time[cell.len() < 24 && cell.ends_with(" UTC")].long[cell.len() > 40] { (cell) } }
            } } }
        }
        @if total > ROWS_MAX as u64 { p.muted {
            (ROWS_MAX) " of " (thousands(total)) " are printed. " code { (list.file) } " and " code { "evidence.json" } " have "
            @if total == rows.len() as u64 { "all." } @else { (thousands(rows.len() as u64)) "; the log has all." }
        } }
    } }
}

pub(super) fn render(evidence: &Evidence, signer: &Statement) -> String {
    let Evidence { service, subject, from, to, made_at, made_for, .. } = evidence;
    let title = format!("Evidence for {subject}");
    let body = html! {
        div.summary {
            h1 { (title) }
            p { strong { (from) " to " (to) } " (UTC). Made by the mail service " (service) " on " (made_at) ", at the request of " (made_for) "." }
            p { "This document reports records and settings. It is not a certification: the auditor decides whether they satisfy a rule." }
            table.key { @for (mark, _, meaning) in Mark::ALL {
                tr { td { (badge(mark)) } td.number { (evidence.marked(mark).len()) } td { (meaning) } }
            } }
            h2 { "Not met" }
            table.answers { @for (number, it) in evidence.marked(Mark::NotMet) {
                tr { th scope="row" { a href={ "#q" (number) } { "§" (number) " " (it.title) } } td { (it.text) } }
            } }
            h2 { "Sources" }
            ul { @for source in &evidence.sources { li { (source) } } }
        }
        @for (section, number) in evidence.sections.iter().zip(1..) {
            div.opening {
                h2 id={ "q" (number) } { (number) ". " (section.question) }
                p.muted { (section.references) }
                table.answers { @for it in &section.answers { tr { th scope="row" { (it.title) } td { (badge(it.mark)) } td { (it.text) } } } }
            }
            @for list in &section.lists { (table(list)) }
        }
        div.opening {
            h2 { "Signature" }
            p {}
            p {
                "Node " (signer.node) " of cluster " code { (signer.cluster) } " signed this file. To check it, get the certificate of the cluster's "
                "authority from the operator, and run " code { "holdfast receipt verify evidence.html --ca ca.crt" } ". A printout carries no signature."
            }
            p.muted { "HIPAA stands for 45 CFR, and NIST for SP 800-171 revision 2. Have counsel confirm the references." }
        }
    };
    report::page(&title, include_str!("page.css"), &body)
}
