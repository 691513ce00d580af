//! Pure. Teaches a model labelled mail: a logistic regression with a rate for each slot (AdaGrad).
//!
//! `filter learn` takes at least 100 messages of each label and at most 500,000 in all, and counts
//! those with the same words once. Each run starts from the seed and adds the seed's samples of
//! today's mail, unless `--no-seed` is given. To make the model forget a message, teach it again
//! without that one.
//!
//! The newest fifth of each label is held back, and judged by the old and the new model;
//! `--dry-run` stops there. If the old one may have been taught that mail, its own figures from
//! that time stand in. Without `--force`, nothing changes in three cases:
//!
//! - The seed scores the ham clearly higher than the spam. The labels are probably swapped.
//! - The new model quarantines over 1 % of the ham, and at least two more messages than the old
//!   one. Labels are wrong, or one kind of ham is too rare.
//! - It catches clearly less spam, and does not spare enough ham to make up for that.
//!
//! The command needs the role `admin`, and is audited. It returns once every reachable node of the
//! fleet uses the model. The others fetch it when they are back.

use super::fit::reaches;
use crate::model::choice::{Rates, SCORES};
use crate::model::features::{Features, SLOTS};
use crate::model::weights::Model;

const PASSES: usize = 2;
/// The size of a slot's first step.
const RATE: f32 = 0.7;
/// The sum of squared gradients with which a slot begins.
const FIRST_SUM: f32 = 0.001;

/// A message, and whether it is spam.
pub type Lesson = (Features, bool);

/// Returns `start` after `lessons`. The same lessons in the same order give the same model.
///
/// A word that only one message has teaches nothing, so most names never enter a model.
pub fn teach(start: &Model, lessons: Vec<&Lesson>) -> Model {
    teach_with_margin(start, lessons, 0.0)
}

/// As [`teach`], but ham counts as wrong until the logarithm of its odds is below zero by `ham_margin`.
pub(super) fn teach_with_margin(start: &Model, mut lessons: Vec<&Lesson>, ham_margin: f32) -> Model {
    let mut weights = start.weights();
    let mut sums = vec![FIRST_SUM; SLOTS];
    let mut counts = vec![0_u8; SLOTS];
    for slot in lessons.iter().flat_map(|it| it.0.slots()) {
        counts[*slot as usize] = counts[*slot as usize].saturating_add(1);
    }
    let mut random = 1_u64;
    for _ in 0..PASSES {
        for last in (1..lessons.len()).rev() {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            lessons.swap(last, (random >> 33) as usize % (last + 1));
        }
        for (features, is_spam) in &lessons {
            let slots = || features.slots().iter().map(|it| *it as usize);
            let scale = (features.slots().len().max(1) as f32).sqrt();
            let odds = slots().map(|slot| weights[slot]).sum::<f32>() / scale
                + if *is_spam { 0.0 } else { ham_margin };
            let gradient = (f32::from(*is_spam) - 1.0 / (1.0 + (-odds).exp())) / scale;
            for slot in slots().filter(|it| counts[*it] > 1) {
                sums[slot] += gradient * gradient;
                weights[slot] += RATE * gradient / sums[slot].sqrt();
            }
        }
    }
    Model::of(&weights)
}

/// Counts how the points of `model` alone divide `mail`.
pub fn rates(model: &Model, mail: &[&Lesson]) -> Rates {
    let mut rates = Rates::default();
    for (features, is_spam) in mail {
        let (all, reached) = match is_spam {
            true => (&mut rates.spam, &mut rates.spam_caught),
            false => (&mut rates.ham, &mut rates.ham_quarantined),
        };
        let points = model.points(features);
        *all += 1;
        for (count, score) in reached.iter_mut().zip(SCORES) {
            *count += usize::from(reaches(points, score.into()));
        }
    }
    rates
}

/// True if `seed` takes the ham for clearly worse than the spam.
pub fn seems_swapped(seed: &Model, mail: &[Lesson]) -> bool {
    let mean = |is_spam| {
        let points = Vec::from_iter(mail.iter().filter(|it| it.1 == is_spam).map(|it| seed.points(&it.0)));
        points.iter().sum::<f64>() / points.len().max(1) as f64
    };
    mean(false) > mean(true) + 1.0
}

/// Returns the ham that each quarantines at the usual score, and the spam that each catches.
///
/// The counts of `old` are scaled to the mail of `new`, because they may come from other mail.
fn counts(old: &Rates, new: &Rates) -> [[f64; 2]; 2] {
    let usual = SCORES.len() - 1;
    let scaled = |count: usize, of: usize, to: usize| count as f64 * to as f64 / of.max(1) as f64;
    [
        [scaled(old.ham_quarantined[usual], old.ham, new.ham), new.ham_quarantined[usual] as f64],
        [scaled(old.spam_caught[usual], old.spam, new.spam), new.spam_caught[usual] as f64],
    ]
}

/// True if `new` quarantines over 1 % of the ham at the usual score, and at least two messages more than `old`.
pub fn harms(old: &Rates, new: &Rates) -> bool {
    let [[before, now], _] = counts(old, new);
    now * 100.0 > new.ham as f64 && now >= before + 2.0
}

/// True if `new` misses 3 % of the spam and two messages more than `old`. One ham that it spares makes up for ten.
pub fn catches_less(old: &Rates, new: &Rates) -> bool {
    let [[ham_before, ham_now], [before, now]] = counts(old, new);
    before - now - 10.0 * (ham_before - ham_now).max(0.0) >= (0.03 * new.spam as f64).max(2.0)
}

#[test]
fn a_model_harms_only_beyond_both_bounds() {
    let rates = |ham, count| Rates { ham, ham_quarantined: [count; 3], ..Rates::default() };
    let cases = [(100, 0, 2), (100, 1, 2), (200, 0, 2), (100, 9, 5)];
    assert_eq!(
        cases.map(|(ham, old, new)| harms(&rates(ham, old), &rates(ham, new))),
        [true, false, false, false]
    );
}

#[test]
fn a_model_is_worse_if_it_catches_clearly_less_and_spares_nothing() {
    let rates = |quarantined, caught, all| Rates {
        ham: all,
        spam: all,
        ham_quarantined: [quarantined; 3],
        spam_caught: [caught; 3],
    };
    let old = rates(10, 900, 1000);
    let new = [rates(1, 88, 100), rates(1, 80, 100), rates(0, 80, 100), rates(10, 880, 1000)];
    assert_eq!(new.map(|it| catches_less(&old, &it)), [false, true, false, false]);
}
