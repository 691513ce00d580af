//! The promises of a fleet, over all its nodes. What a fault excuses follows from its name:
//!
//! | fault | hand-offs of the struck datacenter that may be repeated |
//! | --- | --- |
//! | `cut-link`, `fill-datacenter`, `drain`, `remove-cell`, `slow-quorum` | none |
//! | `isolate-datacenter` | those of one second, until the lease has run out |
//! | `kill-a-leader` | two on each connection |
//! | `freeze-datacenter`, `flap-a-leader`, `restore`, `recover` | all until it is mended |
//! | any other | those around its beginning |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::{Checker, Offence, custody, damage, expiry, limits, lost, octets, readable, repeated};
use crate::checkers::history::{History, Outcome, What, Window};
use crate::fleet::place;
use crate::run::PROBE;
use crate::run::conditions::{Condition, oks_of};

/// Time around a fault in which a keeper may not have heard of a hand-off, in milliseconds. An idle
/// machine needs 0.2 s and a round trip; the rest is for a busy one.
const UNHEARD: u64 = 3_000;
/// The length of a cluster's lease, in milliseconds.
const LEASE: u64 = 10_000;
/// The size of the largest messages.
pub const LARGE: usize = 10 << 20;

/// Faults after which another datacenter must have adopted mail.
const ADOPTS: [&str; 8] = [
    "lose-datacenter",
    "isolate-datacenter",
    "burn",
    "burn-all-cells",
    "return-empty",
    "restore",
    "recover",
    "drain",
];

/// A checker for each promise that holds in a fleet.
pub const ALL: [(&str, &str, Checker); 10] = [
    ("P1", "nothing that was acknowledged is lost, no notice is missing, and the counters add up", kept),
    ("P2", "two nodes had it at the 250, and so had another datacenter", copied),
    ("P3", "what was handed off is unreadable in time, in all datacenters", readable::check),
    ("P4", "handed off once, and again only if its datacenter failed just then", once),
    ("P5", "clients of other datacenters see no error, and nobody a 5yz", served),
    ("P7", "the octets are those that were sent, and nothing refused is delivered", octets::check),
    ("P8", "no node ends by itself", limits::check),
    ("P9", "the fleet is well again after each fault", damage::check),
    ("P10", "a notice for each failure, and none for anything else", told),
    ("S", "customers' mail, logs and evidence agree; memory and disk return to their level", service),
];

fn checked(history: &History) -> impl Iterator<Item = (u64, bool, &String)> {
    history.events.iter().filter_map(|event| match &event.what {
        What::Checked { holds, text } => Some((event.at, *holds, text)),
        _ => None,
    })
}

/// Returns [`ALL`], with the last only for a run of the whole service.
pub(super) fn checkers_of(history: &History) -> &'static [(&'static str, &'static str, Checker)] {
    &ALL[..ALL.len() - usize::from(checked(history).next().is_none())]
}

fn service(history: &History) -> Vec<Offence> {
    checked(history).filter(|it| !it.1).map(|(at, _, text)| Offence::new("S", "service", at, text)).collect()
}

/// The index of a node's cluster.
pub fn datacenter_of(node: u64) -> usize {
    (node.saturating_sub(1) / 3) as usize
}

fn kept(history: &History) -> Vec<Offence> {
    let unbalanced = history.events.iter().filter_map(|event| match &event.what {
        What::Balance { datacenter, entered, accounted } if entered != accounted => {
            let what = format!("{entered} messages entered its queue, and it accounts for {accounted}");
            Some(Offence::new("P1", datacenter, event.at, what))
        }
        _ => None,
    });
    lost::check(history).into_iter().chain(unbalanced).collect()
}

fn copied(history: &History) -> Vec<Offence> {
    let told = history.events.iter().filter_map(|event| match &event.what {
        What::Copied { id, keeper } => Some((id.as_str(), keeper)),
        _ => None,
    });
    let (keepers, names): (BTreeMap<&str, &String>, _) = (told.collect(), history.datacenters());
    let uncopied = history.sent().filter_map(|(at, sent)| {
        let keeper = keepers.get(sent.id.as_deref()?).map_or("nobody", |keeper| keeper.as_str());
        let was_taken = |recipient: &String| {
            let mut taken = history.taken().filter(|(_, it)| it.name.as_ref() == Some(&sent.name));
            taken.any(|(taken_at, it)| it.recipient == *recipient && taken_at <= at)
        };
        if keeper == "not-needed" && sent.recipients.iter().all(|it| super::is_refused(it) || was_taken(it)) {
            return None;
        }
        let index = names.iter().position(|name| name == keeper);
        let what = format!("acknowledged by node {} with copies={keeper}", sent.node);
        let (datacenter, cell) = place(&names[datacenter_of(sent.node)]);
        index
            .is_none_or(|_| place(keeper).0 == datacenter || place(keeper).1 != cell)
            .then(|| Offence::new("P2", &sent.name, at, what))
    });
    custody::check(history).into_iter().chain(uncopied).collect()
}

