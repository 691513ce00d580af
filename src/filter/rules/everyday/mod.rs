//! Pure. Everyday mail that no model is taught, and that none may quarantine.
//!
//! Each letter in `letters.txt` is written as each program in `programs.txt` would write it. A line
//! of the first has language, author, subject, greeting, sentence, closing and a file's name. Both
//! files are model-written.

use data_encoding::{BASE64, BASE64_MIME};

/// The author of each message.
pub const FROM: &str = "lab@far.example";
/// The recipient of each message.
pub const TO: &str = "ann@acme.example";

/// Returns each message, with its language and program for people.
pub fn messages() -> Vec<(String, String)> {
    let programs = include_str!("programs.txt").split("== ").filter_map(|it| it.split_once('\n'));
    let mut all = Vec::new();
    for (program, template) in programs.filter(|(title, _)| !title.is_empty()) {
        for letter in include_str!("letters.txt").lines() {
            let language = letter.split('|').next().unwrap_or_default();
            all.push((format!("{program} ({language})"), fill(template, letter, all.len())));
        }
    }
    all
}

fn fill(template: &str, letter: &str, number: usize) -> String {
    let fields = Vec::from_iter(letter.split('|'));
    let [_, name, subject, greeting, sentence, close, file] = fields[..] else {
        unreachable!("a test reads each letter")
    };
    let text = format!("{greeting}\n\n{sentence}\n\n{close}\n{name}\n");
    let html = format!(
        "<html><head><meta charset=\"utf-8\"></head><body><div dir=\"auto\">{}</div></body></html>",
        text.replace('\n', "<br>\n")
    );
    let invitation = format!("{subject}\n2027-01-12 10:00\n\nhttps://meet.far.example/kdw-rtsa-pmn\n");
    let event = format!(
        "BEGIN:VCALENDAR\nVERSION:2.0\nBEGIN:VEVENT\nUID:{number}@far.example\nDTSTART:20270112T100000Z\n\
         SUMMARY:{subject}\nORGANIZER:mailto:{FROM}\nEND:VEVENT\nEND:VCALENDAR\n"
    );
    let pdf = format!("{file}.pdf");
    let mut message = format!(
        "From: {{name:word}} <{FROM}>\nTo: {TO}\nDate: Mon, 28 Dec 2026 10:00:00 +0000\n\
         Message-ID: <{number}.everyday@mail.far.example>\nMIME-Version: 1.0\n{template}"
    );
    let values = [
        ("name", name),
        ("subject", subject),
        ("close", close),
        ("text", &text),
        ("html", &html),
        ("invitation", &invitation),
        ("event", &event),
        ("pdf", &pdf),
    ];
    for (key, value) in values {
        let word = if value.is_ascii() {
            value.into()
        } else {
            format!("=?utf-8?B?{}?=", BASE64.encode(value.as_bytes()))
        };
        let lines = BASE64_MIME.encode(value.replace('\n', "\r\n").as_bytes()).replace('\r', "");
        message = message
            .replace(&format!("{{{key}:word}}"), &word)
            .replace(&format!("{{{key}:base64}}"), lines.trim_end())
            .replace(&format!("{{{key}}}"), value);
    }
    message.replace('\n', "\r\n")
}
