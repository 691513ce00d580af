//! `holdfast route check`, `pause` and `resume`: whether a domain's mail goes now.

use std::process::ExitCode;

use anyhow::Context;
use holdfast_control::admin::answers::route_check::{CheckItem, CheckedDomain, CheckedHost, Verdict};
use holdfast_control::admin::calls::Call;
use holdfast_control::admin::client::{RequestFailed, Target};
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::admin::routes::{CheckRoute, PauseRoute};
use holdfast_control::operations::route_check::DatacenterCheck;
use holdfast_control::operations::routes::route_name;
use holdfast_core::text::or_dash;
use serde::Serialize;
use serde_json::{Value, json};

use super::access::{Access, block_on, client};

/// Tries the domain's hosts from the leader, then from the other nodes. Fails unless its mail would
/// go now, whichever of them leads.
pub(super) fn check(domain: &str, access: &Access) -> anyhow::Result<ExitCode> {
    let call = Call::from(CheckRoute { domain: route_name(domain)? });
    let client = client(access)?;
    let status = access.call_at(Target::Any, ShowStatus {})?;
    let leader =
        status.leader.context("the cluster has no leader, so no mail would go: see `holdfast status`")?;
    let mut last = None;
    access.call_each_at(Target::Member(leader), &call, &mut |item| match &item.typed {
        CheckItem::Host(host) => access.show(&item, |_| println!("{}", host_line(host))),
        CheckItem::Domain(checked) => last = Some((checked.clone(), item.json)),
    })?;
    let (checked, verdict) = last.context("the leader gave no verdict")?;
    let others = status.nodes.iter().filter(|node| node.id != leader && checked.verdict != Verdict::Held);
    let others = others.map(|node| (node.id, node.admin.clone().unwrap_or_default())).collect();
    let asked = block_on(Box::pin(async { Ok(client.call_all(&others, &call).await) }))?;
    let others =
        Vec::from_iter(asked.into_iter().map(|(id, it)| OtherNode::new(id, it.map(|item| item.typed))));
    if access.json {
        println!("{}", json!(AllNodes { verdict, node: leader, other_nodes: &others }));
    } else {
        let way = if checked.detour.is_some() { "directly from here, " } else { "" };
        println!("{way}{}", verdict_line(&checked));
        others.iter().for_each(|other| println!("{}", other.line()));
        checked.other_datacenters.iter().for_each(|other| println!("{}", datacenter_line(other)));
        if let Some(datacenter) = &checked.detour {
            println!("for now, its mail is delivered through {datacenter}");
        }
    }
    let mut verdicts = others.iter().filter_map(|other| other.verdict).chain([checked.verdict]);
    let is_refused_elsewhere = checked.other_datacenters.iter().any(|it| it.good == Some(false));
    Ok(ExitCode::from(u8::from(is_refused_elsewhere || verdicts.any(|verdict| verdict != Verdict::Good))))
}

/// The last line of the JSON output.
#[derive(Serialize)]
struct AllNodes<'a> {
    /// The verdict of `node`, the leader, as it sent it.
    #[serde(flatten)]
    verdict: Value,
    node: u64,
    other_nodes: &'a [OtherNode],
}

/// The result at a node that does not lead.
#[derive(Serialize)]
struct OtherNode {
    node: u64,
    /// `None` if the node did not try.
    verdict: Option<Verdict>,
    why: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why_unconfirmed: Option<String>,
}

impl OtherNode {
    fn new(node: u64, answer: anyhow::Result<CheckItem>) -> OtherNode {
        let why = match answer {
            Ok(CheckItem::Domain(CheckedDomain { verdict, why, why_unconfirmed, .. })) => {
                return OtherNode { node, verdict: Some(verdict), why, why_unconfirmed };
            }
            Ok(CheckItem::Host(_)) => "it gave no verdict".into(),
            Err(why) if why.downcast_ref::<RequestFailed>().is_some_and(|failed| failed.0.not_leader) => {
                "its version checks routes only while it leads".into()
            }
            Err(why) => holdfast_base::cause::plain(format_args!("{why:#}")),
        };
        OtherNode { node, verdict: None, why: Some(why), why_unconfirmed: None }
    }

