//! P4: each copy is handed off once; once more at the most for each break in between. Of the
//! hand-offs on one connection, at most two are repeated.

use std::collections::{BTreeMap, BTreeSet};

use super::Offence;
use crate::checkers::history::History;

/// How long after a fault's end a hand-off may still be repeated for its sake, in milliseconds: a node that was paused finds out
/// what became of its connections.
const AFTERMATH: u64 = 5_000;

/// Most hand-offs of one connection that are repeated.
const PER_CONNECTION_MAX: usize = 2;

/// What takes no result of a hand-off away.
const HARMLESS: [&str; 3] = ["transfer", "customer-away", "fill-disk"];

/// When each copy was taken: by name and recipient.
pub(super) fn times(history: &History) -> BTreeMap<(String, String), Vec<u64>> {
    let mut times: BTreeMap<(String, String), Vec<u64>> = BTreeMap::new();
    for (at, taken) in history.taken() {
        let name = taken.name.clone().unwrap_or_default();
        times.entry((name, taken.recipient.clone())).or_default().push(at);
    }
    times
}

/// Finds the connections with too many repeated hand-offs. Those at an `excused` time do not count.
pub(super) fn by_connection(history: &History, excused: &dyn Fn(u64) -> bool) -> Vec<Offence> {
    let mut last = BTreeMap::new();
    let mut repeated: BTreeMap<u64, (u64, BTreeSet<u64>)> = BTreeMap::new();
    for (at, taken) in history.taken() {
        let Some((connection, message)) = taken.hand_off else { continue };
        let earlier = last.insert((message, &taken.recipient), (connection, at));
        if let Some((connection, earlier_at)) = earlier.filter(|(_, at)| !excused(*at)) {
            repeated.entry(connection).or_insert((earlier_at, BTreeSet::new())).1.insert(message);
        }
    }
    repeated.retain(|_, (_, messages)| messages.len() > PER_CONNECTION_MAX);
    let offence = |(connection, (at, messages)): (u64, (u64, BTreeSet<u64>))| {
        let what = format!("{} of its hand-offs were repeated", messages.len());
        Offence::new("P4", format!("connection {connection}"), at, what)
    };
    repeated.into_iter().map(offence).collect()
}

pub(super) fn check(history: &History) -> Vec<Offence> {
    let mut windows = history.windows();
    windows.retain(|w| !HARMLESS.contains(&w.fault.nemesis.as_str()));
    let mut offences = by_connection(history, &|_| false);
    for ((name, recipient), times) in times(history) {
        let first = times[0];
        let last = times[times.len() - 1];
        let breaks = windows.iter().filter(|w| w.overlaps(first.saturating_sub(AFTERMATH), last)).count();
        if breaks > 0 && times.len() > 1 + breaks {
            let what = format!("taken {} times, and {breaks} times something was broken", times.len());
            offences.push(Offence::new("P4", format!("{name}/{recipient}"), last, what));
        }
        for pair in times.windows(2) {
            let first = pair[0];
            let again = pair[1];
            let between =
                windows.iter().filter(|w| w.overlaps(first.saturating_sub(AFTERMATH), again)).count();
            if between == 0 {
                let what = format!("taken again {} ms later, and nothing was broken", again - first);
                offences.push(Offence::new("P4", format!("{name}/{recipient}"), again, what));
            }
        }
    }
    offences
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::forged::{fault, history, taken, told};
    use crate::checkers::history::{Taken, What};

    #[test]
    fn two_hand_offs_of_a_connection_may_be_repeated() {
        let on = |connection, message: u64| match taken(&message.to_string(), "r") {
            What::Taken(taken) => What::Taken(Taken { hand_off: Some((connection, message)), ..taken }),
            what => what,
        };
        let first =
            [(1, 1), (1, 2), (2, 3), (2, 4), (2, 5)].map(|(connection, n)| (1_000, on(connection, n)));
        let faults = [(1_100, fault(1, true, &[1])), (1_200, fault(1, false, &[1]))];
        let again = (1..=5).map(|message| (2_000, on(3, message)));
        assert_eq!(
            told(&check(&history(first.into_iter().chain(faults).chain(again)))),
            [("P4", "connection 2")]
        );
    }

    #[test]
    fn a_second_copy_needs_a_reason() {
        let forged = history([
            (1_000, taken("calm", "r")),
            (1_000, taken("calm", "s")),
            (1_900, taken("calm", "r")),
            (20_000, fault(1, true, &[1])),
            (20_500, taken("stormy", "r")),
            (21_000, fault(1, false, &[1])),
            (22_000, taken("stormy", "r")),
            (22_001, taken("stormy", "r")),
            (90_000, taken("later", "r")),
            (90_001, taken("later", "r")),
        ]);
        assert_eq!(told(&check(&forged)), [("P4", "calm/r"), ("P4", "later/r"), ("P4", "stormy/r")]);
    }
}
