//! How many notices wait for senders whose domains no operator has said anything of. Strangers can have very many made, for senders that they invent: mail
//! that a customer refuses, to domains where nobody answers, or somebody very slowly.
//!
//! | so many wait | what becomes of them |
//! | --- | --- |
//! | up to `[queue] notices_max` | all wait for their lifetime |
//! | more | those do no longer whose hosts are away, or have put them off again and again |
//! | for one site more than there is room for others, up to twice as many in all | its senders are not told what came of their mail, and the log says so; but for one notice |
//!
//! Whose mail is returned since it expired, or by an operator, is told in any case: that notice takes the place of the message.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::deliver::engine::{DeliveryEngine, Leadership};
use crate::deliver::host::next_hop::is_routed;
use crate::queue::command::DeliveryStatus;
use crate::queue::message::ClusterTime;
use crate::queue::retry::is_expired;
use crate::queue::{Message, MessageId, Queue};
use crate::sync::lock;

/// Destinations that are away, and notices for one of them, that are looked at in one go.
const AWAY_MAX: usize = 100;

/// A notice that was put off more often is one of those that are given up. Hosts that greylist take one within minutes.
const PUT_OFF_MAX: u32 = 2;

/// Such notices as a leader has scheduled, with the sites that they are for.
#[derive(Debug, Default)]
pub(crate) struct Backscatter {
    all: BTreeMap<MessageId, String>,
    by_site: BTreeMap<String, usize>,
}

/// Whose notices are counted together: a domain may have names without end. All addresses of hosts count as one.
fn organizational_domain(domain: &str) -> &str {
    if domain.starts_with('[') {
        return "[";
    }
    let mut labels = domain.rsplit('.');
    let (top, second) = (labels.next().unwrap_or_default(), labels.next().unwrap_or_default());
    // Many countries have everybody's domains below such names.
    let is_registry =
        top.len() == 2 && ["ac", "co", "com", "edu", "go", "gov", "ne", "net", "or", "org"].contains(&second);
    let from = domain.rmatch_indices('.').nth(if is_registry { 2 } else { 1 });
    &domain[from.map_or(0, |(at, _)| at + 1)..]
}

impl Backscatter {
    /// One waits.
    pub(crate) fn note(&mut self, id: MessageId, domain: &str) {
        if let Entry::Vacant(free) = self.all.entry(id) {
            let site = free.insert(organizational_domain(domain).into());
            *self.by_site.entry(site.clone()).or_default() += 1;
        }
    }

    /// A message left, or is leaving.
    pub(crate) fn forget(&mut self, id: MessageId) {
        let Some(site) = self.all.remove(&id) else { return };
        if let Some(count) = self.by_site.get_mut(&site) {
            *count -= 1;
            if *count == 0 {
                self.by_site.remove(&site);
            }
        }
    }

    /// Those that are older than this, the oldest first, up to `max`.
    pub(crate) fn older_than(&self, lifetime_ms: u64, now: ClusterTime, max: usize) -> Vec<MessageId> {
        let old = self.all.keys().take_while(|id| is_expired(id.created_at(), lifetime_ms, now));
        old.take(max).copied().collect()
    }

    /// Whether there is room for another one to this domain: its site may have as many as are left for all others.
    fn has_room(&self, domain: &str, max: usize) -> bool {
        let own = self.by_site.get(organizational_domain(domain)).copied().unwrap_or(0);
        let left = |times: usize| max.saturating_mul(times).saturating_sub(self.all.len());
        own < left(2) || own == 0 && left(4) > 0
    }
}

impl DeliveryEngine {
    /// Whether a message that was put off so often is a notice that is to be given up.
    pub(crate) fn exceeds_backscatter_limit(&self, id: MessageId, attempts: u32) -> bool {
        let max = self.setup().settings.notices_max;
        let notices = lock(&self.notices);
        attempts > PUT_OFF_MAX && notices.all.len() > max && notices.all.contains_key(&id)
    }

    /// Whether there is room for a notice to a message's sender.
    pub(crate) fn has_room_for_notice(&self, queue: &Queue, message: &Message) -> bool {
        let max = self.setup().settings.notices_max;
        message.envelope.sender.0.as_ref().is_none_or(|sender| {
            is_routed(queue, sender.domain()) || lock(&self.notices).has_room(sender.domain(), max)
        })
    }

    /// While there are too many, those wait no more whose hosts are known to be away.
    pub(crate) async fn drop_excess_backscatter(&self, reign: &Leadership) {
        let max = self.setup().settings.notices_max;
        let are_few = || lock(&self.notices).all.len() <= max;
        if are_few() || self.cluster.permit().is_none_or(|permit| permit.term() != reign.term) {
            return;
        }
        let away = lock(&reign.scheduler).notices_down(AWAY_MAX);
        for (key, why) in away {
            let mut others = Vec::new();
            for _ in 0..AWAY_MAX {
                let Some((message, job)) = (if are_few() { None } else { self.claim(reign, &key) }) else {
                    break;
                };
                if self.exceeds_backscatter_limit(job.id, u32::MAX) {
                    self.give_up_job(reign, 0, &message, job, DeliveryStatus::Expired, &why).await;
                } else {
                    others.push(job);
                }
            }
            others.into_iter().rev().for_each(|job| self.requeue(reign, &key, job, None));
        }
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
            ("[192.0.2.1]", "["),
            ("[IPv6:2001:db8::1]", "["),
        ] {
            assert_eq!(organizational_domain(domain), expected);
        }
    }

    /// P8: whoever has one domain with a host that never comes to an end leaves room for notices to others.
    #[test]
    fn p8_no_domain_has_all_notices() {
        let (mut notices, max) = (Backscatter::default(), 100);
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
