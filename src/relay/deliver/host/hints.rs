//! Remembers how hosts behaved: BDAT support, failed TLS, silence, lost connections,
//! deferrals, one domain at a time, envelopes that go ahead.
//!
//! Hints are only an optimization. They are bounded, expire, and are lost at a restart or reload.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_base::sync::lock;

/// Hosts that are remembered in each respect; the oldest goes when there are more.
const HOSTS_MAX: usize = 1000;
/// Guarded destinations with hints of their own; the longest unused goes when there are more.
const GUARDED_MAX: usize = 10_000;
/// Deferred transactions in a row from which a host is tried last.
const DEFERRALS_MAX: u8 = 3;

/// The outcome of an envelope that went ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AheadLesson {
    Works,
    Stumbles,
    /// The connection ended, as in any outage.
    Lost,
    /// The host refuses that envelope in any case.
    Nothing,
}

/// A host, by its address; and by the name for which it was asked, where what it does may depend on
/// that: a stranger can give it any name.
type HostKey = (String, SocketAddr);

/// What was found out of hosts in one respect.
#[derive(Debug)]
struct HintTable<T = bool> {
    /// A host may have been mended after this long.
    lasts: Duration,
    hosts: Mutex<BTreeMap<HostKey, (T, Instant)>>,
}

/// What is known of hosts.
#[derive(Debug)]
pub struct HostHints {
    chunks: HintTable,
    tls: HintTable,
    short_hello: HintTable,
    failures: HintTable,
    silence: HintTable,
    /// The deferred transactions since the host last took mail.
    deferrals: HintTable<u8>,
    single_domain: HintTable,
    /// The results of trials with an envelope that goes ahead.
    ahead: HintTable,
    /// Hosts on trial, and those that stumbled after a good trial.
    ahead_paused: HintTable,
    /// The separate hints of guarded destinations, with their last use.
    guarded: Mutex<BTreeMap<String, (Arc<HostHints>, Instant)>>,
}

impl Default for HostHints {
    fn default() -> HostHints {
        let table = HintTable::lasting_minutes;
        HostHints {
            chunks: table(24 * 60),
            tls: table(15),
            short_hello: table(15),
            failures: table(10),
            silence: table(5),
            deferrals: HintTable::lasting_minutes(1),
            single_domain: table(24 * 60),
            ahead: table(24 * 60),
            ahead_paused: table(1),
            guarded: Mutex::default(),
        }
    }
}

impl<T: Copy> HintTable<T> {
    fn lasting_minutes(minutes: u64) -> HintTable<T> {
        HintTable { lasts: Duration::from_secs(60 * minutes), hosts: Mutex::default() }
    }

    fn note(&self, (name, address): (&str, SocketAddr), what: T, now: Instant) {
        let mut hosts = lock(&self.hosts);
        hosts.retain(|_, (_, since)| now.saturating_duration_since(*since) < self.lasts);
        let oldest = hosts.iter().min_by_key(|(_, (_, since))| *since).map(|(host, _)| host.clone());
        if let Some(oldest) = oldest.filter(|_| hosts.len() >= HOSTS_MAX) {
            hosts.remove(&oldest);
        }
        hosts.insert((name.into(), address), (what, now));
    }

    fn forget(&self, (name, address): (&str, SocketAddr)) {
        lock(&self.hosts).remove(&(name.to_owned(), address));
    }

    fn get(&self, (name, address): (&str, SocketAddr), now: Instant) -> Option<T> {
        let hosts = lock(&self.hosts);
        let (what, since) = hosts.get(&(name.to_owned(), address)).copied()?;
        (now.saturating_duration_since(since) < self.lasts).then_some(what)
    }
}

