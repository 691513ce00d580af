//! Pure. Limits backscatter: queued DSNs to senders whose domains have no route.
//!
//! Untrusted clients can cause many, by sending mail that the next hop rejects, with forged senders
//! at dead or slow domains.
//!
//! | DSNs queued | treatment |
//! | --- | --- |
//! | up to `[queue] notices_max` | all wait for their lifetime |
//! | more | those expire whose hosts are unreachable or keep deferring them |
//! | as many for one site as are left of twice the limit | it gets no more, which is logged |
//!
//! A site without a queued DSN still gets one, up to four times the limit in all. Expiry and an
//! operator's bounce always make a DSN, because it replaces the message.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use holdfast_authentication::author::registered_domain;
use holdfast_core::queue::MessageId;
use holdfast_core::queue::message::ClusterTime;
use holdfast_core::queue::retry::is_expired;

/// Deferrals that a DSN above the limit survives. Greylisting hosts accept it within minutes.
pub(crate) const DEFERRALS_MAX: u32 = 2;

/// The backscatter that the leader has scheduled, with each DSN's site (organizational domain).
#[derive(Debug, Default)]
pub(crate) struct Backscatter {
    all: BTreeMap<MessageId, String>,
    by_site: BTreeMap<String, usize>,
}

impl Backscatter {
    /// Counts a queued DSN, once.
    pub(crate) fn note(&mut self, id: MessageId, domain: &str) {
        if let Entry::Vacant(free) = self.all.entry(id) {
            let site = free.insert(registered_domain(domain).into());
            *self.by_site.entry(site.clone()).or_default() += 1;
        }
    }

    /// Stops counting a message that is leaving the queue.
    pub(crate) fn forget(&mut self, id: MessageId) {
        let Some(site) = self.all.remove(&id) else { return };
        if let Some(count) = self.by_site.get_mut(&site) {
            *count -= 1;
            if *count == 0 {
                self.by_site.remove(&site);
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Backscatter::default();
    }

    pub(crate) fn contains(&self, id: MessageId) -> bool {
        self.all.contains_key(&id)
    }

    /// True if more than `max` DSNs are queued.
    pub(crate) fn exceeds(&self, max: usize) -> bool {
        self.all.len() > max
    }

    /// Returns up to `max` DSNs older than `lifetime_ms`, oldest first.
    pub(crate) fn older_than(&self, lifetime_ms: u64, now: ClusterTime, max: usize) -> Vec<MessageId> {
        let old = self.all.keys().take_while(|id| is_expired(id.created_at(), lifetime_ms, now));
        old.take(max).copied().collect()
    }

    /// True if another DSN to `domain` fits. Its site may have as many as are left for all others.
    pub(crate) fn has_room(&self, domain: &str, max: usize) -> bool {
        let own = self.by_site.get(registered_domain(domain)).copied().unwrap_or(0);
        let left = |times: usize| max.saturating_mul(times).saturating_sub(self.all.len());
        own < left(2) || own == 0 && left(4) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_one_site_count_together() {
        for (domain, expected) in [
            ("a.b.evil.example", "evil.example"),
            ("evil.example", "evil.example"),
            ("localhost", "localhost"),
            ("mail.shop.co.example", "co.example"),
            ("mail.shop.co.uk", "shop.co.uk"),
            ("shop.co.uk", "shop.co.uk"),
            ("mx.clinic.on.ca", "clinic.on.ca"),
            ("mx.school.k12.ca.us", "school.k12.ca.us"),
            ("mx.shop.xn--55qx5d.cn", "shop.xn--55qx5d.cn"),
            ("a.b.duckdns.org", "duckdns.org"),
            ("a.b.c.compute.amazonaws.com", "amazonaws.com"),
            ("[192.0.2.1]", "["),
            ("[IPv6:2001:db8::1]", "["),
        ] {
            assert_eq!(registered_domain(domain), expected);
        }
    }

    /// P8: one domain with a stalling host leaves room for DSNs to others.
    #[test]
    fn p8_no_domain_has_all_notices() {
        let mut notices = Backscatter::default();
        let max = 100;
        let id = |n: usize| MessageId::new(ClusterTime(n as u64), 1, 1, 1);
        let mut made = 0;
        while notices.has_room("slow.example", max) && made < 1000 {
            notices.note(id(made), &format!("d{made}.slow.example"));
            notices.note(id(made), "o.example"); // scheduled again, for another recipient
            made += 1;
        }
        assert_eq!((made, notices.has_room("o.example", max)), (100, true));
        assert_eq!(notices.older_than(10, ClusterTime(12), 5), [id(0), id(1), id(2)]);
        (0..made).for_each(|n| notices.forget(id(n)));
        assert!(notices.all.is_empty() && notices.by_site.is_empty());
    }
}
