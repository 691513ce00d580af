//! `holdfast route check`, `pause` and `resume`: whether a domain's mail goes now.

use std::process::ExitCode;

use holdfast_control::admin::answers::route_check::{CheckItem, CheckedDomain, CheckedHost, Verdict};
use holdfast_control::admin::calls;
use holdfast_control::admin::client::Target;
use holdfast_control::operations::routes::route_name;
use holdfast_core::text::or_dash;

use super::access::Access;

/// Tries the domain's hosts. Fails unless its mail would go now.
pub(super) fn check(domain: &str, access: &Access) -> anyhow::Result<ExitCode> {
    let domain = route_name(domain)?;
    let mut is_good = false;
    access.call_each(Target::Leader, &calls::route_check(domain), &mut |item| {
        is_good = matches!(item.typed, CheckItem::Domain(CheckedDomain { verdict: Verdict::Good, .. }));
        access.show(&item, print_check);
    })?;
    Ok(ExitCode::from(u8::from(!is_good)))
}

/// Pauses a domain, or resumes it if `because` is `None`.
pub(super) fn set_pause(domain: &str, because: Option<String>, access: &Access) -> anyhow::Result<()> {
    let (domain, pauses) = (route_name(domain)?, because.is_some());
    let set = access.call(Target::Leader, &calls::route_pause(domain.clone(), because))?;
    access.show(&set, |set| match (pauses, &set.paused_as) {
        (true, _) => println!("{domain} is paused: its mail is accepted and held until `route resume`"),
        (false, Some(wider)) => println!("{domain} is resumed, but stays paused as part of {wider}"),
        (false, None) if set.was.is_none() => println!("{domain} was not paused"),
        (false, None) => println!("{domain} is resumed"),
    });
    if pauses && !set.routed && !domain.starts_with(['.', '*']) {
        eprintln!("{domain}: it has no route, so only relayed mail and notices are held; is the name right?");
    }
    Ok(())
}

/// Prints a host that was tried, or the verdict.
fn print_check(item: &CheckItem) {
    match item {
        CheckItem::Host(host) => println!("{}", host_line(host)),
        CheckItem::Domain(domain) => println!("{}", verdict_line(domain)),
    }
}

fn verdict_line(CheckedDomain { domain, route, verdict, why, .. }: &CheckedDomain) -> String {
    let words = match verdict {
        Verdict::Good => "would go now",
        Verdict::Returned => "would come back",
        Verdict::Held => "is held",
        Verdict::Waits => "would wait",
    };
    let why = why.as_ref().map_or(String::new(), |why| format!(": {why}"));
    let route = match route {
        Some(Some(name)) => format!("the route {name}"),
        _ => "its MX, as it has no route".into(),
    };
    format!("mail for {domain} {words}{why} (by {route})")
}

fn host_line(checked: &CheckedHost) -> String {
    let state = match (&checked.why, &checked.tls, &checked.why_clear) {
        (Some(why), ..) => format!("not good: {why}"),
        (_, Some(Some(tls)), _) => format!("good: {} {tls}", or_dash(checked.trust.clone().flatten())),
        (.., Some(Some(why))) => format!("good: in the clear, as TLS failed: {why}"),
        _ => "good: in the clear".into(),
    };
    let host = &checked.host;
    let Some(address) = &checked.address else { return format!("{host}  {state}") };
    let (wants, grounds) = (or_dash(checked.wants.as_ref()), or_dash(checked.grounds.as_ref()));
    format!("{host} {address}  wants {wants} ({grounds})  {state}  {} ms", or_dash(checked.took_ms))
}
