//! Pure. The result of the demonstration of a fleet. Scripts depend on the serialized names.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_core::text::{Table, measured_duration, thousands};
use serde::Serialize;

use super::customer::ReceivedCopy;

/// Time around the fire in which the keepers may not have heard of a hand-off, on a busy machine.
const UNHEARD_MAX: Duration = Duration::from_secs(3);

/// A message that got its 250.
pub(super) struct Transaction {
    /// One for each recipient, as the customer names them.
    pub(super) copies: Vec<String>,
    /// The index of the datacenter that accepted it. The first one is destroyed.
    pub(super) datacenter: usize,
    /// The time from the final dot to the 250.
    pub(super) reply: Duration,
    /// True if an earlier attempt got no reply.
    pub(super) was_repeated: bool,
}

/// The destruction of the first datacenter.
pub(super) struct Fire {
    pub(super) at: Instant,
    /// Messages that it had accepted, and the customer lacked.
    pub(super) waiting: usize,
    pub(super) taken_over_after: Duration,
}

/// What senders, customer and nodes saw.
pub(super) struct Observations {
    pub(super) names: Vec<&'static str>,
    pub(super) sent: Vec<Transaction>,
    pub(super) received: BTreeMap<String, ReceivedCopy>,
    pub(super) fire: Fire,
    /// Messages that the second datacenter has adopted.
    pub(super) adopted: u64,
    /// Bodies in the living datacenters' files.
    pub(super) readable: usize,
}

#[derive(Serialize)]
pub(super) struct Summary {
    datacenters: Vec<&'static str>,
    destroyed: &'static str,
    heir: &'static str,
    accepted: usize,
    copies_accepted: usize,
    copies_handed_off: usize,
    waiting_when_destroyed: usize,
    adopted: u64,
    lost: usize,
    altered: usize,
    /// Repeated copies that the fire explains.
    duplicated: u64,
    duplicated_outside_window: u64,
    take_over_ms: u64,
    reply_p50_us: u64,
    reply_p99_us: u64,
    bodies_readable_after_erasure: usize,
}

impl Summary {
    pub(super) fn new(seen: &Observations) -> Summary {
        let copies = || seen.sent.iter().flat_map(|sent| sent.copies.iter().map(move |copy| (sent, copy)));
        let allowed = copies().filter_map(|(sent, name)| {
            let copy = seen.received.get(name)?;
            let distance = copy.first_at.max(seen.fire.at) - copy.first_at.min(seen.fire.at);
            let was_unheard = sent.datacenter == 0 && distance <= UNHEARD_MAX;
            // The destroyed datacenter and its heir may each deliver the attempt that got no reply.
            Some((copy.times - 1).min(if sent.was_repeated { 2 } else { u64::from(was_unheard) }))
        });
        let duplicated = allowed.sum();
        let mut replies_us = Vec::from_iter(seen.sent.iter().map(|sent| sent.reply.as_micros() as u64));
        replies_us.sort_unstable();
        let percentile =
            |percent: usize| replies_us.get(replies_us.len() * percent / 100).copied().unwrap_or(0);
        Summary {
            datacenters: seen.names.clone(),
            destroyed: seen.names[0],
            heir: seen.names[1],
            accepted: seen.sent.len(),
            copies_accepted: copies().count(),
            copies_handed_off: seen.received.len(),
            waiting_when_destroyed: seen.fire.waiting,
            adopted: seen.adopted,
            lost: copies().filter(|(_, name)| !seen.received.contains_key(*name)).count(),
            altered: seen.received.values().filter(|copy| !copy.intact).count(),
            duplicated,
            duplicated_outside_window: seen.received.values().map(|copy| copy.times - 1).sum::<u64>()
                - duplicated,
            take_over_ms: seen.fire.taken_over_after.as_millis() as u64,
            reply_p50_us: percentile(50),
            reply_p99_us: percentile(99),
            bodies_readable_after_erasure: seen.readable,
        }
    }

    /// True if nothing is lost, altered or readable. A keeper that lags on a slow machine causes
    /// further duplicates, which are shown and break no promise.
    pub(super) fn is_good(&self) -> bool {
        self.lost + self.altered + self.bodies_readable_after_erasure == 0
    }

    /// Returns the table and the verdict, for a demonstration that lasted `took`.
    pub(super) fn text(&self, took: Duration) -> String {
        let Summary { destroyed, heir, .. } = self;
        let count = |count: usize| thousands(count as u64);
        let ms = |us: u64| format!("{:.1} ms", us as f64 / 1000.0);
        let rows = [
            ("messages accepted (250)", count(self.accepted)),
            ("  their copies, one a recipient", count(self.copies_accepted)),
            ("copies delivered to the customer", count(self.copies_handed_off)),
            ("final reply, p50", ms(self.reply_p50_us)),
            ("final reply, p99", ms(self.reply_p99_us)),
            ("from the fire to the end of the takeover", measured_duration(self.take_over_ms)),
            ("", String::new()),
            (
                &format!("waiting in {destroyed} when its disks were destroyed"),
                count(self.waiting_when_destroyed),
            ),
            (&format!("adopted by {heir}"), thousands(self.adopted)),
            ("lost", count(self.lost)),
            ("altered", count(self.altered)),
            ("duplicated, within the allowed window", thousands(self.duplicated)),
            ("duplicated, outside it", thousands(self.duplicated_outside_window)),
            ("bodies readable in any data directory", count(self.bodies_readable_after_erasure)),
        ];
        let table = Table::new(0).left("", 44).right("", 10);
        let lines = rows.map(|(label, value)| table.row(&[&label, &value]).trim_end().to_string());
        let verdict =
            if self.is_good() { "a datacenter destroyed, nothing lost, everything erased" } else { "FAILED" };
        format!("{}\n\n{verdict} in {:.0} s", lines.join("\n"), took.as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use holdfast_base::clock;

    use super::*;

    #[test]
    fn a_loss_or_a_readable_body_fails_the_demonstration_and_each_duplicate_is_placed() {
        let start = clock::now();
        let second = |n| start + Duration::from_secs(n);
        for (datacenter, was_repeated, times, first_s, readable, expected) in [
            (0, false, 1, 30, 0, (true, 0)),
            (0, false, 0, 30, 0, (false, 0)),
            (0, false, 1, 30, 1, (false, 0)),
            (0, false, 2, 9, 0, (true, 0)),
            (0, false, 3, 9, 0, (true, 1)),
            (0, false, 2, 2, 0, (true, 1)),
            (1, false, 2, 9, 0, (true, 1)),
            (1, true, 2, 11, 0, (true, 0)),
        ] {
            let copy = ReceivedCopy { times, intact: true, first_at: second(first_s) };
            let sent =
                Transaction { copies: vec!["m/r0".into()], datacenter, reply: Duration::ZERO, was_repeated };
            let summary = Summary::new(&Observations {
                names: vec!["la", "lv"],
                sent: vec![sent],
                received: (times > 0).then(|| ("m/r0".into(), copy)).into_iter().collect(),
                fire: Fire { at: second(10), waiting: 1, taken_over_after: Duration::ZERO },
                adopted: 1,
                readable,
            });
            let found = (summary.is_good(), summary.duplicated_outside_window);
            assert_eq!(found, expected, "{}", summary.text(Duration::ZERO));
        }
    }
}
