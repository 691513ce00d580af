//! `holdfast route`: where a domain's mail goes.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use holdfast_control::admin::api::{Request, RequestError};
use holdfast_control::admin::client::RequestFailed;
use holdfast_control::admin::route_fallback;
use holdfast_control::admin::routes::RouteOptions;
use holdfast_control::operations::error::OperationError;
use holdfast_control::operations::route_update::{Limit, LimitsUpdate, RouteLifetime};
use holdfast_control::operations::routes::{LIMITS_NEED_UPGRADE, QueuedMail, route_name};
use holdfast_core::queue::tables::routes::Protocol;
use holdfast_relay::clock;
use serde_json::Value;

use super::access::{Access, ask, ask_each, ask_member};
use super::parse::{count_limit, rate_limit, route_host, span_ms};
use super::route_options;
use super::route_state::{check, set_pause};

/// Time after which `route set` starts no further attempt.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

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
    /// Try a domain's hosts and their TLS without sending mail. Exit with 1 unless mail could be
    /// delivered now
    Check {
        /// The domain
        domain: String,
        #[command(flatten)]
        access: Access,
    },
    /// Pause delivery to a domain: its mail is accepted, but is not tried and does not expire
    Pause {
        /// The domain; .example.com for its subdomains, * for all mail
        domain: String,
        /// The reason, for other operators
        #[arg(long, value_name = "TEXT")]
        because: String,
        #[command(flatten)]
        access: Access,
    },
    /// End a pause, and deliver its mail now
    Resume {
        /// The name under which it was paused
        domain: String,
        #[command(flatten)]
        access: Access,
    },
    /// Remove a route; needs --hold or --bounce while mail waits for it
    Remove {
        /// The domain
        domain: String,
        /// Hold waiting mail: it is not tried and does not expire until there is a route again
        #[arg(long, conflicts_with = "bounce")]
        hold: bool,
        /// Return waiting mail to its senders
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
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["no_pin", "mx"])]
    pin: Option<Vec<String>>,
    /// Drop the pinned keys
    #[arg(long)]
    no_pin: bool,
    /// Deliver by LMTP, as to a mail store; the default port is 24
    #[arg(long, conflicts_with_all = ["no_lmtp", "mx"])]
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
    /// Most concurrent connections, or `default` for the limit in the node file
    #[arg(long, value_name = "N", value_parser = count_limit)]
    max_connections: Option<Limit>,
    /// Most messages on one connection, or `default` for no limit
    #[arg(long, value_name = "N", value_parser = count_limit)]
    max_messages_per_connection: Option<Limit>,
    /// Most messages a second, minute or hour, such as 10/s, 30/m or 500/h; `default` for no limit
    #[arg(long, value_name = "RATE", value_parser = rate_limit)]
    max_rate: Option<Limit>,
    /// Reset all options that are not named to their defaults; needs --to or --mx
    #[arg(long)]
    replace: bool,
}

impl SetOptions {
    fn parse(self) -> anyhow::Result<RouteOptions> {
        let to = self.to.map(|to| to.iter().map(|host| route_host(host)).collect::<Result<Vec<_>, _>>());
        let tls_min = self.tls_min.map(|version| {
            serde_json::from_value(Value::from(version.as_str()))
                .with_context(|| format!("--tls-min {version}: must be 1.2 or 1.3"))
        });
        Ok(RouteOptions {
            replace: self.replace,
            to: to.transpose()?.or(self.mx.then(Vec::new)),
            tls: self.tls.map(|policy| policy.to_ascii_lowercase()),
            tls_min: tls_min.transpose()?,
            lifetime: match self.lifetime.as_deref() {
                Some("default") => Some(RouteLifetime::Default),
                Some(span) => Some(RouteLifetime::Ms(span_ms(span)?)),
                None => None,
            },
            pins: self.pin.or(self.no_pin.then(Vec::new)),
            protocol: self.lmtp.then_some(Protocol::Lmtp).or(self.no_lmtp.then_some(Protocol::Smtp)),
            greylist: (self.greylist || self.no_greylist).then_some(self.greylist),
            limits: LimitsUpdate {
                connections: self.max_connections,
                messages_per_connection: self.max_messages_per_connection,
                messages_per_hour: self.max_rate,
            },
        })
    }
}

/// Runs a `route` subcommand. Names are normalized here too, because older nodes do not do that.
pub(super) fn run(command: RouteCommand) -> anyhow::Result<ExitCode> {
    match command {
        RouteCommand::Set { domain, options, access } => {
            set(&route_name(&domain)?, &options.parse()?, &access)?
        }
        RouteCommand::List { access } => {
            ask_each(&access, &Request::RouteList, false, &mut |item| {
                route_options::route(&item, access.json)
            })?;
        }
        RouteCommand::Check { domain, access } => return check(&domain, &access),
        RouteCommand::Pause { domain, because, access } => set_pause(&domain, Some(because), &access)?,
        RouteCommand::Resume { domain, access } => set_pause(&domain, None, &access)?,
        RouteCommand::Remove { domain, hold, bounce, access } => {
            let domain = route_name(&domain)?;
            let waiting = match (hold, bounce) {
                (true, _) => QueuedMail::Hold,
                (_, true) => QueuedMail::Bounce,
                _ => QueuedMail::Refuse,
            };
            route_options::removed_route(
                &ask(&access, &Request::RouteRemove { domain, waiting }, true)?,
                access.json,
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Sets a route, retrying across leader changes. The update is idempotent.
fn set(domain: &str, options: &RouteOptions, access: &Access) -> anyhow::Result<()> {
    let deadline = clock::after(RETRY_TIMEOUT);
    let mut result = try_set(domain, options, access);
    while let Some(&RequestError { unknown, not_leader, .. }) = request_error(&result)
        && (unknown || not_leader)
        && clock::now() < deadline
    {
        std::thread::sleep(RETRY_PAUSE);
        let retried = try_set(domain, options, access);
        // Only a success resolves an unknown outcome.
        if retried.is_ok() || !unknown {
            result = retried;
        }
    }
    result?.iter().for_each(|set| route_options::route_set(set, access.json));
    Ok(())
}

fn try_set(domain: &str, options: &RouteOptions, access: &Access) -> anyhow::Result<Vec<Value>> {
    let result = ask(access, &Request::RouteUpdate { domain: domain.into(), options: options.clone() }, true);
    if request_error(&result).is_some_and(route_fallback::lacks_limits) {
        return Err(LIMITS_NEED_UPGRADE.into());
    }
    if !request_error(&result).is_some_and(route_fallback::is_needed) {
        return result;
    }
    let (request, item) = route_fallback::merge(domain, options.clone(), &leader_routes(access)?)?;
    ask(access, &request, true)?;
    Ok(vec![item])
}

/// Lists the leader's routes. Fails during an election, because a follower's table may be stale.
fn leader_routes(access: &Access) -> anyhow::Result<Vec<Value>> {
    let leader = ask(access, &Request::Status, false)?.first().and_then(|status| status["leader"].as_u64());
    let leader = leader.ok_or_else(|| RequestFailed(OperationError::NotLeader.into()))?;
    let mut rows = Vec::new();
    ask_member(access, leader, &Request::RouteList, &mut |row| rows.push(row))?;
    Ok(rows)
}

fn request_error(result: &anyhow::Result<Vec<Value>>) -> Option<&RequestError> {
    result.as_ref().err()?.downcast_ref::<RequestFailed>().map(|failed| &failed.0)
}
