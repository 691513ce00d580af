//! Checks the length of functions, packed statements, the form of module heads, and that commands
//! read typed answers.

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

/// Returns the words up to the parenthesis that closes the one before `words`, and those after it.
fn tuple<'w>(words: &'w [&'w str]) -> Option<(&'w [&'w str], &'w [&'w str])> {
    let mut depth = 1;
    let end = words.iter().position(|word| {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        depth == 0
    })?;
    Some((&words[..end], &words[end + 1..]))
}

/// True if `words` begin with `let (a, b) = (x, y);`, and two statements would do the same.
///
/// They would not if a value uses one of the names, or if a lock must be held for all values.
fn is_packed(words: &[&str]) -> bool {
    let ["let", "(", rest @ ..] = words else { return false };
    let Some((names, ["=", "(", rest @ ..])) = tuple(rest) else { return false };
    let Some((values, [";", ..])) = tuple(rest) else { return false };
    let is_name = |word: &&&str| is_word(word) && **word != "mut";
    let uses = |name: &&str| values.iter().any(|it| it == name || it.starts_with('"') && it.contains(name));
    let locks = values.iter().any(|word| *word == "lock" || word.starts_with("borrow"));
    values.contains(&",") && !locks && !names.contains(&"_") && !names.iter().filter(is_name).any(uses)
}

fn packed_statements(file: &str, text: &str) -> Vec<String> {
    let tokens = lex(text);
    let words = Vec::from_iter(tokens.iter().map(|token| token.text));
    let packed = (1..words.len()).filter(|at| words[at - 1] != "@" && is_packed(&words[*at..]));
    packed.map(|at| format!("{file}:{}: write one `let` for each name", tokens[at].line)).collect()
}

fn long_functions(sources: &Sources) -> Vec<String> {
    let tree = ModuleTree::read(sources, TestCode::Excluded);
    let mut offenders = Vec::new();
    for file in tree.files.into_values().collect::<BTreeSet<_>>() {
        let tokens = without_tests(&lex(&sources[file]));
        for (at, pair) in tokens.windows(2).enumerate() {
            let first = pair[0].line;
            let name = pair[1].text;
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
fn a_line_has_one_statement() {
    let sources = read_all("rs");
    assert_none(&Vec::from_iter(sources.iter().flat_map(|(file, text)| packed_statements(file, text))));
}

#[test]
fn a_packed_statement_is_caught_unless_it_is_needed() {
    let check = |code| packed_statements("a.rs", &format!("{{ {code} }}"));
    assert_eq!(check("let (a, mut b) = (f(x), y);"), ["a.rs:1: write one `let` for each name"]);
    for code in ["let (a, b) = (b, a);", "let (a, b) = f(x, y);", "let (a, b) = (lock(q).a, y);"] {
        assert_none(&check(code));
    }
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
