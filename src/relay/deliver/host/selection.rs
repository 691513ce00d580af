//! Pure. Tracks the attempts at a destination's hosts, and decides the error if none is usable.
//!
//! Mail never goes to a host that would send it back to this relay (RFC 5321 §5.1). This relay
//! is known by its greeting. Behind NAT it may not reach itself, so a silent host with one of its
//! names or addresses counts too. Such a guess only defers mail.
//!
//! Its names are the members' `[smtp] hostname`, this node's `[delivery] helo`, and `[panel] mx`.
//! Its addresses are those of these names in DNS, and the members' source addresses and
//! `public_addresses`. Nodes ask each other for them every 30 s, and forget them at a restart, so
//! only `[panel] mx` covers a member that stays down.
//!
//! A route that leads back here defers mail with 4.4.6. If this relay is the best MX of a domain
//! without a route, the mail bounces with 5.4.6.

use holdfast_core::queue::Queue;

use super::candidate::{Host, RejectedHost, ResolveError};
use super::next_hop::{HostSource, NextHop, is_routed};
use crate::deliver::client::connection::ConnectionError;
use crate::deliver::diagnostic::{Diagnostic, DiagnosticCode, EnhancedStatus};
use crate::deliver::tls::requirement::TlsRequirement;

/// The attempts at a destination's hosts so far.
pub struct HostAttempts {
    /// This relay's preference, once it is found among the hosts.
    own_preference: Option<u16>,
    /// True if this relay was found by a name or address alone.
    is_guessed: bool,
    /// True while every host that answered is this relay, as the best MX.
    is_loop: bool,
    /// True if a host failed that may work later.
    has_temporary_failure: bool,
    /// The rejected hosts' preferences, each with true if the rejection is temporary.
    rejected: Vec<(u16, bool)>,
    /// The error to report if no host is usable, combined from all failures.
    error: Option<ResolveError>,
    /// Names and ports of the hosts for which an unreachable IPv6 address no longer counts.
    reachable: Vec<(String, u16)>,
    /// Hosts tried only at unreachable IPv6 addresses, with the errors. Many machines lack IPv6, so
    /// any other address overrides these. IPv4 failures always count, because two addresses may be
    /// different servers.
    unreachable: Vec<((String, u16), Diagnostic)>,
}

fn name_of(host: &Host) -> (String, u16) {
    (host.name.clone(), host.address.port())
}

/// Moves the hosts that seem to be this relay behind the better ones, and before all others.
pub fn put_self_in_place(hosts: &mut [Host]) {
    if let Some(own) = hosts.iter().filter(|host| host.seems_own).map(|host| host.preference).min() {
        hosts.sort_by_key(|host| (host.preference.cmp(&own), host.preference == own && !host.seems_own));
    }
}

impl HostAttempts {
    /// Starts with the `rejected` hosts and their combined `error`.
    pub fn new(rejected: &[RejectedHost], error: Option<ResolveError>) -> HostAttempts {
        let rejected = rejected.iter().map(|host| (host.preference, !host.why.code.is_permanent()));
        let rejected = rejected.collect();
        let reachable = Vec::new();
        let unreachable = Vec::new();
        HostAttempts {
            own_preference: None,
            is_guessed: false,
            is_loop: true,
            has_temporary_failure: false,
            rejected,
            error,
            reachable,
            unreachable,
        }
    }

    /// True if this relay is preferred to `host`, so mail sent there would come back.
    pub fn is_worse_than_self(&self, host: &Host) -> bool {
        self.own_preference.is_some_and(|own| {
            host.preference > own || (self.is_guessed && host.preference == own && !host.seems_own)
        })
    }

    /// Records that `host` answered, and returns true if it gets the mail. A host with this relay's
    /// preference gets none, but disproves a loop.
    pub fn answers(&mut self, host: &Host) -> bool {
        self.mark_reachable(host);
        // Another server answers at an address that seemed ours.
        if host.seems_own && self.is_guessed {
            self.own_preference = None;
            self.is_guessed = false;
        }
        let is_better = self.own_preference != Some(host.preference);
        self.is_loop &= is_better;
        is_better
    }

    fn mark_reachable(&mut self, host: &Host) {
        self.unreachable.retain(|(name, _)| *name != name_of(host));
        self.reachable.push(name_of(host));
    }

    /// Records that `host` could not be used.
    pub fn fails(&mut self, host: &Host, why: ConnectionError) {
        let code = why.0.code;
        let is_silent =
            matches!(code, DiagnosticCode::Local(EnhancedStatus::NO_ANSWER | EnhancedStatus::BAD_CONNECTION));
        if host.seems_own && is_silent {
            return self.guess_self(host, &why.0);
        }
        if code == DiagnosticCode::Local(EnhancedStatus::NO_ANSWER) && host.address.is_ipv6() {
            if !self.reachable.contains(&name_of(host)) {
                self.unreachable.push((name_of(host), why.0));
            }
            return;
        }
        self.mark_reachable(host);
        let is_self = code.is_loop();
        if is_self {
            self.own_preference = Some(host.preference);
            self.is_guessed = false;
        }
        // A backup MX waits because a better host has failed, not because it has found itself.
        if is_self && self.has_missed_better(host) {
            self.is_loop = false;
            return;
        }
        // An unauthenticated greeting is no reason to bounce mail that requires TLS.
        self.is_loop &=
            is_self && host.is_best_mx && !matches!(host.tls_requirement, TlsRequirement::Always(_));
        self.has_temporary_failure |= !code.is_permanent();
        self.error = Some(ResolveError::after(self.error.take(), why.0));
    }