/// The datacenters that adopted each message, by its id.
fn heirs(history: &History) -> BTreeMap<&str, BTreeSet<usize>> {
    let mut heirs: BTreeMap<&str, BTreeSet<usize>> = BTreeMap::new();
    for event in &history.events {
        if let What::Adopted { id, node } = &event.what {
            heirs.entry(id).or_default().insert(datacenter_of(*node));
        }
    }
    heirs
}

/// The times of the hand-offs that a fault may repeat.
fn repeatable(window: &Window) -> Option<RangeInclusive<u64>> {
    let until = match window.fault.nemesis.as_str() {
        "cut-link" | "fill-datacenter" | "drain" | "remove-cell" | "slow-quorum" => return None,
        "isolate-datacenter" => window.from + LEASE + UNHEARD,
        "freeze-datacenter" | "flap-a-leader" | "restore" | "recover" => window.to,
        _ => window.from + UNHEARD,
    };
    Some(window.from.saturating_sub(UNHEARD)..=until)
}

/// Counts the failures in a fault that may each repeat a hand-off: a leader's death, an old log, an heir.
fn failures(window: &Window) -> usize {
    match window.fault.nemesis.as_str() {
        "recover" => 3,
        "restore" => 2,
        _ => 1,
    }
}

/// A datacenter that is cut off delivers for one second after the first result that no keeper confirms.
fn after_isolation(history: &History) -> Vec<Offence> {
    let repeated = repeated::times(history).into_values().filter(|times| times.len() > 1);
    let repeated = Vec::from_iter(repeated.map(|times| times[0]));
    let windows = history.windows();
    let isolations = windows.iter().filter(|w| w.fault.nemesis == "isolate-datacenter");
    let offence = |window: &Window| {
        let span = repeatable(window)?;
        let times = || repeated.iter().copied().filter(|at| span.contains(at));
        let length = times().max()? - times().min()?;
        let what = format!("its hand-offs of {length} ms were repeated");
        (length > UNHEARD).then(|| Offence::new("P4", "a cut-off datacenter", window.from, what))
    };
    isolations.filter_map(offence).collect()
}

fn once(history: &History) -> Vec<Offence> {
    let heirs = heirs(history);
    let windows = history.windows();
    let sent: BTreeMap<&str, _> = history.sent().map(|(_, sent)| (sent.name.as_str(), sent)).collect();
    let of_datacenters = windows.iter().filter(|w| w.fault.nemesis != "kill-a-leader").filter_map(repeatable);
    let of_datacenters = Vec::from_iter(of_datacenters);
    let mut offences =
        repeated::by_connection(history, &|at| of_datacenters.iter().any(|it| it.contains(&at)));
    offences.extend(after_isolation(history));
    for ((name, recipient), times) in repeated::times(history) {
        let Some(sent) = sent.get(name.as_str()) else { continue };
        // Without a 250 the id is unknown, and so is the heir.
        let was_home = |node: &u64| {
            let has_adopted = |id| heirs.get(id).is_some_and(|heirs| heirs.contains(&datacenter_of(*node)));
            datacenter_of(*node) == datacenter_of(sent.node) || sent.id.as_deref().is_none_or(has_adopted)
        };
        let own = windows.iter().filter(|w| w.fault.nodes.iter().any(was_home));
        let mut unused = own.flat_map(|w| std::iter::repeat_n(repeatable(w), failures(w))).flatten();
        if let Some(pair) = times.windows(2).find(|pair| !unused.any(|span| span.contains(&pair[0]))) {
            let what = format!("taken at {} ms and again, and no fault of its home explains it", pair[0]);
            offences.push(Offence::new("P4", format!("{name}/{recipient}"), pair[1], what));
        }
    }
    offences
}

fn served(history: &History) -> Vec<Offence> {
    let windows = history.windows();
    let offence = |event: &crate::checkers::history::Event| {
        let What::Sent { began, sent, .. } = &event.what else { return None };
        let is_struck =
            || windows.iter().any(|w| w.fault.nodes.contains(&sent.node) && w.overlaps(*began, event.at));
        let how = match sent.outcome {
            Outcome::Ok => return None,
            Outcome::Fail(code @ 500..) => format!("refused for good with {code}"),
            _ if is_struck() => return None,
            Outcome::Fail(0) => "cut off before its final dot".into(),
            Outcome::Fail(code) => format!("refused with {code}"),
            Outcome::Unknown => "left without a reply".into(),
        };
        Some(Offence::new("P5", &sent.name, event.at, format!("{how} by node {}", sent.node)))
    };
    history.events.iter().filter_map(offence).collect()
}

