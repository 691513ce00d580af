//! The cluster page: one verdict, then the fleet, mail, nodes, capacity, certificates and drills.

use holdfast_base::clock;
use holdfast_control::customers::cluster::{
    Availability, Capacity, ClusterOverview, DrillRecord, Expiry, Verdict,
};
use holdfast_control::customers::cluster_health::{CertificateInUse, ClusterNode, Health};
use holdfast_control::customers::datacenters::Datacenter;
use holdfast_core::text::short_duration;
use holdfast_tenancy::Timestamp;
use holdfast_tenancy::flow::{Flow, WaitingDomain};

use crate::flow;
use crate::prelude::*;

const REFRESH_S: u64 = 30;
/// Waiting domains that show without a click. More would push the nodes far down on a phone.
const DOMAINS_UNFOLDED: usize = 4;
/// The newest gaps that the page lists.
const GAPS_SHOWN: usize = 5;

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/cluster", show).without_quorum();
}

async fn show(cx: Context) -> PageResult {
    let cluster = cx.caller()?.cluster_overview().await?;
    let title = if cx.caller()?.principal().us_person {
        "All mail, last 24 hours"
    } else {
        "Customers' mail, last 24 hours"
    };
    let own = cluster.datacenters.iter().find(|it| it.answers_here);
    let of_own = |title: &str| own.map_or(title.into(), |own| format!("{title} in {}", own.name));
    let body = html! {
        (verdict(&cluster))
        @if !cluster.datacenters.is_empty() { (ui::card(if cluster.datacenters.iter().all(|it| it.cell.is_first()) { "Datacenters" } else { "Clusters" }, datacenters(&cluster.datacenters))) }
        @if let Some(month) = &cluster.availability { (ui::card("Availability, last 30 days", availability(month))) }
        @if let Some(mail) = &cluster.mail {
            (ui::card(title, flow::last_day(mail)))
            @if mail.waiting > 0 { (ui::card("Waiting mail", waiting(mail))) }
        }
        (ui::card(&of_own("Nodes"), nodes(&cluster)))
        @if !cluster.capacity.is_empty() { (ui::card(&of_own("Capacity"), capacity(&cluster.capacity))) }
        (ui::grid(html! {
            (ui::card(&of_own("Certificates"), certificates(&cluster.certificates)))
            (ui::card("Drills", drills(&cluster.drills)))
        }))
    };
    Screen::new("Cluster", body).refresh(REFRESH_S).ok()
}

fn verdict(cluster: &ClusterOverview) -> Markup {
    let (tone, headline) = match cluster.health {
        Health::Flowing => (Tone::Good, "Mail flows"),
        Health::Degraded => (Tone::Warn, "Mail flows, but needs attention"),
        Health::NotDelivering => (Tone::Bad, "Mail is accepted, but not delivered"),
        Health::NotAccepting => (Tone::Bad, "No mail is accepted"),
        Health::NoQuorum => (Tone::Bad, "No quorum: no mail flows here"),
    };
    let failing = cluster.mail.iter().flat_map(|it| &it.domains).find(|it| it.at_fault().is_some());
    let body = html! {
        h2.verdict id="verdict" { (headline) }
        @if !cluster.findings.is_empty() { ul { @for finding in &cluster.findings { li { (ui::prose(finding)) } } } }
        @match (cluster.health, cluster.leader) {
            (Health::Flowing, _) if !cluster.datacenters.is_empty() => {
                @let taking = cluster.datacenters.iter().filter(|it| it.takes_mail).map(|it| it.name.as_str());
                p { "Mail is accepted and delivered in " (Vec::from_iter(taking).join(" and ")) "." }
            }
            (Health::Flowing, Some(leader)) => {
                p { "All " (cluster.nodes.len()) " nodes accept mail, and node " (leader) " delivers it." }
            }
            (Health::NoQuorum, _) => {
                p {
                    "Node " (cluster.seen_from) " cannot reach a majority, so this view may be stale. If only this \
                     node is cut off, the others carry on. Accepted mail is kept, and senders try again."
                }
            }
            _ => {}
        }
        @if let Some(first) = failing.filter(|_| cluster.health == Health::Flowing) {
            p { "Mail waits for a customer's own server, at " (first.domain) ". That is no fault of the service, and we notify such customers." }
        }
    };
    ui::callout(tone, body)
}