    /// Takes `host` for this relay. The failure of a better host stays the reason to wait.
    fn guess_self(&mut self, host: &Host, why: &Diagnostic) {
        if self.own_preference.is_none() {
            self.own_preference = Some(host.preference);
            self.is_guessed = true;
        }
        self.is_loop = false;
        self.has_temporary_failure = true;
        if !matches!(self.error, Some(ResolveError::Temporary(_))) {
            let text =
                format!("{} has a name or address of this relay, and is silent: {}", host.name, why.text);
            self.error =
                Some(ResolveError::Temporary(Diagnostic::local(EnhancedStatus::ROUTING_LOOP, &text)));
        }
    }

    /// True if a host preferred to `host` may be usable later.
    pub(crate) fn has_missed_better(&self, host: &Host) -> bool {
        let is_other_unreachable = self.unreachable.iter().any(|(name, _)| *name != name_of(host));
        self.has_temporary_failure
            || is_other_unreachable
            || self.rejected.iter().any(|(other, is_temporary)| *is_temporary && *other <= host.preference)
    }

    /// Returns the error for the mail when no host took it.
    pub fn verdict(mut self, next_hop: &NextHop, queue: &Queue) -> ResolveError {
        for (_, why) in std::mem::take(&mut self.unreachable) {
            self.is_loop = false;
            self.error = Some(ResolveError::after(self.error.take(), why));
        }
        // Mail under a route waits for the operator to correct the route.
        if let (HostSource::Mx(domain), Some(own_preference), true) =
            (&next_hop.source, self.own_preference, self.is_loop)
            && self.rejected.iter().all(|(preference, _)| *preference > own_preference)
            && !is_routed(queue, domain)
        {
            return ResolveError::Failed(Diagnostic::local(
                EnhancedStatus::PERMANENT_LOOP,
                &format!("mail for {domain} loops back: its best MX is this relay"),
            ));
        }
        self.error.unwrap_or(ResolveError::Temporary(Diagnostic::local(EnhancedStatus::NO_ANSWER, "no host")))
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use holdfast_core::queue::message::{Recipient, TlsRequest};
    use holdfast_core::queue::tables::routes::Protocol;
    use holdfast_core::smtp::address::Mailbox;

    use super::*;

    fn host(preference: u16, need: TlsRequirement) -> Host {
        Host {
            name: format!("mx{preference}.example"),
            address: SocketAddr::from(([192, 0, 2, 1], 25)),
            protocol: Protocol::Smtp,
            tls_requirement: need,
            tls_reason: "".into(),
            is_proven: false,
            is_of_route: false,
            preference,
            is_best_mx: preference == 10,
            applied: None,
            must_require_tls: false,
            seems_own: false,
            has_done_tls: false,
        }
    }

    /// RFC 5321 §5.1: this relay and hosts that are not preferred to it are no hosts for the mail,
    /// and mail that has no other comes back.
    #[test]
    fn mail_whose_best_host_is_this_relay_comes_back() {
        let queue = Queue::default();
        let recipient = Recipient::new(Mailbox::parse("r@d.example").unwrap(), true);
        let target =
            crate::deliver::host::next_hop::next_hop_for(&queue, &recipient, TlsRequest::None).unwrap();
        let rejected = |preference, why: &str| RejectedHost {
            name: "old.example".into(),
            preference,
            why: Diagnostic::parse(why.into()),
            tls_failure: None,
            is_own: false,
        };
        let ourselves = || ConnectionError(Diagnostic::parse("4.4.6 it is this relay itself".into()));
        let unreachable = rejected(20, "4.4.3 no answer");
        let no_name = rejected(20, "4.4.3 it does not exist");
        for (rejected, own_preference, need, others, comes_back) in [
            (vec![], 10, TlsRequirement::Opportunistic, vec![], true),
            // A worse host that could not be found would not get the mail anyway.
            (vec![no_name], 10, TlsRequirement::Opportunistic, vec![], true),
            (vec![unreachable.clone()], 20, TlsRequirement::Opportunistic, vec![], false),
            (vec![rejected(5, "4.4.3 no answer")], 10, TlsRequirement::Opportunistic, vec![], false),
            // An interceptor could imitate this relay's greeting.
            (
                vec![],
                10,
                TlsRequirement::Always(crate::deliver::tls::client::CertificateCheck::Any),
                vec![],
                false,
            ),
            // The next attempt may find an equally preferred host first.
            (vec![], 10, TlsRequirement::Opportunistic, vec![10], false),
        ] {
            let error = rejected.first().map(|host| ResolveError::after(None, host.why.clone()));
            let mut attempts = HostAttempts::new(&rejected, error);
            attempts.fails(&host(own_preference, need), ourselves());
            assert!(
                attempts.is_worse_than_self(&host(own_preference + 1, TlsRequirement::Clear))
                    && !attempts.is_worse_than_self(&host(own_preference, TlsRequirement::Clear))
            );
            others.iter().for_each(|other| assert!(!attempts.answers(&host(*other, TlsRequirement::Clear))));
            let verdict = attempts.verdict(&target, &queue);
            assert_eq!(
                matches!(verdict, ResolveError::Failed(_)),
                comes_back,
                "{rejected:?} {own_preference} {verdict:?}"
            );
        }
    }

    #[test]
    fn a_backup_mx_reports_the_failure_of_the_primary() {
        let recipient = Recipient::new(Mailbox::parse("r@d.example").unwrap(), true);
        let queue = Queue::default();
        let target = crate::deliver::host::next_hop::next_hop_for(&queue, &recipient, TlsRequest::None);
        let primary = host(10, TlsRequirement::Clear);
        let over_ipv6 = Host { address: "[2001:db8::1]:25".parse().unwrap(), ..primary.clone() };
        let backup = host(20, TlsRequirement::Clear);
        for primary in [&primary, &over_ipv6] {
            for why in ["4.4.1 refused", "4.4.2 closed the connection", "4.7.5 no TLS"] {
                let failures = [(primary, why), (&backup, "4.4.6 it is this relay itself")];
                for order in [[0, 1], [1, 0]] {
                    let mut attempts = HostAttempts::new(&[], None);
                    for (host, why) in order.map(|n| failures[n]) {
                        attempts.fails(host, ConnectionError(Diagnostic::parse(why.into())));
                    }
                    let verdict = attempts.verdict(target.as_ref().unwrap(), &queue);
                    assert_eq!(verdict, ResolveError::Temporary(Diagnostic::parse(why.into())), "{order:?}");
                }
            }
        }
    }

    #[test]
    fn a_host_is_there_if_one_of_its_addresses_is() {
        let recipient = Recipient::new(Mailbox::parse("r@d.example").unwrap(), true);
        let target =
            crate::deliver::host::next_hop::next_hop_for(&Queue::default(), &recipient, TlsRequest::None)
                .unwrap();
        let unreachable = || ConnectionError(Diagnostic::parse("4.4.1 timed out".into()));
        let lacks = || ConnectionError(Diagnostic::parse("5.7.30 no REQUIRETLS".into()));
        let v4 = host(10, TlsRequirement::Clear);
        let v6 = Host { address: "[2001:db8::1]:25".parse().unwrap(), ..v4.clone() };
        for (dead, is_there) in [(&v6, true), (&v4, false)] {
            for order in [[(dead, unreachable()), (&v4, lacks())], [(&v4, lacks()), (dead, unreachable())]] {
                let mut attempts = HostAttempts::new(&[], None);
                order.into_iter().for_each(|(host, why)| attempts.fails(host, why));
                let verdict = attempts.verdict(&target, &Queue::default());
                assert_eq!(matches!(verdict, ResolveError::Failed(_)), is_there, "{verdict:?}");
            }
        }
        // Two servers may have one name, and ports of their own.
        let mut attempts = HostAttempts::new(&[], None);
        attempts.fails(&v6, unreachable());
        let other_port = Host { address: SocketAddr::from(([192, 0, 2, 1], 2525)), ..v4.clone() };
        assert!(attempts.answers(&other_port) && attempts.has_missed_better(&other_port));
        let mut attempts = HostAttempts::new(&[], None);
        attempts.fails(&v6, unreachable());
        assert!(!attempts.has_missed_better(&host(10, TlsRequirement::Clear)));
        assert!(attempts.has_missed_better(&host(20, TlsRequirement::Clear)));
        std::assert_matches!(attempts.verdict(&target, &Queue::default()), ResolveError::Temporary(_));
    }

    /// A missing extension is final unless a preferred host may be usable later.
    #[test]
    fn a_worse_host_that_is_away_is_no_matter() {
        let rejected = |preference, why: &str| {
            let rejected = RejectedHost {
                name: "mx".into(),
                preference,
                why: Diagnostic::parse(why.into()),
                tls_failure: None,
                is_own: false,
            };
            HostAttempts::new(&[rejected], None)
        };
        let best = host(10, TlsRequirement::Clear);
        assert!(!rejected(20, "4.4.3 no answer").has_missed_better(&best));
        assert!(!rejected(5, "5.7.30 no REQUIRETLS").has_missed_better(&best));
        assert!(rejected(5, "4.4.3 no answer").has_missed_better(&best));
        let mut attempts = HostAttempts::new(&[], None);
        attempts.fails(
            &host(5, TlsRequirement::Clear),
            ConnectionError(Diagnostic::parse("4.4.1 refused".into())),
        );
        assert!(attempts.answers(&best) && attempts.has_missed_better(&best));
    }
}
