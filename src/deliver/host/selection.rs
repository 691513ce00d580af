//! Which of a destination's hosts gets its mail: by preference, past those that do not answer, and never one that would send it back to us
//! (RFC 5321 §5.1).

use std::net::SocketAddr;
use std::time::Duration;

use super::next_hop::{HostSource, NextHop, is_routed};
use super::resolve::{Host, Hosts, RejectedHost, ResolveError};
use crate::clock;
use crate::deliver::client::connection::{Connection, ConnectionError};
use crate::deliver::engine::DeliveryEngine;
use crate::deliver::results::notify::service;
use crate::deliver::tls::requirement::TlsRequirement;
use crate::maillog::sanitize;
use crate::queue::Queue;
use crate::schedule::BACKSCATTER_SUFFIX;
use crate::sync::lock;

/// Hosts of a destination are tried for about so long, but for the last one: destinations share connections, and a domain may name many that never
/// answer.
const CONNECTING: Duration = Duration::from_secs(300);
/// The least that each of them gets of it.
const CONNECTING_MIN: Duration = Duration::from_secs(10);
/// What the last one has to begin in, if it gets nothing but notices: strangers have a say in where those go, and few connections are for them.
const FOR_NOTICES: Duration = Duration::from_secs(60);

/// Lines of the log for hosts that were tried before the one that gets the mail: a domain may name many.
const PASSED_OVER_MAX: usize = 5;

/// What came of a destination's hosts so far. Pure.
pub(crate) struct HostAttempts {
    /// The preference of this relay, once it was found among them.
    own: Option<u16>,
    /// Whether each that answered is this relay, as the best MX.
    is_loop: bool,
    /// Whether one of them may be better later.
    has_failed: bool,
    /// Preferences of those that may not be tried, and whether that may be better later.
    refused: Vec<(u16, bool)>,
    /// What it means for the mail, of all that could not be used.
    last: Option<ResolveError>,
    /// Hosts, by name and port, of which an address was there.
    there: Vec<(String, u16)>,
    /// Those of which none was so far, and why. Many machines have no way to IPv6, and many hosts an address there: such a host is there all the same if another
    /// address is. Behind two of IPv4 may be servers of different kinds.
    away: Vec<((String, u16), String)>,
}

fn name_of(host: &Host) -> (String, u16) {
    (host.name.clone(), host.address.port())
}

/// The status of an address that nobody answers at.
const AWAY: &str = "4.4.1";

impl HostAttempts {
    /// Before any is tried. `last` is what those mean for the mail that may not be.
    pub(crate) fn new(refused: &[RejectedHost], last: Option<ResolveError>) -> HostAttempts {
        let refused = refused.iter().map(|host| (host.preference, !host.why.starts_with('5')));
        let (refused, there, away) = (refused.collect(), Vec::new(), Vec::new());
        HostAttempts { own: None, is_loop: true, has_failed: false, refused, last, there, away }
    }

    /// Whether this relay is preferred to a host: mail that goes there comes back.
    pub(crate) fn is_worse_than_self(&self, host: &Host) -> bool {
        self.own.is_some_and(|own| host.preference > own)
    }

    /// A host answers that is not behind us. Whether it gets the mail: of one that is preferred as much as this relay all that matters is that it is another.
    pub(crate) fn answers(&mut self, host: &Host) -> bool {
        self.is_there(host);
        let is_better = self.own != Some(host.preference);
        self.is_loop &= is_better;
        is_better
    }

    fn is_there(&mut self, host: &Host) {
        self.away.retain(|(name, _)| *name != name_of(host));
        self.there.push(name_of(host));
    }

    /// A host could not be used.
    pub(crate) fn fails(&mut self, host: &Host, why: ConnectionError) {
        if why.0.starts_with(AWAY) && host.address.is_ipv6() {
            if !self.there.contains(&name_of(host)) {
                self.away.push((name_of(host), why.0));
            }
            return;
        }
        self.is_there(host);
        if why.is_by_itself() {
            self.own = Some(host.preference);
        }
        // What was said before a host is proven to be the one is no reason to give mail up.
        self.is_loop &=
            why.is_by_itself() && host.is_best_mx && !matches!(host.need, TlsRequirement::Always(_));
        self.has_failed |= !why.0.starts_with('5');
        self.last = Some(ResolveError::after(self.last.take(), why.0));
    }

    /// Whether a host that was preferred to this one may be there later.
    fn has_missed_better(&self, host: &Host) -> bool {
        let is_other_away = self.away.iter().any(|(name, _)| *name != name_of(host));
        self.has_failed
            || is_other_away
            || self.refused.iter().any(|(other, later)| *later && *other <= host.preference)
    }

