//! The shipped model, and today's mail that it was taught.
//!
//! `seed/README.md` says how they are made.

use super::learn::Lesson;
use crate::model::features::Features;
use crate::model::weights::Model;

/// The bytes of the model.
pub const MODEL: &[u8] = include_bytes!("model.bin");
const WANTED: [&str; 4] = [
    include_str!("ham/accounts.mbox"),
    include_str!("ham/business.mbox"),
    include_str!("ham/health-care.mbox"),
    include_str!("ham/languages.mbox"),
];
const UNWANTED: [&str; 4] = [
    include_str!("spam/abroad.mbox"),
    include_str!("spam/english.mbox"),
    include_str!("spam/languages.mbox"),
    include_str!("spam/letters.mbox"),
];
/// The line before each of those messages.
const SEPARATOR: &str = "From seed Thu Jan  1 00:00:00 1970\n";

/// Returns the model.
pub fn model() -> Model {
    Model::decode(MODEL).expect("a test reads the shipped model")
}

/// Returns that mail. It is taught again with an operator's, which may lack whole kinds and languages.
pub fn mail() -> Vec<Lesson> {
    let lessons = |(folders, is_spam): ([&'static str; 4], bool)| {
        let messages = folders.into_iter().flat_map(|it| it.split(SEPARATOR).skip(1));
        messages.map(move |it| (Features::of(it.replace('\n', "\r\n").as_bytes()), is_spam))
    };
    [(WANTED, false), (UNWANTED, true)].into_iter().flat_map(lessons).collect()
}

#[test]
fn the_shipped_model_fits_the_features_of_this_version() {
    let model = model();
    let mail = mail();
    let right = mail.iter().filter(|it| (model.points(&it.0) > 0.0) == it.1).count();
    assert!(mail.len() > 1400 && right * 10 > mail.len() * 9, "{right} of {}", mail.len());
}
