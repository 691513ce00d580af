//! `holdfast route`: where a domain's mail goes.

use std::process::ExitCode;

use anyhow::Context;
use clap::{Args, Subcommand};
use serde_json::Value;

use super::{Access, ask, ask_each, print, span_ms};
use crate::admin::api::{Request, RouteOptions};
use crate::admin::client::RequestFailed;
use crate::operations::route_update::RouteLifetime;
use crate::operations::routes::QueuedMail;
use crate::queue::command::Protocol;

#[derive(Subcommand)]
pub(super) enum RouteCommand {
    /// Create a route, or change the named options of a route and keep the others
    #[command(override_usage = "holdfast route set <DOMAIN> <OPTION>... --config <CONFIG>")]
    Set {
        /// The domain; .example.com for its subdomains, * for all others
        domain: String,
        #[command(flatten)]
        options: SetOptions,
        #[command(flatten)]
        access: Access,
    },
    /// List the routes
    List {
        #[command(flatten)]
        access: Access,
    },
    /// Try where a domain's mail goes, without sending any: hosts, TLS, and the verdict; exit status 1 unless it would go now
    Check {
        /// The domain
        domain: String,
        #[command(flatten)]
        access: Access,
    },
    /// Remove a route; refused while mail waits for it, unless you say what becomes of that
    Remove {
        /// The domain
        domain: String,
        /// Hold mail that waits: nothing is tried and nothing expires until there is a route again
        #[arg(long, conflicts_with = "bounce")]
        hold: bool,
        /// Return mail that waits to its senders
        #[arg(long)]
        bounce: bool,
        #[command(flatten)]
        access: Access,
    },
}

/// The options of `route set`, of which at least one must be named.
#[derive(Args)]
#[group(required = true, multiple = true)]
pub(super) struct SetOptions {
    /// Deliver to HOST or HOST:PORT, looked up by address and never by MX. Several hosts, separated
    /// by commas, are tried in order
    #[arg(long, conflicts_with = "mx", value_delimiter = ',')]
    to: Option<Vec<String>>,
    /// Deliver to the domain's MX. A new route needs --to or --mx
    #[arg(long)]
    mx: bool,
    /// TLS policy: none, opportunistic (the default of a new route), require, verify or dane
    #[arg(long)]
    tls: Option<String>,
    /// Oldest TLS version where TLS is mandatory, as on port 465: 1.2 (the default of a new route)
    /// or 1.3
    #[arg(long)]
    tls_min: Option<String>,
    /// With --tls verify, trust only these keys: SHA-256 of the public key in hexadecimal, as in a
    /// TLSA record 3 1 1. Separate several by commas
    #[arg(long, value_delimiter = ',', conflicts_with = "no_pin")]
    pin: Option<Vec<String>>,
    /// Drop the pinned keys
    #[arg(long)]
    no_pin: bool,
    /// Deliver by LMTP, as to a mail store; the default port is 24
    #[arg(long, conflicts_with = "no_lmtp")]
    lmtp: bool,
    /// Deliver by SMTP again; the default port is 25
    #[arg(long)]
    no_lmtp: bool,
    /// Greylist untrusted clients that send to this domain
    #[arg(long, conflicts_with = "no_greylist")]
    greylist: bool,
    /// Stop greylisting
    #[arg(long)]
    no_greylist: bool,
    /// Time that mail may wait, such as 15d, or `default` for the lifetime in the node file
    #[arg(long)]
    lifetime: Option<String>,
    /// Reset all options that are not named to their defaults; needs --to or --mx
    #[arg(long)]
    replace: bool,
}

