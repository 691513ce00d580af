//! Pure. Renders a receipt as a page that carries its own signed JSON.
//!
//! Verification renders the page again and compares. A change to the markup, `page.css` or
//! `report.css` therefore needs a new receipt format, with this renderer kept for the old one.
//! `testdata/receipt.html` guards that.

use data_encoding::BASE64;
use holdfast_base::report;
use holdfast_core::queue::MessageId;
use maud::{Markup, html};

use super::receipt::Receipt;
use super::signature::{Fingerprint, chain_of};
use super::story::{Outcome, Story};
use super::{stories, wording};

const DATA_URL: &str = "data:application/json;base64,";

/// Renders the page.
pub fn render(receipt: &Receipt) -> String {
    let inquiry = &receipt.inquiry;
    let stories = stories::of(receipt);
    let cluster = receipt.statements().next().map_or("", |statement| &statement.cluster);
    let issued = receipt.statements().map(|statement| statement.made_at).max().unwrap_or_default();
    let is_search = MessageId::parse(&inquiry.query).is_none();
    let limits = stories::search_limits(receipt);
    let body = html! {
        h1 { "Mail receipt" }
        p.muted.lead {
            "Issued " (issued)
            @if !inquiry.is_of_fleet() { " by cluster " b { (cluster) } }
            ". Signed by " (wording::answering(inquiry)) "."
            @if let Some(scope) = &inquiry.scope { br; "It names only the mail of customer " code { (scope.customer) } "." }
            @if is_search {
                br;
                (stories.len()) @if stories.len() == 1 { " message" } @else { " messages" }
                " found for " code { (inquiry.query) }
                @if let Some(since) = inquiry.since { " since " (since) }
                @if inquiry.more { "; older ones may match too" }
                "."
            }
        }
        @for story in &stories { (message(story)) }
        @if is_search && !limits.is_empty() {
            section.whole { h2 { "Limits of the search" } ul { @for limit in &limits { li { (limit) } } } }
        }
        (signatures(receipt))
        (instructions(receipt))
    };
    report::page(&format!("Mail receipt: {}", inquiry.query), include_str!("page.css"), &body)
}

/// Extracts the JSON from a page, unverified.
pub(super) fn embedded_json(page: &[u8]) -> Option<Vec<u8>> {
    let (_, link) = str::from_utf8(page).ok()?.rsplit_once(DATA_URL)?;
    BASE64.decode(link.split_once('"')?.0.as_bytes()).ok()
}

fn message(story: &Story) -> Markup {
    let is_good = story.missing.is_empty()
        && story.recipients.iter().all(|recipient| recipient.state == Outcome::Delivered)
        && story.copies.iter().all(|copy| copy.state.is_gone());
    let tone = |state| match state {
        Outcome::Delivered => "good",
        Outcome::Bounced | Outcome::Refused => "bad",
        Outcome::Waiting
        | Outcome::Removed
        | Outcome::Quarantined
        | Outcome::Discarded
        | Outcome::Unknown => "warn",
    };
    html! {
        article {
            h2 { "Message " code { (story.id) } }
            div.verdict.good[is_good].warn[!is_good] {
                strong { (wording::delivery(story)) br; (wording::copies(story)) }
                @if story.missing.is_empty() {
                    p { "Every node answered, and none reports a gap in its records of this period." }
                } @else {
                    p { "This record may be incomplete:" }
                    ul { @for line in &story.missing { li { (line) } } }
                }
            }
            dl {
                dt { "Sender" } dd { (wording::sender(story)) }
                @if !story.recipients.is_empty() { dt { "Recipients" } }
                @for recipient in &story.recipients {
                    dd {
                        (recipient.address) ": "
                        b class=(tone(recipient.state)) { (wording::recipient(recipient)) }
                    }
                }
                @if let Some(id) = &story.message_id { dt { "Message-ID" } dd { code { (id) } } }
                @if let Some(size) = story.size { dt { "Size" } dd { (size) " bytes" } }
            }
            @if !story.datacenters.is_empty() { (datacenters(story)) }
            @if !story.events.is_empty() { (timeline(story)) }
        }
    }
}

