//! Connects to the first usable host of a destination, in order of preference (RFC 5321 §5.1).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_base::clock;
use holdfast_base::sync::lock;
use holdfast_events::mail_event::MailEvent;

use super::client::connection::Connection;
use super::context::DeliveryContext;
use super::diagnostic::Diagnostic;
use super::host::candidate::{Host, Hosts, ResolveError};
use super::host::family::{OtherFamily, Refuser};
use super::host::next_hop::NextHop;
use super::host::selection::{HostAttempts, put_self_in_place};
use crate::schedule::BACKSCATTER_SUFFIX;

/// Approximate time for all hosts but the last. Destinations share the connection limit, and a
/// domain may list many silent hosts.
const ALL_HOSTS_TIMEOUT: Duration = Duration::from_secs(300);
/// Least time for each host.
const HOST_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// Time for the last host of backscatter, which has few connections and hosts chosen by untrusted
/// clients.
const BACKSCATTER_HOST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a host that gets deferred mail. The connection to the first host waits meanwhile.
const NEXT_HOST_TIMEOUT: Duration = Duration::from_secs(30);
/// Most hosts that one attempt dials for deferred mail, the first included.
const HOSTS_PER_ATTEMPT_MAX: usize = 5;
/// Most mail log lines about skipped hosts per connection, because a domain may list many.
const SKIPPED_LINES_MAX: usize = 5;

/// Resolves a next hop and dials its hosts.
pub(crate) struct Connector {
    context: Arc<DeliveryContext>,
}

impl Connector {
    pub(crate) fn new(context: Arc<DeliveryContext>) -> Connector {
        Connector { context }
    }

    /// Returns a connection that is ready for MAIL, and logs skipped hosts under `session`.
    pub(crate) async fn connect(&self, next_hop: &NextHop, session: u64) -> Result<Connection, ResolveError> {
        let config = self.context.config.get();
        let dialer = config.dialer_for(next_hop);
        let found = self.context.hosts(next_hop, dialer.tunnel.as_ref()).await;
        if found.as_ref().map_or_else(Some, |it| it.error.as_ref()).is_some_and(ResolveError::is_dns_failure)
        {
            config.resolver.trials().note_failed();
        }
        let Hosts { mut hosts, rejected, error: last } = found?;
        // A host that greets and then disconnects goes last for a while, or it would block the
        // others.
        let failed_recently = |host: &Host| dialer.hints.failed_recently(host.address, clock::now());
        let failing: Vec<SocketAddr> =
            hosts.iter().filter(|h| failed_recently(h)).map(|h| h.address).collect();
        let started = clock::now();
        let count = hosts.len();
        let silent: Vec<Host> =
            hosts.iter().filter(|host| dialer.hints.was_silent(host.address, started)).cloned().collect();
        let keeps_deferring = |host: &Host| dialer.hints.keeps_deferring(host.address, started);
        let avoided = self.context.families.avoided(&next_hop.destination, started);
        hosts.sort_by_cached_key(|host| {
            let is_wanted = avoided.is_some_and(|refuser| refuser.is_relieved_by(host));
            let is_failing = failed_recently(host) || silent.contains(host);
            (!is_wanted, is_failing, keeps_deferring(host), host.preference)
        });
        put_self_in_place(&mut hosts);
        let log_skipped =
            |(host, why): &(String, Diagnostic)| self.log_skipped(next_hop, session, host, &why.text);
        let mut skipped = Vec::new();
        let mut attempts = HostAttempts::new(&rejected, last);
        let mut ipv4_down = None;
        for (n, host) in hosts.iter().enumerate() {
            if attempts.is_worse_than_self(host) {
                continue;
            }
            let timeout = host_timeout(next_hop, started, n + 1 == count);
            match dialer.open(host, next_hop.tls_min, timeout).await {
                Ok(connection) if !attempts.answers(host) => connection.quit().await,
                Ok(mut connection) => {
                    // A rejected host matters only if it would have been preferred.
                    for better in rejected.iter().filter(|other| other.preference < host.preference) {
                        dialer.reports.note_rejected(better);
                        skipped.push((better.name.clone(), better.why.clone()));
                    }
                    skipped.iter().take(SKIPPED_LINES_MAX).for_each(log_skipped);
                    let untried = &hosts[n + 1..];
                    connection.is_only_host = count == 1;
                    connection.is_behind_deferral = untried
                        .iter()
                        .any(|other| other.preference < host.preference && keeps_deferring(other));
                    connection.is_fallback_host = connection.skipped_tls()
                        || untried
                            .iter()
                            .any(|other| other.preference <= host.preference && keeps_deferring(other))
                        || attempts.has_missed_better(host)
                        || silent
                            .iter()
                            .any(|other| other.name != host.name && other.preference <= host.preference)
                        || failing.iter().any(|other| *other != host.address);
                    connection.has_other_hosts =
                        count - failing.len() > 1 && !failing.contains(&host.address);
                    let relieves =
                        |other: &&Host| Refuser::of(host).is_relieved_by(other) && !other.seems_own;
                    let own = hosts
                        .iter()
                        .filter(|it| it.seems_own && !host.seems_own)
                        .map(|it| it.preference)
                        .min();
                    let mut untried = untried.iter().filter(|it| own.is_none_or(|own| it.preference < own));
                    connection.other_family = match untried.find(relieves) {
                        Some(other) => OtherFamily::Untried(other.address),
                        None => ipv4_down
                            .filter(|_| host.address.is_ipv6())
                            .map_or(OtherFamily::None, OtherFamily::Down),
                    };
                    connection.avoided = avoided;
                    dialer.hints.note_silence(host.address, false, clock::now());
                    return Ok(connection);
                }
                Err(why) => {
                    skipped.push((relay_of(host), why.0.clone()));
                    if host.address.is_ipv4() && !why.0.code.is_permanent() {
                        ipv4_down = Some(host.address);
                    }
                    attempts.fails(host, why);
                }
            }
        }
        rejected.iter().for_each(|host| dialer.reports.note_rejected(host));
        let error = attempts.verdict(next_hop, &lock(&self.context.queue));
        // Log the last failure unless the message's own line will show it.
        let (ResolveError::Temporary(reported) | ResolveError::Failed(reported)) = &error;
        skipped.last().into_iter().filter(|(_, why)| why != reported).for_each(log_skipped);
        Err(error)
    }