/// An heir or a restored home tries again what it had not heard to have failed, and tells the sender again.
fn told(history: &History) -> Vec<Offence> {
    let spans = Vec::from_iter(history.windows().iter().filter_map(repeatable));
    let mut sent = BTreeMap::new();
    sent.extend(history.sent().map(|(at, sent)| (sent.name.as_str(), at)));
    expiry::check_unless(history, &|name| {
        // The failure lies between the message and its first notice, which may overtake the reply.
        let told = history.notices().find(|(_, it)| it.name == name).map(|(at, _)| at);
        let Some((&sent, told)) = sent.get(name).zip(told) else { return false };
        spans.iter().any(|span| sent.min(told) <= *span.end() && sent.max(told) >= *span.start())
    })
}

/// What had to happen in a run of a fleet with these nemeses, and whether it has.
pub(super) fn conditions(history: &History, nemeses: &[String]) -> Vec<Condition> {
    let mut conditions = Vec::new();
    let mut expect = |what: String, is_met| conditions.push(Condition { what, is_met });
    let count = |is: &dyn Fn(&What) -> bool| history.events.iter().filter(|event| is(&event.what)).count();
    let datacenters = history.datacenters().len();
    let empty = count(&|what| matches!(what, What::Left { names } if names.is_empty()));
    expect("all queues were empty at the end".into(), empty == datacenters);
    let searched = count(&|what| matches!(what, What::Searched { .. }));
    expect("the files of all nodes were searched for what was erased".into(), searched == 3 * datacenters);
    let balances = count(&|what| matches!(what, What::Balance { .. }));
    expect("the counters of all clusters were read".into(), balances >= datacenters);
    let probed = |node| oks_of(history, &format!("{PROBE}{node}")).next().is_some();
    expect("each node took mail when all was mended".into(), (1..=3 * datacenters).all(probed));
    checked(history).filter(|it| it.1).for_each(|it| expect(it.2.clone(), true));
    expect("senders got notices".into(), history.notices().next().is_some());
    let windows = history.windows();
    let heirs = heirs(history);
    for name in nemeses {
        let of_it = Vec::from_iter(windows.iter().filter(|w| w.fault.nemesis == *name));
        expect(format!("{name} was there"), !of_it.is_empty());
        let flowed = of_it.iter().all(|w| others_took_mail(history, w));
        expect(format!("the other datacenters took mail while {name} lasted"), flowed);
        if ADOPTS.contains(&name.as_str()) {
            let large = history.sent().filter(|(_, sent)| sent.bytes >= LARGE);
            let adopted =
                large.filter(|(_, sent)| sent.id.as_deref().is_some_and(|id| heirs.contains_key(id)));
            let times = Vec::from_iter(adopted.map(|(at, _)| at));
            let each = of_it.iter().all(|w| times.iter().any(|at| *at <= w.to));
            let during = |w: &&Window| {
                let mut events = history.events.iter().filter(|event| (w.from..=w.to).contains(&event.at));
                events.any(|event| matches!(event.what, What::Adopted { .. }))
            };
            expect(
                format!("mail was adopted after each {name}, also of 10 MiB"),
                each && of_it.iter().all(during),
            );
        }
    }
    conditions
}

