//! Pure. Makes a model of collected mail, and tells whether it is better than the one in use.
//!
//! Strangers and customers choose that mail, and a few wrong labels would make one model quarantine
//! a whole kind of ham. So the sources are dealt into groups, and each group teaches a model of its
//! own. Each weight of the result is their median. Whatever one source does, each weight stays
//! between those of two models that have not seen its mail.
//!
//! The traps' spam is taught first, and then the reported spam, each time beside the ham. A
//! customer who also writes to a trap thus has spam in one group of each step, and never in two.
//!
//! Spam alone lifts all ordinary words: on the corpus of 2002, such a model quarantined a seventh
//! of the ham. So the collected ham bounds the spam that is taught.
//!
//! The newest mail is never taught, and judges the result beside [`everyday`] mail.

use std::collections::{BTreeMap, BTreeSet};

use super::examples::{Example, Origin, PER_FOLDER_MAX};
use super::fit::reaches;
use super::learn::{self, Lesson};
use super::{everyday, seed};
use crate::model::choice::{Donor, Rates, SCORES};
use crate::model::features::{Features, SLOTS};
use crate::model::rounds::RoundResult;
use crate::model::weights::Model;

/// Fewest and most groups. Their number is odd, and grows with the mail, because each should have [`PER_GROUP`].
const GROUPS: (usize, usize) = (3, 9);
const PER_GROUP: usize = 200;
/// Collected mail is mostly spam, so a model must keep the ham further from the threshold.
const HAM_MARGIN: f32 = 1.0;
/// Spam that is taught for each reported ham. It is much, because a report corrects the very mistake of a model.
const SPAM_PER_REPORT: usize = 5;
/// Messages of the operator's ham for each spam that is taught.
const OWN_HAM_PER_SPAM: usize = 2;
/// Most domains whose reports teach one model. Its record names each.
const DONORS_MAX: usize = 80;
/// The newest one of so many messages of each label is held back, up to [`TESTED_MAX`].
const TESTED_ONE_IN: usize = 5;
const TESTED_MAX: usize = 200;
/// Fewest messages of spam for a round, and the fewest of them that it must be able to teach.
const SPAM_MIN: (usize, usize) = (50, 10);
/// The points from which a model endangers everyday mail, because the rules add a few.
const EVERYDAY_POINTS_MAX: f64 = 5.0;

/// Collected mail, divided for a round.
pub struct Material {
    pub taught: Vec<Example>,
    pub tested: Vec<Example>,
    /// The spam for which there is too little ham.
    surplus: usize,
}

/// Returns how much spam can be taught beside this ham. The customer with the most reports has no say.
fn spam_allowed(ham: &[Example]) -> usize {
    let mut reports = BTreeMap::<&str, usize>::new();
    ham.iter().for_each(|it| *reports.entry(it.origin.source()).or_default() += 1);
    let own = reports.remove(Origin::Operator.source()).unwrap_or(0);
    let reported = reports.values().sum::<usize>() - reports.values().max().unwrap_or(&0);
    reported * SPAM_PER_REPORT + own / OWN_HAM_PER_SPAM
}

/// Returns the median of the models that groups of sources make of `start`. All get the `trusted` lessons.
fn teach_in_groups(start: &Model, spam: &[&Example], ham: &[&Example], trusted: &[Lesson]) -> Model {
    // One source alone changes no median.
    let sources = BTreeSet::from_iter(spam.iter().map(|it| it.origin.source())).len();
    if sources < 2 {
        return start.clone();
    }
    let mut by_source = BTreeMap::<&str, Vec<Lesson>>::new();
    for example in spam.iter().chain(ham) {
        by_source
            .entry(example.origin.source())
            .or_default()
            .push((example.features.clone(), example.is_spam));
    }
    let fitting = (spam.len() / PER_GROUP).min(sources).clamp(GROUPS.0, GROUPS.1);
    let count = fitting - usize::from(fitting.is_multiple_of(2));
    let teach = |group: usize| {
        let own = by_source.values().skip(group).step_by(count).flatten();
        learn::teach_with_margin(start, own.chain(trusted).collect(), HAM_MARGIN).weights()
    };
    let models = Vec::from_iter((0..count).map(teach));
    let mut weights = Vec::with_capacity(count);
    let median = |slot: usize| {
        weights.clear();
        weights.extend(models.iter().map(|it| it[slot]));
        *weights.select_nth_unstable_by(count / 2, f32::total_cmp).1
    };
    Model::of(&Vec::from_iter((0..SLOTS).map(median)))
}

