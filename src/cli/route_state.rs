//! `holdfast route check`, `pause` and `resume`: whether a domain's mail goes now.

use std::process::ExitCode;

use anyhow::Context;
use holdfast_control::admin::api::Request;
use holdfast_control::operations::routes::route_name;

use super::access::{Access, ask, ask_each};
use super::print;

/// Tries the domain's hosts. Fails unless its mail would go now.
pub(super) fn check(domain: &str, access: &Access) -> anyhow::Result<ExitCode> {
    let domain = route_name(domain)?;
    let mut is_good = false;
    ask_each(access, &Request::RouteCheck { domain }, true, &mut |item| {
        is_good = item["verdict"] == "good";
        print::checked(&item, access.json);
    })?;
    Ok(ExitCode::from(u8::from(!is_good)))
}

/// Pauses a domain, or resumes it if `because` is `None`.
pub(super) fn set_pause(domain: &str, because: Option<String>, access: &Access) -> anyhow::Result<()> {
    let (domain, pauses) = (route_name(domain)?, because.is_some());
    let set = ask(access, &Request::RoutePause { domain: domain.clone(), because }, true)?
        .pop()
        .context("no answer")?;
    match (pauses, set["paused_as"].as_str()) {
        _ if access.json => println!("{set}"),
        (true, _) => println!("{domain} is paused: its mail is accepted and held until `route resume`"),
        (false, Some(wider)) => println!("{domain} is resumed, but stays paused as part of {wider}"),
        (false, None) if set["was"].is_null() => println!("{domain} was not paused"),
        (false, None) => println!("{domain} is resumed"),
    }
    if pauses && set["routed"] == false && !domain.starts_with(['.', '*']) {
        eprintln!("{domain}: it has no route, so only relayed mail and notices are held; is the name right?");
    }
    Ok(())
}