impl SetOptions {
    fn parse(self) -> anyhow::Result<RouteOptions> {
        let to = self.to.map(|to| to.iter().map(|host| host_and_port(host)).collect::<Result<Vec<_>, _>>());
        let tls_min = self.tls_min.map(|version| {
            serde_json::from_value(Value::from(version.as_str()))
                .with_context(|| format!("--tls-min {version}: must be 1.2 or 1.3"))
        });
        Ok(RouteOptions {
            replace: self.replace,
            to: to.transpose()?.or(self.mx.then(Vec::new)),
            tls: self.tls,
            tls_min: tls_min.transpose()?,
            lifetime: match self.lifetime.as_deref() {
                Some("default") => Some(RouteLifetime::Default),
                Some(span) => Some(RouteLifetime::Ms(span_ms(span)?)),
                None => None,
            },
            pins: self.pin.or(self.no_pin.then(Vec::new)),
            protocol: self.lmtp.then_some(Protocol::Lmtp).or(self.no_lmtp.then_some(Protocol::Smtp)),
            greylist: (self.greylist || self.no_greylist).then_some(self.greylist),
        })
    }
}

/// Runs a `route` subcommand.
pub(super) fn run(command: RouteCommand) -> anyhow::Result<ExitCode> {
    match command {
        RouteCommand::Set { domain, options, access } => set(domain, options.parse()?, &access)?,
        RouteCommand::List { access } => {
            ask_each(&access, &Request::RouteList, false, &mut |item| print::route(&item, access.json))?;
        }
        RouteCommand::Check { domain, access } => {
            let mut is_good = false;
            ask_each(&access, &Request::RouteCheck { domain }, true, &mut |item| {
                is_good = item["verdict"] == "good";
                print::checked(&item, access.json);
            })?;
            return Ok(ExitCode::from(u8::from(!is_good)));
        }
        RouteCommand::Remove { domain, hold, bounce, access } => {
            let waiting = match (hold, bounce) {
                (true, _) => QueuedMail::Hold,
                (_, true) => QueuedMail::Bounce,
                _ => QueuedMail::Refuse,
            };
            print::removed_route(
                &ask(&access, &Request::RouteRemove { domain, waiting }, true)?,
                access.json,
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn set(domain: String, options: RouteOptions, access: &Access) -> anyhow::Result<()> {
    let request = Request::RouteUpdate { domain, options };
    let answer = match ask(access, &request, true) {
        // During an election the request goes to any node, which answers once there is a leader.
        Err(e) if e.downcast_ref::<RequestFailed>().is_some_and(|failed| failed.0.not_leader) => {
            ask(access, &request, true)?
        }
        answer => answer?,
    };
    answer.iter().for_each(|set| print::route_set(set, access.json));
    Ok(())
}

/// Parses `HOST`, `HOST:PORT`, `[V6]` or `[V6]:PORT`.
pub(super) fn host_and_port(text: &str) -> anyhow::Result<(String, Option<u16>)> {
    let bad = || format!("`{text}` is not HOST[:PORT] or [IPV6][:PORT]");
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']').with_context(bad)?;
            host.parse::<std::net::Ipv6Addr>().with_context(bad)?;
            (host, if port.is_empty() { None } else { Some(port.strip_prefix(':').with_context(bad)?) })
        }
        None => text.rsplit_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let host_is_good = host.parse::<std::net::IpAddr>().is_ok() || crate::smtp::address::is_domain(host);
    if !host_is_good {
        anyhow::bail!(bad());
    }
    let port = port.map(|port| port.parse::<u16>().ok().filter(|port| *port > 0).with_context(bad));
    Ok((host.into(), port.transpose()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_of_routes() {
        let of = host_and_port;
        assert_eq!(of("mx.example.org").unwrap(), ("mx.example.org".into(), None));
        assert_eq!(of("127.0.0.1:2525").unwrap(), ("127.0.0.1".into(), Some(2525)));
        assert_eq!(of("[2001:db8::1]:25").unwrap(), ("2001:db8::1".into(), Some(25)));
        assert_eq!(of("[2001:db8::1]").unwrap(), ("2001:db8::1".into(), None));
        for bad in ["", "a b", "host:0", "host:x", "[::1", "[x]:25"] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