    /// What it means for the mail that no host gets it.
    pub(crate) fn verdict(mut self, target: &NextHop, queue: &Queue) -> ResolveError {
        for (_, why) in std::mem::take(&mut self.away) {
            self.is_loop = false;
            self.last = Some(ResolveError::after(self.last.take(), why));
        }
        // Where an operator has set a route, it is to be mended and mail waits for that.
        if let (HostSource::Mx(domain), Some(own), true) = (&target.way, self.own, self.is_loop)
            && self.refused.iter().all(|(preference, _)| *preference > own)
            && !is_routed(queue, domain)
        {
            return ResolveError::Failed(format!(
                "5.4.6 mail for {domain} loops back: its best MX is this relay"
            ));
        }
        self.last.unwrap_or(ResolveError::Temporary("4.4.1 no host".into()))
    }
}

impl DeliveryEngine {
    /// Connects to a destination's first host that answers.
    pub(crate) async fn connect(&self, target: &NextHop, number: u64) -> Result<Connection, ResolveError> {
        let setup = self.setup.get();
        let Hosts { mut hosts, refused, last } = setup.resolve.hosts(target).await?;
        // A host that was not needed is no matter.
        let report_refused = |before: Option<u16>| {
            let missed = refused.iter().filter(|host| before.is_none_or(|other| host.preference < other));
            missed.for_each(|host| setup.dialer.reports.note_refused(host));
        };
        // One that greets and then breaks off must not keep mail from the others: it is tried last for a while.
        let had_trouble = |host: &Host| setup.dialer.quirks.failed_recently(host.address, clock::now());
        let troubled: Vec<SocketAddr> = hosts.iter().filter(|h| had_trouble(h)).map(|h| h.address).collect();
        let (began, count) = (clock::now(), hosts.len());
        hosts.sort_by_cached_key(|host| (had_trouble(host), host.preference));
        let pass_over = |(host, why): &(String, String)| {
            let line = format!("{host} is passed over: {}", sanitize(why));
            self.log.line(number, service(Some(target.protocol)), line);
        };
        let mut passed = Vec::new();
        let mut tried = HostAttempts::new(&refused, last);
        for (n, host) in hosts.into_iter().enumerate() {
            if tried.is_worse_than_self(&host) {
                continue;
            }
            let left = CONNECTING.saturating_sub(clock::now().duration_since(began));
            let patience = match n + 1 < count {
                true => (left / 2).max(CONNECTING_MIN),
                false if target.key.ends_with(BACKSCATTER_SUFFIX) => FOR_NOTICES,
                false => Duration::MAX,
            };
            match setup.dialer.open(&host, target.tls_min, patience).await {
                Ok(connection) if !tried.answers(&host) => connection.quit().await,
                Ok(mut connection) => {
                    report_refused(Some(host.preference));
                    let missed = refused.iter().filter(|other| other.preference < host.preference);
                    passed.extend(missed.map(|other| (other.name.clone(), other.why.clone())));
                    passed.iter().take(PASSED_OVER_MAX).for_each(pass_over);
                    connection.is_fallback_host = connection.skipped_tls()
                        || tried.has_missed_better(&host)
                        || troubled.iter().any(|other| *other != host.address);
                    connection.has_others = count - troubled.len() > 1 && !troubled.contains(&host.address);
                    return Ok(connection);
                }
                Err(why) => {
                    let host_and_port =
                        format!("{}[{}]:{}", host.name, host.address.ip(), host.address.port());
                    passed.push((host_and_port, why.0.clone()));
                    tried.fails(&host, why);
                }
            }
        }
        report_refused(None);
        let verdict = tried.verdict(target, &lock(&self.queue));
        // What the mail's own line will not say.
        let (ResolveError::Temporary(told) | ResolveError::Failed(told)) = &verdict;
        passed.last().into_iter().filter(|(_, why)| why != told).for_each(pass_over);
        Err(verdict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::command::Protocol;
    use crate::queue::message::{Recipient, TlsRequest};
    use crate::smtp::address::Mailbox;

    fn host(preference: u16, need: TlsRequirement) -> Host {
        Host {
            name: format!("mx{preference}.example"),
            address: SocketAddr::from(([192, 0, 2, 1], 25)),
            protocol: Protocol::Smtp,
            need,
            grounds: "".into(),
            is_proven: false,
            is_of_route: false,
            preference,
            is_best_mx: preference == 10,
            applied: None,
            must_require_tls: false,
        }
    }

    /// RFC 5321 §5.1: this relay and hosts that are not preferred to it are no hosts for the mail, and mail that has no other comes back.
    #[test]
    fn mail_whose_best_host_is_this_relay_comes_back() {
        let queue = Queue::default();
        let recipient = Recipient::new(Mailbox::parse("r@d.example").unwrap(), true);
        let target = crate::deliver::host::next_hop::target(&queue, &recipient, TlsRequest::None).unwrap();
        let refused = |preference, why: &str| RejectedHost {
            name: "old.example".into(),
            preference,
            why: why.into(),
            told: None,
        };
        let ourselves = || ConnectionError("4.4.6 it is this relay itself".into());
        let (away, no_name) = (refused(20, "4.4.3 no answer"), refused(20, "4.4.3 it does not exist"));
        for (refused, own, need, others, comes_back) in [
            (vec![], 10, TlsRequirement::Opportunistic, vec![], true),
            // A worse host that could not be found would not get the mail anyway.
            (vec![no_name], 10, TlsRequirement::Opportunistic, vec![], true),
            (vec![away.clone()], 20, TlsRequirement::Opportunistic, vec![], false),
            (vec![refused(5, "4.4.3 no answer")], 10, TlsRequirement::Opportunistic, vec![], false),
            // Whoever stands between could greet as this relay does.
            (
                vec![],
                10,
                TlsRequirement::Always(crate::deliver::tls::client::CertificateCheck::Any),
                vec![],
                false,
            ),
            // One that is preferred alike is another host: the next attempt may find it first.
            (vec![], 10, TlsRequirement::Opportunistic, vec![10], false),
        ] {
            let last = refused.first().map(|host| ResolveError::after(None, host.why.clone()));
            let mut tried = HostAttempts::new(&refused, last);
            tried.fails(&host(own, need), ourselves());
            assert!(
                tried.is_worse_than_self(&host(own + 1, TlsRequirement::Clear))
                    && !tried.is_worse_than_self(&host(own, TlsRequirement::Clear))
            );
            others.iter().for_each(|other| assert!(!tried.answers(&host(*other, TlsRequirement::Clear))));
            let verdict = tried.verdict(&target, &queue);
            assert_eq!(
                matches!(verdict, ResolveError::Failed(_)),
                comes_back,
                "{refused:?} {own} {verdict:?}"
            );
        }
    }

    #[test]
    fn a_host_is_there_if_one_of_its_addresses_is() {
        let recipient = Recipient::new(Mailbox::parse("r@d.example").unwrap(), true);
        let target =
            crate::deliver::host::next_hop::target(&Queue::default(), &recipient, TlsRequest::None).unwrap();
        let (away, lacks) =
            (|| ConnectionError("4.4.1 timed out".into()), || ConnectionError("5.7.30 no REQUIRETLS".into()));
        let v4 = host(10, TlsRequirement::Clear);
        let v6 = Host { address: "[2001:db8::1]:25".parse().unwrap(), ..v4.clone() };
        for (dead, is_there) in [(&v6, true), (&v4, false)] {
            for order in [[(dead, away()), (&v4, lacks())], [(&v4, lacks()), (dead, away())]] {
                let mut tried = HostAttempts::new(&[], None);
                order.into_iter().for_each(|(host, why)| tried.fails(host, why));
                let verdict = tried.verdict(&target, &Queue::default());
                assert_eq!(matches!(verdict, ResolveError::Failed(_)), is_there, "{verdict:?}");
            }
        }
        // Two servers may have one name, and ports of their own.
        let mut tried = HostAttempts::new(&[], None);
        tried.fails(&v6, away());
        let other_port = Host { address: SocketAddr::from(([192, 0, 2, 1], 2525)), ..v4.clone() };
        assert!(tried.answers(&other_port) && tried.has_missed_better(&other_port));
        let mut tried = HostAttempts::new(&[], None);
        tried.fails(&v6, away());
        assert!(!tried.has_missed_better(&host(10, TlsRequirement::Clear)));
        assert!(tried.has_missed_better(&host(20, TlsRequirement::Clear)));
        assert!(matches!(tried.verdict(&target, &Queue::default()), ResolveError::Temporary(_)));
    }

    /// What a host lacks is final unless one that was preferred to it may be there later.
    #[test]
    fn a_worse_host_that_is_away_is_no_matter() {
        let refused = |preference, why: &str| {
            let refused = RejectedHost { name: "mx".into(), preference, why: why.into(), told: None };
            HostAttempts::new(&[refused], None)
        };
        let best = host(10, TlsRequirement::Clear);
        assert!(!refused(20, "4.4.3 no answer").has_missed_better(&best));
        assert!(!refused(5, "5.7.30 no REQUIRETLS").has_missed_better(&best));
        assert!(refused(5, "4.4.3 no answer").has_missed_better(&best));
        let mut tried = HostAttempts::new(&[], None);
        tried.fails(&host(5, TlsRequirement::Clear), ConnectionError("4.4.1 refused".into()));
        assert!(tried.answers(&best) && tried.has_missed_better(&best));
    }
}
