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

#[test]
fn the_shipped_model_alone_brings_no_everyday_mail_near_the_quarantine() {
    let model = model();
    let all = super::everyday::messages();
    assert!(all.len() >= 20 * 9 && !all.iter().any(|(_, message)| message.contains('{')));
    let points = all.iter().map(|(title, message)| (title, model.points(&Features::of(message.as_bytes()))));
    assert_eq!(Vec::from_iter(points.filter(|it| it.1 >= 5.0)), []);
}

#[test]
fn a_short_note_that_reads_like_phishing_is_not_quarantined_for_its_words_alone() {
    let note =
        "Subject: Verify your email address\r\n\r\nPlease click here to verify it: https://lab.example/v";
    assert!(model().points(&Features::of(note.as_bytes())) < 7.0);
}
