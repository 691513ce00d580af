//! `holdfast route`: where a domain's mail goes.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use holdfast_base::clock;
use holdfast_control::admin::answers::route_text::line;
use holdfast_control::admin::answers::routes::{ListedRoute, RouteChanged, RouteRemoved};
use holdfast_control::admin::api::RequestError;
use holdfast_control::admin::calls::Item;
use holdfast_control::admin::client::{RequestFailed, Target};
use holdfast_control::admin::node::ShowStatus;
use holdfast_control::admin::route_fallback;
use holdfast_control::admin::routes::{ListRoutes, RemoveRoute, UpdateRoute};
use holdfast_control::operations::error::OperationError;
use holdfast_control::operations::routes::{QueuedMail, route_name};
use holdfast_control::operations::settings_patch::{Limit, LimitsUpdate, RouteLifetime, SettingsPatch};
use holdfast_core::queue::named_setting::NamedValues;
use holdfast_core::queue::tables::routes::{Protocol, TlsPolicy};
use serde_json::{Value, json};

use super::access::Access;
use super::parse::{count_limit, rate_limit, route_host, span_ms};
use super::route_options::WithNamed;
use super::route_state::{check, set_pause};

/// Time after which `route set` starts no further attempt.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Subcommand)]
pub(super) enum RouteCommand {
    /// Create a route, or change the named options of a route and keep the others
    #[command(
        override_usage = "holdfast route set <DOMAIN> <OPTION>... --config <CONFIG>",
        visible_alias = "add"
    )]
    Set {
        /// The domain; .example.com for its subdomains, '*' for all others
        domain: String,
        #[command(flatten)]
        options: WithNamed<SetOptions>,
        /// Send waiting mail to new hosts even if they refuse a test
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        access: Access,
    },
    /// List the routes
    List {
        #[command(flatten)]
        access: Access,
    },
    /// Try a domain's hosts and their TLS from every node, without sending mail. Exit with 1 unless
    /// mail could be delivered now, whichever node leads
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
    #[command(visible_alias = "delete")]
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
    /// Time that mail may wait, such as 15d, or `default` for the lifetime in the configuration file
    #[arg(long)]
    lifetime: Option<String>,
    /// Most concurrent connections, or `default` for the limit in the configuration file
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
    fn parse(self, named: NamedValues) -> anyhow::Result<SettingsPatch> {
        let to = self.to.map(|to| to.iter().map(|host| route_host(host)).collect::<Result<Vec<_>, _>>());
        let tls_min = self.tls_min.map(|version| {
            serde_json::from_value(Value::from(version.as_str()))
                .with_context(|| format!("--tls-min {version}: must be 1.2 or 1.3"))
        });
        Ok(SettingsPatch {
            replace: self.replace,
            named,
            hosts: to.transpose()?.or(self.mx.then(Vec::new)),
            tls: self.tls.as_deref().map(tls_policy).transpose()?,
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

/// Checks the value of `--tls`. A level of Postfix is answered with ours.
fn tls_policy(typed: &str) -> anyhow::Result<String> {
    let word = typed.to_ascii_lowercase();
    let ours = match word.as_str() {
        _ if TlsPolicy::parse(&word).is_some() => return Ok(word),
        "may" => "opportunistic",
        "encrypt" => "require",
        "secure" => "verify",
        "dane-only" => "dane",
        "fingerprint" => "verify with --pin",
        _ => "",
    };
    let hint = if ours.is_empty() { String::new() } else { format!("; Postfix's {word} is {ours}") };
    bail!("`{typed}` is no TLS policy: use none, opportunistic, require, verify or dane{hint}")
}

/// Runs a `route` subcommand. Names are normalized here too, because older nodes do not do that.
pub(super) fn run(command: RouteCommand) -> anyhow::Result<ExitCode> {
    match command {
        RouteCommand::Set { domain, options: WithNamed { options, named }, force, access } => set(
            &UpdateRoute { domain: route_name(&domain)?, options: options.parse(named)?, force },
            &access,
        )?,
        RouteCommand::List { access } => {
            let mut print =
                |route: Item<ListedRoute>| access.show(&route, |route| println!("{}", line(route)));
            access.call_each(ListRoutes {}, &mut print)?;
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
            access.show(&access.call(RemoveRoute { domain, waiting })?, print_removed);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Sets a route, retrying across leader changes. The update is idempotent.
fn set(update: &UpdateRoute, access: &Access) -> anyhow::Result<()> {
    let deadline = clock::after(RETRY_TIMEOUT);
    let mut result = try_set(update, access);
    while let Some(&RequestError { unknown, not_leader, .. }) = request_error(&result)
        && (unknown || not_leader)
        && clock::now() < deadline
    {
        std::thread::sleep(RETRY_PAUSE);
        let retried = try_set(update, access);
        // Only a success resolves an unknown outcome.
        if retried.is_ok() || !unknown {
            result = retried;
        }
    }
    let set = result?;
    access.show(&set, |set| {
        println!("was: {}", set.was.as_ref().map_or("no route".into(), line));
        println!("now: {}", line(&set.now));
    });
    set.notes.iter().for_each(|note| eprintln!("{}: {note}", set.now.domain));
    Ok(())
}

fn try_set(update: &UpdateRoute, access: &Access) -> anyhow::Result<Item<RouteChanged>> {
    let result = access.call(update.clone());
    if let Some(refusal) = request_error(&result).and_then(route_fallback::needed_upgrade) {
        return Err(refusal.into());
    }
    if !request_error(&result).is_some_and(route_fallback::is_needed) {
        return result;
    }
    let (replacement, changed) =
        route_fallback::merge(&update.domain, &update.options, &leader_routes(access)?)?;
    access.call_each(replacement, &mut drop)?;
    Ok(Item { json: json!(changed), typed: changed })
}

/// Lists the leader's routes. Fails during an election, because a follower's table may be stale.
fn leader_routes(access: &Access) -> anyhow::Result<Vec<ListedRoute>> {
    let leader = access.call_at(Target::Any, ShowStatus {})?.leader;
    let leader = leader.ok_or_else(|| RequestFailed(OperationError::NotLeader.into()))?;
    let mut rows = Vec::new();
    access.call_each_at(Target::Member(leader), ListRoutes {}, &mut |row| rows.push(row.typed))?;
    Ok(rows)
}

fn request_error<T>(result: &anyhow::Result<T>) -> Option<&RequestError> {
    result.as_ref().err()?.downcast_ref::<RequestFailed>().map(|failed| &failed.0)
}

fn print_removed(removed: &RouteRemoved) {
    let counts = [(removed.held, "messages are held"), (removed.bounced, "recipients bounced")];
    counts.iter().filter(|(count, _)| *count > 0).for_each(|(count, what)| println!("{count} {what}"));
}