    fn line(&self) -> String {
        let why = self.why.as_ref().map_or(String::new(), |why| format!(": {why}"));
        match self.verdict {
            Some(Verdict::Good) => {
                format!("if node {} led, it would go{}", self.node, caveat(self.why_unconfirmed.as_deref()))
            }
            Some(verdict) => format!("if node {} led, it {}{why}", self.node, verdict_words(verdict)),
            None => format!("node {} was not checked{why}", self.node),
        }
    }
}

/// Pauses a domain, or resumes it if `because` is `None`.
pub(super) fn set_pause(domain: &str, because: Option<String>, access: &Access) -> anyhow::Result<()> {
    let domain = route_name(domain)?;
    let pauses = because.is_some();
    let set = access.call(PauseRoute { domain: domain.clone(), because })?;
    access.show(&set, |set| match (pauses, &set.paused_as) {
        (true, _) => println!("{domain} is paused: its mail is accepted and held until `route resume`"),
        (false, Some(wider)) => println!("{domain} is resumed, but stays paused as part of {wider}"),
        (false, None) if set.was.is_none() => println!("{domain} was not paused"),
        (false, None) => println!("{domain} is resumed"),
    });
    if pauses && !set.routed && !domain.starts_with(['.', '*']) {
        eprintln!("{domain}: it has no route, so only relayed mail and bounces are held; is the name right?");
    }
    Ok(())
}

fn verdict_words(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Good => "would go now",
        Verdict::Returned => "would come back",
        Verdict::Held => "is held",
        Verdict::Waits => "would wait",
    }
}

fn verdict_line(CheckedDomain { domain, route, verdict, why, .. }: &CheckedDomain) -> String {
    let words = verdict_words(*verdict);
    let why = why.as_ref().map_or(String::new(), |why| format!(": {why}"));
    let route = match route {
        Some(Some(name)) => format!("the route {name}"),
        _ => "its MX, as it has no route".into(),
    };
    format!("mail for {domain} {words}{why} (by {route})")
}

/// Returns the end of a line for the reply of a host that passed, but did not accept the test.
fn caveat(reply: Option<&str>) -> String {
    reply.map_or(String::new(), |reply| format!("; but the host did not accept a test: {reply}"))
}

fn datacenter_line(check: &DatacenterCheck) -> String {
    let DatacenterCheck { datacenter, addresses, good, why, why_unconfirmed } = check;
    match good {
        Some(true) => format!("from {datacenter}, it would go{}", caveat(why_unconfirmed.as_deref())),
        Some(false) => format!("from {datacenter} ({addresses}), it would not go: {}", or_dash(why.as_ref())),
        None => format!(
            "{datacenter} was not checked: {}",
            why.as_deref().unwrap_or("it is unreachable, or the fleet is not upgraded yet")
        ),
    }
}

fn host_line(checked: &CheckedHost) -> String {
    let state = match (&checked.why, &checked.tls, &checked.why_clear) {
        (Some(why), ..) => format!("not good: {why}"),
        (_, Some(Some(tls)), _) => format!("good: {} {tls}", or_dash(checked.trust.clone().flatten())),
        (.., Some(Some(why))) => format!("good: in the clear, as TLS failed: {why}"),
        _ => "good: in the clear".into(),
    };
    let state = match &checked.why_unconfirmed {
        Some(reply) => format!("{state}; but it did not accept a test: {reply}"),
        None if checked.no_recipient_tried && checked.why.is_none() => {
            format!("{state}; no recipient was tried")
        }
        None => state,
    };
    let host = &checked.host;
    let Some(address) = &checked.address else { return format!("{host}  {state}") };
    let wants = or_dash(checked.wants.as_ref());
    let grounds = or_dash(checked.grounds.as_ref());
    format!("{host} {address}  wants {wants} ({grounds})  {state}  {} ms", or_dash(checked.took_ms))
}
