//! Checks the length of functions, the form of module heads, and that commands read typed answers.

use std::collections::BTreeSet;

use super::modules::{ModuleTree, TestCode};
use super::tokens::{is_word, item_end, lex, without_tests};
use super::tree::{PRODUCT_FOLDERS, Sources, assert_none, forged, read_all};

/// Most lines of a function outside tests, from `fn` to the closing brace.
const FUNCTION_LINES_MAX: usize = 120;
/// Widest line of a module head, outside tables and code blocks.
const HEAD_COLUMNS_MAX: usize = 100;
/// Openings of a module head that leave its subject unnamed.
const VAGUE_OPENINGS: [&str; 4] = ["Who", "What", "Whoever", "One that"];
/// The clients of the admin port.
const CLIENTS: [&str; 4] = ["src/cli/", "src/tools/doctor/", "src/tools/drill/", "src/tools/pki/"];

/// Finds lookups such as `status["leader"]`, in which a mistyped key reads as null.
fn lookups_by_key(file: &str, text: &str) -> Vec<String> {
    let tokens = without_tests(&lex(text));
    let is_value = |token: &str| {
        [")", "]", "?"].contains(&token) || is_word(token) && !["in", "return"].contains(&token)
    };
    let lookups = tokens.windows(4).filter(|four| {
        let [before, open, key, close] = [0, 1, 2, 3].map(|at| four[at].text);
        key.starts_with('"')
            && (is_value(before) && [open, close] == ["[", "]"] || [before, open, close] == ["get", "(", ")"])
    });
    lookups.map(|four| format!("{file}:{}: looks up {}", four[2].line, four[2].text)).collect()
}

fn long_functions(sources: &Sources) -> Vec<String> {
    let tree = ModuleTree::read(sources, TestCode::Excluded);
    let mut offenders = Vec::new();
    for file in tree.files.into_values().collect::<BTreeSet<_>>() {
        let tokens = without_tests(&lex(&sources[file]));
        for (at, pair) in tokens.windows(2).enumerate() {
            let (first, name) = (pair[0].line, pair[1].text);
            if pair[0].text == "fn" && is_word(name) {
                let lines = tokens[at + item_end(&tokens[at..])].line - first + 1;
                if lines > FUNCTION_LINES_MAX {
                    offenders.push(format!("{file}:{first}: {name} has {lines} lines"));
                }
            }
        }
    }
    offenders
}

fn head_faults(file: &str, text: &str) -> Vec<String> {
    let mut offenders = Vec::new();
    let opening = text.trim_start_matches("//! ").trim_start_matches("Pure. ");
    for words in VAGUE_OPENINGS {
        if opening.strip_prefix(words).is_some_and(|rest| !rest.starts_with(char::is_alphabetic)) {
            offenders.push(format!("{file}:1: opens with \"{words}\""));
        }
    }
    let mut is_code = false;
    for (number, line) in (1..).zip(text.lines()) {
        let Some(content) = line.strip_prefix("//!").map(str::trim_start) else { break };
        is_code ^= content.starts_with("```");
        let columns = line.chars().count();
        if columns > HEAD_COLUMNS_MAX && !is_code && !content.starts_with('|') {
            offenders.push(format!("{file}:{number}: {columns} columns"));
        }
    }
    offenders
}

#[test]
fn functions_are_short() {
    assert_none(&long_functions(&read_all("rs")));
}

#[test]
fn module_heads_are_narrow_and_name_their_subject() {
    let mut sources = read_all("rs");
    sources.retain(|file, _| PRODUCT_FOLDERS.iter().any(|folder| file.starts_with(folder)));
    assert_none(&sources.iter().flat_map(|(file, text)| head_faults(file, text)).collect::<Vec<_>>());
}

#[test]
fn commands_look_up_no_keys() {
    let mut sources = read_all("rs");
    sources.retain(|file, _| CLIENTS.iter().any(|folder| file.starts_with(folder)));
    assert!(sources.contains_key("src/cli/status.rs"));
    assert_none(&sources.iter().flat_map(|(file, text)| lookups_by_key(file, text)).collect::<Vec<_>>());
}

#[test]
fn a_lookup_by_key_is_caught() {
    let caught = lookups_by_key("a.rs", "a[\"b\"];\nf()?.get(\"c\");");
    assert_eq!(caught, ["a.rs:1: looks up \"b\"", "a.rs:2: looks up \"c\""]);
    assert_none(&lookups_by_key("a.rs", "f(&[\"a\"], vec![\"b\"]); for c in [\"c\"] {}"));
}

#[test]
fn a_long_function_is_caught_outside_tests() {
    let check = |attribute, lines: usize| {
        let text = format!("{attribute} fn f(_: [u8; 1]) {{\n{}}}", "g('}');\n".repeat(lines - 2));
        long_functions(&forged(&[("src/x/lib.rs", &text)]))
    };
    assert_eq!(check("", 121), ["src/x/lib.rs:1: f has 121 lines"]);
    assert_none(&check("", 120));
    assert_none(&check("#[cfg(test)]", 121));
}

#[test]
fn a_wide_or_vague_head_is_caught() {
    let wide = "§".repeat(97);
    let head =
        format!("//! Pure. Who sends.\n//! | {wide} |\n//! ```text\n//! {wide}\n//! ```\n//! {wide}\n");
    assert_eq!(head_faults("a.rs", &head), ["a.rs:1: opens with \"Who\"", "a.rs:6: 101 columns"]);
    assert_none(&head_faults("a.rs", &format!("//! Whole lines.\n//! {}\n", "§".repeat(96))));
}