fn waiting(mail: &Flow) -> Markup {
    let row = |it: &WaitingDomain| {
        let domain = html! {
            @if let Some((id, name)) = it.customer.as_ref().zip(it.customer_name.as_ref()) {
                a href={ "/customers/" (id) "/domains/" (it.domain) "/relay" } { (it.domain) }
                div.muted.small { (name) }
            } @else { (it.domain) }
        };
        vec![domain, flow::reason(it), age(it.oldest_at), html! { (ui::number(it.recipients)) }]
    };
    let table = |caption: &str, domains: &[WaitingDomain]| {
        ui::table(caption, &["Domain", "Why", "Oldest", "#Recipients"], domains.iter().map(row).collect())
    };
    let (first, rest) = mail.domains.split_at(mail.domains.len().min(DOMAINS_UNFOLDED));
    let others = mail.waiting - mail.domains.iter().map(|it| it.recipients).sum::<u64>();
    html! {
        (table("Waiting mail", first))
        @if !rest.is_empty() { (ui::details(&format!("{} more", rest.len()), table("More waiting mail", rest))) }
        @if others > 0 { p.muted { "Recipients in other domains: " (ui::number(others)) } }
    }
}

/// Renders the age of mail whose arrival is known to the minute.
fn age(minute: Timestamp) -> Markup {
    let seconds = clock::unix_s().saturating_sub(minute.0);
    html! { time datetime=(minute.rfc3339()) { @if seconds < 120 { "Under 2 minutes" } @else { (ui::duration(seconds)) } } }
}

fn datacenters(all: &[Datacenter]) -> Markup {
    let tile = |it: &Datacenter| {
        let tone = match (it.takes_mail, it.needs_attention) {
            (true, false) => Tone::Good,
            (true, true) => Tone::Warn,
            (false, false) => Tone::Info,
            (false, true) => Tone::Bad,
        };
        html! {
            div.tile-head {
                h3 { (it.name) } " "
                @if it.is_primary { (ui::badge(Tone::Info, "Primary")) " " }
                (ui::badge(tone, if it.takes_mail { "Takes mail" } else { "Takes no mail" }))
            }
            div.muted.small {
                @if let Some(remark) = &it.remark { div { "It " (remark) "." } }
                @match it.listed.as_deref() {
                    Some([]) => div { "Not listed for senders" },
                    Some(addresses) => div { "Listed: " (list(addresses)) },
                    None => {}
                }
                @if !it.behind.is_empty() { div { "Behind " (it.behind.join(" and ")) } }
            }
        }
    };
    let cells = std::collections::BTreeSet::from_iter(all.iter().map(|it| it.cell));
    html! { @for cell in &cells {
        @if cells.len() > 1 { p { strong { "Cell " (cell) } } }
        ul.tiles id=(if cell.is_first() { "datacenters".into() } else { format!("cell-{cell}") }) {
            @for it in all.iter().filter(|it| it.cell == *cell) { li { (tile(it)) } }
        }
    } }
}

fn availability(month: &Availability) -> Markup {
    let figures = vec![
        ("Available", month.share().unwrap_or_default()),
        ("Unavailable", short_duration(month.unavailable_s)),
    ];
    html! {
        div id="availability" { (ui::stats(figures)) }
        @if !month.gaps.is_empty() {
            ul.entries { @for gap in month.gaps.iter().rev().take(GAPS_SHOWN) { li {
                div.tile-head { span { (ui::time(gap.from_unix_s)) } " " (ui::badge(Tone::Bad, &short_duration(gap.seconds))) }
            } } }
        }
        p.muted.small {
            @if month.gaps.len() > GAPS_SHOWN { "These are the latest of " (month.gaps.len()) " gaps. " }
            "Probed every 5 seconds since " (ui::time(month.from_unix_s)) "."
        }
    }
}