impl Material {
    /// Keeps the newest mail of each source, and one of each message. One under both labels goes.
    pub fn of(mut all: Vec<Example>) -> Material {
        all.sort_by(|a, b| b.cmp(a));
        let spam = BTreeSet::from_iter(all.iter().filter(|it| it.is_spam).map(|it| it.features.clone()));
        let disputed = all.iter().filter(|it| !it.is_spam && spam.contains(&it.features));
        let mut seen = BTreeSet::from_iter(disputed.map(|it| it.features.clone()));
        let mut donors = BTreeSet::new();
        let mut counts = BTreeMap::<(String, bool), usize>::new();
        all.retain(|it| {
            let has_room = match &it.origin {
                Origin::Trap(_) | Origin::Operator => true,
                Origin::Report(donor) => {
                    donors.contains(donor) || donors.len() < DONORS_MAX && donors.insert(donor.clone())
                }
            };
            let count = counts.entry((it.origin.source().into(), it.is_spam)).or_default();
            let has_share = *count < PER_FOLDER_MAX || it.origin == Origin::Operator;
            let is_kept = has_room && has_share && seen.insert(it.features.clone());
            *count += usize::from(is_kept);
            is_kept
        });
        let mut material = Material { taught: Vec::new(), tested: Vec::new(), surplus: 0 };
        for is_spam in [false, true] {
            let mut newest = Vec::from_iter(all.iter().filter(|it| it.is_spam == is_spam).cloned());
            let mut older = newest.split_off((newest.len() / TESTED_ONE_IN).min(TESTED_MAX));
            if is_spam {
                material.surplus = older.len().saturating_sub(spam_allowed(&material.taught));
                older.truncate(older.len() - material.surplus);
            }
            material.taught.extend(older);
            material.tested.extend(newest);
        }
        material
    }

    /// Counts all messages of a label.
    pub fn count(&self, is_spam: bool) -> usize {
        let used = self.taught.iter().chain(&self.tested).filter(|it| it.is_spam == is_spam).count();
        used + if is_spam { self.surplus } else { 0 }
    }

    /// Counts the sources of the taught mail.
    pub fn sources(&self) -> usize {
        BTreeSet::from_iter(self.taught.iter().map(|it| it.origin.source())).len()
    }

    /// Says what keeps a round from teaching anything.
    pub fn lack(&self) -> Option<RoundResult> {
        let taught = Vec::from_iter(self.taught.iter().filter(|it| it.is_spam).map(|it| it.origin.source()));
        if self.count(true) < SPAM_MIN.0 {
            Some(RoundResult::TooLittleSpam)
        } else if taught.len() < SPAM_MIN.1 {
            Some(RoundResult::TooLittleHam)
        } else {
            (BTreeSet::from_iter(taught).len() < GROUPS.0).then_some(RoundResult::TooLittleSpam)
        }
    }

    /// Lists the domains whose reports are taught.
    pub fn donors(&self) -> Vec<Donor> {
        let donor =
            |it: &Example| if let Origin::Report(donor) = &it.origin { Some(donor.clone()) } else { None };
        Vec::from_iter(BTreeSet::from_iter(self.taught.iter().filter_map(donor)))
    }

    /// Returns `base` after the taught mail.
    pub fn train(&self, base: &Model) -> Model {
        let of =
            |is_wanted: fn(&Example) -> bool| Vec::from_iter(self.taught.iter().filter(|it| is_wanted(it)));
        let trapped = of(|it| matches!(it.origin, Origin::Trap(_)));
        let reported = of(|it| it.is_spam && matches!(it.origin, Origin::Report(_)));
        let ham = of(|it| !it.is_spam && it.origin != Origin::Operator);
        let mut trusted = seed::mail();
        trusted.extend(
            of(|it| it.origin == Origin::Operator).into_iter().map(|it| (it.features.clone(), false)),
        );
        teach_in_groups(&teach_in_groups(base, &trapped, &ham, &trusted), &reported, &ham, &trusted)
    }

    /// Counts how `model` divides the newest mail and everyday mail.
    pub fn rates(&self, model: &Model) -> Rates {
        let everyday = everyday_features().into_iter().map(|it| (it, false));
        let all =
            Vec::from_iter(self.tested.iter().map(|it| (it.features.clone(), it.is_spam)).chain(everyday));
        learn::rates(model, &Vec::from_iter(&all))
    }