/// Whether each datacenter that a fault spared took a whole message before the mending began.
fn others_took_mail(history: &History, window: &Window) -> bool {
    let is_mending = |event: &&crate::checkers::history::Event| {
        event.at >= window.from && matches!(&event.what, What::Away { nodes } if nodes.is_empty())
    };
    let until = history.events.iter().find(is_mending).map_or(window.to, |event| event.at);
    let took =
        history.events.iter().filter(|event| event.at <= until).filter_map(|event| match &event.what {
            What::Sent { began, sent, .. } if *began >= window.from && sent.outcome == Outcome::Ok => {
                Some(sent.node)
            }
            _ => None,
        });
    let seen = BTreeSet::from_iter(took.chain(window.fault.nodes.iter().copied()).map(datacenter_of));
    seen.len() == history.datacenters().len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkers::forged::{self, sent, taken};
    use crate::checkers::history::{Custody, Fault, Notice, Sent};

    /// Node 1 takes `m` at second 9, and hands it off at second 10. `nemesis` strikes `nodes` from
    /// second `from` for 30 seconds.
    fn offences(nemesis: &str, nodes: &[u64], from: u64, more: Vec<(u64, What)>) -> Vec<String> {
        let fault = |begins| {
            What::Fault(Fault {
                number: 1,
                nemesis: nemesis.into(),
                begins,
                nodes: nodes.into(),
                what: "".into(),
            })
        };
        let both = || vec!["a".to_string(), "b".into()];
        let mut events = vec![
            (0, What::Fleet { datacenters: ["la", "lv", "ny"].map(String::from).into() }),
            (
                9,
                What::Custody(Custody {
                    id: "id-m".into(),
                    nodes: vec![1, 2],
                    power: both(),
                    network: both(),
                }),
            ),
            (9, What::Copied { id: "id-m".into(), keeper: "lv".into() }),
            (9, sent("m", Outcome::Ok, &["r"])),
            (10, taken("m", "r")),
            (from, fault(true)),
            (from + 30, fault(false)),
        ];
        events.extend(more);
        events.sort_by_key(|(second, _)| *second);
        let history = forged::history(events.into_iter().map(|(second, what)| (second * 1000, what)));
        crate::checkers::offences(&history).into_iter().map(|offence| offence.promise).collect()
    }

    #[test]
    fn a_duplicate_needs_a_fault_of_its_home_at_that_time() {
        let la = &[1, 2, 3][..];
        let lv = &[4, 5, 6][..];
        for (nemesis, nodes, from, is_excused) in [
            ("burn", la, 11, true),
            ("burn", la, 15, false),
            ("burn", la, 1, false),
            ("burn", lv, 11, false),
            ("isolate-datacenter", la, 1, true),
            ("restore", la, 1, true),
            ("drain", la, 11, false),
        ] {
            let found = offences(nemesis, nodes, from, vec![(28, taken("m", "r"))]);
            assert_eq!(found.is_empty(), is_excused, "{nemesis} of {nodes:?} from {from}: {found:?}");
        }
        let later = [(14, sent("n", Outcome::Unknown, &["r"])), (14, taken("n", "r")), (29, taken("n", "r"))];
        let both = later.into_iter().chain([(28, taken("m", "r"))]).collect();
        assert!(offences("isolate-datacenter", la, 9, both).iter().any(|promise| promise == "P4"));
        let adopted = (9, What::Adopted { id: "id-m".into(), node: 5 });
        assert!(offences("burn", lv, 11, vec![adopted, (28, taken("m", "r"))]).is_empty());
        assert_eq!(offences("burn", la, 11, vec![(28, taken("m", "r")), (29, taken("m", "r"))]), ["P4"]);
    }

    #[test]
    fn a_second_notice_needs_a_fault_while_the_first_was_made() {
        let notice = |id: &str| {
            What::Notice(Notice { name: "b".into(), id: id.into(), recipients: vec!["bounce".into()] })
        };
        // A datacenter that is cut off bounces at once, and leaves its client without a reply for long.
        for (sent_at, told_at, is_excused) in [(40, 12, true), (2, 12, true), (2, 3, false), (30, 31, false)]
        {
            let events = vec![
                (sent_at, sent("b", Outcome::Unknown, &["bounce"])),
                (told_at, notice("1")),
                (41, notice("2")),
            ];
            let found = offences("isolate-datacenter", &[1, 2, 3], 11, events);
            assert_eq!(!found.contains(&"P10".into()), is_excused, "{sent_at}, {told_at}");
        }
    }

    #[test]
    fn each_forged_event_breaks_its_promise() {
        let at_node = |node, code| match sent("other", Outcome::Fail(code), &["r"]) {
            What::Sent { sent, .. } => {
                What::Sent { began: 20_000, dot: None, sent: Sent { node, id: None, ..sent } }
            }
            what => what,
        };
        let copied = |keeper: &str| What::Copied { id: "id-m".into(), keeper: keeper.into() };
        let notice = Notice { name: "m".into(), id: "n".into(), recipients: vec!["r".into()] };
        for (what, promises) in [
            (at_node(2, 451), &[][..]),
            (at_node(2, 550), &["P5"]),
            (at_node(7, 451), &["P5"]),
            (copied("none"), &["P2"]),
            (copied("la"), &["P2"]),
            (copied("not-needed"), &["P2"]),
            (What::Balance { datacenter: "lv".into(), entered: 3, accounted: 2 }, &["P1"]),
            (What::Checked { holds: false, text: "a leak".into() }, &["S"]),
            (What::Searched { node: 9, found: vec!["m".into()] }, &["P3"]),
            (What::Notice(notice), &["P10"]),
        ] {
            assert_eq!(offences("burn", &[1, 2, 3], 11, vec![(20, what.clone())]), promises, "{what:?}");
        }
    }
}