impl HostHints {
    /// Returns a guarded destination's own hints, so that no customer changes another's delivery.
    pub fn of_guarded(&self, destination: &str, now: Instant) -> Arc<HostHints> {
        let mut all = lock(&self.guarded);
        let hints = all.remove(destination).map(|(hints, _)| hints).unwrap_or_default();
        if all.len() >= GUARDED_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, (_, used))| *used).map(|(key, _)| key.clone())
        {
            all.remove(&oldest);
        }
        all.insert(destination.into(), (hints.clone(), now));
        hints
    }

    /// It took a chunk that it offered to take (CHUNKING), or does not know the command.
    pub fn note_chunks(&self, host: SocketAddr, takes_them: bool, now: Instant) {
        self.chunks.note(("", host), takes_them, now);
    }

    /// Whether it takes chunks, if it was found out.
    pub fn takes_chunks(&self, host: SocketAddr, now: Instant) -> Option<bool> {
        self.chunks.get(("", host), now)
    }

    /// True unless the host has stumbled over an envelope that went ahead, or is on trial.
    pub(crate) fn may_go_ahead(&self, host: SocketAddr, now: Instant) -> bool {
        self.ahead.get(("", host), now).unwrap_or_else(|| self.ahead_paused.get(("", host), now).is_none())
    }

    /// Returns whether an envelope that goes ahead now is the host's trial; `None` if none may.
    pub(crate) fn begin_ahead(&self, host: SocketAddr, now: Instant) -> Option<bool> {
        if self.ahead.get(("", host), now) == Some(true) {
            return Some(false);
        }
        self.may_go_ahead(host, now).then(|| self.ahead_paused.note(("", host), true, now)).map(|()| true)
    }

    /// Remembers a trial for a day; later trouble only calls for a new one. Returns true at a new stumble.
    pub(crate) fn end_ahead(
        &self,
        host: SocketAddr,
        is_trial: bool,
        lesson: AheadLesson,
        now: Instant,
    ) -> bool {
        use AheadLesson::{Lost, Nothing, Stumbles, Works};
        let host = ("", host);
        match (is_trial, lesson) {
            (false, Works | Nothing) => return false,
            (true, _) => {
                if lesson != Nothing {
                    self.ahead.note(host, lesson == Works, now);
                }
                self.ahead_paused.forget(host);
            }
            (false, _) if self.ahead.get(host, now) != Some(true) => return false,
            (false, Lost) => self.ahead.forget(host),
            (false, Stumbles) => {
                self.ahead_paused.note(host, true, now);
                self.ahead.forget(host);
            }
        }
        lesson == Stumbles || is_trial && lesson == Lost
    }

    /// The TLS that it offered did not come about.
    pub fn note_failed_tls(&self, host: (&str, SocketAddr), now: Instant) {
        if self.tls.get(host, now) != Some(true) {
            self.tls.note(host, false, now);
        }
    }

    /// It may want TLS, whether that came about or not: it is tried with each connection for a
    /// while.
    pub fn insist_on_tls(&self, host: (&str, SocketAddr), now: Instant) {
        self.tls.note(host, true, now);
    }

    /// Whether the TLS that it offers did not come about lately.
    pub fn fails_tls(&self, host: (&str, SocketAddr), now: Instant) -> bool {
        self.tls.get(host, now) == Some(false)
    }

    /// Remembers that a handshake with the host broke off or stalled after a large ClientHello.
    pub(crate) fn note_short_hello(&self, host: (&str, SocketAddr), now: Instant) {
        self.short_hello.note(host, true, now);
    }

    /// Forgets that, because the short ClientHello did not help.
    pub(crate) fn forget_short_hello(&self, host: (&str, SocketAddr)) {
        self.short_hello.forget(host);
    }

    /// True for some minutes after [`HostHints::note_short_hello`].
    pub(crate) fn needs_short_hello(&self, host: (&str, SocketAddr), now: Instant) -> bool {
        self.short_hello.get(host, now).is_some()
    }

    /// A transaction with it broke off.
    pub fn record_failure(&self, host: SocketAddr, now: Instant) {
        self.failures.note(("", host), true, now);
    }

    /// Whether one did lately: others are tried before it.
    pub fn failed_recently(&self, host: SocketAddr, now: Instant) -> bool {
        self.failures.get(("", host), now).is_some()
    }

    /// Remembers that the address timed out, or that it answered after that.
    pub fn note_silence(&self, host: SocketAddr, is_silent: bool, now: Instant) {
        if is_silent || self.was_silent(host, now) {
            self.silence.note(("", host), is_silent, now);
        }
    }

    /// True if the address has just timed out, so that others are tried before it.
    pub fn was_silent(&self, host: SocketAddr, now: Instant) -> bool {
        self.silence.get(("", host), now) == Some(true)
    }

    /// Counts a transaction in which the host took no mail and deferred some.
    pub(crate) fn note_deferral(&self, host: SocketAddr, now: Instant) {
        let count = self.deferrals.get(("", host), now).unwrap_or(0);
        self.deferrals.note(("", host), count.saturating_add(1), now);
    }

    /// Ends the count of deferrals, because the host has taken mail.
    pub(crate) fn note_delivery(&self, host: SocketAddr) {
        self.deferrals.forget(("", host));
    }

    /// True for a minute after the host has deferred several transactions in a row.
    pub(crate) fn keeps_deferring(&self, host: SocketAddr, now: Instant) -> bool {
        self.deferrals.get(("", host), now) >= Some(DEFERRALS_MAX)
    }

    /// Remembers that the host takes one recipient domain per transaction, at all its addresses.
    pub fn note_single_domain(&self, host: (&str, SocketAddr), now: Instant) {
        self.single_domain.note(any_address(host), true, now);
    }

    /// True if the host is known to take one recipient domain per transaction.
    pub fn wants_single_domain(&self, host: (&str, SocketAddr), now: Instant) -> bool {
        self.single_domain.get(any_address(host), now).is_some()
    }
}