    /// True if `new` gets more of the newest mail right than `old`, and endangers no more ham.
    ///
    /// The reports of one customer alone cannot reject a model.
    pub fn prefers(&self, new: &Model, old: &Model) -> bool {
        let usual = f64::from(SCORES[SCORES.len() - 1]);
        let newly_reaches = |features: &Features, points| {
            reaches(new.points(features), points) && !reaches(old.points(features), points)
        };
        let harmed = self.tested.iter().filter(|it| !it.is_spam && newly_reaches(&it.features, usual));
        let (own, reported): (Vec<_>, Vec<_>) = harmed.partition(|it| it.origin == Origin::Operator);
        let right = |model: &Model| {
            self.tested.iter().filter(|it| reaches(model.points(&it.features), usual) == it.is_spam).count()
        };
        right(new) > right(old)
            && own.len() + BTreeSet::from_iter(reported.iter().map(|it| it.origin.source())).len() < 2
            && !everyday_features().iter().any(|it| newly_reaches(it, EVERYDAY_POINTS_MAX))
    }
}

fn everyday_features() -> Vec<Features> {
    everyday::messages().iter().map(|(_, message)| Features::of(message.as_bytes())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAMPAIGN: &str = "Zorvex quilmat brantique ovelsk drunnage plexhorn wittigo sarnabel korvath lumbrick \
        fessimo trundalk ophrane velquist mordaxi chelbrun yavrith poldrek sniveth galtrume hexabor wumpiq jorvane \
        klestrum nabreth ulvaxen crondish zephrol tavquin bexlorn";
    const WANTED: &str = "Ferritin and transferrin of your patient are within range, says Brindlemoor Pathology. \
        The sample was drawn on Tuesday morning after fasting, so no repeat is needed before her next visit in spring";

    fn features(text: &str, number: usize) -> Features {
        let word = String::from_iter([number / 26, number % 26].map(|it| char::from(b'a' + it as u8)));
        Features::of(format!("\r\n{text} x{word}").as_bytes())
    }

    fn example(origin: Origin, text: &str, is_spam: bool, number: usize) -> Example {
        Example { unix_s: number as u64, origin, is_spam, features: features(text, number) }
    }

    fn spam() -> impl Iterator<Item = Example> {
        (0..90).map(|n| example(Origin::Trap(format!("net{}", n % 30)), CAMPAIGN, true, n))
    }

    fn trapped() -> Vec<Example> {
        spam().chain((0..400).map(|n| example(Origin::Operator, "The rota is attached.", false, n))).collect()
    }

    #[test]
    fn no_spam_is_taught_without_ham_from_the_operator_or_several_customers() {
        let lack = |customers: usize| {
            let donor = |n: usize| Donor { customer: format!("c{}", n % customers), domain: "d".into() };
            let ham = (0..20).map(|n| example(Origin::Report(donor(n)), WANTED, false, n));
            Material::of(spam().chain(ham).collect()).lack()
        };
        assert_eq!(Material::of(spam().collect()).lack(), Some(RoundResult::TooLittleHam));
        assert_eq!([1, 2].map(lack), [Some(RoundResult::TooLittleHam), None]);
    }

    #[test]
    fn spam_from_many_networks_is_learned_and_the_same_model_is_no_better() {
        let material = Material::of(trapped());
        let old = seed::model();
        let new = material.train(&old);
        assert!(material.lack().is_none() && material.prefers(&new, &old) && !material.prefers(&new, &new));
        assert!(new.points(&features(CAMPAIGN, 600)) >= 7.0);
        let is_later = |it: &Example| {
            material.taught.iter().all(|old| old.is_spam != it.is_spam || old.unix_s < it.unix_s)
        };
        assert!(material.tested.iter().all(is_later));
    }

    #[test]
    fn neither_one_sender_nor_one_customer_turns_a_verdict() {
        let domain = |n: usize| Origin::Report(Donor { customer: "c".into(), domain: format!("d{}", n % 9) });
        let lies: [&dyn Fn(usize) -> Example; 4] = [
            &|n| example(if n % 2 == 0 { Origin::Trap("pest".into()) } else { domain(n) }, WANTED, true, n),
            &|n| example(Origin::Trap("pest".into()), WANTED, true, n),
            &|n| example(domain(n), WANTED, true, n),
            &|n| example(domain(n), CAMPAIGN, false, n + 100),
        ];
        let old = seed::model();
        for lie in lies {
            let material = Material::of(trapped().into_iter().chain((0..80).map(lie)).collect());
            let new = material.train(&old);
            let wanted = features(WANTED, 600);
            assert!(wanted.slots().len() >= 30 && new.points(&wanted) < 3.0, "{}", new.points(&wanted));
            assert!(new.points(&features(CAMPAIGN, 600)) >= 7.0);
        }
    }
}
