//! `holdfast route`: where a domain's mail goes.

use std::process::ExitCode;

use anyhow::Context;
use clap::Subcommand;
use serde_json::Value;

use super::{Access, ask, ask_each, print, span_ms};
use crate::admin::api::{QueuedMail, Request};
use crate::queue::command::{Protocol, TlsMin};

#[derive(Subcommand)]
pub(super) enum RouteCommand {
    /// Send a domain's mail to hosts, or to its MX
    Set {
        /// The domain; .example.com for its subdomains, * for all others
        domain: String,
        /// HOST[:PORT], looked up as an address and never as MX; several with commas, tried in order
        #[arg(long, required_unless_present = "mx", conflicts_with = "mx", value_delimiter = ',')]
        to: Vec<String>,
        /// Use the domain's MX
        #[arg(long)]
        mx: bool,
        /// none, opportunistic, require, verify or dane
        #[arg(long, default_value = "opportunistic")]
        tls: String,
        /// The oldest TLS version to use where TLS is needed, as always on port 465: 1.2 or 1.3; where it is not, an older one is better than none
        #[arg(long, default_value = "1.2")]
        tls_min: String,
        /// With --tls verify: SHA-256 of the host's public key in hexadecimal, as in a TLSA record 3 1 1; instead of the public
        /// authorities. Several with commas: the key in use and the next one
        #[arg(long, value_delimiter = ',', requires = "to")]
        pin: Vec<String>,
        /// The hosts speak LMTP, as mail stores do; their port is 24 unless said
        #[arg(long, requires = "to")]
        lmtp: bool,
        /// Ask strangers who send to it to come again later, which most senders of spam do not
        #[arg(long)]
        greylist: bool,
        /// How long mail waits, such as 15d
        #[arg(long)]
        lifetime: Option<String>,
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

/// Does what it says.
pub(super) fn run(command: RouteCommand) -> anyhow::Result<ExitCode> {
    match command {
        RouteCommand::Set { domain, to, tls, tls_min, pin, lmtp, greylist, lifetime, access, .. } => {
            let (protocol, port) = if lmtp { (Protocol::Lmtp, 24) } else { (Protocol::Smtp, 25) };
            let to = to.iter().map(|host| host_and_port(host, port)).collect::<anyhow::Result<_>>()?;
            let lifetime_ms = lifetime.as_deref().map(span_ms).transpose()?;
            let tls_min = serde_json::from_value(Value::from(tls_min.as_str()))
                .with_context(|| format!("--tls-min {tls_min}: must be 1.2 or 1.3"))?;
            let pins = pin;
            let request =
                Request::RouteSet { domain, to, tls, tls_min, lifetime_ms, pins, protocol, greylist };
            ask(&access, &request, true)?;
            if let Some(note) = floor_note(&request) {
                eprintln!("{note}");
            }
        }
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

/// What to know of a route's oldest TLS version, where it does not always count.
fn floor_note(request: &Request) -> Option<String> {
    let Request::RouteSet { domain, tls, tls_min: TlsMin::Tls13, .. } = request else { return None };
    let why = match tls.as_str() {
        "opportunistic" => {
            "counts only on port 465 and where DANE, MTA-STS or a message needs TLS: otherwise an older version is used rather than none; --tls require insists on it"
        }
        "none" => "counts under --tls none only for messages that need TLS: others go in the clear",
        _ => return None,
    };
    Some(format!("{domain}: --tls-min 1.3 {why}"))
}

/// `HOST`, `HOST:PORT`, `[V6]` or `[V6]:PORT`, and the port unless it is said.
pub(super) fn host_and_port(text: &str, port: u16) -> anyhow::Result<(String, u16)> {
    let bad = || format!("`{text}` is not HOST[:PORT] or [IPV6][:PORT]");
    let (host, said) = match text.strip_prefix('[') {
        Some(rest) => {
            let (host, said) = rest.split_once(']').with_context(bad)?;
            host.parse::<std::net::Ipv6Addr>().with_context(bad)?;
            (host, if said.is_empty() { None } else { Some(said.strip_prefix(':').with_context(bad)?) })
        }
        None => text.rsplit_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let host_is_good = host.parse::<std::net::IpAddr>().is_ok() || crate::smtp::address::is_domain(host);
    if !host_is_good {
        anyhow::bail!(bad());
    }
    let port = said.map_or(Some(port), |said| said.parse().ok().filter(|port| *port > 0));
    Ok((host.into(), port.with_context(bad)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_of_routes() {
        let of = |text| host_and_port(text, 24);
        assert_eq!(of("mx.example.org").unwrap(), ("mx.example.org".into(), 24));
        assert_eq!(of("127.0.0.1:2525").unwrap(), ("127.0.0.1".into(), 2525));
        assert_eq!(of("[2001:db8::1]:25").unwrap(), ("2001:db8::1".into(), 25));
        assert_eq!(of("[2001:db8::1]").unwrap(), ("2001:db8::1".into(), 24));
        for bad in ["", "a b", "host:0", "host:x", "[::1", "[x]:25"] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }
}
