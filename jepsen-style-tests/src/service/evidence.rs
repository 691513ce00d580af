//! Compares a customer's archives and evidence with what its senders and its server saw.
//!
//! Records may be missing only from a struck datacenter, and only if the evidence admits a gap.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Finding;
use super::traffic::Letter;
use crate::checkers::history::Window;

/// Returns an answer's mark, its text, and the whole numbers in that.
fn answer<'a>(evidence: &'a Value, title: &str) -> (&'a str, &'a str, Vec<usize>) {
    let sections = evidence["sections"].as_array().into_iter().flatten();
    let it = sections
        .filter_map(|it| it["answers"].as_array())
        .flatten()
        .find(|it| it["title"] == title)
        .unwrap_or(&Value::Null);
    let [mark, text] = ["mark", "text"].map(|key| it[key].as_str().unwrap_or("absent"));
    (mark, text, text.split(' ').filter_map(|word| word.replace(',', "").parse().ok()).collect())
}

/// Checks the exported `rows` and the `evidence` of the customer with this index.
pub(super) fn check(
    customer: usize,
    rows: &[Value],
    evidence: &Value,
    letters: &[Letter],
    faults: &[Window],
) -> Vec<Finding> {
    let (own, foreign): (Vec<_>, Vec<_>) = letters.iter().partition(|it| it.customer == customer);
    let ids = |is: &dyn Fn(&Value) -> bool| {
        BTreeSet::from_iter(rows.iter().filter(|it| is(it)).filter_map(|it| it["id"].as_str()))
    };
    let named = ids(&|_| true);
    let accepted = ids(&|it| it["line"].as_str().is_some_and(|line| line.contains(": acknowledged, ")));
    let (archived, missing): (Vec<&Letter>, Vec<_>) = own
        .iter()
        .filter(|it| it.code == 250)
        .partition(|it| it.id().is_some_and(|id| accepted.contains(id)));
    let admits_gap = answer(evidence, "Completeness of the log").0 == "not_met";
    let unexcused =
        missing.iter().filter(|it| !admits_gap || !faults.iter().any(|fault| it.was_struck(fault)));
    let leaked = foreign.iter().filter(|it| it.id().is_some_and(|id| named.contains(id)));
    let mut places = BTreeSet::new();
    let doubled = rows
        .iter()
        .filter(|it| it["kind"] != "gap" && !places.insert((it["cluster"].as_str(), it["place"].as_str())));
    let mut findings = vec![
        Finding::unless(
            format!(
                "{} messages are in its archives, and {} in admitted gaps",
                archived.len(),
                missing.len()
            ),
            unexcused.map(|it| it.label()),
        ),
        Finding::unless(
            format!("its {} rows are its own, each once", rows.len()),
            leaked.map(|it| it.label()).chain(doubled.map(Value::to_string)),
        ),
    ];
    let all = archived.len();
    let clear = archived.iter().filter(|it| !it.has_tls).count();
    let uncertain = own.iter().filter(|it| it.is_uncertain()).count();
    for (title, is_met, seen) in [
        ("TLS from senders", clear == 0, vec![all, all - clear, clear]),
        ("Two machines", false, vec![all, all]),
        ("Two datacenters", true, vec![all, all]),
    ] {
        let (mark, text, mut shown) = answer(evidence, title);
        // All nodes run on this machine. The evidence must say so, after the count by their labels.
        if title == "Two machines" && text.contains("run on one machine") {
            shown.pop();
        }
        let agrees = shown.len() == seen.len()
            && seen.iter().zip(&shown).all(|(seen, shown)| (*seen..=seen + uncertain).contains(shown));
        let text = format!(
            "the evidence agrees on \"{title}\" ({mark}): it counts {shown:?} {}, and senders {seen:?} with {uncertain} more unanswered",
            if seen.len() == 3 { "in all, with TLS and without" } else { "as copied and in all" }
        );
        findings.push(Finding { holds: agrees && is_met == (mark == "measured"), text });
    }
    findings
}

/// Checks that the evidence shows no more downtime than the seconds without any 250.
pub(super) fn check_availability(evidence: &Value, mut acknowledged_at: Vec<u64>) -> Finding {
    acknowledged_at.sort_unstable();
    let silent_s: u64 = acknowledged_at.windows(2).map(|pair| (pair[1] - pair[0]) / 1000).sum();
    let (_, text, _) = answer(evidence, "Availability");
    // A count of deferred recipients may come first.
    let down_s =
        text.split_once("down for ").and_then(|it| it.1.split(' ').next()?.replace(',', "").parse().ok());
    let text = format!(
        "\"Availability\" is {}; the pauses between two 250s would allow up to {silent_s}",
        text.split(" since").next().unwrap_or(text)
    );
    Finding { holds: down_s.is_some_and(|down_s: u64| down_s <= silent_s), text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_downtime_is_compared_and_no_other_number() {
        for (text, holds) in [
            ("18 recipients' mail had to be sent again. Apart from that, 100.0000 %: down for 0 of 9", true),
            (
                "1 recipient's mail had to be sent again. Apart from that, 9.0000 %: down for 1,000 of 9",
                false,
            ),
            ("Nothing was measured in these days.", false),
        ] {
            let answers = serde_json::json!([{ "title": "Availability", "text": text }]);
            let evidence = serde_json::json!({ "sections": [{ "answers": answers }] });
            assert_eq!(check_availability(&evidence, vec![0, 7000]).holds, holds, "{text}");
        }
    }
}