fn any_address((name, address): (&str, SocketAddr)) -> (&str, SocketAddr) {
    (name, SocketAddr::from(([0; 4], address.port())))
}

#[cfg(test)]
mod tests {
    use holdfast_base::clock;

    use super::*;

    /// Mail to a host whose TLS never comes about fails in the meantime as well, and must not have
    /// it forgotten that one message is tried with TLS.
    #[test]
    fn who_may_want_tls_is_asked_for_it_for_a_while() {
        let hints = HostHints::default();
        let now = clock::now();
        let host = ("mx.example", SocketAddr::from(([192, 0, 2, 1], 25)));
        hints.note_failed_tls(host, now);
        assert!(hints.fails_tls(host, now));
        assert!(!hints.fails_tls(("other.example", host.1), now), "a name that it does not know");
        hints.insist_on_tls(host, now);
        hints.note_failed_tls(host, now);
        assert!(!hints.fails_tls(host, now));
        let later = now + Duration::from_secs(3600);
        hints.note_failed_tls(host, later);
        assert!(hints.fails_tls(host, later));
    }

    #[test]
    fn what_a_host_cannot_do_is_remembered_for_a_day() {
        let hints = HostHints::default();
        let now = clock::now();
        let day = Duration::from_secs(24 * 3600);
        let host = |n: u16| SocketAddr::from(([192, 0, 2, 1], n));
        assert_eq!(hints.takes_chunks(host(25), now), None);
        hints.note_chunks(host(25), false, now);
        assert_eq!(hints.takes_chunks(host(25), now + day - Duration::from_millis(1)), Some(false));
        assert_eq!(hints.takes_chunks(host(25), now + day), None);
        assert_eq!(hints.takes_chunks(host(26), now), None);
        for n in 0..HOSTS_MAX as u16 {
            hints.note_chunks(host(1000 + n), true, now + Duration::from_millis(1 + u64::from(n)));
        }
        let count = || hints.chunks.hosts.lock().unwrap().len();
        assert_eq!(count(), HOSTS_MAX);
        assert_eq!(hints.takes_chunks(host(25), now), None, "the oldest went");
        assert_eq!(hints.takes_chunks(host(1000), now), Some(true));
        hints.note_chunks(host(25), false, now + 2 * day);
        assert_eq!(count(), 1, "nobody is remembered for good");
    }
}