    /// Connects to the best host that may take what the `tried` ones have deferred, and adds each
    /// host that it dials to them. The first of them got the mail first.
    pub(crate) async fn connect_next(
        &self,
        next_hop: &NextHop,
        session: u64,
        tried: &mut Vec<Host>,
    ) -> Option<Connection> {
        let config = self.context.config.get();
        let dialer = config.dialer_for(next_hop);
        let Hosts { hosts, rejected, error } =
            self.context.hosts(next_hop, dialer.tunnel.as_ref()).await.ok()?;
        let first_preference = tried.first()?.preference;
        let mut attempts = HostAttempts::new(&rejected, error);
        let now = clock::now();
        let is_hopeless = |host: &Host| {
            dialer.hints.was_silent(host.address, now)
                || host.preference >= first_preference && dialer.hints.keeps_deferring(host.address, now)
        };
        for host in &hosts {
            let is_tried = tried.iter().any(|other| other.address == host.address);
            // This relay is never passed over, because it rules out the hosts behind it.
            if is_tried || is_hopeless(host) && !host.seems_own {
                continue;
            }
            if tried.len() >= HOSTS_PER_ATTEMPT_MAX || attempts.is_worse_than_self(host) {
                break;
            }
            match dialer.open(host, next_hop.tls_min, NEXT_HOST_TIMEOUT).await {
                Ok(connection) if !attempts.answers(host) => connection.quit().await,
                Ok(mut connection) => {
                    tried.push(host.clone());
                    connection.is_only_host = false;
                    connection.has_other_hosts = true;
                    return Some(connection);
                }
                Err(why) if host.seems_own || why.0.code.is_loop() => attempts.fails(host, why),
                Err(why) => {
                    tried.push(host.clone());
                    dialer.hints.note_deferral(host.address, clock::now());
                    self.log_skipped(next_hop, session, &relay_of(host), &why.0.text);
                }
            }
        }
        None
    }

    /// Logs why `host` gets no mail.
    pub(crate) fn log_skipped(&self, next_hop: &NextHop, session: u64, host: &str, reason: &str) {
        let event = MailEvent::HostSkipped { protocol: next_hop.protocol, host, reason };
        self.context.log.write(session, &event);
    }
}

/// Names a host as the mail log does.
pub(crate) fn relay_of(host: &Host) -> String {
    format!("{}[{}]:{}", host.name, host.address.ip(), host.address.port())
}

/// Returns the time that the next host has to become ready for MAIL.
fn host_timeout(next_hop: &NextHop, started: Instant, is_last: bool) -> Duration {
    let time_left = ALL_HOSTS_TIMEOUT.saturating_sub(clock::now().duration_since(started));
    match is_last {
        false => (time_left / 2).max(HOST_TIMEOUT_MIN),
        true if next_hop.destination.ends_with(BACKSCATTER_SUFFIX) => BACKSCATTER_HOST_TIMEOUT,
        true => Duration::MAX,
    }
}