fn nodes(cluster: &ClusterOverview) -> Markup {
    html! {
        ul.tiles { @for it in &cluster.nodes { li { (node(it)) } } }
        @if !matches!(cluster.health, Health::NotAccepting | Health::NoQuorum) {
            p id="placement" {
                strong { "Placement: " }
                @if cluster.single_points_of_failure.is_empty() {
                    "mail keeps flowing if any one node, power feed or network fails."
                } @else {
                    "new mail stops if " (cluster.single_points_of_failure.join(" or ")) " fails."
                }
            }
        }
        p.muted.small { "As node " (cluster.seen_from) " sees it." }
    }
}

fn node(node: &ClusterNode) -> Markup {
    let (tone, state) = match (node.role.as_str(), &node.why_not) {
        ("unreachable", _) => (Tone::Bad, "No answer"),
        (_, Some(_)) => (Tone::Warn, "Not accepting"),
        (_, None) => (Tone::Good, "Accepting"),
    };
    html! {
        div.tile-head {
            h3 { "Node " (node.id) } " "
            @if node.role == "leader" { (ui::badge(Tone::Info, "Leader")) " " }
            @if node.role == "learner" { (ui::badge(Tone::Info, "Joining")) " " }
            (ui::badge(tone, state))
        }
        div.muted.small {
            div { (node.host) " in " (node.datacenter) }
            div { "Power " (node.power) ", network " (node.network) }
            @if !node.egress.is_empty() { div { "Delivers from " (list(&node.egress)) } }
            @if let Some(bytes) = node.disk_free_bytes {
                div { (format!("{:.1} GiB free", bytes as f64 / f64::from(1 << 30))) }
            }
        }
    }
}

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn capacity(bounds: &[Capacity]) -> Markup {
    let row = |it: &Capacity| {
        let [used, max] = it.amounts();
        let share = format!("{} %", it.percent());
        let label = it.label();
        let share = html! { @if it.is_short() { (ui::badge(Tone::Warn, &share)) } @else { (share) } };
        vec![html! { (label[..1].to_uppercase()) (label[1..]) }, html! { (used) }, html! { (max) }, share]
    };
    ui::table("Capacity", &["Room for", "#Used", "#Limit", "#Share"], bounds.iter().map(row).collect())
}

fn certificates(certificates: &[CertificateInUse]) -> Markup {
    html! {
        ul.entries { @for it in certificates { li {
            div.tile-head {
                span { @if it.nodes.len() == 1 { "Node " } @else { "Nodes " } (list(&it.nodes)) } " "
                (match it.state {
                    Expiry::Valid => ui::badge(Tone::Good, "Valid"),
                    Expiry::Expiring => ui::badge(Tone::Warn, "Expires soon"),
                    Expiry::Expired => ui::badge(Tone::Bad, "Expired"),
                })
            }
            div.muted.small { "Until " (ui::date(it.expires_at.0)) " · " (list(&it.settings)) }
        } } }
    }
}

fn drills(drills: &[DrillRecord]) -> Markup {
    if drills.is_empty() {
        return ui::empty("No drill yet", ui::prose("Rehearse a failure with `holdfast drill`."));
    }
    html! {
        ul.entries { @for it in drills { li {
            div.tile-head {
                span { (it.drill) } " "
                (match it.verdict {
                    Verdict::Kept => ui::badge(Tone::Good, "Promises kept"),
                    Verdict::Unchecked => ui::badge(Tone::Warn, "Not all checked"),
                    Verdict::Broken => ui::badge(Tone::Bad, "Promise broken"),
                })
            }
            div.muted.small { div { "Rehearsed: " (it.title) } (ui::time(it.started_at.0)) }
        } } }
    }
}