fn datacenters(story: &Story) -> Markup {
    html! {
        figure { table.rows {
            thead { tr { th { "Datacenter" } th { "Had the message (UTC)" } th { "Now (UTC)" } } }
            tbody {
                @for datacenter in &story.datacenters {
                    @let [had, now] = wording::datacenter(story, datacenter);
                    tr {
                        td { b { (datacenter.name) } " " }
                        td { (wording::capitalized(&had)) }
                        td.good[datacenter.state.is_gone()].warn[!datacenter.state.is_gone()] { (wording::capitalized(&now)) }
                    }
                }
            }
        } }
    }
}

/// Renders the cell that names a node, in a fleet with its datacenter.
fn node(datacenter: Option<&str>, id: u64) -> Markup {
    html! { td.node { (id) @if let Some(name) = datacenter { " in " b { (name) } } } }
}

fn timeline(story: &Story) -> Markup {
    html! {
        table.rows {
            thead { tr { th { "Time (UTC)" } th { "Node" } th { "Event" } } }
            tbody {
                @for (each, phrase) in wording::timeline(story) {
                    tr {
                        td { span.muted { (each.event.time.date()) } " " (each.event.time.time_of_day()) }
                        (node(each.datacenter.as_deref(), each.node))
                        td {
                            b { (wording::capitalized(phrase.title)) }
                            @if let Some((first, others)) = phrase.lines.split_first() {
                                " " (first)
                                @for line in others { div.muted { (line) } }
                            }
                            @if let Some(quote) = phrase.quote { div { code.quote { (quote) } } }
                        }
                    }
                }
            }
        }
    }
}

fn signatures(receipt: &Receipt) -> Markup {
    let mut authorities = Vec::new();
    for authority in receipt.answers.iter().filter_map(|answer| chain_of(answer).last().map(Fingerprint::of))
    {
        if !authorities.contains(&authority) {
            authorities.push(authority);
        }
    }
    html! {
        section.whole {
            h2 { "Signatures" }
            table.rows {
                thead { tr { th { "Signed (UTC)" } th { "Node" } th { "Placement, and SHA-256 of its certificate" } } }
                tbody {
                    @for answer in &receipt.answers {
                        @let statement = &answer.statement;
                        tr {
                            td { span.muted { (statement.made_at.date()) } " " (statement.made_at.time_of_day()) }
                            (node(receipt.inquiry.datacenter_of(statement), statement.node))
                            td {
                                "Power " (statement.power) ", network " (statement.network)
                                @if let Some(own) = chain_of(answer).first() {
                                    div.muted { code { (Fingerprint::of(own).sha256) } }
                                }
                            }
                        }
                    }
                }
            }
            @for authority in &authorities {
                p.small {
                    "Certificate authority named by the signers: " b { (authority.name) }
                    br;
                    code.muted { (authority.sha256) }
                }
            }
        }
    }
}

fn instructions(receipt: &Receipt) -> Markup {
    html! {
        section.whole.small {
            h2 { "How to check this receipt" }
            p {
                @if receipt.inquiry.is_of_fleet() {
                    "Get each datacenter's " code { "ca.crt" } " from the operator, separately from this file, and run "
                    code.quote {
                        "holdfast receipt verify FILE"
                        @for asked in receipt.inquiry.clusters.iter().filter(|asked| !asked.nodes.is_empty()) {
                            " --ca " (asked.name) "/ca.crt"
                        }
                    }
                } @else {
                    "Get the cluster's " code { "ca.crt" } " from its operator, separately from this file, and run "
                    code.quote { "holdfast receipt verify FILE --ca ca.crt" }
                }
                ". The check needs no network and fails if one octet was changed. A printout cannot be checked."
            }
            p.muted {
                "The operator's search chose the messages. "
                "Each node signs only its own records of them, with the times of its own clock. "
                "“Handed off” means that the named server accepted the message. "
                "“Erased” means that the node overwrote the content in its files. "
                "A receipt holds no subject and no body."
            }
            p.screen {
                a download="receipt.json" href={ (DATA_URL) (BASE64.encode(receipt.to_json().as_bytes())) } {
                    "Save the signed data as JSON"
                }
            }
        }
    }
}
