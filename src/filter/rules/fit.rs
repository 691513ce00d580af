//! Pure. Fits the scores of rules to labelled mail, and measures how well scores divide it.
//!
//! The fit is a logistic regression on the distance from the threshold. Each score is pulled
//! towards its old value, so a rule that rarely matches hardly moves. Scores keep their sign.
//! A rule that is common in ham never rises: it would shift all mail.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::rspamd::Scored;

/// Points by which the odds of spam grow by the factor e.
const SCALE: f64 = 1.5;
/// How much more a quarantined ham counts than a missed spam.
const HAM_WEIGHT: f64 = 10.0;
/// The cost of moving a score by one point, in misjudged messages.
const PULL: f64 = 0.3;
const ROUNDS: usize = 100;
/// Fewest matches of a rule whose score is changed.
const MATCHES_MIN: usize = 5;
/// Largest share of the ham that a rule may match and still rise.
const HAM_SHARE_MAX: f64 = 0.05;

/// A message's result, and whether it is spam.
pub(crate) type Labelled<'a> = (&'a Scored, bool);

/// The new score of a rule.
#[derive(Clone, Debug, Serialize)]
pub struct Change {
    pub old: f64,
    pub new: f64,
    /// Its matches in ham and in spam.
    pub matches: [usize; 2],
}

/// The changed rules, by name.
pub type Changes = BTreeMap<String, Change>;

/// Fits the scores. A rule that gives no points keeps that, because its strength is not known.
pub fn fit(mail: &[Labelled<'_>], threshold: f64) -> Changes {
    // Each rule's score, and its matches with the factor by which they count.
    let mut rules = BTreeMap::new();
    for (n, (scored, is_spam)) in mail.iter().enumerate() {
        for rule in scored.rules.iter().filter(|rule| rule.points != 0.0 && rule.weight != 0.0) {
            let unchanged = Change { old: rule.weight, new: rule.weight, matches: [0; 2] };
            let (change, matches) = rules.entry(&rule.name).or_insert((unchanged, Vec::new()));
            change.matches[usize::from(*is_spam)] += 1;
            matches.push((n, rule.points / rule.weight));
        }
    }
    rules.retain(|_, (_, matches)| matches.len() >= MATCHES_MIN);
    let mut points = Vec::from_iter(mail.iter().map(|(scored, _)| scored.points));
    let common_from = HAM_SHARE_MAX * mail.iter().filter(|(_, is_spam)| !is_spam).count() as f64;
    for _ in 0..ROUNDS {
        for (Change { old, new, matches: [in_ham, _] }, matches) in rules.values_mut() {
            let mut slope = PULL * (*new - *old);
            let mut curvature = PULL;
            for (n, factor) in matches.iter() {
                let chance = 1.0 / (1.0 + ((threshold - points[*n]) / SCALE).exp());
                let is_spam = mail[*n].1;
                let weight = if is_spam { 1.0 } else { HAM_WEIGHT };
                slope += weight * (chance - f64::from(is_spam)) * factor / SCALE;
                curvature += weight * chance * (1.0 - chance) * (factor / SCALE).powi(2);
            }
            let bound = threshold.max(old.abs()).copysign(*old);
            let stepped = *new - (slope / curvature).clamp(-0.5, 0.5);
            let highest = if *in_ham as f64 > common_from { *old } else { bound.max(0.0) };
            let step = stepped.clamp(bound.min(0.0), highest) - *new;
            *new += step;
            matches.iter().for_each(|(n, factor)| points[*n] += step * factor);
        }
    }
    let rounded = rules
        .into_iter()
        .map(|(name, (it, _))| (name.clone(), Change { new: (it.new * 10.0).round() / 10.0, ..it }));
    rounded.filter(|(_, it)| (it.new - it.old).abs() > 0.09).collect()
}

/// Returns a message's score after `changes`.
pub(crate) fn rescored(scored: &Scored, changes: &Changes) -> f64 {
    let differences = scored
        .rules
        .iter()
        .filter_map(|rule| changes.get(&rule.name).map(|it| rule.points * (it.new / it.old - 1.0)));
    scored.points + differences.sum::<f64>()
}

/// Scores each half of `mail` by a fit to the other half.
pub fn rescored_unseen(mail: &[Labelled<'_>], threshold: f64) -> Vec<(f64, bool)> {
    let fits =
        [1, 0].map(|first| fit(&Vec::from_iter(mail.iter().copied().skip(first).step_by(2)), threshold));
    mail.iter().enumerate().map(|(n, (scored, is_spam))| (rescored(scored, &fits[n % 2]), *is_spam)).collect()
}

/// How scores divide a corpus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Rates {
    pub ham: usize,
    pub spam: usize,
    pub ham_quarantined: usize,
    pub spam_caught: usize,
    /// The spam that is caught at a threshold which quarantines up to 1 % of the ham.
    pub spam_caught_at_one_percent: usize,
}

/// True if a node would keep back a message of this score, which it rounds to tenths.
pub fn reaches(points: f64, threshold: f64) -> bool {
    (points * 10.0).round() >= (threshold * 10.0).round()
}

impl Rates {
    pub fn of(scores: &[(f64, bool)], threshold: f64) -> Rates {
        let [mut ham, spam] = [false, true]
            .map(|label| Vec::from_iter(scores.iter().filter(|it| it.1 == label).map(|it| it.0)));
        ham.sort_by(|a, b| b.total_cmp(a));
        let kept = |all: &[f64]| all.iter().filter(|it| reaches(**it, threshold)).count();
        let passed = ham.get(ham.len() / 100);
        let spam_caught_at_one_percent = spam.iter().filter(|it| Some(*it) > passed).count();
        Rates {
            ham: ham.len(),
            spam: spam.len(),
            ham_quarantined: kept(&ham),
            spam_caught: kept(&spam),
            spam_caught_at_one_percent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rspamd::Rule;

    fn scored(rules: &[(&str, f64)]) -> Scored {
        let rule =
            |(name, points): &(&str, f64)| Rule { name: name.to_string(), points: *points, weight: *points };
        Scored { points: rules.iter().map(|it| it.1).sum(), rules: rules.iter().map(rule).collect() }
    }

    #[test]
    fn a_rule_that_is_common_in_ham_never_rises() {
        let [ham, spam] =
            [&[("ALL", 0.1), ("GOOD", -1.0)][..], &[("ALL", 0.1), ("GOOD", -1.0), ("TELLING", 1.0)]]
                .map(scored);
        let changes = fit(&[vec![(&ham, false); 100], vec![(&spam, true); 100]].concat(), 7.0);
        assert_eq!(
            Vec::from_iter(changes.iter().filter(|(_, it)| it.new > it.old).map(|it| &**it.0)),
            ["TELLING"]
        );
    }

    #[test]
    fn a_telling_rule_gains_a_misleading_one_loses_and_a_rare_one_stays() {
        let kinds = [
            scored(&[("TELLING", 1.0), ("ALSO", 1.0)]),
            scored(&[("MISLEADING", 8.0)]),
            scored(&[("RARE", 9.0)]),
        ];
        let mail = [vec![(&kinds[0], true); 100], vec![(&kinds[1], false); 100], vec![(&kinds[2], false); 2]]
            .concat();
        let changes = fit(&mail, 7.0);
        assert!(
            changes["TELLING"].new > 4.0 && changes["MISLEADING"].new < 3.0 && !changes.contains_key("RARE"),
            "{changes:?}"
        );
        let rates = Rates::of(&rescored_unseen(&mail, 7.0), 7.0);
        assert_eq!((rates.ham_quarantined, rates.spam_caught), (2, 100));
    }
}
